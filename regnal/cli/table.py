"""Table output for regnalctl: with borders for people, and as TSV, JSON or YAML for
programs.

The layouts are compatible with scripts that were written for patronictl.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple
from unicodedata import combining, east_asian_width

import click
import yaml

from regnal.messages.control_characters import escape_controls

Format = Literal["pretty", "tsv", "json", "yaml", "yml"]
FORMATS: tuple[Format, ...] = ("pretty", "tsv", "json", "yaml", "yml")

Row = Mapping[str, Any]
"""A table row, which maps column keys to values. A missing key or None is an empty
cell.
"""


class Column(NamedTuple):
    key: str
    """The key of this column's values in each row."""

    heading: str
    """The column heading in TSV output."""

    title: str
    """The column heading in the bordered table. It need not be unique."""

    align_right: bool = False


def column(
    key: str, *, heading: str = "", title: str = "", align_right: bool = False
) -> Column:
    heading = heading or key
    return Column(key, heading, title or heading, align_right)


def print_table(
    columns: Sequence[Column],
    rows: Sequence[Row],
    output: Format,
    *,
    title: str | None = None,
) -> None:
    """Print the rows in the requested format. `title` appears in the top border of a
    bordered table.
    """
    text = format_table(columns, rows, output, title=title)
    click.echo(text)


def format_table(
    columns: Sequence[Column],
    rows: Sequence[Row],
    output: Format,
    *,
    title: str | None = None,
) -> str:
    match output:
        case "pretty":
            return format_bordered(columns, rows, title)
        case "tsv":
            return format_tsv(columns, rows)
        case "json":
            return json.dumps([_without_none(row) for row in rows], default=str)
        case "yaml" | "yml":
            return yaml_text([_without_none(row) for row in rows])


def _without_none(row: Row) -> dict[str, Any]:
    """Return the row without its None values."""
    return {key: value for key, value in row.items() if value is not None}


_UNLIMITED = 1 << 30


def yaml_text(value: Any) -> str:
    """Format a value as block-style YAML with sorted keys, as `show-config` prints it."""
    return yaml.dump(
        value,
        Dumper=getattr(yaml, "CSafeDumper", yaml.SafeDumper),
        default_flow_style=False,
        encoding=None,
        allow_unicode=True,
        width=200,
    )


def yaml_flow(value: Any) -> str:
    """Format a value as one line of YAML, such as `{clonefrom: true, number: 5}`."""
    return yaml.dump(
        value,
        Dumper=getattr(yaml, "CSafeDumper", yaml.SafeDumper),
        default_flow_style=True,
        encoding=None,
        allow_unicode=True,
        width=_UNLIMITED,
    ).strip()


def format_tsv(columns: Sequence[Column], rows: Sequence[Row]) -> str:
    """Format the rows as TSV with a heading line. Newlines in a value become commas, and
    other control characters are escaped.
    """
    lines = ["\t".join(_one_line(one.heading) for one in columns)]
    lines += ["\t".join(_one_line(row.get(one.key)) for one in columns) for row in rows]
    return "\n".join(lines)


def _one_line(value: Any) -> str:
    if isinstance(value, Mapping):
        value = yaml_flow(dict(value))
    return _cell_text(value).replace("\n", ", ")


def _cell_text(value: Any) -> str:
    return "" if value is None else escape_controls(str(value), keep="\n")


def format_bordered(
    columns: Sequence[Column], rows: Sequence[Row], title: str | None
) -> str:
    """Format the rows as a table with borders.

    If any cell has several lines, a horizontal rule follows every row.
    """
    titles = [escape_controls(one.title) for one in columns]
    cells = [[_lines(row.get(one.key)) for one in columns] for row in rows]
    widths = [
        max([_width(heading)] + [_width(line) for row in cells for line in row[index]])
        for index, heading in enumerate(titles)
    ]
    rule = "+" + "+".join("-" * (width + 2) for width in widths) + "+"
    ruled = any(len(cell) > 1 for row in cells for cell in row)
    text = [_top_border(rule, title), _line(widths, columns, titles), rule]
    for number, row in enumerate(cells):
        text += _row_lines(widths, columns, row)
        if ruled or number == len(cells) - 1:
            text.append(rule)
    if not cells:
        text.append(rule)
    return "\n".join(text)


def _top_border(rule: str, title: str | None) -> str:
    """Return the top border with the title embedded, truncated to fit."""
    if title is None:
        return rule
    inner = f" {escape_controls(title)} "[: len(rule) - 2]
    return "+" + inner + rule[len(inner) + 1 :]


def _lines(value: Any) -> list[str]:
    if isinstance(value, Mapping):
        value = yaml_text(dict(value)).strip()
    return _cell_text(value).splitlines() or [""]


def _row_lines(
    widths: Sequence[int], columns: Sequence[Column], row: Sequence[Sequence[str]]
) -> list[str]:
    height = max(len(cell) for cell in row)
    return [
        _line(widths, columns, [cell[n] if n < len(cell) else "" for cell in row])
        for n in range(height)
    ]


def _line(
    widths: Sequence[int], columns: Sequence[Column], cells: Sequence[str]
) -> str:
    return (
        "|"
        + "|".join(
            f" {_pad(cell, width, one.align_right)} "
            for width, one, cell in zip(widths, columns, cells, strict=True)
        )
        + "|"
    )


def _pad(text: str, width: int, align_right: bool) -> str:
    blanks = " " * (width - _width(text))
    return blanks + text if align_right else text + blanks


def _width(text: str) -> int:
    """Return the width of the text on a terminal, where wide East Asian characters take
    two columns.
    """
    if text.isascii():
        return len(text)
    return sum(
        0 if combining(one) else 2 if east_asian_width(one) in "WF" else 1
        for one in text
    )
