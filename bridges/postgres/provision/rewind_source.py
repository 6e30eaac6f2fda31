"""Check that the source server lets pg_rewind work, without relying on message text."""

import contextlib
import logging
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.conninfo import Account, credentials_of
from regnal.bridges.postgres.replication.remote_connections import (
    account_for_rewinds,
    connect_upstream,
)
from regnal.bridges.postgres.replication.upstream_history import (
    UpstreamHistory,
    UpstreamUnavailable,
    query_history,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Seconds, Timeline
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

QUERY_TIMEOUT: Seconds = 5.0

SOURCE_STATE_QUERY = """
SELECT timeline_id,
       has_function_privilege('pg_ls_dir(text, boolean, boolean)', 'EXECUTE')
   AND has_function_privilege('pg_stat_file(text, boolean)', 'EXECUTE')
   AND has_function_privilege('pg_read_binary_file(text)', 'EXECUTE')
   AND has_function_privilege('pg_read_binary_file(text, bigint, bigint, boolean)', 'EXECUTE')
  FROM pg_control_checkpoint()
"""

logger = logging.getLogger(__name__)


@frozen
class RewindSource:
    """The source as it was just before pg_rewind started."""

    upstream: Upstream
    account: Account
    """An account that can connect and has the privileges that pg_rewind needs."""

    checkpoint_timeline: Timeline


def examine_source(operation: OperationContext, upstream: Upstream) -> RewindSource:
    """Return the source's state, and an account that may run pg_rewind against it.

    The rewind account is tried first, then the superuser, because a rewind account
    configured after the bootstrap has no privileges until they are granted. Raises
    OperationError and Cancelled.
    """
    options = operation.options
    account = account_for_rewinds(options)
    try:
        return _examine_as(operation, upstream, account)
    except OperationError as error:
        rewind_user, superuser = options.rewind.username, options.superuser.username
        if account == "superuser" or rewind_user in (None, superuser):
            raise
        logger.warning(
            "Cannot rewind as %s: %s. Trying as the superuser.", rewind_user, error
        )
        try:
            return _examine_as(operation, upstream, "superuser")
        except OperationError:
            raise error from None


def check_source_checkpointed(
    operation: OperationContext, source: RewindSource
) -> None:
    """Raise OperationError unless pg_rewind saw the source's current timeline.

    Before version 16 it reads the timeline of the last checkpoint, so its verdict on a
    server that was just promoted is not final.  Raises Cancelled.
    """
    timeline = read_source_history(operation, source.upstream).timeline
    if timeline != source.checkpoint_timeline:
        raise OperationError(
            because(
                "REWIND_SOURCE_NOT_READY", host=source.upstream.host, timeline=timeline
            )
        )


def read_source_history(
    operation: OperationContext, upstream: Upstream
) -> UpstreamHistory:
    """Return the source's timeline history. Raises OperationError and Cancelled."""
    try:
        return query_history(operation, upstream, time.monotonic() + QUERY_TIMEOUT)
    except UpstreamUnavailable as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error


def read_file(
    operation: OperationContext, source: RewindSource, name: str
) -> str | None:
    """Return the content of a text file in the source's data directory, or None if it is absent.

    Raises OperationError and Cancelled.
    """
    query = "SELECT pg_read_binary_file(%s, 0, 1 << 26, true)"
    ((content,),) = _query(operation, source, query, (name,))
    return None if content is None else bytes(content).decode(errors="surrogateescape")


def has_file(operation: OperationContext, source: RewindSource, path: Path) -> bool:
    """Return True if the source's data directory has a file at the relative `path`.

    Raises OperationError and Cancelled.
    """
    query = "SELECT isdir FROM pg_stat_file(%s, true)"
    ((is_directory,),) = _query(operation, source, query, (str(path),))
    return is_directory is False


def list_wal_files(operation: OperationContext, source: RewindSource) -> set[str]:
    """Return the names in the source's pg_wal. Raises OperationError and Cancelled."""
    rows = _query(operation, source, "SELECT pg_ls_dir('pg_wal', true, false)", ())
    return {name for (name,) in rows}


def list_tablespaces(
    operation: OperationContext, source: RewindSource
) -> dict[str, Path]:
    """Return the locations of the source's linked tablespaces, by OID.

    Raises OperationError and Cancelled.
    """
    query = "SELECT oid::text, pg_tablespace_location(oid) FROM pg_tablespace"
    rows = _query(operation, source, query, ())
    return {oid: Path(path) for oid, path in rows if path.startswith("/")}


def _query(
    operation: OperationContext,
    source: RewindSource,
    statement: str,
    parameters: tuple[str, ...],
) -> Sequence[tuple[Any, ...]]:
    try:
        session = connect_upstream(
            operation.options,
            source.upstream,
            source.account,
            {"options": "-c search_path=pg_catalog"},
            cancel=operation.cancel,
        )
        with contextlib.closing(session):
            return session.query(
                statement, parameters, timeout=QUERY_TIMEOUT, cancel=operation.cancel
            )
    except (SessionFailed, StatementFailed) as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error


def _examine_as(
    operation: OperationContext, upstream: Upstream, account: Account
) -> RewindSource:
    user = credentials_of(operation.options, account).username
    try:
        session = connect_upstream(
            operation.options,
            upstream,
            account,
            {"options": "-c search_path=pg_catalog"},
            cancel=operation.cancel,
        )
        try:
            ((timeline, is_privileged),) = session.query(
                SOURCE_STATE_QUERY, timeout=QUERY_TIMEOUT, cancel=operation.cancel
            )
        finally:
            session.close()
    except (SessionFailed, StatementFailed) as error:
        raise OperationError(
            because("SOURCE_REFUSES", host=upstream.host, user=user, error=str(error))
        ) from error
    if not is_privileged:
        raise OperationError(because("REWIND_DENIED", user=user, host=upstream.host))
    return RewindSource(upstream, account, int(timeline))
