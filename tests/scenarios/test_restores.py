"""Point-in-time recovery of the whole cluster under write load (BACK-11 to BACK-14).

`test_restores_by_dcs.py` and `test_disaster_recovery.py` have the other two pairs of a backup
tool and a mode.
"""

import json
import re
import signal
import subprocess

import pytest

from regnal.bridges.postgres.pgdata.recovery_settings import RELOADABLE_ARCHIVE_SINCE
from regnal.demo.cluster import SCOPE, Amend
from regnal.journal.restores import read_steps
from tests.regnal.events.subscriber import read_events
from tests.scenarios.conftest import only_with
from tests.scenarios.restores import (
    DroppedTable,
    incidents,
    is_diagnosed,
    preserved_directories,
    query_restored,
    run_restore,
    start_restore,
)
from tests.servers.archives import Archive, needs_barman, needs_pgbackrest
from tests.servers.etcd import needs_etcd
from tests.servers.members import ScenarioCluster

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.usefixtures("backed_up"),
    needs_etcd,
    needs_barman,
    needs_pgbackrest,
]

asynchronous_with_barman = only_with(backup_tool="barman", synchronous=False)
synchronous_with_pgbackrest = only_with(backup_tool="pgbackrest", synchronous=True)


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def modify(archived: Archive) -> Amend:
    return archived.amend


def _announced(cluster: ScenarioCluster) -> set[str]:
    events = read_events({one.name: one.journal for one in cluster.members})
    return {one.data["incident"] for one in events if "incident" in one.data}


@synchronous_with_pgbackrest
def test_a_dropped_table_is_back_on_all_members(cluster: ScenarioCluster) -> None:
    dropped, leader = DroppedTable(cluster), cluster.leader()
    earlier, announced = incidents(cluster), _announced(cluster)
    plan = run_restore(leader, "--to", dropped.target_time, "--dry-run")
    assert "WAL files since then are available" in plan
    assert cluster.cluster.leader() is leader

    shown = run_restore(leader, "--to", dropped.target_time, "--force", "--stop-first")
    assert "Recovery is complete" in shown, shown
    assert query_restored(leader, "SELECT count(*) FROM precious") == 100
    assert cluster.cluster.leader() is None
    sleeper = next(one for one in cluster.members if one is not leader)
    cluster.cluster.kill(sleeper)
    cluster.cluster.start(sleeper)
    cluster.wait("its daemon", lambda: cluster.cluster.get(sleeper, "patroni") != {})
    assert cluster.is_in_recovery(sleeper) is None

    done = run_restore(leader, "--accept")
    assert f"{leader.name} is the leader" in done, done
    cluster.wait_until_healthy()
    for member in cluster.members:
        dropped.assert_undone(cluster, member)
    (kept,) = preserved_directories(leader)
    report = " ".join(cluster.ctl("explain").split())
    assert f"set aside as {kept.name}" in report, report
    assert "the cluster was restored" in report, report
    assert "committed transactions lost" in report, report
    assert f"restore on {leader.name}" in cluster.ctl("incidents", "--all")
    (name,) = set(re.findall(r"restore-[0-9a-f]{8}", done))
    assert report.startswith(f"{name}:"), report
    assert incidents(cluster) - earlier == {name}
    assert _announced(cluster) - announced == {name}
    events = read_events({one.name: one.journal for one in cluster.members})
    opened = [one for one in events if one.id.startswith(f"incident.opened/{name}")]
    types = {one.id: one.data["what"] for one in opened}
    assert sorted(types.values()) == ["cluster_restored", "stopped_for_restore"]
    (backup,) = re.findall(r"from the backup \S+", plan)
    assert backup in report, report
    story = json.loads(cluster.ctl("explain", name, "--format", "json"))
    phases = ["shutdown", "recovery", "inspection", "swap", "startup"]
    assert [one["code"] for one in story["phases"]][:5] == phases
    assert not story["candidates"]
    steps = [one.action for one in read_steps(leader.journal)]
    assert steps == ["stop_cluster", "recover", "promote", "swap", "accept", "finish"]


