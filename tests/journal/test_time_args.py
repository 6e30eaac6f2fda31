"""Parsing of times that users enter."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from regnal.journal.time_args import (
    AmbiguousTime,
    describe_interpretation,
    parse_time,
    parse_time_argument,
)

NOW = 1_795_419_062_114_901  # 2026-11-23T07:31:02.114901Z


@pytest.mark.parametrize(
    ("text", "timestamp"),
    [
        ("2026-11-23T07:31:02Z", "2026-11-23T07:31:02.000000Z"),
        ("2026-11-23T08:31:02.5+01:00", "2026-11-23T07:31:02.500000Z"),
        ("2026-11-23 07:31", "2026-11-23T07:31:00.000000Z"),
        ("2026-11-22", "2026-11-22T00:00:00.000000Z"),
        ("07:30", "2026-11-23T07:30:00.000000Z"),
        ("7:30:01.25", "2026-11-23T07:30:01.250000Z"),
        ("2026-11-23 08:31:02.5 CET", "2026-11-23T07:31:02.500000Z"),
        ("22:00 PST", "2026-11-23T06:00:00.000000Z"),
        ("10m", "2026-11-23T07:21:02.114901Z"),
        ("90 s", "2026-11-23T07:29:32.114901Z"),
        ("2h", "2026-11-23T05:31:02.114901Z"),
        ("1d", "2026-11-22T07:31:02.114901Z"),
    ],
)
def test_valid_time_is_parsed(text: str, timestamp: str) -> None:
    assert parse_time_argument(text, NOW) == timestamp


@pytest.mark.parametrize(
    "text", ["", "soon", "10", "10y", "25:00", "2026-13-01", "99999999d", "-5m", "\0"]
)
def test_invalid_time_is_rejected_with_an_example(text: str) -> None:
    with pytest.raises(ValueError, match="use a value such as"):
        parse_time_argument(text, NOW)


@pytest.fixture
def host_in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield
    time.tzset()


def parse_local(text: str) -> datetime:
    return parse_time(text, datetime.fromtimestamp(NOW / 1e6, UTC), None)


@pytest.mark.usefixtures("host_in_berlin")
@pytest.mark.parametrize(
    ("text", "timestamp"),
    [
        ("2026-07-01 02:13", "2026-07-01T02:13:00+02:00"),
        ("2026-07-01 02:13:05.123 JST", "2026-07-01T02:13:05.123000+09:00"),
        ("2026-07-01 02:13 America/New_York", "2026-07-01T02:13:00-04:00"),
        ("2026-07-01 02:13:05 -03", "2026-07-01T02:13:05-03:00"),
        ("2026-10-25 02:30 CEST", "2026-10-25T02:30:00+02:00"),
        ("2026-10-25 02:30 CET", "2026-10-25T02:30:00+01:00"),
        ("Sun Dec 27 09:32:16 UTC 2026", "2026-12-27T09:32:16+00:00"),
        ("Sun, 27 Dec 2026 09:32:16 -0500", "2026-12-27T09:32:16-05:00"),
        ("2026/03/04 10:00", "2026-03-04T10:00:00+01:00"),
        ("24.12.2026 10:00", "2026-12-24T10:00:00+01:00"),
        ("11pm", "2026-11-23T23:00:00+01:00"),
    ],
)
def test_time_zone_is_honored(text: str, timestamp: str) -> None:
    assert parse_local(text).isoformat() == timestamp


@pytest.mark.usefixtures("host_in_berlin")
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("2026-10-25 02:30", "daylight saving"),
        ("2026-03-29 02:30", "daylight saving"),
        ("2026-11-01 01:30 America/New_York", "daylight saving"),
        ("2026-07-01 02:13 CET", "is CEST at that time"),
        ("2026-07-01 02:13 IST", "unknown or ambiguous"),
        ("2026-07-01 02:13 UTC+3", "opposite signs"),
        ("2026-07-01 02:13 UTC +2", "opposite signs"),
        ("2026-07-01 02:13 GMT -05:00", "opposite signs"),
        ("2026-07-01 02:13Z+1", "opposite signs"),
        ("2026-07-01 02:13 Europe/Atlantis", "not known on this host"),
        ("2026-07-01 02:13+01 Asia/Tokyo", "two time zones"),
        ("03/04/2026 10:00", "the day or the month"),
        ("26-12-24 02:13", "four digits"),
        ("10:00 3.4.26", "the day or the month"),
        ("2026-12-24 14.30", "with a colon"),
        ("2026-12-24 02-13", "with a colon"),
        ("2026-12-24+01:00", "no time of day"),
        ("2026-12-24-10-13", "with a colon"),
        ("2026-12-24 10:13.30", "HOUR:MINUTE:SECOND"),
        ("2026-12-24 10:00 10:05", "HOUR:MINUTE:SECOND"),
    ],
)
def test_ambiguous_time_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(AmbiguousTime, match=reason):
        parse_local(text)


def test_interpretation_is_described_unless_the_offset_is_explicit() -> None:
    text = "2026-07-01 02:13 JST"
    assert describe_interpretation(text, parse_local(text)) == (
        f"'{text}' is read as 2026-07-01 02:13:00+09:00 (2026-06-30 17:13:00 UTC)"
    )
    assert describe_interpretation("2026-07-01T02:13Z", parse_local(text)) is None
