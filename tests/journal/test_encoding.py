"""Every message type and any fact can be written and read back."""

import math
from dataclasses import dataclass
from typing import NamedTuple, get_args, get_origin

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel
from pydantic_core import from_json

from regnal.actors.step import Step
from regnal.journal.decoding import decode_envelope, decode_step
from regnal.journal.encoding import (
    NO_HASH,
    chain_hash,
    encode_line,
    message_body,
    message_coalescing_key,
    step_body,
    to_json_types,
)
from regnal.journal.reader import JournalRecord
from regnal.messages.base import Message
from regnal.messages.daemon import ActorFailed
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.lease import LeaderRenewed
from regnal.messages.masking import masked_text
from regnal.messages.probes import ProbeTarget
from regnal.messages.registry import MESSAGE_TYPES
from regnal.messages.timers import TimerFired
from tests.examples import examples
from tests.journal.message_strategies import messages, models

HLC = HybridTime(1_795_000_000_123_456, 3, "pg1")


def envelope(
    message: Message, *, number: int = 1, at: float = 1.5, trace: str | None = None
) -> Envelope[Message]:
    return Envelope(
        id=f"pg1/1/{number}",
        hlc=HLC,
        at=at,
        emitted_by="dcs",
        cause=None,
        trace=trace,
        message=message,
    )


def read_back(body: bytes) -> JournalRecord:
    text, _ = encode_line(1, body, NO_HASH)
    return JournalRecord(1, from_json(text)["kind"], text)


@pytest.mark.parametrize("kind", sorted(MESSAGE_TYPES))
@given(data=st.data())
@examples(8)
def test_every_message_round_trips(kind: str, data: st.DataObject) -> None:
    emitted = envelope(data.draw(models(MESSAGE_TYPES[kind])), trace="pg1/1/1")
    assert decode_envelope(read_back(message_body(emitted))) == emitted


@given(messages(), st.integers(1, 10**12))
def test_record_is_one_line_chained_to_previous_hash(
    message: Message, number: int
) -> None:
    previous = chain_hash(NO_HASH, b"the record before")
    text, own = encode_line(number, message_body(envelope(message)), previous)
    covered, _, rest = text.rpartition(b',"hash":')
    assert text.count(b"\n") == 1
    assert rest == b'"%b"}\n' % own.encode()
    assert own == chain_hash(previous, covered)
    assert from_json(text)["n"] == number


class Candidate(NamedTuple):
    member: str
    lag: int | None


@dataclass(frozen=True)
class Position:
    lsn: int
    candidates: tuple[Candidate, ...]


def test_facts_of_any_shape_become_objects_with_names() -> None:
    facts = {
        "best": Candidate("pg2", None),
        "position": Position(7, (Candidate("pg3", 5),)),
        "target": ProbeTarget(name="pg2", api_url="http://pg2"),
        "since": -math.inf,
        3: frozenset({"b", "a"}),
    }
    step = Step("state", rule="choose", facts=facts)  # type: ignore[arg-type]  # a key that is no text
    body = step_body("election", "pg1/1/7", step, (), HLC, 2.5)
    assert decode_step(read_back(body)).facts == {
        "best": {"member": "pg2", "lag": None},
        "position": {"lsn": 7, "candidates": [{"member": "pg3", "lag": 5}]},
        "target": {
            "name": "pg2",
            "api_url": "http://pg2",
            "within": None,
            "conn_url": None,
        },
        "since": "-Infinity",
        "3": ["a", "b"],
    }


def test_a_fact_that_json_cannot_hold_does_not_stop_the_journal() -> None:
    facts = {"odd": {"deep": object()}, "torn": "half \ud800 a character"}
    body = step_body("election", "pg1/1/7", Step(0, facts=facts), (), HLC, 2.5)
    found = decode_step(read_back(body)).facts
    assert found["odd"]["deep"].startswith("<object object")
    assert found["torn"] == "half \\ud800 a character"


def test_text_that_is_not_unicode_does_not_stop_the_journal() -> None:
    message = ActorFailed(
        actor="rest", heard="pg1/1/1", error="\udcff", traceback="", failures=1
    )
    found = decode_envelope(read_back(message_body(envelope(message)))).message
    assert found == message.model_copy(update={"error": "\\udcff"})
    assert message_coalescing_key(envelope(message)) is None


WITHOUT_SECRETS = st.text().filter(lambda text: masked_text(text) == text)


@given(st.recursive(st.integers() | WITHOUT_SECRETS, lambda x: st.lists(x).map(tuple)))
def test_plain_preserves_json_values(value: object) -> None:
    assert from_json(_json(to_json_types(value))) == _json_like(value)


def _json(value: object) -> bytes:
    body = step_body("a", "b", Step(0, facts={"x": value}), (), HLC, 0.0)
    return body.partition(b'"facts":{"x":')[2].removesuffix(b"}")


def _json_like(value: object) -> object:
    return [_json_like(one) for one in value] if isinstance(value, tuple) else value


def test_coalescing_ignores_only_volatile_fields() -> None:
    one = envelope(LeaderRenewed(member="pg1", valid_until=10.0))
    later = envelope(LeaderRenewed(member="pg1", valid_until=20.0), number=2)
    other = envelope(LeaderRenewed(member="pg2", valid_until=10.0), number=3)
    assert message_coalescing_key(one) == message_coalescing_key(later)
    assert message_coalescing_key(one) != message_coalescing_key(other)


def test_messages_of_different_traces_are_not_coalesced() -> None:
    heartbeat = TimerFired(name="heartbeat", due_at=1.0)
    assert message_coalescing_key(envelope(heartbeat)) != message_coalescing_key(
        envelope(heartbeat, trace="pg1/1/4711")
    )


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        (kind, path)
        for kind, message_type in MESSAGE_TYPES.items()
        for path in sorted(message_type.volatile_fields)
    ],
)
def test_volatile_fields_exist(kind: str, path: str) -> None:
    kinds: list[object] = [MESSAGE_TYPES[kind]]
    for name in path.split("."):
        if name == "*":
            kinds = [a for k in kinds if get_origin(k) is tuple for a in get_args(k)]
            continue
        found = [
            message_type.model_fields[name].annotation
            for message_type in kinds
            if isinstance(message_type, type) and issubclass(message_type, BaseModel)
        ]
        assert found, f"{name} of {path}"
        kinds = [one for f in found for one in (*get_args(f), f)] if found else []
    assert kinds