@synchronous_with_pgbackrest
def test_latest_keeps_what_was_written_during_the_inspection(
    cluster: ScenarioCluster,
) -> None:
    leader, already_lost = cluster.leader(), set(cluster.writer.missing_rows())
    run_restore(leader, "--latest", "--force")
    cluster.wait_for_commits()
    logged = len(leader.log.read_text())
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    assert set(cluster.writer.missing_rows()) == already_lost
    ((version,),) = cluster.sql(leader, "SHOW server_version_num")
    is_fast = "restored data without restore_command" in leader.log.read_text()[logged:]
    assert is_fast == (int(version) >= RELOADABLE_ARCHIVE_SINCE)


@synchronous_with_pgbackrest
def test_undone_restore_changes_nothing(cluster: ScenarioCluster) -> None:
    dropped, leader = DroppedTable(cluster), cluster.leader()
    before = preserved_directories(leader)
    earlier, announced = incidents(cluster), _announced(cluster)
    run_restore(leader, "--to", dropped.target_time, "--force", "--stop-first")
    cluster.wait("the incident", lambda: incidents(cluster) - earlier)
    (name,) = incidents(cluster) - earlier
    story = json.loads(cluster.ctl("explain", name, "--format", "json"))
    assert (story["name"], story["verdict"]["cause"]) == (name, "restore_pending")
    assert "from the backup" in story["verdict"]["sentence"]
    run_restore(leader, "--undo")
    cluster.wait_until_healthy()
    story = json.loads(cluster.ctl("explain", name, "--format", "json"))
    assert (story["name"], story["verdict"]["cause"]) == (name, "restore_canceled")
    assert incidents(cluster) - earlier == _announced(cluster) - announced == {name}
    assert not dropped.after & set(cluster.writer.missing_rows())
    assert preserved_directories(leader) == before


@synchronous_with_pgbackrest
def test_accepted_restore_can_be_undone(
    cluster: ScenarioCluster, archived: Archive
) -> None:
    """BACK-12: the discarded history has its own backup and can be inspected later."""
    dropped, leader = DroppedTable(cluster), cluster.leader()
    run_restore(leader, "--to", dropped.target_time, "--force")
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    archived.back_up(leader)
    ((between,),) = cluster.sql(leader, "SELECT clock_timestamp() + '1.1 s'")
    is_later = f"SELECT clock_timestamp() > '{between}'"
    cluster.wait("a later time", lambda: cluster.sql(leader, is_later) == [(True,)])
    run_restore(leader, "--undo", "--force", "--stop-first")
    # The cluster starts a new timeline after the cancellation. The kept data must not have it.
    assert "Canceled the restore" in run_restore(leader, "--undo")
    cluster.wait_until_healthy()
    if cluster.leader() is not leader:
        # A switchover would be rejected if the other standby is the synchronous one.
        cluster.ctl("failover", SCOPE, "--candidate", leader.name, "--force")
        cluster.wait_until_healthy()
    output = run_restore(leader, "--undo", "--force")
    assert query_restored(leader, "SELECT to_regclass('precious')") is None
    output += run_restore(leader, "--accept")
    # The accepted data are those from before the restore, so both terms would mislead.
    assert "the restored data" not in output
    assert "the previous data" not in output
    cluster.wait_until_healthy()
    present = {row for (row,) in cluster.sql(leader, "SELECT id FROM regnal_demo")}
    assert dropped.before | dropped.after <= present

    for when, exists in (("--latest", False), (f"--to={between}", True)):
        side_directory = leader.directory / "beside"
        run_restore(leader, when, "--beside", str(side_directory))
        found = query_restored(leader, "SELECT to_regclass('precious')", side_directory)
        assert (found is not None) == exists
        run_restore(leader, "--remove", str(side_directory))


@synchronous_with_pgbackrest
@pytest.mark.parametrize("step", ["Restoring the backup", "Replaying WAL"])
def test_killed_pgbackrest_restore_can_be_rerun(
    cluster: ScenarioCluster, step: str
) -> None:
    kill_restore_and_rerun(cluster, step)


@asynchronous_with_barman
@pytest.mark.parametrize("step", ["Stopping PostgreSQL", "Restoring the backup"])
def test_killed_barman_restore_can_be_rerun(
    cluster: ScenarioCluster, step: str
) -> None:
    kill_restore_and_rerun(cluster, step)


