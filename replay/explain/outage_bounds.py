"""Bound the start and the end of a write outage.

An upper bound of its duration needs evidence of a working primary on both sides. A lower bound
needs evidence that there was none at both of its ends.
"""

import math
from functools import partial
from itertools import pairwise
from typing import Literal, NamedTuple

from regnal.messages.base import MemberName, Seconds
from regnal.messages.dcs_changes import LeaderElected
from regnal.messages.host import StallNoticed
from regnal.messages.observer import POLL_INTERVAL
from regnal.messages.postgres import (
    PostgresPromoted,
    ReplicationEnded,
)
from regnal.replay.evidence.coverage import find_end_of_watch
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.inferred_terms import (
    DEFAULT_TTL,
    KEY_EXPIRY_TOLERANCE,
    MAX_PUBLISH_DELAY,
    estimate_last_alive,
    find_final_stream_end,
    find_late_wal,
    find_stopping_time,
    infer_write_intervals,
)
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.polled_roles import list_polled_roles, list_probed_roles
from regnal.replay.evidence.service_record import has_record
from regnal.replay.evidence.standbys import was_shut_down
from regnal.replay.evidence.write_interval import EndEvidence
from regnal.replay.evidence.write_intervals import (
    MAX_FENCING_DELAY,
    get_stall_duration,
)
from regnal.replay.explain.cause_rules import SIGKILL
from regnal.replay.explain.observed_symptoms import find_dcs_failure
from regnal.replay.explain.outage_context import OutageContext

LAST_SIGNS: tuple[EndEvidence, ...] = ("still", "last_record", "last_sign")
"""The kinds of evidence after which writes may have continued."""


Certainty = Literal["measured", "at_most", "at_least"]

PRECISION: Seconds = 0.25
"""Interval between two probes up to which a change counts as measured."""

SHUTDOWN_DETECTION_TIME: Seconds = 6.0
"""Time within which an observer notices a smart shutdown."""


class KnownStop(NamedTuple):
    """The time from which an outage is counted, and the evidence for it."""

    at: Timestamp
    evidence: EndEvidence | Literal["probe", "record"]


class OutageBounds(NamedTuple):
    """What is known of the time without an acknowledged commit."""

    start: KnownStop
    seconds: Seconds
    certainty: Certainty
    longest: Seconds | None = None
    """An upper bound in addition to a lower one, or None."""


def find_bounds(context: OutageContext) -> OutageBounds:
    """Return the start and the duration of the outage.

    It consists of the time without a primary, and of the interruptions that the primaries
    before and after it have recorded.
    """
    outage, end = context.outage, context.end
    prelude, sequel = outage.prelude, outage.sequel
    start = KnownStop(min(context.writes_ended, end), outage.before.end_evidence)
    if prelude is not None and prelude.shortest:
        is_early = not prelude.is_exact or prelude.until < start.at - RELATED_WINDOW
        start = start if is_early else KnownStop(prelude.since, "record")
    else:
        is_early = prelude is not None or _may_have_begun_earlier(context)
    resumed = end if sequel is None else sequel.until
    is_open = outage.ended is None or (sequel is not None and not sequel.is_over)
    is_shorter = _may_be_shorter(context)
    is_vague = sequel is not None and not sequel.is_exact and not is_shorter
    if not (is_early or is_open or is_vague):
        is_late = sequel and resumed - sequel.periods[-1].last_seen > PRECISION
        is_bound = is_shorter or bool(is_late and not is_probed(context, start))
        seconds = max(0.0, resumed - start.at)
        if is_bound and (delay := find_polling_delay(context)):
            seconds = math.ceil(seconds + delay)
        return OutageBounds(start, seconds, "at_most" if is_bound else "measured")
    earliest = _find_earliest_stop(context) if is_early else start.at
    if is_open:
        earliest = None
    elif prelude and (prelude.shortest or not _may_have_begun_earlier(context)):
        earliest = prelude.earliest
    elif earliest is not None and earliest == context.final_heartbeat:
        # The leader confirms no commit for long after it, so this bound is the close one.
        start = KnownStop(earliest, "last_beat")
        return OutageBounds(start, resumed - earliest, "at_most")
    start = _find_known_stop(context)
    seconds = max(0.0, _find_known_end(context) - start.at)
    seconds += sum(one.shortest for one in (prelude, sequel) if one)
    if prelude is not None and prelude.shortest:
        blocked = next(one for one in prelude.periods if one.is_blocked)
        start = KnownStop(blocked.since, "record")
    longest = None if earliest is None else resumed - earliest
    return OutageBounds(start, seconds, "at_least", longest)


