"""Probe the local server as a client would, to check that clients are being served.

The probe periodically sends a connection request, and runs a short query on the
daemon's shared session. It commits only if a backend is waiting for a WAL write or the disk
is unresponsive. Otherwise it would generate WAL on an idle server indefinitely. Likewise, it
writes to the server log only if a backend is blocked on its output.
"""

import contextlib
import logging
import os
import time

from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.process.process_waits import read_wait
from regnal.bridges.postgres.process.processes import ticks_since_boot
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.service_query import WAL_WRITE_EVENTS
from regnal.bridges.postgres.server.shared_state import SHARED_SETTINGS, LocalServer
from regnal.bridges.postgres.server.startup_probe import read_first_response
from regnal.messages.availability import ClientOperation
from regnal.messages.base import Seconds

APPLICATION_NAME = "Regnal client"
"""Name of the session that the probe opens while the shared session is unavailable."""

LOGIN_TIMEOUT: Seconds = 30.0
"""Timeout for one connection attempt. A heavily loaded server can take ten seconds to
accept a login, so a probe with a short timeout would never succeed.
"""

EXISTING_SESSION_TIMEOUT: Seconds = 5.0
"""Timeout on an existing session. If only its backend hangs, a new session will be
served.
"""

STATEMENT_TIMEOUT: Seconds = 30.0
"""Server-side timeout for probe statements. If a process is stopped while updating its
pg_stat_activity entry, readers of that entry spin. The statement must end even after
the probe has disconnected.
"""

NEW_SESSION_TIMEOUT: Seconds = 3600.0
"""Timeout on a new session. A backend blocked on the disk cannot be terminated, so the
probe keeps one session waiting instead of opening more and more.
"""

CONNECTION_PROBE_INTERVAL: Seconds = 5.0
MIN_LOGIN_DELAY: Seconds = 1.0
MAX_LOGIN_DELAY: Seconds = 30.0
"""Maximum delay after a rejected login. The delay doubles each time because every
attempt appears in the server log, but starts short so that a newly started server is
soon monitored.
"""

PROBE_QUERY = f"""
SELECT pg_is_in_recovery(), EXISTS (
  SELECT FROM pg_stat_get_activity(NULL) WHERE lower(wait_event) IN
  {WAL_WRITE_EVENTS}), ARRAY(
  SELECT pid FROM pg_stat_get_activity(NULL) WHERE state = 'active' AND wait_event IS NULL
  AND query_start < now() - interval '1 s' ORDER BY query_start DESC LIMIT 8)"""  # noqa: S608 - no user input
"""Query for the recovery status, for any process waiting on a WAL write, as commits do, and for
backends that may be waiting to write to the log, which has no wait event.
"""

PROBE_COMMIT = "SELECT FROM pg_am WHERE amname = 'btree' FOR KEY SHARE"
"""The smallest transaction that forces a WAL flush. It changes no data, is invisible to
logical decoding, and does not wait for standbys (synchronous_commit=local).
"""

PROBE_LOG = "DO $$BEGIN RAISE LOG 'checking whether the log is being read'; END$$"

TIMED_OUT = "57014"
"""SQLSTATE of a canceled statement."""

logger = logging.getLogger(__name__)


class HealthProbe:
    """A probing client. Its methods can block, and only one thread may call them."""

    def __init__(self, server: LocalServer, cancel: CancelToken) -> None:
        self._server = server
        self._cancel = cancel
        self._next_connection_probe_at = 0.0
        self._next_login_at = 0.0
        self._login_delay = MIN_LOGIN_DELAY
        self.is_disk_unresponsive = False
        """Set by the monitor when the WAL disk is unresponsive, so that the probe tests
        a commit.
        """

        self.pending_step: ClientOperation = "connection"
        self.is_standby = False
        self.pending_backends: tuple[int, ...] = ()
        """The backends that have not answered a statement since the last probe that ended."""

        self.started_ticks: int | None = None
        """Start time of the first attempt of the unanswered probe; None between probes."""

    def is_served(self) -> bool:
        """Run one probe, and return False if the server did not respond in time.

        A rejection counts as a response, because it shows that the server is alive.
        Raises Cancelled.
        """
        if self.started_ticks is None:
            self.started_ticks = ticks_since_boot()
        is_served = self._probe()
        if is_served:
            self.pending_backends, self.started_ticks = (), None
        return is_served

    def _probe(self) -> bool:
        self.pending_step = "connection"
        file = read_pid_file(self._server.options.data_dir)
        if file is None or file.phase in ("starting", "stopping"):
            return True
        if time.monotonic() >= self._next_connection_probe_at:
            if read_first_response(file, LOGIN_TIMEOUT) is None:
                return False
            self._next_connection_probe_at = (
                time.monotonic() + CONNECTION_PROBE_INTERVAL * self._server.options.pace
            )
        try:
            return self._run_statements()
        except SessionTimeout:
            return False
        except StatementFailed as error:
            return error.sqlstate != TIMED_OUT
        except SessionFailed as error:
            logger.debug("The health probe could not log in: %s.", error)
            self._next_login_at = time.monotonic() + self._login_delay
            self._login_delay = min(2 * self._login_delay, MAX_LOGIN_DELAY)
            return True

    def _run_statements(self) -> bool:
        shared = self._server.shared_session
        session = shared.take_open()
        if session is not None:
            timeout = EXISTING_SESSION_TIMEOUT * self._server.options.pace
            try:
                self._query(
                    session, NEW_SESSION_TIMEOUT if self.pending_backends else timeout
                )
            finally:
                shared.give_back(session)
        elif time.monotonic() >= self._next_login_at:
            session = self._server.connect(
                APPLICATION_NAME,
                statement_timeout=STATEMENT_TIMEOUT,
                timeout=LOGIN_TIMEOUT,
                cancel=self._cancel,
                settings=SHARED_SETTINGS,
            )
            self._login_delay = MIN_LOGIN_DELAY
            with contextlib.closing(session):
                self._query(session, NEW_SESSION_TIMEOUT)
        return True

    def _query(self, session: PostgresSession, timeout: Seconds) -> None:
        if session.backend_pid not in self.pending_backends:
            self.pending_backends = (*self.pending_backends, session.backend_pid)
        limit = f"SET LOCAL statement_timeout = {STATEMENT_TIMEOUT * 1000:.0f};"
        self.pending_step = "statement"
        ((in_recovery, has_wal_waiters, busy),) = session.query(
            limit + PROBE_QUERY, timeout=timeout, cancel=self._cancel
        )
        self.is_standby = in_recovery
        if not in_recovery and (has_wal_waiters or self.is_disk_unresponsive):
            self.pending_step = "commit"
            session.query(limit + PROBE_COMMIT, timeout=timeout, cancel=self._cancel)
        if any(
            one is not None and one.wait == "output" for one in map(read_wait, busy)
        ):
            self.pending_step = "log"
            session.query(limit + PROBE_LOG, timeout=timeout, cancel=self._cancel)


def probe_wal_disk(server: LocalServer) -> bool:
    """Write and sync a few bytes to an unnamed temporary file on the WAL disk.

    This can block indefinitely. It always returns True, even if the file system does
    not support such files or the write fails: an error is a response, and PostgreSQL
    detects disk errors itself.
    """
    try:
        file = os.open(
            wal_directory(server.options.data_dir), os.O_TMPFILE | os.O_WRONLY, 0o600
        )
    except OSError:
        return True
    try:
        os.write(file, b"\0" * 512)
        os.fdatasync(file)
    except OSError as error:
        logger.debug("The test write to the WAL disk failed: %s.", error)
    finally:
        os.close(file)
    return True
