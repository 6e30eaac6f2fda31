"""Find the settings that a write of the `config` key changes, and record who wrote it.

Every member reports a change, so the author is stored in the key itself, in an entry that Patroni
ignores. Other writers copy that entry, so its digest ties it to one write: it covers the replaced
revision and the names of the changed settings. It covers no value, which could be a secret.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping
from typing import Any

from regnal.actors.shared.bootstrap_end import BOOTSTRAP_END_KEY
from regnal.actors.shared.pitr import RESTORE_KEY
from regnal.actors.shared.roll import ROLL_KEY
from regnal.actors.shared.upgrade import UPGRADE_KEY
from regnal.messages.cluster import Revision

AUTHOR_KEY = "last_change"

RECORD_KEYS = (ROLL_KEY, RESTORE_KEY, UPGRADE_KEY, BOOTSTRAP_END_KEY, AUTHOR_KEY)
"""The entries in which Regnal keeps its own records, which are not settings."""

MAX_DEPTH = 4
"""Number of names in a setting's path. Anything deeper is a part of its value."""

type Document = Mapping[str, Any]
type SettingPath = tuple[str, ...]

_ABSENT = object()


def list_changed_settings(before: Document, after: Document) -> list[SettingPath]:
    """Return the sorted paths of the settings that were added, changed or removed."""
    return [one for one in _compare(before, after, ()) if one[0] not in RECORD_KEYS]


def without_author(document: Document) -> dict[str, Any]:
    return {name: value for name, value in document.items() if name != AUTHOR_KEY}


def with_author(
    before: Document, after: Document, revision: Revision | None, by: str
) -> dict[str, Any]:
    """Return the document to write instead of `before`, which has this revision."""
    result = without_author(after)
    if changed := list_changed_settings(before, after):
        result[AUTHOR_KEY] = {"by": by, "digest": _digest(revision, changed)}
    return result


def find_author(
    before: Document, after: Document, revision: Revision | None
) -> str | None:
    """Return who replaced `before`, which had this revision, or None if that is unknown."""
    record = after.get(AUTHOR_KEY)
    if not isinstance(record, dict) or record == before.get(AUTHOR_KEY):
        return None
    digest = _digest(revision, list_changed_settings(before, after))
    by = record.get("by")
    return by if isinstance(by, str) and record.get("digest") == digest else None


def _compare(before: Any, after: Any, path: SettingPath) -> Iterator[SettingPath]:
    if before == after:
        return
    old = {} if before is _ABSENT else before
    new = {} if after is _ABSENT else after
    are_sections = isinstance(old, Mapping) and isinstance(new, Mapping)
    if not are_sections or old == new or len(path) == MAX_DEPTH:
        yield path
        return
    # YAML permits names that are not text.
    for name in sorted(old.keys() | new.keys(), key=str):
        yield from _compare(
            old.get(name, _ABSENT), new.get(name, _ABSENT), (*path, str(name))
        )


def _digest(revision: Revision | None, changed: list[SettingPath]) -> str:
    return hashlib.sha256(json.dumps([str(revision), changed]).encode()).hexdigest()[
        :12
    ]
