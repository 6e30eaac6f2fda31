"""The verdict on a cluster, and that each view of it says the same."""

import json

import pytest

from regnal.bridges.metric import render_prometheus
from regnal.cli.doctor.cluster import check_verdict
from regnal.console.cluster_settings import cluster_settings
from regnal.messages.cluster import (
    FailoverRequest,
    KnownMember,
    LeaderStatus,
    MemberRisk,
)
from regnal.verdict.judge import judge_cluster
from regnal.verdict.model import Observations
from tests.actors.builders import settings
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.console.clusters import (
    LSN,
    FixedCluster,
    cluster_view,
    etcd_on,
    leader,
    standby,
    sync_key,
    unreachable,
)

HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
ASYNCHRONOUS = {"synchronous_mode": False}
SAMPLE = {"synchronous_mode": "quorum", "takeover_after": 2.0}


def url(number):
    return f"http://10.0.0.{number}:8008/patroni"


def cluster(*standbys, known=3, dcs=HOSTS, down=(), options=SAMPLE, **of_leader):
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
    return FixedCluster(view, settings(**options), dcs_hosts=dcs, dcs_down=down)


def judged(fixed):
    return judge_cluster(fixed.keys, fixed.settings, Observations(0))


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
    fixed = cluster(2, down=HOSTS[2:])
    verdict = judged(fixed)
    assert (verdict.level, codes(fixed)) == (
        "at_risk",
        ["MEMBER_ABSENT", "DCS_SERVER_DOWN", "DCS_MAJORITY"],
    )
    assert str(verdict.leader_loss) == "no automatic failover"
    reason = verdict.findings[2].text
    assert reason.startswith("etcd would lose its majority")

    assert f'regnal_takeover_possible{{why="{reason}"}} 0' in metrics(fixed)
    assert "regnal_cluster_verdict{} 1" in metrics(fixed)
    assert 'regnal_cluster_finding{code="MEMBER_ABSENT"' in metrics(fixed)
    doctor = check_verdict(fixed.keys, fixed.settings)
    assert [one.text for one in doctor] == [one.text for one in verdict.findings]
    overview = fixed.console.details()
    assert overview["verdict"]["level"] == "at_risk"
    assert [one["name"] for one in overview["lost_members"]] == ["pg3"]
    assert fixed.forecast()["failover"]["blocker"] == reason


DEDICATED = ("10.0.1.1", "10.0.1.2", "10.0.1.3")


@pytest.mark.parametrize(
    ("standbys", "dcs", "down", "loses_majority"),
    [
        ((2,), HOSTS, (), False),  # an absent member says nothing about its server
        ((2, 3), HOSTS, HOSTS[2:], True),  # nor does a present one
        ((2, 3), DEDICATED, DEDICATED[2:], False),
        ((2, 3), (*HOSTS, *DEDICATED[:2]), HOSTS[2:], False),
        ((2, 3), HOSTS[:1], (), True),
        ((2, 3), HOSTS[1:2], (), False),
        ((2, 3), ("10.0.0.1", "10.0.0.1", "10.0.0.2"), (), True),
    ],
)
def test_only_the_reported_servers_count(standbys, dcs, down, loses_majority):
    fixed = cluster(*standbys, dcs=dcs, down=down)
    assert ("DCS_SERVER_DOWN" in codes(fixed)) == bool(down)
    assert ("DCS_MAJORITY" in codes(fixed)) == loses_majority
    assert judged(fixed).leader_loss.has_failover != loses_majority


def test_retiring_a_member_does_not_retire_its_dcs_server():
    assert "DCS server" in judged(cluster(2)).findings[0].remedy
    fixed = cluster(2, down=HOSTS[2:], options={**SAMPLE, "retired_members": ("pg3",)})
    assert codes(fixed) == ["DCS_SERVER_DOWN", "DCS_MAJORITY"]


