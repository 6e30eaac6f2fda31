"""Causes of minor incidents, during which the cluster kept accepting writes."""

import pytest

from regnal.replay.evidence.member_history import WalSample
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.investigation import LATEST, Investigation
from regnal.replay.explain.outage import measure_outage
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.verdict import summarize_incident
from tests.actors.incidents.scenarios import stalled
from tests.replay.scenarios import Scenario


def test_the_standby_that_was_lost_is_named_and_not_its_leader() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").streams_end(50.0, "pg2")
    scenario.lane("pg2", "replication", 60.0, "streaming")
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    sentence = summarize_incident(
        evidence, incident, analyze_incident(evidence, incident)
    )
    assert sentence.endswith("was interrupted; pg2 did not stream for 10.0 s")


def test_standby_that_was_down_during_the_outage_is_in_the_summary() -> None:
    scenario = (
        Scenario("pg1", "pg2", "pg3").vanish("pg1", 48.0).streams_end(50.0, "pg2")
    )
    scenario.vanish("pg3", 49.0).start("pg3", 70.0).leads("pg2", 78.0, key_gone=77.9)
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    sentence = summarize_incident(
        evidence, incident, analyze_incident(evidence, incident)
    )
    assert "the daemon of pg3 was down for part of the outage" in sentence


@pytest.mark.parametrize(("seconds", "severity"), [(1.5, "notice"), (12.0, "degraded")])
def test_stall_without_an_outage_is_not_blamed_for_the_lease(
    seconds: float, severity: str
) -> None:
    stall = stalled(seconds).model_dump(mode="json")
    scenario = Scenario("pg1", "pg2").mark("pg2", 50.0, "stall_noticed", **stall)
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    sentence = summarize_incident(
        evidence, incident, analyze_incident(evidence, incident)
    )
    assert sentence == f"The daemon of pg2 did not run for {seconds} s"
    assert incident.severity == severity


@pytest.mark.parametrize(("until", "severity"), [(52.0, "notice"), (65.0, "degraded")])
def test_dcs_outage_is_rated_as_the_daemon_rates_it(
    until: float, severity: str
) -> None:
    (incident,) = Scenario("pg1", "pg2").cut_from_dcs("pg2", 50.0, until).incidents()
    assert incident.severity == severity


def test_repeated_actor_failure_is_an_incident() -> None:
    scenario = Scenario("pg1", "pg2")
    for count in (1, 2, 3, 4):
        scenario.mark("pg2", 50.0 + count, "actor_failed", actor="x", failures=count)
    (incident,) = scenario.incidents()
    assert analyze_incident(scenario.evidence(), incident).cause.code == "actor_failed"


@pytest.mark.parametrize(
    ("is_dcs_down", "rejoined", "is_lost"),
    [(True, 81.0, False), (True, 150.0, True), (False, 81.0, True)],
)
def test_member_key_that_expired_in_a_dcs_outage_is_no_lost_standby(
    is_dcs_down: bool, rejoined: float, is_lost: bool
) -> None:
    scenario = Scenario("pg1", "pg2")
    if is_dcs_down:
        scenario.lane("pg2", "store", 50.0, "unreachable")
        scenario.lane("pg2", "store", 80.0, "reachable")
    scenario.mark("pg2", 80.1, "member_left", member="pg3")
    scenario.mark("pg2", rejoined, "member_joined", member="pg3")
    assert any(one.member == "pg3" for one in scenario.incidents()) == is_lost


@pytest.mark.parametrize(
    ("until", "certainty", "answered"),
    [(55.0, "probable", None), (120.0, "shown", ["pg1", "pg3"])],
)
def test_only_members_with_a_recorded_response_are_said_to_have_had_one(
    until: float, certainty: str, answered: list[str] | None
) -> None:
    scenario = Scenario("pg1", "pg2", "pg3").cut_from_dcs("pg2", 50.0, until)
    (incident,) = scenario.incidents()
    cause = analyze_incident(scenario.evidence(), incident).cause
    assert (cause.code, cause.certainty) == ("member_cut_off_from_dcs", certainty)
    assert cause.facts.get("had_answers") == answered


