"""Heartbeats between simulated members: the leader's guard sends them, and the
standbys' daemons acknowledge them.

The acknowledgments are evaluated by the code of the production guard (`Acknowledgments`,
`evaluate_acknowledgments`).
"""

import math
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

from regnal.bridges.guard.guard_process import IDLE_TIMEOUT, Acknowledgments
from regnal.bridges.guard.heartbeat_status import (
    STOP_FRACTION,
    AcknowledgmentStatus,
    evaluate_acknowledgments,
)
from regnal.messages.base import LSN, Command, Instant, MemberName, Seconds
from regnal.messages.envelope import Envelope
from regnal.messages.takeover import (
    POSITION_INTERVAL,
    BeatsBegun,
    IgnoreBeats,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    SendBeats,
    StanceHeard,
    StandbysHeard,
    StopBeats,
    TakeoverVote,
    TellStance,
)
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember
from regnal.replay.simulation.network import ONE_WAY_LATENCY

CHECK_INTERVAL: Seconds = 0.2
"""Unused. It is kept because a release exported it."""


@dataclass
class HeartbeatSession:
    """The state of a guard's heartbeats. They continue even if the daemon dies."""

    command: SendBeats
    standbys: Acknowledgments
    number: int = 0
    last_report: StandbysHeard | None = None
    needed_at: Instant = 0.0
    """The last time at which the guard had a daemon, or a running server to fence."""

    is_overdue: bool = False
    """True if a heartbeat became due while the host was suspended."""

    def is_too_late(self, now: Instant) -> bool:
        """Return True if the guard's takeover deadline has passed, so that it must stop
        PostgreSQL.
        """
        return self.command.binding and now >= self.standbys.fence_at


