"""Detect a local PostgreSQL server that is running but hung.

Each probe (connect, query, write to disk) runs in its own thread, because it can block
indefinitely.  The monitor thread measures how long each probe has been blocked.  Time during
which the daemon itself was suspended is excluded, so that a daemon stall is not mistaken for
a PostgreSQL hang.

An unanswered probe is reported only for as long as there is evidence of a hang (see
`hang_evidence`).  A server that is merely slow is logged.

A short `frozen_after` shortens all intervals in this module alike (`probe_interval_factor`).
"""

import logging
import threading
import time

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.process.processes import child_pids, is_exiting_or_gone
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.hang_evidence import HangEvidence, sample_server
from regnal.bridges.postgres.server.health_probe import HealthProbe
from regnal.bridges.postgres.server.periodic_probe import PeriodicProbe
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.service_record import ServiceRecord
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.postgres.server.storage_watch import (
    SLOW_DISK_THRESHOLD,
    StorageMonitor,
)
from regnal.messages.availability import (
    MIN_RECORDED_HANG,
    REPORT_AFTER,
    ClientOperation,
    ServerKilled,
    ServiceObserved,
    hang_reason,
)
from regnal.messages.base import Seconds

PROBE_INTERVAL: Seconds = 2.0
"""Interval between client probes while the server is healthy."""

DISK_PROBE_INTERVAL: Seconds = 10.0
TICK: Seconds = 1.0
"""Check interval while a probe is pending or no server is running."""

RECORD_AFTER: Seconds = 1.9
"""Duration of the evidence, two ticks, after which a hang enters the record of the service."""

REPORT_GROWTH_FACTOR = 1.05
"""Factor by which a hang's duration must grow before it is reported again, so that a
long hang is not reported every second.
"""

MAX_REPORT_INTERVAL: Seconds = 10.0
"""Maximum interval between reports of a hang, so that no decision relies on stale
information.
"""

HEALTHY = ServiceObserved(silent_for=0.0, waits_for=None)

logger = logging.getLogger(__name__)


class PostmasterProbe:
    """The client probe for one postmaster. A probe blocked on an old postmaster is no
    evidence about its successor.
    """

    def __init__(self, server: LocalServer) -> None:
        self._cancel = CancelToken()
        self.client = HealthProbe(server, self._cancel)
        self.runner = PeriodicProbe(
            "postgres-client", PROBE_INTERVAL, self.client.is_served
        )
        self.evidence = HangEvidence()
        self.runner.start()

    def stop(self) -> None:
        self._cancel.cancel("the server or the daemon is shutting down")
        if self.runner.stop():
            self._cancel.close()


