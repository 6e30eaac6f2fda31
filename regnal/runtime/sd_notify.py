"""Notifications for the service manager (systemd, `Type=notify`). See sd_notify(3)."""

import logging
import os
import socket
import time

from regnal.actors.step import Step
from regnal.messages.base import Message, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.status import PublishStatus

logger = logging.getLogger(__name__)


class ServiceManager:
    """A sender of systemd notifications. It does nothing if there is no service
    manager.
    """

    def __init__(self, address: str | None, watchdog: Seconds | None = None) -> None:
        """Create the sender.

        `address` is the value of NOTIFY_SOCKET, which PostgreSQL must not inherit.
        `watchdog` is the time without a keepalive after which systemd kills the daemon,
        or None if that is disabled.
        """
        self._address = address
        self._watchdog = watchdog
        self._keepalive_at = float("-inf")
        self._status = ""

    def ready(self) -> None:
        self._send("READY=1")

    def reloading(self) -> None:
        microseconds = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._send(f"RELOADING=1\nMONOTONIC_USEC={microseconds}")

    def keepalive(self, oldest: Seconds) -> None:
        """Send a keepalive twice in each watchdog period, unless the daemon is stalled.

        Call this frequently. `oldest` is the time for which the daemon's work has been
        waiting.
        """
        if self._watchdog is None or oldest > self._watchdog / 2:
            return
        now = time.monotonic()
        if now >= self._keepalive_at + self._watchdog / 2:
            self._keepalive_at = now
            self._send("WATCHDOG=1")

    def stopping(self) -> None:
        self._send("STOPPING=1")

    def observe(
        self, part: PartName, received: Envelope[Message], step: Step[object] | None
    ) -> None:
        """Give `systemctl status` the role and state that the REST API shows. This is a
        bus listener, so it never waits for the service manager.
        """
        for message in () if step is None else step.emitted:
            if isinstance(message, PublishStatus):
                snapshot = message.snapshot
                paused = ", cluster paused" if snapshot.paused else ""
                status = f"{snapshot.role}, {snapshot.state}{paused}"
                if status != self._status:
                    self._status = status
                    self._send(f"STATUS={status}", socket.MSG_DONTWAIT)

    def _send(self, text: str, flags: int = 0) -> None:
        if not self._address:
            return
        address = self._address
        if address.startswith("@"):
            address = "\0" + address[1:]
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
                notify.sendto(text.encode(), flags, address)
        except OSError as error:
            logger.warning("Could not send %s to the service manager: %s", text, error)


def from_environment() -> ServiceManager:
    """Create the sender from NOTIFY_SOCKET and the WATCHDOG variables, and remove them
    from the environment so that PostgreSQL does not inherit them (P-PG-12).
    """
    address = os.environ.pop("NOTIFY_SOCKET", None)
    microseconds = os.environ.pop("WATCHDOG_USEC", "")
    watched_pid = os.environ.pop("WATCHDOG_PID", str(os.getpid()))
    is_watched = microseconds.isdecimal() and watched_pid == str(os.getpid())
    return ServiceManager(address, int(microseconds) / 1e6 if is_watched else None)
