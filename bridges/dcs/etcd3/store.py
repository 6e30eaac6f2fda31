"""The DCS backend for etcd API v3, based on transactions, one lease and a cache updated
by a watch.

An idle leader sends two requests per `loop_wait` cycle: it renews the lease and
verifies that the leader key still holds its name. An idle replica renews its lease in
every second cycle.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.etcd.reader import EtcdReader
from regnal.bridges.dcs.etcd.settings import EtcdSettings, etcd_settings
from regnal.bridges.dcs.etcd3.cache import to_stored_keys
from regnal.bridges.dcs.etcd3.client import Etcd3Client, Etcd3Response
from regnal.bridges.dcs.etcd3.keys import (
    Etcd3Keys,
    TransactionResult,
    revision_comparisons,
)
from regnal.bridges.dcs.etcd3.protocol import (
    OUT_OF_SPACE,
    Json,
    KeyValue,
    if_absent,
    if_lease,
    if_revision,
    if_value,
    is_out_of_space,
    op_delete,
    op_put,
    parse_key_values,
    prefix_range,
)
from regnal.bridges.dcs.etcd3.session import Etcd3Session, RenewedLease, max_reuse_age
from regnal.bridges.dcs.etcd3.transport import LeaseGone
from regnal.bridges.dcs.etcd3.watch import Etcd3Feed
from regnal.bridges.dcs.interface import (
    DCS,
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    LeaseResult,
    SyncDraft,
)
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.member_key_refresh import renewal_skip_time
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    Revision,
)
from regnal.messages.contacts import DCSServers
from regnal.messages.term_record import Term

MAX_LEASE_ATTEMPTS = 3
"""Maximum attempts of an operation when leases expire as soon as they are granted or
etcd keeps electing new leaders. Either indicates a problem in etcd.
"""


class RenewalUntrusted(Exception):
    """The server that renewed the lease may no longer be etcd's leader, so the renewal
    cannot be trusted.
    """


def open_dcs(request: OpenParams) -> DCS:
    settings = etcd_settings("etcd3", request.options)
    return Etcd3DCS(settings, request.key_space, request.clock, request.read_timeout)


class Etcd3DCS:
    def __init__(
        self,
        settings: EtcdSettings,
        key_space: KeySpace,
        clock: Clock,
        read_timeout: ReadTimeout | None = None,
    ) -> None:
        self._key_space = key_space
        self._leader_path = key_space.path(keys.LEADER)
        self._clock = clock
        self._client = Etcd3Client(settings, key_space.prefix, clock)
        self._session = Etcd3Session(self._client, clock)
        feed = Etcd3Feed(self._client, key_space.prefix, clock)
        self._cache = feed.cache
        self._reader = EtcdReader(
            self._client, feed, key_space, clock, read_timeout or ReadTimeout()
        )
        self._keys = Etcd3Keys(self._client, self._cache, clock)
        self._compared_at: Instant = -math.inf
        """Time at which the watch cache was last compared with a read of all keys."""

    def reconfigure(self, options: Mapping[str, Any]) -> None:
        self._client.configure(etcd_settings("etcd3", options))

    def connect(self, deadline: Instant) -> None:
        self._keys.read(self._leader_path, deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        return self._reader.read(deadline, consistent)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        self._reader.watch(report)

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.member_path(member))
        self._client.servers.identity.lease = ttl
        started_at = self._clock()

        def write(held: RenewedLease) -> KeyResult:
            is_due = self._clock() > self._compared_at + ttl
            if held.revision > self._cache.revision and self._cache.is_alive and is_due:
                # Some key in etcd has changed. Check that the watch has missed nothing.
                self._compared_at = self._clock()
                self._reader.read(deadline)
            cached = self._cache.keys.get(path) if self._cache.is_alive else None
            if cached and (cached.value, cached.session) == (
                document,
                f"{held.lease:x}",
            ):
                return KeyResult(
                    True, cached.revision, is_cached=held.asked_at < started_at
                )
            return self._keys.put_all([op_put(path, document, held.lease)], deadline)

        failover, is_watched = self._client.failover, self._cache.is_alive
        renewal_interval = renewal_skip_time(ttl, failover, is_watched=is_watched)
        max_age = max(max_reuse_age(ttl), renewal_interval)
        result = self._with_lease(ttl, deadline, write, max_age)
        self._client.refresh_topology(deadline)
        return result

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        def acquire(held: RenewedLease) -> LeaseResult:
            if self._seems_handed_over(member, held):
                attached = self._attach_to_lease(member, held, deadline)
                if attached.granted:
                    return attached
            take = op_put(self._leader_path, member, held.lease)
            result = self._transact_on_leader_key(
                [if_absent(self._leader_path)], [take], deadline
            )
            if result.is_applied:
                return _confirmed_result(member, held, result.response)
            return self._confirm_or_attach(result, member, held, deadline)

        return self._with_lease(ttl, deadline, acquire, 0.0)

    def take_over_leader(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        path = self._key_space.path(keys.SYNC)
        sync_document = keys.sync_document(SyncDraft(member, (), 0, term=term))

        def take(held: RenewedLease) -> LeaseResult:
            compare = [
                if_value(self._leader_path, leader),
                *revision_comparisons(path, sync_revision),
            ]
            changes = [
                op_put(self._leader_path, member, held.lease),
                op_put(path, sync_document),
            ]
            result = self._transact_on_leader_key(compare, changes, deadline)
            if result.is_applied:
                return _confirmed_result(member, held, result.response)
            # If the key holds this member's name, an earlier attempt succeeded.
            return self._confirm_or_attach(result, member, held, deadline)

        return self._with_lease(ttl, deadline, take, 0.0)

    def renew_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        def renew(held: RenewedLease) -> LeaseResult:
            if self._seems_handed_over(member, held):
                return self._attach_to_lease(member, held, deadline)
            # The lease is valid. Also verify that the key still holds this member's
            # name.
            found, response = self._keys.read(self._leader_path, deadline)
            return self._confirm_or_attach(
                TransactionResult(False, found, response), member, held, deadline
            )

        return self._with_lease(ttl, deadline, renew, max_reuse_age(ttl))

    def release_leader(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None:
        changes = [op_delete(self._leader_path)]
        if status is not None:
            changes.insert(0, self._op_status(status))
        self._apply_if_held(member, changes, self._session.lease, deadline)

    def hand_over_leader(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        def hand_over(held: RenewedLease) -> LeaseResult:
            give = op_put(self._leader_path, to, held.lease)
            changes = [give, self._op_status(status)]
            result = self._apply_if_held(member, changes, held.lease, deadline)
            if result.is_applied or self._is_held_locally(result.found, to):
                # In the second case, an earlier attempt succeeded.
                return LeaseResult(True, to, result.response.asked_at)
            return LeaseResult(
                False, result.found and result.found.value, held.asked_at
            )

        # Skip the renewal if possible, because clients are waiting. Half of `ttl` is
        # enough for the candidate to acquire the key.
        return self._with_lease(ttl, deadline, hand_over, ttl / 2)

    def withdraw_hand_over(
        self, member: MemberName, to: MemberName, deadline: Instant
    ) -> LeaseResult:
        found, response = self._keys.read(self._leader_path, deadline)
        if found is None or not self._is_held_locally(found, to):
            return LeaseResult(False, found and found.value, response.asked_at)
        result = self._transact_on_leader_key(
            [if_revision(self._leader_path, found.mod_revision)],
            [op_delete(self._leader_path)],
            deadline,
        )
        if (
            not result.is_applied
            and result.found is None
            and not result.response.is_first
        ):
            raise DCSUnavailable(
                "etcd3: the leader key is gone; an earlier attempt may have deleted it"
            )
        holder = result.found and result.found.value
        return LeaseResult(result.is_applied, holder, result.response.asked_at)

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        path = self._key_space.path(keys.INITIALIZE)
        result = self._keys.transact(
            [if_absent(path)], [op_put(path, value)], path, deadline
        )
        if result.is_applied:
            return KeyResult(True, result.response.header.revision)
        found = result.found
        if found and found.value == value:
            if value:
                return KeyResult(True, found.mod_revision)
            if not result.response.is_first:
                raise DCSUnavailable(
                    "etcd3: the initialize key exists; an earlier attempt may have created it"
                )
        return KeyResult(False, found and found.mod_revision)

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        path = self._key_space.path(keys.INITIALIZE)
        result = self._keys.put_if([if_value(path, replacing)], path, value, deadline)
        if not result.written and result.revision is None:
            return self._keys.put_if([if_absent(path)], path, value, deadline)
        return result

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        path = self._key_space.path(keys.INITIALIZE)
        return self._keys.delete_if([if_value(path, "")], path, deadline)

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.CONFIG)
        is_absent = if_revision == "absent"
        compare = (
            [if_absent(path)] if is_absent else revision_comparisons(path, if_revision)
        )
        return self._keys.put_if(compare, path, document, deadline)

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.FAILOVER)
        document = keys.failover_document(draft)
        return self._keys.put_if(
            revision_comparisons(path, if_revision), path, document, deadline
        )

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.SYNC)
        compare = revision_comparisons(path, if_revision) or [if_absent(path)]
        document = keys.sync_document(draft)
        return self._keys.put_if(compare, path, document, deadline)

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        path = self._key_space.path(keys.SYNC)
        return self._keys.delete_if(
            revision_comparisons(path, if_revision), path, deadline
        )

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.HISTORY)
        return self._keys.put_all(
            [op_put(path, keys.history_document(lines))], deadline
        )

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        changes = [self._op_status(status)]
        if include_optime:
            old = self._key_space.path(keys.LEGACY_OPTIME)
            changes.append(op_put(old, str(status.optime)))
        return self._keys.put_all(changes, deadline)

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.FAILSAFE)
        document = keys.failsafe_document(members)
        return self._keys.put_all([op_put(path, document)], deadline)

    def share_cluster_key(self, proposed: str, deadline: Instant) -> str | None:
        path = self._key_space.path(keys.CLUSTER_KEY)
        result = self._keys.transact(
            [if_absent(path)], [op_put(path, proposed)], path, deadline
        )
        if result.is_applied:
            return proposed
        return None if result.found is None else result.found.value

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return self._client.check_servers(timeout)

    def list_scopes(self, deadline: Instant) -> set[str]:
        request = prefix_range(self._key_space.namespace_prefix) | {"keys_only": True}
        found = parse_key_values(self._client.call("/kv/range", request, deadline).body)
        return self._key_space.scopes_in(key.path for key in found)

    def find_write_blocker(self, deadline: Instant) -> str | None:
        response = self._client.call("/maintenance/alarm", {"action": "GET"}, deadline)
        return OUT_OF_SPACE if is_out_of_space(response.body) else None

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        request = prefix_range(self._key_space.scope_prefix)
        found = parse_key_values(self._client.call("/kv/range", request, deadline).body)
        return self._key_space.groups_in(to_stored_keys(found))

    def delete_cluster(self, deadline: Instant) -> None:
        self._keys.delete_prefix(self._key_space.prefix, deadline)

    def close(self) -> None:
        self._reader.close()

    def _with_lease[A](
        self,
        ttl: Seconds,
        deadline: Instant,
        use: Callable[[RenewedLease], A],
        max_age: Seconds,
    ) -> A:
        """Call `use` with a valid lease, and retry with a new lease if it has expired.
        A renewal that is younger than the given maximum age is reused.
        """
        problem = ""
        for _ in range(MAX_LEASE_ATTEMPTS):
            held = self._session.renew(ttl, deadline, max_age)
            try:
                return use(held)
            except LeaseGone:
                self._session.abandon(held.lease)
                problem = "every lease expires as soon as it is granted"
            except RenewalUntrusted:
                max_age = 0.0
                problem = "the etcd leader changed during every lease renewal"
        raise DCSUnavailable(f"etcd3: {problem}")

    def _transact_on_leader_key(
        self, compare: list[Json], success: list[Json], deadline: Instant
    ) -> TransactionResult:
        return self._keys.transact(compare, success, self._leader_path, deadline)

    def _apply_if_held(
        self,
        member: MemberName,
        changes: list[Json],
        lease: int | None,
        deadline: Instant,
    ) -> TransactionResult:
        """Apply `changes` if the leader key holds the name `member` and is attached to
        this session.

        A delayed request must not release the key after this member, or a restarted
        daemon, has become leader again. If the result is unknown, the session therefore
        switches to a new lease.
        """
        compare = [if_value(self._leader_path, member)]
        if lease is None:
            return self._transact_on_leader_key(compare, changes, deadline)
        try:
            comparisons = [*compare, if_lease(self._leader_path, lease)]
            result = self._transact_on_leader_key(comparisons, changes, deadline)
            found = result.found
            if result.is_applied or found is None or found.value != member:
                return result
            if not self._session.was_granted(found.lease):
                return result
            # After `ttl` changes, the key stays attached to the previous lease until it
            # is renewed.
            comparisons = [*compare, if_lease(self._leader_path, found.lease)]
            return self._transact_on_leader_key(comparisons, changes, deadline)
        except DCSUnavailable:
            self._session.abandon(lease)
            raise

    def _seems_handed_over(self, member: MemberName, held: RenewedLease) -> bool:
        """Return True if the watch shows the leader key with the name `member` on another lease.

        The cache may be stale, so this only selects the transaction that is tried first.
        """
        cached = self._cache.keys.get(self._leader_path)
        return (
            cached is not None
            and cached.value == member
            and cached.session != f"{held.lease:x}"
        )

    def _confirm_or_attach(
        self,
        seen: TransactionResult,
        member: MemberName,
        held: RenewedLease,
        deadline: Instant,
    ) -> LeaseResult:
        """Verify that the key in `seen` holds the name `member`, and attach it to the
        current lease if needed.
        """
        found = seen.found
        if found is None or found.value != member:
            return LeaseResult(False, found and found.value, held.asked_at)
        if found.lease == held.lease:
            return _confirmed_result(member, held, seen.response)
        return self._attach_to_lease(member, held, deadline)

    def _attach_to_lease(
        self, member: MemberName, held: RenewedLease, deadline: Instant
    ) -> LeaseResult:
        """Attach the leader key to the current lease if it holds the name `member`."""
        take = op_put(self._leader_path, member, held.lease)
        result = self._transact_on_leader_key(
            [if_value(self._leader_path, member)], [take], deadline
        )
        if result.is_applied:
            return _confirmed_result(member, held, result.response)
        return LeaseResult(False, result.found and result.found.value, held.asked_at)

    def _is_held_locally(self, found: KeyValue | None, name: MemberName) -> bool:
        """Return True if the key holds `name` and is attached to a lease of this
        process.
        """
        if found is None or found.value != name:
            return False
        return self._session.was_granted(found.lease)

    def _op_status(self, status: LeaderStatus) -> Json:
        return op_put(self._key_space.path(keys.STATUS), keys.status_document(status))


def _confirmed_result(
    member: MemberName, held: RenewedLease, seen: Etcd3Response
) -> LeaseResult:
    """Return a successful result for a key whose ownership an etcd quorum confirmed in
    `seen`.

    The etcd leader renews leases without consulting the other servers. A leader that is
    blocked on its disk keeps doing so after the others have elected a new leader, which
    counts the lease from its own election (etcd issue 15247, before 3.4.31 and 3.5.13).
    The quorum response is requested after the renewal, so a different Raft term reveals
    this case. RenewalUntrusted is then raised.
    """
    if seen.header.raft_term != held.raft_term:
        raise RenewalUntrusted
    return LeaseResult(True, member, held.asked_at)
