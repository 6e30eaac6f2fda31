"""The DCS backend for the embedded Raft, in which the daemons store the keys
themselves.

No external server is needed, but there must be three voters: three members, or two
members and a voting process without PostgreSQL. There are no sessions, so each member
key has its own TTL. The leader key records which run of which daemon wrote it, so that
a delayed request cannot take it away from another run.
"""

import secrets
import threading
from collections.abc import Callable

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import (
    DCS,
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    LeaseResult,
    SyncDraft,
)
from regnal.bridges.dcs.keys import KeySpace, StoredKey
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.raft.node import RaftNode, RaftResult
from regnal.bridges.dcs.raft.replicated_map import Change, Condition
from regnal.bridges.dcs.raft.settings import raft_settings
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    Revision,
    StorePosition,
)
from regnal.messages.contacts import DCSServers
from regnal.messages.term_record import Term

CONTACT_GRACE: Seconds = 2.0
"""Time without a Raft leader that is treated as an election rather than an outage."""

CTL = "ctl"
"""The owner recorded for writes by an observer, which is not a member."""


def open_dcs(request: OpenParams) -> DCS:
    settings = raft_settings(request.options, observer=request.member is None)
    node = RaftNode(settings, request.clock)
    return RaftDCS(node, request.key_space, request.member, request.clock)


