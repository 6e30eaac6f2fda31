"""The laboratory: three members on hosts of their own, with three servers of a store or Raft.

What befalls them is made here as it would be outside: power is cut with the network,
links lose packets without a word, disks are small, memory is short.
"""

import contextlib
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import psutil

from regnal.demo.binaries import postgres_directory, unprivileged_user
from regnal.demo.cluster import (
    Amend,
    Cluster,
    Document,
    Host,
    Member,
    Plan,
    as_it_is,
    processes_of,
)
from regnal.demo.writer import Writer
from regnal.journal.places import segments
from regnal.replay.explaining.explain import Investigation
from regnal.replay.explaining.story import Story
from tests.faults.network import Network, NetworkHost
from tests.faults.stores import FAULTS, EtcdOnHosts, StoreOnHosts, ZooKeeperOnHosts
from tests.servers.members import EmbeddedRaft, Stage

TTL, LOOP_WAIT, RETRY_TIMEOUT = 20, 2, 5
KEEP = "REGNAL_KEEP_LABS"
"""Set this variable to keep logs and journals, to see why a test failed."""

StoreName = Literal["etcd3", "zookeeper", "raft"]

READY_WITHIN = 30.0


@dataclass
class Lab:
    """The cluster, its network, and what can be done to it."""

    stage: Stage
    network: Network
    hosts: dict[str, NetworkHost]
    store: StoreOnHosts | None
    """None: the members have Raft in them."""

    directory: Path
    clocks: dict[str, Path] = field(default_factory=dict)
    """By member: the file that says by how many seconds its clock is wrong."""

    noted: dict[str, str] = field(default_factory=dict)

    @property
    def cluster(self) -> Cluster:
        return self.stage.cluster

    @property
    def servers(self) -> StoreOnHosts:
        assert self.store is not None, "this needs a store with servers of its own"
        return self.store

    @property
    def etcd(self) -> EtcdOnHosts:
        assert isinstance(self.store, EtcdOnHosts), "this needs etcd"
        return self.store

    @property
    def dcs_hosts(self) -> list[NetworkHost]:
        return self.store.hosts if self.store is not None else []

    def others(self, member: Member) -> list[NetworkHost]:
        return [host for name, host in self.hosts.items() if name != member.name]

    def cut_from_dcs(self, member: Member) -> None:
        self.network.cut(self.hosts[member.name], *self.dcs_hosts)

    def cut_from_members(self, member: Member) -> None:
        self.network.cut(self.hosts[member.name], *self.others(member))

    def lose_host(self, member: Member) -> None:
        """Its power fails: nobody is told, and nothing of it runs on."""
        self.hosts[member.name].unplug()
        self.cluster.kill(member)

    def part(self, member: Member) -> None:
        """From everybody, clients included."""
        self.hosts[member.name].unplug()

    def stop_host(self, member: Member) -> None:
        """As a hypervisor does it: nothing runs, and nobody is told."""
        for pid in processes_of(member):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)

    def return_host(self, member: Member) -> None:
        self.network.heal()
        self.cluster.start(member)

    def explained(self, kind: str | None = None) -> Story:
        """The latest incident (of this kind), explained from all members' journals."""
        investigation = self.investigation()
        if kind is None:
            return investigation.story(investigation.find("latest"))
        found = [one for one in investigation.incidents if one.kind == kind]
        assert found, [(one.kind, one.name) for one in investigation.incidents]
        return investigation.story(found[-1])

    def investigation(self, *without: Member) -> Investigation:
        names = {member.name for member in without}
        journals = {
            member.name: member.journal
            for member in self.stage.members
            if member.name not in names and member.journal.exists()
        }
        return Investigation({n: d for n, d in journals.items() if segments(d)})

    def heal(self) -> None:
        """Let everything work again, and wait until it does."""
        let_all_go_on(self)
        for member in self.stage.members:
            if not self.cluster.is_running(member):
                self.cluster.kill(member)
                self.cluster.start(member)
        self.stage.wait_until_complete()


