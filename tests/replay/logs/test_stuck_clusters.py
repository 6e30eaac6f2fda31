"""An excerpt that ends before writes resume names the obstacle and its remedy (LOGS-07)."""

from pathlib import Path

import pytest

from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, PROMOTES, log, reports
from tests.replay.logs.real_logs import investigate

FREE = "Lock owner: None; I am fir"
LOSES_RACE = "following a different leader because i am not the healthiest node"
NOT_PROMOTED = "not promoting because failed to update leader lock in DCS"
BAD_MODE = 'FATAL:  data directory "/pg" has invalid permissions'
CRASH = "4 LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault"

EXCERPTS = {
    "no member starts": (
        f"0 {FREE}\n1 {BAD_MODE}\n2 postmaster is not running",
        "start_failed",
        'PostgreSQL on fir does not start (data directory "/pg" has invalid permissions)',
        "correct the error",
    ),
    "leader does not start again": (
        """0 Lock owner: ash; I am ash
        0.1 starting as readonly because i had the session lock
        0.5 FATAL:  could not create any TCP/IP sockets
        1 Postgresql is not running.""",
        "start_failed",
        "could not create any TCP/IP sockets",
        "logged on ash",
    ),
    "free key cannot be acquired": (
        "0-20 Could not take out TTL lock",
        "dcs_write_rejected",
        "repeatedly fails to acquire",
        "RBAC",
    ),
    "renewal is denied": (
        f"""0 Lock owner: ash; I am ash
        0.1 Permission denied
        0.2 failed to update leader lock
        0.3 {NOT_PROMOTED}""",
        "dcs_write_rejected",
        "no primary: the DCS rejects the requests of ash (Permission denied)",
        "RBAC",
    ),
    "etcd is full": (
        f"""0-20 {LEADS}
        30 Error communicating with DCS
        patroni.dcs.etcd3.Etcd3Error: etcdserver: mvcc: database space exceeded
        31 {OFFLINE}""",
        "dcs_write_rejected",
        "database space exceeded",
        "quota",
    ),
    "holder of the key is a standby": (
        f"""0-20 {FOLLOWS}
        50 Lock owner: oak; I am oak
        52 failed to update leader lock
        52.1 {NOT_PROMOTED}""",
        "lease_not_renewed",
        "oak does not promote PostgreSQL",
        "quorum of the DCS",
    ),
    "bootstrap continues": (
        f"0-30 {FREE}\n0.1-31 not healthy enough for leader race\n0.2-31 bootstrap in progress",
        "bootstrap",
        "fir: it is still creating its data directory",
        "output of the bootstrap",
    ),
    "member is still starting": (
        f"0-30 {FREE}\n0.1-31 not healthy enough for leader race",
        "no_eligible_candidate",
        "its daemon is busy",
        "may still be in recovery",
    ),
    "member is still in crash recovery": (
        f"""0 {FREE}
        0.1 not healthy enough for leader race
        0.2 doing crash recovery in a single user mode in progress""",
        "recovery_goes_on",
        "fir was still in crash recovery",
        "wait until the recovery",
    ),
    "no member has data": (
        f"0-30 {FREE}\n0.1-31 waiting for leader to bootstrap",
        "no_eligible_candidate",
        "fir has no data",
        "restore a backup",
    ),
    "former leader is still a primary": (
        f"0-60 Primary (ash) is still alive\n0.1-61 {LOSES_RACE}",
        "no_eligible_candidate",
        "ash still reports that it is the primary",
        "if another member is to be promoted",
    ),
    "demotion outlasts a cycle": (
        "0-10 updated leader lock during switchover: demote",
        "switchover",
        "had not stopped",
        "what the shutdown",
    ),
    "demotion in pause": (
        "3 PAUSE: demoted self because failed to update leader lock in DCS",
        "paused",
        "could not renew the leader key",
        "",
    ),
    "promotion has just begun": (
        f"0-20 {FOLLOWS}\n30 {PROMOTES}\n30.1 LOG:  received promote request",
        "host_lost",
        "fir was being promoted",
        "",
    ),
    "standby sees a new timeline": (
        """3 LOG:  replication terminated by primary server
        8 LOG:  fetching timeline history file for timeline 7 from primary server""",
        "leader_shut_down",
        "leads on timeline 7",
        "",
    ),
    "script finds the disk full": (
        """0 Lock owner: ash; I am ash
        cp: error writing '/pg/x': No space left on device
        1 Postgresql is not running.""",
        "disk_full",
        "was full",
        "free disk space",
    ),
    "bootstrap fails": (
        f"""0 {FREE}
        0.1 trying to bootstrap a new cluster
        2 removing initialize key after failed attempt to bootstrap the cluster""",
        "start_failed",
        "failed attempt to bootstrap",
        "bootstrap printed",
    ),
    "standby cluster is promoted": (
        f"""0-20 no action. I am (ash), the standby leader with the lock
        5 LOG:  started streaming WAL from primary at 0/3000000 on timeline 1
        30 promoted self to leader because I had the session lock
        30.1 LOG:  received promote request
        30.5 LOG:  database system is ready to accept connections
        31 {LEADS}""",
        "configuration",
        "the standby cluster was promoted",
        "",
    ),
    "log ends with the promotion of a standby cluster": (
        """0-20 no action.  i am the standby leader with the lock
        30 promoted self to leader because i had the session lock""",
        "configuration",
        "the standby cluster was promoted",
        "",
    ),
    "REST API gets no status": (
        f"0-20 {LEADS}\n27 get_postgresql_status",
        "postgres_frozen",
        "could not query PostgreSQL",
        "",
    ),
    "daemon restarts in pause": (
        """0 Leader key is not deleted and Postgresql is not stopped due paused state
        2 PAUSE: acquired session lock as a leader""",
        "leader_shut_down",
        "leaves PostgreSQL running",
        "",
    ),
    "failover is requested": (
        "2 received failover request with leader=None candidate=fir scheduled_at=None",
        "manual_failover",
        "a failover to fir",
        "",
    ),
    "replica reports the DCS": (
        "3 DCS is not accessible",
        "member_cut_off_from_dcs",
        "The member: ",
        "",
    ),
}


