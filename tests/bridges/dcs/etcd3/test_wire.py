"""Tests for the exact keys and values stored in etcd (docs/wire-contract.md 2 and 3.2)."""

import base64
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import FailoverDraft, SyncDraft
from regnal.messages.cluster import FailsafeMember, HistoryLine, LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.servers.etcd import EtcdCluster, needs_etcd

pytestmark = [pytest.mark.server, needs_etcd]

TTL = 30.0
DOCUMENT = '{"conn_url":"postgres://10.1.0.11:5432/postgres","role":"primary"}'


def deadline_in() -> float:
    return boottime() + 5.0


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def keys_below(etcd: EtcdCluster, prefix: str) -> dict[str, Any]:
    """Map each path below the prefix to its value and lease."""
    end = prefix[:-1] + "0"
    response = etcd.post("/kv/range", {"key": b64(prefix), "range_end": b64(end)})
    found = {}
    for each in response.get("kvs", ()):
        path = base64.b64decode(each["key"]).decode()
        value = base64.b64decode(each.get("value", "")).decode()
        found[path.removeprefix(prefix)] = (value, each.get("lease", "0"))
    return found


def test_keys_and_values_match_what_patroni_expects(
    etcd: EtcdCluster, scope: str
) -> None:
    """DCS-02, DCS-ETCD3-05: only the leader and member keys have a lease, which they
    share.
    """
    dcs = open_dcs(
        "etcd3",
        {"hosts": ", ".join(etcd.hosts)},
        namespace="/service/",
        scope=scope,
        member="n1",
        ttl=TTL,
    )
    dcs.take_initialize("", deadline_in())
    dcs.confirm_initialize("7301234567890123456", deadline_in())
    dcs.write_config('{"ttl":30}', "absent", deadline_in())
    dcs.touch_member("n1", DOCUMENT, TTL, deadline_in())
    dcs.acquire_leader("n1", TTL, deadline_in())
    dcs.write_failover(FailoverDraft("n1", "n2", None), None, deadline_in())
    dcs.write_sync(SyncDraft("n1", ("n3", "n2"), 1), None, deadline_in())
    dcs.write_history((HistoryLine(timeline=1, lsn=5, reason="r"),), deadline_in())
    dcs.write_status(LeaderStatus(optime=5), True, deadline_in())
    members = (FailsafeMember(name="n1", api_url="http://10.1.0.11:8008/patroni"),)
    dcs.write_failsafe(members, deadline_in())
    dcs.close()

    found = keys_below(etcd, f"/service/{scope}/")
    leases = {path: lease for path, (_, lease) in found.items()}
    values = {path: value for path, (value, _) in found.items()}
    assert values == {
        "initialize": "7301234567890123456",
        "config": '{"ttl":30}',
        "leader": "n1",
        "members/n1": DOCUMENT,
        "failover": '{"leader":"n1","member":"n2"}',
        "sync": '{"leader":"n1","quorum":1,"sync_standby":"n2,n3"}',
        "history": '[[1,5,"r"]]',
        "status": '{"optime":5}',
        "optime/leader": "5",
        "failsafe": '{"n1":"http://10.1.0.11:8008/patroni"}',
    }
    lease = leases.pop("leader")
    assert leases.pop("members/n1") == lease != "0"
    assert set(leases.values()) == {"0"}
    lease_info = etcd.post("/lease/timetolive", {"ID": lease})
    assert lease_info["grantedTTL"] == "30"


def test_leader_key_of_another_member_is_respected(
    etcd: EtcdCluster, scope: str
) -> None:
    """DCS-ETCD-18: this includes a key without a lease, as `scaffold` writes it."""
    leader = b64(f"/service/{scope}/leader")
    etcd.post("/kv/put", {"key": leader, "value": b64("peer")})
    dcs = open_dcs(
        "etcd3",
        {"hosts": etcd.hosts},
        namespace="service",
        scope=scope,
        member="n1",
        ttl=TTL,
    )
    rejected = dcs.acquire_leader("n1", TTL, deadline_in())
    assert (rejected.granted, rejected.holder) == (False, "peer")
    assert dcs.read(deadline_in()).leader_name == "peer"
    dcs.close()


def test_garbage_in_every_key_is_tolerated(etcd: EtcdCluster, scope: str) -> None:
    paths = "initialize config leader members/x failover sync history status failsafe"
    for path in (*paths.split(), "unknown", "members/", "optime/leader"):
        key = b64(f"/service/{scope}/{path}")
        raw = base64.b64encode(b'\xff{"\x00').decode()
        etcd.post("/kv/put", {"key": key, "value": raw})
    dcs = open_dcs(
        "etcd3",
        {"hosts": etcd.hosts},
        namespace="service",
        scope=scope,
        member="n1",
        ttl=TTL,
    )
    view = dcs.read(deadline_in())
    assert view.leader is not None
    assert [member.name for member in view.members] == ["x"]
    dcs.close()
