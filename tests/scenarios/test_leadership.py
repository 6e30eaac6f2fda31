"""Situations on real servers in which only the term record shows who may lead."""

import contextlib
import json
import signal
from base64 import b64encode

import psutil
import pytest

from tests.replay.explain.excerpts import read_records
from tests.scenarios.journals import assert_one_primary_at_a_time
from tests.scenarios.test_fencing import guard_of
from tests.servers.etcd import EtcdCluster, back_up, needs_etcd, restore
from tests.servers.members import (
    TTL,
    ExternalDCS,
    backends,
    journal_messages,
    last_record,
    running_cluster,
    synchronous_standbys,
)
from tests.servers.tcp_proxy import TcpProxy

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture
def etcd(tmp_path):
    with EtcdCluster(tmp_path, size=1, syncs=True) as servers:
        yield servers


@pytest.fixture
def dcs(etcd):
    return ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)


def read_key(etcd, name):
    return json.loads(etcd.below("/").get(f"service/demo/{name}", "{}"))


def in_quorum_mode(_member, document):
    document["bootstrap"]["dcs"]["synchronous_mode"] = "quorum"


def wait_for_both_voters(cluster):
    cluster.wait("two voters", lambda: len(synchronous_standbys(cluster)) == 2)
    cluster.wait_for_commits()


def has_judged(member, code):
    return any(
        (message["data"].get("reason") or {}).get("code") == code
        for message in journal_messages(member, "candidacy_judged")
    )


def test_resume_promotes_nobody_beside_a_primary_without_a_daemon(dcs, etcd):
    with running_cluster(dcs) as cluster:
        leader, standbys = cluster.leader(), cluster.replicas()
        cluster.ctl("pause", "--wait")
        cluster.cluster.stop_daemon(leader)
        cluster.ctl("resume")
        assert "service/demo/leader" in etcd.below("/")

        cluster.wait(
            "both standbys to find the primary",
            lambda: (
                any(map(cluster.accepts_writes, standbys))
                or all(has_judged(one, "PRIMARY_WITHOUT_DAEMON") for one in standbys)
            ),
        )

        assert not any(map(cluster.accepts_writes, standbys))
        cluster.cluster.start(leader)
        cluster.wait_until_healthy()
        assert cluster.leader() is leader
        assert cluster.writer.missing_rows() == []


def test_restored_key_does_not_make_a_replaced_primary_the_leader(dcs, etcd, tmp_path):
    with running_cluster(dcs, in_quorum_mode, synchronous=True) as cluster:
        former = cluster.leader()
        wait_for_both_voters(cluster)
        cluster.writer.stop()
        back_up(etcd, tmp_path / "backup")
        # Stopped first, because the daemon would replace its guard.
        cluster.cluster.signal_daemon(former, signal.SIGSTOP)
        guard_of(former).kill()
        cluster.cluster.kill_daemon(former)
        successor = cluster.wait_for_another_leader(former)
        cluster.sql(successor, "CREATE TABLE kept AS SELECT 1 AS id")
        assert cluster.accepts_writes(former)

        restore(etcd, tmp_path / "backup")
        etcd.wait_until_ready()
        cluster.cluster.start(former)
        cluster.wait("a healthy cluster", cluster.cluster.is_complete)

        assert cluster.leader() is not former
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]


def test_failsafe_consent_lasts_for_the_lease_of_the_leader(etcd):
    with contextlib.ExitStack() as stack:
        proxies = {}

        def section(name):
            if name not in proxies:
                port = etcd.servers[0].client_port
                proxies[name] = stack.enter_context(TcpProxy(port))
            return {"hosts": [proxies[name].host], "use_proxies": True}

        cluster = stack.enter_context(
            running_cluster(ExternalDCS("etcd3", section, etcd.servers))
        )
        leader = cluster.leader()
        cluster.ctl(
            "edit-config", "--force", "-s", "failsafe_mode=true", "-s", "ttl=40"
        )
        cluster.wait("the failsafe key", lambda: len(read_key(etcd, "failsafe")) == 3)
        cluster.wait("the lease", lambda: read_key(etcd, "sync")["term"]["lease"] == 40)
        proxies[leader.name].pause()
        # Only the standbys learn of the shorter lease.
        shorter = json.dumps({**read_key(etcd, "config"), "ttl": TTL})
        put = {"key": "/service/demo/config", "value": shorter}
        etcd.post(
            "/kv/put",
            {name: b64encode(text.encode()).decode() for name, text in put.items()},
        )
        cluster.wait(
            "failsafe mode",
            lambda: cluster.cluster.get(leader, "patroni").get(
                "failsafe_mode_is_active"
            ),
        )

        cluster.cluster.signal_daemon(leader, signal.SIGSTOP)
        others = [one for one in cluster.members if one is not leader]
        cluster.wait("a promotion", lambda: any(map(cluster.accepts_writes, others)))

        assert not cluster.accepts_writes(leader)
        cluster.cluster.kill(leader)


