"""Find what an administrator should know about the metadata of Citus."""

from collections.abc import Iterator, Mapping

from regnal.actors.citus.maintenance import (
    ADD_WORKER_TIMEOUT,
    adds_worker,
    find_obstacle,
)
from regnal.actors.citus.plan import (
    DesiredGroup,
    find_conflict,
    plan_maintenance,
    primary_row,
)
from regnal.actors.citus.state import CitusState
from regnal.actors.citus.stuck_primaries import cannot_commit
from regnal.messages.base import Instant, Seconds
from regnal.messages.citus import CitusNode, UpdateNode
from regnal.messages.reasons import Reason, because

SYNC_PATIENCE: Seconds = 10.0
"""Time after which outdated metadata on a worker is reported. After each change of an address,
Citus updates the workers in the background, and retries every 5 s.
"""

RECORDS_PATIENCE: Seconds = 30.0
"""Time after which a recovery that still keeps a group's commit records is reported. Those that
follow a change of primary often do.
"""


def find_problems(state: CitusState, now: Instant) -> tuple[Reason, ...]:
    """Return the problems. They are unchanged while the rows are being read again."""
    duty = state.duty
    if not state.is_active:
        return ()
    if duty.observed is None and duty.observation_error is None:
        return tuple(one for one in state.problems if one.code != "CITUS_HOLDING")
    return (*_find_local_problems(state), *_find_node_problems(state, now))


def _find_local_problems(state: CitusState) -> Iterator[Reason]:
    duty = state.duty
    if duty.observed is None:
        yield because("CITUS_UNREADABLE", error=duty.observation_error)
        return
    # A worker that has not been added yet reports the coordinator's group, and has no rows.
    is_new = duty.observed.local_group == 0 and not duty.observed.nodes
    if duty.observed.local_group != state.group and not is_new:
        yield because(
            "CITUS_WRONG_GROUP", found=duty.observed.local_group, group=state.group
        )
    if duty.observed.password_differs:
        yield because("CITUS_PASSWORD_DIFFERS")
    if duty.observed.recovers_itself:
        yield because("CITUS_RECOVERS_ITSELF")
    for reason, since in duty.kept_records:
        if duty.records_kept_at >= since + RECORDS_PATIENCE:
            yield reason
    failure = state.failure_of(None)
    is_retrying = state.running is not None and state.running.group is None
    is_needed = duty.recover_at or is_retrying or not duty.observed.is_authinfo_current
    if failure is not None and is_needed:
        yield failure.reason


def _find_node_problems(state: CitusState, now: Instant) -> Iterator[Reason]:
    nodes, duty = state.nodes, state.duty
    if nodes is None:
        return
    if duty.hold is not None:
        notice = duty.hold.cause.notice
        yield because("CITUS_HOLDING", group=notice.group, seconds=notice.timeout)
    if duty.groups_error is not None:
        yield because("CITUS_GROUPS_UNKNOWN", error=duty.groups_error)
    elif duty.groups is not None:
        groups = {one.group: one for one in state.desired}
        for group in sorted({*(node.group for node in nodes), *groups}):
            is_held = duty.hold is not None and duty.hold.row.group == group
            if not is_held and (
                problem := _find_group_problem(state, nodes, groups, group, now)
            ):
                yield problem
    if _is_sync_overdue(state, now):
        for node in nodes:
            if node.is_out_of_sync:
                yield because(
                    "CITUS_OUT_OF_SYNC", group=node.group, address=str(node.address)
                )


def _find_group_problem(
    state: CitusState,
    nodes: tuple[CitusNode, ...],
    groups: Mapping[int, DesiredGroup],
    group: int,
    now: Instant,
) -> Reason | None:
    desired, row = groups.get(group), primary_row(nodes, group)
    if desired is None or desired.primary is None:
        if row is None or not row.is_active:
            return None
        code = "CITUS_GROUP_UNMANAGED" if desired is None else "CITUS_NO_PRIMARY"
        return because(code, group=group, address=str(row.address))
    conflict = find_conflict(nodes, tuple(groups.values()), desired)
    if conflict is not None:
        address = str(conflict.address)
        return because(
            "CITUS_ADDRESS_TAKEN", group=group, address=address, other=conflict.group
        )
    if row is None or row.address == desired.primary:
        return _find_maintenance_problem(state, nodes, desired, now)
    failure = state.failure_of(group)
    if failure is None:
        return None  # the row is being changed
    return because(
        "CITUS_STALE_PRIMARY",
        group=group,
        found=str(row.address),
        address=str(desired.primary),
        error=failure.error,
    )


def _find_maintenance_problem(
    state: CitusState, nodes: tuple[CitusNode, ...], desired: DesiredGroup, now: Instant
) -> Reason | None:
    statement = next(plan_maintenance(nodes, desired, state.retry_timeout), None)
    if statement is None:
        return None
    running = state.running
    if (
        running is not None
        and statement in running.statements
        and adds_worker(statement)
    ):
        is_slow = now >= running.deadline - ADD_WORKER_TIMEOUT + SYNC_PATIENCE
        if is_slow:
            return because("CITUS_ADDITION_IS_SLOW", what=str(statement))
    unready = find_obstacle(state)
    if unready is not None and not isinstance(statement, UpdateNode):
        if cannot_commit(state, unready.group):
            return because(
                "CITUS_CHANGE_NEEDS_STANDBY", what=str(statement), group=unready.group
            )
        is_down = state.desired_for(unready.group).primary is None
        if is_down or _is_sync_overdue(state, now):
            return because(
                "CITUS_CHANGE_WAITS", what=str(statement), group=unready.group
            )
    failure = state.failure_of(desired.group)
    return failure.reason if failure else None


def _is_sync_overdue(state: CitusState, now: Instant) -> bool:
    since = state.duty.out_of_sync_since
    return since is not None and now >= since + SYNC_PATIENCE
