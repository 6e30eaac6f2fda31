"""An incident on a real cluster, from detection to acknowledgment."""

import json
import os
import signal
from typing import Any

import pytest
import urllib3

from regnal.demo.cluster import DemoMember
from regnal.journal.paths import list_segments
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    LOOP_WAIT,
    TIMEOUT,
    ScenarioCluster,
    journal_messages,
    postmaster_pid,
    synchronous_standbys,
)

pytestmark = [pytest.mark.server, needs_etcd]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"  # embedded Raft has no quorum while two members are down


@pytest.mark.slow
def test_incident_stays_open_until_acknowledged(
    cluster: ScenarioCluster,
) -> None:
    # A crash is a failover, and one is enough to bar a member from leading again.
    limit = "incident_policy.crash_loop_limit=1"
    cluster.ctl(
        "edit-config", "--set", "primary_start_timeout=0", "--set", limit, "--force"
    )
    former = cluster.leader()
    cluster.wait("the settings", lambda: has_crash_limit(former))
    os.kill(postmaster_pid(former), signal.SIGKILL)
    leader = cluster.wait_for_another_leader(former)
    cluster.wait_until_healthy()

    # Open on every member, under one name, and its segments are kept.
    cluster.wait("an incident on all", lambda: len(open_names(cluster)) == 1)
    (name,) = open_names(cluster)
    assert name.startswith("reign-")
    for member in cluster.members:
        (incident,) = incidents(member, "?open")
        assert (incident["member"], incident["leader"]) == (former.name, leader.name)
        cluster.wait("pins", lambda m=member: is_pinned(m, name))  # type: ignore[misc]

    # The leader determines the cause automatically.
    cluster.wait("a verdict", lambda: bool(journal_messages(leader, "incident_judged")))
    (judged,) = journal_messages(leader, "incident_judged")
    assert judged["data"]["cause"] == "postgres_killed"
    (row,) = listed(cluster)
    assert (row["Name"], row["Cause"]) == (name, "postgres_killed")
    assert f"{former.name} must not lead" in row["State"]
    history = json.loads(cluster.ctl("history", "--causes", "-f", "json"))
    assert history[-1]["Cause"] == "postgres_killed"
    assert history[-1]["Outage"] > 0

    # The REST API and regnalctl report the same cause.
    status, report = http_get(leader, f"explain?incident={name}")
    assert (status, report["verdict"]["cause"]) == (200, "postgres_killed")
    assert http_get(leader, "explain?incident=reign-0")[0] == 404

    output = cluster.ctl("explain", name, "-f", "json")
    assert json.loads(output)["verdict"]["cause"] == "postgres_killed"

    # A daemon that starts again remembers.
    cluster.cluster.kill_daemon(former)
    cluster.cluster.start(former)
    cluster.wait(
        "its REST API", lambda: cluster.cluster.status(former, "health") == 200
    )
    assert [one["name"] for one in incidents(former, "?open")] == [name]

    # It cannot become the leader until the incident is acknowledged.
    refused = cluster.cluster.ctl(
        "failover", "--candidate", former.name, "--force"
    ).stdout
    assert "no good candidates have been found" in refused
    cluster.ctl("ack", name, "-m", "it was a test")
    assert journal_messages(former, "leadership_allowed")
    for member in cluster.members:
        assert incidents(member, "?open") == []
        (closed,) = [i for i in incidents(member) if i["name"] == name]
        assert closed["comment"] == "it was a test"
        cluster.wait("no pins", lambda m=member: not is_pinned(m, name))  # type: ignore[misc]
    assert listed(cluster) == []

    # It is eligible again, and a requested switchover needs no acknowledgment.
    cluster.ctl(
        "switchover", "--leader", leader.name, "--candidate", former.name, "--force"
    )
    cluster.wait("the switchover", lambda: cluster.cluster.leader() is former)
    cluster.wait("its record", lambda: changes(cluster) == {"planned"})
    assert open_names(cluster) == {"nothing"}


@pytest.mark.slow
def test_blocked_commits_are_an_incident(cluster: ScenarioCluster) -> None:
    strict = ("--set", "synchronous_mode=on", "--set", "synchronous_mode_strict=true")
    cluster.ctl("edit-config", *strict, "--force")
    cluster.wait("a synchronous standby", lambda: bool(synchronous_standbys(cluster)))
    leader, standbys = cluster.leader(), cluster.replicas()
    for standby in standbys:
        cluster.cluster.stop_daemon(standby)

    def blocked() -> list[dict[str, Any]]:
        return [one for one in incidents(leader) if one["what"] == "commits_blocked"]

    cluster.wait("the incident", lambda: bool(blocked()))
    (incident,) = blocked()
    assert incident["state"] == "ongoing, open"
    report = " ".join(cluster.ctl("explain", incident["name"]).split())
    assert "waited for a synchronous standby; the wait lasted at least" in report
    assert "with no record of its end" in report

    for standby in standbys:
        cluster.cluster.start(standby)
    cluster.wait("the verdict", lambda: blocked()[0]["cause"] is not None)
    (incident,) = blocked()
    assert incident["cause"] == "no_synchronous_standby"
    (settled,) = [
        one["data"]
        for one in journal_messages(leader, "incident_settled")
        if one["data"]["incident"] == incident["name"]
    ]
    # The outage ends when a standby is named, and the incident at the next poll.
    assert incident["outage"] == pytest.approx(settled["lasted"], abs=LOOP_WAIT + 1)
    cluster.wait_for_commits()


def has_crash_limit(member: DemoMember) -> bool:
    settings = journal_messages(member, "configuration_applied")[-1]["data"]["settings"]
    return bool(settings["crash_loop_limit"] == 1)


def incidents(member: DemoMember, query: str = "") -> list[dict[str, Any]]:
    """Return the incidents except DCS outages, which a busy machine can cause."""
    status, found = http_get(member, f"incidents{query}")
    assert status == 200
    assert isinstance(found, list)
    return [one for one in found if one["what"] != "store_outage"]


def listed(cluster: ScenarioCluster) -> list[dict[str, Any]]:
    """Return the incidents that `regnalctl incidents` lists, except DCS outages."""
    rows = json.loads(cluster.ctl("incidents", "-f", "json"))
    return [row for row in rows if not row["Name"].startswith("store-")]


def http_get(member: DemoMember, path: str) -> tuple[int, Any]:
    """Return the status and JSON document of a request, or its text on an error."""
    url = f"http://127.0.0.1:{member.rest_port}/{path}"
    response = urllib3.request("GET", url, retries=False, timeout=TIMEOUT)
    text = response.data.decode()
    return response.status, json.loads(text) if response.status == 200 else text


def open_names(cluster: ScenarioCluster) -> set[str]:
    """Return the open incidents of all members; `nothing` for a member without any."""
    return {
        one["name"]
        for member in cluster.members
        for one in incidents(member, "?open") or [{"name": "nothing"}]
    }


def changes(cluster: ScenarioCluster) -> set[str | None]:
    """Return the kind of the last leader change, as each member recorded it."""
    return {incidents(member)[0]["change"] for member in cluster.members}


def is_pinned(member: DemoMember, name: str) -> bool:
    """Return True if the newest segment of the member's journal is pinned for the
    incident.
    """
    pin = list_segments(member.journal)[-1].pin
    return pin.exists() and name in json.loads(pin.read_text()).get("incidents", [])
