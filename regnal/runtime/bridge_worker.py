"""A worker thread for bridges that execute their commands synchronously.

Restarting the guard or calling a watchdog driver can take seconds. The actors must keep
running during that time, because that very delay may require them to stop PostgreSQL.
"""

import logging
import threading
from queue import SimpleQueue

from regnal.bridges.interface import Bridge
from regnal.messages.base import Command, Seconds
from regnal.messages.envelope import Envelope, PartName

logger = logging.getLogger(__name__)

DRAIN_TIMEOUT: Seconds = 5.0
"""Time allowed at shutdown for the remaining commands, such as disarming the guard."""


class BridgeWorker:
    """A bridge that executes the commands of several bridges in order on one thread
    (see `bridges.interface.Bridge`).
    """

    def __init__(self, name: PartName, *bridges: Bridge) -> None:
        self.name = name
        self._bridges = bridges
        self._performers = {
            command_type: one for one in bridges for command_type in one.performs
        }
        self.performs = tuple(self._performers)
        self._commands: SimpleQueue[Envelope[Command] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        for bridge in self._bridges:
            bridge.start()
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        self._commands.put(envelope)

    def stop(self) -> None:
        self._commands.put(None)
        self._thread.join(DRAIN_TIMEOUT)
        for bridge in reversed(self._bridges):
            bridge.stop()

    def _run(self) -> None:
        while (command := self._commands.get()) is not None:
            try:
                self._performers[type(command.message)].perform(command)
            except Exception:  # top level of the thread
                logger.exception("A command failed with an unexpected error.")
