"""Determine from logs what prevented or delayed the end of an outage."""

from collections.abc import Iterator, Mapping

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.log_analysis.context import LogOutageContext
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.outage_start import TOLERANCE
from regnal.replay.log_analysis.outages import UNNAMED
from regnal.replay.logs.event_text import describe_log_event
from regnal.replay.logs.kinds import (
    DEMOTION_KINDS,
    NOT_PROMOTED_KINDS,
    REFUSAL_KINDS,
    Kinds,
    LogKind,
)
from regnal.replay.logs.timeline import TimedLogEvent

DECISIVE_BLOCKERS = (
    "paused",
    "pre_promote_refused",
    "promotion_goes_on",
    "bootstrap",
    "dcs_write_rejected",
    "start_failed",
    "recovery_goes_on",
    "no_eligible_candidate",
)
"""The blockers that matter more to the administrator than what started the outage."""

NOTICEABLE_DELAY: Seconds = 8.0
"""A step that lasts this long has outlasted an HA cycle, and counts as a blocker."""


def find_log_blockers(context: LogOutageContext) -> Iterator[CauseFinding]:
    """Yield the blockers, the most important first."""
    outage = context.outage

    def during(*kinds: LogKind) -> list[TimedLogEvent]:
        return list(context.log_timeline.between(outage.since, outage.until, *kinds))

    promotion, pauses = during("promotes", "promoting"), _find_blocking_pauses(context)
    slow = list(_find_slow_promotion(context, promotion))
    if slow and pauses and slow[0].shown_by[0].timestamp <= pauses[0].timestamp:
        yield slow.pop()  # The cluster was paused because of it.
    for event in pauses[:1]:
        yield _build_blocker("paused", "automatic failover was off (pause)", event)
    for event in during("promotion_refused")[:1]:
        text = f"the pre_promote script of {event.member} rejected the promotion"
        yield _build_blocker("pre_promote_refused", text, event)
    yield from slow
    obstacles = [] if outage.after else list(_find_obstacles(context))
    yield from obstacles
    explained = {one.facts["member"] for one in obstacles}
    refusals = [e for e in during(*REFUSAL_KINDS) if e.member not in explained]
    yield from _find_refusals(context, refusals, promotion)
    stopping = [event for event in during("demoting") if "held" in event.facts]
    tolerated = NOTICEABLE_DELAY if outage.after is None else MAX_CYCLE_GAP
    # The outage may have begun earlier, for example with a crash.
    began = max([outage.since, *(one.timestamp for one in during("demotes")[:1])])
    if stopping and stopping[-1].until - began > tolerated:
        last = stopping[-1]
        text = (
            f"{last.member} kept the leader key because its PostgreSQL had not stopped "
            f"after {last.until - began:.0f} s"
        )
        yield _build_blocker("shutdown_goes_on", text, last)
    for event in during("service_stopping"):
        if event.member == context.former and "timed out" in event.text:
            text = f"systemd killed the daemon of {event.member} at {format_clock(event.timestamp)}, because it had not stopped in time"
            yield _build_blocker("shutdown_goes_on", text, event)
    for event in during("start_failed", "gives_up")[:1]:
        is_failure = event.member not in explained and not {"standby", "late"} & {
            *event.facts
        }
        if event.member == context.former and is_failure:
            text = f"{event.member} could not start PostgreSQL"
            if event.kind == "gives_up":
                failed = (
                    "could not start PostgreSQL and " if "failing" in event.text else ""
                )
                text = f"{event.member} {failed}gave up the leader key"
            errors = (
                one for one in during("start_error") if one.member == event.member
            )
            if error := next(errors, None):
                text, event = f"{text} ({error.facts['why']})", error
            yield _build_blocker("start_failed_after_crash", text, event)
    if outage.after is None and not during(*END_OF_START_KINDS):
        starting = [event for event in during("starts_primary") if event.shows_renewal]
        if starting and starting[-1].until - starting[0].timestamp > MAX_CYCLE_GAP:
            last = starting[-1]
            text = (
                f"{last.member} held the leader key and was still starting PostgreSQL "
                f"at {format_clock(last.until)}"
            )
            yield _build_blocker("start_goes_on", text, last)


def _find_blocking_pauses(context: LogOutageContext) -> list[TimedLogEvent]:
    """Return the paused HA cycles in which the key was free or PostgreSQL was down.

    A cycle of the next leader, or of a member that follows it, has blocked nothing.
    """
    outage, log_timeline = context.outage, context.log_timeline
    found = []
    for event in log_timeline.between(outage.since, outage.until, "paused"):
        at = min(event.until, outage.until)
        cycles = log_timeline.between(
            at - TOLERANCE, at, "leads", "reacquires", "follows", member=event.member
        )
        if not any(
            one.kind != "follows" or one.leader != context.former for one in cycles
        ):
            found.append(event)
    if not found or outage.after is not None:
        return found
    # Without a successor, the pause matters only if it lasts.
    last = found[-1]
    later = log_timeline.last(
        last.until + MAX_CYCLE_GAP,
        outage.until,
        "follows",
        "raced_in_vain",
        *REFUSAL_KINDS,
    )
    return found if later is None else []


END_OF_START_KINDS: Kinds = (
    *("start_failed", "start_error", "no_room", "panic", "gives_up", "releases"),
    *DEMOTION_KINDS,
)
"""Messages which show that a start of the primary has failed or was abandoned."""


