"""What the history of incidents forbids, and when the leader explains an incident."""

import json
from typing import Any

import pytest

from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.incidents.state import Incidents
from regnal.actors.incidents.update import MAX_EXPLAIN_ATTEMPTS, RETRY_AFTER
from regnal.messages.base import Message
from regnal.messages.incidents import (
    CrashCounted,
    DropExplanation,
    ExplainIncident,
    ExplanationFailed,
    FailoverHeld,
    FailoverReleased,
    IncidentJudged,
    IncidentLoss,
    IncidentsRecalled,
    LeadershipAllowed,
    LeadershipBarred,
    OwnTerm,
)
from regnal.messages.status import PublishIncidents
from regnal.messages.timers import SetTimer
from tests.actors.builders import ActorHarness, configured, phase, start_actor
from tests.actors.incidents.scenarios import (
    WAKE,
    acknowledged,
    after_failover,
    exited,
    held_by,
    leader,
    stalled,
    standby,
)

HOLDING: dict[str, Any] = {"min_time_between_failovers": 600}
LIMITED: dict[str, Any] = {"crash_loop_limit": 3, "crash_loop_window": 600}
POLICY_MESSAGE_TYPES = (
    FailoverHeld,
    FailoverReleased,
    CrashCounted,
    LeadershipBarred,
    LeadershipAllowed,
)


def rules(harness: ActorHarness[Incidents]) -> list[str]:
    return (harness.step.rule or "").split("+")


def policy_messages(harness: ActorHarness[Incidents]) -> list[Message]:
    return [
        message
        for message in harness.all_emitted
        if isinstance(message, POLICY_MESSAGE_TYPES)
    ]


def crashed(
    harness: ActorHarness[Incidents], times: int, every: float = 20.0
) -> ActorHarness[Incidents]:
    """PostgreSQL crashes `times` times and is restarted each time."""
    for number in range(times):
        at = harness.at if number == 0 else harness.at + every
        harness = harness.receive(phase("primary"), at=at).receive(exited())
    return harness


def test_by_default_there_is_no_policy() -> None:
    harness = after_failover(standby()).receive(held_by("pg1", 50), phase("primary"))
    harness = crashed(harness, 9).receive(WAKE, acknowledged(), at=900.0)
    assert policy_messages(harness) == []


# The time between failovers.


def test_failover_delays_next_failover() -> None:
    harness = after_failover(standby(**HOLDING))
    assert rules(harness)[-1] == "hold_the_next_failover"
    assert harness.of(FailoverHeld) == (
        FailoverHeld(incident="reign-10", leader="pg3", until=700.0),
    )


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(held_by("pg3", 33, session="pg2"), id="planned"),
        pytest.param(held_by(None), id="no leader yet"),
    ],
)
def test_only_failovers_start_a_hold(change: Message) -> None:
    harness = standby(**HOLDING).receive(change).receive(WAKE, at=102.0)
    assert policy_messages(harness) == []


def test_time_ends_the_hold() -> None:
    harness = after_failover(standby(**HOLDING)).receive(WAKE, at=110.0)
    assert [timer.at for timer in harness.of(SetTimer)] == [700.0]
    harness = harness.receive(WAKE, at=700.0)
    assert rules(harness)[-1] == "release_the_next_failover"
    assert harness.of(FailoverReleased) == (FailoverReleased(incident="reign-10"),)


def test_an_acknowledgement_ends_the_hold() -> None:
    harness = after_failover(standby(**HOLDING)).receive(
        acknowledged("reign-10"), at=130.0
    )
    assert len(harness.of(FailoverReleased)) == 1


def test_disabling_failover_interval_ends_hold() -> None:
    harness = after_failover(standby(**HOLDING)).receive(configured())
    assert len(harness.of(FailoverReleased)) == 1


def test_changed_hold_time_applies_immediately() -> None:
    harness = after_failover(standby(**HOLDING)).receive(
        configured(min_time_between_failovers=60)
    )
    assert harness.of(FailoverHeld)[0].until == 160.0


# The crash loop.