class RaftDCS:
    def __init__(
        self,
        node: RaftNode,
        key_space: KeySpace,
        member: MemberName | None,
        clock: Clock,
    ) -> None:
        """`member` is the member on whose behalf keys are written, or None for an
        observer (`regnalctl`).
        """
        self._key_space = key_space
        self._owner = member or CTL
        self._owner_ids = [self._new_owner_id()]
        """The owner IDs that this process has used for the leader key. The last is the
        current one.
        """

        self._clock = clock
        self._changed = threading.Condition()
        self._changes = 0
        self._closed = False
        self._node = node
        self._node.call_on_change(self._signal_change)

    def connect(self, deadline: Instant) -> None:
        self._transact([], [], deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        # Once an empty transaction has been applied locally, all earlier ones have been
        # too.
        self._transact([], [], deadline)
        return self._view()

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        self._node.start()
        seen = reported = -1
        in_contact_at = max(self._clock(), self._node.startup_wait_until)
        while not self._closed:
            seen = self._wait_for_change(seen)
            if self._node.in_contact:
                in_contact_at = self._clock()
                if reported != seen:
                    reported = seen
                    report(self._view())
            elif self._clock() > in_contact_at + CONTACT_GRACE:
                raise DCSUnavailable("raft: no contact with a majority and its leader")

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        return self._put(keys.member_path(member), document, deadline, ttl=ttl)

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        return self._lease("value_or_absent", member, ttl, deadline)

    def take_over_leader(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        key, sync = self._key_space.path(keys.LEADER), self._key_space.path(keys.SYNC)
        sync_document = keys.sync_document(SyncDraft(member, (), 0, term=term))
        result = self._transact(
            [(key, "value", leader), (sync, "index", sync_revision)],
            [self._set_leader(member, ttl), self._replace(keys.SYNC, sync_document)],
            deadline,
        )
        entry, sync_entry = result.entries[key], result.entries[sync]
        is_own_write = entry is not None and (entry[0], entry[2]) == (
            member,
            self._owner_ids[-1],
        )
        if (
            not result.is_applied
            and is_own_write
            and sync_entry is not None
            and sync_entry[0] == sync_document
        ):
            # An earlier attempt succeeded. Renew, so that the lease is counted from
            # now.
            return self.renew_leader(member, ttl, deadline)
        return LeaseResult(result.is_applied, entry and entry[0], result.asked_at)

    def renew_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        return self._lease("value", member, ttl, deadline)

    def release_leader(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None:
        changes: list[Change] = [("delete", self._key_space.path(keys.LEADER))]
        if status is not None:
            changes.insert(0, self._set(keys.STATUS, keys.status_document(status)))
        self._give_up_key(member, changes, deadline)

    def hand_over_leader(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        leader = self._key_space.path(keys.LEADER)
        changes = [
            self._set(keys.STATUS, keys.status_document(status)),
            self._set_leader(to, ttl),
        ]
        result = self._give_up_key(member, changes, deadline)
        entry = result.entries[leader]
        # If the key has the desired value despite the rejection, an earlier attempt
        # succeeded.
        is_own_write = (
            entry is not None and entry[0] == to and entry[2] in self._owner_ids
        )
        return LeaseResult(
            result.is_applied or is_own_write, entry and entry[0], result.asked_at
        )

    def withdraw_hand_over(
        self, member: MemberName, to: MemberName, deadline: Instant
    ) -> LeaseResult:
        leader = self._key_space.path(keys.LEADER)
        result = self._apply_if_held(to, [("delete", leader)], deadline)
        entry = result.entries[leader]
        if not result.is_applied and entry is None and not result.is_first:
            raise DCSUnavailable(
                "raft: the leader key is gone; an earlier attempt may have deleted it"
            )
        return LeaseResult(result.is_applied, entry and entry[0], result.asked_at)

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        path = self._key_space.path(keys.INITIALIZE)
        change = self._set(keys.INITIALIZE, value)
        result = self._transact([(path, "absent", None)], [change], deadline)
        entry = result.entries[path]
        if entry is None or entry[0] != value:
            return KeyResult(False, entry and entry[1])
        # The owner distinguishes this member's earlier attempt from another member's
        # bootstrap.
        is_own_write = result.is_applied or entry[2] == self._owner
        return KeyResult(is_own_write or value != "", entry[1])

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        return self._put(
            keys.INITIALIZE, value, deadline, condition=("value_or_absent", replacing)
        )

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        return self._delete(keys.INITIALIZE, ("value", ""), deadline)

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        condition = (
            ("absent", None)
            if if_revision == "absent"
            else _revision_condition(if_revision)
        )
        return self._put(keys.CONFIG, document, deadline, condition=condition)

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        return self._put(
            keys.FAILOVER,
            keys.failover_document(draft),
            deadline,
            condition=_revision_condition(if_revision),
        )

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        condition = _revision_condition(if_revision) or ("absent", None)
        document = keys.sync_document(draft)
        return self._put(keys.SYNC, document, deadline, condition=condition)

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        return self._delete(keys.SYNC, _revision_condition(if_revision), deadline)

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult:
        return self._put(keys.HISTORY, keys.history_document(lines), deadline)

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        if include_optime:
            self._put(keys.LEGACY_OPTIME, str(status.optime), deadline)
        return self._put(keys.STATUS, keys.status_document(status), deadline)

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult:
        return self._put(keys.FAILSAFE, keys.failsafe_document(members), deadline)

    def share_cluster_key(self, proposed: str, deadline: Instant) -> str | None:
        path = self._key_space.path(keys.CLUSTER_KEY)
        change = self._set(keys.CLUSTER_KEY, proposed)
        entry = self._transact([(path, "absent", None)], [change], deadline).entries[
            path
        ]
        return None if entry is None else entry[0]

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return self._node.servers()

    def list_scopes(self, deadline: Instant) -> set[str]:
        self._transact([], [], deadline)
        _, entries = self._node.map.snapshot
        return self._key_space.scopes_in(entries)

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        self._transact([], [], deadline)
        _, entries = self._node.map.snapshot
        return self._key_space.groups_in(
            {path: StoredKey(one.value, one.index) for path, one in entries.items()}
        )

    def delete_cluster(self, deadline: Instant) -> None:
        self._transact([], [("delete_below", self._key_space.prefix)], deadline)

    def close(self) -> None:
        self._closed = True
        self._node.close()
        self._signal_change()

    def _transact(
        self, conditions: list[Condition], changes: list[Change], deadline: Instant
    ) -> RaftResult:
        self._node.start()
        return self._node.transact(conditions, changes, deadline)

    def _lease(
        self, test: str, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        leader = self._key_space.path(keys.LEADER)
        change = self._set_leader(member, ttl)
        result = self._transact([(leader, test, member)], [change], deadline)
        entry = result.entries[leader]
        return LeaseResult(result.is_applied, entry and entry[0], result.asked_at)

    def _give_up_key(
        self, member: MemberName, changes: list[Change], deadline: Instant
    ) -> RaftResult:
        """Apply `changes` if this run holds the leader key.

        If the result is unknown, switch to a new owner ID, so that the delayed request
        cannot affect a later lease.
        """
        try:
            return self._apply_if_held(member, changes, deadline)
        except DCSUnavailable:
            self._owner_ids.append(self._new_owner_id())
            raise

    def _apply_if_held(
        self, value: MemberName, changes: list[Change], deadline: Instant
    ) -> RaftResult:
        """Apply `changes` if the leader key has `value` and was written by this
        process.
        """
        leader = self._key_space.path(keys.LEADER)

        def attempt(owner_id: str) -> RaftResult:
            conditions = [(leader, "value", value), (leader, "owner", owner_id)]
            return self._transact(conditions, changes, deadline)

        result = attempt(self._owner_ids[-1])
        entry = result.entries[leader]
        if result.is_applied or entry is None or entry[0] != value:
            return result
        # The key may still have an earlier owner ID if a request with an unknown result
        # was never applied.
        return attempt(entry[2]) if entry[2] in self._owner_ids[:-1] else result

    def _put(
        self,
        key: str,
        value: str,
        deadline: Instant,
        *,
        ttl: Seconds | None = None,
        condition: tuple[str, str | Revision | None] | None = None,
    ) -> KeyResult:
        path = self._key_space.path(key)
        conditions = [] if condition is None else [(path, *condition)]
        is_swap = condition is not None and condition[0] == "index"
        change = self._replace(key, value) if is_swap else self._set(key, value, ttl)
        result = self._transact(conditions, [change], deadline)
        entry = result.entries[path]
        if entry is None or entry[0] != value:
            return KeyResult(False, entry and entry[1])
        return KeyResult(True, entry[1])

    def _delete(
        self,
        key: str,
        condition: tuple[str, str | Revision | None] | None,
        deadline: Instant,
    ) -> KeyResult:
        path = self._key_space.path(key)
        conditions = [] if condition is None else [(path, *condition)]
        result = self._transact(conditions, [("delete", path)], deadline)
        return KeyResult(result.entries[path] is None)

    def _set(self, key: str, value: str, ttl: Seconds | None = None) -> Change:
        return ("set", self._key_space.path(key), value, ttl, self._owner)

    def _replace(self, key: str, value: str) -> Change:
        """Return a change that gives the key a new index even if its value is unchanged.

        The state machine keeps the index when value and owner are unchanged. That rule
        must be the same on nodes of every release, so the change uses a unique owner.
        """
        return ("set", self._key_space.path(key), value, None, self._new_owner_id())

    def _set_leader(self, member: MemberName, ttl: Seconds) -> Change:
        return (
            "set",
            self._key_space.path(keys.LEADER),
            member,
            ttl,
            self._owner_ids[-1],
        )

    def _new_owner_id(self) -> str:
        return f"{self._owner}/{secrets.token_hex(4)}"

    def _view(self) -> ClusterView:
        prefix = self._key_space.prefix
        revision, entries = self._node.map.snapshot
        return keys.cluster_view(
            {
                path[len(prefix) :]: StoredKey(entry.value, entry.index, entry.owner)
                for path, entry in entries.items()
                if path.startswith(prefix)
            },
            StorePosition(revision=revision),
        )

    def _signal_change(self) -> None:
        with self._changed:
            self._changes += 1
            self._changed.notify_all()

    def _wait_for_change(self, seen: int) -> int:
        with self._changed:
            self._changed.wait_for(lambda: self._changes != seen, CONTACT_GRACE / 4)
            return self._changes


def _revision_condition(revision: Revision | None) -> tuple[str, Revision] | None:
    return None if revision is None else ("index", revision)
