"""Find the statements of reports that the truth contradicts."""

from functools import partial
from math import inf
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from regnal.journal.hlc import format_wall_time
from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.host import EPOCH_US
from tests.oracle.agreement import compare_events, compare_lists
from tests.oracle.runs import CAUSES_OF, CONSEQUENCES, TRUE_CAUSES, draw_views
from tests.oracle.truth import Period, observe

EPOCH = EPOCH_US / 1e6

TOLERANCE = 1.0
"""Seconds by which a duration may be wrong."""

DETECTION_TIME = 12.0
"""Seconds for which a daemon may record nothing: one cycle and one probe."""


TTL = 30.0

UNWATCHED = {"kill_daemon", "freeze_daemon"}
"""The faults during which no daemon sees what else happens to its PostgreSQL."""


class Finding(NamedTuple):
    kind: str
    text: str


def check_run(spec):
    """Simulate the run, and return a line for each finding in any of its views."""
    with TemporaryDirectory() as directory:
        result, truth = observe(spec, Path(directory))
        if result.has_failed:
            return [f"failed simulation: {result.reason}"]
        if result.was_cut_short:
            return []
        return [
            f"{finding.kind} in {view}: {finding.text}"
            for view in draw_views(spec.seed, truth)
            for finding in check_view(Path(directory), view, truth)
        ]


def check_view(journals, view, truth):
    found = Investigation(
        {name: journals / name for name in view.members},
        read_until=format_wall_time(EPOCH_US + round(view.until * 1e6) + 1000),
    )
    outages = [one for one in found.incidents if one.outage]
    reports = [found.build_report(one, with_records=False) for one in outages]
    for report in reports:
        for check in (check_duration, check_cause, check_concurrent, check_loss):
            for kind, text in check(report, view, truth):
                yield Finding(
                    kind, f"{text}: {period_of(report)}: {report.verdict.sentence}"
                )
    yield from find_missed_outages(found, reports, view, truth)
    yield from check_commit_waits(found, reports, view, truth)
    for one in found.incidents:
        if one.outage is None and one.severity != "notice":
            report = found.build_report(one, with_records=False)
            for kind, text in check_cause(report, view, truth):
                yield Finding(kind, f"{text}: {report.verdict.sentence}")
    if view.name == "all":
        directories = {name: journals / name for name in view.members}
        for text in (
            *compare_lists(found, directories, found.list_incidents()),
            *compare_events(found, directories, partial(was_dcs_down, truth)),
        ):
            yield Finding("disagreement", text)
    for one in found.problems:
        if one.code == "CLOCK_SKEW":
            yield Finding("invented skew", one.text)
    is_warned = any(one.code == "TWO_PRIMARIES" for one in found.problems)
    if is_warned and not truth.two_primaries:
        yield Finding("invented primary", str(found.problems))
    if (
        not is_warned
        and truth.two_primaries
        and not truth.is_synchronous
        and view.name == "all"
    ):
        yield Finding("missed primary", str(truth.two_primaries[0]))


def list_dcs_outages(truth):
    return [one.period for one in truth.lasting if one.kind == "store_outage"]


def was_dcs_down(truth, timestamp):
    outages = list_dcs_outages(truth)
    return any(one.since <= timestamp - EPOCH <= one.until for one in outages)


def period_of(report):
    since, until = report.outage.since, report.outage.until
    return Period(since - EPOCH, (until or since + report.outage.seconds) - EPOCH)


def during(period, candidates, view):
    """Return the candidates that overlap the period, or else adjoin it, as far as the view extends."""
    seen = [Period(one.since, min(one.until, view.until)) for one in candidates]
    seen = [one for one in seen if one.seconds > 0]
    nearest = max(seen, key=period.overlap, default=None)
    return [
        one
        for one in seen
        if one.overlap(period) > (-TOLERANCE if one is nearest else TOLERANCE)
    ]


def check_duration(report, view, truth):
    """A duration may count the time without a primary, or the longer one without commits."""
    outage, period = report.outage, period_of(report)
    if outage.certainty == "at_least" and not outage.seconds:
        # The report says only that writes stopped at some time in the incident.
        period = period._replace(since=min(period.since, report.began - EPOCH))
    gaps = during(period, truth.without_primary, view)
    shortest = sum(one.seconds for one in gaps)
    longest = max(
        shortest,
        sum(one.seconds for one in during(period, truth.without_commits, view)),
    )
    shortest -= count_unnoticed_hang(gaps, period, view, truth)
    actual = f"no primary from {', '.join(map(str, gaps))}"
    tolerance = 2 * TOLERANCE if outage.is_approximate else TOLERANCE
    if truth.two_primaries and (outage.certainty == "at_most" or not outage.seconds):
        return  # The leader changed without a gap, which both statements allow.
    if not longest:
        yield "invented outage", "writes did not stop"
    elif outage.certainty != "at_most" and outage.seconds > longest + tolerance:
        yield "too long", actual
    elif outage.certainty != "at_least" and outage.seconds < shortest - tolerance:
        if not outage.excludes_shutdown:
            yield "too short", actual
    elif gaps and outage.until is not None:
        everything = view._replace(name="all") if view.name == "down" else view
        slack = max(DETECTION_TIME, time_to_notice(gaps[0], everything, truth))
        if view.name == "down" and len(truth.faults) > 1:
            slack += DETECTION_TIME  # Only the standbys' positions may show a cut-off leader.
        if not shortest - slack < outage.seconds < longest + slack:
            yield "weak bound", actual


