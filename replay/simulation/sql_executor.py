"""The simulated bridge that runs short SQL commands on a member's server and polls its
status.
"""

from functools import partial

from regnal.messages.base import Command, Instant, Message, Seconds
from regnal.messages.cluster import Revision
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import (
    AdvanceSlot,
    CheckpointPostgres,
    CreateSlot,
    DropSlot,
    ObservePostgres,
    SetSynchronousStandbys,
    SlotChanged,
    SlotRefused,
    SynchronousStandbysRefused,
)
from regnal.messages.slots import CompareLogicalSlots, LogicalSlotsCompared
from regnal.messages.takeover import (
    ReceiveAgain,
    ReceivingGoesOn,
    ReceivingStopped,
    StopReceiving,
)
from regnal.messages.upgrade import RunUpgradeTask, UpgradeTaskEnded, UpgradeTaskResult
from regnal.replay.fakes.command_results import build_standbys_outcome
from regnal.replay.fakes.postgres import ReplicationFence, may_fence_replication
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember

QUERY_TIME: Seconds = 0.002
RELOAD_TIME: Seconds = 0.01
UPGRADE_TASK_TIME: Seconds = 1.0
RECEIVER_STOP_TIME = (0.05, 0.3)
"""Minimum and maximum seconds needed to confirm that a standby has stopped receiving
WAL.
"""

UNCONFIRMED_STOP_PROBABILITY = 0.02
"""Probability that the WAL receiver's stop cannot be confirmed."""

NOT_SIMULATED = LogicalSlotsCompared(
    slots=(),
    feedback_xmin=None,
    oldest_wal=None,
    error="logical slots are not simulated",
)
COMMIT_WAIT_CHECK_TIME: Seconds = 0.3
"""How long the bridge checks whether commits wait for standbys (see
bridges/postgres/server/commit_waits.py).
"""


