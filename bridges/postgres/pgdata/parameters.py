"""Compute the effective PostgreSQL parameters by validating the configured ones and
adding the required ones.
"""

import itertools
import logging
import re
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import field, replace
from typing import TypeAlias

from regnal.bridges.postgres.guc.describe_config import (
    NO_DESCRIPTIONS,
    Descriptions,
    ParameterDescription,
)
from regnal.bridges.postgres.guc.rules import ParameterRule, ValueType, find_rule
from regnal.bridges.postgres.guc.values import (
    CheckedValue,
    as_text,
    check_value,
    parse_number,
    with_bounds,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.citus_parameters import (
    citus_controlled_values,
    citus_parameters,
)
from regnal.bridges.postgres.pgdata.conninfo import listen_hosts
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    CONTROLLED_NAMES,
    NOT_ON_COMMAND_LINE,
    SET_BY_OPTIONS,
    controlled_values,
)
from regnal.messages.application_name import sender_name
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_command
from regnal.messages.secret_patterns import is_secret_name
from regnal.messages.shell_commands import is_command_option

logger = logging.getLogger(__name__)

NOT_SETTABLE = SET_BY_OPTIONS | {"data_directory", "config_file"}
"""Parameters that users cannot set, because they come from other options or would point
the server to other files.
"""

MAX_REPORTED = 100
"""Maximum number of changed parameters, and of invalid ones, that are logged."""

MAX_SERVER_CHECKS = 100
"""Maximum number of invalid values that PostgreSQL is asked about. Each check runs a
program, for which a promotion may have to wait.
"""

_DOTTED_NAME = re.compile(r"[A-Za-z_][\w$]*(\.[A-Za-z_][\w$]*)+")


ValueValidator: TypeAlias = Callable[[str, str], bool]
"""Return True if PostgreSQL confirms that it accepts this name and value."""


@frozen
class EffectiveParameters:
    values: Mapping[str, str]
    """Values to write to the file, by name in PostgreSQL's capitalization."""

    controlled: Mapping[str, str]
    """The subset of `values` that is also passed on the command line."""

    warnings: tuple[str, ...] = field(default=())
    """Warnings about dropped, clamped and replaced values."""

    dropped: tuple[str, ...] = field(default=())
    """Lowercase names of the configured parameters that are omitted as invalid."""

    @property
    def arguments(self) -> tuple[str, ...]:
        return tuple(f"--{name}={value}" for name, value in self.controlled.items())


def effective_parameters(
    options: PostgresOptions,
    server_version: int,
    descriptions: Descriptions = NO_DESCRIPTIONS,
    *,
    accepts: ValueValidator | None = None,
    synchronous_standby_names: str | None = None,
    synchronized_slots: tuple[str, ...] = (),
) -> EffectiveParameters:
    """Return the effective parameters for a server of this version.

    `synchronous_standby_names` overrides the configured value. If it is None, the
    configured value applies, except in synchronous mode. `synchronized_slots` names the
    slots of the standbys that logical replication clients must not get ahead of. A
    value that `accepts` confirms is kept even if the built-in rules reject it.
    """
    warnings: list[str] = []
    accepts = accepts and _limited(accepts)
    configured = _normalize_names(options.parameters, warnings)
    required = controlled_values(configured, server_version, warnings)
    required |= _fixed_values(options)
    if options.citus is not None:
        required |= citus_controlled_values(required)
        configured = citus_parameters(options, configured)
    values = dict(required)
    dropped: list[str] = []
    for name, value in configured.items():
        if name in CONTROLLED_NAMES or (
            name == "synchronous_standby_names" and options.synchronous_mode
        ):
            continue
        if not _add_checked(
            values, name, value, server_version, descriptions, accepts, warnings
        ):
            dropped.append(name.lower())
    if synchronous_standby_names is not None:
        values["synchronous_standby_names"] = synchronous_standby_names
    manages_slots = options.manages_synchronized_slots and server_version >= 170000
    if options.has_logical_slots:
        values["hot_standby_feedback"] = "on"
        # Since version 19, creating a logical slot enables logical decoding by itself.
        is_logical = required["wal_level"] == "logical" or server_version >= 190000
        if server_version >= 170000 and is_logical:
            values["sync_replication_slots"] = "on"
            manages_slots = True
    if manages_slots:
        values = dict(exclude_names(values, {"synchronized_standby_slots"}))
        # Without `use_slots`, nothing would remove the name of a lost standby.
        awaited = synchronized_slots if options.use_slots else ()
        values["synchronized_standby_slots"] = ",".join(awaited)
    return EffectiveParameters(
        values=dict(sorted(values.items(), key=lambda item: item[0].lower())),
        controlled={k: v for k, v in required.items() if k not in NOT_ON_COMMAND_LINE},
        warnings=tuple(warnings),
        dropped=tuple(dropped),
    )


