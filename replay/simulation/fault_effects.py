"""Fault injection: the effect of each fault kind on a simulated cluster, and how that
effect is undone.
"""

from collections.abc import Callable, Mapping
from itertools import product

from regnal.messages.base import Command, MemberName
from regnal.messages.postgres import (
    CheckpointPostgres,
    ClonePostgres,
    FollowUpstream,
    PromotePostgres,
    RestartPostgres,
    RewindPostgres,
    StartPostgres,
    StopPostgres,
)
from regnal.messages.requests import RestartRequested
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.clients import WRITE_INTERVAL
from regnal.replay.simulation.copies import COPY_INJECTORS
from regnal.replay.simulation.fault_target import (
    ADMINISTRATOR,
    RECHECK_INTERVAL,
    FaultTarget,
    InjectFault,
    Targets,
    UndoFault,
    request_reinitialize,
    start_member,
)
from regnal.replay.simulation.faults import FaultKind
from regnal.replay.simulation.hang_detector import SimulatedHangDetector
from regnal.replay.simulation.network import DCS_ENDPOINT, OUTSIDE, Network

type FindOwner = Callable[[FaultTarget, Targets], object]


def _host(cluster: FaultTarget, names: Targets) -> object:
    return cluster.hosts[names[0]]


def _server(cluster: FaultTarget, names: Targets) -> object:
    return cluster.postgres[names[0]]


def _set(owner: object, field: str, value: object, *, normal: object) -> UndoFault:
    setattr(owner, field, value)
    return lambda: setattr(owner, field, normal)


def _set_amount(find: FindOwner, field: str) -> InjectFault:
    return lambda cluster, names, amount: _set(
        find(cluster, names), field, amount, normal=0.0
    )


def _set_flag(find: FindOwner, field: str) -> InjectFault:
    return lambda cluster, names, _: _set(
        find(cluster, names), field, value=True, normal=False
    )


