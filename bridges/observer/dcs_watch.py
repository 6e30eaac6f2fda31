"""Watch a cluster's keys in the DCS, and measure the DCS's response time."""

import logging
import threading
from collections.abc import Callable

from regnal.bridges.dcs.interface import DCSReader, DCSUnavailable
from regnal.bridges.dcs.read_timeout import DEFAULT_RETRY_TIMEOUT
from regnal.bridges.dcs.snapshot_order import SnapshotEmitter
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import Command, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.observer import StoreDelayed

logger = logging.getLogger(__name__)

PROBE_INTERVAL: Seconds = 5.0
"""Interval between latency probes. The load is negligible, since each daemon sends a
request every ten seconds.
"""

READ_TIMEOUT: Seconds = DEFAULT_RETRY_TIMEOUT
SLOW_THRESHOLD: Seconds = 1.0
"""Response time above which a delay is reported."""

RETRY_DELAY: Seconds = 1.0
"""Delay before a stopped watch is restarted."""

JOIN_TIMEOUT: Seconds = 2.0


class DCSWatch:
    name: PartName = "dcs"
    performs: tuple[type[Command], ...] = ()

    def __init__(self, dcs: DCSReader, emitter: Emitter, clock: Clock) -> None:
        self._dcs = dcs
        self._emitter = emitter
        self._clock = clock
        self._views = SnapshotEmitter(dcs, emitter, clock)
        self._stopping = threading.Event()
        self._threads = (
            self._thread("store-watch", self._watch),
            self._thread("store-pulse", self._probe),
        )

    @property
    def newest(self) -> ClusterView | None:
        return self._views.newest

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._stopping.set()
        self._dcs.close()
        for thread in self._threads:
            thread.join(JOIN_TIMEOUT)

    def _thread(self, name: str, step: Callable[[], Seconds]) -> threading.Thread:
        def run() -> None:
            delay = 0.0
            while not self._stopping.wait(delay):
                delay = RETRY_DELAY
                try:
                    delay = step()
                except DCSUnavailable as error:
                    if not self._stopping.is_set():
                        self._views.record_failure(
                            str(error), is_denied=error.is_denied
                        )
                except Exception:  # top level of the thread
                    logger.exception("Could not read the DCS; will retry.")
                    self._views.record_failure(
                        "internal error of the observer", is_denied=False
                    )

        return threading.Thread(target=run, name=name, daemon=True)

    def _watch(self) -> Seconds:
        self._dcs.watch(self._views.accept)
        return RETRY_DELAY

    def _probe(self) -> Seconds:
        started_at = self._clock()
        view = self._dcs.read(started_at + READ_TIMEOUT)
        duration = self._clock() - started_at
        if duration > SLOW_THRESHOLD:
            self._emitter.emit(StoreDelayed(took=round(duration, 3)))
        self._views.accept(view)
        return PROBE_INTERVAL
