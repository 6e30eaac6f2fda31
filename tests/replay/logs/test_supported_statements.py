"""A report states only what its lines support, and uses what they do show (LOGS-03, LOGS-07)."""

import gzip
from pathlib import Path

import pytest

from regnal.replay.explain.report import Story
from regnal.replay.rendering.text import render_text
from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, PROMOTES, log, reports
from tests.replay.logs.real_logs import REAL, investigate

DEPOSED = "Demoting self (immediate-nolock)"
NO_DCS = "Error communicating with DCS"
FIR_LEADS = LEADS.replace("ash", "fir")


def text_of(report: Story) -> str:
    return " ".join(render_text(report, width=200).split())


def killed(status: str) -> str:
    return (
        "2025-03-04T10:00:25 ash systemd[1]: patroni.service: Main process exited, "
        f"code=killed, status={status}\n"
    )


def test_incident_begins_at_a_kill_long_before_the_restart(tmp_path: Path) -> None:
    restart = log(f"""
        200 No PostgreSQL configuration items changed, nothing to reload.
        201 Lock owner: fir; I am ash
        201 {DEPOSED}""")
    (report,) = reports(tmp_path, ash=killed("9/KILL") + restart)
    assert (report.verdict.cause, report.verdict.certainty) == (
        "daemon_killed",
        "shown",
    )
    assert "as early as 10:00:25" in text_of(report)
    assert "may both have accepted writes" in text_of(report)


@pytest.mark.parametrize("is_leader", [True, False])
def test_daemon_that_faults_was_not_killed(tmp_path: Path, is_leader: bool) -> None:
    files = {"ash": killed("7/BUS")}
    if is_leader:
        files["ash"] = log(f"0-20 {LEADS}") + files["ash"]
        files["fir"] = log(f"1-41 {FOLLOWS}\n50 {PROMOTES}")
    (report,) = reports(tmp_path, **files)
    assert report.verdict.cause == "daemon_failed"
    assert "Patroni crashed (7/BUS)" in text_of(report)
    assert "killed" not in text_of(report)


def test_demotion_after_the_takeover_is_not_its_cause(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        ash=log(f"100 Lock owner: fir; I am ash\n100 {DEPOSED}"),
        fir=log(f"0 {FOLLOWS}\n10 {PROMOTES}\n11-111 {FIR_LEADS}"),
    )
    assert report.verdict.cause == "daemon_stalled"
    assert "only 90 s after fir had the key" in text_of(report)


def test_dcs_outage_without_its_middle_is_one_incident(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        ash=log(f"0 {LEADS}\n10 {NO_DCS}\n10 {OFFLINE}\n1206 {NO_DCS}"),
        fir=log(f"1205 {NO_DCS}\n1210 {PROMOTES}\n1211 {FIR_LEADS}"),
    )
    assert (report.verdict.cause, report.verdict.certainty) == ("dcs_down", "probable")
    assert report.outage is not None
    assert (report.outage.certainty, report.outage.seconds) == ("at_most", 1200)


def test_crash_of_the_key_holder_does_not_hide_another_primary(tmp_path: Path) -> None:
    *_, change, crash = reports(
        tmp_path,
        fir=log(
            f"0 {PROMOTES}\n1-31 {FIR_LEADS}\n40 Lock owner: ash; I am fir\n40 {DEPOSED}"
        ),
        ash=log(f"""
            41 LOG:  server process (PID 5) was terminated by signal 11: Segmentation fault
            42 LOG:  database system was interrupted; last known up at 2025-03-04 09:55:00 UTC
            60 {LEADS}"""),
    )
    assert "ash held the leader key at 10:00:40" in text_of(change)
    assert crash.verdict.cause == "backend_crashed"
    assert "fir was a primary from 10:00:00.000 to 10:00:40.000" in text_of(crash)


def test_immediate_shutdown_alone_shows_no_demotion(tmp_path: Path) -> None:
    lines = log(f"0-20 {LEADS}\n70 LOG:  received immediate shutdown request")
    (report,) = reports(tmp_path, ash=lines)
    assert report.verdict.cause == "unknown"


def test_server_that_restarted_as_a_standby_has_stopped(tmp_path: Path) -> None:
    lines = log("""
        0 Demoting self (graceful)
        2 LOG:  database system is shut down
        5 LOG:  database system is ready to accept read-only connections
        8 switchover: demote in progress""")
    (report,) = reports(tmp_path, ash=lines)
    assert "had not finished stopping" not in text_of(report)
    assert "PostgreSQL has shut down" in [step.text for step in report.steps]


def test_files_named_after_programs_belong_to_one_member(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        patroni=log(f"0 {NO_DCS}"),
        postgres=log("1 LOG:  received immediate shutdown request"),
    )
    assert [one.member for one in report.members] == ["the member"]
    assert "Patroni's complete log" not in text_of(report)


def test_finished_demotion_gives_a_lower_bound(tmp_path: Path) -> None:
    lines = log(f"""
        0 {OFFLINE.replace("demoting", "demoted")}
        40 promoted self to leader because I had the session lock
        41 {LEADS}""")
    (report,) = reports(tmp_path, ash=lines)
    assert report.outage is not None
    assert (report.outage.certainty, report.outage.seconds) == ("at_least", 40)


def test_times_of_day_are_not_called_missing(tmp_path: Path) -> None:
    lines = log(f"0 {FOLLOWS}\n9 {PROMOTES}").replace("2025-03-04 ", "")
    (report,) = reports(tmp_path, fir=lines)
    assert "the lines have no dates" in text_of(report)


def test_merged_file_does_not_blame_the_new_leader(tmp_path: Path) -> None:
    lines = log(f"""
        0-20 {LEADS}
        1-41 {FOLLOWS}
        50 {PROMOTES}
        51-121 {FIR_LEADS}
        90 Lock owner: fir; I am ash
        92 doing crash recovery in a single user mode""")
    (report,) = reports(tmp_path, merged=lines)
    assert "fir took over" in text_of(report)
    assert "cannot be told apart" in text_of(report)


@pytest.mark.parametrize("fault", ["host-killed", "leader-cut-from-dcs", "switchover"])
def test_merged_recording_has_the_same_leaders(tmp_path: Path, fault: str) -> None:
    (separate,) = investigate(REAL / fault).incidents
    lines = sorted(
        line
        for file in (REAL / fault).glob("pg*.gz")
        for line in gzip.decompress(file.read_bytes()).splitlines(keepends=True)
        if line.startswith(b"20")
    )
    (report,) = reports(tmp_path, merged=b"".join(lines))
    assert (report.former, report.leader) == (separate.member, separate.successor)


def test_merged_file_quotes_trouble_without_naming_a_member(tmp_path: Path) -> None:
    lines = log(f"0-60 {LEADS}\n5-65 {FOLLOWS}\n31 Postgresql is not running.")
    (report,) = reports(tmp_path, merged=lines)
    assert report.outage is None
    assert "unidentified member logged “Postgresql is not running.”" in text_of(report)


def test_merged_file_quotes_a_demotion_and_a_promotion(tmp_path: Path) -> None:
    lines = log(f"0-60 {LEADS}\n5-65 {FOLLOWS}\n31 {OFFLINE}\n33 {PROMOTES}")
    (report,) = reports(tmp_path, merged=lines)
    texts = {one.text for one in report.events}
    assert {f"it logged “{OFFLINE}”", f"it logged “{PROMOTES}”"} <= texts
    assert "writes may have been interrupted" in report.verdict.sentence
