"""Logs with different clocks and time zones are aligned on one time axis (LOGS-02)."""

import gzip
import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from tests.replay.logs.real_logs import REAL, investigate

TIMESTAMP = re.compile(r"(?m)^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")


def write_shifted_logs(
    fault: str, clocks: Mapping[str, timedelta], target: Path
) -> None:
    """Copy this failover's logs to `target`, shifting times by the offset for each file
    name.
    """
    for file in (REAL / fault).glob("pg*.gz"):
        offset = next(
            (offset for part, offset in clocks.items() if part in file.name),
            timedelta(),
        )
        text = gzip.decompress(file.read_bytes()).decode()

        def shift(match: re.Match[str], offset: timedelta = offset) -> str:
            return str(datetime.fromisoformat(match[0]) + offset)

        (target / file.stem).write_text(TIMESTAMP.sub(shift, text))


@pytest.mark.parametrize(
    ("clocks", "code"),
    [
        pytest.param({}, None, id="unchanged"),
        pytest.param(
            {f"pg{n}.log": timedelta(hours=1) for n in (1, 2, 3)},
            "ZONE_ASSUMED",
            id="daemons write local time",
        ),
        pytest.param(
            {"pg2.log": timedelta(hours=-5)}, "ZONE_ASSUMED", id="one host in New York"
        ),
        pytest.param(
            {f"pg{n}.log": timedelta(hours=5, minutes=45) for n in (1, 2, 3)},
            "ZONE_ASSUMED",
            id="daemons in Kathmandu",
        ),
        pytest.param({"pg2": timedelta(seconds=40)}, "CLOCK_SKEW", id="ahead"),
        pytest.param({"pg2": timedelta(seconds=-8)}, "CLOCK_SKEW", id="behind"),
    ],
)
def test_report_is_independent_of_clock_and_time_zone_offsets(
    clocks: Mapping[str, timedelta], code: str | None, tmp_path: Path
) -> None:
    write_shifted_logs("host-killed", clocks, tmp_path)
    found = investigate(tmp_path)
    report = found.build_report(found.find("latest"))
    assert report.verdict.cause == "host_lost"
    assert report.outage is not None
    # A wrong clock is corrected only as precisely as shared events allow.
    assert report.outage.seconds == pytest.approx(21.2, abs=2.5)
    codes = {one.code for one in report.troubles}
    assert (codes & {"ZONE_ASSUMED", "CLOCK_SKEW"}) == ({code} if code else set())


def test_events_a_quarter_of_an_hour_apart_imply_no_time_zone(tmp_path):
    write_shifted_logs("host-killed", {"pg2.log": timedelta(minutes=15)}, tmp_path)
    for file in tmp_path.glob("pg[13]*"):
        file.unlink()
    found = investigate(tmp_path)
    troubles = found.build_report(found.find("latest")).troubles
    assert not [one.text for one in troubles if "UTC+0.25" in one.text]


def write_switchover(target, start, local_time):
    """Write the daemon logs of two hours, with a switchover of 1.5 s after 40 minutes."""
    leads = "no action. I am ({}), the leader with the lock"
    follows = "no action. I am ({}), a secondary, and following a leader ({})"
    lines = {
        "pg1": [
            *((at, leads.format("pg1")) for at in range(0, 2400, 10)),
            (2395.2, "switchover: demoting myself"),
            (2396.5, "Leader key released"),
            *((at, follows.format("pg1", "pg2")) for at in range(2400, 7200, 10)),
        ],
        "pg2": [
            *((at, follows.format("pg2", "pg1")) for at in range(0, 2400, 10)),
            (2396.7, "promoted self to leader by acquiring session lock"),
            *((at, leads.format("pg2")) for at in range(2400, 7200, 10)),
        ],
    }
    for name, found in lines.items():
        times = (
            (local_time(start + timedelta(seconds=at)), text) for at, text in found
        )
        (target / f"{name}.log").write_text(
            "".join(
                f"{time.isoformat(' ', 'milliseconds').replace('.', ',')} INFO: {text}\n"
                for time, text in times
            )
        )


@pytest.mark.parametrize(
    ("change", "hours"),
    [("2025-10-26 03:00", -1), ("2025-11-02 02:00", -1), ("2025-03-30 02:00", 1)],
)
@pytest.mark.parametrize("seconds_before", [600, 2396, 4200])
def test_daylight_saving_time_causes_no_incident(
    tmp_path, change, hours, seconds_before
):
    change = datetime.fromisoformat(change)
    write_switchover(
        tmp_path,
        change - timedelta(seconds=seconds_before),
        lambda time: time + timedelta(hours=hours * (time >= change)),
    )
    found = investigate(tmp_path)
    (incident,) = found.incidents
    report = found.build_report(incident)
    assert report.outage.seconds == pytest.approx(1.5, abs=0.01)
    assert any("daylight saving" in one.text for one in report.troubles)


@pytest.mark.parametrize("seconds", [-8, -40])
def test_no_split_brain_or_duration_rests_on_a_guess_about_clocks(tmp_path, seconds):
    """Only pg3's log contradicts that of the successor, so either clock may be wrong."""
    write_shifted_logs("host-killed", {"pg2": timedelta(seconds=seconds)}, tmp_path)
    found = investigate(tmp_path)
    report = found.build_report(found.find("latest"))
    assert report.verdict.cause == "host_lost"
    assert "TWO_PRIMARIES" not in {one.code for one in report.troubles}
    assert report.outage is None or report.outage.seconds == pytest.approx(
        21.2, abs=2.5
    )


def test_switchover_with_a_clock_offset_is_no_split_brain(tmp_path):
    write_shifted_logs("switchover", {"pg3": timedelta(seconds=-4)}, tmp_path)
    found = investigate(tmp_path)
    report = found.build_report(found.find("latest"))
    codes = {one.code for one in report.troubles}
    assert codes & {"TWO_PRIMARIES", "CLOCK_SKEW"} == {"CLOCK_SKEW"}
