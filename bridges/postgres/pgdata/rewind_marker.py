"""The rewind marker, which records that pg_rewind may have modified the data directory
and has not finished.

An interrupted pg_rewind leaves inconsistent data, and pg_control does not show it. A
marked directory is never started. pg_rewind deletes regular files that the source does
not have, but ignores other file types, so the marker is a named pipe in the data
directory. If the file system has no named pipes, the marker is a file next to the data
directory.
"""

import hashlib
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.staging import unstage
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.messages.reasons import because

SUFFIX = ".rewinding"
MARKER_PIPE = "regnal.rewinding"
FINGERPRINT_FILE = "regnal.fingerprint"
"""A digest of the data files' sizes and modification times before pg_rewind started."""

logger = logging.getLogger(__name__)


def has_rewind_marker(options: PostgresOptions) -> bool:
    return path_exists(options.data_dir / MARKER_PIPE) or path_exists(
        _fallback_path(options)
    )


def write_rewind_marker(options: PostgresOptions) -> None:
    """Mark the directory durably, before pg_rewind starts.  Raises OperationError."""
    data_dir = options.data_dir
    try:
        replace_file(data_dir / FINGERPRINT_FILE, fingerprint(data_dir), OWNER_ONLY)
        try:
            os.mkfifo(data_dir / MARKER_PIPE, OWNER_ONLY)
        except OSError:
            replace_file(_fallback_path(options), "", OWNER_ONLY)
        sync_directory(data_dir)
    except OSError as error:
        raise _io_error(error, data_dir) from error


def remove_rewind_marker(options: PostgresOptions) -> None:
    """Remove the marker of an unfinished rewind. Call this once the data are consistent
    or have been removed. Raises OperationError.
    """
    data_dir = options.data_dir
    try:
        for path in (
            _fallback_path(options),
            data_dir / MARKER_PIPE,
            data_dir / FINGERPRINT_FILE,
        ):
            if path_exists(path):
                remove_file(path)
    except OSError as error:
        raise _io_error(error, data_dir) from error


def is_unmodified(options: PostgresOptions) -> bool:
    """Return True if the data files are verifiably as they were at `write_rewind_marker`."""
    try:
        before = (options.data_dir / FINGERPRINT_FILE).read_text()
        return before == fingerprint(options.data_dir)
    except OSError:
        return False


def recover_from_interruption(options: PostgresOptions) -> None:
    """At daemon start, unmark a directory that an interrupted pg_rewind did not modify.

    A pg_rewind that outlived the daemon cannot start to modify it: it reports progress
    first, which ends it with SIGPIPE.
    """
    try:
        if not has_rewind_marker(options):
            return
        unstage(options.data_dir)
        if is_unmodified(options):
            remove_rewind_marker(options)
            logger.info("An interrupted pg_rewind did not modify the data directory.")
    except (OSError, OperationError) as error:
        logger.warning("Could not examine an interrupted rewind: %s.", error)


def reject_interrupted_rewind(options: PostgresOptions) -> None:
    """Raise OperationError if a rewind was interrupted."""
    if has_rewind_marker(options):
        raise OperationError(
            because("REWIND_BROKE_DIRECTORY", directory=str(options.data_dir))
        )


def fingerprint(data_dir: Path) -> str:
    """Return a digest of the data files' sizes and modification times.  Raises OSError.

    pg_rewind modifies `base` or `global` before any other directory, except that it may
    add segments to pg_wal from the archive without harm.
    """
    digest = hashlib.sha256()
    roots = [data_dir / "base", data_dir / "global"]
    for tablespace in entries(data_dir / "pg_tblspc"):
        roots += (path for path in entries(tablespace) if path.name.startswith("PG_"))
    for root in roots:
        for line in _describe(root):
            digest.update(os.fsencode(line))
    return digest.hexdigest()


def _describe(directory: Path) -> Iterator[str]:
    with os.scandir(directory) as found:
        listed = sorted(found, key=lambda entry: entry.name)
    for entry in listed:
        if entry.is_dir(follow_symlinks=False):
            yield f"{entry.name}/\n"
            yield from _describe(Path(entry))
        else:
            status = entry.stat(follow_symlinks=False)
            yield f"{entry.name} {status.st_size} {status.st_mtime_ns}\n"


def _fallback_path(options: PostgresOptions) -> Path:
    return options.data_dir.with_name(options.data_dir.name + SUFFIX)


def _io_error(error: OSError, path: Path) -> OperationError:
    return OperationError(
        because("IO_ERROR", path=str(error.filename or path), error=str(error.strerror))
    )
