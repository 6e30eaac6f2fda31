"""Keep a member's view current while its watch is behind.

A watch can be dead without an error, for example if the DCS has forwarded it to a server whose
host is lost. A confirmed write that the watch does not report reveals that. The DCS is then
polled until the watch reports again.
"""

import threading
from collections.abc import Callable

from regnal.bridges.dcs.json_values import parse_object
from regnal.messages.base import Command, Message, Seconds
from regnal.messages.cluster import ClusterView, KeyWritten
from regnal.messages.dcs_commands import TouchMember, WriteSync
from regnal.messages.lease import LeaderAcquired, LeaderHandedOver, LeaderReleased

FIRST_DELAY: Seconds = 0.1
"""Time that the watch has to report a write."""

BACKOFF = 1.1
MAX_DELAY: Seconds = 2.0
"""Delay between polls at which they end. By then, about 20 s later, a dead watch has timed out."""


def is_unreported(command: Command, outcome: Message, view: ClusterView | None) -> bool:
    """Return True if the command has made a change that members wait for, and `view` lacks it."""
    if view is None:
        return False
    match outcome, command:
        case (LeaderAcquired(member=holder) | LeaderHandedOver(to=holder), _):
            return view.leader_name != holder
        case LeaderReleased(member=former), _:
            return view.leader_name == former
        case KeyWritten(revision=revision), WriteSync():
            return view.sync is None or view.sync.revision != revision
        case KeyWritten(is_cached=False), TouchMember(member=name, document=document):
            own = view.member(name)
            return own is None or parse_object(own.document) != parse_object(document)
        case _:
            return False


class WatchLag:
    """The schedule of the polls. All methods are thread-safe."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._is_stopping = False
        self._delay: Seconds | None = None
        """Time until the next poll, or None if the watch is not behind."""

        self.reports = 0
        """Number of snapshots that the watch has reported."""

    def note_report(self) -> None:
        with self._changed:
            self.reports += 1
            self._delay = None

    def note_write(self, reports_before: int) -> None:
        """Await the report of a change that was requested when `reports` had that value."""
        with self._changed:
            if self.reports == reports_before and self._delay != FIRST_DELAY:
                self._delay = FIRST_DELAY
                self._changed.notify()

    def run(self, poll: Callable[[], None]) -> None:
        """Call `poll` whenever it is due, until `stop` is called."""
        while self._wait_until_due():
            poll()

    def stop(self) -> None:
        with self._changed:
            self._is_stopping = True
            self._changed.notify()

    def _wait_until_due(self) -> bool:
        with self._changed:
            while not self._is_stopping:
                if not self._changed.wait(self._delay) and self._delay is not None:
                    self._delay = (
                        self._delay * BACKOFF if self._delay < MAX_DELAY else None
                    )
                    return True
            return False
