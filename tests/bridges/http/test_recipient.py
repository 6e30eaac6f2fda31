"""A request that names its recipient is carried out only by that recipient."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from regnal.messages.requests import RequestRejected
from regnal.operations.rest_client import Method, RestClient
from tests.bridges.http.api_harness import (
    CLIENT,
    RunningApi,
    replica,
    respond_with,
    serving,
)
from tests.regnal.console.clusters import standby

NAME = "pg 1/ü%41"


@pytest.fixture
def api() -> Iterator[RunningApi]:
    with serving(responder=respond_with(200, "done")) as running:
        running.publish(replica(name=NAME))
        yield running


def send(api: RunningApi, recipient: str, method: Method, path: str) -> int:
    """Send a request as regnalctl does, and return the status of the response."""
    member = standby(recipient, api_url=f"http://127.0.0.1:{api.port}/patroni")
    body = {"pause": True} if path == "config" else {}
    with closing(RestClient(CLIENT, "test")) as client:
        return client.request(member, method, path, body).status


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("POST", "restart"),
        ("DELETE", "restart"),
        ("POST", "reinitialize"),
        ("POST", "reload"),
    ],
)
def test_only_the_named_member_acts(api: RunningApi, method: Method, path: str) -> None:
    assert send(api, "pg2", method, path) == 421
    assert isinstance(api.daemon.next_message(), RequestRejected)
    assert api.daemon.emitted.empty()
    assert send(api, NAME, method, path) == 200


def test_any_member_serves_a_request_for_its_own_cluster(api: RunningApi) -> None:
    assert send(api, "pg2", "PATCH", "config") == 200
    for cluster, status in (("demo", 200), ("other", 421)):
        headers = {"Regnal-Cluster": cluster}
        assert api.request("PATCH", "/config", {"ttl": 40}, headers).status == status
