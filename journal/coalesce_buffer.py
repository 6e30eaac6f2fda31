"""The coalesce file, `quiet.jsonl`, which preserves held records in case the daemon is
killed. Held records are routine records that are kept in memory and are not yet in the
hash chain (journal/coalescing.py).

Each held group of records is appended as one line, without fsync. The file is emptied
when the held records are written to the chain. Each line names the chain record after
which it was held, so that stale lines left by a crash are not recovered twice.
"""

import errno
import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from pydantic_core import from_json

from regnal.journal.encoding import Body, encode_body
from regnal.journal.paths import COALESCE_FILE, RecordNumber, replace_file, write_all
from regnal.journal.segment_input import MAXIMUM_LINE, open_regular_file
from regnal.messages.base import Bytes

_EXCERPT_BYTES: Bytes = 80


class CoalesceFile:
    """The open coalesce file. Only the journal's writer uses it."""

    def __init__(self, directory: Path) -> None:
        """Create or open the file. Raises OSError."""
        self._path = directory / COALESCE_FILE
        self._size: Bytes = 0
        self._after: RecordNumber | None = None
        """The `after` of the last rewrite, or None before the first."""

        self._open()

    def hold(self, bodies: Iterable[Body], after: RecordNumber) -> None:
        """Append a group of routine records that is held in memory. `after` is the
        number of the last record in the hash chain. Raises OSError.
        """
        line = _encode_line(bodies, after)
        write_all(self._descriptor, line, self._size)
        self._size += len(line)

    def rewrite(self, groups: Sequence[Iterable[Body]], after: RecordNumber) -> None:
        """Replace the file's content with exactly these groups. Raises OSError."""
        is_in_chain = after != self._after
        self._after = after
        if is_in_chain or not groups:
            # The content is obsolete, so it need not be replaced atomically. On ext4, a
            # rename starts a disk write, for which the next command would have to wait.
            if self._size:
                os.ftruncate(self._descriptor, 0)
                self._size = 0
            for bodies in groups:
                self.hold(bodies, after)
            return
        lines = b"".join(_encode_line(bodies, after) for bodies in groups)
        replace_file(self._path, lines, durably=False)
        os.close(self._descriptor)
        self._open()

    def close(self) -> None:
        os.close(self._descriptor)

    def _open(self) -> None:
        self._descriptor = os.open(
            self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, mode=0o600
        )
        self._size = os.fstat(self._descriptor).st_size


def read_coalesce_file(directory: Path) -> bytes:
    """Return the content of a journal's coalesce file, or b"" if there is none.

    Raises OSError, including if it is not a regular file or is implausibly large.
    """
    try:
        with open_regular_file(directory / COALESCE_FILE) as file:
            # Read only once, because the writer may empty and refill the file meanwhile.
            content = os.read(file.fileno(), MAXIMUM_LINE + 1)
    except FileNotFoundError:
        return b""
    if len(content) > MAXIMUM_LINE:
        raise OSError(errno.EFBIG, f"the file is larger than {MAXIMUM_LINE} bytes")
    return content


def unwritten_groups(
    content: bytes, after: RecordNumber | None, written: Iterable[str]
) -> list[list[Body]]:
    """Return the held groups that have not yet been written to the chain.

    `after` is the last chain record before any held group was written. `written`
    contains the `fingerprint` of each chain record after it.
    """
    done = set(written)
    return [
        [encode_body(record) for record in entry.records]
        for entry in _parse_entries(content)
        if entry.after == after and fingerprint(entry.records[0]) not in done
    ]


def held_after(content: bytes) -> RecordNumber | None:
    """Return the chain record after which the groups were held, or None if there are
    none.
    """
    numbers = [entry.after for entry in _parse_entries(content)]
    return numbers[-1] if numbers else None


def invalid_lines(content: bytes) -> Iterator[tuple[Bytes, str]]:
    """Yield the offset and the start of each invalid line.

    An incomplete last line is not reported, because the daemon never acted on it.
    """
    offset: Bytes = 0
    for text in content.splitlines(keepends=True):
        if text.endswith(b"\n") and _parse_entry(text) is None:
            yield (
                offset,
                text[:_EXCERPT_BYTES].decode(errors="backslashreplace").rstrip(),
            )
        offset += len(text)


def fingerprint(record: dict[str, Any]) -> str:
    """Return a key that identifies a record independently of its record number."""
    if record["kind"] == "message":
        return str(record["id"])
    if record["kind"] == "step":
        return f"{record['actor']} heard {record['heard']}"
    return f"{record['kind']} {record['hlc']}"


class _HeldGroup(NamedTuple):
    after: RecordNumber
    records: list[dict[str, Any]]


_FINGERPRINT_FIELDS = {"message": ("id",), "step": ("actor", "heard")}
"""The fields that `fingerprint` needs, by record kind."""


def _encode_line(bodies: Iterable[Body], after: RecordNumber) -> bytes:
    records = b",".join(b"{%b}" % body for body in bodies)
    return b'{"after":%d,"records":[%b]}\n' % (after, records)


def _parse_entries(content: bytes) -> list[_HeldGroup]:
    """Return the valid entries in the file's content."""
    found = map(_parse_entry, content.splitlines(keepends=True))
    return [entry for entry in found if entry is not None]


def _parse_entry(text: bytes) -> _HeldGroup | None:
    """Parse a line. Return None if it is incomplete or invalid."""
    try:
        parsed = from_json(text) if text.endswith(b"\n") else None
    except ValueError:
        return None
    if not isinstance(parsed, dict):
        return None
    after, records = parsed.get("after"), parsed.get("records")
    if type(after) is not int or not isinstance(records, list) or not records:
        return None
    return _HeldGroup(after, records) if all(map(_is_record, records)) else None


def _is_record(value: object) -> bool:
    if not isinstance(value, dict):
        return False
    kind = value.get("kind")
    needed = ("kind", "hlc", *_FINGERPRINT_FIELDS.get(str(kind), ()))
    return all(isinstance(value.get(name), str) for name in needed)
