"""Repair the permissions and directories that PostgreSQL requires, before each start
(WAIT-07).

Storage and backup software can change what initdb created: a kubelet grants group
access to the whole volume, and some copies omit empty directories. PostgreSQL then
refuses to start, but the daemon owns the files and can repair them.
"""

import logging
import os
import stat
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.values import as_text, parse_boolean
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY
from regnal.bridges.postgres.pgdata.data_directory import make_private
from regnal.messages.reasons import because

ALWAYS_EMPTY = "pg_snapshots"
"""A directory that is always empty while PostgreSQL is stopped. If it is missing, a
copy has omitted the empty directories.
"""

OFTEN_EMPTY = (
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical/mappings",
    "pg_logical/snapshots",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_stat",
    "pg_stat_tmp",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
    "pg_wal/archive_status",
    ALWAYS_EMPTY,
)

logger = logging.getLogger(__name__)


def prepare_data_directory(options: PostgresOptions) -> None:
    """Fix permissions and recreate missing empty directories. Raises OperationError."""
    make_private(options)
    try:
        _recreate_empty_directories(options.data_dir)
        _make_key_private(options)
    except OSError as error:
        raise OperationError(
            because("IO_ERROR", path=str(error.filename), error=str(error.strerror))
        ) from error


def _recreate_empty_directories(data_dir: Path) -> None:
    if not path_exists(data_dir / "PG_VERSION") or path_exists(data_dir / ALWAYS_EMPTY):
        return
    missing = [name for name in OFTEN_EMPTY if not path_exists(data_dir / name)]
    for name in missing:
        (data_dir / name).mkdir(mode=0o700, parents=True, exist_ok=True)
    logger.warning(
        "Created missing directories in %s: %s.", data_dir, ", ".join(missing)
    )


def _make_key_private(options: PostgresOptions) -> None:
    """Remove group and world access from the server's TLS key, if TLS is on and the
    daemon's user owns the key.
    """
    configured = {name.lower(): value for name, value in options.parameters.items()}
    if not parse_boolean(as_text(configured.get("ssl")) or "off"):
        return
    key = options.data_dir / (as_text(configured.get("ssl_key_file")) or "server.key")
    try:
        found = key.stat()
    except FileNotFoundError:
        return  # PostgreSQL reports this more clearly
    if found.st_uid == os.geteuid() and stat.S_IMODE(found.st_mode) & 0o077:
        key.chmod(OWNER_ONLY)
        logger.warning(
            "Restricted the permissions of %s, which other users could read.", key
        )
