"""Each DCS that can tell reports which of its real servers work."""

from contextlib import closing, suppress
from functools import partial

import pytest

from regnal.bridges.contacts.dcs_servers import check_dcs_servers
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.conftest import options_for
from tests.bridges.dcs.members import TTL, deadline_in
from tests.servers.consul import ConsulCluster, needs_consul
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.nats import needs_nats
from tests.servers.nats_cluster import NatsCluster
from tests.servers.zookeeper import ZooKeeperEnsemble, needs_zookeeper
from tests.waiting import wait_for

pytestmark = pytest.mark.server

SLOW = pytest.mark.slow


def open_member(name, options):
    return closing(
        open_dcs(
            name, options, namespace="service", scope="demo", member="pg1", ttl=TTL
        )
    )


def states(dcs):
    """Return whether each server works, after one cycle of a daemon."""
    with suppress(DCSUnavailable):
        dcs.touch_member("pg1", "{}", TTL, deadline_in())
    found = check_dcs_servers(dcs, 2.0)
    return found and sorted(one.works for one in found.servers)


@pytest.mark.parametrize(
    ("name", "start"),
    [
        pytest.param("etcd3", EtcdCluster, marks=needs_etcd),
        pytest.param(
            "etcd", partial(EtcdCluster, with_v2=True), marks=[SLOW, needs_etcd]
        ),
        pytest.param(
            "consul", partial(ConsulCluster, size=3), marks=[SLOW, needs_consul]
        ),
        pytest.param("nats_kv", NatsCluster, marks=[SLOW, needs_nats]),
        pytest.param(
            "zookeeper",
            partial(ZooKeeperEnsemble, size=3),
            marks=[SLOW, needs_zookeeper],
        ),
    ],
    ids=["etcd3", "etcd", "consul", "nats_kv", "zookeeper"],
)
def test_a_lost_server_is_reported_until_it_returns(name, start, tmp_path):
    with (
        start(tmp_path) as cluster,
        options_for(name, cluster, "demo", "pg1") as options,
        open_member(name, options) as dcs,
    ):
        wait_for("three servers", lambda: states(dcs) == [True] * 3)
        used = options.get("host")
        lost = next(one for one in cluster.servers if not used or one.host != used)
        lost.kill()
        wait_for("the loss", lambda: states(dcs) == [False, True, True])
        cluster.start(lost)
        wait_for("the return", lambda: states(dcs) == [True] * 3)


@needs_etcd
def test_etcd_also_reports_servers_that_are_not_configured(tmp_path):
    with EtcdCluster(tmp_path) as cluster:
        with open_member("etcd3", {"hosts": cluster.hosts[:1]}) as dcs:
            wait_for("three servers", lambda: states(dcs) == [True] * 3)
            cluster.servers[-1].pause()
            wait_for("the hang", lambda: states(dcs) == [False, True, True])
        proxied = {"hosts": cluster.hosts[:1], "use_proxies": True}
        with open_member("etcd3", proxied) as dcs:
            assert states(dcs) is None
