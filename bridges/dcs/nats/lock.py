"""The leader key in NATS, which expires automatically and carries a header that
identifies the term.
"""

import uuid
from typing import NamedTuple

from regnal.bridges.dcs.leader_lock import SyncRecord
from regnal.bridges.dcs.nats.bucket import Bucket, BucketEntry, Write
from regnal.bridges.dcs.nats.retry import NatsResponse
from regnal.messages.base import Instant, JsonText, MemberName, Seconds

HANDOVER_SEPARATOR = "/"
"""Separates the former leader's session from the ID of the handover in the header of a key
that was handed over. The whole header identifies the term.
"""


def owning_session(header: str | None) -> str | None:
    """Return the session to which a key is bound. A handover does not change it."""
    return header and header.partition(HANDOVER_SEPARATOR)[0]


class NatsLeaderRecord(NamedTuple):
    holder: MemberName | None
    asked_at: Instant
    revision: int
    """The key's revision, even if it has expired, or 0 if it has never existed."""

    session: str | None
    status_revision: int = 0


class NatsLeaderKey:
    def __init__(
        self, bucket: Bucket, key: str, status_key: str, sync_key: str
    ) -> None:
        self._bucket = bucket
        self._key = key
        self._status_key = status_key
        self._sync_key = sync_key
        self._session = ""
        """A random ID that is regenerated for each acquisition of the key."""

        self._handover_session = ""
        """The ID written with the last handover."""

        self._has_held = False

    def read_for_acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> NatsLeaderRecord:
        return _to_record(self._bucket.read(self._key, deadline))

    def read_for_release(self, deadline: Instant) -> NatsLeaderRecord:
        status = self._bucket.read(self._status_key, deadline).value
        seen = _to_record(self._bucket.read(self._key, deadline))
        return seen._replace(status_revision=status.revision if status else 0)

    def read_with_sync(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> tuple[NatsLeaderRecord, SyncRecord | None]:
        sync = self._bucket.read(self._sync_key, deadline).value
        seen = _to_record(self._bucket.read(self._key, deadline))
        return seen, sync and SyncRecord(sync.value, sync.revision)

    def last_written(self, member: MemberName) -> NatsLeaderRecord | None:
        """Return None to force a read, because NATS may have expired the key."""
        return None

    def acquire(
        self,
        seen: NatsLeaderRecord,
        member: MemberName,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        """Write the key, which requires a quorum of the stream's servers."""
        if seen.holder is None or seen.session != self._session:
            self._session = str(uuid.uuid4())
        written = self._bucket.write(
            self._key,
            member,
            deadline,
            if_revision=seen.revision,
            ttl=ttl,
            session=self._session,
        )
        return self._acquired_at(written)

    def acquire_with_sync(
        self,
        seen: NatsLeaderRecord,
        sync: SyncRecord,
        member: MemberName,
        sync_document: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        self._bucket.enable_atomic_batches(deadline)
        self._session = str(uuid.uuid4())
        written = self._bucket.write_atomically(
            Write(self._key, member, seen.revision, ttl, self._session),
            Write(self._sync_key, sync_document, int(sync.revision)),
            deadline,
        )
        return self._acquired_at(written)

    def hand_over(
        self,
        seen: NatsLeaderRecord,
        to: MemberName,
        status: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> bool:
        if not self._write_status(status, seen, deadline):
            return False
        self._handover_session = f"{seen.session}{HANDOVER_SEPARATOR}{uuid.uuid4()}"
        written = self._bucket.write(
            self._key,
            to,
            deadline,
            if_revision=seen.revision,
            ttl=ttl,
            session=self._handover_session,
        )
        return written.value is not None

    def release(
        self, seen: NatsLeaderRecord, status: JsonText | None, deadline: Instant
    ) -> bool:
        if status is not None and not self._write_status(status, seen, deadline):
            return False
        return self._bucket.delete(self._key, seen.revision, deadline).value is not None

    def is_held_locally(self, seen: NatsLeaderRecord, member: MemberName) -> bool:
        if seen.holder != member:
            return False
        return not self._has_held or seen.session == self._session

    def is_handed_over(
        self, seen: NatsLeaderRecord, to: MemberName, deadline: Instant
    ) -> bool:
        return (seen.holder, seen.session) == (to, self._handover_session)

    def _acquired_at(self, written: NatsResponse[int | None]) -> Instant | None:
        if written.value is None:
            return None
        self._has_held = True
        return written.asked_at

    def _write_status(
        self, status: JsonText, seen: NatsLeaderRecord, deadline: Instant
    ) -> bool:
        """Write `status` unless it has changed since it was read together with the
        leader key. Return True on success.
        """
        known = seen.status_revision
        written = self._bucket.write(
            self._status_key, status, deadline, if_revision=known
        )
        return written.value is not None


def _to_record(found: NatsResponse[BucketEntry | None]) -> NatsLeaderRecord:
    entry = found.value
    if entry is None:
        return NatsLeaderRecord(None, found.asked_at, 0, None)
    holder = entry.value if entry.exists else None
    return NatsLeaderRecord(holder, found.asked_at, entry.revision, entry.session)
