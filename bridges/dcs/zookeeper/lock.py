"""The leader key in ZooKeeper: a node that lives with the session of the lock holder.

ZooKeeper compares a node's version alone, which begins with 0 whenever the node is made
anew.  So the version does not tell whose node it is, and a request that is carried out
late, perhaps of an earlier run of this daemon, might hit the node of another.  Two rules
prevent that:

- Whoever takes the lock makes a second node in the same transaction, the token: its name
  has the number of the session.  What a session does to its own lock needs its token.
- Version 0 means that somebody leads.  A hand-over makes it 1: then nobody does.
"""

from collections.abc import Callable, Sequence
from functools import partial

from regnal.bridges.contract import Clock
from regnal.bridges.dcs import keys
from regnal.bridges.dcs.contract import LeaseAnswer, StoreUnavailable, SyncDraft
from regnal.bridges.dcs.keys import Place
from regnal.bridges.dcs.zookeeper.connection import (
    Connection,
    Node,
    Reply,
    Step,
    counted_from,
    folders_of,
    is_made,
    transaction,
)
from regnal.bridges.dcs.zookeeper.session import OpenConnection, Session, SessionOfTtl
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import LeaderStatus, Revision

ATTEMPTS = 10
"""The key changes between a look and the request that builds on it; not so often."""

PAUSE: Seconds = 0.1
"""Before we look again whether an earlier session of ours has ended."""

Steps = Callable[[int], Sequence[Step]]
"""What a transaction does in the session with this number."""


