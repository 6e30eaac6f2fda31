"""Each cause rule, tested in the situation that it is meant for.

`test_every_rule_is_tested` fails if a rule has no test case.
"""

import json
from collections.abc import Callable, Iterator
from dataclasses import fields
from itertools import permutations, product
from types import NoneType
from typing import Any, Literal, NamedTuple, get_args, get_origin

import pytest

from regnal.messages.frozen import replace
from regnal.messages.reasons import because
from regnal.replay.explain import symptoms
from regnal.replay.explain.cause_rules import (
    CAUSE_RULES,
    find_root_cause,
    postgres_could_not_be_started_again,
)
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.classify import analyze_incident, extract_symptoms
from regnal.replay.explain.failover_blockers import find_blockers
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.symptoms import Symptom
from tests.replay.scenarios import WALL, Scenario

MIB = 1024 * 1024
FULL_DISKS = [{"path": "/pgdata", "free": 0, "size": 1 << 30, "free_files": None}]
DISKS_WITH_SPACE = [
    {"path": "/pgdata", "free": 1 << 29, "size": 1 << 30, "free_files": None}
]
DISKS_WITHOUT_INODES = [{**DISKS_WITH_SPACE[0], "free_files": 1}]
"""The postmaster has removed postmaster.pid on its exit."""

KERNEL_COUNTERS = {
    "ran": 0.0,
    "over": 34.0,
    "cpus": 4,
    "waited": 0.0,
    "blocked_on_io": None,
    "major_faults": 0,
    "stolen": 0.0,
    "throttled": None,
    "cpu_pressure": 0.0,
    "memory_pressure": 0.0,
    "io_pressure": 0.0,
}


def three_members(**settings: Any) -> Scenario:
    return Scenario("pg1", "pg2", "pg3", **settings)


def crashed(**exit_data: Any) -> Scenario:
    """PostgreSQL crashes and is restarted in place two seconds later."""
    return three_members().exit("pg1", 50.0, **exit_data).restarts("pg1", 52.0)


def restarted_itself(**facts: Any) -> Scenario:
    """A backend crashes; the postmaster survives and performs crash recovery."""
    scenario = three_members().mark("pg1", 50.0, "backend_crashed", pid=1, **facts)
    return scenario.lane("pg1", "postgres", 50.0, "starting").restarts("pg1", 52.0)


def stall(scenario: Scenario, at: float, missing: float, **account: Any) -> Scenario:
    return scenario.mark(
        "pg1",
        at,
        "stall_noticed",
        missing=missing,
        suspended=0.0,
        wall_step=0.0,
        continued=False,
        account={**KERNEL_COUNTERS, **account},
        mailboxes=[],
    )


def requested_leader_change(at: float, **request: Any) -> Scenario:
    """The leader steps down on request, and pg2 takes over."""
    scenario = three_members().mark(
        "pg1", at, "election/begin_the_switchover", request=request, candidates=[]
    )
    scenario.lane("pg1", "postgres", at + 0.1, "stopping")
    scenario.lane("pg1", "postgres", at + 0.2, "absent")
    scenario.mark("pg1", at + 0.25, "leader_handed_over", to="pg2")
    return scenario.leads("pg2", at + 0.3)


def shutdown_requested() -> Scenario:
    scenario = three_members().mark("pg1", 50.0, "shutdown_requested", signal=15)
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    return scenario.leads("pg2", 50.5)


def stopped_for_a_restore() -> Scenario:
    scenario = three_members().mark("pg1", 50.0, "election/stop_for_a_restore")
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    return scenario.leads("pg1", 90.0)


def restarted() -> Scenario:
    scenario = three_members().mark("pg1", 50.0, "election/restart_this_member")
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    return scenario.restarts("pg1", 51.0)


def not_startable() -> Scenario:
    scenario = three_members().exit("pg1", 50.0, signal=11)
    scenario.mark("pg1", 51.0, "intent_failed", intent="start_as_primary", reason=None)
    return scenario.leads("pg2", 52.0)


def lacks_a_library() -> Scenario:
    scenario = three_members().exit("pg1", 50.0, exit_status=1)
    reason = because("START_REFUSED", error='FATAL: could not access file "extra"')
    scenario.mark(
        "pg1",
        50.1,
        "intent_failed",
        intent="restart_in_place",
        reason=reason.model_dump(mode="json"),
    )
    return scenario.leads("pg2", 52.0)


