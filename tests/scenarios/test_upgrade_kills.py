"""The command, a daemon or a host is killed at every step of an upgrade (UPG-02 to UPG-05).

All cases share one cluster. An upgrade that survives is undone for the next case.
"""

import subprocess
import sys
import time
from datetime import UTC, datetime

import pytest
import urllib3

from regnal.bridges.postgres.upgrade.workspace import Workspace
from tests.scenarios.upgrades import data_version, upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.members import TIMEOUT, postmaster_pid, synchronous_standbys
from tests.servers.postgres import needs_versions

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_etcd,
    needs_versions(15, 18),
]


def pg_upgrade_runs_server(leader, data):
    has_begun = (Workspace(leader.data).stage / "old-configuration").exists()
    return has_begun and (data / "postmaster.pid").exists()


STEPS = {
    "preparing": lambda site, leader: Workspace(leader.data).new.exists(),
    "stopped": lambda site, leader: postmaster_pid(leader) == 0,
    "dumping": lambda site, leader: pg_upgrade_runs_server(leader, leader.data),
    "restoring": lambda site, leader: pg_upgrade_runs_server(
        leader, Workspace(leader.data).new
    ),
    "linked": lambda site, leader: (leader.data / "global/pg_control.old").exists(),
    "staged": lambda site, leader: (
        Workspace(leader.data).complete_marker.exists() or data_version(leader) == 18
    ),
    "swapping": lambda site, leader: data_version(leader) != 15,
    "started": lambda site, leader: (
        data_version(leader) == 18 and postmaster_pid(leader) != 0
    ),
    "linking-standby": lambda site, leader: any(
        Workspace(one.data).new.exists() or data_version(one) == 18
        for one in site.scenario.members
        if one is not leader
    ),
}


BEFORE_THE_COMMIT = ("preparing", "stopped", "dumping", "restoring", "linked")


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    with upgrade_site(tmp_path_factory.mktemp("etcd"), 15, 18) as site:
        yield site


@pytest.fixture
def site(shared_site):
    scenario = shared_site.scenario
    if shared_site.record().get("step") == "upgraded":
        scenario.ctl("upgrade", "--undo", "--force")
        shared_site.forget_lost_rows()
    scenario.heal()
    scenario.wait("two voters", lambda: len(synchronous_standbys(scenario)) == 2)
    shared_site.rows_before = set(scenario.writer.acknowledged) - shared_site.lost
    return shared_site


def request_upgrade(site, leader, held):
    """Write the record as the command does, without repeating its checks."""
    cluster, previous = site.scenario.cluster, site.record()
    record = dict.fromkeys(previous) | {
        "step": "switching",
        "began": datetime.now(UTC).isoformat(),
        "by": "a test",
        "leader": leader.name,
        "held": held.name,
        "old_version": 15,
        "new_version": 18,
        "standby_wait": 30.0,
        "old_system": cluster.get(leader, "patroni")["database_system_identifier"],
        "timeline": previous.get("timeline", 0),
    }
    response = urllib3.request(
        "PATCH", cluster.url(leader, "config"), json={"upgrade": record}
    )
    assert response.status == 200, response.data
    return record["began"]


def wait_for_step(site, leader, step):
    deadline = time.monotonic() + TIMEOUT
    while not STEPS[step](site, leader):
        assert time.monotonic() < deadline, site.record()
        time.sleep(0.001)  # some steps last only milliseconds


def assert_one_version_with_all_rows(site, began):
    scenario = site.scenario

    def is_decided():
        record = site.record()
        return record.get("began") == began and record["step"] != "switching"

    scenario.wait("the commit or the rollback", is_decided)
    scenario.wait_for_commits()
    if site.record()["step"] == "failed":
        scenario.wait_until_healthy()
        site.assert_intact(15)
        return
    scenario.ctl("upgrade", "--to", "18")
    upgraded = [one for one in scenario.members if one is not site.held()]
    site.assert_intact(18, *upgraded)
    site.assert_amcheck_is_clean(*upgraded)


KILLS = [
    (role, ("daemon", "host")[(number + offset) % 2], step)
    for offset, role in enumerate(("standby", "leader"))
    for number, step in enumerate(STEPS)
]
"""Every pair of a role, a victim and a step occurs."""


@pytest.mark.parametrize(("role", "victim", "step"), KILLS)
def test_upgrade_survives_a_kill(site, role, victim, step):
    scenario, cluster = site.scenario, site.scenario.cluster
    leader, (standby, held) = scenario.leader(), scenario.replicas()
    member = leader if role == "leader" else standby
    began = request_upgrade(site, leader, held)
    wait_for_step(site, leader, step)
    if victim == "daemon":
        cluster.kill_daemon(member)
    else:
        cluster.kill(member)
        if member is leader and step in BEFORE_THE_COMMIT:
            scenario.wait_for_another_leader(leader)
    cluster.start(member)
    assert_one_version_with_all_rows(site, began)


def test_upgrade_survives_the_loss_of_the_command(site):
    """The command has no part in the steps after it has written the record."""
    leader = site.scenario.leader()
    main = "from regnal.cli.ctl.commands import main; main()"
    arguments = ("-c", leader.configuration, "upgrade", "--to", "18", "--force")
    with subprocess.Popen([sys.executable, "-c", main, *arguments]) as command:
        try:
            wait_for_step(site, leader, "preparing")
        finally:
            command.kill()
    assert_one_version_with_all_rows(site, site.record()["began"])
    assert site.record()["step"] == "upgraded"
