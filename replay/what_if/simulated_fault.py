"""Inject the cause of an incident into a simulated cluster, and measure what its clients
experience.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from regnal.actors.registry import ACTORS
from regnal.messages.base import MemberName, Seconds
from regnal.replay.simulation.clients import MIN_OUTAGE, WRITE_INTERVAL
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.fault_injector import FaultInjector
from regnal.replay.simulation.faults import KINDS, Fault, FaultKind
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.world import SimulatedCluster

SETUP_TIME: Seconds = 12.0
"""Time that the simulated cluster gets to create its members before the fault."""

SIMULATED_TIME: Seconds = 90.0
"""Minimum time for which the simulation waits for writes to resume."""

STEP: Seconds = 1.0
"""Interval at which the simulation checks whether the incident is over."""

SETTLING_TIME: Seconds = 3.0
"""Time for which the cluster must have accepted writes before the simulation ends."""

FAULT_KINDS: Mapping[str, FaultKind] = {
    "host_lost": "kill_host",
    "watchdog": "kill_host",
    "daemon_killed": "kill_daemon",
    "daemon_frozen": "freeze_daemon",
    "daemon_stalled": "freeze_daemon",
    "leader_shut_down": "stop_daemon",
    "postgres_killed": "kill_postgres",
    "postgres_crashed": "kill_postgres",
    "postgres_oom_killed": "kill_postgres",
    "postgres_frozen": "freeze_postgres",
    "postgres_stopped_by_hand": "stop_postgres",
    "backend_crashed": "kill_backend",
    "backend_oom_killed": "kill_backend",
    "leader_cut_off_from_dcs": "cut_from_store",
    "member_cut_off_from_dcs": "cut_from_store",
    "leader_not_heard": "cut_off",
    "dcs_down": "store_down",
    "switchover": "switchover",
    "scheduled_switchover": "switchover",
}
"""The simulator's fault for each cause code that it can reproduce."""


class CannotSimulate(Exception):
    """The incident cannot be simulated. The exception message gives the reason."""


class FaultOutcome(NamedTuple):
    """The result of one simulation."""

    outage: Seconds
    """The longest time without writes. It is 0 if that was less than a second, and
    infinite if writes did not resume.
    """

    leader_changed: bool
    lost_rows: int
    """The number of acknowledged rows that the final primary does not have."""


def build_fault(
    code: str, member: MemberName, duration: Seconds = math.inf, at: Seconds = 0.0
) -> Fault:
    """Return the fault that reproduces a cause on `member`. Raise CannotSimulate if there
    is none.
    """
    kind = FAULT_KINDS.get(code)
    if kind is None:
        raise CannotSimulate(f"{code} cannot be simulated")
    is_targeted = KINDS[kind].targets == 1 and kind != "switchover"
    return Fault(at, kind, (member,) if is_targeted else (), duration)


def simulate_faults(
    spec: ClusterSpec, faults: Sequence[Fault], delay: Seconds = 0.0
) -> FaultOutcome:
    """Start a cluster that the first of its members leads, and inject the faults.

    The times of the faults are relative to the incident and may be negative. The first
    fault starts `delay` seconds after a renewal of the lease. Raise CannotSimulate if the
    simulated cluster does not reach the state before the incident.
    """
    cluster = SimulatedCluster(
        spec.names, ACTORS, overrides=spec.overrides, dcs=spec.dcs, **spec.settings
    )
    leader, *standbys = spec.names
    try:
        cluster.start(leader)
        cluster.run(STEP)
        for name in standbys:
            cluster.start(name)
        cluster.start_traffic()
        cluster.run(SETUP_TIME)
        if cluster.primaries != {leader} or not cluster.acknowledged:
            raise CannotSimulate(f"{leader} accepts no writes with these settings")
        _run_until_renewal(cluster, leader)
        began = cluster.now + delay - min(0.0, *(fault.at for fault in faults))
        schedule = tuple(replace(fault, at=began + fault.at) for fault in faults)
        cluster.injector = FaultInjector(cluster, schedule)
        cluster.run(began - cluster.now)
        _run_incident(cluster, leader, schedule)
    except InvariantViolation as error:
        raise CannotSimulate(
            f"the simulation failed a safety check: {error}"
        ) from error
    return _measure(cluster, leader, began)


def _run_until_renewal(cluster: SimulatedCluster, leader: MemberName) -> None:
    lease_end = cluster.lease_until[leader]
    while cluster.lease_until.get(leader) == lease_end and cluster.now < lease_end:
        cluster.run(WRITE_INTERVAL)


def _run_incident(
    cluster: SimulatedCluster, leader: MemberName, schedule: Sequence[Fault]
) -> None:
    """Run until writes have resumed and no timeout can still interrupt them."""
    settings = cluster.settings_of(leader)
    last_start = max(fault.at for fault in schedule)
    last_end = max(fault.at + fault.duration for fault in schedule)
    lease_is_decided_at = min(last_end, last_start + settings.ttl + settings.loop_wait)
    last_change = last_end if math.isfinite(last_end) else last_start
    deadline = last_change + max(SIMULATED_TIME, 3 * settings.ttl)
    unsettled_at = last_start
    while cluster.now < min(deadline, unsettled_at + SETTLING_TIME):
        cluster.run(STEP)
        may_step_down = (
            leader in cluster.primaries and cluster.now < lease_is_decided_at
        )
        if may_step_down or not _is_writable(cluster):
            unsettled_at = max(unsettled_at, cluster.now)


def _is_writable(cluster: SimulatedCluster) -> bool:
    return cluster.clients.time_without_writes(cluster.now) <= MIN_OUTAGE


def _measure(
    cluster: SimulatedCluster, leader: MemberName, began: Seconds
) -> FaultOutcome:
    if not _is_writable(cluster):
        return FaultOutcome(math.inf, leader_changed=False, lost_rows=0)
    (primary,) = cluster.primaries
    outages = [seconds for ended, seconds in cluster.write_outages if ended > began]
    return FaultOutcome(
        round(max(outages, default=0.0), 1),
        leader_changed=primary != leader,
        lost_rows=len(set(cluster.acknowledged) - cluster.rows(primary)),
    )
