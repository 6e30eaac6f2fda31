"""Run the member's checks in one thread, and report when their results change.

No election or promotion waits for a check. The thread sleeps between the rounds, and a round
never contacts the DCS or another member.
"""

import logging
import threading
import time
from collections.abc import Callable, Sequence

from regnal.bridges.checks.certificates import CertificateUse, check_certificates
from regnal.bridges.checks.disks import check_disk_space, check_journal
from regnal.bridges.checks.server import ServerChecks
from regnal.bridges.checks.slots import check_slots
from regnal.bridges.checks.unarchived_wal import check_unarchived_wal
from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.pgdata.data_directory import linked_directories
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Command, Instant, Seconds
from regnal.messages.cluster import MemberRisk
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.postgres import PostgresStatus
from regnal.messages.risks import RisksChecked

INTERVAL: Seconds = 300.0
SETTLE_TIME: Seconds = 2.0
"""Delay of a round after a start, reload or change of leader, so as not to compete with it."""

RETRY_INTERVAL: Seconds = 60.0
"""Delay of the next round if the server did not answer."""

WRAPAROUND_INTERVAL: Seconds = 10.0
"""Time between the queries of the transaction ID age while a wraparound is imminent."""

UNCHECKED = MemberRisk(
    code="CHECKS_FAIL",
    text="its checks have failed for a minute, so its risks are unknown",
    remedy="see its log, and check that the daemon can log in and read the data directory",
)

logger = logging.getLogger(__name__)


class ChecksBridge(PeriodicCheck):
    name: PartName = "checks"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        server: LocalServer,
        certificates: Sequence[CertificateUse],
        emitter: Emitter,
        journal_failure: Callable[[], str | None],
    ) -> None:
        super().__init__("checks", logger, "Could not run the checks of this member.")
        self._server = server
        self._certificates = certificates
        self._emitter = emitter
        self._journal_failure = journal_failure
        self._server_checks = ServerChecks(server, self._cancel)
        self._host_risks: tuple[MemberRisk, ...] = ()
        self._failing_since: Instant | None = None
        """The start of the first of the consecutive rounds that failed, if the last one did."""

        self._is_unchecked = False
        self._reported = RisksChecked()
        self._lock = threading.Lock()
        self._due_at = 0.0
        self._status: PostgresStatus | None = None
        self._running: tuple[int | None, bool | None, int] | None = None
        """The postmaster, role and timeline, or None if the server accepts no sessions."""

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(f"{self.name} performs no commands")

    def reconfigure(self, certificates: Sequence[CertificateUse]) -> None:
        self._certificates = certificates
        self._request_round()

    def note_status(self, status: PostgresStatus) -> None:
        """Request a round if the server has started or stopped, or has another leader."""
        self._status = status
        running = (status.postmaster_pid, status.in_recovery, status.timeline)
        before, self._running = self._running, running if status.is_accepting else None
        if before != self._running:
            self._request_round()

    def note_journal_change(self) -> None:
        """Report that the journal has failed or recovered, without waiting for a round."""
        self._has_work.set()

    def _request_round(self) -> None:
        self._schedule(0.0)
        self._has_work.set()

    def _schedule(self, delay: Seconds) -> None:
        with self._lock:
            self._due_at = min(self._due_at, time.monotonic() + delay)

    def _idle_time(self) -> Seconds:
        remaining = max(0.0, self._due_at - time.monotonic())
        if self._server_checks.transaction_ids.is_imminent:
            return min(remaining, WRAPAROUND_INTERVAL - SETTLE_TIME)
        return remaining

    def _tick(self) -> Seconds:
        return SETTLE_TIME

    def _check_if_due(self) -> None:
        with self._lock:
            is_due = time.monotonic() >= self._due_at
            if is_due:
                self._due_at = time.monotonic() + INTERVAL
        started_at, is_complete = time.monotonic(), False
        try:
            has_answered = self._check_server(is_due=is_due)
            if is_due:
                self._check_host()
            is_complete = has_answered
        finally:
            if is_due or not is_complete:
                self._note_round(started_at, is_complete=is_complete)
            self._report()

    def _note_round(self, started_at: Instant, *, is_complete: bool) -> None:
        """Tolerate failures for `RETRY_INTERVAL`, because a busy server causes single ones."""
        if is_complete:
            self._failing_since, self._is_unchecked = None, False
            return
        self._failing_since = self._failing_since or started_at
        self._is_unchecked = started_at >= self._failing_since + RETRY_INTERVAL
        if self._is_unchecked:
            # Other risks remain as warnings, but this one claims that writes fail now.
            self._server_checks.forget_transaction_ids()
        self._schedule(RETRY_INTERVAL)

    def _report(self) -> None:
        found = self._server_checks
        unchecked = (UNCHECKED,) if self._is_unchecked else ()
        journal = check_journal(self._journal_failure())
        checked = RisksChecked(
            risks=(*found.risks, *self._host_risks, *journal, *unchecked),
            other_collations=found.other_collations,
            wraparound=found.transaction_ids.wraparound,
        )
        if checked != self._reported:
            self._reported = checked
            self._emitter.emit(checked)

    def _check_server(self, *, is_due: bool) -> bool:
        """Return False if a running server could not be checked."""
        running, checks = self._running, self._server_checks
        is_primary = running is not None and running[1] is False
        if not is_primary:
            checks.forget_transaction_ids()
        if running is None or self._server.is_being_created:
            return True
        try:
            if is_primary and (is_due or checks.transaction_ids.is_imminent):
                checks.check_transaction_ids()
            if is_due:
                checks.check_installation()
        except (SessionFailed, StatementFailed, UnicodeDecodeError) as error:
            is_lasting = self._failing_since is not None and not self._is_unchecked
            level = logging.WARNING if is_lasting else logging.DEBUG
            logger.log(level, "Could not check PostgreSQL: %s", error)
            return False
        return True

    def _check_host(self) -> None:
        options = self._server.options
        uses = (*self._certificates, *self._server_checks.certificates())
        certificates, valid_for = check_certificates(uses, time.time())
        disks = check_disk_space((options.data_dir, *linked_directories(options)))
        unarchived = tuple(check_unarchived_wal(options.data_dir))
        slots = check_slots(self._status, options.data_dir)
        self._host_risks = (*disks, *slots, *certificates, *unarchived)
        self._schedule(min(valid_for, RETRY_INTERVAL) if unarchived else valid_for)
