"""Encode the metrics of `GET /metrics` for OTLP, under the same names."""

from collections.abc import Callable, Mapping, Sequence

from opentelemetry.exporter.otlp.proto.common.metrics_encoder import encode_metrics
from opentelemetry.sdk.metrics.export import (
    AggregationTemporality,
    Gauge,
    Metric,
    MetricsData,
    NumberDataPoint,
    ResourceMetrics,
    ScopeMetrics,
    Sum,
)

from regnal.bridges.metric import Measurement, Sample
from regnal.bridges.otlp.batch import Batch, sanitize_values
from regnal.bridges.otlp.resources import Resources
from regnal.events.spans.span import UnixNanos
from regnal.messages.identity import IdentityTuple, MemberIdentity


class Meter:
    """An encoder of one member's metrics that tracks the start time of each counter."""

    def __init__(
        self,
        identity: IdentityTuple,
        resources: Resources,
        wall: Callable[[], UnixNanos],
    ) -> None:
        """Create the encoder."""
        self._identity = MemberIdentity(*identity)
        self._resources = resources
        self._wall = wall
        self._counters: dict[tuple[str, tuple[str, ...]], tuple[UnixNanos, float]] = {}
        """The start time and last value of each counter, keyed by name and labels."""

        self._started_at = wall()

    def batch(self, measurements: Sequence[Measurement]) -> Batch:
        # Dashboards identify members by these labels rather than by the resource.
        labels = self._identity.labels
        now = self._wall()
        metrics = [self._metric(one, labels, now) for one in measurements]
        data = MetricsData(
            [
                ResourceMetrics(
                    self._resources.for_member(*self._identity),
                    [ScopeMetrics(self._resources.library, metrics, "")],
                    "",
                )
            ]
        )
        count = sum(len(one.samples) for one in measurements)
        return Batch("metrics", encode_metrics(data).SerializeToString(), count)

    def _metric(
        self, one: Measurement, labels: Mapping[str, str], now: UnixNanos
    ) -> Metric:
        # Prometheus appends `_total` to the name of a monotonic sum, so Patroni's counters
        # keep their names only as gauges.
        is_counter = one.metric.type == "counter" and one.metric.name.endswith("_total")
        points = [
            NumberDataPoint(
                sanitize_values({**labels, **sample.labels}),
                self._counter_start(one.metric.name, sample, now) if is_counter else 0,
                now,
                float(sample.value),
            )
            for sample in one.samples
        ]
        data: Sum | Gauge = Gauge(points)
        if is_counter:
            data = Sum(points, AggregationTemporality.CUMULATIVE, is_monotonic=True)
        return Metric(one.metric.name, one.metric.help, "", data)

    def _counter_start(self, name: str, sample: Sample, now: UnixNanos) -> UnixNanos:
        """Return the counter's start time. A counter that has decreased starts again now."""
        value = float(sample.value)
        key = (name, tuple(sample.labels.values()))
        since, last_value = self._counters.get(key, (self._started_at, value))
        if value < last_value:
            since = now
        self._counters[key] = (since, value)
        return since
