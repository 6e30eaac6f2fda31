"""Fault injection: the effect of each fault kind on a simulated cluster, and how that
effect is undone.
"""

from collections.abc import Callable, Mapping
from itertools import product
from typing import Any, Protocol

from regnal.messages.base import Command, MemberName, Message, Seconds
from regnal.messages.postgres import (
    CheckpointPostgres,
    FollowUpstream,
    PromotePostgres,
    RestartPostgres,
    StartPostgres,
    StopPostgres,
)
from regnal.messages.requests import Caller, ReinitializeRequested, RestartRequested
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.clients import WRITE_INTERVAL, Clients
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.dcs_bridge import SimulatedDCSBridge
from regnal.replay.simulation.faults import FaultKind
from regnal.replay.simulation.hang_detector import SimulatedHangDetector
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.member import SimulatedMember
from regnal.replay.simulation.network import DCS_ENDPOINT, OUTSIDE, Network
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.scheduler import Scheduler
from regnal.replay.simulation.upgrade_operator import UpgradeOperator

ADMINISTRATOR = Caller(address="192.0.2.1", username="ann", user_agent="simulation")


class FaultTarget(Protocol):
    """The interface of the simulated cluster that fault injection uses."""

    scheduler: Scheduler
    network: Network
    dcs: SimulatedDCS
    clients: Clients
    upgrade_operator: UpgradeOperator
    hosts: dict[MemberName, SimulatedHost]
    members: dict[MemberName, SimulatedMember]
    postgres: dict[MemberName, SimulatedPostgres]
    dcs_bridges: dict[MemberName, SimulatedDCSBridge]
    last_primary: MemberName | None
    lossy: float
    clocks_differ: bool

    @property
    def is_paused(self) -> bool: ...
    @property
    def primaries(self) -> set[MemberName]: ...
    def members_at_site_of(self, name: MemberName) -> tuple[MemberName, ...]: ...
    def start(self, *names: MemberName) -> None: ...
    def kill_host(self, name: MemberName) -> None: ...
    def suspend_host(self, name: MemberName) -> None: ...
    def resume_host(self, name: MemberName) -> None: ...
    def freeze(self, name: MemberName) -> None: ...
    def thaw(self, name: MemberName) -> None: ...
    def kill_daemon(self, name: MemberName) -> None: ...
    def kill_daemon_and_guard(self, name: MemberName) -> None: ...
    def kill_postgres(self, name: MemberName, signal: int = 9) -> None: ...
    def kill_backend(self, name: MemberName) -> None: ...
    def stop_postgres(self, name: MemberName) -> None: ...
    def shut_down(self, name: MemberName) -> None: ...
    def deliver(
        self, name: MemberName, message: Message, part: str = "http"
    ) -> None: ...
    def next_request(self) -> str: ...
    def request_switchover(
        self, leader: MemberName | None, candidate: MemberName | None
    ) -> None: ...
    def configure(self, **settings: Any) -> None: ...
    def edit_configuration(self, **settings: Any) -> None: ...

    def reload(self, name: MemberName) -> None: ...

    def protect_configuration(self) -> None: ...

    def is_daemon_responsive(self, name: MemberName) -> bool: ...
    def can_reach(self, one: str, other: str) -> bool: ...


RECHECK_INTERVAL: Seconds = 5.0
"""Interval at which the simulated administrator checks whether to resume the cluster, start a
restored DCS or restart a daemon that is still stopping.
"""

UndoFault = Callable[[], None]


InjectFault = Callable[[FaultTarget, tuple[str, ...], float], UndoFault | None]


