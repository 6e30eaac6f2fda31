"""Administrator actions and mistakes on a real cluster."""

import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from regnal.cli.analysis.journal import journal_command
from regnal.cli.doctor.command import doctor_command
from regnal.demo.cluster import Amend, DemoMember, Document
from regnal.journal.verification import verify
from regnal.replay.sources.journal_set import open_journals
from tests.bridges.postgres.servers import suspended
from tests.replay.sources.cases import lines_in
from tests.scenarios.journals import assert_explained
from tests.scenarios.lease_timing import acquired_at, fencings
from tests.servers.members import (
    TTL,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
)

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def modify() -> Amend:
    return add_pre_promote_script


def add_pre_promote_script(member: DemoMember, document: Document) -> None:
    document["postgresql"]["pre_promote"] = (
        f"sh -c 'while test -e {delay_marker(member)}; do sleep 0.1; done; "
        f"test ! -e {rejection_marker(member)}'"
    )


def delay_marker(member: DemoMember) -> Path:
    """While this file exists, the member's pre_promote script waits."""
    return member.directory / "delay-promotion"


def rejection_marker(member: DemoMember) -> Path:
    """While this file exists, the member's pre_promote script fails."""
    return member.directory / "refuse-promotion"


@pytest.mark.slow
def test_a_paused_cluster_leaves_a_dead_primary_alone(cluster: ScenarioCluster) -> None:
    """No server is promoted or started, even if the daemon has not yet seen the pause
    when PostgreSQL stops. The cluster recovers after resume.
    """
    leader = cluster.leader()
    start_records = {member.name: last_record(member) for member in cluster.members}
    cluster.ctl("pause")
    stop_postgres(leader)
    assert cluster.dynamic()["pause"] is True
    cluster.wait("it to end", lambda: postmaster_pid(leader) == 0)
    cluster.wait(
        "the daemon to know", lambda: cluster.cluster.status(leader, "health") == 503
    )
    cluster.cluster.get(leader, "patroni")
    cluster.ctl("resume", "--wait")
    cluster.wait_until_healthy()
    promoted = [
        m
        for m in cluster.replicas()
        if journal_messages(m, "promote_postgres", start_records[m.name])
    ]
    assert promoted == []


@pytest.mark.slow
def test_no_promotion_after_pause_while_an_unmanaged_primary_runs(
    cluster: ScenarioCluster,
) -> None:
    """Invariant 1: nothing fences it during a pause, so the others probe its
    PostgreSQL.
    """
    leader, other = cluster.leader(), cluster.replicas()[0]
    cluster.ctl("pause", "--wait")
    pid = postmaster_pid(leader)
    cluster.cluster.kill_daemon(leader)
    cluster.wait(
        "the leader's key to end",
        lambda: not cluster.has_member_key(leader),
        TTL + 15,
    )
    cluster.ctl("resume")
    cluster.wait(
        "another member to log why it does not take over",
        lambda: f"PostgreSQL on {leader.name} accepts writes" in other.log.read_text(),
    )
    cluster.wait_for_commits()
    assert postmaster_pid(leader) == pid
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    assert cluster.leader() == leader
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_doctor_reports_an_unreachable_member(cluster: ScenarioCluster) -> None:
    """A healthy cluster has no critical findings."""
    leader, other = cluster.leader(), cluster.replicas()[0]
    status, before = doctor(leader)
    assert status < 2, before
    cluster.cluster.kill_daemon(other)
    status, text = doctor(leader)
    assert status > 0
    assert f"warning: {other.name}: its REST API cannot be reached" in text, text
    # Its key persists for a while, so the next scenario would not notice its absence.
    cluster.cluster.start(other)
    cluster.wait("it", lambda: cluster.cluster.status(other, "replica") == 200)


def doctor(member: DemoMember) -> tuple[int, str]:
    result = CliRunner().invoke(doctor_command, ["-c", str(member.configuration)])
    return result.exit_code, result.stdout


