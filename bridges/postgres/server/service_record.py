"""Collect the results of the probes' threads, and emit the record of the primary's service."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.server.hang_evidence import has_waiting_login
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.service_query import ServiceSample
from regnal.bridges.service.confirmations import PROOF_TIME
from regnal.bridges.service.tracker import PROBE_INTERVAL, Finding, ServiceTracker
from regnal.messages.availability import ClientOperation, hang_reason
from regnal.messages.base import Instant, Seconds
from regnal.messages.reasons import because
from regnal.messages.service import Change

RECOVERING = Finding("refusing", "recovery", because("CRASH_RECOVERY"))
DRAINING = Finding("refusing", "shutdown", because("UNREQUESTED_SHUTDOWN"))
STOPPING = Finding("stalled", "shutdown", DRAINING.reason)
LOCKED = Finding("refusing", "login_lock", because("LOGINS_WAIT_FOR_LOCK"))

MAX_SAMPLE_AGE: Seconds = 1.5
"""Age up to which a sample shows that open sessions still work."""


class ServiceRecord:
    """Any thread may call the methods. A result counts only for the primary that was sampled
    last, and only while that is meant to run.
    """

    def __init__(self, emitter: Emitter) -> None:
        self._emitter = emitter
        self._lock = threading.Lock()
        self._tracker = ServiceTracker()
        self._primary: PostmasterHandle | None = None
        self._sampled_at: Instant = 0.0
        self._is_hung = False
        self._login_started_at: Instant | None = None
        self.is_full = False
        self.is_login_harmless = False
        """True if the server is a primary that can take a login every second."""

    @property
    def is_primary(self) -> bool:
        return self._primary is not None

    def note_sample(self, primary: PostmasterHandle, sample: ServiceSample) -> None:
        with self._lock:
            if primary != self._primary:
                self._end()
                self._primary = primary
            self._sampled_at = time.monotonic()
            self.is_full = sample.replication.is_full
            self.is_login_harmless = sample.is_login_harmless
        # A server whose disk hangs still answers queries.
        if not self._is_hung:
            self._note(
                primary, lambda now: self._tracker.note_sample(sample.replication, now)
            )

    def note_recovery(self, primary: PostmasterHandle) -> None:
        self._note(primary, lambda now: self._tracker.note_outage(RECOVERING, now, now))

    def note_shutdown(self, primary: PostmasterHandle, since: Instant) -> None:
        """Only a smart shutdown lets open sessions continue, such as the monitor's."""

        def note(now: Instant) -> list[Change]:
            if now - self._sampled_at > MAX_SAMPLE_AGE:
                return self._tracker.note_outage(
                    STOPPING, max(since, self._sampled_at), now
                )
            if self._sampled_at < since:
                return []
            return self._tracker.note_login(DRAINING, now, first_seen_at=since)

        self._note(primary, note)

    @contextmanager
    def logging_in(self) -> Iterator[None]:
        """Let `note_time` look for the reason while a login takes long."""
        self._login_started_at = time.monotonic()
        try:
            yield
        finally:
            self._login_started_at = None

    def note_login(
        self,
        primary: PostmasterHandle,
        finding: Finding,
        *,
        since: Instant | None,
        next_in: Seconds,
    ) -> None:
        self._note(
            primary,
            lambda now: self._tracker.note_login(
                finding, now, first_seen_at=since, next_in=next_in
            ),
        )

    def note_hang(
        self, primary: PostmasterHandle, step: ClientOperation, lasted: Seconds
    ) -> None:
        def note(now: Instant) -> list[Change]:
            if step == "connection" and now - self._sampled_at <= MAX_SAMPLE_AGE:
                finding = Finding("refusing", "hang", hang_reason(step))
                return self._tracker.note_login(
                    finding, now, first_seen_at=now - lasted
                )
            self._is_hung = True
            return self._tracker.note_hang(step, now - lasted, now)

        self._note(primary, note)

    def end_hang(self) -> None:
        self._is_hung = False

    def note_time(self) -> None:
        """Record what is overdue as unknown, and the end of a primary that stops."""
        primary, since = self._primary, self._login_started_at
        if primary is None:
            return
        is_slow = since is not None and time.monotonic() - since >= PROOF_TIME
        if is_slow and has_waiting_login(primary.pid):
            self.note_login(primary, LOCKED, since=since, next_in=PROBE_INTERVAL)
        self._note(primary, self._tracker.note_time)

    def _note(
        self, primary: PostmasterHandle, note: Callable[[Instant], list[Change]]
    ) -> None:
        with self._lock:
            if primary != self._primary:
                return
            if primary.stop_expected or not primary.is_running:
                self._end()
            else:
                self._emit(note(time.monotonic()))

    def _end(self) -> None:
        self._primary, self._is_hung, self.is_login_harmless = None, False, False
        self._emit(self._tracker.note_absence(time.monotonic()))

    def _emit(self, changes: list[Change]) -> None:
        for change in changes:
            self._emitter.emit(change)
