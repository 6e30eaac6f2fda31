"""A lane: a thread for the orders of bridges that carry them out before they return.

The guard may have to be started anew, and a watchdog's driver may take seconds.  The member
must go on deciding meanwhile: it may have to stop PostgreSQL for just that reason.
"""

import logging
import threading
from queue import SimpleQueue

from regnal.bridges.contract import Bridge
from regnal.messages.base import Command, Seconds
from regnal.messages.envelope import Envelope, PartName

logger = logging.getLogger(__name__)

LAST_ORDERS_WITHIN: Seconds = 5.0
"""For what is still to be done at the end, such as to disarm the guard."""


class Lane:
    """Its bridges as one (see `bridges.contract.Bridge`); their orders keep their order."""

    def __init__(self, name: PartName, *bridges: Bridge) -> None:
        self.name = name
        self._bridges = bridges
        self._performers = {word: one for one in bridges for word in one.performs}
        self.performs = tuple(self._performers)
        self._orders: SimpleQueue[Envelope[Command] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        for bridge in self._bridges:
            bridge.start()
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        self._orders.put(envelope)

    def stop(self) -> None:
        self._orders.put(None)
        self._thread.join(LAST_ORDERS_WITHIN)
        for bridge in reversed(self._bridges):
            bridge.stop()

    def _run(self) -> None:
        while (order := self._orders.get()) is not None:
            try:
                self._performers[type(order.message)].perform(order)
            except Exception:  # the edge of the thread
                logger.exception("An order failed for a reason that nobody foresaw.")
