"""Marks for the files in a data directory that a rewind or a rebuild must leave in place.

The configuration that names such a file is deleted or replaced with the data, so a mark records
the name until PostgreSQL starts again. A mark is an empty hidden file, which needs no disk space.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from urllib.parse import quote, unquote

from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.volumes import entries

MARK_PREFIX = ".regnal-keep-"


def mark_kept(data_dir: Path, name: Path) -> None:
    """Durably mark the file with this relative name. Raises OSError."""
    (data_dir / f"{MARK_PREFIX}{encode_name(name)}").touch(OWNER_ONLY)
    sync_directory(data_dir)


def remove_marks(data_dir: Path) -> None:
    """Remove all marks. Raises OSError."""
    for mark in _marks(data_dir):
        remove_file(mark)


def kept_files(data_dir: Path) -> list[Path]:
    """Return the marked files, links and directories that exist. Raises OSError."""
    names = (
        decode_name(one.name.removeprefix(MARK_PREFIX)) for one in _marks(data_dir)
    )
    paths = (data_dir / name for name in names if name is not None)
    return list(filter(os.path.lexists, paths))


def kept_entries(data_dir: Path) -> set[Path]:
    """Return the top-level entries that are marks, or are or contain kept files. Raises OSError."""
    names = (path.relative_to(data_dir).parts[0] for path in kept_files(data_dir))
    return {*_marks(data_dir), *(data_dir / name for name in names)}


def without_kept(data_dir: Path, paths: Iterable[Path]) -> list[Path]:
    """Return the parts of these trees that are neither kept files nor marks. Raises OSError."""
    return list(_subtract(paths, {*kept_files(data_dir), *_marks(data_dir)}))


def encode_name(name: Path) -> str:
    """Return a relative path as a single file name, which contains no plus sign."""
    return quote(os.fsencode(name), safe="")


def decode_name(text: str) -> Path | None:
    """Reverse `encode_name`. Return None unless the path leads below its directory."""
    name = Path(unquote(text, errors="surrogateescape"))
    is_below = name.parts and not name.is_absolute() and ".." not in name.parts
    return name if is_below else None


def _marks(data_dir: Path) -> list[Path]:
    return [one for one in entries(data_dir) if one.name.startswith(MARK_PREFIX)]


def _subtract(paths: Iterable[Path], kept: Collection[Path]) -> Iterator[Path]:
    for path in paths:
        if path in kept:
            continue
        if not path.is_symlink() and any(path in one.parents for one in kept):
            yield from _subtract(entries(path), kept)
        else:
            yield path
