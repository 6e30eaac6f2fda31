"""Persist a standby's promise to receive no more WAL from a leader during an early
takeover.

The promise survives restarts of the daemon, PostgreSQL and the host. It also survives a
replacement of the data directory, because the leader would still count this member as
the same standby.

The file is next to the data directory, unless the parent is not writable or is on another
volume, which a container loses when it is recreated. The file is then inside the data
directory, where `data_directory.remove` keeps it. Its name there includes the member's
name, because a clone or a backup of this directory must not inherit the promise.
"""

import json
from pathlib import Path
from urllib.parse import quote

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
)
from regnal.bridges.postgres.pgdata.volumes import is_writable
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import Revision
from regnal.messages.frozen import frozen

SUFFIX = ".promise"


@frozen
class StoredPromise:
    leader: MemberName
    revision: Revision
    """Revision of the `sync` key. The promise ends when the key has another revision."""

    lsn: LSN = 0
    """End of the local WAL, or 0 if it has not been determined yet."""


def write_promise(options: PostgresOptions, promise: StoredPromise) -> None:
    """Write the promise durably. Raises OSError."""
    document = {
        "leader": promise.leader,
        "revision": promise.revision,
        "lsn": promise.lsn,
    }
    replace_file(promise_file(options), json.dumps(document) + "\n", OWNER_ONLY)


def read_promise(options: PostgresOptions) -> StoredPromise | None:
    """Return the stored promise, or None if there is none.

    An unreadable file still counts as a promise. Its revision matches no key, so it
    ends with the first read of the DCS.
    """
    try:
        text = promise_file(options).read_text()
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError:
        return StoredPromise("", "")
    try:
        found = json.loads(text)
        return StoredPromise(str(found["leader"]), found["revision"], int(found["lsn"]))
    except ValueError, KeyError, TypeError:
        return StoredPromise("", "")


def remove_promise(options: PostgresOptions) -> None:
    """Remove the stored promise. Raises OSError."""
    remove_file(promise_file(options))


def promise_file(options: PostgresOptions) -> Path:
    """Return the file that holds the promise, or else the one that is to hold it."""
    data_dir = options.data_dir
    sibling = data_dir.with_name(data_dir.name + SUFFIX)
    inside = promise_file_inside(options)
    try:
        if path_exists(sibling) or not path_exists(data_dir):
            return sibling
        is_same_volume = data_dir.stat().st_dev == data_dir.parent.stat().st_dev
        if path_exists(inside) or not (is_same_volume and is_writable(data_dir.parent)):
            return inside
    except OSError:
        pass  # an unreadable data directory is reported when it is examined
    return sibling


def promise_file_inside(options: PostgresOptions) -> Path:
    return options.data_dir / f"{SUFFIX}-{quote(options.name, safe='')}"
