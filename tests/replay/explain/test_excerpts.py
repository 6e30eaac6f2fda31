"""Cutting, dropping and concatenating journals may make a verdict less certain, but never
wrong and certain, and never invents a time.

The truth is the report from the complete journals, whose causes other tests compare with
the injected faults.
"""

import re
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import combinations
from math import ceil, inf
from pathlib import Path
from random import Random

import pytest

from regnal.messages.host import STALL_RESOLUTION
from regnal.messages.observer import POLL_INTERVAL
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Outage, Story
from regnal.replay.rendering.text import render_text
from tests.replay.explain.excerpts import (
    BUNDLES,
    Journals,
    Record,
    concatenate,
    cut,
    investigate,
    read_records,
    recording,
)
from tests.replay.explain.test_partial_journals import record as record_faults

pytestmark = pytest.mark.heavy

CLOCK = re.compile(r"\d\d:\d\d:\d\d\.\d{3}")
SECONDS = re.compile(r"(?<![\d:.])(\d+\.(\d+)) s\b")

DELAY = 2.5
"""Seconds by which two members' records of the same event may differ."""

SKEW = 0.03
"""Seconds by which the alignment of clocks may differ between sets of journals."""

PROPAGATION = 0.2
"""Seconds by which a standby may notice the exit of the primary later than its daemon."""

DURATIONS = ("missing", "silent_for", "unanswered_for", "late_by", "lasted")
"""Message fields that date an event back from the time of its record."""

CONSEQUENCES = {
    "fenced_by_guard": ("daemon_frozen",),
    "backend_crashed": ("disk_full",),
}
"""Causes that are also true if the root cause is one of the listed ones."""


@cache
def truth(name: str) -> list[Story]:
    return investigate(recording(name))[1]


def excerpt(random: Random, journals: Journals) -> Journals:
    """Drop some journals, and cut the others at either end."""
    kept = {}
    for member, records in journals.items():
        if random.randrange(4):
            first = random.choice([0, random.randrange(len(records))])
            last = random.choice([len(records), random.randrange(len(records))])
            kept[member] = cut(records, min(first, last), max(first, last))
    return kept


def recorded_times(journals: Journals, found: Investigation) -> Iterator[float]:
    """Yield the time of each record, and the earlier times that its fields state."""
    to_timestamp = found.evidence.clocks.to_timestamp
    histories = found.evidence.histories.values()
    ttls = {seen.values.get("ttl", 0) for one in histories for seen in one.settings}
    for records in journals.values():
        boot = ""
        for record in records:
            boot, data = record.get("boot", boot), record.get("data", {})
            at = to_timestamp(BootTime(boot, record["at"]))
            yield at
            yield from (at - data[name] for name in DURATIONS if data.get(name))
            if record.get("type") == "stall_noticed":
                yield at - data["missing"] - STALL_RESOLUTION
            if record.get("type") == "guard_fenced":
                yield to_timestamp(BootTime(boot, data["at"]))
            if record.get("type") == "cluster_observed":
                # An expired key was last renewed `ttl` earlier.
                yield from (at - ttl for ttl in ttls)
    for history in histories:
        yield from (at for _, at in history.promotions.values())


