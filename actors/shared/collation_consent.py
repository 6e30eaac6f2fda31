"""Decide whether a switchover needs the administrator's consent to other or missing
collations.
"""

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.reasons import Reason, because


def reason_for_consent(
    view: ClusterView, candidate: MemberName | None
) -> Reason | None:
    """Return why a switchover to `candidate` needs consent, or None if it needs none.

    A candidate that differs from the databases in the same way as the leader changes nothing.
    """
    member = view.member(candidate) if candidate else None
    if member is None:
        return None
    leader = view.leader_member
    if member.refuses_a_database and not (leader and leader.refuses_a_database):
        return because("CANDIDATE_CANNOT_SERVE", member=member.name)
    if member.other_collations is None:
        return None
    if leader is not None and leader.other_collations == member.other_collations:
        return None
    return because(
        "CANDIDATE_NEEDS_CONSENT",
        member=member.name,
        collations=member.other_collations,
    )
