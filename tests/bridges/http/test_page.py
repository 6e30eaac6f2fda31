"""Tests for `GET /ui` in a real browser, and for cross-origin protection of its
actions.
"""

import json
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

import pytest
from selenium.webdriver import Keys

from regnal.bridges.http.explain_endpoint import ExplainResult
from regnal.bridges.http.options import RestOptions
from regnal.messages.cluster import ClusterView, LeaderStatus, SlotPosition
from regnal.messages.requests import (
    CandidatesAsked,
    ConfigPatchRequested,
    RequestAnswered,
    SwitchoverCancelRequested,
    SwitchoverRequested,
)
from regnal.messages.status import PublishIncidents
from tests.bridges.http.api_harness import (
    PLAIN,
    Responder,
    RunningApi,
    boot_clock,
    primary,
    respond_with,
    serving,
)
from tests.bridges.http.console_page import HOSTILE, sign_in, submit_password
from tests.bridges.http.test_requests import WITH_PASSWORD
from tests.regnal.console.clusters import (
    LSN,
    FixedCluster,
    cluster_view,
    leader,
    standby,
)
from tests.servers.chromium import Browser, browser_skip_reason, chromium
from tests.servers.tcp_proxy import TcpProxy

SWITCHOVER = {"leader": "pg1"}
SCHEDULE = {"at": "2999-01-01T12:00:00+00:00", "from": "pg1", "to": "pg2"}
INCIDENT = {
    "name": "reign-7",
    "began": "2026-12-23T03:00:00+00:00",
    "settled": "2026-12-23T03:00:09+00:00",
    "weight": "outage",
    "includes": [],
    "text": "pg1 holds the leader key",
    "sentence": None,
    "open": True,
}
REPORT = ExplainResult(200, b"<h1>The report</h1>")

needs_a_browser = [
    pytest.mark.server,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]


def cluster_document(**fields: Any) -> str:
    members = [
        {"name": "pg1", "role": "leader", "state": "running", "timeline": 3},
        {
            "name": "pg2",
            "role": "sync_standby",
            "state": "streaming",
            "api_url": "http://10.0.0.2:8008/patroni",
            "replay_lag": 3 * 1024 * 1024,
            "tags": {"note": HOSTILE},
        },
        {"name": "pg3", "role": "replica", "state": "stopped", "pending_restart": True},
    ]
    return json.dumps({"members": members, "scope": "demo", **fields})


def leaderless_document() -> str:
    members = json.loads(cluster_document())["members"]
    members[0]["role"] = "replica"
    return json.dumps({"members": members})


def eligible(name: str, code: str, why: str) -> dict[str, Any]:
    verdict = {"may_lead": True, "code": code, "why": why}
    return {"name": name, "answered": True, "leads": False, **verdict}


def respond(message: Any) -> RequestAnswered | None:
    """Respond as the actor would."""
    if isinstance(message, CandidatesAsked):
        candidates = [
            {"name": "pg1", "answered": True, "leads": True, "may_lead": False},
            eligible("pg2", "BEST", "is the best candidate"),
            {
                "name": "pg3",
                "answered": False,
                "error": "refused",
                "leads": False,
                "may_lead": False,
                "why": "pg3 did not answer",
            },
        ]
        document = {"members": candidates, "slots": {"cdc": 5}}
        return respond_with(200, json.dumps(document))(message)
    return respond_with(200, 'Successfully switched over to "pg2"')(message)


VIEW = cluster_view(
    leader(),
    standby("pg2"),
    standby("pg3", pending_restart=True),
    status=LeaderStatus(optime=LSN, slots=(SlotPosition(name="cdc", lsn=LSN - 5),)),
)


def serving_page(
    options: RestOptions = PLAIN,
    responder: Responder = respond,
    view: ClusterView = VIEW,
) -> AbstractContextManager[RunningApi]:
    """Serve the page of a cluster in which pg3 does not respond."""
    cluster = FixedCluster(view, unresponsive={"pg3"})
    return serving(
        options,
        responder=responder,
        console=cluster.console,
        explain=lambda query, canceled: REPORT,
    )


def publish_cluster(api: RunningApi, **fields: Any) -> None:
    document: dict[str, Any] = {"cluster": cluster_document(), "cluster_is_known": True}
    document |= {"heartbeat_at": boot_clock(), "ttl": 300.0}
    api.publish(primary(**{**document, **fields}))


# Cross-origin protection.


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Origin": "http://localhost:8008", "Host": "localhost:8008"}, 200),
        ({"Origin": "https://db", "Sec-Fetch-Site": "same-origin"}, 200),
        ({"Origin": "http://elsewhere", "Host": "db:8008"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": "http://db:9", "Sec-Fetch-Site": "same-site"}, 403),
    ],
)
def test_cross_origin_requests_are_rejected(
    headers: dict[str, str], status: int
) -> None:
    with serving(responder=respond_with(200, "done")) as api:
        assert api.request("POST", "/switchover", SWITCHOVER, headers).status == status


