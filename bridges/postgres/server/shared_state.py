"""The state of the local PostgreSQL server that the bridge's threads share.

The monitor, the executors and the exit watcher share only this object. A thread that
finds, starts or stops a postmaster records that here.
"""

import dataclasses
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import MappingProxyType
from typing import Literal, TypeAlias

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import commit_settings, connect_parameters
from regnal.bridges.postgres.pgdata.replication_fence import read_promise
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.hba_repair import HbaRepair
from regnal.bridges.postgres.server.login_errors import INVALID_AUTHORIZATION
from regnal.bridges.postgres.server.pgdata_repair import prepare_data_directory
from regnal.bridges.postgres.server.postmaster import PostmasterHandle, adopt, launch
from regnal.bridges.postgres.server.recovery_files import read_recovery_conf
from regnal.bridges.postgres.server.shared_session import SharedSession
from regnal.bridges.postgres.server.start_diagnosis import find_start_error
from regnal.messages.base import Seconds, Timeline
from regnal.messages.booleans import BOOLEANS
from regnal.messages.citus import CoordinatorNotified, NotifyCoordinator
from regnal.messages.cluster import HistoryLine
from regnal.messages.poolers import PoolerConfirmation
from regnal.messages.postgres import Upstream

Role = Literal["primary", "standby"]

HoldClients: TypeAlias = Callable[
    [Callable[[Seconds], object], Seconds], tuple[PoolerConfirmation, ...]
]
"""A function that asks the connection poolers to pause their clients. Its first
argument waits for a given time, and raises an exception if the stop is canceled. The second is
`StopPostgres.hold_for`.
"""

NotifyBeforeStop: TypeAlias = Callable[
    [NotifyCoordinator, Callable[[Seconds], object]], CoordinatorNotified
]
"""A function that sends a notice to the Citus coordinator, and waits as `HoldClients` does."""

APPLICATION_NAME = "Patroni"
"""The `application_name` that Patroni uses for all sessions except its heartbeat."""

SHARED_SETTINGS = "-c default_transaction_read_only=off -c lock_timeout=1s"
"""Settings of the shared session. A statement that waits for a locked catalog must fail before
its caller times out, because the session could not be replaced while the lock lasts.
"""

IDLE_TIMEOUT_SINCE = 140000

RELOAD_DELAY: Seconds = 0.1
"""Time within which the server usually applies a reload."""

MAX_RELOAD_RETRIES = 20
"""Logins that are tried after a repair of pg_hba.conf. Each failure appears in the server log."""


@dataclasses.dataclass(frozen=True, slots=True)
class ServerIntent:
    """The most recently requested server configuration, as written to its files."""

    role: Role | None = None
    """Requested role, or None if none has been requested since the daemon started."""

    upstream: Upstream | None = None
    synchronous_standby_names: str | None = None
    """Requested `synchronous_standby_names`, or None if Regnal does not manage it."""

    standbys_timeline: Timeline = 0
    """Timeline of the primary when `synchronous_standby_names` was set; 0 on a standby."""

    synchronized_slots: tuple[str, ...] = ()
    """Slots of the standbys that logical replication clients must not get ahead of."""

    arguments: Mapping[str, str] = dataclasses.field(
        default_factory=lambda: MappingProxyType({})
    )
    """Command-line settings for the next server start."""

    def differing_arguments(self, actual: Mapping[str, str]) -> dict[str, object]:
        """Return the old and new values of the command-line settings that need a
        restart.
        """
        return {
            name: {"old_value": actual[name], "new_value": desired}
            for name, desired in self.arguments.items()
            if name in actual and _canonical(actual[name]) != _canonical(desired)
        }