def test_reaching_crash_limit_makes_member_ineligible() -> None:
    harness = crashed(leader(**LIMITED), 2)
    assert "bar_the_leadership_after_too_many_crashes" in rules(harness)
    assert harness.of(CrashCounted) == (CrashCounted(crashes=2, limit=3),)
    harness = crashed(harness.receive(phase("starting"), at=140.0), 1)
    barred = harness.of(LeadershipBarred)[0]
    assert harness.state.memory.incidents[-1].name == barred.incident
    assert str(barred.reason).startswith("the primary on pg1 crashed 3")
    assert harness.of(CrashCounted) == ()


def test_crashes_long_ago_do_not_count() -> None:
    harness = crashed(leader(**LIMITED), 4, every=400.0)
    assert [m for m in harness.all_emitted if isinstance(m, LeadershipBarred)] == []


@pytest.mark.parametrize(
    ("reported", "last"),
    [
        pytest.param(leader(paused=True, **LIMITED), exited(), id="in pause"),
        pytest.param(leader(**LIMITED), exited(clean=True), id="shut down manually"),
        pytest.param(standby(**LIMITED), exited(), id="a standby"),
    ],
)
def test_every_exit_emits_crash_count(
    reported: ActorHarness[Incidents], last: Message
) -> None:
    """Election waits before it starts PostgreSQL again."""
    for _ in range(5):
        reported = reported.receive(last)
        assert len(reported.of(CrashCounted)) == 1


def test_ineligibility_survives_incident_merge() -> None:
    harness = crashed(leader(**LIMITED), 3)
    harness = harness.receive(held_by("pg2", 33))
    assert "bar_the_leadership_as_before" in rules(harness)
    assert harness.of(LeadershipBarred)[0].incident == "reign-10"
    harness = harness.receive(acknowledged("reign-10"))
    assert harness.of(LeadershipAllowed) == (LeadershipAllowed(incident="reign-10"),)


def test_acknowledgement_restores_eligibility_and_resets_count() -> None:
    harness = crashed(leader(**LIMITED), 3).receive(acknowledged())
    assert rules(harness) == ["acknowledge_on_request", "lift_the_bar"]
    harness = crashed(harness, 1)
    assert harness.of(CrashCounted) == (CrashCounted(crashes=1, limit=3),)


def test_disabling_crash_limit_restores_eligibility() -> None:
    harness = crashed(leader(**LIMITED), 3).receive(configured())
    assert len(harness.of(LeadershipAllowed)) == 1


def test_restrictions_are_restored_before_settings_are_loaded() -> None:
    """The settings come later; the daemon must not act before."""
    both = crashed(leader(**LIMITED, **HOLDING), 3).receive(
        held_by("pg2", 33), at=150.0
    )
    found = both.state.memory
    recalled = IncidentsRecalled(
        incidents=found.incidents, crashes=found.crashes, reign=None, trouble=None
    )
    harness = start_actor(INCIDENTS).receive(recalled, at=160.0)
    assert harness.of(LeadershipBarred)[0].incident == "reign-10"
    assert harness.of(FailoverHeld)[0].until == 750.0
    harness = harness.receive(configured(**LIMITED, **HOLDING))
    assert policy_messages(harness)[2:] == []
    harness = harness.receive(configured())
    assert len(harness.of(LeadershipAllowed)) == 1
    assert len(harness.of(FailoverReleased)) == 1


# Explanations.


def settled_leader(**settings: Any) -> ActorHarness[Incidents]:
    """Return the incidents actor of pg1, which took over from pg2 and has been healthy
    for one HA loop cycle.
    """
    harness = standby(**settings).receive(held_by("pg1", 33), phase("primary"))
    return harness.receive(WAKE, at=110.0)


def explained(harness: ActorHarness[Incidents]) -> list[str]:
    return [command.incident for command in harness.of(ExplainIncident)]


def judged(name: str = "reign-10", *, is_certain: bool = True) -> IncidentJudged:
    return IncidentJudged(
        incident=name,
        cause="host_lost",
        root="host_lost",
        sentence="The host of pg2 was lost",
        outage=16.9,
        author=None,
        is_sure=is_certain,
    )


def failed(name: str = "reign-10") -> ExplanationFailed:
    return ExplanationFailed(incident=name, error="it took longer than 120 s")


