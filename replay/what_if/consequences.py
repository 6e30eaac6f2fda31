"""Derive the consequences of the decisions that differ in a what-if run.

A consequence is *shown* if it follows from the recorded inputs and the rules alone. It
is *inferred* if it follows from arithmetic or from the behavior of the DCS: a lease
that is not renewed expires after its `ttl`, and the first member to request the leader
key acquires it.
"""

import math
from collections.abc import Iterator
from typing import Any

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.step import Step
from regnal.messages.base import MemberName, Message, Seconds
from regnal.messages.lease import AcquireLeader
from regnal.messages.operations import BecomePrimary, DemotePostgres
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.evidence.outages import WriteOutage
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.message_text import describe_reason
from regnal.replay.playback.diff import as_json
from regnal.replay.what_if.differences import StepComparison
from regnal.replay.what_if.leases import RecordedLease, find_expired_leases
from regnal.replay.what_if.rerun import Rerun
from regnal.replay.what_if.result import Consequence
from regnal.replay.what_if.runner import WhatIfRunner

MIN_TTL_CHANGE: Seconds = 0.05
"""Changes of `ttl` smaller than this are ignored."""

SEEN_EARLIER: Seconds = 1.0
SEEN_WITHIN: Seconds = 5.0
"""A leader key is considered expired if it was seen to disappear between `SEEN_EARLIER`
before and this long after the end of its lease.
"""


def derive_consequences(
    runner: WhatIfRunner, outage: WriteOutage | None
) -> tuple[Consequence, ...]:
    """Return the consequences in time order, followed by the outcome of the leader
    race. `outage` is the incident's write outage, if any.
    """
    found = [
        *_from_decisions(runner),
        *_from_demotion_deadlines(runner),
        *_from_leases(runner),
    ]
    found.sort(key=lambda one: one.moment or 0.0)
    return (*found, *_from_leader_race(runner, outage))


def emits(step: Step[Any] | None, message_type: type[Message]) -> bool:
    return step is not None and any(isinstance(m, message_type) for m in step.emitted)


def get_verdicts(step: Step[Any] | None) -> dict[MemberName, str]:
    """Return the reason why the step accepted or rejected each candidate, by member
    name.
    """
    if step is None or "candidates" not in step.facts:
        return {}
    return {
        str(one.get("member")): describe_reason(one.get("verdict"))
        for one in as_json(step.facts["candidates"])
        if isinstance(one, dict)
    }


def _from_decisions(runner: WhatIfRunner) -> Iterator[Consequence]:
    for member, rerun in runner.reruns.items():
        for found in rerun.differences.found:
            text = "" if found.is_minor else _describe(member, rerun, found)
            if text:
                yield Consequence(
                    certainty="shown", member=member, moment=found.timestamp, text=text
                )


def _from_demotion_deadlines(runner: WhatIfRunner) -> Iterator[Consequence]:
    """Yield the demotion deadline of each primary that demoted itself in the recording
    but does not do so at that point in the what-if run.
    """
    for member, rerun in runner.reruns.items():
        state = rerun.states.get(ELECTION.name)
        if not isinstance(state, Election) or state.step_down_at is None:
            continue
        for found in rerun.differences.found:
            if found.is_minor or not emits(found.then, DemotePostgres):
                continue
            timestamp = rerun.to_timestamp(state.step_down_at)
            if emits(found.now, DemotePostgres) or timestamp <= found.timestamp:
                continue
            text = (
                f"if its lease is not renewed, {member} stops accepting writes at "
                f"{format_clock(timestamp)}, {_format_shift(found.timestamp - timestamp)}"
            )
            yield Consequence(
                certainty="inferred", member=member, moment=timestamp, text=text
            )


def _describe(member: MemberName, rerun: Rerun, found: StepComparison) -> str:
    """Describe how a differing decision affects which member accepts writes. Return an
    empty string if it has no effect by itself.
    """
    then, now, at = found.then, found.now, format_clock(found.timestamp)
    if emits(now, AcquireLeader) and not emits(then, AcquireLeader):
        if found.then_at is not None:
            by = _format_shift(found.then_at - found.timestamp)
            return f"{member} would request the leader key at {at}, {by}"
        return f"{member} would request the leader key at {at}"
    if emits(then, AcquireLeader) and not emits(now, AcquireLeader):
        if _emits_later(rerun, found, AcquireLeader):
            return ""
        own = _find_own_verdict(member, rerun, found)
        why = f": {own}" if own else ""
        return f"{member} would not request the leader key at {at}{why}"
    if emits(then, BecomePrimary) and not emits(now, BecomePrimary):
        if _emits_later(rerun, found, BecomePrimary):
            return ""
        return f"{member} would not be promoted at {at}"
    if emits(now, DemotePostgres) and not emits(then, DemotePostgres):
        if found.then_at is None:
            return (
                f"{member} would demote PostgreSQL at {at}; "
                "in the recording it continued"
            )
        sooner = found.then_at - found.timestamp
        return f"{member} would demote PostgreSQL at {at}, {_format_shift(sooner)}"
    if emits(then, DemotePostgres) and not emits(now, DemotePostgres):
        is_done = _emits_earlier(rerun, found, DemotePostgres)
        if not is_done:
            return f"{member} would not demote PostgreSQL at {at}, as it did"
    return ""


