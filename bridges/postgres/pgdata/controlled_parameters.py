"""The controlled parameters, which must be equal on all members or are essential for
replication.

Only the dynamic configuration can set them, and Regnal has its own defaults and
minimums for them. They are also passed on the server's command line, so that ALTER
SYSTEM cannot override them (docs/configuration.md).
"""

import logging
from collections.abc import Callable, Iterator, Mapping

from regnal.bridges.postgres.guc.rules import find_rule
from regnal.bridges.postgres.guc.values import (
    CheckedValue,
    as_text,
    check_value,
    parse_boolean,
    parse_number,
)
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

SEGMENT_MB = 16
"""Segment size assumed when converting between `wal_keep_segments` and `wal_keep_size`."""

NOT_ON_COMMAND_LINE = frozenset({"wal_keep_segments", "wal_keep_size"})

NEEDED_BY_STANDBY = {
    "max_connections": "max_connections setting",
    "max_prepared_transactions": "max_prepared_xacts setting",
    "max_locks_per_transaction": "max_locks_per_xact setting",
    "max_worker_processes": "max_worker_processes setting",
    "max_wal_senders": "max_wal_senders setting",
}
"""Parameters that must not be lower on a standby than on its primary, with their
pg_controldata labels (PostgreSQL manual, 27.4.3).
"""


@frozen
class ControlledParameter:
    """A parameter that only the dynamic configuration may set."""

    name: str
    default: str
    is_valid: Callable[[str], bool]
    requirement: str
    """Description of the valid values, for error messages."""

    min_version: int = 0
    end_version: int = 10**9
    """First server version in which this definition no longer applies."""

    def __contains__(self, server_version: int) -> bool:
        return self.min_version <= server_version < self.end_version


def at_least(minimum: int, unit: str = "") -> Callable[[str], bool]:
    """Return a validator for numbers of at least `minimum`. `unit` is the default unit."""

    def check(text: str) -> bool:
        number = parse_number(text, unit)
        return number is not None and number >= minimum

    return check


def _is_boolean(text: str) -> bool:
    return parse_boolean(text) is not None


def _is_true(text: str) -> bool:
    return parse_boolean(text) is True


def _is_wal_level(text: str) -> bool:
    return text.strip().lower() in ("archive", "hot_standby", "replica", "logical")


CONTROLLED = (
    ControlledParameter(
        "wal_level", "replica", _is_wal_level, "hot_standby, replica or logical"
    ),
    ControlledParameter("hot_standby", "on", _is_true, "on"),
    ControlledParameter("max_connections", "100", at_least(25), "at least 25"),
    ControlledParameter("max_wal_senders", "10", at_least(3), "at least 3"),
    ControlledParameter(
        "wal_keep_segments", "8", at_least(1), "at least 1", end_version=130000
    ),
    ControlledParameter(
        "wal_keep_size",
        "128MB",
        at_least(16, "MB"),
        "at least 16MB",
        min_version=130000,
    ),
    ControlledParameter("max_prepared_transactions", "0", at_least(0), "0 or more"),
    ControlledParameter(
        "max_locks_per_transaction",
        "64",
        at_least(32),
        "at least 32",
        end_version=190000,
    ),
    ControlledParameter(
        "max_locks_per_transaction",
        "128",
        at_least(32),
        "at least 32",
        min_version=190000,
    ),
    ControlledParameter("track_commit_timestamp", "off", _is_boolean, "a boolean"),
    ControlledParameter("max_replication_slots", "10", at_least(4), "at least 4"),
    ControlledParameter("max_worker_processes", "8", at_least(2), "at least 2"),
    ControlledParameter("wal_log_hints", "on", _is_boolean, "a boolean"),
)
CONTROLLED_NAMES = frozenset(parameter.name for parameter in CONTROLLED)

SET_BY_OPTIONS = frozenset({"listen_addresses", "port", "cluster_name"})
"""Parameters that are derived from dedicated options, such as `postgresql.listen`."""


