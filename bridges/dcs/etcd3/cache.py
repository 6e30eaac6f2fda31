"""Cache of the cluster's keys in etcd API v3, with detection of a lagging watch."""

import math
import threading
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import NamedTuple

from regnal.bridges.dcs.etcd3.protocol import Header, KeyValue
from regnal.bridges.dcs.keys import KeySnapshot, StoredKey
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import StorePosition

MAX_WATCH_LAG: Seconds = 1.0
"""Time within which the watch must deliver a known change. Otherwise, it is considered
dead.
"""


class WatchEvent(NamedTuple):
    key: KeyValue
    is_deletion: bool


class WatchCache:
    """A cache that one watch updates and any thread may read."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._keys: Mapping[str, StoredKey] = MappingProxyType({})
        self._revision = 0
        self._position = StorePosition(revision=0)
        """Position of the last delivered change, which may be earlier than `_revision`."""

        self._is_alive = False
        self._expected = 0
        self._expected_since: Instant = 0.0
        self.confirmed_at: Instant = -math.inf
        """Time of the last read of one key that showed that no change is missing."""

    @property
    def revision(self) -> int:
        """The revision up to which all changes are known."""
        return self._revision

    @property
    def is_alive(self) -> bool:
        """True while a watch is updating the cache."""
        return self._is_alive

    @property
    def keys(self) -> Mapping[str, StoredKey]:
        """The cached keys by full path. The mapping is never modified in place."""
        return self._keys

    @property
    def snapshot(self) -> KeySnapshot:
        """The current snapshot. Only the watch thread may use this property."""
        return KeySnapshot(self._keys, self._position)

    def load(self, found: Iterable[KeyValue], header: Header) -> None:
        """Replace the cache with a read of all keys, from which the watch continues."""
        with self._lock:
            self._keys = to_stored_keys(found)
            self._revision = header.revision
            self._position = header_position(header)
            # An etcd restored from a backup will never deliver the later revisions.
            self._expected = 0
            self._is_alive = True

    def apply(self, events: Iterable[WatchEvent], revision: int) -> None:
        """Apply watch events. `revision` is etcd's revision when it sent them."""
        with self._lock:
            keys = dict(self._keys)
            # The position advances only to the last event, since later changes are not
            # yet known.
            delivered = self._position.revision
            for event in events:
                delivered = max(delivered, event.key.mod_revision)
                if event.is_deletion:
                    keys.pop(event.key.path, None)
                else:
                    keys[event.key.path] = event.key.to_stored_key()
            self._keys = MappingProxyType(keys)
            self._revision = max(self._revision, revision)
            self._position = self._position.model_copy(update={"revision": delivered})

    def mark_stale(self) -> None:
        """Record that the watch has stopped, so the cache may be stale from now on."""
        with self._lock:
            self._is_alive = False

    def compare(self, found: Iterable[KeyValue], revision: int, now: Instant) -> None:
        """Compare the result of a read with the cache.

        If they match, the cache is valid up to `revision`. Otherwise, the watch must
        deliver the difference soon (see `is_lagging`).
        """
        keys = to_stored_keys(found)
        with self._lock:
            if keys == self._keys:
                self._revision = max(self._revision, revision)
        self.expect(revision, now)

    def confirm(self, revision: int, asked_at: Instant) -> None:
        """Record etcd's revision from a quorum read of one key.

        Every change raises the revision, so none is missing if the cache has reached it.
        """
        with self._lock:
            if self._is_alive and revision == self._revision:
                self.confirmed_at = asked_at

    def expect(self, revision: int, now: Instant) -> None:
        """Record that the watch must deliver a change made at or before `revision`."""
        with self._lock:
            if self._revision < revision and self._expected <= self._revision:
                self._expected = revision
                self._expected_since = now

    def is_lagging(self, now: Instant) -> bool:
        with self._lock:
            is_waiting = self._is_alive and self._revision < self._expected
            return is_waiting and now > self._expected_since + MAX_WATCH_LAG


def header_position(header: Header) -> StorePosition:
    """Return the DCS position given by the response header of a read of all keys."""
    return StorePosition(revision=header.revision, store=header.cluster or None)


def to_stored_keys(found: Iterable[KeyValue]) -> Mapping[str, StoredKey]:
    return MappingProxyType({each.path: each.to_stored_key() for each in found})
