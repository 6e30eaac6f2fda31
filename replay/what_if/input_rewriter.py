"""Translate a member's recorded external inputs into the inputs of the what-if run.

A command that matches a recorded command receives the recorded result, with two
adjustments. A lease with a different `ttl` expires at a different time, and a result
that arrives after the new command's deadline is dropped.
"""

from collections import OrderedDict
from typing import Any

from regnal.messages.availability import report_delay
from regnal.messages.base import Instant, MemberName, Message, Outcome, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
)
from regnal.messages.envelope import Envelope, MessageId
from regnal.messages.fencing import (
    GuardArmed,
    GuardFailed,
    GuardStarted,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
)
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    AcquireLeader,
    LeaderAcquired,
    LeaderRenewed,
    LeaseUnconfirmed,
    RenewLeader,
)
from regnal.messages.postgres import PostgresObserved, PostgresStatus
from regnal.messages.probes import PeersProbed
from regnal.messages.settings import ConfigurationApplied, Settings
from regnal.messages.timers import TimerFired
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.what_if.external_state import ExternalState
from regnal.replay.what_if.message_pairing import MessagePair
from regnal.replay.what_if.overrides import ConfigOverrides
from regnal.replay.what_if.timers import ScheduledInput, WhatIfTimers

MAX_CACHED = 4096
"""Maximum number of cached translations. Old ones can be dropped, because all actors
receive a message at about the same time.
"""

FROZEN_AFTER_WARNING = (
    "frozen_after also changes how soon a hang is detected. The simulated outage includes that, "
    "but the times of the listed decisions do not"
)


