"""Check, from the files of a fetched backup, that recovery from it can reach the
target.
"""

import re
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.backups.lineage import Lineage
from regnal.bridges.backups.recovery_target import LsnTarget, RecoveryTarget, TimeTarget
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.control_data import Fields, parse_control_data
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.restore.control_file import checkpoint_time
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
    UnsuitableBackup,
)
from regnal.messages.base import LSN, Timeline

LABEL_START = re.compile(r"START WAL LOCATION: (\S+) \(file ([0-9A-F]{8})")
MANIFEST_END = re.compile(rb'"Timeline": (\d+), "Start-LSN": "\S+", "End-LSN": "(\S+)"')
MANIFEST_TAIL = 1 << 16
"""The number of bytes to read from the end of `backup_manifest`, where the WAL ranges
follow the list of files.
"""


class WalPosition(NamedTuple):
    timeline: Timeline
    lsn: LSN


def backup_positions(data: Path, fields: Fields) -> list[WalPosition]:
    """Return WAL positions that the backup is known to contain, its start first."""
    control = parse_control_data(fields, data)
    if control is None:
        version = data_version(data)
        hint = f": the backup is damaged, or PostgreSQL {version} is not installed"
        raise RestoreError(
            f"pg_controldata finds no PostgreSQL in {data}{hint if version else ''}"
        )
    found = [WalPosition(control.timeline, control.redo_lsn)]
    label, manifest = data / "backup_label", data / "backup_manifest"
    if path_exists(label) and (
        start := LABEL_START.search(label.read_text(errors="replace"))
    ):
        found.insert(0, WalPosition(int(start[2], 16), parse_lsn(start[1])))
    if path_exists(manifest):
        with manifest.open("rb") as opened:
            opened.seek(max(manifest.stat().st_size - MANIFEST_TAIL, 0))
            for timeline, end in MANIFEST_END.findall(opened.read()):
                found.append(WalPosition(int(timeline), parse_lsn(end.decode())))
    return found


def reject_unsuitable_backup(
    positions: list[WalPosition],
    fields: Fields,
    lineage: Lineage,
    target: RecoveryTarget,
) -> None:
    """Raise UnsuitableBackup if the backup is on another history or after the target.

    A tool's catalog may lack this information, or give a time that is too early. Raises
    RestoreError if the backup is of another database system than `lineage`.
    """
    system = fields.get("Database system identifier")
    if lineage.system_identifier not in (None, system):
        raise RestoreError(
            f"The backup is of the database system {system}, but the cluster is "
            f"{lineage.system_identifier}. To restore it nevertheless, give the last timeline "
            "of that system with --timeline"
        )
    if any(lineage.excludes(*position) for position in positions):
        raise UnsuitableBackup(
            f"it is not in the history of timeline {lineage.timeline}"
        )
    match target:
        case TimeTarget(at=target_time):
            checkpoint = checkpoint_time(fields)
            is_later = checkpoint is not None and checkpoint > target_time
        case LsnTarget(lsn=lsn):
            is_later = any(position.lsn > lsn for position in positions)
        case _:
            is_later = False
    if is_later:
        raise UnsuitableBackup("it ends after the recovery target")
