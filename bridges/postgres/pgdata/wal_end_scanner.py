"""Find the end of the WAL on disk while PostgreSQL does not report it.

A standby reports its received LSN only after it has started streaming. Until then, and
while the server is stopped or unresponsive, the WAL on disk determines its position,
because all of that WAL is replayed before a promotion. The scan runs in its own thread,
so that the monitor never waits for the WAL to be read.
"""

import logging
import queue
import threading
import time
from collections.abc import Callable
from typing import Any

from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.pgdata.wal_activity import read_wal_activity
from regnal.bridges.postgres.pgdata.wal_end import WalEnd, find_wal_end
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Seconds
from regnal.messages.postgres import PostgresStatus

MIN_SCAN_INTERVAL: Seconds = 5.0
"""Minimum interval between scans. A starting or hung server can receive WAL without
reporting it.
"""

PAUSE_FACTOR = 20
"""Minimum ratio of the pause between scans to the duration of the last scan. Without
pg_waldump, a scan takes one or two seconds of CPU time.
"""

logger = logging.getLogger(__name__)


class WalEndScanner:
    """Background scanner that supplies the on-disk WAL position for `PostgresStatus`.
    Only the monitor thread queries it.
    """

    def __init__(self, server: LocalServer, on_found: Callable[[], None]) -> None:
        self._server = server
        self._on_found = on_found
        """Callback for a scan that produced a new result."""

        self._found: WalEnd | None = None
        self._found_at = 0.0
        self._scanned_writes: frozenset[int] = frozenset()
        """Modification times of the WAL segments before the scan that found `_found`."""

        self._scan_duration: Seconds = 0.0
        self._requested_scan = 0
        """Sequence number of the most recently requested scan."""

        self._completed_scan = 0
        self._lock = threading.RLock()
        self._cancel = CancelToken()
        self._inbox: queue.SimpleQueue[int | None] = queue.SimpleQueue()
        self._thread = threading.Thread(
            target=self._run, name="postgres-disk-look", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._cancel.cancel("the daemon is shutting down")
        self._inbox.put(None)
        self._thread.join()
        self._cancel.close()

    def standby_fields(
        self,
        current: PostgresStatus,
        previous: PostgresStatus,
        *,
        is_fully_replayed: bool,
    ) -> dict[str, Any]:
        """Return the status fields for a responsive standby. `is_fully_replayed` means that it
        has replayed all available WAL.
        """
        if current.received_lsn is not None or is_fully_replayed:
            return self._status_fields(None, is_known=True)
        if previous.received_lsn is not None and previous.is_accepting:
            # The server has restarted, so it no longer reports the WAL received since
            # the last scan.
            self.invalidate()
        return self._status_fields(self._cached_end(), is_known=False)

    def unresponsive_fields(self, previous: PostgresStatus) -> dict[str, Any]:
        """Return the status fields for a server that is stopped or unresponsive.

        If WAL was written after the last scan began, its result is only a lower bound,
        because the server may have confirmed later commits.
        """
        if previous.is_accepting:
            self.invalidate()
        with self._lock:
            end, scanned = self._cached_end(MIN_SCAN_INTERVAL), self._scanned_writes
        fields = self._status_fields(end, is_known=False)
        if end is not None and not self._segment_writes() <= scanned:
            fields["end_is_unknown"] = True
        return fields

    def invalidate(self) -> None:
        """Discard the cached result, because the WAL on disk may have changed."""
        with self._lock:
            self._found = None
            self._completed_scan = self._requested_scan = self._requested_scan + 1

    def _segment_writes(self) -> frozenset[int]:
        activity = read_wal_activity(self._server.options.data_dir)
        return activity.modified if activity else frozenset()

    def _status_fields(self, end: WalEnd | None, *, is_known: bool) -> dict[str, Any]:
        return {
            "disk_lsn": end.lsn if end else None,
            "disk_timeline": end.timeline if end else 0,
            "end_is_unknown": end is None and not is_known,
        }

    def _cached_end(self, max_age: Seconds | None = None) -> WalEnd | None:
        """Return the cached result, or None if there is none. Request a scan if it is
        missing or outdated.
        """
        with self._lock:
            is_old = max_age is not None and (
                time.monotonic()
                > self._found_at + max(max_age, PAUSE_FACTOR * self._scan_duration)
            )
            if (
                self._found is None or is_old
            ) and self._completed_scan == self._requested_scan:
                self._requested_scan += 1
                self._inbox.put(self._requested_scan)
            return self._found

    def _run(self) -> None:
        while (number := self._inbox.get()) is not None:
            started_at = time.monotonic()
            writes = self._segment_writes()
            found = self._scan()
            with self._lock:
                is_new = (found, writes) != (self._found, self._scanned_writes)
                has_changed = number == self._requested_scan and is_new
                if number == self._requested_scan:
                    self._found, self._completed_scan = found, number
                    self._scanned_writes = writes
                    self._found_at = time.monotonic()
                    self._scan_duration = self._found_at - started_at
            if has_changed:
                self._on_found()

    def _scan(self) -> WalEnd | None:
        try:
            return find_wal_end(self._server.options, self._cancel)
        except Cancelled:
            return None
        except Exception:  # the thread must survive any error
            logger.exception("Could not find the end of the WAL on disk.")
            return None