def is_probed(context: OutageContext, start: KnownStop) -> bool:
    """Return True if the outage began at some time between two probes of the leader's daemon."""
    crash = context.crashed_backend
    return (
        start.evidence == "record"
        or (start.evidence == "silent" and not context.is_observed)
        or (crash is not None and crash.timestamp == start.at)
        or _is_dated_by_clean_exit(context)
    )


def find_polling_delay(context: OutageContext) -> Seconds:
    """Return how late an observer may have seen the end of writes, or 0 if none dated it."""
    if context.is_smart_shutdown:
        return SHUTDOWN_DETECTION_TIME
    at, evidence = context.writes_ended, context.evidence
    ended = evidence.first(at, at, ReplicationEnded)
    is_polled = ended is not None and evidence.histories[ended.member].is_observed
    is_stream = context.outage.before.end_evidence == "standbys"
    return POLL_INTERVAL if is_polled and is_stream else 0.0


def _may_be_shorter(context: OutageContext) -> bool:
    return bool(
        may_have_begun_later(context)
        or is_resumption_unrecorded(context)
        # In a smart shutdown, logins are rejected while open sessions can still write.
        or context.is_smart_shutdown
        # PostgreSQL recovers from a backend crash without its daemon.
        or (context.crashed_backend and context.stall)
    )


def _may_have_begun_earlier(context: OutageContext) -> bool:
    """Return True if nothing shows a working primary at `context.writes_ended`."""
    if _is_cut_off(context) or _may_have_been_fenced(context):
        return True
    reason = context.step_down_reason if context.run is None else None
    if reason is not None and reason.code == "DATA_DIRECTORY_UNREADABLE":
        return True  # it had refused clients before it was stopped
    match context.outage.before.end_evidence:
        case "fenced":
            return find_possible_joint_stall(context) is not None
        case "observed":
            # Only the record shows when a shutdown by another program began.
            return _is_failure_noticed_after_stall(context) or (
                _is_dated_by_clean_exit(context)
                and not has_record(
                    context.evidence, context.member, context.just_before
                )
            )
        case "standbys":
            return (
                _is_stream_end_noticed_after_stall(context)
                or _may_have_stopped_before_streams(context)
                or _may_have_hung_before_streams(context)
            )
        case "silent":
            # A member publishes a hang late if it has stalled or lacks the DCS.
            if context.run is None and context.outage.successor == context.member:
                return not _was_status_watched(context) or context.has_another_lost_dcs(
                    context.writes_ended, context.end
                )
            return context.run is None or context.stall is not None
        case "last_sign" if is_dated_by_announcement(context):
            return _may_be_announced_late(context)
        case "last_sign":
            return is_last_sign_unseen(context)
        case evidence:
            return evidence in ("late", "key")


def _is_dated_by_clean_exit(context: OutageContext) -> bool:
    """Return True if writes count until the end of a shutdown that the daemon did not request."""
    exited = None if context.is_observed else context.exit
    is_end = exited is not None and exited.timestamp == context.writes_ended
    return is_end and exited is not None and was_shut_down(exited.content)


def _was_status_watched(context: OutageContext) -> bool:
    """Return True if a daemon ran from the leader's last status before the outage until its start.

    One that started in between can take a repeated report of a hang for the first.
    """
    evidence, at = context.evidence, context.writes_ended
    status = evidence.last_status(context.member, at)
    runs = (evidence.run_at(member, at) for member in context.others)
    return status is not None and any(
        run and run.started <= status.timestamp and run.last >= at for run in runs
    )


def _may_be_announced_late(context: OutageContext) -> bool:
    """Return True unless a standby streamed and saw the DCS just before the announcement."""
    evidence, at = context.evidence, context.writes_ended - MAX_FENCING_DELAY
    return all(
        evidence.state(member, "replication", at) == "ended"
        or evidence.is_blind(member, at, at)
        for member in context.others
    )


