"""Supply the restored server with the WAL of the old data directory that has not been
archived.
"""

import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from regnal.bridges.backups.wal_gaps import DEFAULT_SEGMENT_SIZE
from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.timeline_history import history_name, parse_history
from regnal.bridges.postgres.pgdata.wal import (
    read_first_page,
    segment_name,
    segment_size,
    valid_segments,
    wal_directory,
)
from regnal.messages.base import LSN, Bytes, Timeline, format_lsn

STATUS_DIRECTORY = "archive_status"
STAGING_DIRECTORY = "regnal.unarchived"


def is_same_system(old: Path, new: Path) -> bool:
    """Return True if the data directories have the same system identifier. Otherwise the WAL
    of one is of no use to the other, although the files have the same names.
    """
    return read_system_identifier(old) == read_system_identifier(new)


def copy_unarchived_wal(old: Path, new: Path, archived: Sequence[str] | None) -> None:
    """Copy the unarchived WAL and its status files from `old` to `new`, from where it
    is archived later. Raise OSError on failure.
    """
    source = wal_directory(old)
    if is_directory(source) and is_same_system(old, new):
        names = missing_segments(old, archived)
        marks = (
            f"{STATUS_DIRECTORY}/{name}.{end}"
            for name in names
            for end in ("ready", "done")
        )
        _copy(old, new, (*names, *(one for one in marks if path_exists(source / one))))


def copy_wal_for_replay(
    old: Path, new: Path, names: Iterable[str], check: Callable[[], None]
) -> None:
    """Copy segments from `old`, whose server may be running, and call `check` before each.
    Raise OSError on failure.

    The copies are marked as archived. They can be incomplete or edited for replay, and would
    then conflict with what the cluster archives.
    """
    for name in names if is_same_system(old, new) else ():
        check()
        with suppress(FileNotFoundError):  # It was archived and removed meanwhile.
            _copy(old, new, [name])
            _mark(new, f"{name}.done")


def copy_diverged_wal(kept: Path, new: Path, check: Callable[[], None]) -> None:
    """Copy the kept WAL of an abandoned timeline for replay in `new`, whose server must not
    archive. Call `check` before each segment. Raise OSError on failure.
    """
    for name in valid_segments(kept):
        check()
        _copy_file(kept / name, wal_directory(new) / name, new)


def _mark(data: Path, name: str) -> None:
    owner, mark = (
        (data / "PG_VERSION").stat(),
        wal_directory(data) / STATUS_DIRECTORY / name,
    )
    mark.touch(0o600)
    os.chown(mark, owner.st_uid, owner.st_gid)


def stage_unarchived_wal(old: Path, new: Path) -> None:
    """Copy the files that wait for the archiver of `old`, which may be running, to where the
    server of `new` ignores them. Raise OSError on failure.

    The copies take at most half of the free space, which the cluster may need too.
    """
    source, staging = wal_directory(old), wal_directory(new) / STAGING_DIRECTORY
    staging.mkdir(mode=0o700, exist_ok=True)
    owner = (new / "PG_VERSION").stat()
    os.chown(staging, owner.st_uid, owner.st_gid)
    used = sum(file.stat().st_size for file in staging.iterdir())
    for name in _ready_files(old):
        if not path_exists(staging / name):
            with suppress(FileNotFoundError):  # It was archived and removed meanwhile.
                size = (source / name).stat().st_size
                if used + size > shutil.disk_usage(staging).free - size:
                    return
                _copy_file(source / name, staging / name, new)
                used += size


def hand_over_unarchived_wal(old: Path, new: Path) -> int:
    """Leave the files that the stopped server of `old` could not archive to the server of
    `new`. Return the number of those for which there is no space. Raise OSError on failure.
    """
    stage_unarchived_wal(old, new)
    target = wal_directory(new)
    ready, staging = _ready_files(old), target / STAGING_DIRECTORY
    staged = [name for name in ready if path_exists(staging / name)]
    for name in staged:
        (staging / name).replace(target / name)
        _mark(new, f"{name}.ready")
        (target / STATUS_DIRECTORY / f"{name}.done").unlink(missing_ok=True)
    shutil.rmtree(staging)
    return len(ready) - len(staged)


def _ready_files(data: Path) -> list[str]:
    """Return the segments, partial segments and history files that wait for the archiver."""
    wal = wal_directory(data)
    names = (mark.stem for mark in (wal / STATUS_DIRECTORY).glob("*.ready"))
    return sorted(name for name in names if path_exists(wal / name))


