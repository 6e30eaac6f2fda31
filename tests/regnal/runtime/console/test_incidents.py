"""The console's merged incidents and lost members."""

import asyncio
import json
from datetime import UTC, datetime

import pytest

from tests.regnal.runtime.console.clusters import (
    FixedCluster,
    cluster_view,
    failover_record,
    leader,
    standby,
)

PAIR = cluster_view(leader(), standby("pg2"))


def details(cluster, *own):
    asyncio.run(cluster.console.refresh_incidents())
    return cluster.console.details(json.dumps(own))


def lost(cluster, *own):
    return [one["name"] for one in details(cluster, *own)["lost_members"]]


def cluster_that_lost(member):
    cluster = FixedCluster(cluster_view(*PAIR.members, member))
    cluster.run_for(10)
    cluster.view = PAIR
    cluster.run_for(20)
    return cluster


def test_own_incidents_are_listed_if_another_member_does_not_respond():
    cluster = FixedCluster(PAIR, unresponsive={"pg2"})
    details(cluster)
    found = details(cluster, failover_record())
    assert [one["title"] for one in found["cluster_incidents"]] == ["failover"]
    assert found["incidents_unknown"] == "Could not retrieve the incidents of pg2."
    assert cluster.requests == 1


def test_one_dcs_outage_is_one_row_with_the_report_of_a_witness():
    own, other = (
        failover_record(name=f"dcs-{name}", what="store_outage", member=name)
        for name in ("pg1", "pg2")
    )
    cluster = FixedCluster(PAIR, bodies={("pg2", "incidents"): json.dumps([other])})
    (row,) = details(cluster, own)["cluster_incidents"]
    assert sorted(row["names"]) == ["dcs-pg1", "dcs-pg2"]
    assert row["open_on"] == ["pg1", "pg2"]
    assert row["name"] == f"dcs-{row['known_to'][0]}"


@pytest.mark.parametrize("name", ["pg9", "renamed"])
def test_member_is_lost_until_it_returns(name):
    member = standby("pg9")
    cluster = cluster_that_lost(member)
    assert lost(cluster) == ["pg9"]
    cluster.view = cluster_view(*PAIR.members, standby(name, api_url=member.api_url))
    cluster.run_for(10)
    assert lost(cluster) == []


def test_stopped_member_is_not_lost():
    assert lost(cluster_that_lost(standby("pg9", state="stopped"))) == []


def test_open_incident_reveals_an_earlier_loss():
    assert lost(FixedCluster(PAIR), failover_record()) == ["pg9"]


def test_only_an_acknowledgment_of_this_loss_hides_the_member():
    cluster = cluster_that_lost(standby("pg9"))
    old = failover_record(open=False, acknowledged="2001-01-01T00:00:00+00:00")
    assert lost(cluster, old) == ["pg9"]
    assert lost(cluster, old | {"acknowledged": datetime.now(UTC).isoformat()}) == []
