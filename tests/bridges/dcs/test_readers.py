"""Tests for the read-only DCS clients that the observer uses."""

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.runtime.open_dcs import open_dcs, open_reader
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.conftest import SERVERS, options_for
from tests.waiting import TIMEOUT

pytestmark = pytest.mark.server

OBSERVABLE = ("consul", "etcd", "etcd3", "zookeeper")
"""The DCS backends whose read-only clients are tested on real servers. Kubernetes has a
separate test that needs no cluster.
"""


@pytest.mark.parametrize("name", OBSERVABLE)
def test_an_observer_sees_the_lock(
    name: str, scope: str, request: pytest.FixtureRequest
) -> None:
    servers = request.getfixturevalue(SERVERS[name])
    location = {"namespace": "service", "scope": scope}
    with options_for(name, servers, scope, "ours") as options:
        reader = open_reader(name, options, **location)
        dcs = open_dcs(name, options, **location, member="ours", ttl=30.0)
        deadline = boottime() + TIMEOUT
        with BackgroundWatch(reader) as watching:
            assert dcs.acquire_leader("ours", 30.0, deadline).granted
            watching.until(lambda view: view.leader_name == "ours")
            assert reader.read(deadline, consistent=True).leader_name == "ours"
        dcs.close()
