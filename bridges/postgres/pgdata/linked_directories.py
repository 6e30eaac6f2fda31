"""Find the WAL and tablespace directories outside a data directory, and determine which
cluster owns them.

A symbolic link does not prove ownership: a copied or restored data directory keeps the
links of the original. A tablespace location can also be shared with clusters of other
major versions, so only the entries that the local server creates are treated as its
own.
"""

import contextlib
import re
import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.pgdata.wal import SEGMENT, wal_directory
from regnal.bridges.postgres.pgdata.wal_headers import (
    LONG_PAGE_HEADER,
    parse_first_page,
)
from regnal.bridges.postgres.process.processes import inspect_process, pids

PG_CONTROL = Path("global") / "pg_control"
IDENTIFIER = struct.Struct("=Q")
MIN_SYSTEM_IDENTIFIER = 10**9
"""Smallest plausible system identifier. It is derived from the time of initdb, so a
value with fewer than ten digits is garbage.
"""

STAGING = "regnal.staging"
"""Name of the subdirectory in which a program works instead of a volume's root."""

WAL_ENTRY = re.compile(
    r"[0-9A-F]{24}(\..+)?|[0-9A-F]{8}\.history(\.tmp)?|archive_status|summaries"
    r"|xlogtemp\.\d+|RECOVERYXLOG|RECOVERYHISTORY|copied\.tmp"
)


def read_system_identifier(data_dir: Path) -> str | None:
    """Return the system identifier in pg_control, or None if there is no usable one.

    Raises OSError.
    """
    try:
        with (data_dir / PG_CONTROL).open("rb") as file:
            head = file.read(IDENTIFIER.size)
    except FileNotFoundError:
        return None
    if len(head) < IDENTIFIER.size:
        return None
    identifier: int = IDENTIFIER.unpack(head)[0]
    return str(identifier) if identifier >= MIN_SYSTEM_IDENTIFIER else None


def links(data_dir: Path) -> Iterator[Path]:
    """Yield the symbolic links for WAL and tablespaces.  Raises OSError."""
    if wal_directory(data_dir).is_symlink():
        yield wal_directory(data_dir)
    for path in entries(data_dir / "pg_tblspc"):
        if path.name.isdigit() and path.is_symlink():
            yield path


def link_target(link: Path) -> Path:
    """Return the absolute target of a link, without following links in it. Raises OSError.

    That path is the location of a tablespace. Other members are cloned to the same path, which
    may lead to another volume on each host.
    """
    target = link.readlink()
    return target if target.is_absolute() else link.resolve()


def location_of(link: Path) -> Path:
    """Return the directory that a link leads to, disregarding a staging directory."""
    target = link.resolve()
    return target.parent if target.name == STAGING else target


def is_tablespace_directory(name: str, major: int | None) -> bool:
    """Return True if a server of this major version gives its tablespace directories this name.
    The catalog version has nine digits, unlike a date in the name of a user's copy.
    """
    return re.fullmatch(rf"PG_{major}_\d{{9}}", name) is not None


def cluster_entries(location: Path, version: int) -> list[Path]:
    """Return what a server of this major version keeps in a WAL or tablespace directory.

    Raises OSError.
    """
    return [
        path
        for path in entries(location)
        if path.name == STAGING
        or WAL_ENTRY.fullmatch(path.name)
        or is_tablespace_directory(path.name, version // 10000)
    ]


def find_unlinked_entry(
    location: Path, own_links: Iterable[Path], version: int
) -> Path | None:
    """Return WAL or a tablespace in `location` for which `own_links` has no link of that
    kind, such as a WAL archive in a tablespace location.  Raises OSError.
    """
    is_wal_link = {
        link == wal_directory(link.parent)
        for link in own_links
        if location_of(link) == location
    }
    for path in cluster_entries(location, version):
        is_wal = WAL_ENTRY.fullmatch(path.name) is not None
        if path.name != STAGING and is_wal not in is_wal_link:
            return path
    return None


def find_other_owner(
    location: Path, data_dir: Path, version: int, former: str | None = None
) -> str | None:
    """Describe the other cluster that uses `location`, or return None if none is found.

    `former` is the system identifier of the data that a clone has just overwritten, if any.
    Raises OSError.
    """
    location, data_dir = location.resolve(), data_dir.resolve()
    if location.is_relative_to(data_dir):
        return None
    if location.name == "pg_wal" and path_exists(location.parent / PG_CONTROL):
        return f"the data directory {location.parent}"
    local_identifier = None
    with contextlib.suppress(OSError):  # a damaged directory can still be reinitialized
        local_identifier = read_system_identifier(data_dir)
    for other in _other_data_directories(data_dir, local_identifier, location):
        with contextlib.suppress(OSError, ValueError):  # unreadable, or just removed
            major = int((other / "PG_VERSION").read_text())
            for link in links(other):
                conflicts = major == version // 10000 or link == wal_directory(other)
                if conflicts and location_of(link) == location:
                    return f"the data directory {other}"
    written_by = _wal_identifiers(location)
    if (
        local_identifier is not None
        and written_by
        and local_identifier not in written_by
        and former not in written_by
    ):
        return f"the cluster with system identifier {min(written_by)}"
    return None


def _other_data_directories(
    data_dir: Path, local_identifier: str | None, location: Path
) -> list[Path]:
    """Return the data directories of other running servers that could use `location`, and those
    of other clusters next to `data_dir`. A stopped copy of the same cluster next to it is assumed
    to be a backup.
    """
    users: dict[Path, list[int]] = defaultdict(list)
    for pid in pids():
        if (process := inspect_process(pid)) and process.directory:
            users[process.directory].append(pid)
    found = set()
    for directory, processes in users.items():
        with contextlib.suppress(OSError):
            # The same directory can have another path in another mount namespace.
            if not path_exists(directory / "postmaster.pid") or (
                path_exists(data_dir) and directory.samefile(data_dir)
            ):
                continue
            # Servers in different namespaces can have data directories with the same path.
            if any(_may_use(pid, location) for pid in processes):
                found.add(directory)
    with contextlib.suppress(OSError):
        for sibling in entries(data_dir.parent):
            with contextlib.suppress(OSError):
                if read_system_identifier(sibling) not in (None, local_identifier):
                    found.add(sibling.resolve())
    return sorted(found - {data_dir})


def _may_use(pid: int, path: Path) -> bool:
    """Return False if the process has exited, or if `path` is a different directory in its mount
    namespace, as in a container with its own volume.
    """
    try:
        return Path(f"/proc/{pid}/root{path}").samefile(path)
    except OSError:
        process = inspect_process(pid)
        return process is not None and process.directory is not None


def _wal_identifiers(location: Path) -> set[str]:
    """Return the system identifiers in the headers of the WAL segments."""
    found = set()
    for path in entries(location):
        if not SEGMENT.fullmatch(path.name) or is_directory(path):
            continue
        with contextlib.suppress(OSError), path.open("rb") as file:
            head = file.read(LONG_PAGE_HEADER)
            if len(head) == LONG_PAGE_HEADER:
                found.add(parse_first_page(head).system_identifier)
    return {str(one) for one in found if one >= MIN_SYSTEM_IDENTIFIER}
