"""Apply a received message to the state of the Citus actor, and report what it has completed."""

from collections.abc import Iterator, Sequence

from regnal.actors.citus.maintenance import ADD_WORKER_TIMEOUT, adds_worker
from regnal.actors.citus.session import advance_notices, end_hold, with_duty
from regnal.actors.citus.state import CitusState, Failure, ReceivedNotice
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.citus_notices import answer
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.citus import (
    CheckOriginal,
    CitusCheck,
    CitusFailed,
    CitusGroupsObserved,
    CitusGroupsUnavailable,
    CitusNode,
    CitusNodeChanged,
    CitusNoticePosted,
    CitusObserved,
    CitusStatementsRun,
    CitusWritesHeld,
    CoordinatorNotified,
    RecoverTransactions,
    RunCitusStatements,
    WriteAuthinfo,
)
from regnal.messages.frozen import replace
from regnal.messages.operations import PhaseChanged
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import ConfigurationApplied

RETRY_DELAY: Seconds = 1.0
"""Delay before an urgent action is repeated after a failure."""

ADDITION_BACKOFF = 10
"""Delay after a failure to add a worker, as a multiple of the attempt's duration. DDL and writes to
reference tables wait during each attempt.
"""

MAX_HOLD_ATTEMPTS = 3
"""A hold can collide with the metadata synchronization of Citus, which takes milliseconds."""

Result = RuleResult[CitusState]


def receive(state: CitusState, message: Message, now: Instant) -> Result:
    match message:
        case PhaseChanged(phase="promoting") if message.previous != "promoting":
            command = state.build_notice("before_promote")
            if command is not None:
                return RuleResult(state, (command,), name="announce_promotion")
        case CoordinatorNotified(type="after_promote", error=str()):
            if now < state.duty.announce_until:
                return RuleResult(with_duty(state, announce_at=now + RETRY_DELAY))
        case ConfigurationApplied() if state.is_active:
            return RuleResult(with_duty(state, observe_at=now))  # a password may be new
        case CitusNoticePosted() if state.is_coordinator:
            return _receive_notice(state, message, now)
        case CitusGroupsObserved() | CitusGroupsUnavailable():
            return RuleResult(_receive_groups(state, message))
        case CitusObserved() | CitusStatementsRun() | CitusFailed():
            idle = replace(
                state, is_session_busy=False, is_canceled=False, running=None
            )
            if state.is_canceled:
                return RuleResult(idle)
            return _receive_outcome(idle, state.running, message, now)
    return RuleResult(state)


def _receive_notice(
    state: CitusState, posted: CitusNoticePosted, now: Instant
) -> Result:
    if posted.notice is None or not state.is_active:
        return RuleResult(state, answer(posted.request), name="ignore_notice")
    received = ReceivedNotice(posted.request, posted.notice, now)
    return RuleResult(with_duty(state, notices=(*state.duty.notices, received)))


def _receive_groups(
    state: CitusState, outcome: CitusGroupsObserved | CitusGroupsUnavailable
) -> CitusState:
    began, state = state.reading_since, replace(state, reading_since=None)
    if not state.is_active:
        return state
    state = advance_notices(state, "reading", "read")
    if isinstance(outcome, CitusGroupsUnavailable):
        return with_duty(state, groups_error=outcome.error, groups_read_at=began)
    # An announcement is needed only until the leader's member key shows the promotion.
    lagging = [
        (status.group, member.name)
        for status in outcome.groups
        for member in status.members
        if member.name == status.leader
        and (member.role, member.state) != ("primary", "running")
    ]
    known = {status.group: status.leader for status in state.duty.groups or ()}
    changed = {
        g.group for g in outcome.groups if known.get(g.group, g.leader) != g.leader
    }
    state = with_duty(
        state,
        new_leaders=tuple(sorted({*state.duty.new_leaders, *changed})),
        groups=outcome.groups,
        groups_error=None,
        groups_read_at=began,
        promoted=tuple(one for one in state.duty.promoted if one in lagging),
    )
    hold = state.duty.hold
    if hold is not None and state.desired_for(hold.row.group).primary is None:
        return with_duty(state, hold=replace(hold, was_down=True))
    return state


def _receive_outcome(
    state: CitusState,
    command: RunCitusStatements | None,
    outcome: CitusObserved | CitusStatementsRun | CitusFailed,
    now: Instant,
) -> Result:
    match outcome:
        case CitusObserved():
            return RuleResult(_with_observation(state, outcome, now))
        case CitusFailed(error=error) if command is None:
            return RuleResult(with_duty(state, observed=None, observation_error=error))
        case CitusFailed(error=error):
            assert command is not None
            if outcome.is_copy and isinstance(command.statements[0], CheckOriginal):
                state = replace(state, is_copy=True)
            if (
                outcome.is_blocked
                and command.task == "switch"
                and command.group is not None
            ):
                replaced = tuple(sorted({*state.duty.new_leaders, command.group}))
                state = with_duty(state, new_leaders=replaced)
            return _record_failure(state, command, error, now)
        case CitusStatementsRun(nodes=nodes):
            assert command is not None
            if RecoverTransactions() in command.statements:
                state = _with_kept_records(state, outcome.kept_records, now)
            return _record_success(replace(state, is_copy=False), command, nodes, now)


