"""Tests for the OTLP exporter with HTTP and gRPC receivers that decode the protobuf."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.export import NotSent, PartlyRejected
from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.bridges.otlp.exporter import OtlpExporter, open_exporter
from regnal.bridges.otlp.options import OtlpOptions
from regnal.events.log_line import EventLogRecord
from regnal.events.spans.span import Span, SpanEvent, SpanLink
from tests.servers.certificates import Certificates, make_certificates
from tests.servers.otlp import PROTOBUF, Collector, grpc_collector, http_collector
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, assert_not_blocked, wait_for

START = 1_763_900_000_000_000_000

SPAN = Span(
    trace="0123456789abcdef0123456789abcdef",
    span="1111111111111111",
    parent="2222222222222222",
    name="promote",
    start=START,
    end=START + 1_500_000_000,
    scope="demo",
    member="pg2",
    attributes={
        "regnal.rule": "promote_with_the_lease",
        "regnal.unfinished": True,
        "regnal.postgres.timeline": 2,
        "ratio": 0.5,
        "regnal.election.candidates": ("pg1 BEST", "pg3 LAG"),
    },
    events=(SpanEvent("postmaster exited", START + 7, {"process.pid": 77}),),
    links=(SpanLink("0" * 31 + "1", "0" * 15 + "2", {"regnal.link": "handed_over"}),),
    status="error",
    status_text="it took too long",
)

LINE = EventLogRecord(
    at=START,
    severity="warn",
    name="regnal.leader.lost",
    text="leader.lost: pg1 revision=10",
    scope="demo",
    member="pg2",
    trace=SPAN.trace,
    span=SPAN.span,
    attributes={"regnal.event.subject": "pg1"},
)

StartCollector = Callable[..., AbstractContextManager[Collector]]


@pytest.fixture(params=["http", "grpc"])
def protocol(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def serve(protocol: str) -> StartCollector:
    return http_collector if protocol == "http" else grpc_collector


@pytest.fixture
def collector(serve: StartCollector) -> Iterator[Collector]:
    with serve() as running:
        yield running


@contextmanager
def exporting(endpoint: str, protocol: str, **options: Any) -> Iterator[OtlpExporter]:
    exporter = open_exporter(
        OtlpOptions(endpoint=endpoint, is_grpc=protocol == "grpc", **options)
    )
    try:
        yield exporter
    finally:
        exporter.close()


def retryable_error(exporter: OtlpExporter) -> str:
    with pytest.raises(NotSent) as raised:
        exporter.send(exporter.pack_spans([SPAN]))
    return str(raised.value)


def rejection_error(exporter: OtlpExporter) -> str:
    with pytest.raises(PartlyRejected) as raised:
        exporter.send(exporter.pack_spans([SPAN]))
    assert (raised.value.accepted, raised.value.rejected) == (0, 1)
    return str(raised.value)


@pytest.mark.parametrize("gzip", [False, True])
def test_span_arrives_unchanged(
    collector: Collector, protocol: str, *, gzip: bool
) -> None:
    other = replace(SPAN, member="pg1", parent=None, span="2222222222222222")
    with exporting(collector.endpoint, protocol, gzip=gzip) as exporter:
        assert exporter.send(exporter.pack_spans([SPAN, other])) == 2
    first, second = collector.spans
    assert (first.trace, first.span, first.parent) == (
        SPAN.trace,
        SPAN.span,
        SPAN.parent,
    )
    assert (first.name, first.start, first.end) == (SPAN.name, SPAN.start, SPAN.end)
    assert first.attributes == SPAN.attributes
    assert first.events == [(m.name, m.at, m.attributes) for m in SPAN.events]
    assert first.links == [
        (link.trace, link.span, link.attributes) for link in SPAN.links
    ]
    assert (first.status, first.status_text) == ("error", SPAN.status_text)
    assert (
        first.resource["service.name"]
        == f"regnal-{first.resource['service.instance.id']}"
    )
    assert first.resource["service.namespace"] == "demo"
    assert (first.member, second.member) == ("pg2", "pg1")
    assert second.parent is None


def test_a_log_line_arrives_with_its_trace(collector: Collector, protocol: str) -> None:
    plain = replace(LINE, trace=None, span=None, severity="info")
    with exporting(collector.endpoint, protocol) as exporter:
        assert exporter.send(exporter.pack_logs([LINE, plain])) == 2
    first, second = collector.logs
    assert (first.at, first.severity, first.name) == (START, "WARN", LINE.name)
    assert (first.text, first.trace, first.span) == (LINE.text, LINE.trace, LINE.span)
    assert first.attributes == LINE.attributes
    assert (second.trace, second.span, second.severity) == ("", "", "INFO")


def test_metrics_arrive_and_a_decreasing_counter_is_reset(
    collector: Collector, protocol: str
) -> None:
    primary = Metric("patroni_primary", "gauge", "Whether it is.")
    position = Metric("patroni_xlog_location", "counter", "Where.")
    version = Measurement(Metric("patroni_version", "gauge", "x"), [Sample("040105")])

    def measured(value: float) -> list[Measurement]:
        samples = [Sample(value, {"consumer": "x"})]
        return [
            Measurement(primary, [Sample(1)]),
            Measurement(Metric("regnal_outbox_sent_total", "counter", "x"), samples),
            version,
            Measurement(position, samples),
        ]

    with exporting(collector.endpoint, protocol) as exporter:
        for value in (100, 200, 0):
            batch = exporter.pack_metrics(("demo", "pg2"), measured(value))
            assert exporter.send(batch) == 4
    gauges = [p for p in collector.points if p.metric == "patroni_primary"]
    assert [(p.kind, p.value) for p in gauges] == [("gauge", 1.0)] * 3
    assert gauges[0].attributes == {"scope": "demo", "name": "pg2"}
    first, second, third = (
        p for p in collector.points if p.metric == "regnal_outbox_sent_total"
    )
    assert [p.value for p in (first, second, third)] == [100, 200, 0]
    assert first.kind == "sum"
    assert first.attributes["consumer"] == "x"
    assert first.since == second.since <= first.at
    assert third.since == third.at
    assert collector.points[2].value == 40105
    assert collector.points[3].kind == "gauge", "Prometheus would rename a sum"


def test_configured_headers_are_sent(collector: Collector, protocol: str) -> None:
    headers = {"authorization": "Bearer hunter2"}
    with exporting(collector.endpoint, protocol, headers=headers) as exporter:
        exporter.send(exporter.pack_spans([SPAN]))
    assert collector.headers[0]["authorization"] == "Bearer hunter2"


def test_resource_attributes_extend_or_override_the_defaults(
    collector: Collector, protocol: str
) -> None:
    extra = {"service.name": "postgres-ha", "deployment.environment.name": "lab"}
    with exporting(collector.endpoint, protocol, resource_attributes=extra) as exporter:
        exporter.send(exporter.pack_spans([SPAN]))
    assert extra.items() <= collector.spans[0].resource.items()
    assert collector.spans[0].member == "pg2"


def test_values_invalid_in_protobuf_are_sanitized(
    collector: Collector, protocol: str
) -> None:
    hostile = replace(
        SPAN,
        name="a\ud800b",
        start=-5,
        end=-9,
        attributes={"\udcff": "x" * 100_000, "n": 2**70, "t": ("\ud800",)},
        status_text="\ud800",
    )
    with exporting(collector.endpoint, protocol) as exporter:
        assert exporter.send(exporter.pack_spans([hostile])) == 1
    (span,) = collector.spans
    assert span.start == span.end == 0
    assert len(span.attributes[r"\udcff"]) < 10_000
    assert span.attributes["n"] == str(2**70)


def test_partial_success_is_reported(collector: Collector, protocol: str) -> None:
    collector.rejects, collector.message = 1, "its name is too long"
    with exporting(collector.endpoint, protocol) as exporter:
        with pytest.raises(PartlyRejected, match="its name is too long") as raised:
            exporter.send(exporter.pack_spans([SPAN, SPAN]))
        assert (raised.value.accepted, raised.value.rejected) == (1, 1)
        with pytest.raises(PartlyRejected):
            exporter.send(exporter.pack_logs([LINE]))


def test_rejected_batch_is_not_sent_again(collector: Collector, protocol: str) -> None:
    collector.status = 400
    with exporting(collector.endpoint, protocol) as exporter:
        with pytest.raises(PartlyRejected) as raised:
            exporter.send(exporter.pack_spans([SPAN]))
        assert (raised.value.accepted, raised.value.rejected) == (0, 1)
        collector.status = 200
        assert exporter.send(exporter.pack_spans([SPAN])) == 1


def test_exporter_does_not_retry_by_itself(collector: Collector, protocol: str) -> None:
    collector.status, collector.text = 503, b"too much to do"
    collector.content_type = "text/plain"
    with exporting(collector.endpoint, protocol) as exporter:
        assert "too much to do" in retryable_error(exporter)
        assert collector.attempts == 1
        collector.status, collector.text, collector.content_type = 200, b"", PROTOBUF
        assert exporter.send(exporter.pack_spans([SPAN])) == 1


def test_hung_collector_times_out(collector: Collector, protocol: str) -> None:
    collector.may_respond.clear()
    with (
        exporting(collector.endpoint, protocol, timeout=0.2) as exporter,
        assert_not_blocked("the collector"),
    ):
        assert "the request timed out" in retryable_error(exporter)


def test_unreachable_endpoint_is_reported(protocol: str) -> None:
    endpoint = f"http://127.0.0.1:{free_port()}"
    with exporting(endpoint, protocol, timeout=2.0) as exporter:
        assert endpoint in retryable_error(exporter)


def test_recovered_collector_is_used_immediately(
    serve: StartCollector, protocol: str
) -> None:
    port = free_port()
    with exporting(f"http://127.0.0.1:{port}", protocol, timeout=2.0) as exporter:
        for _ in range(3):
            retryable_error(exporter)
        with serve(port=port) as collector:
            assert exporter.send(exporter.pack_spans([SPAN])) == 1
            assert len(collector.spans) == 1


# TLS.


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("otlp"))


@pytest.fixture(scope="module")
def foreign_members(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    """Certificates from another CA."""
    return make_certificates(tmp_path_factory.mktemp("strangers"))


def test_export_works_with_mutual_tls(
    serve: StartCollector, protocol: str, certificates: Certificates
) -> None:
    certfile, keyfile = certificates.client
    with (
        serve(certificates) as collector,
        exporting(
            collector.endpoint,
            protocol,
            cafile=certificates.ca,
            certfile=certfile,
            keyfile=keyfile,
        ) as exporter,
    ):
        assert collector.endpoint.startswith("https://")
        assert exporter.send(exporter.pack_spans([SPAN])) == 1


@pytest.mark.parametrize("confirms", [False, True])
def test_rejected_certificate_is_reported(
    serve: StartCollector,
    protocol: str,
    certificates: Certificates,
    foreign_members: Certificates,
    *,
    confirms: bool,
) -> None:
    """Either the exporter rejects the collector's certificate, or the reverse."""
    cafile = certificates.ca if confirms else foreign_members.ca
    certfile, keyfile = foreign_members.client
    with (
        serve(certificates) as collector,
        exporting(
            collector.endpoint,
            protocol,
            cafile=cafile,
            certfile=certfile,
            keyfile=keyfile,
            timeout=2.0,
        ) as exporter,
    ):
        assert "certificate" in retryable_error(exporter).lower()
        assert collector.spans == []


