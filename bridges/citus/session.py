"""The session in the Citus database, in which every statement has a deadline.

PostgreSQL enforces the deadlines too, so that no lock outlives its deadline if the daemon hangs.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.citus.copies import IsCopy
from regnal.bridges.citus.former_primaries import end_blocking_transactions
from regnal.bridges.citus.recovery import (
    find_other_databases,
    is_listed_as_primary,
    recover_transactions,
)
from regnal.bridges.citus.shard_locks import lock_shards
from regnal.bridges.citus.statements import execute, observe, read_nodes
from regnal.bridges.dns import start_lookup
from regnal.bridges.interface import Clock
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.conninfo import connect_parameters
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    Row,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.roles import no_logging_options
from regnal.messages.base import Instant, Seconds
from regnal.messages.citus import (
    CitusFailed,
    CitusObserved,
    CitusStatementsRun,
    ObserveCitus,
    RecoverTransactions,
    RunCitusStatements,
    UpdateNode,
)
from regnal.messages.reasons import Reason

APPLICATION_NAME = "Patroni"
"""The name that Patroni uses for this session."""

SERVER_GRACE: Seconds = 0.5
"""Time by which the daemon's timeout follows the server's, whose error names the cause."""

MAINTENANCE_LOCK_TIMEOUT: Seconds = 1.0
"""Clients queue behind a waiting lock request, so maintenance gives up soon and tries later."""

GATE_CONNECT_TIMEOUT: Seconds = 1.0
"""Timeout for opening the optional second session of `lock_shards`."""

SETTINGS = {
    "default_transaction_read_only": ("off", 0),
    # Citus rejects serializable changes, and a snapshot would hide the rows of other sessions.
    "default_transaction_isolation": (r"read\ committed", 0),
    "citus.node_connection_timeout": ("5s", 0),
    # That timeout does not apply to a cached connection to a lost host.
    "citus.max_cached_conns_per_worker": ("0", 0),
    "idle_session_timeout": ("0", 140000),
    # A canceled statement ends when its connection is closed, even while it waits.
    "client_connection_check_interval": ("50ms", 140000),
    "transaction_timeout": ("0", 170000),
}
"""Session settings, each with its value and the first server version that supports it."""

LOCK_NOT_AVAILABLE = "55P03"
QUERY_CANCELED = "57014"
UNDEFINED_TABLE = "42P01"
UNDEFINED_DATABASE = "3D000"


class _UpdateBlocked(SessionFailed):
    """An address could not be changed in time, because other sessions have kept their locks."""


def connect_to_database(
    options: PostgresOptions, database: str, timeout: Seconds, cancel: CancelToken
) -> PostgresSession:
    """Open a superuser session whose statements are not logged, because some contain a password.

    Its commits do not wait for standbys: a change that a failover loses is made again.
    """
    version = major_version(options)
    settings = [no_logging_options(version)]
    settings += [
        f"-c {name}={value}"
        for name, (value, since) in SETTINGS.items()
        if version >= since
    ]
    parameters = connect_parameters(
        options, libpq_version=libpq_version(), settings=" ".join(settings)
    )
    return connect(
        {**parameters, "dbname": database},
        application_name=APPLICATION_NAME,
        timeout=timeout,
        cancel=cancel,
    )


class MetadataSession:
    """Runs the SQL commands of the Citus actor. Only one thread may use it."""

    def __init__(
        self, options: Callable[[], PostgresOptions], database: str, clock: Clock
    ) -> None:
        self._options = options
        self._database = database
        self._clock = clock
        self._session: PostgresSession | None = None
        self._is_holding = False

    def perform(
        self, command: ObserveCitus | RunCitusStatements, cancel: CancelToken
    ) -> CitusObserved | CitusStatementsRun | CitusFailed:
        """Return the outcome of the command. Raises Cancelled, after which `close` is needed."""
        try:
            if isinstance(command, RunCitusStatements):
                return self._run(command, cancel)
            query = self._begin(command.deadline, 0.0, cancel)
            observed = observe(query, self._options().superuser)
        except (SessionFailed, StatementFailed) as error:
            if self._is_holding or isinstance(command, RunCitusStatements):
                self.close()
            return CitusFailed(
                error=self._describe(error),
                is_copy=isinstance(error, IsCopy),
                is_blocked=isinstance(error, _UpdateBlocked),
            )
        for node in observed.nodes:
            if node.role == "primary":
                start_lookup(node.address.host)  # for `DisconnectNode`
        return observed

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
        self._session, self._is_holding = None, False

    def _run(
        self, command: RunCitusStatements, cancel: CancelToken
    ) -> CitusStatementsRun:
        is_open = self._session is not None and self._session.is_open
        if command.continues_hold and not (is_open and self._is_holding):
            raise SessionFailed("the transaction of the hold has ended")
        is_maintenance = command.task == "maintain"
        lock_timeout = MAINTENANCE_LOCK_TIMEOUT if is_maintenance else 0.0
        query = self._begin(command.deadline, lock_timeout, cancel)
        if not is_maintenance and not command.continues_hold:
            query("BEGIN", ())
        if command.drain_timeout and command.group is not None:
            connect_again = partial(
                connect_to_database,
                self._options(),
                self._database,
                GATE_CONNECT_TIMEOUT,
                cancel,
            )
            lock_shards(query, connect_again, command.group, command.drain_timeout)
        kept: list[Reason] = []
        failures: list[str] = []
        for statement in command.statements:
            if isinstance(statement, RecoverTransactions):
                kept, failures = self._recover_other_databases(
                    query, command.deadline, cancel
                )
            try:
                kept += execute(query, statement, self._options())
            except (StatementFailed, SessionTimeout) as error:
                if is_maintenance or not isinstance(statement, UpdateNode):
                    raise
                if error.sqlstate == LOCK_NOT_AVAILABLE:
                    query("ROLLBACK", ())
                    end_blocking_transactions(query, statement.node)
                elif error.sqlstate not in (QUERY_CANCELED, None):
                    raise
                raise _UpdateBlocked(str(error)) from error
        if failures:
            raise SessionFailed("; ".join(failures))
        nodes = read_nodes(query)
        self._is_holding = command.task == "hold"
        if self._is_holding:
            # The time for the locks has passed, so the idle timeout must be shorter.
            self._begin(command.deadline + SERVER_GRACE, lock_timeout, cancel)
        elif not is_maintenance:
            query("COMMIT", ())
        return CitusStatementsRun(nodes=nodes, kept_records=tuple(kept))

    def _recover_other_databases(
        self, query: Query, deadline: Instant, cancel: CancelToken
    ) -> tuple[list[Reason], list[str]]:
        """Run the recovery in each other database that uses Citus, and return the reasons for kept
        records and the errors. A failure in one database must not leave locks in the others.
        """
        kept, failures = [], []
        databases = find_other_databases(query)
        is_confirmed = bool(databases) and is_listed_as_primary(query, self._options())
        for database in databases:
            with closing(
                MetadataSession(self._options, database, self._clock)
            ) as other:
                try:
                    kept += recover_transactions(
                        other._begin(deadline, MAINTENANCE_LOCK_TIMEOUT, cancel),
                        self._options(),
                        is_confirmed=is_confirmed,
                    )
                except (SessionFailed, StatementFailed) as error:
                    # The database or its extension may have been dropped.
                    if error.sqlstate not in (UNDEFINED_DATABASE, UNDEFINED_TABLE):
                        failures.append(
                            f"in the database {database}: {self._describe(error)}"
                        )
        return kept, failures

    def _begin(
        self, deadline: Instant, lock_timeout: Seconds, cancel: CancelToken
    ) -> Query:
        """Set the server's timeouts, and return a function that runs statements until `deadline`."""
        if self._session is None or not self._session.is_open:
            self.close()
            timeout = deadline - self._clock()
            self._session = connect_to_database(
                self._options(), self._database, timeout, cancel
            )
        session = self._session

        def query(statement: str, arguments: Sequence[Any]) -> list[Row]:
            timeout = deadline - self._clock() + SERVER_GRACE
            return session.query(statement, arguments, timeout=timeout, cancel=cancel)

        remaining = str(max(1, round((deadline - self._clock()) * 1000)))
        query(
            "SELECT set_config('statement_timeout', %s, false),"
            " set_config('idle_in_transaction_session_timeout', %s, false),"
            " set_config('lock_timeout', %s, false)",
            [remaining, remaining, str(round(lock_timeout * 1000))],
        )
        return query

    def _describe(self, error: SessionFailed | StatementFailed) -> str:
        if error.sqlstate == UNDEFINED_DATABASE:
            return (
                f"the database {self._database} does not exist; correct citus.database, or "
                "create the database and run CREATE EXTENSION citus in it"
            )
        if error.sqlstate == UNDEFINED_TABLE and "pg_dist_node" in str(error):
            return f"the database {self._database} lacks the extension; run CREATE EXTENSION citus in it"
        text = " ".join(str(error).removeprefix("ERROR:").split())
        is_outdated = "differs from installed extension version" in text
        return f"{text}; run ALTER EXTENSION citus UPDATE" if is_outdated else text
