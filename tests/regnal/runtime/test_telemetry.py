"""Export of real journals to a real OTLP receiver.

Nothing is lost or needlessly duplicated, errors are logged once, and no caller blocks.
"""

import logging
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.registry import ACTORS
from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.bridges.otlp.options import OtlpOptions
from regnal.events.cloudevents import Reporter
from regnal.events.spans.span import Span
from regnal.journal.appender import JournalIdentity
from regnal.journal.hlc import wall_clock
from regnal.journal.log_lines import LogReader
from regnal.journal.outbox import Outbox
from regnal.journal.reader import JournalRecord, scan
from regnal.journal.spans import SpanReader
from regnal.journal.writer import JournalWriter
from regnal.messages.dcs_changes import StoreLost
from regnal.runtime import publisher, telemetry
from regnal.runtime.export_options import OtelSection
from regnal.runtime.publisher import Publisher
from regnal.runtime.publisher_factory import publishers
from regnal.runtime.telemetry import (
    OtlpLogConsumer,
    OtlpTraceConsumer,
    metrics_to_collector,
    otel_consumers,
)
from tests.servers.otlp import Collector, http_collector
from tests.servers.ports import free_port
from tests.waiting import assert_not_blocked, wait_for

DEMO_JOURNALS = Path(__file__).parents[2] / "journals" / "0.1.0-demo"
"""A failover and a switchover of three members."""

NAMES = ("pg1", "pg2", "pg3")


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(publisher, "FIRST_BACKOFF", 0.02)
    monkeypatch.setattr(publisher, "MAXIMUM_BACKOFF", 0.05)
    monkeypatch.setattr(publisher, "IDLE_WAIT", 0.02)
    for consumer in (OtlpTraceConsumer, OtlpLogConsumer):
        monkeypatch.setattr(consumer, "linger", 0.0)
    monkeypatch.setattr(publisher, "DRAIN_TIMEOUT", 0.3)
    monkeypatch.setattr(publisher, "CLOSE_TIMEOUT", 0.3)


@pytest.fixture
def collector() -> Iterator[Collector]:
    with http_collector() as running:
        yield running


def section(endpoint: str, **differences: Any) -> OtelSection:
    defaults = {
        "client": OtlpOptions(endpoint=endpoint, timeout=5.0),
        "traces": True,
        "metrics": False,
        "logs": True,
        "sampling": 0.0,
        "metrics_interval": 0.02,
    }
    return OtelSection(**{**defaults, **differences})


def records(journal: Path) -> list[JournalRecord]:
    return [item for item in scan(journal) if isinstance(item, JournalRecord)]


@cache
def expected_spans(*names: str, share: float = 0.0) -> Counter[str]:
    """Return the IDs of the spans derived from the journals, with their counts."""
    found: Counter[str] = Counter()
    for name in names:
        reader = SpanReader(Reporter("demo", name), sample_ratio=share)
        for record in records(DEMO_JOURNALS / name):
            found.update(key(span) for span in reader.read(record))
    return found


def key(span: Span) -> str:
    return f"{span.trace}/{span.span}"


def received(collector: Collector) -> Counter[str]:
    return Counter(f"{span.trace}/{span.span}" for span in collector.spans)


@contextmanager
def publishing(
    directory: Path, name: str, otel_section: OtelSection
) -> Iterator[list[Publisher[Any]]]:
    """Publish this member's journal, starting at the saved position."""
    head = records(directory)[-1].n

    def wait_beyond(number: int, timeout: float) -> bool:
        time.sleep(timeout)  # Simulates waiting for a writer that has no new records.
        return False

    running = [
        Publisher[Any](
            consumer,
            Outbox(directory, consumer.name, start_after=None),
            lambda: head,
            wait_beyond,
        )
        for consumer in otel_consumers(
            otel_section, Reporter("demo", name), wall_clock, lambda: 0.0
        )
    ]
    for one in running:
        one.start()
    try:
        yield running
    finally:
        for one in running:
            one.stop()


def copy_journal(name: str, folder: Path) -> Path:
    return Path(shutil.copytree(DEMO_JOURNALS / name, folder / name))


@pytest.mark.heavy
def test_three_journals_become_one_trace_for_each_incident(
    collector: Collector, tmp_path: Path
) -> None:
    expected = expected_spans(*NAMES)
    with ExitStack() as stack:
        for name in NAMES:
            otel_section = section(collector.endpoint)
            stack.enter_context(
                publishing(copy_journal(name, tmp_path), name, otel_section)
            )
        wait_for("all spans", lambda: received(collector).keys() >= expected.keys())
    assert received(collector) == expected, (
        "spans are missing, duplicated or unexpected"
    )
    members: dict[str, set[str]] = {}
    for span in collector.spans:
        members.setdefault(span.trace, set()).add(span.member)
    shared = [trace for trace, names in members.items() if names == set(NAMES)]
    assert len(shared) == 2, "the failover and the switchover"
    for trace in shared:
        spans = {span.span: span for span in collector.spans if span.trace == trace}
        roots = [span for span in spans.values() if span.parent is None]
        assert [span.name for span in roots] in (["failover"], ["switchover"])
        assert all(s.parent in spans for s in spans.values() if s.parent is not None)


