"""Determine when each member's PostgreSQL accepted writes, and from which evidence.

A daemon that died could not record when its PostgreSQL stopped. That time is then
inferred from its standbys, its guard or its next run. For a member without a journal,
the leader key shows when it was the leader and so may have accepted writes.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise, zip_longest
from math import inf

from regnal.messages.base import MemberName, Seconds
from regnal.messages.dcs_changes import LeaderElected
from regnal.messages.fencing import GuardFenced
from regnal.messages.frozen import frozen, replace
from regnal.messages.host import STALL_RESOLUTION, StallNoticed
from regnal.messages.lease import LeaderAcquired
from regnal.messages.postgres import PostmasterExited, ReplicationEnded
from regnal.messages.takeover import TakeoverDue
from regnal.replay.evidence.decoding import BackendCrashed
from regnal.replay.evidence.evidence import (
    Evidence,
    MemberEvent,
    RunSpan,
    StateSpan,
    Timestamp,
)
from regnal.replay.evidence.heartbeats import PUBLISH_TOLERANCE, find_last_heartbeat
from regnal.replay.evidence.inferred_terms import (
    KEY_EXPIRY_TOLERANCE,
    find_final_stream_end,
    find_late_wal,
    find_unresolved_loss,
    infer_write_intervals,
    is_continued,
    join_uninterrupted,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.write_interval import EndEvidence, WriteInterval

MAX_FENCING_DELAY: Seconds = 1.0
"""Maximum fencing delay of a guard on a running host.

The guard only waits and its memory is locked, so a longer delay means that the host
stalled.
"""

STREAM_END_WINDOW: Seconds = 90.0
"""Time after a leader's last record in which an ended stream can still mark its
failure.

