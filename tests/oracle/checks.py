"""Find the statements of reports that the truth contradicts."""

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from regnal.journal.hlc import format_wall_time
from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.host import EPOCH_US
from tests.oracle import causes, durations
from tests.oracle.agreement import compare_events, compare_lists
from tests.oracle.durations import EPOCH, Reading
from tests.oracle.paragraph import read_paragraph
from tests.oracle.runs import draw_views
from tests.oracle.truth import observe

CHECKS = (
    durations.check_duration,
    durations.check_wait,
    durations.check_phases,
    causes.check_members,
    causes.check_concurrent,
    causes.check_loss,
)
"""The checks of each outage's report."""


class Finding(NamedTuple):
    kind: str
    view: str
    text: str

    def __str__(self):
        return f"{self.kind} in {self.view}: {self.text}"


def check_run(spec):
    """Simulate the run, and return the findings in all of its views."""
    with TemporaryDirectory() as directory:
        result, truth = observe(spec, Path(directory))
        # The reports of a cluster that is slow to recover must be true too.
        if result.failure in ("safety", "error"):
            return [Finding("failed simulation", "the run", result.reason)]
        if result.was_cut_short:
            return []
        return check_views(Path(directory), list(draw_views(spec.seed, truth)), truth)


def check_views(journals, views, truth):
    """Check each view by itself, and against the first, which has all journals."""
    findings, complete = [], None
    for view in views:
        found = Investigation(
            {name: journals / name for name in view.members},
            read_until=None
            if view.until == truth.end
            else format_wall_time(EPOCH_US + round(view.until * 1e6) + 1000),
        )
        outages = (one for one in found.incidents if one.outage)
        reports = [found.build_report(one, with_records=False) for one in outages]
        readings = [Reading(one, read_paragraph(one)) for one in reports]
        complete = readings if complete is None else complete
        results = [
            *check_reports(found, readings, view, truth),
            *durations.compare_views(complete, readings, view, truth),
            *check_warnings(found, view, truth),
        ]
        if view.name == "all":
            results += check_other_lists(found, journals, view, truth)
        findings += [Finding(kind, str(view), text) for kind, text in results]
    return findings


def check_reports(found, readings, view, truth):
    for one in readings:
        results = [result for check in CHECKS for result in check(one, view, truth)]
        for kind, text in (*results, *causes.check_cause(one.report, view, truth)):
            yield kind, f"{text}: {one.period}: {one.said.text}"
    yield from durations.find_missed_outages(found, readings, view, truth)
    yield from durations.check_commit_waits(found, readings, view, truth)
    for one in found.incidents:
        if one.outage is None and one.severity != "notice":
            report = found.build_report(one, with_records=False)
            for kind, text in causes.check_cause(report, view, truth):
                yield kind, f"{text}: {report.verdict.sentence}"


def check_other_lists(found, journals, view, truth):
    directories = {name: journals / name for name in view.members}
    for text in (
        *compare_lists(found, directories, found.list_incidents()),
        *compare_events(found, directories, partial(was_dcs_down, truth)),
    ):
        yield "disagreement", text


def check_warnings(found, view, truth):
    is_clock_set = any(kind == "set_clock" for _, kind, _ in truth.faults)
    for one in found.problems:
        if one.code == "CLOCK_SKEW" and not is_clock_set:
            yield "invented skew", one.text
    is_warned = any(one.code == "TWO_PRIMARIES" for one in found.problems)
    if is_warned and not truth.two_primaries:
        yield "invented primary", str(found.problems)
    is_visible = view.name == "all" and not truth.is_synchronous
    if not is_warned and truth.two_primaries and is_visible:
        yield "missed primary", str(truth.two_primaries[0])


def was_dcs_down(truth, timestamp):
    outages = durations.list_dcs_outages(truth)
    return any(one.since <= timestamp - EPOCH <= one.until for one in outages)
