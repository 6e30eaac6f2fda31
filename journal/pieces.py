"""Store the text that large records share only once.

The `data` of a large message and the `state` of a large snapshot are stored as pieces
of their JSON text:

    …,"data_pieces":["new text",[3,120,4500],"more new text"],…

A list is a reference: how many records back, an offset and a length, in bytes. It
selects from that record's *new text*, which is its strings joined together. A reference
thus never leads to another one, and a damaged line costs only the records that repeat
its new text.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypeAlias

from pydantic_core import from_json, to_json

from regnal.journal.encoding import Body
from regnal.journal.expansion import UNCHECKED_SIZE
from regnal.journal.paths import RecordNumber
from regnal.journal.segment_input import MAXIMUM_LINE
from regnal.messages.base import Bytes

BLOCK_RECORDS = 1000
"""References never cross a multiple of this record number. This bounds the memory of the
writer and the readers, and the loss from a damaged line.
"""

MAXIMUM_JOINED: Bytes = UNCHECKED_SIZE
"""Maximum total size of the values that one segment stores as pieces. The writer stores
any further values whole, and a reader refuses them.
"""

MINIMUM_VALUE: Bytes = 1024
"""Size from which a value is stored as pieces."""

_MINIMUM_REFERENCE: Bytes = 64

_MAXIMUM_PLACES = 4096
"""Maximum size of the writer's index, which then takes about 0.5 MiB."""

_PLACES_PER_RECORD = 256

_SCALAR_FIELDS = rb'(?:"\w+":(?:"[^"\\]*+(?:\\.[^"\\]*+)*+"|[^,"{\[]++),)*?'
_WHOLE_VALUE = re.compile(rb'%b"(?:data|state)(?=":\{)' % _SCALAR_FIELDS)
_PIECES = re.compile(
    rb'(\{"n":(\d{1,12}),%b"(?:data|state))_pieces":(?=\[)' % _SCALAR_FIELDS
)
_TRAILING_FIELDS = re.compile(rb'\],"(?:as_before|repeats|recalled|hash)":')

_OF_INCIDENTS = re.compile(rb'"(?:from|actor|type)":"incident')
"""The history of incidents is stored whole. The next daemon restores it from the journal,
even if other lines are damaged or it is an earlier release.
"""

_ENTRY_EDGE = re.compile(rb"\[\{|\}(?:, ?\{|\])")
"""The start or end of an object in a list."""

_MAXIMUM_ENTRY: Bytes = 4096
"""Size above which the text between two such edges is split like any other."""

_BOUNDARY = re.compile(rb'%b|(?:,|":) ?' % _ENTRY_EDGE.pattern)
"""A reference can begin after this: at a key, a value or an item, also in a JSON
document inside a string.
"""


class _Reference(NamedTuple):
    back: int
    offset: Bytes
    length: Bytes


_Piece: TypeAlias = str | _Reference


class UnjoinableRecord(Exception):
    """The pieces cannot be joined. The message says why, as a sentence about "it"."""


class LostText(UnjoinableRecord):
    """A reference leads to a record that is missing or damaged."""