def test_missing_ca_file_is_named(protocol: str, tmp_path: Path) -> None:
    with exporting(
        "https://127.0.0.1:1", protocol, cafile=tmp_path / "ca.pem"
    ) as exporter:
        assert f"{tmp_path / 'ca.pem'} does not exist (otel.cafile)" in retryable_error(
            exporter
        )


# Protocol mismatches.


def test_protocol_mismatch_is_reported(certificates: Certificates) -> None:
    with (
        http_collector() as web,
        grpc_collector() as rpc,
        http_collector(certificates) as encrypted,
    ):
        for endpoint, protocol, then in (
            (rpc.endpoint, "http", "the response is not HTTP/1.1"),
            (web.endpoint.replace("http", "https"), "http", "does not use TLS"),
            (encrypted.endpoint.replace("https", "http"), "http", "it may require TLS"),
            (web.endpoint, "grpc", "Failed parsing HTTP/2"),
        ):
            with exporting(endpoint, protocol, timeout=2.0) as exporter:
                assert then in retryable_error(exporter)


# HTTP only.


@pytest.fixture
def web() -> Iterator[Collector]:
    with http_collector() as running:
        yield running


@pytest.mark.parametrize("status", [429, 502, 503, 504])
def test_retryable_status_keeps_the_batch(web: Collector, status: int) -> None:
    web.status = status
    with exporting(web.endpoint, "http") as exporter:
        assert f"returned {status}" in retryable_error(exporter)
        assert web.attempts == 1