@pytest.mark.parametrize("name", EXCERPTS)
def test_obstacle_is_named(name: str, tmp_path: Path) -> None:
    script, cause, text, remedy = EXCERPTS[name]
    (report,) = reports(tmp_path, patroni=log(script))
    assert report.verdict.cause == cause
    assert text in report.verdict.sentence
    assert remedy in report.verdict.remedy


def test_no_outage_is_measured_while_the_former_leader_is_a_primary(
    tmp_path: Path,
) -> None:
    script = EXCERPTS["former leader is still a primary"][0]
    (report,) = reports(tmp_path, fir=log(script))
    assert report.outage is None


@pytest.mark.parametrize(
    "script",
    [
        f"0-20 {FREE}\n0.1-21 bootstrap in progress\n25 initialized a new cluster",
        f'0-20 {LEADS}\n5 LOG:  configuration file "/pg/a.conf" contains errors; unaffected changes were applied',
    ],
)
def test_harmless_lines_are_no_incident(script: str, tmp_path: Path) -> None:
    assert reports(tmp_path, patroni=log(script)) == []


def test_demotion_long_after_the_takeover_suggests_a_stall(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        ash=log("90 failed to update leader lock\n91 Lock owner: fir; I am ash"),
        fir=log(f"0-20 {FOLLOWS}\n30 {PROMOTES}"),
    )
    assert (report.verdict.cause, report.verdict.certainty) == (
        "daemon_stalled",
        "probable",
    )
    assert "only 60 s after fir" in report.verdict.sentence


def test_files_of_one_name_in_different_directories_are_different_members(
    tmp_path: Path,
) -> None:
    for member in ("east", "west"):
        (tmp_path / member).mkdir()
    files = {
        "east/postgresql": log(CRASH),
        "west/postgresql": log(
            "30 LOG:  received promote request\n"
            "31 LOG:  database system is ready to accept connections"
        ),
    }
    (report,) = reports(tmp_path, **files)
    assert (report.former, report.leader) == ("east", "west")


def test_rotated_files_are_one_member(tmp_path: Path) -> None:
    files = {
        "postgresql-2025-03-04_095000": log(CRASH),
        "postgresql-2025-03-04_100005": log(
            "8 LOG:  database system is ready to accept connections"
        ),
    }
    (report,) = reports(tmp_path, **files)
    assert report.kind == "primary_interrupted"


def test_unfinished_demotion_names_its_reason(tmp_path: Path) -> None:
    script = """0 Lock owner: ash; I am ash
    0.1 updated leader lock during demoting self because DCS is not accessible and I was a leader"""
    (report,) = reports(tmp_path, patroni=log(script))
    assert "could not reach the DCS" in report.verdict.sentence


def test_leader_of_another_cluster_is_no_successor(tmp_path: Path) -> None:
    other = "0-90 no action. I am (yew), the leader with the lock"
    (report,) = reports(
        tmp_path,
        ash=log(f"0-20 {LEADS}\n30 {OFFLINE}"),
        oak=log(f"0-20 {FOLLOWS}\n50 Lock owner: None; I am oak\n50.1 {PROMOTES}"),
        yew=log(other),
    )
    assert (report.former, report.leader) == ("ash", "oak")
    warnings = {one.code: one.text for one in report.troubles}
    assert "the logs of yew are left out" in warnings["SEVERAL_CLUSTERS"]
    assert "TWO_PRIMARIES" not in warnings


