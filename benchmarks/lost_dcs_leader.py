"""Measure the outage when the lost host ran both the primary and the leader of the DCS.

    python -m benchmarks.lost_dcs_leader [--rounds 3] [--dcs consul nats_kv]     (as root)

Each round bootstraps three members with the sample settings, and a DCS server on each member's
host. The primary is switched over to the host that leads the DCS, which then loses power without
closing a connection. The outage ends with the first commit on a session that was already open on
a standby, so it includes no timeout of a client. The run fails if an acknowledged row is lost.
"""

import argparse
import contextlib
import functools
import statistics
import sys
from dataclasses import replace
from typing import NamedTuple

import yaml

from benchmarks.cluster import DEFAULT_TIMINGS, Timings, wait_for
from benchmarks.lost_host import lose_primary, make_primary
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.raft.node import RaftNode
from regnal.bridges.dcs.raft.settings import raft_settings
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.cluster import DemoMember, Document
from tests.faults.consul_servers import ConsulOnHosts
from tests.faults.dcs_servers import (
    NONE,
    DCSOnHosts,
    Etcd2OnHosts,
    EtcdOnHosts,
    ServerSettings,
    ZooKeeperOnHosts,
)
from tests.faults.lab import CreateServers, DCSName, Lab, running_lab
from tests.faults.nats_servers import NatsOnHosts
from tests.servers.variations import Variation


class Setup(NamedTuple):
    description: str
    settings: ServerSettings = NONE
    timings: Timings = DEFAULT_TIMINGS


class Case(NamedTuple):
    title: str
    servers: type[DCSOnHosts] | None
    """None for embedded Raft."""

    default: Setup
    shortened: Setup | None
    """None if no setting helps."""


ZOOKEEPER_ELECTION = {
    "fastleader.minNotificationInterval": 200,
    "fastleader.maxNotificationInterval": 60_000,
}
"""ZooKeeper's defaults, which the servers of the tests lower."""

ETCD_DEFAULT = Setup("`election-timeout: 1000`")

CASES = {
    "etcd3": Case(
        "etcd, API v3",
        EtcdOnHosts,
        ETCD_DEFAULT,
        Setup(
            "`election-timeout: 500`, `heartbeat-interval: 50`",
            {"election-timeout": 500, "heartbeat-interval": 50},
        ),
    ),
    "etcd": Case(
        "etcd, API v2",
        Etcd2OnHosts,
        ETCD_DEFAULT,
        Setup(
            "Regnal's `ttl: 20`, `retry_timeout: 5`",
            timings=replace(DEFAULT_TIMINGS, ttl=20, retry_timeout=5),
        ),
    ),
    "consul": Case(
        "Consul",
        ConsulOnHosts,
        Setup("`raft_multiplier = 5`"),
        Setup("`raft_multiplier = 1`", {"performance": {"raft_multiplier": 1}}),
    ),
    "zookeeper": Case(
        "ZooKeeper",
        ZooKeeperOnHosts,
        Setup(
            "`tickTime=2000`, `syncLimit=5`",
            {"tickTime": 2000, "syncLimit": 5, "initLimit": 10, **ZOOKEEPER_ELECTION},
        ),
        Setup(
            "`tickTime=200`",
            {"tickTime": 200, "syncLimit": 5, "initLimit": 100, **ZOOKEEPER_ELECTION},
        ),
    ),
    "nats_kv": Case("NATS", NatsOnHosts, Setup("not configurable"), None),
    "raft": Case("Raft", None, Setup("`max_timeout: 1.2`"), None),
}


def measure_outage(case: Case, setup: Setup) -> float:
    """Run one round on a new cluster, and return the seconds without a commit."""
    dcs: DCSName | CreateServers = "raft"
    if case.servers is not None:
        dcs = functools.partial(case.servers, settings=setup.settings)
    with running_lab(
        dcs,
        _use_sample_settings,
        synchronous=True,
        variations={Variation.COLOCATED_DCS},
        timings=setup.timings,
    ) as lab:
        _, outage = lose_primary(lab, _move_primary_to_dcs_leader(lab))
        lab.scenario.wait_for_commits()
        if missing := lab.scenario.writer.missing_rows():
            sys.exit(f"{case.title}: {len(missing)} acknowledged rows were lost")
    print(f"{case.title}, {setup.description}: {outage:.1f} s", file=sys.stderr)
    return outage


def _use_sample_settings(member: DemoMember, document: Document) -> None:
    document["bootstrap"]["dcs"] |= RECOMMENDED_SETTINGS


def _move_primary_to_dcs_leader(lab: Lab) -> DemoMember:
    """Return the member that leads both, after the cluster has settled."""
    for _ in range(5):
        make_primary(lab, target := _find_dcs_leader(lab))
        if lab.scenario.leader() is target is _find_dcs_leader(lab):
            return target
    sys.exit("could not move the primary to the host that leads the DCS")


def _find_dcs_leader(lab: Lab) -> DemoMember:
    if lab.external_dcs is not None:
        address = lab.external_dcs.leader().address
    else:
        address = _find_raft_leader(lab.scenario.members[0])
    return next(one for one in lab.scenario.members if one.host == address)


def _find_raft_leader(member: DemoMember) -> str:
    """Return the Raft leader's address, as an observer sees it."""
    section = yaml.safe_load(member.configuration.read_text())["raft"]
    node = RaftNode(raft_settings(section, observer=True), boottime)
    with contextlib.closing(node):
        node.start()
        wait_for("the Raft leader", 30, lambda: node.in_contact)
        assert node._raft is not None
        return str(node._raft._getLeader().host)


def _cells(case: Case, setup: Setup | None, rounds: int) -> str:
    if setup is None:
        return "none |"
    outages = sorted(measure_outage(case, setup) for _ in range(rounds))
    spread = f"{outages[0]:.1f} to {outages[-1]:.1f}"
    return f"{setup.description} | {statistics.median(outages):.1f} s ({spread})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, choices=range(1, 21), default=3)
    parser.add_argument("--dcs", nargs="+", choices=CASES, default=list(CASES))
    options = parser.parse_args()
    print("| DCS | Default timing | Outage | Shorter timing | Outage |")
    print("| --- | --- | --- | --- | --- |", flush=True)
    for case in map(CASES.__getitem__, options.dcs):
        default = _cells(case, case.default, options.rounds)
        shortened = _cells(case, case.shortened, options.rounds)
        print(f"| {case.title} | {default} | {shortened} |", flush=True)


if __name__ == "__main__":
    main()
