"""The `MinorIncident` type and its helpers: a notable event other than a primary
outage.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Literal

from regnal.messages.availability import LoginChecked
from regnal.messages.base import MemberName, Seconds
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.frozen import frozen
from regnal.messages.observer import ServerStopping
from regnal.replay.evidence.evidence import Evidence, MemberEvent, StateSpan, Timestamp
from regnal.replay.evidence.service_record import Interruption
from regnal.replay.evidence.terms import LeadershipTerm

MinorIncidentKind = Literal[
    "primary_became_standby",
    "standby_leader_changed",
    "leader_key_lost",
    "store_outage",
    "replica_lost",
    "replica_rebuilt",
    "daemon_interrupted",
    "stall",
    "actor_failed",
    "second_primary",
    "logins_failed",
    "clock_stepped",
    "request_failed",
    "switchover_failed",
    "synchronous_changed",
    "commits_waited",
    "unresponsive",
    "wraparound",
    "paused",
    "cluster_created",
]

MERGE_WINDOW: Seconds = 5.0
"""Maximum time between events on several members that are merged into one minor
incident.
"""


@frozen
class MinorIncident:
    """A notable event other than the loss of the primary, such as a DCS outage or a
    lost standby.
    """

    kind: MinorIncidentKind
    severity: Literal["outage", "degraded", "notice"]
    started: Timestamp
    ended: Timestamp
    member: MemberName
    members: tuple[MemberName, ...]
    """All affected members."""

    name: str
    text: str
    """A one-sentence description for the report."""

    interruption: Interruption | None = None
    """The primary's record of it, or None if it has another source."""


Finder = Callable[[Evidence, Sequence[LeadershipTerm]], Iterator[MinorIncident]]


def group_spans(
    evidence: Evidence, spans: Sequence[StateSpan]
) -> Iterator[list[StateSpan]]:
    """Yield groups of time spans that overlap or are at most `MERGE_WINDOW` seconds
    apart.
    """
    group: list[StateSpan] = []
    for span in sorted(spans, key=lambda span: span.since):
        if group:
            ended = max(get_span_end(evidence, one) for one in group)
            if span.since > ended + MERGE_WINDOW:
                yield group
                group = []
        group.append(span)
    if group:
        yield group


def get_span_end(evidence: Evidence, span: StateSpan) -> Timestamp:
    """Return the end of the span, or the end of the journals if the span is still open."""
    return evidence.end if span.until is None else span.until


def find_last_record(
    evidence: Evidence, member: MemberName, at: Timestamp
) -> Timestamp:
    """Return the time of the last record of the daemon run that was active at `at`."""
    run = evidence.run_at(member, at)
    return at if run is None else run.last


def describe_length(seconds: Seconds, *, is_over: bool) -> str:
    """Return the duration of a condition, which is a lower bound if its end is not recorded."""
    if is_over:
        return f"{seconds:.1f} s"
    return f"at least {seconds:.1f} s, with no record of its end"


def is_shutting_down(
    evidence: Evidence, member: MemberName, timestamp: Timestamp
) -> bool:
    """Return True if the member's daemon received a shutdown request close to `timestamp`."""
    request = evidence.last(
        timestamp - MERGE_WINDOW * 2,
        timestamp + MERGE_WINDOW,
        ShutdownRequested,
        member=member,
    )
    return request is not None


def build_minor_incident(
    event: MemberEvent[object],
    kind: MinorIncidentKind,
    severity: Literal["outage", "degraded", "notice"],
    text: str,
    *,
    started: Timestamp | None = None,
) -> MinorIncident:
    """Build a minor incident that ends at `event`. If `started` is None, it also
    starts there.
    """
    prefix = kind.partition("_")[0]
    return MinorIncident(
        kind=kind,
        severity=severity,
        started=event.timestamp if started is None else started,
        ended=event.timestamp,
        member=event.member,
        members=(event.member,),
        name=f"{prefix}-{event.member}-{event.record}",
        text=text,
    )


def format_names(members: Sequence[MemberName]) -> str:
    """Join member names for a sentence: `pg1 and pg2`, or `pg1, pg2, pg3`."""
    return " and ".join(members) if len(members) <= 2 else ", ".join(members)


def has_found_shutdown(evidence: Evidence, member: MemberName, at: Timestamp) -> bool:
    """Return True if a periodic check found PostgreSQL in a smart shutdown at that time."""
    stopping = evidence.first(at, at, ServerStopping, member=member)
    if stopping is not None:
        return stopping.content.is_smart
    check = evidence.first(at, at, LoginChecked, member=member)
    return check is not None and check.content.is_shutting_down
