"""Prevent replication clients from blocking a server shutdown indefinitely.

PostgreSQL waits for all WAL senders, and has no timeout for a client that responds but
confirms nothing (WalSndDone() in walsender.c). It does not even write the shutdown
checkpoint until every logical replication client has confirmed everything, so no
standby can take over. For example, Debezium with an unreachable target blocks writes on
the whole cluster. So does a standby on a hung host, until `wal_sender_timeout` expires.

A standby is never disconnected while it makes progress. Other clients are disconnected
after a short time. They receive the rest later, from this primary or the next, because
a slot retains everything that was not confirmed. The next leader verifies for itself
that it has all WAL (SYNC-20).
"""

import logging
import signal
import time
from collections.abc import Iterable, Mapping
from typing import Literal, TypeAlias

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.config_paths import file_mode, main_file, read_file
from regnal.bridges.postgres.process.processes import (
    Process,
    has_unsent_data,
    inspect_process,
    kill,
    server_process,
    still_exists,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.replication_view import SLOTS, WAL_SENDERS
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Seconds
from regnal.messages.blockers import HoldUpEnded
from regnal.messages.frozen import frozen

QUERY_TIMEOUT: Seconds = 1.0
"""Timeout for listing the clients. An unresponsive server must still be stopped."""

LOGICAL_CLIENT_TIMEOUT: Seconds = 1.0
"""Time allowed for logical replication clients, from the stop request. Healthy ones
confirm within milliseconds.
"""

WAL_COPY_TIMEOUT: Seconds = 1.0
"""Time allowed for WAL-copying clients such as pg_receivewal to receive the shutdown
checkpoint after it is written.
"""

WAL_COPY_BLOCKING_TIMEOUT: Seconds = 5.0
"""Time after which a WAL-copying client is assumed to be blocking the shutdown
checkpoint.
"""

STANDBY_STALL_TIMEOUT: Seconds = 5.0
"""Time allowed for a standby without progress. Its disk can be busy for several
seconds.
"""

SENDER_EXIT_TIMEOUT: Seconds = 2.0
"""Time within which a WAL sender exits after it reloads a shorter `wal_sender_timeout`."""

CLIENTS_QUERY = f"""
SELECT s.pid, CASE WHEN l.pid IS NOT NULL THEN 'consumer'
   WHEN s.state = 'streaming' AND s.replay_lsn IS NULL THEN 'copy' ELSE 'standby' END
 FROM {WAL_SENDERS} AS s
 LEFT JOIN (SELECT active_pid AS pid FROM {SLOTS} AS slot
   WHERE slot_type = 'logical') AS l ON l.pid = s.pid"""  # noqa: S608 - no user input
"""Query that classifies the WAL senders. Only standbys and logical subscribers report a
replay LSN, and the latter are recognized by their slot.
"""

ReplicationClientKind: TypeAlias = Literal["consumer", "copy", "standby"]
"""Kind of replication client. A `consumer` uses logical replication, and a `copy`
stores WAL, as pg_receivewal does.
"""

CLIENT_DESCRIPTIONS: Mapping[ReplicationClientKind, str] = {
    "consumer": "logical replication client",
    "copy": "WAL streaming client",
    "standby": "standby",
}

logger = logging.getLogger(__name__)


@frozen
class ReplicationClient:
    """The WAL sender process of one replication client."""

    process: Process
    kind: ReplicationClientKind


class ReplicationClients:
    """The replication clients that were connected when the stop was requested."""

    def __init__(
        self, options: PostgresOptions, clients: Iterable[ReplicationClient] = ()
    ) -> None:
        self._options = options
        self._remaining = tuple(clients)
        self._requested_at = time.monotonic()
        self._checkpointed_at: float | None = None
        self._sent: dict[int, tuple[str, float]] = {}
        """For each WAL sender PID, its last process title, which includes the sent LSN,
        and when that title was first seen.
        """

    def disconnect_overdue(self, *, is_shut_down: bool) -> tuple[HoldUpEnded, ...]:
        """Disconnect the clients whose time has expired, and return a message for each.

        `is_shut_down` means that the shutdown checkpoint has been written.
        """
        if is_shut_down and self._checkpointed_at is None:
            self._checkpointed_at = time.monotonic()
        overdue = tuple(
            client for client in self._remaining if self._is_overdue(client)
        )
        self._remaining = tuple(
            client for client in self._remaining if client not in overdue
        )
        waited = time.monotonic() - self._requested_at
        return tuple(
            HoldUpEnded(
                command="stop_postgres",
                by=client.kind,
                waited=waited,
            )
            for client in overdue
            if _terminate_sender(client, self._options)
        )

    def _is_overdue(self, client: ReplicationClient) -> bool:
        now = time.monotonic()
        if client.kind == "standby":
            return self._is_stalled(client, now)
        if client.kind == "consumer":
            return now >= self._requested_at + LOGICAL_CLIENT_TIMEOUT
        if self._checkpointed_at is None:
            return now >= self._requested_at + WAL_COPY_BLOCKING_TIMEOUT
        return now >= self._checkpointed_at + WAL_COPY_TIMEOUT

    def _is_stalled(self, standby: ReplicationClient, now: float) -> bool:
        """Return True if the standby has stopped accepting WAL. Before the shutdown
        checkpoint, there may be nothing to send, so unsent data is also required.
        """
        pid = standby.process.pid
        process = inspect_process(pid)
        text = process.command_line if process is not None else ""
        if pid not in self._sent or self._sent[pid][0] != text:
            self._sent[pid] = (text, now)
        if now < self._sent[pid][1] + STANDBY_STALL_TIMEOUT:
            return False
        return self._checkpointed_at is not None or has_unsent_data(pid)


def find_replication_clients(
    server: LocalServer, cancel: CancelToken
) -> ReplicationClients:
    """Return the replication clients of a running server. If the query fails, log that
    and return none.

    Raises Cancelled.
    """
    try:
        with server.shared_session.borrow(cancel, QUERY_TIMEOUT) as session:
            rows = session.query(CLIENTS_QUERY, timeout=QUERY_TIMEOUT, cancel=cancel)
    except (SessionFailed, StatementFailed) as error:
        logger.info(
            "Could not list the replication clients before the stop: %s.", error
        )
        return ReplicationClients(server.options)
    found = ((server_process(pid), kind) for pid, kind in rows)
    clients = (ReplicationClient(process, kind) for process, kind in found if process)
    return ReplicationClients(server.options, clients)


def _terminate_sender(client: ReplicationClient, options: PostgresOptions) -> bool:
    """Terminate a WAL sender. Return False if it has already exited, as it does once
    its client has all WAL.
    """
    if not still_exists(client.process):
        return False
    logger.warning(
        "Disconnecting a %s that has not confirmed all WAL, so that PostgreSQL can "
        "stop. It can receive the rest later.",
        CLIENT_DESCRIPTIONS[client.kind],
        extra={"pid": client.process.pid},
    )
    if has_unsent_data(client.process.pid):
        _force_sender_timeout(client.process, options)
    if still_exists(client.process):  # A client that responds causes no timeout.
        kill(client.process, signal.SIGTERM)
    return True


def _force_sender_timeout(sender: Process, options: PostgresOptions) -> None:
    """Make a WAL sender with a blocked socket exit through `wal_sender_timeout`.

    After SIGTERM, it would block while sending its final error message
    (send_message_to_frontend() in elog.c), whereas on a timeout it exits without
    sending one. A stopping postmaster does not forward SIGHUP, so the signal goes
    directly to the WAL sender.
    """
    path = main_file(options)
    text, mode = read_file(path) or "", file_mode(options, path)
    try:
        replace_file(path, f"{text}wal_sender_timeout = '1s'\n", mode)
        kill(sender, signal.SIGHUP)
        until = time.monotonic() + SENDER_EXIT_TIMEOUT
        while still_exists(sender) and time.monotonic() < until:
            time.sleep(0.01)
        replace_file(path, text, mode)
    except OSError as error:
        logger.warning(
            "Could not shorten wal_sender_timeout, so the configured value applies: %s",
            error,
        )
