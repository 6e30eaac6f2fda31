"""Give the restored data the member's present configuration, before the swap.

WAL does not cover configuration files. A backup has those of the member and the time at which
it was taken, and backup tools edit them, omit links or replace links with files.
"""

import re
import stat
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import (
    remove_file,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.conf_syntax import without_assignments
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.entry_copy import copy_entry, set_owner
from regnal.bridges.postgres.pgdata.recovery_settings import ALL_RECOVERY_PARAMETERS
from regnal.bridges.postgres.pgdata.staging import user_links
from regnal.bridges.postgres.pgdata.volumes import entries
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
        copy_entry(source.resolve() if is_auto else source, new / source.name)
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
        set_owner(auto, status)
