"""Operations on the model's values: interning, shifting in time, and renaming members.

Actors receive time only as data, and only compare timestamps. Every state is therefore
stored as if the current time were `NOW`; when time advances, the timestamps in the
state move into the past instead. Two states that differ only in when they were reached
are then equal.
"""

from dataclasses import dataclass, fields, is_dataclass
from functools import cache
from typing import Any

from regnal.messages.base import Value
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.postgres import ControlData, PostgresStatus
from regnal.messages.settings import Settings

NOW = 1000.0
"""The fixed current time of the model."""

DURATION_FIELDS = frozenset(
    {
        "after",
        "device_timeout",
        "hand_over_took",
        "reset_after",
        "silent_for",
        "store_latency",
        "takeover_after",
        "timeout",
        "took",
        "ttl",
        "watchdog_timeout",
    }
)
"""Float fields of actor states that hold durations rather than timestamps."""

ACCUMULATED_DURATIONS = frozenset({"lasted"})
"""Duration fields that grow for as long as a fault lasts. Like ages, they are limited to
`DEFAULT_AGE_CAP`, because the number of states would otherwise be infinite.
"""

MESSAGE_INSTANTS = frozenset(
    {
        "at",
        "deadline",
        "valid_until",
        "not_after",
        "asked_at",
        "due_at",
        "until",
        "lease_until",
        "write_until",
        "last_beat_at",
    }
)
"""Message fields that hold timestamps."""

TIMELESS: tuple[type[Value], ...] = (
    ClusterView,
    PostgresStatus,
    ControlData,
    Settings,
)
"""Large value types that contain no timestamp, and are skipped when time is shifted."""

AGE_CAPS: dict[str, float] = {
    "retry_at": 0,
    "stand_back_until": 0,
    "start_by": 0,
    "may_try_at": 0,
    "poll_at": 0,
    "must_lead_by": 0,
    "ask_again_at": 0,
    "answer_by": 0,
    "first_standbys_by": 0,
    "report_at": 0,
    "wake_at": 0,
    "until": 0,
    "lease_until": 0,
    "armed_until": 0,
    "look_until": 0,
    "reconnect_until": 0,
    "rest_until": 0,
    "promised_until": 0,
    "leader_gone_at": 0,
    "suspicious_since": 0,
    "store_lost_at": 0,
    "local_wait_since": 1,
    "looked_at": 2,
    "peers_at": 4,
    "crashed_at": 3,
    "noticed_at": 5,
    "handed_at": 6,
    "waits_since": 6,
    "heartbeat_at": 11,
    "touched_at": 11,
    "key_written_at": 11,
}
"""For each timestamp field, the age in seconds beyond which its exact value no longer
matters.

The age is 0 for a deadline, where it matters only whether it has passed, and for a
timestamp that is only tested for presence. Any other value exceeds the longest duration
with which the rules compare that field's age.
"""

DEFAULT_AGE_CAP = 40.0
"""The age cap for all other timestamp fields. It exceeds the sum of COMPARE_AGAIN_AFTER
and STREAM_TIMEOUT.
"""

