"""Display helpers for events: their severity, and their fields as text."""

from collections.abc import Iterator, Mapping
from typing import Any, Literal, TypeAlias

from pydantic_core import to_json

from regnal.events.base import EventName

LONGEST_VALUE = 160
"""Maximum number of characters shown for a value."""

EventSeverity: TypeAlias = Literal["bad", "doubtful", "good", "plain"]

_ERROR_EVENTS = (
    "failover.started",
    "leader.lost",
    "service.interrupted",
    "postgres.crashed",
    "postgres.diverged",
    "postgres.operation_failed",
    "member.fenced",
    "switchover.failed",
    "upgrade.abandoned",
    "dcs.lost",
    "journal.gap",
)
_WARNING_EVENTS = (
    "leader.suspected",
    "replication.interrupted",
    "guard.failed",
    "watchdog.failed",
    "configuration.rejected",
    "switchover.refused",
    "upgrade.undo_requested",
    "upgrade.undone",
    "slot.refused",
    "member.left",
    "pause.changed",
    "incident.opened",
)
_SUCCESS_EVENTS = (
    "failover.completed",
    "failover.averted",
    "switchover.completed",
    "upgrade.committed",
    "upgrade.finished",
    "leader.elected",
    "leader.recovered",
    "postgres.promoted",
    "incident.settled",
    "dcs.back",
)


def severity_of(name: EventName) -> EventSeverity:
    if name in _ERROR_EVENTS:
        return "bad"
    if name in _WARNING_EVENTS:
        return "doubtful"
    return "good" if name in _SUCCESS_EVENTS else "plain"


def format_values(data: Mapping[str, Any], subject: str) -> Iterator[str]:
    """Yield `name=value` for each field that has a value. Skip values equal to
    `subject`, which the caller has already printed.
    """
    for name, value in data.items():
        if value is None or value == subject or value == []:
            continue
        text = (
            value if isinstance(value, str) else to_json(round_floats(value)).decode()
        )
        if len(text) > LONGEST_VALUE:
            text = f"{text[:LONGEST_VALUE]}…"
        # Escape control characters, so that a value cannot break the line or control
        # the terminal.
        yield f"{name}={_escape(text)}"


def round_floats(value: Any) -> Any:
    """Round the floats in a JSON value to three decimals, which for seconds is
    milliseconds.
    """
    match value:
        case float():
            return round(value, 3)
        case dict():
            return {name: round_floats(inner) for name, inner in value.items()}
        case list():
            return [round_floats(inner) for inner in value]
    return value


def _escape(text: str) -> str:
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)
