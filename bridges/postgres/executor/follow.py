"""Change a standby's upstream server, and make it reconnect promptly.

A standby that has lost its upstream retries only every `wal_retrieve_retry_interval` (5
s). SIGHUP wakes its startup process, which then retries immediately.
"""

import contextlib
import logging
import signal
import time
from collections.abc import Callable
from typing import NamedTuple

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    followed_upstream,
    reload_files,
    rewrite_configuration,
    wake_startup_process,
    write_configuration,
)
from regnal.bridges.postgres.lifecycle.start_stop import restart_as
from regnal.bridges.postgres.pgdata.recovery_settings import RELOADABLE_ARCHIVE_SINCE
from regnal.bridges.postgres.process.processes import Process, kill, still_exists
from regnal.bridges.postgres.provision.divergence import (
    HISTORY_CHECK_TIMEOUT,
    ForkNotReplayed,
    HistoryNotVerified,
    check_upstream_history,
)
from regnal.bridges.postgres.replication.foreign_timeline import (
    is_limited_to_older_timeline,
)
from regnal.bridges.postgres.replication.timeline_switch import provide_new_timelines
from regnal.bridges.postgres.replication.wal_receiver import find_receivers
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.recovery_files import (
    UPSTREAM_PARAMETERS,
    read_upstream_settings,
)
from regnal.bridges.postgres.server.restore_command_watch import (
    ArchiveHangs,
    is_waiting_for_archive,
)
from regnal.messages.base import Seconds
from regnal.messages.postgres import (
    FollowUpstream,
    PostgresReloaded,
    ReloadPostgres,
    StartPostgres,
    Upstream,
    UpstreamFollowed,
)
from regnal.messages.reasons import because

QUERY_TIMEOUT: Seconds = 5.0
RELOAD_TIMEOUT: Seconds = 10.0
RECEIVER_EXIT_WINDOW: Seconds = 2.0
"""Period after a reload during which the old WAL receiver is expected to exit."""

RECEIVER_GRACE: Seconds = 0.2
"""How long PostgreSQL gets to stop the old WAL receiver itself.  It takes milliseconds."""

RECEIVER_POLL_INTERVAL: Seconds = 0.002

MIN_WAKE_INTERVAL: Seconds = 0.05
MAX_WAKE_INTERVAL: Seconds = 1.6
"""Longest interval between wake-ups. Each can trigger `restore_command`, so only enough
are sent to cover one retry interval.
"""

RESTORE_CALL_WINDOW: Seconds = 0.1
"""Time within which the server calls `restore_command` after a reload or a previous
call.
"""

POLL_INTERVAL: Seconds = 0.02
RELOADABLE_CONNINFO_SINCE = 130000

logger = logging.getLogger(__name__)


class ReceiverState(NamedTuple):
    """State of the WAL receiver, which stays connected to its old upstream for a while
    after the settings change.
    """

    upstream: str
    """Current `primary_conninfo` and `primary_slot_name`. The WAL receiver exits when
    they change.
    """

    pid: int | None
    is_streaming: bool


def follow(operation: OperationContext, command: FollowUpstream) -> UpstreamFollowed:
    """Let the running standby follow the upstream, if its WAL belongs to that history.

    If that cannot be verified, the standby follows no upstream, so that it also receives
    nothing more from the previous one, and HistoryNotVerified is raised. A standby that has yet
    to replay up to the fork, as with `recovery_min_apply_delay`, is restarted instead.
    """
    postmaster = operation.server.postmaster()
    if postmaster is None:
        raise OperationError(because("POSTGRES_NOT_RUNNING"))
    session = operation.session()
    if command.upstream is not None:
        detach = command.model_copy(update={"upstream": None})
        previous = followed_upstream(operation.server, session, operation.cancel)
        if _receives_from_another(operation, session, previous, command.upstream):
            # WAL that arrived after the check could put the standby ahead of the upstream.
            _change_upstream(operation, postmaster, session, detach)
            previous = None
        # A slow upstream must not keep the standby attached to the previous one.
        timeout = command.timeout if previous is None else HISTORY_CHECK_TIMEOUT
        try:
            check_upstream_history(operation, command.upstream, timeout)
        except HistoryNotVerified as error:
            if isinstance(error, ForkNotReplayed) and provide_new_timelines(
                operation, command.upstream, error.local_end, error.history
            ):
                # A running server looks for a new timeline only at the end of its WAL. The
                # start checks again that it has not replayed beyond the fork.
                logger.info("Restarting PostgreSQL, so that it takes the new timeline.")
                _restart_standby(operation, command)
                return UpstreamFollowed(restarted=True)
            if previous is not None or session.server_version < 120000:
                _change_upstream(operation, postmaster, session, detach)
            raise
    return _change_upstream(operation, postmaster, session, command)


