"""Write and strictly parse the tar archive of a bundle.

A bundle contains only regular files with short names. It never contains long names,
links, sparse files, devices or extended headers. `tarfile` would interpret those while
looking for the next file and would read headers of any size into memory. This module
treats them as ordinary entries, which the caller can skip.
"""

import tarfile
from collections.abc import Iterator
from typing import NamedTuple, Protocol

from regnal.messages.base import Bytes

BLOCK_SIZE: Bytes = 512

CHUNK_SIZE: Bytes = 256 * 1024
"""Size of one read or write."""

END_MARKER = bytes(2 * BLOCK_SIZE)

_REGULAR_TYPES = (tarfile.REGTYPE, tarfile.AREGTYPE)

_TYPES_WITHOUT_CONTENT = (
    *(tarfile.LNKTYPE, tarfile.SYMTYPE, tarfile.DIRTYPE),
    *(tarfile.CHRTYPE, tarfile.BLKTYPE, tarfile.FIFOTYPE),
)


class ByteStream(Protocol):
    """A readable byte stream, such as a file or an HTTP response."""

    def read(self, size: int, /) -> bytes: ...


class InvalidArchive(Exception):
    """The archive contains an invalid file header. The message gives the reason."""


class ArchiveEntry(NamedTuple):
    """One archive entry. Its content must be read before the next entry is requested."""

    name: str
    size: Bytes
    is_regular_file: bool
    """True for a regular file; False for a link, directory or any other entry type."""

    content: EntryReader


class EntryReader:
    """A reader that is limited to the bytes of one entry."""

    def __init__(self, file: ByteStream, size: Bytes) -> None:
        self._file = file
        self._remaining = size

    def read(self, size: Bytes = CHUNK_SIZE) -> bytes:
        """Read up to `size` bytes; return b"" at the end of the entry.

        Raises EOFError if the archive ends before the entry does.
        """
        count = min(size, self._remaining)
        if not count:
            return b""
        chunk = self._file.read(count)
        if not chunk:
            raise EOFError(f"it is truncated by {self._remaining} bytes")
        self._remaining -= len(chunk)
        return chunk

    def skip(self) -> None:
        """Discard the rest of the entry. Raises EOFError if the archive is truncated."""
        while self.read():
            pass


def tar_header(name: str, size: Bytes) -> bytes:
    """Return the tar header for a file."""
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = size, 0o600
    return entry.tobuf(tarfile.GNU_FORMAT)


def tar_padding(size: Bytes) -> bytes:
    """Return the padding that follows a file of this size."""
    return bytes(-size % BLOCK_SIZE)


def read_entries(file: ByteStream) -> Iterator[ArchiveEntry]:
    """Yield every entry of the archive.

    Raises InvalidArchive for an invalid header, and EOFError if the archive ends inside
    an entry or without its end marker. Read errors propagate.
    """
    while any(block := _read_block(file)):
        try:
            entry = tarfile.TarInfo.frombuf(block, "utf-8", "backslashreplace")
        except tarfile.HeaderError as error:
            raise InvalidArchive(f"invalid file header: {error}") from None
        if entry.size < 0:
            raise InvalidArchive(f"{entry.name[:100]!r} has a negative size")
        size = 0 if entry.type in _TYPES_WITHOUT_CONTENT else entry.size
        content = EntryReader(file, size)
        yield ArchiveEntry(entry.name, size, entry.type in _REGULAR_TYPES, content)
        content.skip()
        EntryReader(file, -size % BLOCK_SIZE).skip()


def _read_block(file: ByteStream) -> bytes:
    """Read one tar block. Raises EOFError if the archive is truncated."""
    content = EntryReader(file, BLOCK_SIZE)
    block = b""
    while len(block) < BLOCK_SIZE:
        block += content.read()
    return block
