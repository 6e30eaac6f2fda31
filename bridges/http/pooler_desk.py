"""Where poolers wait for a word: `POST /poolers` of the primary's member.

An agent (`regnal pooler`) asks again and again, and each question waits here for a while.
So it needs no port of its own, and whoever asks is there.  Before PostgreSQL stops in good
order, all are told to hold their clients.  None is told to let them on: an agent does that
by its own clock, and by what it sees.
"""

import asyncio
import itertools
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from regnal.bridges.http.bodies import Document
from regnal.bridges.http.responses import JSON, Response
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.poolers import PoolerAnswer

ANSWER_AFTER: Seconds = 5.0
"""So long a question waits here; then the agent asks anew."""

GONE_AFTER: Seconds = 3.0
"""An agent that does not ask for so long is gone."""

HOLD_WITHIN: Seconds = 5.0
"""So long transactions may take to end; the others wait meanwhile."""

GRACE: Seconds = 0.5
"""For the way back of an answer that was given at the last moment."""

LOOK_EVERY: Seconds = 0.005

MAXIMUM_POOLERS = 200
MAXIMUM_TEXTS = 100
MAXIMUM_TEXT = 300

Wait = Callable[[Seconds], object]
"""Waits so long, and raises if nobody wants to wait any more."""


class ReportRefused(Exception):
    """It is not what an agent sends; the text says why."""


@frozen
class Report:
    """What an agent tells with each question."""

    name: str
    databases: tuple[str, ...]
    blocking: tuple[str, ...]
    """Whom a hold would have to leave out now, or had to."""

    held: str | None
    """The order that it carries out; None: its clients are served."""


@dataclass(slots=True)
class _Pooler:
    report: Report
    asked_at: float
    word: asyncio.Future[Document] | None = None


@dataclass(slots=True)
class _Order:
    number: str
    is_open: bool = True
    """Whether we wait for answers."""

    answers: dict[str, PoolerAnswer] = field(default_factory=dict)


class PoolerDesk:
    """Safe from any thread; `ask` belongs to an event loop."""

    def __init__(self, member: str) -> None:
        self._member = member
        self._numbers = itertools.count(time.time_ns() // 1_000_000)
        self._lock = threading.Lock()
        self._poolers: dict[str, _Pooler] = {}
        self._order: _Order | None = None
        self._released = ""

    async def ask(self, document: Document) -> Response:
        """The answer to an agent, once there is a word for it.  Raises ReportRefused."""
        report = parse_report(document)
        word = asyncio.get_running_loop().create_future()
        with self._lock:
            self._forget_the_gone()
            if (
                len(self._poolers) >= MAXIMUM_POOLERS
                and report.name not in self._poolers
            ):
                raise ReportRefused(f"{MAXIMUM_POOLERS} poolers are here already")
            pooler = _Pooler(report, time.monotonic(), word)
            self._poolers[report.name] = pooler
            told = self._hear(report)
        try:
            if told is None:
                async with asyncio.timeout(ANSWER_AFTER):
                    told = await word
        except TimeoutError:
            told = {}
        except asyncio.CancelledError:
            self._forget(pooler)  # it has hung up: no stop shall wait for it
            raise
        finally:
            pooler.word, pooler.asked_at = None, time.monotonic()
        return Response(200, json.dumps(told).encode(), JSON)

    def hold(self, wait: Wait) -> tuple[PoolerAnswer, ...]:
        """Have all poolers hold their clients, and return once they do, or time is over.

        What `wait` raises is raised, and the clients are let on.
        """
        with self._lock:
            self._forget_the_gone()
            present = sorted(self._poolers)
            if not present:
                return ()
            self._order = order = _Order(f"{self._member}/{next(self._numbers)}")
            for name in present:
                self._tell(self._poolers[name], _hold(order))
        until = time.monotonic() + HOLD_WITHIN + GRACE
        try:
            while self._awaits_answers(order, present) and time.monotonic() < until:
                wait(LOOK_EVERY)
        except BaseException:
            self.release()
            raise
        with self._lock:
            order.is_open = False
            return tuple(
                order.answers.get(name) or PoolerAnswer(name=name, held=False)
                for name in present
            )

    def release(self) -> None:
        """PostgreSQL does not stop after all."""
        with self._lock:
            if self._order is None:
                return
            self._released, self._order = self._order.number, None
            for pooler in self._poolers.values():
                self._tell(pooler, {"release": self._released})

    def listed(self) -> Response:
        """The answer to `GET /poolers`."""
        with self._lock:
            self._forget_the_gone()
            reports = [self._poolers[name].report for name in sorted(self._poolers)]
        poolers = [
            {
                "name": report.name,
                "databases": report.databases,
                "blocking": report.blocking,
                "holds": report.held is not None,
            }
            for report in reports
        ]
        return Response(200, json.dumps({"poolers": poolers}).encode(), JSON)

    def _hear(self, report: Report) -> Document | None:
        """What to answer at once; None: nothing yet."""
        order = self._order
        if report.held is not None and report.held == self._released:
            return {"release": self._released}
        if order is None or not order.is_open or report.name in order.answers:
            return None
        if report.held != order.number:
            return _hold(order)
        order.answers[report.name] = PoolerAnswer(
            name=report.name, held=True, blocking=report.blocking
        )
        return None

    def _tell(self, pooler: _Pooler, told: Document) -> None:
        word, pooler.word = pooler.word, None
        if word is not None:
            word.get_loop().call_soon_threadsafe(_settle, word, told)

    def _awaits_answers(self, order: _Order, asked: list[str]) -> bool:
        with self._lock:
            return any(
                name in self._poolers and name not in order.answers for name in asked
            )

    def _forget(self, pooler: _Pooler) -> None:
        with self._lock:
            if self._poolers.get(pooler.report.name) is pooler:
                del self._poolers[pooler.report.name]

    def _forget_the_gone(self) -> None:
        oldest = time.monotonic() - GONE_AFTER
        for name, pooler in tuple(self._poolers.items()):
            if pooler.word is None and pooler.asked_at < oldest:
                del self._poolers[name]


def _hold(order: _Order) -> Document:
    return {"hold": order.number, "within": HOLD_WITHIN}


def _settle(word: asyncio.Future[Document], told: Document) -> None:
    if not word.done():
        word.set_result(told)


def parse_report(document: Document) -> Report:
    """Raises ReportRefused."""
    name, held = document.get("name"), document.get("held")
    if not _is_text(name) or not name:
        raise ReportRefused("name: the pooler's name is missing")
    if held is not None and not _is_text(held):
        raise ReportRefused("held must be the number of an order")
    return Report(
        name, _texts(document, "databases"), _texts(document, "blocking"), held
    )


def _texts(document: Document, field: str) -> tuple[str, ...]:
    texts = document.get(field) or []
    if not isinstance(texts, list) or not all(map(_is_text, texts)):
        raise ReportRefused(f"{field} must be a list of short texts")
    return tuple(texts[:MAXIMUM_TEXTS])


def _is_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= MAXIMUM_TEXT