def without_rejected(
    parameters: EffectiveParameters, rejected: Mapping[str, str]
) -> EffectiveParameters:
    """Drop the parameters in `rejected`, which maps lowercase names to PostgreSQL's
    error messages.
    """
    return EffectiveParameters(
        values=exclude_names(parameters.values, rejected),
        controlled=exclude_names(parameters.controlled, rejected),
        warnings=(
            *parameters.warnings,
            *(
                f"parameter {name} is dropped: {reason}"
                for name, reason in rejected.items()
            ),
        ),
        dropped=(
            *parameters.dropped,
            *(name.lower() for name in parameters.values if name.lower() in rejected),
        ),
    )


def with_previous_values(
    parameters: EffectiveParameters,
    previous: Mapping[str, str],
    accepts: ValueValidator,
) -> EffectiveParameters:
    """Keep the previous value of each dropped parameter, if PostgreSQL still accepts it.

    Otherwise a typo would reset a setting such as `ssl` or `synchronous_commit` to its
    default.
    """
    accepts = _limited(accepts)
    present = {name.lower() for name in parameters.values}
    kept = {
        name: previous[name]
        for name in parameters.dropped
        if name in previous and name not in present and accepts(name, previous[name])
    }
    return replace(
        parameters,
        values={**parameters.values, **kept},
        warnings=(
            *parameters.warnings,
            *(f"parameter {name} keeps its previous value" for name in kept),
        ),
    )


def _limited(accepts: ValueValidator) -> ValueValidator:
    """Return a validator that confirms nothing after `MAX_SERVER_CHECKS` calls."""
    calls = itertools.count()
    return lambda name, value: next(calls) < MAX_SERVER_CHECKS and accepts(name, value)


def exclude_names(values: Mapping[str, str], names: Container[str]) -> dict[str, str]:
    """Return the values whose lowercase name is not in `names`."""
    return {name: value for name, value in values.items() if name.lower() not in names}


