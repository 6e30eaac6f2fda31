"""The journal writer, through which the daemon's threads record messages and steps.

A step is recorded with its messages before any of them can have an effect:

- A step that decides who may accept writes waits until its record is on disk.
- A step that emits any other externally visible command waits until the kernel has its
  record.
- Observations, and steps that only set a timer or poll PostgreSQL, are queued. They are
  still written before anything that they cause.

The journal must never delay a safety action. No caller waits longer than `patience`.
After one timeout, no caller waits at all until the disk has caught up.
"""

import contextlib
import errno
import logging
import os
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.appender import ChainHead, JournalAppender, JournalIdentity
from regnal.journal.durability import (
    LOST_TICKET,
    QUEUED_TICKET,
    DiskOperation,
    Durability,
    WriteTicket,
)
from regnal.journal.entries import (
    ActorCheckpoint,
    DroppedRecords,
    JournalEntry,
    NoteEntry,
    StateUpdate,
    entry_size,
    message_entry,
    step_entry,
)
from regnal.journal.group_commit import Syncer
from regnal.journal.hlc import HostClocks, MessageStamper
from regnal.journal.incarnations import next_incarnation
from regnal.journal.options import JournalOptions
from regnal.journal.paths import JournalUnusable, RecordNumber, acquire_writer_lock
from regnal.journal.pins import Pins
from regnal.journal.recovery import note_body
from regnal.journal.retention import ExpiredRange, RetentionWorker
from regnal.journal.stop_marker import is_marked_stopped, mark_stopped
from regnal.messages.base import Bytes, Command, Message, Seconds
from regnal.messages.envelope import Envelope, HybridTime, PartName

logger = logging.getLogger(__name__)

MIN_FREE_BYTES: Bytes = 256 * 1024
"""Free space at which a volume no longer counts as full."""

_MISCONFIGURATION_ERRNOS = {
    errno.EACCES,
    errno.EPERM,
    errno.ENOTDIR,
    errno.EEXIST,
    errno.ENAMETOOLONG,
    errno.ELOOP,
}
"""Errors that indicate a misconfiguration. All others are treated as disk problems."""

STUCK_THRESHOLD: Seconds = 5.0
"""Duration of a disk operation after which a warning is logged, since PostgreSQL's
commits may be waiting for the same disk.
"""

_MAXIMUM_SLEEP: Seconds = 60.0
"""Maximum time for which the writer thread sleeps."""


class _QueueItem(NamedTuple):
    entry: JournalEntry | StateUpdate | DroppedRecords | None
    """The entry to write, or None if the caller only waits for earlier entries."""

    size: Bytes
    ticket: WriteTicket | None


