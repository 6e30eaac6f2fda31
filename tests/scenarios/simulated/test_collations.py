"""A member with other collations, or without a locale, leads only if no other can, or with consent."""

import pytest

from regnal.messages.cluster import DATABASE_REFUSED, MemberRisk
from regnal.messages.risks import RisksChecked
from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    others,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

MODES = {
    "election": {},
    "synchronous": {"synchronous_mode": "on"},
    "takeover": {"synchronous_mode": "quorum", "takeover_after": 2.0},
}


RESULTS = {
    "other version": RisksChecked(other_collations="de 2.17"),
    "no locale": RisksChecked(
        risks=(MemberRisk(code=DATABASE_REFUSED, text="refuses app", remedy="install"),)
    ),
}


@pytest.fixture(params=RESULTS)
def report_collations(request):
    def report(world: SimulatedCluster, *names: str) -> None:
        for name in names:
            world.deliver(name, RESULTS[request.param], "checks")
        world.run(25)

    return report


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("index", [0, 1])
def test_equal_member_replaces_a_lost_leader(report_collations, mode, index):
    """CHECK-02"""
    world = running(protocol=PROTOCOL, **MODES[mode])
    world.clients.is_writing = False
    leader = primary_of(world)
    different = others(world, leader)[index]
    report_collations(world, different)
    world.kill_host(leader)
    wait_for_another_primary(world, leader, 45)
    assert primary_of(world) != different


@pytest.mark.parametrize("mode", ["synchronous", "takeover"])
@pytest.mark.parametrize("loss", ["kill_host", "shut_down"])
def test_it_leads_if_no_other_member_can(report_collations, mode, loss):
    """CHECK-02"""
    world = running(protocol=PROTOCOL, **MODES[mode])
    leader = primary_of(world)
    report_collations(world, *others(world, leader))
    getattr(world, loss)(leader)
    wait_for_another_primary(world, leader, 45)
    world.check_nothing_is_lost(primary_of(world))


def test_it_leads_if_it_has_more_wal(report_collations):
    """CHECK-02"""
    world = running(protocol=PROTOCOL, **MODES["takeover"])
    leader = primary_of(world)
    different, behind = others(world, leader)
    report_collations(world, different)
    world.partition(leader, behind)
    world.run(0.5)
    world.kill_host(leader)
    wait_for_another_primary(world, leader, 45)
    assert primary_of(world) == different
    world.check_nothing_is_lost(different)


@pytest.mark.parametrize("index", [0, 1])
def test_switchover_without_a_candidate_avoids_it(report_collations, index):
    """CHECK-03"""
    world = running(protocol=PROTOCOL)
    leader = primary_of(world)
    different = others(world, leader)[index]
    report_collations(world, different)
    world.request_switchover(leader, None)
    wait_for_another_primary(world, leader, 20)
    assert primary_of(world) != different


def test_switchover_without_a_candidate_never_changes_the_collations(report_collations):
    """CHECK-03"""
    world = running(protocol=PROTOCOL)
    leader = primary_of(world)
    report_collations(world, *others(world, leader))
    world.request_switchover(leader, None)
    world.run(20)
    assert (primary_of(world), world.dcs.keys.failover) == (leader, None)

    report_collations(world, leader)
    world.request_switchover(leader, None)
    wait_for_another_primary(world, leader, 20)
