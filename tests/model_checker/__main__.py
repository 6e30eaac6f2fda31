"""`python -m tests.model_checker`: run the production actors in small models, in every possible
order of events.
"""

import json
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from tests.model_checker.counterexample import (
    format_counterexample,
    format_move,
)
from tests.model_checker.counterexample_journal import write_journals
from tests.model_checker.explore import (
    ExplorationResult,
    SearchLimits,
    build_initial_state,
    explore,
)
from tests.model_checker.scenarios import SCENARIOS, ModelScenario
from tests.model_checker.successors import Model

TEXT, JSON = "text", "json"
DEFAULT_SECONDS = 60.0
EXIT_INVARIANT_VIOLATED = 1
NAMES = [world.name for world in SCENARIOS]
EPILOG = """\b
Examples:
  python -m tests.model_checker
  python -m tests.model_checker one-fault three --seconds 600
  python -m tests.model_checker switchover -f json
  python -m tests.model_checker three --journals way && regnal explain way/three
"""


@click.command("check-model", epilog=EPILOG)
@click.argument("worlds", nargs=-1, type=click.Choice(NAMES), metavar="[WORLD]...")
@click.option(
    "--seconds",
    type=click.FloatRange(min=0, min_open=True),
    default=DEFAULT_SECONDS,
    show_default=True,
    help="CPU time limit for each model, in seconds.",
)
@click.option(
    "--states",
    type=click.IntRange(min=1),
    default=None,
    help="Maximum number of states to explore in each model.  [default: all]",
)
@click.option(
    "--recovery/--no-recovery",
    default=True,
    show_default=True,
    help="Also check from every state that the cluster recovers once all faults are repaired.",
)
@click.option(
    "--journals",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="If an invariant is violated, write the counterexample's journals to DIR/WORLD.",
)
@click.option(
    "--list", "listed", is_flag=True, help="List the models without checking them."
)
@click.option(
    "-f",
    "--format",
    "form",
    type=click.Choice([TEXT, JSON]),
    default=TEXT,
    show_default=True,
)
def check_model_command(
    worlds: Sequence[str],
    seconds: float,
    states: int | None,
    recovery: bool,
    journals: Path | None,
    listed: bool,
    form: str,
) -> None:
    """Check the safety invariants by exploring every order of events in small models.

    The decision logic is the daemon's own, unmodified. The DCS, PostgreSQL, the network
    and time are modeled; see docs/architecture.md. WORLD is the name of a model from --list.
    By default, all models are checked.

    If an invariant is violated, the shortest counterexample is printed and the exit
    status is 1.
    """
    if journals is not None and journals.exists() and any(journals.iterdir()):
        raise click.ClickException(
            f"--journals {journals}: is not empty; specify a new directory"
        )
    selected = [
        scenario for scenario in SCENARIOS if not worlds or scenario.name in worlds
    ]
    if listed:
        _list(selected, form)
        return
    limits = SearchLimits(states=states, seconds=seconds)
    found = []
    for scenario in selected:
        model = Model(scenario.bounds)
        report = explore(
            model,
            build_initial_state(model, scenario.initial_state),
            limits,
            recovers=recovery,
        )
        found.append((scenario, report))
        directory = _write_counterexample(scenario, report, journals)
        if form == TEXT:
            click.echo(
                "\n".join((*_as_text(scenario, report), *_journal_hint(directory)))
            )
    if form == JSON:
        click.echo(json.dumps([_as_json(*one) for one in found], indent=2))
    if any(report.broken for _, report in found):
        sys.exit(EXIT_INVARIANT_VIOLATED)


def _write_counterexample(
    scenario: ModelScenario, report: ExplorationResult, journals: Path | None
) -> Path | None:
    """Write the counterexample's journals and return their directory. Return None if
    `--journals` was not given or no invariant was violated.
    """
    if journals is None or report.broken is None:
        return None
    directory = journals / scenario.name
    try:
        write_journals(scenario, report, directory)
    except OSError as error:
        raise click.ClickException(f"--journals {directory}: {error}") from error
    return directory


def _journal_hint(directory: Path | None) -> list[str]:
    if directory is None:
        return []
    command = shlex.join(["regnal", "explain", str(directory)])
    return [f"Its journals are in {directory}:", f"  {command}", ""]


def _list(worlds: Sequence[ModelScenario], form: str) -> None:
    if form == JSON:
        rows = [
            {"world": scenario.name, "what": scenario.description}
            for scenario in worlds
        ]
        click.echo(json.dumps(rows, indent=2))
        return
    width = max(len(scenario.name) for scenario in worlds)
    for scenario in worlds:
        click.echo(f"{scenario.name:{width}}  {scenario.description}")


def _as_text(scenario: ModelScenario, report: ExplorationResult) -> list[str]:
    lines = [
        f"{scenario.name}: {scenario.description}",
        _describe_coverage(report),
        f"  {len(report.rules)} rules fired",
    ]
    if report.broken is None:
        return [*lines, "  all invariants hold", ""]
    steps = [f"    {line}" for line in format_counterexample(scenario, report)]
    return [*lines, f"  BROKEN: {report.broken}", *steps, ""]


def _describe_coverage(report: ExplorationResult) -> str:
    coverage = "all of them" if report.exhausted else "limit reached"
    if report.broken:
        coverage = "stopped at an invariant violation"
    return (
        f"  {report.states} states ({coverage}), {report.transitions} transitions, "
        f"depth {report.depth}, {report.seconds:.1f} s of CPU"
    )


def _as_json(scenario: ModelScenario, report: ExplorationResult) -> dict[str, object]:
    return {
        "world": scenario.name,
        "what": scenario.description,
        "states": report.states,
        "transitions": report.transitions,
        "depth": report.depth,
        "seconds": round(report.seconds, 3),
        "exhausted": report.exhausted,
        "rules": sorted(f"{actor}: {rule}" for actor, rule in report.rules),
        "broken": report.broken,
        "path": [format_move(move, scenario.bounds.names) for move in report.path],
        "story": format_counterexample(scenario, report) if report.broken else [],
    }


if __name__ == "__main__":
    check_model_command()
