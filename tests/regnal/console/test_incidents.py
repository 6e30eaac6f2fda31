"""The console's merged incidents and absent members."""

import asyncio
import json
from datetime import UTC, datetime

import pytest

from tests.actors.builders import settings
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    failover_record,
    leader,
    standby,
    without_member,
)

PAIR = cluster_view(leader(), standby("pg2"))
WITHOUT_PG9 = without_member(cluster_view(*PAIR.members, standby("pg9")), "pg9")


def details(cluster, *own):
    asyncio.run(cluster.console.refresh_incidents())
    return cluster.console.details(json.dumps(own))


def lost(cluster, *own):
    return [one["name"] for one in details(cluster, *own)["lost_members"]]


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
def test_member_is_absent_until_it_returns(name):
    cluster = FixedCluster(WITHOUT_PG9)
    assert lost(cluster) == ["pg9"]
    returned = standby(name, api_url=standby("pg9").api_url)
    cluster.view = cluster_view(*PAIR.members, returned, status=WITHOUT_PG9.status)
    assert lost(cluster) == []


def test_retired_member_is_not_absent_despite_its_open_incident():
    cluster = FixedCluster(WITHOUT_PG9, settings(retired_members=("pg9",)))
    assert lost(cluster, failover_record()) == []


def test_acknowledgment_does_not_hide_an_absent_member():
    cluster = FixedCluster(WITHOUT_PG9)
    (before,) = details(cluster, failover_record())["lost_members"]
    assert before["incident"] == "reign-7"
    record = failover_record(open=False, acknowledged=datetime.now(UTC).isoformat())
    after = details(cluster, record)
    assert after["lost_members"] == [before | {"incident": None}]
    assert after["verdict"]["level"] == "at_risk"
