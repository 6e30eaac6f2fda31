"""A worker's leader announces each change of its primary (P-CITUS-03)."""

import pytest

from regnal.actors.citus.actor import CITUS
from regnal.actors.postgres_supervisor.actor import POSTGRES_SUPERVISOR
from regnal.actors.rest.actor import REST
from regnal.messages.citus import (
    CitusNoticePosted,
    CoordinatorNotified,
    NotifyCoordinator,
)
from regnal.messages.operations import RestartInPlace, StopForShutdown
from regnal.messages.postgres import CheckpointDone, RestartPostgres, StopPostgres
from regnal.messages.reasons import because
from regnal.messages.requests import Caller, RequestAnswered
from regnal.messages.settings import CitusGroup
from regnal.messages.timers import TimerFired
from tests.actors.builders import (
    acquired,
    configured,
    phase,
    primary,
    slot,
    standby,
    start_actor,
)
from tests.actors.slot_manager.scenarios import dropped, leader, replica

WORKER = CitusGroup(group=3, database="app")
COORDINATOR = CitusGroup(group=0, database="app")
TIMER = TimerFired(name="citus", due_at=0)


def sent(harness):
    return [
        one.notice.type
        for one in harness.all_emitted
        if isinstance(one, NotifyCoordinator)
    ]


def promoted(citus):
    stages = (
        phase("promoting", "standby"),
        phase("promoting", "promoting"),
        phase("primary"),
    )
    return start_actor(CITUS, configured(citus=citus), acquired(), *stages)


def test_worker_announces_the_start_and_the_end_of_its_promotion():
    assert sent(promoted(WORKER)) == ["before_promote", "after_promote"]
    assert sent(promoted(COORDINATOR)) == []


def test_failed_announcement_is_repeated_until_the_hold_has_expired():
    failed = CoordinatorNotified(
        type="after_promote", coordinator="c1", error="refused", took=0
    )
    harness = promoted(WORKER).receive(failed).receive(TIMER, at=101)
    assert sent(harness).count("after_promote") == 2
    assert sent(harness.receive(failed, at=131).receive(TIMER, at=140)) == sent(harness)


@pytest.mark.parametrize(
    ("citus", "messages", "is_announced"),
    [
        (WORKER, (acquired(), primary()), True),
        (WORKER, (primary(),), False),  # without the lease, the stop must not wait
        (WORKER, (acquired(), standby()), False),
        (COORDINATOR, (acquired(), primary()), False),
        (None, (acquired(), primary()), False),
    ],
)
def test_only_the_leader_of_a_worker_announces_its_stop(citus, messages, is_announced):
    running = start_actor(POSTGRES_SUPERVISOR, configured(citus=citus), *messages)
    reason = because("SHUTDOWN")
    restarting = running.receive(
        RestartInPlace(timeout=60, request=None, reason=reason)
    )
    stopping = running.receive(StopForShutdown(reason=reason))
    if not stopping.of(StopPostgres):
        stopping = stopping.receive(CheckpointDone(timeline=1, took=0.1))
    for (command,) in (restarting.of(RestartPostgres), stopping.of(StopPostgres)):
        assert (command.notice is not None) == is_announced


@pytest.mark.parametrize(
    ("citus", "responses"), [(None, 1), (WORKER, 1), (COORDINATOR, 0)]
)
def test_members_outside_the_coordinator_group_ignore_notices(citus, responses):
    caller = Caller(address="10.0.0.1", username=None, user_agent=None)
    posted = CitusNoticePosted(request="r1", caller=caller, notice=None)
    answers = start_actor(REST, configured(citus=citus), posted).of(RequestAnswered)
    assert [(one.status, one.body) for one in answers] == [(200, "OK")] * responses


@pytest.mark.parametrize(
    ("name", "plugin", "database", "is_kept"),
    [
        ("citus_shard_move_slot_5_10_3", "pgoutput", "app", True),
        ("citus_shard_split_slot_5_10_3", "citus", "app", True),
        ("citus_shard_move_slot_5_10_3", "pgoutput", "other", True),
        ("subscription", "pgoutput", "app", False),
    ],
)
def test_slots_of_shard_moves_are_kept_only_on_the_leader(
    name, plugin, database, is_kept
):
    """A primary drops any other undeclared slot once it is invalidated."""
    found = slot(
        name, type="logical", plugin=plugin, database=database, wal_status="lost"
    )
    assert dropped(leader(held=[found], citus=WORKER)) == ([] if is_kept else [name])
    assert dropped(leader(held=[found])) == [name]
    assert dropped(replica(held=[found], citus=WORKER)) == [name]
