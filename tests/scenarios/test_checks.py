"""A real cluster in which one host reports another version of the C library."""

import subprocess

import pytest

from regnal.demo.cluster import DemoCluster
from tests.servers.members import EmbeddedRaft, running_cluster

pytestmark = [pytest.mark.server, pytest.mark.slow]

OTHER_VERSION = 'const char *gnu_get_libc_version(void) { return "2.17"; }'


class MixedCluster(DemoCluster):
    """A cluster whose members all have a locale with a version, and whose last has another."""

    def daemon_command(self, member):
        locales, library = member.directory / "locales", member.directory / "other.so"
        locales.mkdir(exist_ok=True)
        link = locales / "en_US.UTF-8"
        if not link.is_symlink():
            link.symlink_to("/usr/lib/locale/C.utf8")
        environment = [f"LOCPATH={locales}:/usr/lib/locale"]
        if member.name == self.members[-1].name:
            command = ["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"]
            subprocess.run(command, input=OTHER_VERSION, text=True, check=True)
            environment.append(f"LD_PRELOAD={library}")
        return ("env", *environment, *super().daemon_command(member))


def test_member_with_other_collations_leads_only_with_consent():
    """CHECK-01, CHECK-02, CHECK-03"""

    def prefer_the_last(member, document):
        document["tags"] = {"failover_priority": int(member.name[-1]) + 1}

    with running_cluster(EmbeddedRaft(), prefer_the_last, kind=MixedCluster) as cluster:
        different = cluster.members[-1]
        if cluster.leader() is different:
            cluster.ctl("switchover", "--force")
            cluster.wait_until_healthy()
        leader = cluster.leader()
        create = "CREATE DATABASE app TEMPLATE template0 LOCALE 'en_US.UTF-8'"
        cluster.sql(leader, create)
        exists = "SELECT 1 FROM pg_database WHERE datname = 'app'"
        cluster.wait("the database", lambda: cluster.sql(different, exists))
        cluster.ctl("reload", "demo", "--force")
        cluster.wait("the risk", lambda: "2.17" in cluster.cluster.ctl("list").stdout)

        switchover = ("switchover", "--candidate", different.name, "--force")
        refused = cluster.cluster.ctl(*switchover)
        assert refused.returncode
        assert "en_US.UTF-8 2.17" in refused.stderr
        assert "--accept-collations" in refused.stderr

        cluster.writer.stop()
        flushed = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn = pg_current_wal_lsn()"
        cluster.wait("equal WAL", lambda: cluster.sql(leader, flushed) == [(2,)])
        cluster.cluster.kill(leader)
        assert cluster.wait_for_another_leader(leader) is not different

        streams = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
        cluster.wait("streaming", lambda: cluster.sql(cluster.leader(), streams))
        cluster.ctl(*switchover, "--accept-collations")
        assert cluster.leader() is different
