"""Blockers that prevented a failover, and when they become the cause of an outage."""

from typing import Any

import pytest

from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.member_history import WalSample
from regnal.replay.explain.advice import AdviceInput, collect_advice
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.failover_blockers import find_blockers
from regnal.replay.explain.findings import CauseAnalysis
from regnal.replay.explain.outage_context import OutageContext
from tests.replay.scenarios import SETTINGS, Scenario

NOFAILOVER = {
    "code": "CANDIDATE_NOFAILOVER",
    "parameters": [{"name": "member", "value": "pg2"}],
}
LAG = {
    "code": "CANDIDATE_LAG",
    "parameters": [
        {"name": "member", "value": "pg3"},
        {"name": "lag", "value": 9000},
        {"name": "limit", "value": 1000},
    ],
}


def incident_and_cause(scenario: Scenario) -> tuple[DetectedIncident, CauseAnalysis]:
    evidence = scenario.evidence()
    (incident,) = scenario.incidents()
    return incident, analyze_incident(evidence, incident)


def settings_advised(scenario: Scenario, root: str, **settings: Any) -> dict[str, str]:
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    advice_input = AdviceInput(
        context=analysis,
        root=root,
        root_facts={},
        blockers=find_blockers(analysis),
        loss=None,
        settings={**SETTINGS, **settings},
    )
    return {one.setting: one.try_ for one in collect_advice(advice_input)}


def lost_leader(**settings: Any) -> Scenario:
    scenario = Scenario("pg1", "pg2", "pg3", **settings)
    return scenario.vanish("pg1", 48.0).streams_end(50.0).key(None, 77.9)


def race(scenario: Scenario, *candidates: dict[str, Any]) -> Scenario:
    return scenario.mark(
        "pg2",
        78.0,
        "election/leave_the_race_to_a_better_one",
        candidates=[
            {"member": f"pg{i}", "verdict": c} for i, c in enumerate(candidates, 2)
        ],
    )


def test_lack_of_an_eligible_candidate_is_the_cause() -> None:
    scenario = race(lost_leader(), NOFAILOVER, LAG).start("pg1", 190.0)
    scenario.lane("pg1", "postgres", 191.0, "absent")
    _, judgement = incident_and_cause(scenario)
    assert (judgement.cause.code, judgement.root.code) == (
        "no_eligible_candidate",
        "host_lost",
    )
    advised = settings_advised(scenario, "host_lost")
    # Raising the limit would have promoted pg3 and lost the WAL that it lacks.
    assert "maximum_lag_on_failover" not in advised
    assert any(name.startswith("tags.nofailover") for name in advised)


def test_each_ineligible_member_reports_its_own_reason() -> None:
    """An ineligible member evaluates only itself."""
    scenario = lost_leader()
    for name in ("pg2", "pg3"):
        own = {"member": name, "verdict": NOFAILOVER}
        scenario.mark(name, 78.0, "election/stay_out_of_the_race", candidates=[own])
    _, judgement = incident_and_cause(scenario)
    assert judgement.cause.code == "no_eligible_candidate"
    members = [one["member"] for one in judgement.cause.facts["candidates"]]
    assert members == ["pg2", "pg3"]


def test_blocker_that_was_fixed_late_is_the_cause() -> None:
    scenario = race(lost_leader(), NOFAILOVER, NOFAILOVER)
    own = {"member": "pg2", "verdict": NOFAILOVER}
    scenario.mark("pg2", 140.0, "election/stay_out_of_the_race", candidates=[own])
    best = {"code": "BEST", "parameters": []}
    scenario.mark(
        "pg2",
        150.0,
        "election/acquire_as_the_best_candidate",
        candidates=[{"member": "pg2", "verdict": best}],
    )
    _, judgement = incident_and_cause(scenario.leads("pg2", 150.1))
    assert judgement.cause.code == "no_eligible_candidate"
    # A lease that expired earlier would not have made pg2 eligible earlier.
    assert not {"ttl", "fencing.lease"} & set(settings_advised(scenario, "host_lost"))


