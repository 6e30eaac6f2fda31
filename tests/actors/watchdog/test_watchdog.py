"""The watchdog fences a primary whose lease expires, and no other server."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter

from regnal.actors.watchdog.actor import WATCHDOG
from regnal.actors.watchdog.state import Watchdog
from regnal.messages.base import Message
from regnal.messages.daemon import ShutdownRequested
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
from regnal.messages.lease import LeaderReleased, LeaseRefused
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    DemotePostgres,
    IntentFailed,
    StartAsPrimary,
)
from regnal.messages.postgres import (
    PostgresStarted,
    PostmasterExited,
    ShutdownCheckpointed,
)
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from regnal.messages.reasons import because
from tests.actors.builders import (
    ActorHarness,
    acquired,
    configured,
    phase,
    primary,
    renewed,
    standby,
    start_actor,
)
from tests.actors.operator_model import control

REASON = because("SHUTDOWN")
CRASH = PostmasterExited(
    pid=4, exit_status=None, signal=9, expected=False, control=None
)
LOST = LeaseRefused(action="renew", holder="pg2")
GUARD_ONLY = configured(watchdog_mode="off")

STANDBY = start_actor(WATCHDOG, GUARD_ONLY, standby(), phase("standby"))
NEW_PRIMARY = start_actor(
    WATCHDOG, GUARD_ONLY, primary(postmaster_pid=4), phase("primary"), acquired(130.0)
)
PRIMARY = NEW_PRIMARY.receive(GuardArmed(guard_pid=7))
WITH_DEVICE = start_actor(
    WATCHDOG, configured(), primary(), phase("primary"), acquired(130.0)
).receive(GuardArmed(guard_pid=7), WatchdogActivated(timeout=25))
FENCING_READY = FencingJudged(verdict="stands")


def arming(deadline: float, lease: float, pid: int | None = None) -> ArmGuard:
    return ArmGuard(deadline=deadline, lease_until=lease, postmaster_pid=pid)


def guard_commands(harness: ActorHarness[Watchdog]) -> tuple[Message, ...]:
    return harness.of(ArmGuard) + harness.of(DisarmGuard)


def test_the_guard_comes_after_the_daemons_own_step_down() -> None:
    """Invariant 2: election steps down 5 s before expiry; the guard fences at 2.5 s."""
    assert NEW_PRIMARY.emitted == (arming(127.5, 130.0, pid=4),)
    assert PRIMARY.emitted == (FENCING_READY,)


def test_the_margin_is_at_most_a_quarter_of_the_ttl() -> None:
    harness = start_actor(
        WATCHDOG, configured(ttl=8, watchdog_mode="off"), primary(), phase("primary")
    ).receive(acquired(108.0))
    assert harness.emitted == (arming(107.0, 108.0),)


def test_the_guard_is_armed_before_a_promotion() -> None:
    """WDOG-03: as soon as the lease is held, before a promotion is requested."""
    won = STANDBY.receive(acquired(130.0))
    assert won.emitted == (arming(127.5, 130.0),)
    assert won.receive(GuardArmed(guard_pid=7)).emitted == (FENCING_READY,)


def test_guard_is_armed_before_start_as_primary() -> None:
    crashed = PRIMARY.receive(CRASH, phase("stopped", "primary", "crashed"))
    assert crashed.emitted == (DisarmGuard(), FencingJudged(verdict="idle"))
    requested = crashed.receive(FencingWanted())
    assert requested.emitted == (arming(127.5, 130.0),)
    armed = requested.receive(GuardArmed(guard_pid=7))
    assert armed.emitted == (FENCING_READY,)
    start = StartAsPrimary(timeout=300, reason=REASON)
    failed = armed.receive(
        start, IntentFailed(intent="start_as_primary", reason=REASON)
    )
    assert failed.emitted == (DisarmGuard(), FencingJudged(verdict="idle"))


def test_new_postmaster_pid_reaches_guard_with_next_deadline() -> None:
    started = PostgresStarted(role="primary", postmaster_pid=9)
    harness = PRIMARY.receive(started, renewed(140.0))
    assert harness.emitted == (arming(137.5, 140.0, pid=9),)


def test_each_renewal_moves_the_deadline_and_an_idle_one_is_routine() -> None:
    harness = PRIMARY.receive(renewed(140.0))
    assert harness.emitted == (arming(137.5, 140.0, pid=4),)
    assert not harness.step.facts
    assert all(message.routine for message in harness.emitted)


def test_a_standby_that_leads_nothing_is_not_guarded() -> None:
    assert STANDBY.all_emitted == (DisarmGuard(),)
    assert STANDBY.receive(standby(), renewed(140.0)).emitted == ()


def test_a_lost_lease_leaves_the_guard_armed_while_writes_are_possible() -> None:
    harness = PRIMARY.receive(LOST)
    assert harness.emitted == ()
    demote = DemotePostgres(mode="immediate", reason=REASON)
    harness = harness.receive(
        demote, phase("stopping", "primary", "stopping"), primary()
    )
    assert guard_commands(harness) == ()
    assert guard_commands(harness.receive(phase("stopped", "stopping"))) == (
        DisarmGuard(),
    )


def test_an_observation_from_before_the_stop_does_not_disarm() -> None:
    harness = STANDBY.receive(acquired(130.0), phase("promoting", "standby"), standby())
    assert guard_commands(harness) == ()


def test_a_promotion_that_fails_disarms_when_the_lease_is_given_back() -> None:
    harness = STANDBY.receive(acquired(130.0), BecomePrimary(reason=REASON))
    harness = harness.receive(
        phase("promoting", "standby", intent="become_primary"),
        phase("standby", "promoting"),
        IntentFailed(intent="become_primary", reason=REASON),
    )
    harness = harness.receive(LeaderReleased(member="pg1"))
    assert DisarmGuard() in harness.all_emitted[2:]


def test_former_leader_is_not_killed_while_it_archives_after_its_shutdown_checkpoint() -> (
    None
):
    stopping = PRIMARY.receive(phase("stopping", "primary"))
    checkpointed, released = (
        ShutdownCheckpointed(control=control()),
        LeaderReleased(member="pg1"),
    )
    assert not stopping.receive(checkpointed).of(DisarmGuard)
    assert not stopping.receive(released).of(DisarmGuard)
    assert stopping.receive(checkpointed, released).of(DisarmGuard)


def test_deadline_follows_the_lease_during_a_slow_restart() -> None:
    restarting = PRIMARY.receive(phase("restarting", "primary"), CRASH)
    assert restarting.receive(renewed(140.0)).of(ArmGuard)


def test_a_standby_is_not_killed_for_a_promotion_that_never_came() -> None:
    harness = STANDBY.receive(acquired(130.0)).receive(standby(), at=126.0)
    assert harness.emitted == (DisarmGuard(),)


def test_pause_disarms_and_resume_arms_again() -> None:
    harness = PRIMARY.receive(configured(paused=True, watchdog_mode="off"))
    assert harness.emitted == (DisarmGuard(), FencingJudged(verdict="idle"))
    assert harness.receive(renewed(140.0)).emitted == ()
    assert harness.receive(GUARD_ONLY).emitted == (arming(127.5, 130.0, pid=4),)


def test_lease_that_expired_in_pause_gets_grace_period_on_resume() -> None:
    """The election actor waits retry_timeout (10 s) for a renewal, and the guard's
    deadline comes after that.
    """
    harness = PRIMARY.receive(configured(paused=True, watchdog_mode="off"))
    (arm,) = harness.receive(GUARD_ONLY, at=500.0).of(ArmGuard)
    assert arm.deadline == 515.0
    assert arm.unless_armed


def test_a_primary_that_is_found_without_a_lease_is_guarded() -> None:
    """Invariant 2: the daemon may freeze before it requests a lease. A deadline from a
    previous run is not postponed; acquiring the lease moves it.
    """
    harness = start_actor(WATCHDOG, GUARD_ONLY, primary(postmaster_pid=4))
    assert harness.emitted == (
        ArmGuard(deadline=115.0, postmaster_pid=4, unless_armed=True),
    )
    assert harness.receive(primary(postmaster_pid=4), at=103.0).of(ArmGuard) == ()
    assert harness.receive(acquired(133.0)).of(ArmGuard) == (
        arming(130.5, 133.0, pid=4),
    )


def test_the_first_primary_of_a_new_cluster_needs_no_lease_yet() -> None:
    founding = start_actor(
        WATCHDOG,
        GUARD_ONLY,
        BootstrapCluster(reason=REASON),
        primary(),
        phase("primary", intent="bootstrap_cluster"),
    )
    assert founding.of(ArmGuard) == ()
    assert founding.receive(acquired(130.0)).of(ArmGuard) == (arming(127.5, 130.0),)


def test_the_guard_can_be_switched_off() -> None:
    harness = PRIMARY.receive(configured(guard=False, watchdog_mode="off"))
    assert harness.emitted == (DisarmGuard(),)
    assert harness.state.told == "stands", "no other fencing is required"
    ready = STANDBY.receive(
        configured(guard=False, watchdog_mode="off"), acquired(130.0)
    )
    assert ready.emitted == (FENCING_READY,)


def test_unanimous_failsafe_votes_extend_guard_deadline() -> None:
    votes = (FailsafeVote(name="pg2", accepted=True),)
    harness = WITH_DEVICE.receive(FailsafeAnswered(votes=votes, asked_at=120.0))
    assert harness.emitted == (arming(142.5, 150.0), PetWatchdog())
    missing = FailsafeVote(name="pg3", accepted=False)
    harness = WITH_DEVICE.receive(
        FailsafeAnswered(votes=(*votes, missing), asked_at=120.0)
    )
    assert harness.emitted == ()


def test_the_guard_works_without_the_device_and_the_device_without_the_guard() -> None:
    harness = start_actor(
        WATCHDOG, configured(guard=False), primary(), phase("primary"), acquired(130.0)
    )
    assert harness.emitted == (ActivateWatchdog(timeout=25),)
    assert harness.receive(WatchdogActivated(timeout=25)).emitted == (FENCING_READY,)


# The hardware watchdog.


@pytest.mark.parametrize(
    ("settings", "timeout"),
    [
        ({}, 25),
        ({"watchdog_safety_margin": -1}, 15),
        ({"ttl": 25, "watchdog_safety_margin": -1}, 12),
        ({"watchdog_safety_margin": 0}, 30),
    ],
)
def test_the_timeout_of_the_device(settings: dict[str, Any], timeout: float) -> None:
    harness = start_actor(WATCHDOG, configured(**settings), standby(), phase("standby"))
    harness = harness.receive(acquired(130.0))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=timeout),)


def test_a_timeout_within_a_heartbeat_is_not_used() -> None:
    harness = start_actor(
        WATCHDOG, configured(ttl=20, loop_wait=10, watchdog_safety_margin=10)
    )
    assert harness.emitted == (WatchdogNotUsable(timeout=10, loop_wait=10),)
    harness = harness.receive(primary(), phase("primary"), acquired(130.0))
    assert not harness.of(ActivateWatchdog)
    assert not harness.of(WatchdogNotUsable)


def test_the_device_is_kept_alive_after_each_renewal() -> None:
    assert WITH_DEVICE.of(PetWatchdog) == ()
    assert WITH_DEVICE.receive(renewed(140.0)).of(PetWatchdog) == (PetWatchdog(),)
    assert WITH_DEVICE.receive(primary()).emitted == ()
    not_yet = start_actor(
        WATCHDOG, configured(), primary(), phase("primary"), acquired()
    )
    assert not_yet.receive(renewed(140.0)).of(PetWatchdog) == ()


def test_a_lost_lease_is_not_kept_alive() -> None:
    assert WITH_DEVICE.receive(LOST).emitted == ()


def test_the_device_is_disabled_at_the_safe_point() -> None:
    """WDOG-03, P-PG-06: not while PostgreSQL waits for its clients to go."""
    harness = WITH_DEVICE.receive(
        LOST,
        DemotePostgres(mode="immediate", reason=REASON),
        phase("stopping", "primary", "stopping", "demote_postgres"),
    )
    assert harness.emitted == ()
    harness = harness.receive(phase("stopped", "stopping", "stopped"))
    assert harness.of(DisableWatchdog) == (DisableWatchdog(),)


def test_shutdown_disables_device_while_lease_is_held() -> None:
    harness = WITH_DEVICE.receive(
        ShutdownRequested(signal=15), phase("stopped", "stopping", "stopped")
    )
    assert harness.of(DisableWatchdog) == (DisableWatchdog(),)


def test_crash_while_holding_lease_leaves_device_active() -> None:
    harness = WITH_DEVICE.receive(CRASH, phase("stopped", "primary", "crashed"))
    assert harness.of(DisableWatchdog) == ()
    assert harness.receive(renewed(140.0)).of(PetWatchdog) == (PetWatchdog(),)


def test_device_stays_disabled_while_paused() -> None:
    harness = WITH_DEVICE.receive(configured(paused=True))
    assert harness.of(DisableWatchdog) == (DisableWatchdog(),)
    harness = harness.receive(renewed(140.0), acquired(150.0))
    assert harness.of(ActivateWatchdog) == ()
    assert harness.receive(configured()).of(ActivateWatchdog) == (
        ActivateWatchdog(timeout=25),
    )


def test_a_device_that_fails_is_tried_again_with_the_next_lease() -> None:
    harness = start_actor(
        WATCHDOG, configured(), standby(), phase("standby"), acquired(130.0)
    )
    harness = harness.receive(WatchdogFailed(error="no such device"), renewed(140.0))
    assert harness.of(ActivateWatchdog) == ()
    harness = harness.receive(LeaderReleased(member="pg1"), acquired(150.0))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=25),)


def test_another_ttl_sets_another_timeout() -> None:
    """The device's timeout changes with the first renewal that uses the new `ttl`."""
    harness = WITH_DEVICE.receive(configured(ttl=60))
    assert harness.of(ActivateWatchdog) == ()
    harness = harness.receive(renewed(170.0))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=55),)


