"""Rules that let PostgreSQL accept writes only if it can be stopped when the lease
expires.

The `watchdog` actor arms the guard, activates the hardware watchdog, and reports
whether this fencing works (docs/safety.md). The rules do not apply during a pause or
in a standby cluster, where writes do not depend on the lease.
"""

from regnal.actors.election.actions import demote, release_lease
from regnal.actors.election.promotion import is_about_to_promote
from regnal.actors.election.startup import may_restart_primary
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.base import Instant, Seconds
from regnal.messages.fencing import FencingWanted
from regnal.messages.frozen import replace
from regnal.messages.reasons import because

FENCING_TIMEOUT: Seconds = 5
"""Timeout for arming the guard and watchdog, which normally takes milliseconds."""


@logged_as("demoting self because the primary could not be fenced")
def step_down_without_fencing(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary if the guard or a required watchdog has failed.

    The lease can still be renewed, so there is time for a clean shutdown.
    """
    if state.fencing.answer != "failed" or not state.is_writable or not state.has_lease:
        return None
    if state.paused or state.shutdown.asked or state.stepping_down:
        return None
    if state.busy == "demote_postgres" or state.requests.switchover is not None:
        return None
    assert state.fencing.failure is not None
    facts = {"reason": state.fencing.failure, "lease_left": state.lease_remaining(now)}
    return demote(state, "graceful", state.fencing.failure, facts)


@logged_as("arming fencing before the promotion")
def want_fencing_before_the_promotion(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Request that the guard and watchdog be armed before a promotion (WDOG-03,
    invariant 2).
    """
    if state.fencing.answer != "idle" or not is_about_to_promote(state, now):
        return None
    return _request_fencing(state, now)


@logged_as("waiting for the guard and the watchdog before the promotion")
def wait_for_fencing_before_the_promotion(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the promotion until the guard and watchdog are armed."""
    if not state.awaits_fencing(now) or not is_about_to_promote(state, now):
        return None
    return RuleResult(state)


@logged_as("arming fencing before the start of the primary")
def want_fencing_before_the_start(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Have the guard and watchdog armed before a stopped primary is restarted."""
    if not may_restart_primary(state, now):
        return None
    if state.fencing.answer == "idle":
        return _request_fencing(state, now)
    return RuleResult(state) if state.awaits_fencing(now) else None


@logged_as("removed leader lock because the primary could not be fenced")
def release_without_fencing(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease instead of promoting if fencing could not be armed.

    The promoted server could not be stopped at lease expiry, so another member must
    become the leader (WDOG-04).
    """
    settings = state.settings
    if settings.is_standby_cluster:
        return None
    if state.lease.asking or state.lease.handed_to is not None:
        return None
    if not state.is_standby:
        return None
    overdue = state.fencing.answer == "wanted" and not state.awaits_fencing(now)
    if state.fencing.answer != "failed" and not overdue:
        return None
    fencing = replace(state.fencing, answer="idle") if overdue else state.fencing
    race = replace(state.race, stand_back_until=now + settings.loop_wait)
    reason = state.fencing.failure or because("GUARD_FAILED", error="no response")
    return release_lease(
        replace(state, fencing=fencing, race=race), now, {"reason": reason}
    )


def _request_fencing(state: Informed, now: Instant) -> RuleResult[Election]:
    return RuleResult(
        replace(
            state,
            fencing=replace(
                state.fencing, answer="wanted", answer_by=now + FENCING_TIMEOUT
            ),
        ),
        emitted=(FencingWanted(),),
        facts={"lease_left": state.lease_remaining(now)},
    )
