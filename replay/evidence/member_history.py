"""The `MemberHistory` type: a compact summary of one member's journal.

A journal can be gigabytes long. The history keeps the daemon's runs, a few state
variables with their change times, and notable events. Each time is a boot clock reading
paired with a boot ID. Clock alignment later converts these to a common time.
"""

from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple, TypeAlias

from regnal.messages.base import (
    LSN,
    Instant,
    JsonText,
    MemberName,
    Seconds,
    Timeline,
    Value,
)
from regnal.messages.cluster import FailoverRequest
from regnal.replay.evidence.decoding import RecordedSettings

BootId: TypeAlias = str
"""The kernel's boot ID of a host. Boot clock readings are comparable only within one
boot.
"""

StateVariable = Literal[
    "daemon",
    "phase",
    "postgres",
    "replication",
    "lease",
    "store",
    "leader",
    "paused",
    "service",
]
"""The name of a state variable that is tracked for each member. The values are:

- `daemon`: running, absent.
- `phase`: the phase of the PostgreSQL supervisor's state machine.
- `postgres`: absent, starting, primary, standby, stopping, unknown.
- `replication`: streaming, ended, none.
- `lease`: held, none, lost.
- `store` (the DCS): reachable, unreachable.
- `leader`: the holder of the leader key as this member sees it, or `nobody`.
- `paused`: paused, automatic.
- `service`: `silent` if PostgreSQL is unresponsive to clients, otherwise `given`.
"""


class BootTime(NamedTuple):
    """A boot clock reading, together with the host boot that it belongs to."""

    boot: BootId
    at: Instant


class StateChange(NamedTuple):
    """A transition of a tracked state variable to a new state."""

    when: BootTime
    state: str
    record: int
    """Number of the journal record that shows the transition."""


class HistoryEvent(NamedTuple):
    """A notable event in a member's journal."""

    when: BootTime
    kind: str
    """The message type, or `actor/rule` for a step."""

    data: dict[str, Any]
    """The fields of the message, or the facts recorded with the step."""

    content: Value | None
    """The decoded `data`, or None if it could not be decoded."""

    record: int
    id: str
    """The message ID. For a step, the ID of the message that it handled."""

    incarnation: int


class WalSample(NamedTuple):
    """A WAL position sampled at a point in time."""

    when: BootTime
    lsn: LSN


RunEnd = Literal["stopped", "vanished", "missing", "open"]
"""How a daemon run ended.

- `stopped`: the journal was closed cleanly.
- `vanished`: the next run found the journal unclosed.
- `missing`: records are missing before the next run, which may be the same daemon's.
- `open`: the journal ends without showing whether the daemon exited.
"""


@dataclass(slots=True)
class DaemonRun:
    """One run of the daemon."""

    incarnation: int
    boot: BootId
    started: BootTime
    last: BootTime
    """Time of the run's last record."""

    wall_offset: Seconds
    """The wall clock (Unix time) minus the boot clock, at the start of the run."""

    scope: str = ""
    versions: dict[str, str] = field(default_factory=dict)
    end: RunEnd = "open"
    follows_removal: bool = False
    """True if retention has removed the records between the previous run and this one."""

    last_reset: str | None = None
    first_record: int = 0
    last_record: int = 0
    first_postmaster: int | None = None
    last_postmaster: int | None = None
    """The last PID that this run saw PostgreSQL have, or None if it saw none."""


class ObservedStamp(NamedTuple):
    """A member's hybrid logical clock timestamp, and the time at which another member
    saw it.
    """

    member: MemberName
    hlc: str
    seen: BootTime


class ObservedStatus(NamedTuple):
    """A status that another member published, which shows that it was alive when first
    seen.
    """

    member: MemberName
    seen: BootTime
    role: str
    state: str
    lsn: LSN | None
    step_down_reason: JsonText | None = None
    is_unresponsive: bool = False