def validate_recovery_settings(
    configured: Mapping[str, str],
    server_version: int,
    descriptions: Descriptions,
    accepts: ValueValidator | None = None,
) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the valid recovery settings, and warnings about the others.

    Up to version 11, recovery settings are not parameters and only the server can
    validate them.
    """
    if server_version < 120000:
        return dict(configured), ()
    values: dict[str, str] = {}
    warnings: list[str] = []
    accepts = accepts and _limited(accepts)
    for name, value in configured.items():
        _add_checked(
            values, name, value, server_version, descriptions, accepts, warnings
        )
    return values, tuple(warnings)


def check_parameter(
    name: str, value: object, server_version: int, descriptions: Descriptions
) -> tuple[str, CheckedValue]:
    """Return the parameter's name in PostgreSQL's capitalization, and the result of
    checking its value.
    """
    rule = find_rule(name, server_version)
    description = descriptions.get(name.lower())
    if rule is not None:
        if description is not None:
            rule = _with_described_bounds(rule, description)
        return rule.name, check_value(rule, value)
    if _DOTTED_NAME.fullmatch(name):
        text = as_text(value)
        return name, CheckedValue(
            text, None if text is not None else "has no usable value"
        )
    if description is not None:
        return description.name, _check_against_description(description, value)
    return name, CheckedValue(None, "is not a parameter of this version of PostgreSQL")


def log_changes(
    before: Mapping[str, str], after: Mapping[str, str], descriptions: Descriptions
) -> None:
    """Log the old and new value of each changed parameter (CFG-29)."""
    old = {name.lower(): value for name, value in before.items()}
    new = {name.lower(): value for name, value in after.items()}
    changed = sorted({name for name, _ in old.items() ^ new.items()})
    for name in changed[:MAX_REPORTED]:
        description = descriptions.get(name)
        logger.info(
            "Changed %s from %s to %s%s.",
            name,
            _format_value(name, old),
            _format_value(name, new),
            " (a restart may be needed)"
            if description is not None and description.needs_restart
            else "",
        )
    if len(changed) > MAX_REPORTED:
        logger.info("Changed %d more parameters.", len(changed) - MAX_REPORTED)


def log_warnings(warnings: Sequence[str]) -> None:
    for warning in warnings[:MAX_REPORTED]:
        logger.warning("PostgreSQL %s.", warning)
    if (omitted := len(warnings) - MAX_REPORTED) > 0:
        logger.warning("Omitted %d more warnings about PostgreSQL parameters.", omitted)


def _format_value(name: str, values: Mapping[str, str]) -> str:
    if name not in values:
        return "its default"
    if ("conninfo" in name and values[name]) or is_secret_name(name):
        return "(hidden)"
    value = values[name]
    return repr(masked_command(value) if is_command_option(name) else value)


def _normalize_names(
    parameters: Mapping[str, object], warnings: list[str]
) -> dict[str, object]:
    """Return the parameters by normalized name, without those that users cannot set."""
    found: dict[str, object] = {}
    for name, value in parameters.items():
        key = str(name).strip().lower()
        if value is None:
            continue
        if key in NOT_SETTABLE:
            warnings.append(f"parameter {key} is ignored: it is set by other options")
            continue
        # The rules restore the capitalization later. A dotted name keeps its own.
        found[key if "." not in key else str(name).strip()] = value
    return found


def _fixed_values(options: PostgresOptions) -> dict[str, str]:
    return {
        "listen_addresses": ",".join(listen_hosts(options)),
        "port": options.port,
        "cluster_name": sender_name(options.scope),
    }


def _add_checked(
    values: dict[str, str],
    name: str,
    value: object,
    server_version: int,
    descriptions: Descriptions,
    accepts: ValueValidator | None,
    warnings: list[str],
) -> bool:
    """Add the parameter to `values`; return False if it is dropped."""
    canonical_name, checked = check_parameter(name, value, server_version, descriptions)
    text = as_text(value)
    if (
        checked.warning
        and text is not None
        and accepts
        and accepts(canonical_name, text)
    ):
        checked = CheckedValue(text)
    if checked.value is not None:
        values[canonical_name] = checked.value
        if checked.warning is not None:
            warnings.append(f"parameter {canonical_name} {checked.warning}")
    else:
        warnings.append(
            f"parameter {canonical_name} is dropped: it {checked.warning or 'has no value'}"
        )
    return checked.value is not None


def _check_against_description(
    description: ParameterDescription, value: object
) -> CheckedValue:
    """Check a parameter that has no rule against the binary's description. Only
    Booleans and the limits of numbers without a unit can be checked.
    """
    text = as_text(value)
    is_bare_number = text is not None and parse_number(text, "") is not None
    match description.type:
        case "bool" as value_type:
            return check_value(_rule_from_description(description, value_type), value)
        case ("integer" | "real") as value_type if is_bare_number:
            return check_value(_rule_from_description(description, value_type), value)
    return CheckedValue(text, None if text is not None else "has no usable value")


def _rule_from_description(
    description: ParameterDescription, value_type: ValueType
) -> ParameterRule:
    rule = ParameterRule(description.name, (), value_type, "")
    return _with_described_bounds(rule, description)


def _with_described_bounds(
    rule: ParameterRule, description: ParameterDescription
) -> ParameterRule:
    if description.minimum is None or description.maximum is None:
        return rule
    return with_bounds(rule, description.minimum, description.maximum)
