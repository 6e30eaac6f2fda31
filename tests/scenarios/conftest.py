"""Fixtures for one cluster per module and DCS, restored to health before each test."""

from collections.abc import Iterator

import pytest

from regnal.demo.cluster import Amend, leave_unchanged
from tests.scenarios.journals import (
    Replays,
    assert_hash_chains_intact,
    assert_one_primary_at_a_time,
    assert_traces_are_valid,
)
from tests.servers.archives import Archive, archive
from tests.servers.consul import needs_consul
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.etcd import needs_etcd
from tests.servers.kubernetes import needs_kubernetes
from tests.servers.members import DCSControl, ScenarioCluster, running_cluster
from tests.servers.nats import needs_nats
from tests.servers.zookeeper import needs_zookeeper

PATRONI_COMPATIBLE_DCS = [
    pytest.param("etcd3", marks=needs_etcd),
    pytest.param("etcd", marks=[needs_etcd, pytest.mark.slow]),
    pytest.param("zookeeper", marks=[needs_zookeeper, pytest.mark.slow]),
    pytest.param("consul", marks=[needs_consul, pytest.mark.slow]),
    pytest.param("kubernetes", marks=[needs_kubernetes, pytest.mark.slow]),
]
"""DCS backends on which Patroni and Regnal members can share a cluster."""

ALL_DCS = [
    *PATRONI_COMPATIBLE_DCS,
    pytest.param("raft", marks=pytest.mark.slow),
    pytest.param("nats_kv", marks=[needs_nats, pytest.mark.slow]),
]


LIGHT_LOAD = {
    "regnal.demo.writer.COMMIT_INTERVAL": 0.02,
    "regnal.demo.writer.RECONNECT_DELAY": 0.1,
    "regnal.demo.cluster.POLL_INTERVAL": 0.1,
    "tests.servers.pgbouncer.TRANSACTION_INTERVAL": 0.02,
}


def only_with(**values: object) -> pytest.MarkDecorator:
    """Run a test with one value of each named fixture, instead of with all its parameters.

    Keep the tests with equal values together, because each change starts a new cluster.
    """
    case = pytest.param(*values.values())
    return pytest.mark.parametrize(list(values), [case], indirect=True)


@pytest.fixture
def full_load() -> None:
    """Do not slow the clients down, so that rows are in flight at every fault."""


@pytest.fixture(autouse=True)
def client_load(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Slow the clients down, which otherwise use more CPU time than the daemons."""
    is_real = request.node.get_closest_marker("server")
    if is_real and "full_load" not in request.fixturenames:
        for name, seconds in LIGHT_LOAD.items():
            monkeypatch.setattr(name, seconds)


@pytest.fixture(scope="module")
def dcs_name() -> str:
    """The DCS. Modules that test several parametrize this fixture."""
    return "raft"


@pytest.fixture(scope="module")
def dcs(
    dcs_name: str,
    backup_tool: str,
    synchronous: bool,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[DCSControl]:
    """A DCS. It depends on all cluster parameters, because a cluster cannot bootstrap with
    another one's keys.
    """
    with DCS_BACKENDS[dcs_name](tmp_path_factory.mktemp(dcs_name)) as switch:
        yield switch


@pytest.fixture(scope="module")
def synchronous(request: pytest.FixtureRequest) -> bool:
    """Asynchronous mode, unless a test parametrizes this fixture."""
    return bool(getattr(request, "param", False))


@pytest.fixture(scope="module")
def backup_tool(request: pytest.FixtureRequest) -> str:
    """pgBackRest, unless a test parametrizes this fixture."""
    return getattr(request, "param", "pgbackrest")


@pytest.fixture(scope="module")
def archived(backup_tool: str, dcs_name: str, synchronous: bool) -> Iterator[Archive]:
    """A WAL archive. It depends on all cluster parameters, so that each cluster gets
    its own.
    """
    with archive(backup_tool) as instance:
        yield instance


@pytest.fixture(scope="module")
def backed_up(shared_cluster: ScenarioCluster, archived: Archive) -> None:
    """Take a base backup."""
    archived.initialize(shared_cluster.leader())


@pytest.fixture(scope="module")
def modify() -> Amend:
    """Changes to the default member configuration. Modules override this fixture."""
    return leave_unchanged


@pytest.fixture(scope="module")
def shared_cluster(
    dcs: DCSControl, synchronous: bool, modify: Amend, request: pytest.FixtureRequest
) -> Iterator[ScenarioCluster]:
    """The module's cluster. Teardown checks for split-brain and for invalid traces."""
    failed_before = request.session.testsfailed
    with running_cluster(dcs, modify, synchronous=synchronous) as running:
        yield running
        for description, seconds in running.outages.items():
            print(f"\n  no commit for {seconds:6.2f} s: {description}", end="")  # noqa: T201
        if request.session.testsfailed > failed_before:
            running.keep_files = True
        try:
            assert_one_primary_at_a_time(running.members)
            assert_traces_are_valid(running.members)
        except AssertionError:
            running.keep_files = True
            raise


@pytest.fixture(scope="module")
def replays(shared_cluster: ScenarioCluster) -> Replays:
    return Replays(shared_cluster.members)


@pytest.fixture
def cluster(
    shared_cluster: ScenarioCluster, replays: Replays
) -> Iterator[ScenarioCluster]:
    """A healthy cluster; after the scenario its journals are verified and replayed."""
    shared_cluster.heal()
    yield shared_cluster
    try:
        assert_hash_chains_intact(shared_cluster.members)
        replays.assert_same()
    except AssertionError:
        shared_cluster.keep_files = True
        raise