def test_streaming_between_two_terms_shows_that_another_member_led(
    tmp_path: Path,
) -> None:
    script = """0 LOG:  database system is ready to accept connections
    1 LOG:  received fast shutdown request
    3 LOG:  entering standby mode
    3.5 LOG:  started streaming WAL from primary at 0/5000000 on timeline 2
    48 LOG:  replication terminated by primary server
    49 LOG:  received promote request
    49.1 LOG:  selected new timeline ID: 3
    49.3 LOG:  database system is ready to accept connections"""
    found = reports(tmp_path, ash=log(script))
    assert [(one.former, one.leader) for one in found] == [
        ("ash", "another member"),
        ("another member", "ash"),
    ]


def test_lost_stream_of_a_subscription_does_not_make_the_primary_a_standby(
    tmp_path: Path,
) -> None:
    script = f"""0-20 {LEADS}
    21 ERROR:  could not receive data from WAL stream: server closed the connection unexpectedly"""
    assert not any(
        one.outage or "standby" in one.kind
        for one in reports(tmp_path, ash=log(script))
    )


def test_overlap_is_not_measured_if_only_the_end_of_a_term_is_logged(
    tmp_path: Path,
) -> None:
    found = reports(
        tmp_path,
        ash=log(
            f"0-10 {LEADS}\n12 LOG:  received fast shutdown request\n"
            "15 LOG:  database system is ready to accept connections"
        ),
        oak=log("130 Demoting self (immediate-nolock)"),
    )
    assert not any(
        "both ran as primaries" in warning.text
        for one in found
        for warning in one.troubles
    )


def test_blocked_commits_outrank_the_shutdown_of_the_standby(tmp_path):
    (tmp_path / "a.log").write_text(
        "".join(
            f"2026-12-24 10:00:{second},100 WARNING: No standbys available!\n"
            f"2026-12-24 10:00:{second},200 INFO: no action. I am (a), the leader with the lock\n"
            for second in (10, 20, 30)
        )
    )
    (tmp_path / "b.log").write_text(
        "2026-12-24 10:00:01,000 INFO: no action. I am (b), a secondary, and following a leader (a)\n"
        "2026-12-24 10:00:05.000 UTC [7] LOG:  received fast shutdown request\n"
    )
    found = investigate(tmp_path)
    report = found.build_report(found.find("latest"))
    assert report.verdict.cause == "no_synchronous_standby"


def test_remedy_of_an_outage_that_has_ended_advises_no_failover(tmp_path):
    lags = "My wal position exceeds maximum replication lag"
    (report,) = reports(
        tmp_path,
        ash=log(f"0-20 {LEADS}\n200 {PROMOTES}\n201-221 {LEADS}"),
        fir=log(f"0-40 {FOLLOWS}\n50-190 {lags}\n50.1-190 {LOSES_RACE}"),
    )
    assert report.verdict.cause == "no_eligible_candidate"
    assert "has a leader again" in report.verdict.remedy


@pytest.mark.parametrize(
    ("stream", "is_warned"),
    [
        ("", True),
        ("25.1 FATAL:  could not receive data from WAL stream: server closed", False),
    ],
)
def test_killed_daemon_may_leave_a_primary_unless_its_stream_ended(
    tmp_path, stream, is_warned
):
    killed = (
        "2025-03-04T10:00:25+0000 ash systemd[1]: patroni.service: "
        "Main process exited, code=killed, status=9/KILL"
    )
    (report,) = reports(
        tmp_path,
        ash=log(f"0-20 {LEADS}\n{killed}"),
        fir=log(f"0-40 {FOLLOWS}\n{stream}\n50 {PROMOTES}"),
    )
    assert ("TWO_PRIMARIES" in {one.code for one in report.troubles}) == is_warned


def test_restart_of_a_standby_is_not_a_shutdown_of_the_leader(tmp_path):
    (report,) = reports(
        tmp_path,
        fir=log(
            """0 LOG:  received fast shutdown request
            1 LOG:  database system was shut down in recovery at 2025-03-04 10:00:00 UTC"""
        ),
    )
    assert report.verdict.cause == "replica_failed"


@pytest.mark.parametrize(
    ("severity", "signal", "cause"),
    [
        ("PANIC", 6, "disk_full"),
        ("ERROR", 7, "backend_crashed"),
        ("ERROR", 11, "backend_crashed"),
    ],
)
def test_full_disk_is_the_cause_only_of_a_crash_that_it_can_have_caused(
    tmp_path, severity, signal, cause
):
    (report,) = reports(
        tmp_path,
        ash=log(
            f"""0-40 {LEADS}
            21 {severity}:  could not write to file "x": No space left on device
            22 LOG:  server process (PID 9) was terminated by signal {signal}: x
            23 LOG:  database system is ready to accept connections"""
        ),
    )
    assert report.verdict.cause == cause


