"""Copy the WAL with commits that the upstream lacks, before an automatic step discards it.

Any such commit may have been acknowledged, even in synchronous mode: a session can turn
`synchronous_commit` off, or cancel its wait, and the WAL does not show that.
"""

from pathlib import Path

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    diverged_directory,
    keep_diverged_files,
    lacking_copies,
    ready_markers,
    room_for_diverged_wal,
    unarchived_directory,
)
from regnal.bridges.postgres.pgdata.wal import (
    segment_name,
    segment_size,
    valid_segments,
    wal_directory,
)
from regnal.bridges.postgres.replication.lost_commits import (
    COUNT_TIMEOUT,
    summarize_local_wal,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Bytes
from regnal.messages.diverged_wal import DivergedWal, DivergedWalKept
from regnal.messages.reasons import because

MIN_FREE_SPACE: Bytes = 64 << 20
"""Minimum free space for a rewind. pg_rewind copies whole 16 MB WAL segments, and the
total is not known in advance.
"""

OPTIONAL_SHARE = 4
"""Earlier WAL is included only if the copy then takes at most this fraction of the room."""


def keep_diverged_wal(operation: OperationContext, diverged: DivergedWal) -> None:
    """Copy the diverged WAL unless it is known to have no commit. The call can be repeated.

    Raises OperationError if there is no room or the copy fails, and Cancelled.
    """
    data_dir, fork = operation.options.data_dir, diverged.fork
    wal, commits = wal_directory(data_dir), None
    if fork is not None:
        # A standby that was running during the comparison may have received more since.
        found = summarize_local_wal(operation, diverged.timeline, fork, COUNT_TIMEOUT)
        commits = None if found is None else found.commits
    if commits == 0:
        return
    kept = data_dir
    try:
        kept = diverged_directory(data_dir, diverged)
        first = segment_name(0, fork or 0, segment_size(wal) or 1)[8:]
        segments = list(valid_segments(wal))
        needed = [wal / name for name in segments if name[8:] >= first]
        if not needed:
            return
        # Replay from a backup also needs the earlier WAL that never reached the archive.
        waiting = {marker.stem for marker in ready_markers(wal)}
        earlier = [wal / one for one in segments if one[8:] < first and one in waiting]
        _copy(operation, kept, [*wal.glob("*.history"), *needed], earlier)
        size = _size_of(list(kept.iterdir()))
        is_complete = any(name[8:] == first for name in valid_segments(kept))
    except OSError as error:
        text = error.strerror or str(error)
        raise OperationError(
            because("WAL_NOT_KEPT", directory=str(kept), error=text)
        ) from error
    operation.emit(
        DivergedWalKept(
            directory=str(kept),
            timeline=diverged.timeline,
            size=size,
            commits=commits,
            is_complete=is_complete,
        )
    )


def _copy(
    operation: OperationContext, kept: Path, needed: list[Path], optional: list[Path]
) -> None:
    data_dir = operation.options.data_dir
    files, extra = lacking_copies(needed, kept), lacking_copies(optional, kept)
    room = room_for_diverged_wal(data_dir, MIN_FREE_SPACE)
    if _size_of(files) > room:
        raise OperationError(
            because(
                "NO_ROOM_FOR_WAL",
                needed=_size_of(files) >> 20,
                directory=str(unarchived_directory(data_dir).parent),
            )
        )
    if _size_of(files + extra) * OPTIONAL_SHARE <= room:
        files += extra
    keep_diverged_files(files, kept, operation.cancel)


def _size_of(files: list[Path]) -> Bytes:
    return sum(file.stat().st_size for file in files)
