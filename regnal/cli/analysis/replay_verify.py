"""`regnal replay verify`: check that this version reproduces every recorded step."""

import json
from dataclasses import asdict
from importlib.metadata import version
from typing import Any

import click

from regnal.cli.analysis.explain_options import colorize
from regnal.cli.analysis.sources import (
    SOURCES_HELP,
    SourceOptions,
    open_sources,
    print_source_warnings,
    source_options,
)
from regnal.cli.progress import show_progress
from regnal.journal.metadata import find_regnal_versions
from regnal.journal.reader import JournalWindow
from regnal.replay.playback.diff import ABSENT, FieldChange
from regnal.replay.playback.verify import ReplayDifference, Verification
from regnal.replay.playback.verify_parallel import verify_all
from regnal.replay.rendering.verify_diff import format_verification
from regnal.replay.sources.journal_set import JournalSet, MemberJournal

HELP = f"""\
Check that this version of Regnal reproduces every recorded decision.

Each replayed step must have the recorded rule, facts and emitted messages, and each state
must match the next snapshot. Differences are shown as a diff: - is the recording, and + is
this version. To check a journal for damage instead, use `regnal journal verify`.

{SOURCES_HELP}
Exit status: 1 if there are differences or nothing to compare, 2 if no journal was found.

\b
Examples:
  regnal replay verify /var/lib/postgresql/journals
  regnal replay verify http://127.0.0.1:8008 --since 2h
  regnal replay verify incident.tar.gz --json | jq '.[].differences[].rule'
"""


@click.command("verify", help=HELP)
@click.option(
    "--json", "as_json", is_flag=True, help="Print the complete result as JSON."
)
@click.option("--full", "is_full", is_flag=True, help="Show all details.")
@source_options
def verify_command(as_json: bool, is_full: bool, **source_arguments: Any) -> None:
    options = SourceOptions(**source_arguments)
    window = JournalWindow(since=options.since, until=options.until)
    with open_sources(options, every=True) as case:
        results = _verify_journals(case, window)
        if as_json:
            documents = [_as_json(journal, result) for journal, result in results]
            click.echo(json.dumps(documents, indent=2))
        else:
            for journal, result in results:
                text = format_verification(result, style=colorize, is_full=is_full)
                click.echo(f"{journal.member or '?'} ({journal.origin}): {text}")
                if not result.is_same:
                    _print_other_versions(journal, window)
        print_source_warnings(case)
    is_compared = any(result.steps or result.states for _, result in results)
    if not is_compared or not all(result.is_same for _, result in results):
        raise click.exceptions.Exit(1)


def _print_other_versions(journal: MemberJournal, window: JournalWindow) -> None:
    """Say that the differences may come from a change of version, if there was one."""
    own = version("regnal")
    found = find_regnal_versions(
        journal.directory, since=window.since, until=window.until
    )
    if others := [one for one in found if one != own]:
        click.echo(
            f"\n  Regnal {' and '.join(others)} wrote this journal, and this version ({own}) "
            "decides differently.\n  That does not mean that the journal is damaged, "
            "and `regnal explain` still reports what was recorded.\n"
        )


def _verify_journals(
    case: JournalSet, window: JournalWindow
) -> list[tuple[MemberJournal, Verification]]:
    with show_progress() as progress:
        results = verify_all(
            [journal.directory for journal in case.journals],
            window,
            on_progress=lambda done, total: progress("replaying", done, total),
        )
    return list(zip(case.journals, results, strict=True))


def _as_json(journal: MemberJournal, result: Verification) -> dict[str, Any]:
    return {
        "journal": journal.origin,
        "member": journal.member,
        "scope": journal.scope,
        **asdict(result),
        "differences": [_difference_json(one) for one in result.differences],
    }


def _difference_json(difference: ReplayDifference) -> dict[str, Any]:
    return {
        **asdict(difference),
        "changes": [_change_json(change) for change in difference.changes],
    }


def _change_json(change: FieldChange) -> dict[str, Any]:
    """Return the change as a dictionary, omitting the side on which the value does not
    exist.
    """
    return {name: value for name, value in asdict(change).items() if value != ABSENT}
