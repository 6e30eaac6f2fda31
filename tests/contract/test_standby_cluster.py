"""Standby clusters on a DCS with TLS, compared with Patroni.

SBY-01, REST-01: each standby cluster follows the main cluster of the same product.
"""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import psycopg2
import pytest

from tests.contract.comparison import request_both, run_both
from tests.contract.product import NAMES, ProductCluster, wait
from tests.contract.test_modes import assert_endpoints_match, member_status
from tests.servers.certificates import create_ca
from tests.servers.etcd import EtcdCluster

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def branches(
    environment: Path, regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> Iterator[tuple[ProductCluster, ProductCluster]]:
    """The standby clusters of Regnal and Patroni."""
    folder = environment / "store"
    folder.mkdir()
    signer = create_ca(folder, is_strict=True)
    server, client = signer.issue("server"), signer.issue("client")
    with EtcdCluster(folder, size=1, tls=(signer.certificate, *server)) as dcs:
        section = {
            "hosts": dcs.hosts,
            "protocol": "https",
            "cacert": str(signer.certificate),
            **dict(zip(("cert", "key"), map(str, client), strict=True)),
        }
        clusters = tuple(
            ProductCluster(
                side.name,
                side.programs,
                environment / f"{side.name}-branch",
                lambda _: {"etcd3": section},
                dynamic={"standby_cluster": remote(side)},
            )
            for side in (regnal_cluster, patroni_cluster)
        )
        try:
            for member, role in zip(NAMES, ("standby_leader", "replica"), strict=True):
                for side in clusters:
                    side.start(member)
                for side in clusters:
                    wait(f"{side.name}: {role}", partial(is_streaming_as, side, role))
            for side in (regnal_cluster, patroni_cluster):
                write(side)
            yield clusters
        finally:
            for side in clusters:
                side.kill_all()


def remote(side: ProductCluster) -> dict[str, object]:
    return {"host": "127.0.0.1", "port": side.members["a"].postgres_port}


def write(side: ProductCluster) -> None:
    """Commit a transaction, so that the standby cluster reports a replay timestamp."""
    address = f"host=127.0.0.1 port={side.members['a'].postgres_port} dbname=postgres"
    with closing(psycopg2.connect(f"{address} user=postgres password=secret")) as one:
        one.autocommit = True
        one.cursor().execute("CREATE TABLE written ()")


def is_streaming_as(side: ProductCluster, role: str) -> bool:
    """Return True if a member with this role is streaming."""
    return (role, "streaming") in side.states().values()


@pytest.mark.slow
def test_standby_cluster_endpoints_match_patroni(
    branches: tuple[ProductCluster, ProductCluster],
) -> None:
    regnal_cluster, patroni_cluster = branches
    assert member_status(regnal_cluster, "a")["role"] == "standby_leader"
    assert_endpoints_match(regnal_cluster, patroni_cluster)


@pytest.mark.slow
def test_standby_cluster_rejects_the_same_requests(
    branches: tuple[ProductCluster, ProductCluster],
) -> None:
    regnal_cluster, patroni_cluster = branches
    for path, document in (
        ("/switchover", {"leader": "a", "candidate": "nobody"}),
        ("/failover", {}),
        ("/restart", {"role": "primary"}),
    ):
        regnal_result, patroni_result = request_both(
            regnal_cluster, patroni_cluster, "a", "POST", path, body=document
        )
        assert regnal_result == patroni_result, path
    regnal_result, patroni_result = run_both(
        regnal_cluster, patroni_cluster, "switchover", "--leader", "b", "--force"
    )
    assert regnal_result == patroni_result
