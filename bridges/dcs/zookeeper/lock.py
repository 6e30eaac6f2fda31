"""The leader key in ZooKeeper: an ephemeral node owned by the leader's session.

ZooKeeper's compare-and-swap uses only the node version, which restarts at 0 whenever
the node is recreated. The version therefore does not identify the owner, and a delayed
request, perhaps from an earlier run of this daemon, could affect another member's node.
Two rules prevent this:

- The transaction that acquires the key also creates a token node whose name contains
  the session ID. Every change that a session makes to its own key requires its token.
- Version 0 means that a member is the leader. A handover sets the version to 1, which
  means that no member is.
"""

from collections.abc import Callable, Sequence
from functools import partial

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import DCSUnavailable, LeaseResult, SyncDraft
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.lease_limit import LeaseLimit
from regnal.bridges.dcs.zookeeper.connection import (
    Step,
    ZNode,
    ZooKeeperConnection,
    ZooKeeperResponse,
    has_succeeded,
    session_counted_from,
    transaction,
)
from regnal.bridges.dcs.zookeeper.nodes import create_parents
from regnal.bridges.dcs.zookeeper.session import (
    OpenConnection,
    ZooKeeperSession,
    ZooKeeperSessionHolder,
)
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import LeaderStatus, Revision
from regnal.messages.term_record import Term

ATTEMPTS = 10
"""Maximum compare-and-swap attempts. The key is not expected to change between read and
write this many times in a row.
"""

RETRY_DELAY: Seconds = 0.1
"""Delay before checking again whether an earlier session of this member has expired."""

Steps = Callable[[int], Sequence[Step]]
"""A function that returns a transaction's steps for the given session ID."""


