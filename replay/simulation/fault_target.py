"""The simulated cluster as faults see it, and the actions that several faults share."""

from collections.abc import Callable
from typing import Any, Protocol

from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.requests import Caller, ReinitializeRequested
from regnal.replay.simulation.clients import Clients
from regnal.replay.simulation.commit_watch import CommitWatch
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.dcs_bridge import SimulatedDCSBridge
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.limits import LimitWatch
from regnal.replay.simulation.member import SimulatedMember
from regnal.replay.simulation.network import Network
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.scheduler import Scheduler
from regnal.replay.simulation.upgrade_invariants import UpgradeHistory
from regnal.replay.simulation.upgrade_operator import UpgradeOperator

ADMINISTRATOR = Caller(address="192.0.2.1", username="ann", user_agent="simulation")


class FaultTarget(Protocol):
    """The interface of the simulated cluster that fault injection uses."""

    scheduler: Scheduler
    network: Network
    dcs: SimulatedDCS
    clients: Clients
    upgrades: UpgradeHistory
    upgrade_operator: UpgradeOperator
    limits: LimitWatch
    commits: CommitWatch
    hosts: dict[MemberName, SimulatedHost]
    members: dict[MemberName, SimulatedMember]
    postgres: dict[MemberName, SimulatedPostgres]
    dcs_bridges: dict[MemberName, SimulatedDCSBridge]
    last_primary: MemberName | None
    busy_until: Instant
    """The time at which the administrator completes the steps that end a fault."""

    lossy: float
    clocks_differ: bool

    @property
    def is_paused(self) -> bool: ...
    @property
    def primaries(self) -> set[MemberName]: ...
    def members_at_site_of(self, name: MemberName) -> tuple[MemberName, ...]: ...
    def start(self, *names: MemberName) -> None: ...
    def kill_host(self, name: MemberName) -> None: ...
    def suspend_host(self, name: MemberName) -> None: ...
    def resume_host(self, name: MemberName) -> None: ...
    def freeze(self, name: MemberName) -> None: ...
    def thaw(self, name: MemberName) -> None: ...
    def kill_daemon(self, name: MemberName) -> None: ...
    def kill_container(self, name: MemberName) -> None: ...

    def kill_daemon_and_guard(self, name: MemberName) -> None: ...
    def kill_postgres(self, name: MemberName, signal: int = 9) -> None: ...
    def on_server_change(self, name: MemberName) -> None: ...
    def kill_backend(self, name: MemberName) -> None: ...
    def stop_postgres(self, name: MemberName) -> None: ...
    def shut_down(self, name: MemberName) -> None: ...
    def deliver(
        self, name: MemberName, message: Message, part: str = "http"
    ) -> None: ...
    def next_request(self) -> str: ...
    def request_switchover(
        self, leader: MemberName | None, candidate: MemberName | None
    ) -> None: ...
    def configure(self, **settings: Any) -> None: ...
    def edit_configuration(self, **settings: Any) -> None: ...

    def reload(self, name: MemberName) -> None: ...

    def protect_configuration(self) -> None: ...

    def isolated_copy(self) -> FaultTarget: ...
    def start_traffic(self) -> None: ...
    def run(self, seconds: Seconds) -> None: ...
    def observe(self, name: MemberName) -> None: ...
    def accept_data_of(self, name: MemberName) -> None: ...

    def is_daemon_responsive(self, name: MemberName) -> bool: ...
    def can_reach(self, one: str, other: str) -> bool: ...


RECHECK_INTERVAL: Seconds = 5.0
"""Interval at which the simulated administrator checks whether to resume the cluster, or to restart
a daemon that is still stopping.
"""

UndoFault = Callable[[], None]


Targets = tuple[str, ...]
InjectFault = Callable[[FaultTarget, Targets, float], UndoFault | None]


def start_member(cluster: FaultTarget, name: MemberName) -> None:
    """Start the member's host and daemon, unless the daemon exists."""
    if cluster.members[name].daemon is None and not cluster.hosts[name].is_suspended:
        cluster.start(name)


def request_reinitialize(cluster: FaultTarget, name: MemberName) -> None:
    request = ReinitializeRequested(
        request=cluster.next_request(),
        caller=ADMINISTRATOR,
        force=False,
        from_leader=True,
    )
    cluster.deliver(name, request)
