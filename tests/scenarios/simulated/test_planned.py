"""Planned changes: switchover, manual failover, shutdown, pause, restart."""

import pytest

from regnal.messages.postgres import RunPrePromote
from regnal.replay.simulation import operation_executor
from tests.actors.rest.requests import restart
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    others,
    phases_of,
    primary_of,
    rules_of,
    run_until,
    running,
    step_until,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy


def test_a_switchover_goes_to_the_best_and_needs_no_rewind() -> None:
    """ELEC-25, P-ELEC-02: the whole takes a few seconds, most of it a stop."""
    world = running()
    old = primary_of(world)
    clear_recorded_steps(world)
    world.request_switchover(old, None)
    wait_for_another_primary(world, old, within=5)
    world.run(20)
    assert_stable(world)
    assert "rewinding" not in phases_of(world, old)
    assert world.dcs.keys.failover is None


@pytest.mark.parametrize("position", [0, 1])
def test_a_switchover_goes_to_the_candidate_that_was_named(position: int) -> None:
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[position]
    world.request_switchover(old, candidate)
    world.run(20)
    assert_stable(world)
    assert primary_of(world) == candidate
    assert world.dcs.keys.failover is None


def test_a_switchover_loses_nothing_in_asynchronous_mode_either() -> None:
    """P-ELEC-02: a fast shutdown finishes once every standby has all WAL."""
    world = running()
    world.request_switchover(primary_of(world), None)
    world.run(20)
    world.check_nothing_is_lost(primary_of(world))


