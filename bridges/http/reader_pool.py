"""A thread pool for blocking reads on behalf of HTTP clients. Each thread passes data
to the event loop only as fast as its client consumes it.
"""

import asyncio
import logging
import queue
import threading
import time
from collections.abc import AsyncGenerator, Callable, Generator, Iterator

from regnal.messages.base import Seconds

logger = logging.getLogger(__name__)

CHUNKS_AHEAD = 4
"""Maximum number of chunks read ahead of the client."""

STOP_TIMEOUT: Seconds = 1


class ReaderPool:
    """A fixed pool of reader threads, which are all started together."""

    def __init__(self, name: str, count: int) -> None:
        """`count` is the number of threads, and thus of concurrent clients."""
        self._jobs: queue.SimpleQueue[ChunkTransfer | None] = queue.SimpleQueue()
        self._free = threading.Semaphore(count)
        self._threads = [
            threading.Thread(target=self._work, name=f"{name}-{number}", daemon=True)
            for number in range(count)
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop the threads and wait briefly for them. A thread that is stuck in a read
        does not prevent the daemon from exiting.
        """
        for _ in self._threads:
            self._jobs.put(None)
        deadline = time.monotonic() + STOP_TIMEOUT
        for thread in self._threads:
            if thread.is_alive():
                thread.join(max(0.0, deadline - time.monotonic()))

    def read(self, open_chunks: Callable[[], Iterator[bytes]]) -> ChunkTransfer:
        """Call the function and stream the nonempty chunks of the iterator that it
        returns.

        Propagate its ValueError. Raise BlockingIOError if all threads are busy.
        """
        if not self._free.acquire(blocking=False):
            raise BlockingIOError
        try:
            source = open_chunks()
        except ValueError:
            self._free.release()
            raise
        transfer = ChunkTransfer(source, asyncio.get_running_loop())
        self._jobs.put(transfer)
        return transfer

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            try:
                job.run()
            except OSError as error:
                logger.warning("Could not read the journal for a client: %s.", error)
            except Exception:  # top level of the thread: keep serving
                logger.exception("Reading the journal for a client failed.")
            finally:
                self._free.release()


class ChunkTransfer:
    """The transfer of one client's data from a pool thread to the event loop."""

    def __init__(
        self, source: Iterator[bytes], loop: asyncio.AbstractEventLoop
    ) -> None:
        self._source = source
        self._loop = loop
        self._chunks: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._capacity = threading.Semaphore(CHUNKS_AHEAD)
        self._canceled = threading.Event()

    def cancel(self) -> None:
        self._canceled.set()
        self._capacity.release()

    async def chunks(self) -> AsyncGenerator[bytes]:
        try:
            while (chunk := await self._chunks.get()) is not None:
                self._capacity.release()
                yield chunk
        finally:
            self.cancel()

    def run(self) -> None:
        """Read the chunks and pass them to the event loop. This runs in a pool thread."""
        try:
            for chunk in self._source:
                if self._canceled.is_set():
                    return
                if chunk:
                    self._capacity.acquire()
                    self._put(chunk)
        finally:
            if isinstance(self._source, Generator):
                # The generator may hold open files.
                self._source.close()
            self._put(None)

    def _put(self, chunk: bytes | None) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._chunks.put_nowait, chunk)