@pytest.mark.parametrize(
    ("back_at", "cause"), [(66.0, "no_eligible_candidate"), (53.0, "postgres_killed")]
)
def test_free_lease_that_nobody_could_take_explains_an_outage_shorter_than_ttl(
    back_at, cause
):
    scenario = Scenario("pg1", "pg2", "pg3")
    scenario.exit("pg1", 50.0, signal=9).streams_end(50.0).key(None, 51.9)
    own = {"member": "pg2", "verdict": NOFAILOVER}
    scenario.mark("pg2", back_at - 1, "election/stay_out_of_the_race", candidates=[own])
    scenario.leads("pg1", back_at)
    assert incident_and_cause(scenario)[1].cause.code == cause


def test_race_with_a_winner_has_no_blockers() -> None:
    best = {"code": "BEST", "parameters": []}
    scenario = race(lost_leader(), best, LAG).leads("pg2", 79.0)
    assert find_blockers(OutageContext(scenario.evidence(), scenario.gap())) == ()


def test_failed_promotion_is_reported_in_addition_to_the_cause() -> None:
    reason = {"code": "PROMOTION_TIMEOUT", "parameters": []}
    scenario = lost_leader().mark(
        "pg3", 79.0, "intent_failed", intent="become_primary", reason=reason
    )
    scenario.leads("pg2", 85.0).start("pg1", 190.0)
    scenario.lane("pg1", "postgres", 191.0, "absent")
    incident, judgement = incident_and_cause(scenario)
    assert incident.successor == "pg2"
    assert judgement.cause.code == "host_lost"
    assert [one.code for one in judgement.blockers] == ["promotion_failed"]


def test_more_synchronous_standbys_are_advised_if_another_was_available() -> None:
    late = {"code": "CANDIDATE_NOT_SYNCHRONOUS", "parameters": []}
    scenario = race(lost_leader(synchronous_mode="on"), late)
    advised = settings_advised(scenario, "host_lost", synchronous_mode="on")
    assert advised["synchronous_node_count"] == "2"
    alone = race(lost_leader(synchronous_mode="on").vanish("pg2", 40.0), late)
    advised = settings_advised(alone, "host_lost", synchronous_mode="on")
    assert "synchronous_node_count" not in advised


def test_higher_count_is_not_advised_if_no_standby_was_synchronous():
    late = {"code": "CANDIDATE_NOT_SYNCHRONOUS", "parameters": []}
    scenario = race(lost_leader(synchronous_mode="on"), late, late)
    advised = settings_advised(scenario, "host_lost", synchronous_mode="on")
    assert "synchronous_node_count" not in advised


def test_setting_is_advised_once_even_if_several_races_suggest_it() -> None:
    late = {"code": "CANDIDATE_NOT_SYNCHRONOUS", "parameters": []}
    scenario = race(lost_leader(synchronous_mode="on"), late)
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    found = find_blockers(analysis)
    advice_input = AdviceInput(
        analysis, "host_lost", {}, found * 2, None, analysis.settings
    )
    assert [one.setting for one in collect_advice(advice_input)].count(
        "synchronous_node_count"
    ) == 1


def test_a_promotion_that_took_most_of_the_outage_is_the_cause() -> None:
    """An ineligible candidate that delayed the next election by a second is not the
    cause.
    """
    reason = {"code": "PROMOTION_TIMEOUT", "parameters": []}
    scenario = (
        lost_leader()
        .mark("pg3", 78.0, "leader_acquired")
        .mark("pg3", 138.0, "intent_failed", intent="become_primary", reason=reason)
    )
    own = {"member": "pg2", "verdict": NOFAILOVER}
    scenario.mark("pg2", 141.0, "election/stay_out_of_the_race", candidates=[own])
    _, judgement = outage_and_cause(scenario.leads("pg3", 142.0))
    assert judgement.cause.code == "promotion_failed"


def test_a_successor_that_was_lost_at_once_is_the_cause() -> None:
    """The switchover remains the root cause."""
    scenario = Scenario("pg1", "pg2", "pg3")
    scenario.mark(
        "pg1", 50.0, "election/begin_the_switchover", request={"leader": "pg1"}
    )
    scenario.lane("pg1", "postgres", 50.1, "stopping").key("pg2", 50.5).key(None, 70.0)
    _, judgement = outage_and_cause(scenario.leads("pg3", 70.1))
    assert (judgement.cause.code, judgement.root.code) == (
        "successor_lost",
        "switchover",
    )
    assert judgement.cause.facts["member"] == "pg2"


