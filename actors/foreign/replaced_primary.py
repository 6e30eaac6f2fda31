"""Recognize a primary that another member has replaced (PAUSE-03).

Its daemon may have been suspended during a manual failover, and can then acquire the free lease
on a stale snapshot. Following that primary would discard the commits of its successor.
"""

from regnal.actors.shared.votes import is_excluded_by_sync
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.postgres import PostgresStatus
from regnal.messages.settings import Settings


def history_shows_successor(
    member: MemberName, timeline: int, cluster: ClusterView, *, is_excluded: bool
) -> bool:
    """Return True if `history` shows that another member may have led since `member` was the
    primary on `timeline`. `is_excluded` is the result of `is_excluded_by_sync`.

    A member that an administrator has promoted is on a later timeline, or on the same one as
    another member. One that has run pg_upgrade led last.
    """
    if not cluster.history or not timeline:
        return False
    last = cluster.history[-1].leader
    if timeline == cluster.timeline:
        return last == member and is_excluded
    return timeline < cluster.timeline and (is_excluded or last not in (None, member))


def is_former_primary_replaced(
    member: MemberName,
    postgres: PostgresStatus,
    cluster: ClusterView,
    settings: Settings,
) -> bool:
    """Return True if a server that was down while the leader key named it is or was a primary
    that another member may have replaced.

    Exclusion by `sync` is enough, because such a server has been neither promoted nor renamed
    since. The history of a standby cluster can be from before its demotion.
    """
    control = postgres.control
    was_primary = control is not None and not control.was_standby
    if not (postgres.is_primary or was_primary) or settings.is_standby_cluster:
        return False
    timeline = max(control.timeline if control else 0, postgres.end_timeline)
    return is_excluded_by_sync(member, cluster, settings) or history_shows_successor(
        member, timeline, cluster, is_excluded=False
    )


def was_renamed(postgres: PostgresStatus | None, sync: SyncState | None) -> bool:
    """Return True if the leader in `sync` is this server under an earlier name: the standbys in
    that key stream from it, and that leader does not (P-SYNC-09).
    """
    if sync is None or not sync.standbys or postgres is None:
        return False
    streaming = {one.application_name.lower() for one in postgres.senders}
    is_followed = streaming.issuperset(name.lower() for name in sync.standbys)
    return is_followed and (sync.leader or "").lower() not in streaming


def is_led_by_replaced_primary(cluster: ClusterView, settings: Settings) -> bool:
    """Return True if the leader key names a primary that another member has replaced. Its daemon
    may fail before it releases the key.

    A legitimate leader rewrites `sync` and `history`, so the condition does not last. Patroni is
    exempt, because before 4.1.1 it rewrites `sync` only after a standby has followed it.
    """
    leader = cluster.leader_member
    if leader is None or leader.role != "primary" or not leader.runs_regnal:
        return False
    is_excluded = is_excluded_by_sync(leader.name, cluster, settings)
    return is_excluded or history_shows_successor(
        leader.name, leader.timeline or 0, cluster, is_excluded=False
    )
