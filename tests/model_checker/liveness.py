"""Liveness check: the cluster returns to a steady state once all faults are repaired.

Starting from a given state, the check repairs every fault, injects no new ones, and
runs events in their default order. Within a time limit, one member must lead and accept
writes, and all others must stream from it. An administrator helps only where the manual requires
it: with a manual failover if the term is disputed.
"""

from collections.abc import Callable

from regnal.messages.base import MemberName, Seconds
from tests.model_checker.drill_invariants import has_met_limit
from tests.model_checker.faults import (
    change_settings,
    generate_repairs,
    is_paused,
    request_failover,
)
from tests.model_checker.heartbeats import apply_late_acks
from tests.model_checker.postgres import DRILL_ROW, ModelServer, has_diverged
from tests.model_checker.state import ModelHost, ModelState
from tests.model_checker.successors import Model
from tests.model_checker.symmetry import Symmetry
from tests.model_checker.transition import PendingTransition

RECOVERY_TIMEOUT: Seconds = 150
"""Time allowed for reaching a steady state: several lease periods and HA loop cycles."""

MAX_RECOVERY_TRANSITIONS = 3000
"""Maximum number of transitions. Exceeding it indicates a loop in which no time passes."""

MAX_SETTLING_TRANSITIONS = 400
"""Maximum number of transitions, per member, that a new cluster gets to reach a steady
state.
"""

STEADY_PERIOD: Seconds = 60


class LivenessCheck:
    """The liveness check, with a cache of the states that are known to recover."""

    def __init__(self, model: Model, symmetry: Symmetry) -> None:
        self._cluster = model
        self._symmetry = symmetry
        self._recovering: set[int] = set()

    def find_violation(self, state: ModelState) -> str | None:
        context = self._cluster.context
        keys: list[int] = []
        stuck = self._recover(state, keys)
        if stuck is not None and is_term_disputed(stuck):
            transition = PendingTransition(context, stuck)
            candidate = context.names[_choose_candidate(stuck)]
            request_failover(transition, leader=None, candidate=candidate)
            stuck = self._recover(transition.finish(), keys)
        if stuck is None:
            self._recovering.update(keys)
            return None
        return (
            f"liveness: no steady state within {RECOVERY_TIMEOUT:.0f} s "
            "after all faults are repaired"
        )

    def _recover(self, state: ModelState, keys: list[int]) -> ModelState | None:
        """Return the state at the time limit, or None if the cluster recovers. Append the states
        on the way to `keys`.
        """
        elapsed = 0
        for _ in range(MAX_RECOVERY_TRANSITIONS):
            if not keys or any(host.daemon is None for host in state.hosts):
                # This also restarts a daemon that has since completed a requested
                # shutdown.
                state = self._repair_all(state)
            key = self._symmetry.key(state)
            keys.append(key)
            if key in self._recovering or is_steady(self._cluster, state):
                return None
            if has_met_limit(self._cluster.context, state):
                return None
            state, seconds = take_default_transition(self._cluster, state)
            elapsed += seconds
            if elapsed > RECOVERY_TIMEOUT:
                break
        return state

    def _repair_all(self, state: ModelState) -> ModelState:
        context = self._cluster.context
        repair = next(generate_repairs(context, state), None)
        while repair is not None:
            state = repair[1].finish()
            repair = next(generate_repairs(context, state), None)
        transition = PendingTransition(
            context, state._replace(faults=0, admin_requests=0, writes=0)
        )
        if is_paused(transition.keys):
            change_settings(transition, paused=False)
        for index, host in enumerate(transition.hosts):
            transition.change(
                index,
                lease=tuple(r._replace(held=False) for r in host.lease),
                sync=tuple(r._replace(held=False) for r in host.sync),
                keys=tuple(r._replace(held=False) for r in host.keys),
                operations=tuple(o._replace(held=False) for o in host.operations),
                receiving=tuple(o._replace(held=False) for o in host.receiving),
                heartbeats=apply_late_acks(host.heartbeats)._replace(are_lost=False)
                if host.heartbeats
                else None,
                watch_held=False,
                stream_held=False,
                server=host.server._replace(promotes_late=False, is_unread=False),
            )
            if host.server.is_unread:
                transition.observe(index)
            if host.late_exit is not None:
                transition.deliver_late_exit(index, host.late_exit)
            transition.drain_key_requests(index)
        return transition.finish()


