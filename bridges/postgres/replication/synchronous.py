"""Set `synchronous_standby_names`, and verify that it has taken effect."""

import dataclasses
import logging
import re
import time
from collections.abc import Callable, Iterable

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    reload_files,
    rewrite_configuration,
)
from regnal.bridges.postgres.pgdata.conf_syntax import QUANTIFIER
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.provision.local_wal_end import find_local_wal_end
from regnal.bridges.postgres.replication.checkpointer import has_checkpointer_reloaded
from regnal.bridges.postgres.server.commit_waits import verify_commits_wait
from regnal.bridges.postgres.server.config_files import written_standby_names
from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.replication_view import WAL_SENDERS, is_other_client
from regnal.bridges.postgres.server.shared_state import LocalServer, Role, ServerIntent
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.postgres import SetSynchronousStandbys, SynchronousStandbysSet
from regnal.messages.reasons import because

POLL_INTERVAL: Seconds = 0.002
QUERY_TIMEOUT: Seconds = 5.0
ANY_STANDBY = "*"

logger = logging.getLogger(__name__)

NAME = re.compile(r'"((?:[^"]|"")*)"|([^\s,()"]+)')


def set_synchronous_standbys(
    server: LocalServer,
    get_session: Callable[[], PostgresSession],
    command: SetSynchronousStandbys,
    cancel: CancelToken,
) -> SynchronousStandbysSet:
    """Write the value, which persists across restarts, and wait until the server and
    its WAL senders use it.

    Other replication clients that use a listed standby's name are terminated, because
    PostgreSQL would count their confirmations. Commits may start to wait only after a
    running checkpoint has finished. The outcome reports the current state of that, and
    setting the same value again repeats the check.

    Raises SessionFailed, StatementFailed, Cancelled and OperationError. After an
    OperationError, the value may be in the file and take effect later.
    """
    deadline = time.monotonic() + command.timeout
    postmaster = server.postmaster()
    if postmaster is None:
        raise OperationError(because("POSTGRES_NOT_RUNNING"))

    session = get_session()
    timeline = _primary_timeline(session, cancel)

    def change(intent: ServerIntent) -> ServerIntent:
        return dataclasses.replace(
            intent, synchronous_standby_names=command.value, standbys_timeline=timeline
        )

    _terminate_impostors(session, command.value, server.options.use_slots, cancel)
    if not command.value:
        server.commits_wait = False
    is_written = server.intent.synchronous_standby_names == command.value
    server.update_intent(change)
    if not is_written or not _is_in_effect(server, session, command.value, cancel):
        rewrite_configuration(server, session, cancel)
        reload_files(postmaster, session, cancel, command.timeout)
    while not _is_in_effect(server, session, command.value, cancel):
        if time.monotonic() >= deadline:
            if _is_overridden(session, command.value, cancel):
                raise OperationError(because("STANDBY_NAMES_OVERRIDDEN"))
            raise OperationError(because("RELOAD_TIMEOUT", seconds=command.timeout))
        cancel.wait(POLL_INTERVAL)
    waits = None
    if command.value and not _is_in_recovery(session, cancel):
        waits = verify_commits_wait(session, cancel)
        if waits is False:
            # On a busy host, a short wait can end before this thread runs again.
            waits = has_checkpointer_reloaded(get_session(), cancel)
        server.commits_wait = waits is not False
    elif command.before_promotion and _has_requested_wal(session, cancel):
        server.commits_wait = has_checkpointer_reloaded(session, cancel)
        waits = server.commits_wait or None
    lsn = _flushed_lsn(
        get_session(), cancel
    )  # `session` may have been closed while its test commit waited
    return SynchronousStandbysSet(value=command.value, lsn=lsn, commits_wait=waits)


def reset_standbys_after_restore(operation: OperationContext) -> None:
    """Make all commits wait if a primary starts on a later timeline than the one on
    which `synchronous_standby_names` was set.

    That happens after a restore. The standbys are then ahead of the primary, and would
    confirm commits that they do not have. Raises Cancelled.
    """
    intent = operation.server.intent
    if not intent.synchronous_standby_names or not operation.options.synchronous_mode:
        return
    local_end = find_local_wal_end(operation)
    if local_end is not None and local_end.timeline > intent.standbys_timeline:
        _hold_commits(operation.server)


def hold_commits_in_strict_mode(server: LocalServer, role: Role) -> None:
    """Make all commits wait if the server would start in strict mode without a
    synchronous standby.

    The value may date from before strict mode was enabled. Clients can commit before
    the daemon could change it on the running server (SYNC-03).

    The same applies to an upgraded primary that starts as a standby, because it may be
    promoted at once (UPG-11). If it starts as a primary, it keeps the value that it had.
    """
    names = server.intent.synchronous_standby_names
    if names is None and role == "primary":
        names = written_standby_names(server.options)
    awaits_standby = server.options.awaits_upgraded_standby and role == "standby"
    if (server.options.is_strict or awaits_standby) and not names:
        _hold_commits(server)


def require_waiting_commits(
    operation: OperationContext, session: PostgresSession
) -> None:
    """In strict mode, raise OperationError unless commits will wait after a promotion (SYNC-03).

    The value is normally in effect long before, but a server with an error in its files ignores
    every reload. Raises SessionFailed, StatementFailed and Cancelled.
    """
    if not operation.options.is_strict:
        return
    ((names,),) = session.query(
        "SHOW synchronous_standby_names", timeout=QUERY_TIMEOUT, cancel=operation.cancel
    )
    if names:
        return
    command = SetSynchronousStandbys(value=PLACEHOLDER, timeout=QUERY_TIMEOUT)
    try:
        set_synchronous_standbys(
            operation.server, lambda: session, command, operation.cancel
        )
    except OperationError as error:
        raise OperationError(
            because("STANDBY_NAMES_NOT_SET", error=str(error))
        ) from error