def _take_down(kill: Callable[[FaultTarget], Callable[[str], None]]) -> InjectFault:
    def inject(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
        kill(cluster)(names[0])
        return lambda: start_member(cluster, names[0])

    return inject


def _kill_site(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    lost = cluster.members_at_site_of(names[0])
    for name in lost:
        cluster.kill_host(name)

    def end() -> None:
        for name in lost:
            start_member(cluster, name)

    return end


def _replace_host(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    (name,) = names
    cluster.kill_host(name)
    cluster.postgres[name].lose_disk()
    cluster.limits.emptied.add(name)
    return lambda: start_member(cluster, name)


def _suspend_host(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    (name,) = names
    cluster.suspend_host(name)
    return lambda: cluster.resume_host(name)


def _kill_container(
    cluster: FaultTarget, names: Targets, amount: float
) -> UndoFault | None:
    (name,) = names
    if not cluster.hosts[name].is_running:
        return None
    cluster.kill_container(name)
    return lambda: start_member(cluster, name)


def _freeze_daemon(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    (name,) = names
    cluster.freeze(name)
    return lambda: cluster.thaw(name)


def _stop_daemon(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    (name,) = names
    member = cluster.members[name]
    stopped = member.incarnation
    cluster.shut_down(name)

    def start_again() -> None:
        """Start the daemon once the old one has exited; it may still be waiting for
        PostgreSQL to stop.
        """
        if member.daemon is None:
            start_member(cluster, name)
        elif member.incarnation == stopped:
            cluster.scheduler.after(RECHECK_INTERVAL, start_again)

    return start_again


def _kill_postgres(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.hosts[names[0]].postgres_killed_at = cluster.scheduler.now
    cluster.kill_postgres(names[0])


def _freeze_postgres(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    server, member = cluster.postgres[names[0]], cluster.members[names[0]]
    server.frozen, pid = server.running, server.pid
    SimulatedHangDetector(cluster.scheduler, member, server).poll()

    def end() -> None:
        if server.pid == pid:
            server.frozen = False

    return end


def _hold_replay(
    cluster: FaultTarget, names: Targets, amount: float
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


def _hang_replay(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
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


def _failing_hook(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    def set_hook(*, fails: bool) -> None:
        cluster.hosts[names[0]].has_failing_hook = fails
        cluster.reload(names[0])

    set_hook(fails=True)
    return lambda: set_hook(fails=False)


def _delay_commands(*commands: type[Command]) -> InjectFault:
    """Return a fault that adds a delay to the given commands."""

    def inject(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
        extra = cluster.hosts[names[0]].extra_delays
        extra.update(dict.fromkeys(commands, amount))

        def end() -> None:
            for command in commands:
                extra.pop(command, None)

        return end

    return inject


def _unreadable_end(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.hosts[names[0]].is_wal_end_readable = False


def _unchecked_upstream(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.hosts[names[0]].verifies_history = False


def _heavy_load(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    size = int(amount * 1e6 * WRITE_INTERVAL)
    return _set(cluster.clients, "row_size", size, normal=cluster.clients.row_size)


def _bulk_load(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    size = int(amount * 1e6 * WRITE_INTERVAL)
    return _set(cluster.clients, "bulk_size", size, normal=0)


def _unreadable_data(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    undo = _set(cluster.postgres[names[0]], "is_locked_out", True, normal=False)
    cluster.on_server_change(names[0])
    return undo


def _slow_disk(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    return _set(cluster.hosts[names[0]], "disk_slowness", max(1.0, amount), normal=1.0)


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


def _cut_from(find: Callable[[FaultTarget, str], Targets]) -> InjectFault:
    return lambda cluster, names, _: _cut(
        cluster, *product(names, find(cluster, *names))
    )


def _cut_replication(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    cluster.network.without_replication.add(names[0])
    return lambda: cluster.network.without_replication.discard(names[0])


def _cut_off_site(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    inside = cluster.members_at_site_of(names[0])
    outside = [one for one in _all_endpoints(cluster, names[0]) if one not in inside]
    return _cut(cluster, *product(inside, outside))


def _cut_one_way(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    return _cut_directions(cluster, (names[0], names[1]))


def _block_outgoing(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    return _cut_directions(cluster, *product(names, _all_endpoints(cluster, *names)))


def _block_incoming(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    return _cut_directions(cluster, *product(_all_endpoints(cluster, *names), names))


def _impair_links(
    find: Callable[[Network], dict[str, float]], unit: float = 1
) -> InjectFault:
    def inject(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
        amounts = find(cluster.network)
        amounts[names[0]] = amount * unit

        def end() -> None:
            amounts.pop(names[0], None)

        return end

    return inject


def _dcs_down(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    cluster.dcs.go_down()

    def end() -> None:
        cluster.dcs.come_back()
        _reconnect(cluster)

    return end


def _stall_dcs(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    cluster.dcs.stall()

    def end() -> None:
        cluster.dcs.end_stall()
        _reconnect(cluster)

    return end


def _dcs_unreachable(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    return _cut(cluster, *((name, DCS_ENDPOINT) for name in cluster.members))


def _stuck_dcs(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    """Connect the member to a stalled DCS server, while the other DCS servers elect a
    new leader.
    """
    (name,) = names
    cluster.dcs.restart_lease_timers()
    cluster.dcs.stuck_for.add(name)
    return lambda: cluster.dcs.stuck_for.discard(name)


def _empty_dcs(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    cluster.dcs.go_down(ClusterKeys())
    return lambda: _bring_dcs_up(cluster)


def _restore_dcs(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    """Back up the DCS, and restore it when the fault ends. As the manual requires, a backup
    is discarded if it predates the data from which the latest upgrade began.
    """
    backup, system = cluster.dcs.keys, cluster.dcs.view().initialize
    upgraded_system = cluster.upgrade_operator.old_system

    def end() -> None:
        if cluster.upgrade_operator.old_system not in (upgraded_system, system):
            return
        cluster.protect_configuration()
        cluster.dcs.go_down(backup)
        cluster.scheduler.after(amount, lambda: _bring_dcs_up(cluster))

    return end


def _bring_dcs_up(cluster: FaultTarget) -> None:
    if cluster.dcs.is_down:
        cluster.dcs.come_back()
        _reconnect(cluster)


def _late_request(cluster: FaultTarget, names: Targets, amount: float) -> None:
    bridge = cluster.dcs_bridges.get(names[0])
    if bridge is not None:
        bridge.delay_next_request(amount)


def _delete_leader_key(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.limits.note_deleted_key()
    cluster.dcs.delete_leader_key()


def _set_clock(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.clocks_differ = True
    cluster.hosts[names[0]].wall_step_us += int(amount * 1e6)


def _switchover(cluster: FaultTarget, names: Targets, amount: float) -> None:
    leader = cluster.dcs.keys.holder
    candidate = names[0] if names else None
    if leader is not None and candidate != leader:
        cluster.request_switchover(leader, candidate)


def _failover(cluster: FaultTarget, names: Targets, amount: float) -> None:
    if not cluster.is_paused:  # a manual failover in pause can cause split-brain
        cluster.request_switchover(None, names[0])


def _pause(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    cluster.configure(paused=True)
    return lambda: _resume(cluster)


def _careless_pause(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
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


def _restart_postgres(cluster: FaultTarget, names: Targets, amount: float) -> None:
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


def _set_lease(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.hosts[names[0]].lease = amount
    cluster.reload(names[0])


def _upgrade(cluster: FaultTarget, names: Targets, amount: float) -> None:
    cluster.upgrade_operator.upgrade(holds_back=amount > 0)


INJECTORS: Mapping[FaultKind, InjectFault] = {
    "kill_host": _take_down(lambda cluster: cluster.kill_host),
    "kill_site": _kill_site,
    "replace_host": _replace_host,
    "suspend_host": _suspend_host,
    "kill_daemon": _take_down(lambda cluster: cluster.kill_daemon),
    "kill_daemon_and_guard": _take_down(lambda cluster: cluster.kill_daemon_and_guard),
    "kill_container": _kill_container,
    "freeze_daemon": _freeze_daemon,
    "kill_postgres": _kill_postgres,
    "kill_backend": lambda cluster, names, _: cluster.kill_backend(*names),
    "freeze_postgres": _freeze_postgres,
    "hold_replay": _hold_replay,
    "hang_replay": _hang_replay,
    "failing_hook": _failing_hook,
    "slow_start": _delay_commands(StartPostgres, RestartPostgres),
    "slow_stop": _delay_commands(StopPostgres),
    "slow_checkpoint": _delay_commands(CheckpointPostgres),
    "slow_follow": _delay_commands(FollowUpstream),
    "late_promotion": _delay_commands(PromotePostgres),
    "late_end": _set_amount(_host, "exit_report_delay"),
    "long_recovery": _set_amount(_server, "recovery_of_a_crash"),
    "unreadable_end": _unreadable_end,
    "unchecked_upstream": _unchecked_upstream,
    "heavy_load": _heavy_load,
    "bulk_load": _bulk_load,
    "local_commits": _set_flag(lambda cluster, _: cluster.clients, "commit_locally"),
    "alter_system": _set_flag(_server, "allows_local_commits"),
    "thin_link": _impair_links(lambda network: network.bandwidth, unit=1e6),
    "refuse_clients": _set_flag(_server, "lacks_files"),
    "full_connections": _set_flag(_server, "is_full"),
    "slow_rewind": _delay_commands(RewindPostgres, ClonePostgres),
    "slow_disk": _slow_disk,
    "unreadable_data": _unreadable_data,
    "full_disk": _set_flag(_host, "disk_is_full"),
    "cut_from_store": _cut_from(lambda *_: (DCS_ENDPOINT,)),
    "cut_from_peers": _cut_from(_peers),
    "cut_off": _cut_from(_all_endpoints),
    "cut_off_site": _cut_off_site,
    "cut_replication": _cut_replication,
    "cut_pair": lambda cluster, names, _: _cut(cluster, (names[0], names[1])),
    "cut_one_way": _cut_one_way,
    "mute": _block_outgoing,
    "deafen": _block_incoming,
    "slow_network": _impair_links(lambda network: network.slow),
    "lossy_network": _impair_links(lambda network: network.loss),
    "store_down": _dcs_down,
    "stall_store": _stall_dcs,
    "store_unreachable": _dcs_unreachable,
    "lose_answers": _set_amount(lambda cluster, _: cluster, "lossy"),
    "late_request": _late_request,
    "stuck_store": _stuck_dcs,
    "slow_watch": _set_amount(lambda cluster, _: cluster.dcs, "watch_lag"),
    "slow_reads": _set_amount(lambda cluster, _: cluster.dcs, "read_lag"),
    "wipe_store": lambda cluster, *_: cluster.dcs.wipe(),
    "empty_store": _empty_dcs,
    "restore_store": _restore_dcs,
    "end_session": lambda cluster, names, _: cluster.dcs.end_session(*names),
    "delete_leader_key": _delete_leader_key,
    "delete_sync_key": lambda cluster, *_: cluster.dcs.delete_sync_key(),
    "set_clock": _set_clock,
    "switchover": _switchover,
    "failover": _failover,
    "pause": _pause,
    "careless_pause": _careless_pause,
    "set_lease": _set_lease,
    "stop_daemon": _stop_daemon,
    "stop_postgres": lambda cluster, names, _: cluster.stop_postgres(*names),
    "restart_postgres": _restart_postgres,
    "reinitialize": lambda cluster, names, _: request_reinitialize(cluster, *names),
    "set_ttl": lambda cluster, _, amount: cluster.edit_configuration(ttl=amount),
    "upgrade": _upgrade,
    "undo_upgrade": lambda cluster, *_: cluster.upgrade_operator.undo(),
    "finish_upgrade": lambda cluster, *_: cluster.upgrade_operator.finish(),
    **COPY_INJECTORS,
}
"""The function that injects each fault kind. It returns a function that ends the fault,
or None.
"""
