"""A model of a primary, its standbys and a DCS that responds late, twice or never.

The model is as adversarial as the guarantees of PostgreSQL and the DCS allow: standbys
acknowledge as early as possible, responses are delayed, unconfirmed writes take effect
much later, and views and observations are stale. Acknowledged commits and possible
election winners are computed from the model, not from the manager's state.
"""

from dataclasses import dataclass, field, replace

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.plan import Voters, is_safe
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.base import Message
from regnal.messages.cluster import (
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StorePosition,
    SyncState,
)
from regnal.messages.dcs_commands import ReadCluster, WriteSync
from regnal.messages.postgres import (
    SetSynchronousStandbys,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.synchronous_standby_names import (
    ANY_STANDBY,
    NO_STANDBYS,
    StandbyNames,
    parse_standby_names,
)
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    HEARTBEAT,
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    sender,
    start_actor,
    tags,
)

NAMES = ("a", "b", "c", "d")
SETTINGS = (
    configured(synchronous_mode="on"),
    configured(synchronous_mode="on", synchronous_mode_strict=True),
    configured(synchronous_mode="on", synchronous_node_count=2),
    configured(synchronous_mode="quorum"),
    configured(synchronous_mode="quorum", synchronous_node_count=2),
    configured(synchronous_mode="quorum", synchronous_mode_strict=True),
)


@dataclass
class ForeignSender:
    """A WAL archiver or logical consumer that uses a standby's name. What it confirms
    before it is observed cannot be undone; afterwards it must not count.
    """

    is_seen: bool = False
    is_dealt_with: bool = False


@dataclass
class Standby:
    connected: bool = False
    flushed: int = 0
    nosync: bool = False
    foreign_sender: ForeignSender | None = None
    """Another WAL sender that uses this standby's name, or None if there is none."""