def _receives_from_another(
    operation: OperationContext,
    session: PostgresSession,
    previous: Upstream | None,
    upstream: Upstream,
) -> bool:
    """Return True if the standby must leave `previous` before it is checked against `upstream`.

    Older versions restart to change the upstream, and are checked again while stopped. The
    members of a standby cluster confirm no commits.
    """
    return (
        previous is not None
        and (previous.host, previous.port) != (upstream.host, upstream.port)
        and session.server_version >= RELOADABLE_CONNINFO_SINCE
        and operation.options.remote is None
        and _query_receiver(operation, session).pid is not None
    )


def _change_upstream(
    operation: OperationContext,
    postmaster: PostmasterHandle,
    session: PostgresSession,
    command: FollowUpstream,
) -> UpstreamFollowed:
    """Reload the settings, or restart if a reload is not enough or restore_command hangs."""
    operation.server.expect_receiver_exit(RECEIVER_EXIT_WINDOW)
    before = _query_receiver(operation, session)
    if session.server_version >= RELOADABLE_ARCHIVE_SINCE:
        operation.server.archive_hangs = False  # the archive might respond again
    write_configuration(operation.server, "standby", command.upstream)
    needs_restart = _needs_restart(operation, session) or (
        command.upstream is not None
        and is_limited_to_older_timeline(operation, command.upstream)
    )
    if not needs_restart:
        receivers = find_receivers(postmaster)
        reload_files(postmaster, session, operation.cancel, command.timeout)
        if _query_receiver(operation, session).upstream != before.upstream:
            for receiver in receivers:
                _terminate_outdated_receiver(operation, receiver)
        if command.upstream is not None and _is_blocked_by_archive(
            operation, postmaster, session, before
        ):
            logger.warning("Restarting PostgreSQL, because restore_command hangs.")
            operation.server.archive_hangs = needs_restart = True
    if needs_restart:
        _restart_standby(operation, command)
    return UpstreamFollowed(restarted=needs_restart)


def _restart_standby(operation: OperationContext, command: FollowUpstream) -> None:
    restart_as(
        operation,
        StartPostgres(
            role="standby", upstream=command.upstream, timeout=command.timeout
        ),
    )


def _terminate_outdated_receiver(
    operation: OperationContext, receiver: Process
) -> None:
    """Terminate a WAL receiver of the previous upstream, unless the reload has stopped it.

    PostgreSQL stops it only when replay needs more WAL.  While replay is behind, delayed, paused
    or blocked by a query, the receiver would keep confirming commits of a deposed primary.  If it
    is still connecting, the new leader would not wait for it (`actors/election/detachment.py`).
    """
    if not _wait_for_exit(operation, receiver):
        kill(receiver, signal.SIGTERM)
        _wait_for_exit(operation, receiver)


def _wait_for_exit(operation: OperationContext, receiver: Process) -> bool:
    """Return True if the WAL receiver exits within `RECEIVER_GRACE`."""
    until = time.monotonic() + RECEIVER_GRACE
    while still_exists(receiver):
        if time.monotonic() >= until:
            return False
        operation.cancel.wait(RECEIVER_POLL_INTERVAL)
    return True


