"""A crashed primary is replaced if that is faster than its recovery."""

import pytest

from regnal.actors.election import crash_recovery
from regnal.messages.settings import PROTOCOL
from regnal.messages.takeover import RecoverySkipped
from tests.scenarios.simulated.builders import assert_stable, primary_of, running

pytestmark = pytest.mark.heavy

SETTINGS = {
    "synchronous_mode": "quorum",
    "takeover_after": 2.0,
    "may_skip_recovery": True,
    "protocol": PROTOCOL,
}


def crash(fault, recovery, names="abc", **settings):
    """Return the reasons for a failover, and whether another member leads after 3 s."""
    world = running(*names, **(SETTINGS | settings))
    old = primary_of(world)
    world.postgres[old].recovery_of_a_crash = recovery
    getattr(world, fault)(old)
    world.run(3)
    is_replaced = bool(world.primaries - {old})
    world.run(30)
    assert_stable(world)
    emitted = (one for step in world.members[old].steps for one in step.step.emitted)
    return [
        one.reason.code for one in emitted if isinstance(one, RecoverySkipped)
    ], is_replaced


@pytest.mark.parametrize("fault", ["kill_postgres", "kill_backend"])
def test_slow_recovery_ends_in_a_failover(fault):
    assert crash(fault, 10) == (["RECOVERY_OVERDUE"], True)


def test_long_recovery_is_not_begun(monkeypatch):
    monkeypatch.setattr(crash_recovery, "MAX_RECOVERY_WAL", -(1 << 40))
    assert crash("kill_postgres", 10) == (["RECOVERY_LONG"], True)


@pytest.mark.parametrize("fault", ["kill_postgres", "kill_backend", "stop_postgres"])
def test_quick_restart_keeps_the_leader(fault):
    assert crash(fault, 0) == ([], False)


@pytest.mark.parametrize(
    "settings",
    [
        {"may_skip_recovery": False},
        {"synchronous_commit": "local"},
        {"synchronous_mode_strict": True, "names": "ab"},
    ],
)
def test_recovery_is_awaited_if_a_failover_is_no_safe_gain(settings):
    assert crash("kill_postgres", 10, **settings) == ([], False)


def test_recovery_continues_if_the_dcs_has_just_failed():
    world = running(**SETTINGS, failsafe_mode=True)
    old = primary_of(world)
    world.postgres[old].recovery_of_a_crash = 3
    world.partition_dcs()
    world.run(0.5)
    world.kill_backend(old)
    world.run(8)
    assert world.primaries == {old}


def test_server_that_allows_local_commits_recovers_in_place():
    world = running(**SETTINGS)
    old = primary_of(world)
    world.postgres[old].allows_local_commits = True
    world.postgres[old].recovery_of_a_crash = 10
    world.run(11)
    world.kill_backend(old)
    world.run(15)
    assert world.primaries == {old}


@pytest.mark.parametrize(
    ("interval", "is_replaced"),
    [(60, False), pytest.param(330, True, marks=pytest.mark.slow)],
)
def test_recovery_is_skipped_at_most_once_in_five_minutes(interval, is_replaced):
    world = running(**SETTINGS)
    crashed = []
    for wait in (interval, 20):
        crashed.append(primary_of(world))
        world.postgres[crashed[-1]].recovery_of_a_crash = 10
        world.kill_backend(crashed[-1])
        world.run(wait)
    assert crashed[0] != crashed[1]
    assert (primary_of(world) != crashed[1]) == is_replaced