class PieceWriter:
    """Splits the large records of one segment, in order."""

    def __init__(self) -> None:
        self._block = 0
        self._joined: Bytes = 0
        self._texts: dict[RecordNumber, bytearray] = {}
        self._places: dict[int, tuple[RecordNumber, Bytes]] = {}
        """Positions in the new texts, by the hash of the bytes that begin there."""

    def split(self, number: RecordNumber, body: Body) -> Body:
        """Return the body to store as record `number`."""
        head = _WHOLE_VALUE.match(body) if len(body) > MINIMUM_VALUE else None
        if head is None or _OF_INCIDENTS.search(head[0]):
            return body
        start, end = head.end() + len('":'), body.rindex(b"}") + 1
        room = min(MAXIMUM_LINE, MAXIMUM_JOINED - self._joined)
        if not MINIMUM_VALUE <= end - start <= room:
            return body
        if number // BLOCK_RECORDS != self._block:
            self._block = number // BLOCK_RECORDS
            self.forget()
        self._joined += end - start
        pieces = to_json(list(self._pieces(number, body[start:end])))
        return b'%b_pieces":%b%b' % (head[0], pieces, body[end:])

    def forget(self) -> None:
        """Refer to none of the records so far. Call this if any of them was not written."""
        self._texts.clear()
        self._places.clear()

    def _pieces(self, number: RecordNumber, value: bytes) -> Iterator[_Piece]:
        text = self._texts[number] = bytearray()
        layout = _Layout(value)
        spacing = max(_MINIMUM_REFERENCE, len(value) // _PLACES_PER_RECORD)
        position = new_from = indexed_at = 0
        while position < len(value):
            following, key_end = layout.after(position)
            key = hash(value[position:key_end])
            if key in self._places:
                source, offset = self._places[key]
                length = _common_length(value, position, self._texts[source], offset)
                end = layout.round_down(position + length)
                if end - position >= _MINIMUM_REFERENCE:
                    if new_from < position:
                        yield value[new_from:position].decode()
                    yield _Reference(number - source, offset, end - position)
                    position = new_from = end
                    continue
            if position == new_from or following >= indexed_at + spacing:
                self._index(key, number, len(text))
                indexed_at = position
            text += value[position:following]
            position = following
        if new_from < position:
            yield value[new_from:].decode()

    def _index(self, key: int, number: RecordNumber, offset: Bytes) -> None:
        if len(self._places) >= _MAXIMUM_PLACES:
            self._places.clear()
        self._places[key] = number, offset


class _Layout:
    """The positions at which a value may be split.

    An entry of a list, such as a member, is never split. As one piece, it takes only one
    reference in each later record, until it changes.
    """

    def __init__(self, value: bytes) -> None:
        self._value = value
        self._edges = [found.end() for found in _ENTRY_EDGE.finditer(value)]

    def after(self, position: Bytes) -> tuple[Bytes, Bytes]:
        """Return the next position, and the end of the text that identifies this one."""
        shortest = position + _MINIMUM_REFERENCE
        if entry := self._entry_at(position):
            return entry.stop, max(entry.stop, shortest)
        boundary = _BOUNDARY.search(self._value, position)
        return len(self._value) if boundary is None else boundary.end(), shortest

    def round_down(self, position: Bytes) -> Bytes:
        """Return the start of the entry or character at the position."""
        if entry := self._entry_at(position):
            return entry.start
        while position < len(self._value) and self._value[position] >> 6 == 0b10:
            position -= 1  # A UTF-8 continuation byte.
        return position

    def _entry_at(self, position: Bytes) -> range | None:
        index = bisect_right(self._edges, position)
        if not 0 < index < len(self._edges):
            return None
        entry = range(self._edges[index - 1], self._edges[index])
        return entry if len(entry) <= _MAXIMUM_ENTRY else None


def _common_length(value: bytes, start: Bytes, text: bytearray, offset: Bytes) -> Bytes:
    """Return the number of bytes that are equal from both positions on."""
    length, size = 0, 512
    while True:
        size = min(size, len(value) - start - length, len(text) - offset - length)
        ours = value[start + length : start + length + size]
        theirs = text[offset + length : offset + length + size]
        if not size or ours != theirs:
            break
        length += size
        size = min(2 * size, 4096)
    difference = int.from_bytes(ours) ^ int.from_bytes(theirs)
    return length + size - (difference.bit_length() + 7) // 8


class PieceReader:
    """Joins the pieces in the intact lines of one segment, in order."""

    def __init__(self) -> None:
        self._block = 0
        self._joined: Bytes = 0
        self._texts: dict[RecordNumber, bytes] = {}

    def join(self, line: bytes) -> bytes:
        """Return the line with its value whole. Raises UnjoinableRecord."""
        head = _PIECES.match(line) if b'_pieces":[' in line else None
        if head is None:
            return line
        number = int(head[2])
        if number // BLOCK_RECORDS != self._block:
            self._block = number // BLOCK_RECORDS
            self._texts.clear()
        trailer = _TRAILING_FIELDS.search(line, head.end())
        end = head.end() if trailer is None else trailer.start() + 1
        try:
            value = self._join_pieces(number, from_json(line[head.end() : end]))
        except (ValueError, TypeError, LookupError) as error:
            raise UnjoinableRecord("its pieces are malformed") from error
        return b'%b":%b%b' % (head[1], value, line[end:])

    def try_join(self, line: bytes) -> bytes:
        """Return the line joined, or unchanged if that is not possible."""
        try:
            return self.join(line)
        except UnjoinableRecord:
            return line

    def _join_pieces(self, number: RecordNumber, pieces: list[_Piece]) -> bytes:
        text = "".join([one for one in pieces if isinstance(one, str)]).encode()
        lengths = [one[2] for one in pieces if not isinstance(one, str)]
        if b"\n" in text or min(lengths, default=0) < 0:
            raise ValueError("a line break or a negative length")
        size = len(text) + sum(lengths)
        if size > min(MAXIMUM_LINE, MAXIMUM_JOINED - self._joined):
            raise UnjoinableRecord(
                "its pieces exceed the size limit, so it may be a decompression bomb"
            )
        self._joined += int(size)
        self._texts[number] = text
        parts: list[bytes] = []
        for piece in pieces:
            if isinstance(piece, str):
                parts.append(piece.encode())
                continue
            back, offset, length = piece
            parts.append(self._texts.get(number - back, b"")[offset : offset + length])
            if len(parts[-1]) != length:
                raise LostText(
                    f"it repeats text of record {number - back}, which is not available"
                )
        return b"".join(parts)


def join_lines(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Return the lines of a segment, not verified, and joined if that is possible."""
    return map(PieceReader().try_join, lines)
