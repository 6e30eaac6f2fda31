"""Validate a submitted dynamic configuration, so that values which members would not
apply are rejected up front.
"""

import json

from regnal.configuration.dynamic import (
    check_dynamic,
    mask_problems,
    parameter_problems,
)
from regnal.configuration.problems import ConfigurationError, ConfigurationProblem
from regnal.messages.base import JsonText


def dynamic_configuration_problems(document: JsonText) -> list[ConfigurationProblem]:
    """Return the problems in a complete dynamic configuration or in a patch."""
    try:
        result = check_dynamic(document)
    except ConfigurationError as error:
        return list(error.problems)
    masks = mask_problems(json.loads(document)).values()
    return [*masks, *result.problems, *parameter_problems(result.document).values()]


def dynamic_configuration_error(document: JsonText) -> str | None:
    """Return the error text for an invalid dynamic configuration, or None if it is
    valid.
    """
    return "\n".join(map(str, dynamic_configuration_problems(document))) or None
