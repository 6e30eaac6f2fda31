"""`regnal trace`: export an incident as one OpenTelemetry trace with the spans of all
members.
"""

import json
import shutil
from collections.abc import Iterable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Literal, TextIO, TypeAlias

import click

from regnal.bridges.export import NotSent, PartlyRejected
from regnal.bridges.otlp.options import OtlpOptions
from regnal.cli.analysis.explain_options import colorize
from regnal.cli.analysis.sources import (
    SOURCES_HELP,
    SourceOptions,
    collector_options,
    open_sources,
    print_source_warnings,
    source_options,
)
from regnal.cli.progress import show_progress
from regnal.events.spans.otlp_json import export_request
from regnal.events.spans.span import Span
from regnal.journal.hlc import format_wall_time
from regnal.replay.rendering.waterfall import format_trace_summary, render_waterfall
from regnal.replay.rendering.waterfall_svg import render_waterfall_svg
from regnal.replay.tracing import (
    LATEST,
    NoSuchTrace,
    Trace,
    find_trace,
    group_traces,
    read_spans,
)
from regnal.runtime.telemetry import create_exporter

TraceFormat: TypeAlias = Literal["otlp-json", "json", "waterfall", "svg"]

HELP = f"""\
Export an incident as a trace that shows each member's actions, their timing and their rules.

The spans of all members share one trace ID per incident; docs/events.md lists the span names.

{SOURCES_HELP}
-f otlp-json writes one line per trace, in the format that a collector's file receiver reads.
--endpoint sends the traces to a collector instead, with the TLS settings and headers from
the otel section of --config.

Exit status: 1 if the trace does not exist, 2 if no journal was found.

\b
Examples:
  regnal trace export --list http://127.0.0.1:8008
  regnal trace export -f waterfall pg1.journal pg2.journal pg3.journal
  regnal trace export -i reign-4711 journals -o failover.svg
  regnal trace export --all --since 1d http://127.0.0.1:8008 > traces.jsonl
  regnal trace export --endpoint http://127.0.0.1:4318 journals
"""

BATCH_SIZE = 500
"""The number of spans per request, which is well below the limits of collectors."""


@click.group("trace")
def trace_command() -> None:
    """Export incidents as OpenTelemetry traces."""


@trace_command.command("export", help=HELP)
@click.option(
    "-i",
    "--incident",
    default=LATEST,
    show_default=True,
    metavar="WHICH",
    help=(
        "The incident: latest, latest~1 (the previous one), a trace ID, or a name or number "
        "from --list."
    ),
)
@click.option("-a", "--all", "is_all", is_flag=True, help="Export all traces.")
@click.option("-l", "--list", "is_list", is_flag=True, help="List the traces.")
@click.option(
    "-f",
    "--format",
    "form",
    type=click.Choice(["otlp-json", "json", "waterfall", "svg"]),
    help="Output format.  [default: svg if FILE ends in .svg, otherwise otlp-json]",
)
@click.option(
    "-o",
    "--output",
    type=click.File("w", encoding="utf-8", lazy=True),
    default="-",
    metavar="FILE",
    help="Write the output to FILE. The SVG format is self-contained.",
)
@click.option(
    "--quiet-share",
    "share",
    type=click.FloatRange(0, 1),
    default=0.0,
    metavar="SHARE",
    help="Also export this fraction (0 to 1) of routine activity, such as renewals.",
)
@click.option(
    "--endpoint",
    metavar="URL",
    help="Send the traces to this OTLP collector, such as http://10.0.0.9:4318.",
)
@click.option(
    "--protocol",
    type=click.Choice(["http/protobuf", "grpc"]),
    help="Protocol for --endpoint.  [default: from --config, or http/protobuf]",
)
@source_options
def export_command(
    incident: str,
    is_all: bool,
    is_list: bool,
    form: TraceFormat | None,
    output: TextIO,
    share: float,
    endpoint: str | None,
    protocol: str | None,
    **source_arguments: Any,
) -> None:
    options = SourceOptions(**source_arguments)
    if endpoint is not None and (is_list or form is not None):
        raise click.UsageError("--endpoint cannot be combined with --list or --format")
    if endpoint is None and protocol is not None:
        raise click.UsageError("--protocol requires --endpoint")
    collector = (
        collector_options(options, endpoint, protocol) if endpoint is not None else None
    )
    with open_sources(options) as case:
        print_source_warnings(case)
        with show_progress() as progress:
            spans = list(read_spans(case, share=share, progress=progress))
    traces = _in_time_range(group_traces(spans), options)
    form = form or _default_format(output)
    if is_list:
        _print_trace_list(traces, form, output)
        return
    try:
        selected = traces if is_all else (find_trace(traces, incident),)
    except NoSuchTrace as error:
        raise click.ClickException(str(error)) from error
    if collector is not None:
        send_spans(flatten_spans(selected), collector)
        return
    if form == "svg" and len(selected) > 1:
        raise click.UsageError(
            "an SVG image can show only one trace: select it with --incident"
        )
    _print_traces(selected, form, output)


