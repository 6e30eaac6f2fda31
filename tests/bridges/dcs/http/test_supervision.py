"""A request is abandoned only if probes show that it will get no response (TAKE-19)."""

import threading
from collections.abc import Iterator

import pytest

from regnal.bridges.dcs.http.retry import ServerFailed
from regnal.bridges.dcs.http.supervision import (
    RequestAbandoned,
    ServerProbe,
    SupervisedRequest,
)
from tests.thread_limit import limit_threads
from tests.waiting import FOREVER, TIMEOUT

SERVERS = ("used", "second", "third")


@pytest.fixture
def released() -> Iterator[threading.Event]:
    """An event for which unresponsive servers wait. It is set at the end of the test."""
    event = threading.Event()
    yield event
    event.set()


def run(probe: ServerProbe, released: threading.Event) -> bool:
    """Send a request whose response arrives when `released` is set."""
    request: SupervisedRequest[bool] = SupervisedRequest("used", SERVERS, probe)
    return request.run(lambda server, timeout: released.wait(TIMEOUT), FOREVER, 0.0)


def test_request_is_abandoned_if_only_another_server_answers_its_probe(
    released: threading.Event,
) -> None:
    probe = ServerProbe(lambda server, _: server == "third", lambda: 2)
    with pytest.raises(RequestAbandoned, match="another server") as raised:
        run(probe, released)
    assert raised.value.responsive_first(SERVERS[1:]) == ["third", "second"]


def test_request_is_abandoned_after_the_dcs_has_elected_a_new_leader(
    released: threading.Event,
) -> None:
    terms = [2]

    def send(server: str, timeout: float) -> bool:
        terms.append(3)
        return True

    with pytest.raises(RequestAbandoned, match="new leader"):
        run(ServerProbe(send, lambda: terms[-1]), released)


@pytest.mark.parametrize("responsive", [(), ("used",)])
def test_request_to_a_slow_dcs_is_not_abandoned(
    responsive: tuple[str, ...], released: threading.Event
) -> None:
    probed: list[str] = []

    def send(server: str, timeout: float) -> bool:
        probed.append(server)
        if probed.count("second") > 3:
            released.set()
        return server in responsive

    assert run(ServerProbe(send, lambda: 2), released)


def test_error_of_the_request_reaches_the_caller() -> None:
    def fail(server: str, timeout: float) -> bool:
        raise ServerFailed("refused", may_be_applied=False)

    probe = ServerProbe(lambda server, _: False, lambda: 2)
    request: SupervisedRequest[bool] = SupervisedRequest("used", SERVERS, probe)
    with pytest.raises(ServerFailed, match="refused"):
        request.run(fail, FOREVER, 0.0)


@pytest.mark.parametrize("threads", [0, 1, 2])
def test_request_succeeds_if_too_few_threads_can_be_started(
    threads: int, released: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit_threads(monkeypatch, threads, on_refusal=released.set)
    assert run(ServerProbe(lambda server, _: False, lambda: 2), released)
