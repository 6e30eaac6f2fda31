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
    SEGMENT,
    read_first_page,
    segment_name,
    segment_size,
    wal_directory,
)
from regnal.messages.base import LSN, Bytes, Timeline, format_lsn

STATUS_DIRECTORY = "archive_status"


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
    target = wal_directory(new)
    owner = (new / "PG_VERSION").stat()
    for name in names if is_same_system(old, new) else ():
        check()
        with suppress(FileNotFoundError):  # It was archived and removed meanwhile.
            _copy(old, new, [name])
            mark = target / STATUS_DIRECTORY / f"{name}.done"
            mark.touch(0o600)
            os.chown(mark, owner.st_uid, owner.st_gid)


def hand_over_unarchived_wal(old: Path, new: Path) -> None:
    """Leave the segments that the stopped server of `old` could not archive to the server of
    `new`. Raise OSError on failure.
    """
    status = wal_directory(old) / STATUS_DIRECTORY
    for name in unarchived_segments(wal_directory(old)):
        if path_exists(status / f"{name}.ready"):
            _copy(old, new, [name, f"{STATUS_DIRECTORY}/{name}.ready"])
            done = wal_directory(new) / STATUS_DIRECTORY / f"{name}.done"
            done.unlink(missing_ok=True)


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
    return [name for name in _valid_segments(wal_directory(data)) if name[8:] >= first]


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
        # The target may already exist, and must never be left incomplete.
        copy = target / "copied.tmp"
        shutil.copyfile(source / name, copy)
        copy.chmod(0o600)
        os.chown(copy, owner.st_uid, owner.st_gid)
        with copy.open("rb") as file:
            os.fsync(file.fileno())
        copy.replace(target / name)


def last_full_segment(data: Path, timeline: Timeline) -> LSN:
    """Return the LSN at which the timeline's last but one segment begins, or 0."""
    wal = wal_directory(data)
    names = [name for name in _valid_segments(wal) if int(name[:8], 16) == timeline]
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
    local = _valid_segments(wal_directory(old))
    return {*archived, *(name for name in local if name[8:] >= first)}


def unarchived_segments(wal: Path) -> Iterator[str]:
    """Yield the names of the segments in a WAL directory that are not marked as
    archived.
    """
    for name in _valid_segments(wal):
        if not path_exists(wal / STATUS_DIRECTORY / f"{name}.done"):
            yield name


def _valid_segments(wal: Path) -> Iterator[str]:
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