def find_invalid_values(
    configured: Mapping[str, object],
) -> Iterator[tuple[str, object, str]]:
    """Yield the name, value and requirement of each invalid controlled parameter,
    regardless of server version. The default would be used instead of such a value.
    """
    controlled = {parameter.name: parameter for parameter in CONTROLLED}
    for name, value in configured.items():
        parameter = controlled.get(name.lower())
        text = as_text(value)
        if parameter and (text is None or not parameter.is_valid(text)):
            yield name, value, parameter.requirement


def controlled_values(
    configured: Mapping[str, object], server_version: int, warnings: list[str]
) -> dict[str, str]:
    """Return the values of all controlled parameters of this version. Problems are
    appended to `warnings`.
    """
    values: dict[str, str] = {}
    converted = {**configured, **_convert_wal_keep(configured, server_version)}
    for parameter in CONTROLLED:
        if server_version not in parameter:
            continue
        value = parameter.default
        if parameter.name in converted:
            checked = _check_controlled(
                parameter, converted[parameter.name], server_version
            )
            value = parameter.default if checked.value is None else checked.value
            if checked.warning is not None:
                warnings.append(f"parameter {parameter.name} {checked.warning}")
        values[parameter.name] = value
    values["wal_level"] = normalize_wal_level(values["wal_level"])
    return values


def _check_controlled(
    parameter: ControlledParameter, configured: object, server_version: int
) -> CheckedValue:
    text = as_text(configured)
    if text is None or not parameter.is_valid(text):
        return CheckedValue(
            None,
            f"is {configured!r}, but must be {parameter.requirement}; using {parameter.default}",
        )
    rule = find_rule(parameter.name, server_version)
    if parameter.name == "wal_level":
        return CheckedValue(text)  # the rules do not list the old names
    return check_value(rule, configured) if rule is not None else CheckedValue(text)


def _convert_wal_keep(
    configured: Mapping[str, object], server_version: int
) -> dict[str, str]:
    """Convert `wal_keep_segments` to `wal_keep_size`, or the reverse, if only the one
    that this version lacks is configured.
    """
    if server_version >= 130000:
        segments = parse_number(str(configured.get("wal_keep_segments", "")), "")
        if segments is not None and "wal_keep_size" not in configured:
            return {"wal_keep_size": f"{round(segments) * SEGMENT_MB}MB"}
    else:
        size = parse_number(str(configured.get("wal_keep_size", "")), "MB")
        if size is not None and "wal_keep_segments" not in configured:
            return {"wal_keep_segments": str((round(size) + 8) // SEGMENT_MB)}
    return {}


def normalize_wal_level(value: str) -> str:
    """Normalize `wal_level`. `archive` and `hot_standby` are old names for `replica`."""
    level = value.strip().lower()
    return "replica" if level in ("archive", "hot_standby") else level


def raise_to_primary_values(
    controlled: Mapping[str, str], fields: Mapping[str, str]
) -> dict[str, str]:
    """Return the controlled values, raised to the primary's values in pg_controldata
    where necessary.

    PostgreSQL refuses to start a standby with lower values. The standby keeps the
    higher value until it is restarted after the primary's value has been lowered
    (REPL-30).
    """
    needed = find_values_below_primary(controlled, fields)
    for name, recorded in needed.items():
        logger.warning(
            "Starting this standby with %s = %s, the primary's value, because the "
            "configured value %s is too low.",
            name,
            recorded,
            controlled[name],
        )
    return {**controlled, **needed}


def find_values_below_primary(
    values: Mapping[str, str], fields: Mapping[str, str]
) -> dict[str, str]:
    """Return the primary's value, from pg_controldata, of each parameter that is too
    low in `values`.
    """
    needed = {}
    for name, label in NEEDED_BY_STANDBY.items():
        recorded = fields.get(label, "")
        number = parse_number(values.get(name, ""), "")
        if number is not None and recorded.isdigit() and int(recorded) > number:
            needed[name] = recorded
    return needed
