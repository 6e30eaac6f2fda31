"""Tests that DNS lookups have a timeout and never hold the interpreter lock."""

import socket
import threading
from typing import Any

import pytest

from regnal.bridges import dns
from regnal.bridges.postgres.server.connections import SessionFailed, connect
from regnal.bridges.postgres.server.resolver import with_addresses
from tests.thread_limit import limit_threads
from tests.waiting import FOREVER, assert_not_blocked

SHORT_TIMEOUT = 0.2


def fake_dns(monkeypatch: pytest.MonkeyPatch, names: dict[str, list[str]]) -> None:
    """Replace DNS lookups with these names and addresses."""

    def look_up(host: str, *_: object, **__: object) -> list[Any]:
        if host not in names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, 1, 6, "", (number, 0)) for number in names[host]]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


def hang_dns(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Make DNS lookups block until the returned event is set."""
    released = threading.Event()

    def look_up(*_: object, **__: object) -> list[Any]:
        released.wait(FOREVER)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return released


def test_host_name_is_kept_along_with_its_address(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Certificate verification (sslmode=verify-full) and passfiles use the host name."""
    fake_dns(monkeypatch, {"db.one": ["10.0.0.1"]})
    resolved = with_addresses({"host": "db.one", "port": "5433", "user": "u"}, 5)
    assert resolved == {
        "host": "db.one",
        "hostaddr": "10.0.0.1",
        "port": "5433",
        "user": "u",
    }


def test_logins_to_the_local_server_share_a_lookup(monkeypatch):
    monkeypatch.setattr(dns, "REFRESH_AFTER", FOREVER)
    dns.wait_for_addresses("localhost", 5, strict=True)
    monkeypatch.setattr(dns, "start_lookup", pytest.fail)
    assert with_addresses({"host": "localhost"}, 5)["hostaddr"]


def test_each_address_of_each_name_is_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_dns(monkeypatch, {"a.two": ["10.0.0.1", "10.0.0.2"], "b.two": ["10.0.0.3"]})
    resolved = with_addresses({"host": "a.two,gone.two,b.two", "port": "1,2,3"}, 5)
    assert resolved["host"] == "a.two,a.two,b.two"
    assert resolved["hostaddr"] == "10.0.0.1,10.0.0.2,10.0.0.3"
    assert resolved["port"] == "1,1,3"


@pytest.mark.parametrize(
    "parameters",
    [
        {"port": "5432"},
        {"host": "/run/postgresql", "port": "5432"},
        {"host": "localhost", "hostaddr": "::1"},
    ],
    ids=["the default socket", "a socket", "an address"],
)
def test_parameters_without_a_host_name_are_unchanged(
    parameters: dict[str, str],
) -> None:
    assert with_addresses(parameters, 5) == parameters


def test_unknown_host_name_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_dns(monkeypatch, {})
    with pytest.raises(SessionFailed, match=r"unknown\.host: .*not known"):
        connect({"host": "unknown.host"}, application_name="test")


def test_hung_dns_server_does_not_block_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """WAIT-08: a connection attempt times out, or uses the cached address if there is
    one.
    """
    fake_dns(monkeypatch, {"known.host": ["127.0.0.1"]})
    with_addresses({"host": "known.host"}, 5)
    released = hang_dns(monkeypatch)
    try:
        with assert_not_blocked("the DNS server"):
            resolved = with_addresses({"host": "known.host"}, SHORT_TIMEOUT)
            with pytest.raises(SessionFailed, match="DNS lookup timed out"):
                connect(
                    {"host": "new.host"}, application_name="test", timeout=SHORT_TIMEOUT
                )
    finally:
        released.set()
    assert resolved["hostaddr"] == "127.0.0.1"


def test_known_addresses_are_used_if_no_thread_can_be_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fake_dns(monkeypatch, {"known.limit": ["10.0.0.1"], "new.limit": ["10.0.0.2"]})
    with_addresses({"host": "known.limit"}, 5)
    limit_threads(monkeypatch, 0)
    resolved = with_addresses({"host": "known.limit,new.limit,10.0.0.3"}, 5)
    assert resolved["hostaddr"] == "10.0.0.1,10.0.0.3"
    with pytest.raises(OSError, match="could not start a thread"):
        with_addresses({"host": "new.limit"}, 5)
