"""A fault injection lab: members on separate hosts, with three DCS servers or Raft.

Faults are realistic: a power failure also cuts the network, links drop packets
silently, and disk space and memory run out.
"""

import contextlib
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import psutil

from benchmarks.cluster import Timings
from regnal.demo.binaries import postgres_directory, unprivileged_user
from regnal.demo.cluster import (
    SCOPE,
    Amend,
    ClusterPlan,
    DemoCluster,
    DemoHost,
    DemoMember,
    Document,
    leave_unchanged,
    member_pids,
)
from regnal.demo.writer import DemoWriter
from regnal.journal.paths import list_segments
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story
from tests.faults.certificates import Certificates
from tests.faults.dcs_servers import (
    CLIENT_PORT,
    FAULTS,
    DCSOnHosts,
    EtcdOnHosts,
    ZooKeeperOnHosts,
)
from tests.faults.kubernetes_servers import KubernetesOnHosts
from tests.faults.network import Network, NetworkHost
from tests.servers.members import EmbeddedRaft, ScenarioCluster
from tests.servers.scratch import SCRATCH
from tests.servers.variations import Variation, in_operation, varied_cluster

TTL, LOOP_WAIT, RETRY_TIMEOUT = 20, 2, 5
SHORT_TIMINGS = Timings("short", TTL, LOOP_WAIT, RETRY_TIMEOUT)
KEEP_VARIABLE = "REGNAL_KEEP_LABS"
"""Set this environment variable to keep logs and journals for debugging."""

DCSName = Literal["etcd3", "zookeeper", "raft", "kubernetes", "kubernetes-endpoints"]
CreateServers = Callable[[Path, list[NetworkHost]], DCSOnHosts]
"""A function of the servers' directory and hosts."""

READY_TIMEOUT = 30.0

DCS_LATENCY = 1.0
"""Seconds for a round trip to the DCS with `Variation.DCS_LATENCY`."""

ETCD_ONLY = frozenset({Variation.DCS_LATENCY, Variation.DCS_ACCOUNT})


@dataclass
class Lab:
    """A cluster and its network, with methods that inject faults."""

    scenario: ScenarioCluster
    network: Network
    hosts: dict[str, NetworkHost]
    external_dcs: DCSOnHosts | None
    """None if the members use embedded Raft."""

    directory: Path
    timings: Timings
    clocks: dict[str, Path] = field(default_factory=dict)
    """For each member, the file that contains its clock offset in seconds."""

    measurements: dict[str, str] = field(default_factory=dict)

    @property
    def cluster(self) -> DemoCluster:
        return self.scenario.cluster

    @property
    def servers(self) -> DCSOnHosts:
        assert self.external_dcs is not None, "this requires an external DCS"
        return self.external_dcs

    @property
    def etcd(self) -> EtcdOnHosts:
        assert isinstance(self.external_dcs, EtcdOnHosts), "this needs etcd"
        return self.external_dcs

    @property
    def dcs_hosts(self) -> list[NetworkHost]:
        return self.external_dcs.hosts if self.external_dcs is not None else []

    def others(self, member: DemoMember) -> list[NetworkHost]:
        return [host for name, host in self.hosts.items() if name != member.name]

    def cut_from_dcs(self, member: DemoMember) -> None:
        host = self.hosts[member.name]
        if (
            host in self.dcs_hosts
        ):  # replication and the DCS's own traffic must continue
            host.drop_incoming(f"tcp sport {CLIENT_PORT}")
            host.drop_outgoing(f"tcp dport {CLIENT_PORT}")
        else:
            self.network.cut(host, *self.dcs_hosts)

    def cut_from_members(self, member: DemoMember) -> None:
        self.network.cut(self.hosts[member.name], *self.others(member))

    def lose_host(self, member: DemoMember) -> None:
        """Simulate a power failure: disconnect the host, then kill its processes."""
        host = self.hosts[member.name]
        host.unplug()
        self.cluster.kill(member)
        if host in self.dcs_hosts:
            self.servers.kill_on(host)

    def shut_down_host(self, member: DemoMember) -> None:
        """Stop the daemon and then the host's DCS server cleanly, and disconnect it."""
        host = self.hosts[member.name]
        self.cluster.stop_daemon(member)
        if host in self.dcs_hosts:
            self.servers.terminate_on(host)
        self.lose_host(member)

    def isolate(self, member: DemoMember) -> None:
        """Disconnect the member from all other hosts, including clients."""
        self.hosts[member.name].unplug()

    def suspend_host(self, member: DemoMember) -> None:
        """Suspend all processes of the member, as a hypervisor would."""
        for pid in member_pids(member):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)

    def restart_host(self, member: DemoMember) -> None:
        self.network.heal()
        if self.hosts[member.name] in self.dcs_hosts:
            self.servers.clear_faults()
        self.cluster.start(member)

    def explain_latest(self, kind: str | None = None) -> Story:
        """Explain the latest incident, optionally of this kind, from all journals."""
        investigation = self.investigation()
        if kind is None:
            return investigation.build_report(investigation.find("latest"))
        found = [one for one in investigation.incidents if one.kind == kind]
        assert found, [(one.kind, one.name) for one in investigation.incidents]
        return investigation.build_report(found[-1])

    def investigation(self, *without: DemoMember) -> Investigation:
        names = {member.name for member in without}
        journals = {
            member.name: member.journal
            for member in self.scenario.members
            if member.name not in names and member.journal.exists()
        }
        return Investigation({n: d for n, d in journals.items() if list_segments(d)})

    def heal(self) -> None:
        """Undo all faults and wait until the cluster is healthy."""
        clear_all_faults(self)
        for member in self.scenario.members:
            if not self.cluster.is_running(member):
                self.cluster.kill(member)
                self.cluster.start(member)
        self.scenario.wait_until_healthy()


