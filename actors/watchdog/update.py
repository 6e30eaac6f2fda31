"""Update the watchdog actor's state from messages. This module makes no decisions."""

from typing import Literal

from regnal.actors.shared.lease import failsafe_expiry
from regnal.actors.watchdog.state import Watchdog
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    FencingWanted,
    GuardArmed,
    GuardFailed,
    GuardStarted,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
)
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseShortened,
)
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    DemotePostgres,
    IntentFailed,
    IntentRefused,
    PhaseChanged,
    StartAsPrimary,
)
from regnal.messages.postgres import (
    PostgresObserved,
    ShutdownCheckpointed,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.settings import ConfigurationApplied, Settings

DEVICE_RETRY_DELAY: Seconds = 60
"""Delay before a required watchdog device is tried again after its activation failed.

A member that keeps acquiring and releasing the lease would block the other candidates.
"""


def update(
    before: Watchdog, watchdog: Watchdog, envelope: Envelope[Message]
) -> Watchdog:
    """Return the state updated for the message, before any rule is evaluated."""
    updated = _apply_message(before, watchdog, envelope)
    return replace(updated, leaderless_since=_leaderless_since(updated, envelope.at))


def _apply_message(
    before: Watchdog, watchdog: Watchdog, envelope: Envelope[Message]
) -> Watchdog:
    message = envelope.message
    match message:
        case ConfigurationApplied(settings=settings):
            return _apply_settings(watchdog, before.settings, settings)
        case PostgresObserved():
            due = watchdog.is_required and watchdog.device == "failed"
            return replace(watchdog, check_due=due)
        case ShutdownRequested() | DemotePostgres():
            return replace(watchdog, leaving=True)
        case FencingWanted():
            return replace(
                watchdog,
                wanted=True,
                leaving=False,
                promotion_expected=not watchdog.is_writable,
            )
        case LeaderAcquired():
            return replace(
                watchdog,
                prolonged=True,
                promotion_expected=not watchdog.is_writable,
                founding=False,
                device=_device_status_for_new_lease(watchdog),
                leaving=False,
            )
        case LeaderRenewed() | LeaseShortened():
            return replace(watchdog, prolonged=True)
        case FailsafeAnswered() if before.lease.until is not None:
            until = failsafe_expiry(before.lease.until, message, watchdog.settings)
            return replace(watchdog, prolonged=until is not None)
        case LeaderReleased() | LeaderHandedOver() | LeaseRefused():
            return replace(watchdog, promotion_expected=False)
        case GuardArmed() | GuardFailed() | GuardStarted():
            return _update_guard(watchdog, message)
        case WatchdogActivated() | WatchdogFailed() | WatchdogFound():
            return _update_device(watchdog, message, envelope.at)
        case _:
            return _apply_intent(watchdog, message)


def _leaderless_since(watchdog: Watchdog, now: Instant) -> Instant | None:
    """Return since when a primary has run without a lease or a guard deadline, or None.

    The primary was found running at startup, or its lease expired during a pause.
    """
    if watchdog.settings is None or watchdog.paused or watchdog.founding:
        return None
    if not watchdog.is_writable or watchdog.armed_until is not None:
        return None
    if watchdog.lease.until is not None and now < watchdog.lease.until:
        return None
    return now if watchdog.leaderless_since is None else watchdog.leaderless_since


def _update_guard(watchdog: Watchdog, message: Message) -> Watchdog:
    match message:
        case GuardArmed() if watchdog.armed_until is not None:
            return replace(watchdog, guard="armed")
        case GuardFailed(error=error):
            return replace(
                watchdog, guard="failed", guard_error=error, armed_until=None
            )
        case GuardStarted() if watchdog.guard == "failed":
            return replace(watchdog, guard="idle", armed_until=None)
        case _:
            return watchdog


def _update_device(watchdog: Watchdog, message: Message, now: Instant) -> Watchdog:
    match message:
        case WatchdogActivated(timeout=timeout) if watchdog.device == "asked":
            return replace(
                watchdog, device="active", reset_after=timeout, failed_at=None
            )
        case WatchdogFailed(error=error):
            was_opened = watchdog.device in ("asked", "active")
            return replace(
                watchdog,
                device="failed",
                device_timeout=None,
                reset_after=None,
                device_error=error,
                failed_at=now if was_opened else watchdog.failed_at,
            )
        case WatchdogFound() if watchdog.device == "failed":
            failed_at = watchdog.failed_at
            if failed_at is not None and now < failed_at + DEVICE_RETRY_DELAY:
                return watchdog
            return replace(watchdog, device="idle", failed_at=None)
        case _:
            return watchdog


def _apply_settings(
    watchdog: Watchdog, before: Settings | None, settings: Settings
) -> Watchdog:
    """Retry a failed device if the settings that affect it have changed."""
    if before is not None and _device_settings(before) == _device_settings(settings):
        return watchdog
    device = "idle" if watchdog.device == "failed" else watchdog.device
    timeout = watchdog.device_timeout
    if before is None or before.watchdog_device != settings.watchdog_device:
        timeout = None  # the new device is opened at the next renewal
    return replace(
        watchdog,
        device=device,
        device_timeout=timeout,
        failed_at=None,
        unusable_told=False,
        check_due=settings.watchdog_mode == "required",
    )


def _device_settings(settings: Settings) -> tuple[object, ...]:
    return (
        settings.ttl,
        settings.loop_wait,
        settings.watchdog_mode,
        settings.watchdog_device,
        settings.watchdog_driver,
        settings.watchdog_safety_margin,
    )


def _device_status_for_new_lease(
    watchdog: Watchdog,
) -> Literal["idle", "asked", "active", "failed"]:
    """Reset a failed device for a new lease. A required device must pass a check first."""
    if watchdog.device == "failed" and not watchdog.is_required:
        return "idle"
    return watchdog.device


def _apply_intent(watchdog: Watchdog, message: Message) -> Watchdog:
    match message:
        case BecomePrimary() | StartAsPrimary():
            return replace(watchdog, wanted_primary=True)
        case BootstrapCluster():
            return replace(watchdog, founding=True)
        case IntentFailed(intent=intent) | IntentRefused(intent=intent):
            if intent not in ("become_primary", "start_as_primary"):
                return watchdog
            return replace(watchdog, wanted_primary=False, promotion_expected=False)
        case PhaseChanged(phase=phase, intent=intent):
            settled = phase == "primary" or (phase == "standby" and intent is None)
            return replace(
                watchdog,
                wanted_primary=watchdog.wanted_primary and not settled,
                promotion_expected=watchdog.promotion_expected and phase != "primary",
                leaving=watchdog.leaving and phase != "standby",
                is_checkpointed=False,
                restarts_primary=phase == "restarting"
                and (message.previous == "primary" or watchdog.restarts_primary),
            )
        case ShutdownCheckpointed():
            return replace(watchdog, is_checkpointed=watchdog.phase == "stopping")
        case _:
            return watchdog
