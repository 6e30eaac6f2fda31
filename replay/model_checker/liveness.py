"""Liveness check: the cluster returns to a steady state once all faults are repaired.

Starting from a given state, the check repairs every fault, injects no new ones, and
runs events in their default order. Within a time limit, one member must lead and accept
writes, and all others must stream from it.
"""

from regnal.messages.base import Seconds
from regnal.replay.model_checker.faults import (
    change_settings,
    generate_repairs,
    is_paused,
)
from regnal.replay.model_checker.heartbeats import apply_late_acks
from regnal.replay.model_checker.postgres import ModelServer, has_diverged
from regnal.replay.model_checker.state import ModelState
from regnal.replay.model_checker.successors import Model
from regnal.replay.model_checker.symmetry import Symmetry
from regnal.replay.model_checker.transition import PendingTransition

RECOVERY_TIMEOUT: Seconds = 150
"""Time allowed for reaching a steady state: several lease periods and HA loop cycles."""

MAX_RECOVERY_TRANSITIONS = 3000
"""Maximum number of transitions. Exceeding it indicates a loop in which no time passes."""


class LivenessCheck:
    """The liveness check, with a cache of the states that are known to recover."""

    def __init__(self, model: Model, symmetry: Symmetry) -> None:
        self._cluster = model
        self._symmetry = symmetry
        self._recovering: set[int] = set()

    def find_violation(self, state: ModelState) -> str | None:
        elapsed = 0
        keys: list[int] = []
        for _ in range(MAX_RECOVERY_TRANSITIONS):
            if not keys or any(host.daemon is None for host in state.hosts):
                # This also restarts a daemon that has since completed a requested
                # shutdown.
                state = self._repair_all(state)
            key = self._symmetry.key(state)
            if key in self._recovering or is_steady(self._cluster, state):
                self._recovering.update(keys, (key,))
                return None
            keys.append(key)
            state, seconds = take_default_transition(self._cluster, state)
            elapsed += seconds
            if elapsed > RECOVERY_TIMEOUT:
                break
        return (
            f"liveness: no steady state within {RECOVERY_TIMEOUT:.0f} s "
            "after all faults are repaired"
        )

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
    same number, because pg_rewind cannot distinguish the two.
    """
    holder, names = state.keys.holder, model.context.names
    if holder not in names:
        return False
    leader = state.hosts[names.index(holder)]
    return leader.server.accepts_writes and all(
        (host.server.streaming and host.server.upstream == holder)
        or is_stranded(host.server, leader.server)
        for host in state.hosts
        if host is not leader
    )


def is_stranded(server: ModelServer, leader: ModelServer) -> bool:
    """Return True if the server has diverged and cannot be rewound, so that the
    administrator must reinitialize it.
    """
    return has_diverged(server, leader) and server.timeline >= leader.timeline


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
