"""The verdict on a cluster, and that each view of it says the same."""

import json

import pytest

from regnal.bridges.metric import render_prometheus
from regnal.cli.doctor.cluster import check_verdict
from regnal.console.cluster_settings import cluster_settings
from regnal.messages.cluster import KnownMember, LeaderStatus, MemberRisk
from regnal.verdict.judge import judge_cluster
from regnal.verdict.model import DCSLayout, Observations
from tests.actors.builders import settings
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.console.clusters import (
    LSN,
    FixedCluster,
    cluster_view,
    leader,
    standby,
    sync_key,
)

HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
ASYNCHRONOUS = {"synchronous_mode": False}
SAMPLE = {"synchronous_mode": "quorum", "takeover_after": 2.0}


def url(number):
    return f"http://10.0.0.{number}:8008/patroni"


def cluster(*standbys, known=3, dcs=HOSTS, options=SAMPLE, **of_leader):
    """Return pg1 and these standbys, each on its own host, of `known` members."""
    members = [
        leader(api_url=url(1), conn_url=None, **of_leader),
        *(standby(f"pg{n}", api_url=url(n), conn_url=None) for n in standbys),
    ]
    roster = [KnownMember(name=f"pg{n}", api_url=url(n)) for n in range(1, known + 1)]
    names = [one.name for one in members[1:]]
    sync = sync_key(*names, quorum=max(0, len(names) - 1), takeover_after=2)
    status = LeaderStatus(optime=LSN, roster=tuple(roster))
    view = cluster_view(*members, sync=sync, status=status)
    return FixedCluster(view, settings(**options), dcs_hosts=dcs)


def judged(fixed):
    return judge_cluster(fixed.view, fixed.settings, Observations(0, fixed.layout()))


def codes(fixed):
    return [one.code for one in judged(fixed).findings if one.severity != "note"]


def metrics(fixed):
    return render_prometheus({}, fixed.console.measurements())


def test_a_complete_cluster_is_safe():
    verdict = judged(cluster(2, 3))
    assert (verdict.level, verdict.findings) == ("safe", ())
    assert str(verdict.leader_loss) == "failover after about 2 s; no data loss expected"
    assert "regnal_takeover_possible{} 1" in metrics(cluster(2, 3))


def test_every_view_says_that_one_of_three_hosts_is_down():
    fixed = cluster(2)
    verdict = judged(fixed)
    assert (verdict.level, codes(fixed)) == (
        "at_risk",
        ["MEMBER_ABSENT", "DCS_MAJORITY"],
    )
    assert str(verdict.leader_loss) == "no automatic failover"
    reason = verdict.findings[1].text
    assert reason.startswith("etcd would lose its majority")

    assert f'regnal_takeover_possible{{why="{reason}"}} 0' in metrics(fixed)
    assert "regnal_cluster_verdict{} 1" in metrics(fixed)
    assert 'regnal_cluster_finding{code="MEMBER_ABSENT"' in metrics(fixed)
    doctor = check_verdict(fixed.view, fixed.settings, fixed.layout())
    assert [one.text for one in doctor] == [one.text for one in verdict.findings]
    overview = fixed.console.details()
    assert overview["verdict"]["level"] == "at_risk"
    assert [one["name"] for one in overview["lost_members"]] == ["pg3"]
    assert fixed.forecast()["failover"]["blocker"] == reason


@pytest.mark.parametrize(
    ("standbys", "known", "dcs", "loses_majority"),
    [
        ((2,), 2, HOSTS, False),  # the third host is a witness
        ((2,), 3, ("10.0.1.1", "10.0.1.2", "10.0.1.3"), False),
        ((2,), 3, ("10.0.1.1", "10.0.0.2", "10.0.0.3"), False),
        ((2, 3), 4, HOSTS, False),
        ((2,), 3, ("127.0.0.1",), True),
        ((2,), 2, ("127.0.0.1",), False),  # it may be an agent, so this is only a note
        ((2, 3), 3, ("10.0.0.1", "10.0.0.1", "10.0.0.2"), True),
    ],
)
def test_only_the_servers_on_lost_hosts_count(standbys, known, dcs, loses_majority):
    fixed = cluster(*standbys, known=known, dcs=dcs)
    assert ("DCS_MAJORITY" in codes(fixed)) == loses_majority
    assert judged(fixed).leader_loss.has_failover != loses_majority


def test_a_retired_member_is_not_missed():
    options = {**SAMPLE, "retired_members": ("pg3",)}
    assert judged(cluster(2, options=options)).level == "safe"
    (note,) = judged(cluster(2, 3, options=options)).findings
    assert (note.code, note.subject) == ("RETIRED_MEMBER_PRESENT", "pg3")


def test_a_retained_slot_shows_the_member_that_patroni_has_lost():
    status = LeaderStatus(optime=LSN, retain_slots=("pg1", "pg_2", "pg3"))
    view = cluster_view(leader(), standby("pg-2"), status=status)
    verdict = judge_cluster(view, settings(), Observations(0, DCSLayout()))
    assert [one.name for one in verdict.absent] == ["pg3"]