def _may_have_been_fenced(context: OutageContext) -> bool:
    """Return True if a leader without a journal published a kill that may be its guard's, which
    kills PostgreSQL when a frozen host resumes.
    """
    reason = context.step_down_reason
    if context.run is not None or reason is None or reason.signal != SIGKILL:
        return False
    status = context.evidence.last_status(context.member, context.just_before)
    return status is None or context.just_before - status.timestamp > MAX_PUBLISH_DELAY


def _may_have_missed_a_leader(context: OutageContext) -> bool:
    """Return True if the history shows more promotions in the outage than the journals do."""
    evidence = context.evidence
    if evidence.covers(context.outage.successor or "", context.end):
        return False
    promotions = [
        (timeline, at)
        for history in evidence.histories.values()
        for timeline, (_, at) in history.promotions.items()
    ]
    before, after = (
        max((timeline for timeline, at in promotions if at <= limit), default=1)
        for limit in (context.writes_ended, context.end)
    )
    return after > before + 1


def may_have_begun_later(context: OutageContext) -> bool:
    """Return True if writes may have continued after `context.writes_ended`."""
    run, following = context.run, context.next_run
    if _find_unwatched_start(context) is not None:
        return True
    if context.outage.before.end_evidence == "last_beat" and run and following:
        return run.run.boot == following.run.boot  # PostgreSQL can outlive its guard.
    is_last_sign = context.outage.before.end_evidence in LAST_SIGNS
    return is_last_sign and not is_dated_by_announcement(context)


def _find_unwatched_start(context: OutageContext) -> Timestamp | None:
    """Return when the daemon ended or stalled during a start or a crash recovery of the primary,
    which PostgreSQL finishes without it. Return None if it did not. A demoted server starts as a
    standby.
    """
    if context.run is None or context.demoted is not None:
        return None
    evidence, member = context.evidence, context.member
    stalls = evidence.between(
        context.writes_ended, context.run.last, StallNoticed, member=member
    )
    absences = (one.timestamp - get_stall_duration(one) for one in stalls)
    for at in (*absences, context.run.last):
        state = partial(evidence.state, member, timestamp=at)
        is_starting = state("postgres") == "starting" or (
            state("phase") in ("starting", "restarting") and state("lease") == "held"
        )
        if is_starting and at < context.end - RELATED_WINDOW:
            return at
    return None


def _find_known_stop(context: OutageContext) -> KnownStop:
    """Return the start of a lower bound."""
    evidence, term, end = context.evidence, context.outage.term, context.end
    stop = KnownStop(min(context.writes_ended, end), context.outage.before.end_evidence)
    if stop.at == context.final_heartbeat:
        return KnownStop(stop.at, "last_beat")
    if may_have_begun_later(context):
        if term is not None and term.ended is not None and term.ended > stop.at:
            stop = KnownStop(min(term.ended, end), "key")
        elif stop.evidence == "last_record" and context.next_run is not None:
            stop = KnownStop(min(context.next_run.started, end), "observed")
    if stop.evidence == "key":
        # A primary can outlive its key.
        if lost := find_final_stream_end(evidence, context.member, stop.at, end):
            return KnownStop(lost, "standbys")
        if context.outage.successor == context.member or context.was_paused:
            down = (at for at in _list_published_downtimes(context) if at >= stop.at)
            return KnownStop(next(down, end), "observed")
        if (missed := _find_probed_stop(context, stop.at)) is not None:
            return KnownStop(missed, "probe")
    elif stop.evidence == "standbys" and context.run is None and term is not None:
        # Streams also end in a crash recovery, after which writes resume until a shutdown.
        stopping = find_stopping_time(evidence, term)
        # Patroni announces that late.
        if (
            stopping is not None
            and stop.at < stopping <= end
            and evidence.runs_regnal(term.holder)
        ):
            return KnownStop(stopping, "observed")
    return stop


def _find_earliest_stop(context: OutageContext) -> Timestamp | None:
    """Return the start of an upper bound in addition to a lower one, or None.

    The leader's own journal must not make the answer worse than the other journals alone.
    """
    term, outage, stall = context.outage.term, context.outage, context.stall
    if stall and outage.after and _is_failure_noticed_after_stall(context):
        return max(outage.before.since, stall.timestamp - get_stall_duration(stall))
    if term is None or outage.successor in (None, context.member):
        return None
    last = list(infer_write_intervals(context.evidence, term))[-1:]
    signs = [one.until for one in last if one.end_evidence == "last_sign"]
    earliest = context.final_heartbeat or next(iter(signs), None)
    if earliest is None or outage.before.end_evidence == "last_sign":
        return None
    return earliest if outage.before.since < earliest < context.writes_ended else None


