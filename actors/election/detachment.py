"""Rules that delay a promotion until the old primary can no longer acknowledge commits.

A primary whose daemon and guard were both killed outlives its lease. In quorum mode the
other standbys can confirm its commits without the winner of the election, so the LSNs
that the election compared can still grow. The standbys disconnect from the old primary
when they see the new leader key, and report that in their member keys. Once `quorum` of
them have done so, and are not ahead of the winner, every commit that the old primary
acknowledges must be confirmed by the winner too.
"""

from regnal.actors.election.actions import poll_postgres, release_lease
from regnal.actors.election.promotion import (
    LAST_RECORD_POLL_INTERVAL,
    is_about_to_promote,
)
from regnal.actors.election.ranking import (
    local_peer_status,
    supporting_voters,
    votes_needed,
)
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import has_more_wal
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.probes import PeerStatus

DETACH_TIMEOUT: Seconds = 5.0
"""How long the election winner waits for the voters' reports, which normally take 0.1
s.
"""


@logged_as("waiting for the other standbys to stop streaming from the former leader")
def wait_for_the_voters_to_detach(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the claim of `sync` while the old primary could commit without this member."""
    if not _must_wait(state, now) or _is_overdue(state, now):
        return None
    deadline = state.promotion.detach_by or now + DETACH_TIMEOUT
    waiting = replace(state, promotion=replace(state.promotion, detach_by=deadline))
    if not any(_is_ahead(state, voter) for voter in supporting_voters(state, now)):
        return RuleResult(waiting)
    # This server may have received the same WAL since it was last observed.
    return poll_postgres(waiting, now + LAST_RECORD_POLL_INTERVAL)


@logged_as(
    "releasing the leader lock because another standby may have confirmed commits of the "
    "former leader that this member does not have"
)
def release_the_lease_if_the_voters_do_not_detach(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease if a voter is ahead or still streams from the old primary.

    A new election then compares the members again.
    """
    if not _must_wait(state, now) or not _is_overdue(state, now):
        return None
    facts = {"position": state.position, "voters": supporting_voters(state, now)}
    return release_lease(state, now, facts)


def voters_have_detached(state: Informed, now: Instant) -> bool:
    """Return True if enough voters have left the old primary and are not ahead of this member."""
    voters = supporting_voters(state, now)
    return sum(_has_detached(state, voter, now) for voter in voters) >= votes_needed(
        state
    )


def may_confirm_for_the_old_primary(state: Election) -> bool:
    """Return True if this elected member can still receive WAL from a running old
    primary.

    It then has every commit that the old primary acknowledges, but no LSN that it
    publishes before its promotion is certain to include them all.
    """
    status = state.postgres
    if (
        not state.promotion.is_elected
        or status is None
        or _former_leader_is_demoted(state)
    ):
        return False
    return status.primary_conninfo_host is not None or status.receiver is not None


def _must_wait(state: Informed, now: Instant) -> bool:
    if not state.promotion.is_elected or state.race.pending_claim:
        return False
    if not is_about_to_promote(state, now) or _former_leader_is_demoted(state):
        return False
    return not voters_have_detached(state, now)


def _is_overdue(state: Informed, now: Instant) -> bool:
    return state.promotion.detach_by is not None and now >= state.promotion.detach_by


def _former_leader_is_demoted(state: Election) -> bool:
    sync = state.cluster.sync if state.cluster else None
    if sync is None or state.foreign.patroni_led_under == sync.revision:
        return False  # the last primary is not the member that the key names
    return any(
        peer.name == sync.leader and _reports_no_primary(peer)
        for peer in state.race.peers
    )


def _reports_no_primary(peer: PeerStatus) -> bool:
    """Return True if the member's daemon knows that its server accepts no more writes.

    The role alone does not show that. A restarted daemon reports `replica` until it can
    query its server, which may be a primary that has no free connection. A daemon reports
    `demoted` from the start of a demotion, and clients commit until the server has stopped.
    """
    if peer.role == "replica":
        return peer.state in ("running", "stopped")
    return peer.role == "demoted" and peer.state in ("stopped", "crashed")


def _has_detached(state: Informed, voter: PeerStatus, now: Instant) -> bool:
    assert state.cluster.sync is not None
    member = state.cluster.member(voter.name)
    if member is not None and member.detached == str(state.cluster.sync.revision):
        return not _is_ahead(state, voter)
    if member is not None and not member.protocol:
        return True  # Patroni never reports
    # It has no access to the DCS, or its daemon has stopped since it voted.
    return _is_overdue(state, now) and not voter.streams


def _is_ahead(state: Informed, voter: PeerStatus) -> bool:
    """Compare with the position in the voter's member key, which can be newer than its vote."""
    member = state.cluster.member(voter.name)
    if member is None:
        return False
    published = voter.model_copy(update={"position": member.position})
    return has_more_wal(
        published, local_peer_status(state), state.cluster, state.settings
    )
