"""Tests for reading the cluster state from the REST API of Patroni members."""

import json
from typing import Any

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.observer.member_reader import (
    MemberReader,
    current_term,
    reconstruct_keys,
)
from regnal.messages.cluster import ClusterView
from tests.bridges.http.api_harness import CLIENT, boot_clock, primary, serving

LEADER = {
    "name": "a",
    "role": "leader",
    "state": "running",
    "api_url": "http://10.0.0.1:8008/patroni",
    "host": "10.0.0.1",
    "port": 5432,
    "timeline": 2,
}
STANDBY = {
    **LEADER,
    "name": "b",
    "role": "sync_standby",
    "state": "streaming",
    "lag": 0,
    "lsn": "0/3000110",
}


def read_view(*members: Any, **more: Any) -> ClusterView:
    """Return the view that a reader builds from this `/cluster` response."""
    document = {"members": members, "scope": "shop", **more}
    with serving() as api:
        api.publish(
            primary(
                cluster=json.dumps(document),
                cluster_is_known=True,
                config='{"ttl": 20}',
                history='[[1, 25165984, "no recovery target specified"]]',
            )
        )
        reader = MemberReader(f"http://127.0.0.1:{api.port}", CLIENT, boot_clock)
        return reader.read(boot_clock() + 60)


def test_view_is_built_from_the_cluster_endpoint() -> None:
    view = read_view(
        LEADER, STANDBY, scheduled_switchover={"at": "2030-01-01", "from": "a"}
    )
    assert view.leader_name == "a"
    assert view.config == '{"ttl": 20}'
    assert view.timeline == 2
    assert view.failover is not None
    assert view.failover.scheduled_at == "2030-01-01"
    assert view.sync is not None
    assert view.sync.allows("b")
    standby = view.member("b")
    assert standby is not None
    assert standby.is_running
    assert standby.replication_state == "streaming"
    assert standby.xlog_location == 0x3000110
    assert standby.conn_url == "postgres://10.0.0.1:5432/postgres"


def test_view_has_no_leader_if_no_member_leads() -> None:
    assert read_view({**LEADER, "role": "replica"}).leader is None


@pytest.mark.parametrize(
    ("before", "leader", "timeline", "after"),
    [
        pytest.param(None, "a", 3, ("a", 3), id="first poll"),
        pytest.param(("a", 3), "a", 3, ("a", 3), id="same leader"),
        pytest.param(("a", 3), "b", 3, ("b", 4), id="b is not promoted yet"),
        pytest.param(("b", 4), "b", 3, ("b", 4), id="b is still not promoted"),
        pytest.param(("b", 4), "b", 4, ("b", 4), id="b is promoted"),
        pytest.param(("b", 4), "b", 5, ("b", 5), id="b is promoted again"),
        pytest.param(("b", 4), "b", 0, ("b", 4), id="timeline not reported"),
    ],
)
def test_all_observers_identify_a_term_by_the_same_timeline(
    before: tuple[str, int] | None, leader: str, timeline: int, after: tuple[str, int]
) -> None:
    assert current_term(before, leader, timeline) == after


def test_invalid_response_counts_as_unavailable() -> None:
    with pytest.raises(DCSUnavailable, match="from any member"):
        read_view({**LEADER, "lsn": "zz/1"})
    assert reconstruct_keys({}, [], None).keys() == {"initialize"}


def test_unreachable_members_count_as_an_unavailable_dcs() -> None:
    with serving() as api:
        reader = MemberReader(f"http://127.0.0.1:{api.port}", CLIENT, boot_clock)
    with pytest.raises(DCSUnavailable, match="from any member"):
        reader.read(boot_clock() + 60)
