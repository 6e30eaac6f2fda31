"""The bridge that starts the guard process or adopts a running one, and sends it
commands.
"""

import contextlib
import logging
import math
import os
import select
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import cast

from regnal.bridges.guard import guard_process
from regnal.bridges.guard.connection import (
    GuardConnection,
    GuardHardening,
    GuardUnreachable,
    guard_address,
    release_guard,
    spawn,
)
from regnal.bridges.guard.fence_log import FenceLog
from regnal.bridges.guard.heartbeat_status import (
    STOP_FRACTION,
    evaluate_acknowledgments,
    time_until_poll,
)
from regnal.bridges.heartbeat.addresses import (
    Sender,
    find_member_address,
    refresh_member_addresses,
)
from regnal.bridges.heartbeat.keyring import Keyring
from regnal.bridges.heartbeat.position import send_position
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import LSN, Command, Instant, MemberName, Message, Seconds
from regnal.messages.cluster import Revision
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.fencing import (
    ArmGuard,
    DisarmGuard,
    GuardArmed,
    GuardFailed,
    GuardStarted,
)
from regnal.messages.takeover import (
    BeatsBegun,
    SendBeats,
    StandbysHeard,
    StopBeats,
)

logger = logging.getLogger(__name__)

ATTEMPTS = 3
"""Number of attempts to reach or start a guard before a failure is reported."""

RETRY_DELAY: Seconds = 0.5
"""Delay between attempts."""

MIN_POLL_INTERVAL: Seconds = 0.002
"""Initial interval for polling the standbys' acknowledgments after a heartbeat command.
It is short because a promotion may be waiting for them.
"""

FAILED_RETRY_INTERVAL: Seconds = 2.0
"""Retry interval after a guard failure has been reported."""


