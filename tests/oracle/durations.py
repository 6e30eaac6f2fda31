"""Check what reports say about time. An outage is the time without an acknowledged commit."""

from math import inf
from typing import NamedTuple

from regnal.replay.explain.report import Story
from regnal.replay.simulation.faults import KINDS
from regnal.replay.simulation.host import EPOCH_US
from tests.oracle.paragraph import Paragraph
from tests.oracle.runs import TAKEOVER
from tests.oracle.truth import Period

EPOCH = EPOCH_US / 1e6

TOLERANCE = 1.0
"""Seconds by which a duration may be wrong."""

DETECTION_TIME = 12.0
"""Seconds for which a daemon may record nothing: one cycle and one probe."""

TTL = 30.0

MAX_FACTOR = 4
"""Factor by which a lower bound from all journals may be too small."""

UNWATCHED = {"kill_daemon", "kill_daemon_and_guard", "freeze_daemon"}
"""The faults during which no daemon sees what else happens to its PostgreSQL."""


class Reading(NamedTuple):
    """The report of an outage, and what its first paragraph says."""

    report: Story
    said: Paragraph

    @property
    def period(self):
        outage = self.report.outage
        until = outage.until or outage.since + outage.seconds
        since = outage.since if outage.seconds else min(outage.since, self.report.began)
        return Period(since - EPOCH, until - EPOCH)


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


def total(periods):
    return sum(one.seconds for one in periods)


def own_part(reading, gaps, view, truth):
    """Return the parts of the gaps that belong to this outage.

    The time before its fault, and after the next fault or the next primary's end, belongs to others.
    """
    period = reading.period
    starts = [at for at, *_ in truth.faults] + [
        one.since for one in truth.without_primary
    ]
    first = [at for at, *_ in truth.faults] + [
        one.until for one in truth.without_primary
    ]
    since = max(
        (
            at
            for at in first
            if at <= period.since + TOLERANCE / 2 and at < period.until - 0.1
        ),
        default=0,
    )
    until = min((at for at in starts if at > period.until), default=inf)
    parts = (Period(max(one.since, since), min(one.until, until)) for one in gaps)
    return during(period, parts, view)


def check_duration(reading, view, truth):
    (report, said), period = reading, reading.period
    if said.seconds is None:
        return
    least, most = said.seconds
    figure = report.outage.seconds if said.figure is None else said.figure
    if (
        abs(figure - report.outage.seconds) > 0.01
        or not least - 0.01 <= report.outage.seconds <= most + 0.01
    ):
        yield "other duration", f"the field has {report.outage.seconds:.2f} s"
    if truth.two_primaries and not least:
        return  # The leader changed without a gap, which an upper bound allows.
    gaps = during(period, truth.without_commits, view)
    actual = f"no commits from {', '.join(map(str, gaps))}"
    if not gaps and not during(period, truth.without_primary, view):
        yield "invented outage", "writes did not stop"
        return
    # Once a primary commits again, an application that cannot reach it has another outage.
    ends = during(period, truth.without_any_commits, view)
    resumed = max([period.until, *(one.until for one in ends)])
    cut = [Period(one.since, min(one.until, resumed)) for one in truth.without_commits]
    own = total(own_part(reading, cut, view, truth))
    if (report.outage.longest or 0) > total(gaps) + TTL + DETECTION_TIME:
        yield "weak bound", actual
    if report.outage.stalled_since is not None:
        most += report.outage.since - report.outage.stalled_since
    most += TOLERANCE  # A wait of less than a second can fall between two probes.
    kinds = {kind for _, kind, _ in truth.faults}
    if "freeze_postgres" in kinds and kinds & UNWATCHED:
        most += (
            2 * DETECTION_TIME
        )  # Only two samples of a standby's position could show the hang.
    if least > max(total(gaps), TOLERANCE) + TOLERANCE:
        yield "too long", actual
    elif most < own - TOLERANCE:
        yield "too short", actual
    elif gaps:
        # Only the application can tell whether it reached a primary that kept committing.
        knowable = total(own_part(reading, truth.without_any_commits, view, truth))
        slack = slack_of_a_bound(gaps[0], view, truth)
        figure, is_over = report.outage.seconds, report.outage.until is not None
        is_close = knowable - slack < figure <= total(gaps) + slack
        # With both bounds, the reader knows how little is known.
        is_small = figure * MAX_FACTOR < knowable - 2 * TOLERANCE and most == inf
        if (is_over and not is_close) or (is_small and view.name == "all"):
            yield "weak bound", actual


def slack_of_a_bound(gap, view, truth):
    """Return by how much a bound may miss the outage."""
    if view.name == "one":
        return inf
    slack = time_to_notice(gap, view._replace(name="all"), truth)
    is_missed = truth.has_heartbeats and gap.seconds > TAKEOVER["takeover_after"]
    if view.name == "all" and is_missed and len(truth.faults) == 1:
        return max(slack, 3 * TOLERANCE)
    # Without heartbeats, a silent fault lies somewhere between two records.
    slack = max(slack, DETECTION_TIME)
    if view.name == "down" and len(truth.faults) > 1:
        # A leader that is cut off from the DCS leaves no trace there, as in failsafe mode.
        held = [
            one
            for periods in truth.leases.values()
            for one in periods
            if one.since < gap.since
        ]
        slack += max(DETECTION_TIME, gap.since - max(one.until for one in held) + TTL)
    return slack


