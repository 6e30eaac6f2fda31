"""A worst-case model of PostgreSQL and the operation executor, for the supervisor.

The executor completes commands in order, each exactly once, with success, failure or
cancellation. PostgreSQL can crash at any time. Observations are accurate when they are
made.
"""

from dataclasses import dataclass, field, replace
from typing import Any, Literal

from regnal.actors.postgres_supervisor.actor import (
    INTENTS,
    POSTGRES_SUPERVISOR,
    RETRY_TIMER,
)
from regnal.actors.postgres_supervisor.state import Supervisor
from regnal.messages.base import Message
from regnal.messages.operations import (
    BecomePrimary,
    IntentDelayed,
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
    StartAsPrimary,
)
from regnal.messages.postgres import (
    CancelOperation,
    CheckClone,
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    CloneChecked,
    ClonePostgres,
    ControlData,
    CrashRecovered,
    DatabaseInitialised,
    DataDirectoryRemoved,
    DivergenceChecked,
    FollowUpstream,
    InitialiseDatabase,
    ObservePostgres,
    OperationCancelled,
    OperationFailed,
    OperatorCommand,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresReloaded,
    PostgresRewound,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PostmasterExited,
    PrePromoteEnded,
    PromotePostgres,
    RecoverCrashed,
    ReloadPostgres,
    RemoveDataDirectory,
    RestartPostgres,
    RewindPostgres,
    RunPrePromote,
    StartPostgres,
    StopPostgres,
    UpstreamFollowed,
)
from regnal.messages.reasons import because
from regnal.messages.timers import SetTimer, TimerFired
from regnal.messages.upgrade import (
    InstallUpgrade,
    PrepareUpgrade,
    StageUpgrade,
    UpgradeInstalled,
    UpgradePrepared,
    UpgradeStaged,
)
from tests.actors.builders import SYSTEM, ActorHarness, start_actor

Outcome = Literal["well", "badly", "late", "refused", "broken", "cancelled"]
"""late: the command timed out, but PostgreSQL continues with it. refused: the command
came too late, a rewind is impossible, or a bootstrap found data. broken: a rewind was
interrupted.
"""

WRITERS = (PromotePostgres, StartPostgres)


def control(state: str = "shut down", **fields: Any) -> ControlData:
    return ControlData(
        **{
            "system_identifier": SYSTEM,
            "state": state,
            "timeline": 1,
            "checkpoint_lsn": 1000,
            "redo_lsn": 1000,
            "wal_log_hints": True,
            "checksums": False,
            **fields,
        }
    )


