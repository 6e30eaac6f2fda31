"""A reworded text is not a different decision, but a changed code or value is."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.registry import ACTORS
from regnal.actors.shared.member_problems import describe_problem
from regnal.actors.step import Step
from regnal.journal.bundle_extract import unpack_bundle
from regnal.journal.reader import scan
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from regnal.messages.reasons import SENTENCES, because
from regnal.replay.playback.diff import as_json, significant_changes
from regnal.replay.playback.player import JournalReplayer, Replayed
from regnal.replay.playback.verify import verify_journal
from regnal.replay.playback.wording import with_current_wording
from tests.journal.builders import TOY, Member, ToyState, handle_toy_message

JOURNALS = Path(__file__).parents[2] / "journals"


def reason(code: str, **parameters: str) -> Any:
    return as_json(because(code, **parameters))


def document(**content: Any) -> dict[str, str]:
    return {"document": json.dumps(content)}


@pytest.mark.parametrize(
    ("recorded", "replayed"),
    [
        ({"status": 503, "body": "old text"}, {"status": 503, "body": "new text"}),
        (reason("GUARD_FAILED", error="old text"), reason("GUARD_FAILED", error="a b")),
        (document(trouble="old text"), document(trouble="new text")),
        (document(slots_at_risk={"a": "b c"}), document(slots_at_risk={"a": "d e"})),
    ],
)
def test_a_reworded_text_is_ignored(recorded: Any, replayed: Any) -> None:
    assert significant_changes(recorded, replayed) == ()


@pytest.mark.parametrize(
    ("recorded", "replayed", "path"),
    [
        ({"status": 503, "body": "a b"}, {"status": 412, "body": "c d"}, "status"),
        (
            reason("GUARD_FAILED", error="a b"),
            reason("WATCHDOG_FAILED", error="c d"),
            "code",
        ),
        (
            reason("LEASE_LOST", holder="pg 1"),
            reason("LEASE_LOST", holder="pg 2"),
            "parameters[0].value",
        ),
        ({"answer": "wanted"}, {"answer": "failed"}, "answer"),
        ({"state": "start failed"}, {"state": "stop failed"}, "state"),
        ({"body": '{"ttl": 30}'}, {"body": '{"ttl": 20}'}, "body"),
        (document(trouble="a b"), document(), "document"),
        (document(trouble="a b", x=1), document(trouble="c d", x=2), "document"),
    ],
)
def test_any_other_change_is_detected(recorded: Any, replayed: Any, path: str) -> None:
    assert [one.path for one in significant_changes(recorded, replayed)] == [path]


@pytest.mark.parametrize(
    ("code", "paths"), [("GUARD_FAILED", []), ("WATCHDOG_FAILED", ["reason.code"])]
)
@pytest.mark.invented_steps
def test_verify_compares_the_code_of_a_reason_but_not_its_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: str, paths: list[str]
) -> None:
    facts = {"reason": because("GUARD_FAILED", error="old text")}

    def handle(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
        step = handle_toy_message(memory, envelope)
        return replace(step, facts=dict(facts)) if step.rule else step

    monkeypatch.setattr("tests.journal.builders.handle_toy_message", handle)
    member = Member(tmp_path).open()
    member.run_heartbeat()
    member.ledger.close()
    facts["reason"] = because(code, error="new text")
    actor = replace(TOY, handle=lambda _, memory, envelope: handle(memory, envelope))
    result = verify_journal(tmp_path, (actor,))
    assert result.steps == 1
    assert [c.path for one in result.differences for c in one.changes] == paths


@pytest.mark.parametrize("actor", ["dcs_watcher", "rest"])
def test_documents_in_a_snapshot_get_the_current_wording(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, actor: str
) -> None:
    """Otherwise the actor would publish its unchanged status again."""
    unpack_bundle(JOURNALS / "ef7dc73" / "all_lag.tar.gz", tmp_path / "bundle")

    def last_state_with_a_problem() -> Any:
        player = JournalReplayer(ACTORS)
        states = [
            replayed.step.state
            for item in scan(
                tmp_path / "bundle" / "0001", with_held=True, whole_segments=True
            )
            for replayed in player.process(item)
            if isinstance(replayed, Replayed)
            and replayed.actor == actor
            and replayed.step
        ]
        return [state for state in states if describe_problem(state) is not None][-1]

    old = last_state_with_a_problem()
    monkeypatch.setitem(SENTENCES, old.unfit.code, "another wording")
    new = last_state_with_a_problem()
    assert old != new
    assert with_current_wording(old) == new
