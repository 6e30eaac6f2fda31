"""A former leader resumes after a manual failover during a pause (PAUSE-03, SYNC-26).

Its last snapshot shows no successor, and the other members are down.
"""

import pytest

from regnal.messages.reasons import because
from regnal.messages.requests import ReinitializeRequested
from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.world import ADMINISTRATOR, SimulatedCluster
from tests.examples import slow_after
from tests.scenarios.simulated.builders import (
    ACTORS,
    assert_stable,
    clear_recorded_steps,
    others,
    primary_of,
    rules_of,
    run_until,
    running,
    step_until,
)

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True, params=[PROTOCOL, 0], ids=["term", "foreign"])
def _protocol(request, monkeypatch):
    """Run each test with the term record, and with the rules that replace it in a mixed cluster."""
    monkeypatch.setattr("regnal.replay.simulation.world.PROTOCOL", request.param)


def has_requested_its_key(world, name):
    rules = {"take_up_our_lease", "acquire_the_lease_to_continue"}
    return not rules.isdisjoint(rules_of(world, name))


def start_cluster(mode, **settings):
    world = SimulatedCluster(
        ("a", "b", "c"),
        ACTORS,
        seed=0,
        synchronous_mode=mode,
        use_pg_rewind=True,
        **settings,
    )
    world.start()
    world.start_traffic()
    world.run(15)
    return world


def replace_the_leader(mode, *, has_seen_expiry=True, has_history=True, **settings):
    world = start_cluster(mode, **settings)
    return fail_over_during_a_pause(world, has_seen_expiry, has_history)


def fail_over_during_a_pause(world, has_seen_expiry, has_history):
    """Return the cluster, its suspended former leader, and the successor's rows."""
    former, sync = primary_of(world), world.dcs.keys.sync
    successor = sync.standbys[0] if sync and sync.standbys else others(world, former)[0]
    world.configure(paused=True)
    world.run(1)
    # The socket of a frozen daemon still receives the changes of the DCS.
    (world.freeze if has_seen_expiry else world.suspend_host)(former)
    world.run(32)
    world.suspend_host(former)
    world.request_switchover(None, successor)
    step_until(world, lambda: world.is_promoting(successor))
    if has_history:
        world.run(5)
    else:
        world.partition(successor, "store")

    def kept():
        return set(world.acknowledged) & world.rows(successor)

    run_until(world, lambda: kept() - world.rows(former), 10, "a commit")
    assert bool(world.dcs.keys.history) == has_history
    rows = kept()
    for name in others(world, former):
        world.kill_host(name)
    world.heal()
    world.run(32)
    return world, former, rows


def resume_until_it_has_the_key(world, former):
    # The latencies decide whether it requests the key before it sees the successor.
    world.scheduler.rng.seed(0)
    world.resume_host(former)
    step_until(world, lambda: world.dcs.keys.holder == former)


def assert_successor_prevails_after_a_reboot(
    world, former, rows, *, seed, slowness=None
):
    """Reboot the former leader as soon as it has acquired the leader key."""
    before = world.dcs.keys
    resume_until_it_has_the_key(world, former)
    world.kill_host(former)
    world.configure(paused=False)
    world.run(3)
    if slowness:
        world.hosts[former].disk_slowness = slowness
    # The latencies decide whether PostgreSQL starts before the lease is granted.
    world.scheduler.rng.seed(seed)
    world.start(former)
    world.run(25 if slowness else 7)
    assert_successor_prevails(world, former, rows, before)


def assert_successor_prevails(world, former, rows, before):
    world.run(3)
    keys = world.dcs.keys
    assert keys.holder is None
    for key in ("sync", "history", "failsafe", "status"):
        assert getattr(keys, key) == getattr(before, key), key
    world.start(*others(world, former))
    world.configure(paused=False)
    world.run(60)
    assert_stable(world)
    assert rows <= world.rows(primary_of(world))


@pytest.mark.parametrize(
    ("mode", "has_history"), [("on", True), ("on", False), ("off", True)]
)
def test_it_releases_the_lease_that_it_acquired(mode, has_history):
    world, former, rows = replace_the_leader(mode, has_history=has_history)
    before = world.dcs.keys

    # The latencies decide whether it requests the lease before it sees its successor.
    world.scheduler.rng.seed(1)
    world.resume_host(former)

    assert_successor_prevails(world, former, rows, before)
    rules = {
        "give_up_the_lease_of_a_replaced_primary",
        "release_a_lease_without_a_claim",
    }
    assert rules & set(rules_of(world, former))


def test_it_keeps_the_history_while_it_believes_that_it_holds_the_lease():
    world, former, rows = replace_the_leader("off", has_seen_expiry=False)
    before = world.dcs.keys

    world.resume_host(former)
    world.dcs_bridges[former].reconnect()

    assert_successor_prevails(world, former, rows, before)


def test_its_next_daemon_does_not_keep_that_lease_after_the_pause():
    world, former, rows = replace_the_leader("on")
    before = world.dcs.keys
    resume_until_it_has_the_key(world, former)

    world.kill_daemon(former)
    world.configure(paused=False)
    world.start(former)

    assert_successor_prevails(world, former, rows, before)
    assert has_requested_its_key(world, former)


@pytest.mark.slow_cases
@pytest.mark.parametrize("has_seen_expiry", [True, False])
def test_it_does_not_remove_its_successor_from_the_failsafe_key(has_seen_expiry):
    world, former, rows = replace_the_leader(
        "on", has_seen_expiry=has_seen_expiry, failsafe_mode=True
    )
    before = world.dcs.keys

    world.resume_host(former)
    if not has_seen_expiry:
        world.dcs_bridges[former].reconnect()

    assert_successor_prevails(world, former, rows, before)


