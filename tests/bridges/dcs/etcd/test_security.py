"""etcd's API v2 with authentication."""

import json
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSDenied, ReconfigurableDCS
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.members import BridgeMember, assert_recovers_with
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_etcd]

TTL = 30.0
ROOT = b64encode(b"root:secret-of-root").decode()


@pytest.fixture
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    """A cluster where the user `member` can access /service/ and guests have no access."""
    folder = tmp_path_factory.mktemp("guarded")
    with EtcdCluster(folder, size=1, with_v2=True) as cluster:
        administer(cluster, "users/root", user="root", password="secret-of-root")
        service = {"kv": {"read": ["/service/*"], "write": ["/service/*"]}}
        administer(cluster, "roles/member", role="member", permissions=service)
        administer(
            cluster, "users/member", user="member", password="first", roles=["member"]
        )
        administer(cluster, "enable")
        everything = {"kv": {"read": ["/*"], "write": ["/*"]}}
        administer(cluster, "roles/guest", role="guest", revoke=everything)
        yield cluster


def administer(cluster: EtcdCluster, path: str, **content: Any) -> None:
    request = urllib.request.Request(
        f"{cluster.servers[0].url}/v2/auth/{path}",
        json.dumps(content).encode(),
        {"Authorization": f"Basic {ROOT}", "Content-Type": "application/json"},
        method="PUT",
    )
    with urllib.request.urlopen(request, timeout=TIMEOUT):
        pass


@pytest.mark.slow
def test_reload_applies_a_new_password(guarded: EtcdCluster) -> None:
    """CFG-12, SEC-07: the member keeps the lock."""

    def options(password: str) -> dict[str, Any]:
        login = {"username": "member", "password": password}
        return {"hosts": guarded.hosts, **login}

    dcs = open_dcs(
        "etcd",
        options("first"),
        namespace="service",
        scope="demo",
        member="ours",
        ttl=TTL,
    )
    assert isinstance(dcs, ReconfigurableDCS)
    assert dcs.acquire_leader("ours", TTL, boottime() + TIMEOUT).granted

    administer(guarded, "users/member", user="member", password="second")
    with pytest.raises(DCSDenied):
        dcs.renew_leader("ours", TTL, boottime() + TIMEOUT)
    dcs.reconfigure(options("second"))
    assert dcs.renew_leader("ours", TTL, boottime() + TIMEOUT).granted

    administer(guarded, "users/member", user="member", password="third")
    member = BridgeMember("ours", dcs)
    assert_recovers_with(member, options("third"))
    member.bridge.stop()
