"""Fault names in the simulator and the model checker."""

from typing import get_args

from regnal.replay.simulation.faults import KINDS
from tests.model_checker.bounds import Fault

MODEL_ONLY_FAULTS = {
    "late_order",
    "late_stream",
    "lose_beats",
    "restore_store_during_takeover",
}
"""Faults of a single message in flight; the simulator has slow, lossy networks instead.
"""


def test_fault_has_the_same_name_in_simulator_and_model_checker() -> None:
    assert set(get_args(Fault)) - MODEL_ONLY_FAULTS <= set(KINDS)
    assert not MODEL_ONLY_FAULTS & set(KINDS)
