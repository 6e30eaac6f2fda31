"""A cluster with the default settings loses no acknowledged commit."""

import pytest

from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import simulate
from tests.pages import ROOT

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize(
    ("configuration", "loses_rows"),
    [
        ("examples/regnal0.yml", False),
        ("tests/soak/configurations/asynchronous.yml", True),
    ],
)
def test_primary_that_is_cut_off_loses_rows_only_by_choice(configuration, loses_rows):
    cluster, _ = build_simulated_cluster(ROOT / configuration, 3)
    result = simulate(cluster.run(1, (parse_fault("40 cut_off @primary 60"),)))
    assert not result.has_failed, result.reason
    assert result.acknowledged > 0
    assert (result.lost > 0) == loses_rows
