"""Paths, file names, the writer lock and durable file operations of a journal."""

import fcntl
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, TypeAlias

RecordNumber: TypeAlias = int
"""Consecutive number of a record in a member's journal, starting at 1."""

COALESCE_FILE = "quiet.jsonl"
"""File that preserves held records (journal/coalescing.py) if the daemon is killed."""

INCARNATION_FILE = "incarnation"
LOCK_FILE = "lock"

_SEGMENT = re.compile(r"journal-(\d{12})\.jsonl(\.gz)?")


class JournalUnusable(Exception):
    """The directory cannot be used for a journal. The message gives the reason and
    remedy.
    """


class JournalLocked(JournalUnusable):
    """Another process is writing this journal."""


@dataclass(frozen=True, slots=True, order=True)
class Segment:
    """One file of a journal."""

    first: RecordNumber
    path: Path

    @property
    def is_compressed(self) -> bool:
        return self.path.suffix == ".gz"

    @property
    def pin(self) -> Path:
        """Path of the file whose existence protects the segment from retention."""
        return self.path.parent / f"journal-{self.first:012d}.pin"

    @property
    def is_pinned(self) -> bool:
        """True if the pin exists. Unlike `Path.exists`, raises OSError if that is
        unknown.
        """
        try:
            self.pin.stat()
        except FileNotFoundError:
            return False
        return True


def segment_path(directory: Path, first: RecordNumber) -> Path:
    """Return the path of the segment that starts with record `first`."""
    return directory / f"journal-{first:012d}.jsonl"


def parse_segment_path(path: Path) -> Segment | None:
    """Return the segment for a path, or None if it is not a segment's file name."""
    match = _SEGMENT.fullmatch(path.name)
    return Segment(int(match[1]), path) if match else None


def list_segments(directory: Path) -> tuple[Segment, ...]:
    """Return all segments in order. Raises OSError.

    If a crash left a segment both uncompressed and compressed, the uncompressed file is
    used, unless it has less content. It then remains from an earlier copy of the journal.
    """
    found: dict[RecordNumber, Segment] = {}
    for path in sorted(directory.iterdir()):
        segment = parse_segment_path(path)
        if segment is None:
            continue
        plain = found.get(segment.first)  # .jsonl sorts before .jsonl.gz.
        if plain is None or _is_superseded(plain.path, path):
            found[segment.first] = segment
    return tuple(sorted(found.values()))


def _is_superseded(plain: Path, compressed: Path) -> bool:
    """Compare the sizes. A gzip file ends with the size of its content."""
    if not compressed.is_file():  # Opening a pipe would block.
        return False
    try:
        with compressed.open("rb") as file:
            file.seek(-4, os.SEEK_END)
            return plain.stat().st_size < int.from_bytes(file.read(4), "little")
    except OSError:  # The reader reports it, or finds the compressed file itself.
        return False


def find_journals(directory: Path) -> Iterator[Path]:
    """Yield the shallowest journal directories at or up to three levels below
    `directory`.
    """
    for depth in range(4):
        found = {
            path.parent
            for path in directory.glob("/".join(["*"] * depth + ["journal-*.jsonl*"]))
            if parse_segment_path(path) is not None
        }
        if found:
            yield from sorted(found)
            return


def default_directory(data_directory: Path) -> Path:
    """Return the default journal directory: `…/15/main.journal` for `…/15/main`.

    It is outside the data directory, so that the journal survives a reinitialization.
    """
    absolute = data_directory.absolute()
    return absolute.with_name(f"{absolute.name}.journal")


def usable_directory(
    data_directory: Path, name: str, fallbacks: Sequence[Path]
) -> Path:
    """Return the default directory, or a fallback if the daemon cannot create it.

    The parent of the data directory is often owned by root. The fallback is a directory
    called `name` in the first writable one of the given directories. An existing
    directory is always preferred, so that every tool finds the daemon's journal.
    """
    default = default_directory(data_directory)
    candidates = (default, *(other / name for other in fallbacks))
    existing = next(
        (path for path in candidates if os.access(f"{path}/", os.F_OK)), None
    )
    return existing or next((p for p in candidates if _can_create(p)), default)


def _can_create(directory: Path) -> bool:
    ancestor = next(
        parent for parent in directory.parents if os.access(parent, os.F_OK)
    )
    return ancestor.is_dir() and os.access(ancestor, os.W_OK | os.X_OK)


def is_located_in(directory: Path, data_directory: Path) -> bool:
    """Return True if `directory` is inside the data directory after resolving links and
    `..`.

    A reinitialization would delete such a directory.
    """
    path, data = (
        Path(os.path.realpath(named)) for named in (directory, data_directory)
    )
    return path == data or data in path.parents


def acquire_writer_lock(directory: Path) -> int:
    """Acquire the writer lock, which is held until the returned descriptor is closed.

    Raises JournalLocked if another process holds it, and OSError on a disk error.
    """
    descriptor = os.open(
        directory / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, mode=0o600
    )
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        raise JournalLocked(
            f"the journal {directory} is being written by another process; "
            "is a daemon with the same journal.dir running?"
        ) from None
    return descriptor


def sync_directory(directory: Path) -> None:
    """Flush a directory, so that created and renamed files survive a crash."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace_file(path: Path, content: bytes, *, durably: bool = True) -> None:
    """Replace the file atomically. Raises OSError."""
    temporary = path.with_name(f"{path.name}.new")
    with open_private_file(temporary) as file:
        file.write(content)
        if durably:
            file.flush()
            os.fsync(file.fileno())
    temporary.replace(path)
    if durably:
        sync_directory(path.parent)


def open_private_file(temporary: Path) -> BinaryIO:
    """Create or truncate a file; a new one is accessible only to its owner. Raises
    OSError.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    return open(os.open(temporary, flags, mode=0o600), "wb")  # noqa: PTH123 - a descriptor


def write_all(descriptor: int, content: bytes, offset: int) -> None:
    """Write all of `content` at `offset`. Raises OSError, possibly after a partial
    write.
    """
    remaining = memoryview(content)
    while remaining:
        written = os.pwrite(descriptor, remaining, offset)
        remaining, offset = remaining[written:], offset + written