class ObservedStandbyNames(NamedTuple):
    """A primary's `synchronous_standby_names` value, effective from the given LSN."""

    when: BootTime
    lsn: LSN
    value: str
    commits_wait: bool
    """True if commits waited for these standbys, False if they were acknowledged
    without any.
    """


class Resumption(NamedTuple):
    """A snapshot that replaces the unread or deleted records before it.

    The states that it shows began at an unknown earlier time.
    """

    when: BootTime
    record: int
    synchronous_standbys: tuple[MemberName, ...]
    """The standbys in the `sync` key."""


@dataclass(slots=True)
class MemberHistory:
    """A compact history of one member, built from its own journal."""

    member: MemberName
    is_observed: bool = False
    """True if `regnal observe` wrote the journal. `runs` then lists the observer's
    runs.
    """

    sees_requests: bool = True
    """True unless the journal is from an observer that could not see switchover
    requests.
    """

    is_stopped: bool = False
    """True if the member could not write the journal's latest records."""

    runs: list[DaemonRun] = field(default_factory=list)
    variables: dict[StateVariable, list[StateChange]] = field(default_factory=dict)
    events: list[HistoryEvent] = field(default_factory=list)
    positions: list[WalSample] = field(default_factory=list)
    """Sampled WAL positions of this member as primary."""

    received: dict[MemberName, list[WalSample]] = field(default_factory=dict)
    """Sampled flush LSNs of each standby of this primary."""

    replay_backlog: list[WalSample] = field(default_factory=list)
    """Sampled replay backlog as a standby: bytes of WAL received but not yet replayed."""

    standby_names: list[ObservedStandbyNames] = field(default_factory=list)
    """The successive values of `synchronous_standby_names`."""

    published: dict[str, BootTime] = field(default_factory=dict)
    """The hybrid logical clock timestamps that this member published, with the time of
    each publication.
    """

    observed_stamps: list[ObservedStamp] = field(default_factory=list)
    statuses: list[ObservedStatus] = field(default_factory=list)
    """Sampled statuses that other members published, in the order in which they were
    seen.
    """

    promotions: dict[Timeline, tuple[MemberName, Seconds]] = field(default_factory=dict)
    """For each timeline after the first, the promoted member and the time of the
    promotion.

    The data comes from the cluster's history key. Times are Unix times by that member's
    clock.
    """

    primaries: dict[tuple[str, Timeline], set[MemberName]] = field(default_factory=dict)
    """The names under which the primary with each `conn_url` and timeline was published."""

    sites: list[tuple[BootTime, dict[MemberName, str]]] = field(default_factory=list)
    """The site of each member whose key names one, at each change."""

    leader_keys: list[ObservedLeaderKey] = field(default_factory=list)
    settings: list[ObservedSettings] = field(default_factory=list)
    resumptions: list[Resumption] = field(default_factory=list)
    wall_steps: list[tuple[BootTime, Seconds]] = field(default_factory=list)
    records: int = 0
    problems: list[str] = field(default_factory=list)

    def changes_of(self, name: StateVariable) -> list[StateChange]:
        return self.variables.get(name, [])

    def record_change(
        self, name: StateVariable, when: BootTime, state: str, record: int
    ) -> None:
        """Record a new state for the state variable, unless it equals the current
        state.
        """
        changes = self.variables.setdefault(name, [])
        if not changes or changes[-1].state != state:
            changes.append(StateChange(when, state, record))


class ObservedLeaderKey(NamedTuple):
    """The first observation of a new state of the leader key."""

    when: BootTime
    holder: MemberName | None
    """The member that holds the key, or None if the key is absent."""

    revision: str
    """The key's revision, or an empty string if the key is absent."""

    request: FailoverRequest | None
    """The content of the `failover` key at the time of the observation, or None if that
    key was absent.
    """

    members: tuple[MemberName, ...]
    record: int
    is_initialized: bool = True
    """True if the DCS marked the cluster as initialized."""


class ObservedSettings(NamedTuple):
    """The settings effective from a point in time (`messages/settings.py`, as JSON)."""

    when: BootTime
    values: RecordedSettings
    record: int
