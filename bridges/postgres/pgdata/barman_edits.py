"""Revert the settings of `barman recover` that suit a copy, but not a member of the cluster."""

import os
import re
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.config_paths import read_file

EDITED_FILES = "postgresql.conf", "postgresql.auto.conf"
DISABLED = re.compile(
    r"^#BARMAN#(.*archive_command.*\n)archive_command = false\n", re.MULTILINE
)
PARTIAL_OPTION = re.compile(
    r"((?:barman-wal-restore|\bget-wal)\b[^;&|]*?)\s+(?:-P|--partial)(?![\w-])"
)


def without_partial_wal(recovery: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the recovery settings with a `restore_command` that fetches no unfinished segment.

    PostgreSQL would overwrite the standby's own segment with it, and lose the later commits.
    """
    command = recovery.get("restore_command")
    if not isinstance(command, str):
        return recovery
    return {**recovery, "restore_command": PARTIAL_OPTION.sub(r"\1", command)}


def reenable_archive_command(data: Path) -> None:
    """Restore the lines that Barman has commented out in restored data. Raises OSError.

    Barman replaces the command with `false`, so that a copy cannot write to the archive of the
    original. A member would then archive nothing once it is the leader.
    """
    for file in (data / name for name in EDITED_FILES):
        text, count = DISABLED.subn(r"\1", read_file(file) or "")
        if count and not file.is_symlink():
            status = file.stat()
            replace_file(file, text, stat.S_IMODE(status.st_mode))
            if os.geteuid() == 0:
                os.chown(file, status.st_uid, status.st_gid)
