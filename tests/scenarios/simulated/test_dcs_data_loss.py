"""A DCS that has lost data and returns stale state.

The safety invariants are checked after every simulated event.
"""

import pytest

from regnal.actors.registry import ACTORS
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.limits import LimitReached
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.simulation.world import SimulatedCluster
from tests.examples import slow_after
from tests.scenarios.simulated.builders import (
    assert_stable,
    others,
    primary_of,
    run_until,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

LONGER_THAN_THE_LEASE = 40.0
EMPTY = ClusterKeys()


def restart_dcs_with(
    world: SimulatedCluster, left: ClusterKeys, after: float = LONGER_THAN_THE_LEASE
) -> None:
    """Take the DCS down for a while, and restart it with these keys."""
    world.dcs.go_down(left)
    world.run(after)
    world.dcs.come_back()
    world.heal()


def switched_over(world: SimulatedCluster) -> tuple[str, ClusterKeys]:
    """Switch over, and return the former leader and a DCS backup from its term."""
    old = primary_of(world)
    backup = world.dcs.keys
    world.request_switchover(old, None)
    wait_for_another_primary(world, old, within=20)
    world.run(30)
    return old, backup


@pytest.mark.slow_cases
@pytest.mark.parametrize("mode", ["off", "on", "quorum"])
def test_cluster_elects_a_leader_after_total_dcs_data_loss(
    mode: str,
) -> None:
    """KNOW-04: recovery takes seconds, and no acknowledged row is lost."""
    world = running(synchronous_mode=mode)
    restart_dcs_with(world, EMPTY)
    assert world.primaries == set()
    run_until(world, lambda: len(world.primaries) == 1, 5, "a leader")
    world.run(40)
    assert_stable(world)
    assert world.dcs.keys.initialize == "7301234567890123456"
    assert world.has_all_acknowledged(primary_of(world))
    assert world.dcs.keys.config is not None


@pytest.mark.slow
def test_members_that_are_not_back_yet_are_waited_for() -> None:
    """KNOW-04: a lagging member is not promoted while the others may still return."""
    world = running(synchronous_mode="on")
    old = primary_of(world)
    assert world.dcs.keys.sync is not None
    (synchronous,) = world.dcs.keys.sync.standbys
    (behind,) = others(world, old, synchronous)
    world.kill_host(behind)
    world.run(40)
    world.dcs.go_down(EMPTY)
    world.run(LONGER_THAN_THE_LEASE)
    world.kill_host(old)
    world.kill_host(synchronous)
    world.dcs.come_back()
    world.start(behind)
    world.run(200)
    assert world.primaries == set()
    world.start(old)
    world.run(60)
    world.start(synchronous)
    world.run(60)
    assert_stable(world)
    assert world.has_all_acknowledged(primary_of(world))


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("role", "is_restored"), [("standby", False), ("leader", False), ("leader", True)]
)
def test_member_that_missed_a_change_of_sync_is_not_promoted(
    role: str, is_restored: bool
) -> None:
    """KNOW-04: its copy of `sync` still lists it, and the last leader does not return."""
    world = running(synchronous_mode="on")
    backup = world.dcs.keys
    assert backup.sync is not None
    stale = primary_of(world) if role == "leader" else backup.sync.standbys[0]
    world.kill_host(stale)
    world.run(50)
    leader = primary_of(world)
    (synchronous,) = others(world, stale, leader)
    world.dcs.go_down(backup if is_restored else EMPTY)
    world.kill_host(leader)
    world.kill_host(synchronous)
    world.dcs.come_back()
    for name in (synchronous, stale) if is_restored else (stale, synchronous):
        world.start(name)
        world.run(5)
    run_until(world, lambda: bool(world.primaries), 90, "a leader")
    assert world.primaries == {synchronous}
    assert world.has_all_acknowledged(synchronous)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("mode", "role", "witness"),
    [
        ("on", "standby", "restarted"),
        ("on", "standby", "without the DCS"),
        ("on", "leader", "restarted"),
        ("quorum", "leader", "restarted"),
    ],
)
def test_member_that_a_restored_sync_key_lists_is_not_promoted(
    mode: str, role: str, witness: str
) -> None:
    """KNOW-06: only the last synchronous standby knows that the DCS has gone back."""
    world = running(synchronous_mode=mode)
    backup = world.dcs.keys
    assert backup.sync is not None
    stale = primary_of(world) if role == "leader" else backup.sync.standbys[0]
    world.kill_host(stale)
    world.run(50)
    leader = primary_of(world)
    (synchronous,) = others(world, stale, leader)
    world.dcs.go_down(backup)
    world.kill_host(leader)
    if witness == "restarted":
        world.kill_host(synchronous)
    else:
        world.partition(synchronous, "store")
    world.dcs.come_back()
    world.start(stale)
    if witness == "restarted":
        world.start(synchronous)
    else:
        world.run(60)
        assert world.primaries == set()
        world.heal()
    run_until(world, lambda: bool(world.primaries), 90, "a leader")
    assert world.primaries == {synchronous}
    assert world.has_all_acknowledged(synchronous)