class HangDetector:
    def __init__(
        self, server: LocalServer, emitter: Emitter, record: ServiceRecord
    ) -> None:
        self._server = server
        self._emitter = emitter
        self._record = record
        self._postmaster: PostmasterHandle | None = None
        self._probe: PostmasterProbe | None = None
        """Probe for `_postmaster`, or None while no server is expected to serve
        clients.
        """

        self._killed: PostmasterHandle | None = None
        """The postmaster that was last reported as killed."""

        self._storage = StorageMonitor(server, DISK_PROBE_INTERVAL)
        self._stopping = threading.Event()
        self._reported = HEALTHY
        self._unreported_for: Seconds = 0.0
        """Duration of the current hang at the last check, while it is too short to report."""

        self._is_slow = False
        """True if the current delay has been logged as one without evidence of a hang."""

        self._thread = threading.Thread(
            target=self._run, name="postgres-service", daemon=True
        )

    def start(self) -> None:
        self._storage.start()
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()
        self._stop_probe()
        self._storage.stop()

    def _run(self) -> None:
        checked_at = time.monotonic()
        while not self._stopping.wait(
            self._sleep_interval * (pace := self._server.options.pace)
        ):
            now = time.monotonic()
            elapsed, checked_at = min(now - checked_at, 2 * TICK * pace), now
            try:
                self._check(elapsed, pace)
            except Exception:  # the thread must survive any error
                logger.exception("Could not check whether PostgreSQL serves clients.")

    @property
    def _sleep_interval(self) -> Seconds:
        """Return the sleep interval. A healthy server needs no checks between probes."""
        probe = self._probe
        is_healthy = probe is not None and not probe.runner.pending_for
        return (
            PROBE_INTERVAL
            if is_healthy and not self._storage.disk_pending_for
            else TICK
        )

    def _check(self, elapsed: Seconds, pace: float) -> None:
        self._record.note_time()
        postmaster = self._server.postmaster()
        if postmaster is None or postmaster.stop_expected:
            self._stop_probe()
            self._track_short_hang(0.0, elapsed)
            self._report(HEALTHY)
            if postmaster is not None:
                self.report_if_killed(postmaster)
            return
        if self._probe is None or postmaster != self._postmaster:
            self._stop_probe()
            self._postmaster, self._probe = postmaster, PostmasterProbe(self._server)
        probe, storage = self._probe, self._storage
        client, runner = probe.client, probe.runner
        client.is_disk_unresponsive = (
            storage.disk_pending_for >= SLOW_DISK_THRESHOLD * pace
        )
        runner.tick(elapsed, pace)
        storage.tick(elapsed, pace, is_client_waiting=runner.pending_for > 0)
        threshold = REPORT_AFTER * pace
        blocked_for, step = (
            self._blocked_for(probe, postmaster, elapsed),
            client.pending_step,
        )
        if blocked_for >= RECORD_AFTER:
            self._record.note_hang(postmaster, step, blocked_for)
        else:
            self._record.end_hang()
        is_blocked = blocked_for >= threshold
        self._log_slowness(runner.pending_for >= threshold and not is_blocked, step)
        if not is_blocked and client.is_standby:
            # On a primary, only a commit shows whether a stalled disk matters.
            blocked_for, step = storage.disk_stalled_for, "disk"
        if blocked_for < threshold:
            self._track_short_hang(blocked_for, elapsed)
            self._report(HEALTHY)
            return
        self._unreported_for = 0.0
        idle_for = storage.wal_idle_for if storage.wal_idle_for >= threshold else 0.0
        self._report(
            ServiceObserved(
                silent_for=blocked_for, waits_for=step, wal_idle_for=idle_for
            )
        )

    def _track_short_hang(self, blocked_for: Seconds, elapsed: Seconds) -> None:
        """Report a hang that has ended before it was due to be reported. It would otherwise be
        missing from the outage of a server that then exits.
        """
        before, self._unreported_for = self._unreported_for, blocked_for
        lasted = before + elapsed
        if before and not blocked_for and lasted >= MIN_RECORDED_HANG:
            self._emitter.emit(HEALTHY.model_copy(update={"lasted": lasted}))

    def _blocked_for(
        self, probe: PostmasterProbe, postmaster: PostmasterHandle, elapsed: Seconds
    ) -> Seconds:
        """Return how long the probe has been unanswered with evidence of a hang."""
        client, storage = probe.client, self._storage
        if not probe.runner.pending_for:
            probe.evidence = HangEvidence()
            return 0.0
        is_connecting = client.pending_step == "connection"
        sample = sample_server(
            postmaster.pid,
            client.pending_backends,
            logins_since=client.started_ticks if is_connecting else None,
        )
        probe.evidence.add(sample, elapsed, disk_is_saturated=storage.is_saturated)
        backends = probe.evidence.backends_blocked_for(storage.disk_stalled_for)
        # A blocked postmaster locks new clients out even while open sessions commit.
        return max(
            probe.evidence.postmaster_blocked_for, min(backends, storage.wal_idle_for)
        )

    def _log_slowness(self, is_slow: bool, step: ClientOperation) -> None:
        if is_slow and not self._is_slow and step == "log":
            logger.warning(
                "Sessions that log are blocked: restart the program that reads PostgreSQL's log."
            )
        elif is_slow and not self._is_slow:
            logger.warning(
                "PostgreSQL is slow to respond, but there is no evidence that it hangs, so "
                "it is left running. Check its load, locks, authentication and disks."
            )
        self._is_slow = is_slow

    def report_if_killed(self, postmaster: PostmasterHandle) -> None:
        """Report a server that remains, but can never run again. Any thread may call this."""
        if postmaster == self._killed or not is_exiting_or_gone(postmaster.pid):
            return
        # The postmaster can no longer fork, so the list of children is final. It is complete
        # only if the postmaster outlasts the scan, because orphans get another parent.
        are_killed = all(map(is_exiting_or_gone, child_pids(postmaster.pid)))
        if are_killed and postmaster.is_running:
            self._killed = postmaster
            self._emitter.emit(ServerKilled(postmaster_pid=postmaster.pid))

    def _stop_probe(self) -> None:
        probe, self._probe = self._probe, None
        if probe is not None:
            probe.stop()

    def _report(self, observed: ServiceObserved) -> None:
        last, step = self._reported, observed.waits_for
        if step is not None and last.waits_for is None:
            logger.warning("%s.", hang_reason(step))
        elif step is None and last.waits_for is not None:
            logger.warning("PostgreSQL no longer hangs, or it has stopped.")
        if _should_report(last.silent_for, observed.silent_for) or _should_report(
            last.hung_for, observed.hung_for
        ):
            self._reported = observed
            self._emitter.emit(observed)


def _should_report(reported: Seconds, current: Seconds) -> bool:
    """Return True if the change should be reported. Any decrease is, so that no
    decision relies on outdated evidence.
    """
    due = min(reported * REPORT_GROWTH_FACTOR, reported + MAX_REPORT_INTERVAL)
    return current != reported and not reported < current < due
