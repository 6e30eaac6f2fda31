"""The defaults of a cluster that Regnal creates, on a single member."""

import base64
import json
import tempfile
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from regnal.configuration.dynamic_cache_file import FILE_NAME
from regnal.demo.binaries import unprivileged_user
from regnal.demo.cluster import SCOPE, ClusterPlan, DemoCluster
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import LOOP_WAIT, RETRY_TIMEOUT, TIMEOUT, TTL, ExternalDCS
from tests.servers.postgres import postgres_programs
from tests.servers.scratch import SCRATCH

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]

KEY = f"/service/{SCOPE}/config"


@pytest.fixture
def etcd(tmp_path):
    with EtcdCluster(tmp_path, size=1) as running:
        yield running


@pytest.fixture
def cluster(etcd):
    """Yield a cluster whose file chooses no mode and no checksums. Only one member runs."""
    dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)

    def configure(member, document):
        dcs.amend(member, document)
        del document["bootstrap"]["dcs"]["synchronous_mode"]
        document["bootstrap"]["initdb"].remove("data-checksums")

    with tempfile.TemporaryDirectory(dir=SCRATCH) as directory:
        Path(directory).chmod(0o755)
        plan = ClusterPlan(
            directory=Path(directory),
            bin_dir=postgres_programs(),
            user=unprivileged_user(),
            synchronous=False,
            ttl=TTL,
            loop_wait=LOOP_WAIT,
            retry_timeout=RETRY_TIMEOUT,
        )
        created = DemoCluster(plan, amend=configure)
        try:
            start(created, etcd)
            yield created
        finally:
            created.stop()


def start(cluster, etcd):
    cluster.start(cluster.members[0])
    cluster.wait("a leader", TIMEOUT, lambda: cluster.leader() and stored(etcd))


def stored(etcd):
    return json.loads(etcd.below("/").get(KEY.lstrip("/"), "{}"))


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def query(cluster, statement):
    with closing(psycopg2.connect(cluster.connection_string())) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchone()[0]


def test_new_cluster_is_synchronous_and_an_adopted_one_is_not(cluster, etcd):
    member = cluster.members[0]
    assert stored(etcd)["synchronous_mode"] == "quorum"
    assert query(cluster, "CREATE TABLE t (); SHOW data_checksums") == "on"
    assert "synchronous_mode is not set" not in cluster.ctl("list").stdout

    cluster.stop_daemon(member)
    etcd.post("/kv/deleterange", {"key": encoded("/"), "range_end": encoded("0")})
    for saved in (FILE_NAME, "regnal.cluster.json"):
        (member.data / saved).unlink()
    start(cluster, etcd)

    assert "synchronous_mode" not in stored(etcd)
    assert "synchronous_mode is not set" in cluster.ctl("list").stdout


def test_last_valid_value_outlasts_a_restart(cluster, etcd):
    member, config = cluster.members[0], stored(etcd)
    config["postgresql"]["parameters"]["max_connections"] = "fourty"
    etcd.post("/kv/put", {"key": encoded(KEY), "value": encoded(json.dumps(config))})
    warning = "in effect for postgresql.parameters.max_connections is 40, as before"
    cluster.wait("the warning", TIMEOUT, lambda: warning in member.log.read_text())

    cluster.stop_daemon(member)
    start(cluster, etcd)

    assert query(cluster, "SHOW max_connections") == "40"
