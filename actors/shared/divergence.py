"""Decide from the DCS whether a member's WAL is a prefix of the leader's history (RWD-21).

Health checks, the election and the choice of a server to follow, clone or compare with all use
`lineage_of`.
Only the comparison of the servers' own history files and WAL can cause a rewind.
"""

from typing import Literal

from regnal.actors.shared.conn_url import host_and_port
from regnal.messages.base import LSN, Timeline
from regnal.messages.cluster import ClusterView, HistoryLine, MemberView
from regnal.messages.frozen import frozen
from regnal.messages.postgres import PostgresStatus


@frozen
class Lineage:
    """The relation of a member's WAL to the leader's history."""

    verdict: Literal["prefix", "unknown", "unverified", "suspect", "diverged"]
    """The conclusion, as far as timeline numbers and LSNs allow one.

    - `prefix`: The WAL ends within the history.
    - `unknown`: The member's timeline is unknown, or there is nothing to compare it with.
    - `unverified`: The member is on an earlier timeline than the leader, and the DCS does not
      show whether the leader descends from it.
    - `suspect`: The DCS contradicts the WAL, but its keys may be out of date.
    - `diverged`: The leader's own report contradicts the WAL, or a comparison did.
    """

    fork: LSN | None = None
    """The LSN at which the history left the member's timeline, if the WAL extends beyond it."""

    @property
    def is_contradicted(self) -> bool:
        return self.verdict in ("suspect", "diverged")


def lineage_of(
    timeline: Timeline,
    lsn: LSN | None,
    cluster: ClusterView | None,
    *,
    is_marked: bool = False,
    is_view_current: bool = True,
) -> Lineage:
    """Return the lineage of WAL that ends at `lsn` (None if unknown) on `timeline`.

    `is_marked` is True if a comparison has found the data to have diverged (KNOW-09).
    `is_view_current` is False if the cluster may have had a promotion since `cluster` was read.
    """
    found = Lineage("unknown")
    if cluster is not None and timeline:
        leader = _primary(cluster)
        if leader is None:
            found = _by_history(timeline, lsn, cluster.history or ())
        elif timeline > (leader.timeline or 0):
            is_latest = is_view_current and cluster.timeline <= (leader.timeline or 0)
            found = Lineage("diverged" if is_latest else "suspect")
        elif timeline == leader.timeline:
            found = Lineage("prefix")
        else:
            found = _of_earlier_timeline(timeline, lsn, leader, cluster.history or ())
    return Lineage("diverged", found.fork) if is_marked else found


def local_lineage(
    status: PostgresStatus, cluster: ClusterView | None, *, is_view_current: bool = True
) -> Lineage:
    """Return the lineage of the local standby's data, or of a stopped server's WAL.

    That a standby streams is no evidence. Its upstream may have diverged as well, and a WAL
    receiver reports `streaming` for a long time after the upstream's host is lost.
    """
    timeline, lsn = 0, None
    if status.is_standby:
        timeline, lsn = status.timeline, status.replayed_lsn
    elif status.process == "absent" and (control := status.control) is not None:
        timeline = max(
            status.end_timeline, control.timeline, control.min_recovery_end_timeline
        )
        # A standby is judged by what it replays once it runs.
        lsn = 0 if control.was_standby else status.disk_lsn
    is_marked = status.has_diverged and not _streams_from_primary(status, cluster)
    return lineage_of(
        timeline, lsn, cluster, is_marked=is_marked, is_view_current=is_view_current
    )


def is_usable_source(member: MemberView, cluster: ClusterView) -> bool:
    """Return True if others may stream from `member` or clone it.

    Patroni and earlier releases keep a diverged standby running if they cannot rewind it. Its
    WAL would make the others diverge too.
    """
    if not member.is_running or not member.conn_url:
        return False
    # The timeline is that of the replayed WAL, and the received WAL can be on a later one.
    replayed = member.replay_lsn or member.xlog_location
    return lineage_of(member.timeline or 0, replayed, cluster).verdict != "diverged"


def _primary(cluster: ClusterView) -> MemberView | None:
    """Return the leader if it reports that it is a primary, and on which timeline."""
    leader = cluster.leader_member
    return leader if leader and leader.role == "primary" and leader.timeline else None


def _of_earlier_timeline(
    timeline: Timeline,
    lsn: LSN | None,
    leader: MemberView,
    history: tuple[HistoryLine, ...],
) -> Lineage:
    """Return the lineage of WAL on an earlier timeline than the leader's."""
    found = _by_history(timeline, lsn, history)
    if _is_history_of(leader, history):
        if found.is_contradicted or timeline > history[-1].timeline:
            return Lineage("diverged", found.fork)
        if found.verdict == "prefix":
            return found
    if leader.timeline_start and (lsn or 0) > leader.timeline_start:
        return Lineage("diverged")
    return found if found.is_contradicted else Lineage("unverified")


def _is_history_of(leader: MemberView, history: tuple[HistoryLine, ...]) -> bool:
    """Return True if the last line of `history` is the start of the leader's timeline.

    The key lags behind a promotion, and is not written after one that an administrator made.
    The numbers alone cannot tell such a key from the history of a leader that skipped a timeline.
    """
    if not history or history[-1].timeline >= (leader.timeline or 0):
        return False
    if leader.timeline_start:
        return history[-1].lsn == leader.timeline_start
    return history[-1].timeline + 1 == leader.timeline


def _by_history(
    timeline: Timeline, lsn: LSN | None, history: tuple[HistoryLine, ...]
) -> Lineage:
    """Return the lineage according to the `history` key alone, which may be truncated."""
    later = [line for line in history if line.timeline >= timeline]
    if not later:
        return Lineage("unknown")
    is_listed = later[0].timeline == timeline
    if not is_listed and history[0].timeline < timeline:
        return Lineage(
            "suspect"
        )  # its primary was replaced by one that never followed it
    # After a point-in-time recovery, a later line can have a lower LSN.
    limit = min(line.lsn for line in later)
    if lsn is not None and lsn > limit:
        return Lineage("suspect", limit if is_listed else None)
    return Lineage("prefix" if is_listed and lsn is not None else "unknown")


def _streams_from_primary(status: PostgresStatus, cluster: ClusterView | None) -> bool:
    """Return True if the standby streams from the leader and replays the leader's timeline.

    A mark of divergence then refers to an earlier leader.
    """
    leader = _primary(cluster) if cluster is not None else None
    if leader is None or status.receiver is None or status.timeline != leader.timeline:
        return False
    sender = status.receiver.sender_host, str(status.receiver.sender_port)
    is_streaming = status.is_standby and status.replication_state == "streaming"
    return is_streaming and sender == host_and_port(leader.conn_url or "")
