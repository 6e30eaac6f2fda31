"""Reports take waits and refusals from the primary's record, and from nothing else."""

import pytest

from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.reasons import because
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.report_builder import ExplainedIncident
from regnal.replay.explain.verdict import explain_incident
from tests.replay.scenarios import WALL, Scenario

STATES = {
    None: "serving",
    "standbys": "stalled",
    "no_response": "unknown",
    "daemon_login": "unknown",
}


def record(scenario, member, at, obstacle=None, *, former=1.0, late=0.0, **fields):
    """Record a state that was first seen at `at`, and the former one `former` seconds earlier."""
    return scenario.mark(
        member,
        at + late,
        "service_changed",
        state=fields.pop("state", STATES.get(obstacle, "refusing")),
        obstacle=obstacle,
        first_seen_ago=late,
        former_seen_ago=late + former,
        **fields,
    )


def serving() -> Scenario:
    scenario = Scenario("pg1", "pg2", "pg3", synchronous_mode="on")
    return record(scenario, "pg1", 6.0)


def fail_over(scenario: Scenario) -> Scenario:
    """PostgreSQL on pg1 is killed at 50 s, and pg2 is a primary at 53.1 s."""
    scenario.mark("pg1", 50.0, "postmaster_exited", signal=9, expected=False)
    return scenario.lane("pg1", "postgres", 50.0, "absent").leads("pg2", 53.0)


def explain(scenario: Scenario) -> ExplainedIncident:
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    return explain_incident(evidence, incident, analyze_incident(evidence, incident))


def test_outage_includes_the_wait_of_the_new_leader() -> None:
    scenario = record(fail_over(serving()), "pg2", 53.2, "standbys")
    found = explain(record(scenario, "pg2", 59.2))
    assert found.outage.until == pytest.approx(WALL + 59.2)
    assert "at most 9.20 s, including a 6.0 s commit wait" in found.sentence
    assert found.outage.commit_wait is None


def test_wait_without_a_recorded_end_makes_the_outage_a_lower_bound() -> None:
    found = explain(record(fail_over(serving()), "pg2", 53.2, "standbys"))
    assert found.outage.commits_still_wait
    assert "at least 149.90 s" in found.sentence


def test_outage_includes_the_wait_before_the_leader_stopped() -> None:
    scenario = record(serving(), "pg1", 30.0, "standbys", standbys=["pg2"])
    found = explain(record(fail_over(scenario), "pg2", 53.2))
    assert found.outage.since == pytest.approx(WALL + 30.0)
    assert "about 23 s, including a 20.0 s commit wait" in found.sentence


def test_single_responses_of_a_starved_primary_do_not_count_as_service() -> None:
    scenario = serving()
    for at in 30.0, 35.0, 40.0, 45.0:
        record(scenario, "pg1", at, "no_response", former=3.0)
        record(scenario, "pg1", at + 2.0, former=0.0)
    record(scenario, "pg1", 49.9, "no_response", former=2.9)
    found = explain(record(fail_over(scenario), "pg2", 53.2))
    assert "at least 3.10 s, and at most 26.1 s" in found.sentence


def test_wait_between_two_outages_is_counted_once() -> None:
    scenario = record(fail_over(serving()), "pg2", 53.2, "standbys")
    scenario.lane("pg2", "postgres", 70.0, "absent").leads("pg3", 72.0, timeline=3)
    first, second = (one.outage for one in scenario.incidents() if one.outage)
    assert first.sequel.until == pytest.approx(WALL + 70.0)
    assert second.prelude is None


def test_wait_that_no_record_shows_is_unknown() -> None:
    found = explain(fail_over(serving()).waits_for("pg2", PLACEHOLDER, at=53.2))
    assert found.outage.seconds == pytest.approx(3.1)
    assert "whether commits then waited for a standby is unknown" in found.sentence


def test_wait_is_not_extended_beyond_the_end_of_its_journal() -> None:
    scenario = record(serving(), "pg1", 50.0, "standbys", standbys=["pg2"])
    run = scenario.tracks["pg1"].runs[-1]
    run.last = scenario.when(55.0)
    found = explain(scenario)
    assert (found.outage.certainty, found.outage.seconds) == ("at_least", 5.0)


def test_unknown_period_before_an_outage_gives_two_bounds() -> None:
    scenario = record(serving(), "pg1", 43.0, "no_response", former=3.0)
    found = explain(record(fail_over(scenario), "pg2", 53.2))
    assert "at least 3.10 s, and at most 13.1 s" in found.sentence


def test_unknown_period_alone_is_neither_served_time_nor_an_outage() -> None:
    scenario = record(serving(), "pg1", 43.0, "no_response", former=3.0)
    found = explain(record(scenario, "pg1", 50.0))
    assert (found.severity, found.analysis.root.code) == ("degraded", "unknown")
    assert (found.outage.seconds, found.outage.longest) == (0, 10)


def test_failed_login_of_the_daemon_does_not_lengthen_an_outage() -> None:
    scenario = record(serving(), "pg1", 20.0, "daemon_login")
    outage = explain(record(fail_over(scenario), "pg2", 53.2)).outage
    assert (outage.certainty, outage.longest) == ("measured", None)


