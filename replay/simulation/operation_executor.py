"""The simulated bridge that executes a member's PostgreSQL commands, such as start,
stop, promote and rewind.
"""

import math
from collections.abc import Callable
from functools import partial

from regnal.actors.shared.wall_time import format_iso_time
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Command, Instant, Message, Seconds, kind_of
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import (
    BackendCrashSurvived,
    CancelOperation,
    CheckClone,
    CheckDivergence,
    CheckpointPostgres,
    ClonePostgres,
    FollowUpstream,
    InitialiseDatabase,
    OperationCancelled,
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
)
from regnal.messages.reasons import because
from regnal.messages.upgrade import (
    InstallUpgrade,
    PrepareUpgrade,
    StageUpgrade,
    UpgradeCommand,
    UpgradeInstalled,
    UpgradePrepared,
    UpgradeStaged,
)
from regnal.replay.fakes.command_results import (
    NOT_VERIFIED,
    SELF_COMPLETING_COMMANDS,
    build_divergence_outcome,
    build_failure,
    build_outcome,
    get_source_host,
    is_possible,
    is_upstream_withheld,
)
from regnal.replay.fakes.postgres import build_control_data
from regnal.replay.fakes.postgres_transitions import (
    after_follow,
    after_initdb,
    after_start,
)
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember
from regnal.replay.simulation.postgres import SimulatedPostgres, SimulatedWalRecord
from regnal.replay.simulation.replication import SHUTDOWN_STANDBY_TIMEOUT

DURATIONS: dict[type[Command], tuple[float, float]] = {
    InitialiseDatabase: (1.0, 3.0),
    StartPostgres: (0.1, 1.0),
    StopPostgres: (0.05, 0.5),
    RestartPostgres: (0.3, 1.0),
    PromotePostgres: (0.02, 0.3),
    FollowUpstream: (0.01, 0.05),
    ReloadPostgres: (0.01, 0.02),
    CheckpointPostgres: (0.02, 1.5),
    RunPrePromote: (0.01, 0.1),
    CheckDivergence: (0.02, 0.1),
    RewindPostgres: (0.5, 3.0),
    RecoverCrashed: (0.2, 1.0),
    ClonePostgres: (1.0, 5.0),
    CheckClone: (0.02, 0.1),
    RemoveDataDirectory: (0.01, 0.1),
    PrepareUpgrade: (0.5, 2.0),
    StageUpgrade: (1.0, 5.0),
    InstallUpgrade: (0.05, 1.0),
}
"""Minimum and maximum duration of each command, in seconds."""


DISK_BOUND = (
    InitialiseDatabase,
    StartPostgres,
    StopPostgres,
    RestartPostgres,
    PromotePostgres,
    CheckpointPostgres,
    RewindPostgres,
    RecoverCrashed,
    ClonePostgres,
    RemoveDataDirectory,
)
"""Disk-bound commands, whose duration grows with the host's disk slowness."""

IMMEDIATE_STOP: Seconds = 0.02
POLL_INTERVAL: Seconds = 0.05
"""Polling interval while a command waits for PostgreSQL, for example for commits to
become synchronous.
"""

QUERY_TERMINATION_TIME: Seconds = 1.2
"""Time needed to find and terminate a query that blocks a promotion."""

PRE_STOP_CHECKPOINT: Seconds = 0.05
"""Duration of the checkpoint that precedes a stop, on an idle disk."""

NEED_DISK_SPACE = (RecoverCrashed, RewindPostgres, ClonePostgres, UpgradeCommand)
"""Commands that fail on a full disk or an unreadable data directory."""

NEEDS_CLONE = because("UPGRADE_NEEDS_CLONE", why="simulated")
FIRST_WAL_REMOVED_PROBABILITY = 0.2
"""Probability that the leader no longer has the WAL that an upgraded standby needs."""


