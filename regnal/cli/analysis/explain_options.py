"""Options and output that `regnal explain` and `regnalctl explain` share."""

import json
import math
import shutil
from collections.abc import Callable
from functools import partial
from typing import Any, Literal, Protocol, TextIO

import click
from pydantic_core import to_json

from regnal.bridges.error_text import without_errno
from regnal.cli.progress import show_progress
from regnal.cli.terminal import styled
from regnal.journal.progress import Progress
from regnal.messages.frozen import frozen
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.investigation import LATEST, Investigation, NoSuchIncident
from regnal.replay.explain.recent import investigate_latest
from regnal.replay.explain.report import IncidentTold, Story, Trouble
from regnal.replay.sources.journal_set import JournalSet
lazy from regnal.replay.explain.citus_groups import CitusInvestigation
lazy from regnal.replay.explain.journal_generations import CombinedInvestigation
lazy from regnal.replay.log_analysis.investigation import LogInvestigation
lazy from regnal.replay.log_analysis.merge_with_journals import merge_log_report
lazy from regnal.replay.rendering.html.page import render_html
lazy from regnal.replay.rendering.markdown import render_causes_table, render_markdown
lazy from regnal.replay.rendering.text import render_incident_list, render_text

ReportFormat = Literal["text", "markdown", "json", "html"]

STYLES: dict[str, dict[str, Any]] = {
    "heading": {"bold": True},
    "bad": {"bold": True, "fg": "red"},
    "good": {"fg": "green"},
    "dim": {"dim": True},
}


@frozen
class ReportRequest:
    """The incident to report and the output options."""

    incident: str
    format_name: ReportFormat
    output: TextIO
    is_list: bool
    is_full: bool
    command: str = "regnal explain"
    """The command to name in advice."""