class SimulatedHeartbeats:
    """The heartbeat sender of one member's guard."""

    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        listeners: Mapping[MemberName, SimulatedListener],
        stop_postgres: Callable[[Instant], None],
    ) -> None:
        """`stop_postgres` is called with the deadline when too few standbys respond and
        they may take over.
        """
        self._cluster = cluster
        self._member = member
        self._listeners = listeners
        self._stop_postgres = stop_postgres
        self._session: HeartbeatSession | None = None
        self._position_rng = random.Random(member.name)  # noqa: S311 - a simulation
        """A generator of its own, so that the announcements do not change the course of a seed."""

        self._seen: Instant = 0.0
        """Send time of the newest heartbeat that enough standbys acknowledged, as last
        seen by the daemon.
        """

    @property
    def write_until(self) -> Instant:
        """Return the time at which PostgreSQL must begin to stop, according to what the
        daemon last saw.
        """
        command = self._session.command if self._session else None
        if command is None or not command.binding:
            return math.inf
        return self._seen + command.after * STOP_FRACTION

    def perform(self, daemon: SimulatedDaemon, envelope: Envelope[Command]) -> bool:
        """Execute a heartbeat command. Return False if the command is for another
        bridge.
        """
        match envelope.message:
            case SendBeats() as command:
                self._start_sending(command)
                started = BeatsBegun(binding=command.binding)
                self._member.emit(daemon, "guard", started, envelope)
            case StopBeats():
                self.send_final_notice()
                self._session = None
                silence = StandbysHeard(heard="few", write_until=None)
                self._member.emit(daemon, "guard", silence, envelope)
            case _:
                return False
        return True

    def end(self) -> None:
        """Stop the heartbeats because the guard has exited, either with its host or
        because it is no longer needed.
        """
        self._session = None

    def send_final_notice(self) -> None:
        """Send the standbys the guard's final notice that PostgreSQL has stopped."""
        session, me = self._session, self._member.name
        if session is None or session.command.revision is None:
            return
        if session.standbys.has_ended:
            return
        session.standbys.mark_ended()
        ended = LeaderEnded(leader=me, revision=session.command.revision)
        for target in session.command.to:
            self._send(
                me, target.name, partial(self._deliver_final_notice, target.name, ended)
            )

    def _deliver_final_notice(self, name: MemberName, ended: LeaderEnded) -> None:
        listener = self._listeners.get(name)
        if listener is not None:
            listener.receive_final_notice(ended)

    def resume(self) -> None:
        """Fence the primary if the takeover deadline passed while the guard was suspended, and
        send an overdue heartbeat at once.
        """
        session = self._session
        if session is None:
            return
        self._fence_if_due(session)
        if session.is_overdue:
            session.is_overdue = False
            self._send_heartbeats(session)

    def _start_sending(self, command: SendBeats) -> None:
        known = self._session
        has_ended = known is not None and known.standbys.has_ended
        if known is not None and has_ended and command.binding:
            known.last_report = None
            return
        if (
            known is not None
            and known.command.unbound == command.unbound
            and not has_ended
        ):
            known.command, known.last_report = command, None
            return
        standbys = Acknowledgments(len(command.to), command.needed, command.after, 0.0)
        if known is not None:
            names = [target.name for target in command.to]
            for number, target in enumerate(known.command.to):
                if target.name in names:
                    standbys.carry_over(
                        names.index(target.name), known.standbys, number
                    )
        self._session = HeartbeatSession(
            command, standbys, needed_at=self._cluster.scheduler.now
        )
        self._send_heartbeats(self._session)
        self._announce_position(self._session)

    def _announce_position(self, session: HeartbeatSession) -> None:
        """Send the WAL position, which needs a running daemon and a primary that responds."""
        if self._session is not session:
            return
        me, daemon = self._member.name, self._member.daemon
        self._cluster.scheduler.after(
            POSITION_INTERVAL, lambda: self._announce_position(session)
        )
        server = self._cluster.postgres[me]
        if daemon is None or daemon.frozen or not server.accepts_writes:
            return
        network = self._cluster.network
        for name in (target.name for target in session.command.to):
            loss = max(network.loss.get(one, 0.0) for one in (me, name))
            if network.can_deliver(me, name) and self._position_rng.random() >= loss:
                self._cluster.scheduler.after(
                    ONE_WAY_LATENCY[1]
                    + sum(network.slow.get(one, 0.0) for one in (me, name)),
                    partial(self._deliver_position, name, server.lsn),
                )

    def _deliver_position(self, name: MemberName, lsn: LSN) -> None:
        listener = self._listeners.get(name)
        if listener is not None:
            listener.receive_position(self._member.name, lsn)

    def _send_heartbeats(self, session: HeartbeatSession) -> None:
        if self._session is not session:
            return
        scheduler, me = self._cluster.scheduler, self._member.name
        if not self._cluster.hosts[me].is_running:
            session.is_overdue = True
            return
        sends = not session.is_too_late(scheduler.now)
        pause = session.standbys.next_interval if sends else session.standbys.interval
        scheduler.after(pause, lambda: self._send_heartbeats(session))
        if self._member.daemon is None and not self._cluster.postgres[me].running:
            self.send_final_notice()
        if not self._is_needed(session):
            self.end()
            return
        if not session.is_too_late(scheduler.now):
            session.number += 1
            session.standbys.record_sent(session.number, scheduler.now)
            for standby, target in enumerate(session.command.to):
                acknowledge = partial(
                    self._record_ack, session, standby, session.number
                )
                self._send(
                    me, target.name, partial(self._arrive, target.name, acknowledge)
                )
        self._check_standbys(session)

    def _is_needed(self, session: HeartbeatSession) -> bool:
        """Return True if the guard keeps running. Without a daemon, it exits once there
        is nothing left to fence.
        """
        me, now = self._member.name, self._cluster.scheduler.now
        is_armed = me in self._cluster.guards
        if self._member.daemon or (is_armed and self._cluster.postgres[me].running):
            session.needed_at = now
            return True
        return is_armed and now <= session.needed_at + IDLE_TIMEOUT

    def _send(self, sender: str, receiver: str, event: Callable[[], None]) -> None:
        """Send a UDP datagram, which is not retransmitted if it is lost."""
        network, scheduler = self._cluster.network, self._cluster.scheduler
        share = max(network.loss.get(sender, 0.0), network.loss.get(receiver, 0.0))
        if share and scheduler.rng.random() < share:
            return
        if network.can_deliver(sender, receiver):
            scheduler.after(network.latency(sender, receiver), event)

    def _arrive(
        self, name: MemberName, acknowledge: Callable[[bool, bool], None]
    ) -> None:
        listener = self._listeners.get(name)
        is_receiving = (
            listener.receive_heartbeat(self._member.name) if listener else None
        )
        if listener is not None and is_receiving is not None:
            response = partial(acknowledge, is_receiving, listener.is_ready)
            self._send(name, self._member.name, response)

    def _record_ack(
        self,
        session: HeartbeatSession,
        standby: int,
        number: int,
        is_receiving: bool,
        is_ready: bool,
    ) -> None:
        session.standbys.record_response(standby, number, is_acknowledged=is_receiving)
        session.standbys.record_readiness(standby, is_ready=is_ready)

    def _check_standbys(self, session: HeartbeatSession) -> None:
        """Report changes in the standbys' responses to the daemon, and schedule fencing
        if the deadline is near.
        """
        scheduler, standbys = self._cluster.scheduler, session.standbys
        found = AcknowledgmentStatus(
            standbys.quorum_acknowledged_at,
            standbys.all_acknowledged_at,
            standbys.has_timed_out,
        )
        report = evaluate_acknowledgments(session.command, found, scheduler.now)
        daemon = self._member.daemon
        if daemon is not None and not daemon.frozen:
            self._seen = standbys.quorum_acknowledged_at
            if report != session.last_report:
                session.last_report = report
                self._member.emit(daemon, "guard", report)
        if session.command.binding:
            end_at = max(standbys.fence_at, scheduler.now)
            if end_at < scheduler.now + standbys.interval:
                scheduler.at(end_at, lambda: self._fence_if_due(session))

    def _fence_if_due(self, session: HeartbeatSession) -> None:
        is_due = self._cluster.scheduler.now >= session.standbys.fence_at
        if self._session is session and session.command.binding and is_due:
            self._stop_postgres(session.standbys.fence_at)


