"""A report claims no more than the lines of an imperfect copy show (LOGS-03, LOGS-07)."""

from pathlib import Path
from textwrap import TextWrapper

import pytest

from regnal.replay.logs.wrapped_lines import find_wrap_width, unwrap_lines
from regnal.replay.rendering.outline import heading
from regnal.replay.rendering.text import render_text
from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, PROMOTES, log, reports
from tests.replay.logs.real_logs import investigate

TAKEOVER = f"""
    0-20 {FOLLOWS}
    23 Request failed to ash: GET http://10.1.0.1:8008/patroni (no luck: Connection refused)
    24 {PROMOTES}
"""

FREE_KEY = "following a different leader because i am not the healthiest node"

STEPS_DOWN = """
    0 switchover: demoting myself
    0.1 Demoting self (graceful)
    2 LOG:  database system is shut down
"""

READY = "LOG:  database system is ready to accept connections"

READ_ONLY = "5 LOG:  database system is ready to accept read-only connections\n"


@pytest.mark.parametrize("width", [60, 64, 71, 80])
def test_wrapped_lines_give_the_same_report(width: int, tmp_path: Path) -> None:
    (whole,) = reports(tmp_path, pasted=log(TAKEOVER))
    rows = (
        line[start : start + width].rstrip()
        for line in log(TAKEOVER).splitlines()
        for start in range(0, len(line), width)
    )
    (wrapped,) = reports(tmp_path, pasted="\n".join(rows))
    assert whole.verdict.cause != "unknown"
    assert render_text(wrapped, width=200) == render_text(whole, width=200)


CRASH = f"""
    0-20 {LEADS}
    23 LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault
    24 LOG:  database system was interrupted; last known up at 2025-03-04 09:59:00 UTC
    30 LOG:  database system is ready to accept connections
"""


@pytest.mark.parametrize("script", [TAKEOVER, CRASH], ids=["takeover", "crash"])
@pytest.mark.parametrize(
    "prefix", ["", "Mar  4 10:00:00 database-host patroni[1234]: "]
)
@pytest.mark.parametrize("quote", ["", "> > "])
@pytest.mark.parametrize("width", [66, 72, 78])
def test_word_wrapped_lines_are_rejoined(
    script: str, prefix: str, quote: str, width: int
) -> None:
    lines = [prefix + line for line in log(script).splitlines()]
    wrapper = TextWrapper(width, break_long_words=False, break_on_hyphens=False)
    rows = [quote + row for line in lines for row in wrapper.wrap(line)]
    assert [text for _, text in unwrap_lines(rows)] == lines


def test_output_after_a_long_line_is_not_joined_to_it() -> None:
    script = f"0 {OFFLINE}\nserver signaled\n10 {FOLLOWS}\nlocalhost:5432 - no response"
    lines = log(script).splitlines()
    assert [text for _, text in unwrap_lines(lines)] == lines


def test_repeated_long_line_is_not_taken_for_wrapping() -> None:
    script = f"0 {OFFLINE}\nserver signaled\n10 {OFFLINE}\nserver signaled"
    assert find_wrap_width(log(script).splitlines()) is None


def test_lines_of_equal_length_are_not_taken_for_wrapping() -> None:
    lines = log("0 first message\n1 other message\n2 third message").splitlines()
    assert find_wrap_width([f"{'a-long-host-name-' * 3} | {s}" for s in lines]) is None


def test_released_key_is_not_taken_for_a_lost_host(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, pasted=log(f"0-20 {LEADS}\n23 Leader key released"))
    assert (report.verdict.cause, report.verdict.certainty) == (
        "switchover",
        "probable",
    )


def test_failed_etcd_request_is_a_dcs_error(tmp_path: Path) -> None:
    script = f"0 {FOLLOWS}\netcd.EtcdException: PUT /v2/keys/members/fir request failed"
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.kind == "store_outage"