@pytest.mark.slow
def test_empty_member_does_not_bootstrap_after_dcs_data_loss() -> None:
    """KNOW-05: it clones a member that has data."""
    world = SimulatedCluster(("a", "b", "c"), ACTORS)
    world.start("a", "b")
    world.start_traffic()
    world.run(30)
    restart_dcs_with(world, EMPTY)
    world.start("c")
    world.run(60)
    assert_stable(world)
    assert world.has_all_acknowledged("c")


def empty_member_alone_with_an_empty_dcs(**settings_of_b) -> SimulatedCluster:
    world = SimulatedCluster(("a", "b"), ACTORS, overrides={"b": settings_of_b})
    world.start("a")
    world.start_traffic()
    world.run(30)
    restart_dcs_with(world, EMPTY, after=0)
    world.partition("a", DCS_ENDPOINT)
    world.start("b")
    return world


def test_empty_member_bootstraps_if_no_other_reaches_the_empty_dcs() -> None:
    """The limit of KNOW-05, which docs/safety.md describes."""
    world = empty_member_alone_with_an_empty_dcs()
    with pytest.raises(LimitReached, match="second_cluster"):
        world.run(10)
    assert world.postgres["a"].accepts_writes


def test_empty_member_without_a_bootstrap_section_waits_for_the_data() -> None:
    """KNOW-05: this is the remedy that docs/safety.md gives."""
    world = empty_member_alone_with_an_empty_dcs(may_bootstrap=False)
    world.run(90)
    assert not world.postgres["b"].exists
    world.heal()
    world.run(60)
    assert_stable(world)
    assert world.has_all_acknowledged("b")


@pytest.mark.slow
@pytest.mark.parametrize("unreachable", [0.0, LONGER_THAN_THE_LEASE])
@pytest.mark.parametrize("mode", ["off", "on", "quorum"])
def test_stale_leader_key_in_restored_dcs_is_not_trusted(
    mode: str, unreachable: float
) -> None:
    """KNOW-06: the former leader lacks what was acknowledged since."""
    world = running(synchronous_mode=mode)
    old, backup = switched_over(world)
    for name in others(world, old):
        world.partition(old, name)
    world.run(60)
    restart_dcs_with(world, backup, after=unreachable)
    run_until(world, lambda: world.primaries - {old} != set(), 8, "another leads")
    world.run(60)
    assert_stable(world)
    assert primary_of(world) != old
    assert world.has_all_acknowledged(primary_of(world))


@pytest.mark.parametrize("mode", slow_after(["quorum", "on"], 1))
def test_last_leader_does_not_wait_for_a_standby_with_a_torn_record(mode):
    """The DCS goes back before the new leader has listed a synchronous standby."""
    world = running(synchronous_mode=mode, use_pg_rewind=True)
    old, backup = primary_of(world), world.dcs.keys
    world.kill_host(old)
    wait_for_another_primary(world, old, within=40)
    world.clients.is_writing = False
    new = primary_of(world)
    (standby,) = (world.postgres[name] for name in others(world, old, new))
    world.partition(new, DCS_ENDPOINT)
    run_until(world, lambda: standby.streaming and standby.timeline == 2, 5, "a stream")
    assert not world.dcs.keys.sync.standbys
    restart_dcs_with(world, backup, after=1)
    run_until(world, lambda: not world.primaries, 10, "a demotion")
    standby.torn_bytes = 10
    world.start(old)
    world.run(90)
    assert_stable(world)
    assert primary_of(world) == new


@pytest.mark.slow
def test_daemon_starting_on_restored_dcs_checks_for_a_later_leader() -> None:
    """KNOW-06: the daemon has not seen the later state that the others have."""
    world = running(synchronous_mode="on")
    old, backup = switched_over(world)
    world.kill_host(old)
    world.run(60)
    restart_dcs_with(world, backup)
    world.start(old)
    run_until(world, lambda: world.primaries - {old} != set(), 8, "another leads")
    world.run(60)
    assert_stable(world)
    assert world.has_all_acknowledged(primary_of(world))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        pytest.param(
            5000050,
            ("31.1 restore_store 60 40.4", "71.1 cut_pair @primary,@sync 38.1"),
            id="KNOW-06: the backup lets a standby take over that has left sync",
        ),
        pytest.param(
            5000071,
            (
                "38.91 suspend_host @primary 60",
                "126.54 empty_store 34",
                "126.54 replace_host @sync 20.5654",
                "138.74 slow_watch 58 4.7",
            ),
            id="KNOW-05: the watch of a newcomer is late",
        ),
    ],
)
def test_invariants_hold_with_early_takeover(
    seed: int, faults: tuple[str, ...]
) -> None:
    settings = {"synchronous_mode": "on", "takeover_after": 2}
    schedule = sort_faults(map(parse_fault, faults))
    result = simulate(RunSpec(("pg1", "pg2", "pg3"), seed, schedule, settings))
    assert not result.has_failed, result.reason
