"""`GET /cluster`, `/history`, `/failsafe` and `/config` (docs/wire-contract.md 4.4)."""

import json
from typing import Any

import pytest

from regnal.messages.base import format_lsn
from regnal.messages.cluster import (
    FailoverRequest,
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    MemberView,
    SlotAtRisk,
    SyncState,
)
from tests.actors.builders import cluster_observed, member, tags
from tests.actors.rest.requests import leader, snapshot


def cluster(
    *members: MemberView | str, is_leader: str | None = "pg1", **fields: Any
) -> dict[str, Any]:
    given = {
        key: fields.pop(key)
        for key in ("paused", "synchronous_mode", "standby_cluster")
        if key in fields
    }
    harness = leader(
        seen=cluster_observed(*members, leader=is_leader, **fields), **given
    )
    document: dict[str, Any] = json.loads(snapshot(harness).cluster)
    return document


def test_the_cluster_document() -> None:
    """REST-14, P-REST-10, P-CFG-36: as in the contract's example."""
    shown = cluster(
        member(
            "pg2",
            replication_state="streaming",
            timeline=3,
            tags=tags(document='{"clonefrom": true}'),
            xlog_location=83886408,
            receive_lsn=83886408,
            replay_lsn=83886400,
        ),
        member("pg1", role="primary", xlog_location=83886400, timeline=3, site="east"),
        status=LeaderStatus(optime=83886408),
    )
    assert shown == {
        "members": [
            {
                "name": "pg1",
                "role": "leader",
                "state": "running",
                "api_url": "http://pg1:8008/patroni",
                "host": "pg1",
                "port": 5432,
                "site": "east",
                "timeline": 3,
            },
            {
                "name": "pg2",
                "role": "replica",
                "state": "streaming",
                "api_url": "http://pg2:8008/patroni",
                "host": "pg2",
                "port": 5432,
                "timeline": 3,
                "tags": {"clonefrom": True},
                "receive_lag": 0,
                "receive_lsn": "0/5000148",
                "replay_lag": 8,
                "replay_lsn": "0/5000140",
                "lag": 0,
                "lsn": "0/5000148",
            },
        ],
        "scope": "demo",
    }


@pytest.mark.parametrize(
    ("fields", "role"),
    [
        pytest.param({}, "replica", id="asynchronous"),
        pytest.param({"synchronous_mode": "on"}, "sync_standby", id="synchronous"),
        pytest.param({"synchronous_mode": "quorum"}, "quorum_standby", id="quorum"),
    ],
)
def test_roles_of_standbys(fields: dict[str, Any], role: str) -> None:
    sync = None
    if fields:
        sync = SyncState(leader="pg1", standbys=("PG2",), quorum=0, revision=1)
    shown = cluster("pg1", "pg2", sync=sync, **fields)
    assert [m["role"] for m in shown["members"]] == ["leader", role]


def test_the_leader_of_a_standby_cluster() -> None:
    shown = cluster(
        member("pg1", replication_state="streaming"), standby_cluster={"host": "remote"}
    )
    (is_leader,) = shown["members"]
    assert (is_leader["role"], is_leader["state"]) == ("standby_leader", "streaming")


def test_writable_leader_is_not_shown_as_standby_leader() -> None:
    """P-SBY-05: the leader keeps the role `leader` until it has stopped accepting
    writes.
    """
    shown = cluster(member("pg1", role="primary"), standby_cluster={"host": "remote"})
    assert shown["members"][0]["role"] == "leader"


def test_all_members_are_replicas_without_leader() -> None:
    shown = cluster("pg1", "pg2", is_leader=None)
    assert [m["role"] for m in shown["members"]] == ["replica", "replica"]


def test_missing_member_positions_are_shown_as_unknown() -> None:
    """CTL-08, DCS-K8S-18: neither conn_url, api_url nor positions."""
    shown = cluster("pg1", member("pg2", conn_url=None, api_url=None, state="stopped"))
    assert shown["members"][1] == {
        "name": "pg2",
        "role": "replica",
        "state": "stopped",
        "receive_lag": "unknown",
        "receive_lsn": "unknown",
        "replay_lag": "unknown",
        "replay_lsn": "unknown",
        "lag": "unknown",
        "lsn": "unknown",
    }


def test_a_member_that_is_ahead_does_not_lag() -> None:
    shown = cluster(
        "pg1", member("pg2", xlog_location=2000), status=LeaderStatus(optime=1000)
    )
    assert shown["members"][1]["lag"] == 0


