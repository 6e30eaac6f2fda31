"""`regnalctl ui`, with a fake DCS and fake members."""

import asyncio
import base64
import contextlib
import http.client
import json
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote
from urllib.request import urlopen

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.bridges.http.options import BasicCredentials
from regnal.bridges.schema.addresses import HostPort
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.cli.ctl.ui.command import serving_console, ui_command
from regnal.cli.ctl.ui.namespace import MAX_CLUSTERS, MAX_MEMBER_REQUESTS, Namespace
from tests.bridges.http.api_harness import ApiResponse, read_response
from tests.bridges.http.console_page import HOSTILE
from tests.regnal.cli.ctl.runs import CONFIGURATION, dcs_with, member_key
from tests.servers.chromium import browser_skip_reason, chromium
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.memory_dcs import MemoryDCS
from tests.servers.ports import free_port
from tests.waiting import FOREVER, TIMEOUT, wait_for

ACCOUNT = BasicCredentials("regnal", "secret")
SIGNED_IN = {"Authorization": "Basic " + base64.b64encode(b"regnal:secret").decode()}
LSN = 83886408
SWITCHOVER = ("POST", "/clusters/demo/switchover", {"leader": "n1"})


class Console(NamedTuple):
    port: int
    namespace: Namespace
    stores: dict[str, MemoryDCS]
    members: dict[str, FakeMember]

    def request(
        self, method: str, path: str, body: Any = None, **headers: str
    ) -> ApiResponse:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, TIMEOUT)
        with contextlib.closing(connection):
            content = None if body is None else json.dumps(body)
            connection.request(method, path, content, headers)
            return read_response(connection)

    def overview(self, scope: str) -> Any:
        return self.request("GET", f"/clusters/{quote(scope)}/overview").document

    @property
    def listing(self) -> Any:
        return self.request("GET", "/clusters").document

    @property
    def changes(self) -> list[Any]:
        return [one for one in self.members["n1"].requests if one.method != "GET"]


def status(role: str, **xlog: int) -> dict[str, tuple[int, str]]:
    body = json.dumps({"state": "running", "role": role, "timeline": 3, "xlog": xlog})
    return {"GET /patroni?now": (200, body), "POST /switchover": (200, "Done")}


@pytest.fixture(autouse=True)
def frequent_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("regnal.cli.ctl.ui.scope.MIN_INTERVAL", 0)
    monkeypatch.setattr("regnal.cli.ctl.ui.namespace.DISCOVERY_INTERVAL", 0)


def is_read(namespace: Namespace) -> bool:
    monitors = namespace.monitors.values()
    return bool(monitors) and all(one.facts.cluster for one in monitors)


@contextlib.contextmanager
def running(
    path: Path, account: BasicCredentials | None = None, scopes: tuple[str, ...] = ()
) -> Iterator[Console]:
    """Serve two Patroni clusters, of which the second is paused."""
    with fake_members("n1", "n2") as members:
        members["n1"].responses |= status("primary", location=LSN)
        members["n2"].responses |= status("replica", received_location=LSN - 8)
        streams = {"replication_state": "streaming"}
        stores = {
            "demo": dcs_with(
                members, config={"ttl": 45, "synchronous_mode": False}, n2=streams
            ),
            HOSTILE: dcs_with(
                members, config={"pause": True, "synchronous_mode": False}, n2=streams
            ),
        }
        stores["demo"].scopes = set(stores)
        (path / "ctl.yml").write_text(yaml.safe_dump(CONFIGURATION))
        invocation = Invocation(str(path / "ctl.yml"), None, False, None)
        session = CtlSession(
            invocation, lambda options: stores.get(options.scope) or MemoryDCS({})
        )
        namespace = Namespace(session, scopes)
        with serving_console(
            session, namespace, HostPort("127.0.0.1", 0), account
        ) as port:
            wait_for("the first read", lambda: is_read(namespace))
            yield Console(port, namespace, stores, members)