def test_system_line_without_a_timestamp_measures_nothing(tmp_path: Path) -> None:
    script = f"""
        0-20 {LEADS}
        systemd[1]: Stopping Patroni...
        200 No PostgreSQL configuration items changed, nothing to reload.
        202 {PROMOTES}
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.cause == "leader_shut_down"
    assert report.verdict.certainty == "probable"
    assert report.outage is not None
    assert report.outage.certainty == "at_most"
    assert "stops Patroni, at a later time" in render_text(report, width=200)


@pytest.mark.parametrize(
    ("ready", "length"), [(3, "about a second or less"), (10, "about 7 s")]
)
def test_whole_seconds_give_an_approximate_duration(
    ready: int, length: str, tmp_path: Path
) -> None:
    script = f"""
        3 LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault
        3 LOG:  database system was interrupted; last known up at noon
        {ready} LOG:  database system is ready to accept connections
    """
    (report,) = reports(tmp_path, pasted=log(script).replace(".000", ""))
    assert report.verdict.sentence.endswith(f"writes were unavailable for {length}")
    assert ".00 s" not in render_text(report, width=200)
    assert "signal 11" in report.steps[0].text
    assert investigate(tmp_path).list_incidents()[0].outage is None


@pytest.mark.parametrize(
    ("script", "title"),
    [
        (f"0-20 {FREE_KEY}", "the cluster had no working leader"),
        (f"0 Lock owner: None; I am fir\n1 {PROMOTES}", "fir became the leader"),
        (TAKEOVER, "the leader changed (ash, then fir)"),
        (STEPS_DOWN, "the leader failed or was stopped"),
        (
            "0 LOG:  server process (PID 9) was terminated by signal 11",
            "a PostgreSQL server was interrupted",
        ),
        (f"{STEPS_DOWN}{READ_ONLY}", "the primary became a standby"),
        (
            f"{STEPS_DOWN}{READ_ONLY}10-40 {FREE_KEY}",
            "the cluster had no working leader",
        ),
    ],
)
def test_title_has_only_known_names(script: str, title: str, tmp_path: Path) -> None:
    (report,) = reports(tmp_path, patroni=log(script))
    assert (
        heading(report)[0].removesuffix(".").partition(", with no")[0]
        == f"{report.name}: {title}"
    )


def test_leader_that_kept_the_key_did_not_acquire_it(tmp_path: Path) -> None:
    script = f"1 {OFFLINE}\n3 promoted self to leader because I had the session lock"
    (report,) = reports(tmp_path, patroni=log(script))
    assert report.steps[-1].text.startswith("it still holds the leader key")


def test_later_demotion_does_not_show_that_postgres_survived(tmp_path: Path) -> None:
    script = f"""
        0-20 {LEADS}
        45 No PostgreSQL configuration items changed, nothing to reload.
        45.1 Postgresql is not running.
        45.2 Lock owner: fir; I am ash
        170 {LEADS}
        175 Demoting self (graceful)
    """
    first = reports(tmp_path, pasted=log(script))[0]
    assert first.verdict.root != "daemon_killed"
    assert first.verdict.certainty == "probable"


def test_last_commit_is_a_bound_if_the_leaders_log_just_ends(tmp_path: Path) -> None:
    successor = f"""
        0-40 {FOLLOWS}
        50 {PROMOTES}
        50.1 LOG:  last completed transaction was at log time 2025-03-04 10:00:25.5+00
        50.2 LOG:  database system is ready to accept connections
    """
    (report,) = reports(tmp_path, ash=log(f"0-20 {LEADS}"), fir=log(successor))
    assert report.outage is not None
    assert report.outage.seconds == pytest.approx(24.7)
    assert report.outage.certainty == "at_most"


EXCERPTS = {
    "silence while a DCS request is retried": (
        f"0-20 {LEADS}\n40 {OFFLINE}",
        "leader_cut_off_from_dcs",
        "could not reach the DCS",
    ),
    "traceback before the first timestamp": (
        "etcd.EtcdConnectionFailed: gone\n1 failed to update leader lock",
        "leader_cut_off_from_dcs",
        "a request to the DCS failed",
    ),
    "server error quoted in a traceback": (
        (
            "0 Lock owner: ash; I am ash\n"
            "psycopg2.OperationalError: FATAL:  the database system is in recovery mode\n"
            "1 Exception when called state_handler.last_operation()"
        ),
        "backend_crashed",
        "as after a crash",
    ),
    "leader whose PostgreSQL is down": (
        (
            '0 Got response from ash http://ash:8008/patroni: {"state": "stopped", "role": "primary"}\n'
            f"0.1 {FREE_KEY}"
        ),
        "start_failed_after_crash",
        "did not report PostgreSQL as running",
    ),
    "paused standby that holds the key": (
        "0 PAUSE: removed leader lock because postgres is not running as primary",
        "unknown",
        "its PostgreSQL is a standby",
    ),
    "initdb": (
        'initdb: error: could not change permissions of directory "/data"',
        "start_failed",
        "could not change permissions",
    ),
    "exception in a start": (
        "0 Exception during execution of long running task restarting after failure",
        "replica_failed",
        "could not start PostgreSQL",
    ),
    "clone": (
        "0 failed to bootstrap from leader 'ash'",
        "replica_failed",
        "pg_basebackup",
    ),
    "other cluster": (
        "0 system ID mismatch, node fir belongs to a different cluster: 1 != 2",
        "start_failed",
        "which side has the right data",
    ),
    "watchdog": ("0 Watchdog device is not usable", "unknown", "watchdog.mode"),
    "Kubernetes service": (
        "0 create_config_service failed",
        "dcs_write_rejected",
        "does not affect failovers",
    ),
}


@pytest.mark.parametrize("name", EXCERPTS)
def test_excerpt_names_its_problem(name: str, tmp_path: Path) -> None:
    script, root, text = EXCERPTS[name]
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.root == root
    assert text in " ".join(render_text(report, width=200).split())


NO_PRIMARY = "FATAL:  could not connect to the primary server: "
TERMINATED = (
    "FATAL:  could not receive data from WAL stream: "
    "FATAL:  terminating connection due to administrator command"
)


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (f"0 {TERMINATED}", "leader_shut_down"),
        (
            f"0 {TERMINATED}\n4 LOG:  received promote request\n5 LOG:  database system is ready to accept connections",
            "leader_shut_down",
        ),
        (
            f"0 {NO_PRIMARY}FATAL:  the database system is starting up",
            "leader_shut_down",
        ),
        (f"0 {NO_PRIMARY}Connection refused", "leader_shut_down"),
        (f"0 {NO_PRIMARY}SSL error: certificate verify failed", "replica_failed"),
        (f"0 {NO_PRIMARY}FATAL:  sorry, too many clients already", "replica_failed"),
    ],
)
def test_leader_that_responds_is_not_a_lost_host(
    script: str, cause: str, tmp_path: Path
) -> None:
    (report,) = reports(tmp_path, postgresql=log(script))
    assert report.verdict.root == cause


def test_crash_recovery_without_a_reboot_does_not_prove_a_lost_host(
    tmp_path: Path,
) -> None:
    script = f"""
        0-20 {LEADS}
        45 No PostgreSQL configuration items changed, nothing to reload.
        45.2 Lock owner: None; I am ash
        45.3 doing crash recovery in a single user mode
        50 {PROMOTES}
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert (report.verdict.root, report.verdict.certainty) == ("host_lost", "probable")
    assert "at most, until the failure was detected" in render_text(report, width=200)


