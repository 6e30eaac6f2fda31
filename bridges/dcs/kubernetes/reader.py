"""Read-only access to a cluster's keys in Kubernetes."""

from collections.abc import Callable, Iterable, Mapping

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.interface import DCSReader
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.kubernetes.client import KubernetesClient, Object
from regnal.bridges.dcs.kubernetes.lease_observation import LeaseObserver, leader_key
from regnal.bridges.dcs.kubernetes.objects import (
    ObjectNames,
    annotations_of,
    member_keys,
    name_of,
    parse_holder,
    stored_keys,
)
from regnal.bridges.dcs.kubernetes.resource_versions import KnownObjects
from regnal.bridges.dcs.kubernetes.settings import kubernetes_settings
from regnal.bridges.dcs.kubernetes.takeover import decided_lease
from regnal.bridges.dcs.kubernetes.watch import KubernetesWatch
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView


def open_reader(request: OpenParams) -> DCSReader:
    settings = kubernetes_settings(request.options, is_member=False)
    names = ObjectNames(settings, request.key_space.scope, request.key_space.group)
    client = KubernetesClient(settings, request.clock)
    return KubernetesReader(client, names, request.clock, request.read_timeout)


class KubernetesReader:
    def __init__(
        self,
        client: KubernetesClient,
        names: ObjectNames,
        clock: Clock,
        timeout: ReadTimeout,
    ) -> None:
        self._client = client
        self._names = names
        self.lease_observer = LeaseObserver(clock)
        self._watch = KubernetesWatch(
            client, names, self.lease_observer.expires_at, clock, timeout
        )
        self.pods: Mapping[str, Object] = {}
        """The pods as last reported by the watch. Empty if the watch is not running."""

        self.objects: Mapping[str, Object] = {}
        """The same for the objects that hold the cluster's keys."""

        self._leader_object: Object | None = None
        """The leader object as last reported by the watch, or None after it was taken."""

    def take_leader_object(self) -> Object | None:
        """Return the leader object as last reported by the watch, but only once."""
        found, self._leader_object = self._leader_object, None
        return found

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        # A list request without a resource version is always a quorum read.
        return self._to_view(self._watch.read_all(deadline))

    def read_pods(self, deadline: Instant) -> Mapping[str, Object]:
        return self._watch.read_all(deadline).kinds["pods"].objects

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        last: ClusterView | None = None

        def report_change(found: KnownObjects) -> None:
            nonlocal last
            self.pods = found.kinds["pods"].objects
            self.objects = found.kinds[self._names.kind].objects
            self._leader_object = self.objects.get(self._names.name_for("leader"))
            view = self._to_view(found)
            if not view.has_same_content(last):
                last = view
                report(view)

        try:
            self._watch.run(report_change)
        finally:
            self.pods, self.objects, self._leader_object = {}, {}, None

    def close(self) -> None:
        self._watch.close()
        self._client.close()

    def _to_view(self, found: KnownObjects) -> ClusterView:
        stored = to_stored_keys(
            self._names,
            found.kinds[self._names.kind].objects.values(),
            found.kinds["pods"].objects.values(),
            self.lease_observer,
        )
        view = keys.cluster_view(stored, found.position)
        leader = found.kinds[self._names.kind].objects.get(
            self._names.name_for("leader"), {}
        )
        if view.leader is None and parse_holder(annotations_of(leader)) is not None:
            return view.model_copy(update={"has_expired_lease": True})
        return view


def to_stored_keys(
    names: ObjectNames,
    objects: Iterable[Object],
    pods: Iterable[Object],
    lease_observer: LeaseObserver,
) -> dict[str, StoredKey]:
    """Return the keys that the objects and the pods of one cluster hold, by relative path."""
    parts = {
        part: annotations_of(each)
        for each in objects
        if (part := names.part_of(name_of(each))) is not None
    }
    stored: dict[str, StoredKey] = {}
    for part, annotations in parts.items():
        stored |= stored_keys(part, annotations)
    if (leader := parts.get("leader")) is not None:
        successor = decided_lease(leader, parts.get("sync", {}))
        if (holder := lease_observer.observe(leader | successor)) is not None:
            stored[keys.LEADER] = leader_key(holder)
    return stored | member_keys(pods)
