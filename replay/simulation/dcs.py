"""A simulated DCS with linearizable keys, expiring leases and watches."""

from collections.abc import Callable
from math import inf

from regnal.bridges.dcs.backend import BackendBehavior
from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.bridges.dcs.key_commands import WriteCommand
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    MemberView,
    Revision,
    StorePosition,
    SyncState,
)
from regnal.messages.dcs_commands import TouchMember
from regnal.messages.lease import (
    AcquireLeader,
    LeaseCommand,
    RenewLeader,
    TakeOverLeader,
)
from regnal.messages.term_record import Term
from regnal.replay.fakes.dcs import compute_written_value, may_change_leader, may_write
from regnal.replay.fakes.keys import (
    ClusterKeys,
    FakeSession,
    change_leader,
    extend_lease,
    put,
    touch,
)
from regnal.replay.simulation.scheduler import Scheduler

FIRST_SESSION = FakeSession(1, 0)

Watcher = Callable[[ClusterView], None]

NEW_IDENTITY_PROBABILITY = 0.5
"""Probability that a DCS which reports an identity has a new one after it returns empty
or from a backup.
"""

ELECTION_AFTER_STALL_PROBABILITY = 0.3

WATCH_DELAY = (0.001, 0.01)
"""Minimum and maximum delay, in seconds, between a change and its delivery to a
watcher.
"""


