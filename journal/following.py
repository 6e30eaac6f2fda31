"""Follow a journal from another process than its writer's, which may replace it."""

from collections.abc import Iterator
from pathlib import Path

from regnal.journal.chain_check import Damage
from regnal.journal.encoding import Hash
from regnal.journal.paths import RecordNumber, list_segments
from regnal.journal.reader import JournalRecord, JournalWindow, follow
from regnal.journal.segment_input import first_record


def follow_directory(
    directory: Path, window: JournalWindow
) -> Iterator[JournalRecord | Damage | RecordNumber]:
    """Yield what `follow` yields. If the journal is removed, wait for a new one and read it from
    its beginning, because it reuses the record numbers. Raises OSError.
    """
    while True:
        try:
            known = _newest_segment(directory)
            for item in follow(directory, window):
                yield item
                if isinstance(item, int) and (newest := _newest_segment(directory)):
                    if known and newest != known and newest[0] <= known[0]:
                        break
                    known = newest
        except FileNotFoundError:
            yield 0
        window = window._replace(after=0)


def _newest_segment(directory: Path) -> tuple[RecordNumber, Hash] | None:
    """Return the number and hash of its first record, or None if that cannot be read yet."""
    segments = list_segments(directory)
    found = first_record(segments[-1]).get("hash") if segments else None
    return (segments[-1].first, found) if found else None
