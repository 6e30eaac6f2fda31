"""One simulation run: a cluster is created, undergoes its faults, and recovers.

The safety invariants are checked after every event. After the last fault, the cluster
must be healthy within `RECOVERY_TIMEOUT`: it has one leader, all other members stream, and in
synchronous mode the leader has every acknowledged row.
"""

import traceback
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

from regnal.actors.registry import ACTORS
from regnal.actors.shared.cross_site import is_allowed_site
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.bridges.dcs.backend import BackendBehavior
from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.replay.simulation.failsafe_check import describe_cost_of_dcs_outage
from regnal.replay.simulation.faults import Schedule, last_end
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.limits import LimitReached
from regnal.replay.simulation.liveness import (
    LeaderlessCheck,
    find_able_to_lead,
    find_leaderless_limit,
)
from regnal.replay.simulation.scheduler import Livelock
from regnal.replay.simulation.world import SimulatedCluster

SETUP_TIME: Seconds = 30.0
"""Time allowed for creating the cluster. Faults are scheduled after it."""

RECOVERY_TIMEOUT: Seconds = 180.0
"""Time allowed for recovery after the last fault. It covers several lease periods, a
WAL receiver timeout and a reinitialization.
"""

CHECK_INTERVAL: Seconds = 1.0
STABLE_FOR: Seconds = 12.0
"""How long the cluster must stay healthy to count as recovered. It exceeds one HA loop
cycle.
"""


