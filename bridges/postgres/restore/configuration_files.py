"""Give the restored data the member's present configuration, before the swap.

WAL does not cover configuration files. A backup has those of the member and the time at which
it was taken, and backup tools edit them, omit links or replace links with files.
"""

import os
import re
import shutil
import stat
from pathlib import Path

from regnal.bridges.host.files import is_regular_file, path_exists
from regnal.bridges.postgres.pgdata.atomic_write import (
    remove_file,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.conf_syntax import without_assignments
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.recovery_settings import ALL_RECOVERY_PARAMETERS
from regnal.bridges.postgres.pgdata.staging import user_links
from regnal.bridges.postgres.pgdata.volumes import delete, entries, is_real_directory
from regnal.bridges.postgres.restore.referenced_files import referenced_entries
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF

CONFIGURATION = re.compile(r".*\.(?:conf|d|crt|key|pem|crl)")
"""Top-level entries of a data directory that configure the server."""


def copy_configuration(old: Path, new: Path, main_file: Path) -> None:
    """Replace the configuration files, certificates and the administrator's links in `new`
    with those in `old`. `main_file` is the member's postgresql.conf. Raises OSError.
    """
    named = (one for one in entries(old) if CONFIGURATION.fullmatch(one.name))
    for source in {*named, *user_links(old), *referenced_entries(old, main_file)}:
        # Recovery settings are written to AUTO_CONF, so it must not be a link to a live file.
        is_auto = source.name == AUTO_CONF
        _copy(source.resolve() if is_auto else source, new / source.name)
    sync_directory(new)


def remove_restore_settings(data: Path) -> None:
    """Remove the settings of the restored server, which is stopped. Raises OSError.

    The daemon would otherwise reuse them, when it adopts a configuration or runs crash recovery.
    """
    remove_file(data / "postmaster.opts")
    auto = data / AUTO_CONF
    if path_exists(auto):
        status = auto.stat()
        text = without_assignments(read_file(auto) or "", ALL_RECOVERY_PARAMETERS)
        replace_file(auto, text, stat.S_IMODE(status.st_mode))
        _set_owner(auto, status)


def _copy(source: Path, target: Path) -> None:
    """Copy a link, a directory or a file durably. Skip what this user cannot read."""
    if source.is_symlink():
        delete(target)
        target.symlink_to(source.readlink())
    elif not os.access(source, os.R_OK):
        return
    elif is_real_directory(source):
        delete(target)
        target.mkdir(mode=0o700)
        for path in source.iterdir():
            _copy(path, target / path.name)
        shutil.copymode(source, target)
        sync_directory(target)
    elif is_regular_file(source):
        delete(target)
        target.touch(0o600)
        with source.open("rb") as original, target.open("wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fsync(copy.fileno())
        # PostgreSQL accepts a key that its group can read only if root owns the key.
        if os.geteuid() in (0, source.stat().st_uid):
            shutil.copymode(source, target)
    else:
        return
    _set_owner(target, source.lstat())


def _set_owner(path: Path, status: os.stat_result) -> None:
    if os.geteuid() == 0:
        os.chown(path, status.st_uid, status.st_gid, follow_symlinks=False)
