"""The member computes the facts once and passes them to every actor."""

from dataclasses import fields, replace
from pathlib import Path

import pytest

from regnal.actors.facts import Facts, shared_fact_names
from regnal.actors.member import dispatch, dispatch_to_actor, initial_member
from regnal.actors.registry import ACTORS
from regnal.actors.routing import RoutingTable
from regnal.actors.watchdog.actor import WATCHDOG
from regnal.journal.decoding import decode_envelope
from regnal.journal.reader import JournalRecord, scan
from tests.actors.builders import acquired, cluster_observed, configured, envelope

JOURNALS = sorted((Path(__file__).parents[1] / "journals").glob("0.1.0-*/pg*"))


def after(*messages, actors=ACTORS):
    member = initial_member(RoutingTable(actors), "pg1")
    for message in messages:
        member, _ = dispatch(member, envelope(message))
    return member


def test_actor_gets_facts_from_messages_it_does_not_handle():
    observed = cluster_observed("pg1", "pg2")
    assert type(observed) not in WATCHDOG.handles
    assert after(configured(), observed).states["watchdog"].cluster is observed.view


def test_an_actor_that_fails_on_a_message_has_its_facts_all_the_same():
    def fail(before, known, received):
        raise ValueError("by mistake")

    member = after(acquired(), actors=[replace(WATCHDOG, handle=fail)])
    assert member.states["watchdog"].has_lease


def test_only_listed_actors_override_shared_facts():
    """An override gives a field a second meaning, so a new one needs a reason."""
    names = {one.name for one in fields(Facts)}
    found = {
        actor.name: names - {*shared_fact_names(actor.state)}
        for actor in ACTORS
        if issubclass(actor.state, Facts)
    }
    assert {actor: own for actor, own in found.items() if own} == {
        "election": {"cluster", "lease"},
        "postgres_supervisor": {"phase"},
        "dcs_watcher": {"postgres"},
        "rest": {"postgres"},
    }


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "journal", JOURNALS, ids=lambda path: "/".join(path.parts[-2:])
)
def test_actors_keep_facts_unchanged_and_replay_identically_alone(journal):
    """Replay depends on each actor reaching the same state on its own."""
    member = initial_member(RoutingTable(ACTORS), journal.name)
    records = (one for one in scan(journal) if isinstance(one, JournalRecord))
    received = [decode_envelope(one) for one in records if one.kind == "message"]
    assert len(received) > 100
    for one in received:
        before = member
        member, steps = dispatch(member, one)
        for step in steps:
            actor = member.routing.actors[step.actor]
            assert (
                dispatch_to_actor(actor, before.states[step.actor], one).state
                == step.state
            )
        for state in member.states.values():
            for name in shared_fact_names(type(state)):
                assert getattr(state, name) == getattr(member.facts, name), name
