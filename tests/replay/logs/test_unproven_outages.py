"""A report states an outage only as far as the lines show one."""

from pathlib import Path

import pytest

from regnal.replay.rendering.html.page import render_html
from regnal.replay.rendering.markdown import render_markdown
from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, PROMOTES, log, reports

SYSTEMD = "2025-03-04T10:00:15+0000 ash systemd[1]:"


def test_daemon_restart_during_a_pause_is_no_outage(tmp_path: Path) -> None:
    script = f"""
        0-10 PAUSE: {LEADS}
        {SYSTEMD} Stopping Runners to orchestrate a high-availability PostgreSQL...
        15.2 Leader key is not deleted and Postgresql is not stopped due paused state
        130 Lock owner: None; I am ash
        130.1 PAUSE: acquired session lock as a leader
        140 PAUSE: {LEADS}
    """
    found = reports(tmp_path, ash=log(script))
    assert found
    assert all(one.weight != "outage" and one.outage is None for one in found)


@pytest.mark.parametrize(
    "message",
    [
        "Stopping Patroni Exporter...",
        "Stopping vip-manager.service - Manages Virtual IP for Patroni...",
        "patroni-exporter.service: Main process exited, code=killed, status=9/KILL",
        "Stopping Patroni log shipper...",
        "Stopping patroni-etcd.service - etcd (Patroni DCS)...",
        "Stopping Pacemaker High Availability Cluster Manager...",
        "patroni-logship.service: Main process exited, code=killed, status=9/KILL",
        "patroni-raft.service: Main process exited, code=dumped, status=6/ABRT",
    ],
)
def test_unit_that_is_named_after_patroni_is_not_the_daemon(
    message: str, tmp_path: Path
) -> None:
    script = f"0-10 {LEADS}\n{SYSTEMD} {message}\n20-30 {LEADS}"
    assert reports(tmp_path, ash=log(script)) == []


@pytest.mark.parametrize(
    "message",
    [
        "Stopping Patroni (PostgreSQL HA)...",
        "Stopping Patroni instance 15-main...",
        "Stopping PostgreSQL high-availability manager...",
        "Stopping patroni.service - Orders database...",
        "Stopping db.service - Runners to orchestrate a high-availability PostgreSQL...",
        "patroni@15-backup.service: Main process exited, code=killed, status=9/KILL",
        "percona-patroni.service: Main process exited, code=killed, status=9/KILL",
    ],
)
def test_own_unit_is_recognized_by_name_or_description(
    message: str, tmp_path: Path
) -> None:
    (report,) = reports(
        tmp_path,
        ash=log(f"0-10 {LEADS}\n{SYSTEMD} {message}"),
        fir=log(f"0-10 {FOLLOWS}\n40 {PROMOTES}"),
    )
    assert report.verdict.cause in ("leader_shut_down", "daemon_killed")
    assert report.verdict.certainty == "shown"


def test_failed_start_of_a_server_with_unknown_role_is_no_leaderless_cluster(
    tmp_path: Path,
) -> None:
    script = """
        1 PANIC:  could not write to file "pg_wal/xlogtemp.77": No space left on device
        2 LOG:  startup process (PID 77) was terminated by signal 6: Aborted
        3 LOG:  aborting startup due to startup process failure
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.kind == "server_interrupted"
    assert "no primary" not in report.verdict.sentence


def test_silence_before_a_promotion_makes_the_duration_a_bound(tmp_path: Path) -> None:
    script = f"0-10 {LEADS}\n20 {OFFLINE}\n...\n550 {PROMOTES}\n560 {LEADS}"
    (report,) = reports(tmp_path, ash=log(script))
    assert report.outage is not None
    assert report.outage.certainty == "at_most"


@pytest.mark.parametrize("is_demoted", [False, True])
def test_free_key_does_not_show_that_the_primary_has_stopped(
    is_demoted: bool, tmp_path: Path
) -> None:
    refusal = "following a different leader because I am not allowed to promote"
    (report,) = reports(
        tmp_path,
        ash=log(f"0-10 {LEADS}\n" + (f"20 {OFFLINE}" if is_demoted else "")),
        fir=log(f"0-30 {FOLLOWS}\n40-90 {refusal}"),
    )
    assert ("unless ash kept running" in report.verdict.sentence) is not is_demoted
    assert ("has no leader" in report.verdict.sentence) is not is_demoted
    assert report.outage is not None
    assert report.outage.is_unconfirmed is not is_demoted
    assert "PostgreSQL is stopped" in report.verdict.remedy


@pytest.mark.parametrize(
    ("stop", "successor", "caveat"),
    [
        (
            "",
            "40-90 following a different leader because I am not allowed to promote",
            "unless ash kept running",
        ),
        (f"20 {OFFLINE}", f"40 {PROMOTES}", "not counting the promotion"),
    ],
)
def test_figures_repeat_the_reservations_of_the_verdict(
    stop: str, successor: str, caveat: str, tmp_path: Path
) -> None:
    (report,) = reports(
        tmp_path,
        ash=log(f"0-10 {LEADS}\n{stop}"),
        fir=log(f"0-30 {FOLLOWS}\n{successor}"),
    )
    row = render_markdown(report).partition("| Writes unavailable for")[2]
    assert caveat in row.partition("\n")[0]
    figures = render_html(report).partition('class="figures"')[2]
    assert caveat in figures.partition("</dl>")[0]


SLOW_SWITCHOVER = f"""
    0-40 {LEADS}
    42.2 switchover: demoting myself
    42.21 Demoting self (graceful)
    50-130 Lock owner: ash; I am ash
    50.1-131 updated leader lock during switchover: demote
"""
SUCCESSOR = f"0-130 {FOLLOWS}\n133.2 {PROMOTES}"
SHUTDOWN_REQUEST = (
    "2025-03-04 10:02:12.100 UTC [7] LOG:  received fast shutdown request"
)


@pytest.mark.parametrize(
    ("server_line", "certainty", "seconds"),
    [(SHUTDOWN_REQUEST, "measured", 1.1), ("", "at_most", 90.99)],
)
def test_checkpoint_before_a_switchover_is_not_stated_as_an_outage(
    server_line: str, certainty: str, seconds: float, tmp_path: Path
) -> None:
    ash = log(f"{SLOW_SWITCHOVER}\n{server_line}\n133 Leader key released")
    (report,) = reports(tmp_path, ash=ash, birch=log(SUCCESSOR))
    assert report.outage.certainty == certainty
    assert report.outage.seconds == pytest.approx(seconds, abs=0.01)


def test_switchover_that_is_still_in_its_checkpoint_has_no_duration(tmp_path) -> None:
    (report,) = reports(tmp_path, ash=log(SLOW_SWITCHOVER))
    assert report.outage is None


def test_unrequested_restart_of_a_standby_is_not_a_healthy_log(tmp_path: Path) -> None:
    script = f"0-20 {FOLLOWS}\n12 changing primary_conninfo and restarting in progress"
    (report,) = reports(tmp_path, fir=log(script))
    assert "restarted PostgreSQL on fir" in report.verdict.sentence
