"""`POST /poolers`, through which the primary's member sends commands to connection
poolers.

Each pooler agent (`regnal pooler`) long-polls this endpoint. The agent therefore needs
no listening port, and its requests prove that it is alive. Before a clean shutdown of
PostgreSQL, all agents are asked to hold (pause) their clients. They are not told when
to resume afterward: each agent decides that from its own clock and observations.

`POST /drain` makes the agents send no readers to a member. Every response to a poll
lists the drained members, so a drain ends when it expires or the leader changes.
"""

import asyncio
import itertools
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from regnal.bridges.http.bodies import Document, InvalidBody
from regnal.bridges.http.pooler_reports import (
    InvalidPoolerReport,
    PoolerReport,
    TransactionAges,
    parse_report,
    summarize_report,
)
from regnal.bridges.http.responses import JSON, Response
from regnal.messages.base import MemberName, Seconds
from regnal.messages.poolers import PoolerConfirmation

POLL_TIMEOUT: Seconds = 5.0
"""How long a pooler agent's poll stays open before it gets an empty response and the
agent polls again.
"""

AGENT_TIMEOUT: Seconds = 3.0
"""Time without a poll after which a pooler agent is considered gone."""

HOLD_TIMEOUT: Seconds = 5.0
"""Time allowed for open transactions to finish when the poolers pause their clients.
New transactions wait in the meantime.
"""

GRACE: Seconds = 0.5
"""Extra time to wait for a pooler's confirmation that was sent just before the timeout.
"""

CHECK_INTERVAL: Seconds = 0.005

MAXIMUM_POOLERS = 200
MAXIMUM_DRAINED = 100
MAXIMUM_DRAIN_TTL: Seconds = 3600.0

PROGRESS_POLL_TIMEOUT: Seconds = 0.2
"""Replaces `POLL_TIMEOUT` while a pooler drains readers or reports an error, so that the
end of either is known promptly.
"""

REPORT_DELAY: Seconds = 1.0
"""Time beyond `POLL_TIMEOUT` until a new session appears in an agent's report."""

Wait = Callable[[Seconds], object]
"""A function that sleeps for the given time, and raises an exception if the operation
was canceled.
"""

QueryTransactions = Callable[[], TransactionAges | None]
"""A blocking function that queries the local server. It returns None on failure."""

_Key = tuple[str, str]


@dataclass(slots=True)
class _Pooler:
    report: PoolerReport
    polled_at: float
    pending_poll: asyncio.Future[Document] | None = None
    reported_at: float = field(default_factory=time.monotonic)


@dataclass(slots=True)
class _HoldCommand:
    number: str
    hold_for: Seconds
    is_open: bool = True
    """True while the poolers' confirmations are still being collected."""

    confirmations: dict[_Key, PoolerConfirmation] = field(default_factory=dict)


