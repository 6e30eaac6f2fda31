"""A rule of the election emits only the messages that are listed for it."""

from dataclasses import replace
from functools import wraps

import pytest

from regnal.actors.election import promotion, rules
from regnal.actors.election.actions import release_lease
from regnal.actors.election.emissions import RULE_EMISSIONS, find_unlisted_emission
from regnal.messages.lease import ReleaseLeader
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec, simulate
from tests.actors.election.views import STANDBY, decide


def test_every_listed_rule_is_in_a_table():
    assert set(RULE_EMISSIONS) <= set(rules.RULES)


def test_release_is_allowed_to_the_periodic_task_but_not_to_the_idle_rule():
    step = decide(replace(STANDBY, lease=replace(STANDBY.lease, is_over=True)))
    assert step.rule == "keep_following"
    assert ReleaseLeader in map(type, step.emitted)
    assert find_unlisted_emission(step) is None
    violation = find_unlisted_emission(replace(step, from_tasks=()))
    assert violation.startswith("keep_following emits ReleaseLeader")


@pytest.mark.heavy
def test_simulator_fails_on_a_rule_that_emits_an_unlisted_message(monkeypatch):
    promote, listed = promotion.promote_with_the_lease, rules.rules_for

    @wraps(promote)
    def promote_and_release(state, now):
        result = promote(state, now)
        return result and result.followed_by(*release_lease(state, now).emitted)

    run = RunSpec(("pg1", "pg2"), 1, (parse_fault("40 kill_host @primary 60"),))
    assert not simulate(run).failure
    monkeypatch.setattr(
        rules,
        "rules_for",
        lambda state: (
            promote_and_release if one is promote else one for one in listed(state)
        ),
    )
    result = simulate(run)
    assert result.failure == "safety"
    assert "promote_with_the_lease emits ReleaseLeader" in result.reason
