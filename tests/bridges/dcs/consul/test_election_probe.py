"""A request that Consul has forwarded to a lost leader is repeated after the election."""

import threading
from itertools import chain, repeat
from types import SimpleNamespace

import pytest

from regnal.bridges.dcs.consul.election_probe import election_probe
from regnal.bridges.dcs.http.supervision import RequestAbandoned, SupervisedRequest
from tests.waiting import FOREVER, TIMEOUT


def supervise(leaders, attempt):
    agent = SimpleNamespace(
        send=lambda *_: SimpleNamespace(status=200, body=next(leaders))
    )
    request = SupervisedRequest("agent", ["agent"], election_probe(agent))
    return request.run(attempt, TIMEOUT, 0)


def test_request_is_abandoned_when_another_server_leads():
    ended = threading.Event()
    with pytest.raises(RequestAbandoned, match="new leader"):
        supervise(
            chain([b'"a"', b'""'], repeat(b'"b"')), lambda *_: ended.wait(FOREVER)
        )
    ended.set()


def test_slow_request_is_awaited_under_the_same_leader():
    probed = threading.Event()

    def leaders():
        yield from (b'"a"', b'""', b'"a"\n', b'"a"', b'"a"')
        probed.set()
        yield from repeat(b'"a"')

    assert supervise(leaders(), lambda *_: probed.wait(TIMEOUT))
