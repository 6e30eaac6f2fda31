"""Build traces from a cluster's journals, with all members' spans on one time axis.

    found = group_traces(read_spans(case))
    trace = find_trace(found, "latest")

The spans are the same as those that the daemon exports, except that their times are
corrected for the clock offsets between hosts, as far as the journals show them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from regnal.events.spans import semantic_attributes
from regnal.events.spans.open_trace import Clock
from regnal.events.spans.span import Span, TraceId, UnixNanos
from regnal.events.tracing import TraceName
from regnal.journal.progress import Progress, ignore_progress
from regnal.journal.reader import ALL_RECORDS, JournalRecord, scan
from regnal.journal.spans import SpanReader
from regnal.messages.base import Instant, MemberName
from regnal.replay.evidence.clock_alignment import align_clocks
from regnal.replay.evidence.history_builder import build_history
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.sources.journal_set import JournalSet, MemberJournal
from regnal.replay.sources.progress import build_progress_counter

LATEST = "latest"

UNPLANNED_ROOTS = frozenset(
    {
        "failover",
        "failover averted",
        "postgres crash",
        "primary down",
        "postgres hang",
        "fencing",
        "dcs outage",
        "stall",
        "actor failure",
    }
)
"""Root span names of the unplanned incidents."""


class NoSuchTrace(Exception):
    """The requested trace does not exist. The message explains why."""


class Trace(NamedTuple):
    """All spans of one incident."""

    id: TraceId
    name: TraceName
    """The incident ID."""

    spans: tuple[Span, ...]
    """The spans, ordered by start time."""

    @property
    def root(self) -> Span | None:
        """The root span, or None if the journal of the member that records it is
        missing.
        """
        return next((span for span in self.spans if span.parent is None), None)

    @property
    def title(self) -> str:
        """The name of the root span, or `?` if it is missing."""
        return "?" if self.root is None else self.root.name

    @property
    def members(self) -> tuple[MemberName, ...]:
        return tuple(sorted({span.member for span in self.spans}))

    @property
    def start(self) -> UnixNanos:
        return self.spans[0].start

    @property
    def end(self) -> UnixNanos:
        return max(span.end for span in self.spans)


def read_spans(
    journal_set: JournalSet, *, share: float = 0.0, progress: Progress = ignore_progress
) -> Iterator[Span]:
    """Yield the spans of all journals, one member after another. May raise OSError.

    See `Tracer` for the meaning of `share`.
    """
    clock = (
        _build_clock(journal_set.journals, progress)
        if len(journal_set.journals) > 1
        else None
    )
    for journal in journal_set.journals:
        reader = SpanReader(journal.identity, sample_ratio=share, clock=clock)
        for item in scan(journal.directory):
            if isinstance(item, JournalRecord):
                yield from reader.read(item)
        yield from reader.finish()


def group_traces(spans: Iterable[Span]) -> tuple[Trace, ...]:
    """Group spans into traces, ordered by start time. Of duplicate span IDs, keep the
    first.
    """
    known: dict[TraceId, dict[str, Span]] = defaultdict(dict)
    for span in spans:
        known[span.trace].setdefault(span.span, span)
    found = [
        Trace(
            id=id_,
            name=_find_incident_id(by_id.values()),
            spans=tuple(sorted(by_id.values(), key=lambda one: (one.start, -one.end))),
        )
        for id_, by_id in known.items()
    ]
    return tuple(sorted(found, key=lambda trace: (trace.start, trace.id)))


def find_trace(traces: Sequence[Trace], selector: str) -> Trace:
    """Return the trace selected by `latest`, `latest~N`, an ID or a 1-based list
    number.

    The ID can be an incident ID or a trace ID. `latest` is the most recent unplanned
    incident, or else the most recent trace. `latest~N` goes back N from there. Raise
    NoSuchTrace if none matches.
    """
    if not traces:
        raise NoSuchTrace("these journals contain no trace")
    name, tilde, back = selector.partition("~")
    if name == LATEST:
        steps = int(back) if tilde and back.isdecimal() else 0
        notable = [one for one in traces if one.title in UNPLANNED_ROOTS] or list(
            traces
        )
        if steps >= len(notable):
            raise NoSuchTrace(
                f"there are only {len(notable)} notable traces; "
                "`regnal trace export --list` shows all"
            )
        return notable[-1 - steps]
    if selector.isdecimal() and 0 < int(selector) <= len(traces):
        return traces[int(selector) - 1]
    for trace in traces:
        if selector in (trace.name, trace.id):
            return trace
    raise NoSuchTrace(
        f"there is no trace {selector!r}; `regnal trace export --list` shows all"
    )


def _find_incident_id(spans: Iterable[Span]) -> TraceName:
    for span in spans:
        name = span.attributes.get(semantic_attributes.INCIDENT)
        if isinstance(name, str):
            return name
    return "?"


def _build_clock(journals: Sequence[MemberJournal], progress: Progress) -> Clock:
    clocks = align_clocks(
        build_history(
            journal.directory,
            ALL_RECORDS,
            build_progress_counter(
                progress, f"reading {journal.member}", journal.directory
            ),
        )
        for journal in journals
    )

    def to_unix_nanos(boot: str, at: Instant) -> UnixNanos:
        return round(clocks.to_timestamp(BootTime(boot, at)) * 1e9)

    return to_unix_nanos