def slack_of_a_poll(truth):
    """Return how late a primary may see a standby, which prompts it to poll through the DCS."""
    is_cut = any(
        KINDS[kind].about in ("store", "network") for _, kind, _ in truth.faults
    )
    return DETECTION_TIME if is_cut and len(truth.faults) > 1 else 4 * TOLERANCE


def check_wait(reading, view, truth):
    """A wait that is named as a part of the outage is recorded, and so is close to the truth."""
    wait, period = reading.said.wait, reading.period
    gaps = sum(max(0, period.overlap(one)) for one in truth.without_commits)
    down = sum(max(0, period.overlap(one)) for one in truth.without_primary)
    if wait and wait > gaps - down + 2 * TOLERANCE and not truth.two_primaries:
        yield "long wait", f"commits waited {gaps - down:.1f} s"


def check_phases(reading, view, truth):
    """The phases add up to the outage, and end when their events really happened."""
    report, period = reading.report, reading.period
    phases = {one.code: one for one in report.phases}
    ends = {code: one.began + one.seconds - EPOCH for code, one in phases.items()}
    seconds = sum(one.seconds for one in report.phases if one.code != "clients_back")
    is_exact = report.outage.accuracy == "measured"
    if phases and is_exact and abs(seconds - report.outage.seconds) > TOLERANCE:
        yield "false phase", f"the phases add up to {seconds:.1f} s"
    if "promotion" in phases and report.leader != report.former:
        acquired = [one.since for one in truth.leases[report.leader]]
        if not any(
            -TOLERANCE < ends["decision"] - at < DETECTION_TIME for at in acquired
        ):
            yield "false phase", f"the lease was acquired at {acquired}"
    if "clients_back" in phases:
        streams = truth.streams.get(report.leader, ())
        began = [one.since for one in streams if one.until > period.until + 0.1]
        first = max(min(began, default=inf), period.until)
        late = slack_of_a_poll(truth)
        if not -TOLERANCE < ends["clients_back"] - first < late:
            yield (
                "false phase",
                f"replication ended at {ends['clients_back']:.1f}, but a standby streamed at {first:.1f}",
            )


def compare_views(complete, partial, view, truth):
    """More evidence must not give a worse answer: no part has a closer upper bound."""
    for gap in truth.without_commits:
        found = [
            [
                one
                for one in readings
                if one.said.seconds and gap.overlap(one.period) > 0
            ]
            for readings in (complete, partial)
        ]
        if [len(one) for one in found] != [1, 1] or gap.until > view.until:
            continue
        (whole,), (part,) = found
        upper = part.said.seconds.most
        if upper < whole.said.seconds.most and (
            measure_error(whole.said, gap.seconds)
            > abs(upper - gap.seconds) + TOLERANCE
        ):
            yield "worse answer", f"{gap}: {whole.said.text} || {part.said.text}"


def measure_error(said, actual):
    """Return how far the closer of the stated bounds is from the actual duration."""
    return min(abs(one - actual) for one in said.seconds)


def check_commit_waits(found, readings, view, truth):
    """While a running primary is said to serve no client, no commit is acknowledged. Every such
    period is reported.
    """
    waits = [
        Period(minor.started - EPOCH, minor.ended - EPOCH)
        for one in found.incidents
        for minor in one.minor_incidents
        if minor.interruption
        and minor.interruption.is_exact
        and minor.interruption.shortest
    ]
    kinds = {kind for _, kind, _ in truth.faults}
    # The journals do not show the settings of sessions, as the manual says.
    for wait in () if kinds & {"local_commits", "alter_system"} else waits:
        actual = sum(max(0, wait.overlap(one)) for one in truth.without_commits)
        if wait.seconds > actual + 2 * TOLERANCE:
            yield "invented wait", f"{wait}, but for {actual:.1f} s"
    if view.name != "all" or kinds & UNWATCHED:
        return
    known = [*truth.without_primary, *(one.period for one in readings)]
    known += [
        Period(minor.interruption.earliest - EPOCH, minor.ended - EPOCH)
        for one in found.incidents
        for minor in one.minor_incidents
        if minor.interruption
    ]
    # A daemon that does not run records nothing.
    is_probed = not any(one.kind != "store_outage" for one in truth.lasting)
    limit = 3 * TOLERANCE if is_probed else DETECTION_TIME * min(len(truth.faults), 2)
    for gap in truth.without_any_commits:
        covered = sum(max(0, gap.overlap(one)) for one in known)
        if gap.seconds - covered > limit:
            yield "missed wait", str(gap)


def find_missed_outages(found, readings, view, truth):
    """A gap needs a report or a warning, unless no journal of the view can show it."""
    is_warned = any(one.code == "NEWER_OUTAGE" for one in found.problems)
    for gap in during(Period(0, view.until), truth.without_primary, view):
        is_reported = any(gap.overlap(one.period) > -TOLERANCE for one in readings)
        if is_reported or (is_warned and gap.until == view.until):
            continue
        if gap.seconds > time_to_notice(gap, view, truth):
            yield "missed outage", f"no primary from {gap}"


def list_dcs_outages(truth):
    return [one.period for one in truth.lasting if one.kind == "store_outage"]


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
