"""The bridge of the Citus actor.

It has three threads, because each kind of work may wait for another. One runs SQL, one reads the
groups from the DCS and sends notices, and one closes connections to former primaries.
"""

import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from queue import SimpleQueue

from regnal.bridges.citus.former_primaries import disconnect_node
from regnal.bridges.citus.groups import GroupDirectory
from regnal.bridges.citus.notifier import Notifier
from regnal.bridges.citus.session import MetadataSession
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.base import Command, Message, Seconds
from regnal.messages.citus import (
    CitusFailed,
    CitusGroupsObserved,
    CitusGroupsUnavailable,
    CloseCitusSession,
    CoordinatorNotified,
    DisconnectNode,
    NotifyCoordinator,
    ObserveCitus,
    ReadCitusGroups,
    RunCitusStatements,
)
from regnal.messages.envelope import Envelope, PartName

logger = logging.getLogger(__name__)

JOIN_TIMEOUT: Seconds = 1.0
"""Time that `stop` waits for each thread. A thread blocked on the network is abandoned."""

RESPONSE_POLL_INTERVAL: Seconds = 0.002

INTERNAL_ERROR = "internal error; see the log"

Job = Callable[[], None]


class CitusBridge:
    """The Citus implementation of `bridges.interface.Bridge`. Every command except
    `CloseCitusSession` has exactly one outcome.
    """

    name: PartName = "citus_metadata"
    performs: tuple[type[Command], ...] = (
        ObserveCitus,
        RunCitusStatements,
        CloseCitusSession,
        ReadCitusGroups,
        NotifyCoordinator,
        DisconnectNode,
    )

    def __init__(
        self,
        session: MetadataSession,
        groups: GroupDirectory,
        notifier: Notifier,
        data_dir: Path,
        emitter: Emitter,
    ) -> None:
        self._data_dir = data_dir
        self._session = session
        self._groups = groups
        self._notifier = notifier
        self._emitter = emitter
        self._cancel = CancelToken()
        """The token of all SQL commands since the session was last closed."""

        self._sql_jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._network_jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._socket_jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._queues = {
            "citus-sql": self._sql_jobs,
            "citus-groups": self._network_jobs,
            "citus-sockets": self._socket_jobs,
        }
        self._threads = [
            threading.Thread(target=_serve, args=(jobs,), name=name, daemon=True)
            for name, jobs in self._queues.items()
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        match command := envelope.message:
            case ObserveCitus() | RunCitusStatements():
                run = partial(self._run_sql, command, self._cancel)
                self._sql_jobs.put(lambda: self._emitter.emit(run(), envelope))
            case ReadCitusGroups():
                self._network_jobs.put(
                    lambda: self._emitter.emit(self._read(command), envelope)
                )
            case NotifyCoordinator():
                self._network_jobs.put(
                    lambda: self._emitter.emit(self._notify(command), envelope)
                )
            case DisconnectNode():
                disconnect = partial(disconnect_node, self._data_dir, command)
                self._socket_jobs.put(
                    lambda: self._emitter.emit(disconnect(), envelope)
                )
            case _:
                self._close_session()

    def notify_before_stop(
        self, command: NotifyCoordinator, wait: Callable[[Seconds], object]
    ) -> CoordinatorNotified:
        """Send a notice after the earlier ones, and return its outcome. `wait` sleeps for the
        given time, and raises an exception if the stop is canceled.
        """
        outcome: Future[CoordinatorNotified] = Future()
        self._network_jobs.put(lambda: outcome.set_result(self._notify(command)))
        while not outcome.done():
            wait(RESPONSE_POLL_INTERVAL)
        return outcome.result()

    def stop(self) -> None:
        self._close_session()
        for jobs in self._queues.values():
            jobs.put(None)
        for thread in self._threads:
            if thread.ident is not None:
                thread.join(JOIN_TIMEOUT)
        self._cancel.close()

    def _close_session(self) -> None:
        canceled, self._cancel = self._cancel, CancelToken()
        canceled.cancel("the session was closed")
        self._sql_jobs.put(self._session.close)
        self._sql_jobs.put(canceled.close)

    def _run_sql(
        self, command: ObserveCitus | RunCitusStatements, cancel: CancelToken
    ) -> Message:
        try:
            cancel.raise_if_cancelled()
            return self._session.perform(command, cancel)
        except Cancelled:
            return CitusFailed(error="canceled")
        except Exception:  # the actor waits for the outcome
            logger.exception("A Citus statement failed with an internal error.")
            self._session.close()
            return CitusFailed(error=INTERNAL_ERROR)

    def _read(self, command: ReadCitusGroups) -> Message:
        try:
            return CitusGroupsObserved(groups=self._groups.read(command.deadline))
        except DCSUnavailable as error:
            return CitusGroupsUnavailable(error=str(error))
        except Exception:  # the actor waits for the outcome
            logger.exception("Reading the Citus groups failed with an internal error.")
            return CitusGroupsUnavailable(error=INTERNAL_ERROR)

    def _notify(self, command: NotifyCoordinator) -> CoordinatorNotified:
        try:
            return self._notifier.send(command)
        except Exception:  # a stop may wait for the outcome
            logger.exception(
                "A notice to the Citus coordinator failed with an internal error."
            )
            return CoordinatorNotified(
                type=command.notice.type,
                coordinator=None,
                error=INTERNAL_ERROR,
                took=0.0,
            )


def _serve(jobs: SimpleQueue[Job | None]) -> None:
    while (job := jobs.get()) is not None:
        job()
