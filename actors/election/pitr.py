"""Rules for point-in-time recovery of the whole cluster (`regnalctl restore --to`).

Until an administrator accepts the restored data, all members keep PostgreSQL stopped
and their data unchanged. Afterward, a member with the old data may only follow a leader
that has the restored data.
"""

from regnal.actors.election.actions import release_lease
from regnal.actors.election.replica import reinitialize_this_member
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.pitr import explain_system_mismatch
from regnal.messages.base import Instant, Timeline
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.operations import StopForShutdown
from regnal.messages.reasons import Reason, because

STOPPING_INTENTS = ("stop_for_shutdown", "demote_postgres")
"""Kinds of the intents that are already stopping PostgreSQL."""


@logged_as("stopping postgres because {reason}")
def stop_for_a_restore(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Stop PostgreSQL and release the lease for a point-in-time recovery of the
    cluster.

    The leader stops first, so that the standbys receive its last WAL record. During a
    pause, the administrator must stop the servers (BACK-12).
    """
    if not _is_restore_in_progress(state) or state.busy in STOPPING_INTENTS:
        return None
    assert state.restore is not None
    reason = because("RESTORE", host=state.restore.host)
    if has_postmaster(state):
        if state.leader not in (None, state.member):
            return None
        return RuleResult(
            replace(state, busy="stop_for_shutdown"),
            emitted=(StopForShutdown(reason=reason),),
            facts={"reason": reason, "phase": state.phase},
        )
    if not state.has_lease or state.lease.asking:
        return None
    facts = {"reason": reason, "shutdown_lsn": state.shutdown_lsn}
    return release_lease(
        state, now, facts, last_lsn=state.shutdown_lsn or state.last_lsn
    )


@logged_as("not starting postgres because {reason}")
def leave_the_data_to_a_restore(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Keep PostgreSQL stopped and its data unchanged during a point-in-time recovery.

    After the recovery is accepted, a member with old data stays stopped until there is
    a leader to follow (BACK-12, BACK-13).
    """
    reason = reason_to_leave_the_data(state)
    if reason is None:
        return None
    if state.leader is not None or state.race.unfit == reason:
        return RuleResult(state, facts={"reason": reason})
    return RuleResult(
        replace(state, race=replace(state.race, unfit=reason)),
        emitted=(CandidacyJudged(reason=reason),),
        facts={"reason": reason},
    )


@logged_as("not starting postgres because {reason}")
def wait_after_a_restore_of_another_system(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Keep PostgreSQL stopped if a restore has changed the cluster's system identifier.

    The data directories and the `initialize` key cannot change at once. A member with the
    replaced data keeps them until it is reinitialized (BACK-13).
    """
    reason = mismatch_from_restore(state)
    if reason is None or state.shutdown.asked or state.busy is not None:
        return None
    if state.leader is not None and reinitialize_this_member(state, now) is not None:
        return None
    return RuleResult(state, facts={"reason": reason})


def reason_to_leave_the_data(state: Election) -> Reason | None:
    """Return the reason if a restore keeps this member from starting PostgreSQL."""
    if state.restore is None or state.paused or state.shutdown.asked:
        return None
    if not state.restore.is_accepted:
        return because("RESTORE", host=state.restore.host)
    if _has_old_data_and_no_leader(state, state.restore.timeline):
        return because("BEFORE_THE_RESTORE", host=state.restore.host)
    return None


def mismatch_from_restore(state: Informed) -> Reason | None:
    """Return the reason if the server is down, and the last restore explains why its system
    identifier differs from the cluster's.
    """
    postgres, cluster = state.postgres, state.cluster
    if state.paused or has_postmaster(state):
        return None
    return explain_system_mismatch(
        state.restore, postgres.system_identifier, cluster.initialize
    )


def _is_restore_in_progress(state: Informed) -> bool:
    restore = state.restore
    if restore is None or restore.is_accepted:
        return False
    return not (state.paused or state.shutdown.asked)


def has_postmaster(state: Election) -> bool:
    """Return True unless the supervisor's phase or the last observation shows no
    postmaster.
    """
    if state.phase in ("stopped", "absent") or state.postgres is None:
        return False
    return state.postgres.process != "absent"


def _has_old_data_and_no_leader(state: Election, restored: Timeline) -> bool:
    """Return True if the server is down, its data predates `restored`, and there is no
    leader.
    """
    postgres = state.postgres
    if postgres is None or state.leader is not None or has_postmaster(state):
        return False
    if postgres.end_is_unknown or not postgres.timeline:
        return False
    return postgres.end_timeline < restored
