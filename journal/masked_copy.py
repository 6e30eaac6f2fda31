"""Copy a journal with masks for the secrets that an earlier release left in it.

Masking changes the hashes, so the chain is recomputed from the first changed record. A record
whose hash was wrong keeps a wrong hash: the copy never hides damage.
"""

import gzip
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pydantic_core import from_json

from regnal.journal.chain_check import ChainVerifier
from regnal.journal.encoding import NO_HASH, Hash, chain_hash, masked_line
from regnal.journal.paths import COALESCE_FILE, Segment, list_segments, segment_path
from regnal.journal.pieces import PieceReader, join_lines
from regnal.journal.reader import JournalWindow
from regnal.journal.restores import copy_steps
from regnal.journal.segment_input import (
    READ_ERRORS,
    open_regular_file,
    open_segment,
    read_lines,
    select_segments,
)

_HASH_FIELD = b',"hash":"'


def has_secrets(directory: Path, window: JournalWindow) -> bool:
    """Return True if an export of this window would contain a secret. Raises OSError."""
    selected = select_segments(
        list_segments(directory), since=window.since, until=window.until
    )
    files = (_held_lines(directory), *(join_lines(_lines(one)) for one in selected))
    return any(masked_line(text) != text for lines in files for text in lines)


def write_masked_copy(directory: Path, target: Path) -> None:
    """Copy the journal, with its secrets masked, into the existing directory `target`.
    Raises OSError.
    """
    held = b"".join(map(masked_line, _held_lines(directory)))
    if held:
        (target / COALESCE_FILE).write_bytes(held)
    copy_steps(directory, target)  # They are masked when they are bundled.
    rewriter = _ChainRewriter()
    for segment in list_segments(directory):
        path = segment_path(target, segment.first)
        with gzip.open(f"{path}.gz", "xb", compresslevel=1) as file:
            file.writelines(rewriter.mask_segment(segment))
        if segment.is_pinned:
            (target / segment.pin.name).write_bytes(segment.pin.read_bytes())


def _lines(segment: Segment) -> Iterator[bytes]:
    """Yield the lines of a segment up to the first read error. Verification reports the
    missing records.
    """
    with suppress(*READ_ERRORS), open_segment(segment) as file:
        yield from read_lines(file)


def _held_lines(directory: Path) -> Iterator[bytes]:
    with suppress(OSError), open_regular_file(directory / COALESCE_FILE) as file:
        yield from read_lines(file)


class _ChainRewriter:
    def __init__(self) -> None:
        self._old: Hash = NO_HASH
        self._new: Hash = NO_HASH
        """The hash of the previous record in the original and in the copy."""

    def mask_segment(self, segment: Segment) -> Iterator[bytes]:
        """Yield the masked lines. The intact ones are joined, because a secret can span pieces."""
        verifier, pieces, offset = ChainVerifier(), PieceReader(), 0
        for text in _lines(segment):
            is_intact = (
                verifier.try_advance(text)
                or verifier.verify_line(text, segment.path, offset).number
            )
            offset += len(text)
            whole = pieces.try_join(text) if is_intact else text
            yield self._rehash(text, masked_line(whole))

    def _rehash(self, text: bytes, masked: bytes) -> bytes:
        covered, found, tail = text.rpartition(_HASH_FIELD)
        if not found or not tail.endswith(b'"}\n'):
            return masked
        stored = tail[:-3].decode(errors="replace")
        new_covered = masked.rpartition(_HASH_FIELD)[0]
        old, new = self._old, self._new
        previous = _start_record_previous_hash(text)
        if previous == old:
            field = b'"previous":"%b"'
            new_covered = new_covered.replace(
                field % old.encode(), field % new.encode()
            )
        elif previous is not None:
            old = new = previous
        self._old = self._new = stored
        if chain_hash(old, covered) != stored:
            return masked
        self._new = chain_hash(new, new_covered)
        return b'%b%b%b"}\n' % (new_covered, _HASH_FIELD, self._new.encode())


def _start_record_previous_hash(text: bytes) -> Hash | None:
    """Return the hash of the preceding record, as stated in a segment's start record.
    Return None for any other line.
    """
    if b'"kind":"start"' not in text:
        return None
    try:
        fields = from_json(text)
        return str(fields["previous"]) if fields["kind"] == "start" else None
    except ValueError, KeyError, TypeError:
        return None
