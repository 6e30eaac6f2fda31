"""A package upgrade replaces the files of a running cluster of the last release."""

import io
import json
import signal
import tarfile
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
import urllib3
import yaml

from regnal.demo.cluster import (
    DemoCluster,
    DemoMember,
    Document,
    leave_unchanged,
    member_pids,
)
from tests.released.installation import (
    installed_release,
    upgrade,
)
from tests.scenarios.journals import (
    assert_hash_chains_intact,
    assert_one_primary_at_a_time,
)
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    TIMEOUT,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    running_cluster,
    synchronous_standbys,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]

STOP_WITHOUT_REPLAY = DemoCluster.stop
"""The method before `tests/left_journals.py` wraps it. The release's actors wrote these
journals, and some of their decisions have since been changed on purpose.
"""


def test_a_cluster_stays_available_during_an_upgrade_in_place(tmp_path: Path) -> None:
    with (
        DCS_BACKENDS["etcd3"](tmp_path) as dcs,
        installed_release() as site_packages,
        running_cluster(
            dcs, send_heartbeats, synchronous=True, kind=pair_from(site_packages)
        ) as cluster,
    ):
        cluster.keep_files = True
        cluster.wait_until_healthy()
        upgrade(site_packages)

        check_reload(cluster)
        check_switchover(cluster)
        check_guard_restart(cluster)
        check_routes(cluster)
        check_rolling_restart(cluster)
        check_routes(cluster)

        assert_hash_chains_intact(cluster.members)
        assert_one_primary_at_a_time(cluster.members)
        for member in cluster.members:
            assert "Traceback" not in member.log.read_text()
        cluster.keep_files = False


@pytest.mark.parametrize("synchronous", [False, True])
def test_members_are_upgraded_and_downgraded_one_at_a_time(tmp_path, synchronous):
    modify = send_heartbeats if synchronous else leave_unchanged
    upgraded = set()
    with (
        DCS_BACKENDS["etcd3"](tmp_path) as dcs,
        installed_release() as site_packages,
    ):

        class RollingPair(pair_from(site_packages)):
            def daemon_command(self, member):
                if member.name in upgraded:
                    return DemoCluster.daemon_command(self, member)
                return super().daemon_command(member)

        with running_cluster(
            dcs, modify, synchronous=synchronous, kind=RollingPair
        ) as cluster:
            for _ in ("upgrade", "downgrade", "upgrade"):
                for member in (*cluster.replicas(), cluster.leader()):
                    cluster.cluster.stop_daemon(member)
                    upgraded ^= {member.name}
                    cluster.cluster.start(member)
                    cluster.wait_until_healthy()
                    wait_for_the_voter(cluster, synchronous)
                check_switchover(cluster)
                wait_for_the_voter(cluster, synchronous)

            leader = cluster.leader()
            assert (
                cluster.cluster.get(leader, "patroni")["term"]["holder"] == leader.name
            )
            assert cluster.writer.missing_rows() == []
            for member in cluster.members:
                log = member.log.read_text()
                assert "Traceback" not in log
                assert "Ignoring" not in log


def wait_for_the_voter(cluster: ScenarioCluster, is_synchronous: bool) -> None:
    cluster.wait(
        "the synchronous standby",
        lambda: bool(synchronous_standbys(cluster)) == is_synchronous,
    )


def send_heartbeats(_: DemoMember, document: Document) -> None:
    """Enable takeovers, so that the released daemon orders heartbeats from the new guard."""
    document["bootstrap"]["dcs"]["takeover_after"] = 10


def pair_from(site_packages: Path) -> type[DemoCluster]:
    """Return a kind of cluster that has two members and runs from this installation."""

    class InstalledPair(DemoCluster):
        stop = STOP_WITHOUT_REPLAY

        def __init__(self, plan, amend) -> None:
            super().__init__(plan, 2, amend)

        def daemon_command(self, member: DemoMember) -> tuple[str, ...]:
            command = super().daemon_command(member)
            return ("env", f"PYTHONPATH={site_packages}", *command)

    return InstalledPair