class ExternalDaemonCluster(DemoCluster):
    """A cluster whose members run another daemon with the same configuration."""

    def __init__(self, program: str, plan: ClusterPlan, modify: Amend) -> None:
        self._program = program
        super().__init__(plan, len(plan.hosts), modify)

    def daemon_command(self, member: DemoMember) -> tuple[str, ...]:
        return (self._program,)


@contextlib.contextmanager
def running_lab(
    dcs: DCSName | CreateServers = "etcd3",
    modify: Amend = leave_unchanged,
    *,
    synchronous: bool = False,
    prepare: Callable[[DemoMember], None] = lambda member: None,
    prepare_dcs: Callable[[Path], None] = lambda folder: None,
    may_be_slow: bool = False,
    program: str | None = None,
    variations: Collection[Variation] = (),
    member_count: int = 3,
    timings: Timings = SHORT_TIMINGS,
    sites: Mapping[str, str] | None = None,
    tls: bool = False,
) -> Iterator[Lab]:
    """Yield a newly bootstrapped cluster, and remove it afterwards.

    `may_be_slow` allows delaying etcd's traffic. `program` is the daemon; the default
    is Regnal. `sites` has the site of each host (`pg1`, `dcs1` and so on). With
    `tls`, the REST APIs and PostgreSQL use certificates as in the tutorial.
    """
    directory = Path(tempfile.mkdtemp(prefix="regnal-", dir=SCRATCH))
    directory.chmod(0o755)
    user = unprivileged_user()
    with contextlib.ExitStack() as cleanup:
        if KEEP_VARIABLE not in os.environ:
            cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
        network = cleanup.enter_context(Network())
        names = [f"pg{number}" for number in range(1, member_count + 1)]
        hosts = {name: network.add(name) for name in names}
        certificates = Certificates.create(directory, hosts.values()) if tls else None
        (directory / "dcs").mkdir()
        prepare_dcs(directory / "dcs")
        servers = _dcs_servers(
            dcs, directory / "dcs", network, variations, may_be_slow=may_be_slow
        )
        if sites:
            for host in network.hosts:
                network.move_to_site(host, sites[host.name])
        if servers is not None:
            cleanup.callback(servers.stop)
            servers.start()

        clocks = {name: directory / f"{name}.clock" for name in hosts}

        def amend_all(member: DemoMember, document: Document) -> None:
            # regnalctl and the poolers are on other hosts.
            document["restapi"]["allowlist"] = ["127.0.0.1", network.subnet]
            if servers is None:
                document["raft"]["password"] = "secret"
            else:
                del document["raft"]
                document[servers.section_name] = servers.section(member)
            if sites:
                document["site"] = sites[member.name]
            if certificates is not None:
                certificates.amend(member, document)
            modify(member, document)

        plan = ClusterPlan(
            directory=directory,
            bin_dir=postgres_directory(),
            user=user,
            synchronous=synchronous,
            ttl=timings.ttl,
            loop_wait=timings.loop_wait,
            retry_timeout=timings.retry_timeout,
            hosts=tuple(
                _with_clock(host.host(user), clocks[name])
                for name, host in hosts.items()
            ),
            clients=(network.subnet,),
            authority=certificates.authority if certificates else None,
        )
        cluster = _cluster(plan, amend_all, program, variations)
        scenario = ScenarioCluster(
            cluster, EmbeddedRaft(), DemoWriter(cluster.connection_string())
        )
        lab = Lab(scenario, network, hosts, servers, directory, timings, clocks)
        cleanup.callback(cluster.stop)
        cleanup.callback(clear_all_faults, lab)
        for member in cluster.members:
            prepare(member)
            user.chown_tree(member.directory)
        for member in cluster.members:
            cluster.start(member)
        scenario.wait("streaming standbys", cluster.is_complete)
        cleanup.enter_context(in_operation(cluster, variations))
        scenario.writer.start()
        cleanup.callback(scenario.writer.stop)
        scenario.wait_for_commits()
        yield lab


