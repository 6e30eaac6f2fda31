"""Parse and generate the syntax of postgresql.conf, recovery.conf and
postgresql.auto.conf.

Each line has the form `name = 'value'` (PostgreSQL manual, section 20.1.2).
"""

import re
from collections.abc import Container, Mapping
from functools import lru_cache

# A range of all non-ASCII characters would take milliseconds to compile.
_LETTER = r"[A-Za-z_]|[^\x00-\x7f]"
_IDENTIFIER = rf"(?:{_LETTER})(?:{_LETTER}|[0-9])*"
_NAME = rf"{_IDENTIFIER}(?:\.{_IDENTIFIER})?"
_ASSIGNMENT = re.compile(
    rf"[ \t\r]*(?P<name>(?>{_NAME}))[ \t\r]*=?[ \t\r]*"
    r"(?P<value>'(?:[^'\\\n]|\\.|'')*'|[^ \t\r#'=]+)[ \t\r]*(?:#.*)?$"
)
_DIRECTIVES = ("include", "include_if_exists", "include_dir")
_NO_COMMENT = re.compile(r"^[^\S\n]*[^#\s].*", re.MULTILINE)
"""Pattern for lines that are neither blank nor comments. It skips most of the file that
initdb creates.
"""

QUANTIFIER = re.compile(r"^\s*(?:(?:FIRST|ANY)\s+)?(\d+)\s*\(", re.IGNORECASE)
"""Pattern for the number of required standbys in `synchronous_standby_names`."""

_ESCAPES = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}


def quote_value(value: str) -> str:
    """Quote and escape a value so that it cannot break out of its line.

    Raises ValueError for NUL, the only character that PostgreSQL cannot read.
    """
    if "\0" in value:
        raise ValueError("a value cannot contain a NUL character")
    escaped = (
        value.replace("\\", "\\\\")
        .replace("'", "''")
        .replace("\n", "\\n")
        .replace("\r", "\\r")
    )
    return f"'{escaped}'"


def is_parameter_name(name: str) -> bool:
    """Return True if a configuration file can set a parameter with this name."""
    return bool(re.fullmatch(_NAME, name)) and name.lower() not in _DIRECTIVES


def format_assignments(settings: Mapping[str, str]) -> str:
    """Format the settings as one assignment per line, in the given order."""
    return "".join(
        f"{name} = {quote_value(value)}\n" for name, value in settings.items()
    )


def parse_assignments(text: str) -> dict[str, str]:
    """Return the settings by lowercase name. The last assignment wins, and includes are
    not followed.
    """
    return {name: value for name, value in _entries(text) if name not in _DIRECTIVES}


def included_directories(text: str) -> list[str]:
    """Return the arguments of the `include_dir` directives."""
    return _arguments_of(text, ("include_dir",))


def included_files(text: str) -> list[str]:
    """Return the arguments of the `include` and `include_if_exists` directives."""
    return _arguments_of(text, ("include", "include_if_exists"))


@lru_cache(maxsize=8)
def _entries(text: str) -> tuple[tuple[str, str], ...]:
    """Return the assignments and directives. A promotion parses the same files many times."""
    return tuple(filter(None, map(_parse_entry, _NO_COMMENT.findall(text))))


def _arguments_of(text: str, directives: Container[str]) -> list[str]:
    return [value for name, value in _entries(text) if name in directives]


def without_assignments(text: str, names: Container[str]) -> str:
    """Return the text without the lines that set any of the lowercase `names`."""
    kept = []
    for line in text.split("\n"):
        assignment = _parse_line(line)
        if assignment is None or assignment[0] not in names:
            kept.append(line)
    return "\n".join(kept)


def comment_out(text: str, names: Mapping[str, str]) -> str:
    """Comment out the effective assignments of `names` (lowercase name to reason).

    An earlier assignment of a different value stays, and becomes effective.
    """
    effective = parse_assignments(text).items()
    lines = []
    for line in text.split("\n"):
        assignment = _parse_line(line)
        if (
            assignment is not None
            and assignment in effective
            and assignment[0] in names
        ):
            line = f"# {line.strip()}  # {names[assignment[0]]}"
        lines.append(line)
    return "\n".join(lines)


def _parse_line(line: str) -> tuple[str, str] | None:
    entry = _parse_entry(line)
    return None if entry is None or entry[0] in _DIRECTIVES else entry


def _parse_entry(line: str) -> tuple[str, str] | None:
    match = _ASSIGNMENT.match(line)
    return (match["name"].lower(), _unquote(match["value"])) if match else None


def _unquote(text: str) -> str:
    if not text.startswith("'"):
        return text

    def unescape(match: re.Match[str]) -> str:
        found = match.group(0)
        if found == "''":
            return "'"
        if found[1] in "01234567":
            return bytes([int(found[1:], 8) & 0xFF]).decode(errors="surrogateescape")
        return _ESCAPES.get(found[1], found[1])

    # An octal escape is one byte, possibly of a multibyte character; NUL ends the value.
    value = re.sub(r"''|\\[0-7]{1,3}|\\.", unescape, text[1:-1]).partition("\0")[0]
    return value.encode(errors="surrogateescape").decode(errors="surrogateescape")
