"""The leader lease protocol for any DCS backend that supports compare-and-swap.

Each operation reads the leader key and, if the key is free or held by this member,
changes it on the condition that it is unchanged. If the condition fails, the operation
starts again. A delayed request, even from an earlier run of the daemon, therefore has
no effect, because the key has changed since.

A missing response is neither success nor rejection, so `DCSUnavailable` propagates to
the caller. The next read shows whether the change was applied, through backend-specific
markers on the key.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import DCSUnavailable, LeaseResult, SyncDraft
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import LeaderStatus, Revision
from regnal.messages.term_record import Term

ATTEMPTS = 15
"""Maximum compare-and-swap attempts for one operation. The key can change between the
read and the write because of an earlier attempt whose response was lost, or a
concurrent writer, but not this many times in a row.
"""


class LeaderRecord(Protocol):
    """The result of a quorum read of the leader key, with the metadata needed for a
    later compare-and-swap.
    """

    @property
    def holder(self) -> MemberName | None:
        """The member that holds the lease, or None if any member may acquire it."""
        ...

    @property
    def asked_at(self) -> Instant: ...


class LeaderKey[S: LeaderRecord](Protocol):
    """The backend-specific operations on the leader key.

    A change is applied only if the key still matches `seen`; otherwise the method
    returns None or False. If no response arrives, it raises DCSUnavailable, and the
    change may have been applied.
    """

    def read_for_acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> S:
        """Read the current key before `member` acquires or renews it for `ttl`."""
        ...

    def read_for_release(self, deadline: Instant) -> S:
        """Read the current key before giving it up. Also read `status`, no later than
        the key.
        """
        ...

    def last_written(self, member: MemberName) -> S | None:
        """Return the key as this process last wrote it, so that a renewal needs no
        read.

        Return None if that state is unknown or `member` does not hold the key.
        """
        ...

    def acquire(
        self, seen: S, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> Instant | None:
        """Acquire or renew the key. Return the time from which it is valid for `ttl`."""
        ...

    def hand_over(
        self, seen: S, to: MemberName, status: JsonText, ttl: Seconds, deadline: Instant
    ) -> bool:
        """Write `status` and replace the holder with `to`, marking the key as handed
        over by this process.
        """
        ...

    def release(self, seen: S, status: JsonText | None, deadline: Instant) -> bool:
        """Write `status`, unless it is None, and delete the key."""
        ...

    def is_held_locally(self, seen: S, member: MemberName) -> bool:
        """Return True if this run of the daemon acquired the key for `member`.

        If this run has not acquired it yet, a matching name is sufficient, because no
        other run can be active at the same time.
        """
        ...

    def is_handed_over(self, seen: S, to: MemberName, deadline: Instant) -> bool:
        """Return True if the key is as this process's last handover left it, even if
        that handover got no response.
        """
        ...


class SyncRecord(NamedTuple):
    document: JsonText
    revision: Revision


class LeaderKeyWithSync[S: LeaderRecord](LeaderKey[S], Protocol):
    """The leader key of a backend that can change it and `sync` in one transaction."""

    def read_with_sync(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> tuple[S, SyncRecord | None]:
        """Read the leader key before acquiring it, together with the `sync` key, which
        is None if it does not exist.
        """
        ...

    def acquire_with_sync(
        self,
        seen: S,
        sync: SyncRecord,
        member: MemberName,
        sync_document: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        """Acquire the key from another holder, and replace the document in `sync`, in
        one transaction.
        """
        ...


class LeaderLock[S: LeaderRecord]:
    """The lease operations specified by `DCS`, implemented with compare-and-swap.

    The class is thread-safe: if two threads act on the same read, one of them retries.
    """

    def __init__(
        self,
        section: str,
        key: LeaderKey[S],
        back_off: Callable[[int], object] = lambda attempt: None,
        shorten: Callable[[Seconds], Seconds | None] = lambda ttl: None,
    ) -> None:
        """Create the lock. `back_off` is called with the attempt number after each
        failed compare-and-swap. `shorten` returns `LeaseResult.shortened_to` for a TTL.
        """
        self._section = section
        self._key = key
        self._back_off = back_off
        self._shorten = shorten

    def acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        for attempt in range(ATTEMPTS):
            seen = self._key.read_for_acquire(member, ttl, deadline)
            if seen.holder not in (None, member):
                return LeaseResult(False, seen.holder, seen.asked_at)
            acquired_at = self._key.acquire(seen, member, ttl, deadline)
            if acquired_at is not None:
                return LeaseResult(True, member, acquired_at, self._shorten(ttl))
            self._back_off(attempt)
        raise self._contention_error()

    def renew(self, member: MemberName, ttl: Seconds, deadline: Instant) -> LeaseResult:
        for attempt in range(ATTEMPTS):
            seen = self._key.last_written(member)
            if seen is None:
                seen = self._key.read_for_acquire(member, ttl, deadline)
            if seen.holder != member:
                return LeaseResult(False, seen.holder, seen.asked_at)
            acquired_at = self._key.acquire(seen, member, ttl, deadline)
            if acquired_at is not None:
                return LeaseResult(True, member, acquired_at, self._shorten(ttl))
            self._back_off(attempt)
        raise self._contention_error()

    def release(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None:
        document = None if status is None else keys.status_document(status)
        for attempt in range(ATTEMPTS):
            seen = self._key.read_for_release(deadline)
            if not self._key.is_held_locally(seen, member):
                return
            if self._key.release(seen, document, deadline):
                return
            self._back_off(attempt)
        raise self._contention_error()

    def hand_over(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        document = keys.status_document(status)
        for attempt in range(ATTEMPTS):
            seen = self._key.read_for_release(deadline)
            if not self._key.is_held_locally(seen, member):
                # An earlier attempt may have succeeded.
                is_handed_over = self._key.is_handed_over(seen, to, deadline)
                return LeaseResult(is_handed_over, seen.holder, seen.asked_at)
            if self._key.hand_over(seen, to, document, ttl, deadline):
                return LeaseResult(True, to, seen.asked_at)
            self._back_off(attempt)
        raise self._contention_error()

    def withdraw(self, to: MemberName, deadline: Instant) -> LeaseResult:
        for attempt in range(ATTEMPTS):
            seen = self._key.read_for_release(deadline)
            if not self._key.is_handed_over(seen, to, deadline):
                if attempt > 0 and seen.holder is None:
                    raise DCSUnavailable(
                        f"{self._section}: the leader key is gone; "
                        "an earlier attempt may have deleted it"
                    )
                return LeaseResult(False, seen.holder, seen.asked_at)
            if self._key.release(seen, None, deadline):
                return LeaseResult(True, None, seen.asked_at)
            self._back_off(attempt)
        raise self._contention_error()

    def _contention_error(self) -> DCSUnavailable:
        return DCSUnavailable(
            f"{self._section}: the leader key changed during every attempt"
        )


class LeaderLockWithTakeover[S: LeaderRecord](LeaderLock[S]):
    def __init__(
        self,
        section: str,
        key: LeaderKeyWithSync[S],
        back_off: Callable[[int], object] = lambda attempt: None,
        shorten: Callable[[Seconds], Seconds | None] = lambda ttl: None,
    ) -> None:
        super().__init__(section, key, back_off, shorten)
        self._key_with_sync = key

    def take_over(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        sync_document = keys.sync_document(SyncDraft(member, (), 0, term=term))
        for attempt in range(ATTEMPTS):
            seen, sync = self._key_with_sync.read_with_sync(member, ttl, deadline)
            if seen.holder is None or sync is None:
                return LeaseResult(False, seen.holder, seen.asked_at)
            if (seen.holder, sync.document) == (member, sync_document):
                # An earlier attempt succeeded.
                return self.renew(member, ttl, deadline)
            if seen.holder != leader or sync.revision != sync_revision:
                return LeaseResult(False, seen.holder, seen.asked_at)
            acquired_at = self._key_with_sync.acquire_with_sync(
                seen, sync, member, sync_document, ttl, deadline
            )
            if acquired_at is not None:
                return LeaseResult(True, member, acquired_at, self._shorten(ttl))
            self._back_off(attempt)
        raise self._contention_error()
