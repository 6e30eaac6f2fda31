"""A sequence of routine operations on each DCS, compared with Patroni.

CTL-11, CTL-12, CTL-13, REST-13, CB-01, METRICS-01, P-COMPAT-03.
"""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.demo.binaries import unprivileged_user
from regnal.demo.ports import free_ports
from tests.contract import keys
from tests.contract.day import ClusterComparison, DCSAccess
from tests.contract.product import (
    SCOPE,
    ProductCluster,
    find_patroni,
    link_regnal_as_patroni,
)
from tests.servers.consul import ConsulCluster
from tests.servers.etcd import EtcdCluster
from tests.servers.kubernetes import LABELS, KubernetesCluster
from tests.servers.scratch import SCRATCH
from tests.servers.zookeeper import ZooKeeperEnsemble

pytestmark = [pytest.mark.server, pytest.mark.slow, pytest.mark.timeout(1500)]

NAMES = ("a1", "a2", "a3")

STANDBY_SCOPE = "branch"
"""The scope of a standby cluster that follows the first one."""

STANDBY_NAMES = ("b1", "b2")


AccessFactory = Callable[[str, Path], DCSAccess]
"""Returns the DCS access for a product, given its name and program directory."""


@contextlib.contextmanager
def etcd(folder: Path) -> Iterator[AccessFactory]:
    with EtcdCluster(folder, size=1, with_v2=True) as dcs:
        sections = {"etcd": {"hosts": dcs.hosts}}
        yield lambda *_: DCSAccess(lambda *_: sections, {}, keys.etcd_v2(dcs))


@contextlib.contextmanager
def etcd3(folder: Path) -> Iterator[AccessFactory]:
    with EtcdCluster(folder, size=1) as dcs:
        sections = {"etcd3": {"hosts": dcs.hosts}}
        yield lambda *_: DCSAccess(lambda *_: sections, {}, dcs.below)


@contextlib.contextmanager
def zookeeper(folder: Path) -> Iterator[AccessFactory]:
    with ZooKeeperEnsemble(folder, size=1) as dcs:
        sections = {"zookeeper": {"hosts": dcs.hosts}}
        yield lambda *_: DCSAccess(lambda *_: sections, {}, keys.zookeeper(dcs))


@contextlib.contextmanager
def consul(folder: Path) -> Iterator[AccessFactory]:
    with ConsulCluster(folder, size=1) as dcs:
        yield lambda *_: DCSAccess(
            lambda _, name: {"consul": dcs.section(name)}, {}, keys.consul(dcs)
        )


@contextlib.contextmanager
def kubernetes(folder: Path) -> Iterator[AccessFactory]:
    with KubernetesCluster(folder) as dcs:

        def access(product: str, _: Path) -> DCSAccess:
            account = dcs.account(product)
            file = folder / f"{product}.kubeconfig"
            file.write_text(account.kubeconfig)

            def delete_pod(name: str) -> None:
                account.request_as_admin(
                    "DELETE", f"pods/{name}", {"gracePeriodSeconds": 0}
                )

            def sections(scope: str, name: str) -> Mapping[str, Any]:
                section = account.section(name, scope)
                delete_pod(name)
                return {"kubernetes": section, "namespace": product}

            return DCSAccess(
                sections,
                {"KUBECONFIG": str(file)},
                keys.kubernetes(account),
                lambda scope, name: account.add_pod(
                    name, {**LABELS, "cluster-name": scope}
                ),
                delete_pod,
            )

        yield access


@contextlib.contextmanager
def raft(folder: Path) -> Iterator[AccessFactory]:
    """Embedded Raft, with two extra voters so that a single member still has a quorum."""
    with contextlib.ExitStack() as cleanup:

        def access(product: str, programs: Path) -> DCSAccess:
            home = folder / f"{product}-raft"
            home.mkdir()
            unprivileged_user().chown_tree(home)
            rings = {}
            for scope, names in ((SCOPE, NAMES), (STANDBY_SCOPE, STANDBY_NAMES)):
                voters = (f"{scope}-1", f"{scope}-2")
                rings[scope] = ring = raft_sections(home, (*names, *voters))
                for voter in voters:
                    file = home / f"{voter}.yml"
                    file.write_text(yaml.safe_dump(ring[voter]))
                    command = (programs / "patroni_raft_controller", file)
                    cleanup.enter_context(running(command, home / f"{voter}.log"))
            return DCSAccess(lambda scope, name: rings[scope][name], {}, None)

        yield access


def raft_sections(home: Path, names: tuple[str, ...]) -> dict[str, Any]:
    """Return the `raft` section of each host in one Raft cluster, by name."""
    ports = free_ports(len(names))
    hosts = {name: f"127.0.0.1:{port}" for name, port in zip(names, ports, strict=True)}
    return {
        name: {
            "raft": {
                "self_addr": host,
                "partner_addrs": [other for other in hosts.values() if other != host],
                "data_dir": str(home / name),
            }
        }
        for name, host in hosts.items()
    }


@contextlib.contextmanager
def running(command: tuple[Path, Path], log: Path) -> Iterator[None]:
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    try:
        yield
    finally:
        process.kill()
        process.wait()


DCS_BACKENDS = (etcd3, etcd, zookeeper, consul, kubernetes, raft)


