"""Time shifting and member renaming of the model checker's values."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from regnal.messages.lease import LeaderRenewed, LeaseRefused, RenewLeader
from regnal.messages.timers import TimerFired
from tests.actors.builders import run_step, view
from tests.actors.election.views import LEADER
from tests.actors.election.views import NOW as LEADERS_NOW
from tests.model_checker.canonical import (
    ACCUMULATED_DURATIONS,
    DEFAULT_AGE_CAP,
    DURATION_FIELDS,
    MESSAGE_INSTANTS,
    NOW,
    TokenTable,
    rename_members,
    shift_time,
)
from tests.model_checker.daemon import STAMP

SOURCES = Path(__file__).parents[2]
UNMODELED_MODULES = {"incidents.py", "status.py", "envelope.py", "base.py", "terms.py"}
"""Modules whose messages no actor in the model receives or stores."""

LEADER_AT_NOW = shift_time(LEADER, LEADERS_NOW - NOW)


def test_every_instant_of_a_message_is_known() -> None:
    """An instant field that is not shifted would make the model unsound."""
    found = set()
    for path in (SOURCES / "messages").glob("*.py"):
        if path.name not in UNMODELED_MODULES:
            found |= set(re.findall(r"^    (\w+): Instant", path.read_text(), re.M))
    assert found
    assert found <= MESSAGE_INSTANTS


def test_every_duration_of_an_actor_is_known() -> None:
    """A duration that is taken for an instant becomes about `NOW` when time passes."""
    durations = set()
    for path in (SOURCES / "actors").rglob("*.py"):
        field = r"^    (\w+): Seconds[^,\n]*$"
        durations |= set(re.findall(field, path.read_text(), re.M))
    assert "store_latency" in durations
    assert durations <= DURATION_FIELDS | ACCUMULATED_DURATIONS


def test_time_shift_changes_only_instants() -> None:
    later = shift_time(LEADER_AT_NOW, 7)
    assert later.lease.until == LEADER_AT_NOW.lease.until - 7  # type: ignore[operator]
    assert later.settings == LEADER_AT_NOW.settings
    assert later.phase == LEADER_AT_NOW.phase


def test_instants_in_the_distant_past_are_equivalent() -> None:
    old = replace(LEADER_AT_NOW, observed_at=NOW - DEFAULT_AGE_CAP - 1)
    older = replace(LEADER_AT_NOW, observed_at=float("-inf"))
    assert shift_time(old, 0) == shift_time(older, 0)


def test_time_shift_changes_the_instants_of_a_message() -> None:
    renewal = RenewLeader(member="alpha", ttl=20, deadline=NOW + 5)
    assert shift_time(renewal, 3) == RenewLeader(
        member="alpha", ttl=20, deadline=NOW + 2
    )


@pytest.mark.parametrize(
    "message",
    [
        TimerFired(name="heartbeat", due_at=NOW),
        LeaderRenewed(member="pg1", valid_until=NOW + 20),
        LeaseRefused(action="renew", holder="pg2"),
    ],
    ids=lambda message: message.kind,
)
@settings(max_examples=10, deadline=None)
@given(seconds=st.integers(min_value=1, max_value=15))
def test_actor_behavior_is_invariant_under_a_time_shift(
    message: Message, seconds: int
) -> None:
    """The model assumes that actors only compare instants and never use absolute
    values.
    """
    original = _state_after(LEADER_AT_NOW, message, NOW)
    shifted = _state_after(
        shift_time(LEADER_AT_NOW, -seconds),
        shift_time(message, -seconds),
        NOW + seconds,
    )
    assert shift_time(shifted, seconds) == shift_time(original, 0)


def _state_after(given: Election, message: Message, at: float) -> Election:
    return run_step(
        ELECTION,
        given,
        Envelope(
            id="",
            hlc=STAMP,
            at=at,
            emitted_by="",
            cause=None,
            trace=None,
            message=message,
        ),
    ).state


def test_renaming_there_and_back_changes_nothing() -> None:
    names = {"alpha": "beta", "beta": "alpha"}
    cluster = view("alpha", "beta", "gamma", leader="alpha")
    other = rename_members(cluster, names)
    assert other.leader_name == "beta"
    assert [member.name for member in other.members] == ["alpha", "beta", "gamma"]
    assert rename_members(other, names) == cluster


def test_equal_values_have_one_token() -> None:
    tokens = TokenTable()
    first = tokens.intern(LeaseRefused(action="renew", holder=None))
    assert tokens.intern(LeaseRefused(action="renew", holder=None)) is first
    assert tokens.intern(LeaseRefused(action="acquire", holder=None)) is not first


def test_a_shared_part_is_renamed_once() -> None:
    names, parts = {"alpha": "beta", "beta": "alpha"}, {}
    cluster = view("alpha", "beta", "gamma", leader="alpha")

    first = rename_members((cluster, 1), names, parts)
    second = rename_members((cluster, 2), names, parts)

    assert first[0] is second[0]
    assert second == (rename_members(cluster, names), 2)
