"""Replay verification of complete, pruned, damaged and old journals."""

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.options import JournalOptions
from regnal.messages.base import Message
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import SHELL, ActorFailed, ObservationSuperseded
from regnal.messages.envelope import Envelope
from regnal.messages.lease import LeaderRenewed
from regnal.messages.timers import TimerFired
from regnal.replay.playback.verify import Verification, verify_journal
from tests.journal.builders import TOY, Member, ToyState, handle_toy_message


def member_with_cycles(directory: Path, cycles: int = 5) -> Member:
    """Return a member that has written steps to its journal in each cycle."""
    member = Member(directory).open()
    for _ in range(cycles):
        member.run_heartbeat()
        member.deliver(StoreUnreachable(error="read", unanswered_for=1.0))
    return member


def verify_replay(directory: Path, *actors: ActorDefinition[Any]) -> Verification:
    return verify_journal(directory, actors or (TOY,))


def modified_actor(handle: Any) -> ActorDefinition[Any]:
    """Return the toy actor with a modified handler."""
    return replace(
        TOY, handle=lambda before, memory, received: handle(memory, received)
    )


def test_journal_replays_identically(tmp_path: Path) -> None:
    member_with_cycles(tmp_path).ledger.close()
    result = verify_replay(tmp_path)
    assert result.is_same
    assert not result.troubles
    assert result.steps == 10
    assert result.messages == 15
    assert result.states == 1  # at the start; the end has no snapshot


def test_each_aspect_of_a_step_is_compared(tmp_path: Path) -> None:
    member_with_cycles(tmp_path, 1).ledger.close()

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        step = handle_toy_message(memory, envelope)
        if isinstance(envelope.message, TimerFired):
            later = step.emitted[0].model_copy(update={"ttl": 99})
            return replace(step, rule="renew_anew", emitted=(later,), facts={"why": 1})
        return step

    result = verify_replay(tmp_path, modified_actor(handle))
    differences = {one.what: one for one in result.differences}
    assert set(differences) == {"rule", "facts", "said"}
    (rule,) = differences["rule"].changes
    assert (rule.path, rule.recorded, rule.replayed) == ("", "renew", "renew_anew")
    (emitted,) = differences["said"].changes
    assert (emitted.path, emitted.recorded, emitted.replayed) == ("[0].ttl", 30.0, 99)
    assert differences["facts"].rule == "renew"
    assert differences["facts"].heard == "timer_fired"
    assert differences["facts"].actor == "election"


def test_new_step_where_none_was_recorded_is_a_difference(
    tmp_path: Path,
) -> None:
    member_with_cycles(tmp_path, 1).ledger.close()

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        step = handle_toy_message(memory, envelope)
        if isinstance(envelope.message, LeaderRenewed):
            return replace(step, rule="be_glad")
        return step

    (difference,) = verify_replay(tmp_path, modified_actor(handle)).differences
    assert difference.what == "silence"
    assert difference.heard == "leader_renewed"
    assert difference.changes[0].replayed["rule"] == "be_glad"


def test_a_state_is_compared_with_the_next_snapshot(tmp_path: Path) -> None:
    member = member_with_cycles(tmp_path)
    member.ledger.rotate("size")
    member.ledger.close()

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        step = handle_toy_message(memory, envelope)
        if isinstance(envelope.message, LeaderRenewed):
            return replace(step, state=replace(step.state, beat_at=-1.0))
        return step

    facts, *_, state = verify_replay(tmp_path, modified_actor(handle)).differences
    assert facts.what == "facts"
    assert not facts.follows
    assert state.what == "state"
    assert state.follows
    (heartbeat,) = (one for one in state.changes if one.path == "beat_at")
    assert (heartbeat.recorded, heartbeat.replayed) == (member.memory.beat_at, -1.0)


def test_pruned_journal_is_replayed_from_its_snapshot(
    tmp_path: Path,
) -> None:
    member = member_with_cycles(tmp_path)
    member.ledger.rotate("size")
    member.run_heartbeat()
    member.ledger.close()
    min(tmp_path.glob("journal-*.jsonl")).unlink()
    result = verify_replay(tmp_path)
    assert result.is_same
    assert result.steps == 1
    assert result.passed == 0


