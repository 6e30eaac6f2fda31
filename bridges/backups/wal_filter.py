"""The restore_command of a restored server: fetch a WAL file and make it safe to replay.

A CREATE TABLESPACE record contains an absolute path. Replaying it links pg_tblspc to that
directory, which the live cluster may be using. This program empties the path, so PostgreSQL
creates the tablespace in place, inside pg_tblspc. The archive is never modified. The original
records are saved, and are put back before the cluster archives or streams these segments.

If a segment of the followed timeline is unavailable, PostgreSQL reads the parent timeline's
segment instead, even past the fork. This program therefore withholds the WAL after a fork.

PostgreSQL runs this file once per segment, so it imports only the standard library and
`wal_headers`. The record's layout is in commands/tablespace.h.
"""

import os
import re
import shutil
import struct
import subprocess
import sys
from pathlib import Path

if __name__ == "__main__":  # It runs without site-packages.
    sys.path.append(str(Path(__file__).parents[3]))

from regnal.bridges.postgres.pgdata.wal_headers import (
    ALIGNMENT,
    CHECKSUM_OFFSET,
    LONG_PAGE_HEADER,
    MANAGER_OFFSET,
    RECORD_HEADER,
    RECORD_LIMIT,
    SHORT_PAGE_HEADER,
    page_header_size,
    parse_first_page,
    parse_length,
    parse_page,
    parse_record,
    record_checksum,
)

COMMAND_FILE = "restore_command"
"""File in the server's directory that contains the backup tool's own restore_command."""

ORIGINAL_SUFFIX = ".original"
"""Suffix of a file in the server's directory that has an original record, followed by the edited
one. The name begins with that of the segment, without the timeline.
"""

ABORT_RECOVERY = 200
"""Exit status that makes PostgreSQL abort recovery. PostgreSQL interprets a status up
to 125 as the end of the archive.
"""

SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
HISTORY_LINE = re.compile(r"^(\d+)\t([0-9A-F]+)/([0-9A-F]+)", re.MULTILINE)
MAX_CREATE_SIZE = 1100
"""Maximum size in bytes of a CREATE TABLESPACE record: headers, an OID, and a path of
at most MAXPGPATH bytes.
"""

TABLESPACE_MANAGER = re.compile(rb"\x05\x00\x00")
"""RM_TBLSPC_ID and the padding that follows it in a record header."""

DATA_HEADER = re.compile(rb"(?:\xfd..)?(?:\xfc....)?(?:\xff|\xfe..\0\0)", re.DOTALL)
"""Pattern for the start of the body of any short record that refers to no block."""

CREATE_BODY = re.compile(rb"(?:\xfd..)?(?:\xff.|\xfe....)....(/[^\0]*)\0", re.DOTALL)
"""Pattern for the body of a CREATE TABLESPACE record: optional replication origin,
length of the main data, OID, and absolute path.
"""


class UnsafeWal(Exception):
    """The segment cannot be made safe to replay."""


def relocate_tablespaces(segment: Path, folder: Path) -> None:
    """Empty the path in each CREATE TABLESPACE record, and save the original records in
    `folder`. Raises UnsafeWal and OSError.
    """
    content = segment.read_bytes()
    if _is_unwritten(content):
        return
    records = without_page_headers(content)
    address = parse_first_page(content).start_lsn
    position = f"{address >> 32:08X}{(address & 0xFFFFFFFF) // len(content):08X}"
    edits = _without_paths(content, records)
    for original, edited in edits.items():
        name = f"{position}-{record_checksum(original):08X}{ORIGINAL_SUFFIX}"
        _replace(folder / name, original + edited)
    _substitute(segment, content, records, edits)


