"""Number the starts of the daemon. The incarnation is part of every message ID."""

import gzip
from pathlib import Path

from pydantic_core import from_json

from regnal.journal.hlc import HostClocks, Incarnation
from regnal.journal.paths import INCARNATION_FILE, Segment, list_segments, replace_file


def next_incarnation(directory: Path, clocks: HostClocks) -> Incarnation:
    """Return and store a number higher than every incarnation found in the directory.

    If it cannot be stored, for example because the disk is full, return the Unix time
    in seconds instead, which no later start will reuse.
    """
    try:
        incarnation = (
            max(stored_incarnation(directory), _last_segment_incarnation(directory)) + 1
        )
        replace_file(directory / INCARNATION_FILE, b"%d\n" % incarnation)
    except OSError:
        return clocks.wall() // 1_000_000
    return incarnation


def stored_incarnation(directory: Path) -> Incarnation:
    """Return the number of the last start, or 0 if it is not stored. Raises OSError."""
    try:
        return int((directory / INCARNATION_FILE).read_bytes())
    except FileNotFoundError, ValueError:
        return 0  # The file is missing or damaged; the segments supply the number.


def _last_segment_incarnation(directory: Path) -> Incarnation:
    for segment in reversed(list_segments(directory)):
        incarnation = _segment_incarnation(segment)
        if incarnation:
            return incarnation
    return 0


def _segment_incarnation(segment: Segment) -> Incarnation:
    """Return the incarnation that started the segment, or 0 if it is unreadable."""
    try:
        if segment.is_compressed:
            with gzip.open(segment.path) as compressed:
                start = from_json(compressed.readline())
        else:
            with segment.path.open("rb") as plain:
                start = from_json(plain.readline())
        return int(start["incarnation"])
    except ValueError, KeyError, TypeError, EOFError, gzip.BadGzipFile:
        return 0
