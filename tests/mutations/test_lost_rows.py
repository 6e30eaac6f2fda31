"""Both tools find each behavior that lost acknowledged rows, and today's rules lose none."""

import random
import re
from collections.abc import Mapping

import pytest

from regnal.replay.simulation.durability import DURABILITY_SCENARIOS
from regnal.replay.simulation.faults import sort_faults
from regnal.replay.simulation.run import SETUP_TIME, RunSpec, simulate
from regnal.replay.simulation.targeted_faults import FaultScenario, shift_faults
from tests.model_checker.explore import (
    ExplorationResult,
    SearchLimits,
    build_initial_state,
    explore,
)
from tests.model_checker.successors import Model
from tests.mutations.lost_rows import REGRESSIONS, Regression
from tests.mutations.mutant import Mutant, mutated
from tests.mutations.takeover_runs import MODES, NAMES, SETTINGS, TAKEOVER_AFTER

pytestmark = pytest.mark.heavy

STATES = 12_000
"""The model checker must find each violation within this many states."""


def explored(mutant: Mutant) -> ExplorationResult:
    world = Model(mutant.bounds)
    return explore(
        world,
        build_initial_state(world, mutant.initial_state),
        SearchLimits(states=STATES),
    )


def name_of(regression: Regression) -> str:
    return regression.mutant.name


@pytest.mark.slow
@pytest.mark.parametrize("regression", REGRESSIONS, ids=name_of)
def test_simulator_finds_the_old_behavior_only(regression: Regression) -> None:
    with mutated(regression.mutant):
        assert re.search(regression.violation, simulate(regression.run).reason)
    today = simulate(regression.run)
    assert not today.has_failed, today.reason
    assert today.lost == 0


@pytest.mark.slow
@pytest.mark.parametrize("regression", REGRESSIONS, ids=name_of)
def test_model_checker_finds_the_old_behavior(regression: Regression) -> None:
    with mutated(regression.mutant):
        report = explored(regression.mutant)
    assert re.search(regression.violation, report.broken or "")


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("regression", REGRESSIONS, ids=name_of)
def test_model_checker_finds_no_violation_today(regression: Regression) -> None:
    report = explored(regression.mutant)
    assert report.broken is None, report.path


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault_combination", DURABILITY_SCENARIOS, ids=lambda one: one.__name__
)
@pytest.mark.parametrize("takeover_after", [None, TAKEOVER_AFTER])
@pytest.mark.parametrize("mode", MODES)
def test_no_row_is_lost_under_random_variations(
    fault_combination: FaultScenario,
    takeover_after: float | None,
    mode: Mapping[str, object],
) -> None:
    settings = {**SETTINGS, **mode, "takeover_after": takeover_after}
    for seed in (1, 2):
        faults = sort_faults(
            shift_faults(SETUP_TIME + 1, fault_combination(random.Random(seed)))
        )
        result = simulate(RunSpec(NAMES, seed, faults, settings))
        assert not result.has_failed, f"seed {seed}: {result.reason}"