It covers one lease plus one HA cycle.
"""


def find_write_intervals(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> tuple[WriteInterval, ...]:
    """Return the intervals in which members accepted writes, in chronological order."""
    found = [
        interval
        for member in evidence.members
        for whole in _find_primary_intervals(evidence, member)
        for interval in _keep_responsive_parts(
            evidence, _truncate_at_host_stall(evidence, whole)
        )
    ]
    inferred = (
        interval
        for term in terms
        if not _has_journal_of(evidence, term)
        for interval in infer_write_intervals(evidence, term)
    )
    for interval in join_uninterrupted(evidence, inferred):
        found = _add_after_journal(interval, found)
    for term in terms:
        found = _add_start_of_term(evidence, term, found)
        found = [_extend_to_late_wal(evidence, term, one) for one in found]
        found = _add_later_restarts(evidence, term, found)
        found += _infer_end_of_term(evidence, term)
    ordered = sorted(found, key=lambda interval: interval.since)
    return tuple(_join_renamed(evidence, ordered))


def _join_renamed(
    evidence: Evidence, intervals: Sequence[WriteInterval]
) -> Iterator[WriteInterval]:
    """Join the intervals of a primary that kept running while its member was renamed."""
    since = None
    for before, after in zip_longest(intervals, intervals[1:]):
        since = before.since if since is None else since
        is_renamed = after is not None and after.member != before.member
        has_stopped = before.end_evidence in ("observed", "fenced")
        if has_stopped or not is_renamed or not is_continued(evidence, before, after):
            yield replace(before, since=since)
            since = None


def _add_after_journal(
    inferred: WriteInterval, found: list[WriteInterval]
) -> list[WriteInterval]:
    """Add an inferred interval. If the member's journal ends just before it with a running
    primary, the two are one interval.
    """
    for own in found:
        if (own.member, own.end_evidence) == (inferred.member, "last_record") and (
            0 <= inferred.since - own.until <= KEY_EXPIRY_TOLERANCE
        ):
            others = (one for one in found if one is not own)
            return [*others, replace(inferred, since=own.since)]
    return [*found, inferred]


def _extend_to_late_wal(
    evidence: Evidence, term: LeadershipTerm, interval: WriteInterval
) -> WriteInterval:
    """Extend an interval past the end of its member's journal if the standbys still
    received WAL. PostgreSQL can outlive the process that writes the journal.
    """
    if (interval.member, interval.end_evidence) != (term.holder, "last_record"):
        return interval
    if interval.until < term.started or evidence.covers(term.holder, term.ended or inf):
        return interval
    late = find_late_wal(evidence, term)
    if late is None or late <= interval.until:
        return interval
    return replace(interval, until=late, end_evidence="last_sign")


def _add_start_of_term(
    evidence: Evidence, term: LeadershipTerm, found: list[WriteInterval]
) -> list[WriteInterval]:
    """Add the inferred part of a term that precedes its leader's journal, or lies in a gap.

    The start of the records would otherwise be taken for the end of an outage.
    """
    runs = evidence.runs.get(term.holder, ())
    run = evidence.run_at(term.holder, term.started)
    if run is not None and run.run.end == "missing" and run.last < term.started:
        runs = runs[runs.index(run) + 1 :]
    if not _has_journal_of(evidence, term) or runs[0].started <= term.started:
        return found
    first = find_first_state(evidence, runs[0])
    if first is None:
        return [*found, *infer_write_intervals(evidence, term)]
    earlier = [
        one
        for one in infer_write_intervals(evidence, term)
        if one.since < runs[0].started
    ]
    if not earlier:
        return found
    *complete, last = earlier
    for own in found:
        if (own.member, own.since) == (term.holder, first.since) and (
            last.until >= own.since or is_continued(evidence, last, own)
        ):
            others = (one for one in found if one is not own)
            return [*others, *complete, replace(own, since=last.since)]
    if last.until > first.since:
        last = WriteInterval(last.member, last.since, first.since, "key")
    return [*found, *complete, last]


def _add_later_restarts(
    evidence: Evidence, term: LeadershipTerm, found: list[WriteInterval]
) -> list[WriteInterval]:
    """Add the restarts that other members saw after the leader's journal had ended with a
    running primary. An early copy of that journal would otherwise hide them.
    """
    run = evidence.run_at(term.holder, term.ended or evidence.end)
    if run is None or evidence.run_after(run) or not _has_journal_of(evidence, term):
        return found
    own = next(
        (o for o in found if o.member == term.holder and o.since < run.last <= o.until),
        None,
    )
    if own is None or evidence.state(term.holder, "postgres", run.last) != "primary":
        return found
    inferred = [i for i in infer_write_intervals(evidence, term) if i.until >= run.last]
    if len(inferred) < 2:
        return found
    first, *later = inferred
    others = (one for one in found if one is not own)
    return [*others, replace(first, since=own.since), *later]


def _infer_end_of_term(
    evidence: Evidence, term: LeadershipTerm
) -> Iterator[WriteInterval]:
    """Yield the rest of a term whose leader's journal ends while it has no primary, from
    the time at which other members saw it publish a running primary.

    The outage would otherwise seem to last as long as the other journals.
    """
    ended = evidence.end if term.ended is None else term.ended
    run = evidence.run_at(term.holder, ended)
    if run is None or not _has_journal_of(evidence, term):
        return
    if evidence.state(term.holder, "postgres", run.last) == "primary":
        return
    # A status that was sent just before the last record is seen after it.
    before, since = (
        evidence.last_status(term.holder, run.last),
        run.last + PUBLISH_TOLERANCE,
    )
    statuses = evidence.published.get(term.holder, ())
    if evidence.state(term.holder, "store", run.last) != "reachable":
        # The first status that others read after a DCS outage can be from before it.
        before = next((one for one in statuses if one.timestamp > since), None)
        since = since if before is None else before.timestamp
    resumed = min(
        (
            status.timestamp
            for status in statuses
            if since < status.timestamp <= ended
            and (status.role, status.state) == ("primary", "running")
            # An unchanged member key may date from before the failure.
            and (
                before is None
                or (before.state, before.lsn) != (status.state, status.lsn)
                or before.role != status.role
            )
        ),
        default=ended,
    )
    for interval in infer_write_intervals(evidence, term):
        if interval.until > resumed and resumed < ended:
            yield replace(interval, since=max(interval.since, resumed))


@frozen
class SplitBrain:
    """A split-brain interval: two members accepted writes at once, violating safety
    invariant 1.
    """

    members: tuple[MemberName, MemberName]
    since: Timestamp
    until: Timestamp


def close_recorded_intervals(
    intervals: Sequence[WriteInterval], evidence: Evidence
) -> list[WriteInterval]:
    """Return the intervals, with each one whose end its member's journal lacks cut at the
    last record, up to which the member is known to have been a primary.
    """
    closed = []
    for one in intervals:
        is_unrecorded = one.end_evidence in (
            "open",
            "last_record",
            "standbys",
            "last_beat",
        )
        runs = [r for r in evidence.runs.get(one.member, ()) if r.started < one.until]
        if is_unrecorded and runs and evidence.covers(one.member, one.since):
            until = min(one.until, runs[-1].last)
            closed.append(replace(one, until=until, end_evidence="observed"))
        else:
            closed.append(one)
    return closed


def find_split_brains(intervals: Sequence[WriteInterval]) -> tuple[SplitBrain, ...]:
    """Return the split-brain intervals, using only intervals whose end was observed or
    fenced.
    """
    certain = [one for one in intervals if one.end_evidence in ("observed", "fenced")]
    return tuple(
        SplitBrain((one.member, other.member), other.since, min(one.until, other.until))
        for index, one in enumerate(certain)
        for other in certain[index + 1 :]
        if other.member != one.member and other.since < one.until - CLOCK_ERROR
    )


MAX_CLOCK_SHIFT: Seconds = 60.0
"""Maximum shift between the wall clock and the boot clock within one boot."""

CLOCK_ERROR: Seconds = 0.05
"""An overlap shorter than this may be a clock alignment error, and is ignored."""


def _has_journal_of(evidence: Evidence, term: LeadershipTerm) -> bool:
    """Return True if the leader's own journal covers at least part of the term."""
    ended = evidence.end if term.ended is None else term.ended
    return any(
        run.started <= ended and run.last >= term.started
        for run in evidence.runs.get(term.holder, ())
    )


