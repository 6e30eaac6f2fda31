"""The coordinator's rules for a change of primary: notices, holds and new addresses.

Only one transaction is open at a time, because all of them write the same rows.
"""

from regnal.actors.citus.maintenance import adds_worker
from regnal.actors.citus.plan import (
    find_conflict,
    plan_check,
    plan_hold,
    plan_switch,
    primary_row,
)
from regnal.actors.citus.session import (
    close_session,
    end_hold,
    run,
    with_duty,
    with_recovery,
)
from regnal.actors.citus.state import CitusState, FormerPrimary, Hold, ReceivedNotice
from regnal.actors.citus.stuck_primaries import (
    find_stuck_participants,
    find_stuck_primaries,
    is_replaced,
)
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.citus_notices import LOCK_MARGIN, answer
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.citus import (
    AddNode,
    CitusNode,
    DisconnectNode,
    NodeAddress,
    RemoveSecondary,
    RunCitusStatements,
)
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason, because

HOLD_PRECEDENCE: Seconds = 3.0
"""Time for which a hold may delay the new address of another group, whose clients get errors
meanwhile. A normal switchover ends within it.
"""

REPLACED_PRIMARY_COOLDOWN: Seconds = 0.1
"""Cooldown for transactions on a primary that has been replaced, which cannot commit."""

DRAIN_TIMEOUT: Seconds = 0.5
"""Time that running transactions get before an orderly stop. Clients of all groups wait meanwhile."""

DISCONNECT_INTERVAL: Seconds = 0.2
"""Interval at which connections to a replaced primary are closed. Clients open new ones until
its row has been changed.
"""

CANCEL_DELAYS: tuple[Seconds, ...] = (0.0, 0.2, 0.5, 1.0, 2.0)
"""Delays after a cancellation at which the connections are closed. The backend opens another one
to pass the cancellation on.
"""

Result = RuleResult[CitusState] | None


def verify_notices(state: CitusState, now: Instant) -> Result:
    """Accept a notice only if the DCS, read after its arrival, names its sender as leader.

    If that read failed, the last known leaders count.
    """
    due = [one for one in state.duty.notices if one.stage == "read"]
    if not due:
        return None
    emitted: list[Message] = []
    for received in due:
        state, responses = _verify(state, received, now)
        emitted += responses
    leaders = {str(one.notice.group): state.leader_of(one.notice.group) for one in due}
    return RuleResult(state, tuple(emitted), {"leaders": leaders})


def _verify(
    state: CitusState, received: ReceivedNotice, now: Instant
) -> tuple[CitusState, tuple[Message, ...]]:
    notice, duty = received.notice, state.duty
    others = tuple(one for one in duty.notices if one is not received)
    if state.leader_of(notice.group) != notice.leader or notice.group == state.group:
        return with_duty(state, notices=others), answer(received.request)
    # The notice replaces the earlier ones of its group.
    replaced = [
        one for one in others if one.is_verified and one.notice.group == notice.group
    ]
    others = tuple(one for one in others if one not in replaced)
    responses = tuple(response for one in replaced for response in answer(one.request))
    promoted = tuple(one for one in duty.promoted if one[0] != notice.group)
    verified = replace(received, stage="verified")
    if notice.type == "before_demote":
        return with_duty(
            state, notices=(*others, verified), promoted=promoted
        ), responses
    if notice.type == "before_promote":
        state = with_duty(state, notices=(*others, replace(verified, request=None)))
    else:
        promoted = (*promoted, (notice.group, notice.leader))
        hold = duty.hold
        if hold is not None and hold.row.group == notice.group:
            hold = replace(hold, was_down=True)
        state = with_recovery(
            with_duty(state, notices=others, promoted=promoted, hold=hold), now
        )
    return state, (*responses, *answer(received.request))


def drop_obsolete_notices(state: CitusState, now: Instant) -> Result:
    """Respond to the notices that can no longer lead to a hold."""
    obsolete = [one for one in state.duty.notices if _is_obsolete(state, one, now)]
    if not obsolete:
        return None
    remaining = tuple(one for one in state.duty.notices if one not in obsolete)
    responses = tuple(response for one in obsolete for response in answer(one.request))
    return RuleResult(with_duty(state, notices=remaining), responses)


