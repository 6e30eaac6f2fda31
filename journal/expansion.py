"""Detect a decompression bomb: a small compressed file that would take very long to read."""

import io
from typing import Any, Protocol

from regnal.messages.base import Bytes

MAXIMUM_JOURNAL_RATIO = 200
"""Maximum compression ratio of a bundle or segment. Journals of idle members compress
about 20 to 1.
"""

MAXIMUM_LOG_RATIO = 500
"""Maximum compression ratio of a log, which can repeat one error for hours."""

MAXIMUM_LINES_PER_BYTE = 4
"""Maximum number of lines for each compressed byte. Readers spend their time by the
line, and a real line adds at least a timestamp.
"""

UNCHECKED_SIZE: Bytes = 64 * 1024**2
"""Decompressed size up to which any ratio is accepted."""

UNCHECKED_LINES = 100_000
"""Number of lines up to which any number for each byte is accepted."""

_READ_AHEAD: Bytes = 16 * 1024
"""Maximum size of one read. Input that was read ahead hides the true ratio."""


class ImplausibleExpansion(OSError):
    """The content exceeds a limit. The message says which, as a sentence about "it"."""


class Readable(Protocol):
    """A readable byte stream, which may decompress its input."""

    def read1(self, size: int = -1, /) -> bytes: ...


class LimitedOutput:
    """The output of a decompressor that reads from `limit`."""

    def __init__(self, decompressor: Readable, limit: ExpansionLimit) -> None:
        self._decompressor = decompressor
        self._limit = limit

    def read1(self, size: int = -1, /) -> bytes:
        """Return more of the content. Raise ImplausibleExpansion beyond a limit."""
        return self._limit.check(self._decompressor.read1(size))


class ExpansionLimit(io.RawIOBase):
    """The input of a decompressor. Pass all of the decompressor's output to `check`."""

    def __init__(self, source: io.BufferedReader[Any], maximum_ratio: int) -> None:
        self._source = source
        self._maximum_ratio = maximum_ratio
        self._input_bytes: Bytes = 0
        self._output_bytes: Bytes = 0
        self._line_count = 0

    def check(self, output: bytes) -> bytes:
        """Count and return `output`. Raise ImplausibleExpansion beyond a limit."""
        self._output_bytes += len(output)
        self._line_count += max(output.count(b"\n"), output.count(b"\r"))
        size = self._input_bytes
        if self._output_bytes > max(UNCHECKED_SIZE, self._maximum_ratio * size):
            excess = f"{self._maximum_ratio} times its size"
        elif self._line_count > max(UNCHECKED_LINES, MAXIMUM_LINES_PER_BYTE * size):
            excess = f"{MAXIMUM_LINES_PER_BYTE} lines for each of its bytes"
        else:
            return output
        raise ImplausibleExpansion(
            f"it unpacks to more than {excess}, so it may be a decompression bomb"
        )

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = self._source.read1(min(len(buffer), _READ_AHEAD))
        buffer[: len(chunk)] = chunk
        self._input_bytes += len(chunk)
        return len(chunk)

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return self._source.seek(offset, whence)
