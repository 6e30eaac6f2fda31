"""Read a journal's records in order, even if its files are damaged.

`scan` reads from the first record to the last and yields damage where it occurs.
`follow` continues as a running daemon appends records. Both verify the hash chain and
keep little in memory: one line, and the text that later lines can repeat.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from pydantic_core import from_json

from regnal.journal.chain_check import ChainVerifier, Damage, DamageKind
from regnal.journal.coalesce_buffer import (
    fingerprint,
    held_after,
    invalid_lines,
    read_coalesce_file,
    unwritten_groups,
)
from regnal.journal.encoding import HASH_SUFFIX_LENGTH, Body, Hash, masked_fields
from regnal.journal.paths import COALESCE_FILE, RecordNumber, Segment, list_segments
from regnal.journal.pieces import LostText, PieceReader, UnjoinableRecord
from regnal.journal.record_schema import parse_record_fields
from regnal.journal.segment_input import (
    MAXIMUM_LINE,
    READ_ERRORS,
    WALL_TIME_LENGTH,
    describe_read_error,
    open_segment,
    select_segments,
)
from regnal.messages.base import Bytes

_TIMESTAMP = re.compile(rb'\{"n":\d+,"hlc":"([0-9T:.-]{%d}Z)' % (WALL_TIME_LENGTH - 1))
"""Extracts a record's timestamp without parsing the JSON."""


class JournalRecord:
    """One line of a journal, parsed on demand."""

    __slots__ = ("_fields", "is_held", "kind", "line", "n", "stored_line")

    def __init__(
        self,
        n: RecordNumber,
        kind: str,
        line: bytes,
        *,
        stored_line: bytes = b"",
        is_held: bool = False,
    ) -> None:
        self.n = n
        self.kind = kind
        self.line = line
        """The line with its pieces joined (journal/pieces.py), including its newline."""

        self.stored_line = stored_line or line
        """The line in the file, which the hash covers."""

        self.is_held = is_held
        """True if the record is not yet in the chain. It has no hash, and its number
        may change.
        """

        self._fields: dict[str, Any] | None = None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JournalRecord) and self.line == other.line

    def __hash__(self) -> int:
        return hash(self.line)

    @property
    def fields(self) -> dict[str, Any]:
        """The parsed record, with all fields of its kind and with secrets masked."""
        if self._fields is None:
            parsed = parse_record_fields(self.line, self.n, self.kind)
            self._fields = masked_fields(self.line, parsed)
        return self._fields

    @property
    def hash(self) -> Hash:
        """The record's hash, or "" for a routine record that is not yet in the hash
        chain.
        """
        if self.line.startswith(b',"hash":"', -HASH_SUFFIX_LENGTH):
            return self.line[-HASH_SUFFIX_LENGTH + 9 : -3].decode(errors="replace")
        return str(self.fields.get("hash", ""))

    @property
    def wall(self) -> str:
        """The record's hybrid-clock time in ISO 8601 format, in UTC with microseconds."""
        match = _TIMESTAMP.match(self.line)
        if match is not None:
            return match[1].decode()
        return str(self.fields["hlc"])[:WALL_TIME_LENGTH]


class JournalWindow(NamedTuple):
    """A filter that selects records by number and time."""

    after: RecordNumber = 0
    """Only records with a higher number are selected."""

    since: str | None = None
    """Inclusive start time in the format of `format_wall_time`, or None for no limit."""

    until: str | None = None
    """Exclusive end time, or None for no limit."""

    def matches(self, record: JournalRecord) -> bool:
        if record.n <= self.after:
            return False
        if self.since is None and self.until is None:
            return True
        wall = record.wall
        return (self.since is None or wall >= self.since) and (
            self.until is None or wall < self.until
        )


ALL_RECORDS = JournalWindow()


