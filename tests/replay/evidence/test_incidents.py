"""Detection, naming and grouping of incidents."""

import pytest

from regnal.replay.evidence.incidents import DetectedIncident
from tests.replay.scenarios import WALL, Scenario


def summarize(scenario: Scenario) -> list[tuple[str, str, str]]:
    return [(one.kind, one.severity, one.member) for one in scenario.incidents()]


def only_incident(scenario: Scenario) -> DetectedIncident:
    (incident,) = scenario.incidents()
    return incident


def lost_host() -> Scenario:
    scenario = Scenario("pg1", "pg2", "pg3").vanish("pg1", 48.0).streams_end(50.0)
    return scenario.leads("pg2", 78.0, key_gone=77.9)


def test_uneventful_cluster_has_no_incidents() -> None:
    assert summarize(Scenario("pg1", "pg2", "pg3")) == []


def test_leader_change_is_named_after_the_key_of_the_ended_term() -> None:
    """Therefore every member, and every later analysis, uses the same name."""
    whole, survivors = lost_host(), lost_host().without("pg1")
    assert [one.name for one in whole.incidents()] == ["reign-11"]
    assert [one.name for one in survivors.incidents()] == ["reign-11"]


def test_consequences_of_an_outage_belong_to_its_incident() -> None:
    """Lost standbys, a daemon that vanished, a rewind: one incident, not four."""
    scenario = lost_host().start("pg1", 85.0).lane("pg1", "postgres", 85.5, "absent")
    scenario.mark("pg1", 88.0, "postgres_rewound")
    scenario.lane("pg1", "replication", 89.0, "streaming")
    incident = only_incident(scenario)
    kinds = {minor.kind for minor in incident.minor_incidents}
    assert kinds == {"replica_lost", "replica_rebuilt", "daemon_interrupted"}
    assert round(incident.started - WALL, 1) == 50.0
    assert round(incident.ended - WALL, 1) == 89.0


def test_a_member_that_comes_back_much_later_is_an_incident_of_its_own() -> None:
    scenario = lost_host().start("pg1", 185.0)
    scenario.mark("pg1", 188.0, "postgres_rewound")
    assert summarize(scenario) == [
        ("leader_changed", "outage", "pg1"),
        ("replica_rebuilt", "notice", "pg1"),
    ]


def test_a_restart_in_place_is_an_interruption() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).restarts("pg1", 52.0)
    assert summarize(scenario) == [("primary_interrupted", "outage", "pg1")]


def test_consecutive_crashes_are_separate_incidents() -> None:
    scenario = Scenario("pg1", "pg2")
    for second in (50.0, 51.0, 52.0):
        scenario.exit("pg1", second, signal=9).restarts("pg1", second + 0.5)
    assert len(summarize(scenario)) == 3
    assert len({one.name for one in scenario.incidents()}) == 3


def test_without_a_successor_the_cluster_is_leaderless() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0, signal=9).key(None, 51.0)
    assert summarize(scenario) == [("leaderless", "outage", "pg1")]


def test_requested_switchover_is_a_notice() -> None:
    scenario = Scenario("pg1", "pg2")
    scenario.mark(
        "pg1", 50.0, "election/begin_the_switchover", request={"leader": "pg1"}
    )
    scenario.lane("pg1", "postgres", 50.1, "stopping").leads("pg2", 50.4)
    assert summarize(scenario) == [("leader_changed", "notice", "pg1")]


def test_deleted_and_reacquired_leader_key_is_reported() -> None:
    scenario = Scenario("pg1", "pg2").key(None, 50.0).key("pg1", 50.02)
    assert summarize(scenario) == [("leader_key_lost", "degraded", "pg1")]


def test_key_that_is_deleted_while_a_failover_is_recovering_is_its_own_incident():
    scenario = lost_host().start("pg1", 85.0).lane("pg1", "postgres", 85.5, "absent")
    scenario.key(None, 86.0).key("pg2", 86.02)
    scenario.lane("pg1", "replication", 89.0, "streaming")
    assert [one[0] for one in summarize(scenario)] == [
        "leader_changed",
        "leader_key_lost",
    ]


