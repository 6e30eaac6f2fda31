"""Count the requests that a DCS has received, using its servers' own metrics."""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from benchmarks.cluster import HTTP
from tests.servers.consul import ConsulServer
from tests.servers.etcd import EtcdServer
from tests.servers.kubernetes import KubernetesCluster
from tests.servers.nats_cluster import NatsMember
from tests.servers.zookeeper import ZooKeeperServer

RequestCounts = Counter[str]
"""Number of DCS requests of each kind."""


def count_etcd_requests(servers: Sequence[EtcdServer]) -> RequestCounts:
    """Count etcd requests: gRPC calls, including streams, for API v3, and HTTP requests
    for API v2.
    """
    found = RequestCounts()
    for server in servers:
        text = HTTP.request("GET", f"{server.url}/metrics").data.decode()
        for line in text.splitlines():
            call = re.match(r'grpc_server_started_total\{.*grpc_method="(\w+)"', line)
            v2_request = re.match(r'etcd_http_received_total\{method="(\w+)"', line)
            if call or v2_request:
                found[(call or v2_request)[1]] += int(float(line.rpartition(" ")[2]))
    return found


def count_zookeeper_requests(servers: Sequence[ZooKeeperServer]) -> RequestCounts:
    """Count the packets that ZooKeeper has received, including session keepalives."""
    return RequestCounts(
        packets=sum(
            int(each.statistics().get("zk_packets_received", 0)) for each in servers
        )
    )


def count_consul_requests(servers: Sequence[ConsulServer]) -> RequestCounts:
    found = RequestCounts()
    for server in servers:
        url = f"http://{server.host}/v1/agent/metrics?format=prometheus"
        text = HTTP.request("GET", url).data.decode()
        for method, path, count in re.findall(
            r"^consul_http_([A-Z]+)_v1_(\w+)_count (\d+)", text, re.MULTILINE
        ):
            if path != "agent_metrics":
                found[f"{method} {path}"] += int(count)
    return found


def count_kubernetes_requests(servers: Sequence[KubernetesCluster]) -> RequestCounts:
    """Count the API requests for the object types that the members use. A watch is
    counted when it ends.
    """
    found = RequestCounts()
    for server in servers:
        text = server.request_as_admin("GET", "/metrics")
        for labels, count in re.findall(
            r"^apiserver_request_total\{(.*)\} (\S+)", text, re.MULTILINE
        ):
            label_values = dict(re.findall(r'(\w+)="([^"]*)"', labels))
            if label_values["resource"] in KUBERNETES_RESOURCES:
                found[f"{label_values['verb']} {label_values['resource']}"] += int(
                    float(count)
                )
    return found


def count_nats_requests(servers: Sequence[NatsMember]) -> RequestCounts:
    """Count the messages that clients have sent to NATS."""
    found = RequestCounts()
    for server in servers:
        url = f"http://127.0.0.1:{server.monitoring_port}/connz?limit=1000"
        connections = HTTP.request("GET", url).json()["connections"]
        found["messages"] += sum(each["in_msgs"] for each in connections)
    return found


KUBERNETES_RESOURCES = ("configmaps", "endpoints", "pods")

REQUEST_COUNTERS: Mapping[str, Callable[..., RequestCounts]] = {
    "etcd": count_etcd_requests,
    "etcd3": count_etcd_requests,
    "consul": count_consul_requests,
    "kubernetes": count_kubernetes_requests,
    "nats_kv": count_nats_requests,
    "zookeeper": count_zookeeper_requests,
}