class LocalServer:
    """Thread-safe shared state of the local server."""

    def __init__(self, options: PostgresOptions) -> None:
        self._lock = threading.Lock()
        self._options = options
        self._discovery_lock = threading.Lock()
        self._postmaster: PostmasterHandle | None = None
        self._intent = ServerIntent()
        self.config_lock = threading.Lock()
        """Lock held while writing the configuration files and during a promotion.
        Standby files written just after a promotion would undo it.
        """

        self.report_lock = threading.Lock()
        """Lock held from checking `changes` until a status is emitted."""

        self.changes = 0
        """Number of starts, stops, exits and promotions that have been or are being reported."""

        self.commits_wait = False
        """True if it has been verified for the current postmaster that commits wait for
        synchronous standbys, or will after a promotion.
        """

        self.was_data_removed = False
        """True if the data directory was removed under the last server seen running, and
        the files that this server created afterward have not been deleted yet.
        """

        self.archive_hangs = False
        """True if `restore_command` hung. It is omitted from the files until the server
        is promoted, gets a new upstream, or is started again.
        """

        self.archive_differs = False
        """True if the archive contains a different history under the same timeline IDs
        as the local data. A standby's files then omit `restore_command`.
        """

        self.target_timeline: Timeline | None = None
        """The timeline to which the last start limited recovery (`foreign_timeline.py`), or
        None if it follows the latest one. It applies until the next start.
        """

        self.prepared_history: tuple[Timeline, tuple[HistoryLine, ...]] | None = None
        """The upstream's timeline and history whose first files were in pg_wal at the last
        start (`timeline_switch.py`), or None. Replay then skips the local WAL beyond the fork.
        """

        self.is_just_restored = False
        """True from the first start of restored data (`restore_marker.py`) until the server
        is promoted or gets an upstream. The files then omit `restore_command`.
        """

        self.promise = read_promise(options)
        """The early takeover promise to receive no more WAL, if any. While it holds, a
        standby is configured without an upstream.
        """
        self.recovery_conf: Mapping[str, str] = {}
        """Content of recovery.conf when the postmaster was started or found."""

        self.is_being_created = False
        """True while the data directory is being created or filled, so that its content
        must not be relied on.
        """

        self.is_being_upgraded = False
        """True while pg_upgrade runs or the data are swapped. The data directory is then in
        flux, and a server in it is pg_upgrade's, which must not be adopted.
        """

        self.shared_session = SharedSession(self._connect_shared, self.postmaster)
        self._launch_arguments: tuple[str, ...] = ()
        self._hba_repair = HbaRepair()
        self._receiver_exit_expected_until = 0.0

        self.on_postmaster: Callable[[PostmasterHandle], None] = lambda _: None
        """Callback for each newly found or started postmaster. It runs in the thread
        that found it and must not block.
        """

        self.on_killed: Callable[[PostmasterHandle], None] = lambda _: None
        """Callback for a postmaster that the daemon has just killed with its children. It must
        not block.
        """

        self.on_login_rejected: Callable[[], None] = lambda: None
        """Callback for a failed or possibly failed login to any server, which suggests
        that passwords have changed. It must not block.
        """

        self.hold_clients: HoldClients = lambda wait, hold_for: ()
        """Callback that asks the connection poolers to pause the clients of a primary
        that is about to stop.
        """

        self.notify_coordinator: NotifyBeforeStop | None = None
        """None unless the member belongs to a Citus group."""

    @property
    def options(self) -> PostgresOptions:
        with self._lock:
            return self._options

    def reconfigure(self, options: PostgresOptions) -> None:
        with self._lock:
            self._options = options

    @property
    def intent(self) -> ServerIntent:
        with self._lock:
            return self._intent

    def update_intent(
        self, change: Callable[[ServerIntent], ServerIntent]
    ) -> ServerIntent:
        """Atomically replace the intent with the result of `change`, and return it."""
        with self._lock:
            self._intent = change(self._intent)
            return self._intent

    def expect_receiver_exit(self, seconds: Seconds) -> None:
        """Mark an exit of the WAL receiver within `seconds` as expected. Pass 0 to
        clear the mark.
        """
        self._receiver_exit_expected_until = time.monotonic() + seconds

    @property
    def is_receiver_exit_expected(self) -> bool:
        return time.monotonic() < self._receiver_exit_expected_until

    def record_promotion(self) -> None:
        """Record that the running postmaster has been promoted, before the promotion is
        reported.
        """
        self.archive_hangs = self.archive_differs = self.is_just_restored = False
        self.record_change()

    def record_change(self) -> None:
        """Invalidate an observation in progress. Call this before reporting a change of the
        server's state, so that no older status is reported after it.
        """
        with self.report_lock:
            self.changes += 1

    def postmaster(self) -> PostmasterHandle | None:
        """Return the running postmaster, even one started externally, or None if there
        is none.
        """
        with self._discovery_lock:
            known = self._postmaster
            if known is not None and known.is_running:
                return known
            found = None if self.is_being_upgraded else adopt(self.options.data_dir)
            return None if found is None else self._register(found)

    @contextmanager
    def upgrading(self) -> Iterator[None]:
        """Set `is_being_upgraded` while the block runs."""
        self.is_being_upgraded = True
        try:
            yield
        finally:
            self.is_being_upgraded = False

    def launch(self, arguments: tuple[str, ...]) -> PostmasterHandle:
        """Start a postmaster. Raises OperationError.

        A lock prevents other threads from adopting it through postmaster.pid first,
        because only the handle created here can read its exit status.
        """
        options = self.options
        prepare_data_directory(options)
        with self._discovery_lock:
            self._launch_arguments = arguments
            return self._register(launch(options, arguments))

    def find_start_error(self, cancel: CancelToken) -> str | None:
        """Return PostgreSQL's reason for the failure of the last `launch`, or None if it is
        unknown. Raises Cancelled.

        The lock prevents other threads from adopting the postmaster of the trial start.
        """
        with self._discovery_lock:
            return find_start_error(self.options, self._launch_arguments, cancel)

    def _register(self, postmaster: PostmasterHandle) -> PostmasterHandle:
        if postmaster == self._postmaster:
            return self._postmaster  # it has exited, but postmaster.pid remains
        self._postmaster, self.commits_wait = postmaster, False
        self.recovery_conf = read_recovery_conf(self.options)
        self.on_postmaster(postmaster)
        return postmaster

    def connect(
        self,
        application_name: str,
        *,
        statement_timeout: Seconds,
        timeout: Seconds,
        cancel: CancelToken | None = None,
        database: str | None = None,
        settings: str = "",
        with_replication: bool = False,
        may_repair: bool = True,
        may_write: bool = True,
    ) -> PostgresSession:
        """Open a session to the local server, optionally with the replication protocol
        enabled.

        If the server rejects the login and `may_repair` is set, repair pg_hba.conf and
        retry. `commit_settings` explains `may_write`. Raises SessionFailed and Cancelled.
        """
        commits = commit_settings(self.options, may_write=may_write)
        parameters = connect_parameters(
            self.options,
            libpq_version=libpq_version(),
            settings=f"-c statement_timeout={statement_timeout * 1000:.0f}"
            f" {commits} -c datestyle=ISO"
            # A standby rejects every statement of a serializable transaction.
            r" -c default_transaction_isolation=read\ committed"
            # Keep the daemon's queries out of pg_stat_statements (P-PG-04).
            f" -c pg_stat_statements.track=none {settings}",
        )
        if database is not None:
            parameters["dbname"] = database
        if with_replication:
            parameters["replication"] = "database"
        deadline = time.monotonic() + timeout
        retries = 0
        while True:
            try:
                return connect(
                    parameters,
                    application_name=application_name,
                    timeout=max(0.001, deadline - time.monotonic()),
                    cancel=cancel,
                )
            except SessionFailed as error:
                if not retries and not self._repair_if_rejected(error, may_repair):
                    raise
                retries += 1
                is_late = time.monotonic() + RELOAD_DELAY > deadline
                if is_late or retries > MAX_RELOAD_RETRIES:
                    raise
                time.sleep(RELOAD_DELAY)

    def _connect_shared(self, timeout: Seconds, cancel: CancelToken) -> PostgresSession:
        session = self.connect(
            APPLICATION_NAME,
            statement_timeout=0,
            timeout=timeout,
            cancel=cancel,
            settings=SHARED_SETTINGS,
        )
        if session.server_version >= IDLE_TIMEOUT_SINCE:
            # A full server might not admit a replacement for a session that it has closed.
            with suppress(StatementFailed):
                session.query(
                    "SET idle_session_timeout = 0", timeout=timeout, cancel=cancel
                )
        return session

    def _repair_if_rejected(self, error: SessionFailed, may_repair: bool) -> bool:
        """Repair pg_hba.conf if `error` is a rejected login. Return True if the server
        is now reloading it.
        """
        if self.is_being_created or error.sqlstate not in INVALID_AUTHORIZATION:
            return False
        self.on_login_rejected()
        intent = self.intent
        return may_repair and self._hba_repair.repair(
            self.options, self.postmaster(), intent.role, intent.upstream
        )


def _canonical(value: str) -> str | bool:
    """Normalize a setting, so that equivalent spellings compare equal."""
    lowered = value.strip().lower()
    return BOOLEANS.get(lowered, lowered)
