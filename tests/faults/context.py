"""The cluster that faults are injected into, and the definition of a fault."""

import contextlib
import random
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import get_args

from regnal.demo.cluster import SYNCHRONOUS_ROLES, DemoMember
from tests.faults.disks import MemberDisks
from tests.faults.lab import DCSName, Lab, clear_all_faults


@dataclass
class FaultContext:
    """The cluster, disks and random generator of one run."""

    lab: Lab
    disks: MemberDisks
    rng: random.Random
    cleanups: list[Callable[[], None]] = field(default_factory=list)
    """Functions that undo additional changes made by a fault."""

    promoted_by_hand: DemoMember | None = None
    """The standby that this round's fault has made a second primary."""

    at_risk_since: float | None = None
    """The time since which the verdict must show this round's fault, even if clients commit."""

    @property
    def members(self) -> tuple[DemoMember, ...]:
        return self.lab.scenario.members

    def leader(self) -> DemoMember:
        return self.lab.scenario.leader()

    def replicas(self) -> list[DemoMember]:
        """Return the replicas in random order."""
        replicas = self.lab.scenario.replicas()
        self.rng.shuffle(replicas)
        return replicas

    def synchronous_standby(self) -> DemoMember | None:
        names = {
            str(one.get("name"))
            for one in self.lab.cluster.get(self.leader(), "cluster").get("members", ())
            if one.get("role") in SYNCHRONOUS_ROLES
        }
        return next((one for one in self.members if one.name in names), None)

    def switch_over(self) -> DemoMember:
        """Request a switchover without waiting for it, and return the candidate."""
        leader, candidate = self.leader(), self.replicas()[0]
        standby = self.synchronous_standby() or candidate
        arguments = ("--leader", leader.name, "--candidate", standby.name, "--force")
        threading.Thread(
            target=self.lab.cluster.ctl, args=("switchover", *arguments), daemon=True
        ).start()
        return standby

    def clear_faults(self) -> None:
        """Undo all faults and restart stopped members."""
        with contextlib.suppress(OSError):
            self.disks.clear_faults()
        clear_all_faults(self.lab)
        while self.cleanups:
            self.cleanups.pop()()
        for member in self.members:
            if not self.lab.cluster.is_running(member):
                self.lab.cluster.forget(member)
                self.lab.cluster.start(member)


@dataclass(frozen=True)
class InjectedFault:
    name: str
    inject: Callable[[FaultContext], None]
    seconds: float
    """Duration of the fault."""

    expected: frozenset[str]
    """Causes that `explain` may report. Empty if no outage is expected."""

    dcs_backends: tuple[DCSName, ...] = get_args(DCSName)
    """The DCS backends on which the fault can be injected."""

    may_rebuild: bool = False
    """Whether a member may need reinitializing afterwards because it cannot be rewound.
    """

    cuts_clients: bool = False
    """Whether the clients lose their connection to a primary that keeps running."""

    delays_clients: bool = False
    """Whether the clients' own packets are lost, which no member can see."""

    reported_as: str | None = None
    """The kind of an incident that must last as long as the fault."""
