"""Determine the outage and the data loss of an incident under other circumstances.

The incident's cause is simulated with the members' changed settings. If that does not change the
outage, and the replay shows that nothing would differ, the recorded outcome applies instead.
"""

import json
import math
import os
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from multiprocessing import get_context
from pathlib import Path

from regnal.actors.shared.failover_forecast import UNCONFIRMED_COMMIT_LEVELS
from regnal.messages.base import MemberName, Seconds
from regnal.messages.postgres import PostmasterExited
from regnal.messages.settings import ConfigurationApplied, Settings
from regnal.messages.takeover import RecoverySkipped
from regnal.replay.evidence.dcs_contact import find_onset
from regnal.replay.evidence.evidence import Evidence
from regnal.replay.evidence.member_history import StateVariable
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story
from regnal.replay.simulation.cluster_spec import (
    ClusterSpec,
    simulated_dcs,
    simulated_settings,
)
from regnal.replay.simulation.faults import Fault
from regnal.replay.what_if.concurrent_faults import (
    MAX_FAULT_DURATION,
    MAX_LEAD_TIME,
    check_replication,
    reproduce_absences,
    reproduce_dcs_faults,
)
from regnal.replay.what_if.recorded_configuration import find_configurations
from regnal.replay.what_if.result import DataLoss, Outcome, SimulatedRange, WhatIfResult
from regnal.replay.what_if.scenario_run import WhatIfScenario
from regnal.replay.what_if.simulated_fault import (
    CannotSimulate,
    FaultOutcome,
    build_fault,
    simulate_faults,
)

CYCLE_POSITIONS = (0.0, 0.95)
"""Times after a renewal of the lease, as fractions of `loop_wait`, at which the fault is
injected. The time until a lease expires depends on how recently it was renewed.
"""

BASELINE_TOLERANCE: Seconds = 10.0
"""Largest accepted difference between the recorded outage and the simulated one."""

MIN_EFFECT: Seconds = 1.0
"""Smallest difference between two simulated outages that is not attributed to chance."""

_FAULT_STATES: Mapping[str, tuple[StateVariable, str]] = {
    "kill_host": ("daemon", "absent"),
    "kill_daemon": ("daemon", "absent"),
    "stop_daemon": ("daemon", "absent"),
    "cut_from_store": ("store", "unreachable"),
    "cut_off": ("store", "unreachable"),
    "store_down": ("store", "unreachable"),
}
"""The recorded state that lasts as long as a fault of each kind."""

_CLEAN_STOPS = ("switchover", "stop_daemon")
"""Faults after which the primary sends all of its WAL to the standbys."""

_UNSIMULATED_SETTINGS = (
    "maximum_lag_on_failover",
    "maximum_lag_on_syncnode",
    "check_timeline",
    "min_time_between_failovers",
    "crash_loop_limit",
    "crash_loop_window",
    "watchdog_mode",
)
"""Settings that act on the standbys' lag, on earlier failures or on a device. The simulated
cluster has none of these.
"""

_SIMULATED_PARAMETERS = ("synchronous_commit",)
"""The PostgreSQL parameters whose effect on the outcome is known."""

_SIMULATED_HINDRANCE = "no_eligible_candidate"
"""The only obstacle to a failover that can follow from the simulated settings."""


def is_decisive(simulated: Outcome) -> bool:
    """Return True if the simulation alone shows that the change alters the outage."""
    if simulated.outage is None or simulated.baseline_outage is None:
        return False
    changed, baseline = simulated.outage.longest, simulated.baseline_outage.longest
    if changed is None or baseline is None:
        return changed != baseline
    return abs(changed - baseline) >= MIN_EFFECT


def choose_outcome(
    result: WhatIfResult, scenario: WhatIfScenario, simulated: Outcome
) -> Outcome:
    """Return the simulated outcome, or the recorded one if the replay shows that it applies."""
    # A parameter can change the outcome without changing any decision.
    if (
        is_decisive(simulated)
        or scenario.changes.parameters
        or not _recording_applies(result)
    ):
        return simulated
    recorded = {
        name: value for name, value in simulated if name.startswith("recorded_")
    }
    return Outcome(basis="recorded", **recorded)