def _hold_commits(server: LocalServer) -> None:
    server.update_intent(
        lambda old: dataclasses.replace(old, synchronous_standby_names=PLACEHOLDER)
    )


def standby_names(value: str) -> tuple[str, ...]:
    """Return the standby names in a `synchronous_standby_names` value, in lowercase
    because the server ignores case.
    """
    names = QUANTIFIER.sub("", value)
    return tuple(
        (quoted.replace('""', '"') or plain).lower()
        for quoted, plain in NAME.findall(names)
    )


def senders_agree(value: str, senders: Iterable[tuple[str, int]]) -> bool:
    """Return True if every WAL sender, given as (application_name, sync_priority), has
    applied `value`.

    Each WAL sender reloads the configuration independently, and until then can release
    commits under the old value.
    """
    names = standby_names(value)
    return all(
        (priority > 0) == (ANY_STANDBY in names or name.lower() in names)
        for name, priority in senders
    )


def _terminate_impostors_statement(*, uses_slots: bool) -> str:
    """Return the statement that terminates the clients which must not count as a named standby:
    logical replication clients, WAL-copying clients, those that lack the standby's slot, and all
    but the newest of the others. An older connection is left over from a network failure or
    belongs to another server.
    """
    return f"""
SELECT application_name, pid, client_addr::text, pg_catalog.pg_terminate_backend(pid)
FROM (SELECT *, row_number() OVER (
   PARTITION BY pg_catalog.lower(application_name), is_other OR replay_lsn IS NULL
   ORDER BY backend_start DESC, pid) AS age
  FROM (SELECT sender.*, {is_other_client(uses_slots=uses_slots)} AS is_other FROM {WAL_SENDERS} AS sender
   WHERE pg_catalog.lower(application_name) = ANY(%s)) AS named) AS senders
WHERE is_other AND state IN ('catchup', 'streaming') OR state = 'streaming'
 AND flush_lsn IS NOT NULL AND (replay_lsn IS NULL OR age > 1)"""  # noqa: S608 - no user input


TERMINATE_IMPOSTORS = _terminate_impostors_statement(uses_slots=True)
"""The variant of that statement which uses the most catalog entries."""


def _terminate_impostors(
    session: PostgresSession, value: str, uses_slots: bool, cancel: CancelToken
) -> None:
    """Terminate the replication clients that use a synchronous standby's name but are
    not that standby (SYNC-17).
    """
    names = [name for name in standby_names(value) if name != ANY_STANDBY]
    if not names:
        return
    statement = _terminate_impostors_statement(uses_slots=uses_slots)
    for name, pid, address, _ in session.query(
        statement, [names], timeout=QUERY_TIMEOUT, cancel=cancel
    ):
        logger.warning(
            "Terminated a replication client that used the name of synchronous "
            "standby %s. Give it another application_name.",
            name,
            extra={"pid": pid, "address": address},
        )


def _is_in_effect(
    server: LocalServer, session: PostgresSession, value: str, cancel: CancelToken
) -> bool:
    rows = session.query(
        "SELECT current_setting('synchronous_standby_names')",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    effective = rows[0][0]
    if effective != value and (value or server.options.synchronous_mode):
        return False
    senders = session.query(
        f"SELECT application_name, sync_priority FROM {WAL_SENDERS} AS s"  # noqa: S608 - no user input
        # A standby's WAL senders release no commits, and restart at its promotion.
        " WHERE state IN ('streaming', 'catchup') AND NOT pg_is_in_recovery()",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    return senders_agree(effective, [(row[0], row[1]) for row in senders])


def _is_overridden(session: PostgresSession, value: str, cancel: CancelToken) -> bool:
    """Return True if ALTER SYSTEM has set another value, which no reload would change."""
    rows = session.query(
        "SELECT setting <> %s AND right(sourcefile, 21) = '/postgresql.auto.conf'"
        " FROM pg_catalog.pg_settings WHERE name = 'synchronous_standby_names'",
        [value],
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    return bool(rows[0][0])


def _primary_timeline(session: PostgresSession, cancel: CancelToken) -> Timeline:
    """Return the timeline that the server writes, or 0 if it is a standby."""
    rows = session.query(
        "SELECT CASE WHEN pg_is_in_recovery() THEN '0'"
        " ELSE left(pg_walfile_name(pg_current_wal_lsn()), 8) END",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    return int(rows[0][0], 16)


def _is_in_recovery(session: PostgresSession, cancel: CancelToken) -> bool:
    rows = session.query(
        "SELECT pg_is_in_recovery()", timeout=QUERY_TIMEOUT, cancel=cancel
    )
    return bool(rows[0][0])


def _has_requested_wal(session: PostgresSession, cancel: CancelToken) -> bool:
    """Return True if the standby has requested WAL, which it does only after replaying
    all of its local WAL.
    """
    rows = session.query(
        "SELECT pg_last_wal_receive_lsn() IS NOT NULL",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    return bool(rows[0][0])


def _flushed_lsn(session: PostgresSession, cancel: CancelToken) -> LSN:
    """Return the flushed LSN. Every commit acknowledged under the previous setting
    precedes it.
    """
    rows = session.query(
        "SELECT CASE WHEN pg_is_in_recovery()"
        " THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
        " ELSE pg_current_wal_flush_lsn() END::text",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    return parse_lsn(rows[0][0] or "0/0")
