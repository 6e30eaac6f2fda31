"""SYNC-21: the standbys stay in the `sync` key while they reconnect to a restarted primary."""

import pytest

from regnal.actors.sync_standby_manager.reconnection import RECONNECT_TIMER
from regnal.messages.postgres import PostmasterExited
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import cluster_observed, member, phase, primary
from tests.actors.sync_standby_manager.scenarios import (
    changes,
    key,
    leading,
    streams,
    writes,
)

HLC = "2026-01-01T00:00:00.000000Z+0/pg2"
EXITED = PostmasterExited(
    pid=1, exit_status=None, signal=9, expected=False, control=None
)
RECOVERING = primary(process="starting", in_recovery=None)
ALONE = streams(value="pg2")
RESTARTS = {
    "the phase changes first": (EXITED, phase("starting"), RECOVERING, phase("primary"), ALONE),
    "the observation comes first": (EXITED, phase("starting"), ALONE, phase("primary")),
    "on request": (phase("restarting"), ALONE, phase("primary")),
    "a backend has crashed": (RECOVERING, ALONE),
}  # fmt: skip
DEADLINE = TimerFired(name=RECONNECT_TIMER, due_at=101.0)


def restarted(messages, **fields):
    """Return the primary pg1 after a restart. Its synchronous standby pg2 has these fields."""
    pg2 = member("pg2", **{"hlc": HLC, **fields})
    snapshot = cluster_observed("pg1", pg2, "pg3", sync=key("pg2"))
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    first, *rest = messages
    return harness.receive(first, snapshot, *rest)


@pytest.mark.parametrize("restart", RESTARTS)
def test_a_standby_is_removed_only_when_the_timer_fires(restart):
    harness = restarted(RESTARTS[restart])
    assert changes(harness) == ()
    assert SetTimer(name=RECONNECT_TIMER, at=101.0) in harness.emitted
    assert changes(harness.receive(streams("pg3", value="pg2"), at=100.9)) == ()
    assert writes(harness.receive(DEADLINE, at=101.0)) == ()


def test_a_standby_that_reconnects_in_time_stays_in_the_key():
    harness = restarted(RESTARTS["on request"])
    harness = harness.receive(streams("pg2", value="pg2"), at=100.5)
    assert changes(harness) == changes(harness.receive(DEADLINE, at=101.0)) == ()


@pytest.mark.parametrize("fields", [{"state": "stopped"}, {"hlc": None}])
def test_the_primary_waits_for_no_stopped_standby_and_not_for_patroni(fields):
    assert writes(restarted(RESTARTS["on request"], **fields)) == ()


def test_the_key_is_corrected_at_once_if_commits_do_not_wait():
    restart = (EXITED, phase("starting"), streams(value=""), phase("primary"))
    assert writes(restarted(restart)) == ()


def test_a_crash_loop_grants_one_wait_until_the_standby_has_reconnected():
    crash = RESTARTS["a backend has crashed"]
    harness = restarted(crash).receive(*crash, at=100.9)
    assert writes(harness.receive(DEADLINE, at=101.0)) == ()
    harness = harness.receive(streams("pg2", value="pg2"), *crash, at=100.95)
    assert changes(harness.receive(DEADLINE, at=101.0)) == ()
