"""The keys of a simulated DCS as one immutable value, and the effect of commands on
them.

    keys = change_leader(keys, command, session, now, revision)

The caller holds the current value and decides when a key expires: the simulator uses
its clock, and the model checker tries every order. `fakes.dcs` decides whether the
DCS accepts a command and how it responds.
"""

from typing import Any, NamedTuple

from regnal.bridges.dcs.key_commands import WriteCommand, key_name_of
from regnal.bridges.dcs.lease_commands import status_at
from regnal.messages.base import LSN, Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    FailoverRequest,
    FailsafeMember,
    HistoryLine,
    KeyName,
    LeaderStatus,
    LeaderView,
    MemberView,
    Revision,
    StorePosition,
    SyncState,
)
from regnal.messages.dcs_commands import WriteConfig
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaseCommand,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
    WithdrawHandOver,
)
from regnal.messages.term_record import Term


class FakeSession(NamedTuple):
    """The DCS session in which a request is sent. Later sessions compare greater."""

    daemon: int
    """Sequence number of the daemon process among all those that the member has run."""

    number: int
    """Sequence number of the session. A daemon opens a new session if it does not know
    whether it released the leader key.
    """


class FakeLeaderKey(NamedTuple):
    """The leader key."""

    name: MemberName
    owner: MemberName
    """The member whose session the key is bound to. After a lease transfer, this is
    still the old leader.
    """

    session: FakeSession
    ends_at: Instant
    ttl: Seconds
    revision: Revision

    def is_bound_to(self, member: MemberName, session: FakeSession) -> bool:
        """Return True if the given session may release the key.

        A delayed request from an earlier session must not release a key that a later
        session holds.
        """
        return (
            self.owner == member
            and self.session.daemon == session.daemon
            and self.session.number <= session.number
        )


class MemberKey(NamedTuple):
    view: MemberView
    ends_at: Instant
    ttl: Seconds

    @property
    def name(self) -> MemberName:
        return self.view.name


class ClusterKeys(NamedTuple):
    """All DCS keys of a cluster. The default values describe an empty DCS."""

    revision: int = 0
    """The most recent revision assigned to a change."""

    members: tuple[MemberKey, ...] = ()
    """The member keys, sorted by name."""

    lock: FakeLeaderKey | None = None
    initialize: str | None = None
    config: tuple[JsonText, Revision] | None = None
    failover: FailoverRequest | None = None
    sync: SyncState | None = None
    history: tuple[HistoryLine, ...] | None = None
    status: LeaderStatus | None = None
    failsafe: tuple[FailsafeMember, ...] | None = None
    has_expired_lease: bool = False

    @property
    def holder(self) -> MemberName | None:
        """Return the member named in the leader key, or None if the key does not exist."""
        return self.lock.name if self.lock else None

    @property
    def term(self) -> Term | None:
        return self.sync.term if self.sync else None

    def revision_of(self, key: KeyName) -> Revision | None:
        """Return the revision of `key`, or None if the key is absent or is never used
        in a compare-and-swap.
        """
        match key:
            case "initialize":
                return None if self.initialize is None else 0
            case "config":
                return self.config[1] if self.config else None
            case "failover":
                return self.failover.revision if self.failover else None
            case "sync":
                return self.sync.revision if self.sync else None
            case _:
                return None

    def view(self, position: StorePosition | None = None) -> ClusterView:
        """Return the keys as a DCS watch reports them. `position` is the position that
        the DCS reports for itself.
        """
        lock = self.lock
        return ClusterView(
            initialize=self.initialize,
            leader=LeaderView(
                name=lock.name, revision=lock.revision, session=lock.owner
            )
            if lock
            else None,
            members=tuple(key.view for key in self.members),
            config=self.config[0] if self.config else None,
            config_revision=self.config[1] if self.config else None,
            failover=self.failover,
            sync=self.sync,
            history=self.history,
            status=self.status,
            failsafe=self.failsafe,
            has_expired_lease=self.has_expired_lease,
            position=position,
        )


def change_leader(
    keys: ClusterKeys,
    command: LeaseCommand,
    session: FakeSession,
    now: Instant,
    revision: Revision,
) -> ClusterKeys:
    """Return the keys after a lease command has been applied.

    A renewal only binds the leader key to the requesting session; `extend_lease` extends its
    expiry.
    """
    me = command.member
    match command:
        case AcquireLeader(ttl=ttl):
            return keys._replace(
                lock=FakeLeaderKey(me, me, session, now + ttl, ttl, revision)
            )
        case TakeOverLeader(ttl=ttl, term=term):
            # Rewrite the `sync` key so that only the new leader may be promoted.
            alone = SyncState(
                leader=me, standbys=(), quorum=0, revision=revision, term=term
            )
            lock = FakeLeaderKey(me, me, session, now + ttl, ttl, revision)
            return keys._replace(lock=lock, sync=alone)
        case RenewLeader():
            held = keys.lock
            assert held is not None
            if held.owner == me and held.session >= session:
                return keys
            return keys._replace(lock=held._replace(owner=me, session=session))
        case HandOverLeader(to=to, last_lsn=lsn, ttl=ttl):
            lock = FakeLeaderKey(to, me, session, now + ttl, ttl, revision)
            return _record_final_lsn(keys, lsn, me)._replace(lock=lock)
        case ReleaseLeader(last_lsn=lsn, may_return=may_return):
            left_by = me if may_return else None
            return _record_final_lsn(keys, lsn, left_by)._replace(lock=None)
        case WithdrawHandOver():
            return keys._replace(lock=None)


def extend_lease(
    keys: ClusterKeys,
    member: MemberName,
    session: FakeSession,
    ends_at: Instant,
    ttl: Seconds,
    *,
    has_one_lease: bool = False,
) -> ClusterKeys:
    """Extend the leader key to `ends_at` if a session of the same daemon holds it.

    If `has_one_lease` is True, the member key shares the lease and is extended too.
    """
    lock = keys.lock
    if (
        lock is not None
        and lock.owner == member
        and lock.session.daemon == session.daemon
    ):
        keys = keys._replace(lock=lock._replace(ends_at=ends_at, ttl=ttl))
    member_key = next((key for key in keys.members if key.name == member), None)
    if member_key is None or not has_one_lease:
        return keys
    return touch(keys, member_key.view, ends_at, ttl)


def touch(
    keys: ClusterKeys, view: MemberView, ends_at: Instant, ttl: Seconds
) -> ClusterKeys:
    """Return the keys with a member key created or replaced, expiring at `ends_at`."""
    others = (key for key in keys.members if key.name != view.name)
    member_key = MemberKey(view, ends_at, ttl)
    members = sorted((*others, member_key), key=lambda key: key.name)
    return keys._replace(members=tuple(members))


def put(
    keys: ClusterKeys, command: WriteCommand, value: Any, revision: Revision
) -> ClusterKeys:
    """Return the keys with the command's key set to `value`, as computed by `compute_written_value`.
    Use `touch` for member keys.
    """
    if isinstance(command, WriteConfig):
        return keys._replace(config=(value, revision))
    return keys._replace(**{key_name_of(command): value})


def _record_final_lsn(
    keys: ClusterKeys, lsn: LSN | None, left_by: MemberName | None = None
) -> ClusterKeys:
    """Record the leader's final LSN in the `status` key. Do nothing if `lsn` is None."""
    if lsn is None:
        return keys
    return keys._replace(status=status_at(lsn, keys.status, left_by))