def lacks_a_library_after_a_long_shutdown() -> Scenario:
    scenario = three_members().mark("pg1", 50.0, "election/restart_this_member")
    scenario.lane("pg1", "postgres", 50.1, "absent").exit("pg1", 70.0, exit_status=1)
    reason = because("START_REFUSED", error="x").model_dump(mode="json")
    scenario.mark(
        "pg1", 70.1, "intent_failed", intent="restart_in_place", reason=reason
    )
    return scenario.leads("pg2", 72.0)


def frozen() -> Scenario:
    """The daemon freezes at 50, is fenced at 72.5, and resumes at 80, after pg2 took
    over.
    """
    scenario = three_members().streams_end(72.6).leads("pg2", 76.0, key_gone=75.9)
    scenario.mark("pg1", 80.0, "guard_fenced", postmaster_pid=1, at=72.5, late_by=0.0)
    scenario.exit("pg1", 80.05, signal=3)
    return stall(scenario, 80.0, 30.0)


def renewal_rejected(holder: str | None) -> Scenario:
    """The renewal by the leader pg1 is rejected long before its lease would have
    expired.
    """
    scenario = Scenario("pg1", "pg2", "pg3")
    scenario.mark("pg1", 50.0, "lease_refused", action="renew", holder=holder)
    return scenario.steps_down("pg1", 50.1, "LEASE_GONE")


def restored_dcs(*, is_detected: bool) -> Scenario:
    """The DCS is rolled back, which restores the leader key of the earlier leader pg2."""
    scenario = Scenario("pg1", "pg2", "pg3")
    for track in scenario.tracks.values():
        before = track.leader_keys[0]._replace(
            when=scenario.when(2.0), holder="pg2", revision="3"
        )
        track.leader_keys.insert(0, before)
        track.leader_keys.append(before._replace(when=scenario.when(49.9)))
    if is_detected:
        scenario.mark("pg1", 49.9, "store_went_back")
    scenario.mark("pg1", 50.0, "lease_refused", action="renew", holder="pg2")
    scenario.steps_down("pg1", 50.1, "LEASE_GONE")
    scenario.mark("pg2", 51.0, "leader_acquired", member="pg2")
    return scenario.restarts("pg2", 51.1)


def emptied_dcs() -> Scenario:
    scenario = renewal_rejected(None)
    for track in scenario.tracks.values():
        gone = track.leader_keys[-1]._replace(
            when=scenario.when(49.9), holder=None, revision="", is_initialized=False
        )
        track.leader_keys.append(gone)
    return scenario


def key_deleted() -> Scenario:
    scenario = three_members().key(None, 50.0)
    scenario.mark("pg1", 50.2, "lease_refused", action="renew", holder=None)
    scenario.steps_down("pg1", 50.3, "LEASE_GONE")
    return scenario.leads("pg2", 51.0)


def key_deleted_and_taken(rule="retake_a_deleted_lease") -> Scenario:
    scenario = three_members().key(None, 50.0)
    scenario.mark("pg1", 50.1, f"election/{rule}")
    scenario.mark("pg1", 50.2, "lease_refused", action="acquire", holder="pg2")
    scenario.steps_down("pg1", 50.3, "LEASE_GONE")
    return scenario.leads("pg2", 50.4)


def key_deleted_and_taken_with_a_term_record() -> Scenario:
    return key_deleted_and_taken("acquire_the_lease_to_continue")


def dcs_unresponsive(
    *cut_off: str, slow: bool = False, others: bool = True
) -> Scenario:
    """These members lose contact with the DCS at 40; pg1 steps down at 65."""
    scenario = three_members()
    for name in cut_off:
        scenario.cut_from_dcs(name, 42.0)
    scenario.mark("pg1", 45.0, "lease_unconfirmed", action="renew", error="timed out")
    if slow:
        scenario.mark("pg1", 50.0, "slow_renewal", took=9.0)
    scenario.steps_down("pg1", 65.0, "LEASE_ENDING")
    if others:
        scenario.leads("pg2", 70.5, key_gone=70.0)
    return scenario


