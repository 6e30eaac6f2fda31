"""Measure the duration of a write outage and divide it into phases."""

import math
from typing import Literal

from regnal.messages.availability import report_delay
from regnal.messages.base import Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_changes import LeaderElected, LeaderLost
from regnal.messages.fencing import GuardFenced
from regnal.messages.host import StallNoticed
from regnal.messages.lease import LeaderAcquired, LeaseRefused, LeaseUnconfirmed
from regnal.messages.observer import POLL_INTERVAL
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import (
    PostgresPromoted,
    PostgresStarted,
    PostmasterExited,
    ReplicationEnded,
)
from regnal.messages.takeover import LeaderEnded, LeaderFellSilent
from regnal.replay.evidence.commit_waits import (
    measure_wait_after_promotion,
    measure_wait_after_restart,
)
from regnal.replay.evidence.coverage import find_end_of_watch
from regnal.replay.evidence.decoding import BackendCrashed
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.history_postgres import SHUTDOWN_DETECTION_TIME
from regnal.replay.evidence.inferred_terms import (
    DEFAULT_TTL,
    KEY_EXPIRY_TOLERANCE,
    MAX_PUBLISH_DELAY,
    estimate_last_alive,
    find_late_wal,
    find_stopping_time,
)
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.polled_roles import list_polled_roles
from regnal.replay.evidence.write_intervals import MAX_FENCING_DELAY, get_stall_duration
from regnal.replay.explain.observed_symptoms import find_dcs_failure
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
    "open": "writes have not stopped",
}

