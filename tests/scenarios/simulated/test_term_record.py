"""The term record in simulated clusters: stalled replay, a restored DCS, and two branches."""

import pytest

from regnal.actors.election import term_records
from regnal.actors.election.rules import RULES
from regnal.actors.foreign import rules as foreign
from regnal.messages.postgres import PromotePostgres
from regnal.messages.requests import ReinitializeRequested
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.fault_effects import _bring_dcs_up
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.leadership_faults import (
    a_restored_key_names_a_running_primary,
)
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.simulation.world import ADMINISTRATOR, SimulatedCluster
from tests.examples import slow_after
from tests.mutations.mutant import patched
from tests.mutations.old_behaviours import scenario_run
from tests.mutations.term_mutants import IGNORE_STALLED_REPLAY
from tests.scenarios.simulated.builders import (
    ACTORS,
    assert_stable,
    clear_recorded_steps,
    others,
    primary_of,
    rules_of,
    running,
    step_until,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

SETTINGS = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}


def outage_with_a_hung_standby(standby):
    faults = (f"31 hang_replay {standby} 200", "40 kill_host @primary 170")
    schedule = sort_faults(map(parse_fault, faults))
    settings = {**SETTINGS, "synchronous_mode": "quorum"}
    result = simulate(RunSpec(("a", "b", "c"), 1, schedule, settings))
    return max(outage.duration for outage in result.outages)


@pytest.mark.slow
def test_standby_whose_replay_hangs_does_not_win_a_tie():
    standbys = ("@standby", "@last")
    assert max(map(outage_with_a_hung_standby, standbys)) < SETTINGS["ttl"] + 5
    with patched(*IGNORE_STALLED_REPLAY):
        assert max(map(outage_with_a_hung_standby, standbys)) > SETTINGS["ttl"] + 20


def test_replaced_primary_does_not_pass_the_health_check_with_a_restored_key():
    result = simulate(scenario_run(a_restored_key_names_a_running_primary, "off", 2))
    assert not result.has_failed, result.reason


def restore(world, backup, outage=1):
    world.dcs.go_down(backup)
    world.run(outage)
    _bring_dcs_up(world)


def fork(mode, *, is_old=False, is_removed=False):
    """Return a cluster whose first leader has resumed from a restored DCS while the others were
    down, that leader, its successor, and the rows that only the successor's branch has.
    """
    world = running(synchronous_mode=mode, use_pg_rewind=True, **SETTINGS)
    if is_old:
        use_up_the_ancestors(world)
    first, backup = primary_of(world), world.dcs.keys
    world.kill_host(first)
    wait_for_another_primary(world, first, 30)
    world.run(10)
    second = primary_of(world)
    rows = set(world.acknowledged) & world.rows(second) - world.rows(first)
    for name in others(world, first):
        world.kill_host(name)
    # No running member knows of these rows, so the invariants must not require them.
    world.clients.is_writing = False
    world.acknowledged.clear()
    world._complete.clear()
    if is_removed:
        world.dcs.change(ClusterKeys(revision=world.dcs.keys.revision))
    else:
        restore(world, backup)
    world.start(first)
    world.run(30)
    assert world.primaries == {first}
    world.start(*others(world, first))
    world.run(40)
    return world, first, second, rows


@pytest.mark.parametrize("mode", slow_after(["quorum", "off"], 1))
def test_members_of_another_branch_keep_their_data_until_reinitialized(mode):
    world, first, _, rows = fork(mode)
    assert rows
    for name in others(world, first):
        assert rows <= world.rows(name)
        assert not world.postgres[name].streaming
        assert not world.snapshots[name].is_replica
        assert (
            f"reinit {world.settings_of(name).scope} {name}"
            in world.get_status_document(name)
        )

    for name in others(world, first):
        world.request(
            name,
            ReinitializeRequested(
                request="r", caller=ADMINISTRATOR, force=True, from_leader=True
            ),
            lambda _: None,
        )
    world.run(60)
    assert_stable(world)
    assert world.primaries == {first}


def assert_branch_is_kept(world, first, rows):
    for name in others(world, first):
        assert world.authority_of(name) == "forked"
        assert rows <= world.rows(name)


def delete_sync_key(world):
    world.dcs.change(world.dcs.keys._replace(sync=None))


def test_branches_are_recognized_after_a_wipe_that_looks_like_a_removal():
    world, first, _, rows = fork("quorum", is_removed=True)
    assert_branch_is_kept(world, first, rows)


