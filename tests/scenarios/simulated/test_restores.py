"""Point-in-time recovery of the whole cluster under faults (BACK-12, BACK-13)."""

import json
from typing import Any

import pytest

from regnal.messages.base import MemberName
from regnal.messages.requests import ReinitializeRequested
from regnal.replay.fakes.postgres import SYSTEM_IDENTIFIER
from regnal.replay.simulation.postgres import SimulatedWalRecord
from regnal.replay.simulation.world import ADMINISTRATOR, SimulatedCluster
from tests.examples import slow_after
from tests.scenarios.simulated.builders import (
    assert_stable,
    others,
    primary_of,
    run_until,
    running,
)

pytestmark = pytest.mark.heavy

OTHER_SYSTEM = "7309999999999999999"
REWINDS: dict[str, Any] = {"remove_data_directory_on_diverged_timelines": True}


def set_restore_state(world: SimulatedCluster, **restore: object) -> None:
    """Write the restore state to the DCS, as `regnalctl restore` does."""
    keys = world.dcs.keys
    before = json.loads(keys.config[0]) if keys.config else {}
    document = json.dumps({**before, "restore": restore})
    world.dcs.change(keys._replace(config=(document, keys.revision + 1)))


def stop_for_restore(world: SimulatedCluster, host: MemberName) -> None:
    """Start a restore and wait until all members have stopped cleanly."""
    set_restore_state(world, host=host, step="stopping")
    run_until(
        world,
        lambda: not any(one.running for one in world.postgres.values()),
        30,
        "everybody stops",
    )
    assert world.dcs.keys.lock is None


def restore_and_accept(
    world: SimulatedCluster, host: MemberName, rows: int, system: str | None = None
) -> None:
    """Restore the host to this number of rows on a new timeline, and accept the
    restore. `system` is the backup's system identifier, if it is not the cluster's.
    """
    server = world.postgres[host]
    change = {"system": system, "replaced": server.system_identifier} if system else {}
    server.system_identifier = system or server.system_identifier
    kept = next(
        position
        for position, record in enumerate(server.wal, 1)
        if record.row == world.clients.acknowledged[rows - 1]
    )
    timeline = max(one.timeline for one in world.postgres.values()) + 1
    server.replace_log([*server.wal[:kept], SimulatedWalRecord(timeline, host, None)])
    server.timeline, server.promoted_at = timeline, server.lsn
    server.clean, server.was_standby = True, False
    del world.clients.acknowledged[rows:]
    world.observe(host)
    keys = world.dcs.keys
    if keys.status is not None:
        status = keys.status.model_copy(update={"optime": 0})
        world.dcs.change(keys._replace(status=status))
    world.request_switchover(None, host)
    set_restore_state(world, host=host, step="accepted", timeline=timeline, **change)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(5))
def test_no_leader_until_the_restore_is_accepted(seed: int) -> None:
    world = running(seed=seed)
    old = primary_of(world)
    stop_for_restore(world, old)
    rng = world.scheduler.rng
    for _ in range(12):
        name = rng.choice(list(world.members))
        match rng.choice(("host", "daemon", "store", "cut")):
            case "host":
                world.kill_host(name)
                world.run(rng.uniform(0, 40))
                world.start(name)
            case "daemon":
                world.kill_daemon(name)
                world.run(rng.uniform(0, 40))
                world.start(name)
            case "store":
                world.partition_dcs()
                world.run(rng.uniform(0, 40))
                world.heal()
            case "cut":
                world.partition(name, "store")
                world.run(rng.uniform(0, 40))
                world.heal()
        assert not world.primaries
    world.run(10)
    assert not any(one.running for one in world.postgres.values())


@pytest.mark.slow
@pytest.mark.parametrize("synchronous_mode", ["off", "on", "quorum"])
def test_restored_member_becomes_leader_and_others_follow(
    synchronous_mode: str,
) -> None:
    world = running(synchronous_mode=synchronous_mode, **REWINDS)
    old = primary_of(world)
    stop_for_restore(world, old)
    restore_and_accept(world, old, rows=100)
    run_until(world, lambda: world.primaries == {old}, 30, "it leads")
    world.run(40)
    assert_stable(world)
    world.check_nothing_is_lost(old)


@pytest.mark.slow
def test_unrestored_member_does_not_replace_a_lost_restored_leader() -> None:
    """Another member was down during the restore and has the most WAL."""
    world = running(**REWINDS)
    old = primary_of(world)
    sleeper, other = others(world, old)
    world.kill_host(sleeper)
    world.run(40)
    stop_for_restore(world, old)
    restore_and_accept(world, old, rows=100)
    run_until(world, lambda: world.primaries == {old}, 30, "it leads")
    world.kill_host(old)
    world.start(sleeper)
    for _ in range(90):
        world.run(1)
        assert not world.primaries
    world.start(old)
    run_until(world, lambda: world.primaries == {old}, 60, "it leads again")
    world.run(60)
    assert_stable(world)
    assert other in world.postgres


def replace_initialize(world: SimulatedCluster, system: str) -> None:
    world.dcs.change(world.dcs.keys._replace(initialize=system))


def assert_all_wait(world: SimulatedCluster, seconds: int) -> None:
    """Restart random daemons, and assert that no server starts and no daemon exits."""
    rng = world.scheduler.rng
    for _ in range(seconds // 5):
        alive = [name for name, one in world.members.items() if one.daemon]
        if rng.random() < 0.3:
            name = rng.choice(alive)
            world.kill_daemon(name)
            world.start(name)
        world.run(5)
        assert all(world.members[name].daemon for name in alive)
        assert not any(one.running for one in world.postgres.values())


def reinitialize_others(world: SimulatedCluster, leader: MemberName) -> None:
    for name in others(world, leader):
        request = ReinitializeRequested(
            request=world.next_request(),
            caller=ADMINISTRATOR,
            force=False,
            from_leader=True,
        )
        world.deliver(name, request)
    world.run(60)


@pytest.mark.parametrize("seed", slow_after(range(3), 1))
@pytest.mark.parametrize("synchronous_mode", slow_after(["quorum", "off"], 1))
def test_only_the_restored_system_accepts_writes(
    seed: int, synchronous_mode: str
) -> None:
    """BACK-20: the backup is of another database system, and the restore is then undone."""
    world = running(seed=seed, synchronous_mode=synchronous_mode, **REWINDS)
    host = primary_of(world)
    for system in (OTHER_SYSTEM, SYSTEM_IDENTIFIER):
        stop_for_restore(world, host)
        restore_and_accept(world, host, rows=100, system=system)
        # regnalctl was interrupted before it changed the `initialize` key.
        assert_all_wait(world, 45)
        # The restored member is down, and the others have the replaced data.
        world.kill_host(host)
        replace_initialize(world, system)
        assert_all_wait(world, 45)
        world.start(host)
        run_until(world, lambda: world.primaries == {host}, 60, "it leads")
        world.run(30)
        for name in others(world, host):
            assert world.members[name].daemon
            assert not world.postgres[name].running
            assert world.postgres[name].system_identifier != system
        reinitialize_others(world, host)
        assert_stable(world)
        assert {one.system_identifier for one in world.postgres.values()} == {system}
        world.check_nothing_is_lost(host)


def test_primary_is_stopped_before_its_daemon_exits_on_a_mismatch() -> None:
    """BOOT-24: no restore explains the other system identifier."""
    world = running("a")
    replace_initialize(world, OTHER_SYSTEM)

    run_until(world, lambda: world.members["a"].daemon is None, 30, "the exit")

    assert "system ID mismatch" in str(world.members["a"].exited)
    assert not world.postgres["a"].running
