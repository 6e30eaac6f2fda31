"""Lines that belong to another event are not evidence for an outage."""

from pathlib import Path

import pytest

from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, PROMOTES, log, reports

FOLLOWS_YEW = FOLLOWS.replace("(ash)", "(yew)")
TERMINATED = "LOG:  replication terminated by primary server"
INTERRUPTED = "LOG:  database system was interrupted; last known up at 10:00:00"


@pytest.mark.parametrize("last", [22, 50])
def test_paused_primary_that_loses_the_key_is_not_demoted(
    last: int, tmp_path: Path
) -> None:
    script = f"""
        0-10 PAUSE: {LEADS}
        20-{last} Lock owner: ash; I am ash
        21-{last} failed to update leader lock
    """
    if last > 22:
        script += "21.1-52 PAUSE: continue to run as primary after failing to update"
    found = reports(tmp_path, ash=log(script))
    assert found
    assert all(one.weight != "outage" for one in found)


def test_paused_primary_without_the_key_accepts_writes(tmp_path: Path) -> None:
    script = f"""
        0-10 PAUSE: {LEADS}
        20-60 Lock owner: None; I am ash
        20.1-61 PAUSE: continue to run as master without lock
    """
    assert all(one.weight != "outage" for one in reports(tmp_path, ash=log(script)))


def test_cycles_after_a_backend_crash_show_the_recovery(tmp_path: Path) -> None:
    script = f"""
        0-30 {LEADS}
        14 LOG:  server process (PID 5) was terminated by signal 11: Segmentation fault
    """
    (found,) = reports(tmp_path, ash=log(script))
    assert (found.kind, found.verdict.cause) == (
        "primary_interrupted",
        "backend_crashed",
    )
    assert found.outage is not None
    assert (found.outage.certainty, found.outage.seconds) == ("at_most", 16)


def test_oom_kill_that_the_daemon_outlived_is_not_the_cause(tmp_path: Path) -> None:
    script = f"""
        0-30 {LEADS}
        10.5 cleared rewind state
        2025-03-04T10:00:12+0000 ash kernel: Out of memory: Killed process 9 (patroni)
        32 Error communicating with DCS
        32.1 {OFFLINE}
    """
    (found,) = reports(tmp_path, ash=log(script))
    assert found.verdict.cause == "leader_cut_off_from_dcs"


def test_previous_failover_is_no_evidence_for_the_next(tmp_path: Path) -> None:
    script = f"""
        0-10 {FOLLOWS}
        11 {TERMINATED}
        12 Got response from yew http://yew:8008/patroni: {{"role": "replica"}}
        12.1 following a different leader because i am not the healthiest node
        13-23 {FOLLOWS_YEW}
        13.1 LOG:  started streaming WAL from primary at 0/4000000 on timeline 4
        13.2 {TERMINATED}
        13.3 LOG:  new target timeline is 5
        24 Request failed to yew: GET http://yew:8008/patroni (ConnectTimeoutError)
        24.1 {PROMOTES}
    """
    _, second = reports(tmp_path, fir=log(script))
    assert (second.former, second.verdict.cause) == ("yew", "host_lost")
    assert second.outage is None


@pytest.mark.parametrize("has_crashed", [False, True])
def test_first_start_of_a_clone_is_no_failover(
    has_crashed: bool, tmp_path: Path
) -> None:
    crash = "5.2 LOG:  database system was not properly shut down" * has_crashed
    clone = f"""
        5 {INTERRUPTED}
        5.1 LOG:  entering standby mode
        {crash}
        5.3 LOG:  database system is ready to accept read-only connections
    """
    primary = "0 LOG:  database system is ready to accept connections"
    found = reports(tmp_path, ash=log(primary), fir=log(clone))
    assert any(one.kind == "leader_changed" for one in found) == has_crashed


def test_rejected_promotion_begins_no_term(tmp_path: Path) -> None:
    script = f"""
        0-10 {FOLLOWS}
        20-40 Lock owner: None; I am fir
        20.1-41 {PROMOTES}
        21-41 Promotion cancelled because the pre-promote script failed
    """
    (found,) = reports(tmp_path, fir=log(script))
    assert (found.former, found.verdict.cause) == ("ash", "pre_promote_refused")


def test_switchover_that_is_not_due_is_not_the_cause(tmp_path: Path) -> None:
    script = f"""
        0-10 {LEADS}
        5 received switchover request with leader=ash candidate=fir scheduled_at=2025-03-05
        14 LOG:  received fast shutdown request
        20 Postgresql is not running.
        22 LOG:  database system is ready to accept connections
    """
    (found,) = reports(tmp_path, ash=log(script))
    assert found.verdict.cause == "postgres_stopped_by_hand"


@pytest.mark.parametrize(
    ("promoted", "cause"), [(12, "switchover"), (30, "leader_cut_off_from_dcs")]
)
def test_prompt_successor_suggests_a_switchover(
    promoted: int, cause: str, tmp_path: Path
) -> None:
    former = """
        0 LOG:  database system is ready to accept connections
        10 LOG:  received fast shutdown request
        14 LOG:  entering standby mode
    """
    successor = f"""
        {promoted} LOG:  received promote request
        {promoted}.1 LOG:  database system is ready to accept connections
    """
    (found,) = reports(tmp_path, ash=log(former), fir=log(successor))
    assert (found.verdict.cause, found.verdict.certainty) == (cause, "probable")
