"""Find blockers: the reasons why a failover was delayed or did not happen."""

import math
from collections.abc import Iterator

from regnal.messages.availability import LoginChecked
from regnal.messages.base import MemberName, Seconds
from regnal.messages.blockers import HoldUpEnded
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.dcs_changes import MemberJoined, MemberLeft
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaderAcquired
from regnal.messages.operations import BecomePrimary, IntentFailed
from regnal.messages.postgres import PostgresStarted
from regnal.messages.reasons import because
from regnal.messages.requests import RestartRequested
from regnal.messages.takeover import TakeoverDue
from regnal.replay.evidence.dcs_contact import find_onset
from regnal.replay.evidence.decoding import (
    CrashLimitReached,
    FailoverPostponed,
    JudgedCandidate,
    RaceJudged,
)
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.inferred_terms import DEFAULT_TTL
from regnal.replay.evidence.member_history import StateVariable
from regnal.replay.evidence.minor_incident import get_span_end
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.explain.cause_rules import find_cause
from regnal.replay.explain.causes import CAUSES, REQUESTED_CAUSES
from regnal.replay.explain.certificates import find_credential_error
from regnal.replay.explain.dcs_data_loss import detect_dcs_wipe
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.message_text import describe_reason
from regnal.replay.explain.observed_candidates import find_unclaimed_key
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.upgrades import find_interruption, find_later_undo


def find_blockers(context: OutageContext) -> tuple[CauseFinding, ...]:
    """Return the blockers of an outage, the most important first."""
    return (
        *find_interruption(context),
        *_find_pause(context),
        *_find_promotion_blockers(context),
        *_find_lost_successors(context),
        *_find_external_delays(context),
        *_find_long_replay(context),
        *_find_policy_blockers(context),
        *_find_no_eligible_candidate(context),
        *find_unclaimed_key(context),
        *_find_dcs_outage(context),
        *map(find_cause, filter(None, [detect_dcs_wipe(context)])),
        *_find_failed_logins(context),
    )


def find_decisive_cause(
    context: OutageContext, root: CauseFinding, found: tuple[CauseFinding, ...]
) -> CauseFinding | None:
    """Return the finding that determined the outage's outcome, or None if the root
    cause did.

    A blocker is decisive if it accounts for most of the outage, or if it prevented a
    failover that should have happened within `ttl`. A manual failover or the undo of an
    upgrade after the failure is decisive too.
    """
    outage = context.end - context.writes_ended
    if (undo := find_later_undo(context)) is not None:
        return undo
    if root.code in REQUESTED_CAUSES:
        long = (
            one
            for one in found
            if one.code in (*FAILED_PROMOTION_CAUSES, "upgrade_interrupted")
            or one.duration > outage / 2
        )
        return next(long, None)
    manual = _find_manual_failover(context)
    if manual is not None:
        return manual
    if context.outage.successor not in (None, context.member):
        # Another member took over, so only a blocker that caused most of the delay is
        # decisive.
        return next((one for one in found if one.duration > outage / 2), None)
    timeout = context.settings.get("ttl", 30.0)
    if outage < timeout and context.outage.successor is not None:
        # No failover was due yet, unless the lease was free for most of the outage.
        unused = (one for one in found if one.code == "no_eligible_candidate")
        return next((one for one in unused if one.duration > outage / 2), None)
    return found[0] if found else None


FAILED_PROMOTION_CAUSES = ("pre_promote_refused", "promotion_failed", "successor_lost")


def _find_manual_failover(context: OutageContext) -> CauseFinding | None:
    """Detect a manual failover to a named candidate that was requested after the outage
    began.
    """
    request_event, successor = context.request, context.outage.successor
    if successor in (None, context.member):
        return None
    if request_event is not None and request_event.timestamp <= context.writes_ended:
        return None
    request = (
        context.request_in_key() if request_event is None else request_event.content
    )
    if (
        request is None
        or isinstance(request, RestartRequested)
        or request.candidate != successor
    ):
        return None
    shown_by = () if request_event is None else (request_event,)
    found = CauseFinding("manual_failover", {"member": context.member}, shown_by)
    return (
        replace(found, headline="a switchover was requested")
        if request.leader
        else found
    )


