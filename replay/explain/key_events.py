"""Summarize an outage as at most five key events."""

from collections.abc import Iterator
from typing import NamedTuple

from regnal.messages.base import MemberName
from regnal.messages.host import StallNoticed
from regnal.messages.lease import LeaderAcquired
from regnal.messages.takeover import ReceivingStopped, TakeoverDeclined, TakeoverDue
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.inferred_terms import KEY_EXPIRY_TOLERANCE
from regnal.replay.evidence.restores import find_restore_steps
from regnal.replay.explain.causes import REQUESTED_CAUSES
from regnal.replay.explain.clauses import describe_blocker
from regnal.replay.explain.findings import CauseAnalysis, CauseFinding, SourceRecord
from regnal.replay.explain.outage import START_DESCRIPTIONS, find_end_of_slow_shutdown
from regnal.replay.explain.outage_bounds import (
    is_resumption_unrecorded,
    is_successor_observed,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import StepTold
from regnal.replay.explain.report_builder import describe_source_record

MAX_KEY_EVENTS = 5

MERGE_WINDOW = 0.5
"""If the cause and the end of writes are within this many seconds, they form one event."""


class _KeyEvent(NamedTuple):
    priority: int
    """Priority for inclusion in the summary; lower values are chosen first."""

    timestamp: Timestamp
    member: MemberName
    text: str


def select_key_events(
    context: OutageContext, analysis: CauseAnalysis
) -> tuple[StepTold, ...]:
    """Return the key events in chronological order.

    They are chosen from the cause, the end of writes, the blockers, the acquisition of
    the lease and the resumption of writes.
    """
    found = sorted(
        _generate_key_events(context, analysis), key=lambda one: one.priority
    )[:MAX_KEY_EVENTS]
    return tuple(
        StepTold(moment=one.timestamp, member=one.member, text=one.text)
        for one in sorted(found, key=lambda one: one.timestamp)
    )


def key_events_from_evidence(
    shown_by: tuple[SourceRecord, ...],
) -> tuple[StepTold, ...]:
    """Return the key events of an incident without an outage, from the evidence for its
    cause.
    """
    return tuple(
        StepTold(
            moment=one.timestamp, member=one.member, text=describe_source_record(one)
        )
        for one in shown_by[:MAX_KEY_EVENTS]
    )


def _generate_key_events(
    context: OutageContext, analysis: CauseAnalysis
) -> Iterator[_KeyEvent]:
    outage = context.outage
    steps = find_restore_steps(context.evidence, outage)
    for step, seen in steps.items():
        priority = 2 if step in ("looking", "accepted") else 5
        yield _KeyEvent(
            priority,
            seen.timestamp,
            seen.content.record.host or seen.member,
            describe_source_record(seen),
        )
    cause = None if steps else _find_cause_event(context, analysis.root)
    if cause is not None:
        yield cause
    if (stopped_at := find_end_of_slow_shutdown(context)) is not None:
        yield _KeyEvent(
            4, stopped_at, context.member, "PostgreSQL finished its shutdown"
        )
    if cause is None or abs(cause.timestamp - context.writes_ended) > MERGE_WINDOW:
        text = START_DESCRIPTIONS[outage.before.end_evidence]
        if (
            context.evidence.state(context.member, "postgres", context.writes_ended)
            == "stopping"
        ):
            text = "PostgreSQL began to shut down"
        if context.is_smart_shutdown:
            text = "PostgreSQL was found in a shutdown, and rejected new sessions"
        yield _KeyEvent(1, context.writes_ended, context.member, text)
    if skipped := context.skipped_recovery:
        yield _KeyEvent(
            3, skipped.timestamp, skipped.member, describe_source_record(skipped)
        )
    if declined := context.evidence.first(
        context.writes_ended, context.end, TakeoverDeclined
    ):
        yield _KeyEvent(
            3, declined.timestamp, declined.member, describe_source_record(declined)
        )
    if outage.upgrade is not None:
        for shown in analysis.root.shown_by[1:]:
            yield _KeyEvent(
                3, shown.timestamp, shown.member, describe_source_record(shown)
            )
    for blocker in analysis.blockers:
        for shown in blocker.shown_by[-1:]:
            text = describe_blocker(blocker, context.member)
            yield _KeyEvent(4, shown.timestamp, shown.member, text)
    if analysis.cause not in (analysis.root, *analysis.blockers):
        for shown in analysis.cause.shown_by:
            yield _KeyEvent(
                2, shown.timestamp, shown.member, describe_source_record(shown)
            )
    for stopped in context.evidence.between(
        outage.started, context.end, ReceivingStopped
    ):
        yield _KeyEvent(
            4, stopped.timestamp, stopped.member, describe_source_record(stopped)
        )
    term = outage.term
    is_key_shown = outage.before.end_evidence == "key"
    if (
        term
        and term.ended is not None
        and term.ended <= context.end
        and not is_key_shown
        and not steps
    ):
        text = START_DESCRIPTIONS["key"]
        since = term.ended - KEY_EXPIRY_TOLERANCE
        if context.evidence.restarted_between(since, term.ended):
            text = "its leader key was gone by this time"
        yield _KeyEvent(5, term.ended, context.member, text)
    acquired = context.evidence.last(
        outage.started, context.end, LeaderAcquired, member=outage.successor
    )
    if (
        acquired is not None
        and outage.successor is not None
        and "accepted" not in steps
    ):
        early = context.evidence.last(
            outage.started, acquired.timestamp, TakeoverDue, member=outage.successor
        )
        text = (
            f"took over the lease, because {context.member} could no longer commit"
            if early
            else "acquired the lease"
        )
        yield _KeyEvent(3, acquired.timestamp, outage.successor, text)
    if outage.prelude is not None and outage.prelude.shortest:
        is_stalled = outage.prelude.main.content.state == "stalled"
        text = "commits began to wait" if is_stalled else "new clients were refused"
        yield _KeyEvent(1, outage.prelude.since, outage.member, text)
    if outage.sequel is not None and outage.sequel.is_over:
        text = "commits completed again, after their wait"
        yield _KeyEvent(0, outage.sequel.until, outage.sequel.member, text)
    elif outage.ended is not None and outage.successor is not None:
        is_late = is_successor_observed(context) or is_resumption_unrecorded(context)
        when = " by this time" if is_late else ""
        yield _KeyEvent(
            0, outage.ended, outage.successor, f"PostgreSQL accepted writes{when}"
        )


def _find_cause_event(context: OutageContext, root: CauseFinding) -> _KeyEvent | None:
    """Return the first event that shows the cause, or the failed member's last sign of
    life.
    """
    is_requested = root.code in REQUESTED_CAUSES and context.outage.upgrade is None
    if context.request is not None and is_requested:
        request = context.request
        return _KeyEvent(
            2, request.timestamp, request.member, describe_source_record(request)
        )
    since = root.facts.get("last_sign_at", root.facts.get("last_record_at"))
    if context.outage.before.end_evidence == "last_beat":
        return None  # the last heartbeat is more precise
    if isinstance(since, float) and since > context.writes_ended + MERGE_WINDOW:
        # A DCS that restarts extends the lease from which this is estimated.
        return None
    if isinstance(since, float):
        text = "last sign of life from the daemon (estimated)"
        if "last_sign_at" not in root.facts:  # it may have sent heartbeats afterward
            text = "last record in its journal"
        return _KeyEvent(2, since, context.member, text)
    if isinstance(stopping := root.facts.get("stopping_at"), float):
        return _KeyEvent(
            2, stopping, context.member, "it published that PostgreSQL was stopping"
        )
    if not root.shown_by:
        return None
    first = min(root.shown_by, key=lambda one: one.timestamp)
    if isinstance(first, MemberEvent) and isinstance(first.content, StallNoticed):
        started = first.timestamp - first.content.missing
        process = "observer" if context.is_observed else "daemon"
        return _KeyEvent(2, started, first.member, f"the {process} stalled")
    return _KeyEvent(2, first.timestamp, first.member, describe_source_record(first))
