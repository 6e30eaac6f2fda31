"""One small Regnal cluster and one Patroni cluster, shared by the tests in this
package.
"""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.contract.product import (
    ProductCluster,
    find_patroni,
    link_regnal_as_patroni,
    running,
)
from tests.servers.etcd import EtcdCluster
from tests.servers.scratch import SCRATCH


@pytest.fixture(scope="package")
def environment() -> Iterator[Path]:
    """A directory that the PostgreSQL user can enter, with a path short enough for
    sockets.
    """
    made = Path(tempfile.mkdtemp(prefix="regnal-contract-", dir=SCRATCH))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.fixture(scope="package")
def etcd(environment: Path) -> Iterator[EtcdCluster]:
    with EtcdCluster(environment, size=1) as dcs:
        yield dcs


@pytest.fixture(scope="package")
def regnal_cluster(environment: Path, etcd: EtcdCluster) -> Iterator[ProductCluster]:
    programs, folder = (
        link_regnal_as_patroni(environment / "bin"),
        environment / "regnal",
    )
    side = ProductCluster(
        "regnal", programs, folder, lambda _: {"etcd3": {"hosts": etcd.hosts}}
    )
    with running(side):
        yield side


@pytest.fixture(scope="package")
def patroni_cluster(environment: Path, etcd: EtcdCluster) -> Iterator[ProductCluster]:
    programs = find_patroni()
    if programs is None:
        pytest.skip("Patroni is not installed; run `make servers`")
    folder = environment / "peer"
    side = ProductCluster(
        "peer", programs, folder, lambda _: {"etcd3": {"hosts": etcd.hosts}}
    )
    with running(side):
        yield side
