"""Faults in which an administrator puts older or other data in a member's place: recovery drills,
disk snapshots, restores by hand, and periods under Patroni.
"""

from collections.abc import Callable, Mapping
from functools import partial
from math import inf

from regnal.messages.base import MemberName, Seconds
from regnal.messages.term_record import Term
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.fakes.postgres_transitions import after_follow, after_start
from regnal.replay.simulation.commit_watch import DRILL_SETTINGS
from regnal.replay.simulation.fault_target import (
    FaultTarget,
    InjectFault,
    Targets,
    UndoFault,
    request_reinitialize,
    start_member,
)
from regnal.replay.simulation.faults import FaultKind
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.postgres import FIRST_DRILL_ROW, SimulatedPostgres

STEP_TIME: Seconds = 3.0
"""Time between two steps of the administrator."""

DRILL_ATTEMPTS = 60
"""Number of steps for which the administrator repeats the drill's manual failover."""


def _export(keys: ClusterKeys) -> ClusterKeys:
    """Return a copy that is made key by key. It has no leases, so its member keys never expire."""
    members = tuple(key._replace(ends_at=inf, ttl=inf) for key in keys.members)
    return keys._replace(members=members, lock=None)


def _drill(
    copy_keys: Callable[[ClusterKeys], ClusterKeys], *, uses_snapshot: bool = False
) -> InjectFault:
    def inject(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
        (name,) = names
        server, disks = cluster.postgres[name], []

        def leave() -> None:
            if not uses_snapshot:
                cluster.kill_host(name)
            # Data that an upgrade has made obsolete never lead.
            is_usable = server.exists and not cluster.upgrades.is_obsolete(name)
            if is_usable and server.saved_view is not None:
                keys = copy_keys(cluster.dcs.keys)
                disks.append(_run_drill(cluster, server.take_snapshot(), keys))

        def come_back() -> None:
            for disk in disks:
                cluster.kill_host(name)
                server.return_to(disk)
                cluster.limits.reverted.add(name)
                cluster.limits.note_return_from_drill(name)
            start_member(cluster, name)

        if not uses_snapshot:
            cluster.shut_down(name)
        cluster.scheduler.after(STEP_TIME, leave)
        return lambda: _in_steps(cluster, _wait, come_back)

    return inject


def _run_drill(
    cluster: FaultTarget, disk: SimulatedPostgres, keys: ClusterKeys
) -> SimulatedPostgres:
    """Make the copy a cluster of its own, change its data and settings, and return its disk.

    Raises InvariantViolation if not even a manual failover makes it the leader.
    """
    name, drill = disk.member, cluster.isolated_copy()
    drill.postgres[name].return_to(disk)
    drill.dcs.go_down(keys)
    drill.dcs.come_back()
    drill.clients.last_row = FIRST_DRILL_ROW
    drill.start(name)
    drill.start_traffic()
    for _ in range(DRILL_ATTEMPTS):
        drill.run(STEP_TIME)
        if drill.primaries:
            break
        if drill.is_paused:
            drill.edit_configuration(paused=False)
        elif drill.dcs.keys.holder is None and drill.dcs.keys.failover is None:
            drill.request_switchover(None, name)
    else:
        raise InvariantViolation(
            f"{cluster.scheduler.now:.3f}: a copy of {name} cannot lead under another DCS"
        )
    drill.edit_configuration(**DRILL_SETTINGS)
    drill.run(2 * STEP_TIME)
    drill.shut_down(name)
    drill.run(STEP_TIME)
    return drill.postgres[name].take_snapshot()


def _restore_disk(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    (name,) = names
    snapshot = cluster.postgres[name].take_snapshot()

    def end() -> None:
        cluster.kill_host(name)
        cluster.postgres[name].return_to(snapshot)
        cluster.limits.reverted.add(name)
        start_member(cluster, name)

    return end


def _restore_by_hand(
    cluster: FaultTarget, names: Targets, amount: float
) -> UndoFault | None:
    """Back up the primary. At the end, pause, stop all servers, start the leader's from the backup,
    resume, and reinitialize the others.
    """
    if not cluster.primaries:
        return None
    backup = cluster.postgres[min(cluster.primaries)].take_snapshot()

    def restore(leader: MemberName) -> None:
        server = cluster.postgres[leader]
        listed = cluster.dcs.view().member(leader)
        if (
            listed is None
            or not listed.paused
            or cluster.members[leader].daemon is None
        ):
            return  # `regnalctl pause --wait` has failed
        if server.running or not cluster.hosts[leader].is_running:
            return
        backup.member, backup.saved_view = leader, server.saved_view
        backup.saved_config = server.saved_config
        server.return_to(backup)
        server.apply(after_start("primary") | after_follow(None))
        server.running, server.pid = True, server.pid + 1
        server.accept()
        cluster.accept_data_of(leader)
        cluster.observe(leader)

    def end() -> None:
        leader = cluster.dcs.keys.holder
        if leader is None:
            return
        others = [name for name in cluster.members if name != leader]
        _in_steps(
            cluster,
            partial(cluster.edit_configuration, paused=True),
            *(partial(cluster.stop_postgres, name) for name in (*others, leader)),
            partial(restore, leader),
            *[_wait] * 4,
            partial(cluster.edit_configuration, paused=False),
            *[_wait] * 4,
            *(partial(request_reinitialize, cluster, name) for name in others),
        )

    return end


def _under_patroni(cluster: FaultTarget, names: Targets, amount: float) -> UndoFault:
    """Run the members as Patroni for a while.

    Regnal's actors stand in for it. They publish no protocol, so they trust no term record, but
    they still write one. It is removed before Regnal returns, because Patroni would leave none.
    """
    left: Term | None = None

    def note_record() -> None:
        nonlocal left
        left = cluster.dcs.keys.term

    def remove_later_record() -> None:
        keys = cluster.dcs.keys
        if keys.sync is not None and keys.term != left:
            sync = keys.sync.model_copy(update={"term": None})
            cluster.dcs.change(keys._replace(sync=sync if sync.leader else None))

    _replace_daemons(cluster, note_record, runs_patroni=True)
    return lambda: _replace_daemons(cluster, remove_later_record, runs_patroni=False)


def _replace_daemons(
    cluster: FaultTarget, after_install: Callable[[], None], *, runs_patroni: bool
) -> None:
    """Stop all daemons, the leader's last, and start the other software, the leader's first."""
    leader = cluster.dcs.keys.holder
    order = sorted(cluster.members, key=lambda name: name == leader)

    def install() -> None:
        for name in order:
            cluster.kill_daemon(name)
            cluster.hosts[name].runs_patroni = runs_patroni
            cluster.reload(name)
        after_install()

    _in_steps(
        cluster,
        *(partial(cluster.shut_down, name) for name in order),
        *[_wait] * int(40 / STEP_TIME),
        install,
        *(partial(start_member, cluster, name) for name in reversed(order)),
    )


def _wait() -> None:
    """Do nothing for one step."""


def _in_steps(cluster: FaultTarget, *steps: Callable[[], None]) -> None:
    for number, step in enumerate(steps):
        cluster.scheduler.after(number * STEP_TIME, step)
    cluster.busy_until = max(
        cluster.busy_until, cluster.scheduler.now + len(steps) * STEP_TIME
    )


COPY_INJECTORS: Mapping[FaultKind, InjectFault] = {
    "drill": _drill(lambda _: ClusterKeys()),
    "drill_on_dcs_copy": _drill(lambda keys: keys),
    "drill_on_dcs_export": _drill(_export),
    "drill_on_snapshot": _drill(lambda keys: keys, uses_snapshot=True),
    "restore_disk": _restore_disk,
    "restore_by_hand": _restore_by_hand,
    "under_patroni": _under_patroni,
}
