"""Liveness check: in failsafe mode, a DCS outage alone stops no writes and ends no term."""

from regnal.messages.base import Instant
from regnal.replay.simulation.faults import Fault, Schedule
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.world import SimulatedCluster

_OUTAGES = (
    "store_down",
    "stall_store",
    "store_unreachable",
    "slow_watch",
    "slow_reads",
)


def describe_cost_of_dcs_outage(
    cluster: SimulatedCluster, schedule: Schedule, created_at: Instant
) -> str:
    """Return a description of the violation in a finished run, or an empty string."""
    if not schedule or not all(map(_is_dcs_outage, schedule)):
        return ""
    if not all(cluster.settings_of(name).failsafe_mode for name in cluster.members):
        return ""
    began = min(fault.at for fault in schedule)
    if began < created_at:
        return ""  # the members may not know each other yet
    for ended, duration in cluster.write_outages:
        if ended - duration >= began:
            return f"{ended:.3f}: a DCS outage alone stopped writes for {duration:.1f} s in failsafe mode"
    for name, server in cluster.postgres.items():
        if server.ended_terms:
            return f"a DCS outage alone demoted {name} in failsafe mode"
    return ""


def _is_dcs_outage(fault: Fault) -> bool:
    is_slow = fault.kind == "slow_network" and fault.targets == (DCS_ENDPOINT,)
    return is_slow or fault.kind in _OUTAGES
