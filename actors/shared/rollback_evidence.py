"""Decide whether a DCS that holds an earlier term record than this member has gone back.

A later record proves only that its holder has led somewhere. That may have been under another DCS,
as in a recovery drill, and writing it back would then replace a cluster that has lost nothing. The
identity and the revision of a DCS do not help, because a copy of it has them too.
"""

from typing import Literal

from regnal.actors.shared.slot_names import slot_name
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView

RollbackVerdict = Literal["restored", "disputed", "copy"]
"""- `restored`: This DCS has lost writes. The member writes its record back.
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
    balance = is_seen + has_majority - _has_other_wal(stored, cluster)
    if balance < 0:
        return "copy"
    is_opposed = not has_majority and _has_other_members(witnesses, cluster)
    return "disputed" if balance == 0 or is_opposed else "restored"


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


def _is_majority(witnesses: set[MemberName], cluster: ClusterView) -> bool:
    """Return True if these are most of the members that the DCS names."""
    assert cluster.sync is not None
    assert cluster.term is not None
    names = (cluster.term.holder, *cluster.sync.standbys)
    names += tuple(member.name for member in cluster.members)
    # The leader also names absent and asynchronous members, though only by their slots.
    slots = cluster.status.retain_slots if cluster.status else ()
    known = {*map(slot_name, names), *slots}
    return 2 * len(known & set(map(slot_name, witnesses))) > len(known)


def _has_other_wal(stored: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the leader in the DCS has published WAL that the later term does not have."""
    assert cluster.term is not None
    published = cluster.status.optime if cluster.status else 0
    return any(
        line.timeline == cluster.term.timeline and line.lsn < published
        for line in stored.history or ()
    )
