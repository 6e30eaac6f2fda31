"""Infer when a leader without a journal accepted writes, from the other members'
journals.

The leader's host may be down, or it may run a program that writes no journal, such as
Patroni.
"""

from collections.abc import Iterable, Iterator
from itertools import pairwise

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.dcs_changes import LeaderElected, MemberLeft
from regnal.messages.frozen import replace
from regnal.messages.observer import POLL_INTERVAL
from regnal.messages.postgres import PostgresPromoted, ReplicationEnded
from regnal.messages.probes import PeersProbed
from regnal.messages.takeover import LeaderFellSilent
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.heartbeats import (
    find_final_heartbeat,
    was_taken_over_in_silence,
)
from regnal.replay.evidence.polled_roles import (
    find_polled_interruptions,
    list_probed_roles,
)
from regnal.replay.evidence.published_hangs import exclude_published_hangs
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.write_interval import WriteInterval


def infer_write_intervals(
    evidence: Evidence, term: LeadershipTerm
) -> Iterator[WriteInterval]:
    """Yield the writable intervals of the term's leader, as inferred from other
    members.
    """
    if not (_was_never_promoted(evidence, term) or _was_never_started(evidence, term)):
        whole = _infer_whole_interval(evidence, term)
        for interval in _split_at_restarts(evidence, whole):
            for part in exclude_published_hangs(evidence, interval):
                yield from _exclude_standby_leadership(evidence, part)


