"""The DNS cache."""

import socket
import threading

import pytest

from regnal.bridges.dns import find_addresses, invalidate
from tests.waiting import FOREVER, TIMEOUT, wait_for


@pytest.fixture
def zone(monkeypatch):
    """The name server's records. An event stands for a lookup that hangs until it is set."""
    records = {}

    def answer(name, *arguments, **options):
        if isinstance(record := records.get(name), threading.Event):
            record.wait()
        elif record is not None:
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (record, 0))]
        raise socket.gaierror(socket.EAI_AGAIN, "no response")

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    return records


def test_ip_addresses_need_no_dns(zone):
    assert find_addresses("127.0.0.1", 0.0) == ("127.0.0.1",)
    assert find_addresses("[::1]", 0.0) == ("::1",)


def test_unresolvable_name_raises_an_error(zone):
    with pytest.raises(OSError, match="nowhere: no response"):
        find_addresses("nowhere", TIMEOUT)


def test_hanging_lookup_delays_neither_its_known_name_nor_another(zone):
    zone |= {"a": "127.0.0.2", "b": "127.0.0.3"}
    find_addresses("a", TIMEOUT)
    zone["a"] = release = threading.Event()
    invalidate("a")

    assert find_addresses("a", FOREVER) == ("127.0.0.2",)
    assert find_addresses("b", TIMEOUT) == ("127.0.0.3",)

    zone["a"] = "127.0.0.4"
    release.set()
    wait_for("the new address", lambda: find_addresses("a", 0.0) == ("127.0.0.4",))
