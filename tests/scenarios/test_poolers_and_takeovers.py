"""Clients paused by PgBouncer resume, whatever is killed in any phase of a switchover
(POOL-04, TAKE-13, TAKE-14).
"""

import threading
import time
from collections.abc import Iterator

import pytest

from regnal.demo.cluster import Amend, DemoMember, Document
from regnal.messages.application_name import PLACEHOLDER
from tests.faults.lab import hold_for
from tests.faults.successor_faults import POLL_INTERVAL
from tests.scenarios.test_poolers import registered
from tests.scenarios.test_takeover import let_standbys_take_over
from tests.servers.members import ScenarioCluster, may_take_over
from tests.servers.pgbouncer import Clients, Pooler, needs_pgbouncer, pooler
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_pgbouncer]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


@pytest.fixture(scope="module")
def modify() -> Amend:
    def and_rebuild(member: DemoMember, document: Document) -> None:
        let_standbys_take_over(member, document)
        document["postgresql"]["remove_data_directory_on_diverged_timelines"] = True

    return and_rebuild


@pytest.fixture(scope="module")
def bouncer(shared_cluster: ScenarioCluster) -> Iterator[Pooler]:
    folder = shared_cluster.members[0].directory.parent / "pooler"
    with pooler(folder, shared_cluster) as running:
        yield running


def pause_dcs(cluster: ScenarioCluster, seconds: float) -> None:
    cluster.dcs.stop(cluster)
    hold_for(seconds)
    cluster.dcs.resume(cluster)


@pytest.mark.parametrize(
    ("victim", "phase"),
    [
        ("successor", "prepared"),
        ("daemon", "stopped"),
        ("agent", "held"),
        ("pgbouncer", "promoted"),
        ("store", "stopped"),
    ],
)
def test_clients_resume_within_ten_seconds(
    cluster: ScenarioCluster, bouncer: Pooler, victim: str, phase: str
) -> None:
    """The pooler agent and PgBouncer are restarted immediately. The DCS is down for
    three seconds.
    """
    former, successor = cluster.leader(), cluster.replicas()[0]
    files = successor.data / "postgresql.conf"
    phase_reached = {
        "held": lambda: bouncer.is_paused("app"),
        "stopped": lambda: not (former.data / "postmaster.pid").exists(),
        "prepared": lambda: PLACEHOLDER in files.read_text(),
        "promoted": lambda: not (successor.data / "standby.signal").exists(),
    }[phase]
    kill = {
        "successor": lambda: cluster.cluster.kill(successor),
        "daemon": lambda: cluster.cluster.kill_daemon(former),
        "agent": bouncer.agent.kill,
        "pgbouncer": bouncer.bouncer.kill,
        "store": lambda: pause_dcs(cluster, seconds=3),
    }[victim]
    cluster.wait("its registration", lambda: registered(cluster) != [])
    cluster.wait(
        "standbys that may take over",
        lambda: may_take_over(cluster, former) and not phase_reached(),
    )
    arguments = (
        "switchover",
        "--candidate",
        successor.name,
        "--force",
        "--hold",
        "must",
    )
    request = threading.Thread(target=cluster.cluster.ctl, args=arguments)

    with Clients(bouncer.dsn("app")) as clients:
        clients.wait_for_progress(cluster)
        request.start()
        end = time.monotonic() + TIMEOUT
        while not phase_reached():
            assert time.monotonic() < end
            time.sleep(POLL_INTERVAL)
        lost_at = time.monotonic()
        kill()
        bouncer.restart_exited()
        clients.wait_for_progress(cluster)
        cluster.outages[f"{victim} killed, {phase}"] = took = time.monotonic() - lost_at
        assert took < 10
    request.join()

    cluster.heal()
    assert cluster.writer.missing_rows() == []