@pytest.mark.parametrize(
    ("status", "content_type", "text", "then"),
    [
        (401, "text/plain", b"who are you?", "who are you?: see otel.headers"),
        (404, "text/html", b"<h1>nginx</h1>", "otel.endpoint"),
        (301, "text/plain", b"", "returned 301"),
        (400, "text/html", b"plain HTTP to HTTPS port", "plain HTTP to HTTPS port"),
        (408, "text/plain", b"", "returned 408"),
        (500, "application/x-protobuf", b"\x08\x0d", "returned 500"),
    ],
)
def test_other_error_statuses_drop_the_batch(
    web: Collector, status: int, content_type: str, text: bytes, then: str
) -> None:
    web.status, web.content_type, web.text = status, content_type, text
    with exporting(web.endpoint, "http") as exporter:
        assert then in rejection_error(exporter)


@pytest.mark.parametrize(
    ("status", "recovers", "again"),
    [(504, False, True), (500, False, False), (429, False, False), (429, True, True)],
)
def test_grpc_status_decides_whether_to_retry(
    status: int, *, recovers: bool, again: bool
) -> None:
    """DEADLINE_EXCEEDED, INTERNAL, and RESOURCE_EXHAUSTED without and with RetryInfo."""
    with grpc_collector() as rpc, exporting(rpc.endpoint, "grpc") as exporter:
        rpc.status, rpc.recovers = status, recovers
        assert "127.0.0.1" in (retryable_error if again else rejection_error)(exporter)