def _find_pause(context: OutageContext) -> Iterator[CauseFinding]:
    """Yield a pause that was in effect when writes ended or when the leader key became free."""
    members, term = (*context.others, context.member), context.outage.term
    times = [context.writes_ended]
    if term and term.ended and context.writes_ended < term.ended < context.end:
        # Writes may have continued long after a last sign of life, and outlasted a pause.
        is_dated = context.outage.before.end_evidence != "last_sign"
        times = [*times, term.ended] if is_dated else [term.ended]
    for at in times:
        # A daemon that was down may have missed the end of the pause.
        running = [member for member in members if context.evidence.covers(member, at)]
        for member in running or members:
            if context.evidence.state(member, "paused", at) == "paused":
                duration = _measure_state(context, member, "paused", "paused", at)
                yield CauseFinding("paused", {"member": member}, duration=duration)
                return


def _measure_state(
    context: OutageContext,
    member: MemberName,
    variable: StateVariable,
    state: str,
    since: Timestamp,
) -> Seconds:
    """Return how much of the outage after `since` the member spent in that state."""
    return sum(
        max(
            0.0,
            min(get_span_end(context.evidence, span), context.end)
            - max(find_onset(context.evidence, span), since),
        )
        for span in context.evidence.spans_of(member, variable)
        if span.state == state
    )


def _find_failed_logins(context: OutageContext) -> Iterator[CauseFinding]:
    """If no member took over, yield those whose daemon could not log in to PostgreSQL."""
    if context.outage.successor is not None:
        return
    for member in context.others:
        last = context.evidence.last(
            0.0, context.end, LoginChecked, PostgresStarted, member=member
        )
        if (
            last is not None
            and isinstance(last.content, LoginChecked)
            and last.content.error
        ):
            facts = {"member": member, "error": last.content.error}
            yield CauseFinding("login_failed", facts, (last,))


def _find_promotion_blockers(context: OutageContext) -> Iterator[CauseFinding]:
    reported: set[MemberName] = set()
    for failed in find_failed_promotions(context, context.end):
        if failed.member in reported:
            continue
        reported.add(failed.member)
        reason = failed.content.reason
        acquired = context.evidence.last(
            context.writes_ended,
            failed.timestamp,
            LeaderAcquired,
            member=failed.member,
        )
        yield CauseFinding(
            "pre_promote_refused"
            if reason.code == "PRE_PROMOTE_REFUSED"
            else "promotion_failed",
            {"member": failed.member, "reason": reason.model_dump(mode="json")},
            (failed,),
            duration=0.0 if acquired is None else failed.timestamp - acquired.timestamp,
        )


def _find_lost_successors(context: OutageContext) -> Iterator[CauseFinding]:
    """Yield the members that acquired the lease during the outage but did not accept
    writes.

    Such a member either lost the lease again, or is still being promoted when the
    journals end.
    """
    known = {"nobody", "unknown", context.member, context.outage.successor}
    known |= {failed.member for failed in find_failed_promotions(context, context.end)}
    for watcher in context.evidence.members:
        for span in context.evidence.spans_of(watcher, "leader"):
            if (
                span.state in known
                or not context.outage.started <= span.since < context.end
            ):
                continue
            known.add(span.state)
            if span.until is None and span.state in context.outage.unseen_successors:
                continue
            duration = (
                min(get_span_end(context.evidence, span), context.end) - span.since
            )
            code = "successor_lost" if span.until is not None else "promotion_goes_on"
            finding = CauseFinding(code, {"member": span.state}, duration=duration)
            if span.until is not None and span.state in context.outage.unrecorded:
                finding = replace(
                    finding,
                    certainty="probable",
                    headline="{member} held the lease, and its journal is needed to show "
                    "why it did not become the primary",
                    missing=(f"the journal of {span.state}",),
                    alternatives=("promotion_failed", "pre_promote_refused"),
                )
            yield finding


