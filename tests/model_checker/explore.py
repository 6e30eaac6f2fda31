"""Breadth-first exploration of every reachable state of the model.

Because the search is breadth-first, the first path found to an invariant violation is a
shortest one.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Literal

from regnal.messages.base import Seconds
from regnal.replay.fakes.postgres import get_standby_names, is_acknowledged
from tests.model_checker.drill import begin_drill
from tests.model_checker.drill_invariants import (
    find_drill_violation,
    has_met_limit,
)
from tests.model_checker.faults import (
    MEMBER_FAULTS,
    change_settings,
    cut_off,
    generate_admin_requests,
    kill_backend,
    kill_daemon_and_guard,
)
from tests.model_checker.invariants import check_state_invariants
from tests.model_checker.liveness import (
    LivenessCheck,
    run_to_steady_state,
    run_until,
    take_default_transition,
)
from tests.model_checker.state import ModelState, Move
from tests.model_checker.successors import Model
from tests.model_checker.symmetry import Symmetry
from tests.model_checker.transition import PendingTransition


@dataclass
class ExplorationResult:
    """The result of an exploration."""

    states: int = 0
    transitions: int = 0
    depth: int = 0
    seconds: Seconds = 0.0
    """CPU time used."""

    exhausted: bool = False
    """True if every state within the bounds was visited, and False if the search
    stopped early.
    """

    broken: str | None = None
    path: tuple[Move, ...] = ()
    """The transitions that lead to the invariant violation."""

    rules: set[tuple[str, str]] = field(default_factory=set)
    """Actor and rule name of every rule that fired."""


@dataclass(frozen=True)
class SearchLimits:
    """Limits at which an exploration stops early. None means unlimited."""

    states: int | None = None
    seconds: Seconds | None = None
    """Maximum CPU time."""

    depth: int | None = None


Progress = Callable[[ExplorationResult], None]


InitialState = Literal[
    "recovering",
    "settled",
    "empty",
    "alone",
    "leaderless",
    "uneven",
    "unread",
    "diverged",
    "unattended",
    "leaving",
    "silent",
    "handed",
    "succeeded",
    "unfenced",
    "overtaken",
    "joining",
    "replaced",
    "reconfigured",
    "paused",
    "outlived",
]
"""The initial state of an exploration.

- settled: one member leads, the others stream, and no fault has occurred.
- empty: the cluster does not exist yet.
- alone: only the leader runs; the other members have been down for a long time.
- leaderless: the leader's host has just died.
- uneven: like leaderless, but only the first standby has the last row. The row was
  acknowledged if one standby suffices.
- unread: like uneven, but that standby has just had a backend crash and reports less
  WAL than it has.
- diverged: the former leader is down with an unreplicated row, and another member
  leads.
- unattended: the leader's daemon is frozen.
- leaving: the leader's daemon is frozen during a switchover, just before PostgreSQL is
  stopped.
- silent: the leader is unreachable, only the first standby has the last row, and the
  heartbeat timeout is about to fire.
- handed: a switchover has just transferred the lease to another member.
- succeeded: that member has just been promoted, and no standby has streamed from it
  yet.
- unfenced: the leader's daemon and guard have been killed, and its PostgreSQL still
  runs; the standbys are about to miss its heartbeats, or its lease is about to expire.
- overtaken: the leader's host has died, and the synchronous standby has just acquired
  the lease; the asynchronous standby has more WAL.
- joining: the standbys have returned, and the leader is about to add one to `sync`.
- replaced: the DCS was backed up. The leader then outlived its daemon and guard, and its successor
  has acknowledged a row.
- reconfigured: the DCS was backed up, and strict mode was then enabled.
- recovering: the primary has crashed, only the first standby has the last row, and the restart is
  delayed.
