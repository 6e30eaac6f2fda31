"""Find the problem to display for a member: one that it reports itself, missing data,
missing replication, or a leader that is down.
"""

from regnal.actors.shared.stale_status import is_stale, is_unconfirmed
from regnal.actors.shared.upgrade import is_switching
from regnal.bridges.error_text import without_errno
from regnal.journal.hlc import parse_hlc
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView

STREAMING_GRACE_PERIOD: Seconds = 10.0
"""Grace period for a standby to start streaming after a state change, such as a
switchover.
"""


def member_problems(view: ClusterView, now: float) -> dict[MemberName, str]:
    """Return the description of each member's problem. `now` is the Unix time."""
    return {
        one.name: problem
        for one in view.members
        if (problem := member_problem(view, one, now))
    }


def member_problem(cluster: ClusterView, member: MemberView, now: float) -> str | None:
    """Return a description of the member's problem, or None if it has none."""
    if is_stale(cluster, member):
        return _describe_stale_status(cluster, member, now)
    leader = cluster.leader_member
    if is_unconfirmed(cluster, member.name):
        return _describe_unconfirmed(cluster, member)
    if member.trouble is not None:
        return without_errno(member.trouble)
    if leader == member:
        if is_switching(cluster):
            return None
        return _describe_stopped_leader(member) or _describe_lone_leader(
            cluster, member, now
        )
    is_empty = member.role == "uninitialized" and member.state == "stopped"
    if is_empty and (leader is None or not leader.is_running):
        return "has no data and waits for a running leader to clone"
    if leader is None:
        return None
    if member.role == "primary" and member.is_running and member.paused:
        return (
            "runs as a second primary; when the pause ends, it is demoted, and loses the "
            f"transactions that {leader.name} lacks"
        )
    streams = member.replication_state is not None or member.tags.nostream
    if streams or member.role != "replica" or _has_just_changed(member, now):
        return None
    if member.is_running and leader.is_running and leader.role == "primary":
        # Without an LSN, the daemon could not query PostgreSQL, which may be streaming.
        problem = (
            "does not stream from any member"
            if member.position
            else "has not reported its replication status"
        )
        return f"{problem}; check its daemon and PostgreSQL logs"
    return None


def key_age(member: MemberView, now: float) -> Seconds | None:
    """Return the time since the timestamp in the member's key, or None if it has none.

    The daemon was running at that time. It renews the key, and updates its WAL positions, without
    a new timestamp.
    """
    try:
        changed = parse_hlc(member.hlc or "")
    except ValueError:
        return None
    return max(0.0, now - changed.wall_us / 1e6)


def _describe_stopped_leader(leader: MemberView) -> str | None:
    """Return what the other members wait for if the leader's PostgreSQL is down."""
    if leader.state not in ("stopped", "crashed") or leader.paused:
        return None
    return (
        "holds the leader key, but its PostgreSQL is not running; if its daemon is not "
        "running either, start it, or the other members wait up to ttl for the key to expire"
    )


def _describe_lone_leader(
    cluster: ClusterView, leader: MemberView, now: float
) -> str | None:
    """Return a warning if the standbys that had followed the leader have all lost their stream.

    The key of a failed leader describes a running primary until it expires.
    """
    standbys = [
        one
        for one in cluster.members
        if one.role == "replica"
        and one.is_running
        and one.position
        and not one.tags.nostream
    ]
    if not leader.is_running or leader.role != "primary" or not standbys:
        return None
    if any(
        one.replication_state == "streaming" or one.timeline != leader.timeline
        for one in standbys
    ):
        return None
    if any(
        one.problem == "REPLICATION_REFUSED" and not one.tags.replicatefrom
        for one in standbys
    ):
        return None  # its PostgreSQL responds, and the standby shows the error
    return (
        f"no standby streams from it, so its status may be stale{_age_note(leader, now)}; "
        "check whether its host is running"
    )


def _describe_unconfirmed(cluster: ClusterView, member: MemberView) -> str:
    """Name no cause: it can be on either host, or between them."""
    text = f"the leader {cluster.leader_name} gets no confirmation of WAL from it"
    if member.trouble is not None:
        return f"{text}, and it reports: {without_errno(member.trouble)}"
    return f"{text}; check both hosts and the replication connection between them"


def _describe_stale_status(cluster: ClusterView, member: MemberView, now: float) -> str:
    return (
        f"its status is stale{_age_note(member, now)}: it dates from before {cluster.leader_name} "
        "became the leader; check whether its host and daemon are running"
    )


def _age_note(member: MemberView, now: float) -> str:
    age = key_age(member, now)
    return (
        "" if age is None else f" (unchanged for {age:.0f} s apart from WAL positions)"
    )


def _has_just_changed(member: MemberView, now: float) -> bool:
    """Return True if the member updated its key within `STREAMING_GRACE_PERIOD`, or if the key
    has no timestamp.
    """
    age = key_age(member, now)
    return age is None or age < STREAMING_GRACE_PERIOD
