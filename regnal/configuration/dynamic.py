"""Validation of the dynamic configuration, which is the value of the DCS key `config`."""

import json
from collections.abc import Collection

from regnal.bridges.postgres.pgdata.controlled_parameters import find_invalid_values
from regnal.configuration.legacy_names import convert_legacy_dynamic
from regnal.configuration.problems import ConfigurationProblem, OptionPath, format_path
from regnal.configuration.schema import DYNAMIC_SCHEMA
from regnal.configuration.tree import ConfigurationTree, Document
from regnal.configuration.validation import (
    ValidationResult,
    validate_tree,
    with_defaults,
)
from regnal.configuration.yaml_loader import read_json
from regnal.messages.masking import MASK, find_masks

SOURCE = "dynamic configuration"
"""The name of this source in error messages."""


def check_dynamic(text: str) -> ValidationResult:
    """Return the valid values and the problems of a dynamic configuration. Raise
    ConfigurationError if it is not a JSON object.
    """
    return validate_tree(DYNAMIC_SCHEMA, read_dynamic(text))


def read_dynamic(text: str) -> ConfigurationTree:
    """Return the values under their current names. Raise ConfigurationError if `text` is not
    a JSON object.
    """
    tree = read_json(text, SOURCE)
    convert_legacy_dynamic(tree)
    return tree


def dynamic_values(document: Document, names: Collection[str]) -> Document:
    """Return the typed values of these top-level options, as a member without an earlier valid
    value reads them. The other options are not examined, and may be invalid.
    """
    given = ConfigurationTree({name: document.get(name) for name in names})
    values = with_defaults(
        DYNAMIC_SCHEMA, validate_tree(DYNAMIC_SCHEMA, given).document
    )
    return {name: values.get(name) for name in names}


def parameter_problems(document: Document) -> dict[OptionPath, ConfigurationProblem]:
    """Return the problems of the PostgreSQL parameters that all members must share."""
    parameters = document.get("postgresql", {}).get("parameters", {})
    return {
        ("postgresql", "parameters", name): ConfigurationProblem(
            f"postgresql.parameters.{name}",
            f"{json.dumps(value)} is not valid",
            f"it must be {valid}",
        )
        for name, value, valid in find_invalid_values(parameters)
    }


def mask_problems(document: Document) -> dict[OptionPath, ConfigurationProblem]:
    """Return the problems of the values that were copied from a masked configuration."""
    return {
        path: ConfigurationProblem(
            format_path(path),
            f"has the mask {MASK} in the place of a secret",
            "give the real value",
        )
        for path in find_masks(document)
    }
