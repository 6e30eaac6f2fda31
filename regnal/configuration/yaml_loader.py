"""Parse YAML and JSON into a tree that records the file and line of each value.

Only JSON-compatible values are accepted, so YAML tags cannot construct objects. Size,
depth and the number of values are limited, because aliases let a small file expand to
billions of values.
"""

import codecs
import json
import re
from pathlib import Path
from typing import Any, NoReturn

import yaml

from regnal.bridges.dcs.json_values import is_deeper
from regnal.bridges.host.files import is_directory, is_regular_file
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
    OptionPath,
)
from regnal.configuration.tree import ConfigurationTree, Document, Origin, overlay
from regnal.configuration.yaml_pitfalls import find_invisible_character

MAX_BYTES = 4 * 1024 * 1024
"""Maximum size of one file. The largest value that a DCS stores in one key is 1.5 MiB
(etcd).
"""

MAX_VALUES = 100_000
MAX_DEPTH = 50
MAX_BITS = 64
"""Maximum size of an integer. Longer ones are kept as strings."""

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_TAG = "tag:yaml.org,2002:"

_OCTAL = re.compile(r"0o[0-7]{1,20}")
"""Pattern for YAML 1.2 octal numbers, which editors expect but PyYAML (YAML 1.1) does
not parse.
"""

_LIBYAML_DEPTH_ERROR = "maximum nesting depth"
"""Error text of libyaml's own, much higher nesting limit (since PyYAML 6.0.4)."""


def read_path(path: Path) -> ConfigurationTree:
    """Read a file, or merge all `*.yml` and `*.yaml` files of a directory in
    alphabetical order.
    """
    try:
        if not is_directory(path):
            return read_yaml(_content(path), str(path))
        tree = ConfigurationTree()
        for file in sorted(path.iterdir(), key=lambda entry: entry.name):
            if file.suffix in (".yml", ".yaml") and is_regular_file(file):
                tree = overlay(tree, read_yaml(_content(file), str(file)))
        return tree
    except OSError as error:
        raise _read_error(str(error.filename or path), error) from error


