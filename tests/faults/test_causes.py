"""Root cause analysis of every failure that can be produced on real servers.

Each test injects a fault, lets the cluster recover, and checks the explanation built
from the journals of all members.
"""

import contextlib
import os
import signal
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import psycopg2
import pytest
import yaml

from regnal.demo.cluster import DemoMember
from regnal.replay.explain.report import Story
from tests.faults.lab import TTL, Lab, hold_for
from tests.faults.network import needs_namespaces
from tests.servers.etcd import needs_etcd
from tests.servers.members import journal_messages, last_record, postmaster_pid
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_etcd]


def test_explains_killed_postmaster(lab: Lab) -> None:
    leader = lab.scenario.leader()
    before = time.monotonic()
    os.kill(postmaster_pid(leader), signal.SIGKILL)
    lab.scenario.wait("writes to stop", lambda: not lab.scenario.accepts_writes(leader))
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest()
    assert (report.kind, report.verdict.cause) == (
        "primary_interrupted",
        "postgres_killed",
    )
    assert report.former == report.leader == leader.name
    check_outage(lab, report, before)


def test_explains_crashed_postmaster(lab: Lab) -> None:
    leader = lab.scenario.leader()
    os.kill(postmaster_pid(leader), signal.SIGSEGV)
    lab.scenario.wait("writes to stop", lambda: not lab.scenario.accepts_writes(leader))
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest()
    assert (report.kind, report.verdict.cause) == (
        "primary_interrupted",
        "postgres_crashed",
    )


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSEGV])
def test_explains_backend_crash(lab: Lab, number: signal.Signals) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    pid = postmaster_pid(leader)
    last = last_record(leader)
    client = psycopg2.connect(lab.cluster.connection_string_to(leader))
    with contextlib.closing(client):
        os.kill(client.get_backend_pid(), number)
        lab.scenario.wait("crash recovery", lambda: has_restarted(leader, last))
    lab.scenario.wait_until_healthy()
    assert postmaster_pid(leader) == pid
    report = lab.explain_latest()
    assert (report.kind, report.verdict.cause) == (
        "primary_interrupted",
        "backend_crashed",
    )
    check_outage(lab, report, before)


def has_restarted(member: DemoMember, since: int) -> bool:
    """Return True if PostgreSQL finished a crash recovery after this record."""
    return any(journal_messages(member, "backend_crash_survived", since))


def test_explains_manual_postgres_stop(lab: Lab) -> None:
    leader = lab.scenario.leader()
    pid = postmaster_pid(leader)
    os.kill(pid, signal.SIGINT)
    lab.scenario.wait(
        "another postmaster", lambda: postmaster_pid(leader) not in (0, pid)
    )
    lab.scenario.wait_until_healthy()
    assert lab.explain_latest().verdict.cause == "postgres_stopped_by_hand"