class ClusterOf(Cluster):
    """Members whose daemon is another program with the same configuration."""

    def __init__(self, program: str, plan: Plan, amend: Amend) -> None:
        self._program = program
        super().__init__(plan, amend=amend)

    def program_of(self, member: Member) -> tuple[str, ...]:
        return (self._program,)


@contextlib.contextmanager
def laboratory(
    store: StoreName = "etcd3",
    amend: Amend = as_it_is,
    *,
    synchronous: bool = False,
    prepare: Callable[[Member], None] = lambda member: None,
    may_be_slow: bool = False,
    program: str | None = None,
) -> Iterator[Lab]:
    """A cluster that has just been bootstrapped; all that was made is gone with the block.

    `may_be_slow`: etcd's answers can be delayed.  `program`: the daemon; None: ours.
    """
    directory = Path(tempfile.mkdtemp(prefix="regnal-lab-", dir="/tmp"))
    directory.chmod(0o755)
    user = unprivileged_user()
    with contextlib.ExitStack() as endings:
        if KEEP not in os.environ:
            endings.callback(shutil.rmtree, directory, ignore_errors=True)
        network = endings.enter_context(Network())
        hosts = {name: network.add(name) for name in ("pg1", "pg2", "pg3")}
        servers: StoreOnHosts | None = None
        if store == "etcd3":
            servers = EtcdOnHosts(directory, network, may_be_slow=may_be_slow)
        elif store == "zookeeper":
            servers = ZooKeeperOnHosts(directory, network)
        if servers is not None:
            servers.start()
            endings.callback(servers.stop)

        clocks = {name: directory / f"{name}.clock" for name in hosts}

        def amend_all(member: Member, document: Document) -> None:
            if servers is not None:
                del document["raft"]
                document[store] = {"hosts": servers.urls}
            amend(member, document)

        plan = Plan(
            directory=directory,
            programs=postgres_directory(),
            user=user,
            synchronous=synchronous,
            ttl=TTL,
            loop_wait=LOOP_WAIT,
            retry_timeout=RETRY_TIMEOUT,
            hosts=tuple(
                _with_clock(host.host(user), clocks[name])
                for name, host in hosts.items()
            ),
            clients=(network.subnet,),
        )
        cluster = (
            Cluster(plan, amend=amend_all)
            if program is None
            else ClusterOf(program, plan, amend_all)
        )
        stage = Stage(cluster, EmbeddedRaft(), Writer(cluster.connection_string()))
        lab = Lab(stage, network, hosts, servers, directory, clocks)
        endings.callback(cluster.stop)
        endings.callback(let_all_go_on, lab)
        for member in cluster.members:
            prepare(member)
            user.own(member.directory)
        for member in cluster.members:
            cluster.start(member)
        stage.wait("two streaming standbys", cluster.is_complete)
        stage.writer.start()
        endings.callback(stage.writer.stop)
        stage.wait_for_commits()
        yield lab


def _with_clock(host: Host, clock: Path) -> Host:
    """Its daemon's wall clock is wrong by what the file says."""
    settings = (f"PYTHONPATH={FAULTS / 'clock'}", f"REGNAL_TEST_CLOCK={clock}")
    return Host(host.address, (*host.enter, "env", *settings))


def let_all_go_on(lab: Lab) -> None:
    lab.network.heal()
    for clock in lab.clocks.values():
        clock.unlink(missing_ok=True)
    if lab.store is not None:
        lab.store.let_go_on()
    for member in lab.stage.members:
        for pid in processes_of(member):
            # A daemon would lay its next stall to a SIGCONT that it did not need.
            with contextlib.suppress(psutil.NoSuchProcess):
                if (process := psutil.Process(pid)).status() == psutil.STATUS_STOPPED:
                    process.resume()


def wait_a_little(seconds: float) -> None:
    """Let something last so long; not a wait for something."""
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        time.sleep(min(left, 0.2))