class SimulatedSQLExecutor:
    """An executor of short SQL commands, which does not wait for long operations such
    as a start or a rewind.
    """

    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        daemon: SimulatedDaemon,
    ) -> None:
        self._cluster = cluster
        self._member = member
        self._daemon = daemon
        self._schedule = partial(member.schedule, daemon)
        self._stopped_at: Instant = 0.0

    def perform(self, envelope: Envelope[Command]) -> bool:
        """Execute a status, slot or replication command. Return False if the command is
        for another bridge.
        """
        match envelope.message:
            case ObservePostgres():
                self._schedule(QUERY_TIME, lambda: self._observe(envelope))
            case SetSynchronousStandbys() as request:
                self._schedule(
                    RELOAD_TIME, lambda: self._set_standbys(request, envelope)
                )
            case CreateSlot() | DropSlot() | AdvanceSlot():
                self._schedule(QUERY_TIME, lambda: self._change_slot(envelope))
            case StopReceiving() as command:
                scheduler = self._cluster.scheduler
                delay = scheduler.delay(*RECEIVER_STOP_TIME)
                self._stopped_at = scheduler.now + delay
                self._schedule(QUERY_TIME, lambda: self._store_promise(command))
                self._schedule(delay, lambda: self._stop_receiving(command, envelope))
            case ReceiveAgain(revision=revision):
                # Wait for a pending `StopReceiving`, so that the commands run in order.
                delay = max(0.0, self._stopped_at - self._cluster.scheduler.now)
                self._schedule(
                    delay + RELOAD_TIME, lambda: self._receive_again(revision)
                )
            case RunUpgradeTask(task=task):
                result = UpgradeTaskResult(task=task, status="done", detail="simulated")
                ended = UpgradeTaskEnded(result=result)
                self._schedule(UPGRADE_TASK_TIME, lambda: self._emit(ended, envelope))
            case CompareLogicalSlots():
                self._schedule(QUERY_TIME, lambda: self._emit(NOT_SIMULATED, envelope))
            case _:
                return False
        return True

    def _emit(self, outcome: Message, envelope: Envelope[Command]) -> None:
        self._member.emit(self._daemon, "tuner", outcome, envelope)

    def _observe(self, envelope: Envelope[Command]) -> None:
        self._cluster.observe(self._member.name, envelope)

    def _set_standbys(
        self, request: SetSynchronousStandbys, envelope: Envelope[Command]
    ) -> None:
        server, value = self._cluster.postgres[self._member.name], request.value
        if not server.is_open:
            refused = SynchronousStandbysRefused(value=value, error="simulated")
            self._emit(refused, envelope)
            return
        if (
            value
            and value == server.synchronous_standby_names
            and server.accepts_writes
        ):
            server.append(None)  # the test commit, which is the purpose of a repetition
        server.synchronous_standby_names = value
        server.standbys_timeline = server.timeline if server.role == "primary" else 0
        # A standby with slow checkpoints is assumed to be in the middle of a
        # restartpoint.
        is_slow = (
            CheckpointPostgres in self._cluster.hosts[self._member.name].extra_delays
        )
        if not (request.before_promotion and is_slow):
            server.read_standby_names()
        is_seen = server.commits_wait or not value or server.role == "standby"
        delay = 0.0 if is_seen else COMMIT_WAIT_CHECK_TIME
        self._schedule(delay, lambda: self._report_standbys(request, envelope))

    def _report_standbys(
        self, request: SetSynchronousStandbys, envelope: Envelope[Command]
    ) -> None:
        server = self._cluster.postgres[self._member.name]
        self._emit(build_standbys_outcome(request, server), envelope)
        self._observe(envelope)

    def _store_promise(self, command: StopReceiving) -> None:
        server = self._cluster.postgres[self._member.name]
        if may_fence_replication(server):
            server.promise = ReplicationFence(command.leader, command.revision)

    def _stop_receiving(
        self, command: StopReceiving, envelope: Envelope[Command]
    ) -> None:
        """Stop the WAL receiver, and then report the end of the WAL."""
        server = self._cluster.postgres[self._member.name]
        is_certain = (
            self._cluster.scheduler.rng.random() >= UNCONFIRMED_STOP_PROBABILITY
        )
        if not may_fence_replication(server) or not is_certain:
            self._receive_again(command.revision)
            error = "simulated"
            failure = ReceivingGoesOn(revision=command.revision, error=error)
            self._emit(failure, envelope)
            return
        server.promise = ReplicationFence(command.leader, command.revision, server.lsn)
        server.streaming = server.is_reporting = False
        server.upstream_lost_at = None
        self._emit(ReceivingStopped(**server.promise._asdict()), envelope)

    def _receive_again(self, revision: Revision) -> None:
        server = self._cluster.postgres[self._member.name]
        if server.promise is not None and server.promise.revision == revision:
            server.promise = None

    def _change_slot(self, envelope: Envelope[Command]) -> None:
        server = self._cluster.postgres[self._member.name]
        command = envelope.message
        assert isinstance(command, CreateSlot | DropSlot | AdvanceSlot)
        match command:
            case CreateSlot(name=name):
                change, error = "created", None
            case DropSlot(name=name):
                is_used = name in server.slots_in_use(self._cluster.postgres)
                change, error = "dropped", "it is active" if is_used else None
            case AdvanceSlot(name=name):
                exists = name in server.slots
                change, error = "advanced", None if exists else "it does not exist"
        if not server.is_open:
            error = "not connected"
        if error is not None:
            self._emit(
                SlotRefused(name=name, change=change, error=error),  # type: ignore[arg-type]
                envelope,
            )
            return
        match command:
            case CreateSlot():
                server.slots.setdefault(name, server.lsn)
            case DropSlot():
                server.slots.pop(name, None)
            case AdvanceSlot(lsn=lsn):
                server.slots[name] = max(server.slots[name], lsn)
        self._emit(SlotChanged(name=name, change=change), envelope)  # type: ignore[arg-type]
        self._observe(envelope)
