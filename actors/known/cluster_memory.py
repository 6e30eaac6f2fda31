"""What the store said before it lost something.

A store may come back empty, or be put back from a backup.  What it says then is true of
another time: a leader that was replaced since, standbys that were synchronous once.  So a
member remembers the last view in which nothing was missing, and reads the gaps of a later
one with it, until the cluster has a leader again that writes the keys anew.
"""

from regnal.actors.known.standby_names import parse_standby_names
from regnal.messages.base import Instant
from regnal.messages.cluster import (
    ClusterView,
    HistoryLine,
    LeaderStatus,
    LeaderView,
    MemberView,
    Revision,
    SyncState,
)
from regnal.messages.frozen import frozen, replace

ACTING = ("primary", "promoted", "standby_leader")
"""Roles of members that lead and not only have their name in the key."""


@frozen
class Memory:
    """The keys of the cluster as they were when nothing of them was lost."""

    past: ClusterView | None = None
    """None: we have never seen the cluster.  Its leader is the last that there was."""

    is_seen: bool = False
    """Whether this daemon saw it itself, up to the loss.  What was kept from before a
    restart may be of long ago."""

    lost_at: Instant | None = None
    """When the store first showed less; None: what it shows is the present."""

    remnant: ClusterView | None = None
    """What it showed then: a key counts again once it was written since."""

    went_back: bool = False
    """Whether the store was found to be older, and has not shown its keys since."""

    sync_revision: Revision | None = None
    """What whoever writes `sync` has to name; None: there is no such key."""


def learn(
    memory: Memory, cluster: ClusterView, now: Instant, *, is_synchronous: bool
) -> Memory:
    """After another look at the store."""
    memory = replace(
        memory, sync_revision=cluster.sync.revision if cluster.sync else None
    )
    past = memory.past
    if past is None or (cluster.initialize and cluster.initialize != past.initialize):
        return _of_the_present(memory, cluster)
    if not memory.is_seen and _was_removed(past, cluster):
        return _of_the_present(memory, cluster)
    if _is_led_since(past, cluster):
        return _of_the_present(memory, cluster)
    if memory.lost_at is None:
        if not _shows_less(past, cluster, memory.went_back):
            return _of_the_present(memory, cluster)
        return replace(memory, lost_at=now, remnant=cluster, went_back=False)
    if _is_as_it_was(past, cluster):
        return _of_the_present(memory, cluster)
    if is_synchronous and past.sync is not None and not _sync_is_new(memory, cluster):
        return memory
    if _is_led_again(memory, cluster) or not _shows_less(past, cluster, False):
        return _of_the_present(memory, cluster)
    return memory


def completed(memory: Memory, cluster: ClusterView) -> ClusterView:
    """The view as our rules have to see it: what the store lost is as it was."""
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


def _of_the_present(memory: Memory, cluster: ClusterView) -> Memory:
    if not cluster.is_initialized:
        return replace(memory, past=None, lost_at=None, remnant=None, went_back=False)
    leader = cluster.leader or (memory.past.leader if memory.past else None)
    known = memory.past.members if memory.past else ()
    members = with_those_that_vanished(known, cluster)
    return replace(
        memory,
        past=cluster.model_copy(update={"leader": leader, "members": members}),
        is_seen=True,
        lost_at=None,
        remnant=None,
        went_back=False,
    )


def _was_removed(past: ClusterView, cluster: ClusterView) -> bool:
    """Whether somebody deleted the keys, since the store has lost nothing: what is kept from
    before a restart must not stand in the way of whoever makes the cluster anew."""
    if cluster.initialize is not None or None in (past.position, cluster.position):
        return False
    assert past.position is not None
    assert cluster.position is not None
    if cluster.position.is_of_another_store(past.position):
        return False
    return not cluster.position.is_behind(past.position)


def _shows_less(past: ClusterView, cluster: ClusterView, went_back: bool) -> bool:
    """Whether the store has forgotten what it knew.  A promotion begins a timeline, so that
    a history which ends earlier is from before the last leader."""
    if not cluster.is_initialized or max(cluster.timeline, 1) < past.timeline:
        return True
    if not went_back:
        return False
    return cluster.leader_name != past.leader_name or _says(cluster.sync) != _says(
        past.sync
    )


def _is_as_it_was(past: ClusterView, cluster: ClusterView) -> bool:
    """Nothing was lost: a former leader's history came late, and was written over."""
    is_same = (cluster.leader, cluster.sync) == (past.leader, past.sync)
    return is_same and not _shows_less(past, cluster, False)


def _says(sync: SyncState | None) -> tuple[object, ...] | None:
    return None if sync is None else (sync.leader, sync.standbys, sync.quorum)


def _is_led_since(past: ClusterView, cluster: ClusterView) -> bool:
    """Whether the leader acts and has written its member key after all that we know: then we
    hear late of a loss that it has mended.  Who was promoted since has written `sync` before;
    whoever led all the time may not have yet."""
    member = cluster.leader_member
    if member is None or member.role not in ACTING or member.hlc is None:
        return False
    newest = max((each.hlc or "" for each in past.members), default="")
    if not newest or member.hlc <= newest:
        return False
    if cluster.leader_name != past.leader_name:
        return True
    return _is_in_force(cluster.sync, member.synchronous_standby_names)


def _is_in_force(sync: SyncState | None, text: str | None) -> bool:
    """Whether commits wait for so many standbys that those in `sync` miss none."""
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


def _is_led_again(memory: Memory, cluster: ClusterView) -> bool:
    """Whether somebody has taken the lease since the loss, and acts on it."""
    leader, member = cluster.leader, cluster.leader_member
    if leader is None or member is None or member.role not in ACTING:
        return False
    before = memory.remnant.leader if memory.remnant else None
    return before is None or before.revision != leader.revision


def _sync_is_new(memory: Memory, cluster: ClusterView) -> bool:
    """Whether the key was written since the loss."""
    before = memory.remnant.sync if memory.remnant else None
    now = cluster.sync
    return now is not None and (before is None or before.revision != now.revision)


def _newer_sync(
    memory: Memory, cluster: ClusterView, past: ClusterView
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


def recalled(memory: Memory, kept: ClusterView) -> Memory:
    """After a start.  What the store has said since is newer."""
    if memory.past is not None:
        return memory
    return replace(memory, past=kept)


def worth_keeping(memory: Memory) -> ClusterView | None:
    """What the next life of this daemon has to know, should the store forget it; None: there
    is nothing that this one has seen, or the store has lost it."""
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
        config=None,
        config_revision=None,
        failover=None,
        sync=past.sync,
        history=past.history,
        status=None,
        failsafe=past.failsafe,
        position=past.position,
    )


def with_those_that_vanished(
    known: tuple[MemberView, ...], cluster: ClusterView
) -> tuple[MemberView, ...]:
    """Members of the view, and those that vanished while there is no leader.  The key of
    the leader's member may end a moment before its lease."""
    present = {member.name for member in cluster.members}
    gone = [
        member
        for member in known
        if member.name not in present and cluster.leader_name in (None, member.name)
    ]
    return tuple(sorted((*cluster.members, *gone), key=lambda member: member.name))
