"""Derive the usable standbys and the input of the plan from the manager's state."""

from math import inf

from regnal.actors.sync_standby_manager.plan import SyncSituation, is_safe
from regnal.actors.sync_standby_manager.selection import (
    VERSION_9_6,
    Standby,
    choose_standbys,
    streaming_standbys,
    uses_quorum,
)
from regnal.actors.sync_standby_manager.stalled_standbys import (
    REPLACED_AFTER,
    stalled_names,
)
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import (
    count_foreign_senders,
    sender_key,
)


def sync_situation(manager: SyncManager) -> SyncSituation:
    """Return the input for the plan. The settings and PostgreSQL status must be
    known.
    """
    assert manager.settings is not None
    assert manager.postgres is not None
    voters = manager.voters
    quorum = uses_quorum(manager.settings, manager.postgres)
    standbys = usable_standbys(manager)
    first = manager.first_standbys
    current = (
        *(voters.names if voters else ()),
        *(first.names if first else ()),
    )
    desired, count = choose_standbys(
        quorum_candidates(manager) if quorum else standbys,
        manager.settings,
        manager.postgres,
        current,
    )
    since = manager.since_lsn
    return SyncSituation(
        keys=(voters, *manager.unsettled, *((first,) if first else ())),
        values=(manager.value, *manager.doubtful),
        desired=tuple(sorted(sender_key(name) for name in desired)),
        count=count,
        by_quorum=quorum,
        single=manager.postgres.server_version < VERSION_9_6,
        strict=manager.is_strict,
        streaming=tuple(s.key for s in standbys),
        caught_up=tuple(
            s.key for s in standbys if since is not None and s.flushed >= since
        ),
        reported=tuple(s.key for s in standbys if s.is_reported),
        foreign_senders=foreign_senders(manager),
    )


def is_protected(manager: SyncManager) -> bool:
    """Return True if any standby that may take over would have every acknowledged
    commit.
    """
    if manager.settings is None or manager.postgres is None or manager.cluster is None:
        return False
    voters = manager.first_standbys or manager.voters
    return is_safe(sync_situation(manager).effective_value(manager.value), voters)


def usable_standbys(manager: SyncManager) -> tuple[Standby, ...]:
    """Return the members that stream from this primary and are not considered hung.

    In strict mode, hung synchronous standbys stay until another can replace them. Their removal
    would release no commit, and leave no member that may replace the leader.
    """
    if manager.postgres is None or manager.cluster is None:
        return ()
    timeout = manager.settings.retry_timeout if manager.settings else inf
    lost = stalled_names(manager.silences, timeout)
    lost |= {one.name for one in manager.silences if one.is_lost}
    stalled = stalled_names(manager.silences, REPLACED_AFTER)
    stalled |= {one.name for one in manager.silences if one.is_unheard}
    found = streaming_standbys(
        manager.postgres,
        manager.cluster,
        manager.member,
        stalled,
        manager.settings.synchronous_commit if manager.settings else "on",
        manager.synchronous,
    )
    found = tuple(one for one in found if one.key not in manager.impostors)
    has_replacement = any(
        one.key not in lost and one.may_be_chosen and manager.allows_site(one.site)
        for one in found
    )
    if manager.is_strict and not has_replacement:
        lost -= manager.synchronous
    return tuple(one for one in found if one.key not in lost)


def quorum_candidates(manager: SyncManager) -> tuple[Standby, ...]:
    """Return the standbys that may be voters in quorum mode (P-QUORUM-06).

    A standby qualifies if it is already listed or has flushed up to `since_lsn`. An
    unresponsive one is excluded while there are enough others, because its vote
    would not be available in a failover. It stays if commits have just waited for the others
    too, as on a lossy link, where fewer voters would make commits wait longer.
    """
    counted = (
        *(manager.voters.names if manager.voters else ()),
        *(manager.value.names if manager.value else ()),
    )
    since = manager.since_lsn
    found = tuple(
        standby
        for standby in usable_standbys(manager)
        if standby.key in counted or (since is not None and standby.flushed >= since)
    )
    if manager.unsteady_until is not None:
        return found
    responsive = tuple(standby for standby in found if not standby.is_silent)
    eligible = [
        one
        for one in responsive
        if one.may_be_chosen and one.may_lead and manager.allows_site(one.site)
    ]
    needed = max(manager.settings.synchronous_node_count if manager.settings else 1, 1)
    return responsive if len(eligible) >= needed else found


def has_missing_standby(manager: SyncManager) -> bool:
    """Return True if a running member should stream from this one but has not been
    seen to.
    """
    if manager.cluster is None:
        return False
    streaming = {standby.key for standby in usable_standbys(manager)}
    return any(
        member.is_running
        and sender_key(member.name) not in (*streaming, sender_key(manager.member))
        and member.tags.may_be_synchronous
        and member.tags.replicatefrom in (None, manager.member)
        for member in manager.cluster.members
    )


def foreign_senders(manager: SyncManager) -> dict[str, int]:
    """Count the connections that PostgreSQL could mistake for the standby of their name."""
    counted = count_foreign_senders(
        manager.postgres.senders if manager.postgres else ()
    )
    return counted | {name: counted.get(name, 0) + 1 for name in manager.impostors}
