"""`regnal journal`: read, follow, verify and export members' journals."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
from pydantic_core import to_json

from regnal.cli.analysis.journal_admin import (
    export_command,
    unpack_command,
    verify_command,
)
from regnal.cli.analysis.journal_filter import (
    UnmatchedFilters,
    build_selection,
    directory_argument,
    full_option,
    journals_in,
    json_option,
    only_journal,
    selection_options,
)
from regnal.cli.analysis.journal_text import format_damage, format_record
from regnal.cli.analysis.sources import (
    SOURCES_HELP,
    SourceOptions,
    citus_group_option,
    config_option,
    insecure_option,
    open_sources,
    print_source_warnings,
    sources_argument,
)
from regnal.cli.table import column, format_bordered
from regnal.journal.chain_check import Damage
from regnal.journal.encoding import masked_line
from regnal.journal.following import follow_directory
from regnal.journal.paths import Segment, list_segments
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.journal.segment_input import first_record, open_segment
from regnal.journal.tail import read_tail
from regnal.messages.base import Seconds

POLL_INTERVAL: Seconds = 0.2
"""Polling interval for new records. It affects only the display."""


@click.group("journal")
def journal_command() -> None:
    """Read, verify and export journals.

    DIRECTORY is a member's journal (journal.dir, by default next to the data directory)
    or a directory that contains several. It defaults to REGNAL_JOURNAL_DIR. PLACE is
    such a directory, a bundle, the REST API of a running cluster, or a NATS stream.

    Times are in UTC unless they include a time zone. 90s, 10m, 2h and 1d mean that long
    ago. A journal can be read while the daemon is writing it.
    """


@journal_command.command("ls")
@directory_argument
@json_option
def ls_command(directory: Path, as_json: bool) -> None:
    """List the segments of the journals.

    \b
    Example:
      regnal journal ls /var/lib/postgresql/15/main.journal
    """
    rows = [row for journal in journals_in(directory) for row in _segment_rows(journal)]
    if as_json:
        click.echo(to_json(rows, indent=2))
        return
    click.echo(format_bordered(_SEGMENT_COLUMNS, rows, None))


@journal_command.command("show", epilog=SOURCES_HELP)
@sources_argument
@citus_group_option
@config_option
@insecure_option
@selection_options
@click.option(
    "-n", "--lines", type=click.IntRange(min=1), help="Print at most this many records."
)
@full_option
@json_option
def show_command(
    places: tuple[str, ...],
    config_file: Path | None,
    insecure: bool,
    group: int | None,
    lines: int | None,
    full: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Print records, oldest first, one member after another.

    A record number that starts with ~ is provisional. It marks a repeated routine
    record that the writer is holding back, and can change when the record is written.

    \b
    Examples:
      regnal journal show DIR --since 10m
      regnal journal show DIR --kind step --actor election --full
      regnal journal show DIR --type leader_acquired --type postgres_promoted --json
      regnal journal show http://127.0.0.1:8008 --since 10m --kind step
    """
    selection = build_selection(**options)
    window = selection.window
    sources = SourceOptions(
        places, window.since, window.until, config_file, insecure, group
    )
    remaining, unmatched = lines, UnmatchedFilters(selection)
    with open_sources(sources, every=True) as case:
        print_source_warnings(case)
        for journal in case.journals:
            for item in scan(journal.directory, window, with_held=True):
                if isinstance(item, JournalRecord):
                    unmatched.note(item)
                    if not selection.matches(item):
                        continue
                _print(item, as_json=as_json, is_full=full)
                if remaining is not None and isinstance(item, JournalRecord):
                    remaining -= 1
                    if remaining == 0:
                        return
    unmatched.print_hints()


@journal_command.command("tail")
@directory_argument
@selection_options
@click.option(
    "-n", "--lines", type=click.IntRange(min=0), default=20, show_default=True
)
@click.option(
    "-f",
    "--follow",
    "is_followed",
    is_flag=True,
    help="Keep printing new records as they are written.",
)
@full_option
@json_option
def tail_command(
    directory: Path,
    lines: int,
    is_followed: bool,
    full: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Print the last records, and with -f each new one.

    \b
    Examples:
      regnal journal tail DIR -n 50
      regnal journal tail DIR -f --actor election
    """
    selection = build_selection(**options)
    journal = only_journal(directory)
    last: list[JournalRecord | Damage] = []
    position, unmatched = 0, UnmatchedFilters(selection)
    for item in scan(journal, selection.window, with_held=not is_followed):
        if isinstance(item, JournalRecord):
            position = item.n
            unmatched.note(item)
            if not selection.matches(item):
                continue
        last = [*last, item][-lines:] if lines else []
    for item in last:
        _print(item, as_json=as_json, is_full=full)
    unmatched.print_hints()
    if is_followed:
        window = selection.window._replace(after=max(position, selection.window.after))
        for item in _follow(journal, window):
            if isinstance(item, Damage) or selection.matches(item):
                _print(item, as_json=as_json, is_full=full)


_SEGMENT_COLUMNS = (
    column("member", title="Member"),
    column("first", title="First record", align_right=True),
    column("begun", title="Begun (UTC)"),
    column("bytes", title="Bytes", align_right=True),
    column("state", title="State"),
    column("file", title="File"),
)


def _segment_rows(journal: Path) -> Iterator[dict[str, Any]]:
    for segment in list_segments(journal):
        start_record = first_record(segment)
        state = _state(segment)
        yield {
            "member": start_record.get("member", "?"),
            "first": segment.first,
            "begun": str(start_record.get("hlc", "?"))
            .partition("Z")[0]
            .replace("T", " "),
            "bytes": _size(segment),
            "state": f"{state}, pinned" if segment.pin.exists() else state,
            "file": str(segment.path),
        }


def _size(segment: Segment) -> int | str:
    try:
        return segment.path.stat().st_size
    except OSError:
        return "?"


def _state(segment: Segment) -> str:
    if segment.is_compressed:
        return "compressed"
    try:
        open_segment(segment).close()  # raises OSError if it is unreadable
        return "sealed" if read_tail(segment).kind == "seal" else "open"
    except OSError:
        return "unreadable"


def _follow(journal: Path, window: JournalWindow) -> Iterator[JournalRecord | Damage]:
    for item in follow_directory(journal, window):
        if isinstance(item, int):
            time.sleep(POLL_INTERVAL)
        else:
            yield item


def _print(item: JournalRecord | Damage, *, as_json: bool, is_full: bool) -> None:
    if isinstance(item, Damage):
        # Report damage on standard error, so that the output of --json contains only
        # records.
        click.echo(format_damage(item), err=True)
    elif as_json:
        click.echo(masked_line(item.line), nl=False)
    else:
        click.echo(format_record(item, is_full=is_full))


for _command in (verify_command, export_command, unpack_command):
    journal_command.add_command(_command)
