"""Stream public events for `GET /events` by following the journal."""

import logging
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from regnal.bridges.http.event_stream import EventFrame, EventQuery
from regnal.events.cloudevents import CloudEvent
from regnal.events.patterns import describe_unknown_patterns
from regnal.journal.hlc import wall_clock
from regnal.journal.http_source import HEARTBEAT
from regnal.journal.pacing import paced
from regnal.journal.paths import RecordNumber
from regnal.journal.public_events import EventReader
from regnal.journal.reader import (
    JournalRecord,
    JournalWindow,
    follow,
    segments_in_window,
)
from regnal.journal.time_args import parse_time_argument
from regnal.messages.base import Seconds
from regnal.messages.identity import IdentityTuple, MemberIdentity
from regnal.runtime.consumers import matches_patterns

logger = logging.getLogger(__name__)


class ServedEvents:
    """The implementation behind `regnal.runtime.lazy_imports.LazyEventSource`.

    Reading starts at the beginning of the segment that contains the requested position,
    because earlier records are needed to interpret later ones.
    """

    def __init__(
        self,
        directory: Path,
        owner: IdentityTuple,
        wait_for_record_after: Callable[[RecordNumber, Seconds], bool],
    ) -> None:
        """Create the source. `wait_for_record_after` comes from the journal writer."""
        self._directory = directory
        self._reporter = MemberIdentity(*owner)
        self._wait_for_record_after = wait_for_record_after

    def events(
        self, query: EventQuery, now: RecordNumber
    ) -> Iterator[EventFrame | None]:
        """Yield the requested events, and None while waiting for more.

        `now` is the number of the last record at the time of the request. Raise
        ValueError if `since` is invalid.
        """
        for warning in describe_unknown_patterns(query.names):
            logger.warning("GET /events: %s", warning)
        since = (
            None
            if query.since is None
            else parse_time_argument(query.since, wall_clock())
        )
        after = query.after or 0
        if after > now:
            after = 0  # the client's position is from a lost journal
        if query.after is None and since is None and query.follow:
            after = start = now
        else:
            found = segments_in_window(
                self._directory, JournalWindow(after=after, since=since)
            )
            start = found[0].first - 1 if found else after
        reader = EventReader(self._reporter)
        for item in self._records(start, stop_at_end=not query.follow):
            if item is None:
                yield None
                continue
            events = [
                event for event in reader.read(item) if _matches_query(event, query)
            ]
            if item.n > after and (since is None or item.wall >= since):
                yield from _frames(item.n, events)

    def _records(
        self, start: RecordNumber, *, stop_at_end: bool
    ) -> Iterator[JournalRecord | None]:
        """Yield the records after `start`, and None while waiting for more.

        None also interrupts a long read, in which the client may get no event. It keeps
        the client from timing out, and ends the read if the client has left.
        """
        previous: RecordNumber = 0
        heartbeat_at = time.monotonic() + HEARTBEAT
        for item in paced(follow(self._directory, JournalWindow(after=start))):
            if isinstance(item, JournalRecord):
                yield item
                if time.monotonic() >= heartbeat_at:
                    yield None
                    heartbeat_at = time.monotonic() + HEARTBEAT
            elif isinstance(item, int):
                if stop_at_end:
                    return
                yield None
                if item and item == previous:
                    # The writer is ahead of the files, so they must have been removed.
                    self._wait_for_record_after(sys.maxsize, HEARTBEAT)
                    continue
                while not self._wait_for_record_after(item, HEARTBEAT):
                    yield None
                previous = item


def _matches_query(event: CloudEvent, query: EventQuery) -> bool:
    if query.members and event.subject not in query.members:
        return False
    return matches_patterns(event, query.names)


def _frames(number: RecordNumber, events: list[CloudEvent]) -> Iterator[EventFrame]:
    for index, event in enumerate(events, 1):
        # Only a record's last event carries its number, so a client that resumes from
        # it misses nothing.
        is_last = index == len(events)
        yield EventFrame(number if is_last else None, event.type, event.json_bytes())
