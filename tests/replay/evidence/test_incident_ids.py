"""The IDs that members assigned select the incident that they were assigned to."""

import pytest

from regnal.replay.evidence.incident_ids import match_recorded_ids
from regnal.replay.evidence.terms import find_terms
from tests.replay.scenarios import Scenario


def opens(scenario: Scenario, member: str, at: float, name: str, what: str) -> None:
    scenario.mark(
        member, at, "incident_opened", incident=name, what=what, member=member
    )


def recorded_ids(scenario: Scenario) -> list[tuple[str, ...]]:
    evidence, incidents = scenario.evidence(), scenario.incidents()
    found = match_recorded_ids(evidence, find_terms(evidence), incidents)
    return [found.get(one.name, ()) for one in incidents]


def test_each_of_two_close_crashes_keeps_its_own_id() -> None:
    scenario = Scenario("pg1", "pg2")
    for at, name in ((50.0, "first"), (53.0, "second")):
        scenario.exit("pg1", at, signal=9).restarts("pg1", at + 1)
        opens(scenario, "pg1", at + 0.001, name, "primary_interrupted")
    assert recorded_ids(scenario) == [("first",), ("second",)]


def test_stall_just_after_a_crash_is_not_explained_by_the_crash() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).restarts("pg1", 51.0)
    scenario.mark("pg2", 53.0, "stall_noticed", missing=1.0)
    opens(scenario, "pg2", 53.001, "stall", "stall")
    assert recorded_ids(scenario) == [(), ("stall",)]


def test_id_without_a_matching_incident_selects_none() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).restarts("pg1", 51.0)
    opens(scenario, "pg2", 51.5, "other", "primary_interrupted")
    assert recorded_ids(scenario) == [()]


@pytest.mark.parametrize(
    ("member", "at", "expected"),
    [
        ("pg2", 55.0, [("stall",)]),
        ("pg3", 55.0, [(), ("stall",)]),
        ("pg2", 64.0, [(), ("stall",)]),
    ],
    ids=["successor during the outage", "another standby", "during the recovery"],
)
def test_stall_belongs_to_a_failover_only_if_it_can_have_delayed_it(
    member: str, at: float, expected: list[tuple[str, ...]]
) -> None:
    scenario = Scenario("pg1", "pg2", "pg3").exit("pg1", 50.0, signal=9)
    scenario.key(None, 59.0).leads("pg2", 60.0)
    scenario.mark(member, at, "stall_noticed", missing=1.0)
    opens(scenario, member, at + 0.001, "stall", "stall")
    assert recorded_ids(scenario) == expected
