"""Parse `--set` options and apply them to a recorded configuration.

    change = parse_override("pg2:tags.failover_priority=5")
    ConfigOverrides((change,)).apply("pg2", recorded)    # a ConfigurationApplied

As in the daemon, a change is validated against the configuration schema, and the
settings are derived from the changed document. A `--set` therefore has the same effect
as the same line in the configuration.
"""

import json
from collections.abc import Sequence
from dataclasses import fields, is_dataclass
from functools import cached_property
from typing import Any

from regnal.bridges.schema.types import Option, Section
from regnal.configuration.legacy_names import (
    convert_legacy_dynamic,
    convert_legacy_local,
)
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
    OptionPath,
)
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.settings import make_settings
from regnal.configuration.tree import ConfigurationTree, Document, Origin
from regnal.configuration.validation import validate_tree, with_defaults
from regnal.configuration.yaml_loader import read_yaml
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen, replace
from regnal.messages.settings import ConfigurationApplied, Settings

_IDENTITY = frozenset({"name", "scope", "namespace"})
"""Options that identify a member. They cannot be changed, because the journal would no
longer belong to that member.
"""


@frozen
class ConfigOverride:
    """A new value for one configuration option."""

    text: str
    """The argument of `--set`, as the user entered it."""

    member: MemberName | None
    """The member to which the change applies, or None if it applies to all members."""

    document: Document
    """A configuration document that contains only this option, with its value converted
    to the schema's type.
    """


def parse_override(text: str) -> ConfigOverride:
    """Parse `[MEMBER:]OPTION=VALUE`, where the value is in YAML syntax.

    Raise ConfigurationError, which names the option, if the text is invalid.
    """
    name, equals, value = text.partition("=")
    member, colon, option = name.rpartition(":")
    if not equals or not option.strip() or (colon and not member):
        raise ConfigurationError(
            ConfigurationProblem(
                f"--set {text}",
                "is not OPTION=VALUE",
                "use the form --set ttl=60, or for one member "
                "--set pg2:tags.nofailover=true",
            )
        )
    path = tuple(option.strip().split("."))
    if path[0] in _IDENTITY:
        reason = "identifies the member, and cannot be changed in a what-if analysis"
        raise ConfigurationError(ConfigurationProblem(path[0], reason, "leave it out"))
    return ConfigOverride(
        text, member.strip() or None, _validate_option(path, value, text)
    )


class ConfigOverrides:
    """All configuration changes of one analysis, in the order in which they were given."""

    def __init__(self, changes: Sequence[ConfigOverride] = ()) -> None:
        self._changes = tuple(changes)

    @cached_property
    def members(self) -> tuple[MemberName, ...]:
        """Return the sorted names of the members that have member-specific changes."""
        return tuple(sorted({c.member for c in self._changes if c.member is not None}))

    @property
    def parameters(self) -> tuple[str, ...]:
        """Return the names of the PostgreSQL parameters that are changed."""
        sections = (change.document.get("postgresql") or {} for change in self._changes)
        return tuple(name for one in sections for name in one.get("parameters") or ())

    @property
    def texts(self) -> tuple[str, ...]:
        return tuple(change.text for change in self._changes)

    def apply(
        self, member: MemberName, recorded: ConfigurationApplied
    ) -> tuple[ConfigurationApplied, tuple[str, ...]]:
        """Return the `recorded` configuration message with the member's changes
        applied, and warnings about any values that had to be adjusted.

        Raise ConfigurationError if the journal does not contain the configuration.
        """
        applicable = [c.document for c in self._changes if c.member in (None, member)]
        if not applicable:
            return recorded, ()
        before = _get_recorded_document(recorded)
        after = before
        for document in applicable:
            after = _fill_defaults(_merge(after, document))
        bootstrap = recorded.settings.bootstrap_config
        old, _ = _derive_settings(before, bootstrap, member)
        new, warnings = _derive_settings(after, bootstrap, member)
        # Replace only the settings that the change affects. An older version may have
        # derived different settings from the same document, and the recorded settings
        # are the ones that were in effect.
        changed = {name: value for name, value in new if value != getattr(old, name)}
        settings = recorded.settings.model_copy(update=changed)
        applied = recorded.model_copy(
            update={"settings": settings, "document": json.dumps(after)}
        )
        return applied, tuple(warnings)


