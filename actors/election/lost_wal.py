"""Recognize a former primary that has returned with older data, as from a disk snapshot."""

from regnal.actors.election.state import Informed
from regnal.messages.base import MemberName


def has_lost_wal(state: Informed) -> bool:
    """Return True if the term record or a standby shows WAL of this member that it no longer has.

    A standby's response says nothing about a server that accepts writes, whose position is older.
    """
    if has_older_timeline(state):
        return True
    return not state.is_writable and find_standby_ahead(state) is not None


def has_older_timeline(state: Informed) -> bool:
    """Return True if the local WAL ends before the timeline on which this member has led, as
    after a return to a snapshot. This is not final while the end of the WAL is unknown.

    A primary that runs during a pause is exempt, because an administrator has started it.
    """
    if state.paused and state.phase == "primary":
        return False
    record, postgres = state.term, state.postgres
    if record is None or record.holder != state.member:
        return False
    if record.before is not None or not record.belongs_to(postgres.system_identifier):
        return False
    return 0 < state.own_timeline < record.timeline


def find_standby_ahead(state: Informed) -> MemberName | None:
    """If this member led last, return a standby that has replayed WAL
    which this member is not known to have. Return None if there is none.

    A primary sends only flushed WAL, so it has then returned with older data, as from a
    disk snapshot. Received LSNs prove nothing, because a crash can interrupt a record.
    """
    sync = state.cluster.sync
    last = sync and (sync.leader or (sync.term and sync.term.holder))
    if last != state.member:
        return None
    timeline = state.postgres.end_timeline
    if state.control is not None:
        timeline = max(timeline, state.control.timeline)
    # The data can predate the promotion that began this member's term.
    newest = max(timeline, state.term.timeline if state.term else 0)
    for peer in state.race.peers:
        is_ahead = (peer.replayed_lsn or 0) > state.position
        is_own_history = (
            timeline <= (peer.timeline or 0) <= newest and not peer.diverged
        )
        if is_ahead and is_own_history:
            return peer.name
    return None