def test_device_timeout_follows_a_lease_that_is_shorter_than_the_ttl() -> None:
    """WDOG-02: the timeout is even shorter than `loop_wait`, because the lease is renewed
    more often.
    """
    harness = WITH_DEVICE.receive(renewed(135.0, ttl=30))
    harness = harness.receive(configured(ttl=90, loop_wait=30, retry_timeout=30))
    harness = harness.receive(renewed(140.0, ttl=20))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=15),)


def test_ttl_change_does_not_affect_current_lease() -> None:
    """WDOG-02: a longer `ttl` must not bring the guard's deadline forward, and a
    renewal in flight still has the old `ttl`.
    """
    harness = WITH_DEVICE.receive(renewed(140.0, ttl=30), configured(ttl=60))
    harness = harness.receive(renewed(141.0, ttl=30))
    assert harness.of(ArmGuard) == (arming(141.0 - 7.5, 141.0),)
    assert harness.of(ActivateWatchdog) == ()
    harness = harness.receive(renewed(180.0, ttl=60))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=55),)


def test_another_mode_counts_at_once() -> None:
    """CFG-12, WDOG-01: off closes the device, required looks for it."""
    harness = WITH_DEVICE.receive(configured(watchdog_mode="off"))
    assert harness.of(DisableWatchdog) == (DisableWatchdog(),)
    assert harness.of(ArmGuard) == (arming(127.5, 130.0),), "nothing is reset any more"
    harness = harness.receive(renewed(140.0))
    assert harness.of(PetWatchdog) == ()
    harness = harness.receive(REQUIRED)
    assert harness.of(CheckWatchdog)
    assert harness.of(ActivateWatchdog)


