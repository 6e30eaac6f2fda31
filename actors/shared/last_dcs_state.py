"""Remember the DCS contents, to stay safe when the DCS loses data.

A DCS can come back empty or be restored from a backup. Its keys are then stale: they
may name a leader that has been replaced, or standbys that are no longer synchronous.
Each member therefore remembers the last complete snapshot and uses it to fill the gaps
in later ones, until the cluster has a leader that rewrites the keys.
"""

from regnal.actors.shared.synchronous_standby_names import parse_standby_names
from regnal.actors.shared.upgrade import (
    has_lost_record,
    only_upgrade_record,
    parse_upgrade,
)
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    HistoryLine,
    LeaderStatus,
    LeaderView,
    MemberView,
    Revision,
    StoreWentBack,
    SyncState,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.frozen import frozen, replace

ACTIVE_LEADER_ROLES = ("primary", "promoted", "standby_leader")
"""Roles of a member that acts as the leader, rather than only being named in the leader
key.
"""


@frozen
class DCSMemory:
    """The cluster's DCS keys as they were before any data loss in the DCS."""

    past: ClusterView | None = None
    """The last complete snapshot, with the last known leader; None if none was ever
    seen.
    """

    is_seen: bool = False
    """True if this daemon process watched the DCS up to the loss.

    A snapshot loaded from disk after a restart can be much older.
    """

    lost_at: Instant | None = None
    """Time at which the DCS was first seen to have lost data, or None if it is current."""

    remnant: ClusterView | None = None
    """The snapshot at `lost_at`. A key is trusted again once it has been rewritten
    since.
    """

    went_back: bool = False
    """True if a DCS rollback was detected and no snapshot has arrived since."""

    sync_revision: Revision | None = None
    """Revision for a compare-and-swap on the `sync` key, or None if the key does not
    exist.
    """


MEMORY_MESSAGES: tuple[type[Message], ...] = (
    ClusterRecalled,
    StoreWentBack,
    ClusterObserved,
)
"""The message types from which `remember` updates the memory."""


def remember(
    memory: DCSMemory, message: Message, now: Instant, *, is_synchronous: bool
) -> DCSMemory:
    """Return the memory after `message`."""
    match message:
        case ClusterRecalled(view=saved):
            return adopt_saved_snapshot(memory, saved)
        case StoreWentBack():
            return replace(memory, went_back=True)
        case ClusterObserved(view=view):
            return update_memory(memory, view, now, is_synchronous=is_synchronous)
        case _:
            return memory


def update_memory(
    memory: DCSMemory, cluster: ClusterView, now: Instant, *, is_synchronous: bool
) -> DCSMemory:
    """Return the memory updated with a new DCS snapshot."""
    memory = replace(
        memory, sync_revision=cluster.sync.revision if cluster.sync else None
    )
    past = memory.past
    if past is None or _has_other_data(past, cluster):
        return _accept_snapshot(memory, cluster)
    if not memory.is_seen and _was_removed(past, cluster):
        return _accept_snapshot(memory, cluster)
    if (cluster.is_initialized and _has_newer_leader(past, cluster)) or _is_repaired(
        memory, cluster
    ):
        return _accept_snapshot(memory, cluster)
    if memory.lost_at is None:
        went_back = memory.went_back or (
            not memory.is_seen and _went_back_while_down(past, cluster)
        )
        if not _has_lost_data(past, cluster, went_back):
            return _accept_snapshot(memory, cluster)
        return replace(memory, lost_at=now, remnant=cluster, went_back=False)
    if _is_unchanged(past, cluster):
        return _accept_snapshot(memory, cluster)
    if is_synchronous and past.sync is not None and not _sync_is_new(memory, cluster):
        return memory
    if not cluster.is_initialized:
        # The new leader can fail before it rewrites `initialize`. Without the remembered key,
        # no member would hold an election.
        return memory
    if _has_leader_since_loss(memory, cluster) or not _has_lost_data(
        past, cluster, False
    ):
        return _accept_snapshot(memory, cluster)
    return memory


def fill_lost_keys(memory: DCSMemory, cluster: ClusterView) -> ClusterView:
    """Return the snapshot for the rules, with lost or stale keys filled in from memory."""
    past = memory.past
    if past is None or memory.lost_at is None:
        return cluster
    return cluster.model_copy(
        update={
            "initialize": cluster.initialize or past.initialize,
            "sync": _newer_sync(memory, cluster, past),
            "history": _newer_history(cluster, past),
            "status": _newer_status(cluster, past),
            "failsafe": cluster.failsafe or past.failsafe,
        }
    )