def test_detection_time_is_omitted_if_it_was_not_measured(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, pasted=log(CRASH))
    assert "detection" not in render_text(report, width=200)


SILENT_LEADER = f"""
    0-20 {LEADS}
    200 No PostgreSQL configuration items changed, nothing to reload.
    202 {PROMOTES}
"""


def test_upper_bound_includes_the_promotion(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, pasted=log(f"{SILENT_LEADER}204 {LEADS}"))
    assert report.verdict.sentence.endswith("unavailable for at most 184.00 s")
    assert report.outage is not None
    assert report.steps[-1].moment == report.outage.until


def test_duration_that_ends_at_the_promotion_line_says_so(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, pasted=log(SILENT_LEADER))
    assert report.verdict.sentence.endswith("182.00 s, not counting the promotion")


def test_unfinished_election_is_not_a_healthy_log(tmp_path: Path) -> None:
    asks = '0 Got response from ash http://10.1.0.1:8008/patroni: {"role": "master"}'
    (report,) = reports(tmp_path, pasted=log(asks))
    assert "probably the leader key was free" in report.verdict.sentence


@pytest.mark.parametrize(
    "start",
    [
        """
        10 LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault
        11 LOG:  database system was interrupted; last known up at noon
        """,
        """
        10 LOG:  received fast shutdown request
        730 LOG:  database system is shut down
        """,
    ],
    ids=["crash recovery", "shutdown"],
)
def test_long_operation_without_log_lines_is_one_outage(
    start: str, tmp_path: Path
) -> None:
    (report,) = reports(tmp_path, pasted=log(f"0 {READY}{start}735 {READY}"))
    assert report.verdict.sentence.endswith(
        "resumed as primary; writes were unavailable for at most 725.00 s"
    )