def check_reload(cluster: ScenarioCluster) -> None:
    for member in cluster.members:
        document = yaml.safe_load(member.configuration.read_text())
        document["postgresql"]["parameters"]["work_mem"] = "5MB"
        cluster.cluster.configure(member, document)
        cluster.cluster.signal_daemon(member, signal.SIGHUP)
    cluster.wait(
        "the reloaded parameter",
        lambda: all(
            cluster.sql(member, "SHOW work_mem") == [("5MB",)]
            for member in cluster.members
        ),
    )


def check_switchover(cluster: ScenarioCluster) -> None:
    (candidate,) = cluster.replicas()
    cluster.ctl("switchover", "--candidate", candidate.name, "--force")
    cluster.wait_until_healthy()
    assert cluster.leader() is candidate


def check_guard_restart(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    cluster.wait("heartbeats", lambda: last_message(leader, "beats_begun") > 0)
    before = last_record(leader)
    (killed,) = guards_of(leader)
    killed.kill()
    cluster.wait(
        "a new, armed guard",
        lambda: bool(journal_messages(leader, "guard_armed", before)),
    )
    assert guards_of(leader) not in ([], [killed])
    armed = last_message(leader, "guard_armed")
    cluster.wait(
        "heartbeats from the new guard",
        lambda: last_message(leader, "beats_begun") > armed,
    )
    cluster.wait_until_healthy()
    assert cluster.leader() is leader


def check_routes(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    for member in cluster.members:
        stream = get(cluster, member, "events?follow=false").decode()
        events = [
            json.loads(line.removeprefix("data:"))
            for line in stream.splitlines()
            if line.startswith("data:")
        ]
        elected = [one for one in events if "leader.elected" in one["type"]]
        assert member.name in [one["subject"] for one in elected]

        bundle = io.BytesIO(get(cluster, member, "journal?whole=true"))
        with tarfile.open(fileobj=bundle) as archive:
            (journal,) = json.load(archive.extractfile("manifest.json"))["journals"]
        assert journal["member"] == member.name
        assert journal["files"]

        assert b"<script>" in get(cluster, member, "ui")
    report = json.loads(get(cluster, leader, "explain"))
    (former,) = cluster.replicas()
    assert report["verdict"]["cause"] == "switchover"
    assert (report["former"], report["leader"]) == (former.name, leader.name)


def check_rolling_restart(cluster: ScenarioCluster) -> None:
    """Follow "Upgrade Regnal" in docs/operate.md."""
    leader = cluster.leader()
    timeline = cluster.timeline(leader)
    postmasters = [postmaster_pid(member) for member in cluster.members]
    (former_guard,) = guards_of(leader)

    cluster.ctl("pause", "--wait")
    for member in cluster.members:
        assert cluster.cluster.stop_daemon(member) == 0
        cluster.cluster.start(member)
        cluster.wait(
            f"the new daemon of {member.name}",
            lambda member=member: cluster.cluster.status(member, "health") == 200,
        )
    cluster.wait_until_healthy()
    before = last_record(leader)
    cluster.ctl("resume", "--wait")
    cluster.wait(
        "an armed guard", lambda: bool(journal_messages(leader, "guard_armed", before))
    )
    cluster.wait(
        "the former guard's exit", lambda: former_guard not in guards_of(leader)
    )
    cluster.wait_until_healthy()

    assert cluster.leader() is leader
    assert cluster.timeline(leader) == timeline
    assert [postmaster_pid(member) for member in cluster.members] == postmasters


def last_message(member: DemoMember, kind: str) -> int:
    """Return the record number of the last message of this kind, or 0."""
    return max((message["n"] for message in journal_messages(member, kind)), default=0)


def guards_of(member: DemoMember) -> list[psutil.Process]:
    guards = []
    for pid in member_pids(member):
        with suppress(psutil.Error):
            process = psutil.Process(pid)
            if any(word.endswith("guard_process.py") for word in process.cmdline()):
                guards.append(process)
    return guards


def get(cluster: ScenarioCluster, member: DemoMember, path: str) -> bytes:
    # `GET /explain` responds with 503 while the daemon runs an explanation of its own.
    busy = urllib3.Retry(
        8, connect=0, read=0, status_forcelist=[503], backoff_factor=0.5
    )
    with urllib3.PoolManager(retries=busy, timeout=TIMEOUT) as http:
        response = http.request("GET", cluster.cluster.url(member, path))
    assert response.status == 200, response.data
    return response.data
