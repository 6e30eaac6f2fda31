"""Early takeover with each DCS that supports it, in alternating synchronous modes."""

import time
from typing import NamedTuple

import pytest

from regnal.demo.cluster import Amend, DemoMember, Document
from tests.servers.consul import needs_consul
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    ScenarioCluster,
    journal_messages,
    last_record,
    wait_until_takeover_is_possible,
)
from tests.servers.nats import needs_nats
from tests.servers.zookeeper import needs_zookeeper

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.usefixtures("full_load"),
]

ROUNDS = 3


class TakeoverSetup(NamedTuple):
    dcs: str
    mode: str


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(TakeoverSetup(dcs, mode), marks=marks)
        for dcs, mode, marks in (
            ("etcd3", "on", needs_etcd),
            ("raft", "quorum", ()),
            ("zookeeper", "on", needs_zookeeper),
            ("consul", "quorum", needs_consul),
            ("nats_kv", "on", needs_nats),
        )
    ],
    ids="-".join,
)
def environment(request: pytest.FixtureRequest) -> TakeoverSetup:
    setup: TakeoverSetup = request.param
    return setup


@pytest.fixture(scope="module")
def dcs_name(environment: TakeoverSetup) -> str:
    return environment.dcs


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


@pytest.fixture(scope="module")
def modify(environment: TakeoverSetup) -> Amend:
    def let_standbys_take_over(_: DemoMember, document: Document) -> None:
        settings = {"synchronous_mode": environment.mode, "takeover_after": 2}
        document["bootstrap"]["dcs"] |= settings

    return let_standbys_take_over


def test_a_lost_leader_is_replaced_and_no_row_is_lost(
    cluster: ScenarioCluster, environment: TakeoverSetup
) -> None:
    for number in range(ROUNDS):
        victim = cluster.leader()
        wait_until_takeover_is_possible(cluster, victim)
        start_records = {member.name: last_record(member) for member in cluster.members}
        before = time.monotonic()
        cluster.cluster.kill(victim)
        successor = cluster.wait_for_another_leader(victim)
        assert journal_messages(
            successor, "takeover_due", start_records[successor.name]
        )
        cluster.wait_for_commits()
        cluster.record_outage(f"host lost, {'-'.join(environment)}, {number}", before)
        cluster.cluster.start(victim)
        cluster.wait_until_healthy()
        assert cluster.writer.missing_rows() == []
