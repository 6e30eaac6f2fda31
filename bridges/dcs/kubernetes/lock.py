"""The leader key in Kubernetes, stored as annotations that never expire on their own.

Each daemon therefore measures expiry itself: the lease is valid if that daemon saw the
annotations change less than `ttl` ago. No other host's clock is involved. The holder
counts from before its request, so the lease expires earlier for the holder than for the
other members.
"""

import uuid
from datetime import UTC, datetime
from typing import NamedTuple

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import DCSUnavailable, SyncDraft
from regnal.bridges.dcs.kubernetes.client import ApiResponse, Object
from regnal.bridges.dcs.kubernetes.object_store import ObjectStore
from regnal.bridges.dcs.kubernetes.objects import (
    HOLDER_SESSION,
    Annotations,
    LeaseHolder,
    annotations_of,
    parse_holder,
    status_annotations,
    stored_keys,
    sync_annotations,
)
from regnal.bridges.dcs.kubernetes.reader import KubernetesReader
from regnal.bridges.dcs.kubernetes.takeover import (
    ANNOUNCEMENT,
    CANCELED,
    DECIDED,
    announce,
    announcement_id,
    decided_lease,
)
from regnal.bridges.dcs.leader_lock import ATTEMPTS, SyncRecord
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds


class KubernetesLeaderRecord(NamedTuple):
    """The leader object as read, which also contains `status`."""

    holder: MemberName | None
    found: ApiResponse
    """The object, which never contains the announcement of a takeover."""

    sync: ApiResponse | None = None
    """The sync object, if it was read too."""

    @property
    def asked_at(self) -> Instant:
        return self.found.asked_at

    @property
    def recorded_holder(self) -> LeaseHolder | None:
        """The holder recorded in the annotations, even if its lease has expired."""
        return parse_holder(annotations_of(self.found.body))


