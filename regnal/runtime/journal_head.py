"""Periodically report the head of the local journal (the number and hash of its last
record), for publication in the member key.

Other members record that key in their own journals. Their records then reveal whether
this journal was truncated or rewritten.
"""

import threading
from collections.abc import Callable

from regnal.bridges.interface import Emitter
from regnal.journal.appender import ChainHead
from regnal.messages.base import Command, Seconds
from regnal.messages.daemon import JournalKept
from regnal.messages.envelope import Envelope, PartName

REPORT_INTERVAL: Seconds = 300.0
"""Interval between reports, and thus the amount of journal that could be truncated
undetected. Each report costs one DCS write and one coalesced observation on every
member.
"""

FIRST_RETRY: Seconds = 1.0


class JournalHeadReporter:
    """The bridge that emits `JournalKept` when the journal has a new last record (see
    `bridges.interface.Bridge`).
    """

    name: PartName = "journal"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        emitter: Emitter,
        sync: Callable[[], ChainHead | None],
        interval: Seconds = REPORT_INTERVAL,
    ) -> None:
        """Create the bridge. `sync` is the journal writer's method that returns the
        number and hash of the last record on disk. Publishing a record that is not on
        disk would make a power failure look like tampering.
        """
        self._emitter = emitter
        self._sync = sync
        self._interval = interval
        self._stopping = threading.Event()
        self._thread = threading.Thread(
            target=self._run, name="journal-witness", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def _run(self) -> None:
        last: ChainHead | None = None
        while True:
            head = self._sync()
            if head is not None and head != last:
                self._emitter.emit(JournalKept(head=str(head)))
                last = head
            # At the start, the first record may not be on disk yet.
            delay = self._interval if last else min(self._interval, FIRST_RETRY)
            if self._stopping.wait(delay):
                return
