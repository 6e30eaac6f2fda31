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
  its configuration back, and follows no replaced primary meanwhile.
- `forked`: Neither descends from the other. The member keeps its data and stays out.
- `foreign`: No record can be trusted, because a member runs Patroni, or has led since.
  The rules in `actors/foreign/` apply instead.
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
    if stored is None:
        return "current" if _is_trusted(cluster) else "foreign"
    own, found = stored.term, cluster.term
    if own is None or not _is_trusted(stored):
        return "foreign"
    # A fork or a rollback counts even if the record is not valid: a write of `history` can outlast
    # a restore of the DCS, and no other software writes records.
    if found is not None and found.has_forked_from(own):
        return "forked"
    if _is_mixed(cluster):
        return "foreign"
    if found is None:
        # If only `sync` is missing, an administrator or Patroni has deleted it.
        is_wiped = cluster.sync is None and not cluster.is_initialized
        return "rolled_back" if is_wiped else "foreign"
    if own.is_later_than(found) or _lacks_own_config(found, own):
        return "rolled_back"
    return "current" if _is_trusted(cluster) and found.descends_from(own) else "foreign"


def _lacks_own_config(found: Term, own: Term) -> bool:
    """Return True if the stored record has been written back, but not yet its configuration."""
    return found.awaits_config and not own.awaits_config and own.descends_from(found)


def awaits_claim(record: Term, cluster: ClusterView) -> bool:
    """Return True if the snapshot lacks `record`, and the next leader will continue from it."""
    if cluster.term is not None or not record.belongs_to(cluster.initialize or None):
        return False
    is_standby_cluster = any(one.role == "standby_leader" for one in cluster.members)
    return not is_standby_cluster and not _is_mixed(cluster)


def _is_mixed(cluster: ClusterView) -> bool:
    return any(member.protocol < TERM_PROTOCOL for member in cluster.members)


def _is_trusted(cluster: ClusterView) -> bool:
    """Return False unless the snapshot has a record that names the last leader.

    A member that leads without claiming leaves the record in place in asynchronous mode, and always
    on Kubernetes. So does a new cluster, if only some keys of the previous one were deleted.
    """
    sync, term = cluster.sync, cluster.term
    if sync is None or term is None or _is_mixed(cluster):
        return False
    if sync.leader not in (None, term.holder):
        return False
    if not term.belongs_to(cluster.initialize):
        return False
    if cluster.history and cluster.timeline > term.timeline:
        return cluster.history[-1].leader == term.holder
    return True
