"""The rules for work that is not urgent: credentials, prepared transactions, new groups and
secondaries.
"""

from collections.abc import Iterator
from typing import TypeGuard

from regnal.actors.citus.plan import (
    find_conflict,
    find_unready_primary,
    plan_check,
    plan_maintenance,
)
from regnal.actors.citus.session import run, with_duty
from regnal.actors.citus.state import CitusState
from regnal.actors.citus.stuck_primaries import find_stuck_participants
from regnal.actors.rule_list import RuleResult
from regnal.messages.base import Instant, Seconds
from regnal.messages.citus import (
    AddNode,
    CitusNode,
    CitusStatement,
    EndOrphanedTransactions,
    RecoverTransactions,
    RunCitusStatements,
    UpdateNode,
    WriteAuthinfo,
)

ADD_WORKER_TIMEOUT: Seconds = 3600.0
"""Timeout for adding a worker, which copies the whole schema to it."""

RECOVERY_INTERVAL: Seconds = 60.0
"""Interval and timeout of the routine recovery. It is the default of Citus's own."""

Result = RuleResult[CitusState] | None


def write_authinfo(state: CitusState, now: Instant) -> Result:
    """Store the configured credentials in `pg_dist_authinfo`, once the role has that password.

    Until then, the stored password is the one that the other nodes accept.
    """
    observed = state.duty.observed
    if observed is None or observed.is_authinfo_current or observed.password_differs:
        return None
    return (
        _maintain(state, None, WriteAuthinfo(), now)
        if _may_run(state, None, now)
        else None
    )


def recover_transactions(state: CitusState, now: Instant) -> Result:
    """Resolve prepared transactions after a change of primary, and periodically in place of Citus.

    Only the coordinator sees every node, so only it can tell which transactions are orphans.
    """
    duty = state.duty
    is_after_change = any(at <= now for at in duty.recover_at)
    if not is_after_change and now < duty.routine_recovery_at:
        return None
    if duty.observed is None or not _may_run(state, None, now):
        return None
    if duty.observed.local_group != state.group:
        return None  # it would roll back the transactions of the group that the data are from
    if state.is_coordinator and duty.groups_read_at is None:
        return None  # the members are needed to tell whether the data are a copy
    orphans = (
        [EndOrphanedTransactions(is_routine=not is_after_change)]
        if state.nodes is not None
        else []
    )
    command = RunCitusStatements(
        task="maintain",
        group=None,
        statements=(*orphans, RecoverTransactions()),
        deadline=now + RECOVERY_INTERVAL,
    )
    later = tuple(at for at in duty.recover_at if at > now)
    state = with_duty(
        state, recover_at=later, routine_recovery_at=now + RECOVERY_INTERVAL
    )
    return run(state, command, {})


def maintain_nodes(state: CitusState, now: Instant) -> Result:
    """Add a new group, or correct the secondaries of a group."""
    if state.nodes is None or state.duty.groups_error is not None:
        return None
    if state.duty.disconnections:
        return None  # they would interrupt another attempt
    if state.are_groups_outdated:
        return None
    is_ready = find_obstacle(state) is None
    for group, statement in _pending_statements(state):
        if _may_run(state, group, now) and (
            is_ready or isinstance(statement, UpdateNode)
        ):
            return _maintain(state, group, statement, now)
    return None


def find_obstacle(state: CitusState) -> CitusNode | None:
    """Return a primary that prevents adding and removing nodes, or None.

    This includes every primary because of which `cancel_maintenance` would cancel the change.
    """
    unready = find_unready_primary(state.nodes or (), state.desired)
    return unready or next(find_stuck_participants(state), None)


def _pending_statements(state: CitusState) -> Iterator[tuple[int, CitusStatement]]:
    """Yield the maintenance that each group needs, whether or not it is possible now."""
    nodes, groups = state.nodes, state.desired
    for desired in groups:
        if nodes is not None and find_conflict(nodes, groups, desired) is None:
            for statement in plan_maintenance(nodes, desired, state.retry_timeout):
                yield desired.group, statement


def adds_worker(statement: CitusStatement) -> TypeGuard[AddNode]:
    return isinstance(statement, AddNode) and statement.role == "primary"


def _may_run(state: CitusState, group: int | None, now: Instant) -> bool:
    return (
        not state.is_session_busy
        and state.duty.hold is None
        and state.may_try(group, now)
    )


def _maintain(
    state: CitusState, group: int | None, statement: CitusStatement, now: Instant
) -> RuleResult[CitusState]:
    timeout = ADD_WORKER_TIMEOUT if adds_worker(statement) else state.retry_timeout
    primary = None if group is None else state.desired_for(group).primary
    checks = (
        ()
        if group is None or primary is None
        else plan_check(state.nodes or (), group, primary)
    )
    command = RunCitusStatements(
        task="maintain",
        group=group,
        statements=(*checks, statement),
        deadline=now + timeout,
    )
    return run(state, command, {})
