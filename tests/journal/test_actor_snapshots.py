"""The state of every actor round-trips through the journal after any messages."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.member import dispatch, initial_member
from regnal.actors.registry import ACTORS
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition
from regnal.journal.actor_snapshots import ActorTracker
from regnal.journal.decoding import UndecodableRecord, complete_snapshot, decode_state
from regnal.journal.encoding import NO_HASH, encode_line
from regnal.journal.entries import ActorCheckpoint
from regnal.journal.reader import JournalRecord
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.registry import MESSAGE_TYPES
from tests.actors.builders import (
    cluster_observed,
    configured,
    envelope,
    primary,
    run_step,
)
from tests.examples import examples
from tests.journal.message_strategies import models


def restored(actor: ActorDefinition[Any], state: object) -> object:
    """Return the state after writing it to a snapshot and reading it back."""
    audience = ActorTracker("pg1", [actor])
    audience.update({actor.name: ActorCheckpoint(state, "pg1/1/7")})
    (body,) = audience.snapshot({"hlc": "2026-11-23T07:31:02.114901Z+3/pg1", "at": 1.0})
    text, _ = encode_line(1, body, NO_HASH)
    record = JournalRecord(1, "snapshot", text)
    assert record.fields["heard"] == "pg1/1/7"
    return decode_state(record, actor)


def test_snapshot_has_the_memory_of_the_dcs_once() -> None:
    bodies = ActorTracker("pg1", ACTORS).snapshot({"hlc": "", "at": 1.0})
    assert sum(b'"dcs_memory":' in body for body in bodies) == 1


@pytest.mark.parametrize("actor", ACTORS, ids=lambda actor: str(actor.name))
@given(data=st.data())
@examples(8)
def test_actor_state_round_trips_through_snapshot(
    actor: ActorDefinition[Any], data: st.DataObject
) -> None:
    message_types = [w for w in MESSAGE_TYPES.values() if issubclass(w, actor.handles)]
    # Actors quote timers in reasons, where infinity reads back as text. No timer is infinite.
    finite = st.floats(-1e18, 1e18)
    messages = st.sampled_from(message_types).flatmap(lambda one: models(one, finite))
    received = data.draw(st.lists(messages, max_size=5))
    state = actor.initial("pg1")
    assert restored(actor, state) == state
    for number, message in enumerate(received, 1):
        one = Envelope(
            id=f"pg1/1/{number}",
            hlc=HybridTime(1_795_000_000_000_000 + number, 0, "pg1"),
            at=1000.0 + number,
            emitted_by="dcs",
            cause=None,
            trace=None,
            message=message,
        )
        try:
            state = run_step(actor, state, one).state
        except ArithmeticError, AssertionError, LookupError, TypeError, ValueError:
            return  # an invalid sequence that no bridge emits
        assert restored(actor, state) == state


def snapshots_of_a_member():
    member = initial_member(RoutingTable(ACTORS), "pg1")
    for message in (configured(), cluster_observed("pg1", "pg2"), primary()):
        member, _ = dispatch(member, envelope(message))
    audience = ActorTracker("pg1", ACTORS)
    audience.update(
        {a: ActorCheckpoint(state, "pg1/1/3") for a, state in member.states.items()}
    )
    bodies = audience.snapshot({"hlc": "2026-11-23T07:31:02.114901Z+3/pg1", "at": 1.0})
    lines = (encode_line(n, body, NO_HASH)[0] for n, body in enumerate(bodies, 1))
    return member, [
        JournalRecord(n, "snapshot", text) for n, text in enumerate(lines, 1)
    ]


def test_shared_facts_are_written_once_and_restored_for_every_actor():
    member, records = snapshots_of_a_member()
    assert sum("cluster" in record.fields["state"] for record in records) == 1
    whole = None
    for actor, record in zip(ACTORS, records, strict=True):
        whole = complete_snapshot(record, whole)
        assert decode_state(whole, actor) == member.states[actor.name]


def test_snapshot_is_rejected_if_preceding_record_is_lost():
    _, records = snapshots_of_a_member()
    with pytest.raises(UndecodableRecord, match="depends on a record that is missing"):
        decode_state(complete_snapshot(records[3], records[1]), ACTORS[3])
