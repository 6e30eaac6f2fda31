"""The events of all members of a simulated cluster, compared with what really happened."""

from datetime import datetime

import pytest

from tests.oracle.durations import EPOCH
from tests.oracle.runs import NAMES, parse_run
from tests.oracle.truth import observe
from tests.regnal.events.subscriber import (
    ENDINGS,
    assert_interruptions_end_once,
    assert_one_start_and_one_end,
    name_of,
    named,
    read_events,
)

pytestmark = pytest.mark.heavy

ASYNCHRONOUS, SYNCHRONOUS, TAKEOVER = range(3)
"""Indexes of `tests.oracle.runs.MODES`."""


@pytest.fixture
def simulate(tmp_path):
    """Return a function that simulates faults, checks the invariants, and returns the events
    and the truth.
    """

    def run(mode, faults):
        _, truth = observe(parse_run(f"9021 {mode} {faults}"), tmp_path)
        events = read_events({name: tmp_path / name for name in NAMES})
        assert_one_start_and_one_end(events)
        assert_interruptions_end_once(events)
        for one in named(events, "slot.", "synchronous_standbys."):
            at = datetime.fromisoformat(one.time).timestamp() - EPOCH
            leases = truth.leases.get(one.reporter, ())
            assert any(since - 0.5 < at < until for since, until in leases), one
        return events, truth

    return run


@pytest.mark.parametrize(
    ("mode", "faults", "ending"),
    [
        (TAKEOVER, "35 failover @standby", "switchover.completed"),
        (
            SYNCHRONOUS,
            "35 kill_host @primary 60; 40 failover @standby",
            "failover.completed",
        ),
        (
            ASYNCHRONOUS,
            "35 kill_postgres @primary; 35.2 failover @standby",
            "switchover.completed",
        ),
    ],
    ids=["live leader", "lost leader", "crashed leader"],
)
def test_forced_failover_has_one_start_and_one_end(simulate, mode, faults, ending):
    events, _ = simulate(mode, faults)
    assert [name_of(one) for one in named(events, *ENDINGS)] == [ending]
    assert bool(named(events, "failover.started")) == (ending == "failover.completed")
    assert named(events, "service.") == []


@pytest.mark.parametrize("mode", [ASYNCHRONOUS, TAKEOVER])
@pytest.mark.parametrize(
    "step", ["restart_postgres @primary", "stop_daemon @primary 5"]
)
def test_planned_restart_raises_no_alarm(simulate, mode, step):
    events, _ = simulate(mode, f"35 {step}")
    assert named(events, "leader.suspected", "leader.recovered", "service.") == []


def test_crash_after_a_planned_restart_is_suspected(simulate):
    events, _ = simulate(
        TAKEOVER, "35 restart_postgres @primary; 41 kill_postgres @primary"
    )
    assert len({one.reporter for one in named(events, "leader.suspected")}) == 2


def test_commits_that_wait_for_a_cut_standby_are_reported(simulate):
    events, truth = simulate(SYNCHRONOUS, "35 cut_replication @primary 40")
    start, end = named(events, "service.")
    assert (start.data["state"], start.data["obstacle"]) == ("stalled", "standbys")
    assert start.time < end.time
    assert end.data["outcome"] == "serving"
    (outage,) = truth.without_commits
    assert end.data["lasted_seconds"] == pytest.approx(outage.seconds, abs=2)
    ends = named(events, "replication.interruption_ended")
    assert {one.subject for one in ends} == {*NAMES} - {start.reporter}
    for one in ends:
        assert one.data["outcome"] == "confirming"
        assert 38 < one.data["lasted_seconds"] < 50


@pytest.mark.parametrize(
    ("fault", "outcome"),
    [
        ("", "serving"),
        ("; 45 restart_postgres @primary", "stopped"),
        ("; 45 kill_daemon @primary 2", "unknown"),
        ("; 45 kill_host @primary 60", "unknown"),
    ],
)
def test_refusal_ends_whatever_happens_to_the_primary(simulate, fault, outcome):
    events, _ = simulate(ASYNCHRONOUS, f"35 full_connections @primary 20{fault}")
    start, end, *_ = named(events, "service.")
    assert start.data["obstacle"] == "connection_limit"
    assert end.data["outcome"] == outcome
    assert (end.data["lasted_seconds"] is None) == (outcome == "unknown")


@pytest.mark.parametrize(
    ("mode", "faults"),
    [
        (TAKEOVER, "35 kill_host @primary 40"),
        (TAKEOVER, "35 kill_host @primary 40; 37.2 cut_replication pg1 20"),
    ],
)
def test_release_of_commits_has_the_time_without_a_commit(simulate, mode, faults):
    events, truth = simulate(mode, faults)
    (released,) = named(events, "commits.released")
    outage = truth.without_commits[0].seconds
    assert released.data["outage_seconds"] == pytest.approx(outage, abs=1)