def key_deleted_before_host_loss() -> Scenario:
    """The leader reacquires its deleted key immediately; its host is lost soon after."""
    scenario = three_members().key(None, 47.0)
    scenario.mark("pg1", 47.1, "lease_refused", action="renew", holder=None)
    scenario.mark("pg1", 47.2, "leader_acquired").key("pg1", 47.2).vanish("pg1", 48.0)
    scenario.streams_end(48.0).leads("pg2", 78.0, key_gone=77.9)
    return scenario.start("pg1", 90.0, boot="later")


def certificate_expired() -> Scenario:
    scenario = three_members().cut_from_dcs("pg1", 50.0)
    error = "[SSL: TLSV1_ALERT_CERTIFICATE_EXPIRED] tlsv1 alert certificate expired"
    scenario.mark("pg1", 50.0, "lease_unconfirmed", action="renew", error=error)
    return scenario.steps_down("pg1", 65.0, "LEASE_ENDING").leads("pg2", 70.5)


def credentials_rejected() -> Scenario:
    scenario = three_members().cut_from_dcs("pg1", 50.0)
    scenario.mark("pg1", 50.0, "lease_unconfirmed", action="renew", is_denied=True)
    return scenario.steps_down("pg1", 65.0, "LEASE_ENDING").leads("pg2", 70.5)


def down_and_slow_to_come_back() -> Scenario:
    """The DCS responds again, slowly, just after the leader has stepped down."""
    scenario = three_members()
    for name in ("pg1", "pg2", "pg3"):
        scenario.cut_from_dcs(name, 50.0, until=66.0)
    scenario.mark("pg1", 55.0, "lease_unconfirmed", action="renew", error="timed out")
    scenario.steps_down("pg1", 65.0, "LEASE_ENDING")
    scenario.mark("pg1", 66.0, "slow_renewal", took=1.1)
    return scenario.restarts("pg1", 70.0)


def slow_once_and_cut_off_later() -> Scenario:
    """Renewals are slow from 20 to 30 and prompt from 40; the leader is cut off at 50."""
    scenario = three_members().mark("pg1", 20.0, "slow_renewal", took=3.0)
    for name in ("pg1", "pg2", "pg3"):
        scenario.cut_from_dcs(name, 22.0, until=25.0)
    scenario.mark("pg1", 30.0, "lease_unconfirmed", action="renew", error="late")
    scenario.mark("pg1", 40.0, "prompt_renewal", took=0.1)
    scenario.cut_from_dcs("pg1", 50.0)
    scenario.mark("pg1", 55.0, "lease_unconfirmed", action="renew", error="timed out")
    scenario.steps_down("pg1", 65.0, "LEASE_ENDING")
    return scenario.leads("pg2", 70.5, key_gone=70.0)


def intermittent_dcs() -> Scenario:
    """The DCS responds to all members intermittently and too late."""
    scenario = three_members()
    for second in (40.0, 50.0):
        scenario.mark("pg1", second, "lease_unconfirmed", action="renew", error="late")
        for name in ("pg1", "pg2", "pg3"):
            scenario.cut_from_dcs(name, second, until=second + 5)
    scenario.cut_from_dcs("pg1", 60.0)
    return scenario.steps_down("pg1", 65.0, "LEASE_ENDING").leads("pg2", 70.5)


def killed_daemon_fenced_by_guard() -> Scenario:
    scenario = three_members().vanish("pg1", 48.0).streams_end(75.1)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 90.0)
    scenario.mark("pg1", 90.5, "guard_fenced", postmaster_pid=1, at=75.0, late_by=0.0)
    return scenario.lane("pg1", "postgres", 91.0, "standby")


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("[Errno 111] Connection refused", ("daemon_killed", "shown")),
        ("no answer within 2.0 s", ("daemon_frozen", "probable")),
    ],
)
def test_daemon_that_hung_before_its_restart_is_not_reported_as_killed(
    error: str, cause: tuple[str, str]
) -> None:
    peer = {"name": "pg1", "answered": False, "error": error}
    scenario = killed_daemon_fenced_by_guard().mark(
        "pg3", 78.0, "peers_probed", peers=[peer]
    )
    context = OutageContext(scenario.evidence(), scenario.gap())
    _, found = find_root_cause(extract_symptoms(context))
    assert (found.code, found.certainty) == cause


