"""Validate a submitted dynamic configuration, so that values which members would not
apply are rejected up front.
"""

import json
from typing import Any

from regnal.actors.rest.config import merge
from regnal.bridges.dcs.json_values import compact_json, parse_object
from regnal.configuration.dynamic import (
    SOURCE,
    check_dynamic,
    mask_problems,
    parameter_problems,
)
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
    OptionPath,
)
from regnal.configuration.schema import DYNAMIC_SCHEMA
from regnal.configuration.validation import MAX_PROBLEMS, describe_excess
from regnal.messages.base import JsonText


def dynamic_configuration_problems(document: JsonText) -> list[ConfigurationProblem]:
    """Return the problems in a complete dynamic configuration or in a patch."""
    try:
        result = check_dynamic(document)
    except ConfigurationError as error:
        return list(error.problems)
    values = json.loads(document)
    if len(values) > DYNAMIC_SCHEMA.max_entries:
        # Members still apply the known options of such a document.
        return [ConfigurationProblem(SOURCE, *describe_excess(DYNAMIC_SCHEMA))]
    masks = mask_problems(values).values()
    return [*masks, *result.problems, *parameter_problems(result.document).values()]


def dynamic_configuration_error(
    current: JsonText | None, submitted: JsonText, is_patch: bool
) -> str | None:
    """Return the error text for an invalid change, or None if it is valid.

    `submitted` is a patch, or else a document that replaces `current`.
    """
    if is_patch:
        problems = _patch_problems(parse_object(current or "{}"), json.loads(submitted))
    else:
        problems = dynamic_configuration_problems(submitted)
    return "\n".join(map(str, problems[:MAX_PROBLEMS])) or None


def _patch_problems(
    current: dict[str, Any], patch: dict[str, Any]
) -> list[ConfigurationProblem]:
    """Return the problems of the values that the patch sets, or else those that only the
    result has, such as its size. A configuration that is too large thus remains repairable.
    """
    if problems := dynamic_configuration_problems(json.dumps(_without_removals(patch))):
        return problems
    after = _invalid_values(merge(current, patch))
    before = _invalid_values(current) if after else {}
    if () in before:  # Its other problems were not examined, and may be old.
        return []
    return [problem for path, problem in after.items() if path not in before]


def _without_removals(patch: dict[str, Any]) -> dict[str, Any]:
    return {
        name: _without_removals(value) if isinstance(value, dict) else value
        for name, value in patch.items()
        if value is not None
    }


def _invalid_values(document: dict[str, Any]) -> dict[OptionPath, ConfigurationProblem]:
    try:
        return check_dynamic(compact_json(document)).invalid
    except ConfigurationError as error:
        return {(): error.problems[0]}
