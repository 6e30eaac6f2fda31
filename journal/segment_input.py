"""Select and open segments for reading.

A file with a segment's name may be in the middle of compression, unreadable, a
directory or a pipe. Opening it must never block.
"""

import errno
import gzip
import io
import stat
import zlib
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Any, BinaryIO, cast

from pydantic_core import from_json

from regnal.journal.expansion import MAXIMUM_JOURNAL_RATIO, ExpansionLimit
from regnal.journal.paths import RecordNumber, Segment
from regnal.messages.base import Bytes

MAXIMUM_LINE: Bytes = 16 * 1024 * 1024
"""Maximum length of a record, which bounds the reader's memory use. It is twice the
writer's default buffer (`JournalOptions.buffer_bytes`).
"""

WALL_TIME_LENGTH = len("2026-11-23T07:31:02.114901Z")
"""Length of the wall-clock part of a hybrid timestamp."""

READ_ERRORS = (EOFError, zlib.error, OSError)
"""Exceptions from reading a damaged file. An uncompressed file raises only OSError."""

_BUFFER: Bytes = 256 * 1024

_START_BUFFER: Bytes = 1024

_MAXIMUM_START_LINE: Bytes = 64 * 1024
"""Maximum length of a segment's first record, which holds only names and versions."""


def open_segment(segment: Segment, buffer: Bytes = _BUFFER) -> BinaryIO:
    """Open the segment for reading, decompressing it if necessary, in steps of `buffer`.
    Raises OSError.
    """
    if segment.is_compressed:
        return _open_compressed(segment.path, buffer)
    try:
        return open_regular_file(segment.path)
    except FileNotFoundError:  # It has just been compressed.
        return _open_compressed(
            segment.path.with_name(f"{segment.path.name}.gz"), buffer
        )


def read_lines(file: BinaryIO | io.BufferedIOBase) -> Iterator[bytes]:
    """Return the lines, not verified. One that exceeds `MAXIMUM_LINE` comes in parts."""
    return iter(partial(file.readline, MAXIMUM_LINE), b"")


def open_regular_file(path: Path) -> io.BufferedReader[Any]:
    """Open a regular file. Raises OSError for any other type, since a pipe would block."""
    if not stat.S_ISREG(path.stat().st_mode):
        raise OSError(errno.EINVAL, "is not a regular file", str(path))
    return io.BufferedReader(path.open("rb", buffering=0), _BUFFER)


def describe_read_error(error: BaseException) -> str:
    """Return the error's description without the file name."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)


def select_segments(
    found: Sequence[Segment],
    *,
    after: RecordNumber = 0,
    since: str | None = None,
    until: str | None = None,
) -> list[Segment]:
    """Return the segments that may contain records after `after` in the time range.

    `since` and `until` have the format of `format_wall_time`.
    """
    selected = []
    for segment, following in zip_longest(found, found[1:]):
        if following is not None:
            if following.first <= after + 1:
                continue
            if since is not None:
                ended_before = segment_start_time(following)
                if ended_before is not None and ended_before < since:
                    continue
        if until is not None and (segment_start_time(segment) or "") >= until:
            break
        selected.append(segment)
    return selected


def segment_start_time(segment: Segment) -> str | None:
    """Return the time of the segment's first record, or None if it is unreadable."""
    timestamp = str(first_record(segment).get("hlc", ""))[:WALL_TIME_LENGTH]
    return timestamp or None


def first_record(segment: Segment) -> dict[str, Any]:
    """Return the segment's first record without verifying it, or {} if it is
    unreadable.
    """
    try:
        with open_segment(segment, _START_BUFFER) as file:
            record = from_json(file.readline(_MAXIMUM_START_LINE))
    except (ValueError, *READ_ERRORS):
        return {}
    return record if isinstance(record, dict) else {}


def _open_compressed(path: Path, buffer: Bytes) -> BinaryIO:
    reader = _TolerantGzipReader(open_regular_file(path))
    return cast(BinaryIO, io.BufferedReader(reader, buffer))


class _TolerantGzipReader(io.RawIOBase):
    """A gzip reader that returns all data before a damaged position.

    `GzipFile` alone would discard its partly filled buffer on an error, and it is
    slower at reading lines.
    """

    def __init__(self, compressed: io.BufferedReader[Any]) -> None:
        self._compressed = compressed
        self._limit = ExpansionLimit(compressed, MAXIMUM_JOURNAL_RATIO)
        self._file = gzip.GzipFile(fileobj=self._limit, mode="rb")

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def readinto(self, buffer: Any) -> int:
        chunk = self._limit.check(self._file.read1(len(buffer)))
        buffer[: len(chunk)] = chunk
        return len(chunk)

    def close(self) -> None:
        self._file.close()
        self._compressed.close()
        super().close()
