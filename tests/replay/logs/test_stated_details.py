"""A report states only the details that its lines show."""

from pathlib import Path

import pytest

from regnal.replay.rendering.outline import heading
from tests.replay.logs.pasted import LEADS, log, reports

REFUSED = 'psycopg2.OperationalError: connection to server on socket "/s" failed: Connection refused'


@pytest.mark.parametrize(
    ("message", "description"),
    [
        ("demoted self because failed to update leader lock in DCS", "could not renew"),
        ("demoted self after trying and failing to obtain lock", "could not acquire"),
        ("demoting self because i am not the healthiest node", "not the healthiest"),
        ("demoting self because I do not have the lock", "does not hold"),
        (
            "promoted self to a standby leader by acquiring session lock",
            "standby leader",
        ),
        ("Failed to rewind from healthy primary: oak", "could not rewind"),
        ("Crash recovery finished with code=1", "single-user mode failed"),
        ("failed to bootstrap from leader 'oak'", "could not copy"),
        ("failed to bootstrap (without leader)", "could not create"),
    ],
)
def test_line_is_described_by_what_it_states(
    message: str, description: str, tmp_path: Path
) -> None:
    (report,) = reports(
        tmp_path, ash=log(f"4 failed to update leader lock\n5 {message}")
    )
    (event,) = (one for one in report.events if one.facts["text"] == message)
    assert description in event.text


@pytest.mark.parametrize(
    "error",
    [
        "OSError: [Errno 28] No space left on device",
        "cp: write error: No space left on device",
    ],
)
def test_error_before_the_first_timestamp_is_evidence(
    error: str, tmp_path: Path
) -> None:
    rest = log(
        "5 Postgresql is not running.\n5.1 Database cluster state: shutting down"
    )
    lead = log("5 Lock owner: ash; I am ash")
    (report,) = reports(tmp_path, ash=f"{error}\n{lead}{rest}")
    assert report.verdict.root == "disk_full"


@pytest.mark.parametrize(
    ("error", "state"),
    [
        (REFUSED, "was not running"),
        (
            "psycopg2.errors.QueryCanceled: statement timeout",
            "running but unresponsive",
        ),
        ("Traceback (most recent call last):", "unresponsive or not running"),
    ],
)
def test_failed_query_shows_a_hang_only_with_a_timeout(
    error: str, state: str, tmp_path: Path
) -> None:
    (report,) = reports(tmp_path, ash=log("5 get_postgresql_status") + f"{error}\n")
    assert state in report.verdict.sentence


def server_log(*messages: str) -> str:
    return "".join(f"2025-03-04 10:00:21 UTC [7] {one}\n" for one in messages)


def test_failed_start_on_a_full_disk_gets_the_remedy_for_the_disk(
    tmp_path: Path,
) -> None:
    text = server_log(
        "FATAL:  the database system is in recovery mode",
        "LOG:  database system was not properly shut down; automatic recovery in progress",
        'PANIC:  could not write to file "pg_wal/xlogtemp.8": No space left on device',
        "LOG:  startup process (PID 8) was terminated by signal 6: Aborted",
        "LOG:  aborting startup due to startup process failure",
    )
    (report,) = reports(tmp_path, ash=text)
    assert (report.verdict.cause, report.verdict.root) == ("start_failed", "disk_full")
    assert "free disk space" in report.verdict.remedy


def test_lack_of_shared_memory_is_not_a_full_disk(tmp_path: Path) -> None:
    error = 'ERROR:  could not resize shared memory segment "/P.1" to 8 bytes: No space left on device'
    (report,) = reports(tmp_path, ash=log(f"0-20 {LEADS}") + server_log(error))
    assert report.verdict.cause != "disk_full"
    assert "/dev/shm" in report.verdict.remedy


def test_standby_leader_is_not_said_to_accept_writes(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        ash=log("0-20 no action. I am (ash), the standby leader with the lock"),
        oak=log(
            "0-50 no action. I am (oak), a secondary, and following a standby leader (ash)\n"
            "55 promoted self to a standby leader by acquiring session lock\n"
            "57 no action. I am (oak), the standby leader with the lock"
        ),
    )
    assert "the standby cluster had no leader for at most 37" in report.verdict.sentence
    assert not report.phases


def test_time_without_a_zone_is_not_called_utc(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, ash=log(f"0 {LEADS}\n4 failed to update leader lock"))
    assert heading(report)[1].endswith(".000")