def test_the_path_of_the_endpoint_is_kept(web: Collector) -> None:
    with exporting(f"{web.endpoint}/behind/a/proxy", "http") as exporter:
        assert "returned 404" in rejection_error(exporter)


@pytest.mark.parametrize("content_type", ["text/html", "application/x-protobuf"])
def test_response_from_a_non_otlp_server_is_a_rejection(
    web: Collector, content_type: str
) -> None:
    """Examples are a captive portal and the page of a proxy."""
    web.text, web.content_type = b"<html>please log in</html>", content_type
    with exporting(web.endpoint, "http") as exporter:
        assert "not from an OTLP receiver" in rejection_error(exporter)


def test_any_2xx_status_is_a_success(web: Collector) -> None:
    web.status = 202
    with exporting(web.endpoint, "http") as exporter:
        assert exporter.send(exporter.pack_spans([SPAN])) == 1


@pytest.mark.parametrize(
    ("header", "seconds"),
    [("7", 7.0), ("soon", 0.0), ("Fri, 31 Dec 1999 23:59:59 GMT", 0.0)],
)
def test_retry_after_header_is_parsed(
    web: Collector, header: str, seconds: float
) -> None:
    web.status, web.retry_after = 429, header
    with (
        exporting(web.endpoint, "http") as exporter,
        pytest.raises(NotSent) as raised,
    ):
        exporter.send(exporter.pack_spans([SPAN]))
    assert raised.value.retry_after == seconds


def test_an_exporter_can_be_closed_while_it_sends(
    collector: Collector, protocol: str
) -> None:
    collector.may_respond.clear()
    with exporting(collector.endpoint, protocol, timeout=1.0) as exporter:
        found: list[BaseException] = []

        def send() -> None:
            try:
                exporter.send(exporter.pack_spans([SPAN]))
            except NotSent as error:
                found.append(error)

        sending = threading.Thread(target=send)
        sending.start()
        wait_for("an attempt", lambda: collector.attempts)
        exporter.close()
        sending.join(TIMEOUT)
        assert not sending.is_alive()
        assert found
