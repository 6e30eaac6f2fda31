"""Generate the JSON Schema of the local configuration, which editors use for completion
and validation.

The schema accepts alternative spellings and former option names. No option is required,
because an environment variable may supply it.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from regnal.bridges.schema.types import (
    Address,
    Boolean,
    Choice,
    FileMode,
    Integer,
    Items,
    LogFormat,
    Node,
    Option,
    OptionType,
    Real,
    Scalar,
    Section,
    Size,
    Text,
    Time,
)
from regnal.bridges.schema.values import SIZES, TIMES
from regnal.configuration.legacy_names import DYNAMIC_ALIASES, LOCAL_ALIASES
from regnal.configuration.schema import LOCAL_SCHEMA
from regnal.configuration.secret_files import secret_file_options
from regnal.messages.booleans import BOOLEANS

Schema: TypeAlias = dict[str, Any]

_DYNAMIC = ("bootstrap", "dcs")
_FORMER_NAMES = (
    *LOCAL_ALIASES,
    *(((*_DYNAMIC, *section), old, new) for section, old, new in DYNAMIC_ALIASES),
)


def configuration_schema() -> Schema:
    """Return the schema of a local configuration file, including the dynamic
    configuration under `bootstrap.dcs`.
    """
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Configuration of Regnal",
        **section_schema(LOCAL_SCHEMA, ()),
    }


def _node_schema(node: Node, path: tuple[str, ...]) -> Schema:
    schema = _structure_schema(node, path)
    if node.description:
        texts = (node.description, node.risk, schema.get("description", ""))
        schema["description"] = " ".join(filter(None, texts))
    return schema


def _structure_schema(node: Node, path: tuple[str, ...]) -> Schema:
    match node:
        case Section():
            return section_schema(node, path)
        case Items():
            return _items_schema(node, path)
        case Option():
            schema = _kind_schema(node.kind)
            if node.joins_list:
                schema["type"] = [*schema["type"], "array"]
            return (
                schema if node.default is None else schema | {"default": node.default}
            )


def section_schema(section: Section, path: tuple[str, ...]) -> Schema:
    properties = {
        name: _node_schema(node, (*path, name))
        for name, node in section.entries.items()
    }
    for file, option in secret_file_options(section).items():
        description = (
            f"A file that contains the value of `{option}`, as an alternative "
            "to that option."
        )
        properties[file] = {"type": ["string", "null"], "description": description}
    for section_path, old, new in _FORMER_NAMES:
        if section_path == path and new in properties:
            properties[old] = properties[new] | _deprecated(
                f"has been renamed to {new}"
            )
    for name, remark in section.remarks.items():
        properties.setdefault(name, _deprecated(remark))
    types = [
        "object",
        "null",
        *(["string", "boolean"] if section.shorthand_option else []),
    ]
    others = section.others and _node_schema(section.others, (*path, "*"))
    return {
        "type": types,
        "properties": properties,
        "additionalProperties": others if others is not None else False,
    }


def _items_schema(items: Items, path: tuple[str, ...]) -> Schema:
    types = ["array", "string", "null"]
    if items.from_mapping or items.names_methods or isinstance(items.item, Section):
        types.append("object")
    schema: Schema = {"type": types, "items": _node_schema(items.item, path)}
    return (
        schema if items.default is None else schema | {"default": list(items.default)}
    )


def _kind_schema(kind: OptionType) -> Schema:
    match kind:
        case Boolean():
            return _enum_schema((True, False, 1, 0), BOOLEANS)
        case Choice():
            return _enum_schema(kind.words, [*kind.words, *kind.aliases])
        case Integer():
            return _number_schema("integer", kind.minimum, kind.maximum)
        case Real():
            return _number_schema("number", kind.minimum, kind.maximum)
        case Time():
            return _number_schema("number", kind.minimum, kind.maximum, TIMES)
        case Size():
            minimum = kind.minimum if kind.unit == "B" else None
            return _number_schema("number", minimum, None, SIZES)
        case LogFormat():
            return {"type": ["string", "array", "null"]}
        case Text() | Scalar() | FileMode() | Address():
            return {"type": ["string", "number", "boolean", "null"]}
        case _:
            return {}


def _number_schema(
    json_type: str,
    minimum: float | None,
    maximum: float | None,
    units: Iterable[str] = (),
) -> Schema:
    """Return the schema of a number, which may also be given as a string. The limits
    apply only to numeric values.
    """
    unit = f"({'|'.join(units)})?" if units else ""
    schema: Schema = {
        "type": [json_type, "string", "null"],
        "pattern": rf"^\s*([+-]?[0-9.]*[0-9.]\s*{unit})?\s*$",
    }
    limits = {"minimum": minimum, "maximum": maximum}
    schema |= {name: limit for name, limit in limits.items() if limit is not None}
    if units:
        schema["description"] = (
            f"A number, or a string with a unit: {', '.join(units)}."
        )
    return schema


def _enum_schema(suggested: Sequence[object], accepted: Iterable[str]) -> Schema:
    """Return the schema of an enumeration. Editors offer `suggested`, and `accepted` is
    also valid, case-insensitively.
    """
    texts = sorted({word.lower() for word in accepted})
    pattern = "|".join(map(_case_insensitive_pattern, texts))
    plain = [value for text, value in _YAML_BOOLEANS.items() if text in texts]
    return {
        "anyOf": [
            {
                "enum": [
                    *suggested,
                    *(one for one in plain if one not in suggested),
                    None,
                ]
            },
            {"type": "string", "pattern": rf"^\s*({pattern})?\s*$"},
        ]
    }


_YAML_BOOLEANS: Mapping[str, object] = {"true": True, "false": False}


def _case_insensitive_pattern(word: str) -> str:
    return "".join(
        f"[{letter}{letter.upper()}]" if letter.isalpha() else re.escape(letter)
        for letter in word
    )


def _deprecated(description: str) -> Schema:
    return {"description": description, "deprecated": True}
