"""Rewrite Markdown tables that are too wide for a terminal as one block for each row."""

import re
import textwrap

WIDTH = 100
"""The width at which the manual's text is wrapped."""

TABLE = re.compile(r"^\|.*\|\n\|[-| :]+\|\n(?:\|.*\|\n)+", re.MULTILINE)
SEPARATOR = re.compile(r"(?<!\\)\|")


def unfold_wide_tables(markdown: str) -> str:
    """Return the page with each cell of a wide table on its own lines, after its heading."""
    return TABLE.sub(lambda table: _unfold(table[0]), markdown)


def _unfold(table: str) -> str:
    lines = table.splitlines()
    if max(map(len, lines)) <= WIDTH:
        return table
    headings, _, *rows = (SEPARATOR.split(line)[1:-1] for line in lines)
    return "\n".join(
        "".join(
            _format_cell(heading.strip(), cell.strip())
            for heading, cell in zip(headings, row, strict=False)
            if cell.strip()
        )
        for row in rows
    )


def _format_cell(heading: str, cell: str) -> str:
    text = f"{heading}: {cell}" if heading else cell
    wrapped = textwrap.fill(
        text.replace(r"\|", "|"),
        WIDTH,
        subsequent_indent="    ",
        break_long_words=False,
        break_on_hyphens=False,
    )
    return f"{wrapped}\n"