@dataclass
class World:
    """The model's state. Each event method takes a number that selects one of the
    event's possible outcomes.
    """

    lsn: int = 10
    acknowledged: int = 0
    value: str = ""
    commits_wait: bool = False
    """Whether the checkpointer has loaded a non-empty value."""

    key: SyncState = field(
        default_factory=lambda: SyncState(
            leader="pg1", standbys=(), quorum=0, revision=1
        )
    )
    standbys: dict[str, Standby] = field(
        default_factory=lambda: {name: Standby() for name in NAMES}
    )
    harness: ActorHarness[SyncManager] = field(init=False)
    to_dcs: list[WriteSync] = field(default_factory=list)
    to_postgres: list[SetSynchronousStandbys] = field(default_factory=list)
    answers: list[Message] = field(default_factory=list)
    unconfirmed_writes: list[WriteSync] = field(default_factory=list)
    """Writes without an answer that may land yet."""

    late_values: list[str] = field(default_factory=list)
    """Values that PostgreSQL was too slow to take, and may take yet."""

    views: list[Message] = field(default_factory=list)
    shown: list[Message] = field(default_factory=list)
    observation: Message | None = None
    """The PostgreSQL status that the monitor has read but not yet reported, or None."""

    observed_foreign_senders: list[ForeignSender] = field(default_factory=list)
    """The WAL senders in the pending observation that use a standby's name without
    being that standby.
    """

    poll_at: float | None = None

    def __post_init__(self) -> None:
        self.harness = start_actor(
            SYNC_STANDBY_MANAGER,
            SETTINGS[0],
            self._view(),
            phase("primary"),
            acquired(),
        )
        self.check_invariant()

    # What PostgreSQL does.

    def commit(self, chosen: int) -> None:
        self.lsn += 1 + chosen % 3

    def flush(self, chosen: int) -> None:
        standby = self._standby(chosen)
        if standby.connected:
            standby.flushed = self.lsn

    def connect(self, chosen: int) -> None:
        """Connect one standby to the primary, or all standbys if `chosen` is above 8."""
        for standby in self.standbys.values() if chosen > 8 else ():
            standby.connected = True
        self._standby(chosen).connected = True

    def share_a_name(self, chosen: int) -> None:
        standby = self._standby(chosen)
        standby.foreign_sender = standby.foreign_sender or ForeignSender()

    def leave_a_name(self, chosen: int) -> None:
        self._standby(chosen).foreign_sender = None

    def disconnect(self, chosen: int) -> None:
        self._standby(chosen).connected = False

    def take_value(self, chosen: int) -> None:
        """Let PostgreSQL apply or reject the next requested
        `synchronous_standby_names`. The response is delivered later.
        """
        if not self.to_postgres:
            return
        requested = self.to_postgres.pop(0).value
        match chosen % 4:
            case 0:
                refused = SynchronousStandbysRefused(value=requested, error="too slow")
                self.late_values.append(requested)
                self.answers.append(refused)
            case 1:
                self.answers.append(
                    SynchronousStandbysRefused(value=requested, error="no")
                )
            case _:
                # What was set last is what a late reload finds.
                self.late_values.clear()
                self.value = requested
                for name in (parse_standby_names(requested) or NO_STANDBYS).names:
                    if name in self.standbys:
                        self.standbys[name].foreign_sender = None  # it is ended
                if chosen % 8 < 4:
                    self.read_the_files(0)
                waits = self.commits_wait if requested else None
                self.check_invariant()
                self.answers.append(
                    SynchronousStandbysSet(
                        value=requested, lsn=self.lsn, commits_wait=waits
                    )
                )

    def read_the_files(self, chosen: int) -> None:
        """Let the checkpointer reload the configuration, as it does between two
        checkpoints.
        """
        self.commits_wait = bool(self.value)

    def take_late_value(self, chosen: int) -> None:
        if self.late_values:
            self.value = self.late_values.pop()
            self.late_values.clear()

    # DCS events.

    def take_write(self, chosen: int) -> None:
        if not self.to_dcs:
            return
        requested = self.to_dcs.pop(0)
        match chosen % 4:
            case 0:
                self.unconfirmed_writes.append(requested)
                self.answers.append(KeyUnconfirmed(key="sync", error="timeout"))
            case 1:
                self._land(requested)
                self.answers.append(KeyUnconfirmed(key="sync", error="timeout"))
            case _:
                if self._land(requested):
                    revision = self.key.revision
                    self.answers.append(KeyWritten(key="sync", revision=revision))
                else:
                    self.answers.append(KeyRefused(key="sync"))

    def land_late_write(self, chosen: int) -> None:
        if self.unconfirmed_writes:
            self._land(
                self.unconfirmed_writes.pop(chosen % len(self.unconfirmed_writes))
            )

    def _land(self, requested: WriteSync) -> bool:
        if requested.if_revision != self.key.revision:
            return False
        assert isinstance(self.key.revision, int)
        self.key = SyncState(
            leader=requested.leader,
            standbys=requested.standbys,
            quorum=requested.quorum,
            revision=self.key.revision + 1,
        )
        self.views.append(self._view())
        return True

    # Messages to the manager.

    def answer(self, chosen: int) -> None:
        if self.answers:
            self._dispatch(self.answers.pop(0))

    def show_view(self, chosen: int) -> None:
        if self.views:
            self.shown.append(self.views.pop(0))
            self._dispatch(self.shown[-1])

    def show_an_older_view(self, chosen: int) -> None:
        """One thread reads the DCS while another watches it."""
        if self.shown:
            self._dispatch(self.shown[-1 - chosen % min(len(self.shown), 3)])

    def begin_observation(self, chosen: int) -> None:
        if self.observation is None:
            self.observation = self._observation()
            self.observed_foreign_senders = [
                standby.foreign_sender
                for standby in self.standbys.values()
                if standby.foreign_sender is not None
            ]

    def end_observation(self, chosen: int) -> None:
        if self.observation is not None:
            ended, self.observation = self.observation, None
            self._dispatch(ended)
            for foreign_sender in self.observed_foreign_senders:
                foreign_sender.is_seen = True

    def heartbeat(self, chosen: int) -> None:
        self._dispatch(HEARTBEAT)

    def dcs_responds(self, chosen: int) -> None:
        self._dispatch(StoreAnswered())

    def pass_time(self, chosen: int) -> None:
        self.harness = self.harness.receive(
            at=self.harness.at + (1.0, 5.0, 11.0)[chosen % 3]
        )
        if self.poll_at is not None and self.harness.at >= self.poll_at:
            self.poll_at = None
            self._dispatch(TimerFired(name="sync_standby_manager:look", due_at=0))

    # Administrator actions.

    def configure(self, chosen: int) -> None:
        self._dispatch(SETTINGS[chosen % len(SETTINGS)])

    def tag(self, chosen: int) -> None:
        standby = self._standby(chosen)
        standby.nosync = not standby.nosync
        self.views.append(self._view())

    # Fault-free periods, which the model needs to make progress.

    def catch_up(self, chosen: int) -> None:
        for standby in self.standbys.values():
            if standby.connected:
                standby.flushed = self.lsn

    def serve(self, chosen: int) -> None:
        """Execute pending PostgreSQL and DCS requests successfully, and deliver all
        responses.
        """
        for _ in range(1 + chosen % 3):
            self.take_value(2)
            self.take_write(2)
            self.check_invariant()
            while self.answers:
                self.answer(0)

    def poll(self, chosen: int) -> None:
        self.end_observation(0)
        self.begin_observation(0)
        self.end_observation(0)

    # Invariants.

    def check_invariant(self) -> None:
        """Acknowledge all that may be, and check that no election could lose it."""
        value = parse_standby_names(self.value)
        assert value is not None
        attached = [s for s in self.standbys.items() if s[1].connected]
        if not self.commits_wait:
            value = NO_STANDBYS
            self.acknowledged = self.lsn
        elif value != NO_STANDBYS:
            flushed = sorted(
                (
                    s.flushed
                    for name, s in attached
                    if value == ANY_STANDBY or name in value.names
                ),
                reverse=True,
            )
            if len(flushed) >= value.count:
                self.acknowledged = max(self.acknowledged, flushed[value.count - 1])
        electors = Voters(self.key.standbys, self.key.quorum)
        assert is_safe(value, electors), (value, electors)
        for name in NAMES:
            assert not self._could_win(name) or self._has_all(name), (name, self.key)
        self._check_foreign_senders(value)

    def _check_foreign_senders(self, value: StandbyNames) -> None:
        """SYNC-17: the invariant also holds if all senders that share a name confirm a
        commit and the real standbys do not.
        """
        sharing = {
            name: standby.foreign_sender
            for name, standby in self.standbys.items()
            if standby.foreign_sender is not None
        }
        known = [
            name
            for name, foreign_sender in sharing.items()
            if foreign_sender.is_dealt_with
        ]
        assert self._is_safe_beside(known, value), (value, self.key, known)
        under_way = self.to_dcs, self.to_postgres, self.answers
        if any((*under_way, self.unconfirmed_writes, self.late_values)):
            return
        for name, foreign_sender in sharing.items():
            is_new = foreign_sender.is_seen and name not in known
            if is_new and self._is_safe_beside([*known, name], value):
                foreign_sender.is_dealt_with = True
                known.append(name)

    def _is_safe_beside(self, foreign_senders: list[str], value: StandbyNames) -> bool:
        counted = sum(name in value.names for name in foreign_senders)
        standbys = replace(value, count=max(0, value.count - counted))
        return is_safe(standbys, Voters(self.key.standbys, self.key.quorum))

    def _could_win(self, name: str) -> bool:
        key = self.key
        if key.quorum == 0:
            return name in key.standbys
        own = self.standbys[name].flushed
        votes = [v for v in key.standbys if self.standbys[v].flushed <= own]
        return len(votes) >= key.quorum + 1

    def _has_all(self, name: str) -> bool:
        return self.standbys[name].flushed >= self.acknowledged

    def run_without_faults(self) -> None:
        """Run for a while in which every request succeeds and gets its response."""
        for number in range(60):
            for name in NAMES:
                index = NAMES.index(name)
                self.connect(index)
                self.flush(index)
            self.pass_time(number % 3)
            self.heartbeat(0)
            self.read_the_files(0)
            self.begin_observation(0)
            self.end_observation(0)
            for event in (self.take_value, self.take_write, self.answer):
                event(2)
                self.check_invariant()
            while self.views:
                self.show_view(0)
            self.check_invariant()

    # The rest.

    def _standby(self, chosen: int) -> Standby:
        return self.standbys[NAMES[chosen % len(NAMES)]]

    def _dispatch(self, message: Message) -> None:
        self.harness = self.harness.receive(message)
        for emitted in self.harness.emitted:
            match emitted:
                case WriteSync():
                    assert not self.to_dcs, "one change at a time"
                    self.to_dcs.append(emitted)
                case SetSynchronousStandbys():
                    assert not self.to_postgres, "one change at a time"
                    self.to_postgres.append(emitted)
                case ReadCluster():
                    self.views.append(self._view())
                case SetTimer(at=at):
                    self.poll_at = at
                case _:
                    pass

    def _view(self) -> Message:
        members = [
            member(name, tags=tags(nosync=standby.nosync))
            for name, standby in self.standbys.items()
        ]
        assert isinstance(self.key.revision, int)
        position = StorePosition(revision=self.key.revision)
        return cluster_observed("pg1", *members, sync=self.key, position=position)

    def _observation(self) -> Message:
        value = parse_standby_names(self.value)
        names = value.names if value else ()
        senders = tuple(
            sender(name, s.flushed, sync_state="sync" if name in names else "async")
            for name, s in self.standbys.items()
            if s.connected
        )
        foreign_senders = tuple(
            sender(name, self.lsn, replay_lsn=None)
            for name, standby in self.standbys.items()
            if standby.foreign_sender is not None
        )
        return primary(
            senders=(*senders, *foreign_senders),
            synchronous_standby_names=self.value,
            write_lsn=self.lsn,
        )
