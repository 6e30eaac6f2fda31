"""The leader key in Consul, which is locked by a session and deleted when that session
expires.

Renewing the lease renews only the session and does not write the key.
"""

import base64
from collections.abc import Mapping
from typing import NamedTuple

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.consul.client import ConsulClient, ConsulKey, SessionGone
from regnal.bridges.dcs.consul.session import ConsulSessionHolder
from regnal.bridges.dcs.consul.session_options import (
    LEASE_NODE,
    MAX_LOCK_DELAY,
    RenewedSession,
)
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.leader_lock import SyncRecord
from regnal.bridges.dcs.lease_limit import LeaseLimit
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds

TIMER_KEY = "leader_timer"
"""The key that a timer locks (see `session_options`). Its value is the leader's session.
It remains, unlocked, after the timer has ended.
"""


class LockDelayed(DCSUnavailable):
    """The leader key does not exist, but Consul refuses to lock it."""


class ConsulLeaderRecord(NamedTuple):
    holder: MemberName | None
    asked_at: Instant
    modified: int
    """Index of the key's last change, or 0 if the key does not exist."""

    session: str | None
    held: RenewedSession | None = None
    """The session with which to acquire the key, if one has been renewed for that
    purpose.
    """

    status: ConsulKey | None = None


class ConsulLeaderKey:
    def __init__(
        self, client: ConsulClient, prefix: str, name: str, clock: Clock
    ) -> None:
        """Create the accessor for the leader key. `name` is the human-readable name of
        its Consul sessions.
        """
        self._client = client
        self._clock = clock
        self._prefix = prefix
        self._path = prefix + keys.LEADER
        self._sessions = ConsulSessionHolder(client, name, clock, "leader")
        self._limit = LeaseLimit(
            "Consul", f"the token's access to the node {LEASE_NODE} to write"
        )
        self._handed_over_session: str | None = None
        """The session of the key that this process last handed over."""

    def shorten(self, ttl: Seconds) -> Seconds | None:
        """Limit the lease to the lock delay, if it depends on one."""
        return self._limit.shorten(
            ttl, MAX_LOCK_DELAY if self._sessions.timer else None
        )

    def delete_if_expired(
        self, found: Mapping[str, ConsulKey], deadline: Instant
    ) -> bool:
        """Delete the leader key and return True if a snapshot shows that its timer has
        expired. The snapshot may be stale, because a session never gets another timer.
        """
        leader, timer = found.get(self._path), found.get(self._prefix + TIMER_KEY)
        if not leader or not timer or timer.session or timer.value != leader.session:
            return False
        self._client.delete(self._path, leader.modified, deadline)
        return True

    def read_for_acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> ConsulLeaderRecord:
        # Renew the session first, so that a key then found under it is valid for `ttl`.
        held = self._sessions.renew(ttl, deadline)
        if held.timer is None:
            found = self._client.read(self._path, deadline).value
        else:
            found = self._read_all(deadline).get(self._path)
        return _to_record(found, held.asked_at)._replace(held=held)

    def read_for_release(self, deadline: Instant) -> ConsulLeaderRecord:
        found = self._read_all(deadline)
        seen = _to_record(found.get(self._path), self._clock())
        return seen._replace(status=found.get(self._prefix + keys.STATUS))

    def read_with_sync(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> tuple[ConsulLeaderRecord, SyncRecord | None]:
        held = self._sessions.renew(ttl, deadline)
        found = self._read_all(deadline)
        seen = _to_record(found.get(self._path), held.asked_at)._replace(held=held)
        sync = found.get(self._prefix + keys.SYNC)
        return seen, sync and SyncRecord(sync.value, sync.modified)

    def last_written(self, member: MemberName) -> ConsulLeaderRecord | None:
        """Return None to force a read, because the key may have been deleted while its
        session is still valid.
        """
        return None

    def acquire(
        self,
        seen: ConsulLeaderRecord,
        member: MemberName,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        held = seen.held or self._sessions.renew(ttl, deadline)
        if seen.session == held.session:
            return held.asked_at
        if seen.session is not None:
            # The key is locked by another session, from an earlier run or from the
            # member that handed it over.
            deleted = self._client.delete(self._path, seen.modified, deadline)
            if not deleted.value:
                return None
        try:
            written = self._client.transact(self._lock_steps(member, held), deadline)
        except SessionGone:
            self._sessions.abandon(held.session)
            return None
        if written.value:
            return held.asked_at
        if (
            seen.holder is None
            and self._client.read(self._path, deadline).value is None
        ):
            raise LockDelayed
        return None

    def acquire_with_sync(
        self,
        seen: ConsulLeaderRecord,
        sync: SyncRecord,
        member: MemberName,
        sync_document: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> Instant | None:
        held = seen.held or self._sessions.renew(ttl, deadline)
        index = int(sync.revision)
        steps = (
            # The flags force a new index; see `ConsulClient.put`.
            _step(
                "cas", self._prefix + keys.SYNC, sync_document, Index=index, Flags=index
            ),
            _step("delete-cas", self._path, Index=seen.modified),
            *self._lock_steps(member, held),
        )
        try:
            is_applied = self._client.transact(steps, deadline).value
        except SessionGone:
            self._sessions.abandon(held.session)
            return None
        return held.asked_at if is_applied else None

    def hand_over(
        self,
        seen: ConsulLeaderRecord,
        to: MemberName,
        status: JsonText,
        ttl: Seconds,
        deadline: Instant,
    ) -> bool:
        # Renew the session, so that `to` has a full `ttl` to acquire the key.
        held = self._sessions.renew(ttl, deadline)
        if seen.session != held.session:
            assert seen.holder is not None  # only a held key is handed over
            self.acquire(seen._replace(held=held), seen.holder, ttl, deadline)
            return False
        if not self._write_status(status, seen.status, deadline):
            return False
        written = self._client.put(self._path, to, deadline, if_index=seen.modified)
        if written.value:
            self._abandon_session(held.session)
        return written.value

    def release(
        self, seen: ConsulLeaderRecord, status: JsonText | None, deadline: Instant
    ) -> bool:
        if status is not None and not self._write_status(status, seen.status, deadline):
            return False
        return self._client.delete(self._path, seen.modified, deadline).value

    def is_held_locally(self, seen: ConsulLeaderRecord, member: MemberName) -> bool:
        return seen.holder == member and self._sessions.may_be_local(seen.session)

    def is_handed_over(
        self, seen: ConsulLeaderRecord, to: MemberName, deadline: Instant
    ) -> bool:
        if seen.holder != to or seen.session is None:
            return False
        if seen.session == self._sessions.current:
            # The response to the handover was lost.
            self._abandon_session(seen.session)
        return seen.session == self._handed_over_session

    def _abandon_session(self, session: str) -> None:
        """Stop renewing `session`, so that the key expires unless the candidate
        acquires it.
        """
        self._handed_over_session = session
        self._sessions.abandon(session)

    def _lock_steps(
        self, member: MemberName, held: RenewedSession
    ) -> list[dict[str, object]]:
        steps = [_step("lock", self._path, member, Session=held.session)]
        if held.timer is not None:
            path = self._prefix + TIMER_KEY
            steps.append(_step("delete", path))  # an earlier timer may still lock it
            steps.append(_step("lock", path, held.session, Session=held.timer))
        return steps

    def _read_all(self, deadline: Instant) -> dict[str, ConsulKey]:
        while True:
            tree = self._client.read_cluster(self._prefix, deadline, "consistent")
            found = {node.key: node for node in tree.nodes}
            if not self.delete_if_expired(found, deadline):
                return found

    def _write_status(
        self, status: JsonText, seen: ConsulKey | None, deadline: Instant
    ) -> bool:
        """Write `status` unless it has changed since it was read together with the
        leader key. Return True on success.
        """
        if seen is not None and seen.value == status:
            return True
        index = seen.modified if seen else 0
        path = self._prefix + keys.STATUS
        return self._client.put(path, status, deadline, if_index=index).value


def _to_record(found: ConsulKey | None, asked_at: Instant) -> ConsulLeaderRecord:
    if found is None:
        return ConsulLeaderRecord(None, asked_at, 0, None)
    return ConsulLeaderRecord(found.value, asked_at, found.modified, found.session)


def _step(verb: str, path: str, value: str = "", **fields: object) -> dict[str, object]:
    """Build one step of a transaction."""
    encoded = base64.b64encode(value.encode()).decode()
    return {"Verb": verb, "Key": path, "Value": encoded, **fields}