def _find_primary_intervals(
    evidence: Evidence, member: MemberName
) -> Iterator[WriteInterval]:
    """Yield the intervals in which the member ran a primary.

    Adjoining intervals are merged, because a restarted daemon can adopt a running
    primary.
    """
    last: WriteInterval | None = None
    for span in evidence.spans_of(member, "postgres"):
        if span.state != "primary" or _is_replaced_primary(evidence, span):
            continue
        interval = _build_interval(evidence, span)
        # A daemon that has stalled records a crash and its recovery at the same time.
        crash = evidence.first(span.since, span.since, BackendCrashed, member=member)
        if last is not None and interval.since <= last.until and crash is None:
            interval = WriteInterval(
                member, last.since, interval.until, interval.end_evidence
            )
        elif last is not None:
            yield last
        last = interval
    if last is not None:
        yield last


def _keep_responsive_parts(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[WriteInterval]:
    """Yield the parts of the interval in which neither PostgreSQL hung nor its host slept."""
    member, since = whole.member, whole.since
    pauses: list[tuple[Timestamp, Timestamp, EndEvidence]] = [
        (span.since, evidence.end if span.until is None else span.until, "silent")
        for span in evidence.spans_of(member, "service")
        if span.state == "silent"
    ]
    pauses += [
        (stall.timestamp - get_stall_duration(stall), stall.timestamp, "still")
        for stall in evidence.between(since, evidence.end, StallNoticed, member=member)
        if stall.content.suspended > MAX_FENCING_DELAY
    ]
    for began, ended, end_evidence in sorted(pauses):
        if since < began < whole.until:
            yield WriteInterval(member, since, began, end_evidence)
        if whole.since < began < whole.until:
            # A primary that is demoted as soon as its host resumes has served no client.
            is_final = (
                end_evidence == "still" and whole.until - ended < MAX_FENCING_DELAY
            )
            since = whole.until if is_final else max(since, ended)
    # A primary that is stopped as soon as it runs has served no client either.
    is_stopped = evidence.state(member, "postgres", whole.until) == "stopping"
    if whole.until - since > (CLOCK_ERROR if is_stopped else 0):
        yield replace(whole, since=since)


def _truncate_at_host_stall(evidence: Evidence, whole: WriteInterval) -> WriteInterval:
    """Truncate the interval at an observer's stall during which a new leader was
    elected.

    Such a stall is taken to have affected the whole host. For a Regnal daemon, the
    guard provides this evidence instead.
    """
    if not evidence.histories[whole.member].is_observed:
        return whole
    for stall in evidence.between(
        whole.since, whole.until, StallNoticed, member=whole.member
    ):
        started = stall.timestamp - get_stall_duration(stall)
        elected = evidence.first(started, stall.timestamp, LeaderElected)
        if started > whole.since and elected is not None:
            return _end_before_stall(whole.member, whole.since, started)
    return whole


def _build_interval(evidence: Evidence, span: StateSpan) -> WriteInterval:
    run = evidence.run_at(span.member, span.since)
    if run is None:  # the run's start record is damaged
        until = evidence.end if span.until is None else span.until
        return WriteInterval(span.member, span.since, until, "last_record")
    if span.until is not None and span.until <= run.last:
        return _build_observed_interval(evidence, span, span.until)
    following = evidence.run_after(run)
    if (
        following is not None
        and has_adopted_primary(evidence, following)
        and not _was_taken_over(evidence, run, following)
    ):
        adopted = find_first_state(evidence, following)
        assert adopted is not None
        return WriteInterval(span.member, span.since, adopted.since, "observed")
    until = evidence.end if following is None else following.started
    fenced = _build_fenced_interval(evidence, span, until)
    if fenced is not None:
        return fenced
    may_continue = run.run.end == "open" or evidence.histories[span.member].is_observed
    is_still_primary = may_continue and _is_still_leader(evidence, run)
    if following is None and (is_still_primary or _was_left_in_pause(evidence, run)):
        since = max(span.since, run.last - KEY_EXPIRY_TOLERANCE)
        if (lost := find_unresolved_loss(evidence, span.member, since)) is not None:
            return WriteInterval(span.member, span.since, lost, "standbys")
        return WriteInterval(span.member, span.since, evidence.end, "open")
    streams = _find_first_stream_end(evidence, span, run, until)
    if streams is not None:
        return WriteInterval(span.member, span.since, streams, "standbys")
    heartbeat = find_last_heartbeat(evidence, span.member, run.last, until)
    if heartbeat is not None:
        return WriteInterval(span.member, span.since, heartbeat, "last_beat")
    return WriteInterval(span.member, span.since, run.last, "last_record")


def _build_observed_interval(
    evidence: Evidence, span: StateSpan, until: Timestamp
) -> WriteInterval:
    """Build an interval whose end the daemon recorded.

    The guard's fencing time takes precedence, because a frozen daemon notices the end
    late. Without it, a postmaster that has exited during a stall is known to have run only
    until the stall began. `_truncate_at_host_stall` handles an observer's stall.
    """
    if fenced := _build_fenced_interval(evidence, span, until):
        return fenced
    awake = until - MAX_FENCING_DELAY
    # A resumed daemon can start a demotion before it records the exit and its stall.
    noticed_by = until + MAX_FENCING_DELAY
    stall = evidence.first(awake, noticed_by, StallNoticed, member=span.member)
    exited = evidence.first(awake, noticed_by, PostmasterExited, member=span.member)
    is_observed = evidence.histories[span.member].is_observed
    if stall and exited and not exited.content.expected and not is_observed:
        started = stall.timestamp - get_stall_duration(stall)
        if elected := evidence.first(started, noticed_by, LeaderElected):
            if lost := find_final_stream_end(
                evidence, span.member, started, elected.timestamp - MAX_FENCING_DELAY
            ):
                return WriteInterval(span.member, span.since, lost, "standbys")
            return WriteInterval(
                span.member, span.since, max(started, span.since), "last_record"
            )
    return WriteInterval(span.member, span.since, until, "observed")


def _was_left_in_pause(evidence: Evidence, run: RunSpan) -> bool:
    """Return True if the daemon stopped during a pause, and nothing shows since then that its
    primary has ended or been replaced. The key expires, but PostgreSQL keeps running.
    """
    return (
        run.run.end == "stopped"
        and evidence.state(run.member, "paused", run.last) == "paused"
        and evidence.first(run.last, evidence.end, ReplicationEnded, LeaderElected)
        is None
    )


def _is_still_leader(evidence: Evidence, run: RunSpan) -> bool:
    """Return True if no member saw the leader key change hands or vanish after this
    run.
    """
    return not any(
        change.since > run.last and change.state not in (run.member, "unknown")
        for other in evidence.members
        for change in evidence.spans_of(other, "leader")
    )


def has_adopted_primary(evidence: Evidence, run: RunSpan) -> bool:
    """Return True if this run found a running primary, and nothing shows that it is another
    process than the one that the previous run left.
    """
    first = find_first_state(evidence, run)
    if first is None or first.state != "primary":
        return False
    return not any(
        earlier.run.boot != run.run.boot
        or earlier.run.last_postmaster not in (None, run.run.first_postmaster)
        for earlier, later in pairwise(evidence.runs[run.member])
        if later == run
    )


def find_first_state(evidence: Evidence, run: RunSpan) -> StateSpan | None:
    """Return the first known state of PostgreSQL since the start of the run, or None."""
    spans = evidence.spans_of(run.member, "postgres")
    return next(
        (s for s in spans if s.since >= run.started and s.state != "unknown"), None
    )


def _was_taken_over(evidence: Evidence, run: RunSpan, following: RunSpan) -> bool:
    """Return True if a standby took over early between two runs of the leader's daemon. A
    primary that has survived that has no synchronous standby, and acknowledges no commit.
    """
    return any(
        evidence.first(
            due.timestamp, following.started, LeaderAcquired, member=due.member
        )
        for due in evidence.between(run.last, following.started, TakeoverDue)
    )


def _is_replaced_primary(evidence: Evidence, span: StateSpan) -> bool:
    """Return True if a daemon found this primary running after an early takeover."""
    return any(
        find_first_state(evidence, following) == span
        and _was_taken_over(evidence, run, following)
        for run, following in pairwise(evidence.runs.get(span.member, ()))
    )


def _build_fenced_interval(
    evidence: Evidence, span: StateSpan, until: Timestamp
) -> WriteInterval | None:
    """Return the interval as ended by the guard, or None if the guard did not fence
    within it.

    The fencing may have been journaled by this daemon run or a later one.
    """
    for fencing in evidence.between(
        span.since, evidence.end, GuardFenced, member=span.member
    ):
        timestamp = _convert_fencing_time(evidence, span.member, fencing.content)
        if not span.since <= timestamp <= until + CLOCK_ERROR:
            continue
        late_by = fencing.content.late_by
        if late_by > MAX_FENCING_DELAY:
            return _build_stalled_interval(evidence, span, timestamp - late_by)
        return WriteInterval(span.member, span.since, timestamp, "fenced")
    return None


def _build_stalled_interval(
    evidence: Evidence, span: StateSpan, due: Timestamp
) -> WriteInterval:
    """Build the interval for a guard that fenced late, which implies that the host
    stalled.

    The interval ends at the start of the daemon's stall if one was recorded, or else at
    `due`.
    """
    for stall in evidence.between(due, evidence.end, StallNoticed, member=span.member):
        started = stall.timestamp - get_stall_duration(stall)
        if span.since <= started <= due:
            return _end_before_stall(span.member, span.since, started)
    return WriteInterval(span.member, span.since, max(span.since, due), "late")


def _end_before_stall(
    member: MemberName, since: Timestamp, stalled: Timestamp
) -> WriteInterval:
    """Return an interval that ends at the earliest time at which the stall can have begun."""
    return WriteInterval(member, since, max(since, stalled - STALL_RESOLUTION), "still")


def get_stall_duration(stall: MemberEvent[StallNoticed]) -> Seconds:
    return stall.content.missing


def _convert_fencing_time(
    evidence: Evidence, member: MemberName, fencing: GuardFenced
) -> Timestamp:
    """Convert a fencing time from the guard's boot clock to common time."""
    at, wall_us = fencing.at, fencing.wall_us
    run = evidence.runs[member][-1]
    for run in reversed(evidence.runs[member]):
        offset = run.run.wall_offset
        if wall_us is not None and abs(wall_us / 1e6 - at - offset) > MAX_CLOCK_SHIFT:
            continue
        if run.run.started.at <= at:
            break
    return evidence.clocks.to_timestamp(run.run.started._replace(at=at))


def _find_first_stream_end(
    evidence: Evidence, span: StateSpan, run: RunSpan, until: Timestamp
) -> Timestamp | None:
    """Return when the first standby lost its stream from this primary for good, or None.

    Streams that end after the leader key changed are ignored, because they belong to
    another leader. So are streams that end after `until`: a host without power closes
    no connection until it is back.
    """
    others = [member for member in evidence.members if member != span.member]
    key_gone = min(
        (
            seen.since
            for other in others
            for seen in evidence.spans_of(other, "leader")
            if seen.since > run.last and seen.state not in (span.member, "unknown")
        ),
        default=run.last + STREAM_END_WINDOW,
    )
    since, until = max(span.since, run.last - 1), min(key_gone, until)
    ended = [
        event.timestamp
        for event in evidence.between(since, until, ReplicationEnded)
        if event.member != span.member
        and not any(
            one.state == "streaming" and event.timestamp < one.since < until
            for one in evidence.spans_of(event.member, "replication")
        )
    ]
    return min(ended, default=None)