def _find_probed_stop(context: OutageContext, since: Timestamp) -> Timestamp | None:
    """Return when probes ceased to find the former leader a primary, if one did after `since`."""
    probes = list_probed_roles(context.evidence, context.member, since, context.end)
    stops = (at for (_, ran), (at, runs) in pairwise(probes) if ran and not runs)
    return max(stops, default=None)


def _find_known_end(context: OutageContext) -> Timestamp:
    """Return the last time at which the outage is known to have lasted."""
    evidence, since, end = context.evidence, context.writes_ended, context.end
    if unseen := context.outage.unseen_successors:
        until = find_end_of_watch(evidence)
        # A member that has the key can be promoted at any time.
        elections = evidence.between(since, until, LeaderElected)
        taken = (one.timestamp for one in elections if one.content.member in unseen)
        return max(since, min(taken, default=until))
    if is_restart_seen_in_dcs(context):
        down = _list_published_downtimes(context)
        polls = list_polled_roles(evidence, context.member, since, end)
        polled = (at for at, is_primary in polls if not is_primary)
        return max((*down, *polled), default=since)
    if (successor := context.outage.successor) is None:
        return find_possible_recovery(context) or end
    if _may_have_missed_a_leader(context):
        return since
    if not evidence.covers(successor, end):
        # A standby can record the stop after the promotion.
        earliest = since - RELATED_WINDOW
        if (promoted := evidence.promoted_at(successor, earliest, end)) is not None:
            return promoted
        # The promotion lies between the election and the publication of the new role.
        elected = context.find_election()
        acquired = end if elected is None else elected.timestamp
        return acquired if _was_key_watched(context, acquired) else since
    stalled_at = _find_stall_before_resumption(context)
    return min(stalled_at, end) if stalled_at and stalled_at > since else end


def find_possible_recovery(context: OutageContext) -> Timestamp | None:
    """Return from when a leader may have accepted writes again, although the journals end
    without showing that. Return None if nothing suggests it.
    """
    is_stopped = any(one.is_stopped for one in context.evidence.histories.values())
    if context.outage.ended is None and is_stopped:
        watched = max(context.writes_ended, find_end_of_watch(context.evidence))
        if watched < context.end:
            return watched
    if context.outage.ended is not None or context.has_term_ended:
        return None
    if context.run is not None:
        return _find_unwatched_start(context) if context.next_run is None else None
    withdrawn_at = None
    for before, status in pairwise(context.evidence.published.get(context.member, ())):
        if status.is_unresponsive or status.state != "running":
            withdrawn_at = None
        elif before.is_unresponsive and status.timestamp > context.writes_ended:
            withdrawn_at = status.timestamp
    return withdrawn_at


def _list_published_downtimes(context: OutageContext) -> list[Timestamp]:
    """Return when the former leader published, before writes resumed, that it had no primary."""
    return [
        status.timestamp
        for status in context.evidence.published.get(context.member, ())
        if status.timestamp < context.end
        and (status.role, status.state) != ("primary", "running")
    ]


def _was_key_watched(context: OutageContext, at: Timestamp) -> bool:
    """Return True if a member saw the DCS just before `at`, and so saw no change late."""
    evidence, before = context.evidence, at - RELATED_WINDOW
    return any(
        evidence.covers(member, before) and not evidence.is_blind(member, before, at)
        for member in evidence.members
    )


def _is_failure_noticed_after_stall(context: OutageContext) -> bool:
    """Return True if PostgreSQL may have failed at any time during a stall of its daemon."""
    stall = context.stall
    if stall is None or not (context.exit or context.crashed_backend):
        return False
    return abs(stall.timestamp - context.writes_ended) <= MAX_FENCING_DELAY


def _is_stream_end_noticed_after_stall(context: OutageContext) -> bool:
    """Return True if the standby that dates the outage had just resumed from a stall."""
    at = context.writes_ended
    ended = context.evidence.first(at, at, ReplicationEnded)
    return ended is not None and _find_stall(context, ended.member, at) is not None