class KubernetesLeaderKey:
    def __init__(
        self, objects: ObjectStore, reader: KubernetesReader, clock: Clock
    ) -> None:
        self._objects = objects
        self._reader = reader
        self._observer = reader.lease_observer
        self._clock = clock
        self._session = str(uuid.uuid4())
        """A random ID for this run of the daemon."""

        self._has_held = False

    def read_for_acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> KubernetesLeaderRecord:
        expired = self._expired_key_of_another(member)
        if expired is not None:
            return expired
        found = self._read_settled(deadline)
        annotations = annotations_of(found.body)
        holder, recorded_holder = (
            self._observer.observe(annotations),
            parse_holder(annotations),
        )
        if recorded_holder is not None and recorded_holder.name == member:
            # The holder may renew an expired lease as long as no other member has
            # acquired it.
            holder = recorded_holder
        return KubernetesLeaderRecord(holder and holder.name, found)

    def read_for_release(self, deadline: Instant) -> KubernetesLeaderRecord:
        return _to_record(self._read_settled(deadline))

    def last_written(self, member: MemberName) -> KubernetesLeaderRecord | None:
        last_written = self._objects.last_written.pop("leader", None)
        if (
            last_written is None
            or not self._has_held
            or _is_announced(last_written.body)
        ):
            return None
        seen = _to_record(last_written)
        return seen if self.is_held_locally(seen, member) else None

    def acquire(
        self,
        seen: KubernetesLeaderRecord,
        member: MemberName,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        return self._write_lease(
            seen.found, self._next_lease(seen, member, ttl), deadline
        )

    def read_with_sync(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> tuple[KubernetesLeaderRecord, SyncRecord | None]:
        seen = self.read_for_acquire(member, ttl, deadline)
        found = self._objects.get("sync", deadline)
        return seen._replace(sync=found), _to_sync_record(found)

    def acquire_with_sync(
        self,
        seen: KubernetesLeaderRecord,
        sync: SyncRecord,
        member: MemberName,
        sync_document: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        """Make the three writes that `takeover.py` describes."""
        assert seen.sync is not None
        intent = announce(
            annotations_of(seen.found.body), self._next_lease(seen, member, ttl)
        )
        announced = self._objects.change("leader", seen.found, intent, deadline)
        if not announced.is_applied:
            return None
        decision = {
            **sync_annotations(sync_document, sync.revision),
            DECIDED: announcement_id(annotations_of(announced.body)),
        }
        if not self._objects.change("sync", seen.sync, decision, deadline).is_applied:
            return None
        # Other members count from when they saw the announced lease, so renew it.
        lease = {**self._next_lease(seen, member, ttl), ANNOUNCEMENT: None}
        return self._write_lease(announced, lease, deadline)

    def hand_over(
        self,
        seen: KubernetesLeaderRecord,
        to: MemberName,
        status: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> bool:
        change = {
            **status_annotations(status),
            **self._lease_annotations(to, ttl),
            "transitions": str(_transitions(seen) + 1),
        }
        return self._give_up_key(seen, change, deadline)

    def release(
        self, seen: KubernetesLeaderRecord, status: JsonText | None, deadline: Instant
    ) -> bool:
        status_change = {} if status is None else status_annotations(status)
        change = {**status_change, "leader": None, HOLDER_SESSION: None}
        return self._give_up_key(seen, change, deadline)

    def is_held_locally(self, seen: KubernetesLeaderRecord, member: MemberName) -> bool:
        if seen.holder != member:
            return False
        return not self._has_held or self._has_local_session(seen)

    def is_handed_over(
        self, seen: KubernetesLeaderRecord, to: MemberName, deadline: Instant
    ) -> bool:
        return seen.holder == to and self._has_local_session(seen)

    def _read_settled(self, deadline: Instant) -> ApiResponse:
        """Read the leader object, after settling any takeover that it announces."""
        for _ in range(ATTEMPTS):
            found = self._objects.get("leader", deadline)
            if not _is_announced(found.body):
                return found
            if (settled := self._settle(found, deadline)) is not None:
                return settled
        raise DCSUnavailable(
            "kubernetes: a takeover was in progress during every attempt"
        )

    def _settle(self, found: ApiResponse, deadline: Instant) -> ApiResponse | None:
        """Complete or cancel the announced takeover. Return None after a conflict."""
        leader, sync = annotations_of(found.body), self._objects.get("sync", deadline)
        lease = decided_lease(leader, annotations_of(sync.body))
        if not lease and sync.body:
            cancellation = {CANCELED: announcement_id(leader)}
            if not self._objects.change(
                "sync", sync, cancellation, deadline
            ).is_applied:
                return None
        # Only the successor knows its address, and sets it with its first renewal.
        is_leader = False if lease else None
        change = {**lease, ANNOUNCEMENT: None}
        settled = self._objects.change("leader", found, change, deadline, is_leader)
        return settled if settled.is_applied else None

    def _next_lease(
        self, seen: KubernetesLeaderRecord, member: MemberName, ttl: Seconds
    ) -> Annotations:
        """Return the annotations with which `member` acquires or renews the lease."""
        lease = self._lease_annotations(member, ttl)
        before = seen.recorded_holder
        if before is None or (before.name, before.session) != (member, self._session):
            lease["acquireTime"] = lease["renewTime"]
            # The first acquisition does not count as a transition.
            is_first = "transitions" not in annotations_of(seen.found.body)
            is_other = not is_first and (before is None or before.name != member)
            lease["transitions"] = str(_transitions(seen) + is_other)
        return lease

    def _write_lease(
        self, found: ApiResponse, lease: Annotations, deadline: Instant
    ) -> Instant | None:
        response = self._objects.change(
            "leader", found, lease, deadline, is_leader=True
        )
        if not response.is_applied:
            return None
        self._has_held = True
        self._observer.observe(annotations_of(response.body))
        return response.asked_at

    def _expired_key_of_another(
        self, member: MemberName
    ) -> KubernetesLeaderRecord | None:
        """Return the key as the watch reported it, if it holds another member's
        expired lease.

        This saves a request in a failover. If the object has changed since, the
        compare-and-swap fails, and the next attempt reads the object.
        """
        watched = self._reader.take_leader_object()
        if watched is None or _is_announced(watched):
            return None
        if not self._observer.has_expired(annotations_of(watched)):
            return None
        seen = _to_record(ApiResponse(200, watched, self._clock(), is_first=True))
        return None if seen.holder == member else seen._replace(holder=None)

    def _lease_annotations(
        self, holder: MemberName, ttl: Seconds
    ) -> dict[str, str | None]:
        return {
            "leader": holder,
            "renewTime": datetime.now(UTC).isoformat(),
            "ttl": f"{ttl:g}",
            HOLDER_SESSION: self._session,
        }

    def _has_local_session(self, seen: KubernetesLeaderRecord) -> bool:
        return (
            seen.recorded_holder is not None
            and seen.recorded_holder.session == self._session
        )

    def _give_up_key(
        self, seen: KubernetesLeaderRecord, change: Annotations, deadline: Instant
    ) -> bool:
        response = self._objects.change(
            "leader", seen.found, change, deadline, is_leader=False
        )
        return response.is_applied


def _to_record(found: ApiResponse) -> KubernetesLeaderRecord:
    holder = parse_holder(annotations_of(found.body))
    return KubernetesLeaderRecord(holder and holder.name, found)


def _is_announced(leader: Object) -> bool:
    return ANNOUNCEMENT in annotations_of(leader)


def _to_sync_record(found: ApiResponse) -> SyncRecord | None:
    """Return the `sync` key in the form in which other backends store it."""
    sync = keys.cluster_view(stored_keys("sync", annotations_of(found.body))).sync
    if sync is None:
        return None
    draft = SyncDraft(
        sync.leader,
        sync.standbys,
        sync.quorum,
        sync.takeover_after,
        sync.first_standbys,
        sync.term,
    )
    return SyncRecord(keys.sync_document(draft), sync.revision)


def _transitions(seen: KubernetesLeaderRecord) -> int:
    text = annotations_of(seen.found.body).get("transitions", "")
    return int(text) if text.isdigit() else 0