@pytest.mark.parametrize("steps_down", [False, True])
def test_dcs_is_only_probably_down_while_a_journal_is_missing(steps_down: bool) -> None:
    scenario = Scenario("pg1", "pg2", "pg3")
    scenario.cut_from_dcs("pg1", 50.0, 70.0).cut_from_dcs("pg2", 50.0, 70.0)
    if steps_down:
        scenario.steps_down("pg1", 55.0, "LEASE_ENDING").restarts("pg1", 71.0)
    incident = scenario.without("pg3").incidents()[-1]
    root = analyze_incident(scenario.evidence(), incident).root
    assert (root.code, root.certainty) == ("dcs_down", "probable")
    assert root.missing[0].startswith("the journal of pg3")


def test_second_primary_is_explained() -> None:
    scenario = Scenario("pg1", "pg2").lane("pg2", "postgres", 50.0, "primary")
    scenario.mark("pg2", 50.0, "incident_opened", what="second_primary", member="pg2")
    scenario.lane("pg2", "postgres", 80.0, "standby")
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    analysis = analyze_incident(evidence, incident)
    assert analysis.cause.code == "second_primary"
    assert "for at least 30.0 s" in summarize_incident(evidence, incident, analysis)


@pytest.mark.parametrize("is_paused", [False, True])
def test_second_primary_has_its_own_duration_and_no_invented_pause(is_paused):
    scenario = Scenario("pg1", "pg2").lane("pg2", "postgres", 49.0, "unknown")
    scenario.lane("pg2", "paused", 40.0, "paused" if is_paused else "automatic")
    scenario.lane("pg2", "postgres", 50.0, "primary")
    scenario.lane("pg2", "postgres", 52.0, "stopping")
    scenario.mark("pg2", 56.0, "incident_opened", what="second_primary", member="pg2")
    (second,) = (one for one in scenario.incidents() if one.kind == "second_primary")
    text = second.minor_incidents[0].text
    assert "for at least 2.0 s" in text
    assert ("paused" in text) == is_paused


@pytest.mark.parametrize("opened_at", [None, 50.0, 54.0])
def test_promotion_by_another_program_is_one_second_primary(opened_at):
    scenario = Scenario("pg1", "pg2").lane("pg2", "phase", 10.0, "standby")
    for variable in ("postgres", "phase"):
        scenario.lane("pg2", variable, 50.0, "primary")
        scenario.lane("pg2", variable, 50.5, "standby")
    if opened_at:
        scenario.mark(
            "pg2", opened_at, "incident_opened", what="second_primary", member="pg2"
        )
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    summary = summarize_incident(
        evidence, incident, analyze_incident(evidence, incident)
    )
    assert "0.5 s after a promotion outside the daemon's control" in summary


def test_second_primary_soon_after_a_failover_is_the_latest_incident() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").exit("pg1", 20.0).leads("pg2", 22.0)
    scenario.lane("pg3", "postgres", 150.0, "primary")
    scenario.mark("pg3", 150.0, "incident_opened", what="second_primary", member="pg3")
    investigation = Investigation({})
    investigation.evidence = scenario.evidence()
    assert investigation.find(LATEST).kind == "second_primary"


def test_failed_logins_are_one_incident_that_quotes_the_error() -> None:
    scenario = Scenario("pg1", "pg2")
    for at, error in ((50.0, "FATAL: no locale"), (60.0, "FATAL: other"), (80.0, None)):
        scenario.mark("pg2", at, "login_checked", postmaster_pid=1, error=error)
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    analysis = analyze_incident(evidence, incident)
    assert analysis.cause.code == "login_failed"
    assert "30.0 s: FATAL: no locale" in summarize_incident(
        evidence, incident, analysis
    )


def test_stall_of_the_leader_does_not_imply_that_writes_continued():
    stall = stalled(13.0).model_dump(mode="json")
    scenario = Scenario("pg1", "pg2").mark("pg1", 50.0, "stall_noticed", **stall)
    evidence, (incident,) = scenario.evidence(), scenario.incidents()
    sentence = summarize_incident(
        evidence, incident, analyze_incident(evidence, incident)
    )
    assert sentence.endswith("writes were blocked if its PostgreSQL stalled too")


