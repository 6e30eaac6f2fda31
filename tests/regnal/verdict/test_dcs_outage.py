"""What the views of a cluster say of its writes during a DCS outage."""

import json

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.console.source import REPORT_LIFETIME
from regnal.messages.cluster import KnownMember, LeaderStatus
from regnal.messages.contacts import UnreachableMember
from regnal.verdict.writes import write_availability
from tests.actors.builders import settings
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl
from tests.regnal.console.clusters import FixedCluster, cluster_view, leader, standby
from tests.regnal.verdict.test_judge import SAMPLE, cluster, judged
from tests.servers.fake_member import fake_members
from tests.servers.memory_dcs import MemoryDCS

FAILSAFE = SAMPLE | {"failsafe_mode": True}
CONTINUES = "pg1 accepts writes, and continues as long as every member confirms it"


def without_dcs(options=FAILSAFE):
    fixed = cluster(2, 3, options=options)
    fixed.has_dcs = False
    return fixed


def shown(fixed):
    details = fixed.console.details()
    (finding,) = details["verdict"]["findings"]
    assert details["verdict"]["leader_loss"] is None
    return details["writes"], finding["text"]


def surveyed(fixed):
    fixed.forecast()
    return shown(fixed)


def test_writes_are_known_to_continue_only_while_a_member_has_just_shown_it():
    fixed = without_dcs()
    assert shown(fixed)[0] == "unknown"
    writes, text = surveyed(fixed)
    assert writes == "accepted"
    assert CONTINUES in text
    assert "no failover" in text
    fixed.now += REPORT_LIFETIME
    assert shown(fixed)[0] == "unknown"
    assert "pg1" not in shown(fixed)[1]


def test_a_cluster_without_failsafe_mode_is_said_to_stop():
    assert (
        "pg1 accepts writes, but stops within 30 s" in surveyed(without_dcs(SAMPLE))[1]
    )


def test_a_member_that_cannot_consent_is_named():
    fixed = without_dcs()
    fixed.unresponsive = {"pg3"}
    assert "stops if it reaches neither the DCS nor pg3" in surveyed(fixed)[1]


@pytest.mark.parametrize(
    ("name", "status", "text"),
    [
        ("pg1", {"role": "replica"}, "writes have stopped"),
        ("pg1", {"trouble": "commits wait"}, "writes may fail: commits wait"),
        ("pg1", {"state": "stopping"}, "writes may fail: its state is stopping"),
        ("pg2", {}, "several members report that they are the primary: pg1, pg2"),
    ],
)
def test_no_writes_are_promised_without_one_healthy_primary(name, status, text):
    fixed = without_dcs()
    document = {"role": "primary", "state": "running"} | status
    fixed.bodies[name, "patroni?now"] = json.dumps(document)
    writes, found = surveyed(fixed)
    assert writes == "unknown"
    assert text in found


def test_a_primary_that_does_not_respond_leaves_the_state_unknown():
    fixed = without_dcs()
    fixed.unresponsive = {"pg1"}
    assert surveyed(fixed)[1].endswith("the state of the cluster is unknown")


IDLE = {"replication_state": None}
ACCUSING = {
    "unreachable": (UnreachableMember(name="pg3", failure="silent", error="timed out"),)
}


@pytest.mark.parametrize(
    ("members", "writes"),
    [
        (
            [standby("pg2", trouble="it waits", trouble_code="PRIMARY_STILL_RUNS")],
            "accepted",
        ),
        (
            [
                standby(
                    "pg2", trouble="it waits", trouble_code="PRIMARY_STILL_RUNS", **IDLE
                )
            ],
            "unknown",
        ),
        (
            [standby("pg2", trouble="it waits", trouble_code="FAILSAFE_GRANT", **IDLE)],
            "unknown",
        ),
        ([standby("pg2")], "unknown"),
        ([standby("pg2", **IDLE, **ACCUSING), standby("pg3")], "refused"),
        (
            [
                standby("pg2", **ACCUSING),
                standby("pg3", trouble="it waits", trouble_code="PRIMARY_STILL_RUNS"),
            ],
            "unknown",
        ),
        ([leader(), standby("pg2", **IDLE)], "unknown"),
        ([standby("pg2", hlc=None, **IDLE)], "unknown"),
        ([standby("pg2", state="stopped", **IDLE)], "unknown"),
        ([], "unknown"),
        (
            [standby("pg2", trouble="it waits", trouble_code="TOO_FEW_VOTERS", **IDLE)],
            "refused",
        ),
    ],
)
def test_without_a_leader_key_the_standbys_show_whether_a_primary_continues(
    members, writes
):
    view = cluster_view(*members, leader=None)
    assert write_availability(view, settings(**FAILSAFE)) == writes
    verdict = judged(FixedCluster(view, settings(**FAILSAFE)))
    assert verdict.level == ("down" if writes == "refused" else "at_risk")
    code = "PRIMARY_WITHOUT_DCS" if writes == "accepted" else "NO_LEADER"
    assert verdict.findings[0].code == code


def test_a_primary_whose_keys_have_expired_is_not_offered_for_retirement():
    witness = standby("pg2", trouble="it waits", trouble_code="PRIMARY_STILL_RUNS")
    status = LeaderStatus(optime=0, roster=(KnownMember(name="pg1"),))
    view = cluster_view(witness, leader=None).model_copy(update={"status": status})
    verdict = judged(FixedCluster(view, settings(**FAILSAFE)))
    assert [one.name for one in verdict.absent] == ["pg1"]
    assert "MEMBER_ABSENT" not in {one.code for one in verdict.findings}


@pytest.mark.parametrize(
    ("scope", "has_dcs", "is_shown"),
    [("demo", False, True), ("another", False, False), ("demo", True, False)],
)
def test_list_quotes_the_local_daemon_of_its_cluster(
    tmp_path, scope, has_dcs, is_shown
):
    fixed = without_dcs()
    fixed.has_dcs = has_dcs
    fixed.forecast()
    overview = {"name": "pg2", "scope": scope, "cluster": {}, **fixed.console.details()}
    dcs = MemoryDCS({})
    dcs.broken = DCSUnavailable("timed out")
    ctl = Ctl(tmp_path, dcs)
    with fake_members("pg2") as members:
        members["pg2"].responses["GET /overview"] = (200, json.dumps(overview))
        address = members["pg2"].url.removeprefix("http://").removesuffix("/patroni")
        ctl.configure(CONFIGURATION | {"restapi": {"listen": address}})
        result = ctl("list")
        assert CONTINUES not in ctl("list", program="patronictl").stderr
    assert result.exit_code == 1
    assert "No response from the DCS" in result.stderr
    assert (CONTINUES in result.stderr) == is_shown