def test_the_console_listens_on_loopback_and_is_read_only_by_default() -> None:
    options = ui_command.make_context("ui", []).params
    assert (options["listen"].host, options["allow_actions"]) == ("127.0.0.1", False)


def test_each_cluster_gets_a_forecast_from_its_own_settings(tmp_path: Path) -> None:
    with running(tmp_path) as console:
        paused, demo = console.request("GET", "/clusters").document["clusters"]
    assert demo["overview"]["software"] == "Patroni"
    failover = demo["forecast"]["failover"]
    assert (failover["successor"], failover["within"]) == ("n2", 45)
    assert "paused" in paused["forecast"]["failover"]["blocker"]


def test_a_removed_cluster_disappears_but_not_because_of_an_error(
    tmp_path: Path,
) -> None:
    with running(tmp_path) as console:
        lister = console.stores["demo"]
        lister.scopes, lister.broken = {"demo"}, DCSDenied("permission denied")
        wait_for("the error", lambda: console.listing["error"])
        assert "permission denied" in console.listing["error"]
        assert len(console.listing["clusters"]) == 2
        lister.broken = None
        wait_for("the list", lambda: not console.listing["error"])
        assert list(console.namespace.monitors) == ["demo"]


def test_the_leader_is_unknown_while_the_dcs_is_unreachable(tmp_path: Path) -> None:
    with running(tmp_path) as console:
        console.stores["demo"].broken = DCSUnavailable("timed out")
        wait_for("the failed read", lambda: console.overview("demo")["error"])
        members = console.overview("demo")["cluster"]["members"]
        assert {(one["role"], one["state"]) for one in members} == {
            ("replica", "unknown")
        }


def test_the_leader_is_unknown_while_a_read_is_overdue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(tmp_path) as console, contextlib.ExitStack() as cleanup:
        monkeypatch.setattr("regnal.cli.ctl.ui.reads.PATIENCE", 0.2)
        monkeypatch.setattr("regnal.operations.dcs_client.CALL_TIMEOUT", FOREVER)
        resumed = threading.Event()
        cleanup.callback(resumed.set)
        console.stores["demo"].meanwhile = resumed.wait
        wait_for("the doubt", lambda: not console.overview("demo")["cluster_is_known"])
        resumed.set()
        wait_for("the response", lambda: console.overview("demo")["cluster_is_known"])


@pytest.mark.parametrize(
    ("status", "count"), [({}, 1), ({"roster": [{"name": "n1"}]}, 0)]
)
def test_cluster_without_members_is_not_called_patronis(
    tmp_path: Path, status: dict[str, Any], count: int
) -> None:
    with running(tmp_path) as console:
        dcs = console.stores["demo"]
        dcs.put("history", '[[2, 9, "", "2026-12-23T03:00:00+00:00", "n1"]]')
        dcs.put("status", json.dumps({"optime": LSN, **status}))
        dcs.delete("leader")
        dcs.delete("members/")
        wait_for("the read", lambda: not console.overview("demo")["cluster"]["members"])
        found = console.overview("demo")
    assert "Patroni" not in found["incidents_unknown"] + found["software"]
    assert (found["verdict"]["level"], len(found["incidents"])) == ("down", count)


def test_misspelled_or_removed_cluster_is_missing_and_has_no_verdict(
    tmp_path: Path,
) -> None:
    with running(tmp_path, scopes=("demo", "dmeo")) as console:
        listing = console.request("GET", "/clusters").document
        assert [one["overview"]["scope"] for one in listing["clusters"]] == ["demo"]
        assert listing["missing"] == ["dmeo"]
        console.stores["demo"].delete("")
        overview = ("GET", "/clusters/demo/overview")
        wait_for("the removal", lambda: console.request(*overview).status == 404)
        assert console.request(*overview).text.endswith("has no cluster named demo")
        console.stores["demo"].broken = DCSUnavailable("timed out")
        monitor = console.namespace.monitors["demo"]
        wait_for(
            "the failed read", lambda: console.listing and monitor.facts.store_lost_at
        )
        assert console.request("GET", "/clusters").document["clusters"] == []


