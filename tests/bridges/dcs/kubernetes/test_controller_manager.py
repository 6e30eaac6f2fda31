"""A real kube-controller-manager, which deletes Endpoints without a Service when it starts."""

from collections.abc import Iterator

import pytest

from regnal.bridges.dcs.interface import DCS, FailoverDraft, SyncDraft
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.kubernetes.members import RUNNING
from tests.bridges.dcs.kubernetes.test_servers import TTL, deadline_in, open_dcs_on
from tests.examples import slow_after
from tests.servers.kubernetes import (
    LABELS,
    KubernetesCluster,
    ServiceAccount,
    needs_kubernetes,
)
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, needs_kubernetes]

SERVICE = {"metadata": {"name": "demo"}, "spec": {"ports": [{"port": 5432}]}}
NAMES = {"demo", "demo-config", "demo-failover", "demo-sync"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubernetesCluster]:
    """A cluster of its own, because the controllers would delete the objects of other tests."""
    with KubernetesCluster(tmp_path_factory.mktemp("controllers")) as running:
        yield running


def touch(dcs: DCS, member: str) -> None:
    assert dcs.touch_member(member, RUNNING % "replica", TTL, deadline_in()).written


def endpoints_of(account: ServiceAccount) -> set[str]:
    found = account.request_as_admin("GET", "endpoints")["items"]
    return {one["metadata"]["name"] for one in found}


def routed_addresses(account: ServiceAccount) -> list[str]:
    """Return the addresses to which kube-proxy would send the clients of the Service."""
    path = f"/apis/discovery.k8s.io/v1/namespaces/{account.namespace}/endpointslices"
    query = "?labelSelector=kubernetes.io/service-name%3Ddemo"
    slices = account.cluster.request_as_admin("GET", path + query)["items"]
    return [ip for one in slices for to in one["endpoints"] for ip in to["addresses"]]


@pytest.mark.parametrize("has_service", slow_after([True, False], 1))
def test_keys_outlast_the_start_and_clients_reach_the_leader(
    cluster: KubernetesCluster, has_service: bool
) -> None:
    account = cluster.account(f"service-{has_service}".lower(), use_endpoints=True)
    if has_service:
        account.request_as_admin("POST", "services", SERVICE)
    dcs = open_dcs_on(account, "pg-0")
    with BackgroundWatch(dcs) as watching:
        assert dcs.write_config("{}", "absent", deadline_in()).written
        sync = SyncDraft("pg-0", ("pg-1",), 0)
        assert dcs.write_sync(sync, None, deadline_in()).written
        request = FailoverDraft("pg-0", "pg-1", None)
        assert dcs.write_failover(request, None, deadline_in()).written
        assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "pg-0")
        touch(dcs, "pg-0")
        with cluster.controller_manager():
            if not has_service:
                assert endpoints_of(account) == NAMES
                account.request_as_admin("POST", "services", SERVICE)

            def is_routed() -> bool:
                touch(dcs, "pg-0")
                return routed_addresses(account) == ["10.0.0.7"]

            wait_for("a route to the leader", is_routed)
            assert endpoints_of(account) == NAMES


@pytest.mark.slow
def test_standby_protects_the_objects_of_another_program(
    cluster: KubernetesCluster,
) -> None:
    """The objects are as Patroni and release 0.4.0 write them, and no key changes."""
    account = cluster.account("migrated", use_endpoints=True)
    written = {
        "demo-config": {"initialize": "7", "config": "{}"},
        "demo-sync": {"leader": "pg-0", "sync_standby": "pg-1"},
        "demo-failover": {},
        "demo": {"leader": "pg-0", "ttl": "300", "optime": "9"},
    }
    for name, annotations in written.items():
        labels = {**LABELS, "cluster-name": "demo"}
        metadata = {"name": name, "labels": labels, "annotations": annotations}
        account.request_as_admin("POST", "endpoints", {"metadata": metadata})
    dcs = open_dcs_on(account, "pg-1")
    with BackgroundWatch(dcs) as watching:
        watching.until(lambda view: view.leader_name == "pg-0")
        before = dcs.read(deadline_in())
        touch(dcs, "pg-1")
        with cluster.controller_manager():
            assert endpoints_of(account) == NAMES
        after = dcs.read(deadline_in())
    for key in ("leader", "sync", "config_revision", "failover", "status"):
        assert getattr(after, key) == getattr(before, key)
