"""Fixtures that start DCS servers and open clients, with a separate scope per test."""

import contextlib
import itertools
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.raft.store import RaftDCS
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.raft.nodes import SharedNode, start_nodes
from tests.servers.consul import BINARY as CONSUL
from tests.servers.consul import ConsulCluster, needs_consul
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.fake_consul import ConsulAgent
from tests.servers.fake_kubernetes import KubernetesApi
from tests.servers.kubeconfig import in_use
from tests.servers.kubernetes import BINARY as KUBERNETES
from tests.servers.kubernetes import KubernetesCluster, ServiceAccount, needs_kubernetes
from tests.servers.nats import needs_nats
from tests.servers.nats_cluster import NatsCluster
from tests.servers.tcp_proxy import TcpProxy
from tests.servers.zookeeper import ZooKeeperEnsemble, needs_zookeeper

FAKE_SERVER_MARKS = (pytest.mark.server, pytest.mark.slow)
"""Marks for a fake server if the real one is installed. Otherwise the fake runs in the
quick suite.
"""

OpenDCS = Callable[..., DCS]
"""A function that opens a DCS client for the named member, in the scope of the test and
optionally in a Citus group.
"""

SERVERS = {
    "consul": "consul",
    "consul-stand-in": "consul_stand_in",
    "etcd": "etcd_with_v2",
    "etcd3": "etcd",
    "kubernetes": "kubernetes",
    "kubernetes-endpoints": "kubernetes_endpoints",
    "kubernetes-stand-in": "kubernetes_stand_in",
    "nats_kv": "nats_cluster",
    "raft": "raft_nodes",
    "zookeeper": "zookeeper",
}
"""The name of the fixture that provides the servers of each DCS."""

POD_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?")

