"""Read other programs' logs from plain or compressed files, directories and pipes."""

import bz2
import gzip
import io
import lzma
import os
import re
import sys
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, cast

import webencodings

from regnal.bridges.host.files import is_regular_file
from regnal.journal.expansion import (
    MAXIMUM_LOG_RATIO,
    ExpansionLimit,
    ImplausibleExpansion,
    LimitedOutput,
    Readable,
)
from regnal.journal.progress import Progress
from regnal.messages.base import Bytes
from regnal.replay.logs.log_events import LogFileReader
from regnal.replay.logs.merged_files import separate_members
from regnal.replay.logs.timestamps import parse_timestamp
from regnal.replay.sources.discovery import CollectedSources, SourceRequest

PIPE = "-"
"""The source name that stands for standard input."""

OPEN_PIPES = ("/dev/fd/", "/dev/stdin", "/proc/self/fd/")
"""Path prefixes of already open pipes, such as a shell creates for `<(zcat ...)`."""

ENCODING = "utf-8"
"""The encoding of a log without a byte-order mark."""

CHUNK: Bytes = 1 << 20
MAX_LINE_LENGTH = 1 << 16
"""Maximum number of characters buffered for an unfinished line. A longer line is split."""

HEAD_SIZE: Bytes = 4096
"""Number of leading bytes by which a file is recognized."""

DAMAGE = (EOFError, zlib.error, lzma.LZMAError, gzip.BadGzipFile)

UNREAD_FORMATS = {
    b"PK\x03\x04": "a ZIP archive; unpack it with `unzip`",
    b"\x28\xb5\x2f\xfd": "compressed with Zstandard; decompress it with `unzstd`",
}
"""The description and the remedy of common formats that are not read, by their first bytes."""

NO_BREAK_SPACES = "\u00a0\u2007\u202f"

TAR_MAGIC_OFFSET = 257
CONTROL_BYTE = re.compile(rb"[\x01-\x08\x0e-\x1a\x1c-\x1f]")

MAX_DEPTH = 3
MAX_FILES = 2000
"""Maximum number of log files that are read from one directory tree."""

LOG_FILE_NAME = re.compile(r"(?i)(?:log|\.csv|\.json)(?:[-.\d]|$|\.(?:gz|bz2|xz))")


def _decompress(raw: BinaryIO) -> Readable:
    buffered = io.BufferedReader(io.FileIO(raw.fileno(), closefd=False), CHUNK)
    limit = ExpansionLimit(buffered, MAXIMUM_LOG_RATIO)
    match buffered.peek(2)[:2]:
        case b"\x1f\x8b":
            return LimitedOutput(gzip.GzipFile(fileobj=limit, mode="rb"), limit)
        case b"BZ":
            return LimitedOutput(bz2.BZ2File(limit), limit)
        case b"\xfd7":
            return LimitedOutput(lzma.LZMAFile(cast(BinaryIO, limit)), limit)
        case _:
            return buffered


def _read_chunks(stream: Readable, size: Bytes) -> Iterator[bytes]:
    """Yield the content in chunks. Damage raises one of `DAMAGE`, after all that precedes it."""
    chunk = bytearray()
    try:
        while part := stream.read1(size - len(chunk)):
            chunk += part
            if len(chunk) == size:
                yield bytes(chunk)
                chunk.clear()
    except DAMAGE:
        if chunk:
            yield bytes(chunk)
        raise
    if chunk:
        yield bytes(chunk)


def explain_unread_format(path: Path) -> str | None:
    """Return the remedy for a file in one of `UNREAD_FORMATS`, or None. May raise OSError."""
    head = _read_head(path) if is_regular_file(path) else None
    remedy = UNREAD_FORMATS.get((head or b"")[:4])
    return remedy and f"{path} is {remedy}, and specify the result"


def is_text(path: Path) -> bool:
    """Return True if the file may be a log, because it is not binary. May raise
    OSError.
    """
    if not is_regular_file(path):
        # Inspecting a pipe would consume its data, and any other pipe might never get a
        # writer.
        return str(path).startswith(OPEN_PIPES)
    head = _read_head(path)
    if head is None or head[TAR_MAGIC_OFFSET:].startswith(b"ustar"):
        return False
    if b"\0" not in head:
        return True
    # A crash or `copytruncate` leaves NUL bytes in a log, and UTF-16 has them too.
    rest = head.replace(b"\0", b"")
    if not rest:
        return LOG_FILE_NAME.search(path.name) is not None
    return len(CONTROL_BYTE.findall(rest)) * 50 < len(rest)


def _read_head(path: Path) -> bytes | None:
    """Return the first bytes of the file's content, or None if it is damaged."""
    with path.open("rb") as raw:
        try:
            return next(_read_chunks(_decompress(raw), HEAD_SIZE), b"")
        except (OSError, *DAMAGE):
            return None