def find_failed_promotions(
    context: OutageContext, until: Timestamp
) -> Iterator[MemberEvent[IntentFailed]]:
    for failed in context.evidence.between(context.writes_ended, until, IntentFailed):
        # PostgreSQL can complete a promotion that the daemon has ceased to wait for.
        has_succeeded = (
            failed.member == context.outage.successor
            and not context.evidence.first(
                failed.timestamp, context.end, LeaderAcquired, member=failed.member
            )
            and context.end - failed.timestamp < RELATED_WINDOW
        )
        if failed.content.intent == "become_primary" and not has_succeeded:
            yield failed


def _find_external_delays(context: OutageContext) -> Iterator[CauseFinding]:
    """Yield the external delays that PostgreSQL waited for during a shutdown or a
    promotion.
    """
    for ended in context.evidence.between(
        context.outage.started, context.end, HoldUpEnded
    ):
        code, waited = f"held_up_by_{ended.content.by}", ended.content.waited
        if code in CAUSES:
            facts = {"member": ended.member, **ended.data}
            yield CauseFinding(code, facts, (ended,), duration=waited)


LONG_PROMOTION: Seconds = 3.0
LONG_OBSERVED_PROMOTION: Seconds = 8.0
"""The limit for Patroni, which also runs its scripts and callbacks in that time."""


def _find_long_replay(context: OutageContext) -> Iterator[CauseFinding]:
    """Detect a slow promotion in which the new leader first had to replay received WAL."""
    member = context.outage.successor
    if (elected := context.observed_election) is not None:
        took = context.end - elected.timestamp
        if took >= LONG_OBSERVED_PROMOTION:
            text = f"the promotion of {member} was slow, probably for WAL replay or restore_command"
            yield CauseFinding(
                "long_replay",
                {"member": member},
                (elected,),
                certainty="probable",
                headline=text,
                duration=took,
            )
        return
    command = context.evidence.last(
        context.outage.started, context.end, BecomePrimary, member=member
    )
    if member is None or command is None or member not in context.evidence.histories:
        return
    took = context.end - command.timestamp
    backlog = [
        seen.lsn
        for seen in context.evidence.histories[member].replay_backlog
        if context.evidence.clocks.to_timestamp(seen.when) <= command.timestamp
    ]
    if took >= LONG_PROMOTION and backlog and backlog[-1] > 0:
        facts = {"member": member, "to_replay": backlog[-1]}
        yield CauseFinding("long_replay", facts, (command,), duration=took)


POLICY_CAUSES = {
    FailoverPostponed: "failover_held",
    CrashLimitReached: "crash_loop",
}
"""Cause codes for the election steps in which the incident policy prevents leadership."""


def _find_policy_blockers(context: OutageContext) -> Iterator[CauseFinding]:
    for rule, code in POLICY_CAUSES.items():
        step = context.evidence.first(context.writes_ended, context.end, rule)
        if step is not None:
            yield CauseFinding(code, {"member": step.member, **step.data}, (step,))


def _find_no_eligible_candidate(context: OutageContext) -> Iterator[CauseFinding]:
    """Detect elections in which no candidate was eligible.

    If a candidate became eligible later, this is reported only if it caused most of the
    delay.
    """
    found = [
        race
        for race in context.evidence.between(
            context.writes_ended, context.end, RaceJudged
        )
        if race.content.candidates
    ]
    without_eligible = [race for race in found if not _has_eligible_candidate(race)]
    if not without_eligible:
        return
    since = _find_lease_free_time(context, without_eligible[-1].timestamp)
    duration = without_eligible[-1].timestamp - since
    is_over = any(_has_eligible_candidate(race) for race in found)
    acquired = context.evidence.last(
        since, context.end, LeaderAcquired, member=context.outage.successor
    )
    until = context.end if acquired is None else acquired.timestamp
    if is_over and duration <= (until - since) / 2:
        return
    last = {race.member: race for race in without_eligible}
    candidates = {
        one.member: one for race in last.values() for one in race.content.candidates
    }
    # A member's verdict on itself takes precedence over the verdicts of others.
    candidates |= {
        race.member: one
        for race in found
        for one in race.content.candidates
        if one.member == race.member and not one.is_eligible
    }
    for name in find_absent_members(context):
        candidates.setdefault(name, build_unreachable_entry(name))
    judged = [candidates[name] for name in sorted(candidates)]
    unjudged = [name for name in context.others_in_term if name not in candidates]
    reasons = [describe_reason(one.verdict) for one in judged]
    reasons += [
        f"these journals do not show whether {name} was eligible" for name in unjudged
    ]
    yield CauseFinding(
        "no_eligible_candidate",
        {
            "candidates": [
                one.model_dump(mode="json", exclude_unset=True) for one in judged
            ]
        },
        tuple(last.values()),
        detail=", ".join(dict.fromkeys(reasons)),
        certainty="probable" if unjudged else "shown",
        missing=tuple(f"the journal of {name}" for name in unjudged),
        duration=duration,
    )