def test_explains_lost_host(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    lab.lose_host(leader)
    successor = lab.scenario.wait_for_another_leader(leader)
    lab.scenario.wait_for_commits()
    without = lab.investigation(leader)
    report = without.build_report(without.find("latest"))
    assert (report.verdict.cause, report.verdict.certainty) == ("host_lost", "probable")
    assert leader.name in " ".join(report.verdict.missing)
    check_outage(lab, report, before)
    lab.restart_host(leader)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest()
    assert (report.kind, report.verdict.cause) == ("leader_changed", "host_lost")
    assert (report.former, report.leader) == (leader.name, successor.name)
    check_outage(lab, report, before)
    assert any(one.taken and one.member == successor.name for one in report.candidates)


def test_explains_killed_daemon(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    lab.cluster.kill_daemon(leader)
    lab.scenario.wait_for_another_leader(leader)
    lab.scenario.wait_for_commits()
    lab.cluster.start(leader)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest()
    assert (report.kind, report.verdict.cause) == ("leader_changed", "daemon_killed")
    check_outage(lab, report, before)


def test_explains_frozen_daemon(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    lab.cluster.signal_daemon(leader, signal.SIGSTOP)
    lab.scenario.wait_for_another_leader(leader)
    lab.scenario.wait_for_commits()
    lab.cluster.signal_daemon(leader, signal.SIGCONT)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "daemon_frozen"
    assert report.former == leader.name
    assert report.verdict.note
    check_outage(lab, report, before)


@pytest.mark.skipif(
    not os.access("/sys/fs/cgroup/cpu/cgroup.procs", os.W_OK),
    reason="needs the CPU controller of cgroup v1",
)
def test_explains_cpu_starved_daemon(lab: Lab) -> None:
    """The daemon is throttled so much that it renews its lease too late."""
    leader, before = lab.scenario.leader(), time.monotonic()
    group = Path("/sys/fs/cgroup/cpu") / f"regnal-test-{os.getpid()}"
    group.mkdir()
    try:
        (group / "cpu.cfs_period_us").write_text("1000000")
        (group / "cpu.cfs_quota_us").write_text("1000")
        (group / "cgroup.procs").write_text(str(lab.cluster.daemon_pid(leader)))
        lab.scenario.wait_for_another_leader(leader)
        lab.scenario.wait_for_commits()
    finally:
        (group / "cpu.cfs_quota_us").write_text("-1")
        wait_for("the cgroup to be removed", lambda: try_remove_cgroup(group))
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "daemon_stalled"
    assert report.former == leader.name
    check_outage(lab, report, before)


def try_remove_cgroup(group: Path) -> bool:
    """Empty and remove the cgroup. This can fail while the daemon spawns processes in
    it.
    """
    try:
        for remaining in (group / "cgroup.procs").read_text().split():
            (group.parent / "cgroup.procs").write_text(remaining)
        group.rmdir()
    except OSError:
        return False
    return True


def test_explains_leader_cut_off_from_dcs(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    lab.cut_from_dcs(leader)
    lab.scenario.wait_for_another_leader(leader)
    lab.scenario.wait_for_commits()
    lab.network.heal()
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "leader_cut_off_from_dcs"
    assert report.former == leader.name
    check_outage(lab, report, before)


def test_explains_leader_cut_off_from_members(lab: Lab) -> None:
    leader = lab.scenario.leader()
    lab.cut_from_members(leader)
    lab.scenario.wait(
        "the standbys' streams to end",
        lambda: (
            lab.scenario.sql(leader, "SELECT count(*) FROM pg_stat_replication")[0][0]
            == 0
        ),
    )
    hold_for(5)
    lab.network.heal()
    lab.scenario.wait_until_healthy()
    assert lab.scenario.leader() is leader
    report = lab.explain_latest("replica_lost")
    assert report.verdict.cause == "leader_cut_off_from_members"


def test_explains_dcs_outage(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    lab.etcd.signal(signal.SIGSTOP)
    lab.scenario.wait("writes to stop", lambda: not lab.scenario.accepts_writes(leader))
    hold_for(3)
    lab.etcd.signal(signal.SIGCONT)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest()
    assert report.verdict.cause == "dcs_down"
    assert report.former == leader.name
    check_outage(lab, report, before)
    assert any(one.setting == "failsafe_mode" for one in report.advice)


def test_explains_deleted_leader_key(lab: Lab) -> None:
    leader = lab.scenario.leader()
    lab.etcd.delete_leader_key("demo")
    hold_for(3)
    lab.scenario.wait_until_healthy()
    # This does not interrupt writes, so `latest` would select an earlier outage.
    investigation = lab.investigation()
    report = investigation.build_report(investigation.incidents[-1])
    assert report.verdict.cause == "dcs_key_deleted", report.verdict.sentence
    assert report.former == leader.name


def test_explains_switchover(lab: Lab) -> None:
    leader, before = lab.scenario.leader(), time.monotonic()
    candidate = lab.scenario.replicas()[0]
    lab.scenario.ctl(
        "switchover", "--leader", leader.name, "--candidate", candidate.name, "--force"
    )
    lab.scenario.wait("the candidate", lambda: lab.cluster.leader() is candidate)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "switchover"
    assert (report.former, report.leader) == (leader.name, candidate.name)
    assert report.author is not None
    assert report.author.address is not None
    assert report.loss is not None
    assert report.loss.wal_bytes == 0
    check_outage(lab, report, before)


def test_explains_scheduled_switchover(lab: Lab) -> None:
    leader = lab.scenario.leader()
    candidate = lab.scenario.replicas()[0]
    due = datetime.now(UTC) + timedelta(seconds=6)
    lab.scenario.ctl(
        "switchover",
        "--leader",
        leader.name,
        "--candidate",
        candidate.name,
        "--scheduled",
        due.isoformat(),
        "--force",
    )
    lab.scenario.wait("the candidate", lambda: lab.cluster.leader() is candidate)
    lab.scenario.wait_until_healthy()
    assert lab.explain_latest("leader_changed").verdict.cause == "scheduled_switchover"


def test_explains_manual_failover(lab: Lab) -> None:
    candidate = lab.scenario.replicas()[0]
    lab.scenario.ctl("failover", "--candidate", candidate.name, "--force")
    lab.scenario.wait("the candidate", lambda: lab.cluster.leader() is candidate)
    lab.scenario.wait_until_healthy()
    assert lab.explain_latest("leader_changed").verdict.cause == "manual_failover"


def test_explains_leader_shutdown(lab: Lab) -> None:
    leader = lab.scenario.leader()
    lab.cluster.stop_daemon(leader)
    lab.scenario.wait_for_another_leader(leader)
    lab.cluster.start(leader)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "leader_shut_down"
    assert report.weight == "notice"


def test_explains_primary_killed_during_pause(lab: Lab) -> None:
    leader = lab.scenario.leader()
    lab.scenario.ctl("pause", "--wait")
    pid = postmaster_pid(leader)
    os.kill(pid, signal.SIGKILL)
    lab.scenario.wait("writes to stop", lambda: not lab.scenario.accepts_writes(leader))
    hold_for(TTL + 4)
    try:
        report = lab.explain_latest()
        assert report.verdict.cause == "paused"
        assert report.verdict.root == "postgres_killed"
        assert any(one.setting == "pause" for one in report.advice)
    finally:
        lab.scenario.ctl("resume", "--wait")
    lab.scenario.wait_until_healthy()


def test_explains_failed_start_after_crash(lab: Lab) -> None:
    leader = lab.scenario.leader()
    broken = leader.data / "postgresql.auto.conf"
    original = broken.read_text()
    broken.write_text("shared_preload_libraries = 'no_such_library'\n")
    os.kill(postmaster_pid(leader), signal.SIGKILL)
    lab.scenario.wait_for_another_leader(leader)
    broken.write_text(original)
    lab.scenario.wait_until_healthy()
    report = lab.explain_latest("leader_changed")
    assert report.verdict.cause == "start_failed_after_crash"
    assert report.former == leader.name


def test_explains_lack_of_eligible_candidates(lab: Lab) -> None:
    leader = lab.scenario.leader()
    for replica in lab.scenario.replicas():
        set_tags(lab, replica, nofailover=True)
    lab.lose_host(leader)
    hold_for(TTL + 8)
    try:
        report = lab.explain_latest()
        assert report.verdict.cause == "no_eligible_candidate"
        assert report.kind == "leaderless"
        assert {one.verdict.code for one in report.candidates} >= {
            "CANDIDATE_NOFAILOVER"
        }
    finally:
        for replica in lab.scenario.members:
            if replica is not leader:
                set_tags(lab, replica, nofailover=False)
        lab.restart_host(leader)
    lab.scenario.wait_until_healthy()


def set_tags(lab: Lab, member: DemoMember, **tags: bool) -> None:
    """Set the member's tags in its configuration file and reload the daemon."""

    document = yaml.safe_load(member.configuration.read_text())
    document["tags"] = tags
    lab.cluster.configure(member, document)
    lab.cluster.signal_daemon(member, signal.SIGHUP)
    name = next(iter(tags))
    lab.scenario.wait(
        f"its tag {name}",
        lambda: (
            bool(lab.cluster.get(member, "patroni").get("tags", {}).get(name))
            == tags[name]
        ),
    )


TOLERANCE = 1.5
"""Allowed difference in seconds between the reported outage and the client's, which
includes retries and reconnection.
"""


def check_outage(lab: Lab, report: Story, since: float) -> None:
    """Assert that the reported outage matches what the client measured."""
    client_outage = lab.scenario.writer.longest_outage(since).seconds
    assert report.outage is not None
    assert not [one for one in report.troubles if one.code == "TWO_PRIMARIES"]
    assert report.outage.seconds < client_outage + TOLERANCE
    if report.outage.certainty == "measured":
        assert report.outage.seconds > client_outage - 4 * TOLERANCE
    phases = [p.seconds for p in report.phases if p.code != "clients_back"]
    assert sum(phases) == pytest.approx(report.outage.seconds, abs=0.01)
    with contextlib.suppress(psycopg2.Error):
        lab.measurements[report.name] = f"{client_outage:.2f} s by the client"
