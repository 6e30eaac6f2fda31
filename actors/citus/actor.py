"""The Citus actor, which runs only in members that have a `citus` section.

On a worker's leader, it tells the coordinator about promotions. On the coordinator's leader, it
keeps `pg_dist_node` equal to the groups in the DCS. Notices only make that faster: the groups are
also read periodically, so a lost notice has no lasting effect.

Every rule that applies fires, in order, each on the state left by the previous ones.
"""

from regnal.actors.citus.maintenance import (
    maintain_nodes,
    recover_transactions,
    write_authinfo,
)
from regnal.actors.citus.outcomes import receive
from regnal.actors.citus.primaries import (
    HOLD_PRECEDENCE,
    cancel_maintenance,
    disconnect_canceled_statement,
    disconnect_former_primary,
    drop_obsolete_notices,
    hold_writes,
    release_hold,
    switch_primary,
    verify_notices,
)
from regnal.actors.citus.problems import find_problems
from regnal.actors.citus.session import (
    advance_notices,
    close_session,
    end_hold,
    with_duty,
    with_recovery,
)
from regnal.actors.citus.state import CitusState, Duty
from regnal.actors.rule_list import Rule, RuleResult, all_that_apply
from regnal.actors.shared.citus_notices import answer
from regnal.actors.shared.lease import LEASE_MESSAGES
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.citus import (
    CitusFailed,
    CitusGroupsObserved,
    CitusGroupsUnavailable,
    CitusNoticePosted,
    CitusObserved,
    CitusProblemsChanged,
    CitusStatementsRun,
    CoordinatorNotified,
    DisconnectNode,
    ObserveCitus,
    ReadCitusGroups,
)
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace
from regnal.messages.operations import PhaseChanged
from regnal.messages.reasons import because
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import SetTimer, TimerFired

TIMER = "citus"

HOLD_POLL_INTERVAL: Seconds = 0.25
"""Interval of the DCS reads during a hold, which ends this much later if a notice is lost."""

UNSETTLED_POLL_INTERVAL: Seconds = 1.0
"""Interval of the reads while something remains to be done. Otherwise it is `loop_wait`."""

Result = RuleResult[CitusState] | None


def end_duty(state: CitusState, now: Instant) -> Result:
    """Release everything when this member stops being the primary of its group."""
    if state.is_primary or not state.is_active:
        return None
    state, emitted = close_session(state, now)
    if state.duty.hold is not None:
        state, ended = end_hold(state, because("CITUS_COORDINATOR_STOPS"), now)
        emitted += ended
    for received in state.duty.notices:
        emitted += answer(received.request)
    return RuleResult(replace(state, is_active=False, duty=Duty()), emitted)


def begin_duty(state: CitusState, now: Instant) -> Result:
    """Start when this member runs as the primary of its group and holds the lease."""
    if state.is_active or not state.is_primary:
        return None
    assert state.settings is not None
    until = now + state.settings.ttl
    state = with_recovery(
        replace(state, is_active=True, duty=Duty(observe_at=now)), now
    )
    if state.is_coordinator:
        return RuleResult(state)
    return RuleResult(with_duty(state, announce_at=now, announce_until=until))


def announce_primary(state: CitusState, now: Instant) -> Result:
    """Tell the coordinator that this worker accepts writes. A failed notice is repeated for as
    long as the coordinator may hold them.
    """
    due = state.duty.announce_at
    command = state.build_notice("after_promote")
    if due is None or now < due or command is None:
        return None
    return RuleResult(with_duty(state, announce_at=None), (command,))


def leave_former_primaries(state: CitusState, now: Instant) -> Result:
    """On a worker, clean up after a primary that the coordinator has replaced in `pg_dist_node`.

    The transactions of this worker's clients keep locks on other groups while they wait for a lost
    host or remain prepared. The coordinator can end neither kind.
    """
    observed, known = state.duty.observed, state.duty.known_primaries
    if state.is_coordinator or observed is None:
        return None
    current = tuple(one.address for one in observed.nodes if one.role == "primary")
    if current == known:
        return None
    state = with_duty(state, known_primaries=current)
    commands = tuple(DisconnectNode(address=one) for one in known if one not in current)
    return RuleResult(with_recovery(state, now) if commands else state, commands)


def read_groups(state: CitusState, now: Instant) -> Result:
    """Read the groups from the DCS after each notice, and periodically."""
    due = _next_read(state)
    if due is None or now < due:
        return None
    command = ReadCitusGroups(deadline=now + state.retry_timeout)
    state = advance_notices(state, "new", "reading")
    return RuleResult(replace(state, reading_since=now), (command,))