class SimulatedListener:
    """A daemon's listener for the leader's heartbeats and for the takeover votes of
    other standbys.
    """

    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        daemon: SimulatedDaemon,
        listeners: Mapping[MemberName, SimulatedListener],
    ) -> None:
        self._cluster = cluster
        self._member = member
        self._daemon = daemon
        self._listeners = listeners
        self._listening: ListenForLeader | None = None
        self._received_at: Instant = 0.0
        self._last_heartbeat_at: Instant | None = None
        self._positions: dict[MemberName, LSN] = {}
        self._has_timed_out = False
        self._has_resumed = False
        self._vote_command: TellStance | None = None
        self._votes: dict[MemberName, TakeoverVote] = {}

    def perform(self, envelope: Envelope[Command]) -> bool:
        """Execute a listener command. Return False if the command is for another
        bridge.
        """
        match envelope.message:
            case ListenForLeader() as command:
                self._listening, self._received_at = (
                    command,
                    self._cluster.scheduler.now,
                )
                self._has_timed_out = self._has_resumed = False
                self._vote_command = self._last_heartbeat_at = None
                if command.after is not None:
                    miss = partial(self._check_timeout, command)
                    self._cluster.scheduler.after(command.after, miss)
            case IgnoreBeats():
                self._listening = self._vote_command = None
                self._positions = {}
            case TellStance() as command:
                self._vote_command = command
                self._send_vote(command)
            case _:
                return False
        return True

    @property
    def _is_running(self) -> bool:
        return self._daemon.alive and not self._daemon.frozen

    @property
    def is_ready(self) -> bool:
        """Return True if this standby can promise and would receive enough votes. The
        test datagrams themselves are not simulated.
        """
        command, me = self._listening, self._member.name
        if command is None or not command.can_promise:
            return False
        reachable = [
            voter
            for voter in command.voters
            if (other := self._listeners.get(voter.name)) is not None
            and other._is_running
            and self._cluster.network.can_deliver(voter.name, me)
        ]
        return len(reachable) >= command.needed_voters

    def receive_heartbeat(self, leader: MemberName) -> bool | None:
        """Receive a heartbeat. Return True if the leader has not timed out, False if it
        has, and None if no acknowledgment is sent.
        """
        if not self._is_running or self._listening is None:
            return None
        if self._listening.leader != leader:
            return None
        if not self._has_timed_out:
            self._received_at = self._last_heartbeat_at = self._cluster.scheduler.now
        elif not self._has_resumed:
            self._has_resumed = True
            self._member.emit(self._daemon, "beats", LeaderHeardAgain(leader=leader))
        return not self._has_timed_out

    def receive_position(self, leader: MemberName, lsn: LSN) -> None:
        """A frozen daemon reads the datagram from its socket when it resumes."""
        if self._listening is not None:
            self._positions = {leader: lsn}

    def receive_final_notice(self, ended: LeaderEnded) -> None:
        command = self._listening
        if not self._is_running or command is None or self._has_timed_out:
            return
        if (command.leader, command.revision) == (ended.leader, ended.revision):
            self._has_timed_out = True
            known = {"leader_lsn": self._positions.get(ended.leader)}
            self._member.emit(self._daemon, "beats", ended.model_copy(update=known))

    def _check_timeout(self, command: ListenForLeader) -> None:
        scheduler = self._cluster.scheduler
        if (
            self._listening is not command
            or self._has_timed_out
            or not self._daemon.alive
        ):
            return
        assert command.after is not None
        assert command.revision is not None
        # A frozen daemon could not receive heartbeats, so the timeout restarts when it
        # resumes.
        since = max(self._received_at, self._daemon.thawed_at)
        if self._daemon.frozen:
            since = scheduler.now
        if scheduler.now < since + command.after:
            scheduler.at(since + command.after, lambda: self._check_timeout(command))
            return
        self._has_timed_out = True
        silent = LeaderFellSilent(
            leader=command.leader,
            revision=command.revision,
            last_beat_at=self._last_heartbeat_at,
            leader_lsn=self._positions.get(command.leader),
        )
        self._member.emit(self._daemon, "beats", silent)

    def _send_vote(self, command: TellStance) -> None:
        if self._vote_command is not command or not self._daemon.alive:
            return
        cluster, me = self._cluster, self._member.name
        cluster.scheduler.after(command.every, lambda: self._send_vote(command))
        for target in command.to:
            if self._is_running and cluster.network.can_deliver(me, target.name):
                delay = cluster.network.latency(me, target.name)
                deliver = partial(self._deliver_vote, target.name, command.stance)
                cluster.scheduler.after(delay, deliver)

    def _deliver_vote(self, name: MemberName, vote: TakeoverVote) -> None:
        listener = self._listeners.get(name)
        if listener is not None:
            listener.receive_vote(vote)

    def receive_vote(self, vote: TakeoverVote) -> None:
        if self._is_running and self._votes.get(vote.member) != vote:
            self._votes[vote.member] = vote
            self._member.emit(self._daemon, "beats", StanceHeard(stance=vote))