def supports(dcs: DCSName | CreateServers, variation: Variation) -> bool:
    """Return True if a lab with this DCS can apply the variation."""
    return dcs == "etcd3" or variation not in ETCD_ONLY


def _dcs_servers(
    dcs: DCSName | CreateServers,
    folder: Path,
    network: Network,
    variations: Collection[Variation],
    *,
    may_be_slow: bool,
) -> DCSOnHosts | None:
    """Return the DCS servers, or None for embedded Raft. The DCS hosts must not have
    been added to `network` yet.
    """
    assert all(supports(dcs, one) for one in variations), "this needs etcd"
    if dcs == "raft":
        return None
    hosts = list(network.hosts) if Variation.COLOCATED_DCS in variations else []
    hosts += [network.add(f"dcs{number}") for number in (1, 2, 3)[len(hosts) :]]
    if callable(dcs):
        return dcs(folder, hosts)
    if dcs == "zookeeper":
        return ZooKeeperOnHosts(folder, hosts)
    if dcs.startswith("kubernetes"):
        use_endpoints = dcs == "kubernetes-endpoints"
        return KubernetesOnHosts(
            folder, hosts, use_endpoints=use_endpoints, may_be_slow=may_be_slow
        )
    return EtcdOnHosts(
        folder,
        hosts,
        may_be_slow=may_be_slow,
        latency=DCS_LATENCY if Variation.DCS_LATENCY in variations else 0.0,
        prefix=f"/service/{SCOPE}/" if Variation.DCS_ACCOUNT in variations else None,
    )


def _cluster(
    plan: ClusterPlan,
    modify: Amend,
    program: str | None,
    variations: Collection[Variation],
) -> DemoCluster:
    if variations:
        return varied_cluster(plan, variations, modify, program)
    if program is not None:
        return ExternalDaemonCluster(program, plan, modify)
    return DemoCluster(plan, len(plan.hosts), modify)


def _with_clock(host: DemoHost, clock: Path) -> DemoHost:
    """Return a host whose daemon's wall clock is offset by the value in the file."""
    settings = (f"PYTHONPATH={FAULTS / 'clock'}", f"REGNAL_TEST_CLOCK={clock}")
    return DemoHost(host.address, (*host.command_prefix, "env", *settings))


def clear_all_faults(lab: Lab) -> None:
    lab.network.heal()
    for clock in lab.clocks.values():
        clock.unlink(missing_ok=True)
    if lab.external_dcs is not None:
        lab.external_dcs.clear_faults()
    for member in lab.scenario.members:
        for pid in member_pids(member):
            # A daemon would attribute its next stall to an unnecessary SIGCONT.
            with contextlib.suppress(psutil.NoSuchProcess):
                if (process := psutil.Process(pid)).status() == psutil.STATUS_STOPPED:
                    process.resume()


def hold_for(seconds: float) -> None:
    """Sleep to give a fault its duration. Do not use this to wait for a condition."""
    end = time.monotonic() + seconds
    while (remaining := end - time.monotonic()) > 0:
        time.sleep(min(remaining, 0.2))