def assert_traceable(report: Story, times: Sequence[float]) -> None:
    """Check that each printed time is recorded, and each duration is between two."""

    def is_recorded(at: float, tolerance: float = 0.0011) -> bool:
        index = bisect_left(times, at - tolerance)
        return index < len(times) and times[index] <= at + tolerance

    text = render_text(report.model_copy(update={"advice": ()}), width=200)
    midnights = {at // 86400 * 86400 for at in times}
    for clock in CLOCK.findall(text):
        hours, minutes, seconds = map(float, clock.split(":"))
        of_day = hours * 3600 + minutes * 60 + seconds
        assert any(is_recorded(midnight + of_day) for midnight in midnights), (
            f"invented time {clock}"
        )
    for number, fraction in SECONDS.findall(text):
        tolerance = 0.51 * 10 ** -len(fraction)
        assert any(is_recorded(at + float(number), tolerance) for at in times), (
            f"invented duration {number}"
        )
    if (outage := report.outage) is not None:
        assert is_recorded(outage.since), "invented start"
        end = outage.since + outage.seconds
        # An upper bound that an observer's poll begins is extended, and rounded up.
        if outage.certainty == "at_most" and outage.until is not None:
            extended = ceil(outage.until - outage.since + POLL_INTERVAL)
            end = outage.until if outage.seconds == extended else end
        assert is_recorded(end), "invented end"


def bounds(outage: Outage) -> tuple[float, float]:
    return (
        0.0 if outage.certainty == "at_most" else outage.seconds,
        inf if outage.certainty == "at_least" else outage.seconds,
    )


def assert_true(report: Story, complete: Sequence[Story]) -> None:
    """Check what the report states as certain against the complete reports."""
    same_time = [
        one
        for one in complete
        if one.began - DELAY <= report.ended and report.began <= one.ended + DELAY
    ]
    verdict = report.verdict
    if verdict.certainty == "shown":
        allowed = (verdict.root, *CONSEQUENCES.get(verdict.root, ()))
        assert any(
            one.verdict.root in allowed
            or (
                report.kind not in ("store_outage", "daemon_interrupted")
                and report.kind in {episode.kind for episode in one.episodes}
            )
            for one in same_time
        ), f"wrong cause {verdict.root}"
    if report.outage is None:
        return
    real = [one for one in same_time if one.outage and one.former == report.former]
    assert real, "invented outage"
    assert any(
        bounds(report.outage)[0] <= bounds(one.outage)[1] + DELAY
        and bounds(one.outage)[0] <= bounds(report.outage)[1] + DELAY
        for one in real
        if one.outage
    ), f"wrong duration {report.outage.certainty}"
    assert report.leader in (None, *(one.leader for one in real)), "wrong successor"
    if report.loss is not None and report.loss.transactions is not None:
        counts = {one.loss.transactions for one in real if one.loss}
        assert counts & {None, report.loss.transactions}, "wrong loss"


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", [74, 85, 152, 164, 232, *range(12), 185])
def test_excerpt_is_never_wrong_and_certain(seed: int) -> None:
    random = Random(seed)
    name = random.choice(list(BUNDLES))
    journals = excerpt(random, recording(name))
    found, reports = investigate(journals)
    times = sorted(recorded_times(journals, found))
    for report in reports:
        assert_true(report, truth(name))
        assert_traceable(report, times)


def assert_absence_is_not_evidence(report: Story, complete: Sequence[Story]) -> None:
    """Check the statements that a missing journal could make false. All other journals
    are complete, so times must agree closely.
    """
    same_time = [
        one
        for one in complete
        if one.began - DELAY <= report.ended and report.began <= one.ended + DELAY
    ]
    text = render_text(report, width=10_000, is_full=True)
    if any(one.verdict.root == "dcs_key_deleted" for one in same_time):
        assert report.kind != "replica_lost", "invented incident"
    real = next((o for o in same_time if o.outage and o.former == report.former), None)
    if report.outage is None or real is None or real.outage is None:
        return
    if real.leader is not None:
        assert report.kind != "cluster_stopped"
        assert not re.search("no member (took|was left|acc)|still were", text)
    if real.leader != real.former:
        assert "under the same lease" not in text
    if report.verdict.cause not in (report.verdict.root, real.verdict.cause):
        assert report.verdict.missing, "wrong obstacle"
    silent = {
        one.member for one in real.candidates if "did not respond" in one.sentence
    }
    for one in report.candidates:
        if "did not respond" in one.sentence and one.member != real.former:
            assert one.member in silent, "invented silence"
    error = PROPAGATION if report.outage.certainty == "measured" else SKEW
    if report.outage.is_approximate or real.outage.is_approximate:
        error = 1.0
    if real.outage.certainty == "measured":
        shortest, longest = bounds(report.outage)
        assert shortest - error <= real.outage.seconds <= longest + error, (
            "wrong duration"
        )
    if real.outage.until is not None and report.outage.certainty != "at_most":
        end = report.outage.since + report.outage.seconds
        assert end <= real.outage.until + 1.0, "outage after writes had resumed"
    if report.outage.certainty == "at_least":
        assert "may have continued" not in report.outage.how, "no lower bound"


def subsets(journals: Journals) -> Iterator[Journals]:
    for size in range(1, len(journals)):
        for members in combinations(journals, size):
            yield {member: journals[member] for member in members}


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in BUNDLES if "observed" not in name])
def test_missing_journal_makes_no_statement_false(name: str) -> None:
    for journals in subsets(recording(name)):
        for report in investigate(journals)[1]:
            assert_true(report, truth(name))
            assert_absence_is_not_evidence(report, truth(name))