def is_steady(model: Model, state: ModelState) -> bool:
    """Return True if the leader accepts writes and every other member streams from it
    or is beyond automatic repair.

    A member is beyond repair if it and the leader have each started a timeline with the
    same number, because pg_rewind cannot distinguish the two. A member that has returned
    from a drill must stay out, and no longer dispute the term.
    """
    holder, names = state.keys.holder, model.context.names
    if holder is None or holder not in names:
        return False
    leader = state.hosts[names.index(holder)]
    if not leader.server.accepts_writes or DRILL_ROW in leader.server.log:
        return False
    return all(
        _is_settled(host, holder, leader.server)
        for index, host in enumerate(state.hosts)
        if host is not leader and not state.is_away(index)
    )


def _is_settled(host: ModelHost, holder: MemberName, leader: ModelServer) -> bool:
    server = host.server
    if DRILL_ROW in server.log:
        stays_out = (
            host.daemon is not None and host.daemon.value.facts.is_on_another_branch
        )
        return stays_out and not server.accepts_writes
    return (server.streaming and server.upstream == holder) or is_stranded(
        server, leader
    )


def is_stranded(server: ModelServer, leader: ModelServer) -> bool:
    """Return True if the server has diverged and cannot be rewound, so that the
    administrator must reinitialize it.
    """
    return has_diverged(server, leader) and server.timeline >= leader.timeline


def is_term_disputed(state: ModelState) -> bool:
    """Return True at the limit `disputed_term`: no primary runs, and members report a later record
    than the DCS has. They are no majority, and the holder of the record in the DCS is not one.
    """
    found = state.keys.term
    if found is None or found.recovered or not state.keys.view().disputants:
        return False
    later = [
        host.daemon.value.facts.member
        for host in state.hosts
        if host.daemon and (own := host.daemon.value.facts.stored_term)
        if own.is_later_than(found)
    ]
    is_led = any(host.server.accepts_writes for host in state.hosts)
    is_minority = 0 < 2 * len(later) <= len(state.hosts)
    return is_minority and found.holder not in later and not is_led


def _choose_candidate(state: ModelState) -> int:
    """Return the member with the latest data that do not come from a drill."""
    servers = [host.server for host in state.hosts]
    return max(
        (index for index, one in enumerate(servers) if DRILL_ROW not in one.log),
        key=lambda index: (servers[index].timeline, servers[index].lsn),
    )


def take_default_transition(model: Model, state: ModelState) -> tuple[ModelState, int]:
    """Take the default fault-free transition, and return the next state and the seconds
    that elapsed.
    """
    successor = next(model.prompt_moves(state), None)
    if successor is not None:
        return successor[1].finish(), 0
    advanced = model.advance_time(state)
    assert advanced is not None, "no event is scheduled"
    return advanced[1].finish(), int(advanced[0].detail.split()[0])


def run_until(
    model: Model, state: ModelState, is_reached: Callable[[ModelState], object]
) -> ModelState:
    """Take default transitions until the condition holds. Raise RuntimeError if it does not."""
    for _ in range(MAX_SETTLING_TRANSITIONS * model.bounds.members):
        if is_reached(state):
            return state
        state, _ = take_default_transition(model, state)
    raise RuntimeError("the cluster does not reach the scenario's initial state")


def run_to_steady_state(model: Model, state: ModelState) -> ModelState:
    elapsed = 0
    for _ in range(MAX_SETTLING_TRANSITIONS * model.bounds.members):
        state, seconds = take_default_transition(model, state)
        elapsed += seconds
        if elapsed >= STEADY_PERIOD:
            break
    return state
