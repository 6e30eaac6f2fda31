"""The span invariants hold for traces of simulated runs with many faults."""

from pathlib import Path

import pytest

from regnal.replay.simulation.campaign import (
    draw_schedule,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import simulate
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import read_spans
from tests.regnal.events.spans.invariants import find_violations

NAMES = ("pg1", "pg2", "pg3")


@pytest.mark.slow
@pytest.mark.parametrize("seed", [5, 11, 23])
def test_ids_parents_and_times_agree_across_members(seed: int, tmp_path: Path) -> None:
    schedule = draw_schedule(PROFILES["hell"], 0.25, NAMES, seed)
    run = next(split_into_runs(ClusterSpec(NAMES, {}), schedule, seed))
    simulate(run, tmp_path)
    with open_journals([str(tmp_path)]) as case:
        spans = list(read_spans(case))
    assert len(spans) > 30
    assert find_violations(spans) == []