def test_unknown_dcs_servers_are_a_condition_of_the_promise():
    verdict = judged(cluster(2, 3, dcs=()))
    assert [one.code for one in verdict.findings] == ["DCS_SERVERS_UNKNOWN"]
    assert str(verdict.leader_loss).endswith("must keep its majority (unknown)")


def changed(fixed, **members):
    """Return the cluster with these fields in the keys of these members."""
    keys = (m.model_copy(update=members.get(m.name, {})) for m in fixed.view.members)
    fixed.view = fixed.view.model_copy(update={"members": tuple(keys)})
    return fixed


def test_the_worst_report_applies_under_a_leader_that_publishes_none():
    fixed = changed(
        cluster(2, 3, dcs=(), hlc=None),
        pg2={"dcs_servers": etcd_on(HOSTS)},
        pg3={"dcs_servers": etcd_on(HOSTS, HOSTS[1:2])},
    )
    assert codes(fixed) == ["DCS_SERVER_DOWN", "DCS_MAJORITY"]


@pytest.mark.parametrize(
    ("update", "severity"), [({"is_local": True}, "warning"), ({"host": None}, "note")]
)
def test_a_server_under_another_name_may_be_on_the_leaders_host(update, severity):
    dcs = etcd_on(DEDICATED, DEDICATED[2:])
    servers = (dcs.servers[0].model_copy(update=update), *dcs.servers[1:])
    report = dcs.model_copy(update={"servers": servers})
    _, found = judged(cluster(2, 3, dcs=(), dcs_servers=report)).findings
    assert (found.code, found.severity) == ("DCS_MAJORITY", severity)


@pytest.mark.parametrize(
    ("failure", "has_failover"),
    [("silent", False), ("address", False), ("certificate", False), ("password", True)],
)
def test_voters_that_cannot_use_each_others_api_are_reported(failure, has_failover):
    fixed = changed(
        cluster(2, 3),
        pg2={"unreachable": unreachable("pg3", failure=failure)},
        pg3={"unreachable": unreachable("pg2", failure=failure)},
    )
    assert codes(fixed).count("MEMBER_UNREACHABLE") == 2
    assert judged(fixed).leader_loss.has_failover == has_failover


@pytest.mark.parametrize(
    ("accusers", "code"), [("pg2", "MEMBER_UNREACHABLE"), ("pg2 pg3", "LEADER_SILENT")]
)
def test_the_leader_is_silent_only_if_no_standby_reaches_it(accusers, code):
    reports = {name: {"unreachable": unreachable("pg1")} for name in accusers.split()}
    assert codes(changed(cluster(2, 3), **reports)) == [code]


def test_an_open_console_does_not_change_the_verdict():
    """The responses of one survey are not simultaneous, so any standby can seem to lag."""
    request = FailoverRequest(
        leader="pg1", candidate="pg3", scheduled_at="2999-01-01T00:00Z", revision=1
    )
    fixed = cluster(2, 3)
    fixed.view = fixed.view.model_copy(update={"failover": request})
    lagging = {"state": "running", "xlog": {"received_location": LSN - 8}}
    fixed.bodies["pg3", "patroni?now"] = json.dumps(lagging)
    assert fixed.forecast()["failover"]["successor"] == "pg3"
    assert fixed.console.details()["verdict"]["level"] == "safe"


def test_a_retired_member_is_not_missed():
    options = {**SAMPLE, "retired_members": ("pg3",)}
    assert judged(cluster(2, options=options)).level == "safe"
    (note,) = judged(cluster(2, 3, options=options)).findings
    assert (note.code, note.subject) == ("RETIRED_MEMBER_PRESENT", "pg3")


def test_a_retained_slot_shows_the_member_that_patroni_has_lost():
    status = LeaderStatus(optime=LSN, retain_slots=("pg1", "pg_2", "pg3"))
    view = cluster_view(leader(), standby("pg-2"), status=status)
    verdict = judge_cluster(view, settings(), Observations(0))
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
