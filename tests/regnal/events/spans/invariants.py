"""Invariants that hold for the spans of any journal."""

from collections import defaultdict
from collections.abc import Iterable

from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Span, SpanId
from regnal.events.tracing import root_id


def find_violations(spans: Iterable[Span]) -> list[str]:
    """Return one message for each violated invariant."""
    by_trace: dict[str, list[Span]] = defaultdict(list)
    for span in spans:
        by_trace[span.trace].append(span)
    return [
        violation
        for trace_spans in by_trace.values()
        for violation in _trace_violations(trace_spans)
    ]


def _trace_violations(spans: list[Span]) -> list[str]:
    found = []
    by_id: dict[SpanId, Span] = {}
    names = {str(s.attributes.get(semantic_attributes.INCIDENT)) for s in spans} - {
        "None"
    }
    roots = {root_id(span.scope, name) for span in spans[:1] for name in names}
    for span in spans:
        if span.span in by_id:
            found.append(f"{span.name} of {span.member} has the id of another span")
        by_id[span.span] = span
        if span.end < span.start:
            found.append(f"{span.name} ends before it begins")
    for span in spans:
        parent = by_id.get(span.parent or "")
        if span.parent is None or parent is None:
            if span.parent is not None and span.parent not in roots:
                found.append(f"the parent of {span.name} is unknown")
            continue
        if semantic_attributes.INCIDENT in span.attributes:
            continue  # a later span of the same member in this incident
        is_within = parent.start <= span.start and span.end <= parent.end
        if parent.member == span.member and not is_within:
            found.append(f"{span.name} is not within {parent.name}")
    if sum(span.parent is None for span in spans) > 1:
        found.append(f"{names} has several roots")
    return found