class GuardBridge:
    """The guard implementation of `bridges.interface.Bridge`.

    Arm and disarm commands are sent from the caller's thread, as one request and
    response. A background thread detects the guard's exit immediately, and starts a new
    guard with the same commands.
    """

    name: PartName = "guard"
    performs: tuple[type[Command], ...] = (ArmGuard, DisarmGuard, SendBeats, StopBeats)

    def __init__(
        self,
        data_directory: Path,
        fence_log: Path,
        emitter: Emitter,
        clock: Clock,
        heartbeat_identity: tuple[MemberName, Keyring] | None = None,
    ) -> None:
        """Create the bridge from the path of the guard's fencing log and, for
        heartbeats, this member's name and the signing keys.
        """
        self._data_directory = data_directory
        self._address = guard_address(data_directory)
        self._fence_log = FenceLog(fence_log)
        self._emitter = emitter
        self._clock = clock
        self._lock = threading.Lock()
        """Lock for all the following attributes."""

        self._connection: GuardConnection | None = None
        self._predecessors: list[socket.socket] = []
        """Connections to guards of other versions. They stay armed until the new guard
        has received its command.
        """

        self._command: ArmGuard | DisarmGuard | None = None
        """The last arm or disarm command, or None if there has been none since the
        daemon started. An adopted guard then keeps its earlier state.
        """

        self._member, self._keyring = heartbeat_identity or ("", Keyring(clock))
        self._guard_key = b""
        """The key with which the guard signs heartbeats."""

        self._guard_targets: tuple[str, ...] = ()
        """The addresses to which the guard sends heartbeats."""

        self._heartbeat_command: Envelope[SendBeats | StopBeats] | None = None
        """The last heartbeat command, or None if there has been none since the daemon
        started.
        """

        self._is_heartbeat_command_sent = True
        """True if the connected guard has received the last heartbeat command."""

        self._last_status: StandbysHeard | None = None
        """The last emitted status of the standbys' acknowledgments."""

        self._acknowledged_at: Instant = 0.0
        """Send time of the newest heartbeat that enough standbys have acknowledged, as
        of the last poll.
        """

        self._fast_poll_interval: Seconds = math.inf
        """Shortened polling interval, used until all standbys have responded after a
        new heartbeat command.
        """

        self._is_armed = False
        self._has_failed = False
        self._stopping = False
        self._wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._thread = threading.Thread(
            target=self._watch, name="guard-watch", daemon=True
        )

    def start(self) -> None:
        self._report_fencings()
        with self._lock:
            self._predecessors = self._address.predecessors()
        self._sync_guard(None)
        self._thread.start()

    def stop(self) -> None:
        """Disconnect from the guard. A disarmed guard exits, and an armed one keeps
        enforcing its deadline.
        """
        self._stopping = True
        os.eventfd_write(self._wake, 1)
        self._thread.join()
        with self._lock:
            self._disconnect()
            for predecessor in self._predecessors:
                predecessor.close()

    def perform(self, envelope: Envelope[Command]) -> None:
        command = envelope.message
        if isinstance(command, SendBeats | StopBeats):
            if isinstance(command, SendBeats):
                refresh_member_addresses(command.to)
            with self._lock:
                self._heartbeat_command = cast(
                    Envelope[SendBeats | StopBeats], envelope
                )
                self._is_heartbeat_command_sent = False
            os.eventfd_write(self._wake, 1)
            return
        assert isinstance(command, ArmGuard | DisarmGuard)
        with self._lock:
            self._command = command
        self._sync_guard(envelope)

    def write_until(self) -> Instant:
        """Return the time at which PostgreSQL must start stopping unless standbys
        acknowledge more heartbeats. Return infinity if heartbeats impose no deadline.
        """
        command = self._heartbeat_command.message if self._heartbeat_command else None
        if (
            isinstance(command, SendBeats)
            and command.binding
            and self._is_heartbeat_command_sent
        ):
            return self._acknowledged_at + command.after * STOP_FRACTION
        return math.inf

    def announce_position(self, read_position: Callable[[], LSN | None]) -> None:
        """Send the primary's WAL position to the standbys that get heartbeats. It is read only
        if there are any. Any thread may call this.
        """
        envelope = self._heartbeat_command
        if envelope is None or not isinstance(envelope.message, SendBeats):
            return
        if (lsn := read_position()) is None:
            return
        targets = envelope.message.to
        key = self._keyring.cluster_key
        for recipient in filter(None, map(find_member_address, targets)):
            send_position(self._member, lsn, key, recipient)

    def _sync_guard(self, cause: Envelope[Command] | None) -> bool:
        """Send the last command to the guard, starting a guard if necessary. Return
        True on success.
        """
        emitted: list[Message] = []
        with self._lock:
            done = self._send_command(emitted)
        for message in emitted:
            self._emitter.emit(message, cause)
        os.eventfd_write(self._wake, 1)
        return done

    def _send_command(self, emitted: list[Message]) -> bool:
        last_error = ""
        # After a reported failure, try only once, so that each command is not delayed
        # by retries.
        for attempt in range(1 if self._has_failed else ATTEMPTS):
            if attempt > 1:
                threading.Event().wait(RETRY_DELAY)
            try:
                self._connect(emitted)
                self._poll_acknowledgments(emitted)
                if self._command is not None:
                    assert self._connection is not None
                    self._connection.send_command(_arm_request(self._command))
            except GuardUnreachable as error:
                last_error = str(error)
                self._disconnect()
                continue
            self._on_command_accepted(emitted)
            return True
        self._is_armed = False
        if not self._has_failed:
            self._has_failed = True
            emitted.append(GuardFailed(error=last_error))
        return False

    def _on_command_accepted(self, emitted: list[Message]) -> None:
        """Update the state after a successful exchange with the guard, and release the
        older guards that it replaces.
        """
        assert self._connection is not None
        self._has_failed = False
        if self._command is None:
            return
        armed = isinstance(self._command, ArmGuard)
        if not (isinstance(self._command, ArmGuard) and self._command.unless_armed):
            for predecessor in self._predecessors:
                release_guard(predecessor)
            self._predecessors = []
        if armed and not self._is_armed:
            emitted.append(GuardArmed(guard_pid=self._connection.pid))
        self._is_armed = armed

    def _connect(self, emitted: list[Message]) -> None:
        """Connect to the running guard, or start one. Raises GuardUnreachable."""
        if self._connection is not None:
            return
        self._is_armed = self._is_heartbeat_command_sent = False
        hardened: GuardHardening | None = None
        connection = self._address.connect()
        if connection is None:
            connection, hardened = spawn(
                self._address, self._data_directory, self._fence_log.path
            )
        self._connection = connection
        emitted.append(
            GuardStarted(
                pid=connection.pid,
                taken_over=hardened is None,
                memory_locked=hardened.memory_locked if hardened else None,
                schedule=hardened.schedule if hardened else None,
            )
        )

    def _sync_heartbeats(self) -> None:
        """Send the last heartbeat command to the guard, and report the standbys'
        acknowledgments.
        """
        with self._lock:
            command, is_sent = self._heartbeat_command, self._is_heartbeat_command_sent
        emitted: list[Message] = []
        request, key, targets = None, self._guard_key, self._guard_targets
        if command is not None and isinstance(command.message, SendBeats):
            key = self._keyring.cluster_key
            found = map(find_member_address, command.message.to)
            targets = tuple(map(heartbeat_address, found))
        is_new_key = is_sent and key != self._guard_key
        if command and (not is_sent or is_new_key or targets != self._guard_targets):
            request = self._heartbeat_request(
                command.message, key, targets, is_repeated=is_new_key
            )
        with self._lock:
            if (
                self._connection is None
                or command is not self._heartbeat_command
                or command is None
            ):
                return
            try:
                if request is not None:
                    self._connection.send_command(request)
                    self._guard_key, self._guard_targets = key, targets
                if request is not None and not is_sent:
                    self._is_heartbeat_command_sent = True
                    self._last_status, self._fast_poll_interval = (
                        None,
                        MIN_POLL_INTERVAL,
                    )
                    if isinstance(command.message, SendBeats):
                        emitted.append(BeatsBegun(binding=command.message.binding))
                    else:
                        emitted.append(StandbysHeard(heard="few", write_until=None))
                self._poll_acknowledgments(emitted)
            except GuardUnreachable as error:
                logger.warning("The guard is not sending heartbeats: %s.", error)
        for message in emitted:
            self._emitter.emit(message, None if is_sent else command)

    def _heartbeat_request(
        self,
        command: SendBeats | StopBeats,
        key: bytes,
        targets: tuple[str, ...],
        *,
        is_repeated: bool,
    ) -> str:
        """Return the protocol message for a heartbeat command.

        `is_repeated` means that only the key has changed, so earlier acknowledgments
        remain valid.
        """
        if isinstance(command, StopBeats):
            return "silence"
        # A standby that has only just started listening has not timed out yet.
        since = self._acknowledged_at if command.binding or is_repeated else 0.0
        return " ".join(
            (
                "beats",
                repr(command.after),
                str(command.needed),
                "1" if command.binding else "0",
                repr(since),
                "-" if command.revision is None else encode_revision(command.revision),
                key.hex(),
                self._member.encode().hex() or "00",
                *targets,
            )
        )

    def _poll_acknowledgments(self, emitted: list[Message]) -> None:
        """Poll the guard for acknowledgments, and append a message to the list if the
        status changed. Raises GuardUnreachable.
        """
        command = self._heartbeat_command.message if self._heartbeat_command else None
        if not isinstance(command, SendBeats) or not self._is_heartbeat_command_sent:
            return
        assert self._connection is not None
        found = self._connection.query_acknowledgments()
        self._acknowledged_at = found.quorum_acknowledged_at
        status = evaluate_acknowledgments(command, found, self._clock())
        self._fast_poll_interval = (
            math.inf if status.heard == "all" else self._fast_poll_interval * 1.5
        )
        if status != self._last_status:
            self._last_status = status
            emitted.append(status)

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _watch(self) -> None:
        """Keep a guard running until the bridge stops."""
        while not self._stopping:
            connection = self._connection
            poll = select.poll()
            poll.register(self._wake, select.POLLIN)
            if connection is not None:
                # The socket may have been closed meanwhile and have no file descriptor.
                with contextlib.suppress(ValueError):
                    poll.register(connection, select.POLLRDHUP)
            timeout = self._poll_timeout()
            events = poll.poll(None if timeout is None else timeout * 1000)
            with contextlib.suppress(BlockingIOError):
                os.eventfd_read(self._wake)
            # A daemon that was frozen learns here about any fencing in the meantime.
            # This is not done when sending a command, which must not wait for the disk.
            self._report_fencings()
            self._sync_heartbeats()
            if self._stopping or connection is not self._connection:
                continue
            if connection is None and not events:
                self._sync_guard(None)
            elif any(fd != self._wake for fd, _ in events):
                self._replace(connection)
                # Avoid a busy loop if two daemons compete for one guard.
                threading.Event().wait(RETRY_DELAY)

    def _poll_timeout(self) -> Seconds | None:
        """Return the time until the next poll, or None if no polling is needed."""
        if self._connection is None:
            return FAILED_RETRY_INTERVAL
        command = self._heartbeat_command.message if self._heartbeat_command else None
        if isinstance(command, SendBeats):
            timeout = min(
                command.after / guard_process.HEARTBEATS_PER_TIMEOUT,
                self._fast_poll_interval,
            )
            age = self._clock() - self._acknowledged_at
            return time_until_poll(command.after, age, timeout)
        return None

    def _replace(self, lost: GuardConnection | None) -> None:
        with self._lock:
            if self._connection is not lost:
                return
            self._disconnect()
            is_armed = self._is_armed
        logger.warning(
            "The guard has exited or is controlled by another daemon; %s.",
            "arming a new one" if is_armed else "starting a new one",
        )
        self._sync_guard(None)

    def _report_fencings(self) -> None:
        """Emit a message for each fencing that has not been reported yet."""
        for fenced in self._fence_log.unreported():
            self._emitter.emit(fenced)


def _arm_request(command: ArmGuard | DisarmGuard) -> str:
    if isinstance(command, DisarmGuard):
        return "disarm"
    end = command.deadline if command.lease_until is None else command.lease_until
    verb = "keep" if command.unless_armed else "arm"
    return f"{verb} {command.deadline!r} {end!r} {command.postmaster_pid or 0}"


def encode_revision(revision: Revision) -> str:
    """Encode a `sync` key revision as it appears in the guard's `ended` datagram."""
    return str(revision).encode().hex() or "00"


def heartbeat_address(address: Sender | None) -> str:
    """Return a standby's address as the guard expects it. None stands for an unknown one."""
    return "unknown/0" if address is None else f"{address[0]}/{address[1]}"
