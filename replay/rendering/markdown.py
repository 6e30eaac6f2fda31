"""Render an incident report as a Markdown post-mortem that is ready to paste."""

import re
from collections.abc import Iterator

from regnal.messages.control_characters import escape_controls
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.report import Story
from regnal.replay.rendering.outline import ReportSection, Table
from regnal.replay.rendering.postmortem import build_postmortem


def render_markdown(report: Story, *, is_full: bool = False) -> str:
    content = build_postmortem(report, is_full=is_full)
    lines = [
        f"# {_escape(content.title)}",
        "",
        _escape(content.when),
        "",
        f"> {_escape(content.verdict)}",
    ]
    for section in content.sections:
        lines += ["", f"## {_escape(section.title)}", "", *_render_section(section)]
    return "\n".join(lines) + "\n"


def render_causes_table() -> str:
    """Render the table of cause codes with their evidence and remedies."""
    lines = [
        "| code | what happened, and how it shows | remedy |",
        "| --- | --- | --- |",
    ]
    for code, cause in CAUSES.items():
        text, proof, remedy = cause.for_member("_member_")
        lines.append(f"| `{code}` | {text}: {proof} | {remedy} |")
    return "\n".join(lines) + "\n"


def _render_section(section: ReportSection) -> Iterator[str]:
    yield from (f"- {_escape(line)}" for line in section.lines)
    if section.table is not None:
        yield from _render_table(section.table)
    if section.more:
        yield ""
        yield f"_{_escape(section.more)}_"


def _render_table(table: Table) -> Iterator[str]:
    if not table.rows:
        return
    heading = table.heading or [""] * len(table.rows[0])
    yield f"| {' | '.join(map(_escape, heading))} |"
    yield "|" + " --- |" * len(heading)
    for row in table.rows:
        yield f"| {' | '.join(_escape(cell.strip()) for cell in row)} |"


def _escape(text: str) -> str:
    """Escape Markdown syntax and control characters in journal text. An underscore inside
    a word needs no escape.
    """
    return _MARKUP.sub(r"\\\g<0>", escape_controls(" ".join(text.split())))


_MARKUP = re.compile(r"[\\`*\[\]<>|~$]|^[#+-]|(?<![^\W_])_|_(?![^\W_])")