def _validate_option(path: OptionPath, value: str, text: str) -> Document:
    """Validate the option as part of the dynamic configuration or, failing that, of the
    local file. Return the resulting document, or raise ConfigurationError.
    """
    problems: list[ConfigurationProblem] = []
    rejections: list[str] = []
    for schema, convert_legacy in (
        (DYNAMIC_SCHEMA, convert_legacy_dynamic),
        (LOCAL_SCHEMA, convert_legacy_local),
    ):
        tree = _build_tree(path, value, text)
        convert_legacy(tree)
        checked = validate_tree(schema, tree)
        if not checked.problems and not checked.warnings:
            if _has_value(checked.document):
                return checked.document
            if value.strip() and _is_option(schema, path):
                return _build_unset(path)
        problems += checked.problems
        rejections += checked.warnings
    if problems:
        raise ConfigurationError(problems[0])
    reason = rejections[0] if rejections else f"{'.'.join(map(str, path))} has no value"
    named, _, rest = reason.partition(" ")
    raise ConfigurationError(
        ConfigurationProblem(
            named,
            rest.partition(" (")[0] or "cannot be set",
            "docs/options.md has all options",
        )
    )


def _is_option(schema: Section, path: OptionPath) -> bool:
    node: object = schema
    for name in path:
        node = node.entries.get(str(name)) if isinstance(node, Section) else None
    return isinstance(node, Option)


def _build_unset(path: OptionPath) -> Document:
    """Return a document that resets the option to its default, as `null` does in
    `edit-config`.
    """
    name, *rest = path
    return {str(name): _build_unset(tuple(rest)) if rest else None}


def _build_tree(path: OptionPath, value: str, text: str) -> ConfigurationTree:
    source = f"--set {text}"
    read = read_yaml(f"value: {value}", source)
    tree = ConfigurationTree()
    names = tuple(str(name) for name in path)
    tree.put(names, read.data.get("value"), None)
    for inner, origin in read.origins.items():
        if inner[:1] == ("value",):
            tree.origins[*names, *inner[1:]] = Origin(source, None, origin.text)
    return tree


def _has_value(document: Document) -> bool:
    """Return True if the document contains at least one value other than None."""
    return any(
        _has_value(value) if isinstance(value, dict) and value else value is not None
        for value in document.values()
    )


def _get_recorded_document(recorded: ConfigurationApplied) -> Document:
    """Return the effective configuration that the journal recorded, with defaults
    filled in.
    """
    document = json.loads(recorded.document)
    if not isinstance(document, dict) or "postgresql" not in document:
        raise ConfigurationError(
            ConfigurationProblem(
                "the journal",
                "does not contain the effective configuration",
                "use a daemon's journal that includes the time when it applied its configuration",
            )
        )
    # The version that wrote the journal might not have had every current option.
    return _fill_defaults(document)


def _fill_defaults(document: Document) -> Document:
    return with_defaults(DYNAMIC_SCHEMA, with_defaults(LOCAL_SCHEMA, document))


def _derive_settings(
    document: Document, bootstrap: str, member: MemberName
) -> tuple[Settings, list[str]]:
    try:
        return make_settings(document, bootstrap, json.dumps(document["tags"]))
    except (KeyError, TypeError, ValueError) as error:
        raise ConfigurationError(
            ConfigurationProblem(
                f"the configuration of {member}",
                f"as recorded in its journal cannot be used: {error!r}",
                "use a journal from a version that is compatible with this one",
            )
        ) from error


def _merge(below: Document, above: Document) -> Document:
    """Merge `above` into `below` recursively. Values other than mappings are replaced,
    and None removes a value.
    """
    merged: dict[str, Any] = dict(below)
    for name, value in above.items():
        lower = merged.get(name)
        if isinstance(lower, dict) and isinstance(value, dict):
            merged[name] = _merge(lower, value)
        elif value is None:
            merged.pop(name, None)
        else:
            merged[name] = value
    return merged


_CRITERIA = frozenset(
    (
        *("maximum_lag_on_failover", "check_timeline", "tags", "no_takeover"),
        *("min_time_between_failovers", "crash_loop_limit", "crash_loop_window"),
    )
)
"""The settings that affect an actor's state only through a decision that differs."""


def have_lasting_effect(old: Settings, new: Settings) -> bool:
    """Return True if the change can shift timers, leases or keys although no decision differs."""
    return any(
        value != getattr(new, name) for name, value in old if name not in _CRITERIA
    )


def replace_settings(state: Any, old: Settings, new: Settings) -> Any:
    """Return an actor's state with every occurrence of the settings `old` replaced by
    `new`.
    """
    if not is_dataclass(state) or isinstance(state, type):
        return state
    changed = {}
    for field in fields(state):
        value = getattr(state, field.name)
        other = new if value == old else replace_settings(value, old, new)
        if other is not value:
            changed[field.name] = other
    return replace(state, **changed) if changed else state
