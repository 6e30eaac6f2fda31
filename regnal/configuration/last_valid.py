"""Replace each invalid value of the dynamic configuration with its last valid one.

A default can protect less than the value that a typing error has overwritten. The result is what
a member saves in its data directory, so it also outlasts a restart of the daemon.
"""

import json
from copy import deepcopy
from itertools import takewhile
from typing import NamedTuple

from regnal.configuration.dynamic import (
    check_dynamic,
    mask_problems,
    parameter_problems,
    read_dynamic,
)
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
    OptionPath,
    format_path,
    quote_value,
)
from regnal.configuration.schema import DYNAMIC_SCHEMA
from regnal.configuration.tree import ConfigurationTree, Document
from regnal.configuration.validation import (
    MAX_PROBLEMS,
    ValidationResult,
    with_defaults,
)
from regnal.messages.base import JsonText
from regnal.messages.masking import MASK

_Option = tuple[str, ...]

_DEFAULTS = ConfigurationTree(with_defaults(DYNAMIC_SCHEMA, {}))


class RepairedConfiguration(NamedTuple):
    text: JsonText
    """The configuration. A value that has never been valid is unchanged."""

    document: Document
    """Its valid values."""

    found: ValidationResult
    """The result of validating the original."""

    kept: dict[_Option, ConfigurationProblem]
    """The problem of each option that has kept its last valid value."""


def keep_last_valid(text: JsonText, previous: JsonText | None) -> RepairedConfiguration:
    """Repair `text` from `previous`, an earlier result. Raise ConfigurationError if `text`
    is not a JSON object.
    """
    found = check_dynamic(text)
    unchanged = RepairedConfiguration(text, found.document, found, {})
    invalid = _invalid_options(found)
    if not invalid or previous is None:
        return unchanged
    try:
        earlier, checked = read_dynamic(previous), check_dynamic(previous)
    except ConfigurationError:
        return unchanged
    never_valid, values = _invalid_options(checked), ConfigurationTree(checked.document)
    tree, valid, kept = read_dynamic(text), ConfigurationTree(found.document), {}
    for option, problem in invalid.items():
        value = values.get(*option)
        # A substitute protects more than the default. It also covers a member that has
        # missed the change that turned the protection on.
        is_weaker = problem.substitute is not None and value == _DEFAULTS.get(*option)
        if value is None or option in never_valid or is_weaker:
            continue
        for section in (option[:length] for length in range(1, len(option))):
            if not isinstance(tree.get(*section), dict):  # it was written as a list
                tree.put(section, deepcopy(valid.get(*section)), None)
        written = earlier.get(*option)
        tree.put(option, value if written is None else written, None)
        kept[option] = problem
    if not kept:
        return unchanged
    repaired = json.dumps(tree.data)
    return RepairedConfiguration(
        repaired, check_dynamic(repaired).document, found, kept
    )


def describe_invalid_values(
    repaired: RepairedConfiguration, effective: Document
) -> list[str]:
    """Return a warning for each invalid value. `effective` is the merged configuration, with
    its secrets masked.
    """
    in_effect, valid = (
        ConfigurationTree(effective),
        ConfigurationTree(repaired.document),
    )
    warnings = []
    for option, problem in (_invalid_options(repaired.found) | repaired.kept).items():
        value, name = in_effect.get(*option), format_path(option)
        outcome = f"{name} is not set"
        if MASK in str(value):
            outcome = f"{name} has a value that is not shown"
        elif value is not None:
            outcome = f"the value in effect for {name} is {quote_value(value)}"
        if option in repaired.kept:
            warnings.append(f"ignored: {problem}; {outcome}, as before")
        elif valid.get(*option) is None:
            warnings.append(f"{problem.as_warning}; {outcome}")
        elif problem in repaired.found.problems:
            # The PostgreSQL bridge reports the parameters, because defaults vary by version.
            warnings.append(problem.as_warning)
    return warnings[:MAX_PROBLEMS]


def _invalid_options(result: ValidationResult) -> dict[_Option, ConfigurationProblem]:
    invalid = (
        result.invalid
        | parameter_problems(result.document)
        | mask_problems(result.document)
    )
    return {_option_of(path): problem for path, problem in invalid.items()}


def _option_of(path: OptionPath) -> _Option:
    """Return the path up to the first list, whose entries have no identity of their own."""
    return tuple(map(str, takewhile(lambda part: isinstance(part, str), path)))