def _find_lease_free_time(context: OutageContext, timestamp: Timestamp) -> Timestamp:
    """Return since when the lease had been free at `timestamp`. No member could take over
    earlier.
    """
    term = context.outage.term
    free = context.writes_ended if term is None else term.ended or context.writes_ended
    since = max(context.writes_ended, min(free, context.end))
    return max(
        [since, *(one.timestamp for one in find_failed_promotions(context, timestamp))]
    )


def find_absent_members(context: OutageContext) -> Iterator[MemberName]:
    """Yield the other members that cannot have been candidates unnoticed: those whose
    journals are available, and those whose keys had left the DCS.
    """
    changes: Iterator[MemberEvent[MemberJoined | MemberLeft]] = (
        context.evidence.between(
            context.evidence.start, context.end, MemberJoined, MemberLeft
        )
    )
    has_left = {
        one.content.member: isinstance(one.content, MemberLeft) for one in changes
    }
    for name in context.others_in_term:
        if name not in context.outage.unrecorded or has_left.get(name):
            yield name


def build_unreachable_entry(member: MemberName) -> JudgedCandidate:
    """Return an "unreachable" candidate entry for a member that no election evaluated."""
    return JudgedCandidate(
        member=member, verdict=because("CANDIDATE_NOT_REACHABLE", member=member)
    )


def _has_eligible_candidate(race: MemberEvent[RaceJudged]) -> bool:
    return any(one.is_eligible for one in race.content.candidates)


def _find_dcs_outage(context: OutageContext) -> Iterator[CauseFinding]:
    """Detect that the DCS was unreachable from all other members at the end of the
    outage, or when the failover was due.
    """
    others, due = list(context.others), _find_failover_due(context)
    duration = min(
        (_measure_state(context, one, "store", "unreachable", due) for one in others),
        default=0.0,
    )
    is_ongoing = all(
        context.evidence.state(member, "store", context.end) == "unreachable"
        for member in others
    )
    if others and (is_ongoing or duration >= MIN_DCS_DELAY):
        unseen = [name for name in context.outage.unrecorded if name != context.member]
        finding = CauseFinding(
            "dcs_down",
            {"members": others},
            certainty="probable" if unseen else "shown",
            missing=tuple(f"the journal of {name}" for name in unseen),
        )
        errors = (
            context.evidence.last(
                -math.inf, context.end, StoreUnreachable, member=member
            )
            for member in others
        )
        if rejected := find_credential_error(filter(None, errors)):
            finding = find_cause(rejected)
        yield replace(finding, duration=0.0 if is_ongoing else duration)


def _find_failover_due(context: OutageContext) -> Timestamp:
    """Return a time from which the failover needed only the DCS. That is the end of the
    outage if no other member took over.
    """
    if context.outage.successor in (None, context.member):
        return context.end
    takeover = context.evidence.first(context.writes_ended, context.end, TakeoverDue)
    expired = context.writes_ended + (context.settings.get("ttl") or DEFAULT_TTL)
    return expired if takeover is None else min(takeover.timestamp, expired)


MIN_DCS_DELAY: Seconds = 1.0
"""Shortest DCS outage during a failover that is reported as a blocker."""
