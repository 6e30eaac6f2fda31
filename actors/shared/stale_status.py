"""Recognize a member key that the leader key, or the leader's own key, contradicts.

The key of a failed leader remains for up to `ttl`. After an early takeover, it still
describes a running primary, and would be displayed as a running replica without lag. So would
a standby whose link to the leader is cut, until its WAL receiver times out.
"""

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView

ACTIVE_LEADER_ROLES = ("primary", "promoted", "standby_leader")
"""Roles of a member that acts as the leader, rather than only being named in the leader key."""

_UNKNOWN_REPLICATION = {
    "replication_state": None,
    "xlog_location": None,
    "receive_lsn": None,
    "replay_lsn": None,
}


def is_stale(view: ClusterView, member: MemberView) -> bool:
    """Return True if the member's key describes a running leader although another
    member holds the leader key.

    A paused member is exempt, because its daemon leaves such a primary running.
    """
    is_replaced = view.leader_name not in (None, member.name)
    claims_to_lead = member.is_running and member.role in ACTIVE_LEADER_ROLES
    return is_replaced and claims_to_lead and not member.paused


def is_unconfirmed(view: ClusterView, name: MemberName) -> bool:
    """Return True if the member claims to stream, but the leader gets no confirmation from it."""
    leader, member = view.leader_member, view.member(name)
    if leader is None or member is None or member.replication_state != "streaming":
        return False
    return name in leader.unconfirmed_standbys


def for_display(view: ClusterView, member: MemberView) -> MemberView:
    """Return the member without those parts of its status that are contradicted."""
    if is_stale(view, member):
        return member.model_copy(update={**_UNKNOWN_REPLICATION, "state": "unknown"})
    if is_unconfirmed(view, member.name):
        return member.model_copy(update=_UNKNOWN_REPLICATION)
    return member
