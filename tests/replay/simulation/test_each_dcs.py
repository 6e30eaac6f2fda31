"""Simulated clusters on each type of DCS."""

import pytest

from regnal.configuration.dcs_types import DCS_TYPES
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunSpec, simulate

pytestmark = pytest.mark.heavy


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", DCS_TYPES)
def test_a_lost_leader_is_replaced(name: str) -> None:
    """This also holds for a DCS in which member keys never expire."""
    schedule = sort_faults([parse_fault("40 kill_host @primary 60")])
    settings = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}
    result = simulate(
        RunSpec(("a", "b", "c"), 1, schedule, settings, dcs=DCS_TYPES[name].behavior)
    )
    assert not result.has_failed, result.reason
    assert result.promotions == 1
