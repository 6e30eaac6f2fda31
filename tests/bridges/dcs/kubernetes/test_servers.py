"""Tests with a real Kubernetes API server: labels, addresses, tokens, watches,
restarts.
"""

from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSUnavailable
from regnal.bridges.dcs.kubernetes import watch as kubernetes_watch
from regnal.bridges.dcs.kubernetes.client import CONFLICT
from regnal.bridges.dcs.kubernetes.resource_versions import KnownObjects, ObjectList
from regnal.messages.cluster import LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.servers.kubeconfig import in_use
from tests.servers.kubernetes import KubernetesCluster, ServiceAccount, needs_kubernetes
from tests.servers.network import (
    ADDRESS,
    needs_network_namespace,
    run_in_network_namespace,
)
from tests.servers.tcp_proxy import TcpProxy
from tests.waiting import TIMEOUT, wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_kubernetes]

TTL = 300.0


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_on(
    account: ServiceAccount, member: str, kubeconfig: str | None = None, **options: Any
) -> DCS:
    with in_use(kubeconfig or account.kubeconfig):
        return open_dcs(
            "kubernetes",
            account.section(member) | options,
            namespace="default",
            scope="demo",
            member=member,
            ttl=TTL,
        )


def test_endpoints_point_to_the_lock_holder(
    kubernetes_endpoints: ServiceAccount,
) -> None:
    dcs = open_dcs_on(kubernetes_endpoints, "pg-0")
    dcs.write_config("{}", "absent", deadline_in())
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    endpoints = kubernetes_endpoints.request_as_admin("GET", "endpoints/demo")
    ((address,),) = (subset["addresses"] for subset in endpoints["subsets"])
    assert (address["ip"], address["targetRef"]["name"]) == ("10.0.0.7", "pg-0")
    service = kubernetes_endpoints.request_as_admin("GET", "services/demo-config")
    assert service["spec"]["clusterIP"] == "None"
    before = endpoints["metadata"]["resourceVersion"]
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    after = kubernetes_endpoints.request_as_admin("GET", "endpoints/demo")
    assert after["metadata"]["resourceVersion"] != before
    assert after["subsets"] == endpoints["subsets"]
    dcs.release_leader("pg-0", LeaderStatus(optime=7), deadline_in())
    released = kubernetes_endpoints.request_as_admin("GET", "endpoints/demo")
    assert "subsets" not in released
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    again = kubernetes_endpoints.request_as_admin("GET", "endpoints/demo")
    assert again["subsets"] == endpoints["subsets"]
    dcs.close()


def test_services_select_the_pod_by_its_role(kubernetes: ServiceAccount) -> None:
    clients = {name: open_dcs_on(kubernetes, name) for name in ("pg-0", "pg-1")}

    def selected(role: str) -> list[str]:
        query = f"pods?labelSelector=cluster-name%3Ddemo%2Crole%3D{role}"
        found = kubernetes.request_as_admin("GET", query)["items"]
        return [pod["metadata"]["name"] for pod in found]

    def publish(member: str, role: str, state: str = "running") -> None:
        document = f'{{"role":"{role}","state":"{state}"}}'
        assert (
            clients[member].touch_member(member, document, TTL, deadline_in()).written
        )

    publish("pg-0", "primary")
    publish("pg-1", "replica")
    assert (selected("primary"), selected("replica")) == (["pg-0"], ["pg-1"])
    publish("pg-0", "replica", "stopped")
    publish("pg-1", "primary")
    assert (selected("primary"), selected("replica")) == (["pg-1"], [])
    for dcs in clients.values():
        dcs.close()


def test_lock_survives_a_concurrent_change_of_its_object(
    kubernetes: ServiceAccount,
) -> None:
    """DCS-K8S-14, P-DCS-13: the API rejects a change that is based on an old version."""
    dcs: Any = open_dcs_on(kubernetes, "pg-0")
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    cached = dcs._objects.last_written["leader"]
    note = {"metadata": {"annotations": {"seen-by": "an administrator"}}}
    kubernetes.request_as_admin("PATCH", "configmaps/demo-leader", note)
    assert dcs._objects.change("leader", cached, {}, deadline_in()).status == CONFLICT
    dcs._objects.last_written["leader"] = cached
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    found = kubernetes.request_as_admin("GET", "configmaps/demo-leader")["metadata"][
        "annotations"
    ]
    assert (found["leader"], found["seen-by"]) == ("pg-0", "an administrator")
    dcs.release_leader("pg-0", None, deadline_in())
    dcs.close()


