"""A Consul session that lasts as long as its key is renewed.

The leader key and the member key have separate sessions, so that a leader key that was
handed over can expire while the member key is still renewed.
"""

import threading

from regnal.bridges.dcs.consul.client import ConsulClient, SessionGone
from regnal.bridges.dcs.consul.session_options import (
    KeyKind,
    RenewedSession,
    SessionOpener,
)
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds


class ConsulSessionHolder:
    """Thread-safe holder of the session for one key."""

    def __init__(
        self, client: ConsulClient, name: str, clock: Clock, kind: KeyKind
    ) -> None:
        """`name` is the session's human-readable name, and `kind` identifies the key
        that it holds.
        """
        self._client = client
        self._opener = SessionOpener(client, name, kind)
        self._clock = clock
        self._lock = threading.Lock()
        self._ttl: Seconds = 0.0
        self._asked_at: Instant = 0.0
        self.timer: str | None = None
        """The timer of the session that was opened last, if it has one."""

        self._opened: set[str] = set()
        self.current: str | None = None
        """The session ID, or None if no session has been opened or it was abandoned."""

    def renew(
        self, ttl: Seconds, deadline: Instant, max_age: Seconds = 0.0
    ) -> RenewedSession:
        """Renew the session, or open a new one and let the previous one expire.

        Send no request if the last renewal is younger than the given maximum age.
        """
        with self._lock:
            if self.current is not None and self._ttl == ttl:
                if self._clock() < self._asked_at + max_age:
                    return RenewedSession(self.current, self._asked_at, self.timer)
                try:
                    renewed = self._client.renew_session(self.current, deadline)
                    if self.timer is not None:
                        self._client.renew_session(self.timer, deadline)
                    self._asked_at = renewed.asked_at
                    return RenewedSession(self.current, self._asked_at, self.timer)
                except SessionGone:
                    self.current = None
            opened = self._opener.open(ttl, deadline)
            self.current, self._asked_at, self.timer = opened
            self._ttl = ttl
            self._opened.add(opened.session)
            return opened

    def may_be_local(self, session: str | None) -> bool:
        """Return True if this run of the daemon opened `session`, or has not opened any
        yet. In that case, `session` may be from an earlier run.
        """
        with self._lock:
            return not self._opened or session in self._opened

    def abandon(self, session: str) -> None:
        """Abandon `session`, so that the next renewal opens a new one."""
        with self._lock:
            if self.current == session:
                self.current = None
