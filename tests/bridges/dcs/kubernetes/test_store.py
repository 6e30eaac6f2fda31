"""Tests for behavior specific to Kubernetes: labels, addresses, tokens, API failures."""

import copy
import socket
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.bridges.dcs.interface import (
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
)
from regnal.bridges.dcs.kubernetes import credentials
from regnal.bridges.dcs.kubernetes import watch as kubernetes_watch
from regnal.bridges.dcs.kubernetes.protection import SPARED
from regnal.messages.cluster import LeaderStatus, SlotPosition
from regnal.runtime.open_dcs import open_reader
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.kubernetes.members import (
    LABELS,
    RUNNING,
    TTL,
    deadline_in,
    metadata_of,
    open_dcs_for,
)
from tests.bridges.dcs.offset_clock import OffsetClock
from tests.servers.certificates import make_certificates
from tests.servers.fake_kubernetes import KubernetesApi
from tests.servers.tcp_proxy import TcpProxy
from tests.waiting import FOREVER, TIMEOUT, wait_for

ROOT = Path(__file__).parents[4]
pytestmark = pytest.mark.server


def test_an_observer_sees_the_lock_and_writes_nothing(api: KubernetesApi) -> None:
    reader = open_reader(
        "kubernetes", {"labels": LABELS}, namespace="default", scope="demo"
    )
    with BackgroundWatch(reader) as watching:
        assert open_dcs_for().acquire_leader("pg-0", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "pg-0")


def test_the_pod_is_labelled_with_its_role(api: KubernetesApi) -> None:
    dcs = open_dcs_for(
        role_label="spilo-role",
        leader_label_value="master",
        tmp_role_label="tmp",
        bootstrap_labels={"making": "yes"},
    )
    dcs.touch_member("pg-0", '{"state":"creating replica"}', TTL, deadline_in())
    base_labels = {**LABELS, "cluster-name": "demo"}
    assert metadata_of(api, "pods", "pg-0")["labels"] == base_labels | {"making": "yes"}
    dcs.touch_member("pg-0", RUNNING % "primary", TTL, deadline_in())
    roles = {"spilo-role": "master", "tmp": "primary"}
    assert metadata_of(api, "pods", "pg-0")["labels"] == base_labels | roles
    dcs.touch_member("pg-0", RUNNING % "replica", TTL, deadline_in())
    roles = {"spilo-role": "replica", "tmp": "replica"}
    assert metadata_of(api, "pods", "pg-0")["labels"] == base_labels | roles
    dcs.touch_member("pg-0", '{"role":"replica","state":"stopped"}', TTL, deadline_in())
    assert metadata_of(api, "pods", "pg-0")["labels"] == base_labels


@pytest.mark.parametrize(
    ("options", "labels"),
    [
        ({}, ("primary", "replica", "primary")),
        (
            {
                "leader_label_value": "first",
                "follower_label_value": "other",
                "standby_leader_label_value": "far",
            },
            ("first", "other", "far"),
        ),
    ],
)
def test_each_role_has_its_label(
    api: KubernetesApi, options: dict[str, str], labels: tuple[str, ...]
) -> None:
    """P-NAMES-05: the temporary label always has the default values."""
    dcs = open_dcs_for(tmp_role_label="tmp", **options)
    default_labels = ("primary", "replica", "primary")
    roles = ("primary", "replica", "standby_leader")
    for role, label, temporary in zip(roles, labels, default_labels, strict=True):
        dcs.touch_member("pg-0", RUNNING % role, TTL, deadline_in())
        pod_labels = metadata_of(api, "pods", "pg-0")["labels"]
        assert (pod_labels["role"], pod_labels["tmp"]) == (label, temporary)


