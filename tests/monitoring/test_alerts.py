"""The alerts of real faults. `python -m tests.monitoring [NAME]...` renews the recordings."""

import json

import pytest

from tests.faults.network import needs_namespaces
from tests.monitoring.rules import RECORDINGS, Recording, assert_alerts, needs_promtool
from tests.monitoring.situations import SITUATIONS, record

pytestmark = [needs_promtool, pytest.mark.parametrize("name", SITUATIONS)]


@pytest.mark.heavy
def test_recorded_fault_raises_only_its_own_alerts(name):
    recording = Recording(**json.loads((RECORDINGS / f"{name}.json").read_text()))
    assert_alerts(recording, SITUATIONS[name].alerts)


@pytest.mark.server
@pytest.mark.slow
@needs_namespaces
def test_fault_raises_only_its_own_alerts(name):
    assert_alerts(record(SITUATIONS[name]), SITUATIONS[name].alerts)