def test_crash_recovery_does_not_count_as_a_slow_shutdown(tmp_path):
    (report,) = reports(
        tmp_path,
        ash=log(
            f"""0 {LEADS}
            {CRASH}
            19 Demoting self (graceful)
            21 Lock owner: ash; I am ash
            21.1 updated leader lock during manual failover: demote
            23 Leader key released"""
        ),
        fir=log(f"0-20 {FOLLOWS}\n24 {PROMOTES}"),
    )
    assert "had not stopped" not in report.verdict.sentence


NO_STANDBY = "No standbys available!"


@pytest.mark.parametrize(
    ("last", "text", "remedy"),
    [
        (91, "and still did at 10:01:31", "standby"),
        (61, "until at least 10:01:01", "power"),
    ],
)
def test_commits_that_strict_mode_blocks_after_a_failover_are_reported(
    tmp_path, last, text, remedy
):
    (report,) = reports(
        tmp_path,
        fir=log(
            f"""0-40 {FOLLOWS}
            50 {PROMOTES}
            51-{last} {NO_STANDBY}
            51.1-92 no action. I am (fir), the leader with the lock"""
        ),
    )
    assert (
        f"commits waited for a synchronous standby, {text}" in report.verdict.sentence
    )
    assert remedy in report.verdict.remedy


def test_earlier_failover_does_not_hide_blocked_commits(tmp_path):
    found = reports(
        tmp_path,
        fir=log(
            f"""0-40 {FOLLOWS}
            50 {PROMOTES}
            51.1-400 no action. I am (fir), the leader with the lock
            301-391 {NO_STANDBY}"""
        ),
    )
    assert [one.kind for one in found] == ["leader_changed", "commits_waited"]


@pytest.mark.parametrize("is_separate", [False, True])
def test_cycle_in_the_second_of_a_shutdown_is_not_a_recovery(tmp_path, is_separate):
    daemon = f"2025-03-04 10:00:46,125 INFO: {LEADS}\n"
    server = (
        "2025-03-04 10:00:46 UTC [59] LOG:  received fast shutdown request\n"
        "2025-03-04 10:00:48 UTC [59] LOG:  database system is shut down\n"
    )
    files = (
        {"ash": daemon, "ash-postgresql": server}
        if is_separate
        else {"ash": daemon + server}
    )
    (report,) = reports(tmp_path, **files)
    assert report.leader is None
    assert "resumed as primary" not in report.verdict.sentence


@pytest.mark.parametrize(
    ("start", "end", "text"),
    [
        ("LOG:  received promote request", "", "no log shows that it has stopped"),
        (
            "LOG:  starting PostgreSQL 15.1",
            (
                "45 demoting self because I do not have the lock and I was a leader\n"
                "45.1 LOG:  received immediate shutdown request"
            ),
            "stopped accepting writes by 10:00:45",
        ),
    ],
)
def test_second_primary_is_neither_a_takeover_nor_an_outage(tmp_path, start, end, text):
    (report,) = reports(
        tmp_path,
        ash=log(f"0-90 {LEADS}"),
        fir=log(
            f"""0-20 {FOLLOWS}
            21 {start}
            22 LOG:  database system is ready to accept connections
            24-44 Lock owner: ash; I am fir
            {end}"""
        ),
    )
    assert (report.kind, report.outage) == ("second_primary", None)
    assert text in report.verdict.sentence


def test_second_primary_is_found_in_the_daemon_logs_of_a_pause(tmp_path):
    (report,) = reports(
        tmp_path,
        ash=log(f"0-90 {LEADS}"),
        fir=log(
            f"""0-20 {FOLLOWS}
            24-34 Lock owner: ash; I am fir
            24.1-35 PAUSE: continue to run as primary without lock
            44 Lock owner: ash; I am fir
            44.1 Demoting self (immediate-nolock)"""
        ),
    )
    assert (report.kind, report.outage) == ("second_primary", None)


def test_overlap_in_the_server_logs_ends_when_either_primary_stops(tmp_path):
    ready = "LOG:  database system is ready to accept connections"
    stop = "LOG:  received immediate shutdown request"
    found = reports(
        tmp_path,
        ash=log(f"0 {ready}\n90 {stop}"),
        fir=log(f"21 LOG:  received promote request\n22 {ready}\n31 {stop}"),
    )
    assert [one.kind for one in found] == ["second_primary", "leaderless"]
    assert "fir was a primary for 9.0 s" in found[0].verdict.sentence
