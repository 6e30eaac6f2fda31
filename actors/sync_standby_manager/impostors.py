"""Detect a WAL sender that has a member's name and slot, but is not that member (SYNC-17).

A copy of a standby has both, and locks the standby out once it gets the slot. Only the member's
own status then shows that the confirmations are not its own.
"""

from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import replace

STATUS_DELAY: Seconds = 5.0
"""Time within which a member publishes that it has begun to stream."""


def update_impostors(manager: SyncManager, now: Instant) -> SyncManager:
    """Track the names under which a server streams although that member says it does not."""
    status, cluster = manager.postgres, manager.cluster
    names: set[str] = set()
    if status is not None and cluster is not None and manager.store_lost_at is None:
        names = {
            sender_key(one.name) for one in cluster.members if _denies_streaming(one)
        }
        names &= {
            sender_key(one.application_name)
            for one in status.senders
            if one.state == "streaming"
        }
    if not names and not manager.denied_since:
        return manager
    known = dict(manager.denied_since)
    since = tuple((name, known.get(name, now)) for name in sorted(names))
    impostors = tuple(name for name, at in since if now >= at + STATUS_DELAY)
    return replace(manager, denied_since=since, impostors=impostors)


def _denies_streaming(member: MemberView) -> bool:
    """Patroni publishes its status only once in a cycle, and a daemon that reports no position
    cannot query its server.
    """
    is_known = member.is_running and bool(member.position)
    return (
        bool(member.protocol) and is_known and member.replication_state != "streaming"
    )