def test_another_margin_counts_from_the_next_renewal() -> None:
    harness = WITH_DEVICE.receive(configured(watchdog_safety_margin=8), renewed(140.0))
    assert harness.of(ActivateWatchdog) == (ActivateWatchdog(timeout=22),)


def test_another_device_is_opened_with_the_next_renewal() -> None:
    harness = WITH_DEVICE.receive(configured(watchdog_device="/dev/watchdog1"))
    harness = harness.receive(renewed(140.0))
    assert harness.of(ActivateWatchdog) == (
        ActivateWatchdog(timeout=25, device="/dev/watchdog1"),
    )


@pytest.mark.parametrize(
    ("settings", "is_leader"),
    [
        ({}, (10, 7.5, 5)),
        ({"watchdog_safety_margin": -1}, (17.5, 16.25, 15)),
        ({"watchdog_safety_margin": 0}, (5, 2.5, 0)),
        ({"ttl": 20, "loop_wait": 2}, (10, 7.5, 5)),
    ],
)
def test_daemon_acts_before_guard_and_guard_before_device(
    settings: dict[str, Any], is_leader: tuple[float, float, float]
) -> None:
    """Invariant 2, WDOG-02: seconds before lease expiry at which election steps down,
    the guard fences and the host is reset. A DCS outage alone never resets a host.
    """
    harness = start_actor(WATCHDOG, configured(**settings), primary(), phase("primary"))
    harness = harness.receive(acquired(130.0))
    state, timeout = harness.state, harness.of(ActivateWatchdog)[0].timeout
    harness = harness.receive(WatchdogActivated(timeout=timeout))
    assert state.settings is not None
    assert state.step_down_at == 130 - is_leader[0]
    assert harness.state.fence_at == 130 - is_leader[1]
    assert 130 - (state.settings.ttl - timeout) == 130 - is_leader[2]