def test_unchanged_pod_is_not_written(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    dcs.touch_member("pg-0", RUNNING % "replica", TTL, deadline_in())
    version = api.version
    dcs.touch_member("pg-0", RUNNING % "replica", TTL, deadline_in())
    assert api.version == version


def test_member_sends_no_requests_while_the_watch_is_current(
    api: KubernetesApi,
) -> None:
    """After one TTL without seeing a renewal, the member verifies its pod."""
    now = boottime()
    local, leader = open_dcs_for(clock=lambda: now), open_dcs_for("pg-1")
    assert leader.acquire_leader("pg-1", TTL, deadline_in()).granted
    with BackgroundWatch(local) as watching:
        local.touch_member("pg-0", RUNNING % "replica", TTL, now + TIMEOUT)
        watching.until(lambda view: view.member("pg-0") is not None)
        api.requests.clear()
        local.touch_member("pg-0", RUNNING % "replica", TTL, now + TIMEOUT)
        assert api.requests == []
        now += TTL
        local.touch_member("pg-0", RUNNING % "replica", TTL, now + TIMEOUT)
        assert "GET /api/v1/namespaces/default/pods/pg-0" in api.requests


def test_renewal_and_status_write_take_one_request_each(api: KubernetesApi) -> None:
    """If another client has changed the object, a reread and a retry are also needed."""
    dcs = open_dcs_for()
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    leader = "/api/v1/namespaces/default/configmaps/demo-leader"
    api.requests.clear()
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    dcs.write_status(
        LeaderStatus(optime=4), include_optime=False, deadline=deadline_in()
    )
    assert api.requests == [f"PATCH {leader}"] * 2
    other = open_dcs_for()
    other.write_status(
        LeaderStatus(optime=5), include_optime=False, deadline=deadline_in()
    )
    api.requests.clear()
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    assert api.requests == [
        f"{method} {leader}" for method in ("PATCH", "GET", "PATCH")
    ]


def test_endpoints_point_to_the_lock_holder(
    api: KubernetesApi,
) -> None:
    ports = [{"name": "postgresql", "port": 5432}]
    api.objects["pods", "pg-0"]["metadata"]["uid"] = "u-1"
    api.objects["pods", "pg-0"]["spec"] = {"nodeName": "node1"}
    dcs = open_dcs_for(use_endpoints=True, pod_ip="10.0.0.7", ports=ports)
    dcs.write_config("{}", "absent", deadline_in())
    assert ("services", "demo-config") in api.objects
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    assert api.objects["endpoints", "demo"]["subsets"] == [
        {
            "addresses": [
                {
                    "ip": "10.0.0.7",
                    "nodeName": "node1",
                    "targetRef": {"kind": "Pod", "name": "pg-0", "uid": "u-1"},
                }
            ],
            "ports": [{"protocol": "TCP", "port": 5432, "name": "postgresql"}],
        }
    ]
    dcs.release_leader("pg-0", LeaderStatus(optime=7), deadline_in())
    assert api.objects["endpoints", "demo"]["subsets"] == []
    annotations = metadata_of(api, "endpoints", "demo")["annotations"]
    assert (annotations.get("leader"), annotations["optime"]) == (None, "7")


def test_null_subsets_in_endpoints_are_accepted(api: KubernetesApi) -> None:
    before, dcs = (open_dcs_for(use_endpoints=True, pod_ip="10.0.0.7") for _ in "12")
    assert before.acquire_leader("pg-0", TTL, deadline_in()).granted
    api.objects["endpoints", "demo"]["subsets"] = None
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    (subset,) = api.objects["endpoints", "demo"]["subsets"]
    assert subset["addresses"][0]["ip"] == "10.0.0.7"


def test_lock_is_written_in_the_format_of_patroni(api: KubernetesApi) -> None:
    """Covers docs/wire-contract.md 3.5."""
    dcs = open_dcs_for()
    dcs.acquire_leader("pg-0", TTL, deadline_in())
    first = dict(metadata_of(api, "configmaps", "demo-leader")["annotations"])
    assert (first["leader"], first["ttl"], first["transitions"]) == ("pg-0", "30", "0")
    assert first["acquireTime"] == first["renewTime"]
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    renewed = metadata_of(api, "configmaps", "demo-leader")["annotations"]
    assert renewed["acquireTime"] == first["acquireTime"]
    assert renewed["renewTime"] > first["renewTime"]


def test_position_and_slots_are_kept_until_replaced(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    slots = (SlotPosition(name="cdc", lsn=5),)
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    dcs.write_status(LeaderStatus(optime=7, slots=slots), False, deadline_in())
    dcs.release_leader("pg-0", None, deadline_in())
    annotations = metadata_of(api, "configmaps", "demo-leader")["annotations"]
    assert (annotations["optime"], annotations["slots"]) == ("7", '{"cdc":5}')
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    dcs.release_leader("pg-0", LeaderStatus(optime=9, slots=slots), deadline_in())
    annotations = metadata_of(api, "configmaps", "demo-leader")["annotations"]
    assert (annotations["optime"], annotations["slots"]) == ("9", '{"cdc":5}')


def test_all_watchers_see_the_lock_expire_without_a_write(
    api: KubernetesApi,
) -> None:
    """DCS-K8S-10: the watchers do not wait for the next cycle."""
    with (
        BackgroundWatch(open_dcs_for(None)) as one,
        BackgroundWatch(open_dcs_for(None)) as another,
    ):
        assert open_dcs_for().acquire_leader("pg-0", 1.0, deadline_in()).granted
        version = api.version
        for each in (one, another):
            each.until(lambda view: view.leader_name == "pg-0")
            wait_for("the lock to expire", lambda: each.views[-1][1].leader is None)  # noqa: B023
        assert api.version == version


def test_renewed_lock_stays_valid_while_the_stream_is_stalled(
    api: KubernetesApi, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """P-DCS-06: a frozen server keeps its streams open."""
    local = open_dcs_for()
    assert local.acquire_leader("pg-0", 1.0, deadline_in()).granted
    with TcpProxy(api.port) as proxy:
        proxy.muted = f"timeoutSeconds={kubernetes_watch.STREAM_LIFETIME}"
        kubeconfig_path = tmp_path / "by the proxy"
        kubeconfig_path.write_text(
            api.kubeconfig.replace(api.url, f"http://{proxy.host}")
        )
        monkeypatch.setenv("KUBECONFIG", str(kubeconfig_path))
        with BackgroundWatch(open_dcs_for(None)) as watching:

            def has_seen_config() -> bool:
                assert local.renew_leader("pg-0", 1.0, deadline_in()).granted
                return watching.views[-1][1].config is not None

            local.write_config("{}", None, deadline_in())
            wait_for("the change that the stream omits", has_seen_config)
            assert all(view.leader is not None for _, view in watching.views)


def test_leader_notices_that_its_stream_delivers_nothing(
    api: KubernetesApi, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The lease never expires for the leader, so expiry cannot reveal the fault."""
    other = open_dcs_for(None)
    monkeypatch.setattr(kubernetes_watch, "IDLE_PROBE_AFTER", 0.1)
    with TcpProxy(api.port) as proxy:
        proxy.muted = f"timeoutSeconds={kubernetes_watch.STREAM_LIFETIME}"
        (tmp_path / "kubeconfig").write_text(
            api.kubeconfig.replace(api.url, f"http://{proxy.host}")
        )
        leader = open_dcs_for()
        assert leader.acquire_leader("pg-0", FOREVER, deadline_in()).granted
        with BackgroundWatch(leader) as watching:
            other.write_config("{}", None, deadline_in())
            watching.until(lambda view: view.config == "{}")


def test_annotations_of_other_programs_do_not_renew_the_lease(
    api: KubernetesApi,
) -> None:
    clock = OffsetClock()
    observer = open_dcs_for(None, clock)
    assert open_dcs_for().acquire_leader("pg-0", TTL, deadline_in()).granted
    assert observer.read(deadline_in()).leader_name == "pg-0"
    clock.offset += TTL
    metadata_of(api, "configmaps", "demo-leader")["annotations"]["scanned-at"] = "now"
    assert observer.read(deadline_in(TTL + TIMEOUT)).leader is None


def test_status_write_does_not_conflict_with_a_renewal(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    api.requests.clear()
    api.pause()
    with ThreadPoolExecutor(1) as threads:
        renewal = threads.submit(dcs.renew_leader, "pg-0", TTL, deadline_in())
        wait_for("the renewal", lambda: api.requests)
        threading.Timer(0.2, api.resume).start()
        assert dcs.write_status(LeaderStatus(optime=7), False, deadline_in()).written
        assert renewal.result(TIMEOUT).granted
    assert [each.split()[0] for each in api.requests] == ["PATCH", "PATCH"]


def test_expired_lease_is_acquired_with_one_request(api: KubernetesApi) -> None:
    assert open_dcs_for(None).acquire_leader("pg-1", 0.2, deadline_in()).granted
    dcs = open_dcs_for()
    with BackgroundWatch(dcs) as watching:
        watching.until(lambda view: view.leader is None)
        api.requests.clear()
        assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
        for_key = [each.split()[0] for each in api.requests if each.endswith("-leader")]
        assert for_key == ["PATCH"]


def test_lease_that_was_renewed_after_the_last_event_is_not_acquired(
    api: KubernetesApi,
) -> None:
    assert open_dcs_for(None).acquire_leader("pg-1", 0.2, deadline_in()).granted
    dcs = open_dcs_for()
    with BackgroundWatch(dcs) as watching:
        watching.until(lambda view: view.leader is None)
        # Replacing the object directly produces no event.
        renewed = copy.deepcopy(api.objects["configmaps", "demo-leader"])
        renewed["metadata"]["annotations"] |= {"renewTime": "later", "ttl": "1000"}
        renewed["metadata"]["resourceVersion"] = str(api.version + 1)
        api.objects["configmaps", "demo-leader"] = renewed
        assert dcs.acquire_leader("pg-0", TTL, deadline_in())[:2] == (False, "pg-1")


def test_request_is_not_repeated_before_retry_after(api: KubernetesApi) -> None:
    """DCS-K8S-07: the header also makes a status retriable that otherwise is not."""
    received_at: list[float] = []

    def reject_once(method: str, path: str) -> int | None:
        received_at.append(boottime())
        return 400 if len(received_at) == 1 else None

    api.injected_status, api.retry_after = reject_once, "1"
    open_dcs_for().connect(deadline_in())
    assert received_at[1] >= received_at[0] + 1


@pytest.mark.slow
def test_long_retry_after_leaves_time_for_another_attempt(api: KubernetesApi) -> None:
    statuses = iter([429])
    api.injected_status = lambda method, path: next(statuses, None)
    api.retry_after = "3600"
    open_dcs_for().connect(deadline_in(4.0))


def test_write_conflict_does_not_lose_the_lock(api: KubernetesApi) -> None:
    """DCS-K8S-14, P-DCS-13: another client changed the same object."""
    dcs = open_dcs_for()
    dcs.acquire_leader("pg-0", TTL, deadline_in())
    once = iter([409])
    api.injected_status = lambda method, path: (
        next(once, None) if method == "PATCH" else None
    )
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted


@pytest.mark.slow
def test_transient_api_errors_are_retried(api: KubernetesApi) -> None:
    dcs = open_dcs_for(retriable_http_codes=[418])
    statuses = iter([500, 503, 504, 429, 418])
    api.injected_status = lambda method, path: next(statuses, None)
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    api.injected_status = lambda method, path: 500
    with pytest.raises(DCSUnavailable, match="the test wants it"):
        dcs.renew_leader("pg-0", TTL, deadline_in(2.0))


def test_missing_permissions_are_reported_with_the_remedy(api: KubernetesApi) -> None:
    api.injected_status = lambda method, path: 403
    with pytest.raises(DCSDenied, match="see the role of the service account"):
        open_dcs_for().connect(deadline_in())


def test_lock_survives_a_transient_permission_error(api: KubernetesApi) -> None:
    """P-DCS-14: a failure to create the service is also tolerated."""
    dcs = open_dcs_for(use_endpoints=True, pod_ip="10.0.0.7")
    api.injected_status = lambda method, path: (
        403 if path.endswith("/services") else None
    )
    assert dcs.write_config("{}", "absent", deadline_in()).written
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    once = iter([403])
    api.injected_status = lambda method, path: (
        next(once, None) if method == "PATCH" else None
    )
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted


@pytest.mark.parametrize("was_missing", [False, True])
def test_leader_object_is_routable_if_its_service_is_unknown(
    api: KubernetesApi, caplog: pytest.LogCaptureFixture, was_missing: bool
) -> None:
    """DCS-K8S-13: a Service that fills the quota makes the API server reject the dry run."""
    dcs = open_dcs_for(use_endpoints=True, pod_ip="10.0.0.7")

    def is_protected() -> bool:
        assert dcs.touch_member("pg-0", "{}", TTL, deadline_in()).written
        return SPARED in metadata_of(api, "endpoints", "demo")["annotations"]

    with BackgroundWatch(dcs) as watching:
        assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "pg-0")
        if was_missing:
            wait_for("the protection", is_protected)
        api.injected_status = lambda method, path: (
            403 if path.endswith("/services") else None
        )
        wait_for("the end of the protection", lambda: not is_protected())
        api.requests.clear()
        assert not is_protected()
    assert caplog.text.count("Could not check whether the Service demo exists") == 1
    assert "POST /api/v1/namespaces/default/services" not in api.requests


def test_cluster_is_removed_even_if_its_service_cannot_be_deleted(
    api: KubernetesApi, caplog: pytest.LogCaptureFixture
) -> None:
    """CTL-26: Patroni's role does not permit it."""
    dcs = open_dcs_for(use_endpoints=True, pod_ip="10.0.0.7")
    dcs.write_config("{}", "absent", deadline_in())
    api.injected_status = lambda method, path: (
        403 if path.endswith("/services") else None
    )
    dcs.delete_cluster(deadline_in())
    assert dcs.read(deadline_in()).config is None
    assert "Could not delete the cluster's service" in caplog.text


def test_pod_uses_the_ca_of_its_service_account(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    account = credentials.SERVICE_ACCOUNT_DIR
    assert str(account) == "/var/run/secrets/kubernetes.io/serviceaccount"
    monkeypatch.setattr(credentials, "SERVICE_ACCOUNT_DIR", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    (tmp_path / "token").write_text("t0ken")
    find_access = credentials.find_access
    assert find_access(None, None).tls.cacert == str(tmp_path / "ca.crt")
    assert find_access("/etc/other.crt", None).tls.cacert == "/etc/other.crt"


def test_no_client_library_of_kubernetes_is_used(api: KubernetesApi) -> None:
    assert open_dcs_for().acquire_leader("pg-0", TTL, deadline_in()).granted
    assert "kubernetes" not in sys.modules


def test_keepalive_detects_a_dead_connection_within_the_minimum_ttl() -> None:
    """DCS-K8S-08, P-DCS-18: the kernel accepts these values, which do not depend on the
    TTL.
    """
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with connect_to_host("127.0.0.1", port, TIMEOUT) as connection:
            assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            idle, interval, count = (
                connection.getsockopt(socket.IPPROTO_TCP, option)
                for option in (
                    socket.TCP_KEEPIDLE,
                    socket.TCP_KEEPINTVL,
                    socket.TCP_KEEPCNT,
                )
            )
    assert idle + interval * count < 20


@pytest.fixture
def secure_api(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[KubernetesApi, TcpProxy]]:
    """A TLS API server, and a proxy as its service address, the only one a pod is
    given.
    """
    certificates = make_certificates(tmp_path)
    kubeconfig = tmp_path / "kubeconfig"
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    with (
        KubernetesApi(certificate=certificates.server) as running,
        TcpProxy(running.port) as service,
    ):
        text = running.kubeconfig.replace(running.url, f"https://{service.host}")
        kubeconfig.write_text(text)
        running.add_pod("pg-0", {**LABELS, "cluster-name": "demo"})
        addresses, ports = [{"ip": "127.0.0.1"}], [{"port": running.port}]
        running.objects["endpoints", "kubernetes"] = {
            "metadata": {"name": "kubernetes"},
            "subsets": [{"addresses": addresses, "ports": ports}],
        }
        yield running, service


def test_api_servers_are_contacted_directly(
    secure_api: tuple[KubernetesApi, TcpProxy], tmp_path: Path
) -> None:
    api, service = secure_api
    options = {"bypass_api_service": True, "cacert": str(tmp_path / "authority.crt")}
    dcs, ctl = open_dcs_for(**options), open_dcs_for(None, **options)
    for each in (dcs, ctl):
        each.connect(deadline_in())
    endpoints = dcs._client.failover.endpoints.in_order()  # type: ignore[attr-defined]
    assert f"https://127.0.0.1:{api.port}" in endpoints
    endpoints = ctl._client.failover.endpoints.in_order()  # type: ignore[attr-defined]
    assert list(endpoints) == [f"https://{service.host}"]


def test_api_service_is_used_without_permission_to_list_its_endpoints(
    secure_api: tuple[KubernetesApi, TcpProxy],
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    api, _ = secure_api
    api.injected_status = lambda method, path: (
        403 if path.endswith("/kubernetes") else None
    )
    clock, cacert = OffsetClock(), str(tmp_path / "authority.crt")
    dcs = open_dcs_for(clock=clock, bypass_api_service=True, cacert=cacert)
    dcs.connect(deadline_in())
    assert "Disabled kubernetes.bypass_api_service" in caplog.text
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    paths: list[str] = []
    api.injected_status = lambda method, path: paths.append(path)
    for _ in range(100):
        clock.advance_cycle()
    dcs.connect(clock.deadline_in())
    assert paths[-1].endswith("/kubernetes")


def test_the_role_of_the_example_permits_what_is_needed_and_no_more(
    api: KubernetesApi,
) -> None:
    dcs = open_dcs_for()
    with BackgroundWatch(dcs):
        dcs.write_config("{}", "absent", deadline_in())
        dcs.write_config('{"ttl":20}', None, deadline_in())
        dcs.touch_member("pg-0", RUNNING % "replica", TTL, deadline_in())
        dcs.delete_cluster(deadline_in())
        wait_for("both watches", lambda: ("pods", "watch") in api.used_permissions)
    text = (ROOT / "deploy/kubernetes/account.yml").read_text()
    account, role, binding = yaml.safe_load_all(text)
    permitted = {
        (kind, verb)
        for rule in role["rules"]
        for kind in rule["resources"]
        for verb in rule["verbs"]
    }
    assert permitted == api.used_permissions
    assert binding["roleRef"]["name"] == role["metadata"]["name"]
    assert binding["subjects"] == [{"kind": "ServiceAccount", **account["metadata"]}]
    image = (ROOT / "Dockerfile").read_text()
    assert "COPY . /src" in image
    assert "pip install --no-cache-dir --no-deps /src" in image


def test_replaced_token_is_reread(api: KubernetesApi, tmp_path: Path) -> None:
    kubeconfig = tmp_path / "kubeconfig"
    (tmp_path / "token").write_text("first\n")
    text = kubeconfig.read_text().replace(
        f"token: {api.token}", f"tokenFile: {tmp_path / 'token'}"
    )
    kubeconfig.write_text(text)
    api.token = "first"
    dcs = open_dcs_for()
    dcs.connect(deadline_in())
    (tmp_path / "token").write_text("second\n")
    api.token = "second"
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted


def test_watch_recovers_from_an_expired_resource_version(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    with BackgroundWatch(dcs) as watching:
        api.version += 10
        api.forget_events()
        dcs.write_config('{"ttl":20}', None, deadline_in())
        watching.until(lambda view: view.config == '{"ttl":20}')


def test_failed_list_is_retried_after_a_delay(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    api.injected_status = lambda method, path: 403
    started_at = boottime()
    for _ in range(2):
        with pytest.raises(DCSDenied):
            dcs.watch(lambda view: None)
    assert boottime() - started_at >= 1.0


def test_pods_without_a_status_are_not_members(api: KubernetesApi) -> None:
    assert open_dcs_for(None).read(deadline_in()).members == ()


def test_a_member_needs_the_name_of_its_pod(api: KubernetesApi) -> None:
    with pytest.raises(DCSDenied, match=r"there is no pod 'pg1'.*PATRONI_NAME"):
        open_dcs_for("pg1").touch_member("pg1", "{}", TTL, deadline_in())


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        ({"labels": None}, "kubernetes.labels: is not set"),
        ({"labels": "x"}, "kubernetes.labels: 'x': expected labels"),
        ({"use_endpoints": True}, "kubernetes.pod_ip: is not set"),
        ({"context": "other"}, "kubernetes.context: "),
        ({"retriable_http_codes": ["x"]}, "kubernetes.retriable_http_codes: "),
    ],
)
def test_invalid_option_is_named_in_the_error(
    options: dict[str, Any], expected_text: str, api: KubernetesApi
) -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        open_dcs_for(**options)
    assert str(raised.value).startswith(expected_text)


def test_error_mentions_both_the_pod_and_the_kubeconfig(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    with pytest.raises(
        DCSMisconfigured, match=r"not running in a pod, and .*none cannot be"
    ):
        open_dcs_for()


def test_leader_restores_the_labels_of_the_objects(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    assert dcs.acquire_leader("pg-0", TTL, deadline_in()).granted
    assert dcs.write_config("{}", None, deadline_in()).written
    for name in ("demo-leader", "demo-config"):
        metadata_of(api, "configmaps", name)["labels"] = {"chart": "new"}
    assert (
        open_dcs_for("pg-1").acquire_leader("pg-1", TTL, deadline_in()).holder == "pg-0"
    )
    assert dcs.read(deadline_in()).leader is None
    assert dcs.renew_leader("pg-0", TTL, deadline_in()).granted
    assert not dcs.write_config('{"ttl":20}', "absent", deadline_in()).written
    view = dcs.read(deadline_in())
    assert (view.leader_name, view.config) == ("pg-0", "{}")
    assert metadata_of(api, "configmaps", "demo-config")["labels"]["chart"] == "new"


def test_pod_without_the_labels_is_reported(
    api: KubernetesApi, caplog: pytest.LogCaptureFixture
) -> None:
    dcs = open_dcs_for()
    del metadata_of(api, "pods", "pg-0")["labels"]["application"]
    for _ in range(2):
        warning = dcs.touch_member("pg-0", "{}", TTL, deadline_in()).warning
        assert "application=regnal" in warning
    assert caplog.text.count(warning) == 1


def test_invalid_change_fails_with_the_reason(api: KubernetesApi) -> None:
    dcs = open_dcs_for()
    api.injected_status = lambda method, path: None if method == "GET" else 422
    with pytest.raises(DCSUnavailable, match="the test wants it"):
        dcs.touch_member("pg-0", "{}", TTL, deadline_in())
    with pytest.raises(DCSUnavailable, match="the test wants it"):
        dcs.acquire_leader("pg-0", TTL, deadline_in())
