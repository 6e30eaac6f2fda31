"""Remember the DCS contents, to stay safe when the DCS loses data.

A DCS can come back empty or be restored from a backup. Its keys are then stale: they
may name a leader that has been replaced, or standbys that are no longer synchronous.
Each member therefore remembers the last snapshot that it accepted, including the term record.
That record shows whether a later snapshot has lost anything. If so, the remembered keys fill
the gaps until a leader has claimed a term and rewritten them. The same applies to the `sync` key
if it alone is deleted.
"""

from regnal.actors.foreign.data_loss import is_outdated, newer_sync
from regnal.actors.shared.authority import awaits_claim, compare_records
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.rollback_evidence import weigh_rollback
from regnal.actors.shared.upgrade import (
    has_lost_upgrade,
    only_upgrade_record,
)
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    HistoryLine,
    LeaderStatus,
    LeaderView,
    MemberView,
    StoreWentBack,
    SyncState,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.frozen import replace
from regnal.messages.postgres import DivergenceChecked, PostgresCloned, PostgresObserved
from regnal.messages.term_record import Term


def remember(
    memory: DCSMemory,
    message: Message,
    now: Instant,
    *,
    member: MemberName,
    is_synchronous: bool,
    term: Term | None,
) -> DCSMemory:
    """Return the memory after `message`; the same object if that has no effect.

    `term` is the record in the last snapshot.
    """
    match message:
        case ClusterRecalled(view=saved):
            return adopt_saved_snapshot(memory, saved)
        case StoreWentBack():
            return replace(memory, went_back=True)
        case ClusterObserved(view=view):
            return update_memory(
                memory, view, now, is_synchronous=is_synchronous, member=member
            )
        case PostgresObserved(status=status):
            is_empty = status.data_directory in ("missing", "empty")
            if is_empty != memory.has_no_data:
                return replace(memory, has_no_data=is_empty)
        case PostgresCloned() if memory.standing == "forked":
            return _leave_branch(memory)
        case DivergenceChecked() if (
            memory.standing == "forked" and not memory.is_disputed
        ):
            return _apply_comparison(memory, message, term)
    return memory


def _apply_comparison(
    memory: DCSMemory, checked: DivergenceChecked, term: Term | None
) -> DCSMemory:
    """End a fork of the records if the member has no WAL that the holder of `term` lacks."""
    if checked.verdict == "diverged" or checked.is_certain:
        return replace(memory, has_other_wal=True)
    is_leader = term is None or checked.upstream_timeline == term.timeline
    return (
        _leave_branch(memory)
        if checked.verdict == "can_follow" and is_leader
        else memory
    )


def _leave_branch(memory: DCSMemory) -> DCSMemory:
    return replace(
        memory,
        past=None,
        deleted_term=None,
        deleted_sync=None,
        standing="current",
        is_disputed=False,
        has_other_wal=False,
    )


def update_memory(
    memory: DCSMemory,
    cluster: ClusterView,
    now: Instant,
    *,
    member: MemberName,
    is_synchronous: bool,
) -> DCSMemory:
    """Return the memory updated with a new DCS snapshot."""
    if memory.has_no_data:
        memory = replace(memory, past=None, deleted_term=None, deleted_sync=None)
    past = memory.past
    is_on_another_branch = _is_on_another_branch(memory, cluster)
    revision = cluster.sync.revision if cluster.sync else None
    memory = replace(
        memory,
        sync_revision=revision,
        is_disputed=False,
        deleted_sync=_find_deleted_sync(memory, cluster, is_synchronous=is_synchronous),
    )
    if is_on_another_branch:
        return _note_fork(memory)
    if past is None or _has_other_data(past, cluster):
        return _accept_snapshot(memory, cluster)
    if not memory.is_seen and memory.lost_at is None and _was_removed(past, cluster):
        return _accept_snapshot(memory, cluster)
    # `initialize` is among the keys that the next leader repairs.
    is_recovered = cluster.term is not None and cluster.term.recovered
    compared = (
        cluster.model_copy(update={"initialize": past.initialize})
        if is_recovered
        else cluster
    )
    memory = replace(memory, standing=compare_records(past, compared))
    match memory.standing:
        case "forked":
            return _note_fork(memory)
        case "rolled_back":
            verdict = weigh_rollback(past, cluster, member, is_seen=memory.is_seen)
            memory = replace(memory, is_disputed=verdict in ("continued", "disputed"))
            if verdict in ("restored", "continued"):
                return _note_loss(memory, cluster, now)
            return _note_fork(memory)
        case "current" if _awaits_repair(past, cluster):
            past = past.model_copy(update={"sync": cluster.sync})
            return _note_loss(replace(memory, past=past), cluster, now)
        case "foreign" if is_outdated(memory, cluster, is_synchronous=is_synchronous):
            return _note_loss(memory, cluster, now)
    return _accept_snapshot(memory, cluster)


def _find_deleted_sync(
    memory: DCSMemory, cluster: ClusterView, *, is_synchronous: bool
) -> SyncState | None:
    """Return the last `sync` key if the snapshot lacks it, and it still describes the commits.

    It no longer does once a leader has worked in asynchronous mode.
    """
    past = memory.past
    if past is None or _has_sync(cluster) or _has_other_data(past, cluster):
        return None
    last = memory.deleted_sync or (past.sync if cluster.is_initialized else None)
    if last is None or last.leader is None:
        return None
    claim = last.term
    if cluster.sync is not None and claim and claim.before and not claim.ancestors:
        return None  # the first claim was given back, which empties the key
    return last if is_synchronous or cluster.leader is None else None


