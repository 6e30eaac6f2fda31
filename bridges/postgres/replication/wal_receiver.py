"""Guarantee that a standby receives no more WAL, for the promise of an early takeover.

Emptying `primary_conninfo` is not enough. The startup process requests WAL receivers,
and reloads the configuration only between records. If a query blocks it on its last
record, it requests a receiver with the old setting long after other processes have the
new one (observed on versions 13 to 16).

Replay is therefore paused. Since version 14, PostgreSQL reports when the pause has
taken effect, and by then the startup process has reloaded. Any remaining WAL receiver
is terminated, and only then is the final LSN read.
"""

import contextlib
import re
import signal
import time
from collections.abc import Callable

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    reload_files,
    rewrite_configuration,
)
from regnal.bridges.postgres.pgdata.replication_fence import (
    StoredPromise,
    remove_promise,
    write_promise,
)
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.processes import Process, children_of, kill
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    CONNECT_TIMEOUT,
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.recovery_target import RESUME_REPLAY
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.messages.base import LSN, Seconds
from regnal.messages.cluster import Revision
from regnal.messages.takeover import ReceivingStopped, StopReceiving

QUERY_TIMEOUT: Seconds = 5.0
POLL_INTERVAL: Seconds = 0.002
PAUSE_STATE_MIN_VERSION = 140000
RECEIVER = re.compile(r"walreceiver( idle| (streaming|restarting at) [0-9A-F/]+)?\s*$")
"""Pattern for the process title of a WAL receiver.

After a timeline switch, a receiver keeps the title `restarting at` until it flushes new WAL.
"""


class StillReceiving(Exception):
    """The standby might still receive WAL. The message gives the reason."""


def stop_receiving(
    server: LocalServer,
    get_session: Callable[[], PostgresSession],
    command: StopReceiving,
    cancel: CancelToken,
) -> ReceivingStopped:
    """Store the promise, stop all WAL receivers, and return the final LSN.

    Raises StillReceiving, after which no promise exists, and Cancelled, after which the
    promise remains.
    """
    postmaster = server.postmaster()
    if postmaster is None:
        raise StillReceiving("PostgreSQL is not running")
    promise = StoredPromise(command.leader, command.revision)
    deadline = time.monotonic() + command.timeout
    try:
        session = get_session()
        _check_can_promise(session, cancel)
        write_promise(server.options, promise)
        server.promise = promise
        server.expect_receiver_exit(command.timeout)
        rewrite_configuration(server, session, cancel)
        reload_files(postmaster, session, cancel, command.timeout)
        lsn = _stop_receivers(server, postmaster, session, deadline, cancel)
        final_promise = StoredPromise(command.leader, command.revision, lsn)
        write_promise(server.options, final_promise)
        server.promise = final_promise
    except (
        StillReceiving,
        OperationError,
        SessionFailed,
        StatementFailed,
        OSError,
    ) as error:
        resume_receiving(server, get_session, command.revision, cancel)
        raise StillReceiving(str(error)) from error
    return ReceivingStopped(leader=command.leader, revision=command.revision, lsn=lsn)


def resume_receiving(
    server: LocalServer,
    get_session: Callable[[], PostgresSession],
    revision: Revision,
    cancel: CancelToken,
) -> None:
    """End the promise for `revision` and resume replication. A promise for another
    revision is kept.

    A stopped or unresponsive server picks up the change at its next start.
    """
    promise = server.promise
    if promise is None or promise.revision != revision:
        return
    remove_promise(server.options)
    server.promise = None
    postmaster = server.postmaster()
    if postmaster is None:
        return
    session = get_session()
    rewrite_configuration(server, session, cancel)
    reload_files(postmaster, session, cancel, QUERY_TIMEOUT)


