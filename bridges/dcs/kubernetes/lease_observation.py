"""Determine lease expiry locally, because Kubernetes annotations never expire."""

import threading
from collections.abc import Mapping

from regnal.bridges.dcs.json_values import replace_surrogates
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.kubernetes.objects import (
    HOLDER_SESSION,
    LeaseHolder,
    parse_holder,
)
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant

LEASE_ANNOTATIONS = (
    "leader",
    "acquireTime",
    "renewTime",
    "ttl",
    "transitions",
    HOLDER_SESSION,
)
"""The annotations that make up the lease. Every renewal changes `renewTime`. Other
programs also annotate the object, which must not keep a dead leader's lease alive.
"""


class LeaseObserver:
    """Tracks when this process last saw the lease in the leader object change."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._seen: Mapping[str, str] | None = None
        self._changed_at: Instant = 0.0

    def observe(self, annotations: Mapping[str, str]) -> LeaseHolder | None:
        """Record the annotations and return the lease holder, or None if the lease is
        free or has expired.
        """
        lease = lease_of(annotations)
        with self._lock:
            now = self._clock()
            if lease != self._seen:
                self._seen, self._changed_at = lease, now
            holder = parse_holder(annotations)
            if holder is None or now >= self._changed_at + holder.ttl:
                return None
            return holder

    def has_expired(self, annotations: Mapping[str, str]) -> bool:
        """Return True if the annotations hold the lease that was observed last, and that
        lease has expired.
        """
        with self._lock:
            holder = parse_holder(annotations)
            if holder is None or lease_of(annotations) != self._seen:
                return False
            return self._clock() >= self._changed_at + holder.ttl

    def expires_at(self) -> Instant | None:
        """Return the time at which the lease expires unless renewed, or None if there
        is no holder.
        """
        with self._lock:
            holder = parse_holder(self._seen or {})
            return None if holder is None else self._changed_at + holder.ttl


def lease_of(annotations: Mapping[str, str]) -> Mapping[str, str]:
    return {
        name: annotations[name] for name in LEASE_ANNOTATIONS if name in annotations
    }


def leader_key(holder: LeaseHolder) -> StoredKey:
    """Build the leader key for a snapshot, with a revision that renewals do not change."""
    session = holder.session or holder.acquired_at
    return StoredKey(
        replace_surrogates(holder.name), f"{holder.transitions}-{session}", session
    )