def _with_kept_records(
    state: CitusState, reasons: Sequence[Reason], now: Instant
) -> CitusState:
    since = dict(state.duty.kept_records)
    kept = tuple((reason, since.get(reason, now)) for reason in reasons)
    return with_duty(state, kept_records=kept, records_kept_at=now if kept else 0.0)


def _with_observation(
    state: CitusState, observed: CitusObserved, now: Instant
) -> CitusState:
    since = state.duty.out_of_sync_since
    is_out_of_sync = any(node.is_out_of_sync for node in observed.nodes)
    rows = {
        (node.group, node.address) for node in observed.nodes if node.role == "primary"
    }
    known, ids = state.duty.observed, {node.id for node in observed.nodes}
    if known is None or any(node.id not in ids for node in known.nodes):
        state = with_duty(state, rows_removed_at=now)
    return with_duty(
        state,
        new_leaders=tuple(
            group
            for group in state.duty.new_leaders
            if (group, state.desired_for(group).primary) not in rows
        ),
        observed=observed,
        observation_error=None,
        out_of_sync_since=(now if since is None else since) if is_out_of_sync else None,
    )


def _record_failure(
    state: CitusState, command: RunCitusStatements, error: str, now: Instant
) -> Result:
    delay = state.loop_wait if command.task == "maintain" else RETRY_DELAY
    if any(map(adds_worker, command.statements)):
        lasted = now - (command.deadline - ADD_WORKER_TIMEOUT)
        delay = max(delay, min(ADDITION_BACKOFF * lasted, ADD_WORKER_TIMEOUT))
    failure = Failure(command.group, command.describe(), error, now + delay)
    hold, emitted = state.duty.hold, tuple[Message, ...]()
    if (
        hold is not None
        and not hold.is_locked
        and hold.cause.attempts + 1 < MAX_HOLD_ATTEMPTS
    ):
        again = replace(hold.cause, attempts=hold.cause.attempts + 1)
        state = with_duty(state, hold=None, notices=(again, *state.duty.notices))
    elif hold is not None:
        state, emitted = end_hold(state, failure.reason, now)
    if command.task != "hold":
        others = (one for one in state.duty.failures if one.group != command.group)
        state = with_duty(state, failures=(*others, failure))
    if isinstance(command.statements[0], CitusCheck):
        state = with_duty(state, former_primary=None)
    if RecoverTransactions() in command.statements:
        state = with_duty(state, recover_at=(failure.retry_at,))
    # The statements may have been based on outdated rows, or have been committed after all.
    state = with_duty(state, observed=None, observe_at=now)
    return RuleResult(state, emitted, name="record_failure")


def _record_success(
    state: CitusState,
    command: RunCitusStatements,
    nodes: tuple[CitusNode, ...],
    now: Instant,
) -> Result:
    observed, hold = state.duty.observed, state.duty.hold
    assert observed is not None  # the statements were planned from it
    if command.task == "hold":
        assert hold is not None
        held = CitusWritesHeld(
            group=hold.row.group,
            leader=hold.cause.notice.leader,
            limit=round(hold.cause.deadline - now, 3),
        )
        locked = replace(hold, is_locked=True, cause=replace(hold.cause, request=None))
        state = with_duty(
            state, hold=locked, observed=observed.model_copy(update={"nodes": nodes})
        )
        return RuleResult(
            state, (held, *answer(hold.cause.request)), name="confirm_hold"
        )
    before = [
        hold.row if hold and node.id == hold.row.id else node for node in observed.nodes
    ]
    emitted: tuple[Message, ...] = tuple(_changes(before, nodes))
    if hold is not None:
        ready = because("CITUS_PRIMARY_READY", member=state.leader_of(hold.row.group))
        state, ended = end_hold(state, ready, now)
        emitted += ended
    is_current = observed.is_authinfo_current or WriteAuthinfo() in command.statements
    observed = observed.model_copy(
        update={"nodes": nodes, "is_authinfo_current": is_current}
    )
    state = with_duty(
        _with_observation(state, observed, now),
        failures=tuple(
            one for one in state.duty.failures if one.group != command.group
        ),
    )
    return RuleResult(state, emitted, name="record_changes" if emitted else None)


def _changes(
    before: Sequence[CitusNode], after: Sequence[CitusNode]
) -> Iterator[Message]:
    old = {node.id: node.address for node in before}
    new = {node.id: node.address for node in after}
    for node in (*after, *(node for node in before if node.id not in new)):
        if old.get(node.id) != new.get(node.id):
            yield CitusNodeChanged(
                group=node.group,
                role=node.role,
                old=old.get(node.id),
                new=new.get(node.id),
            )
