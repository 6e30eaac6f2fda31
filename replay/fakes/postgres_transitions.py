"""State transitions of a simulated PostgreSQL server.

Each function returns the fields that an event changes:

    server._replace(**after_promotion(server))

The simulator mutates its servers, whereas the model checker compares immutable ones, so
each has its own server class. This module defines the effect of a start, an exit or a
promotion on the fields that both classes have.
"""

from typing import Literal, TypedDict

from regnal.messages.base import LSN, MemberName, Timeline
from regnal.messages.postgres import Upstream
from regnal.replay.fakes.postgres import ServerModel

Role = Literal["primary", "standby"]


class ServerUpdate(TypedDict, total=False):
    """New values for some fields of a simulated server."""

    exists: bool
    role: Role
    timeline: Timeline
    clean: bool
    was_standby: bool
    upstream: MemberName | None
    slot_name: str | None
    streaming: bool
    is_reporting: bool
    commits_wait: bool
    confirmed_lsn: LSN


VOLATILE_STATE: ServerUpdate = {
    "streaming": False,
    "is_reporting": False,
    "commits_wait": False,
    "confirmed_lsn": 0,
}
"""In-memory state that a server loses when its processes exit."""


def after_initdb() -> ServerUpdate:
    """Return the effect of initdb: a primary on timeline 1, regardless of any previous
    data.
    """
    return {"exists": True, "role": "primary", "timeline": 1}


def after_start(role: Role) -> ServerUpdate:
    """Return the effect of starting the postmaster. The data directory is marked as not
    cleanly shut down.
    """
    return {"role": role, "clean": False, "was_standby": role == "standby"}


def after_exit(server: ServerModel, *, cleanly: bool) -> ServerUpdate:
    """Return the effect of a postmaster exit. An exit during startup is never a clean
    shutdown.
    """
    return {
        "clean": cleanly and not server.starting,
        "was_standby": server.role == "standby",
        **VOLATILE_STATE,
    }


def after_promotion(server: ServerModel, above: Timeline = 0) -> ServerUpdate:
    """Return the effect of a promotion that skips the timelines up to `above`."""
    return {
        "role": "primary",
        "timeline": max(server.timeline, above) + 1,
        "was_standby": False,
        **after_follow(None),
    }


def after_follow(upstream: Upstream | None) -> ServerUpdate:
    """Return the effect of configuring a new upstream, which closes the current
    replication connection.
    """
    return {
        "upstream": upstream.host if upstream else None,
        "slot_name": upstream.slot if upstream else None,
        "streaming": False,
        "is_reporting": False,
    }


def after_copy(source: ServerModel) -> ServerUpdate:
    """Return the effect of a rewind or clone: the server becomes a standby on the
    timeline of `source`.
    """
    return {
        "exists": True,
        "role": "standby",
        "timeline": source.timeline,
        "clean": True,
        "was_standby": True,
    }