class InputRewriter:
    """One member's external inputs, as recorded and as adjusted for the what-if run."""

    def __init__(
        self,
        member: MemberName,
        changes: ConfigOverrides,
        external: ExternalState,
        timers: WhatIfTimers,
    ) -> None:
        self.recorded_settings: Settings | None = None
        self.settings: Settings | None = None
        """The settings of the what-if run (`recorded_settings` has the recorded ones), or None until
        the first configuration is applied.
        """

        self.warnings: dict[str, None] = {}
        """Warnings about configuration values that had to be adjusted, as an ordered
        set.
        """

        self.view: ClusterView | None = None
        self.status: PostgresStatus | None = None
        """The most recent recorded PostgreSQL status, without adjustments."""

        self.watchdog: WatchdogActivated | WatchdogFound | WatchdogFailed | None = None
        """The last recorded response of the watchdog device, or None if there was none."""

        self.guard: GuardArmed | GuardFailed | None = None
        """The last recorded response of the guard, or None if there was none."""

        self.offset: Seconds = 0.0
        """Offset that converts this member's monotonic clock to the time scale that all
        members share.
        """

        self._member = member
        self._changes = changes
        self._external = external
        self._timers = timers
        self._rewritten: OrderedDict[MessageId, Envelope[Message] | None] = (
            OrderedDict()
        )
        self._omitted: OrderedDict[MessageId, None] = OrderedDict()
        self._deadlines: dict[MessageId, Instant] = {}
        self._ttl_changes: dict[MessageId, Seconds] = {}

    def clear(self) -> None:
        """Discard the cached translations and pending commands, so that the run can
        restart.
        """
        for cache in (
            self._rewritten,
            self._omitted,
            self._deadlines,
            self._ttl_changes,
        ):
            cache.clear()

    def apply_overrides(self, recorded: ConfigurationApplied) -> ConfigurationApplied:
        """Return the recorded configuration with the changes applied. Raise
        ConfigurationError if they cannot be applied.
        """
        applied, warnings = self._changes.apply(self._member, recorded)
        self.warnings |= dict.fromkeys(warnings)
        self.recorded_settings, self.settings = recorded.settings, applied.settings
        delays = (self.recorded_settings.frozen_after, self.settings.frozen_after)
        if len(set(map(report_delay, delays))) > 1:
            self.warnings[FROZEN_AFTER_WARNING] = None
        if self.settings.tags != self.recorded_settings.tags:
            self._external.tags[self._member] = self.settings.tags
        return applied

    def to_timestamp(self, at: Instant) -> Timestamp:
        return at + self.offset

    def track(self, message: Message, timestamp: Timestamp) -> None:
        """Update the last known external state from a recorded message, whether or not
        the what-if run delivers that message.
        """
        match message:
            case ClusterObserved(view=view):
                self.view = view
                self._external.record_view(view, timestamp)
            case PostgresObserved(status=status):
                self.status = status
                self._external.record_status(self._member, status, timestamp)
            case PeersProbed(peers=peers):
                self._external.record_peers(peers, timestamp)
            case WatchdogActivated() | WatchdogFound() | WatchdogFailed():
                self.watchdog = message
            case GuardArmed() | GuardFailed():
                self.guard = message
            case GuardStarted(pid=pid):
                self.guard = GuardArmed(guard_pid=pid)

    def rewrite(
        self, envelope: Envelope[Message], timestamp: Timestamp
    ) -> Envelope[Message] | None:
        """Return the what-if version of a recorded input, or None if the input is
        dropped.

        The result is cached, because several actors receive the same input.
        """
        if envelope.id not in self._rewritten:
            self._rewritten[envelope.id] = self._rewrite(envelope, timestamp)
            _evict_oldest(self._rewritten)
        return self._rewritten[envelope.id]

    def is_due(self, due: ScheduledInput) -> bool:
        """Return True if a scheduled input must still be delivered. A simulated lease
        timeout is dropped if the result arrived in time.
        """
        if not isinstance(due.message, LeaseUnconfirmed):
            return True
        return self._deadlines.get(due.cause or "") != _RESPONDED

    def register_replacement(self, pair: MessagePair) -> None:
        """Register a changed lease command, so that the recorded result is adjusted to
        its `ttl` and deadline.
        """
        then, now = pair.then, pair.now
        if not isinstance(now, AcquireLeader | RenewLeader):
            return
        assert isinstance(then, AcquireLeader | RenewLeader)
        self._ttl_changes[pair.recorded.id] = now.ttl - then.ttl
        if now.deadline < then.deadline:
            self._deadlines[pair.recorded.id] = now.deadline
            unconfirmed = LeaseUnconfirmed(
                action="acquire" if isinstance(now, AcquireLeader) else "renew",
                error="no response before the deadline",
            )
            self._timers.schedule(
                ScheduledInput(now.deadline, "dcs", unconfirmed, pair.recorded.id)
            )

    def register_omitted(self, command: Envelope[Message]) -> None:
        """Register a recorded command that the what-if run does not emit, so that its
        outcome is dropped.
        """
        self._omitted[command.id] = None
        _evict_oldest(self._omitted)

    def register_emitted_late(self, command: Envelope[Message]) -> None:
        """Undo `register_omitted` for a command that the what-if run has emitted late."""
        self._omitted.pop(command.id, None)

    def _rewrite(
        self, envelope: Envelope[Message], timestamp: Timestamp
    ) -> Envelope[Message] | None:
        message, cause = envelope.message, envelope.cause or ""
        if isinstance(message, Outcome) and cause in self._omitted:
            return None
        if cause in self._deadlines:
            if self._deadlines[cause] < envelope.at:
                return None  # too late: the timeout was already reported
            self._deadlines[cause] = _RESPONDED
        match message:
            case TimerFired():
                return envelope if self._timers.fires(message) else None
            case ConfigurationApplied():
                return replace(envelope, message=self.apply_overrides(message))
            case LeaderAcquired(valid_until=until) | LeaderRenewed(valid_until=until):
                ttl_change = self._ttl_changes.pop(cause, self._default_ttl_change)
                until += ttl_change
                self._external.leases[self._member] = self.to_timestamp(until)
                if not ttl_change:
                    return envelope
                return replace(
                    envelope, message=_adjust_lease(message, until, ttl_change)
                )
            case _:
                seen = self._external.rewrite_observation(
                    message, self._member, timestamp
                )
                return envelope if seen is message else replace(envelope, message=seen)

    @property
    def _default_ttl_change(self) -> Seconds:
        """Return the new `ttl` minus the recorded one, for lease results that match no
        changed command.
        """
        if self.recorded_settings is None or self.settings is None:
            return 0.0
        return self.settings.ttl - self.recorded_settings.ttl


_RESPONDED: Instant = float("inf")


def _adjust_lease(
    message: LeaderAcquired | LeaderRenewed, until: Instant, ttl_change: Seconds
) -> LeaderAcquired | LeaderRenewed:
    """Return the lease result with its expiration time set to `until` and its `ttl`
    extended by `ttl_change`.
    """
    ttl = None if message.ttl is None else message.ttl + ttl_change
    return message.model_copy(update={"valid_until": until, "ttl": ttl})


def _evict_oldest(cache: OrderedDict[MessageId, Any]) -> None:
    if len(cache) > MAX_CACHED:
        cache.popitem(last=False)