class SimulatedOperationExecutor:
    """An executor of PostgreSQL commands that runs one at a time, like the production
    executor.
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
        self._queue: list[Envelope[Command]] = []
        self._current: Envelope[Command] | None = None
        self._upgrade_timeline = 0

    @property
    def _server(self) -> SimulatedPostgres:
        return self._cluster.postgres[self._member.name]

    @property
    def _host(self) -> SimulatedHost:
        return self._cluster.hosts[self._member.name]

    @property
    def has_stop_command(self) -> bool:
        """Return True if a command to stop PostgreSQL is running or queued."""
        commands = (self._current, *self._queue)
        return any(
            o is not None and isinstance(o.message, StopPostgres) for o in commands
        )

    @property
    def is_promoting(self) -> bool:
        current = self._current
        return current is not None and isinstance(current.message, PromotePostgres)

    def perform(self, envelope: Envelope[Command]) -> None:
        command = envelope.message
        match command:
            case CancelOperation():
                self._cancel()
            case _ if type(command) in DURATIONS:
                self._queue.append(envelope)
                self._start_next()

    def on_server_exit(self) -> None:
        """Finish the current command early if it was waiting for the postmaster that
        has just exited.
        """
        envelope = self._current
        if envelope is not None and isinstance(
            envelope.message, SELF_COMPLETING_COMMANDS
        ):
            self._schedule(0.0, lambda: self._finish(envelope))

    def _start_next(self) -> None:
        if self._current is not None or not self._queue:
            return
        envelope = self._current = self._queue.pop(0)
        command = envelope.message
        if _is_late(command, self._cluster.scheduler.now):
            self._schedule(0.0, lambda: self._finish(envelope, build_failure(command)))
        elif isinstance(command, CheckpointPostgres):
            until = self._cluster.scheduler.now + command.standbys_first
            self._checkpoint_after_standbys(envelope, until)
        elif isinstance(command, PromotePostgres):
            self._terminate_blocking_query()
            replay = self._host.extra_delays.get(PromotePostgres, 0.0)
            until = self._cluster.scheduler.now + replay
            self._promote_after_replay(envelope, until)
        else:
            self._execute(envelope)

    def _terminate_blocking_query(self) -> None:
        server, pid = self._server, self._server.pid
        if server.replay_blocked_at is None or server.is_replaying_local_wal:
            return

        def catch_up() -> None:
            if server.pid == pid and not self._host.replay_hangs:
                server.catch_up()

        self._cluster.scheduler.after(QUERY_TERMINATION_TIME + server.backlog, catch_up)

    def _promote_after_replay(
        self, envelope: Envelope[Command], until: Instant
    ) -> None:
        """Request the promotion once the standby has replayed all of its WAL, however
        long that takes.

        Until then, the server remains an ordinary standby (WAIT-02).
        """
        if self._current is not envelope:
            return
        server = self._server
        assert isinstance(envelope.message, PromotePostgres)
        replays, timeout = (
            server.replay_blocked_at is not None,
            envelope.message.timeout,
        )
        is_due = not replays and self._cluster.scheduler.now >= until
        if is_due or not server.running or server.role == "primary":
            self._execute(envelope)
        elif self._host.replay_hangs and self._cluster.scheduler.now >= until + timeout:
            held_up = because("REPLAY_HELD_UP", seconds=timeout)
            self._finish(envelope, build_failure(envelope.message, held_up))
        else:
            self._schedule(
                POLL_INTERVAL, lambda: self._promote_after_replay(envelope, until)
            )

    def _checkpoint_after_standbys(
        self, envelope: Envelope[Command], until: Instant
    ) -> None:
        """Start the checkpoint once commits wait for standbys, or at `until` at the
        latest.
        """
        if self._current is not envelope:
            return
        if self._server.commits_wait or self._cluster.scheduler.now >= until:
            self._execute(envelope)
        else:
            self._schedule(
                POLL_INTERVAL, lambda: self._checkpoint_after_standbys(envelope, until)
            )

    def _execute(self, envelope: Envelope[Command]) -> None:
        command = envelope.message
        delay = self._duration(command)
        if isinstance(command, SELF_COMPLETING_COMMANDS) or self._needs_restart(
            command
        ):
            self._issue(command, delay)
            self._cluster.on_server_change(self._member.name)
        elif isinstance(command, CheckpointPostgres):
            self._checkpoint(delay)
        timeout = getattr(command, "timeout", 0.0) or math.inf
        until = self._cluster.scheduler.now + timeout
        if delay > timeout:
            self._schedule(
                timeout, lambda: self._finish(envelope, build_failure(command))
            )
        else:
            # This runs after PostgreSQL's own event, which is scheduled for the same
            # time.
            self._schedule(delay, lambda: self._finish_when_done(envelope, until))

    def _finish_when_done(self, envelope: Envelope[Command], until: Instant) -> None:
        """Poll until the command completes, or fail it at `until`. A hung server or
        pending WAL replay can delay it.
        """
        if self._current is not envelope:
            return
        command = envelope.message
        if self._is_done(command):
            self._finish(envelope)
        elif self._cluster.scheduler.now >= until:
            self._finish(envelope, build_failure(command))
        else:
            self._schedule(
                POLL_INTERVAL, lambda: self._finish_when_done(envelope, until)
            )

    def _is_done(self, command: Command) -> bool:
        """Return True if PostgreSQL has completed the command or can no longer complete
        it.
        """
        server = self._server
        match command:
            case StopPostgres():
                return not server.running
            case PromotePostgres():
                return not server.running or server.role == "primary"
            case _:
                return True

    def _duration(self, command: Command) -> Seconds:
        host = self._host
        if isinstance(command, StopPostgres) and command.mode == "immediate":
            # A frozen server reacts only to the final SIGKILL.
            is_late = self._server.frozen and command.kill_after is not None
            return command.kill_after or 0.0 if is_late else IMMEDIATE_STOP
        kind = RestartPostgres if self._needs_restart(command) else type(command)
        delay = self._cluster.scheduler.delay(*DURATIONS[kind])
        if isinstance(command, DISK_BOUND):
            delay *= host.disk_slowness
        if not isinstance(command, PromotePostgres):
            delay += host.extra_delays.get(type(command), 0.0)
        if isinstance(command, StartPostgres | RecoverCrashed):
            delay += self._server.recovery
        if isinstance(command, StopPostgres):
            if command.checkpoint_first:
                delay += PRE_STOP_CHECKPOINT * host.disk_slowness
                delay += host.extra_delays.get(CheckpointPostgres, 0.0)
            if self._cluster.replication.has_unresponsive_standby(self._member.name):
                delay += SHUTDOWN_STANDBY_TIMEOUT
            if command.kill_after is not None:
                delay = min(delay, command.kill_after)
        return delay

    def _cancel(self) -> None:
        """Cancel the current and queued commands. PostgreSQL still completes a command
        that was already issued.
        """
        waiting, self._queue = self._queue, []
        envelope, self._current = self._current, None
        for one in (envelope, *waiting):
            if one is not None:
                kind = kind_of(type(one.message))
                self._report(OperationCancelled(command=kind), one)

    def _finish(
        self, envelope: Envelope[Command], outcome: Message | None = None
    ) -> None:
        if self._current is not envelope:
            return
        self._current = None
        self._report(outcome or self._complete(envelope.message), envelope)
        self._start_next()

    def _report(self, outcome: Message, envelope: Envelope[Command]) -> None:
        # The outcome must be delivered before the status that follows it.
        self._member.emit(self._daemon, "operator", outcome, envelope)
        self._cluster.observe(self._member.name, envelope)

    def _issue(self, command: Command, delay: Seconds) -> None:
        """Issue the command to PostgreSQL, which completes it after `delay`."""
        server = self._server
        match command:
            case StartPostgres() if not server.running:
                self._launch(command, delay)
            case RestartPostgres():
                self._stop(clean=True)
                self._launch(command, delay)
            case FollowUpstream(upstream=upstream, timeout=timeout):
                self._stop(clean=True)
                restart = RestartPostgres(
                    role="standby", upstream=upstream, timeout=timeout
                )
                self._launch(restart, delay)
            case StopPostgres(mode=mode) if server.running:
                killed = command.kill_after is not None and delay >= command.kill_after
                server.stopping = mode != "smart"
                if command.kill_after is not None:
                    self._kill_after(command.kill_after)
                self._schedule_in_postgres(
                    delay,
                    lambda: self._stop(clean=mode != "immediate" and not killed),
                )
            case PromotePostgres() if server.running and server.role == "standby":
                self._schedule_in_postgres(delay, lambda: self._promote(command))

    def _needs_restart(self, command: Command) -> bool:
        """Return True if the command changes the upstream and this server must restart
        for that.
        """
        if not isinstance(command, FollowUpstream) or not self._host.restarts_to_follow:
            return False
        server, upstream = self._server, command.upstream
        desired = upstream.host if upstream is not None else None
        return server.running and server.upstream != desired

    def _kill_after(self, delay: Seconds) -> None:
        """Schedule a SIGKILL, which also terminates a frozen server."""
        server, pid = self._server, self._server.pid

        def kill() -> None:
            if server.running and server.pid == pid and not server.suspended:
                self._stop(clean=False)

        self._schedule(delay, kill)

    def _schedule_in_postgres(self, delay: Seconds, event: Callable[[], None]) -> None:
        """Run `event` inside PostgreSQL after `delay`. It is dropped if the postmaster
        exits first, and deferred while the server hangs.
        """
        server, pid = self._server, self._server.pid

        def happen() -> None:
            if not server.running or server.pid != pid:
                return
            if server.is_hung:
                self._cluster.scheduler.after(0.1, happen)
                return
            event()

        self._cluster.scheduler.after(delay, happen)

    def _launch(self, command: StartPostgres | RestartPostgres, delay: Seconds) -> None:
        server = self._server
        if not server.exists or server.is_locked_out:
            return
        if command.role == "standby" and command.upstream is not None:
            source = self._cluster.replication.server_at(command.upstream.host)
            if source is not None:
                self._cluster.on_following(self._member.name, source.member)
        if command.role == "primary" and isinstance(command, StartPostgres):
            self._cluster.on_starting_primary(self._member.name)
            self._forget_standbys_of_another_timeline()
        if server.upgrade is not None and not server.upgrade.is_installed:
            server.upgrade.is_discarded = True
        server.apply(after_start(command.role))
        server.running = server.starting = True
        server.restart_count += 1
        server.stopping = False
        server.pid += 1
        if isinstance(command, StartPostgres):
            upstream = None if self._is_withheld(command) else command.upstream
            server.apply(after_follow(upstream))
        self._schedule_in_postgres(delay, self._accept)

    def _forget_standbys_of_another_timeline(self) -> None:
        """Replace synchronous standby names that were set on an earlier timeline with a
        placeholder, so that all commits wait.

        After a restore, the old standbys are ahead of the primary and must not confirm
        its commits.
        """
        server = self._server
        is_synchronous = self._cluster.settings_of(self._member.name).is_synchronous
        is_outdated = server.timeline > server.standbys_timeline
        if is_synchronous and is_outdated and server.synchronous_standby_names:
            server.synchronous_standby_names = PLACEHOLDER

    def _is_withheld(self, command: Command) -> bool:
        source, settings = (
            self._source(command),
            self._cluster.settings_of(self._member.name),
        )
        return self._host.verifies_history and is_upstream_withheld(
            command,
            self._server,
            source,
            has_diverged=source is not None and self._server.has_diverged_from(source),
            is_standby_cluster=settings.is_standby_cluster,
        )

    def _accept(self) -> None:
        """Complete startup, so that PostgreSQL accepts connections. The server crashes
        instead if the disk is full.
        """
        if self._host.disk_is_full:
            self._cluster.kill_postgres(self._member.name, signal=6)
            return
        server = self._server
        server.accept()
        if server.is_replaying_local_wal:
            self._schedule_in_postgres(server.backlog, server.catch_up)

    def crash_backend(self) -> None:
        """Simulate a backend crash: the postmaster terminates its other children and
        runs crash recovery.
        """
        self._server.crash_backend()
        delay = self._cluster.scheduler.delay(*DURATIONS[StartPostgres])
        lasted = delay + self._server.recovery
        self._schedule_in_postgres(lasted, lambda: self._accept_after_crash(lasted))

    def _accept_after_crash(self, lasted: Seconds) -> None:
        self._accept()
        survived = BackendCrashSurvived(lasted=lasted, oom_killed=None)
        self._member.emit(self._daemon, "monitor", survived)
        self._cluster.observe(self._member.name)

    def _promote(self, command: PromotePostgres) -> None:
        """Promote the server as soon as it has replayed all of its WAL."""
        if self._server.replay_blocked_at is not None:
            self._schedule_in_postgres(POLL_INTERVAL, lambda: self._promote(command))
            return
        if self._server.is_locked_out:
            self._cluster.kill_postgres(self._member.name, signal=6)
            return
        self._server.promote(command.above)
        self._checkpoint(self._duration(CheckpointPostgres(timeout=0.0)))
        self._cluster.on_promoted(self._member.name)

    def _checkpoint(self, delay: Seconds) -> None:
        """Run an immediate checkpoint, during which the checkpointer does not reload
        its configuration. A server that is still starting cannot receive the request.
        """
        server = self._server
        if not server.running or server.starting:
            return
        server.checkpoints += 1
        started_in = server.restart_count

        def end() -> None:
            # The crash of a backend ends the checkpoint, but not the postmaster.
            if server.restart_count == started_in:
                server.checkpoints -= 1
                server.read_standby_names()

        self._schedule_in_postgres(delay, end)

    def _complete(self, command: Command) -> Message:
        source = self._source(command)
        if isinstance(command, CheckDivergence):
            diverged = source is not None and self._server.has_diverged_from(source)
            return build_divergence_outcome(
                self._server,
                source,
                has_diverged=diverged,
                is_wal_end_readable=self._host.is_wal_end_readable,
            )
        if self._host.has_failing_hook and isinstance(command, RunPrePromote):
            return PrePromoteEnded(exit_status=1)
        is_unwritable = self._host.disk_is_full or self._server.is_locked_out
        if is_unwritable and isinstance(command, NEED_DISK_SPACE):
            return build_failure(command)
        if not is_possible(command, self._server, source):
            return build_failure(command)
        if isinstance(command, UpgradeCommand):
            return self._upgrade(command, source)
        if isinstance(command, FollowUpstream) and self._is_withheld(command):
            self._server.apply(after_follow(None))
            return build_failure(command, NOT_VERIFIED)
        self._apply(command, source)
        return build_outcome(command, self._server)

    def _upgrade(
        self, command: UpgradeCommand, source: SimulatedPostgres | None
    ) -> Message:
        server = self._server
        match command:
            case PrepareUpgrade(above=above) if server.is_open:
                self._upgrade_timeline = max(above, server.timeline) + 1
                return UpgradePrepared()
            case StageUpgrade() if server.clean and not server.running:
                end_lsn, now = server.lsn, self._cluster.scheduler.now
                system = str(int(server.system_identifier) + int(now * 1000))
                server.stage_upgrade(system, self._upgrade_timeline)
                return UpgradeStaged(
                    system_identifier=system,
                    timeline=self._upgrade_timeline,
                    end_lsn=end_lsn,
                    stopped_at=format_iso_time(self._host.wall()),
                    took=1.0,
                )
            case InstallUpgrade() if not server.running:
                return self._install_upgrade(command, source)
        return build_failure(command)

    def _install_upgrade(
        self, command: InstallUpgrade, source: SimulatedPostgres | None
    ) -> Message:
        server = self._server
        if command.source is not None and source is None:
            return build_failure(command)
        if server.system_identifier != command.system_identifier:
            upgrade = (source or server).upgrade
            if upgrade is None or upgrade.system != command.system_identifier:
                return build_failure(command, NEEDS_CLONE)
            is_linkable = source is None or (
                server.clean
                and server.wal == upgrade.old_wal
                and self._cluster.scheduler.rng.random() > FIRST_WAL_REMOVED_PROBABILITY
            )
            if upgrade.is_discarded or not is_linkable:
                return build_failure(command, NEEDS_CLONE)
            self._cluster.on_overwriting(server.member)
            server.install_upgrade(upgrade)
        control = build_control_data(server)
        assert control is not None
        return UpgradeInstalled(control=control, history=server.history)

    def _source(self, command: Command) -> SimulatedPostgres | None:
        """Return the remote server that the command refers to, or None if it is
        unreachable or does not accept connections.
        """
        source = self._cluster.replication.server_at(get_source_host(command))
        if source is None or not source.is_open or source.refuses_clients:
            return None
        return (
            source
            if self._cluster.network.can_replicate(self._member.name, source.member)
            else None
        )

    def _apply(self, command: Command, source: SimulatedPostgres | None) -> None:
        """Apply the effect of a command, except for the commands that PostgreSQL
        completes on its own.
        """
        server, name = self._server, self._member.name
        match command:
            case InitialiseDatabase():
                self._cluster.on_creating(name)
                server.apply(after_initdb())
                server.pid += 1
                server.replace_log([SimulatedWalRecord(1, name, None)])
                server.running = True
            case FollowUpstream(upstream=upstream):
                server.apply(after_follow(upstream))
            case RecoverCrashed():
                server.append(None)
                server.clean, server.recovery = True, 0.0
            case RemoveDataDirectory():
                self._cluster.on_removing(name)
                server.exists, server.upgrade = False, None
                server.replace_log([])
            case RewindPostgres() if source is not None:
                self._cluster.on_overwriting(name)
                server.copy_from(source)
            case ClonePostgres() if source is not None:
                self._cluster.on_removing(name)
                server.copy_from(source)
                server.slots = {}

    def _stop(self, *, clean: bool) -> None:
        if clean:
            self._cluster.replication.shut_down(self._member.name)
        else:
            self._server.crash()


def _is_late(command: Command, now: Instant) -> bool:
    """Return True if the command's deadline has passed. A delayed command must not
    create a primary without a lease (invariant 1).
    """
    not_after = getattr(command, "not_after", None)
    return not_after is not None and now > not_after
