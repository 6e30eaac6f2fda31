"""Decide whether a DCS that holds an earlier term record than this member has gone back.

A later record proves only that its holder has led somewhere. That may have been under another DCS,
as in a recovery drill, and writing it back would then replace a cluster that has lost nothing. The
identity and the revision of a DCS do not help, because a copy of it has them too.
"""

from typing import Literal

from regnal.actors.shared.slot_names import slot_name
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, LeaderStatus

RollbackVerdict = Literal["restored", "continued", "disputed", "copy"]
"""- `restored`: This DCS has lost writes. The member writes its record and configuration back.
- `continued`: Too little shows that, but both records name the same term of this member, so no other
  has led in either. It writes only its record back.
- `copy`: The member has run under another DCS. It stays out.
- `disputed`: Either is possible. The member stays out, and no other becomes the leader without an
  administrator. A primary that is still running settles the dispute (`election/term.py`).
"""


def weigh_rollback(
    stored: ClusterView, cluster: ClusterView, member: MemberName, *, is_seen: bool
) -> RollbackVerdict:
    """Return the verdict of `member` on `cluster`. `is_seen` is True if its daemon has read `stored`
    from the DCS, and not from its file.
    """
    found = cluster.term
    if found is None or found.recovered or (is_seen and found.holder == member):
        return "restored"
    witnesses = _find_witnesses(stored, cluster) | {member}
    has_majority = _is_majority(witnesses, cluster)
    balance = is_seen + has_majority
    balance -= _has_other_wal(stored, cluster) + _has_resumed(witnesses, cluster)
    is_opposed = not has_majority and _has_other_members(witnesses, cluster)
    if balance > 0 and not is_opposed:
        return "restored"
    if found.holder == member and stored.term and stored.term.id == found.id:
        return "continued"
    return "copy" if balance < 0 else "disputed"


def _find_witnesses(stored: ClusterView, cluster: ClusterView) -> set[MemberName]:
    """Return the members that have taken part in the later term, or know of one themselves.

    A member key alone shows nothing, because it may have been copied with the DCS.
    """
    assert stored.term is not None
    timeline = stored.term.timeline
    present = {one.name for one in stored.members if one.timeline == timeline}
    return present | set(cluster.disputants)


def _has_other_members(witnesses: set[MemberName], cluster: ClusterView) -> bool:
    """Return True if the DCS has the key of a member that knows nothing of the later term.

    It may have the last commits of a cluster that has lost only its leader. A key from a backup
    expires.
    """
    return any(one.name not in witnesses for one in cluster.members)


def _has_resumed(witnesses: set[MemberName], cluster: ClusterView) -> bool:
    """Return True if the leader in the DCS stopped cleanly, and most members are back and know of no
    later term. That leader decides a tie.
    """
    assert cluster.term is not None
    holder = cluster.term.holder
    if cluster.status is None or cluster.status.left_by != holder:
        return False
    others = {one.name for one in cluster.members} - witnesses
    return _is_majority(others, cluster, wins_tie=holder in others)


def _is_majority(
    group: set[MemberName], cluster: ClusterView, *, wins_tie: bool = False
) -> bool:
    """Return True if these are most of the members that the DCS names."""
    assert cluster.sync is not None
    assert cluster.term is not None
    status = cluster.status or LeaderStatus(optime=0)
    names = (cluster.term.holder, *cluster.sync.standbys)
    names += tuple(one.name for one in cluster.members)
    names += tuple(one.name for one in status.roster)
    # A leader without a roster names absent and asynchronous members only by their slots.
    known = {*map(slot_name, names), *status.retain_slots}
    return 2 * len(known & set(map(slot_name, group))) + wins_tie > len(known)


def _has_other_wal(stored: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the leader in the DCS has published WAL that the later term does not have."""
    assert cluster.term is not None
    published = cluster.status.optime if cluster.status else 0
    return any(
        line.timeline == cluster.term.timeline and line.lsn < published
        for line in stored.history or ()
    )