- paused: the cluster is paused, and the leader has disarmed its guard.
- outlived: the DCS was backed up. The leader's host then died, and another member leads.
"""


def build_initial_state(model: Model, start: InitialState) -> ModelState:
    """Build the initial state named by `start`, with the full budget of faults, writes
    and requests.
    """
    state = model.empty()
    if start == "empty":
        return _apply_budgets(model, state)
    state = run_to_steady_state(model, state)
    if model.bounds.drill is not None:
        state = begin_drill(model, state)
    if start == "alone":
        state = _kill_hosts(model, state, range(1, model.bounds.members))
        state = run_to_steady_state(model, state)
    elif start == "leaderless":
        state = _kill_hosts(model, state, (0,))
    elif start in ("uneven", "unread"):
        state = _kill_hosts(model, _append_row_to_first_standby(model, state), (0,))
        if start == "unread":
            state = _crash_standby_backend(model, state)
    elif start == "diverged":
        state = run_to_steady_state(
            model, _kill_hosts(model, _append_row(model, state, (0,)), (0,))
        )
    elif start == "unattended":
        state = _freeze_leader(model, state)
    elif start == "leaving":
        state = _freeze_leader(model, _run_to_switchover_start(model, state))
    elif start == "silent":
        state = _run_to_heartbeat_timeout(
            model, _append_row_to_first_standby(model, state)
        )
    elif start == "recovering":
        state = _run_to_restart(model, _append_row_to_first_standby(model, state))
    elif start == "handed":
        state = _run_to_lease_transfer(model, state)
    elif start == "succeeded":
        state = _run_to_promotion(model, _run_to_lease_transfer(model, state))
    elif start == "unfenced":
        state = _run_unfenced(model, state)
    elif start == "overtaken":
        state = _run_to_lagging_successor(model, state)
    elif start == "joining":
        state = _run_to_sync_write(model, state)
    elif start == "replaced":
        state = _run_to_successors_commit(model, state._replace(backup=state.dcs))
    elif start == "reconfigured":
        transition = PendingTransition(model.context, state._replace(backup=state.dcs))
        change_settings(transition, synchronous_mode_strict=True)
        state = run_to_steady_state(model, transition.finish())
    elif start == "paused":
        transition = PendingTransition(model.context, state)
        change_settings(transition, paused=True)
        state = run_until(
            model, transition.finish(), lambda s: s.hosts[0].guard is None
        )
    elif start == "outlived":
        state = _kill_hosts(model, state._replace(backup=state.dcs), (0,))
        state = run_to_steady_state(model, state)
    return _apply_budgets(model, state)


def _kill_hosts(model: Model, state: ModelState, gone: Iterable[int]) -> ModelState:
    """Return the state after the hosts of the members in `gone` have died."""
    transition = PendingTransition(model.context, state)
    for index in gone:
        transition.stop_daemon(index)
        transition.crash(index)
        transition.change(index, guard=None, heartbeats=None)
    return transition.finish()


def _freeze_leader(model: Model, state: ModelState) -> ModelState:
    transition = PendingTransition(model.context, state)
    transition.change(0, frozen=True)
    return transition.finish()


def _run_to_switchover_start(model: Model, state: ModelState) -> ModelState:
    """Request a switchover, and run until the leader has issued its first PostgreSQL
    command.
    """
    context, bounds = (
        model.context,
        replace(model.bounds, request_kinds=("switchover",)),
    )
    _, transition = next(
        generate_admin_requests(context, bounds, state._replace(admin_requests=1))
    )
    return run_until(model, transition.finish(), lambda s: s.hosts[0].operations)


def _run_to_lease_transfer(model: Model, state: ModelState) -> ModelState:
    former, state = state.keys.holder, _run_to_switchover_start(model, state)
    return run_until(model, state, lambda s: s.keys.holder != former)


def _run_to_promotion(model: Model, state: ModelState) -> ModelState:
    return run_until(
        model,
        state,
        lambda s: any(host.server.role == "primary" for host in s.hosts[1:]),
    )


def _crash_standby_backend(model: Model, state: ModelState) -> ModelState:
    transition = PendingTransition(model.context, state)
    kill_backend(transition, 1)
    return transition.finish()


def _run_to_restart(model: Model, state: ModelState) -> ModelState:
    """Crash the primary, and delay the command that starts it again."""
    transition = PendingTransition(model.context, state)
    transition.crash(0)
    state = run_until(model, transition.finish(), lambda s: s.hosts[0].operations)
    transition = PendingTransition(model.context, state)
    MEMBER_FAULTS["late_order"](transition, 0)
    return transition.finish()


def _run_to_heartbeat_timeout(model: Model, state: ModelState) -> ModelState:
    """Isolate the leader, and run until a standby's heartbeat timeout is due."""
    transition = PendingTransition(model.context, state)
    cut_off(transition, 0)
    return run_until(model, transition.finish(), _is_takeover_due)


def _is_takeover_due(state: ModelState) -> bool:
    return any(host.listener.is_due for host in state.hosts)


def _run_unfenced(model: Model, state: ModelState) -> ModelState:
    transition = PendingTransition(model.context, state)
    kill_daemon_and_guard(transition, 0)
    return run_until(
        model,
        transition.finish(),
        lambda s: (
            _is_takeover_due(s)
            or take_default_transition(model, s)[0].keys.lock is None
        ),
    )


def _run_to_successors_commit(model: Model, state: ModelState) -> ModelState:
    transition = PendingTransition(model.context, state)
    kill_daemon_and_guard(transition, 0)
    state = run_to_steady_state(model, transition.finish())
    row = state.next_row
    state = _append_row(model, state, range(1, model.bounds.members))
    return state._replace(acknowledged=(row,))


