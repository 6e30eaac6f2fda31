"""Rules for a PostgreSQL server that is running but hung.

A server is hung if its processes or its disk are blocked and it writes no WAL
(`ServiceObserved.hung_for`). A server that is only slow is never replaced, because its
successor would face the same load. After `frozen_after`, another member becomes the
leader if one is eligible. A hung server can resume at any moment and cause split-brain,
so it is killed first (SIGKILL needs no cooperation from the process).
"""

from regnal.actors.election.actions import demote, release_lease
from regnal.actors.election.promotion import YIELDED_REASON
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.availability import HANG_DESCRIPTIONS
from regnal.messages.base import Instant, Seconds
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import replace
from regnal.messages.reasons import because

MAX_HANG_REPORT_AGE: Seconds = 15.0
"""Maximum age of a hang report that is acted on.

A hang is reported at least every 10 s. An older report may predate a stall of the
daemon itself.
"""


@logged_as("killing the hung primary, so that another member can replace it")
def replace_a_server_that_nobody_can_use(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Kill a primary that has hung for `frozen_after`, if another member can replace
    it.

    Without a successor the server is kept, because it may recover. A hung standby that
    holds the lease only releases it (WAIT-05).
    """
    if not _has_hung_too_long(state, now) or not state.lease_is_safe(now):
        return None
    if state.paused or state.shutdown.asked or state.stepping_down:
        return None
    # A renewal may be blocked by the same disk, so it does not delay killing a primary.
    is_renewing = state.lease.asking == "renew" and state.phase != "standby"
    if (state.lease.asking and not is_renewing) or state.lease.handed_to is not None:
        return None
    successors = _successors(state)
    if not successors:
        return None
    assert state.service.misses is not None
    reason = because(
        "POSTGRES_FROZEN",
        seconds=state.service.silent_for,
        step=HANG_DESCRIPTIONS[state.service.misses],
    )
    facts = {"reason": reason, "successors": [member.name for member in successors]}
    if state.phase == "standby":
        # A standby accepts no writes, so it need not be killed.
        race = replace(state.race, stand_back_until=now + state.settings.ttl)
        return release_lease(replace(state, race=race), now, facts)
    service = replace(state.service, replaced="ending")
    return demote(replace(state, service=service), "frozen", reason, facts)


@logged_as("releasing the lease after stopping the unusable primary")
def let_another_lead_after_a_freeze(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease once every process of an unusable primary has exited or been killed.

    A killed process that is stuck in the kernel, for example on an unresponsive disk,
    can never write or acknowledge anything again.
    """
    if state.service.replaced != "ended" or not state.has_candidates:
        return None
    if state.lease.asking or not state.lease_is_safe(now) or state.shutdown.asked:
        return None
    until = now + state.settings.ttl
    # Mark this member as yielding, so that the others do not wait for it.
    race = replace(state.race, stand_back_until=until, unfit=YIELDED_REASON)
    facts = {"phase": state.phase, "last_lsn": state.last_lsn}
    released = release_lease(
        replace(state, race=race), now, facts, last_lsn=state.last_lsn
    )
    return released.preceded_by(CandidacyJudged(reason=YIELDED_REASON))


def _has_hung_too_long(state: Informed, now: Instant) -> bool:
    settings, service = state.settings, state.service
    if settings.frozen_after <= 0 or service.misses is None:
        return False
    # A hung standby can acquire the lease, and would then never be promoted.
    is_unpromoted = state.phase == "standby" and state.busy != "become_primary"
    if state.phase != state.leader_phase and not is_unpromoted:
        return False
    if now > service.heard_at + MAX_HANG_REPORT_AGE:
        return False
    return service.silent_for >= settings.frozen_after


def _successors(state: Informed) -> tuple[MemberView, ...]:
    """Return the members whose published state and lag allow them to become the leader.

    A member whose own server or disk hangs does not publish the state `running`.
    """
    minimum_lsn = (state.last_lsn or 0) - state.settings.maximum_lag_on_failover
    return tuple(
        member for member in state.candidates if member.position >= minimum_lsn
    )
