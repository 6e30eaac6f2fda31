"""A DCS that loses data while no member is running."""

import contextlib
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from regnal.demo.binaries import DemoFailed
from regnal.demo.cluster import DemoMember
from tests.scenarios.journals import assert_one_primary_at_a_time
from tests.servers.etcd import EtcdCluster, back_up, needs_etcd, restore
from tests.servers.members import (
    ExternalDCS,
    journal_messages,
    last_record,
    running_cluster,
    synchronous_standbys,
)
from tests.servers.tcp_proxy import TcpProxy

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


def has_deferred(member: DemoMember, after: int) -> bool:
    """Return True if the member has stayed out of an election because of its `sync` key."""
    reasons = (
        message["data"].get("reason") or {}
        for message in journal_messages(member, "candidacy_judged", after)
    )
    # The second applies if the other standby has already written its key back.
    codes = ("SYNC_MAY_BE_OUTDATED", "CANDIDATE_NOT_SYNCHRONOUS")
    return any(reason.get("code") in codes for reason in reasons)


def test_standby_that_only_the_backup_lists_is_not_promoted(tmp_path: Path) -> None:
    """KNOW-06: the last synchronous standby is kept from the DCS until the stale one has
    decided, so that it cannot win by being faster.
    """
    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path, size=1, syncs=True))
        (server,) = etcd.servers
        proxies: dict[str, TcpProxy] = {}

        def section(name: str) -> dict[str, object]:
            if name not in proxies:
                proxies[name] = stack.enter_context(TcpProxy(server.client_port))
            return {"hosts": [proxies[name].host], "use_proxies": True}

        dcs = ExternalDCS("etcd3", section, etcd.servers)
        cluster = stack.enter_context(running_cluster(dcs, synchronous=True))
        leader, replicas = cluster.leader(), cluster.replicas()
        cluster.wait("a standby in sync", lambda: bool(synchronous_standbys(cluster)))
        (listed,) = synchronous_standbys(cluster)
        stale, current = sorted(replicas, key=lambda member: member.name != listed)
        cluster.wait_for_commits()

        back_up(etcd, tmp_path / "backup")
        cluster.cluster.kill(stale)
        cluster.wait(
            "another standby in sync",
            lambda: synchronous_standbys(cluster) == [current.name],
        )
        cluster.wait_for_commits(100)
        cluster.cluster.kill(leader)
        cluster.cluster.kill(current)
        restore(etcd, tmp_path / "backup")
        etcd.wait_until_ready()
        assert listed in etcd.below("/")["service/demo/sync"]

        cluster.cluster.start(current)
        cluster.wait("its start", lambda: cluster.is_in_recovery(current) is True)
        proxies[current.name].pause()
        start_record = last_record(stale)
        cluster.cluster.start(stale)
        cluster.wait(
            "the decision of the stale standby",
            lambda: has_deferred(stale, start_record) or cluster.accepts_writes(stale),
        )
        proxies[current.name].resume()

        elected = cluster.leader()
        assert cluster.writer.missing_rows() == []
        assert elected is current
        assert_one_primary_at_a_time(cluster.members)


