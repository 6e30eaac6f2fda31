"""Restarts, switchovers in pause, max_connections changes and diverged members.

Each member either recovers or reports what the administrator must do.
"""

import contextlib
import signal
import time

import psutil
import psycopg2
import pytest
import yaml

from regnal.demo.cluster import SCOPE, DemoMember
from tests.servers.etcd import EtcdServer, needs_etcd
from tests.servers.manual_promotion import promote_manually
from tests.servers.members import (
    ExternalDCS,
    ScenarioCluster,
    backends,
    journal_messages,
    last_record,
    postmaster_pid,
    stop_sending,
)
from tests.servers.postgres import needs_postgres

pytestmark = [pytest.mark.server, needs_etcd]

START_TIMEOUT = 5
"""Seconds; the primary_start_timeout of the scenario in which a recovery takes longer."""

MUCH_TO_RECOVER = """
CREATE TABLE much AS SELECT n, md5(n::text) AS text FROM generate_series(1, 300000) AS n;
CREATE INDEX ON much (text)
"""
"""Some 50 MB of WAL, so that there is time to see the recovery."""

WITH_PASSWORD = [
    "host replication all 127.0.0.1/32 scram-sha-256",
    "host all all 127.0.0.1/32 trust",
]
END_REPLICATION = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"


@pytest.fixture(scope="module")
def dcs_name() -> str:
    """Use etcd, so that a single remaining member still has a DCS."""
    return "etcd3"


@pytest.mark.slow
def test_restarted_cascading_replica_keeps_its_upstream(
    cluster: ScenarioCluster,
) -> None:
    """REPL-10: its server never starts without an upstream."""
    upstream, cascading = cluster.replicas()
    tag(cluster, cascading, replicatefrom=upstream.name)
    cluster.wait("the cascade", lambda: streams(cluster, cascading, upstream))
    pid, start_record = postmaster_pid(cascading), last_record(cascading)
    cluster.ctl("restart", SCOPE, cascading.name, "--force")
    cluster.wait("the cascade", lambda: streams(cluster, cascading, upstream))
    assert postmaster_pid(cascading) != pid
    assert not journal_messages(cascading, "follow_upstream", start_record), (
        "it had to be told later"
    )
    tag(cluster, cascading)
    cluster.wait("its return", lambda: streams(cluster, cascading, cluster.leader()))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["replicatefrom", "nostream"])
def test_manually_promoted_member_that_does_not_stream_from_the_leader_rejoins(
    cluster: ScenarioCluster, name: str
) -> None:
    """RWD-05: only the leader can tell that a later timeline is not the cluster's."""
    upstream, promoted = cluster.replicas()
    value = upstream.name if name == "replicatefrom" else "true"
    tag(cluster, promoted, **{name: value})
    cluster.wait("the tag", lambda: not streams(cluster, promoted, cluster.leader()))
    cluster.wait("its restart on 12", lambda: cluster.is_in_recovery(promoted))
    cluster.cluster.kill(promoted)
    promote_manually(cluster, promoted, "CREATE TABLE apart ()")
    cluster.cluster.start(promoted)
    cluster.wait("its start", lambda: cluster.is_in_recovery(promoted))
    assert cluster.sql(promoted, "SELECT to_regclass('apart')") == [(None,)]
    tag(cluster, promoted)
    cluster.wait("its return", lambda: streams(cluster, promoted, cluster.leader()))
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_no_password_is_in_the_dcs(cluster: ScenarioCluster) -> None:
    """REPL-31: each member has its own from its file."""
    document = yaml.safe_load(cluster.leader().configuration.read_text())
    accounts = document["postgresql"]["authentication"].values()
    assert isinstance(cluster.dcs, ExternalDCS)
    server = cluster.dcs.servers[0]
    assert isinstance(server, EtcdServer)

    files = [path for path in server.folder.rglob("*") if path.is_file()]
    stored = b"".join(path.read_bytes() for path in files)

    assert f"/{SCOPE}/members/{cluster.leader().name}".encode() in stored
    for account in accounts:
        assert account["password"].encode() not in stored


