"""In failsafe mode, a DCS outage alone stops no writes and moves no leader (P-FSAFE-01)."""

from dataclasses import replace

import pytest

from regnal.actors.election import lease
from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import build_cluster, simulate
from regnal.verdict.writes import write_availability
from tests.pages import ROOT

pytestmark = pytest.mark.heavy

CONFIGURATIONS = ROOT / "tests/soak/configurations"
SHORT_LEASE = {"ttl": 8, "loop_wait": 2, "retry_timeout": 5}


def run(faults, configuration="sample.yml", members=3, seed=1, **settings):
    cluster, _ = build_simulated_cluster(CONFIGURATIONS / configuration, members)
    spec = cluster.run(seed, sort_faults(map(parse_fault, faults.split("; "))))
    return simulate(replace(spec, settings={**spec.settings, **settings}))


@pytest.mark.slow_cases
@pytest.mark.parametrize("members", [2, 3])
@pytest.mark.parametrize(
    "faults",
    [
        "32 stall_store 45",
        "32 stall_store 33; 32 slow_network store 53 3.5",
        "32 store_down 45",
        "32 store_unreachable 45",
        "32 slow_network store 45 6",
    ],
)
def test_sample_keeps_writing(faults, members):
    result = run(faults, members=members)
    assert (result.reason, result.outages, result.ended_terms) == ("", (), 0)


def test_a_short_lease_outlasts_a_stall():
    result = run("32 stall_store 20", **SHORT_LEASE)
    assert (result.reason, result.outages, result.ended_terms) == ("", (), 0)


def test_the_check_notices_a_leader_that_does_not_ask_the_members(monkeypatch):
    monkeypatch.setattr(lease, "failsafe_request_at", lambda _: None)
    assert "a DCS outage alone stopped writes" in run("32 stall_store 35").reason


@pytest.mark.slow
def test_a_stall_stops_writes_without_failsafe_mode():
    result = run("32 stall_store 35", "quorum.yml")
    assert not result.has_failed, result.reason
    assert result.outages


def test_the_verdict_follows_a_primary_that_has_lost_only_the_dcs():
    cluster, _ = build_simulated_cluster(CONFIGURATIONS / "sample.yml", 3)
    faults = ("31 cut_from_store @primary 90", "70 kill_host @primary 90")
    world = build_cluster(cluster.run(1, sort_faults(map(parse_fault, faults))), None)
    world.start()
    world.start_traffic()
    world.run(69)
    settings = world.settings_of("pg1")
    assert world.dcs.view().leader is None
    assert write_availability(world.dcs.view(), settings) == "accepted"
    world.run(10)
    assert not world.primaries
    assert write_availability(world.dcs.view(), settings) != "accepted"