def _find_own_verdict(
    member: MemberName, rerun: Rerun, found: StepComparison
) -> str | None:
    """Return the member's evaluation of itself as a candidate, from this step or else
    from the latest differing step that has one. Return None if there is none.
    """
    before = (
        one for one in rerun.differences.found if one.timestamp <= found.timestamp
    )
    verdicts = [own for one in before if (own := get_verdicts(one.now).get(member))]
    return get_verdicts(found.now).get(member) or (verdicts[-1] if verdicts else None)


def _emits_later(
    rerun: Rerun, found: StepComparison, message_type: type[Message]
) -> bool:
    return any(
        emits(one.now, message_type) and one.timestamp >= found.timestamp
        for one in rerun.differences.found
    )


def _emits_earlier(
    rerun: Rerun, found: StepComparison, message_type: type[Message]
) -> bool:
    return any(
        emits(one.now, message_type) and one.timestamp <= found.timestamp
        for one in rerun.differences.found
    )


def _from_leader_race(
    runner: WhatIfRunner, outage: WriteOutage | None
) -> Iterator[Consequence]:
    """Yield the outcome of the leader race if it differs from the recording: either
    another member requests the leader key, or no member does.
    """
    new_request = _find_first_request(runner, now=True)
    recorded_request = _find_first_request(runner, now=False)
    if new_request is not None:
        member, timestamp = new_request
        text = (
            f"the first member to request the key acquires it: {member} would lead from about "
            f"{format_clock(timestamp)} on"
        )
        if outage is not None and outage.successor not in (None, member):
            text += f", and not {outage.successor}"
        yield Consequence(
            certainty="inferred", member=member, moment=timestamp, text=text
        )
    elif recorded_request is not None:
        member, timestamp = recorded_request
        text = (
            f"no member with an available journal would request the key instead of "
            f"{member}: writes would be unavailable until one does"
        )
        if outage is not None and outage.ended is not None:
            text += f"; in the recording writes resumed at {format_clock(outage.ended)}"
        yield Consequence(
            certainty="inferred", member=None, moment=timestamp, text=text
        )


def _find_first_request(
    runner: WhatIfRunner, *, now: bool
) -> tuple[MemberName, Timestamp] | None:
    """Return the first member that requests the leader key in only one of the two runs,
    and the time of the request.

    `now` selects the what-if run if True, and the recording if False. Return None if
    there is no such member.
    """
    found = [
        (one.timestamp, member)
        for member, rerun in runner.reruns.items()
        for one in rerun.differences.found
        if not one.is_minor
        and emits(one.now if now else one.then, AcquireLeader)
        and not emits(one.then if now else one.now, AcquireLeader)
    ]
    if not found:
        return None
    timestamp, member = min(found)
    return member, timestamp


def _from_leases(runner: WhatIfRunner) -> Iterator[Consequence]:
    for member, rerun in runner.reruns.items():
        then, now = rerun.inputs.recorded_settings, rerun.inputs.settings
        if then is None or now is None or abs(now.ttl - then.ttl) < MIN_TTL_CHANGE:
            continue
        for lease in find_expired_leases(
            runner.prescans[member].grants, now.ttl - then.ttl
        ):
            offset = _get_clock_offset(runner, member, lease)
            is_later = lease.granted + offset > (runner.scenario.until or math.inf)
            if not is_later and _is_seen_gone(
                runner, member, lease.recorded_until + offset
            ):
                yield _from_lease(rerun, lease, offset)


def _get_clock_offset(
    runner: WhatIfRunner, member: MemberName, lease: RecordedLease
) -> Seconds:
    """Return the offset that converts the lease holder's monotonic clock to wall-clock
    time.
    """
    for run in runner.evidence.histories[member].runs:
        if run.incarnation == lease.incarnation:
            when = BootTime(run.boot, lease.granted)
            return runner.evidence.clocks.to_timestamp(when) - lease.granted
    return 0.0


def _is_seen_gone(runner: WhatIfRunner, member: MemberName, until: Timestamp) -> bool:
    """Return True if another member saw the leader key disappear at about the time
    `until`.
    """
    clocks = runner.evidence.clocks
    return any(
        key.holder is None
        and -SEEN_EARLIER <= clocks.to_timestamp(key.when) - until <= SEEN_WITHIN
        for name, history in runner.evidence.histories.items()
        if name != member
        for key in history.leader_keys
    )


def _from_lease(rerun: Rerun, lease: RecordedLease, offset: Seconds) -> Consequence:
    member, then, now = (
        rerun.member,
        rerun.inputs.recorded_settings,
        rerun.inputs.settings,
    )
    assert then is not None
    assert now is not None
    sooner = lease.recorded_until - lease.what_if_until
    ends_at = lease.what_if_until + offset
    text = (
        f"the lease of {member}, last renewed at {format_clock(lease.granted + offset)}, "
        f"would end at {format_clock(ends_at)}, {_format_shift(sooner)}"
    )
    if now.loop_wait < then.loop_wait:
        text += (
            f"; but with a heartbeat every {now.loop_wait:g} s the last renewal may be "
            f"up to {then.loop_wait - now.loop_wait:g} s later"
        )
    valid_until = min(ends_at, lease.recorded_until + offset)
    text += f"; the recorded decisions apply only until {format_clock(valid_until)}"
    return Consequence(certainty="inferred", member=member, moment=ends_at, text=text)


def _format_shift(seconds: Seconds) -> str:
    return f"{abs(seconds):.1f} s {'earlier' if seconds > 0 else 'later'}"
