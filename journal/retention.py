"""Compress and expire sealed segments in a background thread.

Segments are removed by age and by total size, oldest first. The segments that are pinned
for incidents have a longer age limit, and their size is counted separately, so that neither
kind displaces the other. A journal therefore takes up to twice `keep_bytes`. The unpinned segments
also give way when the volume is nearly full.
"""

import gzip
import logging
import os
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from itertools import pairwise
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from regnal.journal.chain_check import ChainVerifier
from regnal.journal.hlc import Microseconds
from regnal.journal.options import JournalOptions
from regnal.journal.paths import (
    RecordNumber,
    Segment,
    list_segments,
    open_private_file,
    parse_segment_path,
    sync_directory,
)
from regnal.journal.pins import Pins
from regnal.journal.reader import JournalRecord, SegmentReader
from regnal.journal.segment_input import first_record
from regnal.journal.tail import read_tail
from regnal.messages.base import Bytes, Seconds

logger = logging.getLogger(__name__)

_CHUNK: Bytes = 1024 * 1024

RESERVE: Bytes = 1024**3
"""Free space that the journal leaves to the database, or a tenth of a smaller volume."""

ALWAYS_KEPT: Bytes = 64 * 1024**2
"""The size below which the journal does not shrink for the reserve."""


class ExpiredRange(NamedTuple):
    """A range of records that retention has removed."""

    first: RecordNumber
    last: RecordNumber


def compress(path: Path) -> Path:
    """Replace a segment with its compressed version. Raises OSError.

    A crash leaves the original file, the compressed file or both, but never only a
    partial file.
    """
    temporary = path.with_name(f"{path.name}.gz.new")
    final = path.with_name(f"{path.name}.gz")
    with path.open("rb") as plain, open_private_file(temporary) as raw:
        with gzip.GzipFile(filename="", fileobj=raw, mode="wb", mtime=0) as compressed:
            shutil.copyfileobj(plain, compressed, _CHUNK)
        raw.flush()
        os.fsync(raw.fileno())
    stat = path.stat()
    os.utime(
        temporary, ns=(stat.st_atime_ns, stat.st_mtime_ns)
    )  # Retention uses the mtime.
    temporary.replace(final)
    sync_directory(path.parent)
    path.unlink()
    return final


def expired_segments(
    directory: Path, options: JournalOptions, wall: Microseconds
) -> Iterator[tuple[Segment, list[ExpiredRange]]]:
    """Yield the segments to remove, never including the newest. Raises OSError.

    Each comes with the ranges to record, because the records that report removals expire
    too: the entire range that is missing after its removal, and the other gaps that it reports.
    """
    found = list_segments(directory)
    sizes = {segment: segment.path.stat().st_size for segment in found}
    pinned = {segment for segment in found if segment.is_pinned}
    totals: Counter[bool] = Counter()
    for segment in found:
        totals[segment in pinned] += sizes[segment]
    affordable = max(ALWAYS_KEPT, totals[False] - _missing_space(directory))
    limits = {True: options.keep_bytes, False: min(options.keep_bytes, affordable)}
    if found and first_record(found[-1]).get("why") == "opened":
        # A starting daemon recalls its incidents from the last segment of the previous run.
        found = found[:-1]
    kept: list[Segment] = []
    for segment, following in pairwise(found):
        age = wall / 1_000_000 - segment.path.stat().st_mtime
        is_pinned = segment.is_pinned  # An incident may have begun meanwhile.
        keep_age = options.keep_pinned_age if is_pinned else options.keep_age
        if age <= keep_age and totals[is_pinned] <= limits[is_pinned]:
            kept.append(segment)
            continue
        totals[segment in pinned] -= sizes[segment]
        first = read_tail(kept[-1]).number + 1 if kept else 1
        gaps = _read_gaps_before(segment, {one.first for one in kept}) if kept else []
        yield segment, [*gaps, ExpiredRange(first, following.first - 1)]


def _missing_space(directory: Path) -> Bytes:
    volume = shutil.disk_usage(directory)
    return max(0, min(RESERVE, volume.total // 10) - volume.free)


def remove(segment: Segment) -> None:
    """Delete a segment and its pin. Raises OSError."""
    segment.path.unlink()
    segment.pin.unlink(missing_ok=True)


def _read_gaps_before(
    segment: Segment, starts: Collection[RecordNumber]
) -> list[ExpiredRange]:
    """Return the removals that the segment reports and that end just before one of `starts`."""
    with SegmentReader(segment, ChainVerifier()) as reader:
        reported = {
            ExpiredRange(item.fields["first"], item.fields["last"])
            for item in reader.read()
            if isinstance(item, JournalRecord) and item.kind == "expired"
        }
    return sorted(one for one in reported if one.last + 1 in starts)


class RetentionWorker:
    """The thread that compresses and removes segments."""

    def __init__(
        self,
        directory: Path,
        options: JournalOptions,
        wall: Callable[[], Microseconds],
        on_expired: Callable[[ExpiredRange], None],
        pins: Pins,
    ) -> None:
        """Create the worker. `on_expired` is called before each segment is removed, so
        that the journal can record the removal.
        """
        self._directory = directory
        self._options = options
        self._wall = wall
        self._on_expired = on_expired
        self._pins = pins
        self._inbox: SimpleQueue[Path | None] = SimpleQueue()
        self._is_stopping = False
        self._thread = threading.Thread(
            target=self._run, name="journal-retention", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def submit(self, path: Path) -> None:
        """Queue a segment that has been sealed and flushed to disk."""
        self._inbox.put(path)

    def stop(self, timeout: Seconds) -> None:
        """Stop the thread after its current segment, waiting at most `timeout` seconds."""
        self._is_stopping = True
        self._inbox.put(None)
        self._thread.join(timeout)

    def _run(self) -> None:
        while (path := self._inbox.get()) is not None and not self._is_stopping:
            try:
                self._process(path)
            except OSError as error:
                # Leave this segment unchanged and continue with the next one.
                logger.warning(
                    "A journal segment could not be compressed or removed.",
                    extra={"segment": str(path), "error": str(error)},
                )

    def _process(self, path: Path) -> None:
        self._pins.pin_new_segments()  # Pin first, so that no segment of an open incident is removed.
        if (
            parse_segment_path(path) is not None
            and path.suffix != ".gz"
            and path.exists()
        ):
            compress(path)
        for segment, ranges in expired_segments(
            self._directory, self._options, self._wall()
        ):
            # Record first: an unrecorded gap counts as damage.
            for removed_range in ranges:
                self._on_expired(removed_range)
            if segment.is_pinned:
                logger.warning(
                    "Deleting the journal segment %s of an unacknowledged incident, because "
                    "such segments exceed journal.max_size or their maximum age. Export "
                    "the incidents that you need, and acknowledge them with regnalctl ack.",
                    segment.path.name,
                )
            remove(segment)
