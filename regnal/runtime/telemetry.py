"""OpenTelemetry export (the `otel` section): journal consumers for traces and logs, and
a periodic metrics exporter.

The OpenTelemetry libraries are imported only if the configuration needs them.
"""

import importlib
import importlib.util
import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Protocol

from regnal.bridges.export import NotSent, PartlyRejected
from regnal.bridges.extras import install_command
from regnal.bridges.metric import Measurement
from regnal.bridges.otlp.options import OtlpOptions
from regnal.events.cloudevents import Reporter
from regnal.events.log_line import EventLogRecord
from regnal.events.spans.span import Span
from regnal.journal.hlc import Microseconds
from regnal.journal.log_lines import LogReader
from regnal.journal.outbox import OutboxGap, OutboxItem
from regnal.journal.reader import JournalRecord
from regnal.journal.spans import SpanReader
from regnal.messages.base import Command, Instant, JsonText, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.identity import IdentityTuple
from regnal.runtime.delivery_errors import DeliveryCounters, DeliveryErrorLog
from regnal.runtime.export_options import OtelSection

logger = logging.getLogger(__name__)

LIBRARIES = ("opentelemetry.sdk", "opentelemetry.exporter.otlp.proto.common")
GRPC_LIBRARY = "grpc"
_EXPORTER = "regnal.bridges.otlp.exporter"

MAXIMUM_RETRY_AFTER: Seconds = 300.0
"""Upper limit on a retry delay that the collector requests."""

STOP_TIMEOUT: Seconds = 1.0


class CollectorExporter(Protocol):
    """The interface of a collector connection. The `pack_*` methods build batches for
    `send`.
    """

    def pack_spans(self, spans: Sequence[Span]) -> Any: ...

    def pack_logs(self, lines: Sequence[EventLogRecord]) -> Any: ...

    def pack_metrics(
        self, identity: IdentityTuple, measurements: Sequence[Measurement]
    ) -> Any: ...

    def send(self, batch: Any) -> int:
        """Send a batch and return the number of accepted items. Raise NotSent or
        PartlyRejected on failure.
        """
        ...

    def close(self) -> None: ...


class UnavailableExporter:
    """A placeholder for an unavailable exporter. Every send fails with the given
    reason.
    """

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def pack_spans(self, spans: Sequence[Span]) -> str:
        return self._reason

    def pack_logs(self, lines: Sequence[EventLogRecord]) -> str:
        return self._reason

    def pack_metrics(
        self, identity: IdentityTuple, measurements: Sequence[Measurement]
    ) -> str:
        return self._reason

    def send(self, batch: Any) -> int:
        raise NotSent(self._reason)

    def close(self) -> None:
        """Do nothing, because there is no connection."""


def create_exporter(options: OtlpOptions) -> CollectorExporter:
    """Return an exporter that connects on first use, or an `UnavailableExporter` if a
    library is missing.
    """
    required = (*LIBRARIES, GRPC_LIBRARY) if options.is_grpc else LIBRARIES
    missing = [name for name in required if not _is_installed(name)]
    if missing:
        extra = "otel-grpc" if options.is_grpc else "otel"
        return UnavailableExporter(
            f"the Python package of {missing[0]} is not installed: "
            f"{install_command(extra)}"
        )
    library: Any = importlib.import_module(_EXPORTER)
    exporter: CollectorExporter = library.open_exporter(options)
    return exporter


def _is_installed(module: str) -> bool:
    try:
        return importlib.util.find_spec(module) is not None
    except ModuleNotFoundError:  # the parent package is missing
        return False


class OtlpTraceConsumer:
    """A consumer that exports trace spans (see `regnal.runtime.publisher.Consumer`)."""

    name = "otlp-traces"
    linger: Seconds = 2.0
    """A long batching delay, because spans are not urgent and must not compete with a
    failover for the GIL.
    """

    def __init__(
        self,
        reporter: Reporter,
        clock: Callable[[], Instant],
        exporter: CollectorExporter,
        sampling: float,
    ) -> None:
        """Create the consumer. `clock` is the monotonic clock, and `sampling` is the
        fraction of routine traces to export. Incident traces are always exported.
        """
        self._reporter = reporter
        self._clock = clock
        self._exporter = exporter
        self._sampling = sampling
        self._reader = SpanReader(reporter, sample_ratio=sampling)

    @property
    def saved_state(self) -> JsonText | None:
        return self._reader.saved_state

    def restore_state(self, saved_state: JsonText | None) -> None:
        self._reader = SpanReader(
            self._reporter, saved_state, sample_ratio=self._sampling
        )

    def convert(self, items: Sequence[OutboxItem]) -> Any:
        spans = [
            span
            for item in items
            if isinstance(item, JournalRecord)
            for span in self._reader.read(item)
        ]
        return self._pack(spans)

    def tick(self) -> Any:
        return self._pack(self._reader.tick(self._clock()))

    def send(self, batch: Any) -> int:
        return 0 if batch is None else self._exporter.send(batch)

    def close(self) -> None:
        self._exporter.close()

    def _pack(self, spans: Sequence[Span]) -> Any:
        return self._exporter.pack_spans(spans) if spans else None


