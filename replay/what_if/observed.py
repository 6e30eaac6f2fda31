"""What-if analysis for a cluster that was only observed.

An observer's journal contains no decisions to replay, so the incident's fault is
simulated in a Regnal-managed cluster instead.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

from regnal.messages.base import MemberName, Seconds
from regnal.messages.incidents import OutageAccuracy
from regnal.replay.evidence.evidence import Evidence
from regnal.replay.evidence.polled_roles import find_absent_members
from regnal.replay.explain.report import Story
from regnal.replay.what_if.overrides import ConfigOverrides
from regnal.replay.what_if.recorded_configuration import find_configurations
from regnal.replay.what_if.result import WHAT_IF_FORMAT, ResultPart
from regnal.replay.what_if.simulate_observed import (
    can_simulate,
    choose_simulated_cause,
    copy_settings,
    simulate_outage,
)
from regnal.replay.what_if.simulated_fault import CannotSimulate


class SimulatedIncident(ResultPart):
    """The write outages of an observed incident and of its simulations. 0 means less
    than a second. An infinite outage, which is null in JSON, means that writes did not
    resume.
    """

    question: Literal["led_by_regnal"] = "led_by_regnal"
    format: int = WHAT_IF_FORMAT
    incident: str
    cause: str
    changes: tuple[str, ...]
    members: int
    observed: Seconds | None
    """The actual outage in the observed cluster, or None if it is unknown."""

    observed_accuracy: OutageAccuracy | None = None
    as_configured: Seconds
    """The simulated outage with Regnal and the settings that were in effect."""

    changed: Seconds
    """The simulated outage with Regnal and the changed settings."""


def simulate_observed(
    report: Story,
    members: Sequence[MemberName],
    directories: Mapping[MemberName, Path],
    changes: ConfigOverrides,
    *,
    evidence: Evidence,
) -> SimulatedIncident:
    """Simulate the incident's root cause with and without the configuration changes.

    Raise CannotSimulate if it cannot be simulated, and ConfigurationError if a change
    cannot be applied.
    """
    cause = report.verdict.root
    if not can_simulate(cause):
        raise CannotSimulate(
            f"{cause} cannot be simulated; choose another incident (-i)"
        )
    outage = report.outage
    until = report.ended if outage is None else outage.since + outage.seconds
    if find_absent_members(evidence, report.began, until) - {report.former}:
        raise CannotSimulate("other members were down too, which cannot be simulated")
    if report.verdict.hindrances:
        raise CannotSimulate(f"{report.verdict.hindrances[0]} cannot be simulated")
    if len(members) < 2:
        raise CannotSimulate("a cluster of one member cannot fail over")
    if changes.members:
        raise CannotSimulate(
            "the simulated cluster has different members: set the option for all members"
        )
    if outage is not None and outage.certainty == "at_least" and not outage.seconds:
        outage = None  # The former primary kept running next to its successor.
    member, recorded = next(
        iter(find_configurations(directories, evidence, report.began).items())
    )
    applied, _ = changes.apply(member, recorded)
    before, after = dict(recorded.settings), dict(applied.settings)
    changed_settings = {
        name: value for name, value in after.items() if value != before[name]
    }
    simulated = choose_simulated_cause(cause, report.verdict.facts)
    as_configured = simulate_outage(simulated, copy_settings(before), len(members))
    return SimulatedIncident(
        incident=report.name,
        cause=cause,
        changes=changes.texts,
        members=len(members),
        observed=None if outage is None else round(outage.seconds, 1),
        observed_accuracy=None if outage is None else outage.accuracy,
        as_configured=as_configured,
        changed=simulate_outage(
            simulated, copy_settings(before) | changed_settings, len(members)
        ),
    )