def _is_blocked_by_archive(
    operation: OperationContext,
    postmaster: PostmasterHandle,
    session: PostgresSession,
    before: ReceiverState,
) -> bool:
    """Return True if `restore_command` hangs. A standby tries the archive before it
    connects to a new upstream (WAIT-03).
    """
    options = operation.options
    if not options.restore_command or options.remote is not None:
        return False
    started_at = until = time.monotonic()
    try:
        while time.monotonic() < until + RESTORE_CALL_WINDOW:
            current = _query_receiver(operation, session)
            is_exiting = (
                current.upstream != before.upstream
                and current.pid == before.pid is not None
            )
            if current.is_streaming and not is_exiting:
                return False
            is_within_window = time.monotonic() < started_at + RECEIVER_EXIT_WINDOW
            if is_waiting_for_archive(options, postmaster.pid) or (
                is_exiting and is_within_window
            ):
                until = time.monotonic()
            operation.cancel.wait(POLL_INTERVAL)
    except ArchiveHangs:
        return True
    return False


def _query_receiver(
    operation: OperationContext, session: PostgresSession
) -> ReceiverState:
    rows = session.query(
        "SELECT concat_ws(' ', current_setting('primary_conninfo', true),"
        " current_setting('primary_slot_name', true)), pid, status = 'streaming'"
        " FROM (VALUES (1)) AS one LEFT JOIN pg_stat_wal_receiver ON true",
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    upstream, pid, is_streaming = rows[0]
    return ReceiverState(upstream, pid, bool(is_streaming))


def _needs_restart(operation: OperationContext, session: PostgresSession) -> bool:
    """Return True if the upstream settings have changed and this version needs a
    restart to apply them.
    """
    if session.server_version >= RELOADABLE_CONNINFO_SINCE:
        return False
    written = read_upstream_settings(operation.options, session.server_version)
    if session.server_version < 120000:
        effective = operation.server.recovery_conf
        return written != {
            name: effective.get(name, "") for name in UPSTREAM_PARAMETERS
        }
    rows = session.query(
        "SELECT name, setting FROM pg_settings WHERE name = ANY(%s)",
        [list(UPSTREAM_PARAMETERS)],
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    return written != dict(rows)


def reload(operation: OperationContext, _command: ReloadPostgres) -> PostgresReloaded:
    """Rewrite the configuration files and reload. Do nothing if the server is stopped,
    because a start writes all files.
    """
    postmaster = operation.server.postmaster()
    if postmaster is not None:
        session = operation.session()
        rewrite_configuration(operation.server, session, operation.cancel)
        reload_files(postmaster, session, operation.cancel, RELOAD_TIMEOUT)
    return PostgresReloaded()


class StandbyWaker:
    """Wakes a standby that is not streaming, with exponential backoff and a limited
    number of attempts.
    """

    def __init__(self) -> None:
        self._delay: Seconds | None = None

    def start(self, delay: Seconds = MIN_WAKE_INTERVAL) -> None:
        self._delay = delay

    @property
    def delay(self) -> Seconds | None:
        """Return the delay until the next wake-up, or None if none is scheduled."""
        return self._delay

    def wake(self, get_session: Callable[[], PostgresSession]) -> None:
        """Wake the startup process if the standby is not streaming. Any error ends the
        wake-ups, and PostgreSQL then retries on its own schedule.
        """
        delay, self._delay = self._delay, None
        if delay is None:
            return
        with contextlib.suppress(SessionFailed, StatementFailed, OperationError):
            session = get_session()
            rows = session.query(
                "SELECT pg_is_in_recovery()"
                # Before version 12, primary_conninfo cannot be queried, so assume it is
                # set.
                " AND coalesce(current_setting('primary_conninfo', true), 'set') <> ''"
                " AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver"
                # Since version 19, the view also shows a receiver that is still
                # connecting.
                " WHERE status <> 'connecting')",
                timeout=QUERY_TIMEOUT,
            )
            if not rows[0][0]:
                return
            wake_startup_process(session)
            if delay < MAX_WAKE_INTERVAL:
                self._delay = max(delay * 2, MIN_WAKE_INTERVAL)