class JournalWriter:
    """This member's journal, open for writing. Thread-safe."""

    def __init__(
        self,
        directory: Path,
        identity: JournalIdentity,
        actors: Sequence[ActorDefinition[Any]],
        options: JournalOptions | None = None,
        *,
        clocks: HostClocks | None = None,
        fdatasync: Callable[[int], None] = os.fdatasync,
        is_required: bool = True,
    ) -> None:
        """Open or create the journal, and start its threads.

        A full or failed disk does not prevent startup; writing begins as soon as it is
        possible. Raises JournalUnusable for a problem that the administrator must fix
        first, such as wrong permissions. If `is_required` is False, such a problem is
        treated like a failed disk, unless another process is writing the journal.
        """
        self._directory = directory
        self._is_required = is_required
        self._options = options or JournalOptions()
        self._clocks = clocks or HostClocks()
        self._lock_file: int | None = None
        with _explain_errors(directory):
            self._prepare(directory)
            incarnation = next_incarnation(directory, self._clocks)
        self.stamper = MessageStamper(identity.member, incarnation, self._clocks)

        self._syncer = Syncer(self._on_sealed, self._on_sync_error, fdatasync)
        self.pins = Pins(directory)
        """The pins that protect the segments of incidents from retention."""

        self._retention = RetentionWorker(
            directory, self._options, self._clocks.wall, self._on_expired, self.pins
        )
        self._appender = JournalAppender(
            directory,
            identity,
            self.stamper,
            actors,
            self._options,
            self._syncer.retire,
        )
        self._queue: deque[_QueueItem | None] = deque()
        """The items to write, in order. None stops the thread."""

        self._wakeup: SimpleQueue[None] = SimpleQueue()
        """Wakes the writer thread when there is work."""

        self._needs_wakeup = False
        """True if items have been queued since the writer thread was last woken."""

        self._lock = threading.Lock()
        """Protects the following three attributes."""

        self._buffered: Bytes = 0
        self._dropped = DroppedRecords()
        self._is_stuck = False
        self._is_open = False
        self._submitted_bytes: Bytes = 0
        self._operation = DiskOperation()
        self._disk_error: str | None = None
        self._reported_error: str | None = None
        """The last `disk_error`, until the volume has space again. On a full volume, writes into
        preallocated space still succeed between the errors.
        """

        self._is_marked = is_marked_stopped(directory)
        self._notify: Callable[[], None] = lambda: None
        self._written = threading.Condition()
        self._thread = threading.Thread(
            target=self._run, name="journal-writer", daemon=True
        )
        try:
            with _explain_errors(directory):
                self._try_to_write()
        except JournalUnusable:
            self._unlock()
            raise
        for thread in (self._thread, self._syncer, self._retention):
            thread.start()

    @property
    def head(self) -> ChainHead:
        """The last record in the chain, which other members record as an attestation."""
        return self._appender.head

    @property
    def disk_error(self) -> str | None:
        """The current disk error, or None if records are being written."""
        return self._disk_error

    @property
    def failure(self) -> str | None:
        """The reason why the journal cannot be written, or None if it can."""
        return "the disk does not respond" if self._is_stuck else self._reported_error

    def is_stopped(self) -> bool:
        """Return True if the files lack the latest records because of `failure`."""
        return self._is_marked or self._is_stuck

    def on_failure_change(self, notify: Callable[[], None]) -> None:
        """Call `notify`, which must not block, when a `failure` begins or ends."""
        self._notify = notify

    def message(
        self, envelope: Envelope[Message], *, more_follows: bool = False
    ) -> Durability:
        """Record an observation or outcome before it is delivered.

        With `more_follows`, the write is deferred until the next awaited record or
        `wake`.
        """
        durability = self._enqueue_entry(
            message_entry(envelope), envelope.hlc, None
        ).wait(0)
        if not more_follows:
            self.wake()
        return durability

    def step(
        self,
        actor: PartName,
        received: Envelope[Message],
        step: Step[Any],
        emitted: Sequence[Envelope[Message]],
        *,
        durable: bool,
    ) -> Durability:
        """Record a step and its messages before any of them is sent.

        Set `durable` if the step may change which member accepts writes.
        """
        ticket = self.record_step(actor, received, step, emitted, durable=durable)
        self.wake()
        return self.wait_for(ticket)

    def record_step(
        self,
        actor: PartName,
        received: Envelope[Message],
        step: Step[Any],
        emitted: Sequence[Envelope[Message]],
        *,
        durable: bool,
    ) -> WriteTicket:
        """Queue a step and its messages for writing, and return a ticket for
        `wait_for`.

        This lets the bus release its lock before waiting for the disk. Nothing is
        written until `wait_for` or `wake` is called.
        """
        self._log_stuck_disk()
        if emitted:
            stamp = emitted[0].hlc, emitted[0].at
        else:
            stamp = self.stamper.stamp(), self._clocks.boot()
        entry = step_entry(actor, received, step, emitted, stamp)
        if isinstance(entry, StateUpdate):
            self._enqueue_state_update(entry)
            return QUEUED_TICKET
        return self._enqueue_entry(
            entry, stamp[0], self._create_ticket(emitted, durable=durable)
        )

    def record_state_updates(
        self, received: Envelope[Message], states: Mapping[PartName, object]
    ) -> None:
        """Record the states of the actors that received a message and emitted nothing.

        This is cheaper than calling `record_step` for each.
        """
        self._log_stuck_disk()
        checkpoints = {
            actor: ActorCheckpoint(state, received.id)
            for actor, state in states.items()
        }
        self._enqueue_state_update(StateUpdate(checkpoints))

    def wait_for(self, ticket: WriteTicket) -> Durability:
        """Wait until the step is as durable as required, or the timeout expires."""
        if ticket.is_pending:
            self.wake()
        durability = ticket.wait(self._options.patience)
        if ticket.is_pending:
            self._operation.mark_timed_out()
            self._syncer.operation.mark_timed_out()
        return durability

    def wake(self) -> None:
        """Wake the writer thread to write the queued records.

        Waking it costs more than queuing a record, so a caller with several records
        calls this once.
        """
        if self._needs_wakeup:
            self._needs_wakeup = False
            self._wakeup.put(None)

    def wait_for_record_after(self, number: RecordNumber, timeout: Seconds) -> bool:
        """Wait for a record after `number`. Return False on timeout."""
        with self._written:
            return self._written.wait_for(lambda: self.head.number > number, timeout)

    def sync(self) -> ChainHead | None:
        """Flush the chain to disk and return the number and hash of its last durable
        record, or None on timeout.

        Held records (see `journal/coalescing.py`) are not yet part of the chain.
        """
        head, ticket = self.head, WriteTicket(is_durable=True)
        self._enqueue_and_wake(_QueueItem(None, 0, ticket))
        durability = ticket.wait(self._options.patience)
        return head if durability is Durability.ON_DISK and head.number else None

    def close(self, timeout: Seconds = 5.0) -> None:
        """Write the remaining records, seal the segment and stop the threads.

        Records that cannot be written within `timeout` seconds are lost.
        """
        self._retention.stop(
            timeout
        )  # Stop it first, so that its removals are still recorded.
        self._enqueue_and_wake(None)
        self._thread.join(timeout)
        self._syncer.stop(timeout)
        self._unlock()

    # The following methods run in the callers' threads.

    def _create_ticket(
        self, emitted: Sequence[Envelope[Message]], *, durable: bool
    ) -> WriteTicket | None:
        """Return the ticket to wait for, or None if no wait is needed or the disk is
        slow.
        """
        timeout = self._options.patience
        if self._disk_error is not None or self._operation.is_overdue(timeout):
            return None
        if durable and not self._syncer.operation.is_overdue(timeout):
            return WriteTicket(is_durable=True)
        commands = (one.message for one in emitted if isinstance(one.message, Command))
        if durable or any(command.is_noticed for command in commands):
            return WriteTicket(is_durable=False)
        return None

    def _log_stuck_disk(self) -> None:
        """Log once when the disk hangs and once when it recovers; the blocked threads
        cannot.
        """
        is_stuck = (
            max(self._operation.duration, self._syncer.operation.duration)
            > STUCK_THRESHOLD
        )
        with self._lock:
            if is_stuck == self._is_stuck:
                return
            self._is_stuck = is_stuck
        self._notify()
        if is_stuck:
            logger.warning(
                "The journal's disk has not responded for %.0f s; continuing without "
                "it. If PostgreSQL's data is on the same disk, commits are waiting too.",
                STUCK_THRESHOLD,
            )
        else:
            logger.info("The journal's disk responds again.")

    def _enqueue_entry(
        self, entry: JournalEntry, hlc: HybridTime, ticket: WriteTicket | None
    ) -> WriteTicket:
        """Queue the entry. If the buffer is full, drop it and count the loss.

        Entries are then dropped until it is empty, because each gap costs a snapshot.
        """
        size = entry_size(entry)
        with self._lock:
            is_draining = self._dropped.count and self._buffered
            if is_draining or self._buffered + size > self._options.buffer_bytes:
                self._dropped.add(entry, hlc)
                return LOST_TICKET
            if self._dropped.count:
                self._enqueue(_QueueItem(self._dropped, 0, None))
                self._dropped = DroppedRecords()
            self._buffered += size
            self._enqueue(_QueueItem(entry, size, ticket))
        return ticket or QUEUED_TICKET

    def _enqueue_state_update(self, update: StateUpdate) -> None:
        """Queue a state update without waking the writer thread.

        Most steps of an idle member are of this kind. They are processed with the next
        record.
        """
        with self._lock:
            if self._dropped.count:
                self._dropped.checkpoints.update(
                    update.checkpoints
                )  # Applied after the gap.
            else:
                self._queue.append(_QueueItem(update, 0, None))

    def _enqueue_and_wake(self, item: _QueueItem | None) -> None:
        self._enqueue(item)
        self.wake()

    def _enqueue(self, item: _QueueItem | None) -> None:
        self._queue.append(item)
        self._needs_wakeup = True

    # The following methods run in the writer thread.

    def _run(self) -> None:
        is_last = False
        while not is_last:
            items, is_last = self._next_items()
            try:
                with self._operation:
                    self._handle(items)
            except (
                Exception
            ):  # This thread must survive, or nothing would be written again.
                logger.exception("The journal writer failed; continuing.")
        try:
            self._appender.close()
        except OSError:
            self._mark(is_stopped=True)

    def _next_items(self) -> tuple[list[_QueueItem], bool]:
        """Return all queued items, or none after a timeout, and whether to stop."""
        items: list[_QueueItem] = []
        with contextlib.suppress(Empty):
            self._wakeup.get(timeout=self._sleep_interval())
            while True:
                self._wakeup.get_nowait()
        while self._queue:
            item = self._queue.popleft()
            if item is None:
                return items, True
            items.append(item)
        return items, False

    def _sleep_interval(self) -> Seconds:
        if self._reported_error is not None:
            return self._options.retry_seconds
        due = self._appender.next_due() - self._clocks.boot()
        return min(max(due, 0.001), _MAXIMUM_SLEEP)

    def _handle(self, items: Sequence[_QueueItem]) -> None:
        tickets = []
        for item in items:
            self._submitted_bytes += item.size
            if item.ticket is not None:
                tickets.append(item.ticket)
            if isinstance(item.entry, DroppedRecords):
                self._record_gap(item.entry)
            elif item.entry is not None:
                self._appender.submit(item.entry)
        try:
            self._try_to_write()
            self._try_to_record_gap()
        finally:
            self._resolve_tickets(tickets)
        with self._written:
            self._written.notify_all()

    def _try_to_write(self) -> None:
        """Write all pending records. A disk error is logged and stored in `disk_error`."""
        try:
            if not self._is_open:
                for path in self._appender.open():
                    self._retention.submit(path)
                self._is_open = True
            self._appender.tick()
        except OSError as error:
            # Only the constructor calls this before the thread runs.
            if self._is_required and not self._thread.is_alive():
                _raise_if_misconfigured(error)
            is_new = self._reported_error is None
            self._disk_error = self._reported_error = str(error)
            self._mark(is_stopped=self._appender.has_unwritten)
            if is_new:
                logger.error(
                    "The journal cannot be written; continuing without it. Free disk "
                    "space, repair the disk or correct the permissions.",
                    extra={"error": str(error)},
                )
                self._notify()
            return
        self._mark(is_stopped=False)
        with self._lock:
            self._buffered -= self._submitted_bytes
        self._submitted_bytes = 0
        self._disk_error = None
        if self._reported_error is not None and _has_space(self._directory):
            logger.info("Writing to the journal has resumed.")
            self._reported_error = None
            self._notify()

    def _mark(self, *, is_stopped: bool) -> None:
        if is_stopped != self._is_marked:
            mark_stopped(self._directory, is_stopped=is_stopped)
            self._is_marked = is_stopped

    def _try_to_record_gap(self) -> None:
        """Record a gap as soon as the disk recovers, even if no new record arrives."""
        with self._lock:
            if self._disk_error or not self._dropped.count or self._queue:
                return
            dropped, self._dropped = self._dropped, DroppedRecords()
        self._record_gap(dropped)
        self._try_to_write()

    def _record_gap(self, dropped: DroppedRecords) -> None:
        self._appender.record_gap(
            "the disk did not take records and the buffer was full",
            dropped.checkpoints,
            lost=dropped.count,
            first=dropped.first,
            last=dropped.last,
        )

    def _resolve_tickets(self, tickets: Sequence[WriteTicket]) -> None:
        file = self._appender.file
        for ticket in tickets:
            if self._disk_error is not None or file is None:
                ticket.resolve(Durability.QUEUED)
            elif ticket.is_durable:
                self._syncer.sync(file, ticket)
            else:
                ticket.resolve(Durability.WRITTEN)

    # The following methods are called by the syncer and retention threads.

    def _on_sealed(self, path: Path) -> None:
        self._retention.submit(path)

    def _on_expired(self, expired: ExpiredRange) -> None:
        note = note_body(self.stamper, "expired", **expired._asdict())
        self._enqueue_and_wake(_QueueItem(NoteEntry(note), 0, None))

    def _on_sync_error(self, error: OSError) -> None:
        # After a failed fdatasync, the kernel may mark dirty pages as clean without
        # having written them (Rebello et al., 2020). Everything since the previous
        # flush may be lost.
        logger.error(
            "The disk failed to store the journal.", extra={"error": str(error)}
        )
        note = note_body(self.stamper, "gap", why=f"fdatasync: {error}", lost=0)
        self._enqueue_and_wake(_QueueItem(NoteEntry(note, follows_gap=True), 0, None))

    def _prepare(self, directory: Path) -> None:
        """Create and lock the journal directory. A disk error is ignored, but an error
        that indicates a misconfiguration is raised if the journal is required.
        """
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock_file = acquire_writer_lock(directory)
        except OSError as error:
            if self._is_required:
                _raise_if_misconfigured(error)

    def _unlock(self) -> None:
        if self._lock_file is not None:
            os.close(self._lock_file)
            self._lock_file = None


def _has_space(directory: Path) -> bool:
    try:
        volume = os.statvfs(directory)
    except OSError:
        return False
    # Some file systems do not report their size.
    return not volume.f_blocks or volume.f_bavail * volume.f_frsize >= MIN_FREE_BYTES


def _raise_if_misconfigured(error: OSError) -> None:
    if error.errno in _MISCONFIGURATION_ERRNOS:
        raise error


@contextlib.contextmanager
def _explain_errors(directory: Path) -> Iterator[None]:
    """Convert an OSError that indicates a misconfiguration to JournalUnusable."""
    try:
        yield
    except OSError as error:
        raise JournalUnusable(
            f"cannot write the journal in {directory}: {error.strerror}; make the "
            "daemon's user the owner of this directory, or choose another with "
            "journal.dir"
        ) from error