@dataclass(frozen=True)
class RunSpec:
    """The complete input of a simulation run. The same input always produces an
    identical run.
    """

    names: tuple[MemberName, ...]
    seed: int
    schedule: Schedule
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Settings`, for all members."""

    overrides: Mapping[MemberName, Mapping[str, Any]] = field(default_factory=dict)
    """Overrides of `settings` for individual members."""

    dcs: BackendBehavior = ETCD3.behavior


class ClientOutage(NamedTuple):
    """A period in which external clients could not write."""

    started: Instant
    duration: Seconds
    fault: str
    """The fault that preceded the outage, or an empty string if there was none."""


@dataclass(frozen=True)
class RunResult:
    """The result of a simulation run."""

    failure: Literal["", "safety", "liveness", "error"]
    """The kind of failure, or an empty string if the run passed. "error" means that an
    actor raised an exception.
    """

    reason: str
    outages: tuple[ClientOutage, ...]
    stranded: tuple[MemberName, ...]
    """Members that need manual repair, because their data has diverged and may be
    neither rewound nor removed.
    """

    promotions: int
    ended_terms: int
    """Number of times that a primary was stopped, killed or lost."""

    simulated_seconds: Seconds
    acknowledged: int
    lost: int
    """Number of acknowledged rows that are missing at the end. Only asynchronous mode
    permits such loss.
    """

    limits: tuple[str, ...] = ()
    """The documented limits that the run has met, as keys of `limits.LIMITS`."""

    was_cut_short: bool = False
    """True if the run ended at a limit after which the invariants no longer apply."""

    @property
    def has_failed(self) -> bool:
        return bool(self.failure)


def simulate(spec: RunSpec, journals: Path | None = None) -> RunResult:
    """Run a simulation and return its result, including any failure. Only an OSError
    from writing `journals` is raised.
    """
    return run_schedule(build_cluster(spec, journals), spec.schedule)


def build_cluster(spec: RunSpec, journals: Path | None) -> SimulatedCluster:
    return SimulatedCluster(
        spec.names,
        ACTORS,
        seed=spec.seed,
        schedule=spec.schedule,
        journals=journals,
        overrides=spec.overrides,
        dcs=spec.dcs,
        **spec.settings,
    )


def run_schedule(cluster: SimulatedCluster, schedule: Schedule) -> RunResult:
    """Start a cluster that was built with `schedule`, and run it until it has recovered."""
    failure: Literal["", "safety", "liveness", "error"] = ""
    reason = ""
    try:
        cluster.start()
        cluster.start_traffic()
        leaderless = LeaderlessCheck(cluster)
        reason = _run_faults(cluster, max(SETUP_TIME, last_end(schedule)), leaderless)
        if not reason:
            cluster.repair_all()
            _acknowledge(cluster)
            reason = _run_until_recovered(cluster, leaderless)
            if reason and _fail_over_manually(cluster):
                reason = _run_until_recovered(cluster, leaderless)
        reason = reason or describe_cost_of_dcs_outage(cluster, schedule, SETUP_TIME)
        if reason:
            failure = "liveness"
    except LimitReached:
        reason = ""
    except InvariantViolation as error:
        failure, reason = "safety", str(error)
    except Livelock as error:
        failure, reason = "liveness", str(error)
    except OSError:
        raise
    except Exception as error:  # noqa: BLE001 - an actor's error is a finding
        failure = "error"
        reason = "".join(traceback.format_exception(error))
    finally:
        for recorder in cluster.recorders.values():
            recorder.close()
    return _build_result(cluster, failure, reason)


def _run_faults(
    cluster: SimulatedCluster, until: Instant, leaderless: LeaderlessCheck
) -> str:
    """Run until the last fault has ended; a triggered fault can end or be discarded
    before `until`.

    Return a description of a liveness violation, or an empty string if there was none.
    """
    cluster.run(SETUP_TIME)
    reason = leaderless.check()
    while not reason and cluster.now < until and not cluster.injector.is_over:
        cluster.run(min(CHECK_INTERVAL, until - cluster.now))
        reason = leaderless.check()
    while not reason and cluster.now < cluster.busy_until:
        cluster.run(CHECK_INTERVAL)
        reason = leaderless.check()
    return reason


def _acknowledge(cluster: SimulatedCluster) -> None:
    """Acknowledge the incidents as an administrator would, on members whose failover
    policy waits for that.
    """
    if cluster.is_paused and not cluster.settings.get("paused"):
        cluster.edit_configuration(paused=False)  # a restored DCS has revived a pause
    for name in cluster.members:
        settings = cluster.settings_of(name)
        if settings.crash_loop_limit or settings.min_time_between_failovers:
            cluster.acknowledge(name)


def _fail_over_manually(cluster: SimulatedCluster) -> bool:
    """Request the failover that docs/safety.md prescribes if one of its limits has left the cluster
    without a leader. Return True if that was the case.
    """
    if cluster.primaries or find_able_to_lead(cluster):
        return False
    limit = find_leaderless_limit(cluster)
    if limit is None:
        return False
    cluster.limits.met.add(limit)
    candidates = [
        one
        for one in cluster.postgres.values()
        if one.exists and not one.has_drill_rows
    ]
    if not candidates:
        cluster.limits.end_run(limit)
    best = max(candidates, key=lambda one: (one.timeline, one.lsn)).member
    if limit in ("lost_candidates", "lag_limit"):
        cluster.accept_data_of(best)
    cluster.request_switchover(None, best)
    return True


def _run_until_recovered(cluster: SimulatedCluster, leaderless: LeaderlessCheck) -> str:
    """Run until the cluster is stably healthy. Return the reason if it does not recover
    in time, or else an empty string.
    """
    until = cluster.now + RECOVERY_TIMEOUT
    healthy_since: Instant | None = None
    reason = ""
    while cluster.now < until:
        cluster.run(CHECK_INTERVAL)
        if violation := leaderless.check():
            return violation
        reason = _describe_unhealthy(cluster)
        if reason:
            healthy_since = None
        elif healthy_since is None:
            healthy_since = cluster.now
        elif cluster.now >= healthy_since + STABLE_FOR:
            break
    if reason:
        return f"{cluster.now:.3f}: not recovered {RECOVERY_TIMEOUT:g} s after the last fault: {reason}"
    (leader,) = cluster.primaries
    if cluster.settings_of(leader).is_synchronous:
        cluster.check_nothing_is_lost(leader)
    return ""


def _describe_unhealthy(cluster: SimulatedCluster) -> str:
    primaries = sorted(cluster.primaries)
    if len(primaries) != 1:
        return f"primaries: {primaries}"
    (leader,) = primaries
    holder = cluster.dcs.keys.holder
    if holder != leader:
        return f"{leader} is primary, but the leader key names {holder}"
    record = parse_upgrade(cluster.dcs.view().config)
    if record is not None and record.step in ("switching", "undoing"):
        return f"the upgrade is still {record.step}"
    if (
        record is not None
        and record.system != cluster.postgres[leader].system_identifier
    ):
        return f"the upgrade is {record.step}, but {leader} runs the other version"
    for name, member in cluster.members.items():
        if member.exited is not None and member.daemon is None:
            if cluster.upgrades.has_missed_upgrades(name):
                cluster.limits.met.add("missed_upgrades")
                continue
            return f"the daemon of {name} exited: {member.exited}"
        server = cluster.postgres[name]
        if name == leader or cluster.upgrades.is_held_back(name):
            continue
        if not server.streaming and not is_stranded(cluster, name):
            return f"{name} does not stream"
    if cluster.clients.time_without_writes(
        cluster.now
    ) > 2 * CHECK_INTERVAL and not _are_commits_blocked(cluster):
        return "no write is acknowledged"
    return ""


def _are_commits_blocked(cluster: SimulatedCluster) -> bool:
    """Return True if commits are expected to block, because strict synchronous mode is
    on and no standby at an allowed site streams.
    """
    (leader,) = cluster.primaries
    settings = cluster.settings_of(leader)
    return settings.synchronous_mode_strict and not any(
        cluster.postgres[name].streaming
        for name in cluster.members
        if name != leader and is_allowed_site(cluster.settings_of(name).site, settings)
    )


def is_stranded(cluster: SimulatedCluster, name: MemberName) -> bool:
    """Return True if the member has diverged and cannot be repaired automatically.

    That is the case if its data may not be removed, and pg_rewind is disabled or cannot
    help because both servers started a timeline with the same number. A diverged member on
    another branch of the term record also waits for the administrator.
    """
    server, settings = cluster.postgres[name], cluster.settings_of(name)
    leaders = [cluster.postgres[leader] for leader in cluster.primaries]
    if len(leaders) != 1 or not server.has_diverged_from(leaders[0]):
        return False
    if cluster.authority_of(name) == "forked":
        return True
    if settings.remove_data_directory_on_diverged_timelines:
        return False
    if cluster.upgrades.is_obsolete(name):
        return False
    return not settings.use_pg_rewind or server.timeline >= leaders[0].timeline


def _build_result(
    cluster: SimulatedCluster,
    failure: Literal["", "safety", "liveness", "error"],
    reason: str,
) -> RunResult:
    outages = list(cluster.write_outages)
    without_writes = cluster.clients.time_without_writes(cluster.now)
    if without_writes > 2 and failure != "safety":
        outages.append((cluster.now, without_writes))
    leaders = sorted(cluster.primaries)
    rows = cluster.rows(leaders[0]) if leaders else set[int]()
    return RunResult(
        failure=failure,
        reason=reason,
        outages=tuple(
            ClientOutage(
                at - duration, duration, _fault_before(cluster, at - duration, at)
            )
            for at, duration in outages
        ),
        stranded=tuple(n for n in cluster.members if is_stranded(cluster, n)),
        promotions=sum(server.promotions for server in cluster.postgres.values()),
        ended_terms=sum(server.ended_terms for server in cluster.postgres.values()),
        simulated_seconds=cluster.now,
        acknowledged=len(cluster.acknowledged),
        lost=len(set(cluster.acknowledged) - rows) if leaders else 0,
        limits=tuple(sorted(cluster.limits.met)),
        was_cut_short=cluster.limits.has_ended_run,
    )


def _fault_before(cluster: SimulatedCluster, started: Instant, ended: Instant) -> str:
    """Return the last fault that started before the outage or within its first second,
    or else the first that started during it.
    """
    named = [fault for fault in cluster.injector.started if fault[0] <= started + 1.0]
    if not named:
        named = [fault for fault in cluster.injector.started if fault[0] <= ended][:1]
    if not named:
        return ""
    _, kind, targets = named[-1]
    return " ".join((kind, *targets))
