"""Look for a `name:`, `xid:` or LSN target before the cluster is stopped.

Otherwise a typing error is noticed only after every backup has been restored.
"""

import re
from collections.abc import Iterable
from itertools import groupby

from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.backups.recovery_target import LsnTarget, NamedTarget
from regnal.bridges.backups.wal_filter import UnsafeWal, without_page_headers
from regnal.bridges.backups.wal_gaps import first_gap, sort_segments
from regnal.bridges.postgres.pgdata.wal import parse_lsn, wal_directory
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.wal import available_segments
from regnal.messages.base import format_lsn
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.backups.own_timeline import CURRENT_TIMELINE_SQL
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify

MAXIMUM_NAME_LENGTH = 63
"""Maximum length of a restore point name, in bytes (MAXFNAMELEN - 1)."""

RESTORE_POINT = rb"\xff\x48.{8}%b\0"
"""The pattern for the body of a restore point's WAL record: the main data marker, its
length, the time, and the name.
"""

BODY_SIZE = 74


def reject_unknown_target(
    local: LocalMember, route: RecoveryRoute, target: NamedTarget
) -> None:
    """Raise CommandError if the target is known not to exist."""
    if target.kind == "xid":
        reject_future_xid(local, route, int(target.value))
        return
    notify(f"Searching the WAL for the restore point {target.value} ...")
    exists = _restore_point_exists(local, route, target.value)
    if exists is None:
        notify(
            "WARNING: could not check the name in advance. If it is wrong, "
            f"{len(route.older) + 1} backup(s) are restored before the command fails"
        )
    elif not exists:
        raise CommandError(
            f"There is no restore point {target.value!r} in the WAL since the oldest usable "
            "backup. Nothing was changed. Check the name, which is case-sensitive"
        )


def reject_future_xid(local: LocalMember, route: RecoveryRoute, xid: int) -> None:
    """Raise CommandError if the leader has not completed that transaction. PostgreSQL
    would ignore the epoch of the ID, and could stop at another transaction.
    """
    row = local.query_leader(
        f"SELECT ({CURRENT_TIMELINE_SQL}), txid_snapshot_xmax(txid_current_snapshot()),"
        " (pg_control_system()).system_identifier::text"
    )
    if row is None or row[0] != route.timeline or not route.backup.is_of(row[2]):
        return
    if xid >= row[1]:
        raise CommandError(
            f"Transaction {xid} has not ended or does not exist: the highest "
            f"completed transaction ID is {row[1] - 1}. Nothing was changed"
        )


def reject_future_lsn(
    local: LocalMember, route: RecoveryRoute, target: LsnTarget
) -> None:
    """Raise CommandError if the leader has not written that much WAL."""
    row = local.query_leader(
        f"SELECT ({CURRENT_TIMELINE_SQL}), pg_current_wal_insert_lsn()::text"
    )
    if row is not None and row[0] == route.timeline and target.lsn > parse_lsn(row[1]):
        raise CommandError(
            f"The LSN {format_lsn(target.lsn)} is after the end of the WAL, which is at "
            f"{row[1]}. Nothing was changed"
        )


def _restore_point_exists(
    local: LocalMember, route: RecoveryRoute, name: str
) -> bool | None:
    """Return True if the restore point is in the WAL, False if it certainly is not, and
    None if some of the WAL could not be searched.
    """
    if len(name.encode()) > MAXIMUM_NAME_LENGTH:
        return False
    try:
        archived = set(local.tool.wal_since((*route.older, route.backup)[0]) or ())
        if not archived:
            return None
        names = available_segments(sort_segments(archived), local.data)
        newest_first = (
            (
                segment,
                local.archived_segment(segment)
                if segment in archived
                else (wal_directory(local.data) / segment).read_bytes(),
            )
            for segment in reversed(sort_segments(names))
        )
        if contains_restore_point(newest_first, name):
            return True
    except BackupToolFailed, OSError, UnsafeWal:
        return None
    return False if first_gap(names) is None else None


def contains_restore_point(segments: Iterable[tuple[str, bytes]], name: str) -> bool:
    """Search segments of any timeline, given newest first with their file names."""
    pattern = re.compile(RESTORE_POINT % re.escape(name.encode()), re.DOTALL)
    following: list[bytes] = []
    for _, versions in groupby(segments, key=lambda segment: segment[0][8:]):
        heads = []
        for _, content in versions:
            records = without_page_headers(content)
            across = (records[-BODY_SIZE:] + one for one in following)
            if any(map(pattern.search, (records, *across))):
                return True
            heads.append(records[:BODY_SIZE])
        following = heads
    return False
