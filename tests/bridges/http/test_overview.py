"""The incidents of the other members in `GET /overview`."""

import asyncio
import json

from regnal.bridges.http import console_endpoint
from tests.bridges.http.console_page import serving_cluster
from tests.regnal.console.clusters import FixedCluster, failover_record
from tests.regnal.console.test_incidents import PAIR
from tests.waiting import FOREVER


def get_overview(cluster):
    with serving_cluster(cluster) as api:
        return api.request("GET", "/overview").document


def test_first_overview_has_the_incidents_of_other_members(monkeypatch):
    monkeypatch.setattr(console_endpoint, "INCIDENTS_WAIT", FOREVER)
    cluster = FixedCluster(PAIR)
    cluster.bodies["pg2", "incidents"] = json.dumps([failover_record()])
    (row,) = get_overview(cluster)["cluster_incidents"]
    assert row["name"] == "reign-7"


def test_overview_does_not_wait_for_a_silent_member(monkeypatch):
    monkeypatch.setattr(FixedCluster, "fetch", lambda *_: asyncio.sleep(FOREVER))
    assert get_overview(FixedCluster(PAIR))["incidents_unknown"]
