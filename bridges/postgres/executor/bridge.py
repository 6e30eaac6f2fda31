"""The bridge to the local PostgreSQL server.

It routes each command to a thread: the monitor reports the server's status, the
operation executor runs long operations such as start and promote, the SQL executor runs
short SQL commands, and the callback threads run scripts.
"""

import threading
from collections.abc import Callable
from typing import cast, get_args

from regnal.bridges.interface import Clock, Emitter
from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.executor.monitor import Monitor
from regnal.bridges.postgres.executor.operation_executor import (
    OperationEnvelope,
    OperationExecutor,
)
from regnal.bridges.postgres.executor.primary_polls import PositionListener
from regnal.bridges.postgres.executor.slow_operations import SlowOperationCheck
from regnal.bridges.postgres.executor.sql_executor import SqlCommand, SqlExecutor
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.clone_mark import clean_up_interrupted_clone
from regnal.bridges.postgres.pgdata.rewind_marker import recover_from_interruption
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication.cache_warmup import CacheWarmup
from regnal.bridges.postgres.replication.remote_connections import accepts_writes
from regnal.bridges.postgres.replication.upstream_login_check import UpstreamLoginCheck
from regnal.bridges.postgres.server.callbacks import CallbackRunner
from regnal.bridges.postgres.server.exit_watcher import ExitWatcher
from regnal.bridges.postgres.server.hang_detector import HangDetector
from regnal.bridges.postgres.server.late_archiver import LateArchiver
from regnal.bridges.postgres.server.login_check import LoginCheck
from regnal.bridges.postgres.server.lost_lock_file import stop_server_without_lock_file
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.shared_state import (
    HoldClients,
    LocalServer,
    NotifyBeforeStop,
)
from regnal.bridges.postgres.server.transactions import transaction_ages
from regnal.bridges.postgres.upgrade.checks import check_member
from regnal.bridges.postgres.upgrade.swap import recover_from_interrupted_upgrade
from regnal.bridges.postgres.upgrade.tasks import UpgradeTasks
from regnal.messages.base import Command, Seconds
from regnal.messages.callbacks import RunCallback
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.postgres import (
    CancelOperation,
    CopyLogicalSlots,
    ObservePostgres,
    OperatorCommand,
    PostgresStatus,
    ReconnectStandby,
)
from regnal.messages.takeover import PromiseFound
from regnal.messages.upgrade import (
    DiscardUpgradeBundle,
    RunUpgradeTask,
    UpgradeCheck,
    UpgradeCommand,
)

OPERATION_COMMANDS: tuple[type[Command], ...] = get_args(
    OperatorCommand | UpgradeCommand
)
SQL_COMMANDS: tuple[type[Command], ...] = get_args(SqlCommand)


