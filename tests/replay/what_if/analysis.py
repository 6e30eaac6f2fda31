"""Runs what-if analyses on journals, as the command does."""

from functools import cache
from pathlib import Path

from regnal.messages.base import MemberName, Seconds
from regnal.replay.explain.investigation import Investigation
from regnal.replay.what_if.overrides import ConfigOverrides, parse_override
from regnal.replay.what_if.result import DecisionDifference, WhatIfResult
from regnal.replay.what_if.result_builder import build_result
from regnal.replay.what_if.runner import WhatIfRunner
from regnal.replay.what_if.scenario_run import WhatIfScenario

DEMO_JOURNALS = Path(__file__).parents[2] / "journals" / "0.1.0-demo"


def run_what_if(
    directory: Path,
    *changes: str,
    downs: dict[MemberName, Seconds] | None = None,
    since: Seconds | None = None,
    without: tuple[MemberName, ...] = (),
    incident: str | None = None,
) -> WhatIfResult:
    """Run an analysis. `downs` and `since` are seconds from the start of the recording."""
    directories = _journals(directory, without)
    investigation = _investigation(directory, without)
    start = investigation.evidence.start
    question = WhatIfScenario(
        ConfigOverrides(tuple(map(parse_override, changes))),
        tuple((name, start + at) for name, at in (downs or {}).items()),
        since=None if since is None else start + since,
    )
    analysis = WhatIfRunner(directories, investigation.evidence, question)
    analysis.run()
    found = investigation.find(incident) if incident is not None else None
    return build_result(analysis, found)


@cache
def _investigation(directory: Path, without: tuple[MemberName, ...]) -> Investigation:
    """Return the investigation, which is cached because analyses do not modify it."""
    return Investigation(_journals(directory, without))


def _journals(
    directory: Path, without: tuple[MemberName, ...]
) -> dict[MemberName, Path]:
    return {
        path.name: path
        for path in sorted(directory.iterdir())
        if path.is_dir() and path.name not in without
    }


def major_differences(response: WhatIfResult) -> list[DecisionDifference]:
    """Return the differing decisions in chronological order, omitting minor ones."""
    found = [
        one
        for member in response.members
        for one in member.differences
        if not one.is_minor
    ]
    return sorted(found, key=lambda one: one.moment)


def proven_consequences(response: WhatIfResult) -> list[str]:
    return [one.text for one in response.consequences if one.certainty == "shown"]


def inferred_consequences(response: WhatIfResult) -> list[str]:
    return [one.text for one in response.consequences if one.certainty == "inferred"]