def test_renewed_token_is_reread(
    kubernetes_cluster: KubernetesCluster, tmp_path: Path
) -> None:
    """P-DCS-12: the API rejects the previous token."""
    account = kubernetes_cluster.account("with-tokens")
    token = tmp_path / "token"
    token.write_text(account.token)
    content = yaml.safe_load(account.kubeconfig)
    content["users"][0]["user"] = {"tokenFile": str(token)}
    dcs = open_dcs_on(account, "pg-0", yaml.safe_dump(content))
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    account.request_as_admin("DELETE", "serviceaccounts/regnal")
    account.request_as_admin(
        "POST", "serviceaccounts", {"metadata": {"name": "regnal"}}
    )

    def is_rejected() -> bool:
        """Return True once the API, which caches authentication briefly, rejects the
        token.
        """
        try:
            return not dcs.renew_leader("pg-0", TTL, deadline_in(1.0)).granted
        except DCSUnavailable as error:
            return "Unauthorized" in str(error)

    wait_for("the token to be rejected", is_rejected)
    token.write_text(account.new_token())
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    dcs.close()


def test_watch_recovers_from_an_expired_resource_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """DCS-K8S-05: versions expire on a restart, and the API reports that in the stream."""
    event_types = record_event_types(monkeypatch)
    with KubernetesCluster(tmp_path) as cluster:
        account = cluster.account("databases")
        dcs: Any = open_dcs_on(account, "pg-0")
        list_objects = dcs._reader._watch._list
        before = iter([dcs._reader._watch.read_all(deadline_in()).kinds])
        dcs.write_config("{}", None, deadline_in())
        cluster.kill()
        cluster.start()
        cluster.wait_until_ready()

        def read(kinds: Any) -> Any:
            found = list_objects(kinds).kinds
            versions = next(before, found)
            return KnownObjects(
                {
                    kind: listed._replace(version=versions[kind].version)
                    for kind, listed in found.items()
                }
            )

        monkeypatch.setattr(dcs._reader._watch, "_list", read)
        with BackgroundWatch(dcs) as watching:
            wait_for("the error event", lambda: "ERROR" in event_types)
            dcs.write_config('{"ttl":21}', None, deadline_in())
            watching.until(lambda view: view.config == '{"ttl":21}')


def test_watch_reopens_a_stream_that_the_server_closes(
    kubernetes: ServiceAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubernetes_watch, "STREAM_LIFETIME", "2")
    dcs: Any = open_dcs_on(kubernetes, "pg-0")
    opened: list[str] = []
    open_stream = dcs._reader._watch._open

    def note(stream: Any, kind: str, version: str) -> None:
        opened.append(kind)
        open_stream(stream, kind, version)

    monkeypatch.setattr(dcs._reader._watch, "_open", note)
    with BackgroundWatch(dcs) as watching:
        wait_for("two more streams", lambda: opened.count("pods") > 2)
        dcs.write_config('{"ttl":22}', None, deadline_in())
        watching.until(lambda view: view.config == '{"ttl":22}')
        assert watching.failures == []


def record_event_types(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a list that collects the type of each subsequent watch event."""
    event_types: list[str] = []
    changed = kubernetes_watch._apply_event

    def note(listed: ObjectList, event: Any) -> ObjectList:
        event_types.append(event["type"])
        return changed(listed, event)

    monkeypatch.setattr(kubernetes_watch, "_apply_event", note)
    return event_types


@needs_network_namespace
def test_api_servers_are_contacted_directly(tmp_path: Path) -> None:
    """DCS-K8S-09: the loss of the API service then has no effect."""

    def scenario() -> None:
        with KubernetesCluster(tmp_path, ADDRESS) as cluster:
            account = cluster.account("databases")
            account.allow_reading_api_endpoints()
            with TcpProxy(cluster.port, ADDRESS) as service:
                kubeconfig = account.kubeconfig.replace(
                    cluster.url, f"https://{service.host}"
                )
                dcs = open_dcs_on(account, "pg-0", kubeconfig, bypass_api_service=True)
                dcs.connect(deadline_in())
            assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
            dcs.close()

    run_in_network_namespace(scenario)


def test_api_service_is_used_without_permission_to_list_its_endpoints(
    kubernetes: ServiceAccount, caplog: pytest.LogCaptureFixture
) -> None:
    dcs = open_dcs_on(kubernetes, "pg-0", bypass_api_service=True)
    dcs.connect(deadline_in())
    assert "Disabled kubernetes.bypass_api_service" in caplog.text
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    dcs.release_leader("pg-0", None, deadline_in())
    dcs.close()


def test_lock_survives_a_restart_of_the_api_server(tmp_path: Path) -> None:
    with KubernetesCluster(tmp_path) as cluster:
        account = cluster.account("databases")
        local, remote = open_dcs_on(account, "pg-0"), open_dcs_on(account, "pg-1")
        assert local.acquire_leader("pg-0", TTL, deadline_in()).granted
        with BackgroundWatch(remote) as watching:
            watching.until(lambda view: view.leader_name == "pg-0")
            cluster.kill()
            cluster.start()
            assert local.renew_leader("pg-0", TTL, deadline_in()).granted
            assert not remote.acquire_leader("pg-1", TTL, deadline_in()).granted
            local.write_config('{"ttl":20}', None, deadline_in())
            watching.until(lambda view: view.config == '{"ttl":20}')
        local.close()
