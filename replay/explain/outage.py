"""Measure the duration of a write outage and divide it into phases."""

from regnal.messages.availability import report_delay
from regnal.messages.base import Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_changes import LeaderLost
from regnal.messages.fencing import GuardFenced
from regnal.messages.lease import LeaderAcquired, LeaseRefused, LeaseUnconfirmed
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import (
    PostmasterExited,
    ReplicationEnded,
)
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.takeover import LeaderEnded, LeaderFellSilent
from regnal.replay.evidence.decoding import BackendCrashed
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.service_record import Interruption
from regnal.replay.explain.outage_bounds import (
    LAST_SIGNS,
    find_bounds,
    find_polling_delay,
    find_possible_joint_stall,
    find_possible_recovery,
    is_dated_by_announcement,
    is_last_sign_unseen,
    is_probed,
    is_restart_seen_in_dcs,
    is_successor_observed,
    was_resumed_manually,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import POLLED, Outage, Phase, PhaseCode
from regnal.replay.explain.report_builder import SLOW_SHUTDOWN, build_phases
from regnal.replay.explain.restores import find_restore_phases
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

START_DESCRIPTIONS = {
    "observed": "PostgreSQL stopped",
    "fenced": "the guard killed PostgreSQL because the lease or the heartbeats timed out",
    "late": "the guard was due to kill PostgreSQL, but the host was frozen",
    "still": "the host froze",
    "silent": "PostgreSQL became unresponsive",
    "standbys": "PostgreSQL stopped, as seen by its standbys",
    "last_beat": "last heartbeat received by its standbys",
    "last_record": "last record in its journal",
    "last_sign": "last sign of life seen by other members (estimated)",
    "key": "its leader key disappeared",
    "probe": "other members no longer found its primary",
    "record": "the first probe that found commits waiting or clients refused",
    "open": "still accepting writes",
}
"""Descriptions of the end of writes, by the evidence of a `KnownStop`."""

NOTICEABLE_WAIT: Seconds = 1.0
"""Shortest wait for a synchronous standby that is named as a part of an outage."""


def measure_outage(context: OutageContext) -> Outage:
    until = context.outage.ended
    if context.outage.is_overlap:
        # The former primary may have served no client, so 0 is only a lower bound.
        return Outage(
            since=context.end,
            until=until,
            seconds=0.0,
            certainty="at_least",
            how="the next primary accepted writes before the former one stopped",
        )
    stop, seconds, certainty, longest = find_bounds(context)
    since, evidence = stop
    prelude, sequel = context.outage.prelude, context.outage.sequel
    recorded = [one for one in (prelude, sequel) if one is not None]
    is_announced = is_dated_by_announcement(context)
    start = START_DESCRIPTIONS[evidence]
    if is_announced:
        start = "it published that PostgreSQL was stopping"
    elif evidence in LAST_SIGNS:
        start += ", and writes may have continued for a while"
    is_polled = is_probed(context, stop) and (
        certainty == "measured" or evidence == "silent"
    )
    is_polled |= certainty != "at_least" and bool(find_polling_delay(context))
    # Without its journal, the start of the next primary is known only approximately.
    successor = context.outage.successor
    is_end_inferred = (
        certainty != "at_most"
        and successor is not None
        and (successor != context.member or certainty == "measured")
        and not context.evidence.covers(successor or "", context.end)
    )
    reason, wait = context.step_down_reason, sum(one.standby_wait for one in recorded)
    return Outage(
        since=since,
        until=until if sequel is None else sequel.until,
        seconds=seconds,
        certainty=certainty,
        longest=longest,
        how=f"from: {start}; to: {_describe_end(context)}",
        is_approximate=is_announced or is_polled or is_end_inferred,
        excludes_shutdown=evidence == "standbys"
        and certainty == "at_most"
        and is_restart_seen_in_dcs(context)
        and (reason is None or reason.signal is None),
        excludes_open_sessions=any(one.spares_open_sessions for one in recorded)
        or _has_spared_sessions(context),
        standby_wait=wait if wait >= NOTICEABLE_WAIT else None,
        commits_still_wait=bool(sequel and sequel.standby_wait and not sequel.is_over),
        stalled_since=find_possible_joint_stall(context)
        if evidence == "fenced"
        else None,
    )


def measure_interruption(one: Interruption | None) -> Outage | None:
    """Return the outage of a primary that kept running, or None if only some clients were refused."""
    if one is None or not (one.shortest or one.main.content.state == "unknown"):
        return None
    is_exact = one.is_over and one.is_exact
    end = "the first probe that succeeded" if one.is_over else "the end of the record"
    return Outage(
        since=one.since,
        until=one.until if one.is_over else None,
        seconds=one.until - one.since if is_exact else one.shortest,
        certainty="measured" if is_exact else "at_least",
        longest=one.until - one.earliest if one.is_over and not is_exact else None,
        how=f"from: the first probe that failed; to: {end}",
        is_approximate=is_exact,
        excludes_open_sessions=one.spares_open_sessions,
    )


def _describe_end(context: OutageContext) -> str:
    outage = context.outage
    if outage.unseen_successors:
        return "the last time that these journals show the leader key"
    if find_possible_recovery(context) is not None:
        return "the first time at which the primary may have recovered"
    if outage.sequel is not None:
        is_over = outage.sequel.is_over
        return f"the next primary's {'commits completed' if is_over else 'record ends'}"
    return "the next primary accepted writes" if outage.after else "the journals end"


def _has_spared_sessions(context: OutageContext) -> bool:
    """Return True for a hang that may have affected only new clients."""
    if context.outage.before.end_evidence != "silent" or context.is_observed:
        return False
    changes = context.evidence.between(
        context.writes_ended, context.end, ServiceChanged, member=context.member
    )
    return not any(one.content.state == "stalled" for one in changes)


def split_into_phases(context: OutageContext) -> tuple[Phase, ...]:
    """Return the consecutive phases: detection, decision, promotion, commit wait and
    `clients_back`. An upgrade has its own phases instead of the first, and a restore instead of
    the first three.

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
    ends = find_restore_phases(
        context, _find_decision_time(context)
    ) or _find_election_phases(context, started)
    sequel = context.outage.sequel
    if sequel is not None:
        what = "commits completed" if sequel.is_over else "the primary's record ends"
        ends["commit_wait"] = sequel.until, f"from then until {what}"
    streaming_at = _find_streaming_time(context)
    if streaming_at is not None and (sequel is None or sequel.until < streaming_at):
        what = "until a standby streamed again, as the leader saw it"
        ends["clients_back"] = streaming_at, what
    # If both primaries overlapped briefly, the next one's start precedes the end of writes.
    return build_phases(min(started, end), ends)


def _find_election_phases(
    context: OutageContext, started: Timestamp
) -> dict[PhaseCode, tuple[Timestamp, str]]:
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
    return ends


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
    """Return when the next primary first saw a standby confirm WAL, or None if it has not."""
    if (after := context.outage.after) is None:
        return None
    changes = context.evidence.between(
        after.since, after.until, ConfirmationChanged, member=after.member
    )
    return next((c.timestamp for c in changes if c.content.state == "confirming"), None)
