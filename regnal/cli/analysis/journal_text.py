"""Format journal records as human-readable lines."""

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic_core import to_json

from regnal.events.text import round_floats
from regnal.journal.chain_check import Damage
from regnal.journal.printable import replace_unprintable
from regnal.journal.reader import JournalRecord

MAXIMUM_VALUE_LENGTH = 160
"""The number of characters at which a value is truncated, unless `--full` is given."""

_DISPLAYED_FIELDS = {
    "start": ("member", "scope", "group", "incarnation", "why"),
    "snapshot": ("actor",),
    "gap": ("lost", "why"),
    "tail_cut": ("bytes",),
    "expired": ("first", "last"),
    "seal": ("why",),
}
"""The fields to display for each kind of the journal's own bookkeeping records."""


def format_record(record: JournalRecord, *, is_full: bool) -> str:
    """Return one line with the record's number, time, source, type, repeat count and
    values.
    """
    number = f"~{record.n}" if record.is_held else str(record.n)
    timestamp = record.wall[:-1].replace("T", " ")
    source, label, values = _summarize(record.fields)
    repeats = record.fields.get("repeats")
    if repeats and isinstance(repeats, int):
        label += f" x{repeats + 1}"
    text = " ".join(_format_values(values, is_full=is_full))
    line = f"{number:>8}  {timestamp}  {source:<20}  {label:<32}  {text}"
    return replace_unprintable(line.rstrip())


def format_damage(damage: Damage) -> str:
    return f"{'!':>8}  {damage}"


def _summarize(fields: Mapping[str, Any]) -> tuple[str, str, Mapping[str, Any]]:
    """Return a record's source, its type or rule name, and the values to display."""
    kind = fields["kind"]
    if kind == "message":
        return fields["from"], f"· {fields['type']}", fields["data"]
    if kind == "step":
        values = {"heard": fields["heard"], **fields.get("facts", {})}
        if "said" in fields:
            values["said"] = fields["said"]
        return fields["actor"], f"→ {fields.get('rule') or '(learned)'}", values
    displayed = _DISPLAYED_FIELDS.get(kind)
    values = {
        name: value
        for name, value in fields.items()
        if (
            name in displayed
            if displayed
            else name not in ("n", "hlc", "at", "kind", "hash")
        )
    }
    return "journal", f"# {kind}", values


def _format_values(values: Mapping[str, Any], *, is_full: bool) -> Iterator[str]:
    for name, value in values.items():
        shown = value if is_full else round_floats(value)
        is_plain = isinstance(shown, str) and shown.isprintable()
        text = shown if is_plain else to_json(shown).decode()
        if not is_full and len(text) > MAXIMUM_VALUE_LENGTH:
            text = f"{text[:MAXIMUM_VALUE_LENGTH]}…"
        yield f"{name}={text}"