def missing_segments(old: Path, archived: Sequence[str] | None) -> set[str]:
    """Return the segments of `old` that the archive is not known to have.

    `archived` lists the archive, or is None if the tool cannot. The status files are not
    sufficient, because a standby marks every segment that it has received as archived.
    """
    names = set(unarchived_segments(wal_directory(old)))
    if archived:
        names |= available_segments(archived, old) - set(archived)
    return names


def unarchived_size(data: Path) -> Bytes:
    """Return the size of the segments that are not marked as archived."""
    wal = wal_directory(data)
    count = sum(1 for _ in unarchived_segments(wal))
    return count and count * (segment_size(wal) or DEFAULT_SEGMENT_SIZE)


def segments_since(data: Path, lsn: LSN) -> list[str]:
    """Return the segments that contain WAL from `lsn` on."""
    first = _position_of(data, lsn)
    return [name for name in valid_segments(wal_directory(data)) if name[8:] >= first]


def has_wal_since(data: Path, lsn: LSN) -> bool:
    """Return True if the segment that contains `lsn` has not been removed. PostgreSQL
    removes the oldest segments first.
    """
    return _position_of(data, lsn) in (name[8:] for name in segments_since(data, lsn))


def _position_of(data: Path, lsn: LSN) -> str:
    """Return the name of the segment that contains `lsn`, without the timeline."""
    size = segment_size(wal_directory(data)) or DEFAULT_SEGMENT_SIZE
    return segment_name(0, lsn, size)[8:]


def copy_history_files(old: Path, new: Path) -> None:
    """Copy the timeline history files from `old` to `new`, so that a promotion chooses
    an unused timeline. Raise OSError on failure.
    """
    source = wal_directory(old)
    if is_directory(source) and is_same_system(old, new):
        _copy(old, new, [file.name for file in source.glob("*.history")])


def correct_history(data: Path, timeline: Timeline) -> None:
    """Make the history file of a new timeline, which is not archived yet, name its real parent.

    PostgreSQL records the recovery target timeline as the parent, even if recovery stopped on
    one of its ancestors. pg_rewind would then miss the changes of a member on that ancestor.
    """
    file = wal_directory(data) / history_name(timeline)
    if not path_exists(file):
        return
    lines = list(parse_history(file.read_text(errors="replace")))
    kept = [line for line in lines if line.lsn <= lines[-1].lsn][:-1]
    if lines and len(kept) < len(lines) - 1 and kept == lines[: len(kept)]:
        last = lines[-1].model_copy(update={"timeline": lines[len(kept)].timeline})
        text = "".join(
            f"{line.timeline}\t{format_lsn(line.lsn)}\t{line.reason}\n"
            for line in (*kept, last)
        )
        owner = file.stat()
        replace_file(file, text, 0o600)
        os.chown(file, owner.st_uid, owner.st_gid)


def _copy(old: Path, new: Path, names: Iterable[str]) -> None:
    source, target = wal_directory(old), wal_directory(new)
    owner = (new / "PG_VERSION").stat()
    (target / STATUS_DIRECTORY).mkdir(exist_ok=True)
    os.chown(target / STATUS_DIRECTORY, owner.st_uid, owner.st_gid)
    for name in names:
        _copy_file(source / name, target / name, new)


def _copy_file(source: Path, target: Path, data: Path) -> None:
    """Copy a file for the owner of `data`. The target may exist, and is never left incomplete."""
    owner, copy = (data / "PG_VERSION").stat(), wal_directory(data) / "copied.tmp"
    shutil.copyfile(source, copy)
    copy.chmod(0o600)
    os.chown(copy, owner.st_uid, owner.st_gid)
    with copy.open("rb") as file:
        os.fsync(file.fileno())
    copy.replace(target)


def last_full_segment(data: Path, timeline: Timeline) -> LSN:
    """Return the LSN at which the timeline's last but one segment begins, or 0."""
    wal = wal_directory(data)
    names = [name for name in valid_segments(wal) if int(name[:8], 16) == timeline]
    page = read_first_page(wal / names[-1]) if names else None
    return page.start_lsn - page.segment_size if page else 0


def available_segments(archived: Sequence[str], old: Path) -> set[str]:
    """Return the names of the WAL segments that a restore can use, starting at the
    first one in `archived`.

    These are the archived segments and those in the old data directory, whatever their status
    files say. A standby marks a segment as archived even if its primary was lost before it could
    archive it.
    """
    first = min((name[8:] for name in archived), default="")
    local = valid_segments(wal_directory(old))
    return {*archived, *(name for name in local if name[8:] >= first)}


def unarchived_segments(wal: Path) -> Iterator[str]:
    """Yield the names of the segments in a WAL directory that are not marked as
    archived.
    """
    for name in valid_segments(wal):
        if not path_exists(wal / STATUS_DIRECTORY / f"{name}.done"):
            yield name
