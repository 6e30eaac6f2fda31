"""Encode spans as OTLP JSON, the format that collectors read from files.

IDs are hexadecimal, 64-bit integers are strings, and enumerations are numbers. See
https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Attribute, Span, SpanEvent, SpanLink

Json: TypeAlias = dict[str, Any]

INTERNAL = 1
"""SPAN_KIND_INTERNAL, the kind of every Regnal span."""

_STATUS = {"unset": 0, "ok": 1, "error": 2}


def export_request(spans: Iterable[Span]) -> Json:
    """Return an ExportTraceServiceRequest that groups the spans by member, in order of
    first appearance.
    """
    by_resource: dict[tuple[str, str, int | None], list[Span]] = defaultdict(list)
    for span in spans:
        by_resource[span.scope, span.member, span.group].append(span)
    return {
        "resourceSpans": [
            {
                "resource": {
                    "attributes": _attributes(
                        semantic_attributes.span_resource(*resource)
                    )
                },
                "scopeSpans": [
                    {
                        "scope": {"name": semantic_attributes.SCOPE_NAME},
                        "spans": [_span(span) for span in group],
                    }
                ],
            }
            for resource, group in by_resource.items()
        ]
    }


def _span(span: Span) -> Json:
    found: Json = {
        "traceId": span.trace,
        "spanId": span.span,
        "name": span.name,
        "kind": INTERNAL,
        "startTimeUnixNano": str(span.start),
        "endTimeUnixNano": str(span.end),
        "attributes": _attributes(span.attributes),
        "events": [_span_event(event) for event in span.events],
        "links": [_link(link) for link in span.links],
        "status": _status(span),
    }
    if span.parent is not None:
        found["parentSpanId"] = span.parent
    return {name: value for name, value in found.items() if value not in ([], {})}


def _status(span: Span) -> Json:
    if span.status == "unset":
        return {}
    encoded: Json = {"code": _STATUS[span.status]}
    return {**encoded, "message": span.status_text} if span.status_text else encoded


def _span_event(event: SpanEvent) -> Json:
    encoded = {"name": event.name, "timeUnixNano": str(event.at)}
    return _with_attributes(encoded, event.attributes)


def _link(link: SpanLink) -> Json:
    encoded = {"traceId": link.trace, "spanId": link.span}
    return _with_attributes(encoded, link.attributes)


def _with_attributes(encoded: Json, attributes: Mapping[str, Attribute]) -> Json:
    return {**encoded, "attributes": _attributes(attributes)} if attributes else encoded


def _attributes(attributes: Mapping[str, Attribute]) -> list[Json]:
    return [{"key": key, "value": _value(value)} for key, value in attributes.items()]


def _value(value: Attribute) -> Json:
    match value:
        case bool():
            return {"boolValue": value}
        case int():
            return {"intValue": str(value)}
        case float():
            return {"doubleValue": value}
        case str():
            return {"stringValue": value}
        case tuple():
            return {"arrayValue": {"values": [_value(one) for one in value]}}
