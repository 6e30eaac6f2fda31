"""PostgreSQL in the model: a log of WAL records, a timeline and a role.

A log is a tuple of integers. Two servers have diverged if neither log is a prefix of
the other.
"""

from typing import Literal, NamedTuple

from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import HistoryLine
from regnal.messages.postgres import PostgresStatus
from regnal.replay.fakes import postgres_transitions
from regnal.replay.fakes.postgres import (
    BYTES_PER_RECORD,
    SYSTEM_IDENTIFIER,
    ReplicationFence,
    build_status,
    may_receive,
)

FIRST_LSN: LSN = 1000
ROW_LIMIT = 1000
"""WAL records with a number below this value represent rows written by clients."""

DRILL_ROW = ROW_LIMIT - 1
"""The row that is committed in a recovery drill."""


class ModelServer(NamedTuple):
    """One PostgreSQL server and its data directory."""

    exists: bool = False
    phase: Literal["down", "starting", "up"] = "down"
    role: Literal["primary", "standby"] = "standby"
    promoting: bool = False
    """True if a promotion has been requested and has not completed."""

    log: tuple[int, ...] = ()
    timeline: int = 1
    clean: bool = True
    was_standby: bool = False
    upstream: MemberName | None = None
    streaming: bool = False
    is_reporting: bool = False
    pid: int = 1
    """The postmaster's process ID, which changes with every start."""

    slot_name: str | None = None
    synchronous_standby_names: str = ""
    commits_wait: bool = False
    confirmed_lsn: LSN = 0
    promise: ReplicationFence | None = None
    is_unread: bool = False
    """True if the server has restarted after a crash and the end of its WAL has not
    been read from disk yet.
    """

    promotes_late: bool = False
    """True if a fault delays the promotion indefinitely."""

    @property
    def system_identifier(self) -> str:
        return SYSTEM_IDENTIFIER

    @property
    def running(self) -> bool:
        return self.phase != "down"

    @property
    def starting(self) -> bool:
        return self.phase == "starting"

    @property
    def is_open(self) -> bool:
        return self.phase == "up"

    @property
    def may_receive(self) -> bool:
        return may_receive(self.promise)

    @property
    def accepts_writes(self) -> bool:
        return self.phase == "up" and self.role == "primary"

    @property
    def lsn(self) -> LSN:
        return FIRST_LSN + BYTES_PER_RECORD * len(self.log)

    @property
    def received_lsn(self) -> LSN | None:
        return None if self.is_unread else self.lsn

    @property
    def replayed_lsn(self) -> LSN:
        """Return the replayed LSN. After a crash, a standby replays its WAL again from
        the start.
        """
        return FIRST_LSN if self.is_unread else self.lsn

    @property
    def is_wal_end_read(self) -> bool:
        return not self.is_unread

    @property
    def is_hung(self) -> bool:
        return False

    @property
    def history(self) -> tuple[HistoryLine, ...]:
        """Return the timeline history, with one line for each promotion record in the
        log. The record that starts timeline 1 is skipped.
        """
        return tuple(
            HistoryLine(
                timeline=(record - ROW_LIMIT) // 10 - 1,
                lsn=FIRST_LSN + BYTES_PER_RECORD * position,
                reason="model",
            )
            for position, record in enumerate(self.log)
            if ROW_LIMIT + 20 <= record < 10 * ROW_LIMIT
        )

    @property
    def rows(self) -> frozenset[int]:
        return frozenset(record for record in self.log if record < ROW_LIMIT)

    def end_of(self, row: int) -> LSN:
        """Return the position at which the commit record of `row` ends."""
        return FIRST_LSN + BYTES_PER_RECORD * (self.log.index(row) + 1)


def promotion_record(timeline: int, member: int) -> int:
    return ROW_LIMIT + 10 * timeline + member


def shutdown_record(timeline: int, member: int) -> int:
    return 10 * ROW_LIMIT + 10 * timeline + member


def has_diverged(server: ModelServer, other: ModelServer) -> bool:
    """Return True if `server` has WAL that `other` lacks, so that it cannot stream from
    `other`.
    """
    return other.log[: len(server.log)] != server.log


def reload_standby_names(server: ModelServer) -> ModelServer:
    """Return the server after the checkpointer has reloaded
    `synchronous_standby_names`.
    """
    return server._replace(commits_wait=bool(server.synchronous_standby_names))


def finish_startup(server: ModelServer) -> ModelServer:
    """Return the server after startup, when it accepts connections. A primary then
    knows where its WAL ends.
    """
    is_unread = server.is_unread and server.role == "standby"
    return reload_standby_names(server._replace(phase="up", is_unread=is_unread))


def promote(server: ModelServer, member: int) -> ModelServer:
    after = server._replace(
        **postgres_transitions.after_promotion(server),
        promoting=False,
        promotes_late=False,
        is_unread=False,
    )
    record = promotion_record(after.timeline, member)
    return after._replace(log=(*server.log, record))


def stop_server(server: ModelServer, *, cleanly: bool) -> ModelServer:
    if server.phase == "down":
        return server
    change = postgres_transitions.after_exit(server, cleanly=cleanly)
    return server._replace(**change, phase="down", promoting=False, promotes_late=False)


def crash_backend(server: ModelServer) -> ModelServer:
    """Return the server after a backend crash: the postmaster terminates its other
    children and starts recovery.
    """
    return server._replace(
        **postgres_transitions.VOLATILE_STATE,
        phase="starting",
        promoting=False,
        promotes_late=False,
        is_unread=True,
    )


def copy_from(server: ModelServer, other: ModelServer) -> ModelServer:
    return server._replace(
        **postgres_transitions.after_copy(other), log=other.log, is_unread=False
    )


def observe_status(
    server: ModelServer, member: MemberName, others: dict[MemberName, ModelServer]
) -> PostgresStatus:
    """Return the status that the monitor of member `member` observes."""
    return build_status(server, connected_to(member, others))


def connected_to(
    name: MemberName, servers: dict[MemberName, ModelServer]
) -> dict[MemberName, ModelServer]:
    """Return the servers that have a replication connection to member `name`."""
    return {
        other: server
        for other, server in servers.items()
        if server.is_open
        and (server.streaming or server.is_reporting)
        and server.upstream == name
    }