def revert_relocations(wal: Path, folder: Path) -> None:
    """Put the records that were saved in `folder` back into the segments in `wal`. The server
    must not replay them again. Raises UnsafeWal and OSError.

    A promotion copies the last segment to the new timeline, so all timelines are searched.
    """
    for file in folder.glob(f"*{ORIGINAL_SUFFIX}"):
        both = file.read_bytes()
        original, edited = both[: len(both) // 2], both[len(both) // 2 :]
        position = file.name.partition("-")[0]
        for suffix in ("", ".partial"):
            for segment in wal.glob(f"{'?' * 8}{position}{suffix}"):
                content = segment.read_bytes()
                if not _is_unwritten(content):
                    records = without_page_headers(content)
                    _substitute(segment, content, records, {edited: original})


def _is_unwritten(content: bytes) -> bool:
    """Return True if the segment was preallocated and never written."""
    return not content[:LONG_PAGE_HEADER].strip(b"\0")


def _substitute(
    segment: Path, content: bytes, records: bytes, edits: dict[bytes, bytes]
) -> None:
    """Replace records with others of the same length. A record identifies its position,
    because it contains the LSN of the previous one.
    """
    edited = records
    for before, after in edits.items():
        edited = edited.replace(before, after)
    if edited == records:
        return
    result, position = bytearray(content), 0
    for body in _page_bodies(content):
        end = position + body.stop - body.start
        result[body], position = edited[position:end], end
    _replace(segment, bytes(result))


def _is_truncated(segment: Path) -> bool:
    """Return True if the file is shorter than its header says, as while `cp` archives it."""
    with segment.open("rb") as file:
        header = file.read(LONG_PAGE_HEADER).ljust(LONG_PAGE_HEADER, b"\0")
    size = parse_first_page(header).segment_size
    return size.bit_count() == 1 and segment.stat().st_size < size


def _truncate_at(segment: Path, fork: int) -> bool:
    """Zero the WAL from the LSN `fork` on. Return False if no record precedes it."""
    content = segment.read_bytes()
    address = parse_first_page(content).start_lsn
    length = fork - address
    if length <= LONG_PAGE_HEADER:
        return False
    if length < len(content):
        _replace(segment, content[:length].ljust(len(content), b"\0"))
    return True


def _fork_of(folder: Path, timeline: int) -> int | None:
    """Return the LSN at which the followed history leaves `timeline`, or None if it does not."""
    for history in folder.glob("*.history"):
        for parent, high, low in HISTORY_LINE.findall(
            history.read_text(errors="replace")
        ):
            if int(parent) == timeline:
                return int(high, 16) << 32 | int(low, 16)
    return None


def _replace(file: Path, content: bytes) -> None:
    """Durably replace the file instead of writing to it: it may be a link into the archive."""
    temporary, owner = file.with_name("relocating.tmp"), file.parent.stat()
    temporary.write_bytes(content)
    temporary.chmod(0o600)
    if os.geteuid() == 0:
        os.chown(temporary, owner.st_uid, owner.st_gid)
    _sync(temporary)
    temporary.replace(file)
    _sync(file.parent)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def without_page_headers(content: bytes) -> bytes:
    """Return the records of a segment as one sequence of bytes. Raises UnsafeWal."""
    return b"".join(content[body] for body in _page_bodies(content))


def _page_bodies(content: bytes) -> list[slice]:
    if len(content) < LONG_PAGE_HEADER:
        raise UnsafeWal("the file is truncated")
    page_size = parse_first_page(content).block_size
    if page_size < 1024 or len(content) % page_size:
        raise UnsafeWal("the file is not a complete WAL segment")
    return [
        slice(page + page_header_size(page, page_size, len(content)), page + page_size)
        for page in range(0, len(content), page_size)
    ]


def _without_paths(content: bytes, records: bytes) -> dict[bytes, bytes]:
    """Map each CREATE TABLESPACE record to a copy with an empty path. `records` is the segment
    `content` without its page headers.

    Records are found by their shape and confirmed by their checksum. Unlike following
    the chain of records, this cannot lose its place after a record that was never
    completed.
    """
    address, continued, *_ = parse_first_page(content)
    boundary_error = UnsafeWal(
        "a CREATE TABLESPACE record crosses the segment boundary"
    )
    edits = {}
    for match in TABLESPACE_MANAGER.finditer(records):
        start = match.start() - MANAGER_OFFSET
        if start % ALIGNMENT or records[match.start() - 1] & 0xF0:
            continue  # Not a record header, or not XLOG_TBLSPC_CREATE.
        body = start + RECORD_HEADER
        if start < 0:
            if CREATE_BODY.fullmatch(records, body, continued):
                raise boundary_error
            continue
        length, previous, _, _, checksum = parse_record(records, start)
        if not RECORD_HEADER < length <= MAX_CREATE_SIZE:
            continue
        if not max(address - RECORD_LIMIT, 0) < previous < address + len(content):
            continue
        end = start + length
        if end > len(records):
            if _begins_record(content, len(records) - start):
                raise boundary_error
            continue
        # Table rows can resemble a header, and the checksum is slow to compute.
        if not DATA_HEADER.match(records, body, end):
            continue
        if checksum != record_checksum(records[start:end]):
            continue
        create = CREATE_BODY.fullmatch(records, body, end)
        if create is not None:
            edited = bytearray(records[start : create.start(1)].ljust(length, b"\0"))
            struct.pack_into(
                "=I", edited, CHECKSUM_OFFSET, record_checksum(bytes(edited))
            )
            edits[records[start:end]] = bytes(edited)
        elif records[end - 1] or b"/" in records[body + 6 : end]:
            raise UnsafeWal("a CREATE TABLESPACE record has an unknown format")
    return edits


def _begins_record(content: bytes, distance: int) -> bool:
    """Return True if a record begins `distance` bytes before the end of the segment, on its
    last page. The page header says where the first record of the page begins.
    """
    page = _page_bodies(content)[-1]
    length = parse_page(content, page.start - SHORT_PAGE_HEADER).continued
    position, wanted = page.start, len(content) - distance
    while (position := position + length + -length % ALIGNMENT) < wanted:
        length = parse_length(content, position)
        if length < RECORD_HEADER:
            return False  # PostgreSQL reads no further either.
    return bool(position == wanted)


def fetch(folder: Path, name: str, destination: str, restart_point: str) -> int:
    """Fetch one file and return the exit status for PostgreSQL.

    A history file in `folder` is the cluster's own, and takes precedence over the archive.
    """
    if name.endswith(".history") and (folder / name).exists():
        shutil.copyfile(folder / name, destination)
        return 0
    values = {"f": name, "p": destination, "r": restart_point, "%": "%"}
    template = (folder / COMMAND_FILE).read_text(errors="surrogateescape")
    if not template:
        return 1
    command = re.sub("%([fpr%])", lambda match: values[match[1]], template)
    status = subprocess.run(["/bin/sh", "-c", command], check=False).returncode
    if status < 0:
        os.kill(
            os.getpid(), -status
        )  # Lets PostgreSQL distinguish a shutdown from a failure.
        return ABORT_RECOVERY
    if status == 0 and SEGMENT_NAME.fullmatch(name):
        fetched = Path(destination)
        if not fetched.exists() or not fetched.stat().st_size:
            return 1
        if _is_truncated(fetched):
            return 0  # PostgreSQL rejects it by its size. A standby then tries again.
        relocate_tablespaces(fetched, folder)
        fork = _fork_of(folder, int(name[:8], 16))
        if fork is not None and not _truncate_at(fetched, fork):
            fetched.unlink()
            return 1
    return status


def main(folder: str, name: str, destination: str, restart_point: str) -> int:
    try:
        return fetch(Path(folder), name, destination, restart_point)
    except Exception as error:  # noqa: BLE001
        # An unhandled error exits with 1, which would end recovery as if it were complete.
        sys.stderr.write(
            f"regnalctl refuses to replay {name}: {error}. Restore from a backup taken "
            "after this segment, or use the backup tool itself on a host without live data.\n"
        )
        return ABORT_RECOVERY


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
