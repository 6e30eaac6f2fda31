"""Move the kept files out of the data directory while a custom replica creation method runs.

Unlike pg_basebackup and pg_rewind, such a program cannot be given a staging directory. It may
require an empty directory, or overwrite what it finds. The files wait in `DATA_DIR.tls`, which
the daemon locks. If the daemon is killed, the next one puts them back before it needs them.
"""

import contextlib
import errno
import fcntl
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.clone_mark import clean_up_interrupted_clone
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.entry_copy import copy_entry
from regnal.bridges.postgres.pgdata.kept_files import (
    decode_name,
    encode_name,
    kept_files,
    mark_kept,
    remove_marks,
)
from regnal.bridges.postgres.pgdata.volumes import (
    delete,
    entries,
    is_real_directory,
    is_writable,
    volume_of,
)
from regnal.messages.reasons import because

SUFFIX = ".tls"
VOLUME_FILE = "+volume"
"""The file that names the data directory's volume. No saved file has a plus sign in its name."""

PARTIAL = "+partial"

logger = logging.getLogger(__name__)


@contextlib.contextmanager
def saving_kept_files(
    options: PostgresOptions, *, leaves_copies: bool
) -> Iterator[None]:
    """Protect the kept files while the context is active. With `leaves_copies`, the data
    directory has copies of them in the meantime. Raises OperationError.
    """
    data_dir = options.data_dir
    with contextlib.ExitStack() as stack:
        with reporting_errors(data_dir):
            if files := kept_files(data_dir):
                saved = saved_directory(options)
                saved.mkdir(mode=0o700, exist_ok=True)
                stack.enter_context(_locking(saved))
                replace_file(saved / VOLUME_FILE, volume_of(data_dir), OWNER_ONLY)
                sync_directory(saved.parent)
                stack.callback(_put_back, saved, data_dir)
                for path in files:
                    _save(path, saved, data_dir, files, leaves_copy=leaves_copies)
            remove_marks(data_dir)
        yield


def recover_saved_files(options: PostgresOptions) -> None:
    """Put back the files that a killed daemon has saved, once its method has ended."""
    for saved in _candidates(options):
        try:
            if is_real_directory(saved) and path_exists(saved / VOLUME_FILE):
                with _locking(saved):
                    clean_up_interrupted_clone(options)
                    _put_back(saved, options.data_dir)
        except (OSError, OperationError) as error:
            logger.warning("Could not put back the TLS files in %s: %s.", saved, error)


def saved_directory(options: PostgresOptions) -> Path:
    """Return the directory for the saved files: next to the data directory, or else next to the
    passfile. Raises OperationError if neither can be used, and OSError.
    """
    for saved in _candidates(options):
        is_outside = not saved.resolve().is_relative_to(options.data_dir.resolve())
        is_free = not entries(saved) or path_exists(saved / VOLUME_FILE)
        if is_outside and is_free and is_writable(saved):
            return saved
    directory = str(_candidates(options)[0])
    raise OperationError(because("DIRECTORY_NOT_WRITABLE", directory=directory))


def _candidates(options: PostgresOptions) -> tuple[Path, Path]:
    data_dir = options.data_dir
    return (
        data_dir.with_name(data_dir.name + SUFFIX),
        options.pgpass.with_name(encode_name(data_dir) + SUFFIX),
    )


@contextlib.contextmanager
def _locking(saved: Path) -> Iterator[None]:
    """Lock the directory. Raises OSError if a running daemon or another user has it."""
    descriptor = os.open(saved, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        if os.fstat(descriptor).st_uid != os.geteuid():
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM), str(saved))
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def _save(
    path: Path, saved: Path, data_dir: Path, files: list[Path], *, leaves_copy: bool
) -> None:
    if any(one in path.parents for one in files):
        return  # It is saved with its directory.
    name = path.relative_to(data_dir)
    target = saved / encode_name(name)
    _move(path, target, saved)
    if leaves_copy:
        copy_entry(target, path)
    for parent in name.parents[:-1]:
        with contextlib.suppress(OSError):  # It has other entries.
            (data_dir / parent).rmdir()


def _put_back(saved: Path, data_dir: Path) -> None:
    """Move the saved files into place, unless another volume is there now. Raises OperationError."""
    with reporting_errors(data_dir):
        if read_file(saved / VOLUME_FILE) != volume_of(data_dir):
            logger.warning(
                "Keeping %s, because the volume of %s has changed.", saved, data_dir
            )
            return
        for path in entries(saved):
            name = None if "+" in path.name else decode_name(path.name)
            if name is None:
                continue
            for parent in reversed(name.parents):
                (data_dir / parent).mkdir(mode=0o700, exist_ok=True)
            mark_kept(data_dir, name)
            _move(path, data_dir / name, saved)
        delete(saved / PARTIAL)
        delete(saved / VOLUME_FILE)
        delete(saved)


def _move(source: Path, target: Path, saved: Path) -> None:
    """Move an entry into or out of `saved`, which never has a partial one under its real name.

    A rename keeps even another user's ownership, which a copy to another volume cannot do.
    """
    partial = saved / PARTIAL
    delete(target)
    delete(partial)
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        if target.parent == saved:
            copy_entry(source, partial)
            partial.rename(target)
            sync_directory(saved)
            delete(source)
        else:
            copy_entry(source, target)
            sync_directory(target.parent)
            source.rename(partial)
    sync_directory(target.parent)
    sync_directory(source.parent)