def _accept_snapshot(memory: DCSMemory, cluster: ClusterView) -> DCSMemory:
    if not cluster.is_initialized:
        return replace(memory, past=None, lost_at=None, remnant=None, went_back=False)
    leader = cluster.leader or (memory.past.leader if memory.past else None)
    known = memory.past.members if memory.past else ()
    members = with_vanished_members(known, cluster)
    return replace(
        memory,
        past=cluster.model_copy(update={"leader": leader, "members": members}),
        is_seen=True,
        lost_at=None,
        remnant=None,
        went_back=False,
    )


def _has_other_data(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the system identifier has changed, other than by a DCS rollback."""
    is_changed = bool(cluster.initialize) and cluster.initialize != past.initialize
    return is_changed and not _has_lost_upgrade(past, cluster)


def _has_lost_upgrade(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the DCS predates a step of a committed upgrade (UPG-08)."""
    record = parse_upgrade(past.config)
    if record is None or not has_lost_record(record, cluster):
        return False
    return cluster.initialize in (record.old_system, record.new_system)


def _was_removed(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the cluster's keys were deleted deliberately, not lost by the DCS.

    A snapshot saved before a restart must not prevent the cluster from being created
    again.
    """
    if cluster.initialize is not None or None in (past.position, cluster.position):
        return False
    assert past.position is not None
    assert cluster.position is not None
    if cluster.position.is_from_another_dcs(past.position):
        return False
    return not cluster.position.is_behind(past.position)


def _went_back_while_down(saved: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the DCS holds an older `sync` key than the saved snapshot.

    A later timeline shows that a leader has rewritten the keys after any rollback.
    """
    if saved.sync is None or cluster.timeline > max(saved.timeline, 1):
        return False
    return cluster.has_sync_before(saved.sync.revision)


def _is_repaired(memory: DCSMemory, cluster: ClusterView) -> bool:
    """Return True if a loss that was found at startup has already been repaired.

    The saved snapshot has no clock to compare with. A running leader proves the repair by
    rewriting its member key while it enforces `sync`. Patroni does not publish its
    setting, but reconciles it with the key in every cycle.
    """
    member, remnant = cluster.leader_member, memory.remnant
    if memory.is_seen or remnant is None or member is None:
        return False
    if member.role not in ACTIVE_LEADER_ROLES or not member.is_running:
        return False
    if member == remnant.member(member.name):
        return False
    if memory.past is not None and _has_lost_data(memory.past, cluster, False):
        return False
    return not member.runs_regnal or _is_sync_enforced(
        cluster.sync, member.synchronous_standby_names
    )


def rival_standbys(memory: DCSMemory, member: MemberName) -> tuple[MemberName, ...]:
    """Return the standbys that the DCS lists instead of `member`, if it may be right.

    Revisions are reused after a rollback. If the daemon was down at the time, a key with
    a lower revision than the saved one may therefore have been written later.
    """
    past, remnant = memory.past, memory.remnant
    if memory.is_seen or past is None or remnant is None or remnant.sync is None:
        return ()
    if _has_lost_data(past, remnant, False) or remnant.sync.allows(member):
        return ()
    return remnant.sync.standbys


def _has_lost_data(past: ClusterView, cluster: ClusterView, went_back: bool) -> bool:
    """Return True if the DCS has lost data that `past` contains.

    Every promotion starts a timeline, so a history that ends earlier predates the last
    leader.
    """
    if not cluster.is_initialized or max(cluster.timeline, 1) < past.timeline:
        return True
    if _has_lost_upgrade(past, cluster):
        return True
    if not went_back:
        return False
    return cluster.leader_name != past.leader_name or _sync_content(
        cluster.sync
    ) != _sync_content(past.sync)


def _is_unchanged(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if nothing was lost after all.

    This happens when a former leader's history write arrives late and is then
    overwritten.
    """
    is_same = (cluster.leader, cluster.sync) == (past.leader, past.sync)
    return is_same and not _has_lost_data(past, cluster, False)


def _sync_content(sync: SyncState | None) -> tuple[object, ...] | None:
    return None if sync is None else (sync.leader, sync.standbys, sync.quorum)


def _has_newer_leader(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if an active leader wrote its member key after everything in `past`.

    Any data loss has then already been repaired. A newly promoted leader writes `sync`
    before its member key. A leader that never changed may not have rewritten `sync`
    yet, so the key is checked against its synchronous_standby_names.
    """
    member = cluster.leader_member
    if member is None or member.role not in ACTIVE_LEADER_ROLES or member.hlc is None:
        return False
    newest = max((each.hlc or "" for each in past.members), default="")
    if not newest or member.hlc <= newest:
        return False
    if cluster.leader_name != past.leader_name:
        return True
    return _is_sync_enforced(cluster.sync, member.synchronous_standby_names)


def _is_sync_enforced(sync: SyncState | None, text: str | None) -> bool:
    """Return True if `text` makes every commit wait for enough of the standbys in
    `sync`.

    `text` is the leader's synchronous_standby_names.
    """
    if sync is None:
        return text is None  # not in synchronous mode
    if not sync.standbys:
        return True
    names = parse_standby_names(text) if text else None
    if names is None or names.everybody:
        return False
    if not {name.lower() for name in sync.standbys} <= set(names.names):
        return False
    return len(names.names) - names.count <= sync.quorum


def _has_leader_since_loss(memory: DCSMemory, cluster: ClusterView) -> bool:
    """Return True if a member has acquired the lease since the loss and acts as the
    leader.
    """
    leader, member = cluster.leader, cluster.leader_member
    if leader is None or member is None or member.role not in ACTIVE_LEADER_ROLES:
        return False
    before = memory.remnant.leader if memory.remnant else None
    return before is None or before.revision != leader.revision


def _sync_is_new(memory: DCSMemory, cluster: ClusterView) -> bool:
    """Return True if the `sync` key was written after the DCS lost data."""
    before = memory.remnant.sync if memory.remnant else None
    now = cluster.sync
    return now is not None and (before is None or before.revision != now.revision)


def _newer_sync(
    memory: DCSMemory, cluster: ClusterView, past: ClusterView
) -> SyncState | None:
    return cluster.sync if _sync_is_new(memory, cluster) else past.sync


def _newer_history(
    cluster: ClusterView, past: ClusterView
) -> tuple[HistoryLine, ...] | None:
    return cluster.history if cluster.timeline >= past.timeline else past.history


def _newer_status(cluster: ClusterView, past: ClusterView) -> LeaderStatus | None:
    if cluster.status is None or past.status is None:
        return cluster.status or past.status
    return max(cluster.status, past.status, key=lambda status: status.optime)


def adopt_saved_snapshot(memory: DCSMemory, saved: ClusterView) -> DCSMemory:
    """Adopt the snapshot loaded from disk at startup, unless the DCS has supplied a
    newer one.
    """
    if memory.past is not None:
        return memory
    return replace(memory, past=saved)


def snapshot_to_save(memory: DCSMemory) -> ClusterView | None:
    """Return the snapshot to save for the next daemon start, in case the DCS loses its
    keys.

    Return None if this process has seen no snapshot, or the DCS has already lost data.
    """
    past = memory.past
    if past is None or not memory.is_seen or memory.lost_at is not None:
        return None
    leader = past.leader and LeaderView(name=past.leader.name, revision=0)
    return ClusterView(
        initialize=past.initialize,
        leader=leader,
        members=tuple(
            MemberView(
                name=member.name,
                conn_url=member.conn_url,
                api_url=member.api_url,
                state="unknown",
                role="replica",
                version=member.version,
            )
            for member in past.members
        ),
        config=only_upgrade_record(past.config),
        config_revision=None,
        failover=None,
        sync=past.sync,
        history=past.history,
        status=None,
        failsafe=past.failsafe,
        position=past.position,
    )


def with_vanished_members(
    known: tuple[MemberView, ...], cluster: ClusterView
) -> tuple[MemberView, ...]:
    """Return the members in `cluster`, plus the `known` ones that vanished without a
    leader.

    The leader is also kept, because its member key can expire shortly before its lease.
    """
    present = {member.name for member in cluster.members}
    gone = [
        member
        for member in known
        if member.name not in present and cluster.leader_name in (None, member.name)
    ]
    return tuple(sorted((*cluster.members, *gone), key=lambda member: member.name))