INCIDENT = {
    "name": "reign-7",
    "what": "reign_ended",
    "weight": "outage",
    "open": True,
    "began": "2027-01-09T03:00:00+00:00",
    "settled": "2027-01-09T03:00:30+00:00",
    "cause": "host_lost",
    "change": "automatic",
}


def _report_an_incident(console: Console, **fields: Any) -> None:
    """Make n2 a Regnal member that knows of a failover."""
    incident = INCIDENT | fields
    member = console.members["n2"]
    member.responses["GET /incidents"] = (200, json.dumps([incident]))
    key = member_key("n2", api_url=member.url, hlc="1.0")
    console.stores["demo"].put("members/n2", key)


def test_diagnosis_is_kept_although_no_page_was_open(tmp_path: Path) -> None:
    with running(tmp_path) as console:
        _report_an_incident(console, cause=None)
        kept = json.dumps({"cluster_incidents": [INCIDENT]})
        console.members["n2"].responses["GET /overview"] = (200, kept)
        stopped = member_key("n1", api_url=f"http://127.0.0.1:{free_port()}", hlc="1.0")
        console.stores["demo"].put("members/n1", stopped)

        def causes() -> list[str]:
            rows = console.overview("demo")["cluster_incidents"]
            return [one.get("cause") for one in rows]

        wait_for("the diagnosis", lambda: causes() == ["host_lost"])


def test_signed_in_browser_gets_a_report_with_its_cookie(tmp_path: Path) -> None:
    query = "explain?incident=reign-7&format=html"
    report = ("GET", f"/clusters/demo/{query}")
    with running(tmp_path, ACCOUNT) as console:
        _report_an_incident(console)
        console.members["n2"].responses[f"GET /{query}"] = (200, "<h1>Report</h1>")
        wait_for("the incident", lambda: console.overview("demo")["cluster_incidents"])
        assert console.request(*report).status == 401
        access = console.request("GET", "/clusters/demo/access", **SIGNED_IN)
        cookie = {"Cookie": access.headers["set-cookie"].partition(";")[0]}
        assert console.request(*report, **cookie).text == "<h1>Report</h1>"
        assert console.request(*SWITCHOVER, **cookie).status == 401


def test_action_goes_to_a_member_that_responds(tmp_path: Path) -> None:
    with running(tmp_path, ACCOUNT) as console:
        monitor = console.namespace.monitors["demo"]

        def stop(name: str) -> None:
            url = f"http://127.0.0.1:{free_port()}/patroni"
            console.stores["demo"].put(f"members/{name}", member_key(name, api_url=url))
            wait_for(
                "the read",
                lambda: (
                    console.overview("demo")
                    and monitor.facts.cluster.member(name).api_url == url
                ),
            )

        stop("n1")
        assert console.request(*SWITCHOVER, **SIGNED_IN).text == "Done"
        stop("n2")
        rejected = console.request(*SWITCHOVER, **SIGNED_IN)
        assert (rejected.status, "Nothing was changed" in rejected.text) == (503, True)


def test_a_read_only_console_forwards_nothing(tmp_path: Path) -> None:
    with running(tmp_path) as console:
        assert console.request(*SWITCHOVER, **SIGNED_IN).status == 403
        assert "read-only" in console.overview("demo")["blocked_actions"]["pause"]
        assert console.changes == []


def test_actions_need_the_consoles_account_and_are_limited(tmp_path: Path) -> None:
    with running(tmp_path, ACCOUNT) as console:
        assert console.request(*SWITCHOVER).status == 401
        candidates = ("GET", "/clusters/demo/candidates")
        assert console.request(*candidates).status == 401
        assert console.request(*candidates, **SIGNED_IN).document["members"][1][
            "may_lead"
        ]
        foreign = SIGNED_IN | {"Origin": "http://elsewhere"}
        assert console.request(*SWITCHOVER, **foreign).status == 403
        config = ("PATCH", "/clusters/demo/config", {"ttl": 1})
        assert console.request(*config, **SIGNED_IN).status == 400
        restart = ("POST", "/clusters/demo/restart", {"role": "primary"})
        assert console.request(*restart, **SIGNED_IN).status == 405
        assert console.changes == []
        assert console.request(*SWITCHOVER, **SIGNED_IN).text == "Done"
        assert console.changes == [("POST", "/switchover", {"leader": "n1"})]


