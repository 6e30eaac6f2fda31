"""GET and POST /incidents, and GET /explain."""

import asyncio
import contextlib
import json
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from typing import Any

import pytest

from regnal.bridges.http.explain_endpoint import (
    MAXIMUM_CLIENTS,
    ExplainQuery,
    ExplainResult,
)
from regnal.bridges.http.options import BasicCredentials
from regnal.messages.requests import AcknowledgementRequested, RequestRejected
from regnal.messages.status import PublishIncidents
from tests.bridges.http.api_harness import (
    PLAIN,
    RunningApi,
    primary,
    respond_with,
    serving,
)
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    failover_record,
    leader,
    standby,
)
from tests.waiting import TIMEOUT

WITH_PASSWORD = replace(PLAIN, credentials=BasicCredentials("admin", "secret"))
INCIDENTS = [
    {
        "name": "reign-40",
        "weight": "notice",
        "open": False,
        "includes": [],
        "began": "2026-11-28T09:00:00+00:00",
    },
    {
        "name": "reign-33",
        "weight": "outage",
        "open": True,
        "includes": ["postgres-pg1-1-7"],
        "began": "2026-11-28T08:00:00+00:00",
    },
]


def publish(api: RunningApi, found: list[dict[str, Any]]) -> None:
    api.daemon.perform(PublishIncidents(document=json.dumps(found)))


@pytest.fixture
def api() -> Iterator[RunningApi]:
    with serving(responder=respond_with(200, "done")) as running:
        yield running


def test_incident_list_is_initially_empty(api: RunningApi) -> None:
    reply = api.request("GET", "/incidents")
    assert (reply.status, reply.document) == (200, [])
    assert reply.headers["content-type"] == "application/json"


def test_incident_list_is_independent_of_the_status_snapshot(api: RunningApi) -> None:
    publish(api, INCIDENTS)
    api.publish(primary())
    assert api.request("GET", "/incidents").document == INCIDENTS
    assert api.request("GET", "/incidents?open").document == INCIDENTS[1:]
    assert api.status("/primary") == 200


def test_head_returns_only_the_status_line(api: RunningApi) -> None:
    assert api.raw(b"HEAD /incidents HTTP/1.0\r\n\r\n") == b"HTTP/1.0 200 OK\r\n\r\n"


@pytest.mark.parametrize("query", ["open=1", "closed", "x"])
def test_unknown_incident_parameter_is_rejected(api: RunningApi, query: str) -> None:
    assert api.status(f"/incidents?{query}") == 400


@pytest.mark.parametrize(
    ("body", "names", "comment"),
    [
        ({"acknowledge": ["reign-33", "x"]}, ("reign-33", "x"), None),
        ({"acknowledge": "reign-33", "comment": "seen"}, ("reign-33",), "seen"),
        ({"acknowledge": "all"}, None, None),
    ],
)
def test_acknowledgement_is_emitted_with_the_caller(
    api: RunningApi,
    body: dict[str, Any],
    names: tuple[str, ...] | None,
    comment: str | None,
) -> None:
    reply = api.request("POST", "/incidents", body, {"User-Agent": "curl"})
    assert (reply.status, reply.text) == (200, "done")
    message = api.daemon.next_message()
    assert isinstance(message, AcknowledgementRequested)
    assert (message.incidents, message.comment) == (names, comment)
    assert message.caller.address == "127.0.0.1"
    assert message.caller.user_agent == "curl"


@pytest.mark.parametrize(
    "body",
    [
        {"acknowledge": []},
        {"acknowledge": ""},
        {"acknowledge": 7},
        {"acknowledge": [7]},
        {"acknowledge": [""]},
        {"acknowledge": ["x" * 1001]},
        {"acknowledge": ["x"] * 1001},
        {"comment": "seen"},
        {"acknowledge": "all", "comment": 7},
        {},
        [],
    ],
)
def test_invalid_acknowledgement_is_rejected(api: RunningApi, body: Any) -> None:
    assert api.request("POST", "/incidents", body).status == 400
    assert isinstance(api.daemon.next_message(), RequestRejected)


def test_acknowledging_and_explaining_require_authentication() -> None:
    with serving(WITH_PASSWORD) as api:
        reply = api.request("POST", "/incidents", {"acknowledge": "all"})
        assert reply.status == 401
        assert isinstance(api.daemon.next_message(), RequestRejected)
        assert api.status("/incidents") == 200
        assert api.status("/explain") == 401


