"""Simulated failures: which member becomes the leader, and how long the outage lasts.

The safety invariants are checked after every simulated event.
"""

import pytest

from regnal.messages.lease import AcquireLeader, RenewLeader
from regnal.replay.fakes.dcs import build_unconfirmed
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    ACTORS,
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

TTL = 30.0
MARGIN = 5.0
"""Seconds before lease expiry at which a primary steps down, with the default settings.
"""

SILENT_HOST = 1.5
"""Failover time beyond the lease for a powered-off host: 0.5 s for the probe timeout,
0.5 s to wait for WAL in flight, and up to 0.3 s for promotion.
"""


def test_a_primary_whose_host_dies_is_replaced_when_its_lease_ends() -> None:
    """ELEC-28: within ttl plus the timeouts. RWD-04: it rejoins by rewind."""
    world = running()
    old = primary_of(world)
    for name in others(world, old):
        world.partition(old, name)  # the last rows reach no standby
    world.run(1)
    world.kill_host(old)
    world.heal()
    took = wait_for_another_primary(world, old, within=TTL + SILENT_HOST)
    assert took > TTL - 10 - 1.5  # renewed every 10 s
    world.run(10)
    world.start(old)
    world.run(30)
    assert_stable(world)
    assert primary_of(world) != old
    assert "rewinding" in phases_of(world, old)


def with_short_leases(**settings: bool) -> SimulatedCluster:
    """Return a cluster whose DCS grants a lease that is shorter than `loop_wait`."""
    world = running(ttl=90, loop_wait=30, retry_timeout=30, **settings)
    world.dcs.max_ttl = 24.0
    world.run(40)
    clear_recorded_steps(world)
    return world


@pytest.mark.slow
def test_a_short_lease_is_renewed_in_time_and_ends_before_the_next_begins() -> None:
    world = with_short_leases()
    old = primary_of(world)
    world.run(100)
    assert phases_of(world, old) == []
    world.partition(old, DCS_ENDPOINT)
    wait_for_another_primary(world, old, within=24 + SILENT_HOST)
    assert old not in world.primaries


def test_failsafe_mode_extends_a_short_lease() -> None:
    world = with_short_leases(failsafe_mode=True)
    leader = primary_of(world)
    world.dcs.is_down = True
    world.run(120)
    assert phases_of(world, leader) == []


def test_a_former_primary_that_may_not_be_rewound_is_rebuilt_if_allowed() -> None:
    world = running(
        use_pg_rewind=False, remove_data_directory_on_diverged_timelines=True
    )
    old = primary_of(world)
    world.partition(old, others(world, old)[0])
    world.partition(old, others(world, old)[1])
    world.run(1)
    world.kill_host(old)
    world.run(40)
    world.heal()
    world.start(old)
    world.run(40)
    assert_stable(world)
    assert "cloning" in phases_of(world, old)


def test_a_postmaster_that_dies_is_started_again_on_its_timeline() -> None:
    world = running()
    leader = primary_of(world)
    timeline = world.postgres[leader].timeline
    clear_recorded_steps(world)
    world.kill_postgres(leader)
    run_until(world, lambda: leader in world.primaries, 3, "the primary is back")
    world.run(30)
    assert_stable(world)
    assert primary_of(world) == leader
    assert world.postgres[leader].timeline == timeline
    assert "start_the_primary_again" in rules_of(world, leader)


@pytest.mark.slow
def test_crashed_standby_restarts_without_a_dcs_change() -> None:
    world = running()
    name = others(world)[0]
    world.run(10)
    world.kill_postgres(name)
    world.run(5)  # half a heartbeat
    assert world.postgres[name].pid
    assert_stable(world)


@pytest.mark.slow
def test_with_no_start_timeout_a_crash_fails_over_at_once() -> None:
    world = running(primary_start_timeout=0)
    old = primary_of(world)
    world.kill_postgres(old)
    assert wait_for_another_primary(world, old, within=3) < 3
    world.run(30)
    assert_stable(world)


def test_sole_primary_is_restarted_despite_zero_start_timeout() -> None:
    """ELEC-11: there is no candidate."""
    world = running("a", primary_start_timeout=0)
    world.kill_postgres("a")
    world.run(10)
    assert world.primaries == {"a"}
    assert world.postgres["a"].timeline == 1


@pytest.mark.slow
def test_primary_cut_off_from_dcs_stops_before_lease_expiry() -> None:
    """ELEC-01, ELEC-03, P-ELEC-09: another member takes over when the lease expires."""
    world = running()
    old = primary_of(world)
    world.partition(old, "store")
    took = run_until(world, lambda: not world.primaries, TTL, "the primary stops")
    assert took <= TTL - MARGIN + 0.1
    wait_for_another_primary(world, old, within=MARGIN + 10.5)
    assert world.fenced == []
    world.heal()
    world.run(40)
    assert_stable(world)