def observe_metadata(state: CitusState, now: Instant) -> Result:
    """Read the metadata periodically, and whenever it is unknown."""
    due = _next_observation(state)
    if due is None or now < due:
        return None
    observing = replace(state, is_session_busy=True)
    command = ObserveCitus(deadline=now + state.retry_timeout)
    return RuleResult(
        with_duty(observing, observed_at=now, observe_at=None), (command,)
    )


def publish_problems(state: CitusState, now: Instant) -> Result:
    """Publish the problems in the member key, from which `regnalctl list` shows them."""
    problems = find_problems(state, now)
    if problems == state.problems:
        return None
    new = tuple(one for one in problems if one not in state.problems)
    changed = CitusProblemsChanged(problems=problems, new=new)
    return RuleResult(replace(state, problems=problems), (changed,))


def set_timer(state: CitusState, now: Instant) -> Result:
    """Set the timer for the next time at which a rule may apply."""
    duty = state.duty
    times = [
        _next_read(state),
        _next_observation(state),
        duty.announce_at,
        duty.former_primary.disconnect_at if duty.former_primary else None,
        *(at for at, _ in duty.disconnections),
        *duty.recover_at,
        duty.routine_recovery_at,
        *(failure.retry_at for failure in duty.failures),
        *(received.deadline for received in duty.notices),
    ]
    if duty.hold is not None:
        times += [duty.hold.cause.deadline, duty.hold.since + HOLD_PRECEDENCE]
    at = min((one for one in times if one is not None and one > now), default=None)
    if at is None or (state.wake_at is not None and now < state.wake_at <= at):
        return None
    return RuleResult(replace(state, wake_at=at), (SetTimer(name=TIMER, at=at),))


def _next_read(state: CitusState) -> Instant | None:
    duty = state.duty
    if (
        not state.is_active
        or not state.is_coordinator
        or state.reading_since is not None
    ):
        return None
    if state.are_groups_outdated or any(one.stage == "new" for one in duty.notices):
        return 0.0
    assert duty.groups_read_at is not None
    return duty.groups_read_at + _poll_interval(state)


def _next_observation(state: CitusState) -> Instant | None:
    duty = state.duty
    if not state.is_active or state.is_session_busy or duty.hold is not None:
        return None
    if duty.observe_at is not None:
        return duty.observe_at
    return duty.observed_at + _poll_interval(state)


def _poll_interval(state: CitusState) -> Seconds:
    duty = state.duty
    if duty.hold is not None:
        return HOLD_POLL_INTERVAL
    is_unsettled = (
        duty.observed is None
        or duty.observed.password_differs
        or (state.is_coordinator and duty.out_of_sync_since is not None)
        or duty.groups_error is not None
        or any(one.primary is None and one.members for one in state.desired)
        or bool(duty.recover_at)
    )
    return (
        min(UNSETTLED_POLL_INTERVAL, state.loop_wait)
        if is_unsettled
        else state.loop_wait
    )


RULES: tuple[Rule[CitusState], ...] = (
    end_duty,
    begin_duty,
    announce_primary,
    leave_former_primaries,
    verify_notices,
    release_hold,
    drop_obsolete_notices,
    cancel_maintenance,
    disconnect_canceled_statement,
    # The last disconnection precedes any statement for another group.
    disconnect_former_primary,
    switch_primary,
    hold_writes,
    disconnect_former_primary,
    read_groups,
    observe_metadata,
    write_authinfo,
    recover_transactions,
    maintain_nodes,
    publish_problems,
    set_timer,
)


def handle(
    before: CitusState, state: CitusState, envelope: Envelope[Message]
) -> Step[CitusState]:
    if state.group is None:
        return Step(state)
    received = receive(state, envelope.message, envelope.at)
    step = all_that_apply(RULES, received.state, envelope.at)
    rule = "+".join(name for name in (received.name, step.rule) if name) or None
    return Step(step.state, (*received.emitted, *step.emitted), rule, step.facts)


def initial(member: MemberName) -> CitusState:
    return CitusState(member=member)


CITUS = ActorDefinition(
    name="citus",
    handles=(
        ConfigurationApplied,
        PhaseChanged,
        *LEASE_MESSAGES,
        CoordinatorNotified,
        CitusNoticePosted,
        CitusGroupsObserved,
        CitusGroupsUnavailable,
        CitusObserved,
        CitusStatementsRun,
        CitusFailed,
        TimerFired,
    ),
    state=CitusState,
    initial=initial,
    handle=handle,
)