def _run_to_lagging_successor(model: Model, state: ModelState) -> ModelState:
    """Return a state in which the new lease holder has less WAL than the asynchronous
    standby.

    That standby has two unacknowledged rows, enough to reach past the successor's
    promotion record and first row.
    """
    synchronous = get_standby_names(state.hosts[0].server).names
    members = [
        i for i, name in enumerate(model.context.names) if name not in synchronous
    ]
    state = _kill_hosts(
        model, _append_row(model, _append_row(model, state, members), members), (0,)
    )
    former = model.context.names[0]
    return run_until(model, state, lambda s: s.keys.holder not in (None, former))


def _run_to_sync_write(model: Model, state: ModelState) -> ModelState:
    standbys = range(1, model.bounds.members)
    transition = PendingTransition(
        model.context, run_to_steady_state(model, _kill_hosts(model, state, standbys))
    )
    for index in standbys:
        transition.start_daemon(index)
    return run_until(
        model,
        transition.finish(),
        lambda s: bool(s.hosts[0].sync),
    )


def _append_row(model: Model, state: ModelState, members: Iterable[int]) -> ModelState:
    """Append a new row to the WAL of only the members in `members`."""
    row = state.next_row
    transition = PendingTransition(model.context, state._replace(next_row=row + 1))
    for index in members:
        server = transition.hosts[index].server
        transition.set_server(index, server._replace(log=(*server.log, row)))
    return transition.finish()


def _append_row_to_first_standby(model: Model, state: ModelState) -> ModelState:
    """Append a new row to the WAL of only the leader and its first standby."""
    names = model.context.names
    state = _append_row(model, state, (0, 1))
    members = {name: name == names[1] for name in names[1:]}
    if is_acknowledged(state.hosts[0].server, members):
        return state._replace(acknowledged=(1,))
    return state


def _apply_budgets(model: Model, state: ModelState) -> ModelState:
    bounds = model.bounds
    return state._replace(
        faults=bounds.faults,
        writes=bounds.writes,
        admin_requests=bounds.admin_requests,
        reorderings=bounds.reorderings,
    )


def explore(
    model: Model,
    start: ModelState,
    limits: SearchLimits = SearchLimits(),
    progress: Progress | None = None,
    *,
    recovers: bool = False,
) -> ExplorationResult:
    """Visit every state reachable from `start`, and stop at the first invariant
    violation.

    If `recovers` is True, also check that the cluster returns to a steady state from
    each state once all faults are repaired.
    """
    started = time.process_time()
    context = model.context
    symmetry = Symmetry(context.names, context.tokens, symmetric=model.bounds.symmetric)
    liveness = LivenessCheck(model, symmetry) if recovers else None
    report = ExplorationResult()
    first = symmetry.key(start)
    reached: dict[int, tuple[int, Move] | None] = {first: None}
    frontier = deque([(start, first, 0)])
    while frontier:
        state, key, depth = frontier.popleft()
        report.depth = depth
        if limits.depth is not None and depth >= limits.depth:
            break
        for move, transition in model.moves(state):
            report.transitions += 1
            after = transition.finish()
            if has_met_limit(context, after):
                continue
            violation = find_violation(model, transition, after)
            new = symmetry.key(after)
            if violation is None and liveness is not None and new not in reached:
                violation = liveness.find_violation(after)
            if violation is not None:
                reached.setdefault(new, (key, move))
                report.broken = violation
                report.path = (*_trace_path(reached, key), move)
                return _finish(report, model, reached, started)
            if new not in reached:
                reached[new] = key, move
                frontier.append((after, new, depth + 1))
        if progress is not None and report.transitions % 1000 < 10:
            report.states = len(reached)
            report.seconds = time.process_time() - started
            progress(report)
        if _is_limit_reached(limits, len(reached), time.process_time() - started):
            return _finish(report, model, reached, started)
    report.exhausted = not frontier
    return _finish(report, model, reached, started)


def find_violation(
    model: Model, transition: PendingTransition, after: ModelState
) -> str | None:
    if transition.violation is not None:
        return transition.violation
    return find_drill_violation(transition, after) or check_state_invariants(
        model.context, after
    )


def _is_limit_reached(limits: SearchLimits, states: int, seconds: Seconds) -> bool:
    if limits.states is not None and states >= limits.states:
        return True
    return limits.seconds is not None and seconds >= limits.seconds


def _finish(
    report: ExplorationResult,
    model: Model,
    reached: dict[int, tuple[int, Move] | None],
    started: float,
) -> ExplorationResult:
    report.states = len(reached)
    report.seconds = time.process_time() - started
    report.rules = set(model.context.daemons.fired_rules)
    return report


def _trace_path(
    reached: dict[int, tuple[int, Move] | None], key: int
) -> tuple[Move, ...]:
    moves: list[Move] = []
    step = reached[key]
    while step is not None:
        key, move = step
        moves.append(move)
        step = reached[key]
    return tuple(reversed(moves))