def test_stall_of_the_daemon_does_not_hide_a_dcs_outage():
    scenario = Scenario("pg1", "pg2").mark("pg2", 50.05, "stall_noticed", missing=5.0)
    scenario.cut_from_dcs("pg2", 50.0, until=52.0)
    assert "store_outage" in [one.kind for one in scenario.incidents()]


def test_leader_key_rewritten_by_its_holder_is_the_same_term() -> None:
    assert summarize(Scenario("pg1", "pg2").key("pg1", 50.0)) == []


def test_dcs_outage_seen_by_all_members_is_one_incident() -> None:
    scenario = Scenario("pg1", "pg2", "pg3")
    for number, name in enumerate(("pg1", "pg2", "pg3")):
        scenario.cut_from_dcs(name, 50.0 + number, until=58.0)
    assert summarize(scenario) == [("store_outage", "notice", "pg1")]
    (minor,) = only_incident(scenario).minor_incidents
    assert minor.members == ("pg1", "pg2", "pg3")
    assert minor.text.endswith("pg1 kept accepting writes")


@pytest.mark.parametrize(
    ("until", "length"), [(58.0, "for up to 17.0 s"), (None, "for at least 150.0 s")]
)
def test_time_since_the_last_response_is_only_an_upper_bound(until, length):
    """The DCS may have worked for most of the 9 s in which the member sent no request."""
    scenario = Scenario("pg1", "pg2").lane("pg2", "store", 50.0, "unreachable")
    scenario.mark("pg2", 50.0, "store_unreachable", error="refused", unanswered_for=9.0)
    if until is not None:
        scenario.lane("pg2", "store", until, "reachable")
    (found,) = only_incident(scenario).minor_incidents
    assert length in found.text


def test_brief_replication_interruption_is_not_reported() -> None:
    scenario = Scenario("pg1", "pg2").streams_end(50.0)
    assert summarize(scenario.lane("pg2", "replication", 51.0, "streaming")) == []


def test_long_replication_interruption_is_reported() -> None:
    scenario = Scenario("pg1", "pg2").streams_end(50.0)
    scenario.lane("pg2", "replication", 60.0, "streaming")
    assert summarize(scenario) == [("replica_lost", "degraded", "pg2")]


def test_rejected_request_is_reported_with_its_response() -> None:
    scenario = Scenario("pg1", "pg2")
    scenario.mark("pg1", 50.0, "request_answered", status=200, body="fine")
    scenario.mark("pg1", 60.0, "request_answered", status=412, body="no such member")
    assert summarize(scenario) == [("request_failed", "notice", "pg1")]
    assert "no such member" in only_incident(scenario).minor_incidents[0].text


def test_pause_is_reported_once_for_all_members() -> None:
    scenario = Scenario("pg1", "pg2")
    for name in ("pg1", "pg2"):
        scenario.lane(name, "paused", 50.0, "paused").lane(
            name, "paused", 70.0, "automatic"
        )
    assert summarize(scenario) == [("paused", "notice", "pg1")]


@pytest.mark.parametrize(
    ("leader", "kinds"), [("pg1", ["switchover_failed"]), ("pg2", [])]
)
def test_overdue_schedule_has_failed_only_if_it_was_meant_for_this_leader(
    leader, kinds
):
    request = {
        "leader": leader,
        "candidate": None,
        "scheduled_at": "late",
        "revision": 2,
    }
    scenario = Scenario("pg1", "pg2").mark(
        "pg1", 50.0, "election/drop_a_stale_schedule", request=request
    )
    assert [kind for kind, _, _ in summarize(scenario)] == kinds


@pytest.mark.parametrize(
    "fault",
    [
        lambda scenario: scenario.exit("pg2", 50.0),
        lambda scenario: scenario.streams_end(50.0, "pg2"),
        lambda scenario: scenario.cut_from_dcs("pg2", 50.0),
        lambda scenario: scenario.lane("pg2", "paused", 50.0, "paused"),
        lambda scenario: scenario.mark("pg2", 50.0, "login_checked", error="FATAL"),
    ],
)
def test_condition_without_a_recorded_end_is_not_described_as_over(fault) -> None:
    (found,) = only_incident(fault(Scenario("pg1", "pg2"))).minor_incidents
    assert "with no record of its end" in found.text