def lost_host(
    *, last: float = 48.0, boot: str = "boot", last_reset: str | None = None
) -> Scenario:
    """All processes on the host die between two cycles. `last` is its last record's
    time.
    """
    scenario = three_members().vanish("pg1", last).streams_end(50.0)
    scenario.leads("pg2", 78.0, key_gone=77.9)
    scenario.start("pg1", 90.0, boot=boot, last_reset=last_reset)
    return scenario.lane("pg1", "postgres", 91.0, "absent")


def daemon_dies_first() -> Scenario:
    """PostgreSQL keeps running for 20 seconds after the daemon's last record."""
    scenario = three_members().vanish("pg1", 40.0).streams_end(60.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 90.0)
    return scenario.lane("pg1", "postgres", 91.0, "absent")


def no_guard() -> Scenario:
    """The guard fails, so the leader shuts down cleanly and releases its lease."""
    scenario = three_members().mark(
        "pg1",
        60.0,
        "demote_postgres",
        mode="graceful",
        reason={"code": "GUARD_FAILED", "parameters": []},
    )
    scenario.lane("pg1", "postgres", 60.1, "stopping").streams_end(60.3)
    return scenario.lane("pg1", "postgres", 60.4, "absent").leads("pg2", 61.0)


def refusing_postgres() -> Scenario:
    scenario = three_members().mark(
        "pg1", 40.0, "service_changed", state="refusing", obstacle="data_directory"
    )
    return scenario.steps_down("pg1", 50.0, "CLIENTS_WAIT").leads("pg2", 51.0)


def unresponsive_postgres() -> Scenario:
    """PostgreSQL is running but unresponsive to clients."""
    scenario = three_members().lane("pg1", "service", 40.0, "silent")
    scenario.mark(
        "pg1",
        60.0,
        "demote_postgres",
        mode="frozen",
        reason={"code": "POSTGRES_FROZEN", "parameters": []},
    )
    scenario.lane("pg1", "postgres", 60.1, "absent").streams_end(60.1)
    return scenario.leads("pg2", 61.0)


def standbys_unresponsive() -> Scenario:
    """The leader steps down because its standbys are unresponsive and may soon take
    over.
    """
    scenario = three_members().mark(
        "pg1",
        60.0,
        "demote_postgres",
        mode="offline",
        reason={"code": "STANDBYS_SILENT", "parameters": []},
    )
    scenario.lane("pg1", "postgres", 60.1, "absent").streams_end(60.1)
    return scenario.leads("pg2", 61.0)


def fenced_for_no_known_reason() -> Scenario:
    scenario = three_members().streams_end(72.6).leads("pg2", 76.0, key_gone=75.9)
    scenario.mark("pg1", 73.0, "guard_fenced", postmaster_pid=1, at=72.5, late_by=0.0)
    return scenario.exit("pg1", 72.6, signal=3)


def copy_of_a_lost_host() -> Scenario:
    scenario = three_members().vanish("pg1", 48.0).streams_end(50.0)
    scenario.tracks["pg1"].runs[-1].end = "open"
    return scenario.leads("pg2", 78.0, key_gone=77.9)


def unseen_switchover() -> Scenario:
    request = {"leader": "pg1", "candidate": "pg2", "scheduled_at": None}
    scenario = three_members().key("pg1", 49.0, request).streams_end(50.0)
    scenario.key("pg2", 50.2, request).leads("pg2", 50.3)
    return scenario.without("pg1")


def unseen_loss() -> Scenario:
    scenario = three_members().streams_end(50.0).leads("pg2", 78.0, key_gone=77.9)
    return scenario.without("pg1")


def published_final_status(**status: Any) -> Scenario:
    """Return a scenario in which the leader's journal is missing, and the other members
    recorded the final status that it published.
    """
    scenario = three_members().streams_end(50.0)
    scenario.publishes("pg1", 50.1, state="crashed", last_words=json.dumps(status))
    return scenario.leads("pg2", 78.0, key_gone=77.9).without("pg1")