@pytest.mark.parametrize("is_crash", [False, True])
def test_death_of_the_archiver_is_a_crash_only_if_a_restart_follows(
    is_crash: bool, tmp_path: Path
) -> None:
    script = f"0 {READY}\n5 LOG:  archiver process (PID 9) was terminated by signal 9: Killed"
    if is_crash:
        script += "\n5 LOG:  terminating any other active server processes"
    (report,) = reports(tmp_path, pasted=log(script))
    assert (report.verdict.cause == "backend_crashed") == is_crash
    assert "archiver process" in render_text(report, width=200)


def test_open_sessions_can_write_during_a_smart_shutdown(tmp_path: Path) -> None:
    script = f"""
        0 {READY}
        5 LOG:  received smart shutdown request
        12 LOG:  database system is shut down
        13 {READY}
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.sentence.endswith("unavailable for at most 8.00 s")


def test_conversion_to_a_standby_cluster_is_no_lost_key(tmp_path: Path) -> None:
    script = f"""
        0-20 {LEADS}
        21 Demoting self (demote-cluster)
        22 LOG:  received fast shutdown request
        23 Leader key released
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.cause == "cluster_demoted"


def test_demotion_for_a_required_watchdog_is_no_problem_of_the_dcs(
    tmp_path: Path,
) -> None:
    script = f"""
        0-20 {LEADS}
        21 Demoting self (immediate)
        22 Leader key released
        22 Demoting self because watchdog could not be activated
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.root == "fencing_failed"


@pytest.mark.parametrize("is_one_file", [True, False])
def test_timestamps_without_a_year_pass_new_year(
    is_one_file: bool, tmp_path: Path
) -> None:
    former = (
        "Dec 31 23:59:50 a patroni[1]: INFO: no action. I am (a), the leader with the lock\n"
        "Dec 31 23:59:55 a systemd[1]: Stopping patroni.service...\n"
    )
    successor = "Jan  1 00:00:01 b patroni[1]: INFO: promoted self to leader by acquiring session lock\n"
    files = (
        {"all": former + successor} if is_one_file else {"a": former, "b": successor}
    )
    (report,) = reports(tmp_path, **files)
    assert (report.former, report.leader) == ("a", "b")
    assert "writes were unavailable for about 6 s" in report.verdict.sentence


def test_promotion_with_omitted_lines_is_one_incident(tmp_path: Path) -> None:
    script = """
        0 promoted self to leader by acquiring session lock
        30 updated leader lock during promote
        1500 updated leader lock during promote
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.verdict.cause == "promotion_goes_on"
    assert report.name == "2025-03-04T10:00:00"