@pytest.mark.slow
def test_a_frozen_daemon_is_fenced_by_its_guard() -> None:
    """Invariant 2, P-ELEC-05: when it resumes much later, it does not return as
    primary.
    """
    world = running()
    old = primary_of(world)
    world.members[old].freeze()
    wait_for_another_primary(world, old, within=TTL + 0.5)
    assert [name for _, name in world.fenced] == [old]
    world.run(30)
    world.members[old].thaw()
    world.run(40)
    assert_stable(world)
    assert primary_of(world) != old


def test_a_short_freeze_costs_nothing() -> None:
    """docs/architecture.md 6: a stall of some seconds is not a failover."""
    world = running()
    leader = primary_of(world)
    world.write_outages.clear()
    world.members[leader].freeze()
    world.run(9)
    world.members[leader].thaw()
    world.run(30)
    assert primary_of(world) == leader
    assert world.fenced == []
    assert world.write_outages == []


def test_dcs_outage_ends_with_one_primary() -> None:
    """ELEC-03, P-ELEC-09, invariant 7: all members are cut off and serve reads."""
    world = running()
    world.partition_dcs()
    world.run(TTL + 35)
    assert world.primaries == set()
    assert all(server.is_open for server in world.postgres.values())
    world.heal()
    world.run(30)
    assert_stable(world)


def test_short_dcs_outage_does_not_interrupt_writes() -> None:
    """ELEC-01: a timeout is not a rejection."""
    world = running()
    leader = primary_of(world)
    world.write_outages.clear()
    world.partition_dcs()
    world.run(10)
    world.heal()
    world.run(40)
    assert primary_of(world) == leader
    assert world.write_outages == []


def test_wiped_dcs_is_repopulated_without_leader_change() -> None:
    """ELEC-21, P-ELEC-13, P-SYNC-18, CFG-17: invariant 7."""
    world = running()
    leader = primary_of(world)
    world.request_switchover(leader, others(world, leader)[0])
    world.run(20)
    leader, history = primary_of(world), world.dcs.keys.history
    world.write_outages.clear()
    clear_recorded_steps(world)
    world.dcs.wipe()
    world.run(60)
    assert_stable(world)
    assert primary_of(world) == leader
    assert world.write_outages == []
    assert world.dcs.keys.initialize == "7301234567890123456"
    assert world.dcs.keys.history == history
    assert world.dcs.keys.config is not None
    assert phases_of(world, leader) == []


def test_a_deleted_leader_key_is_taken_back_by_the_primary() -> None:
    world = running()
    leader = primary_of(world)
    world.dcs.delete_leader_key()
    world.run(1)
    assert world.dcs.keys.holder == leader
    assert world.primaries == {leader}


def intercept_next_acquisition(bridge, handle):
    """Pass the bridge's next request for the lease to `handle` instead of sending it."""
    send = bridge._send_request

    def intercept(envelope, command, execute):
        if isinstance(command, AcquireLeader):
            bridge._send_request = send
            handle(envelope, command, execute)
        else:
            send(envelope, command, execute)

    bridge._send_request = intercept


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_primary_keeps_a_key_whose_reacquisition_after_a_wipe_was_unconfirmed(mode):
    """ELEC-21: a broken connection makes the result unknown long before the deadline."""
    world = running(synchronous_mode=mode)
    leader = primary_of(world)
    bridge = world.dcs_bridges[leader]

    def lose_the_grant(envelope, command, execute):
        result = build_unconfirmed(command)
        world.scheduler.after(0.005, execute)
        world.scheduler.after(
            1, lambda: bridge._member.emit(bridge._daemon, "dcs", result, envelope)
        )

    intercept_next_acquisition(bridge, lose_the_grant)
    clear_recorded_steps(world)
    world.dcs.wipe()
    world.run(15)

    assert "acquire_the_lease_to_continue" in rules_of(world, leader)
    assert phases_of(world, leader) == []
    assert world.dcs.keys.holder == leader


