"""Ask each configured ZooKeeper server for its mode, with the `srvr` command."""

import re
from collections.abc import Sequence
from contextlib import ExitStack

from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.bridges.dcs.zookeeper.settings import ZooKeeperServer, ZooKeeperSettings
from regnal.messages.base import Bytes, Seconds
from regnal.messages.contacts import DCSServer, DCSServers

SMALLEST_ENSEMBLE = 3
"""A shorter list names only some of the servers, or a load balancer."""

MAX_RESPONSE_SIZE: Bytes = 4096

_MODE = re.compile(rb"^Mode: (\S+)", re.MULTILINE)
_NOT_SERVING = b"not currently serving"
_DOWN = b"down"


def check_zookeeper_servers(
    servers: Sequence[ZooKeeperServer], settings: ZooKeeperSettings, timeout: Seconds
) -> DCSServers | None:
    """Return the voters, or None if some are not configured or do not permit the command."""
    modes = {one: _ask_mode(one, settings, timeout) for one in servers}
    voters = {one: mode for one, mode in modes.items() if mode != b"observer"}
    is_complete = list(voters.values()) == [b"standalone"] or (
        len(voters) >= SMALLEST_ENSEMBLE and b"leader" in voters.values()
    )
    if not is_complete or None in voters.values():
        return None
    found = (
        DCSServer(name=str(one), host=one.host, works=mode not in (_DOWN, b"read-only"))
        for one, mode in voters.items()
    )
    return DCSServers(product="ZooKeeper", servers=tuple(found))


def _ask_mode(
    server: ZooKeeperServer, settings: ZooKeeperSettings, timeout: Seconds
) -> bytes | None:
    """Return None if the server responds without revealing its mode."""
    try:
        with ExitStack() as stack:
            wire = stack.enter_context(
                connect_to_host(server.host, server.port, timeout)
            )
            wire.settimeout(timeout)
            if settings.tls is not None:
                secure = settings.tls.wrap_socket(wire, server_hostname=server.host)
                wire = stack.enter_context(secure)
            wire.sendall(b"srvr")
            text = stack.enter_context(wire.makefile("rb")).read(MAX_RESPONSE_SIZE)
    except OSError:
        return _DOWN
    if _NOT_SERVING in text:
        return _DOWN
    return found[1] if (found := _MODE.search(text)) else None
