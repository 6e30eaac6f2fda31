"""Lazy imports of event publishing and telemetry, so that a daemon that does not use
them pays no cost.
"""

import importlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Protocol

from regnal.bridges.http.event_stream import EventFrame, EventQuery
from regnal.bridges.interface import Bridge
from regnal.bridges.metric import Measurement
from regnal.isolated_imports import import_on_demand
from regnal.journal.hlc import wall_clock
from regnal.journal.paths import RecordNumber
from regnal.journal.time_args import parse_time_argument
from regnal.journal.writer import JournalWriter
from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.messages.identity import IdentityTuple
from regnal.runtime.client_options import HasConfiguration
from regnal.runtime.export_options import otel_options
from regnal.runtime.publisher import Publisher, PublisherStatistics

_PUBLISHING = "regnal.runtime.publisher_factory"
_TELEMETRY = "regnal.runtime.telemetry"
_SERVING = "regnal.runtime.event_frames"


def create_publishers(
    configured: HasConfiguration,
    owner: IdentityTuple,
    directory: Path,
    journal: JournalWriter,
) -> tuple[Publisher[Any], ...]:
    """Return the configured publishers (see `regnal.runtime.publisher_factory.publishers`)."""
    document = configured.document
    if not ("nats" in document or document.get("webhooks") or "otel" in document):
        return ()
    module: Any = importlib.import_module(_PUBLISHING)
    found: tuple[Publisher[Any], ...] = module.publishers(
        configured, owner, directory, journal
    )
    return found


def create_metrics_senders(
    configured: HasConfiguration,
    owner: IdentityTuple,
    measure: Callable[[], Sequence[Measurement]],
) -> tuple[MetricsBridge, ...]:
    """Return the metrics exporter in a tuple, which is empty if none is configured."""
    section = otel_options(configured)
    if section is None or not section.metrics:
        return ()
    module: Any = importlib.import_module(_TELEMETRY)
    return (module.metrics_to_collector(section, owner, measure),)


class MetricsBridge(Bridge, PublisherStatistics, Protocol):
    """A bridge that exports metrics and also reports its own publishing statistics."""


class LazyEventSource:
    """A lazily loaded source for `GET /events` (see
    `regnal.bridges.http.event_stream.EventSource`).
    """

    def __init__(
        self,
        directory: Path,
        owner: IdentityTuple,
        head: Callable[[], RecordNumber],
        wait_for_record_after: Callable[[RecordNumber, Seconds], bool],
    ) -> None:
        self._arguments = (directory, owner, wait_for_record_after)
        self._head = head

    def events(self, event_query: EventQuery) -> Iterator[EventFrame | None]:
        """Return the requested event stream. Raise ValueError immediately if `since` is
        not a valid time.
        """
        if event_query.since is not None:
            # An age counts from the request, and not from the end of the slow import.
            since = parse_time_argument(event_query.since, wall_clock())
            event_query = replace(event_query, since=since)
        return self._stream(event_query, self._head())

    def _stream(
        self, query: EventQuery, now: RecordNumber
    ) -> Iterator[EventFrame | None]:
        """Yield the events. The slow import runs in the thread that consumes this
        generator.
        """
        module: Any = import_on_demand(_SERVING)
        yield from module.ServedEvents(*self._arguments).events(query, now)
