"""A leader that shuts down while no standby has its last rows (P-ELEC-02).

Patroni fails over without those rows, so these tests have no counterpart to compare
with. They change the timeline, and therefore do not use the shared Regnal cluster.
"""

import psycopg2
import pytest

from tests.contract.product import (
    SCOPE,
    ProductCluster,
    link_regnal_as_patroni,
    running,
    wait,
)

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def regnal_cluster(environment, etcd):
    cluster = ProductCluster(
        "shutdown",
        link_regnal_as_patroni(environment / "shutdown-bin"),
        environment / "shutdown",
        lambda _: {"etcd3": {"hosts": etcd.hosts}},
    )
    with running(cluster):
        # The standby must still be waiting when a slow host has restarted the leader.
        assert cluster.ctl("edit-config", "--force", "-s", "ttl=120").returncode == 0
        yield cluster


@pytest.mark.slow
def test_unreplicated_rows_survive_a_clean_leader_shutdown(
    regnal_cluster: ProductCluster,
) -> None:
    """P-ELEC-02: a standby without the rows does not take over, and reports why."""
    regnal_cluster.stop("b")
    execute(regnal_cluster, "a", "CREATE TABLE last_words AS SELECT 'not lost' AS text")
    regnal_cluster.stop("a")
    regnal_cluster.start("b")
    wait(
        "b to report the reason",
        lambda: "the leader a was shut down" in regnal_cluster.ctl("list").stdout,
    )
    assert not regnal_cluster.is_led_by("b")
    regnal_cluster.start("a")
    regnal_cluster.wait_until_healthy()
    assert execute(regnal_cluster, "a", "TABLE last_words") == [("not lost",)]
    execute(regnal_cluster, "a", "DROP TABLE last_words")


@pytest.mark.slow
def test_lease_is_kept_on_shutdown_when_a_patroni_member_would_not_wait(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    """P-ELEC-02: the leader key then protects the rows until it expires."""
    regnal_cluster.stop("b")
    regnal_cluster.start("b", patroni_cluster.programs)
    regnal_cluster.wait_until_healthy()
    regnal_cluster.stop("b")
    execute(regnal_cluster, "a", "CREATE TABLE last_words AS SELECT 'not lost' AS text")
    regnal_cluster.stop("a")
    assert "Leader" in regnal_cluster.ctl("list").stdout
    regnal_cluster.start("b", patroni_cluster.programs)
    regnal_cluster.start("a")
    regnal_cluster.wait_until_healthy()
    assert execute(regnal_cluster, "a", "TABLE last_words") == [("not lost",)]
    execute(regnal_cluster, "a", "DROP TABLE last_words")
    regnal_cluster.stop("b")
    regnal_cluster.start("b")
    regnal_cluster.wait_until_healthy()


@pytest.mark.slow
def test_manual_failover_ends_the_wait_for_the_former_leader(
    regnal_cluster: ProductCluster,
) -> None:
    """P-ELEC-02, ELEC-25: the administrator does not have to wait."""
    regnal_cluster.stop("b")
    execute(regnal_cluster, "a", "CREATE TABLE last_words AS SELECT 'lost' AS text")
    regnal_cluster.stop("a")
    regnal_cluster.start("b")
    wait(
        "b to report the reason",
        lambda: "the leader a was shut down" in regnal_cluster.ctl("list").stdout,
    )
    done = regnal_cluster.ctl("failover", SCOPE, "--candidate", "b", "--force")
    assert done.returncode == 0, done.stderr
    wait("b leads", lambda: regnal_cluster.is_led_by("b"))
    regnal_cluster.start("a")
    regnal_cluster.wait_until_healthy("b")
    regnal_cluster.ctl("switchover", "--leader", "b", "--candidate", "a", "--force")
    regnal_cluster.wait_until_healthy("a")


def execute(
    side: ProductCluster, member: str, statement: str
) -> list[tuple[object, ...]]:
    port = side.members[member].postgres_port
    connection = psycopg2.connect(
        f"host=127.0.0.1 port={port} user=postgres password=secret dbname=postgres"
    )
    try:
        connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []
    finally:
        connection.close()
