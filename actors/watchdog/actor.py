"""The watchdog actor, which keeps the guard process armed and the hardware watchdog
alive.

`shared/lease_margins.py` defines which mechanism stops a primary whose lease is
expiring, and when.

The guard is armed as soon as the lease is acquired, and thus before any promotion or
start as primary. Every renewal moves its deadline while PostgreSQL accepts writes. The
guard is disarmed only when PostgreSQL is known to be in recovery or stopped, or during
a pause. It stays armed if the lease is lost while PostgreSQL accepts writes.

`FencingJudged` reports whether fencing works. The election actor lets PostgreSQL accept
writes only after the verdict `stands`, which means armed.
"""

from typing import Literal

from regnal.actors.rule_list import RuleResult, all_that_apply
from regnal.actors.shared.lease_margins import renewal_interval
from regnal.actors.step import ActorDefinition, Step
from regnal.actors.watchdog.state import Watchdog
from regnal.actors.watchdog.update import update
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    ActivateWatchdog,
    ArmGuard,
    CheckWatchdog,
    DisableWatchdog,
    DisarmGuard,
    FencingJudged,
    FencingWanted,
    GuardArmed,
    GuardFailed,
    GuardStarted,
    PetWatchdog,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
    WatchdogNotUsable,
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
    PostgresStarted,
    PostmasterExited,
    ShutdownCheckpointed,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.settings import ConfigurationApplied


def handle(
    before: Watchdog, watchdog: Watchdog, envelope: Envelope[Message]
) -> Step[Watchdog]:
    """Update the state from one message and fire every rule that applies."""
    step = all_that_apply(RULES, update(before, watchdog, envelope), envelope.at)
    state = replace(step.state, prolonged=False)
    if all(message.routine for message in step.emitted):
        return Step(state, step.emitted, step.rule)
    return Step(state, step.emitted, step.rule, step.facts)


