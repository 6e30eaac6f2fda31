"""Simulate an observed fault in a Regnal-managed cluster that has the same settings.

This shows a user who observes a Patroni cluster how long the outage would have lasted
with Regnal. The simulation runs in virtual time.
"""

import math
from collections.abc import Mapping
from typing import Any, NamedTuple

from regnal.messages.base import Seconds
from regnal.messages.settings import Settings
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.what_if.simulated_fault import (
    CannotSimulate,
    build_fault,
    simulate_faults,
)

FAULTS = frozenset(
    {
        "host_lost",
        "watchdog",
        "daemon_killed",
        "daemon_frozen",
        "daemon_stalled",
        "postgres_killed",
        "postgres_crashed",
        "postgres_oom_killed",
        "leader_shut_down",
        "leader_cut_off_from_dcs",
    }
)
"""The causes whose outage can be simulated although an observer does not know how long
the fault lasted.
"""

COPIED_SETTINGS = (
    "ttl",
    "loop_wait",
    "retry_timeout",
    "synchronous_mode",
    "maximum_lag_on_failover",
)
"""The settings that are copied from the observed Patroni cluster."""

EARLY_TAKEOVER_SETTINGS = {"synchronous_mode": "quorum", "takeover_after": 3.0}


class SimulatedOutages(NamedTuple):
    """Simulated write outages, with the observed settings and with early takeover
    enabled. 0 means less than a second.
    """

    as_configured: Seconds
    with_takeover: Seconds


def simulate_under_regnal(
    code: str, settings: Mapping[str, Any], members: int
) -> SimulatedOutages | None:
    """Simulate the fault with cause `code`, and return the resulting write outages.

    Return None if the fault cannot be simulated or the cluster has fewer than two
    members.
    """
    if not can_simulate(code) or members < 2:
        return None
    copied = copy_settings(settings)
    try:
        outages = SimulatedOutages(
            simulate_outage(code, copied, members),
            simulate_outage(code, copied | EARLY_TAKEOVER_SETTINGS, members),
        )
    except CannotSimulate:
        return None
    return outages if all(map(math.isfinite, outages)) else None


def choose_simulated_cause(code: str, facts: Mapping[str, Any]) -> str:
    """Return the cause to simulate for a finding. A frozen host acts like a lost one."""
    return "host_lost" if "observer_stall" in facts else code


def can_simulate(code: str) -> bool:
    """Return True if the fault with this cause code can be simulated."""
    return code in FAULTS


def copy_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the observed settings that the simulated Regnal cluster uses too."""
    return {
        name: settings[name]
        for name in COPIED_SETTINGS
        if settings.get(name) is not None
    }


def simulate_outage(code: str, settings: Mapping[str, Any], members: int) -> Seconds:
    """Inject the fault into a simulated Regnal cluster midway between two renewals of the
    lease. Return the longest write outage, or infinity if writes do not resume.
    """
    names = tuple(f"pg{number}" for number in range(1, members + 1))
    fault = build_fault(code, names[0])
    cycle = settings.get("loop_wait", Settings.model_fields["loop_wait"].default)
    return simulate_faults(ClusterSpec(names, settings), (fault,), cycle / 2).outage