class FakeExplainer:
    """A backend for GET /explain that responds when the test allows it."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str]] = []
        self.started = threading.Event()
        self.may_finish = threading.Event()
        self.dropped = threading.Event()
        self.since: str | None = None
        self.response = ExplainResult(200, b'{"name": "reign-33"}')

    def __call__(
        self, question: ExplainQuery, dropped: threading.Event
    ) -> ExplainResult:
        self.asked.append((question.incident, question.output_format))
        self.since = question.since
        self.started.set()
        while not self.may_finish.wait(0.01):
            if dropped.is_set():
                self.dropped.set()
                return ExplainResult(500, b"dropped")
        return self.response


@pytest.fixture
def fake_explainer() -> FakeExplainer:
    return FakeExplainer()


@pytest.fixture
def explainer(fake_explainer: FakeExplainer) -> Iterator[RunningApi]:
    with serving(explain=fake_explainer) as running:
        yield running
        fake_explainer.may_finish.set()


@pytest.mark.parametrize(
    ("query", "requested", "content_type"),
    [
        ("", ("latest", "json"), "application/json"),
        (
            "?incident=reign-33&format=text",
            ("reign-33", "text"),
            "text/plain; charset=utf-8",
        ),
        (
            "?format=markdown",
            ("latest", "markdown"),
            "text/markdown; charset=utf-8",
        ),
        ("?format=html", ("latest", "html"), "text/html; charset=utf-8"),
    ],
)
def test_explanation_is_served_in_the_requested_format(
    explainer: RunningApi,
    fake_explainer: FakeExplainer,
    query: str,
    requested: tuple[str, str],
    content_type: str,
) -> None:
    fake_explainer.may_finish.set()
    reply = explainer.request("GET", f"/explain{query}")
    assert (reply.status, reply.text) == (200, fake_explainer.response.body.decode())
    assert reply.headers["content-type"] == content_type
    assert fake_explainer.asked == [requested]


@pytest.mark.parametrize(
    ("incident", "since"),
    [
        ("reign-40", INCIDENTS[0]["began"]),
        ("reign-33", INCIDENTS[1]["began"]),
        ("postgres-pg1-1-7", INCIDENTS[1]["began"]),
        ("latest", INCIDENTS[1]["began"]),
        ("reign-7", None),
    ],
)
def test_journals_are_read_from_the_start_of_the_incident(
    explainer: RunningApi,
    fake_explainer: FakeExplainer,
    incident: str,
    since: str | None,
) -> None:
    """Journals may be large, so the start time of the incident is used if it is known."""
    publish(explainer, INCIDENTS)
    fake_explainer.may_finish.set()
    explainer.request("GET", f"/explain?incident={incident}")
    assert fake_explainer.since == since


def test_explain_error_is_returned_to_the_client(
    explainer: RunningApi, fake_explainer: FakeExplainer
) -> None:
    fake_explainer.may_finish.set()
    fake_explainer.response = ExplainResult(404, b"Error: there is no incident 'x'")
    reply = explainer.request("GET", "/explain?incident=x")
    assert (reply.status, reply.text) == (404, "Error: there is no incident 'x'")


@pytest.mark.parametrize(
    "query", ["format=tar", "incidents=x", "incident=" + "x" * 201]
)
def test_invalid_explain_query_is_rejected(explainer: RunningApi, query: str) -> None:
    assert explainer.status(f"/explain?{query}") == 400


def test_clients_wait_for_their_turn_and_one_too_many_is_told_to_reload(
    explainer: RunningApi, fake_explainer: FakeExplainer
) -> None:
    with ThreadPoolExecutor(MAXIMUM_CLIENTS + 1) as pool:
        replies = [
            pool.submit(explainer.request, "GET", "/explain?format=html")
            for _ in range(MAXIMUM_CLIENTS + 1)
        ]
        rejected = next(as_completed(replies, TIMEOUT)).result()
        assert fake_explainer.started.wait(TIMEOUT)
        assert len(fake_explainer.asked) == 1
        fake_explainer.may_finish.set()
    assert (rejected.status, "refresh" in rejected.headers) == (503, True)
    assert [one.result().status for one in replies].count(200) == MAXIMUM_CLIENTS


@pytest.mark.parametrize("status", [200, 404, 500])
@pytest.mark.parametrize("settled", [None, "2026-12-23T03:00:09+00:00"])
def test_browser_reloads_only_the_report_of_an_ongoing_incident_even_if_it_fails(
    explainer: RunningApi, fake_explainer: FakeExplainer, status: int, settled: Any
) -> None:
    publish(explainer, [INCIDENTS[1] | {"settled": settled}])
    fake_explainer.may_finish.set()
    fake_explainer.response = ExplainResult(status, b"")
    reply = explainer.request("GET", "/explain?format=html")
    assert ("refresh" in reply.headers) == (settled is None)


@pytest.mark.parametrize("how", ["closes", "has sent all"])
def test_explanation_is_canceled_when_the_client_disconnects(
    explainer: RunningApi, fake_explainer: FakeExplainer, how: str
) -> None:
    with socket.create_connection(("127.0.0.1", explainer.port), TIMEOUT) as client:
        client.sendall(b"GET /explain HTTP/1.1\r\nHost: x\r\n\r\n")
        assert fake_explainer.started.wait(TIMEOUT)
        if how == "has sent all":
            client.shutdown(socket.SHUT_WR)
            assert fake_explainer.dropped.wait(TIMEOUT)
    assert fake_explainer.dropped.wait(TIMEOUT)


def test_explanation_is_canceled_when_the_daemon_stops(
    fake_explainer: FakeExplainer,
) -> None:
    with (
        serving(explain=fake_explainer) as api,
        contextlib.closing(api.connect()) as connection,
    ):
        connection.request("GET", "/explain")
        assert fake_explainer.started.wait(TIMEOUT)
    assert fake_explainer.dropped.wait(TIMEOUT)


def test_report_of_another_members_incident_starts_near_it_and_is_reloaded() -> None:
    record = failover_record(settled=None)
    cluster = FixedCluster(cluster_view(leader(), standby("pg2")))
    cluster.bodies["pg2", "incidents"] = json.dumps([record])
    asyncio.run(cluster.console.refresh_incidents())
    with serving(
        console=cluster.console,
        explain=lambda query, canceled: ExplainResult(200, str(query.since).encode()),
    ) as api:
        response = api.request("GET", "/explain?incident=reign-7&format=html")
    assert response.text == record["began"]
    assert "refresh" in response.headers


def test_explain_returns_503_without_a_backend(api: RunningApi) -> None:
    assert api.status("/explain") == 503