def arm_the_guard(watchdog: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Give the guard the current lease deadline if PostgreSQL accepts writes or may
    soon.
    """
    deadline = watchdog.fence_at
    if deadline is None or not watchdog.needs_guard(now):
        return None
    if watchdog.armed_until == deadline or deadline <= now:
        # A deadline in the past is not sent. A late renewal grants no time, and a lease
        # that expired during a pause is no reason to kill; the election actor handles
        # that.
        return None
    return RuleResult(
        replace(
            watchdog,
            armed_until=deadline,
            disarmed=False,
            guard=_guard_status_after_arming(watchdog),
        ),
        emitted=(
            ArmGuard(
                deadline=deadline,
                lease_until=watchdog.lease.until,
                postmaster_pid=watchdog.postmaster.pid,
            ),
        ),
        facts={"lease_until": watchdog.lease.until, "fence_at": deadline},
    )


def arm_the_guard_without_a_lease(
    watchdog: Watchdog, now: Instant
) -> RuleResult[Watchdog] | None:
    """Arm the guard for a primary that was found running without a lease.

    The election actor demotes the primary if it gets no lease within `retry_timeout`
    (ELEC-03), and the guard backs that up. A deadline from an earlier daemon run is not
    postponed.
    """
    settings, since = watchdog.settings, watchdog.leaderless_since
    if settings is None or since is None or not settings.guard:
        return None
    deadline = since + settings.retry_timeout + settings.lease_margin
    return RuleResult(
        replace(
            watchdog,
            armed_until=deadline,
            disarmed=False,
            leaderless_since=None,
            guard=_guard_status_after_arming(watchdog),
        ),
        emitted=(
            ArmGuard(
                deadline=deadline,
                postmaster_pid=watchdog.postmaster.pid,
                unless_armed=True,
            ),
        ),
        facts={"leaderless_since": since, "fence_at": deadline},
    )


def disarm_the_guard(watchdog: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Disarm the guard if it is disabled, the cluster is paused, or no writes are
    possible.
    """
    if watchdog.disarmed or watchdog.settings is None:
        return None
    unwanted = watchdog.paused or not watchdog.settings.guard
    is_read_only = watchdog.is_read_only_or_stopped and not watchdog.needs_guard(now)
    if not unwanted and not is_read_only:
        return None
    return RuleResult(
        replace(
            watchdog,
            armed_until=None,
            disarmed=True,
            guard="failed" if watchdog.guard == "failed" else "idle",
        ),
        emitted=(DisarmGuard(),),
        facts={"phase": watchdog.phase, "paused": watchdog.paused},
    )


def tell_that_the_watchdog_is_not_usable(
    watchdog: Watchdog, now: Instant
) -> RuleResult[Watchdog] | None:
    """Report a watchdog timeout so short that it would fire between two renewals
    (WDOG-02).
    """
    settings, timeout = watchdog.settings, watchdog.timeout
    if settings is None or timeout is None or watchdog.unusable_told:
        return None
    if watchdog.is_usable:
        return None
    return RuleResult(
        replace(watchdog, unusable_told=True),
        emitted=(WatchdogNotUsable(timeout=timeout, loop_wait=settings.loop_wait),),
        facts={"ttl": settings.ttl},
    )


def check_the_watchdog(watchdog: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Test a required watchdog device. Without one, this member is ineligible
    (WDOG-04).
    """
    settings = watchdog.settings
    if settings is None or not watchdog.check_due:
        return None
    checked = replace(watchdog, check_due=False)
    if not watchdog.is_usable or watchdog.device in ("asked", "active"):
        return RuleResult(checked)
    return RuleResult(
        checked,
        emitted=(
            CheckWatchdog(
                device=settings.watchdog_device, driver=settings.watchdog_driver
            ),
        ),
    )


def activate_the_watchdog(
    watchdog: Watchdog, now: Instant
) -> RuleResult[Watchdog] | None:
    """Activate the device before a promotion, or when a primary acquires the lease
    (WDOG-03).
    """
    settings, timeout = watchdog.settings, watchdog.timeout
    if settings is None or timeout is None or not watchdog.is_usable:
        return None
    if watchdog.paused or watchdog.lease.until is None:
        return None
    if not watchdog.may_write(now) or watchdog.device == "failed":
        return None
    opened = watchdog.device in ("asked", "active")
    # A changed ttl applies to both lease and device from the first renewal that uses
    # it.
    is_new_ttl_effective = (
        watchdog.prolonged and (watchdog.lease.ttl or 0) <= settings.ttl
    )
    if opened and (watchdog.device_timeout == timeout or not is_new_ttl_effective):
        return None
    return RuleResult(
        replace(watchdog, device="asked", device_timeout=timeout, reset_after=timeout),
        emitted=(
            ActivateWatchdog(
                timeout=timeout,
                device=settings.watchdog_device,
                driver=settings.watchdog_driver,
            ),
        ),
        facts={"mode": settings.watchdog_mode},
    )


def pet_the_watchdog(watchdog: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Send a keepalive to an active device after each successful lease renewal.

    An extension in failsafe mode counts as a renewal (WDOG-03, WDOG-05).
    """
    if not watchdog.prolonged or watchdog.device != "active":
        return None
    return RuleResult(watchdog, emitted=(PetWatchdog(),))


def disable_the_watchdog(
    watchdog: Watchdog, now: Instant
) -> RuleResult[Watchdog] | None:
    """Disable the device after a demotion or stop, during a pause, or if it is
    configured off.

    See WDOG-03 and PAUSE-11.
    """
    settings = watchdog.settings
    if settings is None or watchdog.device not in ("asked", "active"):
        return None
    leaves = watchdog.lease.until is None or watchdog.leaving
    safe = (
        watchdog.is_read_only_or_stopped and leaves and not watchdog.promotion_expected
    )
    off = settings.watchdog_mode == "off"
    if not (watchdog.paused or off or safe):
        return None
    return RuleResult(
        replace(watchdog, device="idle", device_timeout=None, reset_after=None),
        emitted=(DisableWatchdog(),),
        facts={"phase": watchdog.phase, "paused": watchdog.paused},
    )


def judge_the_fencing(watchdog: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Report whether PostgreSQL would be stopped at lease expiry, on a change or on
    request.
    """
    reason = watchdog.failure_reason()
    verdict: Literal["idle", "stands", "failed"] = "idle"
    if reason is not None:
        verdict = "failed"
    elif watchdog.is_armed(now):
        verdict = "stands"
    is_response = watchdog.wanted and verdict != "idle"
    if (verdict, reason) == (watchdog.told, watchdog.told_reason) and not is_response:
        return None
    return RuleResult(
        replace(
            watchdog,
            told=verdict,
            told_reason=reason,
            wanted=watchdog.wanted and not is_response,
        ),
        emitted=(FencingJudged(verdict=verdict, reason=reason),),
        facts={"guard": watchdog.guard, "device": watchdog.device},
    )


def disable_a_watchdog_that_fires_between_heartbeats(
    watchdog: Watchdog, now: Instant
) -> RuleResult[Watchdog] | None:
    """Disable a device that accepted only a timeout of `loop_wait` or less (WDOG-02,
    WDOG-07).
    """
    settings, seconds = watchdog.settings, watchdog.reset_after
    if settings is None or seconds is None or watchdog.device != "active":
        return None
    if seconds > renewal_interval(settings, watchdog.lease.ttl):
        return None
    return RuleResult(
        replace(
            watchdog,
            device="failed",
            device_timeout=None,
            reset_after=None,
            failed_at=now,
            device_error=f"its timeout of {seconds:.0f} s is not longer than loop_wait",
        ),
        emitted=(DisableWatchdog(),),
        facts={"timeout": seconds, "loop_wait": settings.loop_wait},
    )


RULES = (
    tell_that_the_watchdog_is_not_usable,
    check_the_watchdog,
    disable_the_watchdog,
    disable_a_watchdog_that_fires_between_heartbeats,
    activate_the_watchdog,
    arm_the_guard,
    arm_the_guard_without_a_lease,
    disarm_the_guard,
    pet_the_watchdog,
    judge_the_fencing,
)


def _guard_status_after_arming(
    watchdog: Watchdog,
) -> Literal["idle", "asked", "armed", "failed"]:
    """Return the guard's status after an arm command.

    Moving the deadline of an armed guard needs no confirmation, and the command does
    not repair a failed guard.
    """
    return "asked" if watchdog.guard == "idle" else watchdog.guard


def initial(member: MemberName) -> Watchdog:
    return Watchdog(member=member)


WATCHDOG = ActorDefinition(
    name="watchdog",
    handles=(
        ConfigurationApplied,
        FencingWanted,
        GuardStarted,
        GuardArmed,
        GuardFailed,
        LeaderAcquired,
        LeaderRenewed,
        LeaderReleased,
        LeaderHandedOver,
        LeaseRefused,
        LeaseShortened,
        FailsafeAnswered,
        BecomePrimary,
        StartAsPrimary,
        DemotePostgres,
        IntentFailed,
        IntentRefused,
        PhaseChanged,
        PostgresObserved,
        PostmasterExited,
        PostgresStarted,
        BootstrapCluster,
        WatchdogFound,
        WatchdogActivated,
        WatchdogFailed,
        ShutdownRequested,
        ShutdownCheckpointed,
    ),
    state=Watchdog,
    initial=initial,
    handle=handle,
)
