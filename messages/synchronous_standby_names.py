"""Parse and format the PostgreSQL parameter synchronous_standby_names.

The syntax is `[FIRST] n (names)`, `ANY n (names)`, or a plain list, of which the first
connected standby must acknowledge. `*` matches any standby. Names are compared with
application_name case-insensitively. See "Replication" in the PostgreSQL manual.
"""

import re
from collections.abc import Iterable
from functools import lru_cache

from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen

_TOKEN = re.compile(r'\s*(?:"((?:[^"]|"")*)"|([^\s,()"]+)|([,()]))')
_PLAIN = re.compile(r"[a-z_][a-z0-9_]*\Z")
_KEYWORDS = ("any", "first")


@frozen
class StandbyNames:
    """The standbys that must acknowledge a commit, and how many of them."""

    names: tuple[str, ...] = ()
    """Standby names, lowercased, sorted and without duplicates."""

    count: int = 0
    """Number of standbys that must acknowledge a commit; 0 for asynchronous
    replication.
    """

    everybody: bool = False
    """True if the list contains `*`, so that any standby can acknowledge."""

    by_quorum: bool = False
    """True for ANY (quorum-based), False for FIRST (priority-based)."""

    @property
    def needs_all(self) -> bool:
        """Return True if every listed standby must acknowledge each commit."""
        return not self.everybody and self.count >= len(self.names)

    def is_equivalent(self, other: StandbyNames) -> bool:
        """Return True if both values make PostgreSQL wait for the same standbys."""
        same = (self.names, self.count, self.everybody)
        if same != (other.names, other.count, other.everybody):
            return False
        return self.needs_all or self.by_quorum == other.by_quorum


NO_STANDBYS = StandbyNames()
ANY_STANDBY = StandbyNames(count=1, everybody=True)
"""The value `*`, which Patroni up to 4.1.5 and earlier Regnal releases set to block
commits.

It is used when no standby is available, but logical consumers and WAL receivers such as
pg_receivewal also match it and release the commits.
"""

BLOCK_COMMITS = StandbyNames(names=(PLACEHOLDER,), count=1)
"""A value that matches no connection, so commits block until a real standby is named."""


def standby_names(
    names: Iterable[str], count: int, *, by_quorum: bool = False
) -> StandbyNames:
    """Return a normalized value that requires `count` of `names`."""
    lower = tuple(sorted({name.lower(): None for name in names}))
    required = min(max(count, 0), len(lower))
    return StandbyNames(names=lower, count=required, by_quorum=by_quorum)


@lru_cache(maxsize=64)
def parse_standby_names(text: str) -> StandbyNames | None:
    """Parse a value of synchronous_standby_names. Return None if the syntax is not
    recognized.
    """
    tokens = _tokens(text)
    if tokens is None:
        return None
    if not tokens:
        return NO_STANDBYS
    by_quorum, count = False, 1
    if len(tokens) > 2 and tokens[-1] == ("mark", ")"):
        kind, word = tokens[0]
        if kind == "word" and word.lower() in _KEYWORDS:
            by_quorum = word.lower() == "any"
            tokens = tokens[1:]
        kind, word = tokens[0]
        if kind != "word" or not word.isdecimal() or tokens[1] != ("mark", "("):
            return None
        count, tokens = int(word), tokens[2:-1]
    names = _parse_name_list(tokens)
    if names is None:
        return None
    if "*" in names:
        return StandbyNames(count=count, everybody=True, by_quorum=by_quorum)
    return standby_names(names, count, by_quorum=by_quorum)


def standby_names_text(
    names: Iterable[MemberName], count: int, *, by_quorum: bool = False
) -> str:
    """Format a value of synchronous_standby_names, with sorted names (wire contract
    9.5).
    """
    quoted = [quote(name) for name in sorted(names)]
    if not quoted:
        return ""
    listed = ",".join(quoted)
    if by_quorum:
        return f"ANY {count} ({listed})"
    return listed if len(quoted) == 1 else f"{count} ({listed})"


def quote(name: MemberName) -> str:
    """Double-quote `name` unless it is a plain identifier (SYNC-09, P-SYNC-13)."""
    if _PLAIN.match(name) and name.lower() not in _KEYWORDS:
        return name
    doubled = name.replace('"', '""')
    return f'"{doubled}"'


def _tokens(text: str) -> list[tuple[str, str]] | None:
    tokens: list[tuple[str, str]] = []
    at = 0
    while text[at:].strip():
        match = _TOKEN.match(text, at)
        if match is None:
            return None
        quoted, word, mark = match.groups()
        if quoted is not None:
            tokens.append(("name", quoted.replace('""', '"')))
        elif word is not None:
            tokens.append(("word", word))
        else:
            tokens.append(("mark", mark))
        at = match.end()
    return tokens


def _parse_name_list(tokens: list[tuple[str, str]]) -> list[str] | None:
    """Return the names of a comma-separated list, or None if the tokens do not form
    one.
    """
    if len(tokens) % 2 == 0 or any(t != ("mark", ",") for t in tokens[1::2]):
        return None
    names = tokens[0::2]
    return None if any(k == "mark" for k, _ in names) else [name for _, name in names]
