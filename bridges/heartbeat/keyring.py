"""The keys that sign the datagrams between members.

Datagrams are signed with the cluster key. Members with different keys discard each other's
datagrams. That is safe: the leader then forbids takeovers, as it does after any other loss of
datagrams.
"""

import secrets
import threading

from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

KEY_BYTES = 32

OVERLAP: Seconds = 30.0
"""How long a key is still accepted after it was replaced.  The leader's guard signs with the old
key until its daemon has seen the same change, or has started after an upgrade."""


class Keyring:
    """A thread-safe set of signing keys. They must never be put into a message, because
    messages are journaled.
    """

    def __init__(self, clock: Clock) -> None:
        """Start with a random key, which is proposed as the cluster key if the DCS has none."""
        self._clock = clock
        self._lock = threading.Lock()
        self._key = secrets.token_bytes(KEY_BYTES)
        self._accepted_until: dict[bytes, Instant] = {}

    @property
    def cluster_key(self) -> bytes:
        return self._key

    def adopt(self, key: bytes) -> None:
        """Make `key` the cluster key."""
        with self._lock:
            if key != self._key:
                self._accepted_until[self._key] = self._clock() + OVERLAP
                self._key = key

    def accepted_keys(self) -> tuple[bytes, ...]:
        """Return the keys with which a received datagram may be signed."""
        with self._lock:
            now, known = self._clock(), self._accepted_until.items()
            self._accepted_until = {key: until for key, until in known if now < until}
            return (self._key, *self._accepted_until)
