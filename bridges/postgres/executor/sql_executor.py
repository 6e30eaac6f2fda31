"""Run short SQL commands on the server, in parallel with long-running operations.

One thread handles fast commands (synchronous standbys, physical slots, replay), and
another handles potentially slow ones (logical slots). Other commands overtake the queued
slot commands, so that neither a slow slot nor a large number of slots delays commits.
"""

import contextlib
import itertools
import logging
import queue
import threading
from collections.abc import Iterator
from typing import assert_never

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import Cancelled, OperationError
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication.slot_comparison import compare_logical_slots
from regnal.bridges.postgres.replication.synchronized_slots import (
    set_synchronized_slots,
)
from regnal.bridges.postgres.replication.synchronous import set_synchronous_standbys
from regnal.bridges.postgres.replication.wal_receiver import (
    StillReceiving,
    resume_receiving,
    stop_receiving,
)
from regnal.bridges.postgres.server.connections import (
    CONNECT_TIMEOUT,
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import ExecutorSession
from regnal.bridges.postgres.server.recovery_target import RESUME_REPLAY
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.bridges.postgres.server.slots import (
    SlotRequest,
    advance_slot,
    alter_slot,
    create_slot,
    drop_slot,
)
from regnal.messages.base import Message, Seconds
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import (
    AdvanceSlot,
    CreateSlot,
    DropSlot,
    ResumeReplay,
    SetSynchronousStandbys,
    SlotChanged,
    SlotRefused,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.slots import (
    AlterSlot,
    CompareLogicalSlots,
    LogicalSlotsCompared,
    SetSynchronizedSlots,
    SynchronizedSlotsRefused,
    SynchronizedSlotsSet,
)
from regnal.messages.takeover import ReceiveAgain, ReceivingGoesOn, StopReceiving

QUERY_TIMEOUT: Seconds = 10.0

logger = logging.getLogger(__name__)

SqlCommand = (
    SetSynchronousStandbys
    | CreateSlot
    | DropSlot
    | AdvanceSlot
    | AlterSlot
    | CompareLogicalSlots
    | SetSynchronizedSlots
    | ResumeReplay
    | StopReceiving
    | ReceiveAgain
)
"""Commands that run in parallel with long-running operations. Copying slots is not
among them, because it needs a restart.
"""

SqlOutcome = (
    SynchronousStandbysSet
    | SynchronousStandbysRefused
    | SlotChanged
    | SlotRefused
    | ReceivingGoesOn
    | LogicalSlotsCompared
    | SynchronizedSlotsSet
    | SynchronizedSlotsRefused
)


class SqlExecutor:
    def __init__(self, server: LocalServer, emitter: Emitter) -> None:
        self._fast_worker = _Worker("postgres-tuner", server, emitter)
        self._slow_worker = _Worker("postgres-logical-slots", server, emitter)

    def start(self) -> None:
        self._fast_worker.start()
        self._slow_worker.start()

    def stop(self) -> None:
        self._fast_worker.stop()
        self._slow_worker.stop()

    def submit(self, envelope: Envelope[SqlCommand]) -> None:
        worker = (
            self._slow_worker if may_take_long(envelope.message) else self._fast_worker
        )
        worker.submit(envelope)


def may_take_long(command: SqlCommand) -> bool:
    """Return True for slow commands. Logical decoding reads WAL, and creating a logical
    slot waits for running transactions.
    """
    match command:
        case CreateSlot(slot_type=slot_type):
            return slot_type == "logical"
        case AdvanceSlot(database=database):
            return database is not None
        case DropSlot(then_checkpoint=then_checkpoint):
            return then_checkpoint
        case CompareLogicalSlots():
            return True  # the leader might not respond
        case _:
            return False


def _is_urgent(command: SqlCommand) -> bool:
    """Return True if commits or a failover may wait for the command. No such command
    depends on a slot.
    """
    return isinstance(
        command, SetSynchronousStandbys | ResumeReplay | StopReceiving | ReceiveAgain
    )


class _Worker:
    """A worker thread, which holds a session only while it executes a command."""

    def __init__(self, name: str, server: LocalServer, emitter: Emitter) -> None:
        self._server = server
        self._emitter = emitter
        self._inbox: queue.PriorityQueue[
            tuple[bool, int, Envelope[SqlCommand] | None]
        ] = queue.PriorityQueue()
        """Whether each command can wait, its number, and the command or None to exit."""

        self._numbers = itertools.count()
        self._cancel = CancelToken()
        self._sessions = ExecutorSession(server)
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._cancel.cancel("the daemon is shutting down")
        self._inbox.put((True, next(self._numbers), None))
        self._thread.join()
        self._cancel.close()

    def submit(self, envelope: Envelope[SqlCommand]) -> None:
        can_wait = not _is_urgent(envelope.message)
        self._inbox.put((can_wait, next(self._numbers), envelope))

    def _run(self) -> None:
        while (envelope := self._inbox.get()[-1]) is not None:
            outcomes: tuple[Message, ...]
            try:
                outcomes = self._perform(envelope.message)
            except (
                SessionFailed,
                StatementFailed,
                OperationError,
                StillReceiving,
                OSError,
            ) as error:
                outcomes = failure_outcomes(envelope.message, str(error))
            except Cancelled:
                break
            except Exception as error:  # the thread must survive any error
                logger.exception("An SQL command failed unexpectedly.")
                outcomes = failure_outcomes(envelope.message, repr(error))
            finally:
                self._sessions.release()
            for outcome in outcomes:
                self._emitter.emit(outcome, envelope)

    def _perform(self, command: SqlCommand) -> tuple[Message, ...]:
        match command:
            case SetSynchronousStandbys():
                return (
                    set_synchronous_standbys(
                        self._server, self._get_session, command, self._cancel
                    ),
                )
            case CreateSlot(slot_type="logical", database=database):
                with self._own_session(database) as request:
                    return (create_slot(request, command),)
            case CreateSlot():
                return (create_slot(self._request(), command),)
            case DropSlot(then_checkpoint=True):
                with self._own_session(None) as request:
                    return (drop_slot(request, command),)
            case DropSlot():
                return (drop_slot(self._request(), command),)
            case AdvanceSlot(database=None):
                return (advance_slot(self._request(), command),)
            case AdvanceSlot(database=database):
                with self._own_session(database) as request:
                    return (advance_slot(request, command),)
            case AlterSlot(database=database):
                with self._own_session(database, with_replication=True) as request:
                    return (alter_slot(request, command),)
            case SetSynchronizedSlots():
                return (
                    set_synchronized_slots(
                        self._server, self._get_session, command, self._cancel
                    ),
                )
            case CompareLogicalSlots():
                options = self._server.options
                compared = compare_logical_slots(options, command, self._cancel)
                if any(slot.failover for slot in compared.slots):
                    self._wake_postmaster()
                return (compared,)
            case ResumeReplay():
                self._resume_replay()
                return ()
            case StopReceiving():
                return (
                    stop_receiving(
                        self._server, self._get_session, command, self._cancel
                    ),
                )
            case ReceiveAgain(revision=revision):
                resume_receiving(
                    self._server, self._get_session, revision, self._cancel
                )
                return ()
            case _:
                assert_never(command)

    def _request(self) -> SlotRequest:
        return SlotRequest(self._get_session(), self._cancel)

    @contextlib.contextmanager
    def _own_session(
        self, database: str | None, *, with_replication: bool = False
    ) -> Iterator[SlotRequest]:
        """Open a session for one operation on a logical slot, which can take minutes and
        needs the slot's database. Raises SessionFailed and Cancelled.
        """
        session = self._server.connect(
            APPLICATION_NAME,
            statement_timeout=0,
            timeout=CONNECT_TIMEOUT,
            cancel=self._cancel,
            database=database,
            with_replication=with_replication,
        )
        with contextlib.closing(session):
            yield SlotRequest(session, self._cancel)

    def _wake_postmaster(self) -> None:
        """Open and close a connection, so that the postmaster starts the slot sync
        worker if it is not running. An idle postmaster checks that only once a minute.
        """
        with contextlib.suppress(SessionFailed), self._own_session(None):
            pass

    def _resume_replay(self) -> None:
        session = self._get_session()
        session.query(
            RESUME_REPLAY,
            timeout=QUERY_TIMEOUT,
            cancel=self._cancel,
        )

    def _get_session(self) -> PostgresSession:
        """Return the shared session. Raises SessionFailed and Cancelled."""
        return self._sessions.get(self._cancel)


def failure_outcomes(command: SqlCommand, error: str) -> tuple[SqlOutcome, ...]:
    """Return the failure outcome for a command, or only log the error if the command
    has no outcome.
    """
    match command:
        case SetSynchronousStandbys(value=value):
            return (SynchronousStandbysRefused(value=value, error=error),)
        case CreateSlot(name=name):
            return (SlotRefused(name=name, change="created", error=error),)
        case DropSlot(name=name):
            return (SlotRefused(name=name, change="dropped", error=error),)
        case AdvanceSlot(name=name):
            return (SlotRefused(name=name, change="advanced", error=error),)
        case AlterSlot(name=name):
            return (SlotRefused(name=name, change="altered", error=error),)
        case SetSynchronizedSlots(names=names):
            return (SynchronizedSlotsRefused(names=names, error=error),)
        case CompareLogicalSlots():
            return (
                LogicalSlotsCompared(
                    slots=(), feedback_xmin=None, oldest_wal=None, error=error
                ),
            )
        case ResumeReplay():
            logger.warning("Could not resume WAL replay: %s.", error)
            return ()
        case StopReceiving(revision=revision):
            return (ReceivingGoesOn(revision=revision, error=error),)
        case ReceiveAgain():
            logger.warning("Could not resume streaming replication: %s.", error)
            return ()
        case _:
            assert_never(command)
