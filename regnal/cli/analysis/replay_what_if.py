"""`regnal replay what-if`: replay recorded inputs under hypothetical circumstances."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import click

from regnal.cli.analysis.explain_options import colorize
from regnal.cli.analysis.journal_filter import read_journal_time
from regnal.cli.analysis.sources import (
    SOURCES_HELP,
    SourceOptions,
    open_sources,
    print_source_warnings,
    source_options,
)
from regnal.cli.progress import show_progress
from regnal.configuration.problems import ConfigurationError
from regnal.journal.reader import JournalWindow
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Timestamp, is_observed
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.explain.investigation import LATEST, Investigation, NoSuchIncident
from regnal.replay.rendering.what_if import (
    format_answer,
    format_code_comparison,
    format_simulated_outage,
    format_what_if,
)
from regnal.replay.sources.journal_set import JournalSet
from regnal.replay.what_if.observed import (
    SimulatedIncident,
    simulate_observed,
)
from regnal.replay.what_if.other_version import (
    CannotRun,
    compare_steps,
    run_other_version,
)
from regnal.replay.what_if.outcome import (
    choose_outcome,
    is_decisive,
    simulate_outcome,
    was_recovery_skipped,
)
from regnal.replay.what_if.overrides import (
    ConfigOverride,
    ConfigOverrides,
    parse_override,
)
from regnal.replay.what_if.result import Outcome, WhatIfProblem, WhatIfResult
from regnal.replay.what_if.result_builder import build_result
from regnal.replay.what_if.runner import WhatIfRunner
from regnal.replay.what_if.scenario_run import WhatIfScenario
from regnal.replay.what_if.simulated_fault import CannotSimulate
from regnal.replay.what_if.steps import serialize_steps

LEAD_TIME: Seconds = 60.0
"""How long before an incident the hypothetical changes take effect, so that the lease
is renewed with the new settings first.
"""

TRAILING_TIME: Seconds = 3.0

HELP = f"""\
Show the outage and the data loss of an incident with other settings or with a member down,
and which decisions would differ.

The recorded inputs of all members are replayed as if the configuration had been changed
before the incident (--set) or a member had been down (--down). Where the recording then no
longer applies, the incident's cause is simulated, and the result is marked as simulated.
With --code, the decisions of another version of Regnal are compared instead.
Without --since or --until, the period around one incident is analyzed.

Journals from `regnal observe` contain no decisions. For them, the incident's fault is
simulated in a Regnal cluster instead.

{SOURCES_HELP}
Exit status: 0 if no replayed decision differs, 1 if one does, 2 if the request is invalid
or no journal was found.

\b
Examples:
  regnal replay what-if journals --set ttl=20
  regnal replay what-if journals -i reign-4711 --set synchronous_mode=true
  regnal replay what-if journals --set pg2:tags.nofailover=true
  regnal replay what-if journals --code ../regnal-next
  regnal replay what-if incident.tar.gz --down pg2@07:31:02 --json | jq .first
