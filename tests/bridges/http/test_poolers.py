"""Tests for pooler agents that long-poll the REST API for commands to pause their
clients (POOL-02, POOL-03).
"""

import contextlib
import json
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from regnal.bridges.http import pooler_endpoint
from regnal.messages.poolers import PoolerConfirmation
from tests.bridges.http.api_harness import ApiResponse, RunningApi, serving
from tests.waiting import FOREVER, wait_for

REPORT = {"name": "app1", "databases": ["app"], "blocking": [], "held": None}


def start_long_poll(
    api: RunningApi, pool: ThreadPoolExecutor, **changes: object
) -> Future[ApiResponse]:
    """Start a pooler request and return once the API has registered it."""
    poll = pool.submit(api.request, "POST", "/poolers", {**REPORT, **changes})
    wait_for("the pooler", lambda: list_poolers(api) != [])
    return poll


def list_poolers(api: RunningApi) -> list[dict[str, object]]:
    poolers: list[dict[str, object]] = api.request("GET", "/poolers").document[
        "poolers"
    ]
    return poolers


@pytest.mark.heavy
def test_all_poolers_hold_their_clients_before_postgres_stops() -> None:
    with serving() as api, ThreadPoolExecutor() as pool:
        poll = start_long_poll(api, pool)
        holding = pool.submit(api.bridge.hold_clients, threading.Event().wait)
        command = poll.result().document
        assert set(command) == {"hold", "within"}
        assert not holding.done()
        blocking = ["app: report"]
        pool.submit(
            api.request,
            "POST",
            "/poolers",
            {**REPORT, "held": command["hold"], "blocking": blocking},
        )
        held = PoolerConfirmation(name="app1", held=True, blocking=("app: report",))
        assert holding.result() == (held,)
        assert list_poolers(api) == [
            {"name": "app1", "databases": ["app"], "blocking": blocking, "holds": True}
        ]


def fail_if_waiting(seconds: float) -> None:
    raise AssertionError("unexpected wait")


def test_hold_does_not_wait_without_poolers() -> None:
    with serving() as api:
        assert api.bridge.hold_clients(fail_if_waiting) == ()


def test_hold_does_not_wait_for_a_disconnected_agent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """POOL-02: during the wait, load balancers would have no server for their clients."""
    monkeypatch.setattr(pooler_endpoint, "AGENT_TIMEOUT", FOREVER)
    with serving() as api:
        with contextlib.closing(api.connect()) as connection:
            connection.request("POST", "/poolers", json.dumps(REPORT))
            wait_for("the pooler", lambda: list_poolers(api) != [])
        wait_for("the pooler to be removed", lambda: list_poolers(api) == [])
        assert api.bridge.hold_clients(fail_if_waiting) == ()


def test_aborted_stop_releases_the_clients() -> None:

    class Aborted(Exception):
        pass

    def abort(seconds: float) -> None:
        raise Aborted

    with serving() as api, ThreadPoolExecutor() as pool:
        poll = start_long_poll(api, pool)
        with pytest.raises(Aborted):
            api.bridge.hold_clients(abort)
        command = poll.result().document["hold"]
        response = api.request("POST", "/poolers", {**REPORT, "held": command})
        assert response.document == {"release": command}


@pytest.mark.parametrize(
    ("report", "reason"),
    [
        ({"databases": []}, "name: the pooler's name is missing"),
        (
            {"name": "a", "databases": "app"},
            "databases must be a list of short strings",
        ),
        ({"name": "a", "blocking": [1]}, "blocking must be a list of short strings"),
        ({"name": "a", "held": 3}, "held must be the ID of a hold command"),
        (
            {"name": "a", "sessions": {"x": "app"}},
            "sessions must map process IDs to short strings",
        ),
        ([], "the body is not a JSON object"),
    ],
)
def test_invalid_pooler_report_is_rejected(report: object, reason: str) -> None:
    with serving() as api:
        response = api.request("POST", "/poolers", report)
        assert (response.status, response.text) == (400, f"Bad request: {reason}")
        assert list_poolers(api) == []


