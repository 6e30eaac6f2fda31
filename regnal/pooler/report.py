"""Describe PgBouncer's clients in the report that the pooler agent sends to the leader."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any

from regnal.bridges.pgbouncer.console import ConsoleFailed
from regnal.bridges.pgbouncer.sessions import MAX_DESCRIPTION_LENGTH, PooledSession
from regnal.messages.base import Seconds
from regnal.pooler.pgbouncer import PgBouncerController
from regnal.pooler.routing import MemberAddress

LONG_TRANSACTION: Seconds = 5.0
"""Time that open transactions are given to finish when clients are paused."""

MAX_SESSIONS = 1000
"""Most sessions in a report, which keeps it below the size limit of a request."""


def report_clients(
    pgbouncer: PgBouncerController,
    databases: tuple[str, ...],
    leader: MemberAddress,
    reader_databases: tuple[str, ...],
    drained: Iterable[MemberAddress],
) -> dict[str, Any]:
    """Return the fields that describe the clients of `databases` on the leader, and of
    `reader_databases` on the drained members. This blocks.

    PgBouncer does not show the age of a transaction that keeps sending statements. The
    field `sessions` lets the leader look it up in PostgreSQL.
    """
    try:
        sessions = pgbouncer.sessions(databases, leader.server)
        readers = [
            session
            for member in drained
            for session in pgbouncer.remaining_sessions(reader_databases, member.server)
        ]
    except ConsoleFailed as error:
        reason = f"could not query PgBouncer: {error}"
        return {"error": reason[:MAX_DESCRIPTION_LENGTH]}
    return {
        "blocking": describe_sessions(
            one
            for one in sessions
            if one.is_dedicated or one.request_age > LONG_TRANSACTION
        ),
        "sessions": {
            str(one.backend_pid): one.description for one in sessions[:MAX_SESSIONS]
        },
        "readers": [one.description for one in readers[:MAX_SESSIONS]],
    }


def describe_sessions(sessions: Iterable[PooledSession]) -> list[str]:
    """Return a description of each session, with the time of its last request."""
    now = datetime.now(UTC)
    return [
        f"{one.description}, since {now - timedelta(seconds=one.request_age):%H:%M:%S} UTC"
        for one in sessions
    ][:MAX_SESSIONS]
