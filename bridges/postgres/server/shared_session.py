"""The open session that all threads except the monitor borrow for their statements.

PostgreSQL reserves three connections for superusers. The daemon keeps two, this one and the
monitor's, so that an administrator can log in to a full server, and so that a promotion or a
change of the synchronous standbys needs no login. A thread that finds the session in use opens
another one for as long as it needs it. If the server refuses that, the thread waits for its turn.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    CONNECT_TIMEOUT,
    PostgresSession,
    SessionFailed,
)
from regnal.messages.base import Seconds

RETURN_WAIT: Seconds = 0.03
"""Time to wait for a borrowed session before opening another. Most uses take less."""


class SharedSession:
    """A thread-safe pool that keeps one idle session. Borrowers must not change its settings."""

    def __init__(
        self,
        connect: Callable[[Seconds, CancelToken], PostgresSession],
        postmaster: Callable[[], object],
    ) -> None:
        self._connect = connect
        self._postmaster = postmaster
        self._returned = threading.Condition()
        self._idle: tuple[PostgresSession, object] | None = None
        self._late: tuple[PostgresSession, object] | None = None
        """A session whose statement has timed out. It is kept until another one is idle."""

        self._borrowed: dict[PostgresSession, object] = {}
        """The sessions in use, each with its postmaster."""

        self.on_returned: Callable[[PostgresSession], None] = lambda session: None
        """Callback for each session that was given back. It must not block."""

    @property
    def is_missing(self) -> bool:
        """Return True if no session is idle or borrowed."""
        postmaster = self._postmaster()
        with self._returned:
            self._discard_unusable(postmaster)
            return self._idle is None and not self._borrowed

    @contextmanager
    def borrow(
        self, cancel: CancelToken, timeout: Seconds = CONNECT_TIMEOUT
    ) -> Iterator[PostgresSession]:
        """Provide a session for the duration of a block. Raises SessionFailed and Cancelled."""
        session = self.take(cancel, timeout)
        try:
            yield session
        finally:
            self.give_back(session)

    def take(
        self, cancel: CancelToken, timeout: Seconds = CONNECT_TIMEOUT
    ) -> PostgresSession:
        """Return a session, which the caller must give back. Raises SessionFailed and
        Cancelled.
        """
        deadline = time.monotonic() + timeout
        try:
            return self.take_open() or self.take_new(cancel, timeout)
        except SessionFailed:
            while (session := self.take_open()) is None:
                cancel.raise_if_cancelled()
                if self.is_missing or time.monotonic() >= deadline:
                    raise
            return session

    def take_open(self) -> PostgresSession | None:
        """Return the open session, or None if there is none or it stays in use."""
        postmaster = self._postmaster()
        with self._returned:
            self._returned.wait_for(
                lambda: self._idle is not None or not self._borrowed, RETURN_WAIT
            )
            self._discard_unusable(postmaster)
            if self._idle is None:
                return None
            (session, _), self._idle = self._idle, None
            self._borrowed[session] = postmaster
            return session

    def take_new(self, cancel: CancelToken, timeout: Seconds) -> PostgresSession:
        """Return a new session, and leave the open one to other threads. Raises SessionFailed
        and Cancelled.
        """
        postmaster = self._postmaster()
        session = self._connect(timeout, cancel)
        session.survives_timeouts = True
        with self._returned:
            self._borrowed[session] = postmaster
        return session

    def give_back(self, session: PostgresSession) -> None:
        """Keep a session that was taken, or close it if another one is already idle."""
        current = self._postmaster()
        with self._returned:
            postmaster = self._borrowed.pop(session)
            self._discard_unusable(current)
            if self._idle is None and self._late is None and session.is_late:
                self._late = (session, postmaster)
            elif self._idle is None and not session.is_busy and session.is_open:
                self.close()
                self._idle = (session, postmaster)
            else:
                session.close()
            self._returned.notify_all()
        self.on_returned(session)

    def close(self) -> None:
        """Close the session that is not borrowed."""
        with self._returned:
            for session, _ in filter(None, (self._idle, self._late)):
                session.close()
            self._idle = self._late = None

    def _discard_unusable(self, postmaster: object) -> None:
        late = self._late
        if late is not None and (late[1] != postmaster or not late[0].is_late):
            self._idle, self._late = late, None
        # An old backend can still respond after its postmaster was killed with SIGKILL (PG-20).
        idle = self._idle
        if idle is not None and (idle[1] != postmaster or not idle[0].is_open):
            self.close()