def test_a_device_that_took_a_shorter_timeout_brings_the_fencing_forward() -> None:
    """WDOG-07: the timeout that the device reports counts, not the requested one."""
    harness = start_actor(
        WATCHDOG, configured(), primary(), phase("primary"), acquired(130.0)
    )
    assert harness.of(ArmGuard) == (arming(122.5, 130.0),)
    harness = harness.receive(WatchdogActivated(timeout=20))
    assert harness.of(ArmGuard) == (arming(117.5, 130.0),)


def test_device_that_would_fire_between_cycles_is_disabled() -> None:
    """WDOG-02, WDOG-07: it took a shorter timeout than loop_wait."""
    harness = start_actor(
        WATCHDOG, configured(), primary(), phase("primary"), acquired(130.0)
    )
    harness = harness.receive(WatchdogActivated(timeout=10))
    assert harness.of(DisableWatchdog) == (DisableWatchdog(),)
    assert harness.state.device == "failed"
    assert harness.receive(renewed(140.0)).of(ActivateWatchdog) == ()


REQUIRED = configured(watchdog_mode="required")
DEVICE_REQUIRED = start_actor(WATCHDOG, REQUIRED, standby(), phase("standby"))
BROKEN = DEVICE_REQUIRED.receive(WatchdogFailed(error="no device"))