@pytest.mark.parametrize(
    ("of_leader", "level"),
    [
        ({"state": "stopped"}, "down"),
        ({"trouble": "commits wait", "trouble_code": "COMMITS_WAIT"}, "down"),
        ({"trouble": "archiving fails; repair it"}, "at_risk"),
        ({"risks": (MemberRisk(code="X", text="x", remedy="y"),)}, "at_risk"),
        ({"pending_restart": True}, "safe"),
    ],
)
def test_the_level_follows_the_worst_finding(of_leader, level):
    assert judged(cluster(2, 3, **of_leader)).level == level


def test_a_process_without_the_dcs_promises_nothing():
    fixed = cluster(2, 3)
    fixed.has_dcs = False
    assert fixed.console.details()["verdict"]["leader_loss"] is None
    assert "regnal_cluster_verdict{} 1" in metrics(fixed)
    assert "regnal_takeover_possible{} 1" not in metrics(fixed)


@pytest.mark.parametrize(
    ("no_takeover", "standbys", "why"),
    [
        (
            None,
            ("pg2",),
            "the leader has not confirmed yet that its standbys are ready",
        ),
        ("there is none", ("pg2",), "there is none"),
        (None, (), "there is no synchronous standby"),
    ],
)
def test_the_leaders_metric_says_why_no_takeover_is_possible(
    no_takeover, standbys, why
):
    """TAKE-10: the metric is absent on standbys and when takeover is not configured."""
    members = leader(no_takeover=no_takeover), standby("pg2")
    view = cluster_view(*members, sync=sync_key(*standbys))
    line = f'regnal_takeover_possible{{why="{why}"}} 0'
    assert line in metrics(FixedCluster(view, settings(**SAMPLE)))
    for options in ({}, {**SAMPLE, "name": "pg2"}):
        assert "takeover_possible" not in metrics(
            FixedCluster(view, settings(**options))
        )


def test_only_regnalctl_lists_an_absent_member(tmp_path):
    """Operators parse the output of `patronictl`, and programs that of the other formats."""
    replica = {"xlog_location": 83886408, "replication_state": "streaming"}
    dcs = dcs_with({"n1": None, "n2": None}, config=ASYNCHRONOUS, n2=replica)
    ctl = Ctl(tmp_path, dcs)
    before = ctl("list", program="patronictl").stdout, ctl("list", "-f", "json").stdout
    assert ctl("list").stdout == before[0]
    dcs.put("status", json.dumps({"optime": 83886408, "roster": [{"name": "n3"}]}))

    listed = ctl("list").stdout.splitlines()

    (row,) = (line for line in listed if line.startswith("| n3 "))
    assert "| absent " in row
    assert listed[-3:-1] == [" Verdict: at risk", " - n3: is absent"]
    peer = ctl("list", program="patronictl")
    assert (peer.stdout, ctl("list", "-f", "json").stdout) == before
    assert peer.stderr == ""


def test_the_key_of_a_patroni_replica_proves_no_lag():
    view = cluster_view(
        leader(),
        standby("pg2", lag=1 << 24, hlc=None, api_url=url(2), conn_url=None),
        config=json.dumps(ASYNCHRONOUS),
    )
    verdict = judge_cluster(view, settings(), Observations(0))
    assert verdict.level == "safe"
    assert "in doubt: pg2 may lag" in str(verdict.leader_loss)


def test_commits_that_wait_for_no_standby_can_be_lost():
    assert judged(cluster(2, 3, local_commits=True)).leader_loss.loss == "possible"


def test_a_cascading_standby_is_no_synchronous_one():
    view = cluster_view(
        leader(),
        standby("pg2"),
        standby("pg3", tags={"replicatefrom": "pg2"}),
        sync=sync_key("pg2"),
    )
    fixed = FixedCluster(
        view, settings(synchronous_mode="on", synchronous_node_count=2)
    )
    assert "TOO_FEW_SYNCHRONOUS_STANDBYS" in codes(fixed)


def test_an_ineligible_standby_is_not_said_to_have_a_tag():
    view = cluster_view(leader(), standby("pg2", no_failover="an incident is open"))
    first, *_ = judged(FixedCluster(view)).findings
    assert first.remedy == "resolve one of these: pg2: an incident is open"


@pytest.mark.parametrize(
    ("config", "is_reported"),
    [
        ({}, True),
        ({"synchronous_mode": None}, True),
        ({"synchronous_mode": False}, False),
        ({"synchronous_mode": "quorum"}, False),
        ({"standby_cluster": {"host": "remote"}}, False),
    ],
)
def test_a_cluster_is_at_risk_until_someone_chooses_a_mode(config, is_reported):
    view = cluster(2, 3).view.model_copy(update={"config": json.dumps(config)})
    chosen = cluster_settings("demo", view.config)
    verdict = judge_cluster(view, chosen, Observations(0))
    found = [one.code for one in verdict.findings if one.severity != "note"]
    assert found == (["SYNCHRONOUS_MODE_UNSET"] if is_reported else [])
