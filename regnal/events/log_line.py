"""A structured log record that describes an event or a decision."""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal

from regnal.events.spans.span import Attribute, SpanId, TraceId, UnixNanos
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen


@frozen
class EventLogRecord:
    at: UnixNanos
    severity: Literal["info", "warn", "error"]
    name: str
    """The stable name of the record type, such as `regnal.leader.elected` or
    `regnal.decision`.
    """

    text: str
    """The human-readable message."""

    scope: str
    member: MemberName
    """The member whose journal is the source. It identifies the OpenTelemetry resource."""

    trace: TraceId | None = None
    """The trace of the related incident, or None if there is none."""

    span: SpanId | None = None
    attributes: Mapping[str, Attribute] = field(default_factory=dict)

    group: int | None = None
    """The member's Citus group, or None if the cluster does not use Citus."""
