"""`GET /journal`, which returns this member's journal as a stream of JSON lines or as a
bundle.

Reading the journal blocks, so each client occupies a thread from a small pool.
"""

import sys
from collections.abc import Iterator
from typing import Protocol
from urllib.parse import parse_qs

from regnal.bridges.http.reader_pool import ChunkTransfer, ReaderPool
from regnal.bridges.http.responses import Response, StreamedResponse, text
from regnal.messages.base import Bytes
from regnal.messages.booleans import as_boolean
from regnal.messages.frozen import frozen


class JournalSource(Protocol):
    """Read access to the journal. Both methods raise ValueError immediately for an
    invalid time.
    """

    def lines(
        self, since: str | None, until: str | None, *, follow: bool
    ) -> Iterator[bytes]:
        """Yield the records between two times, one per line, without newlines.

        With `follow`, continue indefinitely. Yield an empty line on starting to wait
        for more records, and every few seconds while waiting, so that the caller
        flushes its output and notices a disconnected client.
        """
        ...

    def archive(self, since: str | None, until: str | None) -> Iterator[bytes]:
        """Yield, in chunks, a bundle of the segments that overlap the time range."""
        ...


MAXIMUM_READERS = 4
"""Maximum number of concurrent clients. Each occupies a thread."""

CHUNK_SIZE: Bytes = 64 * 1024
"""Size from which the collected lines are sent."""


class JournalReader:
    """The handler of `GET /journal`, with one thread for each client."""

    def __init__(self, source: JournalSource) -> None:
        self._source = source
        self._pool = ReaderPool("http-journal", MAXIMUM_READERS)

    def start(self) -> None:
        self._pool.start()

    def stop(self) -> None:
        self._pool.stop()

    def read(self, journal_query: JournalQuery) -> ChunkTransfer:
        """Start reading. Raise ValueError for an invalid time, or BlockingIOError if
        all threads are busy.
        """
        return self._pool.read(lambda: self._chunks(journal_query))

    def _chunks(self, journal_query: JournalQuery) -> Iterator[bytes]:
        if journal_query.whole:
            return self._source.archive(journal_query.since, journal_query.until)
        lines = self._source.lines(
            journal_query.since, journal_query.until, follow=journal_query.follow
        )
        return _join_lines(lines, journal_query.limit)


def _join_lines(lines: Iterator[bytes], limit: int | None) -> Iterator[bytes]:
    """Join up to `limit` lines into chunks. An empty input line flushes the current
    chunk, which may be empty.
    """
    waiting = bytearray()
    remaining = sys.maxsize if limit is None else limit
    if not remaining:
        return
    for line in lines:
        if line:
            waiting += line + b"\n"
            remaining -= 1
        if not line or not remaining or len(waiting) >= CHUNK_SIZE:
            yield waiting.take_bytes()
        if not remaining:
            return
    yield waiting.take_bytes()


@frozen
class JournalQuery:
    since: str | None
    until: str | None
    follow: bool
    limit: int | None
    """Maximum number of lines, or None for all."""

    whole: bool
    """True to return whole segments as a bundle."""


def parse_journal_query(query: str) -> JournalQuery:
    """Parse the query. Raise ValueError with a message for the client."""
    parameters = parse_qs(query, keep_blank_values=True, max_num_fields=20)
    values = {name: texts[-1] for name, texts in parameters.items()}
    for name in values:
        if name not in ("since", "until", "follow", "limit", "whole"):
            raise ValueError(f"unknown parameter {name[:100]!r}")
    limit = values.get("limit")
    if limit is not None and not (limit.isdecimal() and 0 < len(limit) < 10):
        raise ValueError("limit must be a number")
    follow, whole = (
        parse_flag("follow", values.get("follow", "false")),
        parse_flag("whole", values.get("whole", "false")),
    )
    if whole and (follow or limit):
        raise ValueError("whole can be combined only with since and until")
    return JournalQuery(
        since=values.get("since") or None,
        until=values.get("until") or None,
        follow=follow,
        limit=int(limit) if limit else None,
        whole=whole,
    )


def parse_flag(name: str, text: str) -> bool:
    """Parse a Boolean parameter, which is true if given without a value. Raise
    ValueError if it is invalid.
    """
    flag = as_boolean(text or True)
    if flag is None:
        raise ValueError(f"{name} must be true or false")
    return flag


def journal(reader: JournalReader, query: str) -> StreamedResponse | Response:
    """Return the response to GET /journal."""
    try:
        journal_query = parse_journal_query(query)
        reading = reader.read(journal_query)
    except ValueError as error:
        return text(400, f"Bad parameters: {error}")
    except BlockingIOError:
        return text(503, f"{MAXIMUM_READERS} readers are busy; try again later")
    content_type = (
        "application/x-tar" if journal_query.whole else "application/x-ndjson"
    )
    return StreamedResponse(Response(200, content_type=content_type), reading.chunks())