@pytest.mark.parametrize(
    ("standbys", "severity", "cause"),
    [(["pg2"], "degraded", "standby_silent"), ([], "outage", "no_synchronous_standby")],
)
def test_wait_without_a_failover_has_its_cause_and_duration(
    standbys, severity, cause
) -> None:
    """SYNC-03: a primary exists, but no client can commit."""
    scenario = record(serving(), "pg1", 50.0, "standbys", late=2.0, standbys=standbys)
    found = explain(record(scenario, "pg1", 68.0))
    assert (found.severity, found.analysis.root.code) == (severity, cause)
    assert found.outage.seconds == pytest.approx(18.0)
    assert "about 18.0 s" in found.sentence


def test_wait_of_a_new_cluster_for_its_first_standby_is_no_incident() -> None:
    scenario = record(Scenario("pg1", synchronous_mode="on"), "pg1", 6.0, "standbys")
    assert record(scenario, "pg1", 80.0).incidents() == ()


@pytest.mark.parametrize("has_failover", [False, True])
def test_refusal_of_every_client_is_an_outage(has_failover) -> None:
    reason = because("NO_CLIENT_CAN_LOG_IN", error="permission denied").model_dump()
    scenario = record(serving(), "pg1", 20.0, "data_directory", reason=reason)
    if has_failover:
        record(fail_over(scenario), "pg2", 53.1)
    else:
        record(scenario, "pg1", 53.1)
    found = explain(scenario)
    assert (found.severity, found.analysis.root.code) == ("outage", "clients_refused")
    assert found.outage.seconds == pytest.approx(33.1)
    assert "permission denied" in found.sentence
    assert "already open" in found.sentence


@pytest.mark.parametrize(
    ("is_recorded", "duration"), [(True, "about 33 s"), (False, "at least 3.10 s")]
)
def test_only_the_record_dates_a_shutdown_by_another_program(
    is_recorded, duration
) -> None:
    scenario = Scenario("pg1", "pg2", "pg3")
    if is_recorded:
        record(record(scenario, "pg1", 6.0), "pg1", 20.0, "shutdown", state="stalled")
    control = {"state": "shut down"}
    scenario.mark("pg1", 50.0, "postmaster_exited", exit_status=0, control=control)
    found = explain(scenario.lane("pg1", "postgres", 50.0, "absent").leads("pg2", 53.0))
    assert found.analysis.root.code == "postgres_stopped_by_hand"
    assert duration in found.sentence


def test_open_sessions_of_a_smart_shutdown_are_no_outage() -> None:
    scenario = fail_over(record(serving(), "pg1", 20.0, "shutdown"))
    refusal, failover = record(scenario, "pg2", 53.2).incidents()
    assert refusal.outage is None
    assert failover.outage.prelude is None


def test_a_read_only_primary_is_reported_with_its_reason() -> None:
    reason = because("PRIMARY_READ_ONLY").model_dump(mode="json")
    scenario = record(
        serving(), "pg1", 20.0, "read_only", state="stalled", reason=reason
    )
    found = explain(record(scenario, "pg1", 32.0))
    assert "accepted no writes for about 12.0 s" in found.sentence
    assert "default_transaction_read_only" in found.sentence


def test_connection_limit_is_reported_but_is_no_outage() -> None:
    scenario = record(serving(), "pg1", 20.0, "connection_limit")
    found = explain(record(scenario, "pg1", 32.0))
    assert (found.severity, found.outage) == ("degraded", None)
    assert "refused clients for about 12.0 s" in found.sentence


@pytest.mark.parametrize(
    ("kind", "data", "cause"),
    [
        ("incident_opened", {"what": "commits_blocked"}, "no_synchronous_standby"),
        (
            "sync_standby_manager/watch_a_standby_that_owes",
            {"silences": [{"name": "pg2", "lasted": 1.0}]},
            "standby_silent",
        ),
    ],
)
def test_journal_without_the_record_keeps_the_cause_of_a_wait(
    kind, data, cause
) -> None:
    scenario = Scenario("pg1", "pg2", synchronous_mode="on")
    found = explain(scenario.mark("pg1", 50.0, kind, **data))
    assert (found.analysis.root.code, found.outage) == (cause, None)
    assert "for an unknown time" in found.sentence
    assert record(scenario, "pg1", 6.0).incidents() == ()


def test_stall_during_a_standby_start_does_not_shorten_the_outage() -> None:
    """The hosts were starved: the guard killed the primary, and no member was promoted."""
    scenario = Scenario("pg1", "pg2").mark("pg1", 50.0, "stall_noticed", missing=4.0)
    reason = {"code": "LEASE_ENDING", "parameters": []}
    scenario.mark("pg1", 49.5, "demote_postgres", mode="offline", reason=reason)
    scenario.mark("pg1", 51.0, "guard_fenced", at=50.0, late_by=0.0)
    scenario.lane("pg1", "postgres", 51.0, "absent").key(None, 80.0)
    scenario.lane("pg1", "phase", 60.0, "starting")
    scenario.mark("pg1", 70.0, "stall_noticed", missing=4.0).streams_end(170.0)
    found = explain(scenario)
    assert "the guard of pg1 killed PostgreSQL" in found.sentence
    assert "at least 150.00 s" in found.sentence
