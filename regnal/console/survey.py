"""Query all members of a cluster for the console. All requests are read-only."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from regnal.actors.rest.status import parse_object
from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    endpoint_url,
)
from regnal.bridges.http.options import ClientOptions, UnusableOptions
from regnal.bridges.http.status_document import parse_status
from regnal.messages.application_name import sender_key
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.probes import PeerStatus

REQUEST_TIMEOUT: Seconds = 2.0

Fetch = Callable[[MemberView, str], Awaitable[str]]
"""A function that returns the body of a GET request to a member's endpoint, within
`REQUEST_TIMEOUT`. It raises MemberRequestFailed.
"""

_SAMPLE = re.compile(r"^(regnal_\w+)\{(.*)\} (\d{1,12}(?:\.\d+)?)$", re.MULTILINE)
_WHY = re.compile(r'(?:^|,)why="((?:[^"\\]|\\.)*)"$')


class Stream(NamedTuple):
    """A replication connection, as its sender reports it."""

    upstream: MemberName
    sync_state: str


class BackupStatus(NamedTuple):
    """The leader's report on the backups."""

    ended: float | None = None
    """Unix time at which the newest backup ended, or None if none is known."""

    problem: str | None = None
    """The problem that the leader reports, or None if it reports none."""

    unknown: str | None = None
    """The reason why there is no report, or None if there is one."""


class Survey(NamedTuple):
    """The responses of all members."""

    peers: tuple[PeerStatus, ...]
    streams: dict[MemberName, Stream]
    backup: BackupStatus
    troubles: dict[MemberName, str]
    """The problem of each member that reports one."""


def member_fetcher(options: Callable[[], ClientOptions]) -> Fetch:
    """Return a function that connects as one member does to another. It loads the
    certificates on first use, and again when `options` returns a new value.
    """
    cached: tuple[ClientOptions, MemberClient] | None = None

    async def fetch(member: MemberView, path: str) -> str:
        nonlocal cached
        current = options()
        if cached is None or cached[0] is not current:
            try:
                cached = current, MemberClient(current)
            except UnusableOptions as error:
                raise MemberRequestFailed(str(error)) from error
        url = endpoint_url(member.api_url or "", path)
        response = await cached[1].call("GET", url, REQUEST_TIMEOUT)
        return response.body.decode("utf-8", "replace")

    return fetch


async def survey_members(view: ClusterView, fetch: Fetch) -> Survey:
    """Query the members concurrently."""
    statuses, backup = await asyncio.gather(
        asyncio.gather(*(_query_status(one, fetch) for one in view.members)),
        _query_backups(view.leader_member, fetch),
    )
    names = {sender_key(member.name): member.name for member in view.members}
    streams = {
        names[key]: Stream(peer.name, str(sender.get("sync_state")))
        for peer, document in statuses
        for sender in objects_in(document.get("replication"))
        if sender.get("state") in ("streaming", "catchup")
        and (key := sender_key(str(sender.get("application_name")))) in names
    }
    troubles = {
        peer.name: str(document["trouble"])
        for peer, document in statuses
        if document.get("trouble")
    }
    return Survey(tuple(peer for peer, _ in statuses), streams, backup, troubles)


async def _query_status(
    member: MemberView, fetch: Fetch
) -> tuple[PeerStatus, dict[str, Any]]:
    """Return the member's status, and the whole document of its response."""
    try:
        body = await fetch(member, "patroni?now")
        status = parse_status(member.name, body.encode())
    except (MemberRequestFailed, ValueError) as error:
        return PeerStatus.unanswered(member.name, str(error)), {}
    return status, parse_object(body)


async def _query_backups(leader: MemberView | None, fetch: Fetch) -> BackupStatus:
    if leader is None:
        return BackupStatus(unknown="there is no leader to report it")
    if not leader.runs_regnal:
        return BackupStatus(unknown=f"{leader.name} does not run Regnal")
    try:
        metrics = await fetch(leader, "metrics")
    except MemberRequestFailed:
        return BackupStatus(unknown=f"{leader.name} did not respond")
    samples = {
        name: (labels, value) for name, labels, value in _SAMPLE.findall(metrics)
    }
    values = {name: float(value) for name, (_, value) in samples.items()}
    problem = "WAL archiving fails" if values.get("regnal_archiving_fails") else None
    if "regnal_backups_in_order" not in samples:
        unknown = f"{leader.name} reports no backups (see the backup option)"
        return BackupStatus(problem=problem, unknown=unknown)
    why = _WHY.search(samples["regnal_backups_in_order"][0])
    if why is not None:
        problem = re.sub(r"\\(.)", lambda m: " " if m[1] == "n" else m[1], why[1])
    return BackupStatus(values.get("regnal_last_backup_time") or None, problem)


def objects_in(value: object) -> list[dict[str, Any]]:
    return [x for x in value if isinstance(x, dict)] if isinstance(value, list) else []
