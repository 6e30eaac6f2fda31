"""Find out why a standby does not stream from its upstream.

The WAL receiver's error appears only in the server log, so the check repeats its login
and its request for WAL. That login does not use the password file, which the WAL receiver
needs at every reconnection. The file is therefore checked separately, and restored if
another program, such as a cleaner of /tmp, has damaged it.
"""

import logging
import time
from collections.abc import Callable
from contextlib import closing, suppress

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import followed_upstream
from regnal.bridges.postgres.pgdata.timeline_history import find_upgrade, read_history
from regnal.bridges.postgres.pgdata.wal import segment_size, wal_directory
from regnal.bridges.postgres.pgdata.wal_headers import (
    RECORD_HEADER,
)
from regnal.bridges.postgres.provision.record_comparison import UNDEFINED_FILE
from regnal.bridges.postgres.provision.wal_gaps import is_page_at
from regnal.bridges.postgres.replication.remote_connections import (
    connect_for_replication,
)
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.login_errors import (
    CANNOT_CONNECT_NOW,
    server_message,
)
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.pgpass import is_passfile_damaged, write_passfile
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.availability import UpstreamLoginChecked
from regnal.messages.base import LSN, Seconds, format_lsn
from regnal.messages.postgres import PostgresStatus, Upstream

TICK: Seconds = 1.0
FIRST_CHECK_AFTER: Seconds = 2.0
"""Time without a WAL receiver before the first check. A change of upstream takes less."""

CHECK_INTERVAL: Seconds = 10.0
"""Interval between checks. Each one briefly occupies a WAL sender."""

WAL_TIMEOUT: Seconds = 2.0
"""Time to wait for the first byte of WAL. An idle upstream may have none to send."""

logger = logging.getLogger(__name__)


