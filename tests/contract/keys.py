"""Read DCS keys the way confd, vip-manager and user scripts do.

Each reader takes a path that ends with a slash and returns all values below it, keyed
by relative path.
"""

import json
import urllib.request
from base64 import b64decode
from collections.abc import Callable, Mapping
from typing import Any

from kazoo.client import KazooClient

from tests.contract.comparison import normalize, normalize_json
from tests.servers.consul import ConsulCluster, consul_request
from tests.servers.etcd import EtcdCluster
from tests.servers.kubernetes import ServiceAccount
from tests.servers.zookeeper import ZooKeeperEnsemble

KeyReader = Callable[[str], Mapping[str, str]]

REGNAL_ONLY_FIELDS = {
    "hlc",
    "last_change",
    "protocol",
    "detached",
    "timeline_start",
    "journal_head",
    "synchronous_standby_names",
    "term",
    "roster",
    "risks",
    "dcs_servers",
    "unreachable",
    "local_commits",
}
"""Additional fields that Regnal members publish (docs/wire-contract.md 2.1, 2.3 and 2.5)."""


def etcd_v2(dcs: EtcdCluster) -> KeyReader:
    def read(path: str) -> Mapping[str, str]:
        url = f"{dcs.servers[0].url}/v2/keys{path}?recursive=true"
        with urllib.request.urlopen(url, timeout=5) as response:
            return dict(leaves(json.load(response)["node"]))

    def leaves(node: dict[str, Any]) -> list[tuple[str, str]]:
        if not node.get("dir"):
            return [(node["key"].split("/", 3)[3], node["value"])]
        return [leaf for inner in node.get("nodes", ()) for leaf in leaves(inner)]

    return read


def zookeeper(dcs: ZooKeeperEnsemble) -> KeyReader:
    def read(path: str) -> Mapping[str, str]:
        client = KazooClient(dcs.hosts[0])
        client.start()
        try:
            return dict(leaves(client, path.rstrip("/"), ""))
        finally:
            client.stop()
            client.close()

    def leaves(client: KazooClient, top: str, name: str) -> list[tuple[str, str]]:
        node_path = f"{top}/{name}".rstrip("/")
        inner = client.get_children(node_path)
        if not inner:
            return [(name, client.get(node_path)[0].decode())]
        below = (f"{name}/{one}".lstrip("/") for one in inner)
        return [leaf for one in below for leaf in leaves(client, top, one)]

    return read


def consul(dcs: ConsulCluster) -> KeyReader:
    def read(path: str) -> Mapping[str, str]:
        prefix = path.lstrip("/")
        found = consul_request(dcs.servers[0], f"/kv/{prefix}?recurse")
        return {
            one["Key"].removeprefix(prefix): b64decode(one["Value"] or "").decode()
            for one in found
        }

    return read


def kubernetes(account: ServiceAccount) -> KeyReader:
    """Read the annotations, and the labels that services select pods by. Regnal's
    `session` and `replaces` are omitted.
    """

    def read(path: str) -> Mapping[str, str]:
        scope = path.strip("/").rpartition("/")[2]
        found = {}
        for kind in ("configmaps", "pods"):
            query = f"{kind}?labelSelector=cluster-name%3D{scope}"
            for item in account.request_as_admin("GET", query)["items"]:
                metadata = item["metadata"]
                leader = (metadata.get("annotations") or {}).get("leader")
                if metadata["name"] == f"{scope}-sync" and not leader:
                    continue  # empty, except for the term record
                for part in ("annotations", "labels"):
                    for name, text in (metadata.get(part) or {}).items():
                        if name not in ("session", "replaces"):
                            found[f"{kind}/{metadata['name']}/{part}/{name}"] = text
        return found

    return read


def documents(keys: Mapping[str, str]) -> dict[str, Any]:
    """Parse the values, without LSNs, identifiers and Regnal-only fields."""
    found = {
        key: _document(text)
        for key, text in keys.items()
        if not key.startswith("leader-")  # on ZooKeeper, docs/wire-contract.md 3.4
        and not key.endswith(("/annotations/term", "/annotations/roster"))
    }
    if "sync" in found and not found["sync"].get("leader"):
        del found["sync"]  # empty, except for the term record
    return found


def _document(text: str) -> Any:
    try:
        value = json.loads(text)
    except ValueError:
        return normalize(text)
    if isinstance(value, dict):
        value = {name: value[name] for name in value if name not in REGNAL_ONLY_FIELDS}
    return normalize_json(value)
