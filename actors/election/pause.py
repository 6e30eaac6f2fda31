"""Rules for a paused cluster, in which automatic failover is disabled (PAUSE-01..10)."""

import json

from regnal.actors.election.actions import acquire_lease, probe_members, release_lease
from regnal.actors.election.ranking import has_acknowledged_commits
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.shared.candidates import running_primary
from regnal.actors.shared.foreign_data import explain_foreign_data
from regnal.messages.base import Instant
from regnal.messages.frozen import replace
from regnal.messages.operations import BecomePrimary
from regnal.messages.reasons import because


@logged_as("waiting until the pause in the DCS takes effect on this member")
def wait_until_the_pause_is_applied(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Leave PostgreSQL alone while the DCS shows a pause that is not yet applied here.

    A daemon starts with the configuration that it saw last, which may predate the pause
    (PAUSE-01).
    """
    stored = state.cluster.config
    if state.paused or stored in (None, state.reading.dynamic):
        return None
    if state.has_lease or state.leader == state.member:
        return (
            None  # the leader must keep its lease even if the configuration is rejected
        )
    try:
        document = json.loads(stored or "")
    except ValueError, RecursionError:
        return None
    is_pause = isinstance(document, dict) and document.get("pause") is True
    return RuleResult(state) if is_pause else None


@logged_as("releasing the lease, because PostgreSQL is no longer a primary")
def release_the_lease_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, release the lease if PostgreSQL is no longer a primary.

    The candidate of a manual failover keeps it (PAUSE-03).
    """
    if not state.has_lease or state.lease.asking:
        return None
    settings = state.settings
    if settings.is_standby_cluster or state.busy is not None:
        return None
    still_primary = state.phase == "primary" and not has_foreign_data(state)
    if still_primary or state.is_requested_candidate:
        return None
    return release_lease(state, now, {"phase": state.phase})


@logged_as("promoting this member, the candidate of a manual failover")
def promote_the_candidate_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, promote the candidate of a manual failover once it has the lease
    (PAUSE-02).
    """
    if not is_about_to_promote_in_pause(state, now):
        return None
    return RuleResult(
        replace(state, busy="become_primary"),
        emitted=(
            BecomePrimary(
                above=state.last_undone_timeline,
                reason=because("FAILOVER", candidate=state.member),
            ),
        ),
    )


def is_about_to_promote_in_pause(state: Informed, now: Instant) -> bool:
    """Return True if this standby holds the lease as the requested candidate in a pause."""
    if not state.paused or not state.has_lease or state.phase != "standby":
        return False
    if state.busy is not None or not state.is_requested_candidate:
        return False
    if state.leader not in (None, state.member):
        return False
    if state.is_standby_cluster:
        return False  # the leader of a standby cluster follows its remote
    is_releasing = state.lease.given_up or state.lease.asking == "release"
    return state.lease_is_safe(now) and not is_releasing


@logged_as("trying to acquire the lease as the candidate of a manual failover")
def race_for_the_candidate_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, acquire a free lease as the candidate of a manual failover.

    The rule does not fire while another member may be a primary. During a pause, a
    primary can keep running while its daemon restarts. A scheduled switchover is not
    executed (PAUSE-02). If the leader of a switchover has not published its final LSN, the
    candidate needs the same evidence of having every acknowledged commit as in an election.
    """
    if state.leader is not None or state.lease.asking:
        return None
    if state.phase != "standby" or not state.is_requested_candidate:
        return None
    request, status = state.cluster.failover, state.cluster.status
    assert request is not None
    if request.scheduled_at is not None or now < state.race.stand_back_until:
        return None
    if state.race.probing or not state.peers_are_fresh(now):
        return probe_members(state)
    if _may_have_other_primary(state):
        return None
    needs_votes = not state.is_forced_candidate and not (status and status.left_by)
    if needs_votes and not has_acknowledged_commits(state, now):
        return None
    promotion = replace(state.promotion, is_elected=needs_votes)
    return acquire_lease(replace(state, promotion=promotion), now, {"request": request})


def _may_have_other_primary(state: Informed) -> bool:
    """Return True if another member may still be a primary.

    Either it reports that role, or it is the switchover's leader, does not respond, and
    was a running primary when last seen.
    """
    if running_primary(state.race.peers, state.member) is not None:
        return True
    request = state.cluster.failover
    if request is None or request.leader is None:
        return False
    responded = {peer.name for peer in state.race.peers if peer.answered}
    return any(
        member.name == request.leader
        and member.name not in responded
        and member.role == "primary"
        and member.is_running
        for member in state.known_members
    )


@logged_as(
    "no action. I am ({me}), a primary that leaves the leader key free, because another "
    "member may have led since; it will be demoted when the pause ends"
)
def report_a_replaced_primary_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, log why a running primary does not acquire the free lease (PAUSE-03)."""
    if state.phase != "primary" or state.leader is not None or not state.is_replaced:
        return None
    return keep_hands_off_in_pause(state, now)


@known_as("keep_hands_off_in_pause")
@logged_as("no action. I am ({me})")
def keep_hands_off_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, do not start, stop, promote or demote PostgreSQL automatically."""
    if state.requests.restart is not None:
        return None
    if has_stopped_for_switchover(state):
        return None
    if state.cluster.failover is not None:
        # Later rules execute a switchover to a named member.
        if state.has_lease and state.phase == state.leader_phase:
            return None
        if state.requests.switchover is not None:
            return None
    return RuleResult(state)


def has_stopped_for_switchover(state: Informed) -> bool:
    """Return True if PostgreSQL stopped for a completed switchover and must start as a
    standby.
    """
    if state.phase != "stopped" or state.shutdown_lsn is None or state.has_lease:
        return False
    return state.leader not in (None, state.member)


def has_foreign_data(state: Election) -> bool:
    """Return True if the data directory's system identifier differs from that in the
    DCS, and no upgrade explains that.
    """
    return explain_foreign_data(state, state.upgrade.record) is not None
