"""Lines that qualify an outage in a short log, or show other trouble next to one."""

import pytest

from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, log, reports
from tests.replay.logs.real_logs import investigate


def test_demoted_follower_was_a_second_primary(tmp_path):
    script = f"""
        0-100 {FOLLOWS}
        110 Lock owner: ash; I am fir
        110.1 Demoting self (immediate-nolock)
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert (report.kind, report.outage) == ("second_primary", None)


def test_dcs_outage_in_failsafe_mode_is_listed_next_to_an_outage(tmp_path):
    script = f"""
        0-50 {LEADS}
        55 LOG:  received fast shutdown request
        58 LOG:  database system is ready to accept connections
        60-300 {LEADS}
        310-330 continue to run as a leader because failsafe mode is enabled and all members are accessible
        340 {LEADS}
    """
    found = reports(tmp_path, ash=log(script))
    assert [one.kind for one in found] == ["primary_interrupted", "store_outage"]
    assert "failsafe_mode" not in found[1].verdict.remedy
    assert investigate(tmp_path).find("latest").kind == "primary_interrupted"


def test_failed_failsafe_check_is_reported_instead_of_recommended(tmp_path):
    script = f"""
        0-50 {LEADS}
        70 Request failed to fir: POST http://fir:8008/patroni (timed out)
        70.1 {OFFLINE}
    """
    (report,) = reports(tmp_path, ash=log(script))
    assert "failsafe_mode" not in report.verdict.remedy
    assert any("fir did not respond" in step.text for step in report.steps)


def test_stop_that_systemd_ends_with_a_kill_is_reported(tmp_path):
    text = f"""\
Mar 03 10:00:10 ash patroni[900]: 2026-03-03 10:00:10,100 INFO: {LEADS}
Mar 03 10:00:15 ash systemd[1]: Stopping patroni.service - Patroni...
Mar 03 10:00:15 ash patroni[950]: 2026-03-03 10:00:15.300 UTC [950] LOG:  received fast shutdown request
Mar 03 10:01:45 ash systemd[1]: patroni.service: State 'stop-sigterm' timed out. Killing.
"""
    (report,) = reports(tmp_path, ash=text)
    assert "systemd killed the daemon of ash at 10:01:45" in report.verdict.sentence


def test_stream_loss_in_a_log_that_ends_gives_only_a_bound(tmp_path):
    script = f"""
        0-60 {FOLLOWS}
        25 FATAL:  could not receive data from WAL stream: server closed the connection unexpectedly
        70 promoted self to leader by acquiring session lock
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.outage.certainty == "at_most"


def test_result_of_a_stalled_cycle_is_no_renewal(tmp_path):
    script = f"""
        0-50 {LEADS}
        90 {LEADS}
        90.002 Loop time exceeded, rescheduling immediately.
        90.003 Lock owner: fir; I am ash
        90.004 Demoting self (immediate-nolock)
    """
    (report,) = reports(tmp_path, ash=log(script))
    assert report.verdict.root == "daemon_stalled"


def test_commit_during_the_leader_race_shows_a_running_primary(tmp_path):
    timeout = "Request failed to ash: GET http://ash:8008/patroni (ConnectTimeoutError)"
    script = f"""
        0-50 {FOLLOWS}
        61.8 {timeout}
        64.0 {timeout}
        64.1 promoted self to leader by acquiring session lock
        64.2 LOG:  last completed transaction was at log time 2025-03-04 10:01:01.700000+00
        64.3 LOG:  database system is ready to accept connections
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.verdict.root == "daemon_frozen"
    assert "TWO_PRIMARIES" in {one.code for one in report.troubles}


def test_shutdown_request_dates_a_demotion_in_an_excerpt(tmp_path):
    script = """
        11.8 Lock owner: fir; I am ash
        11.9 Demoting self (immediate-nolock)
        12.0 LOG:  received immediate shutdown request
        13.7 demoting self because I do not have the lock and I was a leader
    """
    (report,) = reports(tmp_path, ash=log(script))
    assert "writes on ash stopped only at 10:00:12.000" in report.verdict.sentence


def test_leader_that_reports_a_stopped_server_after_a_clean_end_of_stream(tmp_path):
    script = f"""
        0-50 {FOLLOWS}
        52 LOG:  replication terminated by primary server
        60 Got response from ash http://ash:8008/patroni: {{"state": "stopped", "role": "primary"}}
        60.1 promoted self to leader by acquiring session lock
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.verdict.root == "postgres_stopped_by_hand"
    assert not any("still the primary" in step.text for step in report.steps)


