"""Preserve WAL from before the fork point, which pg_rewind deletes if the source no
longer has it.

The rewound server needs this WAL, because recovery starts at the redo point of the last
common checkpoint. pg_rewind keeps the files only back to that checkpoint's record,
which under load is written minutes, and many segments, after the redo point.
"""

import logging
import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.wal import SEGMENT, wal_directory

MAX_SEGMENTS = 256
"""Maximum number of segments held open, preferring the newest. This is 4 GB with the
default segment size.
"""

START_SEGMENT = re.compile(r"^START WAL LOCATION: .* \(file ([0-9A-F]{24})\)$", re.M)


logger = logging.getLogger(__name__)


@contextmanager
def preserve_common_wal(
    data_dir: Path, until: str | None
) -> Iterator[Callable[[], None]]:
    """Hold the segments before `until` open, and yield a function that restores the
    missing ones after the rewind.

    `until` is the segment that contains the fork point. If it is None, nothing is
    preserved. No copies are made in advance, so a killed daemon leaves nothing behind.
    """
    open_segments: dict[str, BinaryIO] = {}
    with ExitStack() as files:
        for path in _files_before(data_dir, until):
            with _log_os_error():
                open_segments[path.name] = files.enter_context(path.open("rb"))
        yield lambda: _restore_segments(data_dir, open_segments)


@contextmanager
def _log_os_error() -> Iterator[None]:
    """Log and suppress OSError. The rewind itself is unaffected, and the archive may
    have the files.
    """
    try:
        yield
    except OSError as error:
        logger.warning("Could not preserve the WAL from before the rewind: %s.", error)


def _files_before(data_dir: Path, until: str | None) -> list[Path]:
    if until is None:
        return []
    found = []
    with _log_os_error():
        found = [
            path
            for path in wal_directory(data_dir).iterdir()
            if SEGMENT.fullmatch(path.name) and path.name[8:] < until[8:]
        ]
    return sorted(found, key=lambda path: path.name[8:])[-MAX_SEGMENTS:]


def _restore_segments(data_dir: Path, open_segments: Mapping[str, BinaryIO]) -> None:
    label = data_dir / "backup_label"
    start = (
        START_SEGMENT.search(label.read_text(errors="replace"))
        if path_exists(label)
        else None
    )
    if start is None:
        return
    present = {path.name[8:] for path in wal_directory(data_dir).iterdir()}
    for name, file in open_segments.items():
        if name[8:] >= start[1][8:] and name[8:] not in present:
            with _log_os_error():
                write_atomically(wal_directory(data_dir) / name, file)


def write_atomically(path: Path, content: BinaryIO) -> None:
    """Replace the file with all of `content`. Raises OSError."""
    content.seek(0)
    part = path.with_suffix(".part")
    descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as new:
            shutil.copyfileobj(content, new, 1 << 20)
            new.flush()
            os.fsync(descriptor)
        part.rename(path)
    finally:
        part.unlink(missing_ok=True)