class SimulatedDCS:
    """The simulated DCS of one cluster."""

    def __init__(
        self, scheduler: Scheduler, behavior: BackendBehavior = ETCD3.behavior
    ) -> None:
        self.keys = ClusterKeys()
        """The current keys. Use `change` to modify them and notify the watchers."""

        self._scheduler = scheduler
        self.behavior = behavior
        self._watchers: dict[MemberName, Watcher] = {}
        self.is_down = False
        self.held: list[Callable[[], None]] | None = None
        """The requests that wait for the stalled disks, or None if the disks work."""

        self._delivered_at: dict[MemberName, Instant] = {}
        """The delivery time of the latest change for each watcher, used to keep
        notifications in order.
        """

        self.watch_lag: Seconds = 0.0
        """Additional delay of watch notifications."""

        self.read_lag: Seconds = 0.0
        """Additional delay of read responses."""

        self.max_ttl: Seconds = inf
        """The longest lease that the DCS grants, like `maxSessionTimeout` in ZooKeeper."""

        self._identity = "1"
        """The identity that the DCS reports. It can change when the DCS loses keys."""

        self._returns_with: ClusterKeys | None = None
        """The keys that the DCS will have after the current outage, or None if it keeps
        all of them.
        """

        self.old_sync: SyncState | None = None
        """The `sync` key as restored from a backup. Members rely on their own newer
        knowledge until it is rewritten (KNOW-06).
        """

        self.deleted_sync: SyncState | None = None
        """The `sync` key as it was when it was last deleted alone."""

        self.stuck_for: set[MemberName] = set()
        """Members connected to a DCS server that is blocked on disk I/O.

        That server confirms lease renewals, but the leases expire anyway (etcd issue
        15247).
        """

        self.left_at: Instant = 0.0
        """The time at which the leader key was last removed."""

        self.lost_at: Instant = -inf
        """The last time that the DCS returned empty or from a backup, or was wiped."""

        self.disturbed_at: Instant = -inf
        """The last time that it lost any key other than by a request or an expiry."""

        self._lost_term: Term | None = None

    def go_down(self, returns_with: ClusterKeys | None = None) -> None:
        """Stop responding, as when the DCS has no leader or no quorum.

        `returns_with` gives the keys that remain after the outage. If it is None, all
        keys are kept.
        """
        self.is_down = True
        self._returns_with = returns_with

    def come_back(self) -> None:
        self.is_down = False
        self.held = None
        if self._returns_with is not None:
            self._restore(self._returns_with)
        self.restart_lease_timers()

    def stall(self) -> None:
        """Accept requests without processing them, as when the disks of all servers hang."""
        self.is_down = True
        self.held = self.held or []

    def end_stall(self) -> None:
        """Process the held requests, even those that their senders have given up.

        No election restarts the lease timers, unless this DCS happens to hold one.
        """
        held, self.held = self.held, None
        if held is None:
            return
        if self._scheduler.rng.random() < ELECTION_AFTER_STALL_PROBABILITY:
            self.restart_lease_timers()
        if not self.is_losing_data:
            self.is_down = False
        self.expire()
        for request in held:
            request()

    def _restore(self, keys: ClusterKeys) -> None:
        """Replace all keys with `keys`. Revisions continue from the restored value, so
        some are used twice.
        """
        self._returns_with = None
        is_new = self._scheduler.rng.random() < NEW_IDENTITY_PROBABILITY
        if is_new and self.behavior.has_identity:
            self._identity = str(int(self._identity) + 1)
        self.old_sync = keys.sync
        self._note_loss()
        self.change(keys)

    def end_session(self, member: MemberName) -> None:
        """Expire a member key early.

        The leader key has its own session, which lasts as long as its holder may rely
        on it (KNOW-08).
        """
        left = tuple(key for key in self.keys.members if key.name != member)
        self.change(self.keys._replace(members=left))

    def restart_lease_timers(self) -> None:
        """Restart all lease timers, if this type of DCS does so when it elects a new
        leader that does not know the last renewals.
        """
        if not self.behavior.restarts_leases:
            self.expire()
            return
        now, lock = self._scheduler.now, self.keys.lock
        members = tuple(
            key._replace(ends_at=now + key.ttl) for key in self.keys.members
        )
        if lock is not None:
            lock = lock._replace(ends_at=now + lock.ttl)
            self._scheduler.at(lock.ends_at, self.expire)
        for key in members:
            self._scheduler.at(key.ends_at, self.expire)
        self.keys = self.keys._replace(members=members, lock=lock)

    def wipe(self) -> None:
        """Remove every key."""
        self._note_loss()
        self.change(ClusterKeys(revision=self.keys.revision))

    def delete_leader_key(self) -> None:
        """Delete the leader key, as an administrator might."""
        self.disturbed_at = self._scheduler.now
        self.change(self.keys._replace(lock=None))

    def delete_sync_key(self) -> None:
        """Delete the `sync` key, as kube-controller-manager or an administrator might."""
        self.disturbed_at = self._scheduler.now
        self.deleted_sync = self.keys.sync or self.deleted_sync
        self._note_lost_term()
        self.change(self.keys._replace(sync=None))

    def watch(self, member: MemberName, watcher: Watcher) -> None:
        self._watchers[member] = watcher

    def unwatch(self, member: MemberName) -> None:
        self._watchers.pop(member, None)

    @property
    def is_degraded(self) -> bool:
        """Return True if the DCS is down, responds late, or confirms renewals that have
        no effect.
        """
        return self.is_down or bool(self.watch_lag or self.read_lag or self.stuck_for)

    @property
    def is_losing_data(self) -> bool:
        """Return True if the DCS is down, and will return empty or from a backup."""
        return self._returns_with is not None

    def has_forgotten(self, claim: Term) -> bool:
        """Return True if `claim` lacks writes that the DCS had before it lost data."""
        return self._lost_term is not None and not claim.descends_from(self._lost_term)

    def _note_loss(self) -> None:
        self.lost_at = self.disturbed_at = self._scheduler.now
        self.deleted_sync = None
        self._note_lost_term()

    def _note_lost_term(self) -> None:
        known, term = self._lost_term, self.keys.term
        if term is not None and (known is None or term.descends_from(known)):
            self._lost_term = term

    def view(self) -> ClusterView:
        position = StorePosition(revision=self.keys.revision, store=self._identity)
        return self.keys.view(position)

    def change_leader(
        self, command: LeaseCommand, session: FakeSession = FIRST_SESSION
    ) -> bool:
        """Apply a command to the leader key. Return False if the DCS rejects it."""
        self.expire()
        if not may_change_leader(self.keys, command, session):
            return False
        now, revision = self._scheduler.now, self.keys.revision + 1
        keys = change_leader(self.keys, command, session, now, revision)
        if keys is not self.keys:
            self.change(keys)
        if isinstance(command, AcquireLeader | RenewLeader | TakeOverLeader):
            self._extend_lease(command.member, command.ttl, session)
        elif keys.lock is not None:
            self._scheduler.at(keys.lock.ends_at, self.expire)
        return True

    def write(
        self, command: WriteCommand, session: FakeSession = FIRST_SESSION
    ) -> Revision | None:
        """Write a key and return its new revision, or None if the DCS rejects the
        write.
        """
        if not may_write(self.keys, command):
            return None
        revision = self.keys.revision + 1
        value = compute_written_value(command, revision)
        if isinstance(command, TouchMember):
            self._touch(value, command.ttl, session)
        else:
            self.change(put(self.keys, command, value, revision))
        return revision

    def expire(self) -> None:
        """Remove the keys whose leases have expired."""
        if self.is_down:
            return
        now, (members, lock) = self._scheduler.now, (self.keys.members, self.keys.lock)
        if not self.behavior.keeps_members:
            members = tuple(key for key in members if key.ends_at > now)
        keys = self.keys._replace(members=members)
        if lock is not None and lock.ends_at <= now:
            keys = keys._replace(
                lock=None, has_expired_lease=self.behavior.keeps_members
            )
        if keys != self.keys:
            self.change(keys)

    def change(self, keys: ClusterKeys) -> None:
        """Install new keys, and notify each watcher after its own random delay."""
        now = self._scheduler.now
        if self.keys.lock is not None and keys.lock is None:
            self.left_at = now
        self.keys = keys._replace(
            revision=keys.revision + 1,
            has_expired_lease=keys.has_expired_lease and keys.lock is None,
        )
        view = self.view()
        for member, watcher in list(self._watchers.items()):
            due = now + self._scheduler.delay(*WATCH_DELAY)
            delivered_at = max(
                due + self.watch_lag, self._delivered_at.get(member, 0.0)
            )
            self._delivered_at[member] = delivered_at
            self._scheduler.at(
                delivered_at,
                lambda member=member, watcher=watcher: self._notify(  # type: ignore[misc]
                    member, watcher, view
                ),
            )

    def _notify(self, member: MemberName, watcher: Watcher, view: ClusterView) -> None:
        if self._watchers.get(member) is watcher:
            watcher(view)

    def _touch(self, view: MemberView, ttl: Seconds, session: FakeSession) -> None:
        """Write or refresh a member key. Watchers are notified only if its value
        changes.
        """
        ends_at = self._scheduler.now + ttl
        known = next((key for key in self.keys.members if key.name == view.name), None)
        if known is not None and view.name in self.stuck_for:
            ends_at = known.ends_at
        keys = touch(self.keys, view, ends_at, ttl)
        if known is None or known.view != view:
            self.change(keys)
        else:
            self.keys = keys
        if self.behavior.has_one_lease:
            self._extend_lease(view.name, ttl, session)
        else:
            self._scheduler.at(ends_at, self.expire)

    def _extend_lease(
        self, member: MemberName, ttl: Seconds, session: FakeSession
    ) -> None:
        if member in self.stuck_for:
            return
        ends_at, has_one_lease = self._scheduler.now + ttl, self.behavior.has_one_lease
        self.keys = extend_lease(
            self.keys, member, session, ends_at, ttl, has_one_lease=has_one_lease
        )
        self._scheduler.at(ends_at, self.expire)
