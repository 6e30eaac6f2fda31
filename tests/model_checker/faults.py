"""Faults, repairs and administrator requests in the model."""

from collections.abc import Callable, Collection, Iterator

from regnal.messages.base import MemberName
from regnal.messages.cluster import FailoverRequest, StorePosition, StoreWentBack
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.lease import LeaderAcquired, LeaseRefused, TakeOverLeader
from regnal.messages.postgres import PostmasterExited
from regnal.replay.fakes.configuration import changed_settings, edit_configuration
from regnal.replay.fakes.keys import ClusterKeys
from tests.model_checker.bounds import (
    REPAIRS,
    TTL,
    Fault,
    ModelBounds,
    RepairKind,
)
from tests.model_checker.canonical import NOW
from tests.model_checker.postgres import crash_backend
from tests.model_checker.state import ModelState, Move
from tests.model_checker.transition import ModelContext, PendingTransition

Successor = tuple[Move, PendingTransition]


def generate_faults(
    context: ModelContext, bounds: ModelBounds, state: ModelState
) -> Iterator[Successor]:
    """Yield a transition for every fault that can occur in this state."""
    if state.faults == 0:
        return
    remaining = state._replace(faults=state.faults - 1)
    for index in range(len(state.hosts)):
        for kind in bounds.kinds:
            if kind in MEMBER_FAULTS:
                transition = PendingTransition(context, remaining)
                if MEMBER_FAULTS[kind](transition, index):
                    yield Move(kind, index), transition
    if "cut_pair" in bounds.kinds:
        yield from _generate_partitions(context, remaining)
    for site in dict.fromkeys(bounds.sites):
        lost = [index for index, one in enumerate(bounds.sites) if one == site]
        for kind, inject in (
            ("kill_site", _kill_site),
            ("cut_off_site", _cut_off_site),
        ):
            if kind in bounds.kinds:
                transition = PendingTransition(context, remaining)
                inject(transition, lost)
                yield Move(kind, lost[0]), transition
    if "delete_leader_key" in bounds.kinds and state.keys.lock is not None:
        transition = PendingTransition(context, remaining)
        transition.change_keys(lock=None)
        yield Move("delete_leader_key"), transition
    if "delete_sync_key" in bounds.kinds and state.keys.sync is not None:
        transition = PendingTransition(context, remaining)
        transition.change_keys(sync=None)
        yield Move("delete_sync_key"), transition
    if "wipe_store" in bounds.kinds and not state.has_lost_keys:
        yield Move("wipe_store"), _replace_keys(context, remaining, ClusterKeys())
    if "restore_store" in bounds.kinds and state.backup and not state.has_lost_keys:
        restored = _replace_keys(context, remaining, state.backup.value)
        yield Move("restore_store"), restored
    if "restore_store_during_takeover" in bounds.kinds and not state.has_lost_keys:
        for index in range(len(state.hosts)):
            yield from _generate_partial_takeovers(context, remaining, index)