def _find_stall_before_resumption(context: OutageContext) -> Timestamp | None:
    """Return the start of a stall at whose end the successor saw writes resume, or None."""
    successor = context.outage.successor
    return None if successor is None else _find_stall(context, successor, context.end)


def _find_stall(
    context: OutageContext, member: MemberName, ended: Timestamp
) -> Timestamp | None:
    """Return the start of the member's stall that ended at about that time, or None."""
    since, until = ended - MAX_FENCING_DELAY, ended + MAX_FENCING_DELAY
    stall = context.evidence.first(since, until, StallNoticed, member=member)
    return None if stall is None else stall.timestamp - get_stall_duration(stall)


def is_last_sign_unseen(context: OutageContext) -> bool:
    """Return True if the leader's last sign of life is derived from the expiration of its
    key, and no recorded daemon could see the DCS then. The key may have expired late.
    """
    at = context.writes_ended
    return (
        context.outage.before.end_evidence == "last_sign"
        and not is_dated_by_announcement(context)
        and context.final_heartbeat is None
        and bool(context.others)
        and all(context.evidence.is_blind(member, at, at) for member in context.others)
    )


def find_possible_joint_stall(context: OutageContext) -> Timestamp | None:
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


def is_dated_by_announcement(context: OutageContext) -> bool:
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
    if is_restart_seen_in_dcs(context) or _may_have_missed_a_leader(context):
        return True
    if run is None:
        since, until = context.end - RELATED_WINDOW, context.end + RELATED_WINDOW
        return context.evidence.first(since, until, StallNoticed) is not None or all(
            context.evidence.is_blind(member, since, context.end)
            for member in context.evidence.members
        )
    if _find_stall_before_resumption(context) is not None:
        return True
    if run.last < context.end or was_resumed_manually(context):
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


def was_resumed_manually(context: OutageContext) -> bool:
    """Return True if another program may have started or promoted PostgreSQL during a pause. The
    daemon notices that only in its next HA cycle.
    """
    evidence, successor, end = context.evidence, context.outage.successor, context.end
    if successor is None or is_successor_observed(context):
        return False
    if context.crashed_backend or context.outage.before.end_evidence == "silent":
        return False  # PostgreSQL recovered by itself.
    # A start by the daemon also succeeds if the server is already running.
    promoted = evidence.first(
        context.writes_ended, end + RELATED_WINDOW, PostgresPromoted, member=successor
    )
    pauses = evidence.overlapping(
        successor, "paused", "paused", context.writes_ended, end
    )
    return any(pauses) and not (promoted or context.restart_step)


def is_restart_seen_in_dcs(context: OutageContext) -> bool:
    """Return True if the outage ends when other members saw the same leader publish that
    PostgreSQL runs again, which can be several HA cycles after it did. Only a promotion is dated exactly.
    """
    return (
        context.outage.successor == context.member
        and not context.evidence.covers(context.member, context.end)
        and context.outage.term is not None
        and (
            not context.has_term_ended
            or context.evidence.promoted_at(
                context.member, context.writes_ended, context.end
            )
            is None
        )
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
        and (context.outage.successor != context.member or _may_have_rebooted(context))
        and estimate_last_alive(context.evidence, term) is None
    ):
        return True
    since = max(until - DEFAULT_TTL, context.outage.before.since)
    noticed_by = min(until + DEFAULT_TTL, context.end)
    return context.has_another_lost_dcs(since, noticed_by)


def _may_have_rebooted(context: OutageContext) -> bool:
    """Return True if the leader gave up its key, and had not published a running server for a
    cycle. The streams from a host that lost power end only when it is back.
    """
    since, until = context.writes_ended - MAX_PUBLISH_DELAY, context.writes_ended
    return context.has_term_ended and not any(
        status.state == "running" and since <= status.timestamp <= until
        for status in context.evidence.published.get(context.member, ())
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
    if context.demotion_reason == "STANDBYS_SILENT":
        return (
            True  # Its commits may have waited since the standbys stopped responding.
        )
    others = [context.has_lost_dcs(member) for member in context.others]
    return context.ended_without_lease and (False in others or True not in others)