class UpstreamLoginCheck(PeriodicCheck):
    def __init__(
        self,
        server: LocalServer,
        emitter: Emitter,
        last_status: Callable[[], PostgresStatus],
    ) -> None:
        super().__init__(
            "postgres-upstream-check",
            logger,
            "Could not check whether the upstream accepts logins.",
        )
        self._server = server
        self._emitter = emitter
        self._last_status = last_status
        self._due_at: float | None = None
        """Time of the next check, or None if the server does not lack a WAL receiver."""

        self._passfile_due_at = 0.0
        self._refusal: UpstreamLoginChecked | None = None
        self._unreachable: Upstream | None = None
        """The upstream that the previous check could not reach, or None."""

        self._position: LSN | None = None
        """The local WAL position at the previous check, or None if there was none."""

    def note_status(self, status: PostgresStatus) -> None:
        """Resume the checks if a new observation calls for them. Any thread may call this."""
        if status.is_standby and status.replication_state != "streaming":
            self._has_work.set()

    def _idle_time(self) -> Seconds:
        return 0.0 if self._due_at is not None else CHECK_INTERVAL - TICK

    def _tick(self) -> Seconds:
        return TICK

    def _check_if_due(self) -> None:
        status = self._last_status()
        if _has_upstream(status) and time.monotonic() >= self._passfile_due_at:
            self._passfile_due_at = time.monotonic() + CHECK_INTERVAL
            self._repair_passfile()
        if not _has_upstream(status) or status.replication_state == "streaming":
            self._due_at = self._unreachable = self._position = None
            self._report(self._find_upgrade_in_archive(status))
        elif self._due_at is None:
            self._due_at = time.monotonic() + FIRST_CHECK_AFTER
        elif time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + CHECK_INTERVAL
            self._report(self._find_refusal())

    def _repair_passfile(self) -> None:
        options = self._server.options
        if not is_passfile_damaged(options) or (upstream := self._upstream()) is None:
            return
        try:
            write_passfile(options, upstream)
        except OperationError as error:
            logger.warning(
                "Could not restore the password file, which the standby needs to connect "
                "to its upstream: %s.",
                error,
            )
        else:
            logger.warning(
                "Restored the password file %s, which lacked this member's entries or was "
                "accessible to other users.",
                options.pgpass,
            )

    def _upstream(self) -> Upstream | None:
        """Return the standby's upstream, or None if it has none or cannot be queried."""
        try:
            with self._server.shared_session.borrow(self._cancel) as session:
                return followed_upstream(self._server, session, self._cancel)
        except SessionFailed, StatementFailed, OperationError:
            return None

    def _find_refusal(self) -> UpstreamLoginChecked | None:
        """Return the reason why the upstream does not serve this standby, or None.

        An upstream that is down or starting is reported only by the second check in a row,
        because that is normal during a restart or a failover.
        """
        was_unreachable, self._unreachable = self._unreachable, None
        upstream = self._upstream()
        if upstream is None:
            return None
        name = upstream.member or upstream.host
        try:
            options = self._server.options
            remote = connect_for_replication(options, upstream, cancel=self._cancel)
        except SessionFailed as failure:
            error = server_message(str(failure))
            if failure.sqlstate not in (None, CANNOT_CONNECT_NOW):
                return UpstreamLoginChecked(upstream=name, error=error)
            self._unreachable = upstream
            if upstream != was_unreachable:
                return None
            return UpstreamLoginChecked(
                upstream=name, error=error, code="UPSTREAM_UNREACHABLE"
            )
        with closing(remote):
            return self._find_other_system(remote, name) or self._find_missing_wal(
                remote, upstream
            )

    def _find_other_system(
        self, remote: PostgresSession, name: str
    ) -> UpstreamLoginChecked | None:
        try:
            rows = remote.query(
                "IDENTIFY_SYSTEM", timeout=WAL_TIMEOUT, cancel=self._cancel
            )
        except SessionFailed, StatementFailed:
            return None
        own, other = self._last_status().system_identifier, str(rows[0][0])
        if own in (None, other):
            return None
        return UpstreamLoginChecked(
            upstream=name,
            error=f"identifier {other} instead of {own}",
            code="UPSTREAM_OTHER_SYSTEM",
        )

    def _find_upgrade_in_archive(
        self, status: PostgresStatus
    ) -> UpstreamLoginChecked | None:
        """Return a report if a standby cluster that has only an archive has fetched the history
        file of a newer major version.
        """
        options, timeline = self._server.options, status.timeline
        if options.remote is None or _has_upstream(status):
            return None
        if not status.is_standby or not timeline:
            return None
        upgrade = None
        while lines := read_history(options, timeline := timeline + 1):
            upgrade = find_upgrade(status.timeline, lines)
        if upgrade is None:
            return None
        return UpstreamLoginChecked(
            upstream="the archive", error=upgrade.reason, code="UPSTREAM_OTHER_SYSTEM"
        )

    def _find_missing_wal(
        self, remote: PostgresSession, upstream: Upstream
    ) -> UpstreamLoginChecked | None:
        """Return a report if the upstream has lost the WAL at which this standby is stuck."""
        status, name = self._last_status(), upstream.member or upstream.host
        previous, self._position = self._position, status.position
        if status.position != previous:
            return None  # The standby may be catching up from the archive.
        timeline = f" TIMELINE {status.timeline}" if status.timeline else ""
        try:
            remote.receive_wal(
                f"START_REPLICATION PHYSICAL {format_lsn(status.position)}{timeline}",
                1,
                timeout=WAL_TIMEOUT,
                cancel=self._cancel,
            )
        except (SessionFailed, StatementFailed) as failure:
            if failure.sqlstate == UNDEFINED_FILE:
                return UpstreamLoginChecked(
                    upstream=name,
                    error=server_message(str(failure)),
                    code="UPSTREAM_LACKS_WAL",
                )
            return None
        lsn = self._find_damage(upstream, status.replayed_lsn or 0, timeline)
        if lsn is None:
            return None
        return UpstreamLoginChecked(
            upstream=name,
            error=f"its pg_wal is zeroed or damaged at {format_lsn(lsn)}",
            code="UPSTREAM_LACKS_WAL",
        )

    def _find_damage(
        self, upstream: Upstream, replayed: LSN, timeline: str
    ) -> LSN | None:
        """Return an LSN at which the upstream sends no valid WAL, as after a segment was deleted
        and created again, or None. `timeline` is the clause that selects it.

        The standby needs its next record, and the first page of that record's segment.
        """
        options = self._server.options

        def read_header(lsn: LSN) -> bytes:
            remote = connect_for_replication(options, upstream, cancel=self._cancel)
            return remote.receive_wal(
                f"START_REPLICATION PHYSICAL {format_lsn(lsn)}{timeline}",
                RECORD_HEADER,
                timeout=WAL_TIMEOUT,
                cancel=self._cancel,
            )

        with suppress(SessionFailed, StatementFailed, OSError):
            if size := segment_size(wal_directory(options.data_dir)):
                start = replayed - replayed % size
                if not is_page_at(read_header(start), 0, start):
                    return start
                if not any(read_header(replayed)):
                    return replayed
        return None

    def _report(self, refusal: UpstreamLoginChecked | None) -> None:
        before, self._refusal = self._refusal, refusal
        if refusal is None and before is not None:
            self._emitter.emit(before.model_copy(update={"error": None}))
        elif refusal is not None and refusal != before:
            self._emitter.emit(refusal)


def _has_upstream(status: PostgresStatus) -> bool:
    return (
        status.is_accepting
        and status.is_standby
        and status.primary_conninfo_host is not None
    )