@pytest.mark.parametrize(
    ("code", "does_api_respond", "expected"),
    [
        ("REPLICATION_REFUSED", True, ("replication_refused", "shown")),
        ("UPSTREAM_LACKS_WAL", True, ("replica_failed", "shown")),
        (None, True, ("leader_cut_off_from_members", "probable")),
        ("UPSTREAM_UNREACHABLE", False, ("leader_cut_off_from_members", "shown")),
    ],
)
def test_partition_is_certain_only_if_the_leader_did_not_respond(
    code, does_api_respond, expected
):
    scenario = Scenario("pg1", "pg2", "pg3").streams_end(50.0)
    peer = {
        "name": "pg1",
        "answered": does_api_respond,
        "error": "no response within 2.0 s",
    }
    scenario.mark("pg2", 52.0, "peers_probed", peers=[peer])
    if code is not None:
        scenario.mark(
            "pg2", 53.0, "upstream_login_checked", upstream="pg1", error="x", code=code
        )
    for name in ("pg2", "pg3"):
        scenario.lane(name, "replication", 70.0, "streaming")
    (incident,) = scenario.incidents()

    cause = analyze_incident(scenario.evidence(), incident).cause

    assert (cause.code, cause.certainty) == expected


@pytest.mark.parametrize("daemon_starts_too", [False, True])
def test_manual_start_during_a_pause_gives_an_upper_bound(daemon_starts_too):
    scenario = Scenario("pg1", "pg2").lane("pg1", "paused", 40.0, "paused")
    scenario.exit("pg1", 50.0, exit_status=0).lane("pg1", "postgres", 61.0, "primary")
    if daemon_starts_too:
        scenario.mark("pg1", 61.0, "postgres_started", role="primary")
    outage = measure_outage(OutageContext(scenario.evidence(), scenario.gap()))
    assert (outage.seconds, outage.certainty) == (pytest.approx(11), "at_most")


def test_key_that_the_leader_released_was_not_deleted():
    scenario = Scenario("pg1", "pg2").lane("pg1", "paused", 40.0, "paused")
    scenario.mark("pg1", 50.0, "leader_released", member="pg1")
    scenario.key(None, 50.1).key("pg1", 50.3)
    (incident,) = (one for one in scenario.incidents() if one.kind == "leader_key_lost")
    assert analyze_incident(scenario.evidence(), incident).cause.code == "paused"


@pytest.mark.parametrize(
    ("streamed_until", "code"),
    [(50.0, "host_lost"), (59.5, "host_lost"), (200.0, "daemon_killed")],
)
def test_standby_streams_on_only_if_it_did_after_its_last_renewal_was_due(
    streamed_until: float, code: str
) -> None:
    """Its daemon last renews the key at 50, and its host can fail at any time until 60."""
    scenario = Scenario("pg1", "pg2").publishes("pg2", 50.0, role="replica")
    scenario.mark("pg1", 80.0, "member_left", member="pg2").without("pg2")
    scenario.tracks["pg1"].received["pg2"] = [
        WalSample(scenario.when(at), int(min(at, streamed_until) * 100))
        for at in range(12, 100, 10)
    ]
    (incident,) = scenario.incidents()
    assert analyze_incident(scenario.evidence(), incident).root.code == code


@pytest.mark.parametrize("leader", ["keeps_leading", "steps_down", "crashes"])
def test_dcs_that_rejects_the_credentials_is_not_called_unreachable(
    leader: str,
) -> None:
    scenario = Scenario("pg1", "pg2")
    for name in ("pg1", "pg2"):
        scenario.lane(name, "store", 50.0, "unreachable")
        scenario.mark(name, 50.0, "store_unreachable", is_denied=True)
    if leader == "steps_down":
        scenario.mark("pg1", 55.0, "lease_unconfirmed", action="renew", is_denied=True)
        scenario.steps_down("pg1", 65.0, "LEASE_ENDING")
    if leader == "crashes":
        scenario.exit("pg1", 55.0, signal=11)
    evidence, incident = scenario.evidence(), scenario.incidents()[-1]
    analysis = analyze_incident(evidence, incident)
    sentence = summarize_incident(evidence, incident, analysis)
    assert analysis.cause.code == "dcs_write_rejected"
    assert sentence.count("rejected the requests") == 1
    assert "unreachable" not in sentence
    assert "did not respond" not in sentence