_CERTAINTY: dict[str, Literal["measured", "at_most", "at_least"]] = {
    "observed": "measured",
    "fenced": "measured",
    "late": "at_least",
    "still": "at_most",
    "silent": "measured",
    "standbys": "measured",
    "last_beat": "measured",
    "last_record": "at_most",
    "last_sign": "at_most",
    "key": "at_least",
    "open": "measured",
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
    since, evidence = min(before.until, context.end), before.end_evidence
    certainty, is_announced = _CERTAINTY[evidence], _is_dated_by_announcement(context)
    # In a smart shutdown, logins are rejected while open sessions can still write.
    is_smart = context.is_smart_shutdown
    if is_announced:
        certainty = "measured"
    elif until is None and since == context.final_heartbeat:
        evidence = "last_beat"
    elif certainty == "at_most" and (until is None or _is_last_sign_unseen(context)):
        # A lower bound cannot start at a time after which writes may have continued.
        certainty, term = "at_least", context.outage.term
        if term is not None and term.ended is not None and term.ended > since:
            since, evidence = min(term.ended, context.end), "key"
        elif evidence == "last_record" and context.next_run is not None:
            since, evidence = context.next_run.started, "observed"
    stalled_since = (
        _find_possible_joint_stall(context) if evidence == "fenced" else None
    )
    if (
        until is None
        or _is_cut_off(context)
        or stalled_since is not None
        or (evidence == "observed" and _is_failure_noticed_after_stall(context))
        or (evidence == "standbys" and _may_have_stopped_before_streams(context))
        or (evidence == "standbys" and _may_have_hung_before_streams(context))
    ):
        certainty = "at_least"
    elif certainty == "measured" and (
        is_resumption_unrecorded(context)
        or is_smart
        # PostgreSQL recovers from a backend crash without its daemon.
        or (context.crashed_backend and context.stall)
    ):
        certainty = "at_most"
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
    # The daemon sees a backend crash and the end of its recovery only by polling.
    crash = context.evidence.first(
        before.until, before.until, BackendCrashed, member=context.member
    )
    is_polled = crash is not None and certainty == "measured"
    # A hang begins at some time between two probes.
    is_polled |= evidence == "silent" and not context.is_observed
    # Without its journal, another member's promotion is known only approximately.
    successor = context.outage.successor
    is_end_inferred = (
        certainty != "at_most"
        and successor not in (None, context.member)
        and not context.evidence.covers(successor or "", context.end)
    )
    seconds = max(MIN_DURATION, _find_known_end(context, certainty) - since)
    is_stream_polled = evidence == "standbys" and _is_loss_polled(context)
    if certainty != "at_least" and (is_smart or is_stream_polled):
        is_polled = True
        if certainty == "at_most":
            # A bound must include the time until the next check.
            seconds = math.ceil(
                seconds + (SHUTDOWN_DETECTION_TIME if is_smart else POLL_INTERVAL)
            )
    reason = context.step_down_reason
    wait = _measure_commit_wait(context)
    is_waiting = wait is not None and context.end + wait >= context.evidence.end - 0.001
    return Outage(
        since=since,
        until=until,
        seconds=seconds,
        certainty=certainty,
        how=f"from: {start}; to: {end}",
        is_approximate=is_announced or is_polled or is_end_inferred,
        excludes_shutdown=evidence == "standbys"
        and certainty == "at_most"
        and _is_restart_seen_in_dcs(context)
        and (reason is None or reason.signal is None),
        excludes_open_sessions=evidence == "silent" and not _was_hang_complete(context),
        commit_wait=None if is_waiting else wait,
        commits_still_wait=is_waiting,
        stalled_since=stalled_since,
    )


def _is_failure_noticed_after_stall(context: OutageContext) -> bool:
    """Return True if PostgreSQL may have failed at any time during a stall of its daemon."""
    stall = context.stall
    if stall is None or not (context.exit or context.crashed_backend):
        return False
    return abs(stall.timestamp - context.writes_ended) <= MAX_FENCING_DELAY


def _was_hang_complete(context: OutageContext) -> bool:
    """Return True if the journal of the hung server shows that it also stopped writing WAL. A
    blocked postmaster only keeps new clients out.
    """
    spans = context.evidence.spans_of(context.member, "hang")
    return any(
        one.state == "complete" and context.writes_ended <= one.since <= context.end
        for one in spans
    )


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


def _find_known_end(context: OutageContext, certainty: str) -> Timestamp:
    """Return the end of the outage, or the last time at which it is known to have lasted."""
    if context.outage.unseen_successors:
        since, until = context.writes_ended, find_end_of_watch(context.evidence)
        # A member that has the key can be promoted at any time.
        elections = context.evidence.between(since, until, LeaderElected)
        unseen = context.outage.unseen_successors
        taken = (one.timestamp for one in elections if one.content.member in unseen)
        return max(since, min(taken, default=until))
    if certainty == "at_least" and _is_restart_seen_in_dcs(context):
        down = (
            status.timestamp
            for status in context.evidence.published.get(context.member, ())
            if status.timestamp < context.end
            and (status.role, status.state) != ("primary", "running")
        )
        polls = list_polled_roles(
            context.evidence, context.member, context.writes_ended, context.end
        )
        polled = (at for at, is_primary in polls if not is_primary)
        return max((*down, *polled), default=context.writes_ended)
    if certainty == "at_least" and (acquired := _find_unrecorded_acquisition(context)):
        return acquired
    stalled_at = _find_stall_before_resumption(context)
    if certainty == "at_least" and stalled_at and stalled_at > context.writes_ended:
        return min(stalled_at, context.end)
    return context.end


def _find_stall_before_resumption(context: OutageContext) -> Timestamp | None:
    """Return the start of a stall at whose end the successor saw writes resume, or None."""
    since, until = context.end - MAX_FENCING_DELAY, context.end + MAX_FENCING_DELAY
    successor = context.outage.successor
    if successor is None:
        return None
    stall = context.evidence.first(since, until, StallNoticed, member=successor)
    return None if stall is None else stall.timestamp - get_stall_duration(stall)


def _find_unrecorded_acquisition(context: OutageContext) -> Timestamp | None:
    """Return when the successor acquired the key if only its published role dates the
    promotion, which happened at some time between the two. Otherwise return None.
    """
    evidence, successor = context.evidence, context.outage.successor
    if successor in (None, context.member):
        return None
    assert successor is not None
    if evidence.covers(successor, context.end):
        return None
    if evidence.promoted_at(successor, context.writes_ended, context.end) is not None:
        return None
    elected = context.find_election()
    return None if elected is None else elected.timestamp


def _is_last_sign_unseen(context: OutageContext) -> bool:
    """Return True if the leader's last sign of life is derived from the expiration of its
    key, and no recorded daemon could see the DCS then. The key may have expired late.
    """
    at = context.writes_ended
    return (
        context.outage.before.end_evidence == "last_sign"
        and not _is_dated_by_announcement(context)
        and context.final_heartbeat is None
        and bool(context.others)
        and all(context.evidence.is_blind(member, at, at) for member in context.others)
    )


def _find_possible_joint_stall(context: OutageContext) -> Timestamp | None:
    """Return when the daemon stalled before the guard killed PostgreSQL. Return None if it did
    not, or if the standbys' WAL positions show that PostgreSQL kept working meanwhile.
    """
    evidence, fenced_at = context.evidence, context.writes_ended
    stall = evidence.first(fenced_at, evidence.end, StallNoticed, member=context.member)
    if stall is None:
        return None
    stalled_at = stall.timestamp - get_stall_duration(stall)
    since = stalled_at + MAX_FENCING_DELAY
    has_worked = any(
        len({one.lsn for one in statuses if since < one.timestamp < fenced_at} - {None})
        > 1
        for statuses in evidence.published.values()
    )
    return stalled_at if since < fenced_at and not has_worked else None


def _is_dated_by_announcement(context: OutageContext) -> bool:
    """Return True if the outage starts when other members saw the state `stopping`, which
    can be just before or just after the shutdown began.
    """
    term = context.outage.term
    return (
        context.outage.before.end_evidence == "last_sign"
        and term is not None
        and find_stopping_time(context.evidence, term) == context.writes_ended
    )


def is_resumption_unrecorded(context: OutageContext) -> bool:
    """Return True if the successor's journal does not show when it began to accept writes,
    and another source may have shown it late.

    That is the case if the journal had ended, if the member that saw the promotion had just
    stalled or been cut off, if only its member key shows a restart, if another program started or promoted
    PostgreSQL, or if PostgreSQL was already a primary when its daemon first looked.
    """
    run = context.evidence.run_at(context.outage.successor or "", context.end)
    if _is_restart_seen_in_dcs(context):
        return True
    if run is None:
        since, until = context.end - RELATED_WINDOW, context.end + RELATED_WINDOW
        return context.evidence.first(since, until, StallNoticed) is not None or all(
            context.evidence.is_blind(member, since, context.end)
            for member in context.evidence.members
        )
    if _find_stall_before_resumption(context) is not None:
        return True
    if run.last < context.end or _was_resumed_manually(context):
        return True
    state = "unknown"
    for span in context.evidence.spans_of(context.outage.successor or "", "postgres"):
        if span.since == context.end and span.state == "primary":
            return state == "unknown"
        state = span.state
    return False


def is_successor_observed(context: OutageContext) -> bool:
    history = context.evidence.histories.get(context.outage.successor or "")
    return history is not None and history.is_observed


def _was_resumed_manually(context: OutageContext) -> bool:
    """Return True if another program started or promoted PostgreSQL during a pause. The daemon
    notices that only in its next HA cycle.
    """
    evidence, successor, end = context.evidence, context.outage.successor, context.end
    if successor is None or is_successor_observed(context):
        return False
    if context.crashed_backend or context.outage.before.end_evidence == "silent":
        return False  # PostgreSQL recovered by itself.
    by_daemon = evidence.first(
        context.writes_ended,
        end + RELATED_WINDOW,
        PostgresStarted,
        PostgresPromoted,
        member=successor,
    )
    return evidence.state(successor, "paused", end) == "paused" and by_daemon is None


def _is_restart_seen_in_dcs(context: OutageContext) -> bool:
    """Return True if the outage ends when other members saw the same leader publish that
    PostgreSQL runs again, which can be several HA cycles after it did. In a paused cluster,
    the leader also acquires the key again only then.
    """
    return (
        context.outage.successor == context.member
        and not context.evidence.covers(context.member, context.end)
        and context.outage.term is not None
        and (context.was_paused or not context.has_term_ended)
    )


def _may_have_stopped_before_streams(context: OutageContext) -> bool:
    """Return True if the leader may have shut PostgreSQL down, and no journal shows when.

    Streams last until the end of a shutdown, but writes stop at its start. That is
    possible if the leader's daemon outlived PostgreSQL and gave up the key, or if the
    standbys could not see it announce a shutdown. A standby notices a DCS outage only
    when a request times out, which can be after its stream has ended.
    """
    until, term = context.writes_ended, context.outage.term
    if (
        context.run is None
        and term is not None
        and context.outage.successor != context.member
        and estimate_last_alive(context.evidence, term) is None
    ):
        return True
    since = max(until - DEFAULT_TTL, context.outage.before.since)
    noticed_by = min(until + DEFAULT_TTL, context.end)
    return any(
        any(
            context.evidence.overlapping(
                member, "store", "unreachable", since, noticed_by
            )
        )
        for member in context.others
    )


def _may_have_hung_before_streams(context: OutageContext) -> bool:
    """Return True if the streams outlived the last renewal of a leader without a journal by more
    than a cycle, and carried no WAL meanwhile. A hung PostgreSQL keeps its connections open.
    """
    evidence, term = context.evidence, context.outage.term
    if context.run is not None or term is None:
        return False
    last_alive = estimate_last_alive(evidence, term)
    cycle = context.settings.get("loop_wait") or MAX_PUBLISH_DELAY
    return (
        last_alive is not None
        and context.writes_ended > last_alive + cycle + KEY_EXPIRY_TOLERANCE
        and find_late_wal(evidence, term) is None
    )


def _is_cut_off(context: OutageContext) -> bool:
    """Return True if the leader was partitioned, so clients may have lost it before it
    demoted.
    """
    if context.is_observed:
        found = find_dcs_failure(context)
        return found is not None and found.scope == "member"
    others = [context.has_lost_dcs(member) for member in context.others]
    return context.ended_without_lease and False in others


def split_into_phases(context: OutageContext) -> tuple[Phase, ...]:
    """Return the consecutive phases: detection, decision, promotion and `clients_back`. An
    upgrade has its own phases instead of the first.

    There are none if the journals do not show whether a member took over, or when the
    outage can have begun, and none for a smart shutdown or for overlapping primaries.
    """
    if (
        context.outage.unseen_successors
        or _is_last_sign_unseen(context)
        or context.is_smart_shutdown
        or context.outage.is_overlap
    ):
        return ()
    started, end = context.writes_ended, context.end
    noticed = min(max(_find_detection_time(context), started), end)
    among = " with a journal" if context.outage.unrecorded else ""
    what = "reacted" if context.outage.upgrade else "detected the failure"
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
    elif _was_resumed_manually(context):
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
        what = "until a standby streamed again, so that commits can be replicated"
        if context.outage.unrecorded:
            what = "until a standby with a journal streamed again"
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
    """Return when the first standby streamed again after writes resumed, or None."""
    ended = context.outage.ended
    if ended is None:
        return None
    streams = [
        span.since
        for member in context.evidence.members
        if member != context.outage.successor
        for span in context.evidence.spans_of(member, "replication")
        if span.state == "streaming"
        and ended - 1 <= span.since <= context.outage.recovered + 1
    ]
    return min(streams, default=None)