def _content(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(MAX_BYTES + 1)


def read_yaml(text: bytes | str, source: str) -> ConfigurationTree:
    """Parse a YAML document. `source` is its name in error messages.

    An empty document produces an empty tree.
    """
    if len(text) > MAX_BYTES:
        raise _parse_error(
            source, f"is larger than {MAX_BYTES} bytes", "make it smaller"
        )
    try:
        _check_structure(text, source)
        node = yaml.compose(text, Loader=_LOADER)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = None if mark is None else mark.line + 1
        if _LIBYAML_DEPTH_ERROR in str(error.problem):
            raise _depth_error(source, line) from error
        if mark is not None and _character_at(text, mark) == "\t":
            raise _parse_error(
                source, "has a tab", "replace it with spaces", line
            ) from error
        suspect = None if mark is None else _find_invisible_near(text, mark)
        if suspect is not None:
            line, invisible = suspect
            remedy = "remove it or replace it with a space"
            reason = f"has an invisible character ({invisible})"
            raise _parse_error(source, reason, remedy, line) from error
        reason = f"is not YAML: {error.problem or error.context}"
        raise _parse_error(source, reason, "correct the syntax", line) from error
    except (yaml.YAMLError, UnicodeError) as error:
        reason = f"is not YAML: {' '.join(str(error).split())}"
        line = _error_line(error, text)
        raise _parse_error(source, reason, "save it as UTF-8 text", line) from error
    except RecursionError as error:
        raise _depth_error(source, None) from error
    tree = ConfigurationTree()
    if node is None:
        return tree
    data = _NodeConverter(source, tree).value(node, ())
    if data is None:
        return tree
    if not isinstance(data, dict):
        raise _parse_error(
            source,
            "the top level is not a mapping",
            "use `option: value` lines",
            node.start_mark.line + 1,
        )
    tree.data = data
    return tree


def _character_at(text: bytes | str, mark: yaml.Mark) -> str:
    """Return the character at the mark, or an empty string at the end of the document."""
    line = _lines(text)[mark.line : mark.line + 1]
    return "".join(line)[mark.column : mark.column + 1]


def _find_invisible_near(text: bytes | str, mark: yaml.Mark) -> tuple[int, str] | None:
    """Return the line and name of an invisible character that may have caused a syntax
    error, or None. Preceding lines are searched too, because the parser notices the
    error late.
    """
    lines = _lines(text)
    for number in range(min(mark.line + 1, len(lines)), max(mark.line - 3, 0), -1):
        invisible = find_invisible_character(lines[number - 1].partition("#")[0])
        if invisible:
            return number, invisible
    return None


def _lines(text: bytes | str) -> list[str]:
    if isinstance(text, bytes):
        is_wide = text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        text = text.decode("utf-16" if is_wide else "utf-8-sig", errors="replace")
    return text.splitlines()


def _error_line(error: Exception, text: bytes | str) -> int | None:
    """Return the line of an undecodable character, or None if the byte offset cannot be
    mapped to a line.
    """
    if not isinstance(error, yaml.reader.ReaderError) or not isinstance(text, bytes):
        return None
    before = text[: error.position]
    return None if b"\0" in text[:4] else len(before.splitlines() or [b""])


def _check_structure(text: bytes | str, source: str) -> None:
    """Reject a document that is too deep or has too many values. This must precede
    composition, which takes seconds for millions of values, and in which libyaml recurses
    in C and would crash the process.
    """
    depth = node_count = 0
    for event in yaml.parse(text, Loader=_LOADER):
        node_count += isinstance(event, yaml.NodeEvent)
        if node_count > 2 * MAX_VALUES:  # A value's key is a node too.
            mark = event.start_mark
            raise _count_error(source, mark.line + 1 if mark else None)
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
            if depth > MAX_DEPTH:
                mark = event.start_mark
                raise _depth_error(source, mark.line + 1 if mark else None)
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1


class _NodeConverter:
    """A converter from one document's YAML nodes to values that records the origin of
    each.
    """

    def __init__(self, source: str, tree: ConfigurationTree) -> None:
        self._source = source
        self._origins = tree.origins
        self._replaced = tree.replaced
        self._count = 0
        self._characters = 0
        self._scalars = yaml.constructor.SafeConstructor()

    def value(self, node: Any, path: OptionPath) -> Any:
        line = node.start_mark.line + 1
        self._count += 1
        if self._count > MAX_VALUES:
            raise _count_error(self._source, line)
        if len(path) > MAX_DEPTH:
            raise _depth_error(self._source, line)
        if isinstance(node, yaml.MappingNode) and node.tag == _TAG + "map":
            self._origins[path] = Origin(self._source, line)
            return self._mapping(node, path)
        if isinstance(node, yaml.SequenceNode) and node.tag == _TAG + "seq":
            self._origins[path] = Origin(self._source, line)
            return [self.value(item, (*path, i)) for i, item in enumerate(node.value)]
        if isinstance(node, yaml.ScalarNode):
            self._characters += len(node.value)
            if self._characters > MAX_BYTES:
                reason = f"is larger than {MAX_BYTES} bytes (aliases count each time)"
                raise _parse_error(self._source, reason, "make it smaller", line)
            self._origins[path] = Origin(self._source, line, node.value)
            return self._scalar(node, line)
        raise self._tag_error(line)

    def _mapping(self, node: Any, path: OptionPath) -> Document:
        merged: Document = {}
        mapping: Document = {}
        for key, inner in node.value:
            line = key.start_mark.line + 1
            if not isinstance(key, yaml.ScalarNode):
                raise _parse_error(
                    self._source, "a key is not a string", "use `option: value`", line
                )
            if key.tag == _TAG + "merge":
                merged.update(self._resolve_merge(inner, path))
                continue
            key_path = (*path, key.value)
            if key.value in mapping:
                origin = Origin(self._source, line)
                self._replaced.append((key_path, mapping[key.value], origin))
                self._drop_origins(key_path, mapping[key.value])
            mapping[key.value] = self.value(inner, key_path)
        return merged | mapping

    def _drop_origins(self, path: OptionPath, value: Any) -> None:
        self._origins.pop(path, None)
        if isinstance(value, dict | list):
            for key, inner in (
                value.items() if isinstance(value, dict) else enumerate(value)
            ):
                self._drop_origins((*path, key), inner)

    def _resolve_merge(self, node: Any, path: OptionPath) -> Document:
        """Resolve a `<<` merge key. If several mappings define a key, the first one
        wins.
        """
        value = self.value(node, path)
        values = value if isinstance(value, list) else [value]
        document: Document = {}
        for mapping in reversed(values):
            if not isinstance(mapping, dict):
                raise _parse_error(
                    self._source,
                    "`<<` does not name a mapping",
                    "use an alias of a mapping",
                    node.start_mark.line + 1,
                )
            document.update(mapping)
        return document

    def _scalar(self, node: Any, line: int) -> Any:
        kind = node.tag.removeprefix(_TAG)
        if kind == "str" and not node.style and _OCTAL.fullmatch(node.value):
            return int(node.value, 8)
        if kind in ("str", "timestamp"):
            return node.value
        if kind not in ("null", "bool", "int", "float"):
            raise self._tag_error(line)
        try:
            value = self._scalars.construct_object(node)
        except ValueError, KeyError, IndexError, OverflowError, yaml.YAMLError:
            return node.value  # validation reports it with the option's path
        is_huge = isinstance(value, int) and value.bit_length() > MAX_BITS
        return node.value if is_huge else value

    def _tag_error(self, line: int) -> ConfigurationError:
        """Return an error that omits the tag, because it may be an unquoted password."""
        return _parse_error(
            self._source,
            "a tag is not allowed",
            "remove it, or quote a value that starts with `!`",
            line,
        )


def read_json(text: str, source: str) -> ConfigurationTree:
    """Parse a JSON object, such as the dynamic configuration."""
    if len(text) > MAX_BYTES:
        raise _parse_error(
            source, f"is larger than {MAX_BYTES} bytes", "make it smaller"
        )
    try:
        data = json.loads(text, parse_constant=_reject_constant)
    except json.JSONDecodeError as error:
        raise _parse_error(
            source, f"is not JSON: {error.msg}", "correct it", error.lineno
        ) from error
    except ValueError as error:
        raise _parse_error(source, f"is not JSON: {error}", "correct it") from error
    except RecursionError as error:
        raise _depth_error(source, None) from error
    if not isinstance(data, dict):
        raise _parse_error(source, "is not a JSON object", "use {...}")
    if "\\ud" in text.lower() and not is_unicode(json.dumps(data, ensure_ascii=False)):
        raise _parse_error(
            source, "contains an unpaired surrogate", "use valid Unicode characters"
        )
    if is_deeper(data, MAX_DEPTH):
        raise _depth_error(source, None)
    return ConfigurationTree(data, {(): Origin(source)})


def is_unicode(text: str) -> bool:
    """Return True if the text can be encoded as UTF-8. JSON escapes and environment
    variables can produce lone surrogates, which cannot.
    """
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a valid JSON number")


def _parse_error(
    source: str, reason: str, remedy: str, line: int | None = None
) -> ConfigurationError:
    origin = "" if line is None else f"line {line}"
    return ConfigurationError(ConfigurationProblem(source, reason, remedy, origin))


def _count_error(source: str, line: int | None) -> ConfigurationError:
    reason = f"has more than {MAX_VALUES} values (aliases count each time)"
    return _parse_error(source, reason, "make it smaller", line)


def _depth_error(source: str, line: int | None) -> ConfigurationError:
    return _parse_error(
        source, f"is nested more than {MAX_DEPTH} levels deep", "make it flatter", line
    )


def _read_error(path: str, error: OSError) -> ConfigurationError:
    reason = f"cannot be read: {error.strerror or error}"
    return _parse_error(path, reason, "check the path, its owner and its permissions")
