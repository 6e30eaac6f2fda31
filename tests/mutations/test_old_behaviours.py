"""The simulator detects each former behavior that lost rows or left no leader.

The current rules violate no invariant in the same runs.
"""

import pytest

from regnal.replay.simulation.run import simulate
from tests.mutations.mutant import patched
from tests.mutations.old_behaviours import OLD_BEHAVIOURS, OldBehavior, scenario_run

pytestmark = pytest.mark.heavy

RUNS = 12
"""Each behavior must be detected within this many runs, in one of its modes."""


@pytest.mark.slow
@pytest.mark.parametrize("old", OLD_BEHAVIOURS, ids=lambda old: old.name)
def test_simulator_detects_old_behavior(old: OldBehavior) -> None:
    for number in range(old.first, old.first + RUNS):
        for mode in old.modes:
            run = scenario_run(old.scenario, mode, number)
            with patched(*old.patches):
                result = simulate(run)
            if result.failure == old.breaks:
                today = simulate(run)
                assert not today.has_failed, f"{run}: {today.reason}"
                return
    pytest.fail(f"{old.name}: not detected in {RUNS} runs")
