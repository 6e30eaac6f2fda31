"""`GET /events`, which streams this member's public events as server-sent events.

A browser's EventSource reads this format and resumes with `Last-Event-ID` after a
disconnection (https://html.spec.whatwg.org/multipage/server-sent-events.html).
"""

from collections.abc import Iterator, Mapping
from typing import Protocol
from urllib.parse import parse_qs

from regnal.bridges.http.journal_stream import parse_flag
from regnal.bridges.http.reader_pool import ReaderPool
from regnal.bridges.http.responses import Response, StreamedResponse, text
from regnal.messages.frozen import frozen

MAXIMUM_READERS = 8
"""Maximum number of concurrent clients. Each occupies a thread."""

MAXIMUM_FILTERS = 50

CONTENT_TYPE = "text/event-stream; charset=utf-8"

KEEPALIVE = b":\n\n"
"""An empty comment used as a keepalive. Sending it also detects disconnected clients."""


@frozen
class EventQuery:
    after: int | None
    """ID of the last event that the client received, or None if there is none."""

    since: str | None
    """The start time. If None, start after event `after`, or from now."""

    follow: bool
    names: tuple[str, ...]
    """Event name patterns, with `*` and `?`. If empty, all events match."""

    members: tuple[str, ...]
    """The members whose events are wanted. If empty, all members match."""


@frozen
class EventFrame:
    """One event as sent to a client."""

    number: int | None
    """The ID from which to resume after this event, or None if more events with the
    same ID follow.
    """

    type: str
    document: bytes
    """The event as a single line of JSON."""


class EventSource(Protocol):
    """A provider of this member's events."""

    def events(self, event_query: EventQuery) -> Iterator[EventFrame | None]:
        """Yield the matching events. Also yield None on starting to wait for more, and
        every few seconds while waiting.

        Raise ValueError immediately if the start time is invalid.
        """
        ...


class EventEndpoint:
    """The handler of `GET /events`, with one thread for each client."""

    def __init__(self, source: EventSource) -> None:
        self._source = source
        self._pool = ReaderPool("http-events", MAXIMUM_READERS)

    def start(self) -> None:
        self._pool.start()

    def stop(self) -> None:
        self._pool.stop()

    def respond(
        self, query: str, headers: Mapping[str, str]
    ) -> StreamedResponse | Response:
        """Return the response to GET /events. `headers` is keyed by lowercase name."""
        try:
            event_query = parse_event_query(query, headers.get("last-event-id", ""))
            reading = self._pool.read(
                lambda: _encode_frames(self._source.events(event_query))
            )
        except ValueError as error:
            return text(400, f"Bad parameters: {error}")
        except BlockingIOError:
            return text(
                503,
                f"{MAXIMUM_READERS} listeners are already connected; try again later",
            )
        head = Response(
            200, content_type=CONTENT_TYPE, headers=(("Cache-Control", "no-store"),)
        )
        return StreamedResponse(head, reading.chunks())


def _encode_frames(frames: Iterator[EventFrame | None]) -> Iterator[bytes]:
    yield KEEPALIVE  # confirms the subscription immediately
    for frame in frames:
        yield KEEPALIVE if frame is None else frame_bytes(frame)


def frame_bytes(frame: EventFrame) -> bytes:
    number = b"" if frame.number is None else b"id: %d\n" % frame.number
    return b"%bevent: %b\ndata: %b\n\n" % (number, frame.type.encode(), frame.document)


def parse_event_query(query: str, last: str) -> EventQuery:
    """Parse the query and the `Last-Event-ID` header (`last`). Raise ValueError with a
    message for the client.
    """
    parameters = parse_qs(query, keep_blank_values=True, max_num_fields=MAXIMUM_FILTERS)
    for name in parameters:
        if name not in ("since", "follow", "type", "member"):
            raise ValueError(f"unknown parameter {name[:100]!r}")
    follow = parse_flag("follow", parameters.get("follow", ["true"])[-1])
    if last and not (last.isdecimal() and len(last) < 19):
        raise ValueError("Last-Event-ID must be an event ID issued by this member")
    return EventQuery(
        after=int(last) if last else None,
        since=parameters.get("since", [""])[-1] or None,
        follow=follow,
        names=tuple(parameters.get("type", ())),
        members=tuple(parameters.get("member", ())),
    )
