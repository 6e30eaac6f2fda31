"""Find the likely mistakes in a change of the dynamic configuration.

Unlike the problems in `dynamic_validation`, these do not reject the change: another
version of Regnal or PostgreSQL might know the option.
"""

import difflib
import json
from collections.abc import Iterator, Mapping
from typing import Any

from regnal.bridges.postgres.guc.restart_required import (
    RESTART_REQUIRED,
    RESTART_REQUIRED_BEFORE,
)
from regnal.bridges.postgres.guc.rules import load_rules
from regnal.bridges.postgres.guc.values import (
    as_text,
    check_value,
    parse_boolean,
    parse_number,
)
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    CONTROLLED,
    normalize_wal_level,
)
from regnal.bridges.postgres.pgdata.parameters import NOT_SETTABLE
from regnal.bridges.schema.types import Section
from regnal.configuration.dynamic import SOURCE, check_dynamic
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.schema import DYNAMIC_SCHEMA
from regnal.configuration.timers import ClusterTimings, adjust_timings
from regnal.configuration.validation import with_defaults
from regnal.messages.base import JsonText

MAX_WARNINGS = 20
"""The limit that keeps the search for similar names short in a large document."""

_PARAMETERS = "postgresql.parameters"
_STANDBY_NAMES = "synchronous_standby_names"

_TIMING_OPTIONS = (
    *("ttl", "loop_wait", "retry_timeout"),
    *("takeover_after", "synchronous_mode", "synchronous_mode_strict"),
    "synchronous_cross_site",
)


def dynamic_configuration_warnings(
    current: JsonText | None, submitted: JsonText, is_patch: bool
) -> list[str]:
    """Return the warnings about the options that `submitted` adds or changes.

    `submitted` is a patch, or else a document that replaces `current`.
    """
    before, after = _parse(current), _parse(submitted)
    existing = set(_option_warnings(before))
    warnings = [one for one in _option_warnings(after) if one not in existing]
    adjusted = set(_timing_warnings(before))
    merged = before | after if is_patch else after
    warnings += [one for one in _timing_warnings(merged) if one not in adjusted]
    old, new = _parameters(before), _parameters(after)
    names = new if is_patch else old | new
    changed = [name for name in names if new.get(name) != old.get(name)]
    restarts = []
    for name in changed:
        if len(warnings) >= MAX_WARNINGS:
            break
        if (warning := _check_parameter(name, new.get(name))) is not None:
            warnings.append(f"{_PARAMETERS}.{name} {warning}")
        elif (
            name.lower() == _STANDBY_NAMES and new.get(name) and _is_synchronous(merged)
        ):
            warnings.append(
                f"{_PARAMETERS}.{name} is ignored while synchronous_mode is enabled"
            )
        elif _meaning(name, new.get(name)) == _meaning(name, old.get(name)):
            continue
        elif version := RESTART_REQUIRED_BEFORE.get(name.lower()):
            warnings.append(
                f"PostgreSQL before version {version} must be restarted to apply a new "
                f"value of {name}"
            )
        elif name.lower() in RESTART_REQUIRED - NOT_SETTABLE:
            restarts.append(name)
    if restarts:
        warnings.append(
            "PostgreSQL must be restarted to apply a new value of "
            f"{', '.join(restarts)}; `regnalctl roll restart --pending` restarts the "
            "members one at a time"
        )
    return warnings[:MAX_WARNINGS]


def _parse(document: JsonText | None) -> dict[str, Any]:
    try:
        parsed = json.loads(document or "{}")
    except ValueError, RecursionError:
        return {}
    return parsed if isinstance(parsed, dict) else {}


def _parameters(document: Mapping[str, Any]) -> dict[str, Any]:
    section = document.get("postgresql")
    parameters = section.get("parameters") if isinstance(section, dict) else None
    return parameters if isinstance(parameters, dict) else {}


