"""The incident bridge loads incidents, pins journal segments and runs explanations."""

import json
import queue
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.journal.paths import list_segments
from regnal.journal.pins import Pins
from regnal.messages.base import Message
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.envelope import Envelope
from regnal.messages.incidents import (
    DropExplanation,
    ExplainIncident,
    ExplanationFailed,
    IncidentJudged,
    IncidentsRecalled,
    PinJournal,
    UnpinJournal,
)
from regnal.runtime.explain_process import (
    Explainer,
    ExplainProcessResult,
    ExplainRequest,
)
from regnal.runtime.incident_bridge import IncidentBridge, journal_time, parse_verdict
from tests.actors.builders import envelope
from tests.journal.builders import Member
from tests.waiting import TIMEOUT, wait_for

SINCE = "2026-11-28T07:21:02+00:00"
RECALLED = IncidentsRecalled(incidents=(), crashes=(), reign=None, trouble=None)
REPORT = {
    "verdict": {
        "cause": "postgres_killed",
        "root": "postgres_killed",
        "sentence": "PostgreSQL of pg1 was killed",
    },
    "outage": {"seconds": 0.51, "since": 1795851062.5, "certainty": "at_most"},
    "author": None,
}


class FakeEmitter:
    def __init__(self) -> None:
        self.emitted: queue.Queue[Message] = queue.Queue()

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self.emitted.put(message)

    def next_message(self) -> Message:
        return self.emitted.get(timeout=TIMEOUT)


class FakeExplainer(Explainer):
    """An explainer whose results are supplied by the test."""

    def __init__(self) -> None:
        self.results: queue.Queue[ExplainProcessResult] = queue.Queue()
        self.requested: queue.Queue[str] = queue.Queue()

    def explain(
        self,
        question: ExplainRequest,
        canceled: threading.Event,
        *,
        wait: bool = True,
    ) -> ExplainProcessResult:
        assert question.since == SINCE
        self.requested.put(question.incident)
        while True:
            try:
                return self.results.get(timeout=0.01)
            except queue.Empty:
                if canceled.is_set():
                    return ExplainProcessResult(None, b"", "dropped")


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    Member(tmp_path).open().deliver(StoreUnreachable(error="x", unanswered_for=1.0))
    return tmp_path


@pytest.fixture
def emitter() -> FakeEmitter:
    return FakeEmitter()


@pytest.fixture
def explanations() -> FakeExplainer:
    return FakeExplainer()


@pytest.fixture
def manager(
    journal: Path, emitter: FakeEmitter, explanations: FakeExplainer
) -> Iterator[IncidentBridge]:
    manager = IncidentBridge(emitter, Pins(journal), lambda: RECALLED, explanations)
    manager.start()
    assert emitter.next_message() == RECALLED
    yield manager
    manager.stop()


def test_segments_are_pinned_and_unpinned(
    manager: IncidentBridge, journal: Path
) -> None:
    (segment,) = list_segments(journal)
    since = "2020-01-01T00:00:00.000000+00:00"
    manager.perform(envelope(PinJournal(incident="reign-10", since=since)))
    wait_for("the pin", segment.pin.exists)
    manager.perform(envelope(UnpinJournal(incident="reign-10")))
    wait_for("the pin to be removed", lambda: not segment.pin.exists())


def test_pin_failure_is_logged(
    manager: IncidentBridge, journal: Path, caplog: pytest.LogCaptureFixture
) -> None:
    for segment in list_segments(journal):
        segment.path.unlink()
    journal.rename(journal.with_name("elsewhere"))
    manager.perform(envelope(PinJournal(incident="reign-10", since="")))
    wait_for("a warning", lambda: "Could not pin" in caplog.text)


def test_verdict_is_emitted(
    manager: IncidentBridge, emitter: FakeEmitter, explanations: FakeExplainer
) -> None:
    explanations.results.put(ExplainProcessResult(0, json.dumps(REPORT).encode(), ""))
    manager.perform(envelope(ExplainIncident(incident="reign-10", since=SINCE)))
    assert emitter.next_message() == IncidentJudged(
        incident="reign-10",
        cause="postgres_killed",
        root="postgres_killed",
        sentence="PostgreSQL of pg1 was killed",
        outage=0.51,
        outage_began="2026-11-28T07:31:02.500000+00:00",
        outage_accuracy="at_most",
        author=None,
    )


def test_explanation_failure_is_emitted(
    manager: IncidentBridge, emitter: FakeEmitter, explanations: FakeExplainer
) -> None:
    explanations.results.put(ExplainProcessResult(1, b"", "Error: no journal"))
    manager.perform(envelope(ExplainIncident(incident="reign-10", since=SINCE)))
    assert emitter.next_message() == ExplanationFailed(
        incident="reign-10", error="Error: no journal"
    )


def test_canceled_explanation_emits_nothing(
    manager: IncidentBridge, emitter: FakeEmitter, explanations: FakeExplainer
) -> None:
    manager.perform(envelope(ExplainIncident(incident="reign-10", since=SINCE)))
    assert explanations.requested.get(timeout=TIMEOUT) == "reign-10"
    manager.perform(envelope(DropExplanation(incident="reign-10")))
    manager.perform(envelope(ExplainIncident(incident="reign-33", since=SINCE)))
    assert explanations.requested.get(timeout=TIMEOUT) == "reign-33"
    explanations.results.put(ExplainProcessResult(1, b"", "no"))
    assert emitter.next_message() == ExplanationFailed(incident="reign-33", error="no")


@pytest.mark.parametrize(
    ("author", "expected"),
    [
        (None, None),
        (
            {"what": "switchover", "username": "ann", "address": "10.0.0.9"},
            "ann",
        ),
        (
            {"what": "switchover", "username": None, "address": "10.0.0.9"},
            "10.0.0.9",
        ),
        (
            {"what": "shutdown", "username": None, "address": None, "through": "pg1"},
            "shutdown on pg1",
        ),
    ],
)
def test_author_is_the_user_address_or_operation(
    author: Any, expected: str | None
) -> None:
    found = parse_verdict("x", json.dumps({**REPORT, "author": author}).encode())
    assert isinstance(found, IncidentJudged)
    assert found.author == expected


@pytest.mark.parametrize(
    "output", [b"", b"{", b"[]", b"{}", b'{"verdict": 7}', b'{"verdict": {}}']
)
def test_malformed_report_is_a_failure(output: bytes) -> None:
    assert isinstance(parse_verdict("x", output), ExplanationFailed)


def test_timestamps_are_converted_to_the_journal_format() -> None:
    assert journal_time("2026-11-23T08:31:02.114901+01:00") == (
        "2026-11-23T07:31:02.114901Z"
    )
    assert journal_time("soon") == ""


def test_loss_is_taken_from_the_report():
    loss = {
        "wal_bytes": 9,
        "certainty": "measured",
        "transactions": 2,
        "acknowledged": 0,
    }
    report = {**REPORT, "loss": {**loss, "sentence": "9 bytes of WAL lost"}}
    assert parse_verdict("x", json.dumps(report).encode()).loss.model_dump() == loss