def test_configured_origin_is_allowed() -> None:
    extra = {"Access-Control-Allow-Origin": "https://dashboard"}
    options = replace(PLAIN, http_extra_headers=extra)
    with serving(options, responder=respond_with(200, "done")) as api:
        origin = {"Origin": "https://dashboard"}
        assert api.request("POST", "/switchover", SWITCHOVER, origin).status == 200


def test_only_the_console_gets_no_challenge() -> None:
    with serving(WITH_PASSWORD) as api:
        for client, has_challenge in (("regnal-console", False), ("other", True)):
            headers = {"X-Requested-With": client}
            response = api.request("POST", "/switchover", SWITCHOVER, headers)
            assert response.status == 401
            assert ("www-authenticate" in response.headers) == has_challenge


# In a browser.


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with chromium(tmp_path_factory.mktemp("profile")) as running:
        yield running


def open_page(browser: Browser, api: RunningApi) -> None:
    browser.open(f"http://127.0.0.1:{api.port}/ui")
    browser.wait("the members", lambda: browser.count("#members tbody tr") == 3)


class TestInABrowser:
    pytestmark = needs_a_browser

    def test_cluster_is_shown_and_member_data_is_escaped(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            assert "pg1 is the leader; 1 of 2 standbys" in browser.text("h1")
            members = browser.text("#members")
            assert "3.0 MiB" in members
            assert HOSTILE in members
            assert browser.count("#members img") == 0
            assert "changed settings" in browser.text("#verdict")
            browser.wait("the slots", lambda: "cdc" in browser.text("#slots"))
            origin_url = f"http://127.0.0.1:{api.port}/"
            urls = [one for one in browser.requests() if one.startswith("http")]
            assert all(one.startswith(origin_url) for one in urls), urls

    def test_missing_leader_is_the_headline(self, browser: Browser) -> None:
        with serving_page(view=VIEW.model_copy(update={"leader": None})) as api:
            publish_cluster(api, cluster=leaderless_document())
            open_page(browser, api)
            assert browser.text("#verdict.down h1") == "Down: no leader"

    def test_primary_is_not_presented_as_a_replica_during_a_dcs_outage(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            members = json.loads(cluster_document())["members"]
            members[0]["role"] = "replica"
            cluster = json.dumps({"members": members})
            publish_cluster(api, cluster=cluster, cluster_is_known=False)
            open_page(browser, api)
            assert "Replica" not in browser.text("#members")
            assert "MiB" not in browser.text("#members")
            browser.click("#own-buttons button")
            assert "It is the primary: all clients lose" in dialog_text(browser)

    def test_headline_is_withdrawn_when_the_member_stops_responding(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.wait("the probe", lambda: browser.count("tr.stale") == 1)
            assert "stopped (stale)" in browser.text("tr.stale")
            assert "yes, " in browser.text("#members")

        def is_withdrawn() -> bool:
            browser.run("state.at -= STALE_AFTER; poll()")
            return "does not respond" in browser.text("h1")

        browser.wait("the headline to change", is_withdrawn)
        assert browser.count("body.stale #verdict.unknown") == 1
        assert browser.count("#members tbody tr:not(.stale)") == 0

    def test_unresponsive_leader_is_a_finding(self, browser: Browser) -> None:
        view = cluster_view(standby("pg1"), standby("pg2"), leader("pg3"), leader="pg3")
        with serving_page(view=view) as api:
            members = json.loads(cluster_document())["members"]
            members[0]["role"] = "replica"
            members[2] |= {"role": "leader", "state": "running"}
            publish_cluster(api, cluster=json.dumps({"members": members}))
            open_page(browser, api)
            browser.wait("the finding", lambda: browser.count("#verdict .critical"))
            finding = browser.text("#verdict.at_risk .critical")
            assert finding.startswith("pg3: is the leader, but does not respond")

    def test_scheduled_switchover_is_a_note_on_the_leader(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(
                api, cluster=cluster_document(scheduled_switchover=SCHEDULE)
            )
            open_page(browser, api)
            assert "switches over to pg2 at 2999" in browser.text("#members tbody tr")

    def test_events_are_labeled_with_their_names(self, browser: Browser) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            event = {"type": "regnal.member.state_changed.v1", "time": "2026-12-23"}
            browser.run("showEvent(arguments[0])", event)
            label = browser.run("return $('events').querySelector('span').textContent")
            assert label == "member state changed"

    def test_candidates_are_shown_before_a_switchover_is_confirmed(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.click("#cluster-buttons button")
            browser.wait(
                "the candidates", lambda: "did not answer" in dialog_text(browser)
            )
            assert browser.count("#action input:checked[value=pg2]") == 1
            assert browser.count("#action input:disabled[value=pg3]") == 1
            browser.click("#action-go")
            browser.wait("the result", lambda: "Successfully" in dialog_text(browser))
            assert next_message_of(api, SwitchoverRequested).candidate == "pg2"

    def test_failover_preselects_the_best_candidate_and_shows_what_others_lack(
        self, browser: Browser
    ) -> None:
        behind = "pg2 is 4096 bytes behind pg3"
        members = [
            eligible("pg2", "CANDIDATE_BEHIND", behind),
            eligible("pg3", "BEST", "is the best candidate"),
        ]
        responder = respond_with(200, json.dumps({"members": members, "slots": {}}))
        with serving_page(responder=responder) as api:
            publish_cluster(api, cluster=leaderless_document())
            open_page(browser, api)
            browser.click("#cluster-buttons button")
            browser.wait("the candidates", lambda: browser.count("#action input"))
            assert browser.count("#action input:checked[value=pg3]") == 1
            assert behind in dialog_text(browser)

    def test_failover_to_an_ineligible_member_needs_a_choice(
        self, browser: Browser
    ) -> None:
        members = [eligible("pg2", "CANDIDATE_LAG", "lags") | {"may_lead": False}]
        responder = respond_with(200, json.dumps({"members": members, "slots": {}}))
        with serving_page(responder=responder) as api:
            publish_cluster(api, cluster=leaderless_document())
            open_page(browser, api)
            browser.click("#cluster-buttons button")
            browser.wait("the candidates", lambda: browser.count("#action input"))
            assert browser.count("#action-go:disabled") == 1
            browser.click("#action input")
            browser.click("#action-go")
            assert next_message_of(api, SwitchoverRequested).candidate == "pg2"

    @pytest.mark.parametrize("buttons", ["#cluster-buttons", "#own-buttons"])
    def test_action_is_not_sent_if_a_leader_was_elected_since_its_dialog_opened(
        self, browser: Browser, buttons: str
    ) -> None:
        with serving_page() as api:
            publish_cluster(api, cluster=leaderless_document())
            open_page(browser, api)
            browser.click(f"{buttons} button")
            browser.wait("the dialog", lambda: browser.count("#action-go:enabled"))
            publish_cluster(api)
            browser.click("#action-go")
            browser.wait("the result", lambda: not browser.is_shown("#action-go"))
            assert "pg1 has become the leader" in browser.text("#action-result")
            sent = [one.rpartition("/")[2] for one in browser.requests()]
            assert not {"failover", "restart"}.intersection(sent)

    def test_actions_require_credentials(self, browser: Browser) -> None:
        with serving_page(WITH_PASSWORD) as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.wait("the sign-in link", lambda: browser.is_shown("#sign-in"))
            browser.click("#cluster-buttons button:last-child")
            browser.click("#action-go")
            submit_password(browser, "admin", "se:cret")
            browser.wait(
                "the sign-in to complete", lambda: not browser.is_shown("#account")
            )
            browser.click("#action-go")
            assert json.loads(next_message_of(api, ConfigPatchRequested).document) == {
                "pause": True
            }

    @pytest.mark.parametrize("changed", [{"name": "pg3"}, {"scope": "other"}])
    def test_action_is_rejected_if_the_address_now_leads_to_another_member(
        self, browser: Browser, changed: dict[str, str]
    ) -> None:
        with serving_page() as api:
            publish_cluster(api, **changed)
            open_page(browser, api)
            browser.click("#own-buttons button")
            publish_cluster(api)
            browser.run("return poll()")
            browser.click("#action-go")
            browser.wait("the result", lambda: not browser.is_shown("#action-go"))
            assert "reached pg1 of demo. Nothing was changed" in dialog_text(browser)

    def test_late_response_is_not_shown_for_another_action(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.run(
                "confirmAction('First', '', () => new Promise(r => window.finish = r))"
            )
            browser.click("#action-go")
            assert browser.text("#action-cancel") == "Close"
            browser.click("#action-cancel")
            browser.click("#own-buttons button")
            browser.run("finish(new Response('first result')); return poll()")
            assert browser.text("#action-result") == ""
            assert browser.is_shown("#action-go")

    def test_late_candidates_do_not_replace_another_action(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.run(
                "const listed = changeLeader(state.overview, 'switchover', 'pg1');"
                "$('own-buttons').firstChild.click();"
                "return listed"
            )
            assert browser.text("#action-go") == "Restart pg1"

    def test_requests_keep_the_path_prefix_of_a_proxy(self, browser: Browser) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            browser.run("history.replaceState(null, '', '/db/pg1/ui'); return poll()")
            assert f"http://127.0.0.1:{api.port}/db/pg1/overview" in browser.requests()

    def test_incident_links_to_its_timeline(self, browser: Browser) -> None:
        with serving_page() as api:
            publish_cluster(api)
            api.daemon.perform(PublishIncidents(document=json.dumps([INCIDENT])))
            open_page(browser, api)
            link = browser.run("return document.querySelector('#incidents a').href")
            assert link.endswith("/explain?incident=reign-7&format=html")

    def test_report_opens_without_a_second_password(self, browser: Browser) -> None:
        with serving_page(WITH_PASSWORD) as api:
            publish_cluster(api)
            api.daemon.perform(PublishIncidents(document=json.dumps([INCIDENT])))
            open_page(browser, api)
            sign_in(browser, "admin", "se:cret")
            with browser.following("#incidents a"):
                browser.wait("the report", lambda: browser.count("h1"))
                assert browser.text("h1") == "The report"

            # The page renews a cookie that a restart has invalidated.
            browser.command("Network.clearBrowserCookies")
            browser.run("state.passAskedAt = 0; return tick()")
            browser.wait("the cookie", browser.driver.get_cookies)

    def test_password_is_accepted_only_after_the_member_has_checked_it(
        self, browser: Browser
    ) -> None:
        with serving_page(WITH_PASSWORD) as api:
            publish_cluster(api)
            with TcpProxy(api.port) as network:
                browser.open(f"http://{network.host}/ui")
                browser.wait("the button", lambda: browser.is_shown("#sign-in"))
                browser.click("#sign-in")
                submit_password(browser, "admin", "wrong")
                wait_for_text(browser, "#account-result", "password is incorrect")
                network.muted = "/access"
                submit_password(browser, "admin", "wrong")
                assert browser.run("return state.credentials") is None
            wait_for_text(browser, "#account-result", "Could not check the password")
            assert browser.is_shown("#account")
            assert browser.run("return state.credentials") is None

    def test_acknowledgment_that_fails_is_reported(self, browser: Browser) -> None:
        with serving_page(responder=respond_with(404, "{}")) as api:
            publish_cluster(api)
            api.daemon.perform(PublishIncidents(document=json.dumps([INCIDENT])))
            open_page(browser, api)
            browser.click("#incidents button")
            wait_for_text(browser, "#acknowledge-result", "pg1 does not know")
        browser.click("#incidents button")
        wait_for_text(browser, "#acknowledge-result", "No response from pg1")

    def test_enter_on_a_candidate_leads_to_the_confirmation(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            open_switchover(browser)
            browser.focus("#action input[value=pg2]")
            browser.press(Keys.ENTER)
            assert browser.is_shown("#action")
            assert browser.text("#action :focus") == "Switch over to pg2"
            assert browser.text("#action-result") == ""
            browser.press(Keys.ENTER)
            assert next_message_of(api, SwitchoverRequested).candidate == "pg2"

    @pytest.mark.parametrize("place", ["#action-notice", "#cluster-buttons"])
    def test_scheduled_switchover_is_announced_and_can_be_canceled(
        self, browser: Browser, place: str
    ) -> None:
        with serving_page() as api:
            publish_cluster(
                api, cluster=cluster_document(scheduled_switchover=SCHEDULE)
            )
            open_page(browser, api)
            open_switchover(browser)
            assert browser.is_shown("#action-notice")
            assert "to pg2 at 2999" in browser.text("#action-notice")
            browser.click(f"{place} button:nth-child(2)")
            assert browser.text("#action-go") == "Cancel scheduled switchover"
            assert not browser.is_shown("#action-notice")
            browser.click("#action-go")
            assert next_message_of(api, SwitchoverCancelRequested)

    def test_switchover_does_not_replace_one_that_its_dialog_did_not_announce(
        self, browser: Browser
    ) -> None:
        with serving_page() as api:
            publish_cluster(api)
            open_page(browser, api)
            open_switchover(browser)
            assert not browser.is_shown("#action-notice")
            publish_cluster(
                api, cluster=cluster_document(scheduled_switchover=SCHEDULE)
            )
            browser.click("#action-go")
            wait_for_text(browser, "#action-result", "has been scheduled")
            assert not any(one.endswith("/switchover") for one in browser.requests())


def open_switchover(browser: Browser) -> None:
    browser.click("#cluster-buttons button")
    browser.wait("the candidates", lambda: browser.count("#action input"))


def wait_for_text(browser: Browser, selector: str, text: str) -> None:
    browser.wait(repr(text), lambda: text in browser.text(selector))


def dialog_text(browser: Browser) -> str:
    return browser.text("#action")


def next_message_of(api: RunningApi, kind: type[Any]) -> Any:
    """Return the first message of this type that the page caused."""
    while True:
        message = api.daemon.next_message()
        if isinstance(message, kind):
            return message
