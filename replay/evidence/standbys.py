"""Find minor incidents on standbys: lost replication, crashes, expired member keys and
rebuilds.
"""

from collections.abc import Iterator, Sequence

from regnal.messages.application_name import sender_key
from regnal.messages.base import MemberName, Seconds
from regnal.messages.dcs_changes import MemberJoined, MemberLeft
from regnal.messages.diverged_wal import DivergedWalKept
from regnal.messages.postgres import PostgresCloned, PostgresRewound, PostmasterExited
from regnal.messages.service import ConfirmationChanged
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.decoding import BackendCrashed
from regnal.replay.evidence.evidence import Evidence, MemberEvent, StateSpan, Timestamp
from regnal.replay.evidence.minor_incident import (
    MERGE_WINDOW,
    MinorIncident,
    build_minor_incident,
    describe_length,
    find_last_record,
    format_names,
    get_span_end,
    group_spans,
    is_shutting_down,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.upgrades import was_stopped_for_upgrade

MIN_REPORTED_INTERRUPTION: Seconds = 3.0
"""A replication interruption shorter than this is not reported as a lost standby."""


PostgresFailure = PostmasterExited | BackendCrashed


def find_unexpected_exit(
    evidence: Evidence, member: MemberName, timestamp: Timestamp
) -> MemberEvent[PostgresFailure] | None:
    """Return an unexpected exit or crash of the member's PostgreSQL near `timestamp`, or
    None.
    """
    for exited in _find_failures(
        evidence, timestamp - MERGE_WINDOW, timestamp + MERGE_WINDOW, member
    ):
        # An observer cannot see the other daemon's commands, so it treats a clean
        # shutdown as expected.
        if not (
            evidence.histories[member].is_observed and was_shut_down(exited.content)
        ):
            return exited
    return None


def was_shut_down(exited: PostgresFailure) -> bool:
    """Return True if the control file shows that PostgreSQL was shut down cleanly."""
    control = exited.control if isinstance(exited, PostmasterExited) else None
    return control is not None and control.state in (
        "shut down",
        "shut down in recovery",
    )


def _find_failures(
    evidence: Evidence,
    since: Timestamp,
    until: Timestamp,
    member: MemberName | None = None,
) -> Iterator[MemberEvent[PostgresFailure]]:
    """Yield the backend crashes and the postmaster exits that no daemon commanded."""
    found: Iterator[MemberEvent[PostgresFailure]] = evidence.between(
        since, until, PostmasterExited, BackendCrashed, member=member
    )
    for event in found:
        if isinstance(event.content, BackendCrashed) or not event.content.expected:
            yield event


def find_lost_replicas(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the minor incidents in which standbys stopped streaming for `MIN_REPORTED_INTERRUPTION` or
    longer, or crashed.
    """
    spans = [
        span
        for member in sorted({*evidence.members, *evidence.published})
        for span in _find_interruptions(evidence, member)
        if (
            get_span_end(evidence, span) - span.since >= MIN_REPORTED_INTERRUPTION
            or find_unexpected_exit(evidence, member, span.since) is not None
        )
        and not is_shutting_down(evidence, member, span.since)
        and not was_stopped_for_upgrade(
            evidence, member, span.since - MERGE_WINDOW, get_span_end(evidence, span)
        )
    ]
    for group in group_spans(evidence, spans):
        members = tuple(sorted({span.member for span in group}))
        started = group[0].since
        ended = max(get_span_end(evidence, span) for span in group)
        is_connected = all(span.state == "silent" for span in group)
        is_over = all(span.until is not None for span in group)
        yield MinorIncident(
            kind="replica_lost",
            severity="degraded",
            started=started,
            ended=ended,
            member=group[0].member,
            members=members,
            name=f"replica-{group[0].member}-{group[0].record}",
            text=f"{format_names(members)} did not {'confirm WAL' if is_connected else 'stream'} for "
            f"{describe_length(ended - started, is_over=is_over)}",
        )


def _find_interruptions(evidence: Evidence, member: MemberName) -> list[StateSpan]:
    """Return the periods without replication, dated by the primary's record if there is one.

    A silence that only the primary saw is left to other incidents if either member failed.
    """
    own = [s for s in evidence.spans_of(member, "replication") if s.state == "ended"]
    for span in _find_exits(evidence, member):
        if not any(
            one.since - MERGE_WINDOW <= span.since <= get_span_end(evidence, one)
            for one in own
        ):
            own.append(span)
    for span in _find_unconfirmed(evidence, member):
        primary, since, end = span.member, span.since, get_span_end(evidence, span)
        seen = max(since, end - MAX_QUIET_TIME)
        roles = evidence.overlapping(primary, "postgres", "primary", since, since)
        if find_last_record(evidence, primary, since) < seen or all(
            get_span_end(evidence, role) < end for role in roles
        ):
            continue
        left = evidence.between(since, end, MemberLeft)
        is_up = find_last_record(evidence, member, since) > seen or not (
            member in evidence.runs or any(one.content.member == member for one in left)
        )
        # A standby takes itself for streaming until `wal_receiver_timeout`.
        if same := next(
            (s for s in own if since - MERGE_WINDOW <= s.since <= end), None
        ):
            until = min(filter(None, (same.until, span.until)), default=None)
            own[own.index(same)] = same._replace(
                since=min(since, same.since), until=until
            )
        elif span.state == "silent" and is_up:
            own.append(span._replace(member=member))
    return own


def _find_unconfirmed(evidence: Evidence, standby: MemberName) -> Iterator[StateSpan]:
    """Yield the periods in which a primary, their `member`, recorded no confirmations."""
    span = None
    for event in evidence.between(evidence.start, evidence.end, ConfirmationChanged):
        state, at = event.content.state, event.timestamp - event.content.first_seen_ago
        if event.content.standby != sender_key(standby) or state == "unknown":
            continue
        if span and state == "confirming":
            yield span._replace(until=at)
            span = None
        elif not span and state != "confirming":
            span = StateSpan(event.member, "replication", state, at, None, event.record)
    if span:
        yield span


def _find_exits(evidence: Evidence, member: MemberName) -> Iterator[StateSpan]:
    """Yield the period from each unexpected exit of a standby until it streamed again."""
    spans = evidence.spans_of(member, "replication")
    for event in _find_failures(evidence, evidence.start, evidence.end, member):
        at = event.timestamp
        if evidence.state(member, "postgres", at - JUST_BEFORE) == "standby":
            later = (s.since for s in spans if s.state == "streaming" and s.since > at)
            until = next(later, None)
            yield StateSpan(member, "replication", "ended", at, until, event.record)


JUST_BEFORE: Seconds = 0.1


def find_expired_members(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the standbys whose member keys expired and whose journals do not explain
    why.
    """
    reported_until: dict[MemberName, Timestamp] = {}
    for left in evidence.between(evidence.start, evidence.end, MemberLeft):
        name, timestamp = left.content.member, left.timestamp
        if timestamp <= reported_until.get(name, evidence.start - 1) or any(
            term.holder == name
            and term.ended is not None
            and abs(term.ended - timestamp) < MERGE_WINDOW
            for term in terms
        ):
            continue
        resumed = _find_rejoin_time(evidence, name, timestamp)
        ended = evidence.end if resumed is None else resumed
        reported_until[name] = ended
        run = evidence.run_at(name, timestamp)
        if run is not None and (run.last >= timestamp or evidence.run_after(run)):
            continue  # its own journal covers this
        if resumed is not None and _was_lost_by_dcs(evidence, terms, left, resumed):
            continue
        status = evidence.last_status(name, timestamp)
        is_planned = status is not None and status.state in ("stopping", "stopped")
        how = "has been gone" if resumed is None else "was gone"
        yield MinorIncident(
            kind="replica_lost",
            severity="notice" if is_planned else "degraded",
            started=timestamp if status is None else status.timestamp,
            ended=ended,
            member=name,
            members=(name,),
            name=f"member-{name}-{round(timestamp)}",
            text=f"{name} {how} for {ended - timestamp:.0f} s, since its key expired",
        )


def _was_lost_by_dcs(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    left: MemberEvent[MemberLeft],
    resumed: Timestamp,
) -> bool:
    """Return True if the key vanished during a DCS outage, with the leader key or long before its
    expiration, and was back at `resumed` as soon as a running daemon would have written it.
    """
    reporter, at = left.member, left.timestamp
    outages = evidence.overlapping(
        reporter, "store", "unreachable", at - MERGE_WINDOW, at
    )
    cycle = evidence.settings(reporter, at).get("loop_wait", 0.0) + MERGE_WINDOW
    ends = [get_span_end(evidence, span) for span in outages]
    ends += [
        term.ended
        for term in terms
        if term.was_gone
        and term.ended is not None
        and abs(term.ended - at) < MERGE_WINDOW
    ]
    status = evidence.last_status(left.content.member, at)
    if (
        status is not None
        and status.timestamp > at - cycle
        and status.state == "running"
    ):
        ends.append(at)
    return any(resumed <= end + cycle for end in ends)


def _find_rejoin_time(
    evidence: Evidence, member: MemberName, timestamp: Timestamp
) -> Timestamp | None:
    for joined in evidence.between(timestamp, evidence.end, MemberJoined):
        if joined.content.member == member:
            return joined.timestamp
    return None


def find_rebuilt_replicas(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    previous: dict[MemberName, Timestamp] = {}
    for done in evidence.between(
        evidence.start, evidence.end, PostgresRewound, PostgresCloned
    ):
        how = "rewound" if isinstance(done.content, PostgresRewound) else "cloned"
        text, since = (
            f"{done.member} was {how}",
            previous.get(done.member, evidence.start),
        )
        kept = evidence.last(since, done.timestamp, DivergedWalKept, member=done.member)
        if kept is not None:
            text += f", and kept its diverged WAL in {kept.content.directory}"
        previous[done.member] = done.timestamp
        yield build_minor_incident(done, "replica_rebuilt", "notice", text)