def test_logs_have_decisions_and_events_with_the_trace_of_their_incident(
    collector: Collector, tmp_path: Path
) -> None:
    reader = LogReader(Reporter("demo", "pg2"))
    expected = [line for r in records(DEMO_JOURNALS / "pg2") for line in reader.read(r)]
    otel_section = section(collector.endpoint, traces=False)
    with publishing(copy_journal("pg2", tmp_path), "pg2", otel_section):
        wait_for("all lines", lambda: len(collector.logs) >= len(expected))
    assert [log.text for log in collector.logs] == [line.text for line in expected]
    assert {log.severity for log in collector.logs} == {"INFO", "WARN", "ERROR"}
    decided = [log for log in collector.logs if log.name == "regnal.decision"]
    promoted = next(
        log
        for log in decided
        if log.attributes["regnal.rule"] == "promote_with_the_lease"
    )
    assert promoted.attributes["regnal.actor"] == "election"
    assert promoted.text.startswith("election: promote with the lease: lease_left=")
    assert not any(
        log.attributes["regnal.rule"] in ("keep_leading", "keep_following")
        for log in decided
    )
    lost = next(log for log in collector.logs if log.name == "regnal.leader.lost")
    assert lost.severity == "ERROR"
    assert lost.trace in {key.partition("/")[0] for key in expected_spans(*NAMES)}


def test_outage_loses_nothing_and_is_logged_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    expected, port = expected_spans("pg2"), free_port()
    otel_section = section(f"http://127.0.0.1:{port}", logs=False)
    with publishing(copy_journal("pg2", tmp_path), "pg2", otel_section) as (one,):
        wait_for("attempts", lambda: one.counters.failures > 3)
        assert one.pending > 0
        assert one.counters.error is not None
        with http_collector(port=port, status=503) as collector:
            wait_for("retries against the collector", lambda: collector.attempts > 2)
            collector.status = 200
            wait_for("all spans", lambda: received(collector).keys() >= expected.keys())
            wait_for("the error to clear", lambda: one.counters.error is None)
            wait_for(
                "the count of sent spans", lambda: one.counters.sent == expected.total()
            )
            assert received(collector) == expected
    warnings = [r for r in caplog.records if r.levelno >= logging.WARNING]
    assert len(warnings) == 1
    assert f"the collector at http://127.0.0.1:{port}" in warnings[0].getMessage()
    assert "works again" in caplog.text