def _meaning(name: str, value: object) -> object:
    """Return a form of the value that is equal for all spellings, such as `1GB` and
    `1024MB`. A missing value stands for Regnal's default, if all versions share one.
    """
    name = name.lower()
    defaults = {one.default for one in CONTROLLED if one.name == name}
    text = defaults.pop() if value is None and len(defaults) == 1 else as_text(value)
    if text is None or name not in load_rules():
        return text
    if name == "wal_level":
        return normalize_wal_level(text)
    rule = load_rules()[name][-1]
    parsed: float | None = None
    if rule.type in ("bool", "enumbool"):
        parsed = parse_boolean(text)
    elif rule.type in ("integer", "real"):
        parsed = parse_number(text, rule.unit)
    return text if parsed is None else parsed


def _option_warnings(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each option that the members would ignore."""
    options = {name: value for name, value in document.items() if value is not None}
    for name in [one for one in options if one not in DYNAMIC_SCHEMA.entries]:
        if (place := _find_place(name)) is not None:
            del options[name]
            yield f"{name} is not a known option; did you mean {place}?"
    if isinstance(section := options.get("postgresql"), dict):
        options["postgresql"] = section = dict(section)
        for name in [one for one in section if one not in _postgresql_options()]:
            # A mapping with an unknown name defines a replica method.
            is_value = not isinstance(section[name], dict | None)
            if is_value and (place := _find_place(name)) is not None:
                del section[name]
                yield f"postgresql.{name} is not a known option; did you mean {place}?"
    try:
        warnings = check_dynamic(json.dumps(options)).warnings
    except ConfigurationError:
        return
    yield from (warning.removesuffix(f" ({SOURCE})") for warning in warnings)


def _timing_values(document: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the values of `_TIMING_OPTIONS` with defaults, or None if they are invalid."""
    given = {name: document.get(name) for name in _TIMING_OPTIONS}
    try:
        return with_defaults(DYNAMIC_SCHEMA, check_dynamic(json.dumps(given)).document)
    except ConfigurationError:
        return None


def _is_synchronous(document: Mapping[str, Any]) -> bool:
    values = _timing_values(document)
    return values is not None and values["synchronous_mode"] != "off"


def _timing_warnings(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each timing option that no member would use as it is given."""
    values = _timing_values(document)
    if values is None:
        return
    timings, warnings = adjust_timings(
        ClusterTimings(values["ttl"], values["loop_wait"], values["retry_timeout"])
    )
    yield from warnings
    if values["synchronous_mode_strict"] and values["synchronous_mode"] == "off":
        yield "synchronous_mode_strict has no effect without synchronous_mode"
    if (
        values["synchronous_cross_site"] != "any"
        and values["synchronous_mode"] == "off"
    ):
        yield "synchronous_cross_site has no effect without synchronous_mode"
    after = values.get("takeover_after")
    if after is not None and values["synchronous_mode"] == "off":
        yield "takeover_after has no effect without synchronous_mode"
    elif after is not None and after > timings.ttl / 2:
        yield f"takeover_after {after:g} has no effect: it is more than half of ttl"


def _find_place(name: str) -> str | None:
    """Return the path at which an option or parameter of this name takes effect."""
    if name in DYNAMIC_SCHEMA.entries:
        return name
    if name in _postgresql_options():
        return f"postgresql.{name}"
    if name.lower() in load_rules() and name.lower() not in NOT_SETTABLE:
        return f"{_PARAMETERS}.{name}"
    return None


def _postgresql_options() -> Mapping[str, object]:
    section = DYNAMIC_SCHEMA.entries["postgresql"]
    assert isinstance(section, Section)
    return section.entries


def _check_parameter(name: str, value: object) -> str | None:
    """Return a warning if the parameter is ignored, or no version of PostgreSQL accepts it.

    A name with a dot belongs to an extension and cannot be checked.
    """
    if value is None or "." in name:
        return None
    if name.lower() in NOT_SETTABLE:
        return "is ignored, because it is set by other options"
    rules = load_rules()
    if name.lower() not in rules:
        if (place := _find_place(name)) is not None:
            return f"is not a PostgreSQL parameter that Regnal knows; did you mean {place}?"
        close = difflib.get_close_matches(name.lower(), rules, n=1, cutoff=0.75)
        suggestion = f"; did you mean {rules[close[0]][0].name}?" if close else ""
        return f"is not a PostgreSQL parameter that Regnal knows{suggestion}"
    warnings = [check_value(rule, value).warning for rule in rules[name.lower()]]
    return warnings[-1] if all(warnings) else None
