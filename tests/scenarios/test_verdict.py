"""Every view gives the same verdict on real daemons with the embedded Raft."""

import json

import pytest
import urllib3

from tests.servers.members import ScenarioCluster

pytestmark = [pytest.mark.server, pytest.mark.slow]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "raft"


def test_every_view_knows_that_raft_has_no_spare_voter(
    cluster: ScenarioCluster,
) -> None:
    leader, (lost, standby) = cluster.leader(), cluster.replicas()

    def verdicts():
        for member in (leader, standby):
            url = cluster.cluster.url(member, "overview")
            yield json.loads(urllib3.request("GET", url, timeout=30).data)["verdict"]

    def all_have(code):
        return all(code in (f["code"] for f in one["findings"]) for one in verdicts())

    cluster.cluster.stop_daemon(lost)
    cluster.wait("the lost majority", lambda: all_have("DCS_MAJORITY"))
    assert {one["leader_loss"] for one in verdicts()} == {"no automatic failover"}
    listed = cluster.ctl("list")
    assert "If the leader's host is lost: no automatic failover" in listed
    assert "Raft would lose its majority" in listed
    cluster.cluster.start(lost)
    cluster.wait("the spare voter", lambda: "Raft" not in cluster.ctl("list"))
