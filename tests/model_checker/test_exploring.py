"""State space exploration: coverage, counterexamples and determinism."""

from dataclasses import replace

import pytest

from tests.model_checker.bounds import ModelBounds
from tests.model_checker.counterexample import format_counterexample
from tests.model_checker.explore import (
    SearchLimits,
    build_initial_state,
    explore,
)
from tests.model_checker.liveness import is_steady, take_default_transition
from tests.model_checker.scenarios import SCENARIOS, TAKEOVER, ModelScenario
from tests.model_checker.successors import Model
from tests.mutations.mutant import mutated
from tests.mutations.mutants import MUTANTS

pytestmark = pytest.mark.heavy

NO_FAULTS = ModelBounds(faults=0, writes=1, reorderings=0)


def make_model(bounds: ModelBounds = NO_FAULTS) -> Model:
    return Model(bounds)


def test_new_cluster_reaches_a_stable_state() -> None:
    for members in (1, 3):
        model = make_model(replace(NO_FAULTS, members=members, synchronous_mode="on"))
        assert is_steady(model, build_initial_state(model, "settled"))


def test_idle_cluster_has_a_small_finite_state_space() -> None:
    """The state space is finite: an idle cluster returns to an earlier state."""
    model = make_model(replace(NO_FAULTS, writes=0))
    report = explore(model, build_initial_state(model, "settled"))
    assert report.exhausted
    assert report.states < 50


def test_exploration_is_deterministic() -> None:
    counts = set()
    for _ in range(2):
        model = make_model(replace(NO_FAULTS, reorderings=1))
        report = explore(model, build_initial_state(model, "settled"), recovers=True)
        assert report.exhausted
        assert report.broken is None
        counts.add((report.states, report.transitions, report.depth))
    assert len(counts) == 1


def test_more_reorderings_reach_more_states() -> None:
    states = []
    for reorderings in (0, None):
        model = make_model(replace(NO_FAULTS, reorderings=reorderings))
        report = explore(model, build_initial_state(model, "settled"))
        assert report.exhausted
        states.append(report.states)
    assert states[0] < states[1]


def test_symmetric_states_are_merged() -> None:
    """Two identical standbys are interchangeable."""
    states = {}
    for symmetric in (True, False):
        bounds = replace(
            NO_FAULTS,
            members=3,
            writes=0,
            faults=1,
            kinds=("freeze_daemon",),
            repairs=(),
            symmetric=symmetric,
        )
        model = make_model(bounds)
        report = explore(
            model, build_initial_state(model, "settled"), SearchLimits(states=60)
        )
        assert report.broken is None
        states[symmetric] = report.transitions
    assert states[True] != states[False]


def test_standbys_replace_an_unresponsive_leader_before_its_lease_expires() -> None:
    """The model includes heartbeats, promises and the takeover transaction (TAKE-01)."""
    model = make_model(ModelBounds(**TAKEOVER, faults=0))
    state, elapsed = build_initial_state(model, "silent"), 0
    while state.keys.holder in (None, "alpha"):
        state, seconds = take_default_transition(model, state)
        elapsed += seconds
    assert elapsed == 0
    assert state.keys.holder == "beta"
    assert not state.hosts[0].server.accepts_writes


def test_state_limit_stops_the_exploration_and_is_reported() -> None:
    model = make_model(replace(NO_FAULTS, faults=1))
    report = explore(
        model, build_initial_state(model, "settled"), SearchLimits(states=30)
    )
    assert not report.exhausted
    assert report.states >= 30


def test_counterexample_is_reported_for_a_violated_invariant() -> None:
    mutant = next(m for m in MUTANTS if m.name == "never arm the guard")
    named = ModelScenario("guard", "a daemon freezes", mutant.bounds)
    with mutated(mutant):
        model = make_model(mutant.bounds)
        report = explore(model, build_initial_state(model, "settled"))
        counterexample = format_counterexample(named, report)
    assert report.broken is not None
    assert any("freeze_daemon" in line for line in counterexample)
    assert report.broken in counterexample[-1]


def test_named_model_configurations_are_distinct() -> None:
    assert len({named.name for named in SCENARIOS}) == len(SCENARIOS)
    assert len(
        {(named.bounds.faults, named.description) for named in SCENARIOS}
    ) == len(SCENARIOS)