def _kill_host(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    cluster.kill_host(name)
    return lambda: _start(cluster, name)


def _kill_site(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    lost = cluster.members_at_site_of(names[0])
    for name in lost:
        cluster.kill_host(name)

    def end() -> None:
        for name in lost:
            _start(cluster, name)

    return end


def _replace_host(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    """Kill the host and wipe its disk. The disk is kept if no other member has data or may
    lead according to `sync`, because the cluster could not recover by itself otherwise.
    """
    (name,) = names
    cluster.kill_host(name)
    others = (server for server in cluster.postgres.values() if server.member != name)
    sync = cluster.dcs.keys.sync
    is_only_candidate = sync is not None and sync.leader == name and not sync.standbys
    if not is_only_candidate and any(other.exists for other in others):
        cluster.postgres[name].lose_disk()
    return lambda: _start(cluster, name)


def _suspend_host(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    cluster.suspend_host(name)
    return lambda: cluster.resume_host(name)


def _kill_daemon(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    cluster.kill_daemon(name)
    return lambda: _start(cluster, name)


def _kill_daemon_and_guard(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    cluster.kill_daemon_and_guard(name)
    return lambda: _start(cluster, name)


def _freeze_daemon(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    cluster.freeze(name)
    return lambda: cluster.thaw(name)


def _stop_daemon(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    member = cluster.members[name]
    stopped = member.incarnation
    cluster.shut_down(name)

    def start_again() -> None:
        """Start the daemon once the old one has exited; it may still be waiting for
        PostgreSQL to stop.
        """
        if member.daemon is None:
            _start(cluster, name)
        elif member.incarnation == stopped:
            cluster.scheduler.after(RECHECK_INTERVAL, start_again)

    return start_again


def _start(cluster: FaultTarget, name: MemberName) -> None:
    """Start the member in the order that the manual requires. With an empty disk and an empty
    DCS, it can learn of the cluster only from a member that reaches the DCS.
    """
    if cluster.members[name].daemon is not None or cluster.hosts[name].is_suspended:
        return
    has_keys = not cluster.dcs.is_down and cluster.dcs.view().is_initialized
    if has_keys or not _could_miss_the_data(cluster, name):
        cluster.start(name)
    else:
        cluster.scheduler.after(1.0, lambda: _start(cluster, name))


def _could_miss_the_data(cluster: FaultTarget, name: MemberName) -> bool:
    """Return True if only other members have data, and none of them can tell the DCS."""
    with_data = [other for other, server in cluster.postgres.items() if server.exists]
    is_announced = any(
        cluster.is_daemon_responsive(other) and cluster.can_reach(other, DCS_ENDPOINT)
        for other in with_data
    )
    return bool(with_data) and name not in with_data and not is_announced


def _kill_postgres(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.hosts[names[0]].postgres_killed_at = cluster.scheduler.now
    cluster.kill_postgres(names[0])


def _kill_backend(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.kill_backend(names[0])


def _freeze_postgres(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    server, member = cluster.postgres[names[0]], cluster.members[names[0]]
    server.frozen, pid = server.running, server.pid
    SimulatedHangDetector(cluster.scheduler, member, server).poll()

    def end() -> None:
        if server.pid == pid:
            server.frozen = False

    return end


def _hold_replay(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault | None:
    """Block WAL replay on a standby until the conflicting query finishes or the server
    exits.
    """
    server = cluster.postgres[names[0]]
    if not server.is_open or server.role == "primary":
        return None
    server.replay_blocked_at, server.backlog, pid = server.lsn, amount, server.pid

    def catch_up() -> None:
        hangs = cluster.hosts[names[0]].replay_hangs
        if server.pid == pid and not server.is_replaying_local_wal and not hangs:
            server.catch_up()

    return lambda: cluster.scheduler.after(amount, catch_up)


def _hang_replay(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    server, host = cluster.postgres[names[0]], cluster.hosts[names[0]]
    host.replay_hangs = True

    def hang() -> None:
        if not host.replay_hangs:
            server.catch_up()
            return
        if (
            server.is_open
            and server.role != "primary"
            and server.replay_blocked_at is None
        ):
            server.replay_blocked_at, server.backlog = server.lsn, 0.0
        cluster.scheduler.after(WRITE_INTERVAL, hang)

    hang()
    return lambda: setattr(host, "replay_hangs", False)


def _failing_hook(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    def set_hook(*, fails: bool) -> None:
        cluster.hosts[names[0]].has_failing_hook = fails
        cluster.reload(names[0])

    set_hook(fails=True)
    return lambda: set_hook(fails=False)


def _stop_postgres(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.stop_postgres(names[0])


def _delay_commands(*commands: type[Command]) -> InjectFault:
    """Return a fault that adds a delay to the given commands."""

    def inject(
        cluster: FaultTarget, names: tuple[str, ...], amount: float
    ) -> UndoFault:
        extra = cluster.hosts[names[0]].extra_delays
        extra.update(dict.fromkeys(commands, amount))

        def end() -> None:
            for command in commands:
                extra.pop(command, None)

        return end

    return inject


def _late_end(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> UndoFault:
    host = cluster.hosts[names[0]]
    host.exit_report_delay = amount

    def end() -> None:
        host.exit_report_delay = 0.0

    return end


def _long_recovery(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    server = cluster.postgres[names[0]]
    server.recovery_of_a_crash = amount
    return lambda: setattr(server, "recovery_of_a_crash", 0.0)


def _unreadable_end(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> None:
    cluster.hosts[names[0]].is_wal_end_readable = False


def _unchecked_upstream(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> None:
    cluster.hosts[names[0]].verifies_history = False


def _heavy_load(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    before = cluster.clients.row_size
    cluster.clients.row_size = int(amount * 1e6 * WRITE_INTERVAL)
    return lambda: setattr(cluster.clients, "row_size", before)


def _slow_disk(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    host = cluster.hosts[names[0]]
    host.disk_slowness = max(1.0, amount)
    return lambda: setattr(host, "disk_slowness", 1.0)


def _full_disk(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    host = cluster.hosts[names[0]]
    host.disk_is_full = True
    return lambda: setattr(host, "disk_is_full", False)


def _cut(cluster: FaultTarget, *pairs: tuple[str, str]) -> UndoFault:
    cut = {frozenset(pair) for pair in pairs}
    cluster.network.cut |= cut

    def end() -> None:
        cluster.network.cut -= cut
        _reconnect(cluster)

    return end


def _cut_directions(cluster: FaultTarget, *directions: tuple[str, str]) -> UndoFault:
    cluster.network.one_way |= set(directions)

    def end() -> None:
        cluster.network.one_way -= set(directions)
        _reconnect(cluster)

    return end


def _reconnect(cluster: FaultTarget) -> None:
    for bridge in cluster.dcs_bridges.values():
        bridge.reconnect_soon()


def _peers(cluster: FaultTarget, name: str) -> tuple[str, ...]:
    return tuple(other for other in cluster.members if other != name)


def _all_endpoints(cluster: FaultTarget, name: str) -> tuple[str, ...]:
    """Return all endpoints that the member connects to: the other members, the DCS and
    external clients.
    """
    return (*_peers(cluster, name), DCS_ENDPOINT, OUTSIDE)


def _cut_from_dcs(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    return _cut(cluster, (names[0], DCS_ENDPOINT))


def _cut_from_peers(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    return _cut(cluster, *((name, other) for other in _peers(cluster, name)))


def _cut_off(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> UndoFault:
    (name,) = names
    return _cut(cluster, *((name, other) for other in _all_endpoints(cluster, name)))


def _cut_off_site(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    inside = cluster.members_at_site_of(names[0])
    outside = [one for one in _all_endpoints(cluster, names[0]) if one not in inside]
    return _cut(cluster, *((name, other) for name in inside for other in outside))


def _cut_pair(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> UndoFault:
    return _cut(cluster, (names[0], names[1]))


def _cut_one_way(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    return _cut_directions(cluster, (names[0], names[1]))


def _block_outgoing(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    directions = ((name, other) for other in _all_endpoints(cluster, name))
    return _cut_directions(cluster, *directions)


def _block_incoming(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    (name,) = names
    directions = ((other, name) for other in _all_endpoints(cluster, name))
    return _cut_directions(cluster, *directions)


def _slow_network(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.network.slow[names[0]] = amount
    return lambda: _remove_entry(cluster.network.slow, names[0])


def _lossy_network(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.network.loss[names[0]] = amount
    return lambda: _remove_entry(cluster.network.loss, names[0])


def _remove_entry(numbers: dict[str, float], name: str) -> None:
    numbers.pop(name, None)


def _dcs_down(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> UndoFault:
    cluster.dcs.go_down()

    def end() -> None:
        cluster.dcs.come_back()
        _reconnect(cluster)

    return end


def _dcs_unreachable(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    return _cut(cluster, *((name, DCS_ENDPOINT) for name in cluster.members))


def _stuck_dcs(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    """Connect the member to a stalled DCS server, while the other DCS servers elect a
    new leader.
    """
    (name,) = names
    cluster.dcs.restart_lease_timers()
    cluster.dcs.stuck_for.add(name)
    return lambda: cluster.dcs.stuck_for.discard(name)


def _slow_reads(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.dcs.read_lag = amount
    return lambda: setattr(cluster.dcs, "read_lag", 0.0)


def _empty_dcs(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    """Take the DCS down and discard its keys. As the manual requires, it stays down while a
    running member without data would take it for the DCS of a new cluster.
    """

    def could_bootstrap() -> bool:
        return any(
            member.daemon is not None and _could_miss_the_data(cluster, name)
            for name, member in cluster.members.items()
        )

    cluster.dcs.go_down(ClusterKeys())
    return lambda: _bring_dcs_up_unless(cluster, could_bootstrap)


def _restore_dcs(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    """Back up the DCS, and restore it when the fault ends. As the manual requires, a backup
    is discarded if it predates the data from which the latest upgrade began, and the DCS stays
    down while only members that cannot notice the restore would use it.
    """
    backup, system = cluster.dcs.keys, cluster.dcs.view().initialize
    upgraded_system = cluster.upgrade_operator.old_system

    def end() -> None:
        if cluster.upgrade_operator.old_system not in (upgraded_system, system):
            return
        cluster.protect_configuration()
        cluster.dcs.go_down(backup)
        cluster.scheduler.after(
            amount,
            lambda: _bring_dcs_up_unless(
                cluster, lambda: _could_revive_a_term(cluster)
            ),
        )

    return end


def _could_revive_a_term(cluster: FaultTarget) -> bool:
    """Return True if a member has missed the last term, and no other can tell it or the DCS."""
    terms = {
        name: server.saved_view.term.number
        for name, server in cluster.postgres.items()
        if server.saved_view and server.saved_view.term
    }
    informed = {name for name in terms if terms[name] == max(terms.values())}
    witnesses = list(filter(cluster.is_daemon_responsive, informed))
    return not all(
        any(
            cluster.can_reach(*pair)
            for pair in product(witnesses, (name, DCS_ENDPOINT))
        )
        for name in terms.keys() - informed
    )


def _bring_dcs_up_unless(cluster: FaultTarget, must_wait: Callable[[], bool]) -> None:
    """Bring the DCS up as soon as `must_wait` returns False."""
    if must_wait():
        cluster.scheduler.after(
            RECHECK_INTERVAL, lambda: _bring_dcs_up_unless(cluster, must_wait)
        )
    else:
        _bring_dcs_up(cluster)


def _bring_dcs_up(cluster: FaultTarget) -> None:
    if cluster.dcs.is_down:
        cluster.dcs.come_back()
        _reconnect(cluster)


def _end_session(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.dcs.end_session(names[0])


def _lose_responses(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.lossy = amount
    return lambda: setattr(cluster, "lossy", 0.0)


def _late_request(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    bridge = cluster.dcs_bridges.get(names[0])
    if bridge is not None:
        bridge.delay_next_request(amount)


def _slow_watch(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.dcs.watch_lag = amount
    return lambda: setattr(cluster.dcs, "watch_lag", 0.0)


def _wipe_dcs(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    """Delete all DCS keys, but only while a primary's daemon can reach the DCS and
    recreate them.
    """
    for name in cluster.primaries:
        if cluster.is_daemon_responsive(name) and cluster.can_reach(name, DCS_ENDPOINT):
            cluster.dcs.wipe()
            return


def _delete_leader_key(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> None:
    """Delete the leader key, but only while the primary responds to all other members.
    Otherwise the administrator would cause split-brain.
    """
    for name in cluster.primaries:
        others = _peers(cluster, name)
        if cluster.is_daemon_responsive(name) and all(
            cluster.can_reach(name, o) for o in others
        ):
            cluster.dcs.delete_leader_key()
            return


def _set_clock(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.clocks_differ = True
    cluster.hosts[names[0]].wall_step_us += int(amount * 1e6)


def _switchover(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    leader = cluster.dcs.keys.holder
    candidate = names[0] if names else None
    if leader is not None and candidate != leader:
        cluster.request_switchover(leader, candidate)


def _failover(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    if not cluster.is_paused:  # a manual failover in pause can cause split-brain
        cluster.request_switchover(None, names[0])


def _pause(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> UndoFault:
    cluster.configure(paused=True)
    return lambda: _resume(cluster)


def _careless_pause(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> UndoFault:
    cluster.edit_configuration(paused=True)
    return lambda: cluster.edit_configuration(paused=False)


def _resume(cluster: FaultTarget, *, was_healthy: bool = False) -> None:
    """End the pause after two consecutive checks find that every primary's daemon runs
    and reaches the DCS.

    A primary that did not see the change would keep accepting writes alongside its
    successor.
    """
    if not cluster.is_paused:
        return
    is_healthy = all(_sees_config_changes(cluster, name) for name in cluster.postgres)
    if is_healthy and was_healthy:
        cluster.configure(paused=False)
        return
    cluster.scheduler.after(
        RECHECK_INTERVAL, lambda: _resume(cluster, was_healthy=is_healthy)
    )


def _sees_config_changes(cluster: FaultTarget, name: MemberName) -> bool:
    server = cluster.postgres[name]
    if not server.running or server.role != "primary":
        return True
    return cluster.is_daemon_responsive(name) and cluster.can_reach(name, DCS_ENDPOINT)


def _restart_postgres(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> None:
    request = RestartRequested(
        request=cluster.next_request(),
        caller=ADMINISTRATOR,
        schedule=None,
        role=None,
        postgres_version=None,
        timeout=None,
        restart_pending=False,
        unknown_filter=None,
    )
    cluster.deliver(names[0], request)


def _reinitialize(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    request = ReinitializeRequested(
        request=cluster.next_request(),
        caller=ADMINISTRATOR,
        force=False,
        from_leader=True,
    )
    cluster.deliver(names[0], request)


def _set_ttl(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.edit_configuration(ttl=amount)


def _set_lease(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.hosts[names[0]].lease = amount
    cluster.reload(names[0])


def _upgrade(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.upgrade_operator.upgrade(holds_back=amount > 0)


def _undo_upgrade(cluster: FaultTarget, names: tuple[str, ...], amount: float) -> None:
    cluster.upgrade_operator.undo()


def _finish_upgrade(
    cluster: FaultTarget, names: tuple[str, ...], amount: float
) -> None:
    cluster.upgrade_operator.finish()


INJECTORS: Mapping[FaultKind, InjectFault] = {
    "kill_host": _kill_host,
    "kill_site": _kill_site,
    "replace_host": _replace_host,
    "suspend_host": _suspend_host,
    "kill_daemon": _kill_daemon,
    "kill_daemon_and_guard": _kill_daemon_and_guard,
    "freeze_daemon": _freeze_daemon,
    "kill_postgres": _kill_postgres,
    "kill_backend": _kill_backend,
    "freeze_postgres": _freeze_postgres,
    "hold_replay": _hold_replay,
    "hang_replay": _hang_replay,
    "failing_hook": _failing_hook,
    "slow_start": _delay_commands(StartPostgres, RestartPostgres),
    "slow_stop": _delay_commands(StopPostgres),
    "slow_checkpoint": _delay_commands(CheckpointPostgres),
    "slow_follow": _delay_commands(FollowUpstream),
    "late_promotion": _delay_commands(PromotePostgres),
    "late_end": _late_end,
    "long_recovery": _long_recovery,
    "unreadable_end": _unreadable_end,
    "unchecked_upstream": _unchecked_upstream,
    "heavy_load": _heavy_load,
    "slow_disk": _slow_disk,
    "full_disk": _full_disk,
    "cut_from_store": _cut_from_dcs,
    "cut_from_peers": _cut_from_peers,
    "cut_off": _cut_off,
    "cut_off_site": _cut_off_site,
    "cut_pair": _cut_pair,
    "cut_one_way": _cut_one_way,
    "mute": _block_outgoing,
    "deafen": _block_incoming,
    "slow_network": _slow_network,
    "lossy_network": _lossy_network,
    "store_down": _dcs_down,
    "store_unreachable": _dcs_unreachable,
    "lose_answers": _lose_responses,
    "late_request": _late_request,
    "stuck_store": _stuck_dcs,
    "slow_watch": _slow_watch,
    "slow_reads": _slow_reads,
    "wipe_store": _wipe_dcs,
    "empty_store": _empty_dcs,
    "restore_store": _restore_dcs,
    "end_session": _end_session,
    "delete_leader_key": _delete_leader_key,
    "set_clock": _set_clock,
    "switchover": _switchover,
    "failover": _failover,
    "pause": _pause,
    "careless_pause": _careless_pause,
    "set_lease": _set_lease,
    "stop_daemon": _stop_daemon,
    "stop_postgres": _stop_postgres,
    "restart_postgres": _restart_postgres,
    "reinitialize": _reinitialize,
    "set_ttl": _set_ttl,
    "upgrade": _upgrade,
    "undo_upgrade": _undo_upgrade,
    "finish_upgrade": _finish_upgrade,
}
"""The function that injects each fault kind. It returns a function that ends the fault,
or None.
"""
