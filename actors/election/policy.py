"""Rules that enforce the incident policy (docs/configuration.md).

The incidents actor reports what is forbidden and until when. These rules enforce that,
together with the conditions `is_barred` and `failover_is_held` in other rules. They can
only prevent a promotion or a start, never permit one. The policy does not apply during
a pause.
"""

from regnal.actors.election.actions import demote, release_lease
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.step import Fact
from regnal.messages.base import Instant
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason, because


@logged_as("waiting for the check of the crash limit before restarting postgres")
def wait_until_the_crash_is_counted(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the restart of a crashed primary until the crash-loop limit has been
    checked.

    The incidents actor receives the same exit message and reports its verdict shortly.
    """
    return RuleResult(state) if state.awaits_crash_count(now) else None


@logged_as(
    "aborting the start of the primary, because PostgreSQL has crashed repeatedly"
)
def stop_the_start_after_too_many_crashes(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Abort a start as primary that was already in progress when a crash loop was
    detected.
    """
    if not state.is_barred or state.busy != "start_as_primary":
        return None
    assert state.policy.barred is not None
    reason = state.policy.barred
    return demote(state, "immediate", reason, {"reason": reason})


@known_as("give_the_lease_up_after_too_many_crashes")
@logged_as("removed leader lock because postgres crashed too often")
def give_the_lease_up_after_too_many_crashes(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease if the primary has crashed too often.

    A healthy member can then take over, as after a crash with `primary_start_timeout:
    0`.
    """
    if not state.is_barred or state.shutdown.asked:
        return None
    if state.is_writable or state.lease.asking or state.lease.handed_to is not None:
        return None
    if state.requests.switchover is not None or state.busy in (
        "demote_postgres",
        "become_primary",
    ):
        return None
    is_named = state.leader == state.member and not state.lease.disowned
    if not state.has_lease and not is_named:
        return None
    return release_lease(
        replace(state, failed=replace(state.failed, intent=None)),
        now,
        {"reason": state.policy.barred, "last_lsn": state.last_lsn},
        last_lsn=state.last_lsn,
    )


@logged_as(
    "not trying to take the leader lock because postgres crashed too often; "
    "run `regnalctl ack` to allow it again"
)
def leave_the_lead_to_others_after_too_many_crashes(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stay out of elections until an administrator has acknowledged the repeated
    crashes.
    """
    if not state.is_barred or not _could_enter_election(state):
        return None
    assert state.policy.barred is not None
    return _stay_out(state, state.policy.barred)


@known_as("hold_the_failover_after_a_recent_one")
@logged_as(
    "not trying to take the leader lock because the last automatic failover is too "
    "recent; run `regnalctl ack` to allow another one"
)
def hold_the_failover_after_a_recent_one(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stay out of the election if the last automatic failover was too recent.

    The hold ends when it expires or an administrator acknowledges the incident.
    """
    if not state.failover_is_held(now) or not _could_enter_election(state):
        return None
    assert state.policy.hold is not None
    reason = because("FAILOVER_HELD", incident=state.policy.hold.incident)
    return _stay_out(state, reason, until=state.policy.hold.until)


def _stay_out(state: Informed, reason: Reason, **facts: Fact) -> RuleResult[Election]:
    """Publish the reason for `regnalctl list`, unless another obstacle is published."""
    facts = {"reason": reason, **facts}
    if state.race.unfit is not None:
        return RuleResult(state, facts=facts)
    return RuleResult(
        replace(state, race=replace(state.race, unfit=reason)),
        emitted=(CandidacyJudged(reason=reason),),
        facts=facts,
    )


def _could_enter_election(state: Informed) -> bool:
    """Return True if this member could be in an election, were it not for the policy.

    A pending restart request returns False, so that the restart does not wait for the
    restriction to end.
    """
    return state.leader is None and state.is_standby and state.requests.restart is None