@pytest.mark.slow_cases
@pytest.mark.parametrize("mode", ["on", "off"])
def test_no_member_is_rewound_to_it_while_its_daemon_is_down(mode):
    """The daemon exits before it can release the lease."""
    world, former, rows = replace_the_leader(mode)
    successor = world.dcs.keys.history[-1].leader
    resume_until_it_has_the_key(world, former)
    world.kill_daemon(former)
    # Nothing can stop that primary when the pause ends (docs/safety.md).
    world.check_invariants = lambda: None

    world.start(*others(world, former))
    world.run(3)
    world.configure(paused=False)
    world.run(15)
    assert world.dcs.keys.holder == former
    assert rows <= world.rows(successor)
    assert "ignore_a_replaced_leader" in rules_of(world, successor)

    world.start(former)
    world.run(60)
    assert_stable(world)
    assert rows <= world.rows(primary_of(world))


@pytest.mark.slow_cases
@pytest.mark.parametrize("mode", ["on", "off"])
def test_it_releases_a_lease_whose_grant_it_never_received(mode):
    world, former, rows = replace_the_leader(mode)
    resume_until_it_has_the_key(world, former)
    world.partition(former, "store")
    world.start(*others(world, former))
    world.run(3)
    world.configure(paused=False)
    world.run(15)

    world.heal()
    world.run(90)

    assert_stable(world)
    assert rows <= world.rows(primary_of(world))


@pytest.mark.parametrize("seed", slow_after(range(5), 2))
@pytest.mark.parametrize("mode", ["on", "off"])
def test_it_does_not_reuse_the_leader_key_after_a_reboot(mode, seed):
    world, former, rows = replace_the_leader(mode, failsafe_mode=True)

    assert_successor_prevails_after_a_reboot(world, former, rows, seed=seed)


def test_sync_alone_shows_the_successor_after_a_reboot_on_a_later_timeline():
    """A cluster has no `history` key if its only promotion was a manual one."""
    world = start_cluster("on", failsafe_mode=True)
    first, (second,) = primary_of(world), world.dcs.keys.sync.standbys
    world.configure(paused=True)
    world.run(1)
    world.stop_postgres(first)
    world.run(2)
    world.postgres[second].promote()
    world.observe(second)
    world.run(12)
    world.configure(paused=False)
    world.run(25)
    world, former, rows = fail_over_during_a_pause(world, True, has_history=False)
    assert world.postgres[former].timeline == 2

    assert_successor_prevails_after_a_reboot(world, former, rows, seed=1)


def test_a_slow_wal_scan_does_not_hide_the_successor_after_a_reboot():
    world, former, rows = replace_the_leader("on", failsafe_mode=True)

    assert_successor_prevails_after_a_reboot(world, former, rows, seed=1, slowness=20)


def test_it_does_not_keep_the_key_if_postgres_is_started_during_the_request():
    world, former, rows = replace_the_leader("on", failsafe_mode=True)
    before = world.dcs.keys
    resume_until_it_has_the_key(world, former)
    world.kill_host(former)
    world.run(2)
    clear_recorded_steps(world)
    world.start(former)
    step_until(world, lambda: has_requested_its_key(world, former))
    world.partition(former, "store")

    server = world.postgres[former]
    server.running = server.starting = True
    server.accept()
    world.observe(former)
    world.run(1)
    world.heal()
    world.run(5)

    assert world.primaries == {former}
    assert_successor_prevails(world, former, rows, before)


def test_no_member_copies_it_while_its_daemon_is_down():
    world, former, _ = replace_the_leader("on")
    (third,) = others(world, former, world.dcs.keys.history[-1].leader)
    resume_until_it_has_the_key(world, former)
    world.kill_daemon(former)
    world.check_invariants = lambda: None
    world.start(*others(world, former))
    world.run(3)
    world.configure(paused=False)
    world.run(5)
    answers = []
    request = ReinitializeRequested(
        request="r", caller=ADMINISTRATOR, force=False, from_leader=True
    )

    world.request(third, request, answers.append)
    world.run(1)
    world.postgres[third].lose_disk()
    world.observe(third)
    world.run(10)

    reason = str(because("LEADER_KEY_OUTDATED", leader=former))
    assert [(one.status, one.body) for one in answers] == [(503, reason)]
    assert world.dcs.view().member(third).trouble == reason
    assert not world.postgres[third].exists


@pytest.mark.slow_cases
@pytest.mark.parametrize("mode", ["on", "off"])
def test_a_confirmed_leader_removes_later_timelines_from_the_history(mode):
    """Such a history remains when an administrator restores an older backup."""
    world = running(synchronous_mode=mode)
    former = primary_of(world)
    sync = world.dcs.keys.sync
    leader = sync.standbys[0] if sync and sync.standbys else others(world, former)[0]
    world.request_switchover(former, leader)
    world.run(20)
    (line,) = world.dcs.keys.history
    world.kill_host(former)
    world.postgres[former].lose_disk()
    later = line.model_copy(update={"timeline": 2, "leader": former})

    world.dcs.change(world.dcs.keys._replace(history=(line, later)))
    world.run(5)
    world.start(former)
    world.run(30)

    assert world.dcs.keys.history == (line,)
    # The members must not mistake the shorter key for a loss of the DCS's data.
    clear_recorded_steps(world)
    world.kill_daemon(leader)
    world.start(leader)
    world.run(10)
    assert has_requested_its_key(world, leader)
    assert primary_of(world) == leader
    assert_stable(world)
