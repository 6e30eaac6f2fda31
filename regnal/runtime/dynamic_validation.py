"""Validate a submitted dynamic configuration, so that values which members would not
apply are rejected up front.
"""

import json

from regnal.actors.rest.config import merge
from regnal.bridges.dcs.json_values import parse_object
from regnal.configuration.dynamic import (
    check_dynamic,
    mask_problems,
    parameter_problems,
)
from regnal.configuration.growth import growth_problems
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
)
from regnal.configuration.validation import MAX_PROBLEMS
from regnal.messages.base import JsonText


def dynamic_configuration_problems(document: JsonText) -> list[ConfigurationProblem]:
    """Return the problems in a complete dynamic configuration or in a patch."""
    try:
        result = check_dynamic(document)
    except ConfigurationError as error:
        return list(error.problems)
    masks = mask_problems(json.loads(document)).values()
    return [*masks, *result.problems, *parameter_problems(result.document).values()]


def dynamic_configuration_error(
    current: JsonText | None, submitted: JsonText, is_patch: bool
) -> str | None:
    """Return the error text for an invalid change, or None if it is valid.

    `submitted` is a patch, or else a document that replaces `current`.
    """
    before, change = parse_object(current or "{}"), json.loads(submitted)
    problems = growth_problems(before, merge(before, change) if is_patch else change)
    if not problems:
        problems = dynamic_configuration_problems(submitted)
    return "\n".join(map(str, problems[:MAX_PROBLEMS])) or None
