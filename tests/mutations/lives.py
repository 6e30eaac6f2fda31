"""The lives in which the simulator must catch the mutants, in their order.

    first = hostile_life(1)

Each is a new cluster of three and one strike, whose details come from the number.
"""

import random
from typing import Any

from regnal.replay.simulation.faults import in_order, parse_fault
from regnal.replay.simulation.life import BEGINNING, Life
from regnal.replay.simulation.strikes import (
    STRIKES,
    a_crashed_leader_cannot_be_read,
    an_end_is_told_late,
    struck_at,
    the_leader_key_is_deleted,
)

NAMES = ("a", "b", "c")
STRUCK = (
    *STRIKES,
    the_leader_key_is_deleted,
    an_end_is_told_late,
    a_crashed_leader_cannot_be_read,
)
COMMON: dict[str, Any] = {
    "ttl": 20,
    "loop_wait": 5,
    "retry_timeout": 5,
    "maximum_lag_on_failover": 3000,
}
"""Heartbeats come fast, and three seconds without a row are too much lag."""

MODES = ("off", "on", "quorum")


def hostile_life(number: int) -> Life:
    """From 1 on.  Each strike comes in each mode."""
    chance = random.Random(number)
    around, which = divmod(number - 1, len(STRUCK))
    faults = struck_at(BEGINNING + chance.uniform(0, 5), STRUCK[which](chance))
    mode = MODES[(around + which) % len(MODES)]
    return Life(NAMES, number, in_order(faults), {**COMMON, "synchronous_mode": mode})


def life_with_a_late_checkpointer() -> Life:
    """A new leader is alone at first, and its checkpointer is busy when a standby comes."""
    faults = (
        *(f"31 slow_checkpoint {name} 200 60" for name in NAMES),
        "32 kill_host @sync 60",
        "50 kill_host @primary 90",
    )
    schedule = in_order(map(parse_fault, faults))
    return Life(NAMES, 1, schedule, {**COMMON, "synchronous_mode": "on"})