def _has_sync(cluster: ClusterView) -> bool:
    """Return False for an empty key too, which is how `sync` is deleted on ZooKeeper."""
    sync = cluster.sync
    return sync is not None and (sync.leader is not None or sync.term is not None)


def with_deleted_sync(memory: DCSMemory, cluster: ClusterView) -> ClusterView:
    """Return the snapshot with the members that a deleted `sync` key allowed to lead.

    The copy only restricts an election. It proves no term, and permits no early takeover.
    """
    deleted = memory.deleted_sync
    if deleted is None or _has_sync(cluster):
        return cluster
    sync = SyncState(
        leader=deleted.leader,
        standbys=deleted.standbys,
        quorum=deleted.quorum,
        revision=deleted.revision,
    )
    return cluster.model_copy(update={"sync": sync})


def _is_on_another_branch(memory: DCSMemory, cluster: ClusterView) -> bool:
    """Return True for a fork that a comparison with the last snapshot would not show.

    A known fork lasts until a record joins the branches, however many terms follow it, and even
    if the DCS loses its record.
    """
    own, found = memory.term, cluster.term
    if own is None or not own.belongs_to(cluster.initialize):
        return False
    if memory.standing == "forked" and not memory.is_disputed:
        if found is None or (found.recovered and not found.lists(own)):
            return True
        return not found.lists(own) and not own.lists(found)
    if found is None:
        return False
    return memory.deleted_term is not None and found.has_forked_from(own)


def _note_fork(memory: DCSMemory) -> DCSMemory:
    return replace(
        memory, standing="forked", lost_at=None, remnant=None, went_back=False
    )


def _awaits_repair(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the record was written back, and no primary has rewritten the other keys."""
    if _is_written_back(cluster.term):
        return True
    return not cluster.is_initialized or has_lost_upgrade(past, cluster)


def _is_written_back(term: Term | None) -> bool:
    """Return True for a recovered record, or a claim on one that no primary has settled."""
    if term is None:
        return False
    return term.recovered or (term.before is not None and term.before.recovered)


def _note_loss(memory: DCSMemory, cluster: ClusterView, now: Instant) -> DCSMemory:
    if memory.lost_at is None:
        memory = replace(memory, lost_at=now, remnant=cluster)
    return replace(memory, went_back=False)


def fill_lost_keys(memory: DCSMemory, cluster: ClusterView) -> ClusterView:
    """Return the snapshot for the rules, with lost or stale keys filled in from memory."""
    past = memory.past
    if past is None or memory.lost_at is None:
        return cluster
    return cluster.model_copy(
        update={
            "initialize": cluster.initialize or past.initialize,
            "sync": newer_sync(memory, cluster, past)
            if memory.standing == "foreign"
            else past.sync,
            "history": _newer_history(cluster, past),
            "status": _newer_status(cluster, past),
            "failsafe": cluster.failsafe or past.failsafe,
        }
    )


def _accept_snapshot(memory: DCSMemory, cluster: ClusterView) -> DCSMemory:
    past = None
    if cluster.is_initialized:
        leader = cluster.leader or (memory.past.leader if memory.past else None)
        known = memory.past.members if memory.past else ()
        members = with_vanished_members(known, cluster)
        past = cluster.model_copy(update={"leader": leader, "members": members})
    own = memory.term
    return replace(
        memory,
        past=past,
        deleted_term=own if own and awaits_claim(own, past or cluster) else None,
        deleted_sync=memory.deleted_sync if past else None,
        standing=compare_records(None, past or cluster),
        is_seen=memory.is_seen or past is not None,
        has_other_wal=False,
        lost_at=None,
        remnant=None,
        went_back=False,
    )


def _has_other_data(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the system identifier has changed, other than by a DCS rollback."""
    is_changed = bool(cluster.initialize) and cluster.initialize != past.initialize
    if not is_changed or has_lost_upgrade(past, cluster):
        return False
    own, found = past.term, cluster.term
    if own is None or found is None or not own.belongs_to(past.initialize):
        return True
    return not (own.is_later_than(found) or found.recovered)


def _was_removed(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the cluster's keys were deleted deliberately, not lost by the DCS.

    A snapshot saved before a restart must not prevent the cluster from being created
    again. The revision of an emptied DCS catches up with the saved one, so it shows a loss only
    at first.
    """
    if _is_written_back(cluster.term):
        return False
    if cluster.initialize is not None or None in (past.position, cluster.position):
        return False
    assert past.position is not None
    assert cluster.position is not None
    if cluster.position.is_from_another_dcs(past.position):
        return False
    return not cluster.position.is_behind(past.position)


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

    Return None if this process has seen no snapshot, or the DCS has already lost data or the record.
    """
    past = memory.past
    if past is None or not memory.is_seen or memory.lost_at is not None:
        return None
    if memory.deleted_term is not None or memory.deleted_sync is not None:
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
                timeline=member.timeline,
                protocol=member.protocol if past.term else 0,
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

    The leader is also kept, because its member key can expire shortly before its lease. So is
    the holder of the term, whose primary may run although a restored key names another leader.
    """
    present = {member.name for member in cluster.members}
    holder = cluster.term.holder if cluster.term else None
    gone = [
        member
        for member in known
        if member.name not in present
        and (cluster.leader_name in (None, member.name) or member.name == holder)
    ]
    return tuple(sorted((*cluster.members, *gone), key=lambda member: member.name))