def test_required_device_is_checked_in_advance() -> None:
    check = CheckWatchdog(device="/dev/watchdog", driver="default")
    assert start_actor(WATCHDOG, REQUIRED).of(CheckWatchdog) == (check,)
    (judged,) = BROKEN.of(FencingJudged)
    assert judged.verdict == "failed"
    assert "no device" in str(judged.reason)
    assert BROKEN.receive(standby()).of(CheckWatchdog) == (check,)
    assert BROKEN.receive(WatchdogFound()).of(FencingJudged) == (
        FencingJudged(verdict="idle"),
    )
    automatic = start_actor(WATCHDOG, configured(), standby(), phase("standby"))
    assert not [m for m in automatic.all_emitted if isinstance(m, CheckWatchdog)]


def test_a_required_device_that_cannot_be_activated_fails_the_holder() -> None:
    """WDOG-04: the device is not retried immediately, or the member would keep
    acquiring and releasing the lease.
    """
    harness = DEVICE_REQUIRED.receive(acquired(130.0), GuardArmed(guard_pid=7))
    assert harness.of(FencingJudged) == (), "it is not known yet"
    harness = harness.receive(WatchdogFailed(error="busy"))
    assert [m.verdict for m in harness.of(FencingJudged)] == ["failed"]
    harness = harness.receive(LeaderReleased(member="pg1"), WatchdogFound(), at=130.0)
    assert harness.state.device == "failed"
    assert harness.receive(WatchdogFound(), at=161.0).state.device == "idle"


def test_a_required_device_with_too_short_a_timeout_forbids_to_lead() -> None:
    """WDOG-02, WDOG-04; where it is not required it is just not used."""
    short: dict[str, Any] = {"ttl": 20, "loop_wait": 10, "watchdog_safety_margin": 10}
    harness = start_actor(WATCHDOG, configured(watchdog_mode="required", **short))
    assert [m.verdict for m in harness.of(FencingJudged)] == ["failed"]
    harness = start_actor(WATCHDOG, configured(**short))
    assert harness.of(FencingJudged) == ()


