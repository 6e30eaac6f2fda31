"""Keep a fast shutdown from completing commits that no standby has confirmed (P-CITUS-07).

The shutdown cancels a commit's wait for the synchronous standby, and Citus then commits on the other
nodes. If that standby takes over, the local part and the commit records are lost.

Every two-phase commit writes to `pg_dist_transaction`. A request for a lock on that table therefore
stops new ones, and is granted once the running ones have ended. Those that remain lose their
connections, so that their transactions stay prepared until the next primary resolves them.
"""

import logging
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from regnal.bridges.citus.session import connect_to_database
from regnal.bridges.postgres.lifecycle.node_connections import disconnect_nodes
from regnal.bridges.postgres.pgdata.control_data import is_in_production
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Seconds
from regnal.messages.postgres import StopPostgres

logger = logging.getLogger(__name__)

TIMEOUT: Seconds = 1.0
"""Time that the running commits get. They normally take milliseconds."""

POLL_INTERVAL: Seconds = 0.002

DATABASES = """
SELECT DISTINCT datname FROM pg_stat_activity
 WHERE application_name = 'Citus Maintenance Daemon'"""
"""Query for the databases in which distributed commits can run."""

LOCK = """
SET lock_timeout = 0; SET deadlock_timeout = '100ms'; SET idle_in_transaction_session_timeout = '10s';
BEGIN; LOCK pg_dist_transaction IN SHARE MODE"""
"""Autovacuum gives way after `deadlock_timeout`. The idle timeout applies if the daemon hangs."""


@contextmanager
def commit_barrier(
    operation: OperationContext, command: StopPostgres
) -> Iterator[StopPostgres]:
    """Stop distributed commits during the block, and yield the shutdown that is safe in it.

    That is an immediate one if commits may be waiting and their connections cannot be closed.
    """
    options = operation.options
    if (
        options.citus is None
        or command.mode != "fast"
        or not is_in_production(options.data_dir)
    ):
        yield command
        return
    with ExitStack() as sessions:
        have_ended = _wait_for_commits(operation, sessions)
        try:
            # This also stops a commit that gets the lock just before its own signal arrives.
            if count := disconnect_nodes(options.data_dir):
                logger.info(
                    "Closed %d connection(s) to other servers before the stop.", count
                )
        except OSError as error:
            if not have_ended:
                logger.warning(
                    "Using an immediate shutdown, because distributed commits may be waiting for "
                    "a standby, and their connections could not be closed: %s.",
                    error.strerror,
                )
                command = command.model_copy(update={"mode": "immediate"})
        yield command


def _wait_for_commits(operation: OperationContext, sessions: ExitStack) -> bool:
    """Request the locks, and return True if all are granted in time. They, or the requests,
    remain until `sessions` is closed.
    """
    cancel, deadline = operation.cancel, time.monotonic() + TIMEOUT
    try:
        with operation.server.shared_session.borrow(cancel, TIMEOUT) as shared:
            databases = shared.query(
                DATABASES, timeout=deadline - time.monotonic(), cancel=cancel
            )
        waiting = []
        for (database,) in databases:
            session = connect_to_database(
                operation.options, database, deadline - time.monotonic(), cancel
            )
            sessions.enter_context(closing(session)).send(LOCK)
            waiting.append(session)
        while waiting := [one for one in waiting if not one.has_finished()]:
            if time.monotonic() >= deadline:
                raise SessionTimeout(f"they did not end within {TIMEOUT:g} s")
            cancel.wait(POLL_INTERVAL)
    except (SessionFailed, StatementFailed) as error:
        logger.info(
            "Could not wait for the distributed commits before the stop: %s.", error
        )
        return False
    return True
