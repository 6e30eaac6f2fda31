"""The console's forecast, backup status and blocked actions."""

import asyncio
import json

import pytest

from regnal.actors.shared.lease import OwnLease
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.bridges.http.metrics import snapshot_metrics
from regnal.bridges.metric import render_prometheus
from regnal.console.cluster_settings import cluster_settings
from regnal.console.source import SURVEY_LIFETIME
from regnal.messages.cluster import LeaderStatus, SlotAtRisk, SlotPosition
from regnal.messages.operations import Phase
from tests.actors.builders import settings
from tests.bridges.http.api_harness import primary
from tests.regnal.console.clusters import (
    LSN,
    FixedCluster,
    cluster_view,
    leader,
    standby,
    sync_key,
)
from tests.regnal.events.upgrades import NEW_SYSTEM, upgrade_config

PAIR = cluster_view(leader(), standby("pg2", lag=40))
TRIO = cluster_view(leader(), standby("pg2"), standby("pg3"))


def test_a_silent_member_is_no_successor() -> None:
    view = cluster_view(leader(), standby("pg2"), standby("pg3", lag=40))
    failover = FixedCluster(view, unresponsive={"pg2"}).forecast()["failover"]
    assert (failover["successor"], failover["missing_wal"]) == ("pg3", 40)
    assert failover["loss"] == "possible"
    assert failover["ineligible"] == ["pg2 did not respond"]


@pytest.mark.parametrize("name", ["pg1", "pg2"])
def test_a_short_local_lease_does_not_change_the_forecast(name: str) -> None:
    view = PAIR.model_copy(update={"config": '{"ttl": 30}'})
    assert (
        FixedCluster(view, settings(name, ttl=9)).forecast()["failover"]["within"] == 30
    )


@pytest.mark.parametrize(("replayed", "backlog"), [(LSN - 500, 460), (None, None)])
def test_the_replay_backlog_is_stated_only_if_known(replayed, backlog) -> None:
    cluster = FixedCluster(PAIR)
    xlog = {"received_location": LSN - 40, "replayed_location": replayed}
    cluster.bodies["pg2", "patroni?now"] = json.dumps({"xlog": xlog})
    assert cluster.forecast()["failover"]["replay_backlog"] == backlog


def test_there_is_no_forecast_and_no_switchover_without_the_dcs() -> None:
    cluster = FixedCluster(PAIR)
    assert cluster.forecast()["failover"] is not None
    assert cluster.console.details()["blocked_actions"] == {}
    cluster.has_dcs = False
    found = cluster.forecast()
    assert found["failover"] is None
    assert "DCS is unreachable" in found["unknown"]
    blocked = cluster.console.details()["blocked_actions"]
    assert blocked["switchover"] == "the DCS is unreachable"
    assert "restart" not in blocked


@pytest.mark.parametrize(("age", "is_known"), [(19, True), (21, False)])
def test_leader_that_has_missed_a_renewal_does_not_judge_its_old_snapshot(
    age: int, is_known: bool
) -> None:
    cluster = FixedCluster(PAIR)
    cluster.lease = OwnLease(until=cluster.now - age + 30, ttl=30)
    codes = {one["code"] for one in cluster.console.details()["verdict"]["findings"]}
    assert ("DCS_UNREACHABLE" not in codes) == is_known


@pytest.mark.parametrize(
    ("name", "phase", "is_safe"),
    [
        ("pg1", "primary", True),
        ("pg1", "checkpointing", True),
        ("pg1", "stopping", False),
        ("pg1", "standby", False),
        ("pg2", "standby", True),
    ],
)
def test_leader_that_has_stepped_down_does_not_trust_its_own_key(
    name: str, phase: Phase, is_safe: bool
) -> None:
    view = TRIO.model_copy(update={"config": '{"synchronous_mode": false}'})
    found = FixedCluster(view, settings(name), phase=phase).console.details()
    expected = ("safe", "accepted") if is_safe else ("at_risk", "unknown")
    assert (found["verdict"]["level"], found["writes"]) == expected


def test_clients_share_a_survey_until_it_is_old_or_the_leader_changes() -> None:
    cluster = FixedCluster(PAIR)
    cluster.forecast()
    per_survey = cluster.requests
    cluster.now += 1
    assert (cluster.forecast()["age"], cluster.requests) == (1, per_survey)
    cluster.now += SURVEY_LIFETIME
    assert (cluster.forecast()["age"], cluster.requests) == (0, 2 * per_survey)
    cluster.view = cluster_view(standby("pg1"), leader("pg2"), leader="pg2")
    assert cluster.forecast()["failover"]["successor"] == "pg1"