def unexplained_exit() -> Scenario:
    scenario = three_members().lane("pg1", "postgres", 50.0, "absent")
    return scenario.leads("pg2", 55.0)


class Case(NamedTuple):
    rule: str
    scenario: Callable[[], Scenario]
    code: str
    alternatives: tuple[str, ...] = ()


CASES = [
    Case(
        "somebody_asked_for_it",
        lambda: requested_leader_change(50.0, leader="pg1", candidate="pg2"),
        "switchover",
    ),
    Case(
        "somebody_asked_for_it",
        lambda: requested_leader_change(
            50.0, leader="pg1", scheduled_at="2026-11-28T07:00:00Z"
        ),
        "scheduled_switchover",
    ),
    Case(
        "somebody_asked_for_it",
        lambda: requested_leader_change(50.0, leader=None, candidate="pg2"),
        "manual_failover",
    ),
    Case("the_daemon_was_told_to_stop", shutdown_requested, "leader_shut_down"),
    Case("the_cluster_was_restored", stopped_for_a_restore, "cluster_restored"),
    Case("a_restart_was_asked_for", restarted, "restart_requested"),
    Case(
        "the_disk_was_full",
        lambda: crashed(exit_status=1, disks=FULL_DISKS),
        "disk_full",
    ),
    Case(
        "the_disk_was_full",
        lambda: crashed(exit_status=1, disks=DISKS_WITHOUT_INODES),
        "disk_full",
    ),
    Case(
        "the_disk_was_full", lambda: restarted_itself(full_disk="/pgdata"), "disk_full"
    ),
    Case(
        "postgres_restarted_itself",
        lambda: restarted_itself(full_disk="/pgdata", oom_killed=True),
        "backend_oom_killed",
    ),
    Case("the_store_did_not_answer", credentials_rejected, "dcs_write_rejected"),
    Case(
        "postgres_could_not_be_started_again",
        not_startable,
        "start_failed_after_crash",
    ),
    Case("postgres_could_not_be_started_again", lacks_a_library, "restart_failed"),
    Case(
        "postgres_could_not_be_started_again",
        lacks_a_library_after_a_long_shutdown,
        "restart_failed",
    ),
    Case("postgres_ended", lambda: crashed(signal=9), "postgres_killed"),
    Case(
        "postgres_ended",
        lambda: crashed(signal=9, oom_killed=True),
        "postgres_oom_killed",
    ),
    Case("postgres_ended", lambda: crashed(signal=11), "postgres_crashed"),
    Case(
        "postgres_ended",
        lambda: crashed(exit_status=1, disks=DISKS_WITH_SPACE),
        "postgres_crashed",
    ),
    Case("postgres_ended", lambda: crashed(signal=2), "postgres_stopped_by_hand"),
    Case("postgres_ended", lambda: crashed(exit_status=0), "postgres_stopped_by_hand"),
    Case(
        "postgres_ended",
        lambda: crashed(control={"state": "shut down"}),
        "postgres_stopped_by_hand",
    ),
    Case(
        "postgres_ended",
        crashed,
        "postgres_crashed",
        ("postgres_killed", "postgres_stopped_by_hand"),
    ),
    Case("postgres_restarted_itself", restarted_itself, "backend_crashed"),
    Case(
        "postgres_restarted_itself",
        lambda: restarted_itself(oom_killed=True),
        "backend_oom_killed",
    ),
    Case(
        "it_said_why_to_the_others",
        lambda: published_final_status(code="DISK_FULL", directory="/pgdata"),
        "disk_full",
    ),
    Case(
        "it_said_why_to_the_others",
        lambda: published_final_status(
            code="POSTGRES_CRASHED", signal=9, oom_killed=True
        ),
        "postgres_oom_killed",
    ),
    Case(
        "it_said_why_to_the_others",
        lambda: published_final_status(code="DAEMON_STOPS"),
        "leader_shut_down",
    ),
    Case("the_daemon_was_away", frozen, "daemon_frozen"),
    Case(
        "the_store_was_put_back", lambda: restored_dcs(is_detected=True), "dcs_restored"
    ),
    Case(
        "the_store_was_put_back",
        lambda: restored_dcs(is_detected=False),
        "dcs_restored",
    ),
    Case("the_store_was_put_back", emptied_dcs, "dcs_emptied"),
    Case(
        "data_was_lost",
        lambda: (
            three_members()
            .mark("pg1", 50.0, "election/end_a_server_that_lost_its_data")
            .exit("pg1", 50.2, signal=6)
            .leads("pg2", 51.0)
        ),
        "data_directory_lost",
    ),
    Case("the_key_was_deleted", key_deleted, "dcs_key_deleted"),
    Case("the_key_was_deleted", key_deleted_and_taken, "dcs_key_deleted"),
    Case(
        "the_key_was_deleted",
        key_deleted_and_taken_with_a_term_record,
        "dcs_key_deleted",
    ),
    Case(
        "the_store_gave_the_lease_away",
        lambda: renewal_rejected("pg2").leads("pg2", 51.0),
        "lease_ended_early",
    ),
    Case("the_host_was_started_anew", key_deleted_before_host_loss, "host_lost"),
    Case("a_certificate_was_refused", certificate_expired, "dcs_certificate"),
    Case(
        "the_store_did_not_answer",
        lambda: dcs_unresponsive("pg1"),
        "leader_cut_off_from_dcs",
    ),
    Case(
        "the_store_did_not_answer",
        lambda: dcs_unresponsive("pg1", "pg2", "pg3", others=False),
        "dcs_down",
    ),
    Case(
        "the_store_did_not_answer",
        lambda: dcs_unresponsive("pg1", "pg2", "pg3", slow=True, others=False),
        "dcs_slow",
    ),
    Case(
        "the_store_did_not_answer",
        lambda: dcs_unresponsive("pg1", others=False).without("pg2", "pg3"),
        "dcs_down",
        ("dcs_slow", "leader_cut_off_from_dcs"),
    ),
    Case("the_store_did_not_answer", intermittent_dcs, "dcs_slow"),
    Case("the_store_did_not_answer", down_and_slow_to_come_back, "dcs_down"),
    Case(
        "the_store_did_not_answer",
        slow_once_and_cut_off_later,
        "leader_cut_off_from_dcs",
    ),
    Case(
        "the_daemon_vanished_and_the_guard_fenced",
        killed_daemon_fenced_by_guard,
        "daemon_killed",
    ),
    Case(
        "the_watchdog_reset_the_host",
        lambda: lost_host(boot="other", last_reset="watchdog"),
        "watchdog",
    ),
    Case("the_host_was_started_anew", lambda: lost_host(boot="other"), "host_lost"),
    Case("everything_ended_together", lost_host, "host_lost"),
    Case("everything_ended_together", lambda: lost_host(last=49.99), "host_lost"),
    Case("the_daemon_vanished_alone", daemon_dies_first, "daemon_killed"),
    Case("it_could_not_be_fenced", no_guard, "fencing_failed"),
    Case("no_client_could_use_it", unresponsive_postgres, "postgres_frozen"),
    Case("it_refused_new_clients", refusing_postgres, "clients_refused"),
    Case("its_standbys_did_not_hear_it", standbys_unresponsive, "leader_not_heard"),
    Case("the_guard_fenced", fenced_for_no_known_reason, "fenced_by_guard"),
    Case(
        "its_journal_ends_there",
        copy_of_a_lost_host,
        "unknown",
        ("host_lost", "daemon_killed", "daemon_frozen"),
    ),
    Case("somebody_asked_for_it", unseen_switchover, "switchover"),
    Case(
        "its_journal_is_missing",
        unseen_loss,
        "unknown",
        (
            "postgres_crashed",
            "postgres_killed",
            "leader_shut_down",
            "dcs_key_deleted",
            "host_lost",
        ),
    ),
    Case("nothing_is_known", unexplained_exit, "unknown"),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.rule}: {case.code}")
