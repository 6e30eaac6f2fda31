"""Tells when clients of our own server wait for it in vain.

What they do is done in threads of their own, which may never come back.  The one here
only looks how long they have been away, and counts no time in which it did not run
itself: who stood still has seen nothing.

A short `frozen_after` shortens all times here alike (`pace_for`).
"""

import logging
import threading
import time
from collections.abc import Callable

from regnal.bridges.contract import Voice
from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.programs.processes import child_pids, runs_no_more
from regnal.bridges.postgres.programs.programs import CancelToken
from regnal.bridges.postgres.server.client import Client, write_beside_the_wal
from regnal.bridges.postgres.server.postmaster import Postmaster
from regnal.bridges.postgres.server.server import Server
from regnal.messages.base import Seconds
from regnal.messages.reasons import because
from regnal.messages.service import (
    MISSING,
    TELL_AFTER,
    ServerKilled,
    ServiceObserved,
    Step,
)

EVERY: Seconds = 2.0
"""How often a client is played while all is well."""

DISK_EVERY: Seconds = 10.0
TICK: Seconds = 1.0
"""Between two looks while somebody is waited for, or no server runs."""

DISK_IS_SLOW: Seconds = 2.0
TELL_AGAIN_AFTER = 1.05
"""Times what was told last; a silence that lasts for hours is no news each second."""

TELL_AT_LEAST_EVERY: Seconds = 10.0
"""So that nobody acts on what was true long ago."""

logger = logging.getLogger(__name__)


class Errand:
    """Something that is done now and then, and may take for ever."""

    def __init__(self, name: str, every: Seconds, do: Callable[[], bool]) -> None:
        self._do = do
        self._every = every
        self._is_wanted = threading.Event()
        self._is_over = False
        self._is_under_way = False
        self._due_at = 0.0
        self.silent_for: Seconds = 0.0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> bool:
        """Whether it is over; it may never be."""
        self._is_over = True
        self._is_wanted.set()
        self._thread.join(TICK)
        return not self._thread.is_alive()

    def look(self, ran: Seconds, pace: float) -> None:
        """After `ran` seconds more: wait on, or send it off if it is due."""
        if self._is_under_way:
            self.silent_for += ran
            return
        self.silent_for = 0.0
        if time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + self._every * pace
            self._is_under_way = True
            self._is_wanted.set()

    def _run(self) -> None:
        while True:
            self._is_wanted.wait()
            self._is_wanted.clear()
            if self._is_over:
                return
            try:
                while not self._do():
                    pass  # nobody answered: that is one silence, however often we ask
            except Cancelled:
                return
            except Exception:  # the edge of the thread
                logger.exception("What clients find was not tried.")
            self._is_under_way = False


class Visits:
    """Of a client to one server.  Whoever waits for an answer of that one says nothing of
    the next."""

    def __init__(self, server: Server) -> None:
        self._cancel = CancelToken()
        self.client = Client(server, self._cancel)
        self.errand = Errand("postgres-client", EVERY, self.client.is_served)
        self.errand.start()

    def end(self) -> None:
        self._cancel.cancel("the server or the daemon ends")
        if self.errand.stop():
            self.client.close()
            self._cancel.close()


class ServiceWatch:
    def __init__(self, server: Server, voice: Voice) -> None:
        self._server = server
        self._voice = voice
        self._postmaster: Postmaster | None = None
        self._visits: Visits | None = None
        """To that one; None: nobody has to be served."""

        self._killed: Postmaster | None = None
        """That was told to be."""

        self._disk = Errand(
            "postgres-disk", DISK_EVERY, lambda: write_beside_the_wal(server)
        )
        self._stopping = threading.Event()
        self._told_for: Seconds = 0.0
        """How long the silence was when it was told last; 0: there is none."""

        self._thread = threading.Thread(
            target=self._run, name="postgres-service", daemon=True
        )

    def start(self) -> None:
        self._disk.start()
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()
        self._end_visits()
        self._disk.stop()

    def _run(self) -> None:
        looked_at = time.monotonic()
        while not self._stopping.wait(self._nap * (pace := self._server.options.pace)):
            now = time.monotonic()
            ran, looked_at = min(now - looked_at, 2 * TICK * pace), now
            try:
                self._look(ran, pace)
            except Exception:  # the edge of the thread
                logger.exception("It was not seen whether clients are served.")

    @property
    def _nap(self) -> Seconds:
        """While all is well there is nothing to look at between two visits."""
        visits = self._visits
        is_well = visits is not None and not visits.errand.silent_for
        return EVERY if is_well and not self._disk.silent_for else TICK

    def _look(self, ran: Seconds, pace: float) -> None:
        postmaster = self._server.postmaster()
        if postmaster is None or postmaster.stop_expected:
            self._end_visits()
            self._tell(0.0, None)
            if postmaster is not None:
                self._tell_of_the_killed(postmaster)
            return
        if self._visits is None or postmaster != self._postmaster:
            self._end_visits()
            self._postmaster, self._visits = postmaster, Visits(self._server)
        client, visit = self._visits.client, self._visits.errand
        client.disk_is_silent = self._disk.silent_for >= DISK_IS_SLOW * pace
        visit.look(ran, pace)
        self._disk.look(ran, pace)
        if visit.silent_for >= TELL_AFTER * pace:
            self._tell(visit.silent_for, client.waits_for)
        elif self._disk.silent_for >= TELL_AFTER * pace and client.is_at_a_standby:
            # On a primary it is for a commit to show whether that matters.
            self._tell(self._disk.silent_for, "disk")
        else:
            self._tell(0.0, None)

    def _tell_of_the_killed(self, postmaster: Postmaster) -> None:
        if postmaster == self._killed or not runs_no_more(postmaster.pid):
            return
        # It has no more children from now on.
        if all(map(runs_no_more, child_pids(postmaster.pid))):
            self._killed = postmaster
            self._voice.say(ServerKilled(postmaster_pid=postmaster.pid))

    def _end_visits(self) -> None:
        visits, self._visits = self._visits, None
        if visits is not None:
            visits.end()

    def _tell(self, silent_for: Seconds, waits_for: Step | None) -> None:
        told = self._told_for
        due = min(told * TELL_AGAIN_AFTER, told + TELL_AT_LEAST_EVERY)
        is_news = silent_for >= due if silent_for and told else silent_for != told
        if waits_for is not None and not told:
            logger.warning("%s.", because("CLIENTS_WAIT", step=MISSING[waits_for]))
        elif waits_for is None and told:
            logger.warning("Clients can use PostgreSQL again, or it has ended.")
        if is_news:
            self._told_for = silent_for
            self._voice.say(ServiceObserved(silent_for=silent_for, waits_for=waits_for))
