"""Find minor incidents: notable events other than primary outages.

Each function in `FINDERS` searches the evidence for one kind of minor incident.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Literal

from regnal.actors.incidents.state import DEFAULT_LOOP_WAIT
from regnal.actors.incidents.update import FAILURES_FOR_INCIDENT
from regnal.messages.availability import LoginChecked
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import ActorFailed
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.frozen import replace
from regnal.messages.host import ClockStepped, StallNoticed
from regnal.messages.incidents import IncidentOpened
from regnal.messages.postgres import DatabaseInitialised, PostgresStarted
from regnal.messages.service import ServiceChanged
from regnal.replay.evidence.dcs_contact import find_onset
from regnal.replay.evidence.evidence import Evidence, MemberEvent, Timestamp
from regnal.replay.evidence.failed_requests import (
    MAX_QUOTED_CHARS,
    find_failed_requests,
    find_failed_switchovers,
)
from regnal.replay.evidence.interruptions import find_service_incidents
from regnal.replay.evidence.minor_incident import (
    MERGE_WINDOW,
    Finder,
    MinorIncident,
    build_minor_incident,
    describe_length,
    find_last_record,
    format_names,
    get_span_end,
    group_spans,
    is_shutting_down,
)
from regnal.replay.evidence.second_primaries import find_second_primaries
from regnal.replay.evidence.standby_clusters import (
    find_conversions,
    find_standby_leader_changes,
)
from regnal.replay.evidence.standbys import (
    find_expired_members,
    find_lost_replicas,
    find_rebuilt_replicas,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.wraparounds import find_wraparounds
from regnal.replay.evidence.write_intervals import get_stall_duration


def find_minor_incidents(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> tuple[MinorIncident, ...]:
    """Return all minor incidents in chronological order."""
    found = [
        minor_incident for find in FINDERS for minor_incident in find(evidence, terms)
    ]
    return tuple(sorted(found, key=lambda minor_incident: minor_incident.started))


def find_lost_leader_keys(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the minor incidents in which the leader key vanished and the same member
    reacquired it.
    """
    for before, after in pairwise(terms):
        if before.holder == after.holder and before.ended is not None:
            yield MinorIncident(
                kind="leader_key_lost",
                severity="degraded",
                started=before.ended,
                ended=after.started,
                member=before.holder,
                members=(before.holder,),
                name=before.name,
                text=f"the leader key was gone for {after.started - before.ended:.1f} s, "
                f"then {before.holder} held it again",
            )