def test_deleting_the_sync_key_does_not_resolve_a_fork():
    world, first, _, rows = fork("off")
    delete_sync_key(world)
    world.run(30)
    assert_branch_is_kept(world, first, rows)


@pytest.mark.slow
def test_fork_outlasts_the_listed_ancestors(monkeypatch):
    monkeypatch.setattr(term_records, "MAX_ANCESTORS", 2)
    world, first, _, rows = fork("off")
    for _ in range(5):
        world.kill_host(first)
        world.run(25)
        world.start(first)
        world.run(30)
    assert world.dcs.keys.sync.term.number > 5
    assert_branch_is_kept(world, first, rows)


@pytest.mark.parametrize("mode", slow_after(["off", "quorum"], 1))
@pytest.mark.parametrize("is_leader_lost", [False, True])
def test_ancestry_outlasts_the_sync_key(mode, is_leader_lost):
    world = running(synchronous_mode=mode, use_pg_rewind=True, **SETTINGS)
    before = world.dcs.keys.sync.term
    if is_leader_lost:
        world.kill_host(before.holder)
    delete_sync_key(world)
    world.run(30)
    world.repair_all()
    world.run(30)
    assert_stable(world)
    assert world.dcs.keys.sync.term.descends_from(before)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["quorum", "off"])
def test_failover_to_the_other_branch_makes_it_the_clusters(mode, monkeypatch):
    monkeypatch.setattr(term_records, "MAX_ANCESTORS", 3)
    world, _, second, rows = fork(mode, is_old=True)
    world.request_switchover(None, second)
    world.run(90)
    assert_stable(world)
    assert world.primaries == {second}
    assert all(rows <= world.rows(name) for name in world.members)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["quorum", "off"])
def test_rules_for_mixed_clusters_do_not_fire_in_a_cluster_of_this_release(mode):
    world = running(synchronous_mode=mode, use_pg_rewind=True, **SETTINGS)
    clear_recorded_steps(world)
    backup, fired = world.dcs.keys, set()
    for fault in (
        lambda: world.kill_daemon(primary_of(world)),
        lambda: world.request_switchover(primary_of(world), None),
        lambda: restore(world, backup),
        lambda: world.dcs.delete_leader_key(),
    ):
        fault()
        world.run(2)
        world.repair_all()
        world.run(40)
        assert_stable(world)
        fired.update(*(rules_of(world, name) for name in world.members))
    assert "claim_the_term_of_the_primary" in fired
    assert fired.isdisjoint(
        rule.__name__ for rule in RULES if rule.__module__ == foreign.__name__
    )


@pytest.mark.parametrize(
    ("fault", "delay"), [("kill_daemon_and_guard", 3.0), ("kill_host", 0.0)]
)
def test_history_written_across_a_restore_does_not_hide_the_rollback(fault, delay):
    """The successor repeats a write of `history` that the outage of the DCS has interrupted."""
    world = running(synchronous_mode="quorum", use_pg_rewind=True, **SETTINGS)
    first, backup = primary_of(world), world.dcs.keys
    getattr(world, fault)(first)
    wait_for_another_primary(world, first, 30)
    world.run(10)
    (second,) = world.primaries - {first}
    rows = set(world.acknowledged) & world.rows(second) - world.rows(first)

    restore(world, backup._replace(history=world.dcs.keys.history))
    world.run(delay)
    world.start(first)
    world.run(90)

    assert_stable(world)
    assert rows
    assert rows <= world.rows(primary_of(world))


def test_responses_from_before_a_promotion_do_not_count_after_a_restore():
    """The restored key makes the first leader the last one again, within one round of probes."""
    settings = {**SETTINGS, "loop_wait": 3}
    world = running(seed=4, synchronous_mode="quorum", use_pg_rewind=True, **settings)
    world.clients.is_writing = False
    world.run(1)
    first, backup = primary_of(world), world.dcs.keys
    world.kill_daemon_and_guard(first)
    wait_for_another_primary(world, first, 30)

    world.run(0.1)
    restore(world, backup, outage=2.3)
    world.run(0.2)
    world.start(first)
    world.run(60)

    assert_stable(world)


def create_config_key(world):
    keys = world.dcs.keys
    world.dcs.change(keys._replace(config=keys.config or ("{}", keys.revision + 1)))
    world.run(2)


@pytest.mark.slow
def test_restore_across_an_upgrade_does_not_revive_a_former_standby():
    world = running(synchronous_mode="on", use_pg_rewind=True, **SETTINGS)
    create_config_key(world)
    backup, leader = world.dcs.keys, primary_of(world)
    (former,) = backup.sync.standbys
    world.upgrade_operator.upgrade(holds_back=False)
    world.run(45)
    world.partition(former, leader)
    world.run(70)
    world.kill_host(leader)
    world.network.heal()

    restore(world, backup)
    world.run(60)

    assert world.has_all_acknowledged(primary_of(world))


