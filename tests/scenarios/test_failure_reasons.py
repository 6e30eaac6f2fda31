"""PostgreSQL's reason for a failed start reaches the administrator."""

import socket
from contextlib import ExitStack

import pytest

from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import ExternalDCS, running_cluster

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


def test_fatal_error_is_quoted_by_restart_list_and_roll(tmp_path):
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path, size=1))
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        cluster = stack.enter_context(running_cluster(dcs))
        standby = cluster.replicas()[0]
        settings = standby.data / "postgresql.auto.conf"
        original = settings.read_text()

        def output_of(*arguments):
            result = cluster.cluster.ctl(*arguments)
            return " ".join((result.stdout + result.stderr).split())

        def wait_until_listed(text):
            cluster.wait(
                text,
                lambda: text in str(cluster.cluster.get(cluster.leader(), "cluster")),
            )
            assert text in output_of("list")

        settings.write_text("shared_preload_libraries = 'absent'\n")
        fatal = 'FATAL: could not access file "absent"'
        assert fatal in output_of("restart", "demo", standby.name, "--force")
        wait_until_listed("could not access file")
        assert fatal in output_of("roll", "restart", "--dry-run")

        settings.write_text("ssl = on\n")
        wait_until_listed("could not load server certificate")

        with socket.create_server(("127.0.0.1", standby.postgres_port)):
            settings.write_text(original)
            wait_until_listed("Address already in use")
        cluster.wait_until_healthy()
