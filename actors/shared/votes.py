"""The votes that a candidate needs in synchronous mode, and the members that give them.

The election and the failover forecast both use these rules.
"""

from regnal.actors.shared.candidates import has_more_wal
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.probes import PeerStatus
from regnal.messages.settings import Settings


def required_votes(sync: SyncState | None, name: MemberName, *, is_voter: bool) -> int:
    """Return how many other voters must not be ahead of the candidate `name`.

    `sync` is None outside synchronous mode. `is_voter` is True if the candidate is among
    the standbys that confirmed the last leader's commits.
    """
    if sync is None or sync.leader is None:
        return 0
    if is_voter:
        return sync.quorum
    return 0 if sync.leader == name else sync.quorum + 1


def is_not_ahead(
    voter: PeerStatus, candidate: PeerStatus, cluster: ClusterView, settings: Settings
) -> bool:
    """Return True if `voter` reported a WAL position that is not beyond the candidate's."""
    return (
        voter.answered
        and voter.position is not None
        and not has_more_wal(voter, candidate, cluster, settings)
    )


def is_excluded_by_sync(
    member: MemberName, cluster: ClusterView, settings: Settings
) -> bool:
    """Return True if the `sync` key forbids the member to be the leader (SYNC-01)."""
    sync = cluster.sync if settings.is_synchronous else None
    return sync is not None and sync.leader is not None and not sync.allows(member)