def report_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the output options of `ReportRequest` to a command."""
    for option in reversed(
        (
            click.option(
                "-l", "--list", "is_list", is_flag=True, help="List the incidents."
            ),
            click.option(
                "-f",
                "--format",
                "form",
                type=click.Choice(["text", "markdown", "json", "html"]),
                default="text",
                show_default=True,
                is_eager=True,  # --causes reads it
            ),
            click.option(
                "-o",
                "--output",
                type=click.File("w", encoding="utf-8", lazy=True),
                default="-",
                metavar="FILE",
                help="Write the report to FILE. The HTML format is self-contained.",
            ),
            click.option(
                "--full",
                "is_full",
                is_flag=True,
                help="Show all details, or with --list, routine events too.",
            ),
        )
    ):
        command = option(command)
    return command


incident_option = click.option(
    "-i",
    "--incident",
    default=LATEST,
    show_default=True,
    metavar="WHICH",
    help="The incident: latest, latest~1 (the previous one), or a name or number from --list.",
)


def explain(
    case: JournalSet,
    request: ReportRequest,
    since: str | None = None,
    until: str | None = None,
) -> None:
    """Print the requested incident report or list. A `since` or `until` of None leaves
    that end of the time range open.

    Raise ClickException if the incident does not exist. Logs without any incident get a
    report of what they show, and the same exit status.
    """
    with show_progress() as progress:
        is_latest = request.incident == LATEST and not request.is_list
        investigation, extra_logs = investigate(
            case, since, until, progress, is_latest=is_latest
        )
    if request.is_list:
        _print_incident_list(investigation, request)
        return
    try:
        report = build_report(investigation, request.incident, extra_logs)
    except NoSuchIncident as error:
        if (
            isinstance(investigation, LogInvestigation)
            and request.incident == LATEST
            and (quiet := investigation.build_quiet_report())
        ):
            _print_report(quiet, request)
            raise click.exceptions.Exit(1) from error
        text = error.describe(f"`{request.command} --list`")
        raise click.ClickException(text) from error
    _print_report(report, request)


def investigate(
    case: JournalSet,
    since: str | None,
    until: str | None,
    progress: Progress,
    *,
    is_latest: bool = False,
) -> tuple[IncidentSource[Any], LogInvestigation | None]:
    """Analyze the journals or, if there are none, the logs. The second result holds any
    logs that were given in addition to journals. With `is_latest`, the first result may lack
    the incidents before the latest.
    """
    if not case.journals:
        return _investigate_logs(case, since, until), None
    logs = _investigate_logs(case, since, until) if case.logs else None
    if case.group is None and is_latest and not (since or until or case.past):
        journals = {journal.member: journal.directory for journal in case.journals}
        return investigate_latest(
            journals.values(),
            lambda start, end: _prepare_analysis(case, progress)(
                journals, since=start, read_until=end
            ),
        ), logs
    if case.group is None:
        found = _investigate_generations(case, since, until, progress)
        return (found[0] if len(found) == 1 else CombinedInvestigation(*found)), logs
    groups = {one.group or 0: one for one in case.all_groups}
    reported = [case.group] if case.is_group_chosen else list(groups)
    if len(reported) > 1 and case.logs:
        raise click.UsageError(
            "a log does not show its Citus group; specify --group and only that group's logs"
        )
    investigations = {
        group: _investigate_generations(one, since, until, progress)
        for group, one in groups.items()
        if group in (*reported, COORDINATOR_GROUP)
    }
    return CitusInvestigation(investigations, reported), logs


def _investigate_logs(
    case: JournalSet, since: str | None, until: str | None
) -> LogInvestigation:
    return LogInvestigation(
        case.logs,
        since=0.0 if since is None else parse_wall_time(since),
        until=math.inf if until is None else parse_wall_time(until),
        problems=() if case.journals else _list_problems(case),
    )


def _list_problems(case: JournalSet) -> tuple[Trouble, ...]:
    return tuple(
        Trouble(code=one.code.upper(), text=str(one))
        for one in case.problems
        if one.code != "journal_conflict" or one.subject not in case.past
    )


def _prepare_analysis(case: JournalSet, progress: Progress) -> partial[Investigation]:
    return partial(
        Investigation,
        expected=case.expected,
        problems=_list_problems(case),
        progress=progress,
    )


def _investigate_generations(
    case: JournalSet, since: str | None, until: str | None, progress: Progress
) -> tuple[Investigation, ...]:
    """Analyze the older journals, if there are any, and the current ones."""
    journals = {journal.member: journal.directory for journal in case.journals}
    analyze = _prepare_analysis(case, progress)
    started = _current_journals_start(case)
    if started is None:
        return (analyze(journals, since=since, until=until),)
    now = analyze(journals, since=max(since or "", started), until=until)
    before = min(until or started, started)
    return analyze({**journals, **case.past}, since=since, until=before), now


def _current_journals_start(case: JournalSet) -> str | None:
    """Return the earliest start time among the current journals of members that also
    have an older journal, or None if no member has one.
    """
    start_times = [
        journal.starts[0].at
        for journal in case.journals
        if journal.member in case.past and journal.starts
    ]
    return min(start_times, default=None)


class IncidentSource[Found](Protocol):
    """A source of incidents, based on either journals or logs."""

    @property
    def problems(self) -> tuple[Trouble, ...]: ...

    def find(self, selector: str) -> Found: ...

    def build_report(self, found: Found, /) -> Story: ...

    def list_incidents(self) -> tuple[IncidentTold, ...]: ...


def build_report[Found](
    investigation: IncidentSource[Found],
    incident: str,
    extra_logs: LogInvestigation | None,
) -> Story:
    """Return the report of an incident. Raise NoSuchIncident if there is none."""
    report = investigation.build_report(investigation.find(incident))
    return report if extra_logs is None else merge_log_report(report, extra_logs)


def _print_report(report: Story, request: ReportRequest) -> None:
    match request.format_name:
        case "json":
            click.echo(report.model_dump_json(indent=2), file=request.output)
        case "markdown":
            text = render_markdown(report, is_full=request.is_full)
            click.echo(without_errno(text), file=request.output, nl=False)
        case "html":
            text = render_html(report, is_full=request.is_full)
            click.echo(text, file=request.output, nl=False)
        case "text":
            text = render_text(
                report, width=_width(), style=colorize, is_full=request.is_full
            )
            click.echo(without_errno(text), file=request.output)


def _print_incident_list[Found](
    investigation: IncidentSource[Found], request: ReportRequest
) -> None:
    listed = investigation.list_incidents()
    if request.format_name == "json":
        click.echo(to_json(listed, indent=2), file=request.output)
        return
    text = render_incident_list(
        listed, width=_width(), style=colorize, is_full=request.is_full
    )
    click.echo(without_errno(text), file=request.output)
    for problem in investigation.problems:
        click.echo(f"Warning: {problem.text}", err=True)


def print_causes(form: ReportFormat) -> None:
    """Print the catalog of causes."""
    if form == "json":
        causes = {code: cause._asdict() for code, cause in CAUSES.items()}
        click.echo(json.dumps(causes, indent=2))
    elif form == "markdown":
        click.echo(render_causes_table(), nl=False)
    else:
        for code, template in CAUSES.items():
            cause = template.for_member("MEMBER")
            click.echo(f"{code}\n    {cause.sentence}")
            click.echo(f"    shown by: {cause.proof}\n    remedy: {cause.remedy}")


def _width() -> int:
    return shutil.get_terminal_size((100, 24)).columns


def colorize(text: str, kind: str) -> str:
    """Apply the terminal style for `kind`. `click.echo` removes it if the output is not
    a terminal.
    """
    return styled(text, **STYLES[kind])
