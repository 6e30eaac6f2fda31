"""A standby publishes that `maximum_lag_on_failover` rules it out (TAKE-10)."""

import json

import pytest

from regnal.actors.dcs_watcher.actor import DCS_WATCHER
from regnal.actors.dcs_watcher.own_lag import LAG_TIMER, TRANSIT_TIME
from regnal.messages.cluster import LeaderStatus
from regnal.messages.dcs_commands import TouchMember
from regnal.messages.postgres import ObservePostgres
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    cluster_observed,
    configured,
    phase,
    standby,
    start_actor,
    tags,
)

LIMIT = 1000
OPTIME = 50_000
START = 100.0


def leader_at(optime):
    return cluster_observed("pg1", "pg2", status=LeaderStatus(optime=optime))


def polled(lsn):
    return standby(received_lsn=lsn, replayed_lsn=lsn)


def following(**settings):
    applied = configured("pg2", maximum_lag_on_failover=LIMIT, **settings)
    return start_actor(
        DCS_WATCHER, applied, polled(1), phase("standby"), leader_at(OPTIME), name="pg2"
    )


def published(harness):
    touches = [m for m in harness.all_emitted if isinstance(m, TouchMember)]
    return [json.loads(one.document).get("no_failover") for one in touches]


def behind(lag, **settings):
    first = following(**settings).receive(polled(OPTIME - lag), at=START)
    return first.receive(polled(OPTIME - lag), at=START + TRANSIT_TIME)


def test_lasting_lag_is_published_until_the_standby_catches_up():
    harness = behind(LIMIT + 1)
    assert published(harness)[-1] == "its lag exceeds maximum_lag_on_failover"
    assert published(harness.receive(polled(OPTIME), at=START + 1))[-1] is None


@pytest.mark.parametrize(
    ("lag", "settings"),
    [
        (LIMIT, {}),
        (LIMIT + 1, {"tags": tags(nofailover=True)}),
        (LIMIT + 1, {"standby_cluster": {"host": "remote"}}),
    ],
)
def test_lag_that_changes_no_election_is_not_published(lag, settings):
    assert not any(published(behind(lag, **settings)))


def test_wal_in_transit_on_a_busy_cluster_is_not_published_as_lag():
    harness = following()
    for cycle in range(1, 5):
        now, optime = START + 10 * cycle, OPTIME * cycle
        harness = harness.receive(leader_at(optime), polled(optime - 5 * LIMIT), at=now)
        harness = harness.receive(polled(optime), at=now + TRANSIT_TIME)
    assert published(harness)
    assert not any(published(harness))


def test_lagging_standby_is_polled_at_doubling_intervals_for_one_cycle():
    harness, delays = following().receive(polled(1), at=START), []
    while timers := harness.of(SetTimer):
        at = timers[0].at
        harness = harness.receive(TimerFired(name=LAG_TIMER, due_at=at), at=at)
        assert harness.of(ObservePostgres)
        delays.append(at - START)
        harness = harness.receive(polled(1), at=at)
    assert delays == [0.25, 0.5, 1, 2, 4, 8, 16]