@pytest.mark.parametrize(
    ("has_same_timeline", "recovers"), [(False, True), (True, True), (False, False)]
)
def test_members_keep_their_commits_if_an_empty_one_bootstraps_from_a_backup(
    tmp_path: Path, has_same_timeline: bool, recovers: bool
) -> None:
    """If the timeline numbers are equal, a rebuild would take the place of the rewind."""

    def allow_rebuilds(member, document):
        document["postgresql"]["remove_data_directory_on_rewind_failure"] = True

    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path, size=1, syncs=True))
        back_up(etcd, tmp_path / "empty")
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        cluster = stack.enter_context(
            running_cluster(dcs, allow_rebuilds, synchronous=True)
        )
        leader, (emptied, standby) = cluster.leader(), cluster.replicas()
        cluster.wait_for_commits()
        cluster.cluster.stop_daemon(emptied)
        backup = emptied.data.rename(emptied.directory / "backup")
        cluster.wait_for_commits(100)
        if has_same_timeline:
            cluster.wait(
                "the voter", lambda: synchronous_standbys(cluster) == [standby.name]
            )
            cluster.ctl("switchover", "demo", "--candidate", standby.name, "--force")
            leader, standby = standby, leader
            cluster.wait(
                "the voter", lambda: synchronous_standbys(cluster) == [standby.name]
            )
            cluster.wait_for_commits(100)
        cluster.writer.stop()
        cluster.cluster.stop_daemon(standby)
        cluster.cluster.kill(leader)
        restore(etcd, tmp_path / "empty")
        etcd.wait_until_ready()

        document = yaml.safe_load(emptied.configuration.read_text())
        document["bootstrap"]["method"] = "copy"
        document["bootstrap"]["copy"] = {
            "command": f"{shutil.which('cp')} -a {backup} {emptied.data}",
            "no_params": True,
        }
        if recovers:
            document["bootstrap"]["copy"]["recovery_conf"] = {
                "restore_command": "false"
            }
        else:
            (backup / "standby.signal").unlink()
        cluster.cluster.configure(emptied, document)
        cluster.cluster.start(emptied)
        assert cluster.leader() is emptied
        for member in (leader, standby):
            cluster.cluster.start(member)
        cluster.wait(
            "the reason on both members",
            lambda: cluster.ctl("list").count("bootstrapped again") == 2,
        )

        cluster.cluster.stop_daemon(emptied)
        cluster.wait("the old data", lambda: cluster.is_in_recovery(leader) is True)
        cluster.wait(
            "the failover",
            lambda: (
                cluster.cluster.ctl(
                    "failover", "demo", "--candidate", leader.name, "--force"
                ).returncode
                == 0
            ),
        )
        assert cluster.leader() is leader
        assert cluster.writer.missing_rows() == []


def test_data_survive_a_second_cluster_of_an_empty_member(tmp_path: Path) -> None:
    """The limit of KNOW-05 in docs/safety.md, and the recovery in docs/troubleshoot.md."""
    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path, size=1, syncs=True))
        back_up(etcd, tmp_path / "empty")
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        cluster = stack.enter_context(running_cluster(dcs, synchronous=True))
        leader, (emptied, standby) = cluster.leader(), cluster.replicas()
        cluster.wait_for_commits()
        cluster.writer.stop()
        cluster.cluster.stop_daemon(emptied)
        shutil.rmtree(emptied.data)
        cluster.cluster.kill(standby)
        cluster.cluster.signal_daemon(leader, signal.SIGSTOP)
        restore(etcd, tmp_path / "empty")
        etcd.wait_until_ready()

        cluster.cluster.start(emptied)
        cluster.wait(
            "the second cluster",
            lambda: cluster.cluster.status(emptied, "primary") == 200,
        )
        cluster.cluster.signal_daemon(leader, signal.SIGCONT)
        with pytest.raises(DemoFailed, match=f"{leader.name} exited with status 1"):
            cluster.wait("the exit of the former leader's daemon", lambda: False)
        assert "system ID mismatch" in leader.log.read_text()
        cluster.cluster.forget(leader)
        assert not cluster.accepts_writes(leader)

        cluster.cluster.stop_daemon(emptied)
        regnalctl = Path(sys.executable).with_name("regnalctl")
        subprocess.run(
            [regnalctl, "-c", leader.configuration, "remove", "demo"],
            input="demo\nYes I am aware\n",
            text=True,
            check=True,
        )
        cluster.cluster.start(leader)
        assert cluster.leader() is leader
        assert cluster.writer.missing_rows() == []


def test_restarted_primary_keeps_its_key_and_restores_the_history(tmp_path) -> None:
    """ELEC-21: the backup names the current leader, but predates two promotions."""
    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path, size=1, syncs=True))
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        cluster = stack.enter_context(running_cluster(dcs))
        leader, other = cluster.leader(), cluster.replicas()[0]
        back_up(etcd, tmp_path / "backup")
        for candidate in (other, leader):
            cluster.ctl("switchover", "demo", "--candidate", candidate.name, "--force")
            cluster.wait("two streaming standbys", cluster.cluster.is_complete)
        history = etcd.below("/")["service/demo/history"]
        for member in cluster.members:
            cluster.cluster.kill_daemon(member)
        restore(etcd, tmp_path / "backup")
        etcd.wait_until_ready()
        assert "service/demo/history" not in etcd.below("/")
        start_record = last_record(leader)

        for member in cluster.members:
            cluster.cluster.start(member)

        cluster.wait(
            "the history",
            lambda: etcd.below("/").get("service/demo/history") == history,
        )
        assert cluster.leader() is leader
        assert not list(journal_messages(leader, "release_leader", start_record))