def _is_obsolete(state: CitusState, received: ReceivedNotice, now: Instant) -> bool:
    notice, duty = received.notice, state.duty
    if now >= received.deadline:
        return True
    if not received.is_verified:
        return False
    if state.leader_of(notice.group) != notice.leader:
        return True
    if notice.type == "before_promote":
        is_held = duty.hold is not None and duty.hold.row.group == notice.group
        if is_held or state.desired_for(notice.group).primary is not None:
            return True
    if state.nodes is None:
        # The sender must not wait for a coordinator that cannot read its metadata.
        return duty.observed is not None or duty.observation_error is not None
    return primary_row(state.nodes, notice.group) is None


def release_hold(state: CitusState, now: Instant) -> Result:
    """Roll back the hold if it has lasted too long, or if the same primary runs again."""
    reason = _find_release_reason(state, now)
    if reason is None:
        return None
    state, closed = close_session(state, now)
    state, ended = end_hold(state, reason, now)
    return RuleResult(state, (*closed, *ended), {"reason": reason})


def _find_release_reason(state: CitusState, now: Instant) -> Reason | None:
    hold = state.duty.hold
    if hold is None or (state.running is not None and state.running.task == "switch"):
        return None
    group = hold.row.group
    address = _find_new_primary(state, hold)
    if address == hold.row.address:
        return because("CITUS_PRIMARY_READY", member=state.leader_of(group))
    if now >= hold.cause.deadline:
        return because("CITUS_HOLD_EXPIRED", seconds=hold.cause.notice.timeout)
    if address is not None and not hold.is_locked and state.duty.former_primary is None:
        # The cooldown of this hold protects transactions on a primary that no longer runs.
        return because("CITUS_PRIMARY_READY", member=state.leader_of(group))
    other = _find_stale_primary(state, now, excluding=group)
    if other is not None and address is None and now >= hold.since + HOLD_PRECEDENCE:
        return because("CITUS_HOLD_PREEMPTED", group=other[0].group)
    return None


def _find_new_primary(state: CitusState, hold: Hold) -> NodeAddress | None:
    """Return the address of the primary that ends the hold, or None if there is none yet. The
    sender of the notice is still shown as a running primary until it has stopped.
    """
    group = hold.row.group
    if state.leader_of(group) == hold.cause.notice.leader and not hold.was_down:
        return None
    return state.desired_for(group).primary


def _find_stale_primary(
    state: CitusState, now: Instant, excluding: int | None = None
) -> tuple[CitusNode, NodeAddress] | None:
    """Return a primary row that can be given another address now, and that address."""
    nodes, groups = state.nodes or (), state.desired
    for desired in groups:
        row = primary_row(nodes, desired.group)
        if (
            row is None
            or desired.primary in (None, row.address)
            or row.group == excluding
        ):
            continue
        if (
            state.may_try(row.group, now)
            and find_conflict(nodes, groups, desired) is None
        ):
            assert desired.primary is not None
            return row, desired.primary
    return None


def cancel_maintenance(state: CitusState, now: Instant) -> Result:
    """Cancel maintenance when a change of primary waits for the session, or a node that is
    needed to add or remove one is lost. Adding a worker can take minutes, and blocks DDL meanwhile.

    The backend would keep its locks for as long as it waits for a lost host.
    """
    running = state.running
    if running is None or running.task != "maintain":
        return None
    changes = [
        one for one in running.statements if isinstance(one, AddNode | RemoveSecondary)
    ]
    deposed = [row.address for row in find_stuck_participants(state)] if changes else []
    workers = [one for one in changes if adds_worker(one)]
    is_lost = deposed or any(
        state.desired_for(one.group).leader != one.address for one in workers
    )
    is_awaited = state.next_notice or _find_stale_primary(state, now)
    if not is_lost and not is_awaited:
        return None
    addresses = (*deposed, *(one.address for one in workers))
    times = tuple((now + delay, one) for delay in CANCEL_DELAYS for one in addresses)
    return RuleResult(*close_session(with_duty(state, disconnections=times), now))