def test_late_line_of_a_finished_restart_is_no_second_outage(tmp_path: Path) -> None:
    script = f"""
        0-20 {LEADS}
        21 LOG:  received fast shutdown request
        22 updated leader lock during restart
        24 {READY}
        24.3 updated leader lock during restart
        25 {LEADS}
    """
    (report,) = reports(tmp_path, pasted=log(script))
    assert report.outage.seconds == pytest.approx(3.0)


def test_failover_after_a_failed_start_quotes_the_error(tmp_path):
    ash = f"""
        0-20 {LEADS}
        21 Postgresql is not running.
        21.5 starting primary after failure
        22 FATAL:  data directory "/data" has invalid permissions
        23 removed leader key after trying and failing to start postgres
    """
    (report,) = reports(
        tmp_path, ash=log(ash), fir=log(f"0-20 {FOLLOWS}\n24 {PROMOTES}")
    )
    assert '(data directory "/data" has invalid permissions)' in report.verdict.sentence
    assert "0700" in report.verdict.remedy


def test_warning_of_an_unfinished_promotion_outweighs_the_leaders_cycles(tmp_path):
    fir = f"""
        0 {FOLLOWS}
        5 {PROMOTES}
        10-50 Postgres is still running as a standby (in recovery), promotion has not completed
        10.1-51 no action. I am (fir), the leader with the lock
    """
    (report,) = reports(tmp_path, fir=log(fir))
    assert "the promotion of fir took at least 45 s" in report.verdict.sentence


def test_slow_shutdown_is_not_reported_as_part_of_the_restart(tmp_path):
    ash = f"""
        0-20 {LEADS}
        25 {OFFLINE}
        25.1 LOG:  received fast shutdown request
        41.1 LOG:  database system is shut down
        45.1 {READY}
    """
    (report,) = reports(tmp_path, ash=log(ash))
    seconds = {one.code: round(one.seconds) for one in report.phases}
    assert (seconds["shutdown"], seconds["startup"]) == (16, 4)


@pytest.mark.parametrize("last_cycle", [20, 70])
def test_failed_renewal_on_an_outdated_view_proves_no_outage(tmp_path, last_cycle):
    oak = """
        50 Lock owner: oak; I am oak
        52 failed to update leader lock
        52.1 not promoting because failed to update leader lock in DCS
    """
    found = reports(tmp_path, fir=log(f"0-{last_cycle} {FOLLOWS}"), oak=log(oak))
    sentences = " ".join(one.verdict.sentence for one in found)
    assert "The cluster has no primary" not in sentences
    assert ("probably has no primary" in sentences) == (last_cycle == 20)


def test_lower_bound_starts_after_a_promotion_that_may_have_succeeded(tmp_path):
    ash = """
        0 promoted self to leader because i had the session lock
        10-40 Postgresql is not running.
        10.1-41 Lock owner: ash; I am ash
        10.2-41 starting as readonly because i had the session lock
    """
    report = reports(tmp_path, ash=log(ash))[-1]
    assert 19 < report.outage.seconds < 31
    assert "being promoted" not in report.verdict.sentence


@pytest.mark.parametrize(("cycles", "doubt"), [("30", "probably "), ("30-70", "")])
def test_one_cycle_without_a_leader_may_be_an_election(tmp_path, cycles, doubt):
    fir = f"""
        0-20 {FOLLOWS}
        {cycles} My wal position exceeds maximum replication lag
        {cycles} {FREE_KEY}
    """
    (report,) = reports(tmp_path, fir=log(fir))
    assert report.verdict.sentence.startswith(f"The cluster {doubt}has no leader")