def test_rule_fires_in_its_situation(case: Case) -> None:
    scenario = case.scenario()
    rule, finding = find_root_cause(
        extract_symptoms(OutageContext(scenario.evidence(), scenario.gap()))
    )
    assert (rule, finding.code) == (case.rule, case.code)
    assert finding.alternatives == case.alternatives
    assert bool(finding.missing) == bool(
        case.code in ("unknown", "fenced_by_guard") or case.alternatives
    )


def test_resolved_dcs_problem_is_not_the_start_of_the_next_outage() -> None:
    assert slow_once_and_cut_off_later().gap().started == WALL + 50.0


def test_standby_that_notices_a_dcs_outage_after_the_demotion_did_not_reach_it() -> (
    None
):
    scenario = three_members().cut_from_dcs("pg1", 60.0, until=85.0)
    scenario.cut_from_dcs("pg2", 59.5, until=85.0)
    scenario.mark("pg1", 60.0, "lease_unconfirmed", action="renew", error="timed out")
    scenario.steps_down("pg1", 65.0, "LEASE_ENDING")
    scenario.mark("pg3", 69.0, "store_unreachable", unanswered_for=20.0)
    scenario.lane("pg3", "store", 69.0, "unreachable").restarts("pg1", 86.0)
    context = OutageContext(scenario.evidence(), scenario.gap())
    _, cause = find_root_cause(extract_symptoms(context))
    assert (cause.code, cause.certainty) == ("dcs_down", "shown")