def test_hold_waits_for_each_of_two_agents_with_the_same_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """POOL-02: the second agent does not poll while its transactions finish."""
    monkeypatch.setattr(pooler_endpoint, "HOLD_TIMEOUT", FOREVER)
    with serving() as api, ThreadPoolExecutor() as pool:
        polls = [start_long_poll(api, pool, instance=one) for one in "ab"]
        wait_for("both poolers", lambda: len(list_poolers(api)) == 2)
        holding = pool.submit(api.bridge.hold_clients, threading.Event().wait)
        (command,) = {poll.result().document["hold"] for poll in polls}
        monkeypatch.setattr(pooler_endpoint, "AGENT_TIMEOUT", 0.0)
        monkeypatch.setattr(pooler_endpoint, "POLL_TIMEOUT", 0.0)
        for instance in "ab":
            report = {**REPORT, "instance": instance, "held": command}
            api.request("POST", "/poolers", report)
        assert [one.held for one in holding.result()] == [True, True]


def test_hold_does_not_wait_for_an_agent_that_could_not_pause(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pooler_endpoint, "HOLD_TIMEOUT", FOREVER)
    with serving() as api, ThreadPoolExecutor() as pool:
        poll = start_long_poll(api, pool)
        holding = pool.submit(api.bridge.hold_clients, threading.Event().wait)
        failed = {**REPORT, "failed": poll.result().document["hold"]}
        monkeypatch.setattr(pooler_endpoint, "POLL_TIMEOUT", 0.0)
        assert api.request("POST", "/poolers", failed).document == {}
        assert holding.result() == (PoolerConfirmation(name="app1", held=False),)


@pytest.fixture
def short_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pooler_endpoint, "POLL_TIMEOUT", 0.0)
    monkeypatch.setattr(pooler_endpoint, "AGENT_TIMEOUT", FOREVER)


@pytest.mark.usefixtures("short_polls")
def test_old_transaction_of_a_pooled_client_is_blocking() -> None:
    """POOL-03: backend 3 does not belong to the pooler."""
    with serving(query_transactions=lambda: {1: 15.0, 2: 0.5, 3: 60.0}) as api:
        sessions = {"1": "app: batch", "2": "app: web"}
        api.request("POST", "/poolers", {**REPORT, "sessions": sessions})
        document = api.request("GET", "/poolers").document
    (blocking,) = document["poolers"][0]["blocking"]
    assert blocking.startswith("app: batch, since ")
    assert document["oldest_recent_transaction"] == 0.5
    assert document["oldest_report"] > 0


@pytest.mark.usefixtures("short_polls")
def test_unknown_transactions_are_reported_as_unknown() -> None:
    with serving(query_transactions=lambda: None) as api:
        api.request("POST", "/poolers", {**REPORT, "sessions": {"1": "app: batch"}})
        assert "could not query" in str(list_poolers(api)[0]["error"])


@pytest.mark.usefixtures("short_polls")
def test_drain_is_passed_to_the_agents_until_it_expires() -> None:
    """ROLL-05"""

    def drain(ttl: float) -> list[tuple[object, ...]]:
        response = api.request("POST", "/drain", {"member": "pg2", "ttl": ttl})
        return [
            (one["drained"], one["readers"]) for one in response.document["poolers"]
        ]

    def poll(**changes: object) -> object:
        return api.request("POST", "/poolers", {**REPORT, **changes}).document

    with serving() as api:
        assert poll(drained=[]) == {}
        assert drain(3600) == [(False, [])]
        assert poll(drained=["pg2"], readers=["report"]) == {"drain": ["pg2"]}
        assert drain(0.01) == [(True, ["report"])]
        wait_for("the drain to expire", lambda: poll(drained=[]) == {})


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"ttl": 1}, "member"),
        ({"member": "a"}, "ttl"),
        ({"member": "a", "ttl": 1e9}, "ttl"),
    ],
)
def test_invalid_drain_is_rejected(body: object, field: str) -> None:
    with serving() as api:
        response = api.request("POST", "/drain", body)
    assert response.status == 400
    assert response.text.startswith(f"Bad request: {field} must")


def test_agent_with_an_error_is_asked_again_promptly(monkeypatch):
    """Otherwise `--hold must` would refuse for an error that has already cleared."""
    monkeypatch.setattr(pooler_endpoint, "POLL_TIMEOUT", FOREVER)
    with serving() as api:
        reply = api.request("POST", "/poolers", {**REPORT, "error": "no console"})
    assert reply.document == {}
