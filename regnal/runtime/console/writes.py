"""Derive a cluster's write availability from its DCS keys."""

from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import Settings
from regnal.runtime.console.trends import Writes


def write_availability(view: ClusterView, settings: Settings) -> Writes:
    leader = view.leader_member
    if view.leader is None:
        if not view.initialize:
            return "unknown"  # The cluster is being created, or its keys were removed.
        # In these modes, a primary can continue without the leader key.
        return "unknown" if settings.paused or settings.failsafe_mode else "refused"
    if leader is None or leader.state == "unknown":
        return "unknown"
    if leader.role == "standby_leader":
        return "standby"
    if leader.blocks_writes or not _runs_primary(leader):
        return "refused"
    # Only some writes fail if the full disk is that of a tablespace.
    is_disk_full = leader.problem == "DISK_FULL"
    return (
        "unknown" if is_disk_full or may_block_commits(view, settings) else "accepted"
    )


def may_block_commits(view: ClusterView, settings: Settings) -> bool:
    """Return True if strict mode has no running synchronous standby, and the leader's key
    does not show whether commits wait.

    Patroni never reports that, and Regnal reports only one problem at a time. The keys are
    no proof, because a standby can confirm commits without its daemon.
    """
    leader, sync = view.leader_member, view.sync
    if not (settings.is_synchronous and settings.synchronous_mode_strict):
        return False
    if leader is None or not _runs_primary(leader):
        return False
    if leader.runs_regnal and leader.trouble is None:
        return False
    return sync is None or not any(
        one.is_running and sync.lists(one.name) for one in view.members if one != leader
    )


def _runs_primary(member: MemberView) -> bool:
    return member.is_running and member.role == "primary"