def kill_restore_and_rerun(cluster: ScenarioCluster, step: str) -> None:
    dropped, leader = DroppedTable(cluster), cluster.leader()
    order = ("--stop-first",) if step == "Stopping PostgreSQL" else ()
    words = ("--to", dropped.target_time, "--force", *order)
    process = start_restore(leader, *words)
    assert process.stdout is not None
    for line in process.stdout:
        if step in line:
            break
    process.send_signal(signal.SIGKILL)
    process.wait()
    process.stdout.close()
    lock = ["flock", "-n", leader.data.with_name("data.restored.lock"), "true"]
    cluster.wait("the backup tool to exit", lambda: subprocess.call(lock) == 0)
    run_restore(leader, *words)
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    dropped.assert_undone(cluster, cluster.leader())
    assert cluster.ctl("list", SCOPE)


@asynchronous_with_barman
def test_restore_to_before_an_incident(cluster: ScenarioCluster) -> None:
    """BACK-11: a table is dropped after a failover, and the cluster is restored to
    before that failover.
    """
    lost, before = cluster.leader(), incidents(cluster)
    dropped = DroppedTable(cluster, drop_now=False)
    # The lost leader dates the incident by its last record, up to one HA cycle earlier.
    is_later = (
        f"SELECT clock_timestamp() > '{dropped.target_time}'::timestamptz + '6 s'"
    )
    cluster.wait("a later time", lambda: cluster.sql(lost, is_later) == [(True,)])
    cluster.cluster.kill(lost)
    leader = cluster.wait_for_another_leader(lost)
    cluster.cluster.start(lost)
    cluster.wait_until_healthy()
    dropped.drop_table(cluster)
    (incident,) = incidents(cluster) - before
    cluster.wait("the diagnosis", lambda: is_diagnosed(cluster, incident))
    run_restore(leader, "--before", incident, "--force")
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    dropped.assert_undone(cluster, leader)


@asynchronous_with_barman
def test_restore_to_an_abandoned_timeline(cluster: ScenarioCluster) -> None:
    """BACK-11: the target is on a timeline that an earlier restore abandoned."""
    first, leader = DroppedTable(cluster), cluster.leader()
    cluster.sql(leader, "CREATE TABLE IF NOT EXISTS written_later ()")
    cluster.wait_for_commits()
    ((later,),) = cluster.sql(leader, "SELECT clock_timestamp()::text")
    cluster.wait_for_commits()
    run_restore(leader, "--to", first.target_time, "--force")
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    first.assert_undone(cluster, leader)
    run_restore(leader, "--to", later, "--force")
    run_restore(leader, "--accept")
    cluster.wait_until_healthy()
    for member in cluster.members:
        assert cluster.sql(member, "SELECT count(*) FROM written_later") == [(0,)]


@asynchronous_with_barman
def test_successor_right_after_a_restore_has_the_restored_data(
    cluster: ScenarioCluster,
) -> None:
    dropped, leader = DroppedTable(cluster), cluster.leader()
    run_restore(leader, "--to", dropped.target_time, "--force")
    run_restore(leader, "--accept")
    cluster.cluster.kill(leader)
    successor = cluster.wait_for_another_leader(leader)
    dropped.assert_undone(cluster, successor)
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    dropped.assert_undone(cluster, leader)


@asynchronous_with_barman
def test_another_host_can_undo_the_restore_of_a_lost_host(
    cluster: ScenarioCluster,
) -> None:
    dropped, lost = DroppedTable(cluster), cluster.leader()
    run_restore(lost, "--to", dropped.target_time, "--force", "--stop-first")
    other = next(one for one in cluster.members if one is not lost)
    refused = start_restore(other, "--undo")
    assert (
        f"on the host of {lost.name}: run this command there"
        in refused.communicate()[0]
    )
    cluster.cluster.kill(lost)
    cluster.wait("its key to expire", lambda: not cluster.has_member_key(lost))
    run_restore(other, "--undo")
    cluster.cluster.start(lost)
    cluster.wait_until_healthy()
    assert not dropped.after & set(cluster.writer.missing_rows())