def test_consequences_for_slots_and_strict_mode_are_named() -> None:
    slots = (SlotAtRisk(name="cdc", why="it has no copy"),)
    view = cluster_view(
        leader(), standby("pg2", slots_at_risk=slots), sync=sync_key("pg2")
    )
    options = settings(synchronous_mode="on", synchronous_mode_strict=True)
    slot, strict = FixedCluster(view, options).forecast()["failover"]["warnings"]
    assert slot == (
        "Logical slot cdc: would not survive a failover to pg2: it has no copy"
    )
    assert "commits on pg2 may block" in strict


def test_a_member_gives_its_own_reason_for_being_ineligible() -> None:
    view = cluster_view(leader(), standby("pg2", no_failover="an incident is open"))
    found = FixedCluster(view).forecast()["failover"]
    assert (found["successor"], found["ineligible"]) == (
        None,
        ["pg2: an incident is open"],
    )


def test_the_backup_status_comes_from_the_leaders_metrics() -> None:
    values = {
        "regnal_last_backup_time": 1790000000.5,
        "regnal_backups_in_order": 0,
        "regnal_backups_trouble": 'WAL after "X" is missing',
    }
    metrics = snapshot_metrics(primary(metrics=json.dumps(values)))
    cluster = FixedCluster(PAIR, settings("pg2"))
    cluster.bodies["pg1", "metrics"] = render_prometheus({"name": "pg1"}, metrics)
    assert cluster.forecast()["backup"] == {
        "ended": 1790000000.5,
        "problem": 'WAL after "X" is missing',
        "unknown": None,
    }


def test_backups_are_unknown_without_a_report() -> None:
    assert "reports no backups" in FixedCluster(PAIR).forecast()["backup"]["unknown"]
    found = FixedCluster(PAIR, unresponsive={"pg1"}).forecast()
    assert found["backup"]["unknown"] == "pg1 did not respond"
    assert found["failover"]["missing_wal"] is None


def test_no_successor_is_promised_if_the_dcs_has_no_spare_voter() -> None:
    found = FixedCluster(TRIO, dcs_hosts=("PG1",)).forecast()["failover"]
    assert found["blocker"] == "etcd would lose its majority with the leader's host"
    promises = ("successor", "alternatives", "within", "is_early", "timing", "loss")
    assert [name for name in promises if found[name]] == []


def test_an_unresponsive_standby_does_not_satisfy_strict_mode() -> None:
    view = cluster_view(leader(), standby("pg2"), standby("pg3"), sync=sync_key("pg2"))
    options = settings(synchronous_mode="on", synchronous_mode_strict=True)
    assert FixedCluster(view, options).forecast()["failover"]["warnings"] == []
    found = FixedCluster(view, options, unresponsive={"pg3"}).forecast()
    assert "commits on pg2 may block" in found["failover"]["warnings"][0]


def test_a_successor_on_the_leaders_host_is_in_doubt() -> None:
    view = cluster_view(leader(), standby("pg2", api_url="http://pg1:8009/patroni"))
    assert "same host" in FixedCluster(view).forecast()["failover"]["doubt"]


def test_the_forecast_omits_the_slots_and_errors_of_the_candidates() -> None:
    status = LeaderStatus(optime=9, slots=(SlotPosition(name="billing", lsn=5),))
    view = cluster_view(leader(), standby("pg2"), standby("pg3"), status=status)
    cluster = FixedCluster(view, unresponsive={"pg3"})
    public = json.dumps(cluster.forecast())
    protected = json.dumps(asyncio.run(cluster.console.candidates()))
    for detail in ("billing", "connection refused", "may_lead"):
        assert (detail in public, detail in protected) == (False, True)


@pytest.mark.parametrize(("state", "upgraded"), [("running", None), ("stopped", "pg3")])
def test_a_standby_with_the_data_of_the_old_version_is_no_successor(
    state: str, upgraded: str | None
) -> None:
    config = upgrade_config("upgraded")
    new = parse_upgrade(config).timeline
    members = (
        leader(timeline=new),
        standby("pg2", state=state, timeline=new - 1),
        standby("pg3", lag=40, timeline=new if upgraded else new - 1),
    )
    view = cluster_view(*members, config=config, initialize=NEW_SYSTEM)
    assert FixedCluster(view).forecast()["failover"]["successor"] == upgraded


@pytest.mark.parametrize(
    ("options", "decisive"),
    [
        ({}, "may wait up to 300 s"),
        ({"primary_start_timeout": 0}, "a failover can follow"),
    ],
)
def test_forecast_of_a_crash(options, decisive) -> None:
    config = json.dumps(
        {
            "synchronous_mode": "quorum",
            "takeover_after": 2,
            "postgresql": {"use_pg_rewind": True},
            **options,
        }
    )
    view = cluster_view(
        leader(), standby("pg2"), sync=sync_key("pg2", takeover_after=2)
    )
    found = FixedCluster(view, cluster_settings("demo", config)).forecast()
    assert decisive in found["failover"]["crash"]