def simulate_outcome(
    scenario: WhatIfScenario,
    report: Story,
    investigation: Investigation,
    directories: Mapping[MemberName, Path],
) -> Outcome:
    """Simulate the reported incident under the scenario's circumstances."""
    evidence = investigation.evidence
    recorded = _describe_recording(report)
    try:
        for name in scenario.changes.parameters:
            if name not in _SIMULATED_PARAMETERS:
                raise CannotSimulate(f"the effect of {name} cannot be simulated")
        before = find_configurations(directories, evidence, report.began)
        after = {
            name: scenario.changes.apply(name, one)[0] for name, one in before.items()
        }
        cause = _reproduce_cause(report, evidence, investigation.intervals)
        _check_settings(before, after)
        if (
            cause.kind in ("kill_postgres", "kill_backend")
            and report.outage is not None
        ):
            _check_recovery(report, evidence, after)
        if cause.kind == "switchover":
            _check_candidate(report.leader, before, after)
        leader = _find_leader(report)
        downs = _reproduce_downs(scenario, report)
        absences = tuple(reproduce_absences(report, evidence))
        dcs_faults = tuple(reproduce_dcs_faults(report, evidence, cause))
        assumed = {member for member, _ in scenario.downs}
        downs += tuple(one for one in absences if assumed.isdisjoint(one.targets))
        spec = _describe_cluster(report, leader, after)
        baseline, changed = _simulate(
            (
                _describe_cluster(report, leader, before),
                (*absences, *dcs_faults, cause),
            ),
            (spec, (*downs, *dcs_faults, cause)),
        )
        _check_baseline(report, baseline)
        lasting = None
        if math.isfinite(cause.duration) and not all(o.leader_changed for o in changed):
            endless = replace(cause, duration=math.inf)
            (lasting,) = _simulate((spec, (*downs, *dcs_faults, endless)))
        if _fails_over(changed) and _is_shorter(changed, baseline):
            check_replication(report, evidence)
    except CannotSimulate as error:
        return recorded.model_copy(update={"basis": "unknown", "reason": str(error)})
    settings = _settings_of(leader, after)
    # If the real election had another winner than the simulated one, so could any other.
    is_winner_unknown = report.kind == "leader_changed" and not _fails_over(baseline)
    may_fail_over = _fails_over(changed) or (
        is_winner_unknown and any(one.outage > 0 for one in changed)
    )
    return recorded.model_copy(
        update={
            "basis": "simulated",
            "assumes_working_postgres": cause.kind == "freeze_daemon"
            and recorded.recorded_certainty != "measured",
            "is_clean_stop": cause.kind in _CLEAN_STOPS,
            "outage": _summarize(changed),
            "baseline_outage": _summarize(baseline),
            "fault_duration": cause.duration if math.isfinite(cause.duration) else None,
            "loss": _classify_loss(cause, changed, settings, fails_over=may_fail_over),
            "lasting_outage": _summarize(lasting) if lasting else None,
            "lasting_loss": (
                _classify_loss(
                    cause, lasting, settings, fails_over=_fails_over(lasting)
                )
                if lasting
                else None
            ),
        }
    )


def _describe_recording(report: Story) -> Outcome:
    """Return the outcome that the journals show."""
    outage = report.outage
    return Outcome(
        basis="recorded",
        recorded_outage=None if outage is None else round(outage.seconds, 1),
        recorded_certainty=None if outage is None else outage.certainty,
        recorded_loss=None if report.loss is None else report.loss.sentence,
    )


def _recording_applies(result: WhatIfResult) -> bool:
    if result.verdict == "unchanged":
        return True
    is_same = result.verdict == "same" and not result.downs
    return is_same and result.end is None and not result.consequences


def _check_settings(
    before: Mapping[MemberName, ConfigurationApplied],
    after: Mapping[MemberName, ConfigurationApplied],
) -> None:
    """Raise CannotSimulate if a changed setting depends on what the simulation leaves out."""
    for member, configuration in after.items():
        for name in _UNSIMULATED_SETTINGS:
            old, new = before[member].settings, configuration.settings
            if getattr(old, name) != getattr(new, name):
                raise CannotSimulate(
                    f"the effect of {name} cannot be simulated; the decisions below show it"
                )


def was_recovery_skipped(report: Story, evidence: Evidence) -> bool:
    """Return True if an earlier release failed over instead of waiting for crash recovery.

    The current actors would not, so the recorded outcome answers no question.
    """
    found = evidence.first(
        report.began, report.ended, RecoverySkipped, member=report.former
    )
    return found is not None


def _check_recovery(
    report: Story, evidence: Evidence, after: Mapping[MemberName, ConfigurationApplied]
) -> None:
    """Raise CannotSimulate if a crash recovery that was skipped would now be awaited. Its
    duration is unknown, and the simulated recovery is always short.
    """
    is_awaited = _settings_of(report.former, after).primary_start_timeout > 0
    if is_awaited and was_recovery_skipped(report, evidence):
        raise CannotSimulate(
            "the outcome depends on the duration of crash recovery, which cannot be simulated"
        )