@pytest.mark.parametrize(
    ("conn_url", "address"),
    [
        ("postgres://[fe80::1]:5433/postgres", ("fe80::1", 5433)),
        ("postgres://pg2/postgres", ("pg2", 5432)),
        ("postgres://pg2:port/postgres", (None, None)),
        ("what?", (None, None)),
    ],
)
def test_host_and_port(conn_url: str, address: tuple[Any, Any]) -> None:
    """REST-14: the URL comes from another member and may be malformed."""
    shown = cluster("pg1", member("pg2", conn_url=conn_url))["members"][1]
    assert (shown.get("host"), shown.get("port")) == address


def test_pause_schedules_and_problems_are_shown() -> None:
    shown = cluster(
        member(
            "pg1",
            pending_restart=True,
            pending_restart_reason='{"max_connections": {"old_value": "1"}}',
            scheduled_restart='{"schedule": "2030-05-01T02:00:00+00:00"}',
            trouble="its disk is full; make room",
        ),
        failover=FailoverRequest(
            leader="pg1",
            candidate=None,
            scheduled_at="2030-05-01T02:00:00+00:00",
            revision=1,
        ),
        paused=True,
    )
    assert shown["pause"] is True
    assert shown["scheduled_switchover"] == {
        "at": "2030-05-01T02:00:00+00:00",
        "from": "pg1",
    }
    first = shown["members"][0]
    assert first["pending_restart"] is True
    assert first["pending_restart_reason"] == {"max_connections": {"old_value": "1"}}
    assert first["scheduled_restart"] == {"schedule": "2030-05-01T02:00:00+00:00"}
    assert first["trouble"] == "its disk is full; make room"


def test_a_switchover_under_way_is_not_scheduled() -> None:
    failover = FailoverRequest(
        leader="pg1", candidate="pg2", scheduled_at=None, revision=1
    )
    assert "scheduled_switchover" not in cluster("pg1", failover=failover)


def test_history() -> None:
    """REST-15: history lines without a timestamp or a leader name have fewer fields."""
    harness = leader(
        seen=cluster_observed(
            "pg1",
            history=(
                HistoryLine(timeline=1, lsn=100, reason="no recovery target specified"),
                HistoryLine(
                    timeline=2,
                    lsn=200,
                    reason="because",
                    at="2030-01-02T03:04:05+00:00",
                ),
                HistoryLine(
                    timeline=3,
                    lsn=300,
                    reason="x",
                    at="2030-01-02T03:04:05+00:00",
                    leader="pg2",
                ),
            ),
        )
    )
    assert json.loads(snapshot(harness).history) == [
        [1, 100, "no recovery target specified"],
        [2, 200, "because", "2030-01-02T03:04:05+00:00"],
        [3, 300, "x", "2030-01-02T03:04:05+00:00", "pg2"],
    ]


def test_no_history_is_an_empty_one() -> None:
    assert snapshot(leader(seen=cluster_observed("pg1", history=None))).history == "[]"


def test_failsafe() -> None:
    """P-FSAFE-04: `GET /failsafe` returns 502 if the `failsafe` key is missing."""
    listed = (FailsafeMember(name="pg1", api_url="http://pg1:8008/patroni"),)
    harness = leader(seen=cluster_observed("pg1", failsafe=listed))
    assert json.loads(snapshot(harness).failsafe or "") == {
        "pg1": "http://pg1:8008/patroni"
    }
    assert snapshot(leader()).failsafe is None


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        ('{"ttl":30}', '{"ttl": 30}'),
        (None, None),
        ("[1]", "{}"),
        ("nonsense", "{}"),
    ],
)
def test_config(stored: str | None, shown: str | None) -> None:
    """REST-16, P-REST-13, CFG-17: a configuration that cannot be parsed is shown as
    empty.
    """
    assert snapshot(leader(seen=cluster_observed("pg1", config=stored))).config == shown


def test_positions_are_written_as_postgresql_does() -> None:
    assert format_lsn((0x16 << 32) + 0xB374D848) == "16/B374D848"


def test_logical_slots_that_a_failover_would_lose_are_shown() -> None:
    risk = SlotAtRisk(name="cdc", why="it is not copied yet")
    shown = cluster("pg1", member("pg2", slots_at_risk=(risk,)))
    assert [m.get("slots_at_risk") for m in shown["members"]] == [
        None,
        {"cdc": "it is not copied yet"},
    ]