def test_leader_explains_settled_incident() -> None:
    harness = settled_leader()
    assert rules(harness) == ["settle_what_is_over", "explain_what_has_settled"]
    assert explained(harness) == ["reign-10"]
    (command,) = harness.of(ExplainIncident)
    assert command.since < harness.state.memory.incidents[0].began
    harness = harness.receive(judged())
    found = harness.state.memory.find("reign-10")
    assert found is not None
    assert found.verdict is not None
    assert found.verdict.cause == "host_lost"
    assert harness.receive(WAKE, at=999.0).of(ExplainIncident) == ()


def test_start_and_accuracy_of_the_outage_are_published() -> None:
    outage = {"outage_began": "2026-11-28T07:31:06+00:00", "outage_accuracy": "at_most"}
    harness = settled_leader().receive(judged().model_copy(update=outage))
    (published,) = harness.of(PublishIncidents)
    assert outage.items() <= _documents(published)[0].items()


@pytest.mark.parametrize("is_certain", [True, False])
def test_uncertain_cause_is_published_as_such(is_certain) -> None:
    harness = settled_leader().receive(judged(is_certain=is_certain))
    (published,) = harness.of(PublishIncidents)
    assert _documents(published)[0].get("is_sure", True) is is_certain


def test_a_planned_change_is_explained_too_for_the_history() -> None:
    harness = standby().receive(held_by("pg1", 33, session="pg2"), phase("primary"))
    assert len(harness.receive(WAKE, at=110.0).of(ExplainIncident)) == 1


@pytest.mark.parametrize(
    "reported",
    [
        pytest.param(
            after_failover(standby()).receive(WAKE, at=111.0),
            id="another member is the leader",
        ),
        pytest.param(settled_leader(explain_incidents=False), id="switched off"),
    ],
)
def test_no_explanation_on_standby_or_when_disabled(
    reported: ActorHarness[Incidents],
) -> None:
    assert reported.state.memory.unsettled == ()
    assert reported.of(ExplainIncident) == ()


@pytest.mark.parametrize("is_certain", [True, False])
def test_uncertain_explanation_is_redone_when_member_returns(
    is_certain: bool,
) -> None:
    unreachable = held_by("pg1", 33, gone=("pg2",))
    harness = standby().receive(unreachable, phase("primary")).receive(WAKE, at=110.0)
    assert explained(harness) == ["reign-10"]
    harness = harness.receive(judged(is_certain=is_certain))
    assert explained(harness.receive(unreachable)) == []
    harness = harness.receive(held_by("pg1", 33))
    assert explained(harness) == ([] if is_certain else ["reign-10"])
    harness = harness.receive(judged())
    assert explained(harness.receive(unreachable, held_by("pg1", 33))) == []


@pytest.mark.parametrize(("term", "count"), [(15.0, 2), (100.0, 1)])
def test_leader_explains_the_failover_that_began_a_short_previous_term(term, count):
    harness = after_failover(standby()).receive(WAKE, at=111.0)
    assert harness.state.memory.unsettled == ()
    harness = harness.receive(held_by("pg1", 50), phase("primary"), at=100.0 + term)
    harness = harness.receive(WAKE, at=111.0 + term)
    assert harness.state.unexplained == ("reign-33", "reign-10")[:count]


def test_incidents_are_explained_one_at_a_time() -> None:
    harness = standby(stalled(20.0)).receive(held_by("pg1", 33), phase("primary"))
    harness = harness.receive(WAKE, at=110.0)
    assert len(harness.state.unexplained) == 2
    assert len(harness.of(ExplainIncident)) == 1
    first = harness.of(ExplainIncident)[0].incident
    harness = harness.receive(judged(first))
    assert harness.of(ExplainIncident)[0].incident != first


def test_an_explanation_that_fails_is_tried_again_twice() -> None:
    harness, tries = settled_leader(), 1
    for _ in range(5):
        harness = harness.receive(failed())
        harness = harness.receive(WAKE, at=harness.at + RETRY_AFTER)
        tries += len(harness.of(ExplainIncident))
    assert tries == MAX_EXPLAIN_ATTEMPTS == 3
    assert harness.state.unexplained == ()


