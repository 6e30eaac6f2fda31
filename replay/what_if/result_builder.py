"""Build the result of a what-if analysis from a completed run."""

from contextlib import suppress
from typing import Any

from regnal.actors.step import Step
from regnal.configuration.problems import ConfigurationError
from regnal.messages.base import kind_of
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.playback.diff import as_json
from regnal.replay.what_if.consequences import derive_consequences
from regnal.replay.what_if.decisions import is_significant
from regnal.replay.what_if.differences import StepComparison
from regnal.replay.what_if.divergence_point import DivergencePoint
from regnal.replay.what_if.rerun import Rerun
from regnal.replay.what_if.result import (
    AssumedDown,
    Assumption,
    DecisionDifference,
    Echo,
    EmittedMessage,
    MemberResult,
    RecordingEnd,
    RunDecision,
    WhatIfProblem,
    WhatIfResult,
)
from regnal.replay.what_if.runner import WhatIfRunner

MAX_PROBLEMS = 20


def build_result(
    runner: WhatIfRunner,
    incident: DetectedIncident | None,
    problems: tuple[WhatIfProblem, ...] = (),
) -> WhatIfResult:
    """Return the result of a what-if analysis. Call this after `runner.run()`."""
    members = tuple(
        _build_member_result(runner, name, rerun)
        for name, rerun in sorted(runner.reruns.items())
    )
    differences = sorted(
        (one for member in members for one in member.differences if not one.is_minor),
        key=lambda one: (one.moment, one.member),
    )
    ends = [
        member.end
        for member in members
        if member.end.why not in ("is_down", "recording")
    ]
    scenario = runner.scenario
    is_changed = bool(scenario.downs) or any(member.settings for member in members)
    outage = incident.outage if incident is not None else None
    return WhatIfResult(
        changes=scenario.changes.texts,
        downs=tuple(
            AssumedDown(member=name, since=down.since)
            for name, down in sorted(runner.external.downs.items())
        ),
        since=scenario.since,
        until=scenario.until,
        incident=incident.name if incident is not None else None,
        incident_began=incident.started if incident is not None else None,
        verdict="unchanged" if not is_changed else "differs" if differences else "same",
        first=differences[0] if differences else None,
        end=min(ends, key=lambda end: (end.why == "hears_of_it", end.moment))
        if ends
        else None,
        consequences=derive_consequences(runner, outage),
        members=members,
        assumed=_collect_assumptions(runner),
        echoes=_collect_echoes(runner),
        warnings=_collect_warnings(runner),
        troubles=(*problems, *_collect_problems(runner)),
    )


def _build_member_result(runner: WhatIfRunner, name: str, rerun: Rerun) -> MemberResult:
    assert rerun.end is not None
    return MemberResult(
        member=name,
        settings=_diff_settings(runner, name),
        steps=rerun.differences.steps,
        differences=tuple(
            _build_difference(name, one) for one in rerun.differences.found
        ),
        end=_build_end(name, rerun.end),
    )


def _diff_settings(runner: WhatIfRunner, name: str) -> dict[str, tuple[Any, Any]]:
    """Return the settings that differ at any time in the window, even after the rerun's end."""
    found: dict[str, tuple[Any, Any]] = {}
    for recorded in runner.prescans[name].configurations:
        with suppress(ConfigurationError):  # The rerun reports this.
            now = runner.scenario.changes.apply(name, recorded)[0].settings
            found |= {
                field: (as_json(value), as_json(getattr(now, field)))
                for field, value in recorded.settings
                if value != getattr(now, field)
            }
    return found


def _build_difference(member: str, found: StepComparison) -> DecisionDifference:
    return DecisionDifference(
        member=member,
        actor=found.actor,
        moment=found.timestamp,
        offset=found.timestamp - found.received.at,
        heard=kind_of(type(found.received.message)),
        record=found.record,
        then=_build_side(found.then),
        now=_build_side(found.now),
        is_minor=found.is_minor,
        repeats=found.repeats,
        then_at=found.then_at,
    )


def _build_side(step: Step[Any] | None) -> RunDecision | None:
    if step is None:
        return None
    return RunDecision(
        rule=step.rule,
        facts=as_json(step.facts),
        said=tuple(
            EmittedMessage(kind=kind_of(type(message)), data=_get_fields(message))
            for message in step.emitted
            if is_significant(message)
        ),
        besides=tuple(
            kind_of(type(message))
            for message in step.emitted
            if not is_significant(message)
        ),
    )


def _get_fields(message: Any) -> dict[str, Any]:
    data: dict[str, Any] = as_json(message)
    del data["kind"]
    return data


def _build_end(member: str, end: DivergencePoint) -> RecordingEnd:
    return RecordingEnd(
        member=member,
        moment=end.timestamp,
        record=end.record or None,
        why=end.why,
        command=end.command,
        text=end.text,
    )


def _collect_assumptions(runner: WhatIfRunner) -> tuple[Assumption, ...]:
    found = [
        Assumption(
            member=member,
            moment=timestamps[0],
            command=command,
            text=text,
            count=len(timestamps),
        )
        for member, rerun in runner.reruns.items()
        for (command, text), timestamps in rerun.messages.assumed.items()
    ]
    return tuple(sorted(found, key=lambda one: (one.moment, one.member)))


def _collect_echoes(runner: WhatIfRunner) -> tuple[Echo, ...]:
    return tuple(
        Echo(member=member, actor=actor, name=name, count=count)
        for member, rerun in sorted(runner.reruns.items())
        for (actor, name), count in sorted(rerun.differences.echoes.items())
    )


def _collect_warnings(runner: WhatIfRunner) -> tuple[str, ...]:
    return tuple(
        dict.fromkeys(
            warning
            for rerun in runner.reruns.values()
            for warning in rerun.inputs.warnings
        )
    )


def _collect_problems(runner: WhatIfRunner) -> list[WhatIfProblem]:
    found = [
        WhatIfProblem(code="UNUSABLE", text=text)
        for text in runner.problems[:MAX_PROBLEMS]
    ]
    baseline_differences = sum(runner.baseline_differences.values())
    if baseline_differences:
        text = (
            f"this version decides {baseline_differences} of the recorded steps differently even "
            "without the change (`regnal replay verify` shows which); the analysis uses "
            "this version's decisions as the baseline"
        )
        found.append(WhatIfProblem(code="OTHER_PROGRAM", text=text))
    unknown = [
        name
        for name in runner.scenario.changes.members
        if name not in runner.evidence.histories
    ]
    found += [
        WhatIfProblem(code="MISSING_MEMBER", text=f"the journal of {name} is missing")
        for name in unknown
    ]
    return found