def find_dcs_outages(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the minor incidents in which members could not reach the DCS."""
    spans = [
        span
        for member in evidence.members
        for span in evidence.spans_of(member, "store")
        if span.state == "unreachable"
        and (
            not is_shutting_down(evidence, member, span.since)
            or evidence.first(
                span.since, evidence.recorded_until(span), IncidentOpened, member=member
            )
        )
    ]
    for group in group_spans(evidence, spans):
        members = tuple(sorted({span.member for span in group}))
        ended = max(map(evidence.recorded_until, group))
        started = group[0].since
        # The outage began at some time between the last response and the first report.
        at_most = ended - find_onset(evidence, group[0])
        is_over = any(span.until == ended for span in group)
        length = (
            f"up to {at_most:.1f} s"
            if is_over
            else describe_length(ended - started, is_over=False)
        )
        errors = evidence.between(started, ended, StoreUnreachable)
        is_denied = any(one.content.is_denied for one in errors)
        failed = "was unavailable to" if is_denied else "did not respond to"
        yield MinorIncident(
            kind="store_outage",
            severity=_rate_interruption(evidence, group[0].member, started, at_most)
            if is_over
            else "degraded",
            started=started,
            ended=ended,
            member=group[0].member,
            members=members,
            name=f"store-{group[0].member}-{group[0].record}",
            text=f"the DCS {failed} {format_names(members)} for {length}"
            + _describe_surviving_primary(evidence, members, started, ended),
        )


def _describe_surviving_primary(
    evidence: Evidence,
    cut_off: Sequence[MemberName],
    started: Timestamp,
    ended: Timestamp,
) -> str:
    """Return a sentence suffix naming the member that stayed primary throughout, or "".

    A member that lost the DCS while others did not is skipped, because clients may have
    been unable to reach it too.
    """
    affects_all = set(cut_off) == set(evidence.members)
    for member in evidence.members:
        if (member in cut_off and not affects_all) or not evidence.covers(
            member, ended
        ):
            continue
        changes = evidence.between(started, ended, ServiceChanged, member=member)
        if all(one.content.state == "serving" for one in changes) and any(
            get_span_end(evidence, span) >= ended
            for span in evidence.overlapping(
                member, "postgres", "primary", started, started
            )
        ):
            return f", and {member} kept accepting writes"
    return ""


def find_daemon_crashes(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield a minor incident for each daemon run that ended without a clean shutdown."""
    for member in evidence.members:
        for run in evidence.runs[member]:
            if run.run.end != "vanished":
                continue
            following = evidence.run_after(run)
            ended = following.started if following is not None else evidence.end
            has_rebooted = following is not None and following.run.boot != run.run.boot
            what = "went down with its host" if has_rebooted else "exited unexpectedly"
            yield MinorIncident(
                kind="daemon_interrupted",
                severity="degraded",
                started=run.last,
                ended=ended,
                member=member,
                members=(member,),
                name=f"daemon-{member}-{run.run.incarnation}",
                text=(
                    f"the daemon of {member} {what} and was back within "
                    f"{ended - run.last:.1f} s"
                ),
            )


def find_stalls(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    for stall in evidence.between(evidence.start, evidence.end, StallNoticed):
        lasted = get_stall_duration(stall)
        started = stall.timestamp - lasted
        text = f"the daemon of {stall.member} did not run for {lasted:.1f} s"
        if any(term.is_held_by(stall.member, started) for term in terms):
            text += "; it was the leader, and writes were blocked if its PostgreSQL stalled too"
        severity = _rate_interruption(evidence, stall.member, stall.timestamp, lasted)
        yield build_minor_incident(stall, "stall", severity, text, started=started)


def _rate_interruption(
    evidence: Evidence, member: MemberName, timestamp: Timestamp, lasted: Seconds
) -> Literal["degraded", "notice"]:
    """Return `degraded` from `loop_wait` on, when a daemon opens an incident too."""
    limit = evidence.settings(member, timestamp).get("loop_wait") or DEFAULT_LOOP_WAIT
    return "degraded" if lasted >= limit else "notice"


def find_actor_failures(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the series of actor errors for which the daemon opens an incident."""
    for failed in evidence.between(evidence.start, evidence.end, ActorFailed):
        if failed.content.failures == FAILURES_FOR_INCIDENT:
            text = (
                f"the {failed.content.actor} actor of {failed.member} failed "
                f"repeatedly: {failed.content.error[:MAX_QUOTED_CHARS]}"
            )
            yield build_minor_incident(failed, "actor_failed", "degraded", text)


def _is_requested_stop(evidence: Evidence, check: MemberEvent[LoginChecked]) -> bool:
    """Return True if the check found a shutdown that the journal already shows."""
    state = evidence.state(check.member, "postgres", check.timestamp)
    return check.content.is_shutting_down and state not in ("primary", "standby")


def find_failed_logins(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the periods in which a daemon could not open a session to its PostgreSQL."""
    reported_until: dict[MemberName, Timestamp] = {}
    for check in evidence.between(evidence.start, evidence.end, LoginChecked):
        member, error = check.member, check.content.error
        if error is None or _is_requested_stop(evidence, check):
            continue
        if check.timestamp < reported_until.get(member, evidence.start):
            continue
        ended, is_over = (
            find_last_record(evidence, check.member, check.timestamp),
            False,
        )
        later: Iterator[MemberEvent[LoginChecked | PostgresStarted]] = evidence.between(
            check.timestamp, ended, LoginChecked, PostgresStarted, member=member
        )
        for event in later:
            if (
                isinstance(event.content, PostgresStarted)
                or event.content.error is None
            ):
                ended, is_over = event.timestamp, True
                break
        reported_until[member] = ended
        changes = evidence.between(
            check.timestamp - MERGE_WINDOW * 2, ended, ServiceChanged, member=member
        )
        if any(one.content.state == "refusing" for one in changes):
            continue  # `find_service_incidents` reports it.
        who = (
            "client" if check.content.affects_every_client else "session of the daemon"
        )
        text = (
            f"PostgreSQL on {member} accepted no new {who} for "
            f"{describe_length(ended - check.timestamp, is_over=is_over)}: {error[:MAX_QUOTED_CHARS]}"
        )
        found = build_minor_incident(check, "logins_failed", "degraded", text)
        is_primary = evidence.state(member, "postgres", check.timestamp) == "primary"
        if is_primary and check.content.is_shutting_down:
            found = replace(found, severity="outage")
        yield replace(found, ended=ended)


def find_clock_steps(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    for step in evidence.between(evidence.start, evidence.end, ClockStepped):
        by = step.content.step
        text = f"the wall clock of {step.member} jumped by {by:+.1f} s"
        yield build_minor_incident(step, "clock_stepped", "notice", text)


def find_synchronous_changes(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    former: tuple[str, ...] = ()
    written_at = evidence.start - 1
    for write in evidence.between(evidence.start, evidence.end, WriteSync):
        for one in evidence.histories[write.member].resumptions:
            if written_at < evidence.clocks.to_timestamp(one.when) <= write.timestamp:
                former = one.synchronous_standbys
        names, written_at = write.content.standbys, write.timestamp
        if names == former:
            continue
        gone = [name for name in former if name not in names]
        instead = f" instead of {format_names(gone)}" if gone else ""
        summary = f"{', '.join(names) or 'none'}{instead}"
        text = (
            f"synchronous standbys of {write.content.leader or write.member}: {summary}"
        )
        yield build_minor_incident(write, "synchronous_changed", "notice", text)
        former = names


def find_pauses(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield one minor incident for each cluster pause, taken from the first member that
    recorded it.
    """
    reported_until = evidence.start - 1
    spans = sorted(
        (
            span
            for member in evidence.members
            for span in evidence.spans_of(member, "paused")
            if span.state == "paused"
        ),
        key=lambda span: span.since,
    )
    for span in spans:
        ended = get_span_end(evidence, span)
        if span.since > reported_until:
            resumptions = evidence.histories[span.member].resumptions
            began_earlier = any(one.record == span.record for one in resumptions)
            length = f"{'at least ' if began_earlier else ''}{ended - span.since:.0f} s"
            if span.until is None:
                length = describe_length(ended - span.since, is_over=False)
            yield MinorIncident(
                kind="paused",
                severity="notice",
                started=span.since,
                ended=ended,
                member=span.member,
                members=(span.member,),
                name=f"pause-{span.member}-{span.record}",
                text=f"automatic failover was paused for {length}",
            )
        reported_until = max(reported_until, ended)


def find_cluster_creations(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    for done in evidence.between(evidence.start, evidence.end, DatabaseInitialised):
        text = f"{done.member} created the cluster"
        yield build_minor_incident(done, "cluster_created", "notice", text)


FINDERS: tuple[Finder, ...] = (
    find_conversions,
    find_standby_leader_changes,
    find_lost_leader_keys,
    find_dcs_outages,
    find_lost_replicas,
    find_service_incidents,
    find_wraparounds,
    find_expired_members,
    find_rebuilt_replicas,
    find_daemon_crashes,
    find_stalls,
    find_actor_failures,
    find_second_primaries,
    find_failed_logins,
    find_clock_steps,
    find_failed_requests,
    find_failed_switchovers,
    find_synchronous_changes,
    find_pauses,
    find_cluster_creations,
)
