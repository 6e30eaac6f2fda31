"""Make a member on the loopback interface as silent as a host without power."""

import contextlib
import subprocess
import uuid
from collections.abc import Collection, Iterable, Iterator

import psutil

LIFETIME = 300
"""Seconds after which the kernel ends the silence, in case the benchmark is killed."""

TABLE = """
table inet {name} {{
    set listeners {{ type inet_service; timeout {lifetime}s; elements = {{ {ports} }} }}
    set sockets {{ type inet_service . inet_service; timeout {lifetime}s; elements = {{ {pairs} }} }}
    chain output {{
        type filter hook output priority 0
        oif lo meta skuid {uid} meta l4proto {{ tcp, udp }} th dport @listeners drop
        oif lo tcp sport . tcp dport @sockets drop
    }}
}}
"""


@contextlib.contextmanager
def silenced(
    pids: Collection[int], survivors: Collection[int], listeners: Collection[int]
) -> Iterator[None]:
    """Drop the traffic between the processes `pids`, which listen on the given ports, and both
    the DCS and the other members.

    The benchmark's own clients still see their connections close, so that they measure the
    database and not a timeout of their own.
    """
    members = {local for local, _ in _connections(survivors)}
    pairs = {
        pair
        for local, remote in _connections(pids)
        if local not in listeners or remote in members
        for pair in (f"{local} . {remote}", f"{remote} . {local}")
    }
    name = f"regnal_{uuid.uuid4().hex}"
    table = TABLE.format(
        name=name,
        lifetime=LIFETIME,
        ports=", ".join(map(str, listeners)),
        pairs=", ".join(pairs),
        uid=psutil.Process(min(pids)).uids().effective,
    )
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", name], check=True)


def _connections(pids: Iterable[int]) -> Iterator[tuple[int, int]]:
    """Yield the local and the remote port of each TCP connection."""
    wanted = set(pids)
    for one in psutil.net_connections("tcp"):
        if one.pid in wanted and one.laddr and one.raddr:
            yield one.laddr.port, one.raddr.port
