"""An unvalidated configuration, with the origin of each value."""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from regnal.configuration.problems import OptionPath
from regnal.messages.frozen import frozen

Document = dict[str, Any]
"""A mapping of JSON-compatible values: strings, numbers, booleans, None, lists and
mappings.
"""

SECRETS = frozenset(
    {
        "heartbeat_secret",
        "password",
        "keyfile_password",
        "key_password",
        "sslpassword",
        "token",
        "secret",
    }
)
"""Options whose value can also be given in a file, as in `password_file`."""

FILE_SUFFIX = "_file"
"""The suffix of an option that names such a file."""


@frozen
class Origin:
    """The location at which a value was set."""

    source: str
    """The name of a file or variable, or "dynamic configuration"."""

    line: int | None = None
    """The line number, starting at 1, or None if the source has no lines."""

    text: str | None = None
    """The scalar's original text, so that `007` remains `007` if the option is a
    string.
    """

    def __str__(self) -> str:
        return self.source if self.line is None else f"{self.source}, line {self.line}"


@dataclass(slots=True)
class ConfigurationTree:
    """Configuration values with their origins. The tree is modified only while the
    configuration is being read.
    """

    data: Document = field(default_factory=dict)
    origins: dict[OptionPath, Origin] = field(default_factory=dict)
    replaced: list[tuple[OptionPath, Any, Origin]] = field(default_factory=list)
    """The values that a duplicate key in the same file overrode, each with its path and
    the origin of the duplicate.
    """

    def origin(self, path: OptionPath) -> Origin | None:
        """Return the origin of the value, or of the nearest enclosing section that has
        one.
        """
        for length in range(len(path), -1, -1):
            found = self.origins.get(path[:length])
            if found is not None:
                return found
        return None

    def raw_text(self, path: OptionPath) -> str | None:
        """Return the original text of the scalar at `path`, or None if it is unknown."""
        found = self.origins.get(path)
        return found.text if found else None

    def get(self, *path: str) -> Any:
        """Return the value at `path`, or None if there is none."""
        value: Any = self.data
        for name in path:
            if not isinstance(value, Mapping):
                return None
            value = value.get(name)
        return value

    def put(self, path: tuple[str, ...], value: Any, origin: Origin | None) -> None:
        """Set a value, creating any missing sections and replacing the previous value
        and its origins.
        """
        section = self.data
        for name in path[:-1]:
            inner = section.get(name)
            if not isinstance(inner, dict):
                inner = section[name] = {}
            section = inner
        section[path[-1]] = value
        self._drop_origins(path)
        if origin is not None:
            self.origins[path] = origin

    def move(self, old: tuple[str, ...], new: tuple[str, ...]) -> None:
        """Rename an existing option or section."""
        parent = self.get(*old[:-1])
        value = parent.pop(old[-1])
        moved = {
            (*new, *path[len(old) :]): origin
            for path, origin in self.origins.items()
            if path[: len(old)] == old
        }
        self._drop_origins(old)
        self.put(new, value, None)
        self.origins.update(moved)

    def drop(self, path: tuple[str, ...]) -> None:
        """Remove an existing option."""
        self.get(*path[:-1]).pop(path[-1])
        self._drop_origins(path)

    def _drop_origins(self, path: OptionPath) -> None:
        for known in [p for p in self.origins if p[: len(path)] == path]:
            del self.origins[known]


def overlay(base: ConfigurationTree, overrides: ConfigurationTree) -> ConfigurationTree:
    """Return a deep copy of both trees merged, in which the values of `overrides` take
    precedence.

    Sections are merged, and all other values, including lists, are replaced as a whole.
    A secret and its `_file` variant are treated as one option.
    """
    origins = dict(base.origins)
    data = _overlay_section(deepcopy(base.data), deepcopy(overrides.data), (), origins)
    origins.update(overrides.origins)
    return ConfigurationTree(data, origins, [*base.replaced, *overrides.replaced])


def _overlay_section(
    base: Mapping[str, Any],
    overrides: Mapping[str, Any],
    path: OptionPath,
    origins: dict[OptionPath, Origin],
) -> Document:
    merged = dict(base)
    for name, value in overrides.items():
        key_path = (*path, name)
        base_value = merged.get(name)
        if isinstance(base_value, dict) and isinstance(value, dict):
            merged[name] = _overlay_section(base_value, value, key_path, origins)
            continue
        if isinstance(base_value, dict) and value is None:
            continue  # an empty section overrides nothing
        merged[name] = value
        alternative = _alternative_secret_name(name)
        if alternative in merged and alternative not in overrides:
            del merged[alternative]
        for known in [p for p in origins if p[: len(key_path)] == key_path]:
            del origins[known]
    return merged


def _alternative_secret_name(name: str) -> str | None:
    """Return the `_file` variant of a secret's name or vice versa, or None for other
    options.
    """
    if name in SECRETS:
        return name + FILE_SUFFIX
    value = name.removesuffix(FILE_SUFFIX)
    return value if value != name and value in SECRETS else None