@pytest.mark.slow_cases
@pytest.mark.parametrize("keeps_lease", [True, False])
def test_a_pre_promote_that_outlasts_ttl_promotes_only_with_the_lease(
    keeps_lease: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers safety invariant 1."""
    world = running(callbacks={"pre_promote": True})
    monkeypatch.setitem(operation_executor.DURATIONS, RunPrePromote, (45.0, 45.0))
    old = primary_of(world)
    candidate = others(world, old)[0]
    world.request_switchover(old, candidate)
    world.run(15)
    if not keeps_lease:
        world.partition(candidate, "store")
    world.run(40)
    assert (candidate in world.primaries) == keeps_lease


@pytest.mark.slow
def test_switchover_to_unresponsive_candidate_is_canceled() -> None:
    """docs/internals.md, flow 4: without confirmation the key is reacquired and the request is
    discarded.
    """
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[0]
    world.request_switchover(old, candidate)
    run_until(world, lambda: not world.primaries, 10, "the primary stops")
    world.members[candidate].freeze()
    world.run(20)
    assert world.primaries != {candidate}
    assert len(world.primaries) == 1
    assert world.dcs.keys.failover is None
    world.members[candidate].thaw()
    world.run(20)
    assert_stable(world)
    assert primary_of(world) != candidate


@pytest.mark.slow
def test_a_candidate_that_dies_with_the_key_is_replaced_when_its_lease_ends() -> None:
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[0]
    world.request_switchover(old, candidate)
    wait_for_another_primary(world, old, within=10)
    world.run(1)  # pg_rewind cannot handle a timeline that two servers started
    world.kill_host(candidate)
    wait_for_another_primary(world, candidate, within=35)
    world.run(10)
    world.start(candidate)
    world.run(30)
    assert_stable(world)


def test_a_switchover_to_a_dead_candidate_is_refused() -> None:
    """P-ELEC-17: the request is rejected before PostgreSQL is stopped."""
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[0]
    world.kill_host(candidate)
    world.write_outages.clear()
    world.request_switchover(old, candidate)
    world.run(20)
    assert primary_of(world) == old
    assert world.dcs.keys.failover is None
    assert world.write_outages == []


def test_switchover_naming_the_wrong_leader_is_discarded() -> None:
    world = running()
    leader = primary_of(world)
    world.request_switchover(others(world, leader)[0], None)
    world.run(20)
    assert primary_of(world) == leader
    assert world.dcs.keys.failover is None


def test_a_failover_by_hand_goes_to_the_candidate() -> None:
    """ELEC-25: a manual failover also works in a healthy cluster."""
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[1]
    world.request_switchover(None, candidate)
    world.run(20)
    assert_stable(world)
    assert primary_of(world) == candidate


def test_a_failover_by_hand_works_without_a_leader() -> None:
    world = running()
    old = primary_of(world)
    candidate = others(world, old)[1]
    world.configure(maximum_lag_on_failover=0)
    world.kill_host(old)
    world.request_switchover(None, candidate)
    world.run(40)
    assert world.primaries == {candidate}
    assert world.dcs.keys.failover is None


def test_failover_to_absent_member_falls_back_to_an_election() -> None:
    world = running()
    old = primary_of(world)
    dead, alive = others(world, old)
    world.kill_host(dead)
    world.kill_host(old)
    world.request_switchover(None, dead)
    world.run(45)
    assert world.primaries == {alive}


def test_a_leader_that_is_shut_down_hands_over() -> None:
    """ELEC-16, P-ELEC-02: failover is immediate and does not wait for lease expiry."""
    world = running()
    old = primary_of(world)
    world.shut_down(old)
    wait_for_another_primary(world, old, within=5)
    world.run(20)
    world.check_nothing_is_lost(primary_of(world))
    world.kill_daemon(old)
    world.start(old)
    world.run(20)
    assert_stable(world)


@pytest.mark.parametrize("returns", [True, False])
def test_standby_waits_for_stopped_leader_with_unreplicated_rows(
    returns: bool,
) -> None:
    """ELEC-16, P-ELEC-02: the stopped member is not listed as leader, but no standby
    takes over without the rows before the lease would have expired.
    """
    world = running("a", "b")
    leader = primary_of(world)
    (standby,) = others(world, leader)
    world.kill_host(standby)
    world.run(5)
    world.shut_down(leader)
    run_until(world, lambda: world.dcs.keys.lock is None, 5, "the lease is let go")
    assert not world.has_all_acknowledged(standby)
    world.start(standby)
    world.run(20)
    assert world.primaries == set()
    if returns:
        world.kill_daemon(leader)
        world.start(leader)
        run_until(world, lambda: world.primaries == {leader}, 10, "it leads again")
        world.check_nothing_is_lost(leader)
        world.run(20)
        assert_stable(world)
    else:
        run_until(world, lambda: world.primaries == {standby}, 15, "the lease's time")


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_synchronous_standby_replaces_a_leader_whose_wal_senders_exited_first(
    mode: str,
) -> None:
    """SYNC-20: all of the leader's processes receive SIGTERM, so that no standby gets the
    shutdown checkpoint.
    """
    world = running(synchronous_mode=mode)
    leader = primary_of(world)
    world.shut_down(leader)
    server = world.postgres[leader]
    run_until(world, lambda: server.stopping, 5, "the shutdown")
    for standby in others(world, leader):
        world.postgres[standby].streaming = False
        world.partition(leader, standby)
    run_until(world, lambda: not server.running, 10, "the exit")
    world.heal()
    wait_for_another_primary(world, leader, within=5)
    successor = primary_of(world)
    assert "acquire_as_the_best_candidate" in rules_of(world, successor)
    world.check_nothing_is_lost(successor)
    world.start(leader)
    world.run(30)
    assert_stable(world)


def test_a_standby_that_is_shut_down_leaves_the_lease_alone() -> None:
    world = running()
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.write_outages.clear()
    world.shut_down(standby)
    world.run(40)
    assert primary_of(world) == leader
    assert not world.postgres[standby].running
    assert world.write_outages == []


def test_a_successor_without_a_daemon_is_passed_over_at_shutdown() -> None:
    """ELEC-16: the remaining standby does not wait for the handed-over key to expire."""
    world = running()
    leader = primary_of(world)
    successor, remaining = others(world, leader)
    world.kill_daemon(successor)
    world.shut_down(leader)
    run_until(world, lambda: world.primaries == {remaining}, 10, "a failover")
    assert "withdraw_the_hand_over_before_exiting" in rules_of(world, leader)
    world.check_nothing_is_lost(remaining)


def test_a_slow_successor_that_has_just_started_leads_in_failsafe_mode() -> None:
    """It could not win an election without the former leader, whose host is then rebooting."""
    world = running("a", "b", synchronous_mode="quorum", failsafe_mode=True)
    leader = primary_of(world)
    (successor,) = others(world, leader)
    world.kill_daemon(successor)
    world.start(successor)
    world.run(5)
    world.shut_down(leader)
    step_until(world, lambda: "hand_the_lease_over" in rules_of(world, leader))
    world.freeze(successor)
    world.run(2.5)
    world.thaw(successor)
    run_until(world, lambda: world.primaries == {successor}, 3, "a failover")
    world.check_nothing_is_lost(successor)


def test_leader_shuts_down_during_dcs_outage() -> None:
    """ELEC-18: PostgreSQL stops, and the daemon exits without waiting for the DCS."""
    world = running()
    leader = primary_of(world)
    world.partition_dcs()
    world.run(1)
    world.shut_down(leader)
    run_until(world, lambda: not world.postgres[leader].running, 5, "PostgreSQL stops")
    ended = run_until(
        world,
        lambda: "complete_the_shutdown" in rules_of(world, leader),
        10,
        "the daemon may end",
    )
    assert ended < 10


def test_no_failover_during_pause() -> None:
    world = running()
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    world.kill_host(leader)
    clear_recorded_steps(world)
    world.run(120)
    assert world.primaries == set()
    assert phases_of(world, standby) == []
    world.configure(paused=False)
    world.run(30)
    assert len(world.primaries) == 1


@pytest.mark.slow_cases
@pytest.mark.parametrize("daemon_state", ["killed", "frozen"])
def test_no_promotion_after_pause_while_an_unmanaged_primary_runs(
    daemon_state: str,
) -> None:
    """Invariant 1: nothing fences it during a pause, so the others probe it directly."""
    world = running()
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    if daemon_state == "killed":
        world.kill_daemon(leader)
    else:
        world.freeze(leader)
    world.run(60)
    assert world.dcs.keys.lock is None
    world.configure(paused=False)
    world.resumed_at = float("inf")  # the administrator is responsible for it
    world.run(60)
    assert world.primaries == {leader}
    assert "stand_back_for_a_running_primary" in rules_of(world, standby)
    assert "its daemon does not respond" in (world.get_status_document(standby) or "")
    if daemon_state == "killed":
        world.start(leader)
    else:
        world.thaw(leader)
    world.run(30)
    assert world.primaries == {leader}
    assert world.dcs.keys.lock is not None


@pytest.mark.slow
def test_in_pause_a_postgres_stopped_by_hand_stays_stopped() -> None:
    """PAUSE-10, PAUSE-03: the lease is released."""
    world = running()
    leader = primary_of(world)
    world.configure(paused=True)
    world.run(5)
    world.kill_postgres(leader)
    world.run(60)
    assert world.primaries == set()
    assert not world.postgres[leader].running
    assert world.dcs.keys.lock is None


@pytest.mark.slow
def test_in_pause_a_restart_starts_what_was_stopped_by_hand() -> None:
    """PAUSE-02, REST-18: each server is started in its previous role."""
    world = running()
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    for name in (leader, standby):
        world.kill_postgres(name)
    world.run(30)
    for name in (leader, standby):
        world.deliver(name, restart(request=world.next_request()))
        world.run(10)
    assert world.primaries == {leader}
    assert world.postgres[standby].upstream == leader
    world.configure(paused=False)
    world.run(30)
    assert_stable(world)


def test_dcs_outage_during_pause_stops_no_server() -> None:
    world = running()
    leader = primary_of(world)
    world.configure(paused=True)
    world.run(5)
    world.write_outages.clear()
    world.partition_dcs()
    world.run(120)
    assert world.primaries == {leader}
    world.heal()
    world.run(20)
    world.configure(paused=False)
    world.run(30)
    assert_stable(world)
    assert primary_of(world) == leader
    assert world.write_outages == []


def test_in_pause_a_failover_to_a_named_member_works() -> None:
    world = running()
    leader = primary_of(world)
    candidate = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    world.kill_host(leader)
    world.run(40)
    assert world.primaries == set()
    world.request_switchover(None, candidate)
    world.run(10)
    assert world.primaries == {candidate}


@pytest.mark.slow
def test_in_pause_a_switchover_to_a_named_member_works() -> None:
    """PAUSE-02, PAUSE-10: the old primary follows it, and stays down once stopped
    manually.
    """
    world = running()
    leader = primary_of(world)
    candidate = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    world.request_switchover(leader, candidate)
    world.run(20)
    assert world.primaries == {candidate}
    assert world.postgres[leader].running
    assert world.postgres[leader].upstream == candidate
    world.kill_postgres(leader)
    world.run(60)
    assert not world.postgres[leader].running


@pytest.mark.parametrize("mode", ["off", "on"])
def test_the_only_member_resumes_as_primary_without_a_promotion(mode: str) -> None:
    """CONN-06: a start as a standby would empty unlogged tables."""
    world = running("a", synchronous_mode=mode)
    timeline = world.postgres["a"].timeline
    world.shut_down("a")
    run_until(world, lambda: world.dcs.keys.lock is None, 10, "the lease is released")
    world.kill_daemon("a")
    world.start("a")
    run_until(world, lambda: world.primaries == {"a"}, 10, "it is the primary again")
    assert world.postgres["a"].timeline == timeline
    world.check_nothing_is_lost("a")


def test_the_last_leader_resumes_after_the_keys_of_the_others_have_expired() -> None:
    """CONN-06: the whole cluster is down for longer than `ttl`."""
    world = running("a", "b")
    leader = primary_of(world)
    (replica,) = others(world, leader)
    timeline = world.postgres[leader].timeline
    world.kill_host(replica)
    world.run(2)
    world.shut_down(leader)
    run_until(world, lambda: world.dcs.keys.lock is None, 20, "the lease is released")
    world.kill_daemon(leader)
    world.run(60)
    world.start(leader)
    run_until(world, lambda: world.primaries == {leader}, 10, "it is the primary again")
    assert world.postgres[leader].timeline == timeline


def test_a_stopped_leader_does_not_resume_after_another_member_has_led() -> None:
    """CONN-06."""
    world = running("a", "b")
    first = primary_of(world)
    (second,) = others(world, first)
    world.shut_down(first)
    wait_for_another_primary(world, first, within=10)
    world.run(15)
    world.kill_host(second)
    world.run(45)
    world.kill_daemon(first)
    clear_recorded_steps(world)
    world.start(first)
    world.run(20)
    assert "resume_as_primary_after_a_shutdown" not in rules_of(world, first)
