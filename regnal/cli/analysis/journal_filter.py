"""Options and helpers with which the `regnal journal` commands select journals and
records.
"""

from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from regnal.cli.ctl.times import print_interpretation
from regnal.journal.hlc import Microseconds, wall_clock
from regnal.journal.paths import find_journals
from regnal.journal.reader import JournalRecord, JournalWindow
from regnal.journal.time_args import parse_time_argument
from regnal.messages.frozen import frozen
lazy from regnal.cli.analysis.filter_hints import print_filter_hints
lazy from regnal.journal.appender import ChainHead
lazy from regnal.journal.peer_attestation import parse_head

EXIT_DAMAGED = 1
EXIT_UNREADABLE = 2
"""Exit status for an unreadable journal. Click also uses 2 for usage errors."""


class JournalNotReadable(click.ClickException):
    exit_code = EXIT_UNREADABLE


def parse_time_option(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> str | None:
    """Parse a time option into the sortable text format that the journal uses."""
    try:
        return None if value is None else read_journal_time(value, wall_clock())
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


def read_journal_time(text: str, now: Microseconds) -> str:
    """Parse a time as `parse_time_argument` does, and print the result on stderr."""
    parsed = parse_time_argument(text, now)
    print_interpretation(text, datetime.fromisoformat(parsed))
    return parsed


def parse_head_options(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> tuple[ChainHead, ...]:
    """Parse journal chain heads in the `number:hash` format that member keys use."""
    heads = []
    for value in values:
        head = parse_head(value)
        if head is None:
            text = f"{value!r} is not a number, a colon and 32 hexadecimal digits"
            raise click.BadParameter(text, context, parameter)
        heads.append(head)
    return tuple(heads)


@frozen
class RecordSelection:
    """A filter for journal records. An empty tuple matches every record."""

    window: JournalWindow
    kinds: tuple[str, ...]
    types: tuple[str, ...]
    actors: tuple[str, ...]
    trace: str | None
    """The trace or message ID to match, or None to match every record."""

    def matches(self, record: JournalRecord) -> bool:
        fields = record.fields
        return (
            (not self.kinds or record.kind in self.kinds)
            and (not self.types or fields.get("type") in self.types)
            and (not self.actors or _source_of(record) in self.actors)
            and (
                self.trace is None
                or self.trace in (fields.get("trace"), fields.get("id"))
            )
        )


def _source_of(record: JournalRecord) -> object:
    """Return the actor of a step, or the sender of a message."""
    return record.fields.get("actor") or record.fields.get("from")


class UnmatchedFilters:
    """The filter values of a selection that no record has had so far."""

    def __init__(self, selection: RecordSelection) -> None:
        self._wanted = {
            "--kind": selection.kinds,
            "--type": selection.types,
            "--actor": selection.actors,
        }
        self._seen: dict[str, set[str]] = {option: set() for option in self._wanted}

    def note(self, record: JournalRecord) -> None:
        values = (record.kind, record.fields.get("type"), _source_of(record))
        for seen, value in zip(self._seen.values(), values, strict=True):
            if isinstance(value, str):
                seen.add(value)

    def print_hints(self) -> None:
        for option, seen in self._seen.items():
            print_filter_hints("record", option, self._wanted[option], seen)


directory_argument = click.argument(
    "directory",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    envvar="REGNAL_JOURNAL_DIR",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
full_option = click.option("--full", is_flag=True, help="Do not shorten values.")


def selection_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of `RecordSelection` to a command."""
    for option in reversed(
        (
            click.option(
                "--since",
                callback=parse_time_option,
                metavar="MOMENT",
                help="Only records from this time on.",
            ),
            click.option(
                "--until",
                callback=parse_time_option,
                metavar="MOMENT",
                help="Only records before this time.",
            ),
            click.option(
                "--after",
                type=int,
                default=0,
                help="Only records with a higher number.",
            ),
            click.option(
                "--kind",
                "kinds",
                multiple=True,
                help="Only records of this kind, such as message, step or gap (repeatable).",
            ),
            click.option(
                "--type",
                "types",
                multiple=True,
                help="Only messages of this type (repeatable).",
            ),
            click.option(
                "--actor",
                "actors",
                multiple=True,
                help="Only records from this actor or bridge (repeatable).",
            ),
            click.option(
                "--trace",
                help="Only records with this trace ID (of an incident or request).",
            ),
        )
    ):
        command = option(command)
    return command


def build_selection(
    *,
    since: str | None,
    until: str | None,
    after: int,
    kinds: tuple[str, ...],
    types: tuple[str, ...],
    actors: tuple[str, ...],
    trace: str | None,
) -> RecordSelection:
    """Build a `RecordSelection` from the values of `selection_options`."""
    return RecordSelection(
        JournalWindow(after, since, until), kinds, types, actors, trace
    )


def journals_in(directory: Path) -> Iterator[Path]:
    """Yield the journals in a directory. Raise JournalNotReadable if there are none."""
    is_empty = True
    for journal in find_journals(directory):
        is_empty = False
        yield journal
    if is_empty:
        raise JournalNotReadable(
            f"there is no journal in {directory}; by default it is next to the data "
            "directory, in <data directory>.journal"
        )


def only_journal(directory: Path) -> Path:
    """Return the only journal in a directory. Raise JournalNotReadable if there is not
    exactly one.
    """
    found = list(journals_in(directory))
    if len(found) > 1:
        names = ", ".join(map(str, found))
        raise JournalNotReadable(f"specify one of the journals in it: {names}")
    return found[0]
