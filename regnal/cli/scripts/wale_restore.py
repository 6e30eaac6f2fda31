"""`regnal wale-restore` (alias `patroni_wale_restore`): create a replica from a WAL-E
backup.

This is a method for `postgresql.create_replica_methods`. If much WAL has been written
since the latest backup, cloning the leader is faster, so the command defers to the next
method.
"""

import logging
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import click
import psycopg2

from regnal.cli.script_logging import configure_script_logging
from regnal.messages.base import LSN, Bytes, Seconds

logger = logging.getLogger(__name__)

EXIT_RETRY_LATER = 1
EXIT_USE_OTHER_METHOD = 2

RETRY_DELAY: Seconds = 1.0
"""Delay before a failed query is retried."""

CONNECT_TIMEOUT = 10
"""Connection timeout for PostgreSQL, in seconds."""

WAL_POSITION_SQL = """
SELECT (CASE WHEN pg_is_in_recovery()
             THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
             ELSE pg_current_wal_lsn()
        END - '0/0')::bigint,
       pg_size_bytes(current_setting('wal_segment_size'))
"""


@dataclass(frozen=True)
class WalEBackup:
    """One backup, parsed from a line of `wal-e backup-list --detail`."""

    size: Bytes
    segment: str
    """The name of the WAL segment in which the backup starts. `offset` is the position
    within it.
    """

    offset: Bytes

    def start_lsn(self, segment_size: Bytes) -> LSN:
        high, number = int(self.segment[8:16], 16), int(self.segment[16:], 16)
        return (high << 32) + number * segment_size + self.offset


@click.command("wale-restore")
@click.option("--scope", required=True, help="Name of the cluster.")
@click.option(
    "--role", help="Role of this member, as passed by the daemon. It is ignored."
)
@click.option("--datadir", required=True, type=click.Path(path_type=Path))
@click.option(
    "--connstring",
    required=True,
    help="Connection string of the member to replicate from.",
)
@click.option("--retries", type=click.IntRange(min=0), default=1, show_default=True)
@click.option(
    "--envdir", required=True, help="Directory with WAL-E's environment variables."
)
@click.option(
    "--threshold_megabytes",
    "megabytes",
    type=int,
    default=10240,
    show_default=True,
    help="Skip the backup if this much WAL has been written since.",
)
@click.option(
    "--threshold_backup_size_percentage",
    "percentage",
    type=int,
    default=30,
    show_default=True,
    help="The same limit as a percentage of the backup's size.",
)
@click.option(
    "--use_iam",
    type=bool,
    default=False,
    help="Set to 1 to use the EC2 instance's IAM role.",
)
@click.option(
    "--no_leader",
    "--no_master",
    type=bool,
    default=False,
    help="Set to 1 to use the backup even if no member is reachable.",
)
def wale_restore_command(
    scope: str,
    role: str | None,
    datadir: Path,
    connstring: str,
    retries: int,
    envdir: str,
    megabytes: int,
    percentage: int,
    use_iam: bool,
    no_leader: bool,
) -> None:
    """Create a replica from the latest WAL-E backup, unless it is too old.

    Exit status: 0 restored, 1 retry later, 2 use another method. If `wal-e
    backup-fetch` fails, its exit status is returned.
    """
    configure_script_logging()
    wal_e = ["envdir", envdir, "wal-e"]
    if use_iam:
        wal_e.append("--aws-instance-profile")
    try:
        backup = _with_retries(lambda: _newest_backup(wal_e), retries)
        if backup is None:
            _exit(EXIT_RETRY_LATER, "could not list the WAL-E backups")
        if connstring:
            written = _with_retries(
                lambda: _wal_bytes_since(backup, connstring), retries
            )
            if written is None and not no_leader:
                _exit(
                    EXIT_USE_OTHER_METHOD,
                    "could not query a member to determine the age of the backup",
                )
            limit = min(megabytes << 20, backup.size * percentage // 100)
            # A negative amount means that the archive belongs to another cluster.
            if written is not None and not 0 <= written < limit:
                _exit(
                    EXIT_USE_OTHER_METHOD,
                    f"{written} bytes of WAL since the backup of {scope}",
                )
    except (FileNotFoundError, ValueError) as error:
        _exit(EXIT_USE_OTHER_METHOD, str(error))
    fetched = subprocess.run([*wal_e, "backup-fetch", datadir, "LATEST"], check=False)
    if fetched.returncode:
        _exit(fetched.returncode, "wal-e backup-fetch failed")
    _ensure_pg_wal(datadir)


def parse_backup_list(output: str) -> WalEBackup:
    """Parse the last backup from the tab-separated output of `wal-e backup-list
    --detail`.

    Raise ValueError if there is no backup or the format is unexpected.
    """
    names, *backups = (line.split("\t") for line in output.splitlines() or [""])
    if not backups:
        raise ValueError("WAL-E has no backup")
    columns = dict(zip(names, backups[-1], strict=False))
    try:
        return WalEBackup(
            size=int(columns["expanded_size_bytes"]),
            segment=columns["wal_segment_backup_start"],
            offset=int(columns["wal_segment_offset_backup_start"], 16),
        )
    except KeyError as error:
        raise ValueError(
            f"the output of wal-e backup-list has no column {error}"
        ) from error


def _newest_backup(wal_e: list[str]) -> WalEBackup:
    command = [*wal_e, "backup-list", "--detail", "LATEST"]
    return parse_backup_list(subprocess.check_output(command, text=True))


def _wal_bytes_since(backup: WalEBackup, connstring: str) -> Bytes:
    member = psycopg2.connect(connstring, connect_timeout=CONNECT_TIMEOUT)
    try:
        with member.cursor() as cursor:
            cursor.execute(WAL_POSITION_SQL)
            ((position, segment_size),) = cursor.fetchall()
    finally:
        member.close()
    return int(position) - backup.start_lsn(int(segment_size))


def _with_retries[Result](action: Callable[[], Result], retries: int) -> Result | None:
    """Call `action`, with up to `retries` retries. Return None if every attempt fails."""
    for attempt in range(retries + 1):
        if attempt:
            time.sleep(RETRY_DELAY)
        try:
            return action()
        except (subprocess.CalledProcessError, psycopg2.Error) as error:
            logger.warning("%s", str(error).strip())
    return None


def _ensure_pg_wal(datadir: Path) -> None:
    """Create `pg_wal` if the backup lacks it or has a dangling symbolic link in its
    place.

    See "Recovering Using a Continuous Archive Backup" in the PostgreSQL manual.
    """
    directory = datadir / "pg_wal"
    if not directory.exists():
        directory.unlink(missing_ok=True)
        directory.mkdir(mode=0o700)


def _exit(status: int, reason: str) -> NoReturn:
    logger.warning("The backup is not used: %s.", reason)
    sys.exit(status)
