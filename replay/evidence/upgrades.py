"""Find the part that a major version upgrade or its undo has in a write outage."""

from collections.abc import Iterator

from regnal.actors.shared.upgrade import is_for_upgrade, stops_the_leader
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.operations import (
    DemotePostgres,
    IntentFailed,
    StopForShutdown,
    UpgradePrimary,
)
from regnal.messages.postgres import StopPostgres
from regnal.messages.upgrade import UpgradeRecord
from regnal.replay.evidence.evidence import Evidence, MemberEvent, RunSpan, Timestamp
from regnal.replay.evidence.write_interval import WriteInterval

RECORD_DELAY: Seconds = 2.0
"""Time within which all members see a change in the DCS."""

RecordEvent = MemberEvent[UpgradeRecord]
"""A member's first sight of a step of an upgrade."""


@frozen
class UpgradeStop:
    """A stop of the primary for an upgrade or for its undo."""

    request: RecordEvent
    outcome: RecordEvent | None
    """The next step of the record, or None if the journals end before it."""

    decision: MemberEvent[object] | None
    """The leader's decision to stop, or None if its journal is missing."""

    ended_run: RunSpan | None
    """The run of the leader's daemon if it ended during the pause of an upgrade."""

    @property
    def is_undo(self) -> bool:
        return self.request.content.step == "undoing"

    @property
    def is_abandoned(self) -> bool:
        return self.outcome is not None and self.outcome.content.step == "failed"


def find_upgrade_stop(
    evidence: Evidence, before: WriteInterval, end: Timestamp
) -> UpgradeStop | None:
    """Return the stop that ended the interval, or None if it had another reason. `end` is
    the end of the outage.
    """
    decision = _find_decision(evidence, before)
    run = evidence.run_at(before.member, before.until)
    if decision is not None:
        request = _find_request(evidence, decision)
    elif run is not None and run.last >= before.since:
        return None
    else:
        request = _find_announced_request(evidence, before)
    if request is None:
        return None
    outcome = _find_outcome(evidence, request)
    is_undo = request.content.step == "undoing"
    ended_run = None if is_undo else _find_ended_run(evidence, before, end)
    return UpgradeStop(request, outcome, decision, ended_run)


def find_undo(
    evidence: Evidence, before: WriteInterval, after: WriteInterval | None
) -> RecordEvent | None:
    """Return the undo that took effect between the intervals, or None if none did."""
    for undo in find_undos(evidence):
        if undo.timestamp >= before.until and (
            after is None
            or (
                after.member == undo.content.held
                and undo.timestamp <= after.since + RECORD_DELAY
            )
        ):
            return undo
    return None


def find_undos(evidence: Evidence) -> Iterator[RecordEvent]:
    """Yield the first sight of each undo that took effect within the journals."""
    in_progress: set[str] = set()
    undone: set[str] = set()
    for seen in evidence.between(evidence.start, evidence.end, UpgradeRecord):
        record = seen.content
        if record.step != "undone":
            in_progress.add(record.began)
        elif record.began in in_progress - undone:
            undone.add(record.began)
            yield seen


def was_stopped_for_upgrade(
    evidence: Evidence, member: MemberName, since: Timestamp, until: Timestamp
) -> bool:
    """Return True if the member's daemon stopped PostgreSQL for an upgrade or its undo."""
    stops = evidence.between(since, until, StopForShutdown, member=member)
    return any(is_for_upgrade(stop.content.reason) for stop in stops)


def _find_decision(
    evidence: Evidence, before: WriteInterval
) -> MemberEvent[object] | None:
    """Return the intent of an upgrade or an undo if it led to the stop that ended writes."""
    member, until = before.member, before.until
    if evidence.first(until, until, StopPostgres, member=member) is None:
        return None
    intent: (
        MemberEvent[UpgradePrimary | StopForShutdown | DemotePostgres | IntentFailed]
        | None
    )
    intent = evidence.last(
        before.since,
        until,
        UpgradePrimary,
        StopForShutdown,
        DemotePostgres,
        IntentFailed,
        member=member,
    )
    if intent is None or isinstance(intent.content, IntentFailed):
        return None
    return intent if is_for_upgrade(intent.content.reason) else None


def _find_outcome(evidence: Evidence, request: RecordEvent) -> RecordEvent | None:
    for seen in evidence.between(request.timestamp, evidence.end, UpgradeRecord):
        record, requested = seen.content, request.content
        is_later = record.began == requested.began and record.serial > requested.serial
        if is_later and record.step != requested.step:
            return seen
    return None


def _find_request(
    evidence: Evidence, decision: MemberEvent[object]
) -> RecordEvent | None:
    """Return the request on which the leader acted. The record may have changed again by
    the time of its decision.
    """
    step = "switching" if isinstance(decision.content, UpgradePrimary) else "undoing"
    requests = [
        seen
        for seen in evidence.between(
            evidence.start, decision.timestamp, UpgradeRecord, member=decision.member
        )
        if stops_the_leader(seen.content)
    ]
    return requests[-1] if requests and requests[-1].content.step == step else None


def _find_announced_request(
    evidence: Evidence, before: WriteInterval
) -> RecordEvent | None:
    """Return the request that was pending when a leader without a journal published that it
    stopped PostgreSQL. Return None if it published nothing, because it may have failed.
    """
    has_announced = any(
        status.state in ("stopping", "stopped")
        and abs(status.timestamp - before.until) <= RECORD_DELAY
        for status in evidence.published.get(before.member, ())
    )
    seen = evidence.last(evidence.start, before.until, UpgradeRecord)
    return seen if has_announced and seen and stops_the_leader(seen.content) else None


def _find_ended_run(
    evidence: Evidence, before: WriteInterval, end: Timestamp
) -> RunSpan | None:
    """Return the leader's daemon run if it is known to have ended before `end`."""
    run = evidence.run_at(before.member, before.until)
    if run is None or not before.until <= run.last < end:
        return None
    has_lost_key = any(
        run.last < span.since <= end and span.state not in (run.member, "unknown")
        for other in evidence.members
        for span in evidence.spans_of(other, "leader")
    )
    return run if run.run.end != "open" or has_lost_key else None
