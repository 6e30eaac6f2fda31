"""Helpers that build and inspect simulated clusters."""

from collections.abc import Callable
from typing import Any

from regnal.actors.registry import ACTORS
from regnal.messages.base import MemberName
from regnal.messages.operations import PhaseChanged
from regnal.replay.simulation.world import SimulatedCluster


def running(*names: MemberName, seed: int = 0, **settings: Any) -> SimulatedCluster:
    """Return a stable cluster after 30 simulated seconds, with clients writing."""
    world = SimulatedCluster(names or ("a", "b", "c"), ACTORS, seed=seed, **settings)
    world.start()
    world.start_traffic()
    world.run(30)
    assert len(world.primaries) == 1
    return world


def primary_of(world: SimulatedCluster) -> MemberName:
    (name,) = world.primaries
    return name


def others(world: SimulatedCluster, *names: MemberName) -> tuple[MemberName, ...]:
    return tuple(name for name in world.members if name not in names)


def step_until(world, condition):
    """Stop within a millisecond, before the next request to the DCS is answered."""
    deadline = world.now + 40
    while not condition():
        assert world.now < deadline
        world.run(0.0005)


def run_until(
    world: SimulatedCluster,
    reached: Callable[[], bool],
    within: float,
    description: str,
) -> float:
    """Simulate until the condition holds, and return the elapsed seconds."""
    started_at = world.scheduler.now
    while not reached():
        assert world.scheduler.now - started_at < within, (
            f"{description} within {within} s"
        )
        world.run(0.01)
    return world.scheduler.now - started_at


def wait_for_another_primary(
    world: SimulatedCluster, old: MemberName, within: float
) -> float:
    return run_until(
        world,
        lambda: bool(world.primaries - {old}),
        within,
        f"another primary than {old}",
    )


def assert_stable(world: SimulatedCluster) -> None:
    """Assert that the only primary holds the leader key and all others stream from it."""
    leader = primary_of(world)
    assert world.dcs.keys.holder == leader
    for name in others(world, leader):
        server = world.postgres[name]
        assert server.streaming, f"{name} does not stream"
        assert server.upstream == leader.lower()


def rules_of(
    world: SimulatedCluster, name: MemberName, actor: str = "election"
) -> list[str]:
    """Return the names of the rules that fired, in order of first use."""
    steps = (s for s in world.members[name].steps if s.actor == actor)
    return list(dict.fromkeys(s.step.rule for s in steps if s.step.rule))


def phases_of(world: SimulatedCluster, name: MemberName) -> list[str]:
    return [
        message.phase
        for recorded in world.members[name].steps
        for message in recorded.step.emitted
        if isinstance(message, PhaseChanged)
    ]


def clear_recorded_steps(world: SimulatedCluster) -> None:
    """Make `rules_of` and `phases_of` report only later steps."""
    for member in world.members.values():
        member.steps.clear()


def assert_failover_and_rejoin(world: SimulatedCluster, within: float) -> None:
    """Kill the primary's host, and assert that it is replaced in time and then rejoins."""
    old = primary_of(world)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=within)
    world.start(old)
    world.run(40)
    assert_stable(world)
