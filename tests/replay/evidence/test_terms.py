"""Two members that were promoted independently can use the same timeline number."""

from regnal.replay.evidence.terms import find_duplicate_timelines, find_terms
from tests.replay.scenarios import Scenario


def test_timeline_started_by_two_members_is_detected_as_two_histories() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").leads("pg2", 50.0, timeline=2)
    assert list(find_duplicate_timelines(scenario.evidence())) == []
    scenario.leads("pg3", 80.0, timeline=3).leads("pg1", 90.0, timeline=3)
    assert list(find_duplicate_timelines(scenario.evidence())) == [(3, ("pg1", "pg3"))]


def test_member_that_was_down_does_not_show_when_a_key_was_absent() -> None:
    scenario = Scenario("pg1", "pg2").key("pg1", 50.0, seen_by=("pg1",))
    assert len(find_terms(scenario.key(None, 80.0).evidence())) == 1