@pytest.mark.slow
def test_a_parameter_that_needs_a_restart_waits_for_one(
    cluster: ScenarioCluster,
) -> None:
    pids = {member.name: postmaster_pid(member) for member in cluster.members}
    value = 1 + int(cluster.sql(cluster.leader(), "SHOW max_connections")[0][0])
    cluster.ctl("edit-config", "--force", "-p", f"max_connections={value}")
    cluster.wait(
        "a pending restart on all members",
        lambda: all(map(cluster.has_pending_restart, cluster.members)),
    )
    assert {m.name: postmaster_pid(m) for m in cluster.members} == pids
    cluster.ctl("restart", "demo", cluster.leader().name, "--force")
    # A standby may have restarted automatically, since max_connections was raised.
    cluster.cluster.ctl("restart", "demo", "--pending", "--force")
    cluster.wait(
        "no pending restarts",
        lambda: not any(map(cluster.has_pending_restart, cluster.members)),
    )
    cluster.wait_until_healthy()
    for member in cluster.members:
        assert cluster.sql(member, "SHOW max_connections") == [(str(value),)]
        assert postmaster_pid(member) != pids[member.name]
    assert cluster.writer.missing_rows() == []


def test_reload_applies_the_configuration_file(cluster: ScenarioCluster) -> None:
    member = cluster.replicas()[0]
    document = yaml.safe_load(member.configuration.read_text())
    pid = postmaster_pid(member)
    document["tags"] = {"colour": "blue"}
    document["postgresql"]["parameters"]["work_mem"] = "5MB"
    cluster.cluster.configure(member, document)
    cluster.cluster.signal_daemon(member, signal.SIGHUP)
    cluster.wait("the tag", lambda: tags(cluster, member) == {"colour": "blue"})
    cluster.wait(
        "the parameter", lambda: cluster.sql(member, "SHOW work_mem") == [("5MB",)]
    )
    member.configuration.write_text("scope: [")
    cluster.cluster.signal_daemon(member, signal.SIGHUP)
    cluster.wait("the complaint", lambda: "regnal.yml" in member.log.read_text())
    assert tags(cluster, member) == {"colour": "blue"}
    assert postmaster_pid(member) == pid
    cluster.cluster.configure(member, document)


@pytest.mark.slow
def test_journals_can_be_exported_through_any_member(
    cluster: ScenarioCluster, tmp_path: Path
) -> None:
    """The exported bundle contains no passwords."""
    bundle = tmp_path / "incident.tar.gz"
    url = f"http://127.0.0.1:{cluster.members[1].rest_port}"
    exported = CliRunner().invoke(journal_command, ["export", url, "-o", str(bundle)])
    assert (exported.exit_code, exported.stderr) == (0, "")
    with open_journals([str(bundle)]) as case:
        assert case.expected == tuple(member.name for member in cluster.members)
        assert case.problems == ()
        for journal in case.journals:
            assert journal.configuration is not None
            assert journal.configuration.document["name"] == journal.member
            assert verify(journal.directory).is_intact
            content = b"".join(lines_in(journal.directory))
            for member in cluster.members:
                for password in passwords(member):
                    assert password.encode() not in content
                    assert password not in str(journal.configuration.document)


def passwords(member: DemoMember) -> set[str]:
    document = yaml.safe_load(member.configuration.read_text())
    accounts = document["postgresql"]["authentication"].values()
    found = {account["password"] for account in accounts if "password" in account}
    assert found
    return found


@pytest.mark.slow
def test_a_leader_that_is_stopped_hands_over(cluster: ScenarioCluster) -> None:
    """On SIGTERM, PostgreSQL stops and the lease is transferred with its last WAL
    position.
    """
    leader = cluster.leader()
    cluster.wait(
        "the leader to see whom it may hand over to",
        lambda: len(cluster.cluster.get(leader, "patroni").get("replication", ())) == 2,
    )
    start_record, before = last_record(leader), time.monotonic()
    assert cluster.cluster.stop_daemon(leader) == 0
    assert postmaster_pid(leader) == 0
    successor = cluster.wait_for_another_leader(leader)
    cluster.wait_for_commits()
    assert journal_messages(leader, "leader_handed_over", start_record)
    cluster.record_outage("leader stopped by SIGTERM", before)
    assert cluster.writer.missing_rows() == []
    start_record = last_record(leader)
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    assert not journal_messages(leader, "rewind_postgres", start_record)
    assert_explained(
        cluster.members, "leader_shut_down", former=leader, leader=successor
    )