def count_unnoticed_hang(gaps, period, view, truth):
    """Return for how long PostgreSQL hung next to another fault, if no probe could find that."""
    if not gaps or len(truth.faults) < 2:
        return 0
    sides = Period(gaps[0].since, period.since), Period(period.until, gaps[-1].until)
    hangs = (sum(max(0, side.overlap(one)) for one in truth.hangs) for side in sides)
    limit = time_to_notice(gaps[0], view._replace(name="all"), truth)
    return sum(seconds for seconds in hangs if seconds < limit)


def check_cause(report, _view, truth):
    started = [
        kind for at, kind, _ in truth.faults if at <= report.ended - EPOCH + 0.01
    ]
    is_true = any(report.verdict.root in TRUE_CAUSES[kind] for kind in started)
    # The manual defines a lost host as the end of both.
    if "kill_daemon" in started and {"kill_postgres", "stop_postgres"} & {*started}:
        is_true |= report.verdict.root == "host_lost"
    is_true |= report.outage is None and report.verdict.root in CONSEQUENCES
    if report.verdict.certainty == "shown" and not is_true:
        yield "false cause", report.verdict.root


def check_concurrent(report, view, truth):
    """A fault is named as the cause, as an obstacle to the failover, or in a note."""
    codes = {report.verdict.root, *report.verdict.hindrances}
    notes = [one for one in report.episodes if one.is_concurrent_fault]
    for fault in truth.lasting if view.name == "all" else ():
        if fault.period.overlap(period_of(report)) < 2 * TOLERANCE:
            continue
        lasted = min(fault.period.until, period_of(report).until) - fault.period.since
        if fault.kind == "store_outage" and lasted < 2 * DETECTION_TIME:
            continue  # No request need have failed by the end of the report.
        later = [one.period for one in truth.lasting if one.member == fault.member]
        if fault.kind == "stall" and any(
            abs(one.since - fault.period.until) < 0.1
            for one in (*later, *truth.down.get(fault.member, ()))
        ):
            continue  # A daemon that is killed in a stall never records it.
        is_cause = (
            fault.member in (None, report.former) and codes & CAUSES_OF[fault.kind]
        )
        if not is_cause and not any(
            one.kind == fault.kind and fault.member in (None, *one.members)
            for one in notes
        ):
            yield "unnamed fault", str(fault)


def check_commit_waits(found, reports, view, truth):
    """While commits are said to wait, none is acknowledged."""
    waits = [
        Period(minor.started - EPOCH, minor.ended - EPOCH)
        for one in found.incidents
        for minor in one.minor_incidents
        if minor.kind == "commits_waited"
    ]
    for wait in waits:
        actual = sum(one.seconds for one in during(wait, truth.without_commits, view))
        if wait.seconds > actual + 2 * TOLERANCE:
            yield Finding("invented wait", f"{wait}, but for {actual:.1f} s")
    # Only a client can tell whether it reached a primary, or one whose daemon did not run.
    if view.name != "all" or any(
        kind in {"cut_off", *UNWATCHED} for _, kind, _ in truth.faults
    ):
        return
    for gap in truth.without_commits:
        known = [*waits, *truth.without_primary]
        known += [
            Period(until, until + (one.outage.commit_wait or 0))
            for one in reports
            for _, until in [period_of(one)]
        ]
        if (
            gap.seconds - sum(max(0, gap.overlap(one)) for one in known)
            > 2 * DETECTION_TIME
        ):
            yield Finding("missed wait", str(gap))


def check_loss(report, _view, truth):
    if report.loss is None or report.loss.acknowledged is None:
        return
    until = period_of(report).until
    own = [one for one in truth.failovers if one.successor == report.leader]
    lost = min(own, key=lambda one: abs(one.at - until)).lost if own else 0
    if bool(lost) != bool(report.loss.acknowledged):
        yield "false loss", f"{lost} acknowledged rows were lost"


def find_missed_outages(found, reports, view, truth):
    """A gap needs a report or a warning, unless no journal of the view can show it."""
    is_warned = any(one.code == "NEWER_OUTAGE" for one in found.problems)
    for gap in during(Period(0, view.until), truth.without_primary, view):
        is_reported = any(gap.overlap(period_of(one)) > -TOLERANCE for one in reports)
        if is_reported or (is_warned and gap.until == view.until):
            continue
        if gap.seconds > time_to_notice(gap, view, truth):
            yield Finding("missed outage", f"no primary from {gap}")


def time_to_notice(gap, view, truth):
    """Return for how long the journals of the view may show no trace of the gap."""
    kinds = {kind for at, kind, _ in truth.faults if at < gap.until}
    if view.name == "one":
        return inf
    is_unwatched = kinds & UNWATCHED or {"pause", "stop_daemon"} <= kinds
    if view.name == "down" or (is_unwatched and len(kinds) > 1):
        # No key expires while the DCS is down.
        outages = list_dcs_outages(truth)
        return TTL + DETECTION_TIME + sum(max(0, gap.overlap(one)) for one in outages)
    if view.name == "cut":
        return 2 * DETECTION_TIME
    return DETECTION_TIME if "freeze_postgres" in kinds else TOLERANCE
