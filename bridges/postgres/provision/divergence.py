"""Determine whether the local data can follow the upstream server without a rewind.

The timeline and end LSN of the local WAL are compared with the point at which the
upstream's history left that timeline (PostgreSQL manual, 26.3.5 "Timelines"). If the
local WAL extends beyond that point, it has diverged. Otherwise the records themselves
are compared, because independent promotions can produce different timelines with the
same ID.
"""

import contextlib
import logging
import time
from dataclasses import replace
from typing import Literal

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.exclusive_backup import exclusive_backup_start
from regnal.bridges.postgres.pgdata.divergence_marker import (
    read_divergence_marker,
    remove_divergence_marker,
    write_divergence_marker,
)
from regnal.bridges.postgres.pgdata.timeline_history import find_fork
from regnal.bridges.postgres.pgdata.unarchived_wal import diverged_directory
from regnal.bridges.postgres.pgdata.wal_end import find_wal_end, require_wal_directory
from regnal.bridges.postgres.provision.archive_comparison import (
    is_continued_in_archive,
)
from regnal.bridges.postgres.provision.local_wal_end import (
    LocalWalEnd,
    find_local_wal_end,
)
from regnal.bridges.postgres.provision.record_comparison import compare_records
from regnal.bridges.postgres.replication.lost_commits import (
    find_record_end_after,
    summarize_local_wal,
)
from regnal.bridges.postgres.replication.upstream_history import (
    UpstreamHistory,
    UpstreamUnavailable,
    query_history,
    query_upstream,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Seconds, Timeline, format_lsn
from regnal.messages.cluster import HistoryLine
from regnal.messages.diverged_wal import DivergedWal
from regnal.messages.postgres import CheckDivergence, DivergenceChecked, Upstream
from regnal.messages.reasons import because

Verdict = Literal["can_follow", "diverged", "upstream_not_ready", "unknown"]

HISTORY_BEFORE = 3
HISTORY_AFTER = 2
"""Number of history entries logged after the local timeline. `HISTORY_BEFORE` is the
number before it (RWD-18).
"""

HISTORY_CHECK_TIMEOUT: Seconds = 2.0
"""Timeout for a running standby's check of a new upstream's history."""

CATCH_UP_TIMEOUT: Seconds = 0.5
"""Time allowed for an upstream in recovery to catch up with the local WAL."""

CATCH_UP_POLL_INTERVAL: Seconds = 0.03

logger = logging.getLogger(__name__)


class HistoryNotVerified(OperationError):
    """There is no evidence that all local WAL belongs to the upstream's history."""

    def __init__(self, upstream: Upstream, why: str) -> None:
        name = upstream.member or upstream.host
        super().__init__(because("HISTORY_NOT_VERIFIED", upstream=name, why=why))


class ForkNotReplayed(HistoryNotVerified):
    """The standby has WAL beyond the upstream's timeline switch, but has neither replayed it nor
    received it since its start. It can still take the new timeline instead.
    """

    def __init__(
        self,
        upstream: Upstream,
        why: str,
        local_end: LocalWalEnd,
        history: UpstreamHistory,
    ) -> None:
        super().__init__(upstream, why)
        self.local_end = local_end
        self.history = history


def check_divergence(
    operation: OperationContext, command: CheckDivergence
) -> DivergenceChecked:
    require_wal_directory(operation.options.data_dir)
    # Read the local position first, so that a valid upstream, read later, cannot appear
    # to be behind.
    local_end = find_local_wal_end(operation)
    if local_end is None:
        return _build_result("unknown", None, None, "the local WAL position is unknown")
    deadline = time.monotonic() + command.timeout
    try:
        upstream = query_upstream(operation, command.upstream, deadline)
    except UpstreamUnavailable as error:
        return _build_result("unknown", local_end, None, str(error))
    if not local_end.is_final:
        local_end = _with_final_end(
            operation, local_end, upstream, _time_left(deadline)
        )
    local_end = _ignore_torn_record(
        operation, local_end, upstream, _time_left(deadline)
    )
    result = compare(local_end, upstream)
    if result.verdict == "can_follow":
        result = _verdict_from_records(
            operation, command.upstream, local_end, upstream, _time_left(deadline)
        )
    elif result.verdict == "diverged" and result.rewind_sees_it:
        result = _verify_fork(
            operation,
            command.upstream,
            local_end,
            upstream,
            result,
            _time_left(deadline),
        )
    if result.verdict == "diverged":
        result = _add_data_loss(operation, result, _time_left(deadline))
        result = _add_diverged_wal(operation, result, local_end, upstream)
    has_diverged = result.verdict == "diverged" or result.is_certain
    if has_diverged and read_divergence_marker(operation.options) is None:
        write_divergence_marker(operation.options, result.explanation)
    logger.info(
        "Compared timeline histories: %s.",
        result.explanation,
        extra={
            "verdict": result.verdict,
            "history": format_history(upstream.lines, local_end.timeline),
        },
    )
    return result


def check_upstream_history(
    operation: OperationContext,
    upstream: Upstream,
    timeout: Seconds = HISTORY_CHECK_TIMEOUT,
) -> None:
    """Raise HistoryNotVerified unless the running standby may connect to the upstream.

    If timelines with the same ID differ, the upstream's WAL would overwrite the local WAL.
    If the local WAL extends beyond the upstream's history, the upstream would take the
    standby's position as a confirmation of its own commits. Only `check_divergence`, which
    follows such an error, concludes that the data has diverged. Also raises Cancelled.
    """
    # The members of a standby cluster confirm no commits, and their remote may be behind.
    is_standby_cluster = operation.options.remote is not None
    local_end = find_local_wal_end(operation)
    # A local login that waits for a lock must not use up the upstream's time.
    deadline = time.monotonic() + timeout
    try:
        history = query_history(operation, upstream, deadline)
        if local_end is not None and not is_standby_cluster:
            history = _wait_for_catch_up(
                operation, upstream, local_end, history, deadline
            )
    except UpstreamUnavailable as error:
        if not is_standby_cluster:
            raise HistoryNotVerified(upstream, str(error)) from error
        logger.info(
            "Following the upstream without comparing timeline histories: %s.", error
        )
        return
    if local_end is None:
        raise HistoryNotVerified(upstream, "the local WAL position is unknown")
    if local_end.system_identifier != history.system_identifier:
        return  # PostgreSQL refuses to stream from it.
    _check_same_records(operation, upstream, local_end, history, deadline)
    if local_end.timeline >= history.timeline and (
        is_standby_cluster or history.in_recovery is False
    ):
        return  # It is a primary on the same timeline, or PostgreSQL refuses to stream from it.
    final_end = local_end
    skips_old_wal = operation.server.prepared_history == (
        history.timeline,
        history.lines,
    )
    if not skips_old_wal and not _has_received_wal(operation):
        # The standby is still replaying its local WAL, and does not report where that
        # ends.
        final_end = _with_final_end(operation, local_end, history, _time_left(deadline))
    result = compare(
        _ignore_torn_record(operation, final_end, history, _time_left(deadline)),
        history,
    )
    if result.verdict in ("can_follow", "unknown"):
        return
    has_forked = local_end.timeline < history.timeline
    if has_forked and compare(local_end, history).verdict == "can_follow":
        raise ForkNotReplayed(upstream, result.explanation, local_end, history)
    raise HistoryNotVerified(upstream, result.explanation)


def _wait_for_catch_up(
    operation: OperationContext,
    upstream: Upstream,
    local_end: LocalWalEnd,
    history: UpstreamHistory,
    deadline: float,
) -> UpstreamHistory:
    """Return the upstream's history, after a short wait if it is a standby that is
    behind this one.

    In a switchover, it may not yet have received the old primary's last records.
    """
    until = time.monotonic() + CATCH_UP_TIMEOUT
    while (
        history.in_recovery is not False
        and history.timeline == local_end.timeline
        and history.lsn < local_end.complete_until
        and time.monotonic() < until
    ):
        operation.cancel.wait(CATCH_UP_POLL_INTERVAL)
        history = query_history(operation, upstream, deadline)
    return history


def _has_received_wal(operation: OperationContext) -> bool:
    rows = operation.session().query(
        "SELECT pg_last_wal_receive_lsn() IS NOT NULL",
        timeout=HISTORY_CHECK_TIMEOUT,
        cancel=operation.cancel,
    )
    return bool(rows[0][0])


def _check_same_records(
    operation: OperationContext,
    upstream: Upstream,
    local_end: LocalWalEnd,
    history: UpstreamHistory,
    deadline: float,
) -> None:
    """Raise HistoryNotVerified if the upstream has different records on a timeline with the
    same ID, or did not send them.
    """
    if find_earlier_fork(local_end, history) is not None:
        raise HistoryNotVerified(upstream, compare(local_end, history).explanation)
    shared = shared_end(local_end.timeline, history)
    if shared is None:
        return
    # Replayed records are complete and a primary has its entire timeline, so being ahead of
    # it proves divergence.
    is_beyond_primary = (
        local_end.timeline == history.timeline
        and local_end.complete_until > shared
        and history.in_recovery is False
    )
    if is_beyond_primary:
        raise HistoryNotVerified(upstream, compare(local_end, history).explanation)
    compared = compare_records(
        operation, local_end, upstream, shared, _time_left(deadline)
    )
    is_unanswered = compared.outcome == "silent" and operation.options.remote is None
    if is_unanswered or compared.outcome == "different":
        raise HistoryNotVerified(upstream, compared.explanation)


def _verdict_from_records(
    operation: OperationContext,
    source: Upstream,
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
    timeout: Seconds,
) -> DivergenceChecked:
    """Return the final verdict by comparing WAL records, after timelines and LSNs have
    shown no divergence.
    """
    shared = shared_end(local_end.timeline, upstream)
    assert shared is not None  # implied by the verdict can_follow
    compared = compare_records(operation, local_end, source, shared, timeout)
    recorded = read_divergence_marker(operation.options)
    match compared.outcome:
        case "same":
            if recorded is not None:  # the marker referred to another upstream
                remove_divergence_marker(operation.options)
            result = compare(local_end, upstream)
            explanation = f"{result.explanation}, and {compared.explanation}"
            return result.model_copy(update={"explanation": explanation})
        case "silent":
            return _build_result("unknown", local_end, upstream, compared.explanation)
        case "gone" if recorded is not None:
            description = (
                f"an earlier check found that {recorded}, and {compared.explanation}"
            )
        case "gone" if (
            not local_end.was_primary or local_end.timeline != upstream.timeline
        ):
            return compare(local_end, upstream)
        case "gone" if upstream.in_recovery is not False:
            return compare(local_end, upstream)
        case "gone":
            # Each promotion starts a new timeline, so these are two different ones,
            # unless the local data is a copy of the upstream's. Only the archive can
            # show that, and without the archive a copy could not catch up either.
            try:
                if is_continued_in_archive(operation, local_end):
                    return compare(local_end, upstream)
            except OperationError as error:
                return _build_result("unknown", local_end, upstream, str(error))
            description = (
                f"both servers were primaries on timeline {local_end.timeline}, "
                f"and {compared.explanation}"
            )
        case "different":
            description = compared.explanation
    return _unrewindable_result(local_end, upstream, description)


def _verify_fork(
    operation: OperationContext,
    source: Upstream,
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
    diverged: DivergenceChecked,
    timeout: Seconds,
) -> DivergenceChecked:
    """Return `diverged` unless the WAL differs even before the fork that the history files
    show, or the upstream did not send it.

    pg_rewind trusts those files. If both servers have their own timeline with the same ID, it
    keeps the changes before the later fork and reports success.
    """
    if local_end.timeline == upstream.timeline:
        return diverged  # pg_rewind is not used
    timeline, fork = find_recorded_fork(local_end, upstream)
    at_fork = LocalWalEnd(local_end.system_identifier, timeline, fork)
    compared = compare_records(operation, at_fork, source, fork, timeout)
    description = f"{diverged.explanation}, and {compared.explanation}"
    match compared.outcome:
        case "same" | "gone":
            return diverged
        case "silent":
            result = _build_result("unknown", local_end, upstream, description)
            return result.model_copy(update={"is_certain": True})
        case "different":
            return _unrewindable_result(local_end, upstream, description)


def find_recorded_fork(
    local_end: LocalWalEnd, upstream: UpstreamHistory
) -> tuple[Timeline, LSN]:
    """Return the last timeline that both history files list with the same start, and the LSN
    at which the first of the two servers leaves it (findCommonAncestorTimeline() in
    pg_rewind.c).
    """
    local = [(line.timeline, line.lsn) for line in local_end.history]
    remote = [(line.timeline, line.lsn) for line in upstream.lines]
    fork = 1, 0
    for (timeline, end), (other, other_end) in zip(
        [*local, (local_end.timeline, local_end.lsn)],
        [*remote, (upstream.timeline, upstream.lsn)],
        strict=False,
    ):
        if timeline != other:
            break
        fork = timeline, min(end, other_end)
        if end != other_end:
            break
    return fork


def _unrewindable_result(
    local_end: LocalWalEnd, upstream: UpstreamHistory, description: str
) -> DivergenceChecked:
    """Return the verdict for WAL that differs on a timeline with the same ID."""
    result = _diverged_result(local_end, upstream, description, is_certain=True)
    timeline_start = local_end.history[-1].lsn if local_end.history else None
    return result.model_copy(
        update={"switch_lsn": timeline_start, "rewind_sees_it": False}
    )


def _ignore_torn_record(
    operation: OperationContext,
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
    timeout: Seconds,
) -> LocalWalEnd:
    """Ignore received WAL beyond the upstream's history if it is only an incomplete
    record.

    A crashed primary often leaves one. PostgreSQL skips it, and can follow the upstream
    as long as nothing beyond the shared end was replayed.
    """
    limit = shared_end(local_end.timeline, upstream)
    if (
        limit is None
        or local_end.replayed is None
        or not local_end.replayed <= limit < local_end.lsn
    ):
        return local_end
    is_torn = (
        find_record_end_after(operation, local_end.timeline, limit, timeout) == limit
    )
    return replace(local_end, lsn=limit) if is_torn else local_end


def _with_final_end(
    operation: OperationContext,
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
    timeout: Seconds,
) -> LocalWalEnd:
    """Read the local WAL to find whether it extends beyond the upstream's part of the
    timeline. After a crash, pg_control does not show that.

    Crash recovery would also reveal it, but writes new records, which would make a
    compatible data directory diverge.
    """
    limit = shared_end(local_end.timeline, upstream)
    if limit is None or local_end.lsn > limit:
        return local_end
    end = find_record_end_after(operation, local_end.timeline, limit, timeout)
    if end is None:
        return local_end
    if end == limit and _is_backup_cut_off(operation, local_end, upstream):
        return local_end
    if (
        end == limit
        and local_end.was_primary
        and local_end.timeline == upstream.timeline
    ):
        # A snapshot of the upstream ends earlier, and its records are compared there.
        found = find_wal_end(operation.options, operation.cancel)
        if found is not None and found.timeline == local_end.timeline:
            end = max(local_end.lsn, min(found.lsn, limit))
    return replace(local_end, lsn=end, is_final=True, checkpoint_end=local_end.lsn)


def _is_backup_cut_off(
    operation: OperationContext, local_end: LocalWalEnd, upstream: UpstreamHistory
) -> bool:
    """Return True if the data is labeled as an exclusive backup whose end the upstream cannot
    send, because the local WAL already reaches the end of the timeline.

    A standby would wait for that record forever. Crash recovery does not.
    """
    fork = switch_point(local_end.timeline, upstream)
    if fork is None or exclusive_backup_start(operation.options.data_dir) is None:
        return False
    found = find_wal_end(operation.options, operation.cancel)
    return (
        found is not None and found.timeline == local_end.timeline and found.lsn >= fork
    )


def compare(local_end: LocalWalEnd, upstream: UpstreamHistory) -> DivergenceChecked:
    """Return the verdict from the two timeline histories alone, without any I/O."""
    if local_end.system_identifier not in (None, upstream.system_identifier):
        return _build_result(
            "unknown", local_end, upstream, "the upstream belongs to another cluster"
        )
    fork = find_earlier_fork(local_end, upstream)
    if fork is not None:
        description = f"local timeline {local_end.timeline} differs from the upstream's"
        description = f"{description}: they diverge at {format_lsn(fork)}"
        result = _diverged_result(local_end, upstream, description, is_certain=True)
        return result.model_copy(update={"switch_lsn": None})
    shared = shared_end(local_end.timeline, upstream)
    if shared is None:
        return _diverged_result(
            local_end,
            upstream,
            f"timeline {local_end.timeline} is not in the upstream's history",
        )
    description = (
        "the upstream's WAL end"
        if local_end.timeline == upstream.timeline
        else "the timeline switch at"
    )
    limit = f"{description} {format_lsn(shared)}"
    local_position = (
        f"local WAL end {format_lsn(local_end.lsn)} on timeline {local_end.timeline}"
    )
    if local_end.lsn > shared:
        result = _diverged_result(
            local_end, upstream, f"{local_position} is beyond {limit}"
        )
        # pg_rewind trusts the entry, and would keep the changes between the two LSNs.
        is_misrecorded = any(
            line.timeline == local_end.timeline and line.lsn > shared
            for line in upstream.lines
        )
        return result.model_copy(update={"rewind_sees_it": not is_misrecorded})
    if not local_end.is_final:
        result = _build_result(
            "unknown",
            local_end,
            upstream,
            f"{local_position} is not final: crash recovery is required",
        )
        return result.model_copy(update={"recovery_is_due": True})
    return _build_result(
        "can_follow", local_end, upstream, f"{local_position} is not beyond {limit}"
    )


def find_earlier_fork(local_end: LocalWalEnd, upstream: UpstreamHistory) -> LSN | None:
    """Return the LSN at which the histories diverge before the local timeline starts,
    or None if they do not.

    Servers that are promoted independently use the same timeline IDs, so equal IDs do
    not prove that the timelines are the same.
    """
    if local_end.timeline > upstream.timeline:
        return None
    upstream_switches = {line.timeline: line.lsn for line in upstream.lines}
    for line in local_end.history:
        upstream_lsn = upstream_switches.get(line.timeline)
        if upstream_lsn is not None and upstream_lsn != line.lsn:
            return min(upstream_lsn, line.lsn)
    return None


def shared_end(timeline: Timeline, upstream: UpstreamHistory) -> LSN | None:
    """Return the LSN up to which the upstream has `timeline`, or None if it is not in
    the upstream's history.
    """
    if timeline == upstream.timeline:
        return upstream.lsn
    return None if timeline > upstream.timeline else switch_point(timeline, upstream)


def switch_point(timeline: Timeline, upstream: UpstreamHistory) -> LSN | None:
    """Return the LSN at which the upstream's history left `timeline`, or None if it has
    no such entry.
    """
    return find_fork(timeline, upstream.lines)


def format_history(
    lines: tuple[HistoryLine, ...], timeline: Timeline
) -> tuple[str, ...]:
    """Format the history entries around `timeline`, and the last entry, for the log."""
    texts = [
        f"{line.timeline}\t{format_lsn(line.lsn)}\t{line.reason}" for line in lines
    ]
    position = next(
        (i for i, line in enumerate(lines) if line.timeline >= timeline), len(lines)
    )
    end = position + HISTORY_AFTER + 1
    shown = texts[max(0, position - HISTORY_BEFORE) : end]
    if end < len(texts):
        shown += ["..."] * (end < len(texts) - 1) + texts[-1:]
    return tuple(shown)


def _add_data_loss(
    operation: OperationContext, result: DivergenceChecked, timeout: Seconds
) -> DivergenceChecked:
    """Add the number of commits and the amount of WAL that exist only locally. The
    verdict is unchanged.
    """
    since = result.switch_lsn
    if since is None:
        return result
    wal = summarize_local_wal(operation, result.local_timeline, since, timeout)
    if wal is None:
        return result
    explanation = (
        f"{result.explanation}; {wal.commits} later commits exist only locally"
    )
    if wal.end is not None and wal.end > result.local_lsn:
        # After a crash, the WAL extends beyond the position in pg_control.
        explanation += f", and the local WAL extends to {format_lsn(wal.end)}"
    return result.model_copy(
        update={
            "lost_commits": wal.commits,
            "lost_wal": max(0, (wal.last or since) - since),
            "explanation": explanation,
        }
    )


def _add_diverged_wal(
    operation: OperationContext,
    result: DivergenceChecked,
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
) -> DivergenceChecked:
    """Add the WAL that must be kept before a rewind or a rebuild, and the place for it."""
    fork = None
    # Timelines with the same ID may have diverged anywhere.
    if result.rewind_sees_it and local_end.timeline != upstream.timeline:
        fork = result.switch_lsn or find_recorded_fork(local_end, upstream)[1] or None
    diverged = DivergedWal(timeline=local_end.timeline, fork=fork, end=local_end.lsn)
    directory = None
    if fork is None or result.lost_commits != 0:
        with contextlib.suppress(OSError):
            directory = str(diverged_directory(operation.options.data_dir, diverged))
    return result.model_copy(
        update={"diverged_wal": diverged, "kept_wal_directory": directory}
    )


def _time_left(deadline: float) -> Seconds:
    return max(0.001, deadline - time.monotonic())


def _diverged_result(
    local_end: LocalWalEnd,
    upstream: UpstreamHistory,
    explanation: str,
    *,
    is_certain: bool = False,
) -> DivergenceChecked:
    """Return the verdict `diverged`, or `upstream_not_ready` if it is too early to act.

    An upstream that might be in recovery may simply be behind, unless it is on a newer
    timeline or `is_certain` is set. An upstream can also be a source for pg_rewind only
    after a checkpoint on its current timeline (RWD-05, RWD-06).
    """
    is_certain = is_certain or local_end.timeline < upstream.timeline
    if upstream.in_recovery is not False and not is_certain:
        state = "is still" if upstream.in_recovery else "is read-only and might be"
        return _build_result(
            "upstream_not_ready",
            local_end,
            upstream,
            f"{explanation}; the upstream {state} in recovery",
        )
    if upstream.checkpoint_timeline not in (None, upstream.timeline):
        result = _build_result(
            "upstream_not_ready",
            local_end,
            upstream,
            f"{explanation}; the upstream has not checkpointed since its promotion",
        )
        return result.model_copy(update={"is_certain": is_certain})
    return _build_result("diverged", local_end, upstream, explanation)


def _build_result(
    verdict: Verdict,
    local_end: LocalWalEnd | None,
    upstream: UpstreamHistory | None,
    explanation: str,
) -> DivergenceChecked:
    return DivergenceChecked(
        verdict=verdict,
        local_timeline=local_end.timeline if local_end else 0,
        local_lsn=local_end.lsn if local_end else 0,
        upstream_timeline=upstream.timeline if upstream else 0,
        switch_lsn=switch_point(local_end.timeline, upstream)
        if local_end and upstream
        else None,
        explanation=explanation,
    )
