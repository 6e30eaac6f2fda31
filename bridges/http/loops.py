"""An asyncio event loop that runs in a dedicated thread."""

import asyncio
import logging
import ssl
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from regnal.messages.base import Seconds

try:
    import uvloop
except ImportError:  # uvloop is available only for CPython
    new_event_loop: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop
else:
    new_event_loop = uvloop.new_event_loop

logger = logging.getLogger(__name__)

STOP_TIMEOUT: Seconds = 5


class LoopThread:
    """Runs one event loop until stopped."""

    def __init__(self, name: str) -> None:
        self.loop = new_event_loop()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive()

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Cancel all tasks and stop the thread. Do not call this from the loop's own
        thread.
        """
        if not self._thread.is_alive():
            return
        self.run(_cancel_all())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(STOP_TIMEOUT)

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the loop and return its result. Its exceptions propagate
        to the caller.
        """
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(
            STOP_TIMEOUT
        )

    def submit(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Start a coroutine in the loop without waiting for it."""
        if self._thread.is_alive():
            asyncio.run_coroutine_threadsafe(coroutine, self.loop)
        else:
            coroutine.close()

    def call(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback in the loop. Do nothing if the thread is not running."""
        if self._thread.is_alive():
            self.loop.call_soon_threadsafe(callback, *arguments)

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        self.loop.set_exception_handler(_log_loop_error)
        try:
            self.loop.run_forever()
        finally:
            self.loop.close()


async def _cancel_all() -> None:
    tasks = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _log_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an unhandled error. Client errors such as a reset connection or a failed TLS
    handshake are logged only at debug level (REST-43, P-REST-18).
    """
    error = context.get("exception")
    if isinstance(error, OSError | ssl.SSLError):
        logger.debug("%s: %s", context.get("message"), error)
        return
    logger.error("%s", context.get("message"), exc_info=error)
