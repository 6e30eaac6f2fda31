"""The model checker detects every mutant, and accepts the unmodified code.

The rules on which the invariants depend are broken one at a time, to show that the
checker can find violations.
"""

import pytest

from tests.model_checker.explore import (
    ExplorationResult,
    SearchLimits,
    build_initial_state,
    explore,
)
from tests.model_checker.successors import Model
from tests.mutations.mutant import Mutant, mutated
from tests.mutations.mutants import LIVENESS, MASKED, MUTANTS, RARE
from tests.mutations.takeover_mutants import TAKEOVER_LIVENESS, TAKEOVERS
from tests.mutations.term_mutants import TERM_MUTANTS

pytestmark = pytest.mark.heavy

WHOLE_SPACE = 60_000
"""Exceeds the size of the state space of every masked mutant."""

CAUGHT = (*MUTANTS, *TERM_MUTANTS, *RARE, *LIVENESS, *TAKEOVERS, *TAKEOVER_LIVENESS)


ONE_PER_MODEL = list(
    {
        (repr(one.bounds), one.initial_state, one.recovers): one
        for one in sorted(CAUGHT, key=lambda one: one.states)
    }.values()
)
"""Several mutants share a model, which need be explored only once without them."""


def explored(mutant: Mutant, states: int | None = None) -> ExplorationResult:
    world = Model(mutant.bounds)
    return explore(
        world,
        build_initial_state(world, mutant.initial_state),
        SearchLimits(states=states or mutant.states),
        recovers=mutant.recovers,
    )


def named(mutant: Mutant) -> str:
    return mutant.name


@pytest.mark.slow_cases
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("mutant", CAUGHT, ids=named)
def test_model_checker_detects_mutant(mutant: Mutant) -> None:
    with mutated(mutant):
        report = explored(mutant)
    assert report.broken is not None
    assert report.path


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("mutant", ONE_PER_MODEL, ids=named)
def test_unmodified_code_keeps_invariants_within_same_bounds(mutant: Mutant) -> None:
    report = explored(mutant)
    assert report.broken is None


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("mutant", MASKED, ids=named)
def test_masked_mutant_violates_no_invariant(mutant: Mutant) -> None:
    with mutated(mutant):
        report = explored(mutant, WHOLE_SPACE)
    assert report.broken is None
    assert report.exhausted


def test_every_patch_target_exists() -> None:
    """Detect a moved rule in the quick suite, since most mutants run only in the slow
    one.
    """
    for mutant in (*CAUGHT, *MASKED):
        for patch in mutant.patches:
            assert hasattr(patch.where, patch.name), (mutant.name, patch)


def test_patches_are_reverted() -> None:
    mutant = MUTANTS[0]
    before = [getattr(one.where, one.name) for one in mutant.patches]
    with mutated(mutant):
        assert [getattr(one.where, one.name) for one in mutant.patches] != before
    assert [getattr(one.where, one.name) for one in mutant.patches] == before


def test_mutant_names_are_unique_and_at_least_20_are_detectable() -> None:
    names = [mutant.name for mutant in (*CAUGHT, *MASKED)]
    assert len(names) == len(set(names))
    assert len(CAUGHT) >= 20
