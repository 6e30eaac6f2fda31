"""The bridge that executes DCS commands and watches the cluster's keys.

It uses separate threads, so that a slow request cannot delay an urgent one. `dcs-watch`
reports changes, `dcs-poll` does so while the watch is behind, `dcs-lease` handles only the
leader key, `dcs-sync` only the `sync` key, for which promotions and commits wait, and
`dcs-keys` all other keys.
"""

import contextlib
import logging
import queue
import random
import threading
from collections import deque
from collections.abc import Callable
from typing import cast, get_args

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSUnavailable,
)
from regnal.bridges.dcs.key_commands import (
    WriteCommand,
    key_name_of,
    perform_write,
    request_id_of,
)
from regnal.bridges.dcs.latency import LatencyMeter
from regnal.bridges.dcs.lease_commands import action_of, perform_lease_command
from regnal.bridges.dcs.pending_writes import PendingWrites
from regnal.bridges.dcs.read_timeout import MIN_READ_TIMEOUT, ReadTimeout
from regnal.bridges.dcs.snapshot_order import SnapshotEmitter
from regnal.bridges.dcs.watch_lag import WatchLag, is_unreported
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import Command, Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterView,
    KeyUnconfirmed,
    KeyWritten,
    StoreUnreachable,
)
from regnal.messages.dcs_commands import (
    DeleteSync,
    KeyCommand,
    ReadCluster,
    WriteFailover,
    WriteSync,
)
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.lease import LeaseCommand, LeaseUnconfirmed

logger = logging.getLogger(__name__)

QUEUE_LIMIT = 1000
"""Maximum number of commands queued for one thread. The actors emit only a few per
`loop_wait` cycle and each has a deadline, so a full queue indicates a serious fault.
"""

WATCH_RETRY_DELAY: Seconds = 0.5
"""Maximum delay before a failed watch is restarted. The delay is randomized so that the
members do not all reconnect to a struggling DCS at the same time.
"""

DENIED_RETRY_DELAY: Seconds = 5.0
"""Maximum delay before the watch is restarted after the DCS denied access, which only
an administrator can fix.
"""

MAX_OVERRUN: Seconds = 1.0
"""Time after its deadline by which every request has ended, unless the daemon has stalled."""

JOIN_TIMEOUT: Seconds = 2.0
"""Time that `stop` waits for each thread. A thread blocked on the network is abandoned."""

FLUSH_TIMEOUT: Seconds = 1.0
"""Time that `stop` waits for each thread to finish its queued key writes."""

QueuedCommand = Envelope[Command] | None
"""A queue item: a command, or None to make the thread exit."""


class _KeyQueue(queue.Queue[QueuedCommand]):
    """A queue in which a request in the `failover` key overtakes the writes of other keys.

    With a slow DCS, periodic writes would otherwise use up the deadline of a switchover request.
    """

    def _get(self) -> QueuedCommand:
        items: deque[QueuedCommand] = self.queue
        for item in items:
            if item is not None and isinstance(item.message, WriteFailover):
                if not (item.message.leader or item.message.candidate):
                    break
                items.remove(item)
                return item
        return items.popleft()


