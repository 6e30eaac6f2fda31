"""The thread that executes cancelable PostgreSQL commands one at a time.

Each command produces exactly one outcome, except that a slot copy produces one per
slot. This module queues and cancels commands and emits their outcomes. The operations
themselves are in other modules.
"""

import logging
import queue
import threading
import time
from collections.abc import Callable

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import Cancelled, OperationError
from regnal.bridges.postgres.executor.dispatch import perform
from regnal.bridges.postgres.executor.follow import MIN_WAKE_INTERVAL, StandbyWaker
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication.promotion import clean_up_after_promotion
from regnal.bridges.postgres.replication.slot_copies import (
    copy_failures,
    copy_logical_slots,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import (
    ExecutorSession,
    OperationContext,
)
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message, Outcome, Seconds
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import frozen
from regnal.messages.postgres import (
    ClonePostgres,
    CopyLogicalSlots,
    FollowUpstream,
    InitialiseDatabase,
    OperationCancelled,
    OperationFailed,
    OperatorCommand,
    PostgresPromoted,
    PostgresStarted,
    PostgresStopped,
    RestartPostgres,
    StartPostgres,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import UpgradeCommand

MAX_OUTPUT_LENGTH = 4096
"""Number of trailing characters of a program's output that a failure message includes."""

CLEANUP_DELAY: Seconds = 1.0
"""Delay of the cleanup after a promotion whose commits wait for a standby. Naming that standby
rewrites the same files, and would have to wait for the cleanup.
"""

logger = logging.getLogger(__name__)

OperationCommand = OperatorCommand | UpgradeCommand | CopyLogicalSlots
OperationEnvelope = Envelope[OperationCommand]


@frozen
class RunningCommand:
    command: OperationCommand
    started_at: float
    """The value of `time.monotonic()` when the execution began."""

    cancel: CancelToken


@frozen
class _QueuedCommand:
    envelope: OperationEnvelope
    cancel: CancelToken

    @property
    def is_slot_copy(self) -> bool:
        return isinstance(self.envelope.message, CopyLogicalSlots)


@frozen
class _StartWakeUps:
    """Request to wake the standby repeatedly, the first time after `delay`."""

    delay: Seconds


@frozen
class _WakeStandby:
    """Request to wake a standby that may have lost its upstream."""


@frozen
class _Connect:
    """Request to open a session in advance, now that the server accepts connections."""


@frozen
class _CleanUpAfterPromotion:
    """Request to replace the standby configuration files after a promotion."""


@frozen
class _Stop:
    pass


class OperationExecutor:
    def __init__(
        self, server: LocalServer, emitter: Emitter, on_outcome: Callable[[], None]
    ) -> None:
        self._server = server
        self._emitter = emitter
        self._on_outcome = on_outcome
        """Callback after each outcome, which triggers a new observation of the server."""

        self._inbox: queue.SimpleQueue[
            _QueuedCommand | _StartWakeUps | _Connect | _CleanUpAfterPromotion | _Stop
        ] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._outstanding: list[_QueuedCommand] = []
        self._running: RunningCommand | None = None
        self._sessions = ExecutorSession(server)
        self._waker = StandbyWaker()
        self._thread = threading.Thread(
            target=self._run, name="postgres-operator", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Cancel all outstanding commands and stop the thread."""
        self.cancel("the daemon is shutting down")
        self._inbox.put(_Stop())
        self._thread.join()

    def submit(self, envelope: OperationEnvelope) -> None:
        queued = _QueuedCommand(envelope, CancelToken())
        with self._lock:
            if not queued.is_slot_copy:
                # No command may wait for a slot copy, because it could be a promotion.
                for copy in self._outstanding:
                    if copy.is_slot_copy:
                        copy.cancel.cancel(
                            "another PostgreSQL command takes precedence"
                        )
            self._outstanding.append(queued)
        self._inbox.put(queued)

    def cancel(self, reason: str) -> None:
        """Cancel the running command and all queued ones."""
        with self._lock:
            for queued in self._outstanding:
                queued.cancel.cancel(reason)

    def running(self) -> RunningCommand | None:
        """Return the command that is being executed, or None. Any thread may call this."""
        return self._running

    def wake_standby(self, delay: Seconds = MIN_WAKE_INTERVAL) -> None:
        self._inbox.put(_StartWakeUps(delay))

    def connect(self) -> None:
        self._inbox.put(_Connect())

    def _run(self) -> None:
        while True:
            try:
                task = self._inbox.get(timeout=self._waker.delay)
            except queue.Empty:
                self._run_background_task(_WakeStandby())
                continue
            if isinstance(task, _Stop):
                break
            if isinstance(task, _QueuedCommand):
                self._handle(task)
            elif isinstance(task, _StartWakeUps):
                self._waker.start(task.delay)
            else:
                self._run_background_task(task)

    def _handle(self, queued: _QueuedCommand) -> None:
        envelope, cancel = queued.envelope, queued.cancel

        def emit(message: Message) -> None:
            self._emitter.emit(message, envelope)

        operation = OperationContext(self._server, cancel, self._sessions, emit)
        creates_data = isinstance(envelope.message, InitialiseDatabase | ClonePostgres)
        self._server.is_being_created = creates_data
        self._running = RunningCommand(envelope.message, time.monotonic(), cancel)
        outcomes = _execute(envelope.message, operation)
        self._running = None
        self._sessions.release()
        self._server.is_being_created = False
        with self._lock:
            self._outstanding.remove(queued)
        cancel.close()
        for outcome in outcomes:
            if isinstance(outcome, PostgresStarted | PostgresStopped):
                self._server.record_change()
            emit(outcome)
        self._on_outcome()
        if isinstance(outcomes[0], OperationFailed):
            self._server.on_login_rejected()
        self._follow_up(envelope.message, outcomes)

    def _follow_up(
        self,
        command: OperationCommand,
        outcomes: tuple[Outcome, ...],
    ) -> None:
        """Do the follow-up work that must not delay the outcome."""
        if isinstance(command, FollowUpstream | StartPostgres | RestartPostgres):
            self._waker.start()
        if not isinstance(outcomes[0], PostgresPromoted):
            return
        if self._server.intent.synchronous_standby_names != PLACEHOLDER:
            self._run_background_task(_CleanUpAfterPromotion())
            return
        timer = threading.Timer(
            CLEANUP_DELAY, self._inbox.put, [_CleanUpAfterPromotion()]
        )
        timer.daemon = True
        timer.start()

    def _run_background_task(
        self, task: _WakeStandby | _Connect | _CleanUpAfterPromotion
    ) -> None:
        with CancelToken() as cancel:
            try:
                match task:
                    case _WakeStandby():
                        self._waker.wake(lambda: self._sessions.get(cancel))
                    case _Connect():
                        self._sessions.get(cancel)
                    case _CleanUpAfterPromotion():
                        clean_up_after_promotion(
                            OperationContext(
                                self._server, cancel, self._sessions, _discard
                            )
                        )
            except (SessionFailed, StatementFailed, OperationError) as error:
                logger.info(
                    "Could not complete a PostgreSQL background task: %s.", error
                )
            except Exception:  # the thread must survive any error
                logger.exception("A PostgreSQL background task failed unexpectedly.")
            finally:
                self._sessions.release()


def _discard(message: Message) -> None:
    """Discard a message from work that no command requested."""


def _execute(
    command: OperationCommand, operation: OperationContext
) -> tuple[Outcome, ...]:
    """Execute a command and return its outcome, or one outcome per slot for a slot
    copy.
    """
    try:
        operation.cancel.raise_if_cancelled()
        if isinstance(command, CopyLogicalSlots):
            return copy_logical_slots(operation, command)
        return (perform(command, operation),)
    except Cancelled as cancelled:
        if isinstance(command, CopyLogicalSlots):
            return copy_failures(command.names, f"cancelled: {cancelled.reason}")
        return (OperationCancelled(command=command.kind),)
    except OperationError as error:
        return _failure(command, error.reason, error.output)
    except (SessionFailed, StatementFailed) as error:
        return _failure(command, because("CONNECTION_FAILED", error=str(error)))
    except Exception as error:  # the thread must survive any error
        logger.exception("A PostgreSQL command failed unexpectedly.")
        text = f"{type(error).__name__}: {error}"
        return _failure(command, because("INTERNAL_ERROR", error=text))


def _failure(
    command: OperationCommand, reason: Reason, output: str = ""
) -> tuple[Outcome, ...]:
    if isinstance(command, CopyLogicalSlots):
        return copy_failures(command.names, str(reason), cost_a_restart=True)
    failed = OperationFailed(
        command=command.kind, reason=reason, output=output[-MAX_OUTPUT_LENGTH:]
    )
    return (failed,)
