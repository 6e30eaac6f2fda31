"""No automatic step discards data that nothing has damaged (invariant 9)."""

from pathlib import Path

import pytest

from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.limits import LIMITS
from regnal.replay.simulation.run import build_cluster, run_schedule
from tests.examples import slow_after
from tests.mutations import harm_mutants as mutants
from tests.mutations.mutant import patched
from tests.pages import ROOT

pytestmark = pytest.mark.heavy

SAMPLE = ROOT / "tests/soak/configurations/sample.yml"
QUORUM = ROOT / "tests/soak/configurations/quorum.yml"
ASYNCHRONOUS = ROOT / "tests/soak/configurations/asynchronous.yml"
FAILSAFE = ROOT / "tests/soak/configurations/failsafe.yml"


def run(configuration: Path, *faults, members=3, seed=1, writes=True):
    """Return the result and the cluster of a run."""
    cluster, _ = build_simulated_cluster(configuration, members)
    spec = cluster.run(seed, sort_faults(map(parse_fault, faults)))
    world = build_cluster(spec, None)
    world.clients.is_writing = writes
    world.scheduler.at(150, lambda: setattr(world.clients, "is_writing", True))
    return run_schedule(world, spec.schedule), world


HARM = {
    "drill": (ASYNCHRONOUS, mutants.TRUST_ANY_LATER_RECORD, "31 drill @last 45"),
    "restarted container": (
        SAMPLE,
        mutants.ABANDON_ANY_WAL,
        (
            "40 local_commits 2; 40 heavy_load 2 10; 40 thin_link @primary 5 1; "
            "41.8 kill_container @primary 5"
        ),
    ),
    "drill in quorum mode": (
        QUORUM,
        mutants.TRUST_ANY_LATER_RECORD,
        "31 drill_on_dcs_copy @last 45",
    ),
    "drill on a snapshot": (
        FAILSAFE,
        mutants.TRUST_ANY_LATER_RECORD,
        "31 drill_on_snapshot @last 45",
    ),
    "return while the leader is lost": (
        ASYNCHRONOUS,
        mutants.TRUST_ANY_LATER_RECORD,
        "31 drill_on_dcs_copy @last 45; 70 kill_host @primary 90",
    ),
    "return while all are stopped": (
        ASYNCHRONOUS,
        mutants.TRUST_ANY_LATER_RECORD,
        "31 drill_on_dcs_export @last 45; 60 stop_daemon @standby 60; 61 stop_daemon @primary 60",
    ),
}


@pytest.mark.parametrize("name", slow_after(list(HARM), 2))
def test_situation_does_no_harm_and_the_former_behavior_is_caught(name):
    configuration, patches, faults = HARM[name]
    result, _ = run(configuration, *faults.split("; "))
    assert (result.reason, result.limits) == ("", ())
    with patched(*patches):
        result, _ = run(configuration, *faults.split("; "))
    assert "invariant 9" in result.reason


def test_idle_leader_settles_the_dispute_of_a_member_from_a_drill():
    faults = ("31 drill @last 45", "100 kill_host @primary 90")
    result, _ = run(ASYNCHRONOUS, *faults, writes=False)
    assert (result.reason, result.limits, len(result.stranded)) == ("", (), 1)
    assert result.promotions == 1


@pytest.mark.parametrize(
    ("configuration", "limits"), [(SAMPLE, ()), (FAILSAFE, ("lag_limit",))]
)
def test_bulk_load_prevents_a_failover_only_with_a_lag_limit(configuration, limits):
    faults = ("31 thin_link @primary 30 2", "31 bulk_load 25 10")
    result, _ = run(configuration, *faults, "50 kill_host @primary 90")
    assert (result.reason, result.limits) == ("", limits)


@pytest.mark.slow
def test_members_follow_again_after_a_period_under_patroni():
    faults = ("31 under_patroni 115", "121 switchover -")
    assert run(FAILSAFE, *faults, seed=5)[0].reason == ""
    with patched(*mutants.NEVER_END_A_FORK):
        assert run(FAILSAFE, *faults, seed=5)[0].has_failed


@pytest.mark.parametrize("configuration", slow_after([SAMPLE, ASYNCHRONOUS], 1))
def test_leader_that_is_restored_by_hand_in_a_pause_leads(configuration):
    result, world = run(configuration, "31 restore_by_hand 35", "33 switchover -")
    assert (result.reason, result.limits) == ("", ())
    assert [world.postgres[name].timeline for name in world.members] == [1, 1, 1]


MEETS = {
    "second_cluster": (
        SAMPLE,
        2,
        "31 empty_store 20; 31 replace_host @last 5; 40 cut_off @primary 60",
    ),
    "revived_term": (
        SAMPLE,
        2,
        "31 restore_store 60 2; 32 kill_host @primary 65; 88 kill_host @primary 90",
    ),
    "deleted_leader_key": (
        ASYNCHRONOUS,
        3,
        "41 cut_off @primary 40; 41.5 delete_leader_key",
    ),
    "older_disk": (
        FAILSAFE,
        2,
        "31 restore_disk @sync 20; 50 kill_host @primary 120",
    ),
    "drill_meets_empty_dcs": (ASYNCHRONOUS, 3, "31 drill @last 45; 60 empty_store 40"),
    "drill_without_record": (
        ASYNCHRONOUS,
        2,
        "31 drill @last 100; 40 under_patroni 300; 130 kill_host @primary 200",
    ),
    "unfenced_primary": (ASYNCHRONOUS, 3, "31 kill_daemon_and_guard @primary 60"),
    "lost_candidates": (
        FAILSAFE,
        3,
        "31 replace_host @primary 30; 31 replace_host @sync 30",
    ),
    "disputed_term": (
        SAMPLE,
        2,
        "31 restore_store 60 20; 32 kill_host @primary 90; 92 stop_daemon @primary 25",
    ),
}


@pytest.mark.parametrize("limit", slow_after(list(MEETS), 1))
def test_run_that_meets_a_limit_is_reported_under_its_name(limit):
    configuration, members, faults = MEETS[limit]
    result, _ = run(configuration, *faults.split("; "), members=members)
    assert (result.reason, result.limits) == ("", (limit,))


def test_manual_names_every_limit():
    manual = (ROOT / "docs/architecture.md").read_text()
    assert [name for name in LIMITS if f"`{name}`" not in manual] == []


def test_short_outage_costs_no_commits_that_waited_for_no_standby():
    faults = (
        "31 local_commits 24",
        "31 heavy_load 15 3",
        "31 thin_link @primary 40 1",
        "55 cut_off @primary 4",
    )

    def lost_commits():
        _, world = run(SAMPLE, *faults)
        (leader,) = world.primaries
        return {one.row for one in world.clients.committed} - world.rows(leader)

    assert not lost_commits()
    with patched(*mutants.ABANDON_ANY_WAL):
        assert lost_commits()