def test_restart_resumes_at_the_cursor_in_the_middle_of_an_incident(
    collector: Collector, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Publishes in small batches and restarts after each batch that sent something."""
    monkeypatch.setattr("regnal.journal.outbox.MAXIMUM_RECORDS", 40)
    expected, journal = expected_spans("pg2"), copy_journal("pg2", tmp_path)
    otel_section = section(collector.endpoint, logs=False)
    runs = 0
    while received(collector).total() < expected.total():
        before = received(collector).total()
        collector.status = 200
        with publishing(journal, "pg2", otel_section) as (one,):
            wait_for("more", lambda n=before: received(collector).total() > n)  # type: ignore[misc]
            collector.status = 503  # Later spans must wait for the next run.
            if received(collector).total() < expected.total():
                wait_for("a failed attempt", lambda o=one: o.counters.failures > 0)  # type: ignore[misc]
        runs += 1
        assert runs < 50
    assert received(collector) == expected, (
        "spans are missing or duplicated after restarts"
    )
    assert runs > 3


def test_sampling_omits_routine_traces_but_never_an_incident(
    collector: Collector, tmp_path: Path
) -> None:
    incidents, everything = expected_spans("pg2"), expected_spans("pg2", share=1.0)
    assert incidents.total() < everything.total()
    for share, expected in ((0.0, incidents), (1.0, everything)):
        collector.spans.clear()
        otel_section = section(collector.endpoint, logs=False, sampling=share)
        journal = copy_journal("pg2", tmp_path / str(share))
        with publishing(journal, "pg2", otel_section):
            wait_for("the expected spans", lambda t=expected: received(collector) >= t)  # type: ignore[misc]
        assert received(collector) == expected
        assert incidents <= received(collector)


def test_spans_rejected_by_the_collector_are_logged_once_and_counted(
    collector: Collector, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    collector.rejects, collector.message = 1, "too many attributes"
    otel_section = section(collector.endpoint, logs=False)
    with publishing(copy_journal("pg2", tmp_path), "pg2", otel_section) as (one,):
        everything = expected_spans("pg2").total()
        wait_for(
            "all spans", lambda: one.counters.sent + one.counters.rejected == everything
        )
        assert one.counters.rejected > 1
        assert one.counters.error is None
    warnings = [r for r in caplog.records if r.levelno == logging.WARNING]
    assert len(warnings) == 1
    assert "too many attributes" in warnings[0].getMessage()


def test_missing_library_error_names_the_package_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(telemetry, "LIBRARIES", ("opentelemetry.no_such.thing",))
    otel_section = section("http://127.0.0.1:1", logs=False)
    with publishing(copy_journal("pg2", tmp_path), "pg2", otel_section) as (one,):
        wait_for("attempts", lambda: one.counters.failures > 2)
    assert "pip install 'opentelemetry-" in caplog.text
    assert len([r for r in caplog.records if r.levelno == logging.WARNING]) == 1


class FakeConfiguration:
    def __init__(self, **otel: Any) -> None:
        defaults = {
            "protocol": "http/protobuf",
            "compression": "none",
            "timeout": 60.0,
            "traces": "on",
            "metrics": "off",
            "logs": "on",
            "sampling": 1.0,
            "metrics_interval": 60,
        }
        self.document = {"otel": {**defaults, **otel}}


def test_hanging_collector_does_not_delay_journal_writes(
    collector: Collector, tmp_path: Path
) -> None:
    collector.may_respond.clear()
    writer = JournalWriter(
        tmp_path / "pg1",
        JournalIdentity("pg1", "demo", (("regnal", "0"),), "boot"),
        ACTORS,
    )
    otel_section = FakeConfiguration(endpoint=collector.endpoint)
    running = publishers(otel_section, ("demo", "pg1"), tmp_path / "pg1", writer)
    assert [one.name for one in running] == ["otlp-traces", "otlp-logs"]
    for one in running:
        one.start()
    write_message(writer)
    wait_for("a request", lambda: collector.attempts > 0)
    with assert_not_blocked("the collector"):
        for _ in range(50):
            write_message(writer)
        for one in running:
            one.finish()
        for one in running:
            one.stop()
    writer.close()


def write_message(writer: JournalWriter) -> None:
    """Write a message and wait until it is on disk."""
    lost, before = StoreLost(error="away"), writer.head.number
    writer.message(
        writer.stamper.envelope(lost, emitted_by="dcs_watcher", cause=None, trace=None)
    )
    assert writer.wait_for_record_after(before, 5.0)


@pytest.mark.heavy
def test_opentelemetry_is_imported_only_when_exporting() -> None:
    """Likewise, exporting over HTTP does not import gRPC."""
    program = (
        "import sys, regnal.runtime.lazy_imports, regnal.runtime.telemetry\n"
        "from regnal.bridges.otlp.options import OtlpOptions\n"
        "def imported(*names):\n"
        "    return {m.partition('.')[0] for m in sys.modules}.intersection(names)\n"
        "assert not imported('opentelemetry', 'google', 'grpc'), imported('opentelemetry')\n"
        "exporter = regnal.runtime.telemetry.create_exporter(OtlpOptions('http://x:1'))\n"
        "assert imported('opentelemetry', 'grpc') == {'opentelemetry'}\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True)
    assert done.returncode == 0, done.stderr.decode()


# Metrics.


def measured() -> list[Measurement]:
    sent = Metric("regnal_outbox_sent_total", "counter", "Messages.")
    return [Measurement(sent, [Sample(7, {"consumer": "otlp-traces"})])]


def test_metrics_are_sent_periodically(collector: Collector) -> None:
    otel_section = section(collector.endpoint)
    meter = metrics_to_collector(otel_section, ("demo", "pg1"), measured)
    meter.start()
    try:
        wait_for("three data points", lambda: len(collector.points) >= 3)
    finally:
        meter.stop()
    assert collector.points[0].metric == "regnal_outbox_sent_total"
    assert collector.points[0].resource["service.instance.id"] == "pg1"
    assert meter.counters.sent >= 3


def test_metrics_export_error_is_logged_once_and_counted(
    collector: Collector, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    collector.status = 503
    otel_section = section(collector.endpoint)
    meter = metrics_to_collector(otel_section, ("demo", "pg1"), measured)
    meter.start()
    try:
        wait_for("attempts", lambda: meter.counters.failures > 3)
        assert meter.counters.error is not None
        collector.status = 200
        wait_for("the error to clear", lambda: meter.counters.error is None)
    finally:
        meter.stop()
    assert len([r for r in caplog.records if r.levelno == logging.WARNING]) == 1
    assert "works again" in caplog.text


def test_internal_error_does_not_stop_the_metrics_export(collector: Collector) -> None:
    measurements = iter(
        [[Measurement(Metric("x", "gauge", ""), [Sample("no number")])]]
    )
    otel_section = section(collector.endpoint)
    meter = metrics_to_collector(
        otel_section, ("demo", "pg1"), lambda: next(measurements, measured())
    )
    meter.start()
    try:
        wait_for("a successful export after the error", lambda: meter.counters.sent > 0)
    finally:
        meter.stop()
    assert meter.counters.failures == 1
