"""Read-only access to a cluster's keys in Consul."""

import threading
from collections.abc import Callable, Mapping

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.consul.client import ConsulClient, ConsulKey, ConsulSnapshot
from regnal.bridges.dcs.consul.settings import consul_settings
from regnal.bridges.dcs.consul.watch import ConsulWatch
from regnal.bridges.dcs.interface import DCSReader
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView, StorePosition


def open_reader(request: OpenParams) -> DCSReader:
    client = ConsulClient(consul_settings(request.options), request.clock)
    return ConsulReader(
        client,
        request.key_space.prefix.lstrip("/"),
        request.clock,
        request.read_timeout,
    )


class ConsulReader:
    def __init__(
        self, client: ConsulClient, prefix: str, clock: Clock, timeout: ReadTimeout
    ) -> None:
        """Create the reader. `prefix` must have no leading slash, as Consul keys have
        none.
        """
        self._client = client
        self._prefix = prefix
        self._watch = ConsulWatch(client, prefix, clock, timeout)
        self._lock = threading.Lock()
        self._newest = ConsulSnapshot((), 0)
        self.watched_keys: Mapping[str, ConsulKey] = {}
        """The keys as last reported by the watch. Empty if the watch is not running."""

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        consistency = "consistent" if consistent else self._client.settings.consistency
        before = self._newest
        found = self._client.read_cluster(self._prefix, deadline, consistency)
        return self._to_view(found, before if consistent else None)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        def report_change(found: ConsulSnapshot) -> None:
            self.watched_keys = {node.key: node for node in found.nodes}
            report(self._to_view(found))

        try:
            self._watch.run(report_change)
        finally:
            self.watched_keys = {}

    def close(self) -> None:
        self._watch.close()
        self._client.close()

    def _revision(self, found: ConsulSnapshot, follows: ConsulSnapshot | None) -> int:
        """Return the highest index seen for these keys. `follows` is a snapshot that
        is known to precede `found`, whatever their indexes are.

        The index of a prefix decreases when Consul drops the tombstone of a deleted
        key. Unlike a rollback, that changes no key.
        """
        with self._lock:
            newest = self._newest
            is_lower = found.wait_index < newest.wait_index
            if is_lower and found.nodes == newest.nodes:
                return newest.wait_index
            if not is_lower or newest is follows:
                self._newest = found
            return found.wait_index

    def _to_view(
        self, found: ConsulSnapshot, follows: ConsulSnapshot | None = None
    ) -> ClusterView:
        length = len(self._prefix)
        return keys.cluster_view(
            {
                node.key[length:]: StoredKey(node.value, node.modified, node.session)
                for node in found.nodes
            },
            StorePosition(revision=self._revision(found, follows)),
        )