def test_guard_gets_a_lower_ttl_before_the_dcs_responds(dcs):
    with running_cluster(dcs) as cluster:
        leader = cluster.leader()

        def values(kind, field):
            found = read_records(leader.journal)
            return [one["data"][field] for one in found if one.get("type") == kind]

        cluster.ctl("edit-config", "--force", "-s", "ttl=90")
        cluster.wait("a long lease", lambda: 90 in values("leader_renewed", "ttl"))
        cluster.ctl("edit-config", "--force", "-s", f"ttl={TTL}")
        cluster.wait("a short one", lambda: values("leader_renewed", "ttl")[-1] == TTL)

        (until,) = values("lease_shortened", "valid_until")
        cluster.wait("the guard", lambda: until in values("arm_guard", "lease_until"))
        assert not journal_messages(leader, "demote_postgres")


@pytest.mark.parametrize("daemons", ["running", "stopped"])
def test_restored_configuration_does_not_end_strict_mode(dcs, etcd, tmp_path, daemons):
    with running_cluster(dcs) as cluster:
        leader = cluster.leader()
        back_up(etcd, tmp_path / "backup")
        strict = ("-s", "synchronous_mode=quorum", "-s", "synchronous_mode_strict=true")
        cluster.ctl("edit-config", "--force", *strict)
        wait_for_both_voters(cluster)
        before = last_record(leader)
        stopped = [*cluster.replicas(), leader] if daemons == "stopped" else []
        for member in stopped:
            cluster.cluster.stop_daemon(member)

        restore(etcd, tmp_path / "backup")
        etcd.wait_until_ready()
        for member in stopped:
            cluster.cluster.start(member)
        cluster.wait(
            "the repair", lambda: read_key(etcd, "sync").get("sync_standby") is not None
        )
        # A standby may have written that key back, before any primary ran.
        cluster.wait_until_healthy()
        wait_for_both_voters(cluster)

        assert any(
            "DCS has lost data" in one.log.read_text() for one in cluster.members
        )
        assert read_key(etcd, "config")["synchronous_mode_strict"] is True
        changes = journal_messages(leader, "set_synchronous_standbys", before)
        assert all(change["data"]["value"] for change in changes)


def test_standby_promoted_during_a_pause_gets_synchronous_standbys(dcs):
    with running_cluster(dcs, in_quorum_mode, synchronous=True) as cluster:
        wait_for_both_voters(cluster)
        cluster.writer.stop()
        former, (promoted, other) = cluster.leader(), cluster.replicas()
        cluster.ctl("pause", "--wait")
        cluster.cluster.kill(former)

        cluster.sql(promoted, "SELECT pg_promote()")
        assert cluster.wait_for_another_leader(former) is promoted
        cluster.ctl("resume")

        names = "SHOW synchronous_standby_names"
        cluster.wait(
            "a voter", lambda: other.name in cluster.sql(promoted, names)[0][0]
        )


def test_claim_is_given_back_if_pre_promote_fails(dcs):
    def refuse_on_one_member(member, document):
        in_quorum_mode(member, document)
        document["postgresql"]["pre_promote"] = f"test ! -e {member.directory}/refuse"

    with running_cluster(dcs, refuse_on_one_member, synchronous=True) as cluster:
        wait_for_both_voters(cluster)
        leader, (candidate, _) = cluster.leader(), cluster.replicas()
        (candidate.directory / "refuse").touch()

        cluster.cluster.ctl("switchover", "--candidate", candidate.name, "--force")
        cluster.wait_until_healthy()

        assert journal_messages(candidate, "pre_promote_ended")
        assert journal_messages(leader, "demote_postgres")
        assert cluster.leader() is not candidate
        assert cluster.writer.missing_rows() == []
        assert_one_primary_at_a_time(cluster.members)


def test_standby_whose_replay_hangs_does_not_win_a_tie(dcs):
    def prefer_by_name(member, document):
        in_quorum_mode(member, document)
        document["tags"] = {"failover_priority": int(member.name[-1]) + 1}

    with running_cluster(dcs, prefer_by_name, synchronous=True) as cluster:
        wait_for_both_voters(cluster)
        leader, (healthy, hung) = cluster.leader(), cluster.replicas()
        (startup,) = backends(hung, "startup")
        startup.suspend()
        try:
            cluster.wait(
                "the report",
                lambda: cluster.cluster.get(hung, "patroni").get("replay_stalled"),
            )
            cluster.writer.stop()
            flushed = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn = pg_current_wal_lsn()"
            cluster.wait("equal WAL", lambda: cluster.sql(leader, flushed) == [(2,)])
            cluster.cluster.kill(leader)

            assert cluster.wait_for_another_leader(leader) is healthy
            assert not journal_messages(hung, "promote_postgres")
        finally:
            with contextlib.suppress(psutil.NoSuchProcess):
                startup.resume()
        assert cluster.writer.missing_rows() == []
