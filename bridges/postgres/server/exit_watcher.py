"""A thread that detects process exits within milliseconds."""

import logging
import os
import select
import threading
from collections.abc import Callable

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.host.oom import OomKills
from regnal.bridges.host.pidfd import open_process
from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.server.postmaster import PostmasterHandle, killing_orphans
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.postgres import PostmasterExited

logger = logging.getLogger(__name__)


class ExitWatcher:
    """Watcher for the exit of the postmaster and of any other registered process."""

    def __init__(
        self, server: LocalServer, emitter: Emitter, on_exit: Callable[[], None]
    ) -> None:
        self._server = server
        self._emitter = emitter
        self._on_exit = on_exit
        self._lock = threading.Lock()
        self._waiting: dict[int, Callable[[], None]] = {}
        self._wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self.oom_kills: OomKills | None = None
        """OOM kill counter for the postmaster, or None if no postmaster has been found
        yet.
        """

        self._stopping = False
        self._thread = threading.Thread(
            target=self._run, name="postgres-exit-watcher", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping = True
        os.eventfd_write(self._wake, 1)
        self._thread.join()

    def watch_postmaster(self, postmaster: PostmasterHandle) -> None:
        kills = OomKills(postmaster.pid)
        self.oom_kills = kills
        self._watch(
            postmaster.descriptor, lambda: self._on_postmaster_exit(postmaster, kills)
        )

    def watch_process(self, pid: int, callback: Callable[[], None]) -> None:
        """Run the callback when the process exits. It runs in the watcher thread and
        must not block.
        """
        try:
            descriptor = open_process(pid)
        except ProcessLookupError:
            callback()
            return

        def close_and_notify() -> None:
            os.close(descriptor)
            callback()

        self._watch(descriptor, close_and_notify)

    def _watch(self, descriptor: int, callback: Callable[[], None]) -> None:
        with self._lock:
            self._waiting[descriptor] = callback
        os.eventfd_write(self._wake, 1)

    def _run(self) -> None:
        while not self._stopping:
            poll = select.poll()
            poll.register(self._wake, select.POLLIN)
            with self._lock:
                for descriptor in self._waiting:
                    poll.register(descriptor, select.POLLIN)
            for descriptor, _ in poll.poll():
                if descriptor == self._wake:
                    os.eventfd_read(self._wake)
                    continue
                with self._lock:
                    callback = self._waiting.pop(descriptor)
                try:
                    callback()
                except Exception:  # the thread must survive any error
                    logger.exception("Could not handle the exit of a process.")

    def _on_postmaster_exit(
        self, postmaster: PostmasterHandle, kills: OomKills
    ) -> None:
        counts = kills.count()  # before it is reaped
        status = postmaster.exit_status()
        data_dir = postmaster.data_dir
        # The disk may have been full, so measure free space before any file is removed
        # or released by the children.
        disks = tuple(measure_free_space((data_dir, wal_directory(data_dir))))
        killed_by = -status if status is not None and status < 0 else None
        # The postmaster's children can write until they are killed.
        with killing_orphans(data_dir) as are_killed:
            if not are_killed:
                logger.error(
                    "Children of the dead postmaster have not exited; check for processes "
                    "that hang in the kernel (state D).",
                    extra={"pid": postmaster.pid},
                )
            self._server.record_change()
            self._emitter.emit(
                PostmasterExited(
                    pid=postmaster.pid,
                    exit_status=None if killed_by is not None else status,
                    signal=killed_by,
                    expected=postmaster.stop_expected or postmaster.is_single_user,
                    control=read_control_data(self._server.options),
                    oom_killed=kills.was_killed(counts, status),
                    disks=disks,
                )
            )
            self._on_exit()
