"""Simulated incidents, and the policy that makes members ineligible.

The safety invariants are checked after every simulated event.
"""

from typing import Any

import pytest

from regnal.messages.base import MemberName
from regnal.messages.incidents import Incident, IncidentOpened
from regnal.replay.simulation.campaign import (
    draw_schedule,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    others,
    primary_of,
    rules_of,
    run_until,
    running,
    wait_for_another_primary,
)
from tests.scenarios.simulated.test_random_faults import NAMES, check

pytestmark = pytest.mark.heavy

CRASH_AT_ONCE: dict[str, Any] = {"primary_start_timeout": 0}
"""Settings with which a crash of the primary causes a failover instead of a restart."""

HELD: dict[str, Any] = {"min_time_between_failovers": 120, **CRASH_AT_ONCE}
LIMITED: dict[str, Any] = {"crash_loop_limit": 2, "crash_loop_window": 600}
TO_SETTLE = 25.0
"""Seconds for a promotion, for the standbys to follow, and for one healthy HA loop
cycle.
"""


def incidents(world: SimulatedCluster, name: MemberName) -> dict[str, Incident]:
    daemon = world.members[name].daemon
    assert daemon is not None
    memory = daemon.member.states["incidents"].memory
    return {incident.name: incident for incident in memory.incidents}


def only(world: SimulatedCluster, name: MemberName) -> Incident:
    (incident,) = incidents(world, name).values()
    return incident


def fail_over(world: SimulatedCluster) -> MemberName:
    """Crash the primary and return the new leader."""
    old = primary_of(world)
    world.kill_postgres(old)
    wait_for_another_primary(world, old, within=5)
    world.run(TO_SETTLE)
    return primary_of(world)


def opened(world: SimulatedCluster) -> list[IncidentOpened]:
    return [
        message
        for member in world.members.values()
        for recorded in member.steps
        for message in recorded.step.emitted
        if isinstance(message, IncidentOpened)
    ]


def test_a_failover_is_one_incident_on_every_member_and_settles() -> None:
    world = running(**CRASH_AT_ONCE)
    old = primary_of(world)
    new = fail_over(world)
    names = {only(world, name).name for name in world.members}
    assert len(names) == 1
    assert names.pop().startswith("reign-")
    for name in world.members:
        incident = only(world, name)
        assert (incident.member, incident.leader) == (old, new)
        assert incident.change == "automatic"
        assert incident.is_settled
        assert incident.is_open
    world.acknowledge(old)
    world.run(1)
    assert not only(world, old).is_open


def test_switchover_needs_no_acknowledgment() -> None:
    world = running()
    old = primary_of(world)
    new = others(world, old)[0]
    world.request_switchover(old, new)
    world.run(TO_SETTLE)
    assert primary_of(world) == new
    for name in world.members:
        incident = only(world, name)
        assert incident.weight == "notice"
        assert incident.change == "planned"
        assert not incident.is_open


def test_a_leader_whose_daemon_is_stopped_hands_over_without_an_incident() -> None:
    world = running()
    old = primary_of(world)
    world.shut_down(old)
    wait_for_another_primary(world, old, within=10)
    for name in others(world, old):
        assert only(world, name).weight == "notice"


def test_a_leader_that_is_cut_off_has_one_incident() -> None:
    """Losing the DCS, the demotion and the end of the term form one incident."""
    world = running()
    old = primary_of(world)
    world.partition(old, "store")
    wait_for_another_primary(world, old, within=60)
    world.run(30)
    world.heal()
    world.run(60)
    assert_stable(world)
    incident = only(world, old)
    assert incident.what == "reign_ended"
    assert len(incident.includes) == 1
    assert incident.is_settled
    assert {only(world, name).name for name in world.members} == {incident.name}


@pytest.mark.slow
def test_an_idle_cluster_has_no_incidents() -> None:
    world = running()
    world.run(120)
    assert opened(world) == []


def test_incidents_survive_a_daemon_restart() -> None:
    world = running(**CRASH_AT_ONCE)
    fail_over(world)
    standby = others(world, primary_of(world))[0]
    before = only(world, standby)
    world.kill_daemon(standby)
    world.run(5)
    world.start(standby)
    world.run(5)
    assert only(world, standby) == before
    assert [o.incident for o in opened(world) if o.incident == before.name] == (
        [before.name] * 3
    )


@pytest.mark.slow
def test_by_default_one_failover_follows_another() -> None:
    world = running(**CRASH_AT_ONCE)
    first = fail_over(world)
    assert fail_over(world) != first
    assert_stable(world)


def lose_the_host_of_the_primary(world: SimulatedCluster) -> MemberName:
    old = primary_of(world)
    world.kill_host(old)
    return old


def test_a_second_failover_is_held_until_its_time() -> None:
    world = running(**HELD)
    fail_over(world)
    lose_the_host_of_the_primary(world)
    clear_recorded_steps(world)
    world.run(80)
    assert world.primaries == set()
    fired = [rules_of(world, name) for name in world.members]
    assert any("hold_the_failover_after_a_recent_one" in rules for rules in fired)
    run_until(world, lambda: bool(world.primaries), 30, "a primary")