class OtlpLogConsumer:
    """A consumer that exports log records (see `regnal.runtime.publisher.Consumer`)."""

    name = "otlp-logs"
    linger: Seconds = 2.0

    def __init__(
        self,
        reporter: Reporter,
        wall: Callable[[], Microseconds],
        exporter: CollectorExporter,
    ) -> None:
        self._reporter = reporter
        self._wall = wall
        self._exporter = exporter
        self._reader = LogReader(reporter)

    @property
    def saved_state(self) -> JsonText | None:
        return self._reader.saved_state

    def restore_state(self, saved_state: JsonText | None) -> None:
        self._reader = LogReader(self._reporter, saved_state)

    def convert(self, items: Sequence[OutboxItem]) -> Any:
        lines: list[EventLogRecord] = []
        for item in items:
            if isinstance(item, OutboxGap):
                lines.append(self._reader.gap(item.first, item.last, self._wall()))
            else:
                lines += self._reader.read(item)
        return self._exporter.pack_logs(lines) if lines else None

    def tick(self) -> None:
        """Do nothing, because log records are never held back."""

    def send(self, batch: Any) -> int:
        return 0 if batch is None else self._exporter.send(batch)

    def close(self) -> None:
        self._exporter.close()


class OtlpMetricsBridge:
    """The bridge that periodically exports the values of `GET /metrics` (see
    `bridges.interface.Bridge`).

    A failed export is not retried, because the next one supersedes it: counters are
    cumulative, and all other values are newer.
    """

    name: PartName = "otlp-metrics"
    performs: tuple[type[Command], ...] = ()
    pending = 0
    """Always 0, because this exporter does not read the journal."""

    def __init__(
        self,
        identity: IdentityTuple,
        measure: Callable[[], Sequence[Measurement]],
        exporter: CollectorExporter,
        interval: Seconds,
    ) -> None:
        """Create the exporter. `measure`
        must be thread-safe.
        """
        self.counters = DeliveryCounters()
        self._identity = identity
        self._measure = measure
        self._exporter = exporter
        self._interval = interval
        self._errors = DeliveryErrorLog(self.name, self.counters, logger)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=self.name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._stopping.set()
        self._exporter.close()
        self._thread.join(STOP_TIMEOUT)

    # The following methods run in the exporter's thread.

    def _run(self) -> None:
        wait = self._interval
        while not self._stopping.wait(wait):
            wait = max(self._interval, self._export())

    def _export(self) -> Seconds:
        """Export the metrics once. Return the retry delay that the collector requested,
        or 0.
        """
        consequence = "will send new values at the next interval"
        try:
            batch = self._exporter.pack_metrics(self._identity, self._measure())
            count = self._exporter.send(batch)
        except NotSent as error:
            self._errors.fail(str(error), consequence)
            return min(error.retry_after, MAXIMUM_RETRY_AFTER)
        except PartlyRejected as error:
            self._errors.reject(error)
        except Exception as error:  # the thread must keep running
            self._errors.fail(f"{type(error).__name__}: {error}", consequence)
            logger.debug("%s failed.", self.name, exc_info=error)
        else:
            self._errors.succeed(count)
        return 0.0


def otel_consumers(
    section: OtelSection,
    reporter: Reporter,
    wall: Callable[[], Microseconds],
    boot: Callable[[], Instant],
) -> Iterator[OtlpTraceConsumer | OtlpLogConsumer]:
    """Yield the enabled consumers for traces and logs. Each has its own connection, so
    that neither delays the other. `wall` and `boot` are the host's clocks.
    """
    if section.traces:
        exporter = create_exporter(section.client)
        yield OtlpTraceConsumer(reporter, boot, exporter, section.sampling)
    if section.logs:
        yield OtlpLogConsumer(reporter, wall, create_exporter(section.client))


def metrics_to_collector(
    section: OtelSection,
    identity: IdentityTuple,
    measure: Callable[[], Sequence[Measurement]],
) -> OtlpMetricsBridge:
    return OtlpMetricsBridge(
        identity, measure, create_exporter(section.client), section.metrics_interval
    )
