"""Run a cancellable check repeatedly in its own thread."""

import logging
import threading
from abc import ABC, abstractmethod

from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.base import Seconds


class PeriodicCheck(ABC):
    """A thread that calls `_check_if_due` after every tick until it is stopped.

    While there is nothing to check, it sleeps for `_idle_time` first, or until `_has_work` is set.

    Unlike an attempt of a `PeriodicProbe`, a check must end when `_cancel` is canceled,
    because `stop` waits for it.
    """

    def __init__(
        self, thread_name: str, logger: logging.Logger, error_text: str
    ) -> None:
        """`error_text` is logged if a check raises an unexpected exception."""
        self._logger = logger
        self._error_text = error_text
        self._cancel = CancelToken()
        self._has_work = threading.Event()
        self._thread = threading.Thread(target=self._run, name=thread_name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._cancel.cancel("the daemon is shutting down")
        self._has_work.set()
        self._thread.join()
        self._cancel.close()

    def _idle_time(self) -> Seconds:
        """Return how long no tick is needed, unless `_has_work` is set."""
        return 0.0

    @abstractmethod
    def _tick(self) -> Seconds:
        """Return the time to wait before the next call of `_check_if_due`."""

    @abstractmethod
    def _check_if_due(self) -> None: ...

    def _run(self) -> None:
        while True:
            try:
                self._has_work.wait(self._idle_time())
                self._has_work.clear()
                self._cancel.wait(self._tick())
                self._check_if_due()
            except Cancelled:
                return
            except Exception:  # the thread must survive any error
                self._logger.exception(self._error_text)
