"""The rule that delays an election for reachable members that may have more WAL.

Such a member's PostgreSQL is starting or stopped, or has not yet determined the end of
the WAL on its disk. An unknown LSN is not treated as a low one: the election waits for
the member, for a limited time (KNOW-01, KNOW-02).
"""

from regnal.actors.election.race import REEVALUATION_INTERVAL, stay_out
from regnal.actors.election.ranking import (
    local_peer_status,
    may_enter_election,
    ranked_candidates,
)
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.shared.candidates import may_have_more_wal
from regnal.messages.base import Instant, MemberName
from regnal.messages.frozen import replace
from regnal.messages.reasons import because


@known_as("wait_for_members_that_may_have_more")
@logged_as("not trying to take the leader lock yet because {reason}")
def wait_for_members_that_may_have_more(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Wait up to `ttl` for reachable members that may have more WAL than this one.

    Promoting this member now would discard that WAL.

    In synchronous mode, no acknowledged commit depends on this wait. A standby listed
    in `sync` has them all, and in quorum mode a voter that may be ahead never votes for
    this member, however long it takes.
    """
    settings = state.settings
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    if state.is_requested_candidate:
        return None
    candidates = ranked_candidates(state)
    is_eligible = any(one.member == state.member and one.may_lead for one in candidates)
    awaited = members_that_may_have_more(state) if is_eligible else ()
    if not awaited:
        return None
    since = now if state.race.awaits_since is None else state.race.awaits_since
    until = since + settings.ttl
    if now >= until:
        return None
    reason = because("MAY_HAVE_MORE", other=awaited[0], member=state.member)
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"reason": reason})
    waiting = replace(state, race=replace(state.race, awaits_since=since))
    return stay_out(
        waiting, min(now + REEVALUATION_INTERVAL, until), reason, candidates
    )


def members_that_may_have_more(state: Informed) -> tuple[MemberName, ...]:
    own_status = local_peer_status(state)
    others = (peer for peer in state.race.peers if peer.name != state.member)
    return tuple(
        peer.name
        for peer in (*others, own_status)
        if may_have_more_wal(peer, own_status, state.cluster, state.settings)
    )
