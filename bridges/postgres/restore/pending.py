"""The local record of a restore that has not stopped the cluster.

Every daemon stops PostgreSQL when it sees an unaccepted restore in the DCS. Until `--accept`,
a restore is therefore recorded only in its own directory.
"""

import json
from dataclasses import asdict
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import remove_file, replace_file
from regnal.messages.base import Timeline
from regnal.messages.frozen import frozen

PENDING_FILE = "pending"


@frozen
class PendingRestore:
    to: str
    """The recovery target, as displayed to the user."""

    above: Timeline
    """The highest timeline that the cluster had used when the restore began. If the cluster
    begins another one, its number can be that of the restored data.
    """

    reached: str | None = None
    """The commit time of the last restored transaction, or None until recovery is complete."""


def read_pending(folder: Path) -> PendingRestore | None:
    """Return the restore that `folder` holds, or None if there is none. Raises OSError."""
    file = folder / PENDING_FILE
    return PendingRestore(**json.loads(file.read_text())) if path_exists(file) else None


def write_pending(folder: Path, pending: PendingRestore | None) -> None:
    """Replace the record, or remove it if `pending` is None. Raises OSError."""
    if pending is None:
        remove_file(folder / PENDING_FILE)
    else:
        replace_file(folder / PENDING_FILE, json.dumps(asdict(pending)), 0o644)