def _exclude_standby_leadership(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[WriteInterval]:
    """Yield the parts of the interval in which the member did not lead a standby cluster."""
    member = interval.member
    first = evidence.last_status(member, interval.since)
    role = None if first is None else first.role
    since = None if role == "standby_leader" else interval.since
    primary_at = since if role == "primary" else None
    for status in evidence.published.get(member, ()):
        if not interval.since < status.timestamp <= interval.until:
            continue
        if status.role == "primary":
            since = status.timestamp if since is None else since
            primary_at = status.timestamp
        elif status.role == "standby_leader":
            if since is not None and primary_at is not None:
                yield WriteInterval(member, since, primary_at, "last_sign")
            since = primary_at = None
    if since is not None:
        yield replace(interval, since=since)


def _was_never_promoted(evidence: Evidence, term: LeadershipTerm) -> bool:
    """Return True if a standby held the lease, and nothing shows that it was promoted.

    It may have been lost first, or its promotion may have failed or been rejected.
    """
    ended = evidence.end if term.ended is None else term.ended
    before = evidence.last_status(term.holder, term.started)
    last = evidence.last_status(term.holder, ended)
    if last is None or last.role not in ("replica", "promoted"):
        return False
    if before is not None and before.role == "primary":
        return False
    if any(
        status.role == "primary" and term.started <= status.timestamp <= ended
        for status in evidence.published[term.holder]
    ):
        return False
    return evidence.promoted_at(term.holder, term.started, ended) is None


def _was_never_started(evidence: Evidence, term: LeadershipTerm) -> bool:
    """Return True if the leader published during its term, but never a running server."""
    ended = evidence.end if term.ended is None else term.ended
    before = evidence.last_status(term.holder, term.started)
    states = {
        status.state
        for status in evidence.published.get(term.holder, ())
        if term.started < status.timestamp <= ended
    }
    return (
        before is not None and bool(states) and "running" not in {before.state, *states}
    )


def join_uninterrupted(
    evidence: Evidence, intervals: Iterable[WriteInterval]
) -> Iterator[WriteInterval]:
    """Join consecutive inferred intervals of one member, unless something shows that its
    PostgreSQL stopped between them. A leader key that is created again does not.
    """
    last: WriteInterval | None = None
    for interval in intervals:
        if last is not None and is_continued(evidence, last, interval):
            last = replace(interval, since=last.since)
            continue
        if last is not None:
            yield last
        last = interval
    if last is not None:
        yield last


def is_continued(
    evidence: Evidence, before: WriteInterval, after: WriteInterval
) -> bool:
    """Return True if nothing shows that the member's PostgreSQL stopped in between."""
    if not evidence.is_same_server(before.member, after.member):
        return False
    if before.end_evidence in ("standbys", "silent"):
        return False
    since, until = before.until, after.since
    if evidence.first(since, until, PostgresPromoted) is not None:
        return False
    has_lost_stream = evidence.first(since, until, ReplicationEnded) is not None
    if has_lost_stream:
        # Patroni's standbys disconnect while there is no leader key, so later records decide.
        until += MAX_PUBLISH_DELAY
        if evidence.promoted_at(before.member, since, until) is not None or any(
            list(evidence.overlapping(member, "store", "unreachable", since, until))
            for member in evidence.members
        ):
            return False
    statuses = [
        status
        for status in evidence.published.get(before.member, ())
        if since <= status.timestamp <= until
    ]
    if has_lost_stream and not any(one.timestamp > after.since for one in statuses):
        return False
    return all((one.role, one.state) == ("primary", "running") for one in statuses)


def _infer_whole_interval(evidence: Evidence, term: LeadershipTerm) -> WriteInterval:
    since = _find_promotion_time(evidence, term)
    if term.ended is None:
        if (lost := find_unresolved_loss(evidence, term.holder, since)) is not None:
            return WriteInterval(term.holder, since, lost, "standbys")
        return WriteInterval(term.holder, since, evidence.end, "open")
    stopping, streams = (
        find_stopping_time(evidence, term),
        _find_stream_loss(evidence, term, since),
    )
    whole = WriteInterval(term.holder, since, term.ended, "key")
    resumed_at = max(
        (resumed for _, resumed in _find_interruptions(evidence, whole)), default=None
    )
    if resumed_at is not None and streams is not None and streams < resumed_at:
        streams = None  # from an earlier, resolved interruption
    if stopping is not None and (streams is None or stopping < streams):
        return WriteInterval(term.holder, since, max(since, stopping), "last_sign")
    if streams is not None:
        return WriteInterval(term.holder, since, max(since, streams), "standbys")
    last_alive = estimate_last_alive(evidence, term)
    if last_alive is not None:
        ran = since if resumed_at is None else resumed_at
        last_alive = _allow_for_extended_lease(evidence, term, last_alive)
        ran = max(ran, last_alive, find_late_wal(evidence, term) or since)
        return WriteInterval(term.holder, since, ran, "last_sign")
    streams = _find_stream_loss_after(evidence, term.holder, term.ended)
    if streams is not None:
        return WriteInterval(term.holder, since, streams, "standbys")
    return WriteInterval(term.holder, since, term.ended, "key")


def _allow_for_extended_lease(
    evidence: Evidence, term: LeadershipTerm, last_alive: Timestamp
) -> Timestamp:
    """Return the leader's last publication if it is shortly before the estimate `last_alive`.

    A DCS can restart all TTLs after an outage that is too short for any member to notice.
    """
    status = evidence.last_status(term.holder, last_alive + KEY_EXPIRY_TOLERANCE)
    if status is None or find_final_heartbeat(evidence, term) is not None:
        return last_alive
    is_recent = 0 < last_alive - status.timestamp < DEFAULT_TTL
    return status.timestamp if is_recent else last_alive


def find_late_wal(evidence: Evidence, term: LeadershipTerm) -> Timestamp | None:
    """Return the last time after which a standby still received WAL from a leader whose daemon
    had ceased to renew the key. Return None if the standbys' positions show no such time.
    """
    last_alive = estimate_last_alive(evidence, term)
    if term.ended is None or last_alive is None:
        return None
    cycle = evidence.settings(evidence.members[0], term.ended).get("loop_wait")
    since = last_alive + (cycle or MAX_PUBLISH_DELAY) + KEY_EXPIRY_TOLERANCE
    # Without any stream, a standby may be replaying the archive.
    return max(
        (
            earlier.timestamp
            for member, statuses in evidence.published.items()
            for earlier, later in pairwise(statuses)
            if member != term.holder
            and since < earlier.timestamp
            and later.timestamp <= term.ended
            and (earlier.role, earlier.state)
            == (later.role, later.state)
            == ("replica", "running")
            and earlier.lsn is not None
            and later.lsn is not None
            and later.lsn > earlier.lsn
            and any(
                evidence.state(one, "replication", later.timestamp) == "streaming"
                for one in evidence.members
            )
        ),
        default=None,
    )


def find_unresolved_loss(
    evidence: Evidence, leader: MemberName, since: Timestamp
) -> Timestamp | None:
    """Return when a leader that still has its key was lost, or None if it was not. No recorded
    standby streams from it any longer, and its daemon did not respond to the last probe.
    """
    streams = [
        spans[-1]
        for member in evidence.members
        if member != leader and (spans := evidence.spans_of(member, "replication"))
    ]
    lost = [one.since for one in streams if one.state == "ended" and one.since > since]
    if not lost or any(one.state == "streaming" for one in streams):
        return None
    responses = [
        peer.answered
        for probe in evidence.between(max(lost), evidence.end, PeersProbed)
        for peer in probe.content.peers
        if peer.name == leader
    ]
    if not responses or responses[-1]:
        return None
    return _date_final_loss(evidence, leader, lost, evidence.end)


def _date_final_loss(
    evidence: Evidence, leader: MemberName, lost: list[Timestamp], until: Timestamp
) -> Timestamp | None:
    """Return when the last streams began to end together, or None if none ended or a later
    probe found a running primary.
    """
    if not lost or _has_outlived_stream(evidence, leader, max(lost), until):
        return None
    return min(one for one in lost if one > max(lost) - KEY_EXPIRY_TOLERANCE)


def find_final_stream_end(
    evidence: Evidence, leader: MemberName, since: Timestamp, until: Timestamp
) -> Timestamp | None:
    """Return the first end of a stream after which no probe found a running primary, or None."""
    ends = (one.timestamp for one in evidence.between(since, until, ReplicationEnded))
    return next(
        (at for at in ends if not _has_outlived_stream(evidence, leader, at, until)),
        None,
    )


def _has_outlived_stream(
    evidence: Evidence, leader: MemberName, ended: Timestamp, until: Timestamp
) -> bool:
    probes = list_probed_roles(evidence, leader, ended + JOINT_EXIT_TOLERANCE, until)
    return any(is_primary for _, is_primary in probes)


def _find_stream_loss_after(
    evidence: Evidence, leader: MemberName, key_lost: Timestamp
) -> Timestamp | None:
    """Return when the standbys lost their streams between the loss of the key and the
    promotion of another member, or None. A primary can outlive its key. If the leader had
    released the key because PostgreSQL was stopped, an observer sees the loss just after that.
    """
    soon = key_lost + POLL_INTERVAL
    status = evidence.last_status(leader, soon)
    is_stopped = status is not None and status.state == "stopped"
    promoted = min(
        (
            span.since
            for member in evidence.members
            if member != leader
            for span in evidence.spans_of(member, "postgres")
            if span.state == "primary" and 0 < span.since - key_lost < DEFAULT_TTL
        ),
        default=soon if is_stopped else key_lost,
    )
    if any(
        elected.content.member == leader
        for elected in evidence.between(key_lost, promoted, LeaderElected)
    ):
        return None  # The promotion ended a later term.
    return find_final_stream_end(evidence, leader, key_lost, promoted)


def _split_at_restarts(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[WriteInterval]:
    """Split a writable interval at each PostgreSQL restart within the same term.

    A restart shows in the member's published state, together with ended replication
    streams.
    """
    since = whole.since
    for ended, resumed_at in _find_interruptions(evidence, whole):
        if since < ended < resumed_at <= whole.until:
            yield WriteInterval(whole.member, since, ended, "standbys")
            since = resumed_at
    yield WriteInterval(whole.member, since, whole.until, whole.end_evidence)


def _find_interruptions(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[tuple[Timestamp, Timestamp]]:
    """Yield the start and end times of each interruption of the primary, in order."""
    published = list(_find_published_interruptions(evidence, whole))
    polled = [
        (since, until)
        for since, until in find_polled_interruptions(evidence, whole)
        if not any(start < until and since < end for start, end in published)
    ]
    yield from sorted((*published, *polled))


def _find_published_interruptions(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[tuple[Timestamp, Timestamp]]:
    down_since: Timestamp | None = None
    ran = whole.since
    for status in evidence.published.get(whole.member, ()):
        if not whole.since < status.timestamp <= whole.until:
            continue
        if status.state != "running" or (down_since and status.role == "replica"):
            down_since = status.timestamp if down_since is None else down_since
        elif down_since is not None:
            streams = evidence.first(
                max(ran, down_since - MAX_PUBLISH_DELAY),
                status.timestamp,
                ReplicationEnded,
            )
            if streams is not None:
                yield min(down_since, streams.timestamp), status.timestamp
            down_since = None
        if (
            status.state == "running" and status.lsn is not None
        ):  # PostgreSQL responded then
            ran = status.timestamp


MAX_PUBLISH_DELAY: Seconds = 10.0
"""Time within which a member publishes a change of PostgreSQL's state (one HA cycle)."""


def _find_promotion_time(evidence: Evidence, term: LeadershipTerm) -> Timestamp:
    """Return when the leader was promoted, which can be later than it acquired the key.

    The time comes from the history key or its published role, or else is the start of
    the term.
    """
    ended = evidence.end if term.ended is None else term.ended
    before = evidence.last_status(term.holder, term.started)
    published = next(
        (
            status.timestamp
            for status in evidence.published.get(term.holder, ())
            if term.started <= status.timestamp <= ended and status.role == "primary"
        ),
        None,
    )
    # A leader that was demoted and promoted again has several entries in the history.
    if published is not None:
        ended = min(ended, published + KEY_EXPIRY_TOLERANCE)
    if (promoted := evidence.promoted_at(term.holder, term.started, ended)) is not None:
        return promoted
    if before is None or before.role == "primary" or published is None:
        return term.started
    return published


def find_stopping_time(evidence: Evidence, term: LeadershipTerm) -> Timestamp | None:
    """Return when the leader published `stopping` before its term ended, or None if it
    did not.
    """
    if term.ended is None:
        return None
    status = evidence.last_status(term.holder, term.ended)
    if (
        status is None
        or status.state not in SHUTDOWN_STATES
        or status.timestamp < term.started
    ):
        return None
    for earlier in reversed(evidence.published[term.holder]):
        if earlier.timestamp <= status.timestamp and earlier.state in SHUTDOWN_STATES:
            status = earlier
        elif earlier.timestamp < status.timestamp:
            break
    # After a crash the state also becomes `stopped`, but without `stopping` before it.
    return status.timestamp if status.state == "stopping" else None


SHUTDOWN_STATES = ("stopping", "stopped")
"""Published member states during a clean shutdown of PostgreSQL (docs/wire-contract.md
1.1).
"""


def estimate_last_alive(evidence: Evidence, term: LeadershipTerm) -> Timestamp | None:
    """Estimate when the leader was last alive, or return None if there is no evidence.

    This is its final heartbeat, or else the last renewal of its
    keys. Its published statuses are not used as the time, because they may have been
    recorded late.
    """
    if term.ended is None:
        return None
    last_heartbeat = _find_start_of_silence(evidence, term)
    if last_heartbeat is not None:
        return last_heartbeat
    lease = next(
        (
            float(ttl)
            for member in evidence.members
            if (ttl := evidence.settings(member, term.ended).get("ttl"))
        ),
        None,
    )
    if lease is None:
        return None
    has_left = any(
        gone.content.member == term.holder
        for gone in evidence.between(
            term.ended - KEY_EXPIRY_TOLERANCE,
            term.ended + KEY_EXPIRY_TOLERANCE,
            MemberLeft,
        )
    )
    # In some DCS implementations, a member's own key outlives its lease.
    was_alive = any(
        term.ended - lease / 2 < status.timestamp < term.ended + KEY_EXPIRY_TOLERANCE
        for status in evidence.published.get(term.holder, ())
    )
    is_known = term.holder in evidence.published
    if has_left or (is_known and not was_alive):
        return min(term.ended - lease, _find_last_sight(evidence, term.ended))
    return None


def _find_last_sight(evidence: Evidence, key_lost: Timestamp) -> Timestamp:
    """Return the last time before `key_lost` at which the DCS responded to any member.

    A key that is missing when the DCS responds again can have expired at any time before.
    """
    sights = []
    for member in evidence.members:
        if not evidence.covers(member, key_lost):
            continue
        if earlier := _find_end_of_previous_run(evidence, member, key_lost):
            sights.append(earlier)
            continue
        outages = evidence.overlapping(
            member, "store", "unreachable", key_lost - KEY_EXPIRY_TOLERANCE, key_lost
        )
        span = next(iter(outages), None)
        report = span and evidence.first(
            span.since, span.since, StoreUnreachable, member=member
        )
        sights.append(
            report.timestamp - report.content.unanswered_for if report else key_lost
        )
    return max(sights, default=key_lost)


def _find_end_of_previous_run(
    evidence: Evidence, member: MemberName, at: Timestamp
) -> Timestamp | None:
    """Return the end of the member's previous run if the current one has only just started."""
    for earlier, run in pairwise(evidence.runs[member]):
        if 0 <= at - run.started <= KEY_EXPIRY_TOLERANCE:
            return earlier.last
    return None


def _find_start_of_silence(
    evidence: Evidence, term: LeadershipTerm
) -> Timestamp | None:
    """Return the earliest time at which the leader's heartbeats can have ended for good, or None
    if no standby missed them. One that began to listen later has recorded no heartbeat.
    """
    assert term.ended is not None
    beat = find_final_heartbeat(evidence, term)
    # Only the successor records that a takeover is due.
    silence = evidence.first(
        term.ended - KEY_EXPIRY_TOLERANCE, term.ended, LeaderFellSilent
    )
    if beat is not None or not (
        silence or was_taken_over_in_silence(evidence, term.started, term.ended)
    ):
        return beat
    ttl = evidence.settings(evidence.members[0], term.ended).get("ttl", DEFAULT_TTL)
    status = evidence.last_status(term.holder, term.ended)
    return max(term.ended - ttl, status.timestamp if status else term.started)


JOINT_EXIT_TOLERANCE: Seconds = 1.0
"""Time by which the last heartbeat can follow the end of a stream if the guard and
PostgreSQL were terminated together.
"""

DEFAULT_TTL: Seconds = 30.0

KEY_EXPIRY_TOLERANCE: Seconds = 3.0
"""Maximum difference between the expiration times of two keys that were renewed
together.
"""


def _find_stream_loss(
    evidence: Evidence, term: LeadershipTerm, promoted_at: Timestamp
) -> Timestamp | None:
    """Return when the standbys finally lost their streams from this leader, or None.

    A loss counts if the stream did not resume, or if it came after the leader's last
    sign of life. A much earlier loss on one standby is ignored if others kept
    streaming.
    """
    assert term.ended is not None
    if (heartbeat := _find_start_of_silence(evidence, term)) is not None:
        # Once they have noticed the silence, the standbys disconnect on purpose.
        silent = evidence.first(heartbeat, term.ended, LeaderFellSilent)
        until = heartbeat if silent is None else silent.timestamp
        since = max(promoted_at, heartbeat - JOINT_EXIT_TOLERANCE)
        broke = evidence.first(since, until, ReplicationEnded)
        return None if broke is None else broke.timestamp
    last_alive = estimate_last_alive(evidence, term)
    # A stream that resumed shows no outage if the same leader continued without a promotion.
    later = term.ended + MAX_PUBLISH_DELAY
    has_continued = evidence.promoted_at(
        term.holder, term.ended, later
    ) is None and any(
        (status.role, status.state) == ("primary", "running")
        for status in evidence.published.get(term.holder, ())
        if term.ended < status.timestamp <= later
    )
    lost, is_streamed_from = [], False
    for member in evidence.members:
        at = [
            s for s in evidence.spans_of(member, "replication") if s.since < term.ended
        ]
        # A stream that ended before the promotion came from the previous leader.
        ended = [s.since for s in at if s.state == "ended" and s.since > promoted_at]
        is_lost = bool(at) and at[-1].state == "ended"
        is_later = bool(ended) and last_alive is not None and ended[-1] > last_alive
        if ended and (is_lost or (is_later and not has_continued)):
            lost.append(ended[-1])
        is_streamed_from |= bool(at) and at[-1].state == "streaming"
    if is_streamed_from and last_alive is not None:
        lost = [timestamp for timestamp in lost if timestamp >= last_alive]
    return _date_final_loss(evidence, term.holder, lost, term.ended)