def _check_candidate(
    candidate: MemberName | None,
    before: Mapping[MemberName, ConfigurationApplied],
    after: Mapping[MemberName, ConfigurationApplied],
) -> None:
    """Raise CannotSimulate if a change concerns the tags of a switchover's candidate. The
    simulated request names no candidate, whereas the real one could have been rejected.
    """
    if (
        candidate is not None
        and candidate in before
        and before[candidate].settings.tags != after[candidate].settings.tags
    ):
        raise CannotSimulate(
            f"the tags of {candidate} decide whether the switchover is accepted; the decisions below show it"
        )


def _find_leader(report: Story) -> MemberName:
    """Return the member that led when the incident began."""
    leader = report.former if report.outage is not None else report.leader
    if leader is None:
        raise CannotSimulate("the cluster had no leader before the incident")
    return leader


def _reproduce_cause(
    report: Story, evidence: Evidence, intervals: Sequence[WriteInterval]
) -> Fault:
    fault = build_fault(report.verdict.root, report.former)
    if fault.kind == "freeze_daemon" and _has_host_stalled(report, intervals):
        fault = replace(fault, kind="suspend_host")
    for hindrance in report.verdict.hindrances:
        if hindrance != _SIMULATED_HINDRANCE:
            raise CannotSimulate(f"the obstacle `{hindrance}` cannot be simulated")
    duration = _find_duration(fault, report, evidence)
    return (
        replace(fault, duration=duration) if duration <= MAX_FAULT_DURATION else fault
    )


def _has_host_stalled(report: Story, intervals: Sequence[WriteInterval]) -> bool:
    """Return True if the guard and PostgreSQL stalled together with the leader's daemon."""
    return any(
        one.member == report.former
        and one.end_evidence in ("still", "late", "last_record")
        and report.began - RELATED_WINDOW <= one.until <= report.ended
        for one in intervals
    )


def _find_duration(fault: Fault, report: Story, evidence: Evidence) -> Seconds:
    """Return how long the fault lasted, or infinity if its end is not recorded."""
    if fault.kind in ("freeze_daemon", "suspend_host"):
        return float(report.verdict.facts.get("missing") or math.inf)
    if fault.kind == "freeze_postgres":
        return _find_hang_duration(report, evidence)
    if fault.kind not in _FAULT_STATES:
        return math.inf
    variable, state = _FAULT_STATES[fault.kind]
    for span in evidence.spans_of(report.former, variable):
        if span.state == state and span.since <= report.ended:
            if span.until is None:
                break
            if span.until > report.began:
                return round(span.until - find_onset(evidence, span), 1)
    return math.inf


def _find_hang_duration(report: Story, evidence: Evidence) -> Seconds:
    """Return how long PostgreSQL hung, or infinity if the daemon had to end the hang. Raise
    CannotSimulate if another program ended it.
    """
    outage = report.outage
    if outage is not None and outage.excludes_open_sessions:
        raise CannotSimulate(
            "a hang that may have spared open sessions cannot be simulated"
        )
    if outage is None or outage.until is None or report.leader != report.former:
        return math.inf
    if evidence.first(
        outage.since, outage.until, PostmasterExited, member=report.former
    ):
        raise CannotSimulate(
            "the exit of PostgreSQL during its hang cannot be simulated"
        )
    return round(outage.seconds, 1)


def _reproduce_downs(scenario: WhatIfScenario, report: Story) -> tuple[Fault, ...]:
    """Return a host loss for each member that is assumed to be down."""
    if any(member == report.former for member, _ in scenario.downs):
        raise CannotSimulate(f"the incident needs {report.former} to be running")
    for member, since in scenario.downs:
        # The simulated election has its own timing, so the order of events could differ.
        if since is not None and since > report.began:
            raise CannotSimulate(
                f"the loss of {member} after the start of the incident cannot be simulated"
            )
    return tuple(
        build_fault(
            "host_lost",
            member,
            at=max(
                -MAX_LEAD_TIME, (since or scenario.since or -math.inf) - report.began
            ),
        )
        for member, since in scenario.downs
    )


