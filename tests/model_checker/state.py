"""The state of the model, limited to what can affect future behavior.

All times are whole seconds relative to the present.
"""

from typing import Literal, NamedTuple

from regnal.messages.base import LSN, Command, JsonText, MemberName, Message
from regnal.messages.cluster import ClusterView, Revision
from regnal.messages.probes import AskFailsafe, ProbePeers
from regnal.messages.takeover import TakeoverVote
from regnal.replay.fakes.dcs import DCSCommand
from regnal.replay.fakes.keys import ClusterKeys, FakeSession
from tests.model_checker.canonical import Token
from tests.model_checker.daemon import DaemonState
from tests.model_checker.daemon_events import DaemonEvent
from tests.model_checker.dcs import CURRENT_SESSION
from tests.model_checker.heartbeats import HeartbeatListener, HeartbeatState
from tests.model_checker.postgres import ModelServer


class PendingRequest(NamedTuple):
    """A DCS command whose response the daemon has not received yet."""

    command: Token[DCSCommand]
    """The command, with its deadline normalized. The real deadline is `expires_in`."""

    age: int
    expires_in: int
    response: Token[Message] | None = None
    """The response, or None if the DCS has not executed the command yet."""

    held: bool = False
    """True if a fault delays the request, so that time can advance while it is pending."""


class PendingOperation(NamedTuple):
    """A PostgreSQL command whose outcome the daemon has not received yet."""

    command: Token[Command]
    is_issued: bool = False
    """True if the command has been issued and PostgreSQL is completing it on its own."""

    held: bool = False


class PendingProbe(NamedTuple):
    """A pending status or failsafe request to the other members."""

    command: Token[ProbePeers | AskFailsafe]
    age: int
    due_in: int


class ReceivedVote(NamedTuple):
    """The latest takeover vote received from another standby."""

    name: MemberName
    vote: Token[TakeoverVote]


class ModelHost(NamedTuple):
    """A member: its PostgreSQL server, its daemon, and the messages in flight to and
    from it.
    """

    server: ModelServer
    daemon: Token[DaemonState] | None = None
    """The daemon's state, or None if the daemon is not running."""

    frozen: bool = False
    guard: int | None = None
    """Seconds until the guard kills PostgreSQL, or None if the guard is not armed."""

    is_unfenced: bool = False
    """True if the member's PostgreSQL has survived its guard (see `fakes.invariants`)."""

    was_paused: bool = False
    """True if it is a pause that has left the server unfenced."""

    saved_config: JsonText | None = None
    """The dynamic configuration in effect, or None until an administrator has changed it."""

    saved_view: Token[ClusterView] | None = None
    """The content of `regnal.cluster.json`."""

    lease: tuple[PendingRequest, ...] = ()
    sync: tuple[PendingRequest, ...] = ()
    keys: tuple[PendingRequest, ...] = ()
    operations: tuple[PendingOperation, ...] = ()
    views: tuple[Token[ClusterView], ...] = ()
    """DCS snapshots that the watch has not delivered: at most one stale snapshot, and
    the latest.
    """

    view: Token[ClusterView] | None = None
    """The latest DCS snapshot that has been delivered or queued."""

    watch_held: bool = False
    events: tuple[Token[Message], ...] = ()
    """Events that the PostgreSQL monitor has not delivered yet."""

    late_exit: Token[Message] | None = None
    """A postmaster exit whose report is delayed until the postmaster's children have
    exited.
    """

    probe: PendingProbe | None = None
    linked: bool = True
    """True if the member can reach the DCS."""

    is_dcs_reported_down: bool = False
    """True if the DCS has been reported to the daemon as unreachable."""

    stream_held: bool = False
    heartbeats: HeartbeatState | None = None
    """The heartbeats that the guard sends to the standbys, or None if it sends none."""

    listener: HeartbeatListener = HeartbeatListener()
    votes: tuple[ReceivedVote, ...] = ()
    """The takeover votes that this daemon has received from other standbys, sorted by
    name.
    """

    receiving: tuple[PendingOperation, ...] = ()
    """Pending commands to stop or resume the WAL receiver."""

    promised_revision: Revision | None = None
    """Revision of the `sync` key for which this standby has promised to receive no WAL,
    or None.
    """

    lease_left: int = 0
    """Upper bound on the seconds for which this member can still consider its lease
    valid.
    """

    def oldest_requests(self) -> list[tuple[str, PendingRequest]]:
        """Return the name and the first request of each of the DCS bridge's queues that has one."""
        queues = (("lease", self.lease), ("sync", self.sync), ("keys", self.keys))
        return [(name, requests[0]) for name, requests in queues if requests]


class StrayRequest(NamedTuple):
    """A DCS request that has timed out at its sender but can still be applied."""

    member: int
    command: Token[DCSCommand]
    session: FakeSession = CURRENT_SESSION


class DrillOutcome(NamedTuple):
    """A member at the end of a recovery drill under a second DCS."""

    name: str
    host: ModelHost
    events: tuple[DaemonEvent, ...]
    """What its daemon went through, for the journals of a counterexample."""


class Drill(NamedTuple):
    """A recovery drill with the last member's disk (`drill.py`)."""

    fork: LSN
    """The position at which the drill's WAL leaves that of production."""

    outcomes: Token[tuple[DrillOutcome, ...]] | None
    """The states in which the member can return, or None once it has returned."""

    uses_snapshot: bool
    """True if the original continues in production until the copy takes its place."""

    daemon: Literal["returned", "alone"] | None = None
    """Set while the daemon that has led in the drill runs under the first DCS. It is `alone` once
    that DCS has had no key of another member.
    """


class ModelState(NamedTuple):
    hosts: tuple[ModelHost, ...]
    dcs: Token[ClusterKeys]
    founded: bool = False
    """True once a lease has been granted. The first primary runs briefly before that."""

    backup: Token[ClusterKeys] | None = None
    """The keys that a restore of the DCS would bring back, or None if there is no backup."""

    has_lost_keys: bool = False
    """True once the DCS has been wiped or restored."""

    drill: Drill | None = None
    strays: tuple[StrayRequest, ...] = ()
    cut: tuple[tuple[int, int], ...] = ()
    """Pairs of members that cannot reach each other."""

    waiting: tuple[tuple[int, int], ...] = ()
    """Unacknowledged rows, each paired with the index of the member on which it was
    written.
    """

    acknowledged: tuple[int, ...] = ()
    next_row: int = 1
    faults: int = 0
    """Number of faults that can still occur."""

    writes: int = 0
    reorderings: int | None = None
    admin_requests: int = 0
    """Number of requests that the administrator can still make."""

    @property
    def keys(self) -> ClusterKeys:
        return self.dcs.value

    def is_away(self, index: int) -> bool:
        """Return True if the member's host is in use for a drill."""
        drill = self.drill
        if drill is None or drill.outcomes is None or drill.uses_snapshot:
            return False
        return index == len(self.hosts) - 1


class Move(NamedTuple):
    """The label of a transition between two states."""

    kind: str
    member: int | None = None
    detail: str = ""