@pytest.mark.slow
def test_a_member_is_promoted_after_a_script_that_outlasts_ttl(
    cluster: ScenarioCluster,
) -> None:
    """CB-08: the lease is renewed while pre_promote runs."""
    former, (candidate, _) = cluster.leader(), cluster.replicas()
    start_record, before = last_record(candidate), time.monotonic()
    delay_marker(candidate).touch()
    try:
        cluster.cluster.ctl(
            "switchover",
            "--leader",
            former.name,
            "--candidate",
            candidate.name,
            "--force",
        )
        cluster.wait(
            "the script",
            lambda: bool(journal_messages(candidate, "run_pre_promote", start_record)),
        )
        time.sleep(TTL)  # The duration is under test.
    finally:
        delay_marker(candidate).unlink()
    cluster.wait_until_healthy()
    assert cluster.leader() is candidate
    assert cluster.writer.missing_rows() == []
    cluster.record_outage("switchover with a slow pre_promote", before)


@pytest.mark.slow
def test_a_member_whose_script_refuses_is_not_promoted(
    cluster: ScenarioCluster,
) -> None:
    """pre_promote fails on the candidate, so another member becomes the leader."""
    former, (candidate, _) = cluster.leader(), cluster.replicas()
    start_record, before = last_record(candidate), time.monotonic()
    rejection_marker(candidate).touch()
    try:
        cluster.cluster.ctl(
            "switchover",
            "--leader",
            former.name,
            "--candidate",
            candidate.name,
            "--force",
        )
        cluster.wait(
            "the refusal",
            lambda: bool(
                journal_messages(candidate, "pre_promote_ended", start_record)
            ),
        )
        cluster.wait_until_healthy()
    finally:
        rejection_marker(candidate).unlink()
    assert cluster.leader() is not candidate
    assert not journal_messages(candidate, "promote_postgres", start_record)
    assert cluster.writer.missing_rows() == []
    cluster.record_outage("switchover refused by pre_promote", before)


def test_a_frozen_daemon_is_fenced_before_another_leads(
    cluster: ScenarioCluster,
) -> None:
    """The guard kills PostgreSQL at the deadline; then the lease expires."""
    frozen, before = cluster.leader(), time.monotonic()
    cluster.cluster.signal_daemon(frozen, signal.SIGSTOP)
    cluster.wait("the guard", lambda: not cluster.accepts_writes(frozen))
    successor = cluster.wait_for_another_leader(frozen)
    assert not cluster.accepts_writes(frozen)
    fencing = fencings(frozen)[-1]
    assert fencing["wall"] + fencing["took"] < acquired_at(successor, 0)
    cluster.wait_for_commits()
    cluster.cluster.signal_daemon(frozen, signal.SIGCONT)
    cluster.wait_until_healthy()
    assert cluster.leader() is not frozen
    assert_explained(cluster.members, "daemon_frozen", former=frozen, leader=successor)
    cluster.record_outage("daemon frozen", before)


def stop_postgres(member: DemoMember) -> None:
    """Stop PostgreSQL without involving the daemon."""
    pid = postmaster_pid(member)
    subprocess.run(["kill", "-INT", str(pid)], check=True)


def tags(cluster: ScenarioCluster, member: DemoMember) -> object:
    return cluster.cluster.get(member, "patroni").get("tags")


@pytest.mark.slow
def test_load_balancers_keep_the_leader_while_it_makes_its_checkpoint(
    cluster: ScenarioCluster,
) -> None:
    """REST-47: the checkpoint of a large database takes minutes."""
    leader = cluster.leader()
    start_record = last_record(leader)
    kind = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
    ((pid,),) = cluster.sql(leader, kind)
    with ThreadPoolExecutor() as pool, suspended(pid):
        pool.submit(cluster.ctl, "switchover", "--force")
        cluster.wait(
            "its order",
            lambda: bool(journal_messages(leader, "checkpoint_postgres", start_record)),
        )
        cluster.wait_for_commits()
        assert cluster.cluster.status(leader, "primary") == 200
    cluster.wait_for_another_leader(leader)