def test_signed_in_user_can_cancel_a_scheduled_switchover(tmp_path: Path) -> None:
    access, cancel = "/clusters/demo/access", ("DELETE", SWITCHOVER[1], {})
    with running(tmp_path, ACCOUNT) as console:
        console.members["n1"].responses["DELETE /switchover"] = (200, "Deleted")
        assert console.request("GET", access).status == 401
        assert console.request("GET", access, **SIGNED_IN).status == 200
        assert console.request(*cancel).status == 401
        assert console.changes == []
        assert console.request(*cancel, **SIGNED_IN).text == "Deleted"


def test_a_loopback_console_rejects_other_host_names(tmp_path: Path) -> None:
    with running(tmp_path) as console:
        assert console.request("GET", "/clusters", Host="example.org").status == 403
        assert console.request("GET", "/clusters", Host="localhost:1").status == 200


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason()))
def test_the_list_leads_to_each_clusters_page(tmp_path: Path) -> None:
    with running(tmp_path) as console, chromium(tmp_path / "profile") as browser:
        browser.open(f"http://127.0.0.1:{console.port}/")
        expected = "1 of 2 clusters needs attention"
        browser.wait("the clusters", lambda: browser.text("h1") == expected)
        assert "in doubtn2 has the same host address" in browser.text("#clusters")
        assert browser.text(".card.safe h2") == "demo"
        assert "regnalctl resume" in browser.text(".card.at_risk .findings small")
        assert (browser.text("#clusters h2"), browser.count("img")) == (HOSTILE, 0)
        browser.open(browser.run("return document.querySelector('#clusters a').href"))
        browser.wait("the forecast", lambda: "paused" in browser.text("#forecast"))
        assert browser.text("#scope") == HOSTILE
        assert browser.count("#cluster-buttons button:enabled") == 0
        assert browser.console() == []


def test_each_citus_group_is_a_cluster_of_the_list(tmp_path: Path) -> None:
    root = MemoryDCS({})
    root.scopes = {"demo"}
    for group in (0, 1):
        root.groups[group] = dcs_with({"n1": None})
    (tmp_path / "ctl.yml").write_text(yaml.safe_dump(CONFIGURATION))
    invocation = Invocation(str(tmp_path / "ctl.yml"), None, False, None)
    session = CtlSession(invocation, lambda one: root.groups.get(one.group, root))
    namespace = Namespace(session, ())
    with serving_console(session, namespace, HostPort("127.0.0.1", 0), None) as port:
        wait_for("the first read", lambda: is_read(namespace))
        assert list(namespace.monitors) == ["demo/0", "demo/1"]
        root.groups[2] = dcs_with({"n1": None})
        url = f"http://127.0.0.1:{port}/clusters/demo%2F2/overview"
        console = Console(port, namespace, {}, {})
        wait_for("the group", lambda: len(console.listing["clusters"]) == 3)
        with urlopen(url, timeout=TIMEOUT) as response:
            assert json.load(response)["cluster"]["group"] == 2


@contextlib.contextmanager
def fleet(path: Path, size: int) -> Iterator[Console]:
    """Serve clusters that share one set of keys."""
    dcs = dcs_with({"n1": None, "n2": None})
    dcs.scopes = {f"c{number}" for number in range(size)}
    (path / "ctl.yml").write_text(yaml.safe_dump(CONFIGURATION))
    invocation = Invocation(str(path / "ctl.yml"), None, False, None)
    session = CtlSession(invocation, lambda _: dcs)
    namespace = Namespace(session, ())
    with serving_console(session, namespace, HostPort("127.0.0.1", 0), None) as port:
        wait_for("the first read", lambda: is_read(namespace))
        yield Console(port, namespace, {"all": dcs}, {})


