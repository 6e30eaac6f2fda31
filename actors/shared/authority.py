"""Decide from the term record what a member may do (docs/architecture.md, section 5).

A member stores the last record that it has accepted, and compares it with the one in the DCS.
"""

from typing import Literal

from regnal.actors.shared.claim import Claim
from regnal.messages.cluster import ClusterView
from regnal.messages.term_record import TERM_PROTOCOL, Term

Standing = Literal["current", "rolled_back", "forked", "foreign"]
"""How the record in the DCS relates to the stored one.

- `current`: It descends from the stored one. The member may follow, copy and be rewound to the
  holder, and may vote and claim.
- `rolled_back`: The DCS has lost writes that the member has seen. The member writes its record and
  its configuration back, and follows no leader meanwhile.
- `forked`: Neither descends from the other. The member keeps its data and stays out.
- `foreign`: No record can be trusted, because a member runs Patroni or an earlier release, or has
  led since. The rules in `actors/foreign/` apply instead.
"""

Authority = Literal["holder"] | Standing
"""A `holder` has claimed the current term under its present lease. Only it may make PostgreSQL
accept writes, and write `sync`, `status`, `history` and `failsafe`.
"""


def authority(
    standing: Standing, record: Term | None, claim: Claim, *, has_valid_lease: bool
) -> Authority:
    """Return the member's rights. `record` is the one in the last snapshot."""
    if standing != "current" or record is None:
        return standing
    return "holder" if has_valid_lease and claim.covers(record) else "current"


def compare_records(stored: ClusterView | None, cluster: ClusterView) -> Standing:
    """Return the standing of a member that has last accepted the snapshot `stored`, if any."""
    record, own = _valid_record(cluster), _valid_record(stored) if stored else None
    # A fork or a rollback counts even if the record is not valid: a write of `history` can outlast a
    # restore of the DCS, and no other software writes records.
    if own is not None and cluster.term is not None and _have_forked(cluster.term, own):
        return "forked"
    if _is_mixed(cluster):
        return "foreign"
    if stored is None:
        return "foreign" if record is None else "current"
    if own is None or _is_mixed(stored):
        return "foreign"
    if cluster.term is not None and own.is_later_than(cluster.term):
        return "rolled_back"
    if record is None:
        # If only `sync` is missing, an administrator or an earlier release has deleted it.
        is_wiped = cluster.sync is None and not cluster.is_initialized
        return "rolled_back" if is_wiped else "foreign"
    return "current" if record.descends_from(own) else "foreign"


def _have_forked(one: Term, other: Term) -> bool:
    is_ordered = one.descends_from(other) or other.descends_from(one)
    return not is_ordered and one.is_related_to(other)


def _is_mixed(cluster: ClusterView) -> bool:
    return any(member.protocol < TERM_PROTOCOL for member in cluster.members)


def _valid_record(cluster: ClusterView) -> Term | None:
    """Return the record, or None if there is none or a member has led since without claiming.

    Such a member leaves the record in place in asynchronous mode, and always on Kubernetes.
    """
    sync, term = cluster.sync, cluster.term
    if sync is None or term is None or sync.leader not in (None, term.holder):
        return None
    if cluster.history and cluster.timeline > term.timeline:
        return term if cluster.history[-1].leader == term.holder else None
    return term