def test_pre_promote_rejection_is_the_cause_if_no_other_member_takes_over() -> None:
    reason = {"code": "PRE_PROMOTE_REFUSED", "parameters": []}
    scenario = lost_leader().mark(
        "pg2", 79.0, "intent_failed", intent="become_primary", reason=reason
    )
    _, judgement = incident_and_cause(scenario)
    assert judgement.cause.code == "pre_promote_refused"


def test_incident_policy_is_the_cause_if_it_blocked_the_failover() -> None:
    held = lost_leader().mark(
        "pg2", 78.0, "election/hold_the_failover_after_a_recent_one"
    )
    _, judgement = incident_and_cause(held)
    assert judgement.cause.code == "failover_held"
    assert judgement.cause.facts["member"] == "pg2"


def test_crash_loop_ended_by_a_failover_is_reported_in_addition_to_the_cause() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9)
    scenario.mark("pg1", 50.1, "election/give_the_lease_up_after_too_many_crashes")
    scenario.leads("pg2", 50.5)
    _, judgement = outage_and_cause(scenario)
    assert judgement.cause.code == "postgres_killed"
    assert [one.code for one in judgement.blockers] == ["crash_loop"]


@pytest.mark.parametrize(
    ("cut_off", "cause"), [(("pg2", "pg3"), "dcs_down"), (("pg3",), "postgres_killed")]
)
def test_dcs_outage_during_a_failover_is_the_cause(cut_off, cause) -> None:
    scenario = Scenario("pg1", "pg2", "pg3").exit("pg1", 50.0, signal=9)
    for name in cut_off:
        scenario.cut_from_dcs(name, 60.0, 150.0)
    scenario.key(None, 150.1).leads("pg2", 151.0)
    _, judgement = outage_and_cause(scenario)
    assert (judgement.cause.code, judgement.root.code) == (cause, "postgres_killed")


def test_dcs_outage_that_ends_before_the_lease_does_not_delay_the_failover() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").vanish("pg1", 48.0).streams_end(50.0)
    for name in ("pg2", "pg3"):
        scenario.cut_from_dcs(name, 53.0, 76.0)
    scenario.key(None, 77.9).leads("pg2", 78.0)
    _, judgement = outage_and_cause(scenario)
    assert judgement.blockers == ()
    # A shorter lease would have expired while no member could acquire it.
    assert "ttl" not in settings_advised(scenario, "host_lost")


def test_pause_is_the_cause_even_if_a_failover_followed_it() -> None:
    scenario = Scenario("pg1", "pg2")
    for name in ("pg1", "pg2"):
        scenario.lane(name, "paused", 40.0, "paused")
    scenario.exit("pg1", 50.0, signal=9)
    for name in ("pg1", "pg2"):
        scenario.lane(name, "paused", 90.0, "automatic")
    scenario.leads("pg2", 92.0)
    _, judgement = outage_and_cause(scenario)
    assert (judgement.cause.code, judgement.root.code) == ("paused", "postgres_killed")
    assert settings_advised(scenario, "postgres_killed")["pause"] == "false"


def outage_and_cause(scenario: Scenario) -> tuple[DetectedIncident, CauseAnalysis]:
    outage = next(one for one in scenario.incidents() if one.outage is not None)
    return outage, analyze_incident(scenario.evidence(), outage)


def test_quick_restart_in_place_has_no_blocker() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).restarts("pg1", 51.0)
    scenario.mark("pg2", 50.5, "election/stay_out_of_the_race", candidates=[])
    _, judgement = incident_and_cause(scenario)
    assert judgement.cause is judgement.root


def test_advice_for_a_lost_host_is_a_shorter_ttl() -> None:
    scenario = lost_leader().leads("pg2", 78.0)
    assert settings_advised(scenario, "host_lost")["ttl"] == "20"
    silent = (
        Scenario("pg1", "pg2").vanish("pg1", 48.0).leads("pg2", 78.0, key_gone=77.9)
    )
    assert settings_advised(silent, "host_lost")["ttl"] == "20", (
        "undetected until expiry"
    )
    assert "ttl" not in settings_advised(scenario, "host_lost", ttl=20.0)