@pytest.mark.parametrize("is_demoted", [True, False])
@pytest.mark.parametrize(
    ("affected", "until", "code", "certainty"),
    [
        (["pg1"], 66.0, "leader_cut_off_from_dcs", "probable"),
        (["pg1", "pg2"], 66.0, "dcs_down", "probable"),
        (["pg1"], 95.0, "leader_cut_off_from_dcs", "shown"),
        (["pg1", "pg2"], 95.0, "leader_cut_off_from_dcs", "shown"),
    ],
)
def test_standby_may_miss_a_short_dcs_outage(
    affected: list[str], until: float, code: str, certainty: str, is_demoted: bool
) -> None:
    scenario = three_members()
    for name in affected:
        scenario.cut_from_dcs(name, 60.0, until=until)
    if is_demoted:
        scenario.mark("pg1", 60.0, "lease_unconfirmed", action="renew", error="late")
        scenario.steps_down("pg1", 65.0, "LEASE_ENDING").restarts("pg1", until + 1)
    cause = analyze_incident(scenario.evidence(), scenario.incidents()[0]).cause
    assert (cause.code, cause.certainty) == (code, certainty)


def test_dcs_that_responds_late_is_slow_rather_than_down() -> None:
    """In this scenario, clients could write throughout."""
    scenario = three_members().mark("pg1", 52.0, "slow_renewal", took=3.6)
    for name in ("pg1", "pg2", "pg3"):
        scenario.cut_from_dcs(name, 50.0, until=58.0)
    (incident,) = scenario.incidents()
    assert analyze_incident(scenario.evidence(), incident).cause.code == "dcs_slow"


def test_dcs_that_refuses_connections_is_down_although_a_renewal_outlasts_it():
    scenario = three_members().mark("pg1", 58.0, "slow_renewal", took=9.0)
    for name in ("pg1", "pg2", "pg3"):
        scenario.lane(name, "store", 50.0, "unreachable")
        scenario.mark(name, 50.0, "store_unreachable", error="Connection refused")
        scenario.mark(name, 55.0, "store_unreachable", error="the deadline passed")
        scenario.lane(name, "store", 58.0, "reachable")
    (incident,) = scenario.incidents()
    assert analyze_incident(scenario.evidence(), incident).cause.code == "dcs_down"


def test_the_error_of_a_failed_start_is_quoted() -> None:
    """CONN-04."""
    scenario = lacks_a_library()
    _, finding = find_root_cause(
        extract_symptoms(OutageContext(scenario.evidence(), scenario.gap()))
    )
    assert 'could not access file "extra"' in finding.detail


def test_a_failed_login_explains_why_no_member_took_over() -> None:
    """CONN-03."""
    scenario = three_members().mark("pg2", 40.0, "login_checked", error="bad password")
    scenario.exit("pg1", 50.0, signal=9)
    found = find_blockers(OutageContext(scenario.evidence(), scenario.gap()))
    assert [(one.code, one.facts["member"]) for one in found] == [
        ("login_failed", "pg2")
    ]