def flatten_spans(traces: Iterable[Trace]) -> list[Span]:
    """Return all spans of the traces as a flat list."""
    return [span for trace in traces for span in trace.spans]


def _default_format(output: TextIO) -> TraceFormat:
    return "svg" if Path(str(output.name)).suffix == ".svg" else "otlp-json"


def _in_time_range(
    traces: Sequence[Trace], options: SourceOptions
) -> tuple[Trace, ...]:
    """Return the traces that overlap `--since` and `--until`. The sources return whole
    segments, which can cover a longer period.
    """
    since, until = _nanos(options.since), _nanos(options.until)
    return tuple(
        trace
        for trace in traces
        if (since is None or trace.end >= since)
        and (until is None or trace.start < until)
    )


def _nanos(timestamp: str | None) -> int | None:
    if timestamp is None:
        return None
    return round(datetime.fromisoformat(timestamp).timestamp() * 1e9)


def _print_traces(traces: Sequence[Trace], form: TraceFormat, output: TextIO) -> None:
    match form:
        case "otlp-json":
            for trace in traces:
                line = json.dumps(export_request(trace.spans), separators=(",", ":"))
                click.echo(line, file=output)
        case "json":
            documents = [_trace_document(trace) for trace in traces]
            click.echo(json.dumps(documents, indent=2), file=output)
        case "svg":
            click.echo(render_waterfall_svg(traces[0]), file=output, nl=False)
        case "waterfall":
            width = shutil.get_terminal_size((120, 24)).columns
            texts = (
                render_waterfall(one, width=width, style=colorize) for one in traces
            )
            click.echo("\n\n".join(texts), file=output)


def _print_trace_list(
    traces: Sequence[Trace], form: TraceFormat, output: TextIO
) -> None:
    if form == "json":
        documents = [_trace_summary(trace) for trace in traces]
        click.echo(json.dumps(documents, indent=2), file=output)
        return
    if not traces:
        click.echo("These journals contain no traces.", output)
    for number, trace in enumerate(traces, 1):
        name = colorize(f"{trace.name:<24}", "heading")
        click.echo(
            f"{number:4}  {name}  {trace.title:<16}  {format_trace_summary(trace)}",
            output,
        )


def _trace_summary(trace: Trace) -> dict[str, Any]:
    return {
        "trace_id": trace.id,
        "incident": trace.name,
        "name": trace.title,
        "began": _format_nanos(trace.start),
        "seconds": (trace.end - trace.start) / 1e9,
        "members": trace.members,
    }


def _trace_document(trace: Trace) -> dict[str, Any]:
    return {
        **_trace_summary(trace),
        "spans": [
            {
                "span_id": span.span,
                "parent_id": span.parent,
                "name": span.name,
                "member": span.member,
                "began": _format_nanos(span.start),
                "offset_ms": (span.start - trace.start) / 1e6,
                "took_ms": (span.end - span.start) / 1e6,
                "status": span.status,
                "status_text": span.status_text,
                "attributes": dict(span.attributes),
                "events": [
                    {
                        "name": event.name,
                        "at": _format_nanos(event.at),
                        "attributes": dict(event.attributes),
                    }
                    for event in span.events
                ],
                "links": [
                    {
                        "trace_id": link.trace,
                        "span_id": link.span,
                        "attributes": dict(link.attributes),
                    }
                    for link in span.links
                ],
            }
            for span in trace.spans
        ],
    }


def _format_nanos(nanos: int) -> str:
    return format_wall_time(nanos // 1000)


def send_spans(spans: Sequence[Span], options: OtlpOptions) -> None:
    """Send the spans in batches. Raise ClickException if any could not be sent or were
    rejected.
    """
    exporter = create_exporter(options)
    accepted = rejected = 0
    try:
        for start in range(0, len(spans), BATCH_SIZE):
            batch = spans[start : start + BATCH_SIZE]
            try:
                accepted += exporter.send(exporter.pack_spans(batch))
            except PartlyRejected as error:
                accepted, rejected = (
                    accepted + error.accepted,
                    rejected + error.rejected,
                )
                click.echo(f"Warning: {error}", err=True)
    except NotSent as error:
        raise click.ClickException(f"{error} ({accepted} spans were sent)") from error
    finally:
        exporter.close()
    click.echo(f"{accepted} spans were sent to {options.endpoint}.", err=True)
    if rejected:
        raise click.ClickException(f"{rejected} spans were rejected")
