"""Base classes for DCS backends, which serialize key values and delegate the leader key
to a lock object.
"""

from abc import ABC, abstractmethod
from typing import NamedTuple, Protocol

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import (
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    LeaseResult,
    SyncDraft,
)
from regnal.bridges.dcs.keys import StoredKey
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    Revision,
)
from regnal.messages.term_record import Term


class LeaseOperations(Protocol):
    """Operations on the leader key, with the semantics specified by `DCS`."""

    def acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult: ...

    def renew(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult: ...

    def release(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None: ...

    def hand_over(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult: ...

    def withdraw(self, to: MemberName, deadline: Instant) -> LeaseResult: ...


class DCSWithLock:
    _lock: LeaseOperations

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        return self._lock.acquire(member, ttl, deadline)

    def renew_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        return self._lock.renew(member, ttl, deadline)

    def release_leader(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None:
        self._lock.release(member, status, deadline)

    def hand_over_leader(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        return self._lock.hand_over(member, to, status, ttl, deadline)

    def withdraw_hand_over(
        self, member: MemberName, to: MemberName, deadline: Instant
    ) -> LeaseResult:
        return self._lock.withdraw(to, deadline)


class TakeoverOperations(LeaseOperations, Protocol):
    """The lock of a backend that can change the leader key and `sync` in one
    transaction.
    """

    def take_over(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        """Replace the leader and the `sync` key in one transaction, as specified by
        `TakeoverDCS.take_over_leader`.
        """
        ...


class DCSWithTakeover(DCSWithLock):
    _lock: TakeoverOperations

    def take_over_leader(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        return self._lock.take_over(member, leader, sync_revision, ttl, deadline, term)


class CreateResult(NamedTuple):
    is_created: bool
    """False if the key already existed."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""


class SingleKeyDCS(ABC):
    """Base class for backends that write all keys with the same primitives."""

    section: str
    """Name of the backend's configuration section."""

    @abstractmethod
    def _find(self, key: str, deadline: Instant) -> StoredKey | None:
        """Read a key with quorum consistency. Return None if it does not exist."""

    @abstractmethod
    def _create(self, key: str, value: str, deadline: Instant) -> CreateResult:
        """Create a key if it does not exist."""

    @abstractmethod
    def _put(
        self, key: str, value: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        """Write a key if it has `if_revision`.

        "absent" requires that the key does not exist, and None makes the write
        unconditional. Also succeed if the key already has this value, which an earlier
        attempt may have written.
        """

    @abstractmethod
    def _delete(
        self, key: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        """Delete a key if it has `if_revision`, or unconditionally if that is None. A
        missing key counts as success.
        """

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        result = self._create(keys.INITIALIZE, value, deadline)
        if result.is_created:
            return KeyResult(True)
        found = self._find(keys.INITIALIZE, deadline)
        if found is None or found.value != value:
            return KeyResult(False, found and found.revision)
        if not value and not result.is_first:
            raise DCSUnavailable(
                f"{self.section}: the initialize key exists; "
                "an earlier attempt may have created it"
            )
        return KeyResult(bool(value), found.revision)

    def share_cluster_key(self, proposed: str, deadline: Instant) -> str | None:
        if self._create(keys.CLUSTER_KEY, proposed, deadline).is_created:
            return proposed
        found = self._find(keys.CLUSTER_KEY, deadline)
        return None if found is None else found.value

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        found = self._find(keys.INITIALIZE, deadline)
        if found is not None and found.value != replacing:
            return KeyResult(found.value == value, found.revision)
        known = "absent" if found is None else found.revision
        return self._put(keys.INITIALIZE, value, known, deadline)

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        found = self._find(keys.INITIALIZE, deadline)
        if found is None or found.value:
            return KeyResult(found is None)
        return self._delete(keys.INITIALIZE, found.revision, deadline)

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        return self._put(keys.CONFIG, document, if_revision, deadline)

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        document = keys.failover_document(draft)
        return self._put(keys.FAILOVER, document, if_revision, deadline)

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        condition = "absent" if if_revision is None else if_revision
        return self._put(keys.SYNC, keys.sync_document(draft), condition, deadline)

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        return self._delete(keys.SYNC, if_revision, deadline)

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult:
        return self._put(keys.HISTORY, keys.history_document(lines), None, deadline)

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        if include_optime:
            self._put(keys.LEGACY_OPTIME, str(status.optime), None, deadline)
        return self._put(keys.STATUS, keys.status_document(status), None, deadline)

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult:
        document = keys.failsafe_document(members)
        return self._put(keys.FAILSAFE, document, None, deadline)
