"""The duration of a write outage and its phases."""

import pytest

from regnal.replay.explain.outage import measure_outage, split_into_phases
from regnal.replay.explain.outage_context import OutageContext
from tests.replay.scenarios import Scenario


def analyze(scenario: Scenario) -> OutageContext:
    return OutageContext(scenario.evidence(), scenario.gap())


def phases(scenario: Scenario) -> dict[str, float]:
    return {p.code: round(p.seconds, 2) for p in split_into_phases(analyze(scenario))}


def lost_host() -> Scenario:
    scenario = Scenario("pg1", "pg2", "pg3").vanish("pg1", 48.0).streams_end(50.0)
    return scenario.leads("pg2", 78.0, key_gone=77.9)


def crashed() -> Scenario:
    return Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).restarts("pg1", 52.0)


def test_outage_after_a_lost_host_lasts_until_its_lease_expires() -> None:
    assert phases(lost_host()) == {
        "detection": 0.0,
        "decision": 28.0,
        "promotion": 0.1,
        "clients_back": 0.4,
    }
    assert round(measure_outage(analyze(lost_host())).seconds, 2) == 28.1


def test_slow_shutdown_is_a_phase_of_its_own():
    scenario = Scenario("pg1", "pg2").lane("pg1", "postgres", 50.0, "stopping")
    scenario.lane("pg1", "postgres", 66.0, "absent").restarts("pg1", 70.0)
    assert phases(scenario) == {"detection": 0.0, "shutdown": 16.0, "startup": 4.0}


def test_lost_host_is_detected_late_if_no_stream_closes() -> None:
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0)
    scenario.mark("pg2", 77.9, "leader_lost", previous="pg1")
    analysis = analyze(scenario.leads("pg2", 78.0, key_gone=77.9))
    assert measure_outage(analysis).certainty == "at_most"
    assert round(split_into_phases(analysis)[0].seconds, 1) == 29.9


def test_restart_in_place_has_no_promotion_phase() -> None:
    assert phases(crashed()) == {"detection": 0.0, "startup": 2.0}


def test_duration_of_a_backend_crash_is_approximate() -> None:
    scenario = crashed()
    assert not measure_outage(analyze(scenario)).is_approximate
    scenario.mark("pg1", 50.0, "backend_crashed")
    assert measure_outage(analyze(scenario)).is_approximate


def test_last_phase_does_not_claim_that_clients_are_back() -> None:
    assert split_into_phases(analyze(lost_host()))[-1].label == "replication"


def test_ongoing_outage_is_reported_as_a_lower_bound() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).key(None, 51.0)
    outage = measure_outage(analyze(scenario))
    assert (outage.until, outage.certainty) == (None, "at_least")
    assert round(outage.seconds) == 150


@pytest.mark.parametrize("scenario", [lost_host, crashed])
def test_phases_add_up_to_the_outage(scenario: object) -> None:
    analysis = analyze(scenario())  # type: ignore[operator]
    filled = sum(
        p.seconds for p in split_into_phases(analysis) if p.code != "clients_back"
    )
    assert filled == pytest.approx(measure_outage(analysis).seconds)


def test_outage_names_the_missing_journals_although_no_successor_is_unseen() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").exit("pg1", 50.0).leads("pg2", 52.0)
    outage = scenario.without("pg3").gap()
    assert (outage.unrecorded, outage.unseen_successors) == (("pg3",), ())


def test_early_copy_of_the_leaders_journal_does_not_hide_a_later_restart():
    scenario = Scenario("pg1", "pg2").vanish("pg1", 40.0).streams_end(50.0)
    scenario.publishes("pg1", 45.0).publishes("pg1", 50.1, state="restarting")
    scenario.publishes("pg1", 60.0).lane("pg2", "replication", 61.0, "streaming")
    (incident,) = (one for one in scenario.incidents() if one.outage)
    outage = measure_outage(OutageContext(scenario.evidence(), incident.outage))
    assert (outage.seconds, outage.certainty) == (pytest.approx(10.0), "at_most")
    assert outage.excludes_shutdown


def test_bound_for_a_smart_shutdown_includes_the_time_until_it_was_found():
    scenario = Scenario("pg1", "pg2").lane("pg1", "postgres", 50.0, "stopping")
    scenario.mark("pg1", 50.0, "login_checked", error="x", is_shutting_down=True)
    scenario.lane("pg1", "postgres", 70.0, "primary")
    outage = measure_outage(OutageContext(scenario.evidence(), scenario.gap()))
    assert (outage.seconds, outage.certainty) == (26, "at_most")


def test_recovery_does_not_extend_into_the_next_outage():
    scenario = Scenario("pg1", "pg2")
    for at, state in ((50, "absent"), (52, "primary"), (55, "absent"), (57, "primary")):
        scenario.lane("pg1", "postgres", at, state)
    scenario.streams_end(55.0).lane("pg2", "replication", 58.0, "streaming")
    first, second = (one.outage for one in scenario.incidents() if one.outage)
    assert first.recovered == first.ended
    assert second.recovered == pytest.approx(second.ended + 1)