@pytest.mark.parametrize("seed", slow_after([4, 23, 0, 1, 2], 2))
@pytest.mark.parametrize("is_wiped", [False, True])
def test_member_that_missed_a_change_does_not_write_its_settings_back(seed, is_wiped):
    world = running(seed=seed, **SETTINGS)
    create_config_key(world)
    backup = world.dcs.keys
    world.edit_configuration(loop_wait=4)
    world.run(2)
    world.partition(others(world, primary_of(world))[1], "store")
    world.edit_configuration(synchronous_mode="quorum", synchronous_mode_strict=True)
    world.run(8)

    world.dcs.go_down(ClusterKeys() if is_wiped else backup)
    world.run(1)
    world.network.heal()
    _bring_dcs_up(world)
    world.run(40)

    assert_stable(world)
    assert all(world.settings_of(name).is_synchronous for name in world.members)


@pytest.mark.slow
def test_restore_of_a_mixed_cluster_leaves_no_member_on_another_branch():
    patroni = {"d": {"protocol": 0}}
    world = running(*"abcd", seed=5, overrides=patroni, use_pg_rewind=True, **SETTINGS)
    for name in "ab":
        backup = world.dcs.keys
        world.request_switchover(None, name)
        world.run(12)
    world.kill_host("c")
    restore(world, backup)
    world.run(40)
    world.start("c")
    world.run(40)
    assert_stable(world)


@pytest.mark.slow
def test_record_of_a_previous_cluster_does_not_demote_a_new_one():
    previous = running(synchronous_mode="quorum", **SETTINGS)
    previous.request_switchover(primary_of(previous), None)
    previous.run(10)
    left = previous.dcs.keys.sync
    term = left.term.model_copy(update={"system": "1"})
    world = SimulatedCluster(
        ("a", "b", "c"), ACTORS, synchronous_mode="quorum", **SETTINGS
    )
    world.dcs.change(
        world.dcs.keys._replace(sync=left.model_copy(update={"term": term}))
    )
    (founder, *rest) = (*others(world, term.holder), term.holder)

    world.start(founder)
    world.run(15)
    world.start(*rest)
    world.start_traffic()
    world.run(30)

    assert_stable(world)
    assert (world.primaries, world.postgres[founder].timeline) == ({founder}, 1)


@pytest.mark.parametrize("mode", slow_after(["quorum", "on"], 1))
def test_claim_is_given_back_if_the_daemon_is_stopped_before_the_promotion(mode):
    world = running(synchronous_mode=mode, **SETTINGS)
    leader, candidate = primary_of(world), world.dcs.keys.sync.standbys[0]
    world.hosts[candidate].extra_delays[PromotePostgres] = 20
    world.request_switchover(leader, candidate)
    step_until(world, lambda: world.dcs.keys.sync.leader != leader)
    world.run(2)

    world.shut_down(candidate)

    wait_for_another_primary(world, candidate, within=30)


def use_up_the_ancestors(world):
    for _ in range(term_records.MAX_ANCESTORS + 2):
        leader = primary_of(world)
        world.request_switchover(leader, None)
        wait_for_another_primary(world, leader, 30)
        world.run(4)


@pytest.mark.slow
def test_backup_that_precedes_all_ancestors_is_recognized(monkeypatch):
    monkeypatch.setattr(term_records, "MAX_ANCESTORS", 3)
    world = running(use_pg_rewind=True, **SETTINGS)
    create_config_key(world)
    backup = world.dcs.keys
    use_up_the_ancestors(world)
    world.edit_configuration(synchronous_mode="quorum")
    world.run(10)

    restore(world, backup)
    world.run(40)

    assert_stable(world)
    assert all(world.settings_of(name).is_synchronous for name in world.members)


@pytest.mark.parametrize("fault", slow_after(["kill_daemon", "freeze_daemon"], 1))
def test_renewal_with_a_lower_ttl_shortens_the_lease_even_without_a_response(fault):
    faults = ("31 set_ttl 20", f"31.5:leader_renewed {fault} @sender 60")
    schedule = sort_faults(map(parse_fault, faults))
    result = simulate(RunSpec(("a", "b"), 1, schedule, {**SETTINGS, "ttl": 60}))
    assert not result.has_failed, result.reason