class PoolerEndpoint:
    """The registry of pooler agents. It is thread-safe, but polls must be handled in an
    event loop.
    """

    def __init__(self, member: str, query_transactions: QueryTransactions) -> None:
        self._member = member
        self._query_transactions = query_transactions
        self._drained_until: dict[MemberName, float] = {}
        self._numbers = itertools.count(time.time_ns() // 1_000_000)
        self._lock = threading.Lock()
        self._poolers: dict[_Key, _Pooler] = {}
        self._command: _HoldCommand | None = None
        self._released = ""

    async def poll(self, document: Document) -> Response:
        """Respond to a pooler agent's poll when there is a command for that agent or
        the poll times out. Raise InvalidPoolerReport if the request body is invalid.
        """
        report = parse_report(document)
        pending_poll = asyncio.get_running_loop().create_future()
        with self._lock:
            self._remove_expired()
            if (
                len(self._poolers) >= MAXIMUM_POOLERS
                and report.key not in self._poolers
            ):
                raise InvalidPoolerReport(
                    f"{MAXIMUM_POOLERS} poolers are already connected"
                )
            pooler = _Pooler(report, time.monotonic(), pending_poll)
            self._poolers[report.key] = pooler
            instruction = self._process_report(report)
            is_draining = bool(report.readers) or set(report.drained) != set(
                self._drained()
            )
        try:
            if instruction is None:
                async with asyncio.timeout(
                    PROGRESS_POLL_TIMEOUT
                    if is_draining or report.error
                    else POLL_TIMEOUT
                ):
                    instruction = await pending_poll
        except TimeoutError:
            instruction = {}
        except asyncio.CancelledError:
            self._remove(pooler)  # disconnected: a shutdown must not wait for it
            raise
        finally:
            pooler.pending_poll, pooler.polled_at = None, time.monotonic()
        with self._lock:
            drained = self._drained()
        return _json({**instruction, "drain": drained} if drained else instruction)

    def hold(self, wait: Wait, hold_for: Seconds) -> tuple[PoolerConfirmation, ...]:
        """Tell all poolers to pause their clients, and return when they confirm or the
        time is up.

        They stay paused for at least `hold_for` if no primary returns. If `wait` raises
        an exception, release the clients and propagate it.
        """
        with self._lock:
            self._remove_expired()
            present = sorted(self._poolers)
            if not present:
                return ()
            self._command = command = _HoldCommand(
                f"{self._member}/{next(self._numbers)}", hold_for
            )
            for key in present:
                self._send(self._poolers[key], _hold_instruction(command))
        until = time.monotonic() + HOLD_TIMEOUT + GRACE
        try:
            while (
                self._awaits_confirmations(command, present)
                and time.monotonic() < until
            ):
                wait(CHECK_INTERVAL)
        except BaseException:
            self.release()
            raise
        with self._lock:
            command.is_open = False
            return tuple(
                command.confirmations.get(key)
                or PoolerConfirmation(name=key[0], held=False)
                for key in present
            )

    def release(self) -> None:
        """Let the poolers resume their paused clients, because PostgreSQL will not be
        stopped after all.
        """
        with self._lock:
            if self._command is None:
                return
            self._released, self._command = self._command.number, None
            for pooler in self._poolers.values():
                self._send(pooler, {"release": self._released})

    async def list_poolers(self) -> Response:
        """Return the response to `GET /poolers`."""
        ages: TransactionAges | None = {}
        if self._reports():
            ages = await asyncio.to_thread(self._query_transactions)
        # Measure this first, so that no listed report is older.
        with self._lock:
            self._remove_expired()
            times = [one.reported_at for one in self._poolers.values()]
        report_age = {"oldest_report": time.monotonic() - min(times)} if times else {}
        poolers = [summarize_report(one, ages, HOLD_TIMEOUT) for one in self._reports()]
        # It is not yet known whether a younger transaction will finish in time.
        limit = max(HOLD_TIMEOUT, POLL_TIMEOUT + REPORT_DELAY)
        recent = [age for age in (ages or {}).values() if age <= limit]
        oldest = {"oldest_recent_transaction": max(recent)} if recent else {}
        return _json({"poolers": poolers, **oldest, **report_age})

    def drain(self, document: Document) -> Response:
        """Start, renew or cancel the drain of a member, and return each pooler's
        progress. Raise InvalidBody if the request is invalid.
        """
        member, ttl = document.get("member"), document.get("ttl")
        if not isinstance(member, str) or not member:
            raise InvalidBody("member must be the name of a member")
        if not isinstance(ttl, int | float) or not 0 <= ttl <= MAXIMUM_DRAIN_TTL:
            raise InvalidBody(
                f"ttl must be between 0 and {MAXIMUM_DRAIN_TTL:g} seconds"
            )
        with self._lock:
            before = self._drained()
            if ttl and member not in before and len(before) >= MAXIMUM_DRAINED:
                raise InvalidBody(f"{MAXIMUM_DRAINED} members are already drained")
            self._drained_until[member] = time.monotonic() + ttl
            if self._drained() != before:
                for pooler in self._poolers.values():
                    self._send(pooler, {})
        poolers = [
            {
                "name": one.name,
                "drained": member in one.drained,
                "readers": one.readers,
                "error": one.error,
            }
            for one in self._reports()
        ]
        return _json({"poolers": poolers})

    def _reports(self) -> list[PoolerReport]:
        with self._lock:
            self._remove_expired()
            return [self._poolers[key].report for key in sorted(self._poolers)]

    def _drained(self) -> list[MemberName]:
        now = time.monotonic()
        self._drained_until = {
            name: until for name, until in self._drained_until.items() if until > now
        }
        return sorted(self._drained_until)

    def _process_report(self, report: PoolerReport) -> Document | None:
        """Process a report and return the command to send immediately, or None if there
        is none.
        """
        command = self._command
        if report.held is not None and report.held == self._released:
            return {"release": self._released}
        if (
            command is None
            or not command.is_open
            or report.key in command.confirmations
        ):
            return None
        if command.number not in (report.held, report.failed):
            return _hold_instruction(command)
        command.confirmations[report.key] = PoolerConfirmation(
            name=report.name,
            held=report.held == command.number,
            blocking=report.blocking,
        )
        return None

    def _send(self, pooler: _Pooler, instruction: Document) -> None:
        pending_poll, pooler.pending_poll = pooler.pending_poll, None
        if pending_poll is not None:
            pooler.polled_at = time.monotonic()
            pending_poll.get_loop().call_soon_threadsafe(
                _resolve, pending_poll, instruction
            )

    def _awaits_confirmations(self, command: _HoldCommand, keys: list[_Key]) -> bool:
        with self._lock:
            return any(
                key in self._poolers and key not in command.confirmations
                for key in keys
            )

    def _remove(self, pooler: _Pooler) -> None:
        with self._lock:
            if self._poolers.get(pooler.report.key) is pooler:
                del self._poolers[pooler.report.key]

    def _remove_expired(self) -> None:
        if self._command is not None and self._command.is_open:
            return  # An agent does not poll while it waits for transactions to finish.
        oldest = time.monotonic() - AGENT_TIMEOUT
        for key, pooler in tuple(self._poolers.items()):
            if pooler.pending_poll is None and pooler.polled_at < oldest:
                del self._poolers[key]


def _hold_instruction(command: _HoldCommand) -> Document:
    longer = {"hold_for": command.hold_for} if command.hold_for else {}
    return {"hold": command.number, "within": HOLD_TIMEOUT, **longer}


def _resolve(pending_poll: asyncio.Future[Document], instruction: Document) -> None:
    if not pending_poll.done():
        pending_poll.set_result(instruction)


def _json(document: Document) -> Response:
    return Response(200, json.dumps(document).encode(), JSON)
