"""Track the wait of an upgraded primary for its first synchronous standby (UPG-11).

The standbys read the new catalogs from the running primary, so it starts without any. Until
the wait ends, the plan is that of strict mode. A restart of the daemon begins the wait again,
unless commits no longer wait for any standby.
"""

from regnal.actors.shared.upgrade import has_lost_record, parse_upgrade, standby_wait
from regnal.actors.sync_standby_manager.situation import sync_situation
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace


def remember_upgrade(manager: SyncManager, view: ClusterView) -> SyncManager:
    """Adopt the snapshot's record, unless a DCS rollback has lost the known one (UPG-08).

    Another primary ends the wait, so that a later promotion of this member is an ordinary one. The
    key alone does not, because a standby that has missed the commit can hold it briefly.
    """
    if has_lost_record(manager.upgrade, view):
        return manager
    record = parse_upgrade(view.config)
    if record is not None and record.step == "undoing":
        return manager  # the undo can still be canceled
    if record is None or record.step != "upgraded":
        if manager.upgrade is None:
            return manager
        return replace(
            manager, upgrade=None, upgrade_wait_until=None, is_upgrade_wait_over=False
        )
    leader = view.leader_member
    is_over = manager.is_upgrade_wait_over or (
        leader is not None
        and leader.name != manager.member
        and leader.role == "primary"
    )
    return replace(manager, upgrade=record, is_upgrade_wait_over=is_over)


def update_upgrade_wait(manager: SyncManager, now: Instant) -> SyncManager:
    """Begin or end the wait after an observation of PostgreSQL.

    Only an observation ends it, because one that shows a standby may still be queued when
    the deadline passes.
    """
    wait = standby_wait(manager.upgrade, manager.member, manager.postgres)
    if not wait or manager.is_upgrade_wait_over or not manager.is_primary:
        return manager
    if manager.settings is None or manager.value_text is None:
        return manager
    until = manager.upgrade_wait_until or now + wait
    is_over = (
        now >= until
        or not manager.awaits_upgraded_standby
        or (not manager.holds_commits and bool(sync_situation(manager).desired))
        or _are_all_standbys_being_cloned(manager)
    )
    return replace(
        manager,
        upgrade_wait_until=until,
        is_upgrade_wait_over=is_over,
        look_due=manager.look_due or manager.upgrade_wait_until is None,
    )


def _are_all_standbys_being_cloned(manager: SyncManager) -> bool:
    assert manager.cluster is not None
    assert manager.upgrade is not None
    states = {
        member.state
        for member in manager.cluster.members
        if member.name not in (manager.member, manager.upgrade.held)
    }
    return states == {"creating replica"}
