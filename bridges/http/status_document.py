"""Parse the status that a Regnal or Patroni member reports on its REST API."""

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal

from regnal.bridges.dcs.json_values import as_text, is_true, parse_term
from regnal.bridges.dcs.tags import parse_tags
from regnal.messages.base import MemberName
from regnal.messages.probes import PeerStatus


def parse_identity(body: bytes) -> tuple[str | None, str | None]:
    """Return the scope and the member name in the body of `GET /patroni`.

    Raise ValueError if it is not a JSON object.
    """
    return _identity(_parse_document(body))


def parse_status(name: MemberName, body: bytes) -> PeerStatus:
    """Parse the body of `GET /patroni` (docs/wire-contract.md, section 4.3).

    Raise ValueError if it is not a JSON object, or if it is the status of another member, which
    has taken over the address.
    """
    document = _parse_document(body)
    _, author = _identity(document)
    if author not in (None, name):
        raise ValueError(f"the member {author!r} responds at its address")
    role = document.get("role")
    xlog = _mapping(document.get("xlog", document.get("wal")))
    wal_end = _mapping(document.get("wal_end"))
    streams = document.get("replication_state") == "streaming"
    started_at = document.get("postmaster_start_time")
    return PeerStatus(
        name=name,
        answered=True,
        role="primary" if role == "master" else as_text(role),
        state=as_text(document.get("state")),
        timeline=_larger(document.get("timeline"), wal_end.get("timeline")),
        position=_larger(_position(xlog), wal_end.get("location")),
        replayed_lsn=_number(xlog.get("replayed_location")),
        end=_wal_end_status(xlog, wal_end),
        may_be_replaying=not streams and _may_be_replaying(xlog, started_at),
        streams=streams,
        watchdog_failed=is_true(document.get("watchdog_failed")),
        barred=is_true(document.get("barred")),
        refuses_clients=is_true(document.get("refuses_clients")),
        disk_full=is_true(document.get("disk_full")),
        replay_stalled=is_true(document.get("replay_stalled")),
        stands_aside=is_true(document.get("stands_aside")),
        diverged=is_true(document.get("diverged")),
        dcs_lost_data=is_true(document.get("dcs_lost_data")),
        sync_revision=_number(document.get("sync_revision")),
        term=parse_term(document.get("term")),
    ).with_tags(parse_tags(document.get("tags")))


def _parse_document(body: bytes) -> Mapping[str, Any]:
    try:
        document = json.loads(body)
    except RecursionError as error:
        raise ValueError("nested too deeply") from error
    if not isinstance(document, dict):
        raise ValueError("not a status document")
    return document


def _identity(document: Mapping[str, Any]) -> tuple[str | None, str | None]:
    """Return the scope and the name. Patroni reports one that looks like a number as a number."""
    daemon = _mapping(document.get("patroni"))
    scope, name = daemon.get("scope"), daemon.get("name")
    return None if scope is None else str(scope), None if name is None else str(name)


def _position(xlog: Mapping[str, Any]) -> int | None:
    location = _number(xlog.get("location"))
    if location is not None:
        return location
    return _larger(xlog.get("received_location"), xlog.get("replayed_location"))


def _wal_end_status(
    xlog: Mapping[str, Any], wal_end: Mapping[str, Any]
) -> Literal["known", "unknown", "not_said"]:
    """Return whether the reported position is known to be the end of the member's WAL
    (KNOW-01).
    """
    if wal_end:
        return "known" if is_true(wal_end.get("is_known")) else "unknown"
    # A standby that has received nothing since it started may have more WAL on disk
    # than it reports.
    return "not_said" if xlog.get("received_location") == 0 else "known"


def _may_be_replaying(xlog: Mapping[str, Any], started_at: Any) -> bool:
    """Return True unless the standby reports a separate received LSN, or has replayed
    a commit that is newer than its own start.
    """
    replayed = _number(xlog.get("replayed_location"))
    received = _number(xlog.get("received_location")) or replayed
    if replayed is None or received != replayed:
        return False
    try:
        committed_at = datetime.fromisoformat(xlog["replayed_timestamp"])
        return committed_at <= datetime.fromisoformat(started_at)
    except KeyError, TypeError, ValueError:
        return True


def _larger(one: Any, other: Any) -> int | None:
    numbers = [n for n in (_number(one), _number(other)) if n is not None]
    return max(numbers, default=None)


def _mapping(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, dict) else {}


def _number(value: Any) -> int | None:
    return value if type(value) is int and value >= 0 else None