def _generate_partial_takeovers(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    """Restore a DCS between the writes of a takeover, so that only one key has changed.

    A DCS without transactions writes `sync` and then the leader key. The request succeeds if
    the second write does. Only a restore can separate them; see `bridges/dcs/kubernetes/takeover.py`.
    """
    host = state.hosts[index]
    if not host.lease or not host.linked or host.lease[0].response is not None:
        return
    request, before = host.lease[0], state.keys
    if not isinstance(request.command.value, TakeOverLeader):
        return
    after, granted = context.dcs_transitions.execute(
        state.dcs, request.command, request.age
    )
    if not isinstance(granted, LeaderAcquired):
        return
    refused = LeaseRefused(action="take_over", holder=before.holder)
    for name, keys, response in (
        ("sync", after.value._replace(lock=before.lock), refused),
        ("leader", after.value._replace(sync=before.sync), granted),
    ):
        transition = _replace_keys(context, state._replace(backup=state.dcs), keys)
        first, *others = transition.hosts[index].lease
        answered = first._replace(response=context.tokens.intern(response))
        transition.change(index, lease=(answered, *others))
        if response is granted:
            transition.change(index, lease_left=int(granted.valid_until - NOW))
        yield (
            Move("restore_store_during_takeover", index, f"{name} is written"),
            transition,
        )


def _replace_keys(
    context: ModelContext, state: ModelState, keys: ClusterKeys
) -> PendingTransition:
    """Restart the DCS with other keys. Its revisions are used again, and its lease timer restarts."""
    if keys.lock is not None:
        keys = keys._replace(lock=keys.lock._replace(ends_at=NOW + keys.lock.ttl))
    transition = PendingTransition(context, state._replace(has_lost_keys=True))
    position = StorePosition(revision=0)
    for index in range(len(state.hosts)):
        transition.change(index, views=(), view=None)
        transition.deliver(index, StoreWentBack(before=position, now=position))
    transition.install_keys(context.tokens.intern(keys))
    return transition


def change_settings(transition: PendingTransition, **settings: object) -> None:
    keys = edit_configuration(transition.keys, settings)
    transition.change_keys(config=keys.config, revision=keys.revision + 1)


def request_failover(
    transition: PendingTransition,
    *,
    leader: MemberName | None,
    candidate: MemberName | None,
) -> None:
    """Write the `failover` key. A request that names no leader is a manual failover."""
    revision = transition.keys.revision + 1
    request = FailoverRequest(
        leader=leader, candidate=candidate, scheduled_at=None, revision=revision
    )
    transition.change_keys(failover=request, revision=revision)


def is_paused(keys: ClusterKeys) -> bool:
    return keys.config is not None and bool(
        changed_settings(keys.config[0]).get("paused")
    )


def _kill_daemon(transition: PendingTransition, index: int) -> bool:
    if transition.hosts[index].daemon is None:
        return False
    transition.stop_daemon(index)
    return True


def kill_daemon_and_guard(transition: PendingTransition, index: int) -> bool:
    """Kill a member's daemon and guard. PostgreSQL keeps running, and keeps its
    clients.
    """
    if not _kill_daemon(transition, index):
        return False
    transition.change(index, guard=None, heartbeats=None, is_unfenced=True)
    return True


def _freeze(transition: PendingTransition, index: int) -> bool:
    host = transition.hosts[index]
    if host.daemon is None or host.frozen:
        return False
    transition.change(index, frozen=True)
    return True


def _crash_postgres(transition: PendingTransition, index: int) -> bool:
    if transition.hosts[index].server.phase == "down":
        return False
    transition.crash(index)
    return True


def kill_backend(transition: PendingTransition, index: int) -> bool:
    """Kill a PostgreSQL backend. The postmaster survives and starts crash recovery."""
    server = transition.hosts[index].server
    if server.phase != "up":
        return False
    transition.set_server(index, crash_backend(server))
    transition.observe(index)
    return True


def _promote_late(transition: PendingTransition, index: int) -> bool:
    server = transition.hosts[index].server
    if not server.promoting or server.promotes_late:
        return False
    transition.set_server(index, server._replace(promotes_late=True))
    return True


def _end_session(transition: PendingTransition, index: int) -> bool:
    """Expire the member key early. The leader key is not affected."""
    name = transition.context.names[index]
    remaining = tuple(key for key in transition.keys.members if key.name != name)
    if remaining == transition.keys.members:
        return False
    transition.change_keys(members=remaining)
    return True


def _kill_host(transition: PendingTransition, index: int) -> bool:
    if transition.hosts[index].daemon is None:
        return False
    transition.stop_daemon(index)
    transition.crash(index)
    transition.change(index, guard=None, heartbeats=None)
    return True


def _kill_site(transition: PendingTransition, lost: list[int]) -> None:
    for index in lost:
        _kill_host(transition, index)


def _cut_off_site(transition: PendingTransition, lost: list[int]) -> None:
    for index in lost:
        cut_off(transition, index, together=lost)


def _cut_from_dcs(transition: PendingTransition, index: int) -> bool:
    if not transition.hosts[index].linked:
        return False
    transition.change(index, linked=False)
    return True


def cut_off(
    transition: PendingTransition, index: int, together: Collection[int] = ()
) -> bool:
    """Isolate a member from the DCS and from all other members but those in `together`."""
    others = set(range(len(transition.hosts))) - {index, *together}
    pairs = {(min(index, other), max(index, other)) for other in others}
    if not transition.hosts[index].linked or pairs <= {*transition.state.cut}:
        return False
    cut = tuple(sorted({*transition.state.cut, *pairs}))
    transition.state = transition.state._replace(cut=cut)
    heartbeats = transition.hosts[index].heartbeats
    if heartbeats is not None:
        transition.change(index, heartbeats=heartbeats._replace(has_late_acks=True))
    transition.change(index, linked=False)
    return True


def _drop_heartbeats(transition: PendingTransition, index: int) -> bool:
    """Drop the guard's UDP heartbeats, while TCP connections to the same members keep
    working.
    """
    heartbeats = transition.hosts[index].heartbeats
    if heartbeats is None or heartbeats.are_lost:
        return False
    transition.change(
        index, heartbeats=heartbeats._replace(are_lost=True, has_late_acks=True)
    )
    return True


def _delay_request(transition: PendingTransition, index: int) -> bool:
    """Delay, possibly forever, a DCS request that is in flight or its response."""
    host = transition.hosts[index]
    for queue, request in host.oldest_requests():
        if not request.held:
            late = request._replace(held=True)
            transition.change(index, **{queue: (late, *getattr(host, queue)[1:])})
            return True
    return False


def _delay_command(transition: PendingTransition, index: int) -> bool:
    operations = transition.hosts[index].operations
    if not operations or operations[0].held:
        return False
    late = operations[0]._replace(held=True)
    transition.change(index, operations=(late, *operations[1:]))
    return True


def _delay_watch(transition: PendingTransition, index: int) -> bool:
    host = transition.hosts[index]
    if host.watch_held or not host.views:
        return False
    transition.change(index, watch_held=True)
    return True


def _delay_exit_report(transition: PendingTransition, index: int) -> bool:
    """Delay the report of a postmaster exit. Meanwhile, the monitor observes no
    postmaster, or a new one.
    """
    host = transition.hosts[index]
    if host.late_exit is not None or not host.events:
        return False
    if not isinstance(host.events[0].value, PostmasterExited):
        return False
    transition.change(index, events=host.events[1:], late_exit=host.events[0])
    transition.observe(index)
    return True


def _delay_stream(transition: PendingTransition, index: int) -> bool:
    host = transition.hosts[index]
    if host.stream_held or not host.server.streaming:
        return False
    transition.change(index, stream_held=True)
    return True


MEMBER_FAULTS: dict[Fault, Callable[[PendingTransition, int], bool]] = {
    "kill_daemon": _kill_daemon,
    "kill_daemon_and_guard": kill_daemon_and_guard,
    "freeze_daemon": _freeze,
    "kill_postgres": _crash_postgres,
    "kill_host": _kill_host,
    "cut_from_store": _cut_from_dcs,
    "cut_off": cut_off,
    "lose_beats": _drop_heartbeats,
    "late_request": _delay_request,
    "late_order": _delay_command,
    "slow_watch": _delay_watch,
    "late_stream": _delay_stream,
    "late_end": _delay_exit_report,
    "kill_backend": kill_backend,
    "late_promotion": _promote_late,
    "end_session": _end_session,
}
"""The function that injects each fault into one member. It returns False if the fault
does not apply in the current state.
"""


def _generate_partitions(
    context: ModelContext, remaining: ModelState
) -> Iterator[Successor]:
    for one in range(len(remaining.hosts)):
        for other in range(one + 1, len(remaining.hosts)):
            if (one, other) not in remaining.cut:
                cut = tuple(sorted((*remaining.cut, (one, other))))
                transition = PendingTransition(context, remaining._replace(cut=cut))
                yield Move("cut_pair", one, context.names[other]), transition


def generate_repairs(
    context: ModelContext, state: ModelState, repairs: tuple[RepairKind, ...] = REPAIRS
) -> Iterator[Successor]:
    """Yield a transition for every possible repair. Repairs have no budget, and might
    never occur.
    """
    for index, host in enumerate(state.hosts):
        transition = PendingTransition(context, state)
        if host.daemon is None:
            if "start daemon" in repairs and not state.is_away(index):
                transition.start_daemon(index)
                yield Move("the daemon starts", index), transition
        elif host.frozen:
            if "thaw daemon" in repairs:
                # A frozen daemon could not receive heartbeats, so its timeout restarts
                # now.
                listener = host.listener._replace(silent_for=0)
                transition.change(index, frozen=False, listener=listener)
                transition.drain_key_requests(index)
                yield Move("the daemon resumes", index), transition
        elif not host.linked and "reach store" in repairs:
            view = context.dcs_transitions.view(state.dcs)
            transition.change(index, linked=True, views=(view,), view=view)
            transition.drain_key_requests(index)
            yield Move("reaches the DCS again", index), transition
    if "reach peer" in repairs:
        yield from _heal_partitions(context, state)


def _heal_partitions(context: ModelContext, state: ModelState) -> Iterator[Successor]:
    for pair in state.cut:
        cut = tuple(other for other in state.cut if other != pair)
        transition = PendingTransition(context, state._replace(cut=cut))
        yield (
            Move("reaches its peer again", pair[0], context.names[pair[1]]),
            transition,
        )


def generate_admin_requests(
    context: ModelContext, bounds: ModelBounds, state: ModelState
) -> Iterator[Successor]:
    """Yield a transition for every request that the administrator can make in this
    state.
    """
    if state.admin_requests == 0:
        return
    remaining = state._replace(admin_requests=state.admin_requests - 1)
    keys, leader = state.keys, state.keys.holder
    if "switchover" in bounds.request_kinds and leader is not None:
        transition = PendingTransition(context, remaining)
        request_failover(transition, leader=leader, candidate=None)
        yield Move("the administrator requests a switchover"), transition
    if "shutdown" in bounds.request_kinds:
        for index, host in enumerate(state.hosts):
            if host.daemon is not None and not host.frozen:
                transition = PendingTransition(context, remaining)
                transition.deliver(index, ShutdownRequested(signal=15))
                yield Move("the daemon receives a shutdown request", index), transition
    if "pause" in bounds.request_kinds:
        transition = PendingTransition(context, remaining)
        change_settings(transition, paused=not is_paused(keys))
        verb = "resumes" if is_paused(keys) else "pauses"
        yield Move(f"the administrator {verb} the cluster"), transition
    if "set_ttl" in bounds.request_kinds:
        transition = PendingTransition(context, remaining)
        change_settings(transition, ttl=TTL)
        yield Move("the administrator lowers ttl"), transition
