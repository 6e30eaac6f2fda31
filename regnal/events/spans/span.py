"""Plain data types for spans, independent of any OpenTelemetry library.

Names and units follow https://opentelemetry.io/docs/specs/otel/trace/api/.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal, TypeAlias

from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen

UnixNanos: TypeAlias = int
"""Nanoseconds since 1970-01-01 00:00 UTC."""

TraceId: TypeAlias = str
"""32 hexadecimal digits."""

SpanId: TypeAlias = str
"""16 hexadecimal digits."""

Attribute: TypeAlias = str | bool | int | float | tuple[str, ...]


@frozen
class SpanLink:
    """A link to a span in another trace, or to a span other than the parent in the same
    trace.
    """

    trace: TraceId
    span: SpanId
    attributes: Mapping[str, Attribute] = field(default_factory=dict)


@frozen
class SpanEvent:
    """An instantaneous occurrence within a span, which OpenTelemetry calls a span
    event.
    """

    name: str
    at: UnixNanos
    attributes: Mapping[str, Attribute] = field(default_factory=dict)


@frozen
class Span:
    """A finished, timed operation on one member. Only finished spans are exported."""

    trace: TraceId
    span: SpanId
    parent: SpanId | None
    """ID of the parent span, or None for the root of the trace."""

    name: str
    start: UnixNanos
    end: UnixNanos
    scope: str
    member: MemberName
    """The member whose journal is the source. It identifies the OpenTelemetry resource."""

    attributes: Mapping[str, Attribute] = field(default_factory=dict)
    events: tuple[SpanEvent, ...] = ()
    links: tuple[SpanLink, ...] = ()
    status: Literal["unset", "ok", "error"] = "unset"
    status_text: str = ""
    """The error description, if `status` is `error`."""

    group: int | None = None
    """The member's Citus group, or None if the cluster does not use Citus."""
