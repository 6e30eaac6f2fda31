"""Decide whether a DCS that holds an earlier term record than this member has gone back.

A later record proves only that its holder has led somewhere. That may have been under another DCS,
as in a recovery drill, and writing it back would then replace a cluster that has lost nothing. The
identity and the revision of a DCS do not help, because a copy of it has them too.
"""

from typing import Literal

from regnal.actors.shared.slot_names import slot_name
from regnal.messages.cluster import ClusterView

RollbackVerdict = Literal["restored", "disputed", "copy"]
"""- `restored`: This DCS has lost writes. The member writes its record back.
- `copy`: The member has run under another DCS. It stays out.
- `disputed`: Either is possible. The member stays out, and no other becomes the leader without an
  administrator. A primary that is still running settles the dispute (`election/term.py`).
"""


def weigh_rollback(
    stored: ClusterView, cluster: ClusterView, *, is_seen: bool
) -> RollbackVerdict:
    """Return the verdict on `cluster`. `is_seen` is True if this daemon has read `stored` from the
    DCS, and not from its file.
    """
    found = cluster.term
    if found is None or found.recovered or stored.member(found.holder) is not None:
        return "restored"
    had_majority = _had_majority(stored, cluster)
    balance = is_seen + had_majority - _has_other_wal(stored, cluster)
    if balance < 0:
        return "copy"
    is_opposed = not had_majority and _has_other_members(stored, cluster)
    return "disputed" if balance == 0 or is_opposed else "restored"


def _has_other_members(stored: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the DCS has the key of a member that knows nothing of the later term.

    It may be a standby with the last commits of a cluster that has lost only its leader. A key from
    a backup expires.
    """
    return any(
        one.disputes is None and stored.member(one.name) is None
        for one in cluster.members
    )


def _had_majority(stored: ClusterView, cluster: ClusterView) -> bool:
    """Return True if most of the members that the DCS names have taken part in the later term."""
    assert cluster.sync is not None
    assert cluster.term is not None
    names = (cluster.term.holder, *cluster.sync.standbys)
    names += tuple(member.name for member in cluster.members)
    # The leader also names absent and asynchronous members, though only by their slots.
    slots = cluster.status.retain_slots if cluster.status else ()
    known = {*map(slot_name, names), *slots}
    present = known & {slot_name(member.name) for member in stored.members}
    return 2 * len(present) > len(known)


def _has_other_wal(stored: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the leader in the DCS has published WAL that the later term does not have."""
    assert cluster.term is not None
    published = cluster.status.optime if cluster.status else 0
    return any(
        line.timeline == cluster.term.timeline and line.lsn < published
        for line in stored.history or ()
    )
