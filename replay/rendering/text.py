"""Render an incident report as text for a terminal."""

import textwrap
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from regnal.messages.control_characters import escape_controls
from regnal.messages.incidents import format_outage_duration
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.report import IncidentTold, Story
from regnal.replay.explain.report_builder import OUTAGE_KINDS
from regnal.replay.rendering.outline import KINDS, ReportSection, Table, build_outline
from regnal.replay.rendering.summary import build_summary

Style = Callable[[str, str], str]
"""A function that styles text as `heading`, `bad`, `good` or `dim`, or leaves it
unchanged.
"""

MAX_WIDTH = 200
"""Maximum line width in columns. Longer lines are not easier to read."""


def plain(text: str, kind: str) -> str:
    """Return the text unstyled, for output to files and pipes."""
    return text


def render_text(
    report: Story, *, width: int, style: Style = plain, is_full: bool = False
) -> str:
    """Render the short report, or the full one if `is_full`, wrapped to `width`
    columns.
    """
    content = build_outline(report, is_full=True) if is_full else build_summary(report)
    width = min(width, MAX_WIDTH)
    kind = "bad" if report.weight == "outage" else "heading"
    when = (style(line, "dim") for line in _wrap(content.when, width))
    lines = [style(escape_controls(content.title), kind), *when, ""]
    lines += [style(line, kind) for line in _wrap(content.verdict, width)]
    for section in content.sections:
        lines += ["", style(escape_controls(section.title.upper()), "heading")]
        lines += _render_section(section, width, style)
    return "\n".join(lines)


def render_incident_list(
    incidents: Sequence[IncidentTold],
    *,
    width: int,
    style: Style = plain,
    is_full: bool = False,
) -> str:
    """Render the incident list, with a heading line and a summary for each incident.

    The incidents that `regnalctl incidents --all` also lists come first. Routine events
    are only counted, unless `is_full`. An entry has the same number in both forms.
    """
    major: list[str] = []
    minor: list[str] = []
    omitted = 0
    for number, one in enumerate(incidents, 1):
        if one.kind in MAJOR_KINDS or one.recorded_as or one.weight == "outage":
            major += _render_entry(number, one, width, style)
        elif is_full or one.weight != "notice":
            minor += _render_entry(number, one, width, style)
        else:
            omitted += 1
    if not major and not minor:
        major = ["There is no incident in these journals."]
    if major and minor:
        major += ["", style("Other events:", "heading")]
    count = "1 routine event is" if omitted == 1 else f"{omitted} routine events are"
    footer = ["", style(f"{count} not shown; add --full to list all.", "dim")]
    return "\n".join([*major, *minor, *(footer if omitted else ())])


MAJOR_KINDS = (*OUTAGE_KINDS, "standby_leader_changed")
"""The incident kinds in which a primary stopped accepting writes, or a leader was lost."""


def _render_entry(
    number: int, one: IncidentTold, width: int, style: Style
) -> Iterator[str]:
    kind = {"outage": "bad", "degraded": "heading"}.get(one.weight, "dim")
    outage = ""
    if one.outage and not one.has_caveats:
        length = format_outage_duration(one.outage, one.outage_accuracy)
        outage = f"  no writes for {length}"
    state = "" if one.acknowledged_by is None else "  acknowledged"
    group = "" if one.group is None else f"group {one.group}  "
    started = one.began if one.outage_began is None else one.outage_began
    yield (
        f"{number:4}  {format_clock(started, with_date=True)[:-4]}  {group}"
        + style(escape_controls(f"{one.name:<22} {one.cause:<24}"), kind)
        + f" {KINDS.get(one.kind, one.kind)}{outage}{state}"
    )
    others = ", ".join(name for name in one.recorded_as if name != one.name)
    yield from _wrap(
        f"{one.sentence} (recorded as {others})" if others else one.sentence,
        min(width, MAX_WIDTH),
        initial_indent=" " * 6,
        subsequent_indent=" " * 6,
        break_on_hyphens=False,
    )


def _render_section(section: ReportSection, width: int, style: Style) -> Iterator[str]:
    for line in section.lines:
        yield from _wrap(line, width, initial_indent="  ", subsequent_indent="    ")
    if section.table is not None:
        yield from _render_table(section.table, width, style)
    if section.more:
        yield style(f"  {escape_controls(section.more)}", "dim")


def _render_table(table: Table, width: int, style: Style) -> Iterator[str]:
    """Yield the table's lines with aligned columns, wrapping the last column."""
    headings = [table.heading] if table.heading else []
    rows = [
        [escape_controls(cell.replace("\n", " ")) for cell in row]
        for row in (*headings, *table.rows)
    ]
    if not rows:
        return
    widths = [max(len(row[index]) for row in rows) for index in range(len(rows[0]) - 1)]
    for number, row in enumerate(rows):
        *cells, last = row
        head = "  " + "".join(
            f"{cell:<{size}}  " for cell, size in zip(cells, widths, strict=True)
        )
        available = max(width - len(head), 30)
        wrapped = _wrap(last, available) or [""]
        first = f"{head}{wrapped[0]}".rstrip()
        is_heading = bool(table.heading) and number == 0
        yield style(first, "dim") if is_heading else first
        for line in wrapped[1:]:
            yield " " * len(head) + line


def _wrap(text: str, width: int, **options: Any) -> list[str]:
    return textwrap.wrap(escape_controls(text, keep="\n"), width, **options)
