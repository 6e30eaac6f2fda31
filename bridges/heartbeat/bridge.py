"""Acknowledge the leader's heartbeats, detect when they stop, and exchange takeover
votes ("stances") with other standbys.

The protocol uses UDP on the port number of the REST API, because late packets are
useless and a connection to a dead leader would only block. Each datagram is signed to
prove that it comes from a cluster member (`bridges/guard/guard_process.py`).

A standby responds to a heartbeat with `heard`, with `missed` after its timeout, or with
`unready` if it could not take over. It is ready only while it receives test datagrams
(`path`) from enough other standbys, because their votes would arrive the same way.

The leader's daemon also announces its WAL position (`wal`). The last one is reported when the
heartbeats stop.

The single thread wakes often enough to detect its own stalls. After a stall it restarts
the timeout, because it could not have received heartbeats in that time.
"""

import contextlib
import logging
import os
import queue
import select
import threading

from pydantic import ValidationError

from regnal.bridges.guard.bridge import encode_revision
from regnal.bridges.guard.guard_process import (
    HEARTBEATS_PER_TIMEOUT,
    sign_datagram,
    verify_datagram,
)
from regnal.bridges.heartbeat.addresses import (
    Datagram,
    HeartbeatAddress,
    HeartbeatSocket,
    find_member_address,
    refresh_member_addresses,
)
from regnal.bridges.heartbeat.keyring import Keyring
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import LSN, Command, Instant, MemberName, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.probes import ProbeTarget
from regnal.messages.takeover import (
    IgnoreBeats,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    StanceHeard,
    TakeoverVote,
    TellStance,
)

REOPEN_INTERVAL: Seconds = 1.0
"""Time between attempts to bind the UDP port."""

logger = logging.getLogger(__name__)

STALL_FRACTION = 1 / 4
"""Fraction of the heartbeat timeout. A wakeup that is later than this counts as a stall
of the thread.
"""

PATH_TEST_INTERVAL: Seconds = 1.0
"""Interval between the test datagrams that standbys send each other."""

PATH_TEST_VALIDITY: Seconds = 3.5
"""Time for which a test datagram shows that the sender's votes would arrive."""