@pytest.mark.slow
def test_password_file_is_reread_after_a_failed_login(
    cluster: ScenarioCluster,
) -> None:
    """SEC-07: without a reload, even if only the server log reports the failure."""
    replica = cluster.replicas()[0]
    written = yaml.safe_load(replica.configuration.read_text())
    account = written["postgresql"]["authentication"]["replication"]
    role, former = account["username"], account.pop("password")
    file = replica.configuration.parent / "replicator"
    file.write_text(former)
    account["password_file"] = str(file)
    leader = cluster.leader()
    leader_start_record = last_record(leader)
    cluster.ctl("edit-config", "--force", "-s", f"postgresql.pg_hba={WITH_PASSWORD}")
    cluster.wait(
        "the lines",
        lambda: journal_messages(leader, "postgres_reloaded", leader_start_record),
    )
    start_record = last_record(replica)
    cluster.cluster.configure(replica, written)
    cluster.cluster.signal_daemon(replica, signal.SIGHUP)
    cluster.wait(
        "it", lambda: journal_messages(replica, "configuration_applied", start_record)
    )

    for password in ("another", former):
        scram = "SET password_encryption = 'scram-sha-256'"  # the default from 14 on
        cluster.sql(
            cluster.leader(), f"{scram}; ALTER ROLE {role} PASSWORD '{password}'"
        )
        cluster.sql(cluster.leader(), END_REPLICATION)
        cluster.wait("the end", lambda: not streams(cluster, replica, cluster.leader()))
        file.write_text(password)
        cluster.wait(
            "it to stream", lambda: streams(cluster, replica, cluster.leader())
        )


@pytest.mark.slow
@needs_postgres(18, "it invalidates idle slots")
def test_a_replica_whose_slot_was_given_up_comes_back(cluster: ScenarioCluster) -> None:
    """P-PG-07: idle_replication_slot_timeout invalidates the slot of a stopped member."""
    leader, replica = cluster.leader(), cluster.replicas()[0]
    cluster.ctl("edit-config", "--force", "-p", "idle_replication_slot_timeout=1s")
    cluster.cluster.kill(replica)
    given_up = f'invalidating obsolete replication slot "{replica.name}"'

    def is_given_up() -> bool:
        cluster.sql(leader, "CHECKPOINT")
        return given_up in leader.log.read_text()

    cluster.wait("PostgreSQL to give its slot up", is_given_up)
    cluster.ctl("edit-config", "--force", "-p", "idle_replication_slot_timeout=null")
    cluster.cluster.start(replica)
    cluster.wait_until_healthy()
    slots = "SELECT slot_name FROM pg_replication_slots WHERE active"
    cluster.wait("its slot", lambda: (replica.name,) in cluster.sql(leader, slots))