def test_demoted_leader_that_reports_a_failed_start(tmp_path):
    script = f"""
        0-50 {FOLLOWS}
        60 Got response from ash http://ash:8008/patroni: {{"state": "start failed", "role": "demoted"}}
        60.1 promoted self to leader by acquiring session lock
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.verdict.root == "start_failed_after_crash"


def test_stream_from_the_winner_does_not_undo_the_loss_of_the_leader(tmp_path):
    script = f"""
        0-50 {FOLLOWS}
        31 FATAL:  could not receive data from WAL stream: server closed the connection unexpectedly
        51.0 Could not take out TTL lock
        51.3 LOG:  started streaming WAL from primary at 0/5000000 on timeline 2
        51.6 following new leader after trying and failing to obtain lock
        51.7 Lock owner: oak; I am fir
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert report.verdict.root == "host_lost"
    assert (report.outage.certainty, report.outage.seconds) == ("at_least", 20)


def test_log_of_regnal_refers_to_the_journals(tmp_path):
    script = f"""
        0-50 {LEADS}
        55 PostgreSQL: primary -> stopping (stopping)
        55.1 LOG:  received fast shutdown request
    """
    (report,) = reports(tmp_path, ash=log(script))
    assert "REGNAL_LOG" in {one.code for one in report.troubles}


HUNG_PROMOTION = f"""
    0-50 {FOLLOWS}
    60 promoted self to leader by acquiring session lock
    60.1 updated leader lock during promote
    64-120 no action. I am (fir), the leader with the lock
"""
STREAM_END = "55 LOG:  replication terminated by primary server"


@pytest.mark.parametrize(
    ("own", "separate"),
    [
        (STREAM_END, ""),
        ("", "60.2 LOG:  received promote request"),
        ("", "100 ERROR:  cannot execute INSERT in a read-only transaction"),
    ],
)
def test_promotion_that_patroni_no_longer_waits_for_is_unfinished(
    tmp_path, own, separate
):
    files = {"fir": log(HUNG_PROMOTION + own), "fir-postgresql": log(separate)}
    (report,) = reports(
        tmp_path, **{name: text for name, text in files.items() if text}
    )
    assert (report.kind, report.verdict.cause) == ("leaderless", "promotion_goes_on")


def test_server_log_that_ends_before_the_promotion_does_not_refute_it(tmp_path):
    (report,) = reports(
        tmp_path, fir=log(HUNG_PROMOTION), **{"fir-postgresql": log(STREAM_END)}
    )
    assert report.kind == "leader_changed"


def test_later_promotion_is_not_attributed_to_an_earlier_restart(tmp_path):
    script = """
        0 LOG:  started streaming WAL from primary at 0/5000000 on timeline 1
        10 LOG:  replication terminated by primary server
        15 LOG:  started streaming WAL from primary at 0/5000000 on timeline 1
        40 LOG:  new target timeline is 2
        70 LOG:  replication terminated by primary server
        80 LOG:  new target timeline is 3
    """
    restart, failover = reports(tmp_path, fir=log(script))
    assert restart.verdict.sentence.endswith(
        "streamed again at 10:00:15.000, and learned of a promotion to timeline 2 at 10:00:40.000"
    )
    assert failover.verdict.sentence.endswith("leads on timeline 3")


def test_leader_that_recreates_its_key_was_not_interrupted(tmp_path):
    script = f"""
        0-50 {FOLLOWS}
        52 following a different leader because i am not the healthiest node
        53-300 {FOLLOWS}
    """
    (report,) = reports(tmp_path, fir=log(script))
    assert (report.kind, report.verdict.root) == ("warning_logged", "dcs_key_deleted")


def test_leader_that_returns_within_seconds_has_two_terms(tmp_path):
    script = f"""
        0-50 {FOLLOWS}
        52 {FOLLOWS.replace("ash", "oak")}
        60-300 {FOLLOWS}
    """
    found = reports(tmp_path, fir=log(script))
    assert [one.leader for one in found] == ["oak", "ash"]


@pytest.mark.parametrize("is_resumed", [False, True])
def test_pause_is_current_only_until_a_normal_cycle(tmp_path, is_resumed):
    script = f"0-50 PAUSE: {FOLLOWS}" + (f"\n52-60 {FOLLOWS}" if is_resumed else "")
    (report,) = reports(tmp_path, fir=log(script))
    assert ("patronictl resume" in report.verdict.remedy) != is_resumed


@pytest.mark.parametrize(("last_cycle", "count"), [(95, 1), (150, 0)])
def test_streams_lost_at_the_end_of_the_logs_are_a_warning(tmp_path, last_cycle, count):
    leader = f"""
        0-50 {LEADS}
        55 LOG:  received fast shutdown request
        58 LOG:  database system is ready to accept connections
        60-{last_cycle} {LEADS}
    """
    standby = f"""
        0-50 {FOLLOWS}
        59 LOG:  started streaming WAL from primary at 0/4000000 on timeline 1
        60-90 {FOLLOWS}
        100 FATAL:  could not receive data from WAL stream: server closed the connection unexpectedly
    """
    (report,) = reports(tmp_path, ash=log(leader), fir=log(standby))
    assert [one.code for one in report.troubles].count("NEWER_OUTAGE") == count