class ZooKeeperLock:
    def __init__(
        self,
        open_connection: OpenConnection,
        key_space: KeySpace,
        ttl: Seconds,
        clock: Clock,
        wait: Callable[[Seconds], object],
    ) -> None:
        """`wait` sleeps for the given time, or until the backend is closed."""
        self._ttl = ttl
        self._path = key_space.path(keys.LEADER)
        self._sessions = ZooKeeperSessionHolder(open_connection, clock, self._path)
        self._limit = LeaseLimit(
            "ZooKeeper", "maxSessionTimeout on the ZooKeeper servers"
        )
        self._has_tried = False
        """True once this run of the daemon has tried to acquire or renew the key."""

        self._handover_session: ZooKeeperSession | None = None
        """The session that owns the key that this process handed over."""

        self._status = key_space.path(keys.STATUS)
        self._sync = key_space.path(keys.SYNC)
        self._clock = clock
        self._wait = wait

    def acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        connection = self._session_connection(ttl)
        while True:
            # This fails if any key exists. The accompanying read shows its holder.
            transacted = self._change(
                connection,
                lambda session_id: self._acquire_steps(member, session_id),
                deadline,
            )
            if has_succeeded(transacted.results[0]):
                return self._granted_result(member, ttl, transacted)
            found = transacted.node(1)
            if found is None:
                self._prepare_path(connection, deadline)
                continue
            result = self._confirm(connection, member, ttl, found, transacted, deadline)
            if result is not None:
                return result

    def take_over(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        """Take the key from `leader` if `sync` has `sync_revision`, and make `member`
        the only name in `sync`.
        """
        connection = self._session_connection(ttl)
        sync_document = keys.sync_document(SyncDraft(member, (), 0, term=term))
        for _ in range(ATTEMPTS):
            seen = connection.call(
                lambda client, _: [
                    # Sync first, so that the following reads are not stale.
                    client.sync_async(self._path),
                    client.get_async(self._path),
                    client.get_async(self._sync),
                ],
                deadline,
            )
            found, sync = seen.node(1), seen.node(2)
            if found is None or sync is None:
                return LeaseResult(False, found and found.value, seen.asked_at)
            if (found.value, sync.value) == (member, sync_document):
                # An earlier attempt succeeded.
                return self.renew(member, ttl, deadline)
            if found.value != leader or sync.version != sync_revision:
                return LeaseResult(False, found.value, seen.asked_at)
            steps = partial(
                self._takeover_steps,
                member,
                key=found,
                sync_document=sync_document,
                sync=sync,
            )
            transacted = self._change(connection, steps, deadline)
            if has_succeeded(transacted.results[0]):
                return self._granted_result(member, ttl, transacted)
        raise DCSUnavailable("zookeeper: the leader key changed during every attempt")

    def renew(self, member: MemberName, ttl: Seconds, deadline: Instant) -> LeaseResult:
        connection = self._session_connection(ttl)
        while True:
            # This transaction changes nothing but requires a quorum. A partitioned
            # server would still respond to reads and pings.
            seen = self._change(
                connection,
                lambda _: [lambda transacted: transacted.check(self._path, -1)],
                deadline,
            )
            found = seen.node(1)
            if found is None:
                return LeaseResult(False, None, seen.asked_at)
            result = self._confirm(connection, member, ttl, found, seen, deadline)
            if result is not None:
                return result

    def release(
        self,
        member: MemberName,
        status: LeaderStatus | None,
        deadline: Instant,
    ) -> None:
        if not self._has_tried:
            # The key may belong to an earlier run.
            self.renew(member, self._ttl, deadline)
        self._give_up_key(member, None, status, deadline)

    def hand_over(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        session = self._sessions.current
        if session is None or session.ttl != ttl:
            # The key may belong to an earlier run, or may expire later than `ttl`
            # specifies.
            self.renew(member, ttl, deadline)
        result = self._give_up_key(member, to, status, deadline)
        if result.granted:
            self._handover_session = self._sessions.detach()
            if self._handover_session is not None:
                self._handover_session.renew(ttl)
        return result

    def withdraw(self, to: MemberName, deadline: Instant) -> LeaseResult:
        session = self._handover_session or self._sessions.current
        if session is None:
            return LeaseResult(False, None, self._clock())
        for _ in range(ATTEMPTS):
            seen = self._read_key_and_status(session.connection, deadline)
            found = seen.node(0)
            if found is None or (found.value, found.owner) != (to, seen.session):
                return LeaseResult(False, found and found.value, seen.asked_at)
            drop = partial(self._release_steps, version=found.version)
            deleted = self._change(session.connection, drop, deadline)
            if has_succeeded(deleted.results[0]):
                return LeaseResult(True, None, deleted.asked_at)
            if deleted.node(1) is None and not deleted.is_first:
                break
        raise DCSUnavailable(
            "zookeeper: the leader key is gone; an earlier attempt may have deleted it"
        )

    def disconnect(self) -> None:
        """Disconnect, leaving the key in place until its session expires."""
        for session in (self._sessions.detach(), self._handover_session):
            if session is not None:
                session.disconnect()

    def _session_connection(self, ttl: Seconds) -> ZooKeeperConnection:
        self._has_tried = True
        return self._sessions.renew(ttl)

    def _confirm(
        self,
        connection: ZooKeeperConnection,
        member: MemberName,
        ttl: Seconds,
        found: ZNode,
        response: ZooKeeperResponse,
        deadline: Instant,
    ) -> LeaseResult | None:
        """Check that the existing key names `member`, and move it to the current
        session if needed. Return None if the caller must retry.
        """
        if found.value != member:
            return LeaseResult(False, found.value, response.asked_at)
        if (found.owner, found.version) == (response.session, 0):
            return self._granted_result(member, ttl, response)

        def move(session_id: int) -> Sequence[Step]:
            steps = [lambda transacted: transacted.delete(self._path, found.version)]
            if found.version == 0 and found.owner:
                # The key belongs to another session. Requiring its token proves that
                # the session has not expired since the read, after which another member
                # could hold the key.
                steps.insert(
                    0, lambda transacted: transacted.delete(self._token(found.owner))
                )
            return [*steps, *self._acquire_steps(member, session_id)]

        moved = self._change(connection, move, deadline)
        if has_succeeded(moved.results[0]):
            return self._granted_result(member, ttl, moved)
        if moved.node(1) == found:
            # A killed Patroni daemon leaves no token, so wait for its session to
            # expire.
            self._wait(RETRY_DELAY)
        return None

    def _give_up_key(
        self,
        member: MemberName,
        to: MemberName | None,
        status: LeaderStatus | None,
        deadline: Instant,
    ) -> LeaseResult:
        """Release the key, or hand it over to `to`, if the current session owns it.

        If the result is unknown, abandon the session, so that the delayed request
        cannot affect a later lease.
        """
        session = self._sessions.current
        if session is None or session.is_closed:
            return LeaseResult(False, None, self._clock())
        try:
            for _ in range(ATTEMPTS):
                seen = self._read_key_and_status(session.connection, deadline)
                found, status_node = seen.node(0), seen.node(1)
                if found is None or found.owner != seen.session:
                    return LeaseResult(False, found and found.value, seen.asked_at)
                if found.value != member:
                    # An earlier attempt succeeded.
                    return LeaseResult(found.value == to, found.value, seen.asked_at)

                status_steps = (
                    [self._status_step(status, status_node)] if status else []
                )
                steps = partial(self._give_up_steps, status_steps=status_steps, to=to)
                transacted = self._change(session.connection, steps, deadline)
                if has_succeeded(transacted.results[0]):
                    return LeaseResult(True, to, transacted.asked_at)
            raise DCSUnavailable(
                "zookeeper: the leader key changed during every attempt"
            )
        except DCSUnavailable:
            self._sessions.detach()
            session.disconnect()
            raise

    def _read_key_and_status(
        self, connection: ZooKeeperConnection, deadline: Instant
    ) -> ZooKeeperResponse:
        return connection.call(
            lambda client, _: [
                client.get_async(self._path),
                client.get_async(self._status),
            ],
            deadline,
        )

    def _change(
        self, connection: ZooKeeperConnection, steps: Steps, deadline: Instant
    ) -> ZooKeeperResponse:
        """Apply `steps` atomically, then read the leader key."""
        return connection.call(
            lambda client, session_id: [
                transaction(client, steps(session_id)),
                client.get_async(self._path),
            ],
            deadline,
        )

    def _prepare_path(self, connection: ZooKeeperConnection, deadline: Instant) -> None:
        """Create the leader key's parent nodes, and delete any token left over from a
        deleted key.
        """
        create_parents(connection, self._path, deadline)
        connection.call(
            lambda client, session_id: [client.delete_async(self._token(session_id))],
            deadline,
        )

    def _token(self, session: int) -> str:
        return f"{self._path}-{session & (1 << 64) - 1:x}"

    def _acquire_steps(self, member: MemberName, session_id: int) -> Sequence[Step]:
        return [
            lambda transacted: transacted.create(
                self._path, member.encode(), ephemeral=True
            ),
            lambda transacted: transacted.create(
                self._token(session_id), b"", ephemeral=True
            ),
        ]

    def _takeover_steps(
        self,
        member: MemberName,
        session_id: int,
        *,
        key: ZNode,
        sync_document: str,
        sync: ZNode,
    ) -> Sequence[Step]:
        """Return the steps that replace the key (even one that was handed over), its
        token and `sync`.
        """
        return [
            lambda transacted: transacted.set_data(
                self._sync, sync_document.encode(), sync.version
            ),
            lambda transacted: transacted.delete(self._token(key.owner)),
            lambda transacted: transacted.delete(self._path, key.version),
            *self._acquire_steps(member, session_id),
        ]

    def _release_steps(self, session_id: int, version: int) -> Sequence[Step]:
        return [
            lambda transacted: transacted.delete(self._token(session_id)),
            lambda transacted: transacted.delete(self._path, version),
        ]

    def _give_up_steps(
        self, session_id: int, status_steps: Sequence[Step], to: MemberName | None
    ) -> Sequence[Step]:
        """Return the steps that hand the key over to `to`, or that release it if `to`
        is None.
        """
        if to is None:
            return [*status_steps, *self._release_steps(session_id, version=0)]
        return [
            *status_steps,
            lambda transacted: transacted.check(self._token(session_id), -1),
            lambda transacted: transacted.set_data(self._path, to.encode(), 0),
        ]

    def _status_step(self, status: LeaderStatus, status_node: ZNode | None) -> Step:
        document = keys.status_document(status).encode()
        if status_node is None:
            return lambda transacted: transacted.create(self._status, document)
        return lambda transacted: transacted.set_data(self._status, document)

    def _granted_result(
        self, member: MemberName, ttl: Seconds, response: ZooKeeperResponse
    ) -> LeaseResult:
        """Return a successful result. `response` answers a transaction, so a quorum has
        confirmed the session.
        """
        shortened = self._limit.shorten(ttl, response.wire.session_timeout or 0.0)
        return LeaseResult(True, member, session_counted_from(response), shortened)
