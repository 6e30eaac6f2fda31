"""Log output of a healthy cluster."""

import logging

import pytest

from regnal.actors.registry import ACTORS
from regnal.messages.base import MemberName
from regnal.messages.lease import LeaseRefused
from regnal.replay.simulation.world import SimulatedCluster
from tests.regnal.runtime.logger_driver import LoggerDriver
from tests.scenarios.simulated.builders import (
    clear_recorded_steps,
    others,
    primary_of,
    running,
)

pytestmark = pytest.mark.heavy
LOGGED_ACTORS = frozenset(actor.name for actor in ACTORS)


def feed_logger(
    driver: LoggerDriver, world: SimulatedCluster, name: MemberName
) -> None:
    """Pass the member's recorded messages and steps to the logger, as the bus does."""
    received = set()
    for recorded in world.members[name].steps:
        envelope = recorded.received
        if envelope.emitted_by not in LOGGED_ACTORS and envelope.id not in received:
            received.add(envelope.id)
            driver(envelope.emitted_by, envelope, None)
        if recorded.step.emitted or recorded.step.facts:
            driver(recorded.actor, envelope, recorded.step)


@pytest.fixture
def world() -> SimulatedCluster:
    return running()


@pytest.fixture
def event_loggers(
    world: SimulatedCluster, caplog: pytest.LogCaptureFixture
) -> dict[MemberName, LoggerDriver]:
    """Loggers that have processed the history so far, with their output discarded."""
    caplog.set_level(logging.INFO, "regnal")
    loggers = {name: LoggerDriver(name) for name in world.members}
    for name, driver in loggers.items():
        feed_logger(driver, world, name)
    clear_recorded_steps(world)
    caplog.clear()
    return loggers


def test_a_quiet_heartbeat_is_one_line(
    world: SimulatedCluster,
    event_loggers: dict[MemberName, LoggerDriver],
    caplog: pytest.LogCaptureFixture,
) -> None:
    leader = primary_of(world)
    world.run(60)  # six heartbeats
    for name, driver in event_loggers.items():
        caplog.clear()
        feed_logger(driver, world, name)
        line = (
            f"no action. I am ({name}), a secondary, and following a leader ({leader})"
        )
        if name == leader:
            line = f"no action. I am ({name}), the leader with the lock"
        assert caplog.messages == [line] * 6


@pytest.mark.parametrize("is_leader", [True, False])
def test_clean_shutdown_logs_no_warnings(
    is_leader: bool,
    world: SimulatedCluster,
    event_loggers: dict[MemberName, LoggerDriver],
    caplog: pytest.LogCaptureFixture,
) -> None:
    """LOG-09: neither on the member that stops nor on the others."""
    leader = primary_of(world)
    name = leader if is_leader else others(world, leader)[0]
    world.shut_down(name)
    world.run(40)
    assert world.members[name].daemon is None
    for member, driver in event_loggers.items():
        feed_logger(driver, world, member)
    assert caplog.records
    assert [r.getMessage() for r in caplog.records if r.levelno > logging.INFO] == []


@pytest.mark.parametrize(
    ("failsafe_mode", "result"),
    [
        (False, "demoted self because DCS is not accessible and I was a leader"),
        (True, "continue to run as a leader because failsafe mode is enabled"),
    ],
)
def test_dcs_outage_is_logged_in_the_words_of_patroni(
    failsafe_mode: bool,
    result: str,
    world: SimulatedCluster,
    event_loggers: dict[MemberName, LoggerDriver],
    caplog: pytest.LogCaptureFixture,
) -> None:
    leader = primary_of(world)
    world.configure(failsafe_mode=failsafe_mode)
    world.run(20)
    world.partition_dcs()
    world.run(60)
    feed_logger(event_loggers[leader], world, leader)
    assert "Error communicating with DCS" in caplog.messages
    assert result in caplog.text


def test_rejected_renewal_is_logged_in_the_words_of_patroni(
    world: SimulatedCluster,
    event_loggers: dict[MemberName, LoggerDriver],
    caplog: pytest.LogCaptureFixture,
) -> None:
    leader = primary_of(world)
    refusal = LeaseRefused(action="renew", holder=others(world, leader)[0])
    world.deliver(leader, refusal, "dcs")
    world.run(10)
    feed_logger(event_loggers[leader], world, leader)
    assert "failed to update leader lock" in caplog.messages
    assert "demoted self because failed to update leader lock in DCS" in caplog.messages