def test_explanation_is_postponed_during_new_incident() -> None:
    harness = settled_leader().receive(exited())
    assert "let_the_explanation_wait" in rules(harness)
    assert harness.of(DropExplanation) == (DropExplanation(incident="reign-10"),)
    harness = harness.receive(
        failed()
    )  # a dropped explanation does not count as a failure
    harness = harness.receive(phase("primary"), at=130.0).receive(WAKE, at=140.0)
    assert explained(harness) == ["reign-10"]


def test_former_leader_drops_explanation() -> None:
    harness = settled_leader().receive(held_by("pg3", 44), at=112.0)
    assert "leave_the_explaining_to_the_leader" in rules(harness)
    assert harness.of(DropExplanation) == (DropExplanation(incident="reign-10"),)


def recovered_from_a_crash() -> ActorHarness[Incidents]:
    return leader(exited(), phase("starting"), phase("primary"))


@pytest.mark.parametrize("was_settled", [False, True])
@pytest.mark.parametrize("is_enabled", [False, True])
def test_crash_before_the_loss_of_the_host_is_explained_when_it_is_back(
    was_settled: bool, is_enabled: bool
) -> None:
    before = recovered_from_a_crash()
    if was_settled:
        before = before.receive(WAKE, at=111.0)
    (crash,) = before.state.memory.incidents
    term = OwnTerm(revision=10, until=112.0, writable_at=101.0)
    recalled = IncidentsRecalled(
        incidents=(crash,), crashes=(), reign=term, trouble=None
    )
    harness = start_actor(INCIDENTS).receive(recalled, at=200.0)
    assert explained(harness) == []
    harness = harness.receive(
        configured(explain_incidents=is_enabled), held_by("pg2", 33), phase("standby")
    ).receive(WAKE, at=220.0)
    assert explained(harness) == ([crash.name] if is_enabled else [])


def test_former_leader_still_explains_its_own_crash() -> None:
    harness = recovered_from_a_crash().receive(WAKE, at=111.0)
    (crash,) = explained(harness)
    harness = harness.receive(held_by("pg2", 33), phase("standby"), at=112.0)
    assert explained(harness.receive(WAKE, at=130.0)) == [crash]


# The published list.


def test_incident_list_is_published_only_on_change() -> None:
    harness = after_failover(standby())
    assert len(harness.of(PublishIncidents)) == 1
    assert harness.receive(held_by("pg3", 33)).of(PublishIncidents) == ()


def test_incident_list_is_newest_first_and_shows_state() -> None:
    harness = after_failover(standby(stalled(20.0), **HOLDING))
    (published,) = harness.of(PublishIncidents)
    newest, oldest = _documents(published)
    assert newest["name"] == "reign-10"
    assert newest["state"] == "ongoing, open"
    assert newest["holds_failover_until"] > newest["began"]
    assert oldest["what"] == "stall"
    harness = harness.receive(acknowledged()).receive(WAKE, at=999.0)
    (published,) = harness.of(PublishIncidents)
    assert {d["state"] for d in _documents(published)} == {"acknowledged"}
    assert {d["acknowledged_by"] for d in _documents(published)} == {"ann"}


def test_why_a_member_must_not_lead_is_in_the_list() -> None:
    harness = crashed(leader(**LIMITED), 3)
    (published,) = harness.of(PublishIncidents)
    assert (
        "to let it become the leader again"
        in _documents(published)[0]["bars_leadership"]
    )


def _documents(published: PublishIncidents) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(published.document)
    return found


@pytest.mark.parametrize(("certainty", "count"), [("measured", 0), ("at_least", 1)])
def test_loss_is_published_and_measured_when_member_returns(certainty, count):
    loss = IncidentLoss(
        wal_bytes=9, certainty=certainty, transactions=None, acknowledged=0
    )
    unreachable = held_by("pg1", 33, gone=("pg2",))
    harness = standby().receive(unreachable, phase("primary")).receive(WAKE, at=110.0)
    harness = harness.receive(judged().model_copy(update={"loss": loss}))
    (published,) = harness.of(PublishIncidents)
    assert _documents(published)[0]["loss"] == loss.model_dump()
    assert len(explained(harness.receive(held_by("pg1", 33)))) == count
