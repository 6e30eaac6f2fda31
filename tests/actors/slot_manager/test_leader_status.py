"""The status key: written by a healthy leader, when it changed."""

import pytest

from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.messages.base import Message
from regnal.messages.cluster import (
    KeyUnconfirmed,
    KnownMember,
    LeaderStatus,
    SlotPosition,
)
from regnal.messages.dcs_commands import WriteStatus
from regnal.messages.postgres import (
    PostgresPromoted,
)
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    phase,
    primary,
    renewed,
    slot,
    standby,
    start_actor,
)
from tests.actors.slot_manager.scenarios import leader, next_cycle, replica


def test_the_leader_publishes_its_position_and_its_slots() -> None:
    """Covers docs/wire-contract.md 2.5, 13."""
    held = (slot("pg2", 83886408), slot("x", active=True))
    harness = next_cycle(
        leader("pg2", held=held), primary(slots=held, write_lsn=83886500)
    )
    assert harness.of(WriteStatus)[0].status == LeaderStatus(
        optime=83886500,
        roster=tuple(
            KnownMember(name=name, api_url=f"http://{name}:8008/patroni")
            for name in ("pg1", "pg2")
        ),
        slots=(
            SlotPosition(name="pg1", lsn=83886500),
            SlotPosition(name="pg2", lsn=83886408),
        ),
        retain_slots=("pg1", "pg2"),
    )


def test_an_unchanged_status_is_not_written() -> None:
    harness = leader()
    assert len(harness.of(WriteStatus)) == 1
    harness = next_cycle(harness, primary())
    assert harness.emitted == ()
    assert next_cycle(harness, KeyUnconfirmed(key="status", error="x"), primary()).of(
        WriteStatus
    )


def test_position_is_written_once_per_cycle() -> None:
    harness = leader().receive(primary(write_lsn=2000))
    assert harness.emitted == ()
    harness = next_cycle(harness, primary(write_lsn=2000))
    assert len(harness.of(WriteStatus)) == 1
    assert all(message.routine for message in harness.emitted)
    assert not harness.step.facts


def test_new_leader_writes_status_immediately() -> None:
    harness = replica().receive(
        acquired(name="pg2"),
        phase("promoting", "standby"),
        PostgresPromoted(timeline=2, lsn=6000, history=()),
    )
    assert harness.of(WriteStatus) == ()
    harness = harness.receive(phase("primary", "promoting"))
    assert harness.of(WriteStatus)[0].status.optime == 6000
    assert harness.receive(renewed(name="pg2")).emitted == ()


@pytest.mark.parametrize(
    "when",
    [
        pytest.param(primary(process="starting"), id="starting"),
        pytest.param(primary(process="unresponsive"), id="unresponsive"),
        pytest.param(primary(write_lsn=None), id="no position"),
        pytest.param(standby(), id="in recovery"),
    ],
)
def test_only_a_healthy_leader_writes(when: Message) -> None:
    assert next_cycle(leader(), when).of(WriteStatus) == ()


def test_a_standby_writes_nothing() -> None:
    assert next_cycle(replica(), standby(replayed_lsn=899)).of(WriteStatus) == ()


def test_the_standby_leader_publishes_how_far_it_has_replicated() -> None:
    harness = start_actor(
        SLOT_MANAGER,
        configured(standby_cluster={"host": "far"}),
        cluster_observed("pg1"),
        phase("standby"),
        acquired(),
        standby(),
    )
    assert harness.of(WriteStatus)[0].status.optime == 900
