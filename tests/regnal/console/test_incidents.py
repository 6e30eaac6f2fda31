"""The console's merged incidents and absent members."""

import asyncio
import json
from datetime import UTC, datetime

import pytest

from regnal.console.source import SURVEY_LIFETIME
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


DIAGNOSED = failover_record(
    cause="host_lost",
    sentence="The host was lost.",
    open=False,
    acknowledged="2026-12-23T04:00:00+00:00",
    acknowledged_by="ann",
)


def after_listing(*records):
    """Return a cluster whose console has retrieved these records from pg2."""
    cluster = FixedCluster(PAIR, bodies={("pg2", "incidents"): json.dumps(records)})
    details(cluster)
    cluster.now += SURVEY_LIFETIME
    return cluster


@pytest.mark.parametrize("has_key", [True, False])
def test_row_keeps_the_diagnosis_and_acknowledgment_of_a_stopped_member(has_key):
    cluster = after_listing(DIAGNOSED)
    cluster.unresponsive = {"pg2"}
    cluster.view = PAIR if has_key else without_member(PAIR, "pg2")
    found = details(cluster, failover_record())
    (row,) = found["cluster_incidents"]
    assert (row["cause"], row["acknowledged_by"]) == ("host_lost", "ann")
    assert row["known_to"] == ["pg1"]
    assert "incidents of pg2" in found["incidents_unknown"]


def test_stopped_member_does_not_keep_an_incident_going_on():
    cluster = after_listing(failover_record(member="pg2", settled=None))
    cluster.unresponsive = {"pg2"}
    (row,) = details(cluster, failover_record(member="pg2"))["cluster_incidents"]
    assert row["state"] == "open"


def test_retired_member_keeps_no_incident_open():
    cluster = after_listing(failover_record(cause="host_lost"))
    cluster.view = without_member(PAIR, "pg2")
    cluster.settings = settings(retired_members=("pg2",))
    found = details(cluster, failover_record(open=False))
    (row,) = found["cluster_incidents"]
    assert (row["open"], row["cause"]) == (False, "host_lost")
    assert found["incidents_unknown"] is None


def test_new_cluster_of_the_same_name_inherits_no_incident():
    cluster = after_listing(DIAGNOSED)
    cluster.view = cluster_view(leader(), initialize="1")
    assert details(cluster)["cluster_incidents"] == []


def test_only_news_about_a_settled_incident_is_shared(monkeypatch):
    monkeypatch.setattr("regnal.console.source.SURVEY_LIFETIME", 0)
    cluster = FixedCluster(PAIR)

    def causes_requests(record):
        before = cluster.requests
        asyncio.run(cluster.console.share_incidents(json.dumps([record])))
        return cluster.requests > before

    assert not causes_requests(failover_record(settled=None))
    assert causes_requests(failover_record())
    assert not causes_requests(failover_record())
    assert causes_requests(failover_record(sentence=DIAGNOSED["sentence"]))
    assert causes_requests(DIAGNOSED)
