"""The promise to receive nothing from a leader: kept on disk, beside the data directory.

It holds through restarts of the daemon, of PostgreSQL and of the host, and for whatever
data are put in place of ours meanwhile, since the leader would count them as ours.
"""

import json
from pathlib import Path

from regnal.bridges.postgres.disk.file_replacement import (
    OWNER_ONLY,
    remove_file,
    replace_file,
)
from regnal.bridges.postgres.programs.options import PostgresOptions
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import Revision
from regnal.messages.frozen import frozen

SUFFIX = ".promise"


@frozen
class KeptPromise:
    leader: MemberName
    revision: Revision
    """Of `/sync`; the promise ends when that key has another one."""

    lsn: LSN = 0
    """Where our WAL ends; 0: it was not seen yet."""


def write_promise(options: PostgresOptions, promise: KeptPromise) -> None:
    """Durably.  Raises OSError."""
    document = {
        "leader": promise.leader,
        "revision": promise.revision,
        "lsn": promise.lsn,
    }
    replace_file(promise_file(options), json.dumps(document) + "\n", OWNER_ONLY)


def read_promise(options: PostgresOptions) -> KeptPromise | None:
    """None: there is none.  What cannot be read is one all the same, of a revision that
    no key has: the first look at the store ends it."""
    try:
        text = promise_file(options).read_text()
    except FileNotFoundError:
        return None
    except OSError:
        return KeptPromise("", "")
    try:
        found = json.loads(text)
        return KeptPromise(str(found["leader"]), found["revision"], int(found["lsn"]))
    except (ValueError, KeyError, TypeError):
        return KeptPromise("", "")


def forget_promise(options: PostgresOptions) -> None:
    """Raises OSError."""
    remove_file(promise_file(options))


def promise_file(options: PostgresOptions) -> Path:
    return options.data_dir.with_name(options.data_dir.name + SUFFIX)