@pytest.mark.slow
def test_an_acknowledgement_ends_the_hold() -> None:
    world = running(**HELD)
    fail_over(world)
    old = lose_the_host_of_the_primary(world)
    world.run(60)
    assert world.primaries == set()
    for name in others(world, old):
        world.acknowledge(name)
    wait_for_another_primary(world, old, within=5)


def test_a_manual_failover_is_not_held() -> None:
    world = running(**HELD)
    fail_over(world)
    old = lose_the_host_of_the_primary(world)
    world.run(60)
    assert world.primaries == set()
    candidate = others(world, old)[0]
    world.request_switchover(None, candidate)
    run_until(world, lambda: world.primaries == {candidate}, 10, "the candidate")


def test_a_switchover_is_not_held_and_holds_nothing() -> None:
    world = running(**HELD)
    first = fail_over(world)
    candidate = others(world, first)[0]
    world.request_switchover(first, candidate)
    run_until(world, lambda: world.primaries == {candidate}, 10, "the candidate")


@pytest.mark.slow
def test_the_leader_itself_may_lead_again_while_failovers_are_held() -> None:
    """Its PostgreSQL crashes, and no other member may take over."""
    world = running(**HELD)
    leader = fail_over(world)
    world.kill_postgres(leader)
    run_until(world, lambda: world.primaries == {leader}, 60, "the same primary")
    world.run(60)
    assert_stable(world)


@pytest.mark.slow
def test_a_restarted_standby_holds_the_failover_still() -> None:
    world = running(**HELD)
    fail_over(world)
    old = lose_the_host_of_the_primary(world)
    for name in others(world, old):
        world.kill_daemon(name)
        world.run(1)
        world.start(name)
    world.run(60)
    assert world.primaries == set()
    for name in others(world, old):
        world.acknowledge(name)
    wait_for_another_primary(world, old, within=5)


def crash_twice(world: SimulatedCluster) -> MemberName:
    leader = primary_of(world)
    world.kill_postgres(leader)
    run_until(world, lambda: world.primaries == {leader}, 5, "it is started again")
    world.run(20)
    world.kill_postgres(leader)
    return leader


@pytest.mark.slow
def test_a_crash_loop_ends_with_another_primary() -> None:
    world = running(**LIMITED)
    old = crash_twice(world)
    assert wait_for_another_primary(world, old, within=5) < 5
    assert "give_the_lease_up_after_too_many_crashes" in rules_of(world, old)
    world.run(60)
    assert_stable(world)
    assert '"barred": true' in (world.get_status_document(old) or "")


def test_without_a_limit_it_is_started_again_and_again() -> None:
    world = running()
    leader = crash_twice(world)
    for _ in range(3):
        run_until(world, lambda: world.primaries == {leader}, 5, "it is started again")
        world.run(20)
        world.kill_postgres(leader)


@pytest.mark.parametrize("names", [("a",), ("a", "b")])
def test_crash_looping_member_is_eligible_after_acknowledgment(
    names: tuple[str, ...],
) -> None:
    """No other member can be the leader, so only an acknowledgment ends the outage."""
    world = running(*names, **LIMITED)
    old = primary_of(world)
    for name in others(world, old):
        world.kill_host(name)
    assert crash_twice(world) == old
    world.run(100)
    assert world.primaries == set()
    assert "leave_the_lead_to_others_after_too_many_crashes" in rules_of(world, old)
    world.acknowledge(old)
    run_until(world, lambda: world.primaries == {old}, 30, "it leads again")


def test_a_barred_member_that_is_ahead_does_not_keep_others_from_leading() -> None:
    """The other member returns when the ineligible one is a standby with more rows."""
    world = running("a", "b", **LIMITED, maximum_lag_on_failover=1 << 40)
    old = primary_of(world)
    (behind,) = others(world, old)
    world.kill_host(behind)
    crash_twice(world)
    world.run(60)
    assert world.primaries == set()
    world.start(behind)
    run_until(world, lambda: world.primaries == {behind}, 90, "the other leads")


def test_a_barred_member_stays_barred_over_a_restart_of_its_daemon() -> None:
    world = running("a", **LIMITED)
    crash_twice(world)
    world.run(30)
    world.kill_daemon("a")
    world.run(1)
    world.start("a")
    world.run(60)
    assert world.primaries == set()
    world.acknowledge("a")
    run_until(world, lambda: world.primaries == {"a"}, 40, "it leads again")


POLICY: dict[str, Any] = {
    "min_time_between_failovers": 60,
    "crash_loop_limit": 2,
    "crash_loop_window": 120,
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [101, 102])
def test_invariants_hold_with_incident_policy(seed: int) -> None:
    """A member that is ineligible at the end is acknowledged by the administrator."""
    schedule = draw_schedule(PROFILES["hell"], 0.1, NAMES, seed)
    check(next(split_into_runs(ClusterSpec(NAMES, POLICY), schedule, seed)))