def _find_obstacles(context: LogOutageContext) -> Iterator[CauseFinding]:
    """Yield what keeps each member from becoming the primary at the end of the logs."""
    outage, log_timeline = context.outage, context.log_timeline
    for member in log_timeline.members:
        since = outage.since - TOLERANCE
        progress = log_timeline.last(since, outage.until, *RUNNING_KINDS, member=member)
        since = since if progress is None else progress.until
        last = {
            event.kind: event
            for event in log_timeline.between(since, outage.until, member=member)
        }
        race = last.get("raced_in_vain")
        if event := last.get("start_error"):
            text = f"PostgreSQL on {member} does not start ({event.facts['why']})"
            yield _build_blocker("start_failed", text, event)
        elif event := last.get("bootstrapping"):
            text = f"{member} {describe_log_event(event).removeprefix('it ')}"
            yield _build_blocker("bootstrap", text, event)
        elif event := last.get("store_rejects"):
            text = f"the DCS rejects the requests of {member} ({event.facts['why']})"
            yield _build_blocker("dcs_write_rejected", text, event)
        elif race and race.until - race.timestamp > NOTICEABLE_DELAY:
            text = f"{member} repeatedly fails to acquire the free leader key"
            yield _build_blocker("dcs_write_rejected", text, race)
        elif event := last.get("not_promoted"):
            text = f"{member} {describe_log_event(event).removeprefix('it ')}"
            yield _build_blocker("lease_not_renewed", text, event)
        elif member != context.former and (event := last.get("start_failed")):
            text = f"{member} could not start PostgreSQL"
            yield _build_blocker("start_failed", text, event)
        elif (event := last.get("crash_recovery")) and _waits_for(event, last):
            text = f"{member} was still in crash recovery"
            yield _build_blocker("recovery_goes_on", text, event)


def _waits_for(recovery: TimedLogEvent, last: Mapping[LogKind, TimedLogEvent]) -> bool:
    """Return True if a member does not compete, and has not started PostgreSQL since its
    crash recovery. `last` has its last line of each kind.
    """
    start = last.get("postmaster")
    return "unhealthy" in last and (start is None or start.timestamp < recovery.until)


RUNNING_KINDS: Kinds = ("promotes", "follows", "ready_to_read", "streams")
"""Messages which show that a member has overcome its earlier obstacles."""


def _find_slow_promotion(
    context: LogOutageContext, events: list[TimedLogEvent]
) -> Iterator[CauseFinding]:
    if not events:
        return
    after, last = context.outage.after, events[-1]
    promotes = [event for event in events if event.kind == "promotes"]
    began = (promotes[-1] if promotes else events[0]).timestamp
    leads = context.log_timeline.first(
        last.until, context.outage.until, "leads", member=last.member
    )
    if after is None and leads is not None:
        text = (
            f"{last.member} holds the leader key, but PostgreSQL's log shows no end of the "
            "promotion, which Patroni no longer waits for"
        )
        yield replace(
            _build_blocker("promotion_goes_on", text, last), certainty="probable"
        )
    elif after is None and last.kind == "promoting":
        text = f"{last.member} holds the leader key, but its promotion has not finished"
        if ended := context.log_timeline.first(
            last.until, context.outage.until, *NOT_PROMOTED_KINDS, member=last.member
        ):
            took = f" after {last.until - began:.0f} s" if promotes else ""
            text = (
                f"the promotion of {last.member} had not finished{took}, "
                f"and it no longer held the leader key at {format_clock(ended.timestamp)}"
            )
        yield _build_blocker("promotion_goes_on", text, last)
    elif after is not None and after.member == last.member:
        seconds = (after.since if after.is_start_exact else last.until) - began
        if seconds > NOTICEABLE_DELAY:
            text = (
                f"the promotion of {last.member} took {'' if after.is_start_exact else 'at least '}"
                f"{seconds:.0f} s, probably for WAL replay or restore_command"
            )
            if not after.is_start_exact:
                text += " (only PostgreSQL's log shows whether it has finished)"
            yield _build_blocker("long_replay", text, last)


def _find_refusals(
    context: LogOutageContext,
    refusals: list[TimedLogEvent],
    promotion: list[TimedLogEvent],
) -> Iterator[CauseFinding]:
    """Yield each member's reason for not competing, unless it only lost a normal race."""
    if not refusals:
        return
    outage = context.outage
    is_lasting = (
        max(e.until for e in refusals) - refusals[0].timestamp > NOTICEABLE_DELAY
    )
    is_final = outage.after is None and not promotion
    is_specific = context.former == UNNAMED or any(
        e.kind != "unhealthy" for e in refusals
    )
    is_specific |= any(e.shows_other_primary for e in context.of_others("reached"))
    if not is_lasting and not (is_final and is_specific):
        return
    reasons: dict[MemberName, TimedLogEvent] = {}
    for event in sorted(refusals, key=lambda one: REFUSAL_KINDS.index(one.kind)):
        reasons.setdefault(event.member, event)
    for member, event in reasons.items():
        text = f"{member} {describe_log_event(event).removeprefix('it ')}"
        if not is_final:
            text = text.replace("does not", "did not").replace("it lags", "it lagged")
        yield _build_blocker("no_eligible_candidate", text, event)


def _build_blocker(code: str, text: str, event: TimedLogEvent) -> CauseFinding:
    # A line about a failed attempt does not state why it failed.
    is_inferred = event.kind in ("raced_in_vain", "not_promoted")
    return CauseFinding(
        code,
        {"member": event.member},
        (event,),
        headline=text,
        certainty="probable" if is_inferred else "shown",
    )
