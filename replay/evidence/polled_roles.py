"""Read from polls and probes of the REST API whether a member was a running primary.

During a DCS outage a member cannot publish its state, so only these show a demotion.
"""

from collections.abc import Iterator

from regnal.messages.base import MemberName, Seconds
from regnal.messages.observer import DaemonsAsked
from regnal.messages.postgres import ReplicationEnded
from regnal.messages.probes import PeersProbed
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.write_interval import WriteInterval

NOT_WRITABLE_STATES = ("stopping", "stopped", "starting", "restarting")

POLL_LAG: Seconds = 3.0
"""Time by which a poll can show an interruption later than a standby's stream does."""


def list_polled_roles(
    evidence: Evidence, member: MemberName, since: Timestamp, until: Timestamp
) -> Iterator[tuple[Timestamp, bool]]:
    """Yield the time of each conclusive response, and whether it shows a running primary."""
    for poll in evidence.between(since, until, DaemonsAsked):
        for daemon in poll.content.daemons:
            if daemon.name != member:
                continue
            if daemon.role == "replica" or daemon.state in NOT_WRITABLE_STATES:
                yield poll.timestamp, False
            elif daemon.role in ("primary", "master") and daemon.state == "running":
                yield poll.timestamp, True


def list_probed_roles(
    evidence: Evidence, member: MemberName, since: Timestamp, until: Timestamp
) -> list[tuple[Timestamp, bool]]:
    """Return the time of each probe of a member, and whether it found a running primary."""
    return [
        (probe.timestamp, (peer.role, peer.state) == ("primary", "running"))
        for probe in evidence.between(since, until, PeersProbed)
        for peer in probe.content.peers
        if peer.name == member
    ]


def find_polled_interruptions(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[tuple[Timestamp, Timestamp]]:
    """Yield the start and end of each interruption in which a standby also lost its stream."""
    ran: Timestamp | None = None
    down_since: Timestamp | None = None
    for at, is_primary in list_polled_roles(
        evidence, whole.member, whole.since, whole.until
    ):
        if not is_primary:
            if ran is not None and down_since is None:
                down_since = at
            continue
        if down_since is not None and (
            lost := evidence.first(down_since - POLL_LAG, at, ReplicationEnded)
        ):
            yield min(down_since, lost.timestamp), at
        ran, down_since = at, None


def find_absent_members(
    evidence: Evidence, since: Timestamp, until: Timestamp
) -> set[MemberName]:
    """Return the members whose daemons or observers were down for part of that period."""
    polls = [
        evidence.last(evidence.start, since, DaemonsAsked),
        *evidence.between(since, until, DaemonsAsked),
    ]
    return evidence.restarted_between(since, until) | {
        daemon.name
        for poll in polls
        if poll is not None
        for daemon in poll.content.daemons
        if daemon.port != "answers"
    }
