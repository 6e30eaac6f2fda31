"""Pass messages from the event loop, which must never block, to the bus, which can."""

import threading
from collections import deque
from collections.abc import Callable

from regnal.bridges.http.loops import STOP_TIMEOUT
from regnal.messages.base import Message

MAX_QUEUED_MESSAGES = 1000
"""Maximum number of waiting messages of one type. Further requests get status 503."""


class MessageSender:
    """Emits messages from a separate thread. The types take turns, so that a flood of one
    type neither delays nor displaces another, such as the leader's failsafe request.
    """

    def __init__(self, emit: Callable[[Message], None]) -> None:
        self._emit = emit
        self._changed = threading.Condition()
        self._queues: dict[type[Message], deque[Message]] = {}
        """The queues that are not empty, in the order of their turns."""

        self._is_stopping = False
        self._thread = threading.Thread(target=self._run, name="http-say", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        with self._changed:
            self._is_stopping = True
            self._changed.notify()
        if self._thread.is_alive():
            self._thread.join(STOP_TIMEOUT)

    def emit(self, message: Message) -> bool:
        """Queue a message. Return False if the queue for its type is full."""
        with self._changed:
            queue = self._queues.setdefault(type(message), deque())
            if len(queue) >= MAX_QUEUED_MESSAGES:
                return False
            queue.append(message)
            self._changed.notify()
        return True

    def _run(self) -> None:
        while (message := self._take()) is not None:
            self._emit(message)

    def _take(self) -> Message | None:
        """Wait for the next message. Return None after the last one at shutdown."""
        with self._changed:
            self._changed.wait_for(lambda: self._queues or self._is_stopping)
            if not self._queues:
                return None
            message_type = next(iter(self._queues))
            queue = self._queues.pop(message_type)
            if len(queue) > 1:
                self._queues[message_type] = queue
            return queue.popleft()
