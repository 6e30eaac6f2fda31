"""Schedule the inputs that are not in the recording: timer expirations and assumed
results.

A timer that the what-if run sets differently fires exactly when it is due. A timer that
is set as in the recording fires at the recorded time, even if that was late. No timer
fires while the daemon was stalled (suspended or starved of resources).
"""

import heapq
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from regnal.journal.decoding import UndecodableRecord, decode_envelope
from regnal.journal.paths import RecordNumber
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.base import Instant, Message, Seconds, kind_of
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.envelope import Envelope, MessageId, PartName
from regnal.messages.host import StallNoticed
from regnal.messages.lease import (
    AcquireLeader,
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseUnconfirmed,
    RenewLeader,
)
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired

MAX_TIMER_DELAY: Seconds = 0.25
"""A timer that fired later than this indicates that the daemon was stalled."""

ROUND_TRIP: Seconds = 0.1
"""A DCS request sent within this time before an unanswered request is assumed to be
unanswered too.
"""


class Downtime(NamedTuple):
    """An interval during which the daemon was stalled or the DCS did not respond."""

    since: Instant
    until: Instant

    def covers(self, at: Instant) -> bool:
        return self.since <= at < self.until


@dataclass
class Prescan:
    """Information that is collected from a journal before it is replayed."""

    fired: set[tuple[str, Instant]] = field(default_factory=set)
    """The name and due time of each timer that fired in the recording."""

    stalls: list[Downtime] = field(default_factory=list)
    dcs_outages: list[Downtime] = field(default_factory=list)
    """Intervals during which the DCS did not respond, each starting at the first
    unanswered request.
    """

    configuration: Envelope[Message] | None = None
    """The last configuration applied before the time window, or else the first one
    within it. None if the journal contains no configuration.
    """

    configurations: list[ConfigurationApplied] = field(default_factory=list)
    """Every configuration that is in effect at some time in the window."""

    lease_request: Envelope[Message] | None = None
    """The most recent command to acquire or renew the leader lease."""

    grants: list[Envelope[Message]] = field(default_factory=list)
    """Every acquisition, renewal, release and transfer of the lease, including those in
    coalesced intervals, which are not replayed.
    """

    def is_dcs_responsive(self, at: Instant) -> bool:
        return not any(outage.covers(at) for outage in self.dcs_outages)


def prescan_journal(
    directory: Path, after: RecordNumber, last: RecordNumber | None
) -> Prescan:
    """Scan the journal up to record `last` and collect what the replay needs in
    advance.

    Only the relevant message types are parsed. `after` is the last record before the
    time window. Raise OSError if the journal cannot be read.
    """
    prescan = Prescan()
    for item in scan(directory, with_held=True):
        if not isinstance(item, JournalRecord) or item.kind != "message":
            continue
        if last is not None and item.n > last:
            break
        is_early = item.n <= after
        markers = _MARKERS_BEFORE_WINDOW if is_early else _MARKERS_IN_WINDOW
        if any(kind in item.line for kind in markers):
            try:
                _record(prescan, decode_envelope(item), is_early=is_early)
            except UndecodableRecord:
                continue  # the replay reports this record
    return prescan


def _record(prescan: Prescan, envelope: Envelope[Message], *, is_early: bool) -> None:
    match envelope.message:
        case ConfigurationApplied() as applied:
            earlier = [] if is_early else prescan.configurations
            prescan.configurations = [*earlier, applied]
            if is_early or prescan.configuration is None:
                prescan.configuration = envelope
        case TimerFired(name=name, due_at=due_at):
            prescan.fired.add((name, due_at))
            if envelope.at - due_at > MAX_TIMER_DELAY:
                prescan.stalls.append(Downtime(due_at, envelope.at))
        case RenewLeader() | AcquireLeader():
            prescan.lease_request = envelope
        case LeaderAcquired() | LeaderRenewed() | LeaderReleased() | LeaderHandedOver():
            prescan.grants.append(envelope)
            _end_dcs_outage(prescan, envelope.at)
        case StoreAnswered():
            _end_dcs_outage(prescan, envelope.at)
        case StoreUnreachable(unanswered_for=seconds):
            since, lease_request = envelope.at - seconds, prescan.lease_request
            if lease_request is not None and lease_request.at > since:
                since = lease_request.at - ROUND_TRIP  # no request was sent earlier
            _start_dcs_outage(prescan, since)
        case LeaseUnconfirmed():
            lease_request = prescan.lease_request
            is_response = (
                lease_request is not None and lease_request.id == envelope.cause
            )
            since = (
                lease_request.at
                if lease_request is not None and is_response
                else envelope.at
            )
            _start_dcs_outage(prescan, since - ROUND_TRIP)
        case StallNoticed(missing=missing):
            prescan.stalls.append(Downtime(envelope.at - missing, envelope.at))


def _start_dcs_outage(prescan: Prescan, since: Instant) -> None:
    last = prescan.dcs_outages[-1] if prescan.dcs_outages else None
    if last is None or last.until != math.inf:
        prescan.dcs_outages.append(Downtime(since, math.inf))
    elif since < last.since:
        prescan.dcs_outages[-1] = Downtime(since, math.inf)


def _end_dcs_outage(prescan: Prescan, at: Instant) -> None:
    last = prescan.dcs_outages[-1] if prescan.dcs_outages else None
    if last is not None and last.until == math.inf:
        prescan.dcs_outages[-1] = Downtime(last.since, at)


def _marker(message_type: type[Message]) -> bytes:
    return b'"type":"%b"' % kind_of(message_type).encode()


