"""Steps that several rules of the Citus actor share. Its SQL session runs one command at a time."""

from collections.abc import Mapping
from typing import Any, Literal

from regnal.actors.citus.state import CitusState
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.citus_notices import answer
from regnal.actors.step import Fact
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.citus import (
    CheckOriginal,
    CitusHoldEnded,
    CloseCitusSession,
    RunCitusStatements,
)
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason
from regnal.messages.settings import COORDINATOR_GROUP

RECOVERY_DELAYS: tuple[Seconds, ...] = (0.0, 1.0, 5.0)
"""Delays after a change of primary at which prepared transactions are resolved.

They keep their row locks until then, and Citus itself would wait for up to a minute. One attempt
is not enough, because Citus skips a transaction whose client session is still busy with it.
"""


def with_duty(state: CitusState, **changes: Any) -> CitusState:
    return replace(state, duty=replace(state.duty, **changes))


def advance_notices(
    state: CitusState, stage: Literal["new", "reading"], to: Literal["reading", "read"]
) -> CitusState:
    notices = (
        replace(one, stage=to) if one.stage == stage else one
        for one in state.duty.notices
    )
    return with_duty(state, notices=tuple(notices))


def with_recovery(state: CitusState, now: Instant) -> CitusState:
    return with_duty(state, recover_at=tuple(now + delay for delay in RECOVERY_DELAYS))


def run(
    state: CitusState, command: RunCitusStatements, facts: Mapping[str, Fact]
) -> RuleResult[CitusState]:
    checks = _plan_check_of_origin(state) if state.is_coordinator else ()
    command = command.model_copy(update={"statements": (*checks, *command.statements)})
    return RuleResult(
        replace(state, is_session_busy=True, running=command), (command,), facts
    )


def _plan_check_of_origin(state: CitusState) -> tuple[CheckOriginal, ...]:
    """Return the check that precedes all statements while the data may be a copy.

    That is so if the rows do not list this server, or if none of their workers is a member in the DCS,
    as after a change of `scope`. On a copy, the statements would roll back the original's prepared transactions, and
    overwrite its workers' metadata. The members of this group need not be asked.

    The original can be without a primary for a while, so a known copy asks all of its nodes.
    """
    members = {address for one in state.desired for address in one.members}
    if state.is_copy:
        foreign = (
            one.address for one in state.nodes or () if one.address not in members
        )
        return (CheckOriginal(addresses=tuple(foreign), is_known_copy=True),)
    # Other node clusters list the members of copies.
    rows = [one for one in state.nodes or () if one.cluster == "default"]
    own = state.desired_for(COORDINATOR_GROUP)
    listed = [one.address for one in rows if one.group == own.group]
    others = tuple(one for one in listed if one not in own.members)
    workers = tuple(one.address for one in rows if one.group != own.group)
    if workers and members.isdisjoint(workers):
        return (CheckOriginal(addresses=others, workers=workers),)
    if own.primary in listed or not others:
        return ()
    return (CheckOriginal(addresses=others),)


def close_session(
    state: CitusState, now: Instant
) -> tuple[CitusState, tuple[Message, ...]]:
    """Cancel the command in progress and roll back. The rows must then be read again."""
    closed = replace(state, running=None, is_canceled=state.is_session_busy)
    return with_duty(closed, observed=None, observe_at=now), (CloseCitusSession(),)


def end_hold(
    state: CitusState, reason: Reason, now: Instant
) -> tuple[CitusState, tuple[Message, ...]]:
    """Forget the hold, whose transaction has ended or is being ended, and report that.

    The timeout of the next notice starts again, because its sender has not begun to stop.
    """
    hold = state.duty.hold
    assert hold is not None
    ended = CitusHoldEnded(
        group=hold.row.group, seconds=round(now - hold.since, 3), reason=reason
    )
    notices = tuple(
        replace(one, at=now) if one is state.next_notice else one
        for one in state.duty.notices
    )
    return with_duty(state, hold=None, notices=notices), (
        ended,
        *answer(hold.cause.request),
    )