@pytest.mark.parametrize("seconds", [12, 60])
def test_leader_is_elected_if_the_primary_loses_a_wiped_dcs_before_it_is_repaired(
    seconds,
):
    """ELEC-21: the primary has written the leader key, but not `initialize`."""
    world = running(synchronous_mode="off")
    leader = primary_of(world)
    bridge = world.dcs_bridges[leader]

    def lose_the_grant(*request):
        bridge.delay_next_request(0.001)
        bridge._send_request(*request)

    intercept_next_acquisition(bridge, lose_the_grant)
    world.dcs.wipe()
    world.run(1)
    assert (world.dcs.keys.holder, world.dcs.keys.initialize) == (leader, None)
    world.partition(leader, DCS_ENDPOINT)
    world.run(seconds)

    world.heal()
    world.run(90)

    assert_stable(world)


def test_key_is_not_left_unused_if_the_grant_of_its_reacquisition_is_lost() -> None:
    """ELEC-21: on etcd v3, the member key would keep that leader key alive forever."""
    world = running()
    leader = primary_of(world)
    world.freeze(leader)
    world.run(10)  # a renewal is due
    for name in others(world, leader):
        world.partition(name, DCS_ENDPOINT)
    world.dcs.watch_lag = 1  # the rejection of the renewal precedes the snapshot
    world.dcs.delete_leader_key()
    world.thaw(leader)
    step_until(world, lambda: world.dcs.keys.holder == leader)
    world.dcs.watch_lag = 0
    world.heal()
    world.partition(leader, DCS_ENDPOINT)
    world.run(15)
    assert not world.primaries

    world.heal()
    world.run(60)

    assert_stable(world)


@pytest.mark.parametrize("seed", range(3))
def test_a_key_that_is_deleted_just_after_a_failover_is_taken_back_too(
    seed: int,
) -> None:
    """P-ELEC-06: in the previous election, the leader responded as a standby."""
    world = running(seed=seed)
    old = primary_of(world)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=TTL + SILENT_HOST)
    leader = primary_of(world)
    (standby,) = others(world, leader, old)
    world.run(1.5)
    world.observe(standby)  # it is now ahead of the LSN that the leader reported
    world.run(0.1)
    clear_recorded_steps(world)
    world.dcs.delete_leader_key()
    world.run(1)
    assert world.primaries == {leader}
    assert "acquire_as_the_best_candidate" not in rules_of(world, standby)


def test_primary_stops_when_another_member_takes_the_leader_key() -> None:
    """ELEC-02, invariant 1: the renewal is definitely rejected."""
    world = running()
    leader = primary_of(world)
    other = others(world, leader)[0]
    for name in others(world, leader):
        world.partition(leader, name)
    world.dcs.delete_leader_key()
    take = AcquireLeader(member=other, ttl=TTL, deadline=0.0)
    assert world.dcs.change_leader(take)
    run_until(world, lambda: leader not in world.primaries, 0.2, "it stops")
    world.heal()
    world.run(60)
    assert_stable(world)


@pytest.mark.slow_cases
@pytest.mark.parametrize("timestamp", [0.0, 0.001, 0.003, 0.01])
def test_a_key_that_vanishes_at_a_heartbeat_is_taken_back(timestamp: float) -> None:
    """ELEC-21: the renewal is rejected, and no member holds the key."""
    world = running()
    leader = primary_of(world)
    world.run(10 - 0.002)
    world.write_outages.clear()
    world.run(timestamp)
    world.dcs.wipe()
    world.run(40)
    assert_stable(world)
    assert primary_of(world) == leader
    assert world.write_outages == []


def test_a_member_that_is_cut_off_from_the_leader_catches_up() -> None:
    """P-SLOT, REPL: streaming resumes automatically."""
    world = running()
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.partition(leader, standby)
    world.run(70)  # longer than wal_receiver_timeout
    assert not world.postgres[standby].streaming
    world.heal()
    world.run(15)
    assert_stable(world)


def test_members_with_expired_keys_take_part_in_the_election() -> None:
    """ELEC-20: their keys expired with the leader's, but their daemons respond."""
    world = running()
    old = primary_of(world)
    behind, ahead = others(world, old)
    world.partition(old, behind)
    world.run(20)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=TTL + SILENT_HOST)
    assert world.primaries == {ahead}


def test_a_member_that_lags_too_far_does_not_lead() -> None:
    """ELEC-07: maximum_lag_on_failover."""
    world = running("a", "b", maximum_lag_on_failover=1000)
    old = primary_of(world)
    (behind,) = others(world, old)
    world.partition(old, behind)
    world.run(30)
    world.kill_host(old)
    world.run(120)
    assert world.primaries == set()
    world.heal()
    world.start(old)
    world.run(30)
    assert primary_of(world) == old


def test_nofailover_members_are_not_promoted() -> None:
    world = running()
    old = primary_of(world)
    world.configure(tags={"nofailover": True})
    world.run(20)
    world.kill_host(old)
    world.run(90)
    assert world.primaries == set()