ROUNDED_UP = frozenset(
    {
        "retry_at",
        "stand_back_until",
        "poll_at",
        "may_try_at",
        "look_until",
        "ask_again_at",
        "first_standbys_by",
    }
)
"""Deadlines that can be fractional. They are rounded up, because the model advances in
whole seconds.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Token[T]:
    """An interned value, which is compared and hashed by identity in constant time."""

    number: int
    value: T


class TokenTable:
    """The interning table, which holds one token for each distinct value seen."""

    def __init__(self) -> None:
        self._tokens: dict[Any, Token[Any]] = {}

    def intern[T](self, value: T) -> Token[T]:
        token = self._tokens.get(value)
        if token is None:
            token = self._tokens[value] = Token(len(self._tokens), value)
        return token


def shift_time[T](value: T, seconds: float) -> T:
    """Return the value as it appears `seconds` later, with its timestamps shifted into
    the past.
    """
    return _shift(value, seconds)  # type: ignore[no-any-return]


def _shift(value: Any, seconds: float) -> Any:
    """Shift the timestamps in `value`. A message or dataclass in which none changes is
    returned as the same object.
    """
    if isinstance(value, TIMELESS):
        return value
    if isinstance(value, Value):
        return _shift_message(value, seconds)
    if isinstance(value, tuple):
        return tuple(_shift(one, seconds) for one in value)
    kind: type = type(value)
    changed = {}
    for name in _shiftable_fields(kind):
        old = getattr(value, name)
        if type(old) in _PLAIN:
            continue
        if isinstance(old, float):
            new = (
                min(old, DEFAULT_AGE_CAP)
                if name in ACCUMULATED_DURATIONS
                else _shift_instant(old, seconds, name)
            )
            if new != old:
                changed[name] = new
        elif old != () and (new := _shift(old, seconds)) is not old:
            changed[name] = new
    return replace(value, **changed) if changed else value


_PLAIN = frozenset({type(None), bool, int, str, *TIMELESS})


@cache
def _field_names(kind: type) -> tuple[str, ...]:
    if issubclass(kind, Value):
        return tuple(kind.model_fields)
    return tuple(one.name for one in fields(kind)) if is_dataclass(kind) else ()


@cache
def _shiftable_fields(kind: type) -> tuple[str, ...]:
    return tuple(name for name in _field_names(kind) if name not in DURATION_FIELDS)


def _shift_message(value: Value, seconds: float) -> Value:
    changed: dict[str, Any] = {}
    kind: type = type(value)
    for name in _field_names(kind):
        old = getattr(value, name)
        if name in MESSAGE_INSTANTS and isinstance(old, float | int):
            changed[name] = _shift_instant(float(old), seconds, name)
        elif isinstance(old, Value | tuple):
            new = _shift(old, seconds)
            if new != old:
                changed[name] = new
    return value.model_copy(update=changed) if changed else value


def _shift_instant(instant: float, seconds: float, name: str) -> float:
    shifted = instant - seconds
    if shifted > NOW:
        return float(-(-shifted // 1)) if name in ROUNDED_UP else shifted
    return max(shifted, NOW - AGE_CAPS.get(name, DEFAULT_AGE_CAP))


RenamedParts = dict[int, tuple[Any, Any]]
"""Maps the `id` of an object to that object, which keeps the id valid, and its renamed copy."""


def rename_members[T](
    value: T, names: dict[str, str], parts: RenamedParts | None = None
) -> T:
    """Return the value with its members renamed. Collections that were sorted by name
    are sorted again.

    Successive states share most of their parts. Calls with the same `names` can therefore
    share `parts`, so that each part is renamed only once.
    """
    if all(old == new for old, new in names.items()):
        return value
    return _rename(value, names, {} if parts is None else parts)  # type: ignore[no-any-return]


_NAMELESS = frozenset({type(None), bool, int, float})


def _rename(value: Any, names: dict[str, str], parts: RenamedParts) -> Any:
    if type(value) in _NAMELESS:
        return value
    found = parts.get(id(value))
    if found is None:
        found = parts[id(value)] = value, _rename_contents(value, names, parts)
    return found[1]


def _rename_contents(value: Any, names: dict[str, str], parts: RenamedParts) -> Any:
    if isinstance(value, str):
        text = _rename_in_text(value, names)
        return value if text == value else text
    if isinstance(value, tuple):
        others = [_rename(one, names, parts) for one in value]
        if hasattr(value, "_fields"):
            return type(value)(*others)
        return _restore_order(value, tuple(others))
    if isinstance(value, frozenset):
        return frozenset(_rename(one, names, parts) for one in value)
    kind: type = type(value)
    changed = {}
    for name in _field_names(kind):
        old = getattr(value, name)
        if (new := _rename(old, names, parts)) is not old:
            changed[name] = new
    if not changed:
        return value
    if isinstance(value, Value):
        return value.model_copy(update=changed)
    return replace(value, **changed)


def _rename_in_text(text: str, names: dict[str, str]) -> str:
    for index, old in enumerate(names):
        text = text.replace(old, f"\0{index}")
    for index, new in enumerate(names.values()):
        text = text.replace(f"\0{index}", new)
    return text


def _restore_order(before: tuple[Any, ...], after: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the renamed items `after`, sorted by member name if the original items
    `before` were sorted that way.
    """
    old = [_name_of(one) for one in before]
    if len(old) < 2 or None in old or old != sorted(old, key=str):
        return after
    return tuple(sorted(after, key=lambda one: str(_name_of(one))))


def _name_of(value: Any) -> str | None:
    if isinstance(value, str):
        return value
    for field in ("name", "application_name"):
        name = getattr(value, field, None)
        if isinstance(name, str):
            return name
    return None
