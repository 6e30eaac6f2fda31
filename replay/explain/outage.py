"""Measure the duration of a write outage and divide it into phases."""

import math
from itertools import pairwise
from typing import Literal

from regnal.messages.availability import report_delay
from regnal.messages.base import Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_changes import LeaderLost
from regnal.messages.fencing import GuardFenced
from regnal.messages.lease import LeaderAcquired, LeaseRefused, LeaseUnconfirmed
from regnal.messages.observer import POLL_INTERVAL
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import (
    PostmasterExited,
    ReplicationEnded,
)
from regnal.messages.takeover import LeaderEnded, LeaderFellSilent
from regnal.replay.evidence.commit_waits import (
    MIN_REPORTED_WAIT,
    find_start_of_final_wait,
    measure_wait_after_promotion,
    measure_wait_after_restart,
)
from regnal.replay.evidence.decoding import BackendCrashed
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.history_postgres import SHUTDOWN_DETECTION_TIME
from regnal.replay.explain.outage_bounds import (
    KnownStop,
    find_earliest_stop,
    find_known_end,
    find_known_stop,
    find_possible_joint_stall,
    find_possible_recovery,
    is_dated_by_announcement,
    is_last_sign_unseen,
    is_restart_seen_in_dcs,
    is_resumption_unrecorded,
    is_successor_observed,
    may_have_begun_earlier,
    may_have_begun_later,
    was_resumed_manually,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import POLLED, Outage, Phase, PhaseCode
from regnal.replay.explain.report_builder import SLOW_SHUTDOWN, build_phases
from regnal.replay.explain.upgrades import find_upgrade_phases

DETECTION_TYPES = (
    PostmasterExited,
    BackendCrashed,
    ReplicationEnded,
    LeaderFellSilent,
    LeaderEnded,
    LeaderLost,
    ShutdownRequested,
    DemotePostgres,
    GuardFenced,
    StoreUnreachable,
    LeaseRefused,
    LeaseUnconfirmed,
)
"""Message types which show that a daemon or guard has detected the failure."""

_START_DESCRIPTIONS = {
    "observed": "the daemon saw PostgreSQL stop",
    "fenced": "the guard recorded that it killed PostgreSQL",
    "late": "the guard was due to kill PostgreSQL, but its host was frozen",
    "still": "its host froze (writes may have continued for a while)",
    "silent": "PostgreSQL became unresponsive",
    "standbys": "its standbys lost their streams",
    "last_beat": "the last heartbeat that its standbys received",
    "last_record": "the last record of its journal (writes may have continued for a while)",
    "last_sign": (
        "the last sign of life that other members saw (writes may have continued "
        "for a while)"
    ),
    "key": "its leader key disappeared (writes may have stopped earlier)",
    "probe": "other members no longer found its primary (writes may have stopped earlier)",
    "open": "writes have not stopped",
}

MIN_DURATION: Seconds = 0.0

NOTICEABLE_WAIT: Seconds = 1.0
"""Shortest wait for the first synchronous standby that is reported."""


def measure_outage(context: OutageContext) -> Outage:
    before, until = context.outage.before, context.outage.ended
    if context.outage.is_overlap:
        # The former primary may have served no client, so 0 is only a lower bound.
        return Outage(
            since=context.end,
            until=until,
            seconds=MIN_DURATION,
            certainty="at_least",
            how="the next primary accepted writes before the former one stopped",
        )
    since, evidence = KnownStop(min(before.until, context.end), before.end_evidence)
    certainty, known_end = _choose_certainty(context), context.end
    if certainty == "at_least":
        since, evidence = find_known_stop(context)
        known_end = find_known_end(context)
    earliest = find_earliest_stop(context) if certainty == "at_least" else None
    if earliest is not None and earliest == context.final_heartbeat:
        # The leader confirms no commit for long after it, so this bound is the close one.
        since, evidence, earliest = earliest, "last_beat", None
        certainty, known_end = "at_most", context.end
    is_announced, is_smart = (
        is_dated_by_announcement(context),
        context.is_smart_shutdown,
    )
    start = (
        "it published that PostgreSQL was stopping"
        if is_announced
        else _START_DESCRIPTIONS[evidence]
    )
    end = (
        "the next primary accepted writes" if until is not None else "the journals end"
    )
    if context.outage.unseen_successors:
        end = "the last time that these journals show the leader key"
    elif find_possible_recovery(context) is not None:
        end = "the first time at which the primary may have recovered"
    # The daemon sees a backend crash and the end of its recovery only by polling.
    crash = context.evidence.first(
        before.until, before.until, BackendCrashed, member=context.member
    )
    is_polled = crash is not None and certainty == "measured"
    # A hang begins at some time between two probes.
    is_polled |= evidence == "silent" and not context.is_observed
    # Without its journal, the start of the next primary is known only approximately.
    successor = context.outage.successor
    is_end_inferred = (
        certainty != "at_most"
        and successor is not None
        and (successor != context.member or certainty == "measured")
        and not context.evidence.covers(successor or "", context.end)
    )
    seconds = max(MIN_DURATION, known_end - since)
    is_stream_polled = evidence == "standbys" and _is_loss_polled(context)
    if certainty != "at_least" and (is_smart or is_stream_polled):
        is_polled = True
        if certainty == "at_most":
            # A bound must include the time until the next check.
            seconds = math.ceil(
                seconds + (SHUTDOWN_DETECTION_TIME if is_smart else POLL_INTERVAL)
            )
    reason = context.step_down_reason
    prior_wait, wait = (
        _measure_prior_wait(context, since),
        _measure_commit_wait(context),
    )
    is_waiting = wait is not None and context.end + wait >= context.evidence.end - 0.001
    return Outage(
        since=since,
        until=until,
        seconds=seconds,
        certainty=certainty,
        # The upper bound would contain the wait.
        longest=None if earliest is None or prior_wait else context.end - earliest,
        how=f"from: {start}; to: {end}",
        is_approximate=is_announced or is_polled or is_end_inferred,
        excludes_shutdown=evidence == "standbys"
        and certainty == "at_most"
        and is_restart_seen_in_dcs(context)
        and (reason is None or reason.signal is None),
        excludes_open_sessions=evidence == "silent" and not _was_hang_complete(context),
        prior_wait=prior_wait,
        commit_wait=None if is_waiting else wait,
        commits_still_wait=is_waiting,
        stalled_since=find_possible_joint_stall(context)
        if evidence == "fenced"
        else None,
    )


def _choose_certainty(
    context: OutageContext,
) -> Literal["measured", "at_most", "at_least"]:
    if context.outage.ended is None or may_have_begun_earlier(context):
        return "at_least"
    may_be_shorter = (
        may_have_begun_later(context)
        or is_resumption_unrecorded(context)
        # In a smart shutdown, logins are rejected while open sessions can still write.
        or context.is_smart_shutdown
        # PostgreSQL recovers from a backend crash without its daemon.
        or (context.crashed_backend and context.stall)
    )
    return "at_most" if may_be_shorter else "measured"


def _was_hang_complete(context: OutageContext) -> bool:
    """Return True if the journal of the hung server shows that it also stopped writing WAL. A
    blocked postmaster only keeps new clients out.
    """
    spans = context.evidence.spans_of(context.member, "hang")
    return any(
        one.state == "complete" and context.writes_ended <= one.since <= context.end
        for one in spans
    )


def _measure_prior_wait(context: OutageContext, until: Timestamp) -> Seconds | None:
    since = find_start_of_final_wait(context.evidence, context.outage.before)
    return None if since is None or until - since < MIN_REPORTED_WAIT else until - since


def _measure_commit_wait(context: OutageContext) -> Seconds | None:
    evidence, after = context.evidence, context.outage.after
    if after is None:
        return None
    seconds = 0.0
    if after.member == context.member:
        seconds = measure_wait_after_restart(evidence, after)
    # In strict mode, commits then wait for any standby.
    held_from = after.since + seconds
    if held := measure_wait_after_promotion(evidence, after.member, held_from):
        # The time after another crash belongs to the next outage.
        has_stopped = after.end_evidence == "observed"
        seconds += min(held, after.until - held_from) if has_stopped else held
    return None if seconds < NOTICEABLE_WAIT else seconds


def _is_loss_polled(context: OutageContext) -> bool:
    """Return True if an observer has dated the end of the streams."""
    at = context.writes_ended
    ended = context.evidence.first(at, at, ReplicationEnded)
    return ended is not None and context.evidence.histories[ended.member].is_observed


def split_into_phases(context: OutageContext) -> tuple[Phase, ...]:
    """Return the consecutive phases: detection, decision, promotion and `clients_back`. An
    upgrade has its own phases instead of the first.

    There are none if the journals do not show whether a member took over, or when the
    outage can have begun, and none for a smart shutdown or for overlapping primaries.
    """
    if (
        context.outage.unseen_successors
        or is_last_sign_unseen(context)
        or context.is_smart_shutdown
        or context.outage.is_overlap
    ):
        return ()
    started = min(context.writes_ended, measure_outage(context).since)
    end = context.end
    noticed = min(max(_find_detection_time(context), started), end)
    among = " with a journal" if context.outage.unrecorded else ""
    what = (
        "reacted"
        if context.outage.upgrade or context.restore_step
        else "detected the failure"
    )
    ends: dict[PhaseCode, tuple[Timestamp, str]] = {
        "detection": (noticed, f"until a member{among} {what}")
    }
    if (stop := context.outage.upgrade) is not None and not stop.is_undo:
        ends = find_upgrade_phases(context)
    decided = _find_decision_time(context)
    stopped = None if context.outage.upgrade else find_end_of_slow_shutdown(context)
    if stopped is not None and noticed < stopped <= (decided or end):
        ends["shutdown"] = stopped, f"until PostgreSQL on {context.member} had stopped"
    if decided is not None:
        decided = min(max(decided, noticed), end)
        ends["decision"] = decided, _describe_decision_phase(context, noticed, decided)
        ends["promotion"] = (
            end,
            "from acquiring the lease until PostgreSQL accepted writes"
            + (POLLED if is_successor_observed(context) else ""),
        )
    elif context.outage.ended is None:
        ends["decision"] = end, "no member accepted writes until the journals end"
    elif was_resumed_manually(context):
        ends["decision"] = end, "until the daemon found PostgreSQL accepting writes"
    elif "upgrade" in ends and context.outage.successor == context.member:
        ends["startup"] = end, "from then until PostgreSQL accepted writes again"
    elif (
        context.outage.successor != context.member
        or context.run is None
        or context.outage.before.end_evidence == "silent"
    ):
        ends["decision"] = end, "until PostgreSQL accepted writes again"
    else:
        ends["startup"] = (
            end,
            "until PostgreSQL accepted writes again, under the same lease",
        )
    if (streaming_at := _find_streaming_time(context)) is not None:
        what = "until a standby streamed again, as the leader saw it"
        ends["clients_back"] = streaming_at, what
    # If both primaries overlapped briefly, the next one's start precedes the end of writes.
    return build_phases(min(started, end), ends)


def find_end_of_slow_shutdown(context: OutageContext) -> Timestamp | None:
    """Return when the shutdown that ended writes finished, or None if there was none or it
    was quick.
    """
    at = context.writes_ended
    for span in context.evidence.overlapping(
        context.member, "postgres", "stopping", at, at
    ):
        if span.until is not None and at + SLOW_SHUTDOWN <= span.until <= context.end:
            state = context.evidence.state(context.member, "postgres", span.until)
            return span.until if state == "absent" else None
    return None


def _find_detection_time(context: OutageContext) -> Timestamp:
    first = context.evidence.first(
        context.outage.started, context.end, *DETECTION_TYPES
    )
    if context.outage.before.end_evidence == "silent" and not context.is_observed:
        delay = report_delay(context.settings.get("frozen_after"))
        return min(
            context.writes_ended + delay, first.timestamp if first else context.end
        )
    return context.writes_ended if first is None else first.timestamp


def _find_decision_time(context: OutageContext) -> Timestamp | None:
    """Return when the successor acquired the lease.

    Return None if there is no successor, or if it held the lease throughout.
    """
    if context.outage.successor is None:
        return None
    acquired = context.evidence.last(
        context.outage.started,
        context.end,
        LeaderAcquired,
        member=context.outage.successor,
    )
    decision = acquired or context.observed_election
    return None if decision is None else decision.timestamp


def _describe_decision_phase(
    context: OutageContext, noticed: Timestamp, decided: Timestamp
) -> str:
    term = context.outage.term
    if term is None or term.ended is None or not noticed < term.ended <= decided + 1:
        return "until the successor acquired the lease"
    waited = max(0.0, min(term.ended, decided) - noticed)
    return (
        f"{waited:.2f} s until the leader key was free, "
        f"{max(0.0, decided - term.ended):.2f} s until the successor acquired it"
    )


def _find_streaming_time(context: OutageContext) -> Timestamp | None:
    """Return when the new primary first saw a standby stream, or None if its journal lacks that.

    A standby's own journal does not show from which server it streams.
    """
    evidence, after = context.evidence, context.outage.after
    history = evidence.histories.get(after.member) if after else None
    if after is None or history is None:
        return None
    # A standby can have connected before the promotion.
    changes = [
        (evidence.clocks.to_timestamp(at), names) for at, names in history.streaming
    ]
    return next(
        (
            max(since, after.since)
            for (since, names), (until, _) in pairwise(
                [*changes, (math.inf, frozenset())]
            )
            if names and until > after.since and since <= after.until
        ),
        None,
    )
