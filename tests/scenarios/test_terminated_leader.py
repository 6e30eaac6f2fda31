"""A leader whose WAL senders exit before its shutdown checkpoint, as at a host shutdown."""

import contextlib

import psutil
import pytest

from regnal.configuration.tree import Document
from regnal.demo.cluster import Amend, DemoMember
from tests.scenarios.test_takeover import (
    let_standbys_take_over,
)
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    synchronous_standbys,
    wait_until_takeover_is_possible,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


def archive_and_take_over(member: DemoMember, document: Document) -> None:
    """A server that archives ends with a WAL switch, which is larger than the lag limit."""
    let_standbys_take_over(member, document)
    parameters = document["postgresql"].setdefault("parameters", {})
    parameters |= {"archive_mode": "on", "archive_command": "true"}


@pytest.fixture(scope="module")
def modify() -> Amend:
    return archive_and_take_over


def test_synchronous_standby_does_not_wait_for_a_terminated_leader(
    cluster: ScenarioCluster,
) -> None:
    """SYNC-20: it is promoted while the former leader's member key still exists."""
    leader = cluster.leader()
    cluster.wait("two voters", lambda: len(synchronous_standbys(cluster)) == 2)
    wait_until_takeover_is_possible(cluster, leader)
    start_records = {member.name: last_record(member) for member in cluster.members}
    postmaster = psutil.Process(postmaster_pid(leader))
    for process in (postmaster, *postmaster.children()):
        with contextlib.suppress(psutil.NoSuchProcess):
            process.terminate()
    assert cluster.cluster.stop_daemon(leader) == 0

    successor = cluster.wait_for_another_leader(leader)
    members = cluster.cluster.get(successor, "cluster")["members"]
    assert leader.name in [member["name"] for member in members]
    assert journal_messages(successor, "peers_probed", start_records[successor.name])
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []
