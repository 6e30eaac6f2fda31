"""Make sure that pg_rewind can overwrite and delete the local files.

pg_rewind copies every file of the source that is not a relation file, such as a read-only
script.  It fails on the first one that it cannot write, and by then it has modified
the data, which must be cloned again (pg_rewind manual, "Description").
"""

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.data_directory import (
    owned_locations,
    reporting_errors,
)
from regnal.bridges.postgres.pgdata.kept_files import kept_files
from regnal.bridges.postgres.pgdata.linked_directories import cluster_entries, links
from regnal.bridges.postgres.pgdata.volumes import entries, is_real_directory
from regnal.bridges.postgres.provision.clone_check import check_destination
from regnal.bridges.postgres.provision.mount_check import reject_unmounted
from regnal.bridges.postgres.provision.rewind_source import (
    RewindSource,
    has_file,
    list_tablespaces,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.reasons import because


def prepare_new_tablespaces(operation: OperationContext, source: RewindSource) -> None:
    """Create the directories of the tablespaces that only the source has.

    pg_rewind links to the source's location, but does not create it. Raises
    OperationError if a directory cannot be written, is in use or lacks its volume, and
    Cancelled.
    """
    options = operation.options
    with reporting_errors(options.data_dir):
        known = {link.name for link in links(options.data_dir)}
        for oid, location in list_tablespaces(operation, source).items():
            if oid not in known:
                reject_unmounted((location,))
                check_destination(options, location, owned_locations(options))
                location.mkdir(mode=0o700, parents=True, exist_ok=True)


@contextlib.contextmanager
def writable_target(
    operation: OperationContext, source: RewindSource
) -> Iterator[None]:
    """Make this user's read-only files writable while the context is active.

    Raises OperationError if pg_rewind would fail on a file of another user, and Cancelled.
    """
    data_dir = operation.options.data_dir
    with contextlib.ExitStack() as modes:
        with reporting_errors(data_dir):
            paths = entries(data_dir)
            for link in links(data_dir):
                paths += cluster_entries(link, major_version(operation.options))
            for path in _find_read_only(paths, kept_files(data_dir)):
                status = path.stat()
                if status.st_uid == os.geteuid():
                    mode = stat.S_IMODE(status.st_mode)
                    path.chmod(mode | stat.S_IWUSR)
                    modes.callback(_restore_mode, path, mode)
                # A file that the source lacks is deleted, which its directory permits.
                elif (is_real_directory(path) and entries(path)) or has_file(
                    operation, source, path.relative_to(data_dir)
                ):
                    raise OperationError(
                        because("DIRECTORY_NOT_WRITABLE", directory=str(path))
                    )
        yield


def _find_read_only(paths: list[Path], kept: list[Path]) -> Iterator[Path]:
    for path in paths:
        if path.is_symlink() or path in kept:
            continue
        if not os.access(path, os.W_OK):
            yield path
        yield from _find_read_only(entries(path), kept)


def _restore_mode(path: Path, mode: int) -> None:
    with contextlib.suppress(OSError):  # pg_rewind may have deleted the file
        path.chmod(mode)
