"""The DCS backend for ZooKeeper, based on node versions and ephemeral nodes.

It uses three sessions: one for the leader key, one for the member key, and one for
everything else. Each key thus lasts only as long as it is renewed, and lease operations
never wait behind a read.
"""

import threading
from collections.abc import Callable

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.base import DCSWithTakeover
from regnal.bridges.dcs.interface import (
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    LeaseResult,
    SyncDraft,
)
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.zookeeper.connect import ServerList
from regnal.bridges.dcs.zookeeper.connection import ZooKeeperConnection
from regnal.bridges.dcs.zookeeper.lock import ZooKeeperLock
from regnal.bridges.dcs.zookeeper.nodes import ABSENT, ANY, NodeOperations
from regnal.bridges.dcs.zookeeper.servers import check_zookeeper_servers
from regnal.bridges.dcs.zookeeper.session import ZooKeeperSessionHolder
from regnal.bridges.dcs.zookeeper.settings import ZooKeeperSettings
from regnal.bridges.dcs.zookeeper.tree import EMPTY, NodeCache, TreeWatch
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
from regnal.messages.frozen import replace


class ZooKeeperDCS(DCSWithTakeover):
    def __init__(
        self, settings: ZooKeeperSettings, servers: ServerList, request: OpenParams
    ) -> None:
        self._settings = settings
        self._servers = servers
        self._key_space = key_space = request.key_space
        self._clock: Clock = request.clock
        self._is_member = request.member is not None
        self._closing = threading.Event()

        def connection(timeout: Seconds) -> ZooKeeperConnection:
            return ZooKeeperConnection(
                lambda: self._settings, servers, timeout, request.clock
            )

        self._shared = connection(request.ttl)
        """The connection for everything except the expiring keys."""

        self._nodes = NodeOperations(self._shared, key_space)
        self._watch = TreeWatch(
            self._shared, key_space, request.clock, request.read_timeout
        )
        self._member_session = ZooKeeperSessionHolder(connection, request.clock)
        self._lock: ZooKeeperLock = ZooKeeperLock(
            connection, key_space, request.ttl, request.clock, self._closing.wait
        )

    def connect(self, deadline: Instant) -> None:
        self._nodes.get(keys.LEADER, deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        if consistent:
            # A transaction requires a quorum, unlike a read, even if it fails.
            path = self._key_space.path(keys.LEADER)
            self._nodes.change([lambda batch: batch.check(path, -1)], deadline)
        tree = NodeCache(self._shared, self._key_space, lambda: deadline)
        tree.read_all()
        return tree.view

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        self._watch.run(report)

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        key = keys.member_path(member)
        if not self._is_member:
            return self._nodes.put(key, document, ANY, deadline)
        connection = self._member_session.renew(ttl)
        return NodeOperations(connection, self._key_space).put_ephemeral(
            key, document, deadline
        )

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        if self._is_member:
            return self._lock.acquire(member, ttl, deadline)
        # `regnalctl` has no lasting session, so it creates a permanent key.
        asked_at = self._clock()
        result = self._nodes.put(keys.LEADER, member, ABSENT, deadline)
        return LeaseResult(result.written, member if result.written else None, asked_at)

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        created = self._nodes.create(keys.INITIALIZE, value, deadline)
        if created.is_created:
            return KeyResult(True, 0)
        if created.found is None or created.found.value != value:
            return KeyResult(False, created.found and created.found.version)
        if not value and not created.is_first:
            raise DCSUnavailable(
                "zookeeper: the initialize key exists; an earlier attempt may have created it"
            )
        return KeyResult(value != "", created.found.version)

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        found = self._nodes.get(keys.INITIALIZE, deadline)
        if found is not None and found.value != replacing:
            return KeyResult(found.value == value, found.version)
        condition = ABSENT if found is None else found.version
        return self._nodes.put(keys.INITIALIZE, value, condition, deadline)

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        found = self._nodes.get(keys.INITIALIZE, deadline)
        if found is None or found.value:
            return KeyResult(found is None)
        return self._nodes.delete(keys.INITIALIZE, found.version, deadline)

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        return self._nodes.put(keys.CONFIG, document, if_revision, deadline)

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        document = keys.failover_document(draft)
        return self._nodes.put(keys.FAILOVER, document, if_revision, deadline)

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        document = keys.sync_document(draft)
        if if_revision is None:
            found = self._nodes.get(keys.SYNC, deadline)
            is_empty = found is not None and found.value == EMPTY
            if_revision = found.version if found and is_empty else ABSENT
        return self._nodes.put(keys.SYNC, document, if_revision, deadline)

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        if if_revision is None and self._nodes.get(keys.SYNC, deadline) is None:
            return KeyResult(True)
        return self._nodes.put(keys.SYNC, EMPTY, if_revision, deadline)

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult:
        document = keys.history_document(lines)
        return self._nodes.put(keys.HISTORY, document, ANY, deadline)

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        if include_optime:
            position = str(status.optime)
            self._nodes.put(keys.LEGACY_OPTIME, position, ANY, deadline)
        document = keys.status_document(status)
        return self._nodes.put(keys.STATUS, document, ANY, deadline)

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult:
        document = keys.failsafe_document(members)
        return self._nodes.put(keys.FAILSAFE, document, ANY, deadline)

    def share_cluster_key(self, proposed: str, deadline: Instant) -> str | None:
        found = self._nodes.create(keys.CLUSTER_KEY, proposed, deadline).found
        return None if found is None else found.value

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return check_zookeeper_servers(self._servers.known, self._settings, timeout)

    def list_scopes(self, deadline: Instant) -> set[str]:
        return self._nodes.list_scopes(deadline)

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        found: dict[str, keys.StoredKey] = {}
        for group in self._nodes.list_groups(deadline):
            key_space = replace(self._key_space, group=group)
            tree = NodeCache(self._shared, key_space, lambda: deadline)
            tree.read_all()
            found |= {key_space.path(key): one for key, one in tree.keys.items()}
        return self._key_space.groups_in(found)

    def delete_cluster(self, deadline: Instant) -> None:
        self._nodes.delete_all(deadline)

    def close(self) -> None:
        self._closing.set()
        self._watch.close()
        self._lock.disconnect()
        session = self._member_session.detach()
        if session is not None:
            session.disconnect()
        self._shared.close()
        self._servers.close()
