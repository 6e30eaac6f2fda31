"""Publisher threads, which send journal records to external systems through an outbox.

A publisher makes no decisions and never delays the daemon. It reads records that are
already written, in small batches, and retries with backoff while the receiver is
unavailable. Its `Consumer` determines what is sent and how.
"""

import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Protocol

from regnal.bridges.export import NotSent, PartlyRejected
from regnal.journal.outbox import Outbox, OutboxGap, OutboxItem
from regnal.journal.paths import RecordNumber
from regnal.messages.base import Command, JsonText, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.runtime.delivery_errors import DeliveryCounters, DeliveryErrorLog

logger = logging.getLogger(__name__)

SAVE_INTERVAL: Seconds = 1.0
"""Minimum interval between saves of the journal position, to limit the load on the
shared disk.
"""

IDLE_WAIT: Seconds = 5.0

FIRST_BACKOFF: Seconds = 0.5
MAXIMUM_BACKOFF: Seconds = 30.0
MAXIMUM_RETRY_AFTER: Seconds = 300.0
"""Upper limit on a retry delay that the receiver requests."""

DRAIN_TIMEOUT: Seconds = 2.0
"""Time allowed at shutdown for sending pending records. The rest are sent after the
next start.
"""

CLOSE_TIMEOUT: Seconds = 1.0


class Consumer[P](Protocol):
    """A converter and sender of journal records. Its methods run in the publisher's
    thread.
    """

    @property
    def name(self) -> str:
        """Return the outbox name for metrics and the log, such as `nats-events`."""
        ...

    @property
    def linger(self) -> Seconds:
        """Return the delay after the first new record. It batches later records and
        leaves the GIL to a failover in progress.
        """
        ...

    @property
    def saved_state(self) -> JsonText | None:
        """Return the state to pass to `restore_state` after a restart."""
        ...

    def restore_state(self, saved_state: JsonText | None) -> None:
        """Restore the state that an earlier run saved, or start over if it is None."""
        ...

    def convert(self, items: Sequence[OutboxItem]) -> P:
        """Convert items to a batch for sending. Each item is passed once, in order."""
        ...

    def tick(self) -> P | None:
        """Return a batch that is due only because time has passed, or None."""
        ...

    def send(self, batch: P) -> int:
        """Send the whole batch, within the consumer's own timeout, and return the
        number of messages sent.

        Raise NotSent to have the same batch retried, or PartlyRejected if it must not be
        retried.
        """
        ...

    def close(self) -> None:
        """Close the connection and abort any send in progress. Safe to call from any
        thread.
        """
        ...


class PublisherStatistics(Protocol):
    """The statistics that a publisher or metrics exporter provides for `GET /metrics`."""

    @property
    def name(self) -> str: ...

    @property
    def counters(self) -> DeliveryCounters: ...

    @property
    def pending(self) -> int:
        """Return the number of records that are written but not yet sent."""
        ...


