"""Where a fault happens: the cluster of a run, who is who in it, and how all faults end."""

import contextlib
import random
import threading
from collections.abc import Callable
from dataclasses import dataclass, field

from regnal.demo.cluster import SYNCHRONOUS, Member
from tests.faults.disks import OwnDisks
from tests.faults.lab import Lab, StoreName, let_all_go_on


@dataclass
class Arena:
    """The cluster of a run, and what chance decides."""

    lab: Lab
    disks: OwnDisks
    chance: random.Random
    endings: list[Callable[[], None]] = field(default_factory=list)
    """What a fault changed besides, and how it is put back."""

    @property
    def members(self) -> tuple[Member, ...]:
        return self.lab.stage.members

    def leader(self) -> Member:
        return self.lab.stage.leader()

    def replicas(self) -> list[Member]:
        """In random order."""
        replicas = self.lab.stage.replicas()
        self.chance.shuffle(replicas)
        return replicas

    def synchronous_standby(self) -> Member | None:
        names = {
            str(one.get("name"))
            for one in self.lab.cluster.get(self.leader(), "cluster").get("members", ())
            if one.get("role") in SYNCHRONOUS
        }
        return next((one for one in self.members if one.name in names), None)

    def switch_over(self) -> Member:
        """Ask for a switchover to that one, and do not wait: the fault comes meanwhile."""
        leader, candidate = self.leader(), self.replicas()[0]
        standby = self.synchronous_standby() or candidate
        words = ("--leader", leader.name, "--candidate", standby.name, "--force")
        threading.Thread(
            target=self.lab.cluster.ctl, args=("switchover", *words), daemon=True
        ).start()
        return standby

    def let_go_on(self) -> None:
        """The end of every fault: all that can run runs again."""
        with contextlib.suppress(OSError):
            self.disks.let_go_on()
        let_all_go_on(self.lab)
        while self.endings:
            self.endings.pop()()
        for member in self.members:
            if not self.lab.cluster.is_running(member):
                self.lab.cluster.forget(member)
                self.lab.cluster.start(member)


@dataclass(frozen=True)
class Fault:
    name: str
    begin: Callable[[Arena], None]
    seconds: float
    """How long it lasts."""

    expected: frozenset[str]
    """What `explain` may call the cause of the outage; empty: there need be none."""

    stores: tuple[StoreName, ...] = ("etcd3", "zookeeper", "raft")
    """On which it can be played."""

    may_rebuild: bool = False
    """Whether a member may be left that no rewind helps, and whose data may be removed."""