def test_advice_for_a_lost_host_at_minimum_ttl_is_fencing_lease() -> None:
    scenario = lost_leader().leads("pg2", 78.0)
    quick = {"ttl": 20.0, "loop_wait": 2.0, "retry_timeout": 5.0}
    advised = settings_advised(scenario, "host_lost", **quick, watchdog_mode="off")
    assert advised["fencing.lease"] == "8"
    watched = quick | {"watchdog_mode": "automatic", "watchdog_safety_margin": 5}
    assert settings_advised(scenario, "host_lost", **watched)["fencing.lease"] == "13"
    least = watched | {"ttl": 14.0}
    assert "fencing.lease" not in settings_advised(scenario, "host_lost", **least)


def test_advice_for_a_slow_restart_is_to_fail_over() -> None:
    slow = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).restarts("pg1", 70.0)
    advised = settings_advised(slow, "postgres_killed", synchronous_mode="on")
    assert advised["primary_start_timeout"] == "0"
    # In asynchronous mode this would lose transactions that no standby has.
    assert settings_advised(slow, "postgres_killed") == {}
    quick = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).restarts("pg1", 51.0)
    assert settings_advised(quick, "postgres_killed") == {}


def test_advice_for_a_lost_dcs_is_failsafe_mode() -> None:
    scenario = Scenario("pg1", "pg2").steps_down("pg1", 50.0, "LEASE_ENDING")
    scenario.lane("pg1", "postgres", 50.2, "absent").restarts("pg1", 60.0)
    assert settings_advised(scenario, "dcs_down") == {"failsafe_mode": "true"}
    assert settings_advised(scenario, "dcs_down", failsafe_mode=True) == {}


def test_a_consumer_that_held_up_a_switchover_is_named() -> None:
    scenario = Scenario("pg1", "pg2").mark("pg1", 50.0, "election/begin_the_switchover")
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    held = {"command": "stop_postgres", "by": "consumer", "waited": 1.0}
    scenario.mark("pg1", 51.1, "hold_up_ended", **held).leads(
        "pg2", 51.5, key_gone=51.4
    )
    _, judgement = incident_and_cause(scenario)
    assert judgement.cause.code == "held_up_by_consumer"
    assert judgement.root.code == "manual_failover"


def test_replay_backlog_is_the_cause_of_a_slow_promotion() -> None:
    scenario = lost_leader().mark("pg2", 78.0, "become_primary")
    backlog = scenario.tracks["pg2"].replay_backlog
    backlog += [
        WalSample(scenario.when(40.0), 0),
        WalSample(scenario.when(77.0), 1 << 30),
    ]
    _, judgement = outage_and_cause(scenario.leads("pg2", 178.0))
    assert judgement.cause.code == "long_replay"
    assert judgement.cause.facts["to_replay"] == 1 << 30


def test_emptied_dcs_is_the_cause_of_a_leaderless_cluster() -> None:
    scenario = Scenario("pg1", "pg2").steps_down("pg1", 50.0, "LEASE_ENDING")
    scenario.lane("pg1", "postgres", 50.2, "absent")
    for track in scenario.tracks.values():
        gone = track.leader_keys[-1]._replace(
            when=scenario.when(80.0), holder=None, revision="", is_initialized=False
        )
        track.leader_keys.append(gone)
    _, judgement = incident_and_cause(scenario)
    assert judgement.cause.code == "dcs_emptied"


@pytest.mark.parametrize(
    ("standbys", "cause"), [(("pg2", "pg3"), "host_lost"), (("pg2",), "replica_failed")]
)
def test_standbys_that_lose_their_streams_together_point_to_the_leader(standbys, cause):
    scenario = Scenario("pg1", "pg2", "pg3").streams_end(50.0, *standbys)
    for name in standbys:
        scenario.lane(name, "replication", 69.0, "streaming")
    _, judgement = incident_and_cause(scenario.without("pg1"))
    assert (judgement.cause.code, judgement.cause.certainty) == (cause, "probable")