def scan(
    directory: Path,
    window: JournalWindow = ALL_RECORDS,
    *,
    with_held: bool = False,
    whole_segments: bool = False,
) -> Iterator[JournalRecord | Damage]:
    """Yield the window's records in order, and any damage that is found.

    With `with_held`, also yield the routine records that the writer is still holding.
    With `whole_segments`, yield all records of the segments that overlap the window.
    Raises OSError if the directory cannot be read.
    """
    selection = ALL_RECORDS if whole_segments else window
    # Read the held records first. If they are flushed meanwhile, the scan finds them.
    held_content = _read_held_content(directory) if with_held else b""
    last_before_held = (
        None if isinstance(held_content, Damage) else held_after(held_content)
    )
    written: list[str] = []
    verifier = ChainVerifier()
    found = list_segments(directory)
    for segment in _select_for_window(found, window):
        reader = _open_reader(segment, verifier)
        if isinstance(reader, Damage):
            yield reader
        if not isinstance(reader, SegmentReader):
            continue
        with reader:
            for item in reader.read():
                if isinstance(item, Damage):
                    yield item
                    continue
                if last_before_held is not None and item.n > last_before_held:
                    written.append(fingerprint(item.fields))
                if selection.matches(item):
                    yield item
            yield from reader.final_damage(is_last=segment == found[-1])
    if isinstance(held_content, Damage):
        yield held_content
        return
    yield from _invalid_held_lines(directory, held_content)
    if last_before_held is not None:
        if last_before_held > verifier.number and window.until is None:
            yield _truncation_damage(directory, verifier.number, last_before_held)
        groups = unwritten_groups(held_content, last_before_held, written)
        yield from filter(
            selection.matches,
            _held_records(groups, max(verifier.number, last_before_held)),
        )


def follow(
    directory: Path, window: JournalWindow = ALL_RECORDS
) -> Iterator[JournalRecord | Damage | RecordNumber]:
    """Yield the window's records, then each new record as it is written, indefinitely.

    When there is no new record, yield the number of the last one; the caller can then
    wait and continue, or stop. Raises OSError.
    """
    verifier = ChainVerifier()
    done: RecordNumber = 0
    while True:
        remaining = [
            s
            for s in _select_for_window(list_segments(directory), window)
            if s.first > done
        ]
        if not remaining:
            yield verifier.number
            continue
        done = remaining[0].first
        reader = _open_reader(remaining[0], verifier)
        if isinstance(reader, Damage):
            yield reader
        if not isinstance(reader, SegmentReader):
            continue
        with reader:
            while True:
                for item in reader.read():
                    if isinstance(item, Damage) or window.matches(item):
                        yield item
                # An unsealed segment is finished once a later segment exists.
                if reader.is_finished or len(remaining) > 1:
                    break
                yield verifier.number
                remaining = [s for s in list_segments(directory) if s.first >= done]