def _check_can_promise(session: PostgresSession, cancel: CancelToken) -> None:
    """Raise StillReceiving if the server is not in a state in which it can make the
    promise.
    """
    if session.server_version < PAUSE_STATE_MIN_VERSION:
        raise StillReceiving("PostgreSQL is older than 14")
    rows = session.query(
        "SELECT pg_is_in_recovery(), pg_last_wal_receive_lsn() IS NOT NULL,"
        " pg_is_in_recovery() AND pg_is_wal_replay_paused()",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    in_recovery, has_received, is_paused = rows[0]
    if not in_recovery:
        raise StillReceiving("PostgreSQL is not a standby")
    if not has_received:
        # The server is still replaying its local WAL, and does not know where that
        # ends.
        raise StillReceiving("PostgreSQL has received no WAL since it started")
    if is_paused:
        raise StillReceiving("replay is paused")


def _stop_receivers(
    server: LocalServer,
    postmaster: PostmasterHandle,
    session: PostgresSession,
    deadline: float,
    cancel: CancelToken,
) -> LSN:
    """Pause replay so that no new WAL receiver can be requested, terminate all
    receivers, and return the end of the local WAL.
    """
    # The postmaster signals the startup process last, and accepts no connection until
    # it has done so.
    _check_no_upstream(server, session, cancel)
    try:
        session.query(
            "SELECT pg_wal_replay_pause()", timeout=QUERY_TIMEOUT, cancel=cancel
        )
        while not _is_paused(session, cancel):
            if time.monotonic() >= deadline:
                raise StillReceiving("WAL replay is blocked")
            cancel.wait(POLL_INTERVAL)
        # A receiver that was requested earlier may still be about to start.
        while _kill_receivers(postmaster):
            if time.monotonic() >= deadline:
                raise StillReceiving("a WAL receiver has not exited")
            cancel.wait(POLL_INTERVAL)
            _check_no_upstream(server, session, cancel)
            _check_no_upstream(server, session, cancel)
        rows = session.query(
            "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())::text",
            timeout=QUERY_TIMEOUT,
            cancel=cancel,
        )
    finally:
        # If this fails, the election actor resumes replay shortly afterward.
        with contextlib.suppress(SessionFailed, StatementFailed):
            session.query(RESUME_REPLAY, timeout=QUERY_TIMEOUT)
    return parse_lsn(rows[0][0])


def _is_paused(session: PostgresSession, cancel: CancelToken) -> bool:
    rows = session.query(
        "SELECT pg_get_wal_replay_pause_state()", timeout=QUERY_TIMEOUT, cancel=cancel
    )
    return bool(rows[0][0] == "paused")


def _check_no_upstream(
    server: LocalServer, reloaded: PostgresSession, cancel: CancelToken
) -> None:
    """Raise StillReceiving unless `primary_conninfo` is empty.

    This opens a new session, which the postmaster accepts only after it has handled
    earlier requests. A refusal proves that too, because it comes from a new backend. The
    setting is then read in `reloaded`, a session that has reloaded the configuration.
    """
    with contextlib.ExitStack() as opened:
        try:
            session = server.connect(
                APPLICATION_NAME,
                statement_timeout=QUERY_TIMEOUT,
                timeout=CONNECT_TIMEOUT,
                cancel=cancel,
                may_repair=False,
            )
            opened.callback(session.close)
        except SessionFailed as error:
            if error.sqlstate is None:
                raise
            session = reloaded
        rows = session.query(
            "SELECT current_setting('primary_conninfo')",
            timeout=QUERY_TIMEOUT,
            cancel=cancel,
        )
    if rows[0][0]:
        raise StillReceiving("primary_conninfo is set elsewhere")


def find_receivers(postmaster: PostmasterHandle) -> list[Process]:
    """Return the WAL receivers, including one that is still connecting, which
    pg_stat_wal_receiver does not show.
    """
    return [
        child
        for child in children_of(postmaster.pid)
        if RECEIVER.search(child.command_line)
    ]


def _kill_receivers(postmaster: PostmasterHandle) -> bool:
    """Send SIGTERM to all WAL receivers. Return True if there were any."""
    found = find_receivers(postmaster)
    for receiver in found:
        kill(receiver, signal.SIGTERM)
    return bool(found)
