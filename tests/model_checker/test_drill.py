"""A second DCS in the model, and the limits of telling it from a restored one (KNOW-06)."""

from dataclasses import replace

import pytest

from regnal.messages.probes import ProbeTarget
from tests.model_checker import peers
from tests.model_checker.counterexample import apply_move
from tests.model_checker.drill_invariants import has_met_limit
from tests.model_checker.explore import build_initial_state
from tests.model_checker.liveness import (
    is_term_disputed,
    run_to_steady_state,
    run_until,
)
from tests.model_checker.postgres import DRILL_ROW
from tests.model_checker.scenarios import SCENARIOS
from tests.model_checker.state import Move
from tests.model_checker.successors import Model
from tests.model_checker.transition import PendingTransition

pytestmark = pytest.mark.heavy


def begin(name, *moves, **bounds):
    """Return a named model, and its state after `moves`."""
    (named,) = (one for one in SCENARIOS if one.name == name)
    model = Model(replace(named.bounds, **bounds))
    state = build_initial_state(model, named.initial_state)
    for move in moves:
        state = apply_move(model, state, move).after
    return model, state


def returns(outcome, member=1):
    return Move("returns from a drill on", member, outcome)


def status_of_beta(model, state):
    target = ProbeTarget(name="beta", api_url="http://beta:8008/patroni")
    return peers._status(PendingTransition(model.context, state), 0, target)


@pytest.mark.slow_cases
@pytest.mark.parametrize("daemon", ["stopped", "still running"])
@pytest.mark.parametrize("dcs", ["an empty DCS", "a copy of the DCS"])
def test_member_disputes_the_term_until_the_leader_continues_it(dcs, daemon):
    model, state = begin("drill", returns(f"{dcs}, {daemon}"))

    state = run_until(model, state, lambda s: s.keys.view().disputants == ("beta",))
    disputing = status_of_beta(model, state)
    assert disputing.term.is_later_than(state.keys.term)
    assert not disputing.diverged

    state = run_to_steady_state(model, state)
    forked = status_of_beta(model, state)
    assert (forked.term, forked.diverged) == (None, True)
    assert (state.keys.holder, state.keys.view().disputants) == ("alpha", ())
    assert DRILL_ROW in state.hosts[1].server.rows


def test_drill_that_was_never_restarted_takes_over_if_production_is_down():
    model, state = begin("drill-outage", returns("an empty DCS, still running"))
    state = run_until(model, state, lambda s: has_met_limit(model.context, s))
    assert [key.name for key in state.keys.members] == ["beta"]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("name", "move"),
    [
        ("drill-failover", returns("an empty DCS, still running", member=2)),
        ("drill-outage", returns("an empty DCS, stopped")),
    ],
)
def test_drill_waits_beside_a_standby_or_after_a_restart(name, move):
    model, state = begin(name, move)
    state = run_to_steady_state(model, state)
    assert is_term_disputed(state)
    assert (state.keys.holder, state.keys.term.holder) == (None, "alpha")


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "restart", [(), (Move("kill_daemon", 1), Move("the daemon starts", 1))]
)
def test_only_member_of_a_lost_term_leads_again_unless_it_was_restarted(restart):
    model, state = begin(
        "restored-alone",
        Move("restore_store"),
        *restart,
        repairs=("start daemon",),
        reorderings=1,
        synchronous_mode="off",
    )
    state = run_to_steady_state(model, state)
    assert is_term_disputed(state) == bool(restart)
    assert state.hosts[1].server.accepts_writes != bool(restart)