_MARKERS_BEFORE_WINDOW = (_marker(ConfigurationApplied),)
_MARKERS_IN_WINDOW = (
    _marker(AcquireLeader),
    _marker(RenewLeader),
    _marker(LeaseUnconfirmed),
    _marker(StoreAnswered),
    _marker(StoreUnreachable),
    _marker(ConfigurationApplied),
    _marker(LeaderAcquired),
    _marker(LeaderHandedOver),
    _marker(LeaderReleased),
    _marker(LeaderRenewed),
    _marker(StallNoticed),
    _marker(TimerFired),
)


class ScheduledInput(NamedTuple):
    """A simulated input that is scheduled for delivery at a given time."""

    at: Instant
    sender: PartName
    """The name of the bridge that appears as the sender."""

    message: Message
    cause: MessageId | None


class WhatIfTimers:
    """The timers and scheduled inputs of one member in the what-if run."""

    def __init__(self, prescan: Prescan) -> None:
        self._prescan = prescan
        self._armed: dict[str, tuple[Instant, MessageId]] = {}
        self._touched: set[str] = set()
        """Timers that were set or canceled since the run started. All other timers fire
        as recorded.
        """

        self._in_flight: set[tuple[str, Instant]] = set()
        """Name and due time of the timers that expired in the recording although a
        recorded command had replaced or canceled them. The actor issued that command
        while the expiration was waiting in its mailbox.
        """

        self._scheduled: list[tuple[Instant, int, ScheduledInput]] = []
        self._count = 0

    def clear(self) -> None:
        """Discard all timers and scheduled inputs, so that the run can restart."""
        self._armed.clear()
        self._touched.clear()
        self._in_flight.clear()
        self._scheduled.clear()

    def arm(self, timers: Mapping[str, Envelope[Message]], since: Instant) -> None:
        """Take over the timers that were set before the run started, are due after
        `since`, and have not been set or canceled by the run.
        """
        for name, command in timers.items():
            is_open = (
                isinstance(command.message, SetTimer) and command.message.at > since
            )
            if is_open and name not in self._touched:
                self.apply(command)

    def apply(self, command: Envelope[Message]) -> None:
        """Apply an emitted command if it sets or cancels a timer."""
        match command.message:
            case SetTimer(name=name, at=at):
                self._armed[name] = (at, command.id)
                self._touched.add(name)
            case CancelTimer(name=name):
                self._armed.pop(name, None)
                self._touched.add(name)

    def apply_as_recorded(self, command: Envelope[Message]) -> None:
        """Apply a command that both runs emit. It cannot prevent an expiration that it
        did not prevent in the recording.
        """
        if not isinstance(command.message, SetTimer | CancelTimer):
            return
        name = command.message.name
        before = self._get_due_time(name)
        self.apply(command)
        is_replaced = before != self._get_due_time(name)
        if before is not None and is_replaced and (name, before) in self._prescan.fired:
            self._in_flight.add((name, before))

    def _get_due_time(self, name: str) -> Instant | None:
        return self._armed[name][0] if name in self._armed else None

    def fires(self, recorded: TimerFired) -> bool:
        """Return True if a recorded timer expiration also occurs in the what-if run,
        and disarm the timer if so.
        """
        if recorded.name not in self._touched:
            return True
        if self._get_due_time(recorded.name) != recorded.due_at:
            return (recorded.name, recorded.due_at) in self._in_flight
        del self._armed[recorded.name]
        return True

    def schedule(self, due: ScheduledInput) -> None:
        self._count += 1
        heapq.heappush(self._scheduled, (due.at, self._count, due))

    def is_dcs_responsive(self, at: Instant) -> bool:
        return self._prescan.is_dcs_responsive(at)

    def is_stalled_before(self, until: Instant) -> bool:
        """Return True if the daemon was stalled immediately before `until`."""
        return any(a.since < until <= a.until for a in self._prescan.stalls)

    def due_until(
        self, now: Instant, *, is_coalesced: bool = False
    ) -> Iterator[ScheduledInput]:
        """Yield the inputs that are due by `now`, in time order.

        Each input is chosen lazily, because handling the previous one can set new
        timers. `is_coalesced` marks a coalesced interval, in which recorded expirations are
        not replayed, so every timer is fired here.
        """
        while (due := self._next(now, is_coalesced=is_coalesced)) is not None:
            yield due

    def _next(self, now: Instant, *, is_coalesced: bool) -> ScheduledInput | None:
        timer = min(self._own_timers(is_coalesced=is_coalesced), default=None)
        next_input_at = self._scheduled[0][0] if self._scheduled else None
        if timer is not None and (next_input_at is None or timer[0] <= next_input_at):
            fires_at, name = timer
            if fires_at > now:
                return None
            at, cause = self._armed.pop(name)
            fired = TimerFired(name=name, due_at=at)
            return ScheduledInput(fires_at, "timers", fired, cause)
        if next_input_at is None or next_input_at > now:
            return None
        return heapq.heappop(self._scheduled)[2]

    def _own_timers(self, *, is_coalesced: bool) -> Iterable[tuple[Instant, str]]:
        for name, (at, _) in self._armed.items():
            if is_coalesced or (name, at) not in self._prescan.fired:
                yield self._skip_stalls(at), name

    def _skip_stalls(self, at: Instant) -> Instant:
        """Return the first time at or after `at` when the daemon was not stalled."""
        for stall in self._prescan.stalls:
            if stall.covers(at):
                at = stall.until
        return at