@pytest.mark.slow
def test_standbys_follow_a_primary_with_more_connections_and_with_fewer(
    cluster: ScenarioCluster,
) -> None:
    """REPL-29, CFG-11: replay that PostgreSQL paused resumes, and no restart stays
    pending.
    """
    usual = connections(cluster, cluster.leader())
    for target in (usual + 20, usual):
        cluster.ctl("edit-config", "--force", "-p", f"max_connections={target}")
        cluster.wait(
            "a pending restart on all members",
            lambda: all(map(cluster.has_pending_restart, cluster.members)),
        )
        cluster.ctl("restart", SCOPE, cluster.leader().name, "--force")
        cluster.wait_until_healthy()
        cluster.sql(cluster.leader(), f"CREATE TABLE replayed_{target} ()")
        for replica in cluster.replicas():
            cluster.wait(
                f"{replica.name} to replay",
                lambda r=replica, w=target: replayed(cluster, r, w),  # type: ignore[misc]
            )
        cluster.ctl("restart", SCOPE, "--pending", "--force")
        cluster.wait(
            "no pending restarts",
            lambda: not any(map(cluster.has_pending_restart, cluster.members)),
        )
        cluster.wait_until_healthy()
        assert {connections(cluster, m) for m in cluster.members} == {target}
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_a_lone_primary_may_recover_for_longer_than_its_start_timeout(
    cluster: ScenarioCluster,
) -> None:
    """ELEC-11, PG-35: interrupting crash recovery would only restart it."""
    leader, replicas = cluster.leader(), cluster.replicas()
    cluster.ctl(
        "edit-config", "--force", "-s", f"primary_start_timeout={START_TIMEOUT}"
    )
    for replica in replicas:
        cluster.cluster.stop_daemon(replica)
    cluster.sql(leader, "CHECKPOINT")
    cluster.sql(leader, MUCH_TO_RECOVER)
    start_record, former = last_record(leader), postmaster_pid(leader)
    psutil.Process(former).kill()
    recovering = startup_process(cluster, leader, former)
    recovering.send_signal(signal.SIGSTOP)
    started = postmaster_pid(leader)
    cluster.wait("the timeout", lambda: age(recovering) > 2 * START_TIMEOUT)
    assert recovering.is_running(), "its recovery was ended"
    recovering.send_signal(signal.SIGCONT)
    cluster.wait_for_commits()
    assert postmaster_pid(leader) == started
    assert not journal_messages(leader, "demote_postgres", start_record)
    cluster.ctl("edit-config", "--force", "-s", "primary_start_timeout=null")
    for replica in replicas:
        cluster.cluster.start(replica)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_in_pause_a_switchover_leaves_the_former_primary_a_replica(
    cluster: ScenarioCluster,
) -> None:
    """PAUSE-02: it is restarted, although a pause normally prevents that."""
    former, (candidate, _) = cluster.leader(), cluster.replicas()
    cluster.ctl("pause", "--wait")
    cluster.ctl(
        "switchover", "--leader", former.name, "--candidate", candidate.name, "--force"
    )
    cluster.wait("the candidate", lambda: cluster.cluster.leader() is candidate)
    cluster.wait_until_healthy()
    assert cluster.dynamic()["pause"] is True
    cluster.ctl("resume", "--wait")
    cluster.wait_until_healthy()
    assert cluster.leader() is candidate
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_diverged_member_reports_that_it_needs_reinit(
    cluster: ScenarioCluster,
) -> None:
    """RWD-17: neither a rewind nor a rebuild is allowed, as by default.  It comes last, since
    rows that only this member had are lost."""
    victim = cluster.leader()
    for setting in ("use_pg_rewind", "remove_data_directory_on_diverged_timelines"):
        cluster.ctl("edit-config", "--force", "-s", f"postgresql.{setting}=false")
    cluster.sql(victim, "CREATE TABLE unsent ()")
    stop_sending(victim)
    cluster.sql(victim, "DROP TABLE unsent")
    cluster.cluster.kill(victim)
    cluster.wait_for_another_leader(victim)
    cluster.cluster.start(victim)
    cluster.wait(
        "the hint in the member list", lambda: "reinitialize" in cluster.ctl("list")
    )
    assert not cluster.accepts_writes(victim)
    cluster.ctl("reinit", SCOPE, victim.name, "--force", "--wait")
    cluster.wait_until_healthy()
    assert "reinitialize" not in cluster.ctl("list")
    cluster.ctl("edit-config", "--force", "-s", "postgresql.use_pg_rewind=true")


def tag(cluster: ScenarioCluster, member: DemoMember, **tags: str) -> None:
    """Give the member these tags, and no others."""
    document = yaml.safe_load(member.configuration.read_text())
    document["tags"] = tags
    cluster.cluster.configure(member, document)
    cluster.cluster.signal_daemon(member, signal.SIGHUP)


def streams(cluster: ScenarioCluster, member: DemoMember, upstream: DemoMember) -> bool:
    senders = cluster.sql(upstream, "SELECT application_name FROM pg_stat_replication")
    return (member.name,) in senders


def connections(cluster: ScenarioCluster, member: DemoMember) -> int:
    return int(cluster.sql(member, "SHOW max_connections")[0][0])


def replayed(cluster: ScenarioCluster, member: DemoMember, target: int) -> bool:
    """Return True if the table created with the primary's new setting was replayed.

    A standby with paused replay is restarted first, and rejects connections meanwhile.
    """
    try:
        found = cluster.sql(member, f"SELECT to_regclass('replayed_{target}')")
    except psycopg2.OperationalError:
        return False
    return found != [(None,)]


def startup_process(
    cluster: ScenarioCluster, member: DemoMember, former: int
) -> psutil.Process:
    """Return the startup process of the postmaster that replaced `former`."""
    found: list[psutil.Process] = []

    def exists() -> bool:
        with contextlib.suppress(psutil.Error):
            if postmaster_pid(member) != former:
                found.extend(backends(member, "startup"))
        return bool(found)

    cluster.wait("its crash recovery", exists)
    return found[0]


def age(process: psutil.Process) -> float:
    """Return the seconds since the process started."""
    return time.time() - process.create_time()
