"""Prepare a restored data directory, so that a server can start in it without affecting
the live cluster.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import is_directory, is_regular_file, path_exists
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)

NEVER_WRITTEN = re.compile(
    r"log|pg_log|.*\.(?:crt|key|pem|crl|d)|(?!postgresql\.auto|recovery).*\.conf"
)
"""Top-level entries that a restored server does not write, and that may therefore be links."""

MAP_LINE = re.compile(r"(\d+) ((?:\\.|[^\\\n])*)", re.DOTALL)


def reject_external_links(data: Path, *folders: Path) -> None:
    """Raise RestoreError if writing to the copy would change a file outside `folders`."""
    inside = [folder.resolve() for folder in folders]
    for path in _writable_entries(data):
        if path.is_symlink() and not any(map(path.resolve().is_relative_to, inside)):
            raise RestoreError(
                f"{path} leads to {path.resolve()}, which may be in use: nothing is started. "
                "The tool must also restore tablespaces and WAL into this directory"
            )
        if is_regular_file(path) and path.stat().st_nlink > 1:
            raise RestoreError(
                f"{path} is a hard link, so the server would modify the backup: nothing is "
                "started. The tool must copy the files"
            )


def _writable_entries(data: Path) -> Iterator[Path]:
    """Yield what the server may write. A link is yielded before it is followed."""
    pending, seen = [data], set[Path]()
    while pending:
        path = pending.pop()
        if path.parent == data and NEVER_WRITTEN.fullmatch(path.name):
            continue
        yield path
        if is_directory(path) and path.resolve() not in seen:
            seen.add(path.resolve())
            pending += path.iterdir()


def apply_tablespace_map(data: Path) -> None:
    """Create the missing links that tablespace_map lists, and remove the file.

    At startup PostgreSQL would replace every link with the original location from this file.
    """
    file = data / "tablespace_map"
    if not path_exists(file):
        return
    for oid, escaped in MAP_LINE.findall(os.fsdecode(file.read_bytes())):
        link = data / "pg_tblspc" / oid
        if not os.path.lexists(link):
            link.symlink_to(re.sub(r"\\(.)", r"\1", escaped, flags=re.DOTALL))
    file.unlink()


def make_self_contained(data: Path, *folders: Path) -> None:
    """Remove or refuse everything that ties the copy to the original server.

    Raises RestoreError.
    """
    if not path_exists(data / "PG_VERSION"):
        raise RestoreError(f"The backup tool restored no data directory to {data}")
    reject_external_links(data, *folders)
    if path_exists(data / "tablespace_map"):
        apply_tablespace_map(data)
        reject_external_links(data, *folders)
    # A file-level copy contains the process ID of the live server.
    (data / "postmaster.pid").unlink(missing_ok=True)
