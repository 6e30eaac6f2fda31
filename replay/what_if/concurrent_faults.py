"""Reproduce the faults that accompanied the cause of an incident.

A setting can shorten a failover only if the DCS and the standbys work, so a simulation of the
cause alone would promise too much.
"""

import math
from collections.abc import Iterator

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.dcs_contact import find_onset
from regnal.replay.evidence.evidence import Evidence, StateSpan, Timestamp
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.explain.report import Story
from regnal.replay.simulation.faults import Fault
from regnal.replay.what_if.simulated_fault import CannotSimulate, build_fault

MAX_LEAD_TIME: Seconds = 120.0
"""A fault that began earlier than this before the incident is injected at this time."""

MAX_FAULT_DURATION: Seconds = 600.0
"""A fault that lasted longer than this is simulated as a permanent one."""


def reproduce_absences(report: Story, evidence: Evidence) -> Iterator[Fault]:
    """Yield a host loss for each other member whose daemon was not running during the outage."""
    for member in _find_standbys(report):
        for span in evidence.spans_of(member, "daemon"):
            if span.state == "absent" and _overlaps(report, span.since, span):
                yield _build("host_lost", member, report, span.since, span.until)


def reproduce_dcs_faults(
    report: Story, evidence: Evidence, cause: Fault
) -> Iterator[Fault]:
    """Yield the faults that kept the standbys from the DCS during the outage.

    If every running standby lost the DCS at the same time, the DCS is assumed to have been down.
    """
    if cause.kind == "store_down":
        return
    standbys = [
        one for one in _find_standbys(report) if evidence.covers(one, report.began)
    ]
    failures = [
        (onset, span)
        for member in standbys
        for span in evidence.spans_of(member, "store")
        if span.state == "unreachable"
        and _overlaps(report, onset := find_onset(evidence, span), span)
    ]
    if not failures:
        return
    # A member dates the fault from its last response, and notices its end with a delay.
    since = max(onset for onset, _ in failures)
    until = min(_end_of(span) for _, span in failures)
    if since < until and {span.member for _, span in failures} == set(standbys):
        yield _build("dcs_down", standbys[0], report, since, until)
        return
    for onset, span in failures:
        yield _build("member_cut_off_from_dcs", span.member, report, onset, span.until)


def check_replication(report: Story, evidence: Evidence) -> None:
    """Raise CannotSimulate if a running standby had stopped streaming before the incident.

    Every simulated standby streams, and can therefore take over at once.
    """
    before = report.began - RELATED_WINDOW
    for member in _find_standbys(report):
        if evidence.covers(member, report.began) and all(
            evidence.state(member, "replication", at) == "ended"
            for at in (before, report.began)
        ):
            raise CannotSimulate(
                f"{member} was not streaming before the incident, which cannot be simulated"
            )


def _find_standbys(report: Story) -> list[MemberName]:
    return [one.member for one in report.members if one.member != report.former]


def _end_of(span: StateSpan) -> Timestamp:
    return math.inf if span.until is None else span.until


def _overlaps(report: Story, since: Timestamp, span: StateSpan) -> bool:
    return since < report.ended and _end_of(span) > report.began


def _build(
    code: str,
    member: MemberName,
    report: Story,
    since: Timestamp,
    until: Timestamp | None,
) -> Fault:
    """Return a fault whose time is relative to the start of the incident."""
    at = max(-MAX_LEAD_TIME, since - report.began)
    duration = math.inf if until is None else until - report.began - at
    return build_fault(
        code, member, math.inf if duration > MAX_FAULT_DURATION else duration, at
    )