class Publisher[P]:
    """The bridge that runs one consumer in its own thread (see
    `bridges.interface.Bridge`).
    """

    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        consumer: Consumer[P],
        outbox: Outbox,
        head: Callable[[], RecordNumber],
        wait_for_record_after: Callable[[RecordNumber, Seconds], bool],
    ) -> None:
        """Create the publisher. `head` and `wait_for_record_after` come from the journal writer."""
        self.name: PartName = consumer.name
        self.counters = DeliveryCounters()
        self._consumer = consumer
        self._outbox = outbox
        self._head = head
        self._wait_for_record_after = wait_for_record_after
        self._stopping = threading.Event()
        self._drain_deadline = float("inf")
        self._saved_at = 0.0
        self._errors = DeliveryErrorLog(consumer.name, self.counters, logger)
        self._is_save_error_logged = False
        self.on_refused: Callable[[], None] = lambda: None
        """Callback for a failure that might be a failed login. Set it before `start`."""

        self._thread = threading.Thread(target=self._run, name=self.name, daemon=True)

    @property
    def pending(self) -> int:
        """Return the number of records that are written but not yet sent."""
        return max(0, self._head() - self._outbox.position)

    def start(self) -> None:
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def finish(self) -> None:
        """Ask the thread to send the pending records and exit. `stop` waits for that."""
        if not self._stopping.is_set():
            self._drain_deadline = time.monotonic() + DRAIN_TIMEOUT
            self._stopping.set()

    def stop(self) -> None:
        self.finish()
        self._thread.join(max(0.0, self._drain_deadline - time.monotonic()))
        self._consumer.close()
        self._thread.join(CLOSE_TIMEOUT)

    # The following methods run in the publisher's thread.

    def _run(self) -> None:
        backoff = FIRST_BACKOFF
        self._consumer.restore_state(self._outbox.consumer_state)
        self._save()
        while not self._should_exit():
            try:
                self._publish()
            except OSError as error:
                self._fail(f"the journal cannot be read: {error}")
                self._stopping.wait(backoff)
                backoff = min(2 * backoff, MAXIMUM_BACKOFF)
            else:
                backoff = FIRST_BACKOFF
        self._save()
        self._outbox.close()

    def _publish(self) -> None:
        """Publish one batch, or wait briefly for new records. Raise OSError if the
        journal cannot be read.
        """
        is_stopping = self._stopping.is_set()  # read first, so no record is missed
        items = self._outbox.take()
        if not items:
            if not self._tick():
                return
            self._save()
            if is_stopping:
                self._drain_deadline = 0.0  # fully drained
            elif self._wait_for_record_after(self._outbox.last_taken, IDLE_WAIT):
                self._stopping.wait(self._consumer.linger)
            return
        for item in items:
            if isinstance(item, OutboxGap):
                self._report_gap(item)
        try:
            batch = self._consumer.convert(items)
        except Exception:  # a bug must not block later records
            logger.exception(
                "%s: skipped %d records that could not be processed.",
                self.name,
                len(items),
            )
            self.counters.lost_records += len(items)
        else:
            if not self._send(batch):
                return
        self._outbox.confirm(self._consumer.saved_state)
        if time.monotonic() >= self._saved_at + SAVE_INTERVAL:
            self._save()

    def _tick(self) -> bool:
        """Send any batch that is due while the journal is idle. Return False if
        shutdown prevented sending it.
        """
        try:
            batch = self._consumer.tick()
        except Exception as error:  # a bug must not kill the thread
            self._fail(f"{type(error).__name__}: {error}")
            logger.debug("%s failed.", self.name, exc_info=error)
            return True
        if batch is None:
            return True
        if not self._send(batch):
            return False
        self._outbox.confirm(self._consumer.saved_state)
        return True

    def _send(self, batch: P) -> bool:
        """Send a batch, retrying with backoff. Return False if shutdown interrupted the
        retries.
        """
        backoff = FIRST_BACKOFF
        while True:
            not_before: Seconds = 0.0
            try:
                count = self._consumer.send(batch)
            except NotSent as error:
                self._fail(str(error))
                not_before = min(error.retry_after, MAXIMUM_RETRY_AFTER)
            except PartlyRejected as error:
                self._errors.reject(error)
                return True
            except Exception as error:  # the thread must keep running
                self._fail(f"{type(error).__name__}: {error}")
                logger.debug("%s failed.", self.name, exc_info=error)
            else:
                self._errors.succeed(count)
                return True
            if self._stopping.wait(max(backoff, not_before)):
                self._drain_deadline = 0.0
                return False
            backoff = min(2 * backoff, MAXIMUM_BACKOFF)

    def _should_exit(self) -> bool:
        return self._stopping.is_set() and time.monotonic() >= self._drain_deadline

    def _save(self) -> None:
        self._saved_at = time.monotonic()
        try:
            self._outbox.save()
        except OSError as error:
            if not self._is_save_error_logged:
                logger.warning(
                    "%s: could not save the journal position, so a restart will resend "
                    "some records: %s",
                    self.name,
                    error,
                )
            self._is_save_error_logged = True
        else:
            self._is_save_error_logged = False

    def _fail(self, reason: str) -> None:
        consequence = f"will retry ({self.pending} records are pending in the journal)"
        self._errors.fail(reason, consequence)
        self.on_refused()

    def _report_gap(self, gap: OutboxGap) -> None:
        self.counters.lost_records += gap.size
        logger.warning(
            "%s: records %d to %d of the journal were removed before they could be "
            "published; increase journal.max_size or journal.retention_days to keep "
            "them longer",
            self.name,
            gap.first,
            gap.last,
        )
