"""A log that covers only part of the time does not make a statement false (LOGS-07)."""

from pathlib import Path

import pytest

from tests.replay.logs.pasted import FOLLOWS, LEADS, PROMOTES, log, reports

FIR_LEADS = "no action. I am (fir), the leader with the lock"
ASH_FOLLOWS = "no action. I am (ash), a secondary, and following a leader (fir)"
READY = "LOG:  database system is ready to accept connections"


@pytest.mark.parametrize("absence", [1500, 1830, 7250])
def test_return_of_a_lost_host_does_not_shift_a_clock(
    tmp_path: Path, absence: int
) -> None:
    back = 60 + absence
    (report,) = reports(
        tmp_path,
        ash=log(f"0-30 {LEADS}\n{back}-{back + 30} {ASH_FOLLOWS}"),
        fir=log(f"0-50 {FOLLOWS}\n60 {PROMOTES}\n61-{back + 30} {FIR_LEADS}"),
    )
    assert (report.former, report.leader) == ("ash", "fir")
    assert report.ended - report.began < 120


def test_primary_without_the_key_during_a_pause_is_reported(tmp_path: Path) -> None:
    script = f"""0-10 PAUSE: {LEADS}
    20-40 Lock owner: fir; I am ash
    20.1-41 PAUSE: continue to run as primary without lock"""
    (report,) = reports(tmp_path, ash=log(script))
    assert "fir has the leader key" in report.verdict.sentence
    assert "TWO_PRIMARIES" in [one.code for one in report.troubles]


def test_primary_that_gets_the_key_later_is_not_said_to_lose_its_writes(
    tmp_path: Path,
) -> None:
    script = f"""0 Lock owner: fir; I am ash
    0.1 PAUSE: continue to run as primary without lock
    10-20 PAUSE: {LEADS}"""
    (report,) = reports(tmp_path, ash=log(script))
    assert "TWO_PRIMARIES" not in [one.code for one in report.troubles]


def test_server_log_that_begins_later_does_not_erase_a_promotion(
    tmp_path: Path,
) -> None:
    found = reports(
        tmp_path,
        ash=log(
            f"0-20 {LEADS}\n25 Demoting self (graceful)\n30-60 {ASH_FOLLOWS}\n"
            f"70 {PROMOTES}\n71-200 {LEADS}\n205 Demoting self (graceful)"
        ),
        fir=log(
            f"0-20 {FOLLOWS}\n26 {PROMOTES}\n27-60 {FIR_LEADS}\n69 Demoting self (graceful)\n"
            f"80-200 {FOLLOWS}\n206 {PROMOTES}\n206.1 LOG:  received promote request\n"
            f"206.3 {READY}\n207 {FIR_LEADS}"
        ),
    )
    assert [one.leader for one in found] == ["fir", "ash", "fir"]


@pytest.mark.parametrize(
    "sign",
    [
        "LOG:  new target timeline is 2",
        "LOG:  started streaming WAL from primary at 0/3000000 on timeline 1",
    ],
)
def test_outage_is_only_a_bound_if_a_standby_had_a_primary_meanwhile(
    tmp_path: Path, sign: str
) -> None:
    found = reports(
        tmp_path,
        ash=log(f"0-20 {LEADS}\n25 LOG:  received fast shutdown request"),
        fir=log(
            f"0-20 {FOLLOWS}\n30 {sign}\n60 LOG:  received promote request\n"
            f"60.1 LOG:  selected new timeline ID: 3\n60.3 {READY}"
        ),
    )
    assert "at most 35.30 s" in found[0].verdict.sentence


def test_warning_of_two_primaries_names_its_incident_in_other_reports(tmp_path):
    ash = f"""0 {READY}
        1-21 {LEADS}
        70 LOG:  received immediate shutdown request
        70.1 LOG:  database system is shut down"""
    fir = f"""0-50 {FOLLOWS}
        60 {PROMOTES}
        60.2 {READY}
        61-300 {FIR_LEADS}
        301 LOG:  server process (PID 7) was terminated by signal 9: Killed
        303 {READY}
        310-330 {FIR_LEADS}"""
    first, second = reports(tmp_path, ash=log(ash), fir=log(fir))
    (own,), (other,) = (
        [one.text for one in report.troubles if one.code == "TWO_PRIMARIES"]
        for report in (first, second)
    )
    assert other == f"in another incident ({first.name}), {own}"
    assert [phase.code for phase in second.phases] == ["detection", "startup"]


@pytest.mark.parametrize(("failed", "is_blamed"), [(42, False), (48, True)])
def test_dcs_outage_that_had_ended_is_not_the_cause(tmp_path, failed, is_blamed):
    script = f"""0-20 {FOLLOWS}
        {failed} Error communicating with DCS
        49 {FOLLOWS}
        50 LOG:  replication terminated by primary server
        51 {PROMOTES}
        51.2 {READY}"""
    report = reports(tmp_path, fir=log(script))[-1]
    assert (report.verdict.root == "dcs_down") == is_blamed


def test_stream_that_was_resumed_does_not_show_how_the_leader_stopped(tmp_path):
    script = f"""0-70 {FOLLOWS}
        42 LOG:  replication terminated by primary server
        47 LOG:  started streaming WAL from primary at 0/3000000 on timeline 2
        50 FATAL:  could not receive data from WAL stream: server closed the connection unexpectedly
        75 {PROMOTES}
        75.2 {READY}"""
    report = reports(tmp_path, fir=log(script))[-1]
    assert report.verdict.root == "host_lost"


@pytest.mark.parametrize(("ready", "incidents"), [(1.2, 0), (40, 1)])
def test_login_rejected_during_a_normal_start_is_no_incident(
    tmp_path, ready, incidents
):
    script = f"""1 FATAL:  the database system is starting up
        {ready} LOG:  database system is ready to accept read-only connections
        41-61 {FOLLOWS}"""
    assert len(reports(tmp_path, fir=log(script))) == incidents


def test_oom_killer_with_another_victim_is_not_blamed_on_postgres(tmp_path):
    kernel = "2025-03-04T10:00:15+0000 ash kernel:"
    script = f"""0-40 {LEADS}
        {kernel} postgres invoked oom-killer: gfp_mask=0x100cca, order=0
        {kernel} Out of memory: Killed process 4411 (node_exporter) total-vm:900kB"""
    (report,) = reports(tmp_path, ash=log(script))
    assert report.verdict.cause == "unknown"
    assert "short of memory" in report.verdict.sentence
