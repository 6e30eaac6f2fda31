"""The DCS backend for etcd API v2, based on single keys with TTLs and compare-and-swap.

In each `loop_wait` cycle, an idle member renews its member key and reads all keys to
verify that the watch has missed nothing. The leader also renews the leader key.
"""

import contextlib
from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.base import CreateResult, DCSWithLock, SingleKeyDCS
from regnal.bridges.dcs.etcd.reader import EtcdReader
from regnal.bridges.dcs.etcd.settings import EtcdSettings, etcd_settings
from regnal.bridges.dcs.etcd2.client import Etcd2Client
from regnal.bridges.dcs.etcd2.lock import Etcd2LeaderKey
from regnal.bridges.dcs.etcd2.protocol import (
    ALWAYS,
    IF_ABSENT,
    Condition,
    if_index,
)
from regnal.bridges.dcs.etcd2.watch import Etcd2Feed
from regnal.bridges.dcs.interface import (
    DCS,
    DCSUnavailable,
    KeyResult,
)
from regnal.bridges.dcs.keys import KeySpace, StoredKey
from regnal.bridges.dcs.leader_lock import LeaderLock
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    Revision,
)
from regnal.messages.contacts import DCSServers


def open_dcs(request: OpenParams) -> DCS:
    settings = etcd_settings("etcd", request.options)
    return Etcd2DCS(settings, request.key_space, request.clock, request.read_timeout)


class Etcd2DCS(SingleKeyDCS, DCSWithLock):
    section = "etcd"

    def __init__(
        self,
        settings: EtcdSettings,
        key_space: KeySpace,
        clock: Clock,
        read_timeout: ReadTimeout | None = None,
    ) -> None:
        self._key_space = key_space
        self._client = Etcd2Client(settings, clock)
        self._lock = LeaderLock("etcd", Etcd2LeaderKey(self._client, key_space))
        self._reader = EtcdReader(
            self._client,
            Etcd2Feed(self._client, key_space.prefix, clock),
            key_space,
            clock,
            read_timeout or ReadTimeout(),
        )
        self._written_members: dict[MemberName, JsonText] = {}
        """The document last written to each member key."""

    def reconfigure(self, options: Mapping[str, Any]) -> None:
        self._client.configure(etcd_settings("etcd", options))

    def connect(self, deadline: Instant) -> None:
        self._client.read(self._key_space.path(keys.LEADER), deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        return self._reader.read(deadline, consistent)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        self._reader.watch(report)

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        path = self._key_space.path(keys.member_path(member))
        self._client.servers.identity.lease = ttl
        is_renewed = False
        if document and self._written_members.get(member) == document:
            if_unchanged = {"prevValue": document}
            renewed = self._client.renew(path, ttl, if_unchanged, deadline)
            is_renewed = renewed.is_applied
        if not is_renewed:
            self._client.put(path, document, ALWAYS, deadline, ttl)
            self._written_members[member] = document
        with contextlib.suppress(DCSUnavailable):
            # The member key is already written. This read only detects a lagging watch.
            self.read(deadline)
            self._client.refresh_topology(deadline)
        return KeyResult(True)

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return self._client.check_servers(timeout)

    def list_scopes(self, deadline: Instant) -> set[str]:
        found = self._client.read_prefix(self._key_space.namespace_prefix, deadline)
        return self._key_space.scopes_in(node.path for node in found.nodes)

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        found = self._client.read_prefix(self._key_space.scope_prefix, deadline).nodes
        return self._key_space.groups_in(
            {node.path: StoredKey(node.value, node.modified) for node in found}
        )

    def delete_cluster(self, deadline: Instant) -> None:
        self._client.delete(self._key_space.prefix, {"recursive": True}, deadline)

    def close(self) -> None:
        self._reader.close()

    def _find(self, key: str, deadline: Instant) -> StoredKey | None:
        found = self._client.read(self._key_space.path(key), deadline).node
        return found and StoredKey(found.value, found.modified)

    def _create(self, key: str, value: str, deadline: Instant) -> CreateResult:
        path = self._key_space.path(key)
        result = self._client.put(path, value, IF_ABSENT, deadline)
        return CreateResult(result.is_applied, result.is_first)

    def _put(
        self, key: str, value: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        condition = (
            IF_ABSENT if if_revision == "absent" else _revision_condition(if_revision)
        )
        return self._client.put_if(
            self._key_space.path(key), value, condition, deadline
        )

    def _delete(
        self, key: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        condition = _revision_condition(if_revision)
        result = self._client.delete(self._key_space.path(key), condition, deadline)
        return KeyResult(result.is_applied or result.is_absent)


def _revision_condition(revision: Revision | None) -> Condition:
    """Return the precondition that the key has `revision`, or no precondition if it is
    None.
    """
    return ALWAYS if revision is None else if_index(revision)
