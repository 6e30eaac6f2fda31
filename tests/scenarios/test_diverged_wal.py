"""The commits that an automatic rewind discards can be read again (RWD-23)."""

import tempfile
from pathlib import Path

import pytest

from regnal.demo.cluster import Amend
from tests.scenarios.conftest import only_with
from tests.scenarios.restores import query_restored, run_restore
from tests.servers.archives import Archive, needs_barman, needs_pgbackrest
from tests.servers.etcd import needs_etcd
from tests.servers.members import ScenarioCluster, backends
from tests.servers.scratch import SCRATCH

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.usefixtures("backed_up"),
    needs_etcd,
    needs_barman,
    needs_pgbackrest,
]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def modify(archived: Archive) -> Amend:
    return archived.amend


@only_with(backup_tool="pgbackrest", synchronous=False)
def test_discarded_commits_are_read_with_pgbackrest(cluster: ScenarioCluster) -> None:
    lose_and_read(cluster)
    lose_and_read(cluster)  # on a timeline with a history, next to the first copy


@only_with(backup_tool="barman", synchronous=False)
def test_discarded_commits_are_read_with_barman(cluster: ScenarioCluster) -> None:
    lose_and_read(cluster)


def lose_and_read(cluster: ScenarioCluster) -> None:
    former = cluster.leader()
    timeline = cluster.timeline(former)
    for sender in backends(former, "walsender"):
        sender.suspend()
    cluster.sql(former, "CREATE TABLE only_here AS SELECT generate_series(1, 100)")
    cluster.cluster.kill(former)
    leader = cluster.wait_for_another_leader(former)
    cluster.heal()
    for member in (former, leader):
        assert cluster.sql(member, "SELECT to_regclass('only_here')") == [(None,)]

    (kept,) = former.directory.glob(f"data.unarchived/*/diverged-{timeline}-*")
    assert f"that the leader lacks in {kept}" in former.log.read_text()
    report = cluster.ctl("explain")
    assert f"keptthatWALin{kept}" in "".join(report.split()), report
    with tempfile.TemporaryDirectory(dir=SCRATCH) as parent:
        Path(parent).chmod(0o755)
        side = Path(parent, "lost")
        try:
            run_restore(
                former, "--latest", "--timeline", str(timeline), "--beside", str(side)
            )
            assert query_restored(former, "SELECT count(*) FROM only_here", side) == 100
        finally:
            run_restore(former, "--remove", str(side))
