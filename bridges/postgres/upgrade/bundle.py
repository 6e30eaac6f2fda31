"""The bundle, from which a standby builds upgraded data without copying any table.

`pg_upgrade --link` writes new catalogs, and links the old files of tables and indexes under new
names. The bundle has the new files and the list of links. A standby that stopped at the same
checkpoint has the same tables, and repeats the links with its own files.

The bundle contains password hashes, so it is read over SQL with the rewind account.
"""

import io
import os
import re
import stat
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.linked_directories import link_target
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.pgdata.wal import SEGMENT, wal_directory
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.upgrade.swap import staged_entries
from regnal.bridges.postgres.upgrade.workspace import Workspace, tablespace_directories
from regnal.messages.base import LSN, Bytes, Timeline, Value
from regnal.messages.postgres import ControlData
from regnal.messages.reasons import because

MANIFEST = "manifest.json"
CONTENT = "content"
CHUNK_SIZE: Bytes = 4 << 20

RELATION_FILE = re.compile(r"(\d+)((?:_fsm|_vm)?(?:\.\d+)?)")
"""A file of a relation: its number, then the fork and the segment."""


class Manifest(Value):
    """The description of a bundle. All paths are relative to the data directory."""

    old_system: str
    old_timeline: Timeline
    old_checkpoint: LSN
    has_checksums: bool
    new_system: str
    first_segment: str
    """The WAL segment from which a standby streams."""

    tablespaces: tuple[tuple[str, str], ...]
    """The new and the old OID of each tablespace."""

    directories: tuple[str, ...]
    files: tuple[tuple[str, Bytes, Bytes], ...]
    """The path, the stored length and the size of each file in `content`, in order. The rest
    of the file is zeros.
    """

    links: tuple[tuple[str, str], ...]
    """The new and the old path of the first file of each linked relation."""

    checksum: int


def write_bundle(workspace: Workspace, control: ControlData, new_system: str) -> None:
    """Save the staged data as a bundle, before their first start. `control` describes the old
    primary after its shutdown. Raises OSError.
    """
    data_dir, new = workspace.data_dir, workspace.new
    old_files = {
        (status.st_dev, status.st_ino): name
        for name, status in _walk(data_dir, ("base", "global", "pg_tblspc"))
        if status.st_nlink > 1 and RELATION_FILE.fullmatch(name.rpartition("/")[2])
    }
    directories, files, links, checksum = [], [], [], 0
    names = [path.name for path in (*staged_entries(new), wal_directory(new))]
    workspace.create(workspace.bundle)
    with (workspace.bundle / CONTENT).open("wb") as content:
        for name, status in _walk(new, tuple(names)):
            old = old_files.get((status.st_dev, status.st_ino))
            if name.startswith("pg_replslot/"):
                continue  # a standby must not have the primary's slots
            if name.startswith("pg_wal/archive_status/"):
                continue  # after its promotion, a standby would archive the file again
            if stat.S_ISDIR(status.st_mode):
                directories.append(name)
            elif old is None:
                stored, checksum = _append(content, new / name, checksum)
                files.append((name, stored, status.st_size))
            elif name.rpartition("/")[2].isdigit():
                links.append((name, old))
    old_oids = {link.resolve(): link.name for link in entries(data_dir / "pg_tblspc")}
    segments = [one.name for one in entries(wal_directory(new))]
    manifest = Manifest(
        old_system=control.system_identifier,
        old_timeline=control.timeline,
        old_checkpoint=control.checkpoint_lsn,
        has_checksums=control.checksums,
        new_system=new_system,
        first_segment=min(filter(SEGMENT.fullmatch, segments)),
        tablespaces=tuple(
            (link.name, old_oids[link.resolve()]) for link in entries(new / "pg_tblspc")
        ),
        directories=tuple(directories),
        files=tuple(files),
        links=tuple(links),
        checksum=checksum,
    )
    (workspace.bundle / MANIFEST).write_text(manifest.model_dump_json())


def build_from_bundle(
    workspace: Workspace,
    manifest: Manifest,
    version: int,
    read: Callable[[Bytes, Bytes], bytes],
) -> None:
    """Create the staged data of a standby. `read` returns a part of the bundle's content,
    given its offset and length. Raises OperationError and OSError, and what `read` raises.
    """
    data_dir, new = workspace.data_dir, workspace.new
    mode = data_dir.stat().st_mode & 0o750
    (new / "pg_tblspc").mkdir(mode=mode, parents=True)
    # The version comes first, because `discard_staged` needs it to clean the tablespaces.
    (new / "PG_VERSION").write_text(f"{version}\n")
    content = _Content(read)
    for new_oid, old_oid in manifest.tablespaces:
        link = _inside(data_dir, f"pg_tblspc/{old_oid}")
        _inside(new, f"pg_tblspc/{new_oid}").symlink_to(link_target(link))
    for name in manifest.directories:
        _inside(new, name).mkdir(mode=mode, exist_ok=True)
    links = _plan_links(workspace, manifest)
    # Clients are waiting, so the links are made while the catalogs arrive.
    with ThreadPoolExecutor(max_workers=1) as pool:
        linking = pool.submit(_make_links, workspace, links)
        for name, stored, size in manifest.files:
            if name in links:
                content.copy_to(io.BytesIO(), stored)  # the standby has its own
                continue
            with _inside(new, name).open("wb") as file:
                os.fchmod(file.fileno(), mode & 0o640)
                content.copy_to(file, stored)
                file.truncate(size)
        linking.result()
    if content.checksum != manifest.checksum:
        raise needs_clone("the leader's copy of the new catalogs is damaged")