SYMPTOM_CASES = {
    "data_was_lost": (symptoms.EmptyDataDirectory(), "data_directory_lost"),
    "an_upgrade_was_requested": (
        symptoms.UpgradeRequest(is_undo=False, outcome="failed"),
        "upgrade_abandoned",
    ),
    "the_daemon_was_killed": (symptoms.DaemonKill(by_watchdog=True), "watchdog"),
    "the_host_was_frozen": (symptoms.HostStall(), "daemon_frozen"),
    "postgres_died_alone": (
        symptoms.PostgresAbsence(state="timing_out"),
        "postgres_frozen",
    ),
    "it_was_not_shut_down_cleanly": (symptoms.CrashRecovery(), "unknown"),
    "the_cluster_was_demoted": (symptoms.ClusterDemotion(), "cluster_demoted"),
    "key_was_lost": (symptoms.Demotion(preceded_by="renewal"), "dcs_key_deleted"),
    "it_was_stopped": (
        symptoms.CleanShutdown(came_back_as="primary"),
        "restart_requested",
    ),
    "its_daemon_was_reached": (symptoms.OutsideView(daemon="hangs"), "daemon_frozen"),
    "others_lost_the_store": (
        symptoms.OutsideView(daemon="answers", dcs_lost_by="pg2"),
        "dcs_down",
    ),
    "its_postgres_outlived_it": (
        symptoms.OutsideView(daemon="refused", postgres="kept_running"),
        "daemon_killed",
    ),
    "its_postgres_shut_down": (
        symptoms.OutsideView(daemon="silent", postgres="shut_down"),
        "leader_shut_down",
    ),
    "its_host_responded": (symptoms.OutsideView(daemon="closed"), "leader_shut_down"),
    "its_host_did_not_respond": (symptoms.OutsideView(daemon="silent"), "host_lost"),
    "it_had_stood_still": (symptoms.PostgresHang(has_resumed=True), "postgres_frozen"),
}
"""A symptom and its cause for each rule that no scenario in `CASES` reaches."""


@pytest.mark.parametrize("rule", SYMPTOM_CASES)
def test_uncertain_symptom_gives_only_a_probable_cause(rule: str) -> None:
    symptom, code = SYMPTOM_CASES[rule]
    name, finding = find_root_cause([replace(symptom, is_certain=False)])
    assert (name, finding.code, finding.certainty) == (rule, code, "probable")


def test_the_order_of_the_symptoms_does_not_affect_the_cause() -> None:
    found = (symptoms.OutsideView(), symptoms.BackendCrash(), symptoms.FullDisk())
    causes = {find_root_cause(one)[1].code for one in permutations(found)}
    assert causes == {"disk_full"}


def variants(kind: type[Symptom]) -> Iterator[Symptom]:
    """Yield a symptom for each combination of its flags and enumerated values."""
    choices = {}
    for one in fields(kind):
        literals = [
            v
            for t in (one.type, *get_args(one.type))
            if get_origin(t) is Literal
            for v in get_args(t)
        ]
        if one.type is bool:
            choices[one.name] = [False, True]
        elif literals:
            choices[one.name] = literals + [None] * (NoneType in get_args(one.type))
    for values in product(*choices.values()):
        yield kind(**dict(zip(choices, values, strict=True)))


def test_every_symptom_has_published_causes_and_doubt_is_never_lost() -> None:
    for kind in {rule.symptom for rule in CAUSE_RULES} - {symptoms.PublishedReason}:
        for symptom in variants(kind):
            rule, finding = find_root_cause([symptom])
            codes = (finding.code, *finding.alternatives)
            assert rule != "no_rule_applies", symptom
            assert len(set(codes) & set(CAUSES)) == len(codes), symptom
            assert symptom.is_certain or finding.certainty == "probable", symptom


def test_every_rule_is_tested() -> None:
    tested = {*SYMPTOM_CASES, *(case.rule for case in CASES)}
    assert tested == {rule.conclude.__name__ for rule in CAUSE_RULES}


def test_every_cause_that_a_rule_finds_is_published() -> None:
    assert {case.code for case in CASES} <= set(CAUSES)


def test_failed_start_after_a_clean_shutdown_is_called_no_crash():
    start = symptoms.FailedStart(was_restart_requested=False, was_shut_down=True)
    assert "was shut down" in postgres_could_not_be_started_again(start).headline