@dataclass
class FakeServer:
    """One server with its data directory, its operation executor and its supervisor."""

    exists: bool = True
    keeps_data: bool = False
    without_data: Literal["missing", "invalid"] = "missing"
    """How the data directory is observed while no cluster exists in it."""

    running: bool = False
    role: Literal["primary", "standby"] = "standby"
    clean: bool = True
    is_certain: bool = False
    """True if `upstream_not_ready` comes with certainty that the data have diverged."""

    verdict: str = "can_follow"
    """What the next divergence check finds."""

    wal_end_is_readable: bool = True
    """Whether a crashed primary's WAL can be read without a recovery."""

    harness: ActorHarness[Supervisor] = field(
        default_factory=lambda: start_actor(POSTGRES_SUPERVISOR, name="pg1")
    )
    queue: list[OperatorCommand] = field(default_factory=list)
    cancelled: int = 0
    """The number of commands at the head of the queue that were cancelled."""

    checkpoint_takes: float = 0.1
    pending_status: PostgresStatus | None = None
    """A status that was polled but not yet reported, and may be stale."""

    may_become_primary: bool = False
    """Whether PostgreSQL may still become a primary after its command timed out."""

    timer: float | None = None
    pending_intents: set[str] = field(default_factory=set)
    """Kinds of the intents that have not been fulfilled, failed or rejected yet."""

    all_intents: set[str] = field(default_factory=set)

    transitions: list[str] = field(default_factory=list)
    now: float = 100.0

    @property
    def phase(self) -> str:
        return self.harness.state.phase

    def control(self) -> ControlData | None:
        if not self.exists:
            return None
        if self.role == "standby":
            return control(
                "shut down in recovery" if self.clean else "in archive recovery"
            )
        return control("shut down" if self.clean else "in production")

    def receive(self, message: Message) -> None:
        """Dispatch a message to the supervisor and apply the messages that it emits."""
        if isinstance(message, INTENTS):
            self.pending_intents.add(message.kind)
            self.all_intents.add(message.kind)
        self.harness = self.harness.receive(message, at=self.now)
        self.transitions += self.harness.step.facts.get("transitions", ())
        for emitted in self.harness.emitted:
            self._handle_emitted(emitted)

    def _handle_emitted(self, emitted: Message) -> None:
        match emitted:
            case IntentFulfilled() | IntentFailed() | IntentRefused():
                self._finish_intent(emitted)
            case SetTimer(name=name, at=at):
                assert name == RETRY_TIMER
                self.timer = at
            case CancelOperation():
                self.cancelled = len(self.queue)
            case PhaseChanged() | ObservePostgres() | IntentDelayed():
                pass
            case _:
                self._enqueue(emitted)  # type: ignore[arg-type]

    def _finish_intent(
        self, end: IntentFulfilled | IntentFailed | IntentRefused
    ) -> None:
        assert end.intent in self.all_intents, end
        if isinstance(end, IntentFailed) and end.reason.code != "IN_PROGRESS":
            # Now the lease is given back; a stronger intent would stop PostgreSQL.
            assert not self.may_become_primary, (
                f"after {end} it may still accept writes (invariant 1)"
            )
        self.pending_intents.discard(end.intent)

    def _enqueue(self, command: OperatorCommand) -> None:
        """Check the invariants on commands, then queue the command."""
        waiting = self.queue[self.cancelled :]
        others = [c for c in waiting if not isinstance(c, ReloadPostgres)]
        assert not others or isinstance(command, ReloadPostgres), (
            f"{command.kind} while {[c.kind for c in others]} is under way"
        )
        intent = self.harness.state.intent
        if isinstance(command, PromotePostgres):
            assert isinstance(intent, BecomePrimary), intent
        if isinstance(command, StartPostgres) and command.role == "primary":
            assert isinstance(intent, StartAsPrimary), intent
        self.queue.append(command)

    def complete(self, outcome: Outcome) -> None:
        """Complete the command at the head of the executor's queue."""
        command = self.queue.pop(0)
        was_cancelled = self.cancelled > 0
        self.cancelled = max(0, self.cancelled - 1)
        if outcome == "late" and self._is_late(command):
            self.may_become_primary = True
            code = "START" if isinstance(command, StartPostgres) else "PROMOTION"
            reason = because(f"{code}_TIMEOUT", seconds=1.0)
            self.receive(OperationFailed(command=command.kind, reason=reason))
        elif outcome == "cancelled" and was_cancelled:
            self.receive(OperationCancelled(command=command.kind))
        elif outcome == "refused" and isinstance(command, WRITERS):
            late = because("LEASE_ENDING", seconds=0.0)
            self.receive(OperationFailed(command=command.kind, reason=late))
        elif outcome == "refused" and isinstance(command, FollowUpstream):
            ahead = because("HISTORY_NOT_VERIFIED", upstream="pg2", why="we are ahead")
            self.receive(OperationFailed(command=command.kind, reason=ahead))
        elif outcome == "broken" and isinstance(command, RewindPostgres):
            broke = because("REWIND_BROKE_DIRECTORY", directory="/data")
            self.receive(OperationFailed(command=command.kind, reason=broke))
        elif outcome == "refused" and isinstance(command, RewindPostgres):
            final = because("REWIND_IMPOSSIBLE", error="no common ancestor")
            self.receive(OperationFailed(command=command.kind, reason=final))
        elif outcome == "refused" and isinstance(command, InitialiseDatabase):
            self.exists = True
            found = because("DATA_DIRECTORY_OCCUPIED", directory="/data")
            self.receive(OperationFailed(command=command.kind, reason=found))
        elif outcome in ("badly", "late", "refused", "broken"):
            self.receive(self._fail(command))
        else:
            self.receive(self._do(command))

    def _is_late(self, command: OperatorCommand) -> bool:
        """Return True if the command can still take effect after its timeout. A start
        as primary takes effect here.
        """
        if isinstance(command, StartPostgres) and command.role == "primary":
            self.running, self.role, self.clean = True, "primary", False
            return True
        is_standby = self.running and self.role == "standby"
        return isinstance(command, PromotePostgres) and is_standby

    def _fail(self, command: OperatorCommand) -> Message:
        if isinstance(command, StartPostgres | RestartPostgres):
            self.running = False
        if isinstance(command, RunPrePromote):
            return PrePromoteEnded(exit_status=1)
        if isinstance(command, ClonePostgres):
            self.exists = False
        if isinstance(command, InitialiseDatabase):
            self.exists, self.clean, self.role = True, False, "primary"
        return OperationFailed(
            command=command.kind,
            reason=because("PROGRAM_FAILED", program="x", status=1),
        )

    def _do(self, command: OperatorCommand) -> Message:
        match command:
            case InitialiseDatabase():
                self.exists = self.running = True
                self.role, self.clean = "primary", False
                return DatabaseInitialised(system_identifier=SYSTEM)
            case StartPostgres(role=role) | RestartPostgres(role=role):
                self.running, self.role, self.clean = True, role, False
                return PostgresStarted(role=role, postmaster_pid=1)
            case StopPostgres(mode=mode):
                self.may_become_primary = False
                if self.running:
                    self.clean = mode != "immediate"
                self.running = False
                return PostgresStopped(control=self.control())
            case PromotePostgres():
                if not self.running or self.role != "standby":
                    return self._fail(command)
                self.role = "primary"
                return PostgresPromoted(timeline=2, lsn=1000, history=())
            case FollowUpstream():
                return (
                    UpstreamFollowed(restarted=False)
                    if self.running
                    else self._fail(command)
                )
            case CheckClone():
                return CloneChecked(keeps_data=self.keeps_data)
            case RemoveDataDirectory():
                self.exists = False
                return DataDirectoryRemoved()
            case CheckDivergence():
                is_open = self.role == "primary" and not self.clean
                is_due = is_open and not self.wal_end_is_readable
                return DivergenceChecked(
                    verdict="unknown" if is_due else self.verdict,  # type: ignore[arg-type]
                    recovery_is_due=is_due,
                    is_certain=self.is_certain and self.verdict == "upstream_not_ready",
                    local_timeline=1,
                    local_lsn=1000,
                    upstream_timeline=0 if self.verdict == "unknown" else 2,
                    switch_lsn=900,
                )
            case RewindPostgres():
                self.role, self.clean = "standby", True
                return PostgresRewound()
            case RecoverCrashed():
                self.clean = True
                return CrashRecovered(control=self.control())
            case ClonePostgres():
                self.exists, self.role, self.clean = True, "standby", True
                return PostgresCloned(method="basebackup")
            case _:
                return self._do_in_place(command)

    def _do_in_place(self, command: OperatorCommand) -> Message:
        match command:
            case CheckpointPostgres():
                return CheckpointDone(timeline=1, took=self.checkpoint_takes)
            case RunPrePromote():
                return PrePromoteEnded(exit_status=0)
            case ReloadPostgres():
                return PostgresReloaded()
            case PrepareUpgrade():
                return UpgradePrepared()
            case StageUpgrade():
                assert not self.running
                return UpgradeStaged(
                    system_identifier="2", timeline=2, end_lsn=1, stopped_at="", took=1
                )
            case InstallUpgrade():
                assert not self.running
                self.exists = True
                return UpgradeInstalled(control=control(timeline=2), history=())
        raise AssertionError(command)

    def crash(self) -> None:
        """The postmaster dies, and the monitor sees it at once."""
        if not self.running:
            return
        self.running = self.clean = self.may_become_primary = False
        self.receive(
            PostmasterExited(
                pid=1,
                exit_status=None,
                signal=9,
                expected=False,
                control=self.control(),
            )
        )

    def poll(self) -> None:
        """Poll the status without reporting it yet."""
        self.pending_status = self.status()

    def observe(self) -> None:
        """Report the pending status, or the current one if none is pending."""
        status, self.pending_status = self.pending_status or self.status(), None
        self.receive(PostgresObserved(status=status))

    def status(self) -> PostgresStatus:
        return PostgresStatus(
            process="accepting" if self.running else "absent",
            data_directory="valid" if self.exists else self.without_data,
            server_version=150018,
            in_recovery=(self.role == "standby") if self.running else None,
            control=None if self.running else self.control(),
        )

    def wake(self) -> None:
        """The timer fires, if one is set."""
        if self.timer is None:
            return
        self.now, self.timer = max(self.now, self.timer), None
        self.receive(TimerFired(name=RETRY_TIMER, due_at=self.now))

    def settle(self) -> None:
        """Complete every command successfully until the supervisor is idle."""
        self.verdict, self.pending_status = "can_follow", None
        for _ in range(40):
            if self.queue:
                self.complete("well")
            elif self.timer is not None:
                self.wake()
            else:
                self.observe()
                if not self.queue and self.timer is None:
                    return
        raise AssertionError(
            f"the supervisor never becomes idle: {self.transitions[-12:]}"
        )

    def with_changes(self, **changes: Any) -> FakeServer:
        """Return a copy with these fields changed."""
        return replace(self, **changes)