class ZooKeeperLock:
    def __init__(
        self,
        open_connection: OpenConnection,
        place: Place,
        ttl: Seconds,
        clock: Clock,
        wait: Callable[[Seconds], object],
    ) -> None:
        """`wait` returns early when the store is closed."""
        self._ttl = ttl
        self._sessions = SessionOfTtl(open_connection, clock, shows=True)
        self._has_asked = False
        """Whether this run of the daemon has ever asked for the lock."""

        self._given: Session | None = None
        """With which a key lives that we have handed over."""

        self._path = place.path(keys.LEADER)
        self._status = place.path(keys.STATUS)
        self._sync = place.path(keys.SYNC)
        self._clock = clock
        self._wait = wait

    def acquire(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseAnswer:
        connection = self._keep(ttl)
        while True:
            # Fails if there is a key, whosever it is; the look tells.
            made = self._change(
                connection, lambda own: self._take(member, own), deadline
            )
            if is_made(made.results[0]):
                return _granted(member, ttl, made)
            found = made.node(1)
            if found is None:
                self._make_room(connection, deadline)
                continue
            answer = self._confirm(connection, member, ttl, found, made, deadline)
            if answer is not None:
                return answer

    def take_over(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseAnswer:
        """From `leader`, if `sync` has this revision; then it names us alone."""
        connection = self._keep(ttl)
        alone = keys.sync_document(SyncDraft(member, (), 0))
        for _ in range(ATTEMPTS):
            seen = connection.ask(
                lambda client, _: [
                    # What follows is no older than this request.
                    client.sync_async("/"),
                    client.get_async(self._path),
                    client.get_async(self._sync),
                ],
                deadline,
            )
            found, sync = seen.node(1), seen.node(2)
            if found is None or sync is None:
                return LeaseAnswer(False, found and found.value, seen.asked_at)
            if (found.value, sync.value) == (member, alone):
                # An earlier attempt of ours was made after all.
                return self.renew(member, ttl, deadline)
            if found.value != leader or sync.version != sync_revision:
                return LeaseAnswer(False, found.value, seen.asked_at)
            steps = partial(self._replace, member, key=found, alone=alone, sync=sync)
            made = self._change(connection, steps, deadline)
            if is_made(made.results[0]):
                return _granted(member, ttl, made)
        raise StoreUnavailable("zookeeper: the leader key changes whenever we look")

    def renew(self, member: MemberName, ttl: Seconds, deadline: Instant) -> LeaseAnswer:
        connection = self._keep(ttl)
        while True:
            # It changes nothing, yet a majority must agree to it: reads and pings are
            # answered by a server that has lost the others, too.
            seen = self._change(
                connection, lambda _: [lambda made: made.check("/", -1)], deadline
            )
            found = seen.node(1)
            if found is None:
                return LeaseAnswer(False, None, seen.asked_at)
            answer = self._confirm(connection, member, ttl, found, seen, deadline)
            if answer is not None:
                return answer

    def release(
        self,
        member: MemberName,
        status: LeaderStatus | None,
        deadline: Instant,
    ) -> None:
        if not self._has_asked:
            # The key may be that of an earlier run.
            self.renew(member, self._ttl, deadline)
        self._let_go(member, None, status, deadline)

    def hand_over(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseAnswer:
        session = self._sessions.current
        if session is None or session.ttl != ttl:
            # The key may be that of an earlier run, or end later than `ttl` says.
            self.renew(member, ttl, deadline)
        answer = self._let_go(member, to, status, deadline)
        if answer.granted:
            self._given = self._sessions.part()
            if self._given is not None:
                self._given.prolong(ttl)
        return answer

    def withdraw(self, to: MemberName, deadline: Instant) -> LeaseAnswer:
        session = self._given or self._sessions.current
        if session is None:
            return LeaseAnswer(False, None, self._clock())
        for _ in range(ATTEMPTS):
            seen = self._look(session.connection, deadline)
            found = seen.node(0)
            if found is None or (found.value, found.owner) != (to, seen.session):
                return LeaseAnswer(False, found and found.value, seen.asked_at)
            drop = partial(self._drop, version=found.version)
            gone = self._change(session.connection, drop, deadline)
            if is_made(gone.results[0]):
                return LeaseAnswer(True, None, gone.asked_at)
            if gone.node(1) is None and not gone.is_first:
                break
        raise StoreUnavailable("zookeeper: the leader key is gone, perhaps through us")

    def leave(self) -> None:
        """The key stays until ZooKeeper ends its session."""
        for session in (self._sessions.part(), self._given):
            if session is not None:
                session.leave()

    def _keep(self, ttl: Seconds) -> Connection:
        self._has_asked = True
        return self._sessions.keep(ttl)

    def _confirm(
        self,
        connection: Connection,
        member: MemberName,
        ttl: Seconds,
        found: Node,
        reply: Reply,
        deadline: Instant,
    ) -> LeaseAnswer | None:
        """There is a key: is it ours?  None: it has changed, so ask again."""
        if found.value != member:
            return LeaseAnswer(False, found.value, reply.asked_at)
        if (found.owner, found.version) == (reply.session, 0):
            return _granted(member, ttl, reply)

        def move(own: int) -> Sequence[Step]:
            steps = [lambda made: made.delete(self._path, found.version)]
            if found.version == 0 and found.owner:
                # Ours, but in another session.  Its token shows that it has not ended
                # since we looked; else the key may have become somebody else's.
                steps.insert(0, lambda made: made.delete(self._token(found.owner)))
            return [*steps, *self._take(member, own)]

        moved = self._change(connection, move, deadline)
        if is_made(moved.results[0]):
            return _granted(member, ttl, moved)
        if moved.node(1) == found:
            # A peer that was killed here leaves no token: its session has to end.
            self._wait(PAUSE)
        return None

    def _let_go(
        self,
        member: MemberName,
        to: MemberName | None,
        status: LeaderStatus | None,
        deadline: Instant,
    ) -> LeaseAnswer:
        """Only as long as the key lives with our session.  Who does not know what became
        of it goes on with another session, since it may yet be carried out."""
        session = self._sessions.current
        if session is None or session.is_over:
            return LeaseAnswer(False, None, self._clock())
        try:
            for _ in range(ATTEMPTS):
                seen = self._look(session.connection, deadline)
                found, noted = seen.node(0), seen.node(1)
                if found is None or found.owner != seen.session:
                    return LeaseAnswer(False, found and found.value, seen.asked_at)
                if found.value != member:
                    # An earlier attempt of ours was made after all.
                    return LeaseAnswer(found.value == to, found.value, seen.asked_at)

                note = [self._note(status, noted)] if status else []
                steps = partial(self._give, note=note, to=to)
                made = self._change(session.connection, steps, deadline)
                if is_made(made.results[0]):
                    return LeaseAnswer(True, to, made.asked_at)
            raise StoreUnavailable("zookeeper: the leader key changes whenever we look")
        except StoreUnavailable:
            self._sessions.part()
            session.leave()
            raise

    def _look(self, connection: Connection, deadline: Instant) -> Reply:
        return connection.ask(
            lambda client, _: [
                client.get_async(self._path),
                client.get_async(self._status),
            ],
            deadline,
        )

    def _change(self, connection: Connection, steps: Steps, deadline: Instant) -> Reply:
        """Make all `steps` or none, and see how the key is afterwards."""
        return connection.ask(
            lambda client, own: [
                transaction(client, steps(own)),
                client.get_async(self._path),
            ],
            deadline,
        )

    def _make_room(self, connection: Connection, deadline: Instant) -> None:
        """For the key: the folders above it, and no token of a key that was removed."""
        folders = folders_of(self._path)
        connection.ask(
            lambda client, own: [
                *(client.create_async(folder, b"") for folder in folders),
                client.delete_async(self._token(own)),
            ],
            deadline,
        )

    def _token(self, session: int) -> str:
        return f"{self._path}-{session & (1 << 64) - 1:x}"

    def _take(self, member: MemberName, own: int) -> Sequence[Step]:
        return [
            lambda made: made.create(self._path, member.encode(), ephemeral=True),
            lambda made: made.create(self._token(own), b"", ephemeral=True),
        ]

    def _replace(
        self, member: MemberName, own: int, *, key: Node, alone: str, sync: Node
    ) -> Sequence[Step]:
        """The key, also one that was handed over, its token, and what `sync` says."""
        return [
            lambda made: made.set_data(self._sync, alone.encode(), sync.version),
            lambda made: made.delete(self._token(key.owner)),
            lambda made: made.delete(self._path, key.version),
            *self._take(member, own),
        ]

    def _drop(self, own: int, version: int) -> Sequence[Step]:
        return [
            lambda made: made.delete(self._token(own)),
            lambda made: made.delete(self._path, version),
        ]

    def _give(
        self, own: int, note: Sequence[Step], to: MemberName | None
    ) -> Sequence[Step]:
        """`to` None: to whoever takes it."""
        if to is None:
            return [*note, *self._drop(own, version=0)]
        return [
            *note,
            lambda made: made.check(self._token(own), -1),
            lambda made: made.set_data(self._path, to.encode(), 0),
        ]

    def _note(self, status: LeaderStatus, noted: Node | None) -> Step:
        document = keys.status_document(status).encode()
        if noted is None:
            return lambda made: made.create(self._status, document)
        return lambda made: made.set_data(self._status, document)


def _granted(member: MemberName, ttl: Seconds, reply: Reply) -> LeaseAnswer:
    """`reply` is to a transaction, so a majority has agreed that the session lives."""
    # A server grants no timeout that it is not configured for; a lease is no longer.
    missing = max(0.0, ttl - (reply.wire.session_timeout or 0.0))
    return LeaseAnswer(True, member, counted_from(reply) - missing)
