"""Validate a configuration tree against the schema, and convert its values to their
types.
"""

import difflib
from dataclasses import dataclass, field
from typing import Any

from regnal.bridges.schema.types import (
    Boolean,
    Choice,
    InvalidValue,
    Items,
    Node,
    Option,
    Section,
)
from regnal.configuration.coercion import coerce_structure
from regnal.configuration.problems import (
    ConfigurationProblem,
    OptionPath,
    format_path,
    quote_value,
)
from regnal.configuration.tree import ConfigurationTree, Document

MAX_PROBLEMS = 100
"""Maximum number of problems, and of unknown options, that are reported."""

_INVALID = object()


@dataclass(slots=True)
class ValidationResult:
    """The result of validation: the typed values without defaults, and any problems and
    warnings.
    """

    document: Document
    problems: list[ConfigurationProblem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    invalid: dict[OptionPath, ConfigurationProblem] = field(default_factory=dict)
    """The problem of every invalid value, even beyond `MAX_PROBLEMS`."""


def validate_tree(schema: Section, tree: ConfigurationTree) -> ValidationResult:
    """Validate the whole tree and collect all problems. Invalid values are omitted from
    the resulting document.
    """
    validator = _Validator(tree)
    document = validator.section(schema, tree.data, (), is_critical=False)
    problems = list(validator.invalid.values())[:MAX_PROBLEMS]
    if (omitted := validator.unknown_options - MAX_PROBLEMS) > 0:
        validator.warnings.append(f"{omitted} more options are not known")
    return ValidationResult(document, problems, validator.warnings, validator.invalid)


class _Validator:
    def __init__(self, tree: ConfigurationTree) -> None:
        self._tree = tree
        self.invalid: dict[OptionPath, ConfigurationProblem] = {}
        self.warnings: list[str] = []
        self.unknown_options = 0

    def section(
        self,
        schema: Section,
        value: dict[str, Any],
        path: OptionPath,
        is_critical: bool,
    ) -> Document:
        document: Document = {}
        for name, item in value.items():
            node = schema.entries.get(name) or self._unlisted_node(
                schema, name, item, path
            )
            if node is None:
                continue
            parsed = self._value(node, item, (*path, name), is_critical)
            if parsed is _INVALID:
                continue
            if schema.other_names is not None and node is schema.others:
                key = Option(schema.other_names)
                if self._option(key, name, (*path, name), is_critical) is _INVALID:
                    continue
            document[name] = parsed
        return document

    def _unlisted_node(
        self, schema: Section, name: str, value: Any, path: OptionPath
    ) -> Node | None:
        """Return the schema node for a key that the section does not list, or None if
        the key is to be ignored.
        """
        remark = schema.remarks.get(name)
        if remark is not None:
            if value is not None:
                self.warnings.append(
                    f"{format_path((*path, name))} {remark}{self._origin_suffix((*path, name))}"
                )
            return None
        if schema.others is not None and not _is_likely_mistake(schema, name, value):
            return schema.others
        self.unknown_options += 1
        if self.unknown_options <= MAX_PROBLEMS:
            self._warn_of_unknown_option(schema, name, value, path)
        return None

    def _warn_of_unknown_option(
        self, schema: Section, name: str, value: Any, path: OptionPath
    ) -> None:
        option_path = format_path((*path, name))
        close = _similar_names(schema, name)
        suggestion = f"; did you mean {close[0]}?" if close else ""
        option, _, joined_value = name.partition(":")
        if joined_value and option in schema.entries:
            # In `{password:secret}`, the value is part of the key and must not be shown.
            option_path = format_path((*path, f"{option}:..."))
            suggestion = "; put a space after the colon"
        elif value is None and "password" in schema.entries and not close:
            # In `{password: ab,cd}`, the key is the rest of the password.
            option_path = f"An entry without a value in {format_path(path)}"
            suggestion = "; put a password in quotes if it contains a comma"
        self.warnings.append(
            f"{option_path} is not a known option{suggestion}{self._origin_suffix((*path, name))}"
        )

    def _value(
        self, node: Node, value: Any, path: OptionPath, is_critical: bool
    ) -> Any:
        value = coerce_structure(node, value)
        if value is None:
            # Keep an empty section, because its presence can select a DCS.
            return {} if isinstance(node, Section) else _INVALID
        is_critical = is_critical or node.is_critical
        match node:
            case Section():
                if not isinstance(value, dict):
                    is_secret = "password" in node.entries
                    reason = f"{'the value' if is_secret else quote_value(value)} is not a mapping"
                    self._add_problem(
                        path, reason, "specify a section", is_critical=is_critical
                    )
                    return _INVALID
                return self.section(node, value, path, is_critical)
            case Items():
                return self._items(node, value, path, is_critical)
            case Option():
                return self._option(node, value, path, is_critical)

    def _items(
        self, node: Items, value: Any, path: OptionPath, is_critical: bool
    ) -> Any:
        if not isinstance(value, list):
            reason = f"{quote_value(value)} is not a list"
            self._add_problem(
                path, reason, "use `- value` lines", is_critical=is_critical
            )
            if isinstance(node.item, Option) and node.item.fallback is not None:
                return [node.item.fallback]
            return _INVALID
        parsed = [
            self._value(node.item, inner, (*path, number), is_critical)
            for number, inner in enumerate(value)
            if inner is not None and inner != ""
        ]
        if is_critical and _INVALID in parsed:
            return _INVALID  # a partial rule list could allow too much
        return [inner for inner in parsed if inner is not _INVALID]

    def _option(
        self, node: Option, value: Any, path: OptionPath, is_critical: bool
    ) -> Any:
        try:
            return node.kind.parse(value, self._tree.raw_text(path))
        except InvalidValue as error:
            subject = (
                "the value" if node.secret or "@" in str(value) else quote_value(value)
            )
            is_critical = is_critical or node.required
            reason = f"{subject} {error.reason}"
            self._add_problem(
                path,
                reason,
                error.remedy,
                is_critical=is_critical,
                fallback=node.fallback
                if isinstance(node.kind, Boolean | Choice)
                else None,
            )
            return _INVALID if node.fallback is None else node.fallback

    def _add_problem(
        self,
        path: OptionPath,
        reason: str,
        remedy: str,
        *,
        is_critical: bool,
        fallback: object = None,
    ) -> None:
        self.invalid[path] = ConfigurationProblem(
            format_path(path),
            reason,
            remedy,
            self._origin_suffix(path).strip(" ()"),
            is_critical,
            None if fallback is None else quote_value(fallback),
        )

    def _origin_suffix(self, path: OptionPath) -> str:
        origin = self._tree.origin(path)
        return f" ({origin})" if origin else ""


def _similar_names(schema: Section, name: str) -> list[str]:
    return difflib.get_close_matches(name, schema.entries, n=1, cutoff=0.75)


def _is_likely_mistake(schema: Section, name: str, value: Any) -> bool:
    """Return True if a free-form key is more likely a misspelled option.

    This can happen in sections that contain both options and user-named method
    sections.
    """
    if not schema.entries or not isinstance(schema.others, Section):
        return False
    if not isinstance(value, dict):
        return True
    return "command" not in value and bool(_similar_names(schema, name))


def missing_required_options(
    schema: Section, document: Document, path: OptionPath = ()
) -> list[ConfigurationProblem]:
    """Return a problem for each required option that is missing."""
    problems = []
    for name, node in schema.entries.items():
        option_path = (*path, name)
        if isinstance(node, Option) and node.required and name not in document:
            problems.append(
                ConfigurationProblem(
                    format_path(option_path), "is missing", "set this option"
                )
            )
        elif isinstance(node, Section) and node.required:
            problems += missing_required_options(
                node, document.get(name, {}), option_path
            )
    return problems


def with_defaults(schema: Section, document: Document) -> Document:
    """Return a copy of the document with defaults filled in for unset options."""
    full: Document = dict(document)
    if schema.omits_defaults:
        return full
    for name, node in schema.entries.items():
        match node:
            case Section():
                if name in full or node.always:
                    full[name] = with_defaults(node, full.get(name, {}))
            case Items():
                if name not in full and node.default is not None:
                    full[name] = list(node.default)
            case Option():
                if name not in full and node.default is not None:
                    full[name] = node.default
    if isinstance(schema.others, Section):
        for name, value in full.items():
            if name not in schema.entries and isinstance(value, dict):
                full[name] = with_defaults(schema.others, value)
    return full