def test_message_skipped_in_a_pruned_segment_is_not_replayed(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    skipped, newer = (
        member.enter(StoreUnreachable(error="read", unanswered_for=1.0))
        for _ in range(2)
    )
    member.mailbox.popleft()
    member.enter(ObservationSuperseded(actor=SHELL, skipped=skipped.id, newer=newer.id))
    member.ledger.rotate("size")
    member.dispatch_next()
    member.ledger.close()
    min(tmp_path.glob("journal-*.jsonl")).unlink()
    result = verify_replay(tmp_path)
    assert result.differences == []
    assert result.steps == 1


def test_coalesced_interval_is_replayed_from_its_snapshot(tmp_path: Path) -> None:
    options = JournalOptions(quiet_bytes=1000)
    member = Member(tmp_path, options).open()
    for _ in range(50):
        member.run_heartbeat()
    assert verify_replay(tmp_path).is_same  # Includes held records.
    member.deliver(StoreUnreachable(error="read", unanswered_for=1.0))
    member.ledger.close()
    result = verify_replay(tmp_path)
    assert result.is_same
    assert not result.troubles
    assert result.steps >= 1


@dataclass(frozen=True, slots=True)
class ExtendedState(ToyState):
    """A state with more fields than the recorded one."""

    cycle_count: int = 0


def test_state_field_added_later_is_not_a_difference(tmp_path: Path) -> None:
    member = member_with_cycles(tmp_path)
    member.ledger.rotate("size")
    member.run_heartbeat()
    member.ledger.close()

    def handle(
        before: ExtendedState, memory: ExtendedState, envelope: Envelope[Message]
    ) -> Step[ExtendedState]:
        old = ToyState(memory.beat_at, memory.valid_until, memory.answers)
        step = handle_toy_message(old, envelope)
        state = ExtendedState(
            step.state.beat_at,
            step.state.valid_until,
            step.state.answers,
            cycle_count=memory.cycle_count + isinstance(envelope.message, TimerFired),
        )
        return Step(state, step.emitted, step.rule, step.facts)

    newer = ActorDefinition(
        name=TOY.name,
        handles=TOY.handles,
        state=ExtendedState,
        initial=lambda member: ExtendedState(),
        handle=handle,
    )
    result = verify_replay(tmp_path, newer)
    assert result.is_same
    assert result.states == 2
    assert not result.troubles


def test_an_actor_that_the_daemon_did_not_have_is_not_compared(tmp_path: Path) -> None:
    member = member_with_cycles(tmp_path)
    member.ledger.rotate("size")
    member.ledger.close()
    extra_actor = replace(
        TOY,
        name="chatterbox",
        handle=lambda before, state, received: Step(state, rule="talk"),
    )
    result = verify_replay(tmp_path, TOY, extra_actor)
    assert result.is_same
    assert result.steps == 10


def test_unknown_recorded_actor_is_reported_once(tmp_path: Path) -> None:
    member_with_cycles(tmp_path).ledger.close()
    result = verify_replay(tmp_path, replace(TOY, name="other"))
    assert result.is_same
    assert result.troubles == ["record 2: this version has no actor 'election'"]


@pytest.mark.invented_steps
def test_reproduced_failure_is_not_a_difference(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    received = member.enter(StoreUnreachable(error="odd", unanswered_for=1.0))
    member.mailbox.clear()
    failed = ActorFailed(
        actor="election",
        heard=received.id,
        error="ValueError: odd",
        traceback="",
        failures=1,
    )
    member.enter(failed, by="election")
    member.run_heartbeat()
    member.ledger.close()

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        match envelope.message:
            case StoreUnreachable(error=error):
                raise ValueError(error)
        return handle_toy_message(memory, envelope)

    assert verify_replay(tmp_path, modified_actor(handle)).is_same
    (difference,) = [
        d for d in verify_replay(tmp_path).differences if d.what == "error"
    ]
    assert difference.changes[0].recorded == "ValueError: odd"
    assert difference.changes[0].replayed is None


def test_new_exception_is_a_difference_and_the_rest_is_compared(
    tmp_path: Path,
) -> None:
    member_with_cycles(tmp_path, 2).ledger.close()

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        if isinstance(envelope.message, StoreUnreachable):
            raise KeyError("store")
        return handle_toy_message(memory, envelope)

    result = verify_replay(tmp_path, modified_actor(handle))
    assert [d.what for d in result.differences] == ["error", "facts", "error"]
    assert result.differences[0].changes[0].replayed == "KeyError: 'store'"


@pytest.mark.parametrize("actor", ["election", "shell"])
def test_superseded_observation_is_not_dispatched(tmp_path: Path, actor: str) -> None:
    member = Member(tmp_path).open()
    first = member.enter(StoreUnreachable(error="read", unanswered_for=1.0))
    second = member.enter(StoreUnreachable(error="read", unanswered_for=2.0))
    member.mailbox.popleft()
    skipped = ObservationSuperseded(actor=actor, skipped=first.id, newer=second.id)
    member.enter(skipped, by="bus")
    member.dispatch_next()
    member.ledger.close()
    result = verify_replay(tmp_path)
    assert result.is_same
    assert result.messages == 1


@pytest.mark.parametrize("kind", ["message", "step"])
def test_no_difference_is_reported_between_damage_and_the_next_snapshot(
    tmp_path: Path, kind: str
) -> None:
    member = member_with_cycles(tmp_path, 3)
    member.ledger.rotate("size")
    for _ in range(3):
        member.run_heartbeat()
    member.ledger.close()
    damaged = min(tmp_path.glob("journal-*.jsonl"))
    lines = damaged.read_bytes().splitlines(keepends=True)
    marker = b'"kind":"%b"' % kind.encode()
    index = next(index for index, line in enumerate(lines) if marker in line)
    lines[index] = lines[index].replace(b'"at":', b'"at":1', 1)
    damaged.write_bytes(b"".join(lines))
    result = verify_replay(tmp_path)
    assert result.is_same
    assert any("modified after it was written" in text for text in result.troubles)
    assert result.doubtful
    assert result.steps >= 3  # The steps after the snapshot.
