"""The forecast of a site's loss, and the statements about `synchronous_cross_site`."""

import json
from pathlib import Path
from typing import Any

import pytest

from regnal.cli.doctor.cluster import check_verdict
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from regnal.runtime.dynamic_warnings import dynamic_configuration_warnings
from regnal.verdict.judge import judge_cluster
from regnal.verdict.model import Observations
from regnal.verdict.sites import site_losses
from tests.actors.builders import settings
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    leader,
    standby,
    stretched_cluster,
    sync_key,
)

REMOTE = sync_key("pg3", takeover_after=2)


def site_findings(cluster):
    found = check_verdict(cluster.keys, cluster.settings)
    return [one for one in found if one.subject == "sites"]


def outcomes(cluster: FixedCluster) -> list[str]:
    return [one["outcome"] for one in cluster.forecast()["sites"]]


def test_a_quorum_that_one_site_can_fill_does_not_survive_it() -> None:
    sync = sync_key("pg2", "pg3", quorum=1, takeover_after=2)
    cluster = stretched_cluster("east east west", sync, synchronous_cross_site="any")
    east, west = outcomes(cluster)
    assert east.startswith("no automatic failover; data loss possible")
    assert west.startswith("no downtime; no data loss expected")
    warning, *notes = site_findings(cluster)
    assert (warning.severity, warning.text) == (
        "warning",
        "commits can stay in east and be lost with it",
    )
    assert [one.text.partition(": ")[2] for one in notes] == [east, west]


@pytest.mark.parametrize(
    ("hosts", "downtime", "dcs"),
    [
        ("", "failover after about 2 s", "(unknown)"),
        ("pg1 pg3 witness", "failover after about 2 s", "(unknown)"),
        ("pg1 pg3 pg4", "failover after about 2 s", "keeps its majority"),
        ("pg1 pg2 pg3 pg4", "no automatic failover", "loses its majority"),
    ],
)
def test_the_failover_needs_the_dcs(hosts: str, downtime: str, dcs: str) -> None:
    cluster = stretched_cluster("east east west west", REMOTE)
    cluster.dcs_hosts = tuple(hosts.split())
    east = outcomes(cluster)[0]
    assert east.startswith(f"{downtime}; no data loss expected")
    assert east.endswith(dcs)
    assert cluster.forecast()["site_warnings"] == []


@pytest.mark.parametrize("mode", ["remote_only", "prefer_remote"])
def test_strict_remote_only_needs_a_third_site(mode: str) -> None:
    cluster = stretched_cluster(
        "east east west west",
        REMOTE,
        synchronous_mode_strict=True,
        synchronous_cross_site=mode,
    )
    assert {"commits block" in one for one in outcomes(cluster)} == {
        mode == "remote_only"
    }


@pytest.mark.parametrize("mode", ["on", "quorum"])
@pytest.mark.parametrize(
    ("option", "successor"), [("remote_only", "pg2"), ("any", "pg3")]
)
def test_a_local_standby_replaces_a_lost_host(
    mode: str, option: str, successor: str
) -> None:
    cluster = stretched_cluster(
        "east east west", REMOTE, synchronous_mode=mode, synchronous_cross_site=option
    )
    found = cluster.forecast()["failover"]
    assert (found["successor"], found["within"], found["loss"]) == (
        successor,
        2,
        "none",
    )


@pytest.mark.parametrize("sites", ["- - -", "east east -"])
def test_nothing_is_reported_without_several_sites(sites: str) -> None:
    found = stretched_cluster(sites, REMOTE, synchronous_cross_site="any").forecast()
    assert found["sites"] == found["site_warnings"] == []


@pytest.mark.parametrize(
    ("sites", "options", "text"),
    [
        ("- east west", {}, "is ignored while it leads"),
        ("east - west", {}, "remote_only excludes it"),
        ("east east west", {"synchronous_mode": "off"}, "no effect without"),
        ("east east west", {"synchronous_commit": "local"}, "can stay in east"),
        (
            "east east east",
            {"synchronous_cross_site": "prefer_remote"},
            "despite prefer_remote",
        ),
    ],
)
def test_a_weaker_guarantee_is_reported(
    sites: str, options: dict[str, Any], text: str
) -> None:
    assert (
        text
        in stretched_cluster(sites, REMOTE, **options).forecast()["site_warnings"][0]
    )


def test_list_reports_sites_only_below_the_table_of_regnalctl(tmp_path: Path) -> None:
    config = {"synchronous_mode": "on", "synchronous_cross_site": "remote_onyl"}
    dcs = dcs_with(
        {"n1": None, "n2": None},
        config=config,
        n1={"site": "east"},
        n2={"site": "west"},
    )
    ctl = Ctl(tmp_path, dcs)
    output = ctl("list").output
    assert "synchronous_cross_site has an unknown value" in output
    assert "n1 runs Patroni, which ignores" in output
    assert "If west is lost: no downtime" in output
    assert "lost" not in ctl("list", program="patronictl").output
    assert "lost" not in ctl("list", "-f", "tsv").output


def test_a_mistaken_change_is_reported(tmp_path: Path) -> None:
    ctl = Ctl(tmp_path, dcs_with({"n1": None}))
    done = ctl("edit-config", "--force", "-s", "synchronous_cross_site=remote")
    assert "nothing was changed" in done.output
    assert dynamic_configuration_error(
        None, json.dumps({"synchronous_cross_site": "remote"}), True
    )
    patch = json.dumps({"synchronous_cross_site": "remote_only"})
    assert dynamic_configuration_warnings("{}", patch, True) == [
        "synchronous_cross_site has no effect without synchronous_mode"
    ]


@pytest.mark.parametrize(
    ("no_failover", "outcome"),
    [(None, "failover after up to 30 s"), ("lags", "no automatic failover")],
)
def test_only_a_lag_that_the_replica_reports_prevents_the_failover(
    no_failover, outcome
):
    """Its key is older than the leader's `status`, so its LSN proves nothing."""
    replica = standby("pg2", lag=1 << 24, site="west", no_failover=no_failover)
    view = cluster_view(leader(site="east"), replica)
    verdict = judge_cluster(view, settings(), Observations(0))
    east, _ = site_losses(view, settings(), verdict)
    assert east.outcome.startswith(outcome)


def test_the_leaders_site_has_no_failover_if_its_host_has_none():
    cluster = stretched_cluster("east west north", sync_key("pg2"))
    cluster.dcs_hosts = ("pg1", "pg2", "pg3")
    cluster.dcs_down = ("pg3",)
    east, *_ = cluster.forecast()["sites"]
    assert east["outcome"].startswith("no automatic failover")
