"""Lines that qualify an outage in a short log, or show other trouble next to one."""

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
