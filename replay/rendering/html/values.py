"""Render values as HTML: times, durations, nested tables of facts, and shell commands."""

import json
import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from regnal.messages.base import Seconds, format_lsn
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.message_text import BOOT_CLOCK_FIELDS, describe_reason
from regnal.replay.explain.report import Reference, Timestamp
from regnal.replay.rendering.html.markup import Content, Markup, join, tag

MAX_TABLE_DEPTH = 6
"""Maximum nesting depth of tables. Deeper values are shown as JSON."""

MAX_TABLE_COLUMNS = 12
"""Maximum number of columns for a list of records. With more, each record gets its own
table.
"""

MIN_UNIX_TIME: Timestamp = 1e9
"""Smallest plausible Unix time. A smaller value is a boot clock reading."""

UNITS = ((86400, "d", 3600, "h"), (3600, "h", 60, "min"), (60, "min", 1, "s"))
"""Duration units as (seconds, name, seconds of the next smaller unit, its name)."""


def render_time(timestamp: Timestamp, *, with_date: bool = False) -> Markup:
    """Render a time of day in UTC, which the page's script can convert to local time."""
    text = format_clock(timestamp, with_date=with_date)
    return tag(
        "time", text, datetime=_iso(timestamp), class_="dated" if with_date else None
    )


def format_offset(seconds: Seconds) -> str:
    """Format a signed offset from the start of the outage, such as `+16.838`."""
    return f"{round(seconds, 3) + 0.0:+.3f}"  # never -0.000


def format_duration(seconds: Seconds) -> str:
    """Format a duration, such as `0.23 s`, `4 min 05 s` or `2 h 10 min`."""
    if seconds < 60:
        return f"{seconds:.2f} s" if seconds >= 0.01 else f"{seconds * 1000:.1g} ms"
    size, unit, smaller, name = next(one for one in UNITS if seconds >= one[0])
    whole, rest = divmod(round(seconds), size)
    return f"{whole} {unit} {rest // smaller:02} {name}"


def render_show_command(at: Reference) -> Markup:
    """Render the shell command that prints the referenced journal record or log line."""
    if at.log:
        # With -f, zcat also prints an uncompressed file.
        line = f"zcat -f {shlex.quote(at.log)} | sed -n {at.record}p"
        return tag("code", line, class_="command")
    # Quote the name, because a malicious member name could inject shell commands when
    # pasted.
    journal = shlex.quote(f"{at.member}.journal")
    after = max(at.record - 1, 0)
    return tag(
        "code", f"regnal journal show {journal} --after {after} -n 1", class_="command"
    )


def render_facts(facts: Mapping[str, Any]) -> Markup:
    """Render facts as a table of names and values, with nested tables for structured
    values.
    """
    return _render_mapping(facts, depth=1)


def _render_mapping(facts: Mapping[str, Any], depth: int) -> Markup:
    return tag(
        "table",
        tag(
            "tbody",
            (
                tag(
                    "tr",
                    tag("th", _to_label(name), scope="row"),
                    tag("td", _render_value(name, value, depth)),
                )
                for name, value in facts.items()
            ),
        ),
        class_="facts",
    )


def _render_value(name: str, value: Any, depth: int) -> Content:
    if isinstance(value, dict | list) and depth >= MAX_TABLE_DEPTH:
        return tag("code", json.dumps(value))
    if isinstance(value, dict):
        if "code" in value and set(value) <= {"code", "parameters", "kind"}:
            return join(describe_reason(value), " ", tag("small", str(value["code"])))
        return _render_mapping(value, depth + 1) if value else "none"
    if isinstance(value, list):
        return _render_list(name, value, depth)
    return _render_scalar(name, value)


def _render_list(name: str, values: Sequence[Any], depth: int) -> Content:
    if not values:
        return "none"
    if not any(isinstance(one, dict | list) for one in values):
        return [", ".join(map(str, values))]
    columns = list(
        dict.fromkeys(key for one in values if isinstance(one, dict) for key in one)
    )
    if (
        all(isinstance(one, dict) for one in values)
        and len(columns) <= MAX_TABLE_COLUMNS
    ):
        return _render_grid(columns, values, depth + 1)
    return tag("ol", (tag("li", _render_value(name, one, depth + 1)) for one in values))


def _render_grid(
    columns: Sequence[str], rows: Sequence[Mapping[str, Any]], depth: int
) -> Markup:
    """Render a list of similar records, such as the members' responses, as one table."""
    return tag(
        "table",
        tag(
            "thead",
            tag("tr", (tag("th", _to_label(one), scope="col") for one in columns)),
        ),
        tag(
            "tbody",
            (
                tag(
                    "tr",
                    (
                        tag(
                            "td",
                            _render_value(one, row[one], depth) if one in row else "",
                        )
                        for one in columns
                    ),
                )
                for row in rows
            ),
        ),
        class_="facts grid",
    )


def _render_scalar(name: str, value: Any) -> Content:
    match value:
        case None:
            return tag("small", "none")
        case bool():
            return "yes" if value else "no"
        case int() if name == "position" or name.endswith("lsn"):
            return join(format_lsn(value), " ", tag("small", str(value)))
        case float() if name in BOOT_CLOCK_FIELDS or name.endswith("_at"):
            if value >= MIN_UNIX_TIME:
                return render_time(value)
            return join(f"{value:.3f} ", tag("small", "s, boot clock"))
        case float():
            return f"{value:.6f}".rstrip("0").rstrip(".")
        case _:
            return str(value)


def _to_label(name: str) -> str:
    return name.replace("_", " ")


def _iso(timestamp: Timestamp) -> str | None:
    """Return the time in ISO 8601 format, or None if it is out of range."""
    try:
        text = datetime.fromtimestamp(timestamp, UTC).isoformat(timespec="milliseconds")
    except ValueError, OverflowError, OSError:
        return None
    return text.replace("+00:00", "Z")
