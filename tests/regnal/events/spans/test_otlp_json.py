"""The JSON encoding follows the OTLP specification."""

import json
from base64 import urlsafe_b64encode
from importlib import import_module
from typing import Any

from regnal.events.spans.otlp_json import export_request
from regnal.events.spans.span import Span, SpanEvent, SpanLink

JSON: Any = import_module("google.protobuf.json_format")  # they have no types
TRACES: Any = import_module("opentelemetry.proto.collector.trace.v1.trace_service_pb2")

SPAN = Span(
    trace="5b8efff798038103d269b633813fc60c",
    span="eee19b7ec3c1b174",
    parent="eee19b7ec3c1b173",
    name="promote_postgres",
    start=1544712660000000000,
    end=1544712661000000000,
    scope="demo",
    member="pg2",
    attributes={
        "text": "a",
        "flag": True,
        "count": 2**53 + 1,
        "share": 0.5,
        "names": ("a", "b"),
    },
    events=(SpanEvent("streaming", 1544712660500000000, {"lsn": "0/1"}),),
    links=(SpanLink("5b8efff798038103d269b633813fc60c", "eee19b7ec3c1b175"),),
    status="error",
    status_text="timed out",
)


def test_ids_are_hexadecimal_and_large_numbers_are_strings() -> None:
    request = json.loads(json.dumps(export_request([SPAN])))
    (resource,) = request["resourceSpans"]
    (scope,) = resource["scopeSpans"]
    assert scope["scope"] == {"name": "regnal"}
    assert scope["spans"] == [
        {
            "traceId": "5b8efff798038103d269b633813fc60c",
            "spanId": "eee19b7ec3c1b174",
            "parentSpanId": "eee19b7ec3c1b173",
            "name": "promote_postgres",
            "kind": 1,
            "startTimeUnixNano": "1544712660000000000",
            "endTimeUnixNano": "1544712661000000000",
            "attributes": [
                {"key": "text", "value": {"stringValue": "a"}},
                {"key": "flag", "value": {"boolValue": True}},
                {"key": "count", "value": {"intValue": "9007199254740993"}},
                {"key": "share", "value": {"doubleValue": 0.5}},
                {
                    "key": "names",
                    "value": {
                        "arrayValue": {
                            "values": [{"stringValue": "a"}, {"stringValue": "b"}]
                        }
                    },
                },
            ],
            "events": [
                {
                    "name": "streaming",
                    "timeUnixNano": "1544712660500000000",
                    "attributes": [{"key": "lsn", "value": {"stringValue": "0/1"}}],
                }
            ],
            "links": [
                {
                    "traceId": "5b8efff798038103d269b633813fc60c",
                    "spanId": "eee19b7ec3c1b175",
                }
            ],
            "status": {"code": 2, "message": "timed out"},
        }
    ]


def test_each_member_is_a_resource() -> None:
    other = Span(
        trace=SPAN.trace,
        span="eee19b7ec3c1b173",
        parent=None,
        name="failover",
        start=1,
        end=2,
        scope="demo",
        member="pg3",
    )
    resources = export_request([SPAN, other, SPAN])["resourceSpans"]
    decoded = [
        {
            one["key"]: one["value"]["stringValue"]
            for one in each["resource"]["attributes"]
        }
        for each in resources
    ]
    assert [one["service.instance.id"] for one in decoded] == ["pg2", "pg3"]
    assert all(
        one["service.name"] == f"regnal-{one['service.instance.id']}" for one in decoded
    )
    assert {one["service.namespace"] for one in decoded} == {"demo"}
    assert [len(each["scopeSpans"][0]["spans"]) for each in resources] == [2, 1]
    assert "parentSpanId" not in resources[1]["scopeSpans"][0]["spans"][0]
    assert "status" not in resources[1]["scopeSpans"][0]["spans"][0]


def test_protobuf_schema_accepts_every_field() -> None:
    """OTLP uses the protobuf JSON mapping, except that IDs are hexadecimal."""
    request = TRACES.ExportTraceServiceRequest()
    decoded = JSON.ParseDict(with_plain_ids(export_request([SPAN])), request)
    (span,) = decoded.resource_spans[0].scope_spans[0].spans
    assert span.trace_id.hex() == SPAN.trace
    assert span.parent_span_id.hex() == SPAN.parent
    assert (span.start_time_unix_nano, span.end_time_unix_nano) == (
        SPAN.start,
        SPAN.end,
    )
    assert (span.status.code, span.status.message) == (2, "timed out")
    values = {one.key: one.value for one in span.attributes}
    assert values["count"].int_value == 2**53 + 1
    assert [one.string_value for one in values["names"].array_value.values] == [
        "a",
        "b",
    ]


def with_plain_ids(document: Any) -> Any:
    if isinstance(document, list):
        return [with_plain_ids(inner) for inner in document]
    if not isinstance(document, dict):
        return document
    return {
        key: urlsafe_b64encode(bytes.fromhex(value)).decode()
        if key in ("traceId", "spanId", "parentSpanId")
        else with_plain_ids(value)
        for key, value in document.items()
    }
