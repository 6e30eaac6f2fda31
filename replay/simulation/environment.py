"""The interface of the simulated cluster that the simulated bridges use."""

from collections import ChainMap
from collections.abc import Callable
from typing import Any, Protocol

from regnal.messages.base import Instant, JsonText, MemberName
from regnal.messages.cluster import SyncState
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import PostgresStatus
from regnal.messages.requests import FailsafePosted, RequestAnswered
from regnal.messages.settings import Settings
from regnal.replay.simulation.clients import Clients
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.network import Network
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.replication import Replication
from regnal.replay.simulation.scheduler import Scheduler


class SimulatedEnvironment(Protocol):
    scheduler: Scheduler
    network: Network
    dcs: SimulatedDCS
    hosts: dict[MemberName, SimulatedHost]
    postgres: dict[MemberName, SimulatedPostgres]
    all_servers: ChainMap[MemberName, SimulatedPostgres]
    replication: Replication
    clients: Clients
    guards: dict[MemberName, Instant]
    """The deadline of each armed guard. A guard survives its daemon."""

    lossy: float
    """Fraction of DCS requests that are lost, delayed or left without a response."""

    clocks_differ: bool
    """True once a fault has changed any host's wall clock."""

    def can_reach(self, one: str, other: str) -> bool:
        """Return True if the two endpoints can communicate in both directions."""
        ...

    def is_daemon_responsive(self, name: MemberName) -> bool: ...

    def is_frozen(self, name: MemberName) -> bool:
        """Return True if the member's daemon exists but is suspended."""
        ...

    def get_status_document(self, name: MemberName) -> JsonText | None:
        """Return the status document that the member's REST API serves, or None if it
        has none yet.
        """
        ...

    def status_of(self, name: MemberName) -> PostgresStatus: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def observe(self, name: MemberName, cause: Envelope[Any] | None = None) -> None: ...

    def on_server_change(self, name: MemberName) -> None: ...

    def kill_postgres(self, name: MemberName, signal: int = 9) -> None:
        """Crash the member's postmaster and notify its daemon."""
        ...

    def on_promoted(self, name: MemberName) -> None:
        """Called when a server has been promoted and accepts writes on a new timeline."""
        ...

    def on_starting_primary(self, name: MemberName) -> None:
        """Called before a server is started as a primary."""
        ...

    def on_writing_sync(self, name: MemberName, command: WriteSync) -> None:
        """Called before the DCS applies the member's write of the `sync` key."""
        ...

    def on_takeover(self, name: MemberName, sync: SyncState | None) -> None:
        """Called when the member has taken over an unexpired lease. `sync` is the key
        that the takeover replaced.
        """
        ...

    def on_lease_released(self, name: MemberName) -> None:
        """Called when the DCS has released or transferred the member's lease at its
        request.
        """
        ...

    def on_lease_granted(self, name: MemberName, until: Instant) -> None:
        """Called when the DCS, or all members in failsafe mode, grant the member the
        lease up to `until`.
        """
        ...

    def on_following(self, name: MemberName, upstream: MemberName) -> None:
        """Called before a server is started as a standby of `upstream`."""
        ...

    def on_removing(self, name: MemberName) -> None:
        """Called before a data directory is removed or overwritten."""
        ...

    def on_overwriting(self, name: MemberName) -> None:
        """Called before a data directory is rewound or upgraded in place."""
        ...

    def on_creating(self, name: MemberName) -> None:
        """Called before initdb creates a database cluster."""
        ...

    def request(
        self,
        name: MemberName,
        posted: FailsafePosted,
        on_response: Callable[[RequestAnswered], None],
    ) -> None:
        """Send a request to the `rest` actor of member `name`. `on_response` is not called
        if there is no response.
        """
        ...
