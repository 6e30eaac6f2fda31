"""Leader changes in Regnal and Patroni. Each test starts and ends with `a` as the
leader.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest

from tests.contract.comparison import CommandOutput, assert_eventually_equal, run_both
from tests.contract.product import ProductCluster, running
from tests.servers.etcd import EtcdCluster

pytestmark = pytest.mark.server


def test_switchover_and_failover_match_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    for command, leader in (
        ("switchover --leader a --candidate b --force", "b"),
        ("failover --candidate a --force", "a"),
    ):
        regnal_result, patroni_result = run_both(
            regnal_cluster, patroni_cluster, *command.split()
        )
        assert outcome(regnal_result.output) == outcome(patroni_result.output)
        assert f'"{leader}"' in outcome(regnal_result.output)
        for side in (regnal_cluster, patroni_cluster):
            side.wait_until_healthy(leader)
    assert_eventually_equal(
        lambda: run_both(regnal_cluster, patroni_cluster, "history", "-f", "json")
    )


def outcome(printed: str) -> str:
    """Return the result line. The tables are omitted because they depend on timing."""
    (line,) = (line for line in printed.splitlines() if line.startswith("TIME "))
    return line


@pytest.fixture
def own_clusters(environment, regnal_cluster, patroni_cluster):
    """Another pair of clusters. Patroni starts a new timeline when its leader is started
    again, so the shared pair would differ in later tests.
    """
    folder = environment / "own-dcs"
    folder.mkdir()
    with ExitStack() as stack:
        dcs = stack.enter_context(EtcdCluster(folder, size=1))
        clusters = (
            ProductCluster(
                side.name,
                side.programs,
                environment / f"{side.name}-own",
                lambda _: {"etcd3": {"hosts": dcs.hosts}},
            )
            for side in (regnal_cluster, patroni_cluster)
        )
        yield [stack.enter_context(running(side)) for side in clusters]


@pytest.mark.slow
def test_a_leader_that_is_shut_down_is_not_shown_as_leader(own_clusters) -> None:
    """ELEC-16: even when no member can take over."""
    regnal_cluster, patroni_cluster = own_clusters
    with ThreadPoolExecutor(2) as pool:
        for name in ("b", "a"):
            assert list(
                pool.map(
                    ProductCluster.stop, (regnal_cluster, patroni_cluster), (name, name)
                )
            ) == [
                0,
                0,
            ]
    regnal_result, patroni_result = run_both(
        regnal_cluster, patroni_cluster, "list", "-f", "json"
    )
    assert (regnal_result.status, row_of_a(regnal_result)) == (
        patroni_result.status,
        row_of_a(patroni_result),
    )
    assert row_of_a(regnal_result)["Role"] == "Replica"


def row_of_a(listed: CommandOutput) -> dict[str, Any]:
    """Return the row of `a`. The member that stopped first may or may not still be
    listed.
    """
    (row,) = (row for row in json.loads(listed.output) if row["Member"] == "a")
    return row