"""


class InvalidWhatIf(click.ClickException):
    exit_code = 2


def _parse_changes(
    context: click.Context, parameter: click.Parameter, texts: tuple[str, ...]
) -> tuple[ConfigOverride, ...]:
    try:
        return tuple(map(parse_override, texts))
    except ConfigurationError as error:
        raise click.BadParameter(str(error), context, parameter) from error


@click.command("what-if", help=HELP)
@click.option(
    "--set",
    "changes",
    multiple=True,
    metavar="[MEMBER:]OPTION=VALUE",
    callback=_parse_changes,
    help="Change an option for one member or for all members (repeatable).",
)
@click.option(
    "--down",
    "downs",
    multiple=True,
    metavar="MEMBER[@MOMENT]",
    help=(
        "Assume that a member is down, from the given time or throughout. A time without a "
        "date refers to the analyzed day (repeatable)."
    ),
)
@click.option(
    "--code",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    metavar="PATH",
    help="Compare with another version: a checkout, or a virtual environment that contains it.",
)
@click.option(
    "-i",
    "--incident",
    metavar="WHICH",
    help=(
        "The incident: latest (default), latest~1, or a name or number from "
        "`regnal explain --list`."
    ),
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print the complete result as JSON."
)
@click.option("--full", "is_full", is_flag=True, help="Show all details.")
@source_options
def what_if_command(
    changes: tuple[ConfigOverride, ...],
    downs: tuple[str, ...],
    code: Path | None,
    incident: str | None,
    as_json: bool,
    is_full: bool,
    **source_arguments: Any,
) -> None:
    options = SourceOptions(**source_arguments)
    if code is not None:
        if changes or downs or incident:
            raise click.UsageError(
                "--code cannot be combined with --set, --down or --incident"
            )
        _compare_with_other_code(code, options, as_json=as_json)
        return
    if not changes and not downs:
        text = "specify what to change: --set, --down or --code"
        raise click.UsageError(text)
    if incident is not None and (options.since or options.until):
        raise click.UsageError("give --incident, or --since and --until, not both")
    request = WhatIfRequest(changes, downs, incident)
    width = shutil.get_terminal_size((100, 24)).columns

    def print_answer(outcome: Outcome) -> None:
        if not as_json:
            click.echo(format_answer(outcome, width=width, style=colorize))

    with open_sources(options) as case:
        try:
            found = _analyze(case, request, options, print_answer)
        except ConfigurationError as error:
            _reject(str(error))
        if as_json:
            click.echo(found.model_dump_json(indent=2))
        elif isinstance(found, SimulatedIncident):
            click.echo(format_simulated_outage(found, style=colorize))
        else:
            text = format_what_if(found, width=width, style=colorize, is_full=is_full)
            click.echo(text)
        print_source_warnings(case)
    if isinstance(found, SimulatedIncident):
        differs = found.changed != found.as_configured
    else:
        differs = found.verdict == "differs"
    if differs:
        raise click.exceptions.Exit(1)


def _compare_with_other_code(
    code: Path, options: SourceOptions, *, as_json: bool
) -> None:
    window = JournalWindow(since=options.since, until=options.until)
    bounds = [("--since", options.since), ("--until", options.until)]
    arguments = [part for name, value in bounds if value for part in (name, value)]
    with open_sources(options) as case:
        directories = {one.member: one.directory for one in case.journals}
        try:
            other_steps = run_other_version(code, directories, arguments)
        except CannotRun as error:
            _reject(f"--code {error}")
        own_steps = [
            line
            for member, directory in directories.items()
            for line in serialize_steps(member, directory, window)
        ]
        found = compare_steps(own_steps, other_steps)
        if as_json:
            click.echo(found.model_dump_json(indent=2))
        else:
            click.echo(format_code_comparison(found, style=colorize))
        print_source_warnings(case)
    if found.verdict == "differs":
        raise click.exceptions.Exit(1)


@frozen
class WhatIfRequest:
    """The what-if request, as given on the command line."""

    changes: tuple[ConfigOverride, ...]
    downs: tuple[str, ...]
    incident: str | None


def _analyze(
    case: JournalSet,
    request: WhatIfRequest,
    options: SourceOptions,
    announce: Callable[[Outcome], None],
) -> WhatIfResult | SimulatedIncident:
    """Run the analysis, and pass the incident's outcome to `announce` as soon as it is known.
    That is before the replay, which takes longest, if the simulation is decisive.
    """
    directories = {journal.member: journal.directory for journal in case.journals}
    with show_progress() as progress:
        investigation = Investigation(
            directories, expected=case.expected, progress=progress
        )
    found = _find_incident(investigation, request, options)
    if is_observed(investigation.evidence):
        return _simulate_observed(case, investigation, request, found)
    since, until = _window(investigation, found, options)
    members = investigation.expected
    for name in {change.member for change in request.changes} - {None, *members}:
        _reject(f"there is no member {name}: there are {', '.join(members)}")
    question = WhatIfScenario(
        changes=ConfigOverrides(request.changes),
        downs=tuple(
            _parse_down(text, members, until or investigation.evidence.end)
            for text in request.downs
        ),
        since=since,
        until=until,
    )
    simulated = None
    if found is not None:
        report = investigation.build_report(found, with_records=False)
        simulated = simulate_outcome(question, report, investigation, directories)
        if is_decisive(simulated):
            announce(simulated)
    with show_progress() as progress:
        analysis = WhatIfRunner(directories, investigation.evidence, question, progress)
        analysis.run()
    problems = tuple(
        WhatIfProblem(code=one.code.upper(), text=str(one)) for one in case.problems
    )
    result = build_result(analysis, found, problems)
    if simulated is None:
        return result
    outcome = simulated
    if not was_recovery_skipped(report, investigation.evidence):
        outcome = choose_outcome(result, question, simulated)
    if not is_decisive(simulated):
        announce(outcome)
    return result.model_copy(update={"outcome": outcome})


def _simulate_observed(
    case: JournalSet,
    investigation: Investigation,
    request: WhatIfRequest,
    incident: DetectedIncident | None,
) -> SimulatedIncident:
    if request.downs or incident is None:
        _reject(
            "these journals are from observers, which record no decisions: specify --set and "
            "an incident (-i) to simulate"
        )
    try:
        return simulate_observed(
            investigation.build_report(incident, with_records=False),
            investigation.expected,
            {journal.member: journal.directory for journal in case.journals},
            ConfigOverrides(request.changes),
            evidence=investigation.evidence,
        )
    except CannotSimulate as error:
        _reject(str(error))


def _find_incident(
    investigation: Investigation, request: WhatIfRequest, options: SourceOptions
) -> DetectedIncident | None:
    """Return the incident to analyze. Return None if a time range was given, or if
    there are no incidents and the whole recording is analyzed.
    """
    if options.since or options.until:
        return None
    if request.incident is None and not investigation.incidents:
        return None
    try:
        return investigation.find(request.incident or LATEST)
    except NoSuchIncident as error:
        _reject(str(error))


def _window(
    investigation: Investigation,
    incident: DetectedIncident | None,
    options: SourceOptions,
) -> tuple[Timestamp | None, Timestamp | None]:
    """Return the start and end of the period to analyze. None means the start or the
    end of the recording.
    """
    if incident is None:
        since = None if options.since is None else parse_wall_time(options.since)
        until = None if options.until is None else parse_wall_time(options.until)
        return since, until
    start = incident.started - LEAD_TIME
    since = None if start <= investigation.evidence.start else start
    return since, incident.ended + TRAILING_TIME


def _parse_down(
    text: str, members: tuple[MemberName, ...], end: Timestamp
) -> tuple[MemberName, Timestamp | None]:
    """Parse `MEMBER[@MOMENT]`. A time of day or an age is interpreted relative to
    `end`, the end of the analyzed period.
    """
    name, at, time_text = text.partition("@")
    if name not in members:
        _reject(
            f"--down {text}: there is no member {name}: there are {', '.join(members)}"
        )
    if not at:
        return name, None
    try:
        return name, parse_wall_time(read_journal_time(time_text, round(end * 1e6)))
    except ValueError as error:
        _reject(f"--down {text}: {error}")


def _reject(text: str) -> NoReturn:
    raise InvalidWhatIf(text)