def disconnect_canceled_statement(state: CitusState, now: Instant) -> Result:
    """Close the connections for which the backend of a canceled statement may be waiting."""
    due = dict.fromkeys(one for at, one in state.duty.disconnections if at <= now)
    if not due:
        return None
    later = tuple(one for one in state.duty.disconnections if one[0] > now)
    commands = tuple(DisconnectNode(address=address) for address in due)
    return RuleResult(with_duty(state, disconnections=later), commands)


def switch_primary(state: CitusState, now: Instant) -> Result:
    """Give a group's primary row the address of its leader, which also ends the group's hold."""
    nodes, hold = state.nodes, state.duty.hold
    if nodes is None or state.is_session_busy:
        return None
    if hold is None:
        stale = _find_stale_primary(state, now)
    else:
        address = _find_new_primary(state, hold)
        conflict = find_conflict(
            nodes, state.desired, state.desired_for(hold.row.group)
        )
        stale = (
            (hold.row, address) if address is not None and conflict is None else None
        )
    if stale is None:
        return None
    row, address = stale
    cooldown = state.retry_timeout
    checks = () if address == row.address else plan_check(nodes, row.group, address)
    if is_replaced(state, row, address):
        # The shards of the coordinator's own group are in use on this server.
        cooldown = cooldown if row.group == state.group else REPLACED_PRIMARY_COOLDOWN
        # If the check fails, the primary in the row may be the right one.
        at = now + DISCONNECT_INTERVAL if checks else now
        state = with_duty(state, former_primary=FormerPrimary(row.address, at))
    command = RunCitusStatements(
        task="switch",
        group=row.group,
        statements=(*checks, *plan_switch(nodes, row, address, cooldown)),
        deadline=now + state.retry_timeout + LOCK_MARGIN,
        continues_hold=hold is not None,
    )
    facts = {"group": row.group, "leader": state.leader_of(row.group)}
    return run(with_recovery(state, now), command, facts)


def hold_writes(state: CitusState, now: Instant) -> Result:
    """Lock the shards of a group whose primary is about to change, so that writes wait."""
    nodes, received = state.nodes, state.next_notice
    if nodes is None or received is None or state.is_session_busy or state.duty.hold:
        return None
    notice = received.notice
    row = primary_row(nodes, notice.group)
    assert row is not None  # otherwise the notice has been dropped
    cooldown = notice.cooldown
    if notice.type == "before_promote":
        cooldown = REPLACED_PRIMARY_COOLDOWN
        if state.desired_for(row.group).leader != row.address:
            state = with_duty(state, former_primary=FormerPrimary(row.address, now))
    command = RunCitusStatements(
        task="hold",
        group=row.group,
        statements=(plan_hold(nodes, row, cooldown),),
        deadline=received.deadline,
        drain_timeout=DRAIN_TIMEOUT if notice.type == "before_demote" else 0.0,
    )
    state = with_duty(
        state,
        hold=Hold(
            received, row, now, was_down=state.desired_for(row.group).primary is None
        ),
        notices=tuple(one for one in state.duty.notices if one is not received),
    )
    return run(state, command, {"group": row.group, "leader": notice.leader})


def disconnect_former_primary(state: CitusState, now: Instant) -> Result:
    """Close the connections to a replaced primary while statements wait for the locks on its
    shards, and once more afterward. If its host is lost, their owners would never release them.

    An owner can also be waiting for another group's primary that is lost or cannot commit.
    """
    former, running = state.duty.former_primary, state.running
    if former is None:
        return None
    is_waiting = running is not None and running.task != "maintain"
    if is_waiting and now < former.disconnect_at:
        return None
    again = (
        FormerPrimary(former.address, now + DISCONNECT_INTERVAL) if is_waiting else None
    )
    hold = state.duty.hold
    needs_locks = is_waiting and (hold is None or not hold.is_locked)
    others = [row.address for row in find_stuck_primaries(state)] if needs_locks else ()
    addresses = dict.fromkeys((former.address, *others))
    return RuleResult(
        with_duty(state, former_primary=again),
        tuple(DisconnectNode(address=address) for address in addresses),
    )
