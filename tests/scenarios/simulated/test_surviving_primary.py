"""No acknowledged row is lost when PostgreSQL outlives its daemon and its guard."""

from typing import Any

import pytest

from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunSpec, simulate

pytestmark = pytest.mark.heavy

FAULTS = (
    "44 kill_daemon_and_guard @primary 40",
    "44 slow_follow @standby 40 0.5",
    "44 slow_follow @last 40 0.5",
)
TIMERS = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5, "protocol": PROTOCOL}


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({"synchronous_mode": "quorum"}, id="lease expiry"),
        pytest.param(
            {"synchronous_mode": "quorum", "takeover_after": 2.0}, id="takeover"
        ),
    ],
)
def test_old_primary_acknowledges_nothing_that_its_successor_lacks(
    settings: dict[str, Any],
) -> None:
    schedule = sort_faults(map(parse_fault, FAULTS))
    run = simulate(RunSpec(("a", "b", "c"), 1, schedule, {**TIMERS, **settings}))
    assert not run.has_failed, run.reason
    assert run.promotions == 1


def test_winner_waits_for_the_voters_again_after_its_daemon_restarts() -> None:
    faults = (
        "44 kill_daemon_and_guard @primary 40",
        "44 slow_follow @standby 40 3",
        "44 slow_follow @last 40 3",
        "44:leader_acquired kill_daemon @sender 0.5",
    )
    schedule = sort_faults(map(parse_fault, faults))
    settings = {**TIMERS, "synchronous_mode": "quorum"}
    run = simulate(RunSpec(("a", "b", "c"), 1, schedule, settings))
    assert not run.has_failed, run.reason
    assert run.promotions == 1