class DcsBridge:
    def __init__(
        self,
        dcs: DCS,
        emitter: Emitter,
        clock: Clock = boottime,
        read_timeout: ReadTimeout | None = None,
    ) -> None:
        self._dcs = dcs
        self._emitter = emitter
        self._clock = clock
        self._on_request_failed: Callable[[], None] = lambda: None
        self._view_observers: list[Callable[[ClusterView], None]] = []
        self._admit: Callable[[ClusterView], bool] | None = None
        self._admitting = threading.Lock()
        self._stopping = threading.Event()
        self._lease_commands: queue.Queue[QueuedCommand] = queue.Queue(QUEUE_LIMIT)
        self._sync_commands: queue.Queue[QueuedCommand] = queue.Queue(QUEUE_LIMIT)
        self._key_commands = _KeyQueue(QUEUE_LIMIT)
        self._pending = PendingWrites()
        self._latency = LatencyMeter()
        self._views = SnapshotEmitter(dcs, emitter, clock, read_timeout)
        self._read_timeout = read_timeout or ReadTimeout()
        self._lag = WatchLag()
        self._threads = (
            self._thread("dcs-poll", lambda: self._lag.run(self._poll)),
            self._thread("dcs-watch", self._watch),
            self._thread("dcs-lease", self._serve_lease_commands),
            self._thread("dcs-sync", self._serve_sync_commands),
            self._thread("dcs-keys", self._serve_key_commands),
        )

    @property
    def name(self) -> PartName:
        return "dcs"

    @property
    def performs(self) -> tuple[type[Command], ...]:
        return (*get_args(LeaseCommand), *get_args(KeyCommand))

    def on_request_failed(self, callback: Callable[[], None]) -> None:
        """Set a callback for failed requests, which may be authentication failures.
        Call this before `start`.
        """
        self._on_request_failed = callback

    def on_view(self, observe: Callable[[ClusterView], None]) -> None:
        """Add a non-blocking callback for each snapshot from the watch. Call this
        before `start`.
        """
        self._view_observers.append(observe)

    def hold_until(self, admit: Callable[[ClusterView], bool]) -> None:
        """Emit no snapshot and write no key until `admit` has returned True for a snapshot.
        Call this before `start`.
        """
        self._admit = admit

    def _is_admitted(self, view: ClusterView) -> bool:
        with self._admitting:
            if self._admit is not None and self._admit(view):
                self._admit = None
            return self._admit is None

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        if self._pending.merge(envelope):
            return
        try:
            self._queue_for(envelope.message).put_nowait(envelope)
        except queue.Full:
            for one in self._pending.take(envelope):
                self._emit_unconfirmed(one, "too many commands are queued for the DCS")

    def _queue_for(self, command: Command) -> queue.Queue[QueuedCommand]:
        if isinstance(command, LeaseCommand):
            return self._lease_commands
        if isinstance(command, WriteSync | DeleteSync):
            return self._sync_commands
        return self._key_commands

    def stop(self) -> None:
        self._flush_writes()
        self._stopping.set()
        self._lag.stop()
        self._dcs.close()
        # If a queue is full, its thread finds `_stopping` set.
        _request_exit(self._lease_commands, self._sync_commands, self._key_commands)
        for thread in self._threads:
            if thread.ident is not None:
                thread.join(timeout=JOIN_TIMEOUT)

    def _flush_writes(self) -> None:
        """Finish the queued key writes, the last of which publishes that this member
        has stopped.
        """
        _request_exit(self._sync_commands, self._key_commands)
        for writer in self._threads[-2:]:
            if writer.ident is not None:
                writer.join(timeout=FLUSH_TIMEOUT)

    def _thread(self, name: str, target: Callable[[], None]) -> threading.Thread:
        return threading.Thread(target=target, name=name, daemon=True)

    def _watch(self) -> None:
        while not self._stopping.is_set():
            delay = WATCH_RETRY_DELAY
            try:
                self._dcs.watch(self._on_watched_view)
            except DCSUnavailable as error:
                if isinstance(error, DCSDenied):
                    delay = DENIED_RETRY_DELAY
                self._record_failure(str(error), is_denied=error.is_denied)
            except Exception:
                logger.exception("The DCS watch failed unexpectedly; restarting it.")
            # The randomness only spreads the load; no decision depends on it.
            self._stopping.wait(delay * random.uniform(0.2, 1))  # noqa: S311

    def _on_watched_view(self, view: ClusterView) -> None:
        self._lag.note_report()
        if self._is_admitted(view):
            for observe in self._view_observers:
                observe(view)
            self._views.accept(view)

    def _poll(self) -> None:
        """Read in place of the watch. The commands show whether the DCS is unreachable."""
        try:
            deadline = self._clock() + self._read_timeout.seconds
            self._views.accept(self._dcs.read(deadline, consistent=True))
        except DCSUnavailable as error:
            logger.debug("Could not read the DCS in place of its watch: %s", error)
        except Exception:
            logger.exception("A DCS read failed with an internal error.")

    def _serve_lease_commands(self) -> None:
        self._serve(self._lease_commands, self._perform_lease)

    def _serve_sync_commands(self) -> None:
        self._serve(self._sync_commands, self._perform_key)

    def _serve_key_commands(self) -> None:
        self._serve(self._key_commands, self._perform_key)

    def _serve(
        self,
        commands: queue.Queue[QueuedCommand],
        perform: Callable[[Envelope[Command]], Message | None],
    ) -> None:
        """Execute commands until the bridge stops. `perform` returns the outcome, or None
        if it has reported the result itself.
        """
        while (queued := commands.get()) is not None:
            if self._stopping.is_set():
                return
            envelopes = self._pending.take(queued)
            reports = self._lag.reports
            try:
                outcome = perform(envelopes[-1])
                if outcome is not None:
                    if is_unreported(
                        envelopes[-1].message, outcome, self._views.newest
                    ):
                        self._lag.note_write(reports)
                    for envelope in envelopes:
                        self._emitter.emit(outcome, envelope)
            except Exception:
                logger.exception("A DCS command failed with an internal error.")
                for envelope in envelopes:
                    self._emit_unconfirmed(envelope, "internal error; see the log")

    def _perform_lease(self, envelope: Envelope[Command]) -> Message:
        command = cast(LeaseCommand, envelope.message)
        sent_at = self._clock()
        outcome = perform_lease_command(
            self._dcs, command, self._views.newest, self._clock
        )
        if report := self._latency.measure(outcome, sent_at, self._clock()):
            self._emitter.emit(report)
        self._record_outcome(outcome, sent_at, command.deadline)
        return outcome

    def _perform_key(self, envelope: Envelope[Command]) -> Message | None:
        command = cast(KeyCommand, envelope.message)
        if isinstance(command, ReadCluster):
            self._read(command, envelope)
            return None
        if self._admit is not None:
            self._emit_unconfirmed(envelope, "the DCS has not been read yet")
            return None
        sent_at = self._clock()
        outcome = perform_write(self._dcs, command, self._views.newest, self._clock)
        self._record_outcome(outcome, sent_at, command.deadline)
        return outcome

    def _read(
        self, command: ReadCluster, envelope: Envelope[Command], may_repeat: bool = True
    ) -> None:
        """Respond with a snapshot, or with `StoreUnreachable`.

        A late read does no harm, so it gets at least `MIN_READ_TIMEOUT`, and it is repeated
        after a stall. Neither applies while the DCS is unreachable, because a backlog of
        reads would then delay the commands behind it.
        """
        deadline = command.deadline
        if self._views.is_reachable:
            deadline = max(deadline, self._clock() + MIN_READ_TIMEOUT)
        try:
            view = self._dcs.read(deadline)
            if self._is_admitted(view):
                self._views.accept(view, envelope, deadline)
        except DCSUnavailable as error:
            if may_repeat and self._views.is_reachable and self._has_stalled(deadline):
                self._read(command, envelope, may_repeat=False)
            else:
                self._record_failure(str(error), envelope, is_denied=error.is_denied)

    def _emit_unconfirmed(self, envelope: Envelope[Command], error: str) -> None:
        """Emit an "unknown" outcome for a command that was not executed or that failed."""
        command = envelope.message
        outcome: Message
        if isinstance(command, LeaseCommand):
            outcome = LeaseUnconfirmed(action=action_of(command), error=error)
        elif isinstance(command, ReadCluster):
            outcome = StoreUnreachable(error=error, unanswered_for=0.0)
        else:
            write = cast(WriteCommand, command)
            outcome = KeyUnconfirmed(
                key=key_name_of(write), error=error, request=request_id_of(write)
            )
        self._emitter.emit(outcome, envelope)

    def _record_outcome(
        self, outcome: Message, sent_at: Instant, deadline: Instant
    ) -> None:
        """Record what a command's outcome shows about the availability of the DCS."""
        if isinstance(outcome, KeyWritten) and outcome.is_cached:
            return
        if not isinstance(outcome, LeaseUnconfirmed | KeyUnconfirmed):
            self._views.record_response()
        elif sent_at < deadline and not self._has_stalled(deadline):
            self._record_failure(outcome.error, is_denied=outcome.is_denied)

    def _has_stalled(self, deadline: Instant) -> bool:
        """Return True if the daemon did not run at the deadline of a request that has just
        failed. The DCS may then have responded in time.
        """
        return self._clock() > deadline + MAX_OVERRUN

    def _record_failure(
        self, error: str, cause: Envelope[Command] | None = None, *, is_denied: bool
    ) -> None:
        if self._stopping.is_set():
            return  # the error was caused by `stop`
        self._on_request_failed()
        self._views.record_failure(error, cause, is_denied=is_denied)


def _request_exit(*queues: queue.Queue[QueuedCommand]) -> None:
    for commands in queues:
        with contextlib.suppress(queue.Full):
            commands.put_nowait(None)
