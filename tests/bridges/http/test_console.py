"""The console's panels in a real browser, with the real forecast and trends behind them."""

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import combinations
from typing import Any

import pytest

from regnal.bridges.http.options import BasicCredentials
from regnal.console.source import SURVEY_LIFETIME
from regnal.messages.settings import StandbyCluster
from regnal.messages.status import PublishIncidents
from tests.actors.builders import settings
from tests.bridges.http.api_harness import PLAIN, RunningApi
from tests.bridges.http.console_page import HOSTILE, large_cluster, serving_cluster
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    failover_record,
    leader,
    standby,
    stretched_cluster,
    sync_key,
    without_member,
)
from tests.servers.chromium import Browser, browser_skip_reason, chromium

pytestmark = [
    pytest.mark.server,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with chromium(tmp_path_factory.mktemp("profile")) as running:
        yield running


def small_cluster() -> FixedCluster:
    cascaded = standby("pg3", lag=4096, tags={"replicatefrom": "pg2"})
    view = cluster_view(leader(), standby("pg2"), cascaded, sync=sync_key("pg2"))
    return FixedCluster(view, settings(synchronous_mode="on"))


def open_console(browser: Browser, api: RunningApi) -> None:
    browser.open(f"http://127.0.0.1:{api.port}/ui")
    browser.wait("the trends", lambda: browser.count("#writes-legend li"))


def boxes(browser: Browser, selector: str) -> list[dict[str, float]]:
    found: list[dict[str, float]] = browser.run(
        "return [...document.querySelectorAll(arguments[0])]"
        ".map((one) => one.getBoundingClientRect().toJSON())",
        selector,
    )
    return found


def overlap(one: dict[str, float], other: dict[str, float]) -> bool:
    sides = (("left", "right"), ("top", "bottom"))
    return all(one[low] < other[high] and other[low] < one[high] for low, high in sides)


def test_the_diagram_and_the_forecast_show_the_servers_data(browser: Browser) -> None:
    with serving_cluster(small_cluster()) as api:
        open_console(browser, api)
        title = "Safe: pg1 is the leader; 2 of 2 standbys stream"
        assert browser.text("#verdict.safe h1") == title
        assert browser.text(".node.sync b") == "pg2"
        assert browser.text(".nested .node") == "pg3asynchronous from pg2lag 4.0 KiB"
        assert (browser.count(".link.sync"), browser.count(".link.async")) == (1, 1)
        assert browser.text("#outcome") == "Expected successor: pg2"
        assert "up to about 30 s" in browser.text("#consequences")
        assert "none expected" in browser.text("#consequences")
        assert not browser.is_shown("#site-forecast")
        assert "pg3 is not a synchronous standby" in browser.text("#obstacles")
        assert browser.text("#backup-age") == "Unknown"
    browser.run("state.forecast.at -= PROBE_LIFETIME; show(state.overview)")
    assert browser.text("#outcome") == "Unknown"


@pytest.mark.slow
def test_the_backup_age_is_marked_as_a_periodic_result(browser: Browser) -> None:
    cluster = small_cluster()
    ended = datetime.now(UTC) - timedelta(days=3, hours=1)
    cluster.bodies["pg1", "metrics"] = (
        f"regnal_last_backup_time{{}} {ended.timestamp()}\nregnal_backups_in_order{{}} 1\n"
    )
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        browser.wait("the age", lambda: browser.text("#backup-age") == "3 days ago")
        assert "a newer backup may exist" in browser.text("#backup-note")


@pytest.mark.slow
def test_thirty_members_with_html_fit_every_width_and_theme(browser: Browser) -> None:
    backgrounds: dict[str, Any] = {}
    with serving_cluster(large_cluster()) as api:
        open_console(browser, api)
        for width, scheme in (
            (390, "light"),
            (390, "dark"),
            (1280, "dark"),
            (1280, "light"),
        ):
            browser.size(width, 900)
            browser.media(scheme=scheme)
            browser.wait_until_drawn()
            assert browser.run("return document.documentElement.scrollWidth") <= width
            nodes = boxes(browser, ".node")
            assert (len(nodes), browser.count(".link")) == (30, 29)
            assert not any(overlap(*pair) for pair in combinations(nodes, 2))
            backgrounds[scheme] = browser.run(
                "return getComputedStyle(document.documentElement).backgroundColor"
            )
        assert backgrounds["light"] != backgrounds["dark"]
        assert browser.count(".site h3") == 3
        assert all(HOSTILE in browser.text(one) for one in ("#sites", "#members"))
        assert browser.count("img") == 0
        assert [one for one in browser.console() if "/events" not in one] == []


def test_an_incident_is_marked_at_its_outage_in_local_time(browser: Browser) -> None:
    cluster = small_cluster()
    healthy = cluster.view
    cluster.run_for(600, is_local_primary=True)
    cluster.view = healthy.model_copy(update={"leader": None})
    cluster.run_for(20)
    cluster.view = healthy
    cluster.run_for(580, is_local_primary=True)
    browser.command("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
    with serving_cluster(cluster) as api:
        began = datetime.now(UTC) - timedelta(seconds=600)
        incident = {"name": "r", "began": began.isoformat(), "text": "x", "open": False}
        api.daemon.perform(PublishIncidents(document=json.dumps([incident])))
        open_console(browser, api)
        mark = browser.run(
            "return document.querySelector('.incident circle').cx.baseVal.value"
        )
        outage = browser.run(
            "return document.querySelector('rect.refused').x.baseVal.value"
        )
        assert mark == pytest.approx(outage, abs=20)
        assert "no writable leader: 20 s" in browser.text("#writes-legend")
        local = began + timedelta(hours=5, minutes=30)
        assert browser.text("#incidents time") == f"{local:%Y-%m-%d %H:%M:%S} UTC+05:30"


def test_the_chart_opens_on_the_period_that_has_data(browser: Browser) -> None:
    cluster = small_cluster()
    cluster.run_for(1200, is_local_primary=True)
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        bar, axis = browser.box("rect.accepted"), browser.box("rect.unknown:not(.gap)")
        assert bar["width"] > 0.95 * axis["width"]
        browser.click('#ranges [value="60"]')
        browser.wait(
            "the hour", lambda: "unknown: 40 min" in browser.text("#writes-legend")
        )


def test_a_dcs_outage_names_the_member_that_reports_it(browser: Browser) -> None:
    began = datetime.now(UTC).isoformat()
    incident = {"name": "s", "what": "store_outage", "member": "pg2", "text": "no DCS"}
    with serving_cluster(small_cluster()) as api:
        document = json.dumps([{**incident, "began": began, "open": False}])
        api.daemon.perform(PublishIncidents(document=document))
        open_console(browser, api)
        assert browser.text("#incidents a") == "pg2 could not use the DCS"


def test_an_outage_after_an_unknown_period_is_a_lower_bound(browser: Browser) -> None:
    cluster = small_cluster()
    healthy = cluster.view
    cluster.run_for(600)
    cluster.view = healthy.model_copy(update={"leader": None})
    cluster.run_for(10)
    cluster.view = cluster_view(standby("pg1"))  # has the lease, but is not promoted
    cluster.run_for(10)
    cluster.view = healthy
    cluster.run_for(580, is_local_primary=True)
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        assert "no writable leader: at least 20 s" in browser.text("#writes-legend")
        browser.run(
            "const clientX = document.querySelector('rect.refused').getBoundingClientRect().left;"
            "document.querySelector('#plot').dispatchEvent(new PointerEvent('pointermove', {clientX}))"
        )
        assert "no writable leader for at least 20 s" in browser.text("#readout")


def test_a_standby_in_archive_recovery_does_not_stream(browser: Browser) -> None:
    from_archive = standby("pg3", replication_state="in archive recovery")
    view = cluster_view(leader("pg2"), from_archive, leader="pg2")
    with serving_cluster(FixedCluster(view)) as api:
        open_console(browser, api)
        assert browser.text("h1").endswith("pg2 is the leader; 0 of 1 standbys stream")


def test_a_leader_that_accepts_no_writes_is_down(browser: Browser) -> None:
    view = cluster_view(leader(state="stopped"), standby("pg2"))
    with serving_cluster(FixedCluster(view)) as api:
        open_console(browser, api)
        assert browser.text("#verdict.down h1") == "Down: pg1 accepts no writes"
        assert "(stopped)" in browser.text("#verdict .critical")


def test_only_tags_that_differ_from_their_default_are_shown(browser: Browser) -> None:
    tags = {"nofailover": False, "failover_priority": 1, "replicatefrom": None}
    tags |= {"clonefrom": True, "sync_priority": 2, "canary": False}
    view = cluster_view(leader(), standby("pg2", tags=tags))
    with serving_cluster(FixedCluster(view)) as api:
        open_console(browser, api)
        notes = browser.text("#members tbody tr:last-child td:last-child")
        assert notes == "clonefrom: true; sync_priority: 2; canary: false"


@pytest.mark.parametrize(
    ("replication_state", "level"), [("streaming", "safe"), (None, "at_risk")]
)
def test_a_standby_cluster_is_healthy_only_while_it_replicates(
    browser: Browser, replication_state: str | None, level: str
) -> None:
    first = standby("pg1", role="standby_leader", replication_state=replication_state)
    options = settings(standby_cluster=StandbyCluster(host="source"))
    cluster = FixedCluster(cluster_view(first, standby("pg2")), options)
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        assert "pg1 is the standby leader" in browser.text(f"#verdict.{level} h1")
        assert ("no replication" in browser.text("#verdict ul")) == (level != "safe")


def test_strict_mode_without_a_standby_is_an_alarm_under_patroni(
    browser: Browser,
) -> None:
    options = settings(synchronous_mode="on", synchronous_mode_strict=True)
    view = cluster_view(leader(hlc=None), sync=sync_key())
    with serving_cluster(FixedCluster(view, options)) as api:
        open_console(browser, api)
        assert "commits are probably blocked" in browser.text(
            "#verdict.at_risk .critical"
        )


def test_actions_that_need_the_dcs_are_disabled_with_the_reason(
    browser: Browser,
) -> None:
    cluster = small_cluster()
    cluster.has_dcs = False
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        assert browser.count("#cluster-buttons button:disabled") == 2
        assert "the DCS is unreachable" in browser.text("#cluster-buttons-reason")
        assert browser.count("#own-buttons button:enabled") == 1
        assert browser.text("h1") == (
            "At risk: the primary still accepts writes, but there is no failover without the DCS"
        )
        cluster.unresponsive = {"pg1"}
        cluster.now += SURVEY_LIFETIME
        browser.run("probe()")
        unknown = "At risk: pg1 was the last known leader"
        browser.wait("the doubt", lambda: browser.text("h1") == unknown)
        assert browser.text("#outcome") == "Unknown"


def test_only_unknown_dcs_servers_are_named_as_a_condition(browser: Browser) -> None:
    cluster = small_cluster()
    for hosts in (cluster.dcs_hosts, ()):
        cluster.dcs_hosts = hosts
        with serving_cluster(cluster) as api:
            open_console(browser, api)
            assert browser.text("#outcome") == "Expected successor: pg2"
            assert browser.is_shown("#assumption") == (not hosts)


def test_a_successor_on_the_leaders_host_is_in_doubt(browser: Browser) -> None:
    view = cluster_view(leader(), standby("pg2", api_url="http://pg1:8009/patroni"))
    with serving_cluster(FixedCluster(view)) as api:
        open_console(browser, api)
        assert browser.text("#outcome") == "A takeover by pg2 is in doubt"
        assert "same host address" in browser.text("#outcome-note")


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "restriction",
    [{"allowlist": ("127.0.0.2",)}, {"credentials": BasicCredentials("a", "b")}],
    ids=["403", "401"],
)
def test_a_denied_request_is_not_repeated(
    browser: Browser, restriction: dict[str, Any]
) -> None:
    with serving_cluster(small_cluster(), replace(PLAIN, **restriction)) as api:
        open_console(browser, api)
        browser.wait("the denial", lambda: not browser.run("return mayReadProtected()"))
        for _ in range(3):
            browser.run("state.slotsAskedAt = state.probedAt = 0; tick()")
            browser.wait("the poll", lambda: browser.run("return state.probedAt"))
        assert browser.text("#outcome") == "Expected successor: pg2"
        urls = [one for one in browser.requests() if f":{api.port}/" in one]
        for path in ("/events", "/candidates"):
            assert sum(one.endswith(path) for one in urls) == 1


def test_headline_says_that_the_standbys_were_not_queried(browser, monkeypatch):
    cluster = small_cluster()

    async def hang():
        await asyncio.Event().wait()

    monkeypatch.setattr(cluster.console, "forecast", hang)
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        assert browser.text("h1").endswith("2 of 2 standbys last reported streaming")


@pytest.mark.slow
def test_leader_that_nothing_confirms_is_not_drawn_as_healthy(browser):
    with serving_cluster(small_cluster()) as api:
        open_console(browser, api)
        assert browser.text(".node.leader .status") == "Leader"
        shown = browser.run("""
            state.probeResults.clear();
            show({...state.overview, store_answers: false});
            return document.querySelector(".node.leader.unconfirmed .status").textContent""")
    assert shown == "Leader, unconfirmed"


def test_incident_has_the_diagnosis_of_another_member(browser):
    diagnosed = failover_record(
        member=HOSTILE,
        cause="host_lost",
        root="host_lost",
        is_sure=False,
        outage=4.1,
        outage_accuracy="at_most",
        loss={"wal_bytes": 2048, "certainty": "at_least"},
    )
    cluster = small_cluster()
    cluster.bodies["pg2", "incidents"] = json.dumps([diagnosed])
    with serving_cluster(cluster) as api:
        own = json.dumps([failover_record(member=HOSTILE)])
        api.daemon.perform(PublishIncidents(document=own))
        open_console(browser, api)
        assert [browser.text(f"#incidents td:nth-child({n})") for n in (2, 3, 4)] == [
            f"failover from {HOSTILE} to pg2probable cause: host lost",
            "at most 4.10 s",
            "at least 2.0 KiB of WAL",
        ]
        assert browser.count("img") == 0
        for loss, text in (
            (None, "unknown"),
            ({"wal_bytes": None, "acknowledged": None}, "unknown"),
            ({"wal_bytes": None, "acknowledged": 0}, "no acknowledged commit"),
            ({"wal_bytes": 90, "transactions": 0}, "none"),
            ({"wal_bytes": 90, "transactions": 2}, "2 transactions"),
        ):
            incident = diagnosed | {"loss": loss}
            assert browser.run("return describeLoss(arguments[0])[0]", incident) == text


def test_absent_member_is_shown_until_it_is_retired(browser):
    view = cluster_view(
        leader(), standby("pg2"), standby(HOSTILE), config='{"synchronous_mode": false}'
    )
    cluster = FixedCluster(without_member(view, HOSTILE))
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        title = "At risk: pg1 is the leader; 1 of 2 standbys stream"
        assert browser.text("#verdict.at_risk h1") == title
        assert browser.text("#verdict .warning").startswith(f"{HOSTILE}: is absent")
        assert "retired_members" in browser.text("#verdict .warning small")
        assert browser.text(".node.absent") == f"{HOSTILE}absent"
        assert browser.text("tr.absent").startswith(f"{HOSTILE}absent")
        assert browser.count("img") == 0
        config = json.dumps({"synchronous_mode": False, "retired_members": [HOSTILE]})
        cluster.view = cluster.view.model_copy(update={"config": config})
        browser.run("return poll()")
        assert browser.text("#verdict.safe h1").endswith("1 of 1 standbys stream")
        assert browser.count(".absent") == 0


def test_no_takeover_is_promised_if_the_dcs_would_lose_its_majority(browser):
    cluster = small_cluster()
    cluster.view = without_member(cluster.view, "pg3")
    cluster.dcs_hosts, cluster.dcs_down = ("pg1", "pg2", "pg3"), ("pg3",)
    with serving_cluster(cluster) as api:
        open_console(browser, api)
        assert browser.text("#outcome") == "No takeover is expected"
        for part in ("#outcome-note", "#verdict.at_risk ul"):
            assert "etcd would lose its majority" in browser.text(part)
        assert browser.text("#consequences") == ""


def test_the_loss_of_each_site_is_forecast(browser: Browser) -> None:
    with serving_cluster(stretched_cluster("east east west", sync_key())) as api:
        open_console(browser, api)
        assert "eastno automatic failover" in browser.text("#site-losses")
        assert "despite remote_only" in browser.text("#verdict ul")
