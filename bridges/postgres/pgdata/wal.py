"""LSN parsing, WAL file names, and record boundaries."""

import contextlib
import itertools
import re
import struct
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.wal_headers import (
    ALIGNMENT,
    LONG_PAGE_HEADER,
    RECORD_HEADER,
    FirstPage,
    is_record_length,
    page_header_size,
    parse_first_page,
    parse_length,
    parse_record,
)
from regnal.messages.base import LSN, Bytes, Timeline, format_lsn
from regnal.messages.host import DiskSpace

MIN_SEGMENT_SIZE = 1 << 20
MAX_SEGMENT_SIZE = 1 << 30

SEGMENT = re.compile(r"[0-9A-F]{24}")
"""Pattern for WAL segment names. It excludes the `.partial` files that a promotion
leaves.
"""

_LSN = re.compile(r"\s*([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})\s*", re.ASCII)


def parse_lsn(text: str) -> LSN:
    """Convert an LSN such as `16/B374D848` to an integer. Raises ValueError."""
    match = _LSN.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid LSN: {text[:50]!r}")
    return (int(match[1], 16) << 32) + int(match[2], 16)


def segment_name(timeline: Timeline, lsn: LSN, segment_size: Bytes) -> str:
    """Return the name of the WAL file that contains `lsn`."""
    segments_per_id = (1 << 32) // segment_size
    high, low = divmod(lsn // segment_size, segments_per_id)
    return f"{timeline:08X}{high:08X}{low:08X}"


def waldump_range(
    wal: Path, timeline: Timeline, start: LSN, end: LSN | None
) -> list[str | Path]:
    """Return the arguments with which pg_waldump reads from `start` to `end`. They must
    follow all options.

    The first and last segment are named if possible. Otherwise pg_waldump takes the segment
    size from an arbitrary file, and fails if that is a preallocated one full of zeros.
    Without an end, it waits five seconds for the segment after the last.
    """
    arguments: list[str | Path] = [
        *("--path", wal),
        *("--timeline", str(timeline)),
        *("--start", format_lsn(start)),
    ]
    if end is None:
        return arguments
    arguments += ["--end", format_lsn(end)]
    if size := segment_size(wal):
        first, last = (segment_name(timeline, lsn, size) for lsn in (start, end - 1))
        if read_first_page(wal / first) is not None and path_exists(wal / last):
            arguments += [first, last]
    return arguments


def segment_size(wal: Path) -> Bytes | None:
    """Return the WAL segment size from any segment in the directory, or None if there
    is none.
    """
    for file in itertools.islice(wal.iterdir(), 1000):
        if SEGMENT.fullmatch(file.name):
            try:
                return file.stat().st_size or None
            except FileNotFoundError:  # a running server has just removed it
                continue
    return None


def short_segments(wal: Path) -> list[Path]:
    """Return the segments that are shorter than the others. PostgreSQL creates none, but a
    `restore_command` that fails can leave one. Raises OSError.
    """
    sizes = {
        one: one.stat().st_size for one in wal.iterdir() if SEGMENT.fullmatch(one.name)
    }
    complete = max(filter(_is_segment_size, sizes.values()), default=MIN_SEGMENT_SIZE)
    return [one for one, size in sizes.items() if size < complete]


def _is_segment_size(size: Bytes) -> bool:
    return size.bit_count() == 1 and MIN_SEGMENT_SIZE <= size <= MAX_SEGMENT_SIZE


def lacks_space_for_segment(wal: Path) -> bool:
    """Return True if the directory's file system is known to have no space for another
    segment.

    A promotion copies the current segment to a new file, so recycled segments do not help
    (XLogFileCopy() in xlog.c).
    """
    for disk in measure_free_space([wal]):
        # Some network file systems report no figures.
        if disk.size > 0 and disk.free < MAX_SEGMENT_SIZE:
            with contextlib.suppress(OSError):
                return disk.free < (segment_size(wal) or 0)
    return False


def measure_room(wal: Path, position: LSN) -> DiskSpace | None:
    """Return the space for the WAL after `position`, or None if it is unknown. The segments that
    PostgreSQL has recycled for that WAL count as free.
    """
    for disk in measure_free_space([wal]):
        with contextlib.suppress(OSError):
            size = segment_size(wal) or MIN_SEGMENT_SIZE
            current = segment_name(0, position, size)[8:]
            names = (one.name for one in wal.iterdir() if SEGMENT.fullmatch(one.name))
            recycled = len({name[8:] for name in names if name[8:] > current})
            return disk.model_copy(update={"free": disk.free + recycled * size})
    return None


def segments_by_timeline(wal: Path) -> dict[Timeline, list[Path]]:
    """Return the WAL segments in the directory for each timeline, oldest first."""
    found: dict[Timeline, list[Path]] = {}
    for file in sorted(wal.glob("*")):
        if SEGMENT.fullmatch(file.name):
            found.setdefault(int(file.name[:8], 16), []).append(file)
    return found


def valid_segments(wal: Path) -> Iterator[str]:
    """Yield the names of the segments that contain valid WAL.

    Yield nothing if the directory is missing, as it is after an interrupted swap of the
    data directories.
    """
    for file in sorted(wal.iterdir()) if is_directory(wal) else ():
        page = read_first_page(file) if SEGMENT.fullmatch(file.name) else None
        if page is None:
            continue
        timeline = int(file.name[:8], 16)
        # A recycled segment still has the page address of its previous use.
        if segment_name(timeline, page.start_lsn, page.segment_size) == file.name:
            yield file.name


def wal_directory(data_dir: Path) -> Path:
    return data_dir / "pg_wal"


def record_end(
    start: LSN, length: Bytes, *, block_size: Bytes, segment_size: Bytes
) -> LSN:
    """Return the LSN at which the next record can start, after a record of `length`
    bytes at `start`.

    This accounts for the page headers inside a record that spans pages.
    """
    position, remaining = start, length
    while remaining > 0:
        position += page_header_size(position, block_size, segment_size)
        part = min(remaining, block_size - position % block_size)
        position += part
        remaining -= part
    return -(-position // ALIGNMENT) * ALIGNMENT


def read_record_length(
    directory: Path, timeline: Timeline, start: LSN, segment_size: Bytes
) -> Bytes | None:
    """Return the length of the record at `start`, from its first four bytes.

    Return None if the file is missing or the length is not plausible.
    """
    file = directory / segment_name(timeline, start, segment_size)
    try:
        with file.open("rb") as segment:
            segment.seek(start % segment_size)
            length = parse_length(segment.read(RECORD_HEADER))
    except OSError, struct.error:
        return None
    return length if is_record_length(length) else None


def read_preceding_switch(
    directory: Path, timeline: Timeline, start: LSN, segment_size: Bytes
) -> LSN | None:
    """Return the start of the record before the one at `start`, if the latter is the first
    in its segment, as it is after a WAL switch. Otherwise, or if the file cannot be read,
    return None.
    """
    if start % segment_size != LONG_PAGE_HEADER:
        return None
    try:
        with (directory / segment_name(timeline, start, segment_size)).open(
            "rb"
        ) as file:
            file.seek(LONG_PAGE_HEADER)
            previous = parse_record(file.read(RECORD_HEADER)).previous_lsn
    except OSError, struct.error:
        return None
    return previous if 0 < start - previous <= segment_size else None


def is_start_of_unwritten_segment(wal: Path, timeline: Timeline, position: LSN) -> bool:
    """Return True if a preallocated segment, whose header is still zero, begins at `position`."""
    try:
        size = segment_size(wal)
        if size is None or position % size:
            return False
        with (wal / segment_name(timeline, position, size)).open("rb") as opened:
            return opened.read(LONG_PAGE_HEADER) == bytes(LONG_PAGE_HEADER)
    except OSError:
        return False


def read_first_page(file: Path) -> FirstPage | None:
    """Read a segment's first page header. Return None if the file is missing or has no
    valid header yet.
    """
    try:
        with file.open("rb") as opened:
            page = parse_first_page(opened.read(LONG_PAGE_HEADER))
    except OSError, struct.error:
        return None
    return page if MIN_SEGMENT_SIZE <= page.segment_size <= MAX_SEGMENT_SIZE else None