SCOPES = (f"scope{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    """A cluster of three servers. A test that injects a fault must repair it."""
    with EtcdCluster(tmp_path_factory.mktemp("etcd")) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeperEnsemble]:
    """One shared server, because Java starts slowly. Tests must not inject faults."""
    with ZooKeeperEnsemble(tmp_path_factory.mktemp("zookeeper")) as ensemble:
        yield ensemble


@pytest.fixture(scope="module")
def etcd_with_v2(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with EtcdCluster(tmp_path_factory.mktemp("etcd2"), with_v2=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def consul(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ConsulCluster]:
    with ConsulCluster(tmp_path_factory.mktemp("consul")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def consul_stand_in() -> Iterator[ConsulAgent]:
    with ConsulAgent() as agent:
        yield agent


@pytest.fixture(scope="package")
def kubernetes_cluster(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[KubernetesCluster]:
    """A shared cluster, because it starts slowly. Tests must not inject faults."""
    with KubernetesCluster(tmp_path_factory.mktemp("kubernetes")) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def kubernetes(kubernetes_cluster: KubernetesCluster) -> ServiceAccount:
    return kubernetes_cluster.account("databases")


@pytest.fixture(scope="package")
def kubernetes_endpoints(kubernetes_cluster: KubernetesCluster) -> ServiceAccount:
    return kubernetes_cluster.account("with-endpoints", use_endpoints=True)


@pytest.fixture(scope="module")
def kubernetes_stand_in() -> Iterator[KubernetesApi]:
    with KubernetesApi() as api:
        yield api


@pytest.fixture(scope="module")
def nats_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsCluster]:
    with NatsCluster(tmp_path_factory.mktemp("nats")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def raft_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[SharedNode]]:
    nodes = start_nodes(tmp_path_factory.mktemp("raft"))
    yield nodes
    for node in nodes:
        node.shut_down()


@pytest.fixture(
    params=[
        pytest.param("consul", marks=[pytest.mark.server, needs_consul]),
        pytest.param(
            "consul-stand-in", marks=FAKE_SERVER_MARKS if CONSUL else pytest.mark.server
        ),
        pytest.param("kubernetes", marks=[pytest.mark.server, needs_kubernetes]),
        pytest.param(
            "kubernetes-endpoints",
            marks=[pytest.mark.server, pytest.mark.slow, needs_kubernetes],
        ),
        pytest.param(
            "kubernetes-stand-in",
            marks=FAKE_SERVER_MARKS if KUBERNETES else pytest.mark.server,
        ),
        pytest.param("raft", marks=pytest.mark.server),
        pytest.param("etcd", marks=[pytest.mark.server, pytest.mark.slow, needs_etcd]),
        pytest.param("etcd3", marks=[pytest.mark.server, needs_etcd]),
        pytest.param(
            "nats_kv", marks=[pytest.mark.server, pytest.mark.slow, needs_nats]
        ),
        pytest.param("zookeeper", marks=[pytest.mark.server, needs_zookeeper]),
    ]
)
def servers_name(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


@pytest.fixture
def dcs_name(servers_name: str) -> str:
    """The name of the DCS's configuration section."""
    return servers_name.partition("-")[0]


@pytest.fixture
def servers(servers_name: str, request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(SERVERS[servers_name])


@pytest.fixture
def scope() -> str:
    return next(SCOPES)


@pytest.fixture
def member_dcs(
    dcs_name: str, servers: Any, scope: str, tmp_path: Path
) -> Iterator[OpenDCS]:
    opened: list[DCS] = []
    numbers = itertools.count()

    def open_for(member: str, group: int | None = None) -> DCS:
        dcs: DCS
        if dcs_name == "raft":
            nodes: list[SharedNode] = servers
            node = nodes[next(numbers) % len(nodes)]
            dcs = RaftDCS(node, KeySpace("service", scope, group), member, boottime)
        else:
            with options_for(dcs_name, servers, scope, member) as options:
                if dcs_name == "kubernetes" and group is not None:
                    labels = {"cluster-name": scope, "citus-group": str(group)}
                    servers.add_pod(member, {**options["labels"], **labels})
                dcs = open_dcs(
                    dcs_name,
                    options,
                    namespace="service",
                    scope=scope,
                    group=group,
                    member=member,
                    ttl=30.0,
                )
        opened.append(dcs)
        return dcs

    yield open_for
    for dcs in opened:
        dcs.close()


@pytest.fixture
def proxied(dcs_name: str, servers: Any, scope: str) -> Iterator[tuple[TcpProxy, DCS]]:
    """A proxy for one server, and a client with a long `retry_timeout` that uses it."""
    if dcs_name == "raft":
        pytest.skip("this DCS has no connection to a server")
    with (
        options_for(dcs_name, servers, scope, "ours") as options,
        contextlib.ExitStack() as stack,
    ):
        text = servers.kubeconfig if dcs_name == "kubernetes" else str(options)
        address = re.findall(r"127\.0\.0\.1:\d+", text)[0]
        proxy = stack.enter_context(TcpProxy(int(address.partition(":")[2])))
        if dcs_name == "kubernetes":
            stack.enter_context(in_use(text.replace(address, proxy.host)))
        by_proxy: dict[str, dict[str, Any]] = {
            "consul": {"host": proxy.host},
            "kubernetes": options,
            "nats_kv": {"servers": [f"nats://{proxy.host}"]},
            "zookeeper": {"hosts": [proxy.host]},
        }
        dcs = open_dcs(
            dcs_name,
            by_proxy.get(dcs_name, {"hosts": [proxy.host], "use_proxies": True}),
            namespace="service",
            scope=scope,
            member="ours",
            ttl=30.0,
            read_timeout=ReadTimeout(retry_timeout=20.0),
        )
        stack.callback(dcs.close)
        yield proxy, dcs


@contextlib.contextmanager
def options_for(
    dcs_name: str, servers: Any, scope: str, member: str
) -> Iterator[dict[str, Any]]:
    """Yield the DCS's configuration section, with any required environment variables
    set.
    """
    match dcs_name:
        case "consul":
            yield servers.section(member)
        case "kubernetes":
            if isinstance(servers, ServiceAccount) and not POD_NAME.fullmatch(member):
                pytest.skip("no pod can have this name")
            with in_use(servers.kubeconfig):
                yield servers.section(member, scope)
        case "nats_kv":
            yield {"servers": servers.urls}
        case "raft":
            yield {"partner_addrs": [node.address for node in servers]}
        case _:
            yield {"hosts": servers.hosts}
