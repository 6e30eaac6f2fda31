"""Check that the source of a clone or a rewind can read its own data directory.

pg_basebackup and pg_rewind fail on an entry that the source server cannot read, such as a
file that root has left there.  By then the old data have been deleted or modified.
"""

import contextlib

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.conninfo import Account
from regnal.bridges.postgres.replication.remote_connections import (
    account_for_rewinds,
    connect_upstream,
)
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Seconds
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

QUERY_TIMEOUT: Seconds = 5.0
JIT_SINCE = 110000

INSUFFICIENT_PRIVILEGE = "42501"
"""SQLSTATE for a missing SQL privilege, and also for a file that the server is not
permitted to read (EACCES).
"""

TEMPORARY_ERROR_CLASSES = ("53", "57")
"""The SQLSTATE classes "insufficient resources" and "operator intervention"."""

FILE_ERRORS = (INSUFFICIENT_PRIVILEGE, "42809", "58030", "XX000")
"""The SQLSTATEs of an unreadable file. A socket (ENXIO) has none of its own."""

CLONE_QUERY = """
SELECT CASE WHEN isdir THEN (SELECT count(*) FROM pg_ls_dir(name, true, false))
            WHEN size > 0 THEN length(pg_read_binary_file(name, 0, 1, true)) END
  FROM pg_ls_dir('.', true, false) AS name, pg_stat_file(name, true)
 WHERE name LIKE %s
"""
"""Query that makes the source server open each top-level entry of its data directory. A
named pipe has size 0, so it is never opened.
"""

REWIND_QUERY = """
WITH RECURSIVE found (path, isdir) AS (
    SELECT name, isdir
      FROM pg_ls_dir('.', true, false) AS name, pg_stat_file(name, true)
     WHERE name LIKE %s AND name NOT IN ('base', 'pg_tblspc', '.regnal')
    UNION ALL
    SELECT path || '/' || name, status.isdir
      FROM found, pg_ls_dir(CASE WHEN found.isdir THEN path END, true, false) AS name,
           pg_stat_file(path || '/' || name, true) AS status)
SELECT count(pg_read_binary_file(path, 0, 1, true)) FROM found WHERE NOT isdir
"""
"""Unlike pg_basebackup, pg_rewind follows links and opens everything that is not a
directory, so this query can do the same.  It omits the databases, for their size."""


def without_jit(options: PostgresOptions, arguments: str) -> str:
    """Return a session's `arguments` with JIT disabled. The planner overestimates a recursive
    file listing, whose compilation then takes far longer than its execution.
    """
    has_jit = major_version(options) >= JIT_SINCE
    return f"{arguments} -c jit=off" if has_jit else arguments


def check_source_readable(
    operation: OperationContext, source: Upstream, account: Account, query: str
) -> None:
    """Raise OperationError if the source cannot read one of its files.

    A clone needs only the replication account, so nothing is checked if `account` cannot
    connect or lacks the privileges.  Raises Cancelled.
    """
    cancel = operation.cancel
    settings = {"options": without_jit(operation.options, "-c search_path=pg_catalog")}
    with contextlib.suppress(SessionFailed, StatementFailed):
        session = connect_upstream(
            operation.options, source, account, settings, cancel=cancel
        )
        with contextlib.closing(session):
            # A missing privilege has the same SQLSTATE, and fails on any file.
            session.query(
                query,
                ("PG_VERSION",),
                timeout=QUERY_TIMEOUT,
                cancel=cancel,
            )
            try:
                session.query(query, ("%",), timeout=QUERY_TIMEOUT, cancel=cancel)
            except StatementFailed as error:
                if error.sqlstate in FILE_ERRORS:
                    raise OperationError(
                        because("SOURCE_UNREADABLE", host=source.host, error=str(error))
                    ) from error


def account_for_checks(operation: OperationContext, source: Upstream) -> Account:
    """Return the account with which to examine the source before a clone.

    Those checks are skipped if the account may not log in. They must not be skipped because the
    source is overloaded, so this raises OperationError unless the superuser has a connection left.
    Also raises Cancelled.
    """
    options, busy = operation.options, None
    accounts: tuple[Account, ...] = (account_for_rewinds(options), "superuser")
    for account in accounts:
        try:
            connect_upstream(
                options, source, account, {}, cancel=operation.cancel
            ).close()
        except SessionFailed as error:
            is_temporary = (error.sqlstate or "").startswith(TEMPORARY_ERROR_CLASSES)
            if (
                busy is None
                and not is_temporary
                and not isinstance(error, SessionTimeout)
            ):
                return account
            busy = busy or error
        else:
            return account
    raise OperationError(because("CONNECTION_FAILED", error=str(busy))) from busy