@pytest.fixture
def member_requests(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Record the requests to members, none of which ever responds."""
    requests: list[str] = []

    async def fetch(member: Any, path: str) -> None:
        requests.append(path)
        await asyncio.Event().wait()

    monkeypatch.setattr("regnal.cli.ctl.ui.namespace.member_fetcher", lambda _: fetch)
    monkeypatch.setattr("regnal.cli.ctl.ui.server.LIST_WAIT", 0.2, raising=False)
    return requests


def test_console_without_a_page_keeps_no_thread_and_sends_no_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, member_requests: list[str]
) -> None:
    def readers() -> list[threading.Thread]:
        return [one for one in threading.enumerate() if "ui-read" in one.name]

    with fleet(tmp_path, 40) as console:
        dcs = console.stores["all"]
        assert (dcs.reads, member_requests) == (40, [])
        monkeypatch.setattr("regnal.cli.ctl.ui.namespace.IDLE_TIME", 0.5)
        console.overview("c7")
        wait_for("the end of the threads", lambda: not readers())
        assert dcs.reads <= 41


def test_silent_members_neither_hold_up_the_list_nor_use_up_the_files(
    tmp_path: Path, member_requests: list[str]
) -> None:
    with fleet(tmp_path, MAX_CLUSTERS) as console:
        clusters = console.listing["clusters"]
        assert [one["forecast"]["leader"] for one in clusters] == ["n1"] * MAX_CLUSTERS
        wait_for("the requests", lambda: len(member_requests) >= MAX_MEMBER_REQUESTS)
        assert len(member_requests) == MAX_MEMBER_REQUESTS


@pytest.mark.parametrize("responds", [True, False])
def test_first_response_after_a_pause_is_current_or_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, responds: bool
) -> None:
    with running(tmp_path) as console, contextlib.ExitStack() as cleanup:
        dcs, resumed = console.stores["demo"], threading.Event()
        cleanup.callback(resumed.set)
        wait_for("the first page", lambda: console.overview("demo")["cluster_is_known"])
        monkeypatch.setattr("regnal.cli.ctl.ui.reads.BRIEF_WAIT", 0)
        monkeypatch.setattr(
            "regnal.cli.ctl.ui.reads.boottime", lambda: boottime() + 3600
        )
        monkeypatch.setattr(
            "regnal.cli.ctl.ui.reads.PATIENCE", TIMEOUT if responds else 0.1
        )
        dcs.put("leader", "n2")
        dcs.meanwhile = None if responds else resumed.wait
        found = console.overview("demo")
    leaders = [
        one["name"] for one in found["cluster"]["members"] if one["role"] == "leader"
    ]
    assert (found["cluster_is_known"], leaders) == (
        responds,
        ["n2"] if responds else [],
    )


@pytest.mark.parametrize("is_known_primary", [True, False])
def test_old_keys_show_neither_all_members_nor_the_settings(
    tmp_path, monkeypatch, is_known_primary
):
    """The page is opened for the first time in an hour, during an outage of the DCS."""
    with running(tmp_path) as console:
        if not is_known_primary:
            console.members["n1"].responses |= status("replica", received_location=LSN)
        monkeypatch.setattr(
            "regnal.cli.ctl.ui.reads.boottime", lambda: boottime() + 3600
        )
        console.stores["demo"].broken = DCSUnavailable("timed out")
        wait_for("the outage", lambda: not console.overview("demo")["store_answers"])
        console.request("GET", "/clusters/demo/forecast")
        (finding,) = console.overview("demo")["verdict"]["findings"]
    ending = "n1 accepts writes" if is_known_primary else "cluster is unknown"
    assert finding["text"].endswith(ending)
