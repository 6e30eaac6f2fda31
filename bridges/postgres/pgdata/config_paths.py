"""Locations and permissions of the configuration files, and their backups in the data
directory.
"""

import contextlib
import logging
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import is_regular_file, path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, replace_file
from regnal.bridges.postgres.pgdata.conf_syntax import (
    included_directories,
    included_files,
    parse_assignments,
)
from regnal.bridges.postgres.pgdata.conninfo import sslpassword_of
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)


def main_file(options: PostgresOptions) -> Path:
    return options.config_dir / f"{options.config_base_name}.conf"


def base_file(options: PostgresOptions) -> Path:
    return options.config_dir / f"{options.config_base_name}.base.conf"


def file_mode(options: PostgresOptions, path: Path, source: Path | None = None) -> int:
    """Return the permissions for a configuration file.

    Inside the data directory, they follow that directory's mode. Elsewhere they follow
    the umask, but an existing file never gains permissions for other users (P-CFG-20).
    Neither does a new file, compared with the `source` that it copies or succeeds.
    Other users cannot read the main file if `primary_conninfo` needs a passphrase.
    """
    parent, data_dir = path.parent, options.data_dir
    if parent == data_dir or parent.resolve().is_relative_to(data_dir.resolve()):
        directory_mode = stat.S_IMODE(data_dir.stat().st_mode)
        return OWNER_ONLY | (0o040 if directory_mode & 0o040 else 0)
    model = path if source is None or path_exists(path) else source
    try:
        allowed = stat.S_IMODE(model.stat().st_mode) | OWNER_ONLY
    except FileNotFoundError:
        allowed = 0o666
    if path == main_file(options) and sslpassword_of(options.replication):
        allowed &= ~stat.S_IRWXO
    return 0o666 & allowed & ~_umask()


def read_file(path: Path) -> str | None:
    """Return a file's text, or None if it does not exist. Bytes that are not valid
    UTF-8 are preserved.
    """
    try:
        return path.read_bytes().decode(errors="surrogateescape")
    except FileNotFoundError:
        return None


def is_set_by(file: Path, name: str) -> bool:
    """Return True if `file`, or a file that it includes, sets the parameter `name`."""
    return next(assigned_values(file, name), None) is not None


def assigned_values(file: Path, name: str) -> Iterator[str]:
    """Yield the values that `file` and the files that it includes give the parameter `name`.

    An unreadable file is skipped, because PostgreSQL cannot read it either.
    """
    pending, seen = [file], set[str]()
    while pending:
        path = pending.pop()
        real = os.path.realpath(path)
        if real in seen:
            continue
        seen.add(real)
        with contextlib.suppress(OSError):
            text = read_file(path) or ""
            if (value := parse_assignments(text).get(name)) is not None:
                yield value
            pending += (path.parent / one for one in included_files(text))
            for directory in included_directories(text):
                pending += (path.parent / directory).glob("[!.]*.conf")


def back_up_config_files(options: PostgresOptions) -> None:
    """Copy the configuration files into the data directory as `*.backup`, so that a
    clone has them even if they are stored elsewhere. Raises OperationError.
    """
    try:
        for path in _saved_files(options):
            if is_regular_file(path):
                copy = backup_path(options, path)
                replace_file(copy, read_file(path) or "", file_mode(options, copy))
    except OSError as error:
        raise OperationError(
            because("IO_ERROR", path=str(error.filename), error=str(error.strerror))
        ) from error


def refresh_hba_backup(options: PostgresOptions) -> None:
    """Update the backup of a pg_hba.conf that a base backup omits, and that the administrator
    may have edited. A clone would otherwise get the former rules.
    """
    path = options.config_dir / "pg_hba.conf"
    with contextlib.suppress(OSError):
        if options.config_dir == options.data_dir and not path.is_symlink():
            return
        is_omitted = path.resolve().parent != options.data_dir.resolve()
        if is_omitted and (text := read_file(path)) is not None:
            copy = backup_path(options, path)
            replace_file(copy, text, file_mode(options, copy))


def restore_missing_files(options: PostgresOptions) -> None:
    """Restore each missing configuration file from its backup or from the data
    directory. If pg_ident.conf is still missing, create an empty one.

    Raises OSError.
    """
    for path in _saved_files(options):
        if path_exists(path):
            continue
        sources = (backup_path(options, path), options.data_dir / path.name)
        found = next((s for s in sources if s != path and is_regular_file(s)), None)
        if found is not None:
            # pg_hba.conf can hold LDAP and RADIUS secrets. Other users' tools, such as
            # pg_lsclusters, read the main file.
            source = found if path.name == "pg_hba.conf" else None
            text = read_file(found) or ""
            if path in (main_file(options), base_file(options)):
                _create_included_directories(path, text)
            replace_file(path, text, file_mode(options, path, source))
            logger.info("Restored %s from %s.", path, found)
    ident = options.config_dir / "pg_ident.conf"
    if not path_exists(ident):  # otherwise every reload logs an error
        replace_file(ident, "", file_mode(options, ident))


def _create_included_directories(file: Path, text: str) -> None:
    """Create the missing subdirectories that `text` includes, such as Debian's conf.d.

    They are not backed up with the file, and PostgreSQL does not start without them. A
    directory elsewhere is not created, because its volume may not be mounted yet.
    """
    for name in included_directories(text):
        directory = file.parent / name
        if directory.parent == file.parent and not os.path.lexists(directory):
            directory.mkdir()
            logger.warning(
                "Created the empty directory %s, which %s includes. Its files are not backed "
                "up with the data directory; add them if it had any.",
                directory,
                file.name,
            )


def _umask() -> int:
    """Read the umask without temporarily changing it, because another thread might be
    creating a file.
    """
    status = Path("/proc/self/status").read_text()
    match = re.search(r"^Umask:\s*([0-7]+)", status, re.MULTILINE)
    return int(match.group(1), 8) if match else 0o077


def _saved_files(options: PostgresOptions) -> tuple[Path, ...]:
    """Return the files to back up. The administrator's `custom_conf` file is not
    included.
    """
    base_files = () if options.custom_conf else (base_file(options),)
    return (
        main_file(options),
        *base_files,
        options.config_dir / "pg_hba.conf",
        options.config_dir / "pg_ident.conf",
    )


def backup_path(options: PostgresOptions, path: Path) -> Path:
    return options.data_dir / f"{path.name}.backup"