def needs_clone(why: str) -> OperationError:
    return OperationError(because("UPGRADE_NEEDS_CLONE", why=why))


def _plan_links(workspace: Workspace, manifest: Manifest) -> dict[str, str]:
    """Return the old path for the new path of every fork and segment that the standby has. They
    can differ from the primary's, whose file extensions and free space maps are not WAL-logged.

    Clients are waiting meanwhile, so this uses strings, as `_walk` does.
    """
    data_dir, suffixes = workspace.data_dir, defaultdict[str, list[str]](list)
    unlogged = set()
    for directory in {old.rpartition("/")[0] for _, old in manifest.links}:
        for name in os.listdir(_inside(data_dir, directory)):  # noqa: PTH208
            if match := RELATION_FILE.fullmatch(name):
                suffixes[f"{directory}/{match[1]}"].append(match[2])
            elif name.endswith("_init"):
                unlogged.add(f"{directory}/{name.removesuffix('_init')}")
    for directory in {new.rpartition("/")[0] for new, _ in manifest.links}:
        _inside(workspace.new, directory)
    links = {}
    for new, old in manifest.links:
        if old in unlogged:
            continue  # a standby has no rows of unlogged tables
        if "" not in suffixes[old]:
            raise needs_clone(f"{data_dir / old} is missing")
        for suffix in suffixes[old]:
            links[new + suffix] = old + suffix
    return links


def _make_links(workspace: Workspace, links: Mapping[str, str]) -> None:
    data_dir, staged = str(workspace.data_dir), str(workspace.new)
    for new, old in links.items():
        os.link(f"{data_dir}/{old}", f"{staged}/{new}")


class _Content:
    """A sequential reader of the bundle's content."""

    def __init__(self, read: Callable[[Bytes, Bytes], bytes]) -> None:
        self._read = read
        self._offset = 0
        self._buffer = memoryview(b"")
        self.checksum = 0

    def copy_to(self, file: BinaryIO, length: Bytes) -> None:
        while length:
            if not self._buffer:
                self._buffer = memoryview(self._read(self._offset, CHUNK_SIZE))
                if not self._buffer:
                    raise needs_clone(
                        "the leader's copy of the new catalogs is incomplete"
                    )
                self._offset += len(self._buffer)
                self.checksum = zlib.crc32(self._buffer, self.checksum)
            part, self._buffer = self._buffer[:length], self._buffer[length:]
            length -= file.write(part)


def _append(content: BinaryIO, path: Path, checksum: int) -> tuple[Bytes, int]:
    """Append a file to the content, and return its stored length and the new checksum. The
    unused part of a WAL segment is omitted.
    """
    stored, zeros = 0, bytes(1 << 16)
    is_wal = bool(SEGMENT.fullmatch(path.name))
    with path.open("rb") as file:
        while chunk := file.read(len(zeros) if is_wal else CHUNK_SIZE):
            if is_wal and chunk == zeros:
                break  # every used WAL page has a header
            stored += content.write(chunk)
            checksum = zlib.crc32(chunk, checksum)
    return stored, checksum


def _walk(
    data_dir: Path, names: tuple[str, ...]
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative path and the status of the named entries and everything below them,
    parents first. In a tablespace, only the directory of this cluster's version is entered.

    Clients are waiting meanwhile, and a `Path` for each file would take several times as long.
    """
    pending = list(names)
    version = data_version(data_dir)
    while pending:
        name = pending.pop()
        status = os.stat(f"{data_dir}/{name}")  # noqa: PTH116
        yield name, status
        if name == "pg_tblspc":
            found = tablespace_directories(data_dir, version)
            pending += (str(path.relative_to(data_dir)) for path in found)
        elif stat.S_ISDIR(status.st_mode):
            with os.scandir(data_dir / name) as children:
                pending += (f"{name}/{child.name}" for child in children)


def _inside(directory: Path, name: str) -> Path:
    if Path(name).is_absolute() or ".." in Path(name).parts:
        raise needs_clone(f"the leader's list of files has the invalid path {name}")
    return directory / name