def _begins_like_log(path: Path) -> bool:
    """Return True if the file begins with timestamped lines."""
    try:
        head = _read_head(path) or b""
    except OSError:
        return False
    lines = _normalize(webencodings.decode(head, ENCODING)[0]).splitlines()
    return any(parse_timestamp(line[:200], 2000) for line in lines[:100])


def find_in_pipe(request: SourceRequest, collected: CollectedSources) -> None:
    _read(sys.stdin.buffer, "standard input", _this_year(), None, request, collected)


def find_in_log(
    path: Path, request: SourceRequest, collected: CollectedSources
) -> bool:
    """Read the file into `collected`, and return False if it is not a log. May raise OSError."""
    status = path.stat()
    year = datetime.fromtimestamp(status.st_mtime, UTC).year
    with path.open("rb") as raw:
        return _read(raw, str(path), year, status.st_size or None, request, collected)


def find_in_logs(
    directory: Path, request: SourceRequest, collected: CollectedSources
) -> bool:
    """Read the directory's logs into `collected`, and return True if there were any."""
    return (
        sum(_try_read(path, request, collected) for path in list_log_files(directory))
        > 0
    )


def list_log_files(directory: Path) -> Iterator[Path]:
    """Yield the files in or below `directory` that are named like logs or begin like
    one, sorted by name.
    """
    count = 0
    for folder, folders, names in os.walk(directory):
        folders.sort()
        if len(Path(folder).relative_to(directory).parts) >= MAX_DEPTH:
            folders.clear()
        for name in sorted(names):
            path = Path(folder, name)
            if (
                count < MAX_FILES
                and is_regular_file(path)
                and (LOG_FILE_NAME.search(name) or _begins_like_log(path))
            ):
                count += 1
                yield path


def _try_read(path: Path, request: SourceRequest, collected: CollectedSources) -> bool:
    try:
        if text := explain_unread_format(path):
            collected.add_problem("place_unusable", str(path), text)
            return False
        return is_text(path) and find_in_log(path, request, collected)
    except OSError as error:
        text = f"{path} cannot be read: {error.strerror}"
        collected.add_problem("place_unusable", str(path), text)
        return False


def _read(
    raw: BinaryIO,
    name: str,
    year: int,
    size: Bytes | None,
    request: SourceRequest,
    collected: CollectedSources,
) -> bool:
    is_rejected = False

    def read_intact_lines() -> Iterator[str]:
        nonlocal is_rejected
        try:
            yield from _read_lines(_decompress(raw), name, size, request.progress)
        except DAMAGE as error:
            text = (
                f"{name} is damaged or truncated: {error}; the preceding lines are used"
            )
            collected.add_problem("log_damaged", name, text)
        except ImplausibleExpansion as error:
            is_rejected = True
            text = (
                f"{name} was not read to its end: {error}; if you trust it, decompress it "
                "and specify the result"
            )
            collected.add_problem("log_damaged", name, text)

    reader = LogFileReader(name, year)
    reader.read(read_intact_lines())
    logs = separate_members((*reader.logs.values(), *reader.supplements.values()))
    collected.logs += logs
    if reader.parsed and all(log.is_irrelevant for log in logs):
        text = f"{name} is a log, but contains nothing about a failover"
        collected.add_problem("no_journal", name, text)
    return reader.parsed > 0 or is_rejected


def _read_lines(
    raw: Readable, name: str, size: Bytes | None, progress: Progress
) -> Iterator[str]:
    """Yield the stream's lines, using bounded memory however long a line or the file
    is.
    """
    decoder = webencodings.IncrementalDecoder(ENCODING)
    rest, done = "", 0
    for chunk in _read_chunks(raw, CHUNK):
        done += len(chunk)
        progress(f"reading {name}", done, size if size and done <= size else None)
        text = _normalize(rest + decoder.decode(chunk))
        # A client can put a CR into a statement, so it ends lines only if no LF does.
        lines = text.split("\r" if text.count("\r") > 1 >= text.count("\n") else "\n")
        rest = lines.pop()
        yield from lines
        while len(rest) > MAX_LINE_LENGTH:
            yield rest[:MAX_LINE_LENGTH]
            rest = rest[MAX_LINE_LENGTH:]
    if rest:
        yield rest.rstrip("\n")


def _normalize(text: str) -> str:
    """Undo what crashes, Windows and copying from a web page do to a log."""
    for space in NO_BREAK_SPACES:
        text = text.replace(space, " ")
    return text.replace("\0", "").replace("\r\n", "\n")


def _this_year() -> int:
    return datetime.now(UTC).year