@pytest.fixture
def folder() -> Iterator[Path]:
    made = Path(tempfile.mkdtemp(prefix="regnal-day-", dir=SCRATCH))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.mark.parametrize("dcs", DCS_BACKENDS, ids=lambda dcs: dcs.__name__)
def test_routine_operations_match_patroni(
    dcs: Callable[[Path], AbstractContextManager[AccessFactory]], folder: Path
) -> None:
    programs = find_patroni()
    if programs is None:
        pytest.skip("Patroni is not installed; run `make servers`")
    products = {"regnal": link_regnal_as_patroni(folder / "bin"), "peer": programs}
    with dcs(folder) as access, contextlib.ExitStack() as cleanup:
        access_by_product = {
            name: access(name, where) for name, where in products.items()
        }

        def sides(
            scope: str, names: tuple[str, ...], **dynamic: Any
        ) -> Iterator[ProductCluster]:
            for product, where in products.items():
                dcs_access = access_by_product[product]
                side = ProductCluster(
                    product,
                    where,
                    folder / f"{product}-{scope}",
                    partial(dcs_access.sections, scope),
                    names,
                    dcs_access.environment,
                    scope,
                    dynamic.get(product, {}),
                )
                cleanup.callback(side.kill_all)
                yield side

        day = ClusterComparison(sides(SCOPE, NAMES), access_by_product)
        run_planned_operations(day)
        remotes = {
            side.name: {
                "standby_cluster": {
                    "host": "127.0.0.1",
                    "port": side.members["a1"].postgres_port,
                    "create_replica_methods": ["basebackup"],
                }
            }
            for side in day.sides
        }
        standby = ClusterComparison(
            sides(STANDBY_SCOPE, STANDBY_NAMES, **remotes), access_by_product
        )
        run_standby_cluster(standby)
        run_stops_and_failures(day)
    differences = (*day.differences, *standby.differences)
    assert not differences, "\n".join(differences)


def run_planned_operations(day: ClusterComparison) -> None:
    """The leader is `a1` before and after."""
    for name in NAMES:
        day.start(name)
        day.settle(f"start of {name}", "a1")
    day.run_command("edit-config", "--force", "-p", "work_mem=8MB")
    day.settle("a parameter", "a1")
    day.run_command("edit-config", "--force", "-p", "max_connections=50")
    day.settle("a parameter that needs a restart", "a1")
    day.run_command("restart", SCOPE, "a2", "--force")
    day.settle("restart of a2", "a1", called="a2 on_restart replica")
    # Before the primary, after whose restart a standby may restart itself.
    day.run_command("restart", SCOPE, "a3", "--pending", "--force")
    day.settle("restart of a3", "a1", called="a3 on_restart replica")
    day.run_command("restart", SCOPE, "--pending", "--force")
    day.settle("restart of the primary", "a1", called="a1 on_restart primary")
    day.run_command("reload", SCOPE, "--force")
    day.settle("reload", "a1")
    day.run_command("pause", "--wait")
    day.settle("pause", "a1")
    day.run_command("resume", "--wait")
    day.settle("resume", "a1")
    day.run_command("switchover", "--candidate", "a2", "--force")
    day.settle("switchover", "a2")
    later = ("--scheduled", "2099-01-01T00:00+00:00", "--force")
    day.run_command("restart", SCOPE, "a1", *later)
    day.run_command("switchover", "--candidate", "a1", *later)
    day.settle("scheduling operations", "a2")
    day.run_command("flush", SCOPE, "a1", "restart", "--force")
    day.run_command("flush", SCOPE, "switchover", "--force")
    day.settle("flushing scheduled operations", "a2")
    day.run_command("restart", SCOPE, "a1", "--scheduled", soon(), "--force")
    day.settle("scheduled restart", "a2", called="a1 on_restart replica")
    day.run_command("switchover", "--candidate", "a3", "--scheduled", soon(), "--force")
    day.settle("scheduled switchover", "a3")
    day.run_command("failover", "--candidate", "a1", "--force")
    day.settle("failover", "a1")
    day.run_command("reinit", SCOPE, "a2", "--force", "--wait")
    day.settle("reinit", "a1")


def run_standby_cluster(standby: ClusterComparison) -> None:
    for name in STANDBY_NAMES:
        standby.start(name)
        standby.settle(f"{name} of a standby cluster", "b1", role="standby_leader")
    standby.run_command("promote-cluster", "--force")
    standby.settle("promotion of the standby cluster", "b1")
    for name in reversed(STANDBY_NAMES):
        standby.stop(name)


def run_stops_and_failures(day: ClusterComparison) -> None:
    # Either product may choose any of several equal standbys, so only one runs at first.
    day.stop("a3")
    day.run_command("edit-config", "--force", "-s", "synchronous_mode=true")
    day.settle("synchronous mode", "a1")
    day.start("a3")
    day.settle("an asynchronous standby", "a1")
    day.stop("a3")
    day.settle("stop of a3", "a1")
    day.kill_host("a1")
    day.settle("loss of the leader", "a2")
    day.start("a1")
    day.settle("return of the former leader", "a2")
    day.stop("a2")
    day.settle("stop of the leader", "a1")
    day.stop("a1")


def soon() -> str:
    """Return a time that is still in the future when the ctl program has started on a busy host."""
    return (datetime.now(UTC) + timedelta(seconds=20)).isoformat(timespec="seconds")
