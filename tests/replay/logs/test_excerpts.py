"""Cutting, dropping and concatenating logs may make a verdict less certain, but never
wrong and certain, and never invents a time (LOGS-03, LOGS-07).
"""

import gzip
import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.replay.explain.report import Story
from regnal.replay.log_analysis.investigation import LogInvestigation
from regnal.replay.logs.log_events import LogFileReader
from regnal.replay.rendering.text import render_text
from tests.examples import examples
from tests.replay.logs.real_logs import REAL, measured
from tests.replay.logs.test_failovers import (
    CAUSES,
    CLIENT_BLOCKING_FAULTS,
    CLIENT_DELAY,
    SPLIT_BRAIN_FAULTS,
)

TIME = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)(?:[.,](\d{1,6}))?( CET|\+01)?")
TIMELINE = re.compile(r"timeline (?:ID:|is) ")
CLOCK = re.compile(r"\d\d:\d\d:\d\d\.\d{3}")
SECONDS = re.compile(r"(?<![\d:.])(\d+(?:\.(\d+))?) s\b")

FAULTS = sorted(
    fault for fault in CAUSES if not fault.startswith(("structured", "german"))
)
"""The recordings whose timestamps `TIME` matches."""

ROOTS = {fault: cause for fault, (cause, _) in CAUSES.items()} | {
    "paused-and-postmaster-killed": "postgres_killed"
}

UNMEASURABLE = (*CLIENT_BLOCKING_FAULTS, "leader-parted-from-all", "disk-full")
"""Faults in which clients could not write for longer than one member's logs can show."""

Files = Mapping[str, list[str]]


@cache
def recording(fault: str) -> Files:
    return {
        file.stem: gzip.decompress(file.read_bytes()).decode().splitlines()
        for file in sorted((REAL / fault).glob("pg*.gz"))
    }


def to_seconds(match: re.Match[str]) -> float:
    whole = datetime.fromisoformat(match[1]).replace(tzinfo=UTC).timestamp()
    return whole + float(f"0.{match[2] or 0}") - (3600 if match[3] else 0)


def times_in(files: Files) -> list[float]:
    lines = (line for lines in files.values() for line in lines)
    return sorted(to_seconds(match) for line in lines for match in TIME.finditer(line))


def shifted(files: Files, seconds: int) -> Files:
    """Return the recording as a later incident, with later times and timelines."""

    def shift(match: re.Match[str]) -> str:
        moved = datetime.fromisoformat(match[1]) + timedelta(seconds=seconds)
        return f"{moved}{match[0][len(match[1]) :]}"

    return {
        name: [TIMELINE.sub(r"\g<0>10", TIME.sub(shift, line)) for line in lines]
        for name, lines in files.items()
    }


def reports_on(files: Files) -> Iterator[Story]:
    logs = []
    for name, lines in files.items():
        reader = LogFileReader(name, 2026)
        reader.read(lines)
        logs += reader.logs.values()
    found = LogInvestigation(logs, since=0.0, until=float("inf"))
    return map(found.build_report, found.incidents)


@st.composite
def excerpts(draw: st.DrawFn, files: Files) -> Files:
    """Drop some files, and cut the others at either end."""
    kept = {}
    for name, lines in files.items():
        if draw(st.integers(0, 3)):
            position = st.integers(0, len(lines))
            first = draw(st.just(0) | position)
            last = draw(st.just(len(lines)) | position)
            kept[name] = lines[min(first, last) : max(first, last)]
    return kept


def assert_traceable(report: Story, times: list[float]) -> None:
    """Check that each printed time is in the logs, and each duration between two."""

    def is_logged(at: float, tolerance: float = 0.0011) -> bool:
        index = bisect_left(times, at - tolerance)
        return index < len(times) and times[index] <= at + tolerance

    assert "CLOCK_SKEW" not in {one.code for one in report.troubles}
    text = render_text(report, width=200)
    midnight = report.began // 86400 * 86400
    for clock in CLOCK.findall(text):
        hours, minutes, seconds = map(float, clock.split(":"))
        assert is_logged(midnight + hours * 3600 + minutes * 60 + seconds), (
            clock,
            text,
        )
    for number, fraction in SECONDS.findall(text):
        tolerance = 0.51 * 10 ** -len(fraction)
        assert any(is_logged(at + float(number), tolerance) for at in times), text
    if report.outage is not None:
        assert is_logged(report.outage.since), text
        assert is_logged(report.outage.since + report.outage.seconds), text


def assert_true(report: Story, fault: str) -> None:
    """Check what the report states as certain against what really happened."""
    verdict, truth = report.verdict, measured(fault)
    if verdict.certainty == "shown":
        assert verdict.root == ROOTS[fault], verdict.sentence
        assert report.former.startswith(truth["leader"]), verdict.sentence
    outage = report.outage
    if outage and outage.certainty != "at_most" and fault not in SPLIT_BRAIN_FAULTS:
        assert outage.seconds < truth["outage"] + 1.0, verdict.sentence
    if outage and outage.certainty != "at_least" and fault not in UNMEASURABLE:
        assert outage.seconds > truth["outage"] - CLIENT_DELAY - 1, verdict.sentence


@pytest.mark.heavy
@examples(150)
@given(st.data())
def test_excerpt_is_never_wrong_and_certain(data: st.DataObject) -> None:
    fault = data.draw(st.sampled_from(FAULTS))
    files = data.draw(excerpts(recording(fault)))
    for report in reports_on(files):
        assert_true(report, fault)
        assert_traceable(report, times_in(files))


@pytest.mark.heavy
@examples(60)
@given(st.data())
def test_concatenated_incidents_are_not_confused(data: st.DataObject) -> None:
    first, second = data.draw(st.sampled_from(list(combinations(FAULTS, 2))))
    end = times_in(recording(first))[-1]
    began = min(
        to_seconds(m) for v in recording(second).values() if (m := TIME.match(v[0]))
    )
    pause = data.draw(st.sampled_from([120, 900, 4000]))
    later = shifted(recording(second), int(end + pause - began))
    parts = [data.draw(excerpts(recording(first))), data.draw(excerpts(later))]
    files = {
        name: [line for part in parts for line in part.get(name, ())]
        for name in sorted({*parts[0], *parts[1]})
    }
    for report in reports_on(files):
        if report.verdict.certainty == "shown":
            moment = report.verdict.proofs[0].moment
            fault = first if moment <= end else second
            assert report.verdict.root == ROOTS[fault], report.verdict.sentence
        assert_traceable(report, times_in(files))


@pytest.mark.parametrize("fault", ["host-stopped", "postgres-frozen"])
def test_server_logs_of_a_frozen_primary_give_a_bound_above_the_outage(fault):
    files = {
        name: lines for name, lines in recording(fault).items() if "postgresql" in name
    }
    (report,) = reports_on(files)
    assert report.outage.certainty == "at_most"
    assert 20 < report.outage.seconds < 25
