"""Supervisor invariants that hold for any intents and any command outcomes."""

import random
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.messages.base import Message
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    ReinitializeMember,
    RestartInPlace,
    StartAsPrimary,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because
from tests.actors.builders import configured
from tests.actors.operator_model import FakeServer
from tests.examples import examples

REASON = because("SHUTDOWN")
PG2 = Upstream(member="pg2", host="pg2", port="5432", slot="pg1", is_leader=True)
PG3 = PG2.model_copy(update={"member": "pg3", "host": "pg3"})

INTENTS: tuple[Message, ...] = (
    BecomePrimary(reason=REASON),
    FollowLeader(upstream=PG2, check_divergence=True, reason=REASON),
    FollowLeader(upstream=PG3, check_divergence=False, reason=REASON),
    FollowLeader(upstream=None, check_divergence=True, reason=REASON),
    DemotePostgres(mode="graceful", reason=REASON),
    DemotePostgres(mode="immediate", reason=REASON),
    BootstrapCluster(reason=REASON),
    CloneMember(source=PG2, upstream=PG2, reason=REASON),
    StartAsPrimary(timeout=300, reason=REASON),
    StopForShutdown(reason=REASON),
    RestartInPlace(timeout=60, request="r", reason=REASON),
    ReinitializeMember(source=PG2, force=False, request="r", reason=REASON),
    ReinitializeMember(source=PG2, force=True, request="r", reason=REASON),
    UpgradePrimary(new_version=18, above=1, expected=1.0, reason=REASON),
    UpgradeMember(system_identifier="2", source=PG2, reason=REASON),
)
OUTCOMES = ("well", "well", "badly", "late", "refused", "cancelled")
VERDICTS = ("can_follow", "diverged", "upstream_not_ready", "unknown")

events = st.one_of(
    st.tuples(st.just("want"), st.sampled_from(INTENTS)),
    st.tuples(st.just("answer"), st.sampled_from(OUTCOMES)),
    st.tuples(st.just("answer"), st.sampled_from(OUTCOMES)),
    st.tuples(st.just("crash"), st.none()),
    st.tuples(st.just("look"), st.none()),
    st.tuples(st.just("observe"), st.none()),
    st.tuples(st.just("wake"), st.none()),
    st.tuples(st.just("verdict"), st.sampled_from(VERDICTS)),
    st.tuples(st.just("configure"), st.booleans()),
)
machines = st.builds(
    FakeServer,
    exists=st.booleans(),
    running=st.booleans(),
    role=st.sampled_from(("primary", "standby")),
    clean=st.booleans(),
    checkpoint_takes=st.sampled_from((0.1, 2.0)),
)


def apply_event(machine: FakeServer, event: str, argument: Any) -> None:
    match event:
        case "want":
            machine.receive(argument)
        case "answer" if machine.queue:
            machine.complete(argument)
        case "crash":
            machine.crash()
        case "look":
            machine.poll()
        case "observe":
            machine.observe()
        case "wake":
            machine.wake()
        case "verdict":
            machine.verdict = argument
        case "configure":
            machine.receive(configured("pg1", use_pg_rewind=argument, **HOOKED))


HOOKED = {
    "remove_data_directory_on_rewind_failure": True,
    "callbacks": {"pre_promote": True},
}


@given(machine=machines, inputs=st.lists(events, max_size=25))
@example(
    machine=FakeServer(running=True, role="primary"),
    inputs=[
        ("want", BecomePrimary(reason=REASON)),
        ("want", CloneMember(source=PG2, upstream=PG2, reason=REASON)),
    ],
)
@examples(100)
def test_commands_are_serialized_and_writes_require_an_intent(
    machine: FakeServer, inputs: list[tuple[str, Any]]
) -> None:
    """The supervisor never raises, runs one command at a time (unless cancelled),
    promotes or starts a primary only for such an intent, completes every intent once,
    and becomes idle (PG-12, PG-13, ELEC-15, ELEC-27).
    """
    machine.exists = machine.exists or machine.running
    machine.receive(configured("pg1", use_pg_rewind=True, **HOOKED))
    machine.observe()
    for event, argument in inputs:
        apply_event(machine, event, argument)
    machine.settle()
    machine.observe()  # the last observation may have been used to end an intent
    assert machine.pending_intents == set()
    supervisor = machine.harness.state
    assert supervisor.intent is None
    assert supervisor.waiting is None
    stopped = "stopped" if machine.exists else "absent"
    assert supervisor.phase == (machine.role if machine.running else stopped)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(5))
def test_long_event_sequences_complete_all_intents(seed: int) -> None:
    """Long random sequences check the supervisor's invariants in states that take many
    steps to reach.
    """
    rng = random.Random(seed)
    for _ in range(100):
        machine = FakeServer(
            running=rng.random() < 0.5,
            role="primary" if rng.random() < 0.5 else "standby",
            clean=rng.random() < 0.5,
            checkpoint_takes=rng.choice((0.1, 2.0)),
        )
        machine.receive(configured("pg1", use_pg_rewind=True, **HOOKED))
        machine.observe()
        for _ in range(40):
            event, choices = rng.choice(EVENTS)
            apply_event(machine, event, rng.choice(choices))
        machine.settle()
        assert machine.pending_intents == set()


EVENTS: tuple[tuple[str, tuple[Any, ...]], ...] = (
    ("want", INTENTS),
    *(("answer", OUTCOMES) for _ in range(3)),
    *((event, (None,)) for event in ("crash", "look", "observe", "wake")),
    ("verdict", VERDICTS),
    ("configure", (True, False)),
)