def _check_baseline(report: Story, baseline: Sequence[FaultOutcome]) -> None:
    """Raise CannotSimulate if the real outage differs much from the simulated one, ended
    although the simulated one does not, or had an obstacle that the simulated one lacks.
    """
    outage, longest = report.outage, max(one.outage for one in baseline)
    is_blocked = _summarize(baseline).shortest is None
    if _SIMULATED_HINDRANCE in report.verdict.hindrances and not is_blocked:
        raise CannotSimulate(f"{_SIMULATED_HINDRANCE} cannot be simulated")
    if outage is not None and outage.until is not None and is_blocked:
        raise CannotSimulate("what ended the real outage cannot be simulated")
    if report.kind == "leader_changed" and not (longest or _fails_over(baseline)):
        raise CannotSimulate(
            "the simulated fault has no effect, so the real one was different"
        )
    if outage is None:
        return
    shortest = min(one.outage for one in baseline)
    if (
        outage.certainty != "at_least"
        and shortest > outage.seconds + BASELINE_TOLERANCE
    ):
        raise CannotSimulate(
            f"without any change, the simulated outage lasts {shortest:.1f} s, so the real one "
            "ended for reasons that cannot be simulated"
        )
    if outage.certainty != "at_most" and outage.seconds > longest + BASELINE_TOLERANCE:
        raise CannotSimulate(
            f"without any change, the simulated outage lasts only {longest:.1f} s, so the real one "
            "had causes that cannot be simulated"
        )


def _settings_of(
    member: MemberName, configurations: Mapping[MemberName, ConfigurationApplied]
) -> Settings:
    """Return a member's settings, or those of another member if it has no journal."""
    return (configurations.get(member) or next(iter(configurations.values()))).settings


def _describe_cluster(
    report: Story,
    leader: MemberName,
    configurations: Mapping[MemberName, ConfigurationApplied],
) -> ClusterSpec:
    settings = _settings_of(leader, configurations)
    if settings.is_standby_cluster or settings.paused:
        raise CannotSimulate("a paused cluster or standby cluster cannot be simulated")
    standbys = [one.member for one in report.members if one.member != leader]
    overrides = {
        name: {**simulated_settings(one.settings), "tags": one.settings.tags}
        for name, one in configurations.items()
    }
    document = json.loads(next(iter(configurations.values())).document)
    return ClusterSpec(
        (leader, *standbys),
        simulated_settings(settings),
        overrides,
        simulated_dcs(document),
    )


def _simulate(*cases: tuple[ClusterSpec, Sequence[Fault]]) -> list[list[FaultOutcome]]:
    """Return the outcomes of each case at all `CYCLE_POSITIONS`, simulated in parallel."""
    workers = min(len(cases) * len(CYCLE_POSITIONS), os.cpu_count() or 1)
    # A spawned process would spend as long on its imports as on the simulation.
    with ProcessPoolExecutor(workers, mp_context=get_context("fork")) as pool:
        futures = [
            [
                pool.submit(
                    simulate_faults, spec, faults, spec.settings["loop_wait"] * part
                )
                for part in CYCLE_POSITIONS
            ]
            for spec, faults in cases
        ]
        return [[future.result() for future in case] for case in futures]


def _summarize(outcomes: Sequence[FaultOutcome]) -> SimulatedRange:
    outages = sorted(one.outage for one in outcomes)
    shortest, longest = (
        seconds if math.isfinite(seconds) else None
        for seconds in (outages[0], outages[-1])
    )
    return SimulatedRange(shortest=shortest, longest=longest)


def _fails_over(outcomes: Sequence[FaultOutcome]) -> bool:
    return any(one.leader_changed for one in outcomes)


def _is_shorter(
    changed: Sequence[FaultOutcome], baseline: Sequence[FaultOutcome]
) -> bool:
    return any(
        one.outage + MIN_EFFECT <= other.outage
        for one, other in zip(changed, baseline, strict=True)
    )


def _classify_loss(
    cause: Fault,
    outcomes: Sequence[FaultOutcome],
    settings: Settings,
    *,
    fails_over: bool,
) -> DataLoss:
    """Return the `Outcome.loss` for the simulations.

    The simulated standbys receive each commit at once. An asynchronous failover therefore
    counts as a possible loss even if no simulated row was lost.
    """
    if not fails_over:
        return "no_failover"
    waits = settings.synchronous_commit not in UNCONFIRMED_COMMIT_LEVELS
    is_protected = settings.is_synchronous and waits
    is_clean = cause.kind in _CLEAN_STOPS
    is_safe = (is_protected or is_clean) and not any(one.lost_rows for one in outcomes)
    return "none" if is_safe else "possible"