class HeartbeatBridge:
    """The heartbeat implementation of `bridges.interface.Bridge`."""

    name: PartName = "beats"
    performs: tuple[type[Command], ...] = (ListenForLeader, IgnoreBeats, TellStance)

    def __init__(
        self,
        member: MemberName,
        address: HeartbeatAddress,
        keyring: Keyring,
        emitter: Emitter,
        clock: Clock,
    ) -> None:
        self._member = member
        self._keyring = keyring
        self._address = address
        self._emitter = emitter
        self._clock = clock
        self._inbox: queue.SimpleQueue[Envelope[Command]] = queue.SimpleQueue()
        self._wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._stopping = False
        self._socket: HeartbeatSocket | None = None
        self._listening: Envelope[ListenForLeader] | None = None
        self._received_at: Instant = 0.0
        """Start of the current timeout: the last heartbeat, the start of listening, or
        the end of a stall.
        """

        self._last_heartbeat_at: Instant | None = None
        self._positions: dict[str, LSN] = {}
        """The last announced WAL position, under the hexadecimal name of that leader."""

        self._has_open_failed = False
        self._has_timed_out = False
        self._has_resumed = False
        self._vote_command: TellStance | None = None
        self._next_path_test_at: Instant = 0.0
        self._path_tested_at: dict[MemberName, Instant] = {}
        """Arrival time of the last test datagram from each other standby."""

        self._next_vote_at: Instant = 0.0
        self._votes: dict[MemberName, TakeoverVote] = {}
        self._thread = threading.Thread(target=self._run, name="beats", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping = True
        os.eventfd_write(self._wake, 1)
        self._thread.join()
        self._close()

    def perform(self, envelope: Envelope[Command]) -> None:
        self._inbox.put(envelope)
        os.eventfd_write(self._wake, 1)

    def _run(self) -> None:
        while not self._stopping:
            timeout = self._next_timeout()
            started_at = self._clock()
            poll = select.poll()
            poll.register(self._wake, select.POLLIN)
            if self._socket is not None:
                poll.register(self._socket, select.POLLIN)
            poll.poll(None if timeout is None else timeout * 1000)
            with contextlib.suppress(BlockingIOError):
                os.eventfd_read(self._wake)
            try:
                self._process(
                    0.0 if timeout is None else self._clock() - started_at - timeout
                )
            except Exception:  # the thread must survive any error
                logger.exception(
                    "Could not process a heartbeat because of an unexpected error."
                )

    def _process(self, late_by: Seconds) -> None:
        while not self._inbox.empty():
            self._execute(self._inbox.get())
        if self._needs_socket:
            self._open()
        if self._socket is not None:
            self._receive(self._socket)
            self._check_timeout(late_by)
            self._send_vote(self._socket)
            self._send_path_test(self._socket)

    def _next_timeout(self) -> Seconds | None:
        """Return the time until the next timed action, or None if there is none."""
        if self._socket is None:
            return REOPEN_INTERVAL if self._needs_socket else None
        timeouts = []
        after = self._listening.message.after if self._listening else None
        if after is not None:
            timeouts.append(after / HEARTBEATS_PER_TIMEOUT)
        if after is not None and not self._has_timed_out:
            timeouts.append(max(0.0, self._received_at + after - self._clock()))
        if self._vote_command is not None:
            timeouts.append(max(0.0, self._next_vote_at - self._clock()))
        if self._listening and self._listening.message.voters:
            timeouts.append(max(0.0, self._next_path_test_at - self._clock()))
        return min(timeouts, default=None)

    def _execute(self, envelope: Envelope[Command]) -> None:
        match envelope.message:
            case ListenForLeader(voters=voters):
                refresh_member_addresses(voters)
                self._next_path_test_at = 0.0
                self._listening = envelope  # type: ignore[assignment]  # as matched
                self._received_at, self._last_heartbeat_at = self._clock(), None
                self._has_timed_out = self._has_resumed = False
                self._vote_command = None
            case IgnoreBeats():
                self._listening = self._vote_command = None
                self._positions = {}
                self._close()
            case TellStance() as command:
                self._vote_command, self._next_vote_at = command, 0.0

    @property
    def _needs_socket(self) -> bool:
        return self._socket is None and bool(self._listening or self._vote_command)

    def _open(self) -> None:
        try:
            self._socket = HeartbeatSocket(self._address)
        except OSError as error:
            if not self._has_open_failed:
                logger.warning(
                    "Could not listen for heartbeats on UDP port %s, so this member cannot "
                    "take over early from an unresponsive leader: %s. It keeps trying.",
                    self._address.port,
                    error,
                )
            self._has_open_failed = True
        else:
            # Heartbeats that could not be received are no evidence of a silent leader.
            self._received_at, self._has_open_failed = self._clock(), False

    def _close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _receive(self, udp_socket: HeartbeatSocket) -> None:
        while (datagram := udp_socket.receive()) is not None:
            key, text = self._verified(datagram.packet)
            message_type, _, rest = text.partition(" ")
            if message_type == "beat":
                self._acknowledge(udp_socket, datagram, rest, key)
            elif message_type == "ended":
                self._receive_stop_notice(rest)
            elif message_type == "wal":
                self._receive_position(rest)
            elif message_type == "stance":
                self._receive_vote(rest)
            elif message_type == "path":
                self._receive_path_test(rest)

    def _verified(self, packet: bytes) -> tuple[bytes, str]:
        """Return the key that signed the datagram, and its text.  Both are empty if none did."""
        for key in self._keyring.accepted_keys():
            text = verify_datagram(key, packet)
            if text is not None:
                return key, text
        return b"", ""

    def _acknowledge(
        self,
        udp_socket: HeartbeatSocket,
        datagram: Datagram,
        heartbeat: str,
        key: bytes,
    ) -> None:
        """Acknowledge a heartbeat from the leader. The reply is signed with the key
        that signed the heartbeat, because the leader's guard knows no other.
        """
        number, _, leader = heartbeat.partition(" ")
        command = self._listening
        if command is None or command.message.leader.encode().hex() != leader:
            return
        self._last_heartbeat_at = self._clock()
        if not self._has_timed_out:
            self._received_at = self._last_heartbeat_at
        elif not self._has_resumed:
            self._has_resumed = True
            self._emitter.emit(LeaderHeardAgain(leader=command.message.leader), command)
        word = "heard" if self._is_ready(command.message) else "unready"
        word = "missed" if self._has_timed_out else word
        udp_socket.reply(datagram, sign_datagram(key, f"{word} {number}"))

    def _receive_position(self, announcement: str) -> None:
        lsn, _, leader = announcement.partition(" ")
        if lsn.isdecimal():
            self._positions = {leader: int(lsn)}

    def _position_of(self, leader: MemberName) -> LSN | None:
        return self._positions.get(leader.encode().hex())

    def _is_ready(self, command: ListenForLeader) -> bool:
        reachable = sum(self._has_path_from(voter.name) for voter in command.voters)
        return command.can_promise and reachable >= command.needed_voters

    def _has_path_from(self, member: MemberName) -> bool:
        at = self._path_tested_at.get(member)
        return at is not None and self._clock() < at + PATH_TEST_VALIDITY

    def _receive_path_test(self, sender: MemberName) -> None:
        if not self._has_path_from(sender):
            self._next_path_test_at = (
                0.0  # the sender has probably just started listening
            )
        self._path_tested_at[sender] = self._clock()

    def _send_path_test(self, udp_socket: HeartbeatSocket) -> None:
        command, now = self._listening, self._clock()
        if command is not None and now >= self._next_path_test_at:
            self._next_path_test_at = now + PATH_TEST_INTERVAL
            self._send(udp_socket, command.message.voters, f"path {self._member}")

    def _send(
        self, udp_socket: HeartbeatSocket, targets: tuple[ProbeTarget, ...], text: str
    ) -> None:
        for target in targets:
            recipient = find_member_address(target)
            if recipient is not None:
                key = self._keyring.cluster_key
                udp_socket.send(sign_datagram(key, text), recipient)

    def _receive_stop_notice(self, notice: str) -> None:
        """Handle the leader's notice that its PostgreSQL has stopped.

        A notice for another revision of the `sync` key is ignored, because the leader
        may be accepting writes again.
        """
        command = self._listening
        if command is None or command.message.revision is None or self._has_timed_out:
            return
        leader, revision = command.message.leader, command.message.revision
        if notice == f"{encode_revision(revision)} {leader.encode().hex()}":
            self._has_timed_out = True
            ended = LeaderEnded(
                leader=leader, revision=revision, leader_lsn=self._position_of(leader)
            )
            self._emitter.emit(ended, command)

    def _check_timeout(self, late_by: Seconds) -> None:
        command = self._listening
        if command is None or command.message.after is None or self._has_timed_out:
            return
        now, after = self._clock(), command.message.after
        if late_by > after * STALL_FRACTION:
            self._received_at = now
        if now < self._received_at + after or command.message.revision is None:
            return
        self._has_timed_out = True
        timed_out = LeaderFellSilent(
            leader=command.message.leader,
            revision=command.message.revision,
            last_beat_at=self._last_heartbeat_at,
            leader_lsn=self._position_of(command.message.leader),
        )
        self._emitter.emit(timed_out, command)

    def _send_vote(self, udp_socket: HeartbeatSocket) -> None:
        command, now = self._vote_command, self._clock()
        if command is None or now < self._next_vote_at:
            return
        self._next_vote_at = now + command.every
        self._send(udp_socket, command.to, f"stance {command.stance.model_dump_json()}")

    def _receive_vote(self, text: str) -> None:
        try:
            vote = TakeoverVote.model_validate_json(text)
        except ValidationError:
            return  # probably from a newer release
        if self._votes.get(vote.member) != vote:
            self._votes[vote.member] = vote
            self._emitter.emit(StanceHeard(stance=vote))
