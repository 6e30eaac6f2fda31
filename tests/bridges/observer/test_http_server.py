"""Tests for the read-only HTTP interface of the observer."""

import http.client
import json
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.bridges.http.event_stream import EventFrame, EventQuery
from regnal.bridges.http.explain_endpoint import ExplainQuery, ExplainResult
from regnal.bridges.http.options import BasicCredentials
from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.bridges.observer.http_server import ObserverHttpServer
from tests.bridges.http.api_harness import PLAIN
from tests.servers.chromium import browser_skip_reason, chromium

INCIDENT = {
    "name": "reign-10",
    "weight": "outage",
    "began": "2026-12-24T11:07:38.000000Z",
    "settled": "2026-12-24T11:08:14.000000Z",
    "open": False,
    "includes": [],
    "what": "leader_changed",
    "text": "leader changed",
    "member": "a",
    "leader": "b",
    "sentence": "The host of a was lost; b took over",
}
MEMBER = {
    "name": "b",
    "role": "leader",
    "state": "running",
    "api_url": "http://b:8008/patroni",
}


class FakeObserverStatus:
    """A fixed implementation of the status interface that the observer's server reads."""

    def overview(self) -> str:
        return json.dumps(
            {
                "observes": True,
                "name": "a",
                "scope": "shop",
                "own": {"state": "stopped"},
                "store_answers": True,
                "cluster": json.loads(self.cluster()),
                "cluster_is_known": True,
                "answers": [{"name": "b", "answered": True}],
                "incidents": [INCIDENT],
                "verdict": {"level": "safe", "leader_loss": None, "findings": []},
                "lost_members": [],
            }
        )

    def view(self) -> None:
        return None

    def cluster(self) -> str:
        return json.dumps({"members": [MEMBER], "scope": "shop"})

    def incidents(self) -> str:
        return json.dumps([INCIDENT])

    def measurements(self) -> Sequence[Measurement]:
        return [Measurement(Metric("seen", "gauge", "It was."), [Sample(1)])]


class NoEvents:
    def events(self, event_query: EventQuery) -> Iterator[EventFrame | None]:
        return iter(())


def explain(query: ExplainQuery, dropped: threading.Event) -> ExplainResult:
    return ExplainResult(200, f"the report of {query.incident}".encode())


@contextmanager
def running_server(credentials: BasicCredentials | None = None) -> Iterator[int]:
    """Run the observer's HTTP server and yield its port."""
    options = replace(PLAIN, credentials=credentials)
    server = ObserverHttpServer(
        ("shop", "a"), options, FakeObserverStatus(), explain, NoEvents()
    )
    server.start()
    try:
        yield server.port
    finally:
        server.stop()


def request(
    port: int, method: str, path: str, headers: Mapping[str, str] | None = None
) -> tuple[int, str]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request(method, path, headers=dict(headers or {}))
        response = client.getresponse()
        return response.status, response.read().decode()


def test_observer_serves_cluster_incidents_and_metrics() -> None:
    with running_server() as port:
        assert request(port, "GET", "/cluster") == (200, FakeObserverStatus().cluster())
        assert request(port, "GET", "/incidents") == (
            200,
            FakeObserverStatus().incidents(),
        )
        assert 'seen{scope="shop",name="a"} 1' in request(port, "GET", "/metrics")[1]
        report = request(port, "GET", "/explain?incident=reign-10&format=text")
        assert report == (200, "the report of reign-10")


@pytest.mark.parametrize("method", ["POST", "PATCH", "PUT", "DELETE"])
@pytest.mark.parametrize("path", ["/switchover", "/config", "/incidents", "/ui"])
def test_observer_rejects_unsafe_methods(method: str, path: str) -> None:
    with running_server() as port:
        status, body = request(port, method, path)
        assert status == 405
        assert "is read-only" in body


def test_reports_and_events_require_the_rest_api_credentials() -> None:
    with running_server(BasicCredentials("operator", "secret")) as port:
        assert request(port, "GET", "/explain")[0] == 401
        assert request(port, "GET", "/events")[0] == 401
        assert request(port, "GET", "/access")[0] == 401
        credentials_header = {"Authorization": "Basic b3BlcmF0b3I6c2VjcmV0"}
        assert request(port, "GET", "/access", credentials_header)[0] == 200
        assert (
            request(port, "GET", "/explain?format=text", credentials_header)[0] == 200
        )
        assert request(port, "GET", "/incidents")[0] == 200


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason()))
def test_observer_page_has_incidents_and_no_buttons(tmp_path: Path) -> None:
    with running_server() as port, chromium(tmp_path) as browser:
        browser.open(f"http://127.0.0.1:{port}/ui")
        browser.wait("the members", lambda: browser.count("#members tbody tr") == 1)
        assert "b took over" in browser.run(
            "return document.querySelector('#incidents a').title"
        )
        assert browser.text("#incidents a") == "leader changed from a to b"
        assert "yes" in browser.text("#members")
        assert "as its observer sees it" in browser.text("#own-title")
        assert browser.count("#cluster-buttons button, #own-buttons button") == 0
        assert browser.count("#members a") == 0, "Patroni has no such page"