@pytest.mark.slow
def test_journals_that_end_before_a_shutdown_do_not_show_that_nobody_took_over(
    tmp_path: Path,
) -> None:
    journals = record_faults(tmp_path, "40 stop_daemon @primary 60")
    whole = Investigation(journals)
    real = whole.build_report(next(one for one in whole.incidents if one.outage))
    cut = {
        member: [
            one
            for one in read_records(path)
            if parse_wall_time(one["hlc"].partition("+")[0])
            < real.began + (3 if member == real.former else -1)
        ]
        for member, path in journals.items()
    }
    (report,) = (one for one in investigate(cut)[1] if one.outage)
    assert "journals are needed" in report.verdict.sentence


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", ["40 stop_daemon @primary 60", "40 cut_off @primary 90"]
)
def test_former_leader_alone_does_not_show_that_nobody_took_over(
    tmp_path: Path, fault: str
) -> None:
    journals = record_faults(tmp_path, fault)
    whole = Investigation(journals)
    real = whole.build_report(next(one for one in whole.incidents if one.outage))
    assert real.leader not in (None, real.former)
    records = read_records(journals[real.former])
    resumed = real.began + 40
    cut_off = [
        one
        for one in records
        if parse_wall_time(one["hlc"].partition("+")[0]) < resumed
    ]
    (report,) = (one for one in investigate({real.former: cut_off})[1] if one.outage)
    assert "journals are needed" in report.verdict.sentence
    assert_absence_is_not_evidence(report, [real])


@pytest.mark.slow
def test_key_that_expired_unseen_gives_no_upper_bound(tmp_path: Path) -> None:
    journals = record_faults(tmp_path, "40 store_unreachable 70")
    records = {member: read_records(path) for member, path in journals.items()}
    complete = investigate(records)[1]
    for subset in subsets(records):
        for report in investigate(subset)[1]:
            assert_absence_is_not_evidence(report, complete)


def start_of(records: Sequence[Record]) -> float:
    return parse_wall_time(records[0]["wall"])


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", [9100, *range(10), 36, 54])
def test_concatenated_incidents_are_not_confused(seed: int) -> None:
    random = Random(seed)
    names = random.sample([name for name in BUNDLES if "observed" not in name], 2)
    first, second = sorted(names, key=lambda name: start_of(recording(name)["m0"]))
    earlier, later = (excerpt(random, recording(name)) for name in (first, second))
    journals = concatenate(earlier, later)
    found, reports = investigate(journals)
    times = sorted(recorded_times(journals, found))
    # Between the recordings, all daemons vanish and the cluster is created again. That is
    # an incident of its own, for which there is no truth.
    replaced = start_of(recording(second)["m0"])
    resumed = max((start_of(one) for one in later.values() if one), default=replaced)
    for report in reports:
        # A leader whose excerpt ends, and continues in another boot, has in effect lost its host.
        runs = found.evidence.runs.get(report.former, ())
        is_gone = not any(
            one.last > report.ended and one.started < replaced - DELAY for one in runs
        )
        if is_gone and report.ended < replaced and report.verdict.root == "host_lost":
            continue
        if report.ended < replaced - DELAY or report.began > resumed + DELAY:
            assert_true(report, [*truth(first), *truth(second)])
            assert_traceable(report, times)
