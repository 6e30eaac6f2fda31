"""The state of the watchdog actor."""

from typing import Literal

from regnal.actors.facts import Facts
from regnal.actors.shared.lease_margins import (
    fence_margin,
    renewal_interval,
    step_down_margin,
)
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.operations import Phase
from regnal.messages.reasons import Reason, because

_WRITABLE: tuple[Phase, ...] = ("primary", "promoting", "checkpointing")
_SAFE: tuple[Phase, ...] = ("standby", "stopped", "absent")


@frozen
class Watchdog(Facts):
    """State of the watchdog actor: the lease, PostgreSQL's role, the guard and the
    device.
    """

    prolonged: bool = False
    """True if the current message acquired or extended the lease."""

    wanted_primary: bool = False
    """True while a promotion or a start as primary is in progress."""

    promotion_expected: bool = False
    """True if the lease was acquired and the promotion or start has not completed or
    failed.
    """

    armed_until: Instant | None = None
    """The last deadline that this daemon sent to the guard, or None.

    It is reset when the guard fails, so that the next deadline is sent.
    """

    disarmed: bool = False
    """True if the guard was asked to disarm. At startup it may still be armed by an
    earlier run.
    """

    guard: Literal["idle", "asked", "armed", "failed"] = "idle"
    guard_error: str = ""
    founding: bool = False
    """True while this member bootstraps the cluster.

    The first primary has no lease yet, and no other member can be a primary.
    """

    leaderless_since: Instant | None = None
    """Time since which PostgreSQL has accepted writes without a lease or a guard
    deadline.
    """

    device: Literal["idle", "asked", "active", "failed"] = "idle"
    device_timeout: Seconds | None = None
    """The timeout that was requested from the device."""

    reset_after: Seconds | None = None
    """The device's actual timeout (an upper bound until confirmed), or None if
    inactive.
    """

    device_error: str = ""
    failed_at: Instant | None = None
    """Time at which activation failed, or None if the device works or was never opened."""

    check_due: bool = False
    """True if the device must be tested, which mode `required` needs before an
    election.
    """

    unusable_told: bool = False
    leaving: bool = False
    """True if PostgreSQL is being demoted, or stopped for the daemon's shutdown."""

    restarts_primary: bool = False
    """True while a primary is restarted in place, however long it has no postmaster."""

    is_checkpointed: bool = False
    """True if the stop in progress has written the shutdown checkpoint."""

    told: Literal["idle", "stands", "failed"] = "idle"
    """The last reported state of fencing: `idle` (not needed), `stands` (armed) or
    `failed`.
    """

    told_reason: Reason | None = None

    wanted: bool = False
    """True if the election actor is waiting for a fencing verdict."""

    @property
    def step_down_at(self) -> Instant | None:
        """Return the time at which the daemon demotes the primary, or None without a
        lease.
        """
        if self.lease.until is None or self.settings is None:
            return None
        return self.lease.until - step_down_margin(
            self.settings, self.reset_after, self.lease.ttl
        )

    @property
    def fence_at(self) -> Instant | None:
        """Return the time at which the guard must kill PostgreSQL, or None without a
        lease.
        """
        if self.lease.until is None or self.settings is None:
            return None
        return self.lease.until - fence_margin(
            self.settings, self.reset_after, self.lease.ttl
        )

    @property
    def timeout(self) -> Seconds | None:
        """Return the timeout for the hardware watchdog, or None if it is off (WDOG-02)."""
        settings = self.settings
        if settings is None or settings.watchdog_mode == "off":
            return None
        # The DCS may have granted a shorter lease than the configured one.
        ttl = min(settings.ttl, self.lease.ttl or settings.ttl)
        if settings.watchdog_safety_margin < 0:
            return ttl // 2
        return ttl - settings.watchdog_safety_margin

    @property
    def is_usable(self) -> bool:
        """Return True if the device is enabled and its timeout exceeds the time between
        two renewals.
        """
        settings, timeout = self.settings, self.timeout
        return (
            settings is not None
            and timeout is not None
            and timeout > renewal_interval(settings, self.lease.ttl)
        )

    @property
    def is_required(self) -> bool:
        return self.settings is not None and self.settings.watchdog_mode == "required"

    @property
    def is_writable(self) -> bool:
        """Return True if PostgreSQL accepts writes or is about to."""
        if self.wanted_primary or self.restarts_primary or self.phase in _WRITABLE:
            return True
        return (
            self.runs == "primary"
            and self.phase not in _SAFE
            and not self._only_archives
        )

    @property
    def _only_archives(self) -> bool:
        """Return True if a former leader's server has ended its WAL, but not its shutdown. A kill
        would interrupt the archiver, and prevent no write.
        """
        return self.is_checkpointed and not self.has_lease

    @property
    def is_read_only_or_stopped(self) -> bool:
        """Return True if PostgreSQL is known to be in recovery or stopped."""
        is_safe = self.phase in _SAFE and self.runs in ("standby", "absent")
        return not self.is_writable and (is_safe or self._only_archives)

    def may_write(self, now: Instant) -> bool:
        """Return True if PostgreSQL accepts writes or may soon, and the cluster is not
        paused.
        """
        if self.settings is None or self.settings.paused:
            return False
        if self.is_writable:
            return True
        if self.settings.is_standby_cluster or self.lease.until is None:
            return False
        # Do not have a standby killed because of a promotion that never started.
        step_down_at = self.step_down_at
        assert step_down_at is not None
        return self.promotion_expected and now < step_down_at

    def needs_guard(self, now: Instant) -> bool:
        """Return True if the guard must kill PostgreSQL before the lease expires."""
        return self.settings is not None and self.settings.guard and self.may_write(now)

    def failure_reason(self) -> Reason | None:
        """Return why PostgreSQL could not be fenced at lease expiry, or None if it
        could.
        """
        settings, timeout = self.settings, self.timeout
        if settings is None or settings.paused:
            return None
        if settings.guard and self.guard == "failed":
            return because("GUARD_FAILED", error=self.guard_error)
        if not self.is_required or timeout is None:
            return None
        if not self.is_usable:
            return because(
                "WATCHDOG_NOT_USABLE", timeout=timeout, loop_wait=settings.loop_wait
            )
        if self.device == "failed":
            return because("WATCHDOG_FAILED", error=self.device_error)
        return None

    def is_armed(self, now: Instant) -> bool:
        """Return True if writes are possible or imminent and the configured fencing is
        armed.
        """
        if self.settings is None or not self.may_write(now):
            return False
        guarded = not self.settings.guard or self.guard == "armed"
        # Before a promotion, the device must be active or known not to work (WDOG-03).
        watched = not self.is_usable or self.device in ("active", "failed")
        return guarded and watched