class SegmentReader:
    """Reads one segment. At the end of the file, `read` can be called again for new
    data.
    """

    def __init__(self, segment: Segment, verifier: ChainVerifier) -> None:
        """Open the segment. Raises OSError."""
        self.is_finished = False
        """True if no more records can follow: the segment is sealed or cannot be
        decompressed.
        """

        self.partial_bytes: Bytes = 0
        """Number of bytes after the last complete line."""

        self._segment, self._first = segment.path, segment.first
        self._verifier = verifier
        self._verb = "unpacked" if segment.is_compressed else "read"
        self._file = open_segment(segment)
        self._offset: Bytes = 0
        self._pieces = PieceReader()

    def __enter__(self) -> SegmentReader:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def read(self) -> Iterator[JournalRecord | Damage]:
        """Yield the records and damage that follow those already read."""
        verifier, try_advance = self._verifier, self._verifier.try_advance
        try:
            for text in iter(partial(self._file.readline, MAXIMUM_LINE), b""):
                kind = try_advance(text)
                if kind:
                    self._offset += len(text)
                    yield self._join(verifier.number, kind, text)
                elif text.endswith(b"\n") or len(text) == MAXIMUM_LINE:
                    yield from self._verify_line(text)
                else:
                    self.partial_bytes = len(text)
                    self._file.seek(self._offset)
                    return
        except READ_ERRORS as error:
            self.is_finished = True
            yield Damage(
                "unreadable",
                self._segment,
                self._offset,
                verifier.number + 1,
                0,
                f"and all that follow in this segment cannot be {self._verb}: "
                f"{describe_read_error(error)}",
            )

    def final_damage(self, *, is_last: bool) -> Iterator[Damage]:
        """Yield any damage at the end of the segment. Call this after the last `read`."""
        first = self._verifier.number + 1
        if self.partial_bytes:
            what: DamageKind = "unfinished" if is_last else "torn"
            text = f"is not complete: {self.partial_bytes} bytes"
            yield Damage(what, self._segment, self._offset, first, first, text)
        elif first == 1 and self._offset == 0 and not (is_last or self.is_finished):
            # For a later segment, the gap is reported when the next segment is read.
            text = "and all that follow in this segment are missing: it is empty"
            yield Damage("missing", self._segment, 0, self._first, 0, text)

    def _verify_line(self, text: bytes) -> Iterator[JournalRecord | Damage]:
        """Verify a line that failed the fast path."""
        number, kind, damage = self._verifier.verify_line(
            text, self._segment, self._offset
        )
        self._offset += len(text)
        if damage is not None:
            yield damage
        if number:
            yield self._join(number, kind, text)

    def _join(
        self, number: RecordNumber, kind: str, text: bytes
    ) -> JournalRecord | Damage:
        """Return the record in the intact line that has just been read."""
        self.is_finished = kind == "seal"
        try:
            return JournalRecord(
                number, kind, self._pieces.join(text), stored_line=text
            )
        except UnjoinableRecord as error:
            offset, reason = self._offset - len(text), f"cannot be read: {error}"
            what: DamageKind = (
                "dependent" if isinstance(error, LostText) else "unreadable"
            )
            return Damage(what, self._segment, offset, number, number, reason)


def segments_in_window(directory: Path, window: JournalWindow) -> Sequence[Segment]:
    """Return the segments that may contain records of the window. Raises OSError."""
    return _select_for_window(list_segments(directory), window)


def _select_for_window(
    found: Sequence[Segment], window: JournalWindow
) -> list[Segment]:
    return select_segments(
        found, after=window.after, since=window.since, until=window.until
    )


def _open_reader(
    segment: Segment, verifier: ChainVerifier
) -> SegmentReader | Damage | None:
    """Open a segment. Return None if retention has removed it since it was listed."""
    try:
        return SegmentReader(segment, verifier)
    except FileNotFoundError as error:
        if not segment.path.is_symlink():
            return None
        reason = f"its symbolic link is broken: {describe_read_error(error)}"
    except OSError as error:
        reason = describe_read_error(error)
    return Damage(
        "unreadable",
        segment.path,
        0,
        segment.first,
        0,
        f"and all that follow in this segment cannot be read: {reason}",
    )


def _read_held_content(directory: Path) -> bytes | Damage:
    try:
        return read_coalesce_file(directory)
    except OSError as error:
        reason = f"the file of coalesced records cannot be read: {describe_read_error(error)}"
        return Damage("unreadable", directory / COALESCE_FILE, 0, 0, 0, reason)


def _invalid_held_lines(directory: Path, content: bytes) -> Iterator[Damage]:
    for offset, excerpt in invalid_lines(content):
        reason = f"the file of coalesced records cannot be read: {excerpt}"
        yield Damage("unreadable", directory / COALESCE_FILE, offset, 0, 0, reason)


def _truncation_damage(
    directory: Path, last: RecordNumber, after: RecordNumber
) -> Damage:
    """Report a truncated journal if the coalesce file refers to a record that is
    missing from the hash chain.

    This also happens when the files of a live journal are copied one after another.
    """
    reason = "missing, although later coalesced records exist: the end is cut off"
    verb = "is" if last + 1 == after else "are"
    return Damage(
        "unfinished", directory / COALESCE_FILE, 0, last + 1, after, f"{verb} {reason}"
    )


def _held_records(
    groups: Sequence[Sequence[Body]], number: RecordNumber
) -> Iterator[JournalRecord]:
    for group in groups:
        for body in group:
            number += 1
            line = b'{"n":%d,%b}\n' % (number, body)
            yield JournalRecord(number, from_json(line)["kind"], line, is_held=True)