@pytest.mark.parametrize("mode", ["off", "automatic"])
def test_a_device_that_is_not_required_forbids_nothing(mode: str) -> None:
    harness = start_actor(
        WATCHDOG, configured(watchdog_mode=mode), standby(), phase("standby")
    ).receive(acquired(130.0), GuardArmed(guard_pid=7))
    if mode == "automatic":
        assert harness.of(FencingJudged) == (), "WDOG-03: before a promotion"
        harness = harness.receive(WatchdogFailed(error="no device"))
    assert harness.of(FencingJudged) == (FENCING_READY,)


def test_failed_guard_prevents_leadership_until_it_recovers() -> None:
    """Invariant 2: also on a standby, so that it is not a candidate."""
    for member in (STANDBY, PRIMARY):
        harness = member.receive(GuardFailed(error="no memory"))
        (judged,) = harness.of(FencingJudged)
        assert judged.verdict == "failed"
        assert "no memory" in str(judged.reason)
        harness = harness.receive(
            GuardStarted(pid=7, taken_over=False, memory_locked=True, schedule="normal")
        )
        assert harness.of(FencingJudged) == (FencingJudged(verdict="idle"),)
    assert harness.of(ArmGuard) == (arming(127.5, 130.0, pid=4),)
    assert harness.receive(GuardArmed(guard_pid=8)).of(FencingJudged) == (
        FENCING_READY,
    )


def test_guard_failure_is_not_reported_while_paused() -> None:
    harness = PRIMARY.receive(
        configured(paused=True, watchdog_mode="required"), GuardFailed(error="x")
    )
    assert harness.state.told == "idle"


def test_fencing_request_is_answered_even_without_change() -> None:
    assert PRIMARY.receive(FencingWanted()).emitted == (FENCING_READY,)
    assert BROKEN.receive(FencingWanted()).of(FencingJudged)


ANYTHING: tuple[Message, ...] = (
    GUARD_ONLY,
    configured(paused=True),
    configured(guard=False),
    primary(),
    standby(),
    standby(process="absent", in_recovery=None),
    acquired(150.0),
    acquired(150.0, name="pg2"),
    renewed(160.0),
    LOST,
    LeaderReleased(member="pg1"),
    FencingWanted(),
    GuardArmed(guard_pid=7),
    GuardFailed(error=""),
    GuardStarted(pid=7, taken_over=False, memory_locked=True, schedule="normal"),
    BootstrapCluster(reason=REASON),
    BecomePrimary(reason=REASON),
    StartAsPrimary(timeout=1, reason=REASON),
    IntentFailed(intent="become_primary", reason=REASON),
    DemotePostgres(mode="immediate", reason=REASON),
    ShutdownRequested(signal=15),
    CRASH,
    phase("primary"),
    phase("promoting"),
    phase("stopping"),
    phase("stopped"),
    phase("standby"),
    phase("starting", intent="start_as_primary"),
    WatchdogActivated(timeout=25),
    WatchdogFailed(error=""),
)


@given(st.lists(st.sampled_from(ANYTHING), max_size=25))
def test_writable_server_is_always_guarded(
    messages: Sequence[Message],
) -> None:
    """Covers safety invariant 2."""
    harness = start_actor(WATCHDOG)
    for message in messages:
        harness = harness.receive(message)
        state = harness.state
        writable = state.is_writable and state.settings is not None
        if writable and state.settings and state.settings.guard and not state.paused:
            assert harness.of(DisarmGuard) == ()
            if state.fence_at is not None and not isinstance(message, GuardFailed):
                assert state.armed_until == state.fence_at
        if state.told == "stands":
            assert state.guard == "armed" or not (
                state.settings and state.settings.guard
            )
        if state.paused:
            assert not harness.of(ArmGuard)
            assert not harness.of(ActivateWatchdog)


def test_the_state_can_be_written_and_read() -> None:
    adapter = TypeAdapter(Watchdog)
    assert adapter.validate_json(adapter.dump_json(PRIMARY.state)) == PRIMARY.state
