"""Infer from revisions, timelines and clocks whether the DCS has lost data, and whether a leader
has rewritten the keys since.
"""

from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.stale_status import ACTIVE_LEADER_ROLES
from regnal.actors.shared.upgrade import has_lost_upgrade
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.synchronous_standby_names import parse_standby_names


def is_outdated(
    memory: DCSMemory, cluster: ClusterView, *, is_synchronous: bool
) -> bool:
    """Return True if the snapshot lacks writes that the member remembers."""
    past = memory.past
    if past is None or _is_repaired(memory, cluster):
        return False
    if cluster.is_initialized and _has_newer_leader(past, cluster):
        return False
    if memory.lost_at is None:
        went_back = memory.went_back or (
            not memory.is_seen and _went_back_while_down(past, cluster)
        )
        return _has_lost_data(past, cluster, went_back)
    if _is_unchanged(past, cluster):
        return False
    if is_synchronous and past.sync is not None and not _sync_is_new(memory, cluster):
        return True
    if not cluster.is_initialized:
        # The new leader can fail before it rewrites `initialize`. Without the remembered key,
        # no member would hold an election.
        return True
    is_led = _has_leader_since_loss(memory, cluster)
    return not is_led and _has_lost_data(past, cluster, False)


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
    if has_lost_upgrade(past, cluster):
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


def newer_sync(
    memory: DCSMemory, cluster: ClusterView, past: ClusterView
) -> SyncState | None:
    return cluster.sync if _sync_is_new(memory, cluster) else past.sync