class PostgresBridge:
    """The PostgreSQL implementation of `bridges.interface.Bridge`."""

    name: PartName = "postgres"

    def __init__(
        self, options: PostgresOptions, emitter: Emitter, clock: Clock
    ) -> None:
        self._emitter = emitter
        self._server = LocalServer(options)
        self._watcher = ExitWatcher(self._server, emitter, self._request_observation)
        self._monitor = Monitor(self._server, emitter, self._watcher)
        self._operation_executor = OperationExecutor(
            self._server, emitter, self._request_observation
        )
        self._slow_operations = SlowOperationCheck(
            emitter, self._operation_executor.running
        )
        self._sql_executor = SqlExecutor(self._server, emitter)
        self._callbacks = CallbackRunner(self._server, emitter)
        self._upgrade_tasks = UpgradeTasks(self._server, emitter)
        self._service = HangDetector(self._server, emitter, self._monitor.record)
        self._login_check = LoginCheck(self._server, emitter, self._monitor.record)
        self._late_archiver = LateArchiver(self._server)
        self._cache_warmup = CacheWarmup(self._server)
        self._upstream_check = UpstreamLoginCheck(
            self._server, emitter, self._monitor.last_status
        )
        self._server.on_postmaster = self._on_postmaster_found
        self._server.on_killed = self._service.report_if_killed
        self._monitor.on_accepting = self._operation_executor.connect
        self._status_listeners: list[Callable[[PostgresStatus], None]] = [
            self._upstream_check.note_status
        ]
        self._monitor.on_status = self._note_status
        self._monitor.on_upstream_lost = self._operation_executor.wake_standby

    @property
    def performs(self) -> tuple[type[Command], ...]:
        return (
            ObservePostgres,
            ReconnectStandby,
            CancelOperation,
            RunCallback,
            *OPERATION_COMMANDS,
            *SQL_COMMANDS,
            CopyLogicalSlots,
            RunUpgradeTask,
            DiscardUpgradeBundle,
        )

    def on_login_rejected(self, callback: Callable[[], None]) -> None:
        """Register a callback for failed or possibly failed logins. Call this before
        `start`.
        """
        self._server.on_login_rejected = callback

    def on_status(self, callback: Callable[[PostgresStatus], None]) -> None:
        """Register a callback for each observation. It must not block. Call this before `start`."""
        self._status_listeners.append(callback)

    def on_position_due(self, callback: PositionListener) -> None:
        """Register the function that announces a primary's WAL position. Call this before `start`."""
        self._monitor.polls.on_position_due = callback

    def set_hold_clients(self, hold_clients: HoldClients) -> None:
        """Register the function that asks the connection poolers to pause their clients
        before a stop. Call this before `start`.
        """
        self._server.hold_clients = hold_clients

    def set_notify_coordinator(self, notify: NotifyBeforeStop) -> None:
        """Register the function that sends the notice of a stop. Call this before `start`."""
        self._server.notify_coordinator = notify

    @property
    def server(self) -> LocalServer:
        return self._server

    @property
    def options(self) -> PostgresOptions:
        return self._server.options

    def start(self) -> None:
        """Start the threads. An already running server is adopted and observed
        immediately.
        """
        promise = self._server.promise
        if promise is not None:
            self._emitter.emit(
                PromiseFound(
                    leader=promise.leader, revision=promise.revision, lsn=promise.lsn
                )
            )
        recover_from_interrupted_upgrade(self._server.options.data_dir)
        stop_server_without_lock_file(self._server.options.data_dir)
        clean_up_interrupted_clone(self._server.options)
        recover_from_interruption(self._server.options)
        self._watcher.start()
        self._operation_executor.start()
        self._sql_executor.start()
        self._callbacks.start()
        self._service.start()
        self._login_check.start()
        self._cache_warmup.start()
        self._upstream_check.start()
        self._slow_operations.start()
        self._late_archiver.start()
        self._monitor.start()
        self._monitor.request_observation()

    def perform(self, envelope: Envelope[Command]) -> None:
        match envelope.message:
            case ObservePostgres():
                self._monitor.request_observation(envelope)
            case ReconnectStandby():
                self._operation_executor.wake_standby(delay=0.0)
            case CancelOperation(reason=reason):
                self._operation_executor.cancel(reason)
            case RunCallback():
                self._callbacks.submit(cast(Envelope[RunCallback], envelope))
            case RunUpgradeTask() | DiscardUpgradeBundle():
                self._upgrade_tasks.submit(envelope)
            case message if isinstance(message, SQL_COMMANDS):
                self._sql_executor.submit(cast(Envelope[SqlCommand], envelope))
            case _:
                self._operation_executor.submit(cast(OperationEnvelope, envelope))

    def accepts_writes(self, conn_url: str, timeout: Seconds) -> bool | None:
        """Return whether another member's server accepts writes, or None if that cannot
        be determined. This blocks, and any thread may call it.
        """
        return accepts_writes(self._server.options, conn_url, timeout)

    def transaction_ages(self) -> dict[int, Seconds] | None:
        """Return the age of each open transaction by backend PID, or None if that cannot
        be determined. This blocks, and any thread may call it.
        """
        return transaction_ages(self._server)

    def check_upgrade(
        self, version: int, leader_url: str | None, cancelled: threading.Event
    ) -> UpgradeCheck | None:
        """Check an upgrade to `version` (see `check_member`), and return None if `cancelled`
        is set first. This blocks, and any thread may call it.
        """
        with CancelToken() as cancel:

            def forward() -> None:
                cancelled.wait()
                cancel.cancel("the client has disconnected")

            threading.Thread(target=forward, name="upgrade-check", daemon=True).start()
            try:
                return check_member(self._server, version, leader_url, cancel)
            except Cancelled:
                return None

    def reconfigure(self, options: PostgresOptions) -> None:
        """Use new options from the next operation on. Files are written only by
        ReloadPostgres and by commands that start the server.
        """
        self._server.reconfigure(options)

    def stop(self) -> None:
        """Stop the threads. PostgreSQL keeps running."""
        self._upgrade_tasks.stop()
        self._service.stop()
        self._login_check.stop()
        self._cache_warmup.stop()
        self._upstream_check.stop()
        self._slow_operations.stop()
        self._late_archiver.stop()
        self._monitor.stop()
        self._operation_executor.stop()
        self._sql_executor.stop()
        self._server.shared_session.close()
        self._callbacks.stop()
        self._watcher.stop()

    def _on_postmaster_found(self, postmaster: PostmasterHandle) -> None:
        self._watcher.watch_postmaster(postmaster)
        self._late_archiver.note_start()

    def _note_status(self, status: PostgresStatus) -> None:
        for listener in self._status_listeners:
            listener(status)

    def _request_observation(self) -> None:
        self._monitor.request_observation()
