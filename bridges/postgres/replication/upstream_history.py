"""Query the upstream server's timeline history over the replication protocol."""

import logging
import time
from dataclasses import replace
from typing import Any

from regnal.bridges.postgres.pgdata.timeline_history import parse_history
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.replication.remote_connections import (
    connect_for_queries,
    connect_for_replication,
)
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.cluster import HistoryLine
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream

logger = logging.getLogger(__name__)


@frozen
class UpstreamHistory:
    """The upstream's identity, WAL position and timeline history."""

    system_identifier: str
    timeline: Timeline
    lsn: LSN
    lines: tuple[HistoryLine, ...]
    in_recovery: bool | None
    """True if the upstream is in recovery, or None if that is uncertain."""

    checkpoint_timeline: Timeline | None
    """Timeline of the upstream's last checkpoint, which pg_rewind uses. None if no
    regular session could query it.
    """


class UpstreamUnavailable(Exception):
    """The upstream could not be queried."""


def query_upstream(
    operation: OperationContext, upstream: Upstream, deadline: float
) -> UpstreamHistory:
    """Return the upstream's history, and its state if an ordinary session can query it.

    Streaming needs no ordinary session, so one that fails or hangs must not prevent the
    comparison. Raises UpstreamUnavailable and Cancelled.
    """
    halfway = deadline - _time_left(deadline) / 2
    try:
        in_recovery, checkpoint_timeline = _query_state(operation, upstream, halfway)
    except (SessionFailed, StatementFailed) as error:
        logger.info("Could not query the upstream in an ordinary session: %s.", error)
        in_recovery, checkpoint_timeline = None, None
    history = query_history(operation, upstream, deadline)
    return replace(
        history,
        in_recovery=history.in_recovery if in_recovery is None else in_recovery,
        checkpoint_timeline=checkpoint_timeline,
    )


def query_history(
    operation: OperationContext, upstream: Upstream, deadline: float
) -> UpstreamHistory:
    """Return the upstream's history, using only the replication protocol. Raises
    UpstreamUnavailable and Cancelled.
    """
    try:
        session = connect_for_replication(
            operation.options,
            upstream,
            {"options": "-c datestyle=ISO"},
            timeout=_time_left(deadline),
            cancel=operation.cancel,
        )
        try:
            (read_only,) = _query(
                session, "SHOW transaction_read_only", operation, deadline
            )
            identity = _query(session, "IDENTIFY_SYSTEM", operation, deadline)
            timeline = int(identity[1])
            lines: tuple[HistoryLine, ...] = ()
            if timeline > 1:
                row = _query(
                    session, f"TIMELINE_HISTORY {timeline}", operation, deadline
                )
                lines = parse_history(_decode(row[1]))
        finally:
            session.close()
    except (SessionFailed, StatementFailed) as error:
        raise UpstreamUnavailable(f"could not query the upstream: {error}") from error
    return UpstreamHistory(
        system_identifier=str(identity[0]),
        timeline=timeline,
        lsn=parse_lsn(identity[2]),
        lines=lines,
        # A primary can also be configured as read-only, so "on" is inconclusive.
        in_recovery=False if read_only == "off" else None,
        checkpoint_timeline=None,
    )


def fetch_history_file(
    operation: OperationContext,
    upstream: Upstream,
    timeline: Timeline,
    timeout: Seconds,
) -> bytes:
    """Return the upstream's history file of the timeline.

    Raises SessionFailed, StatementFailed and Cancelled.
    """
    deadline = time.monotonic() + timeout
    session = connect_for_replication(
        operation.options,
        upstream,
        timeout=timeout,
        cancel=operation.cancel,
    )
    try:
        row = _query(session, f"TIMELINE_HISTORY {timeline}", operation, deadline)
    finally:
        session.close()
    return _decode(row[1]).encode()


def _query_state(
    operation: OperationContext, upstream: Upstream, deadline: float
) -> tuple[bool, Timeline]:
    """Return whether the upstream is in recovery, and the timeline of its last
    checkpoint.
    """
    session = connect_for_queries(
        operation.options,
        upstream,
        {"options": "-c search_path=pg_catalog -c statement_timeout=5s"},
        timeout=_time_left(deadline),
        cancel=operation.cancel,
    )
    try:
        in_recovery, timeline = _query(
            session,
            "SELECT pg_is_in_recovery(), timeline_id FROM pg_control_checkpoint()",
            operation,
            deadline,
        )
    finally:
        session.close()
    return bool(in_recovery), int(timeline)


def _query(
    session: PostgresSession,
    statement: str,
    operation: OperationContext,
    deadline: float,
) -> tuple[Any, ...]:
    rows = session.query(
        statement, timeout=_time_left(deadline), cancel=operation.cancel
    )
    return rows[0]


def _time_left(deadline: float) -> Seconds:
    return max(0.001, deadline - time.monotonic())


def _decode(content: object) -> str:
    """Decode a history file, which the protocol returns as either text or bytes."""
    if isinstance(content, memoryview):
        content = content.tobytes()
    return (
        content.decode(errors="replace") if isinstance(content, bytes) else str(content)
    )