def in_failsafe_mode() -> SimulatedCluster:
    world = running(failsafe_mode=True)
    world.run(15)
    assert world.dcs.keys.failsafe is not None
    return world


@pytest.mark.slow
def test_failsafe_mode_keeps_writes_during_dcs_outage() -> None:
    world = in_failsafe_mode()
    leader = primary_of(world)
    world.write_outages.clear()
    world.partition_dcs()
    world.run(200)
    assert primary_of(world) == leader
    world.heal()
    world.run(60)
    assert_stable(world)
    assert primary_of(world) == leader
    assert world.write_outages == []


def test_failsafe_primary_stops_when_one_member_is_unreachable() -> None:
    world = in_failsafe_mode()
    leader = primary_of(world)
    world.partition_dcs()
    world.run(40)
    assert primary_of(world) == leader
    world.kill_daemon(others(world, leader)[0])
    run_until(world, lambda: not world.primaries, TTL, "the primary stops")


@pytest.mark.slow
def test_standby_that_granted_failsafe_does_not_start_an_election() -> None:
    """P-FSAFE-06: the standby reaches the DCS again, but the primary does not."""
    world = in_failsafe_mode()
    leader = primary_of(world)
    world.partition_dcs()
    world.run(50)
    for name in others(world, leader):
        world.cut.discard(frozenset((name, "store")))
        world.dcs_bridges[name].reconnect()
    world.run(60)
    assert primary_of(world) == leader


@pytest.mark.parametrize("grant", ["known", "assumed after a restart"])
def test_failsafe_grant_does_not_delay_a_handover(grant: str) -> None:
    """P-FSAFE-14: the leader's host is rebooted soon after an outage or another reboot."""
    world = in_failsafe_mode()
    leader = primary_of(world)
    if grant == "known":
        world.partition_dcs()
        world.run(50)
        world.heal()
    else:
        world.kill_host(others(world, leader)[0])
        world.kill_daemon(others(world, leader)[1])
        world.start(others(world, leader)[1])
    world.run(5)
    world.shut_down(leader)
    wait_for_another_primary(world, leader, within=10)


def test_sole_member_continues_in_failsafe_mode() -> None:
    """P-FSAFE-05: there is no other member to contact."""
    world = running("a", failsafe_mode=True)
    world.partition_dcs()
    world.run(120)
    assert world.primaries == {"a"}


@pytest.mark.slow_cases
@pytest.mark.parametrize("loss", ["history deleted", "backup restored"])
@pytest.mark.parametrize("mode", ["on", "off", "quorum"])
def test_two_members_recover_if_their_daemons_start_after_a_loss_of_dcs_data(
    mode, loss
):
    """ELEC-21: the primary keeps its key, restores `history`, and can be replaced later."""
    world = SimulatedCluster(("a", "b"), ACTORS, seed=1, synchronous_mode=mode)
    world.start()
    world.start_traffic()
    world.run(12)
    states = []
    for _ in range(3):
        former = primary_of(world)
        world.request_switchover(former, others(world, former)[0])
        world.run(15)
        states.append(world.dcs.keys)
    leader, history = primary_of(world), world.dcs.keys.history
    assert history[-1].timeline == 3
    for name in world.members:
        world.kill_daemon(name)
    if loss == "backup restored":
        world.dcs.go_down(states[0])
        world.dcs.come_back()
    else:
        world.dcs.change(world.dcs.keys._replace(history=None))

    world.start()
    world.run(30)

    assert (primary_of(world), world.dcs.keys.history) == (leader, history)
    world.kill_host(leader)
    run_until(world, lambda: world.primaries, 35, "a failover")


def test_renewal_that_expires_during_a_stall_is_no_dcs_outage():
    """DCS-13: the daemon stalls after it has decided to renew the lease."""
    world = running()
    leader = primary_of(world)
    bridge = world.dcs_bridges[leader]
    send, stalled = bridge._send_request, []

    def stall_before_renewal(envelope, command, execute):
        if stalled or not isinstance(command, RenewLeader):
            return send(envelope, command, execute)
        stalled.append(command)
        world.freeze(leader)
        bridge._daemon.backlog.append(lambda: send(envelope, command, execute))
        return world.scheduler.at(command.deadline + 1, lambda: world.thaw(leader))

    bridge._send_request = stall_before_renewal
    clear_recorded_steps(world)
    world.run(2 * TTL)

    assert stalled
    assert "tell_that_the_store_is_lost" not in rules_of(world, leader, "dcs_watcher")
    assert phases_of(world, leader) == []
    assert world.dcs.keys.holder == leader
