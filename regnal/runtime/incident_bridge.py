"""The bridge that recovers incidents from the journal, pins their segments and runs
explanations.
"""

import logging
import queue
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, NamedTuple

from pydantic_core import from_json

from regnal.bridges.interface import Emitter
from regnal.journal.hlc import format_wall_time
from regnal.journal.pins import Pins
from regnal.messages.base import Command, Message, Seconds, WallTime
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.incidents import (
    DropExplanation,
    ExplainIncident,
    ExplanationFailed,
    IncidentJudged,
    IncidentLoss,
    IncidentName,
    IncidentsRecalled,
    OutageAccuracy,
    PinJournal,
    UnpinJournal,
)
from regnal.runtime.explain_process import Explainer, ExplainRequest

logger = logging.getLogger(__name__)

MAXIMUM_SENTENCE = 500
"""Maximum number of characters kept of a verdict's sentence. The report has the full
text.
"""

PIN_AFTER: Seconds = 60.0
"""Margin after an incident's end in which an existing segment is still pinned. The end is
recorded one cycle late, and the journal's clock can be ahead of the host's.
"""


class _ExplainJob(NamedTuple):
    envelope: Envelope[Command]
    canceled: threading.Event


class IncidentBridge:
    """The bridge that executes the `incidents` actor's commands (see
    `bridges.interface.Bridge`).
    """

    name: PartName = "incident_keeper"
    performs: tuple[type[Command], ...] = (
        PinJournal,
        UnpinJournal,
        ExplainIncident,
        DropExplanation,
    )

    def __init__(
        self,
        emitter: Emitter,
        pins: Pins,
        recover: Callable[[], IncidentsRecalled],
        explainer: Explainer,
    ) -> None:
        self._emitter = emitter
        self._pins = pins
        self._recover = recover
        self._explainer = explainer
        self._pin_queue: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
        self._explain_queue: queue.SimpleQueue[_ExplainJob | None] = queue.SimpleQueue()
        self._canceled = threading.Event()
        """Event that is set when the latest explanation is canceled."""

        self._threads = (
            threading.Thread(target=self._pin, name="incidents-pins", daemon=True),
            threading.Thread(target=self._explain, name="incidents-why", daemon=True),
        )

    def start(self) -> None:
        """Emit the recovered incident history before any decision can be made, and
        start the worker threads.
        """
        recovered = self._recover()
        if recovered.trouble is not None:
            logger.warning(
                "Could not recover all earlier incidents from the journal: %s",
                recovered.trouble,
            )
        self._emitter.emit(recovered)
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._canceled.set()
        self._pin_queue.put(None)
        self._explain_queue.put(None)
        for thread in self._threads:
            thread.join()

    def perform(self, envelope: Envelope[Command]) -> None:
        match envelope.message:
            case PinJournal() | UnpinJournal():
                self._pin_queue.put(envelope.message)
            case ExplainIncident():
                self._canceled = threading.Event()
                self._explain_queue.put(_ExplainJob(envelope, self._canceled))
            case DropExplanation():
                self._canceled.set()
            case _:
                raise AssertionError(envelope.message)

    def _pin(self) -> None:
        while (command := self._pin_queue.get()) is not None:
            try:
                match command:
                    case PinJournal(incident=incident, since=since, until=until):
                        end = journal_time(until or "", PIN_AFTER) or None
                        self._pins.cover(incident, journal_time(since), end)
                    case UnpinJournal(incident=incident):
                        self._pins.release(incident)
            except OSError as error:
                logger.warning(
                    "Could not pin or unpin journal segments: %s; they may be removed "
                    "before the incident is acknowledged, or kept too long",
                    error,
                )

    def _explain(self) -> None:
        while (job := self._explain_queue.get()) is not None:
            command = job.envelope.message
            assert isinstance(command, ExplainIncident)
            incident = command.incident
            request = ExplainRequest(incident, "json", command.since)
            result = self._explainer.explain(request, job.canceled)
            if job.canceled.is_set():
                continue
            if result.status == 0:
                outcome = parse_verdict(incident, result.output)
            else:
                outcome = ExplanationFailed(incident=incident, error=result.error)
            self._emitter.emit(outcome, job.envelope)


def journal_time(at: WallTime, offset: Seconds = 0.0) -> str:
    """Convert a time, plus `offset`, to the journal's format. Return an empty string, which
    precedes all records, if it is invalid.
    """
    try:
        seconds = datetime.fromisoformat(at).timestamp() + offset
        return format_wall_time(int(seconds * 1e6))
    except ValueError, OverflowError:
        return ""


def parse_verdict(incident: IncidentName, report: bytes) -> Message:
    """Convert a JSON report (`regnal explain --schema`) to `IncidentJudged`, or to
    `ExplanationFailed` if it is malformed.
    """
    try:
        document = from_json(report)
        found, outage = document["verdict"], document.get("outage")
        return IncidentJudged(
            incident=incident,
            cause=str(found["cause"]),
            root=str(found["root"]),
            sentence=str(found["sentence"])[:MAXIMUM_SENTENCE],
            outage=None if outage is None else float(outage["seconds"]),
            outage_began=None if outage is None else _start(outage),
            outage_accuracy=None if outage is None else _accuracy(outage),
            loss=_loss(document.get("loss")),
            author=_author(document.get("author")),
            is_sure=found.get("certainty", "shown") == "shown",
        )
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
        return ExplanationFailed(
            incident=incident, error=f"its report is malformed: {error}"
        )


def _start(outage: Any) -> WallTime:
    return datetime.fromtimestamp(outage["since"], UTC).isoformat()


def _accuracy(outage: Any) -> OutageAccuracy:
    certainty: OutageAccuracy = outage["certainty"]
    is_rounded = certainty == "measured" and outage.get("is_approximate")
    return "approximate" if is_rounded else certainty


def _loss(loss: Any) -> IncidentLoss | None:
    if loss is None:
        return None
    return IncidentLoss(**{name: loss[name] for name in IncidentLoss.model_fields})


def _author(author: Any) -> str | None:
    """Return the requester's user name or address. For an action outside the REST API,
    return the action and member, such as `shutdown on pg1`.
    """
    if author is None:
        return None
    requester = author.get("username") or author.get("address")
    return str(requester or f"{author.get('what')} on {author.get('through')}")
