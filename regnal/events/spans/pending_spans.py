"""Operations on a trace segment, a period of activity on one member from the first
symptom until recovery.

A trace segment holds its spans until their trace is known. A crash that ends a
leadership term belongs to the trace that all members share, whereas any other crash
gets its own trace.
"""

from collections.abc import Iterator

from regnal.events.spans import semantic_attributes
from regnal.events.spans.commands import Attributes, CommandResult
from regnal.events.spans.semantic_attributes import RootName
from regnal.events.spans.span import UnixNanos
from regnal.events.spans.state import (
    MAXIMUM_OWNERS,
    MAXIMUM_SPAN_EVENTS,
    MAXIMUM_SPANS,
    LinkDraft,
    SpanDraft,
    SpanEventDraft,
    SpanKey,
    TraceSegment,
)
from regnal.messages.envelope import MessageId

_RANKS = {name: rank for rank, name in enumerate(semantic_attributes.ROOTS)}


def reclassify(segment: TraceSegment, what: RootName) -> None:
    """Reclassify the trace segment as `what` if that is more significant than its
    current type.
    """
    if _RANKS[what] < _RANKS[segment.what]:
        segment.what = what


def add_event(
    segment: TraceSegment,
    name: str,
    at: UnixNanos,
    attributes: Attributes | None = None,
) -> None:
    """Add an instantaneous span event to the trace segment, unless it has reached its
    limit.
    """
    segment.last = max(segment.last, at)
    if len(segment.moments) < MAXIMUM_SPAN_EVENTS:
        segment.moments.append(
            SpanEventDraft(name=name, at=at, attributes=attributes or {})
        )


def start_span(segment: TraceSegment, draft: SpanDraft) -> None:
    """Open a span, unless it already exists. Spans beyond the limit are only counted."""
    if any(known.key == draft.key for known in (*segment.open, *segment.ended)):
        return
    if segment.count >= MAXIMUM_SPANS:
        segment.dropped += 1
        return
    segment.count += 1
    segment.last = max(segment.last, draft.start)
    segment.open.append(draft)


def start_phase(
    segment: TraceSegment,
    name: semantic_attributes.PhaseName,
    start: UnixNanos,
    attributes: Attributes,
    links: list[LinkDraft] | None = None,
    parent: SpanKey | None = None,
) -> None:
    """Open the span for a phase. Repeated phases get numbered keys."""
    count = segment.names.get(name, 0) + 1
    segment.names[name] = count
    key = name if count == 1 else f"{name}#{count}"
    start_span(
        segment,
        SpanDraft(
            key=key,
            name=name,
            parent=parent,
            start=start,
            attributes=attributes,
            links=links or [],
        ),
    )


def find_span(segment: TraceSegment, key: SpanKey | None) -> SpanDraft | None:
    """Return the open span with this key, or None."""
    return next((one for one in segment.open if one.key == key), None)


def find_phase(
    segment: TraceSegment, *names: semantic_attributes.PhaseName
) -> SpanDraft | None:
    """Return the newest open phase that has one of these names, or None."""
    return next(
        (one for one in reversed(segment.open) if not one.kind and one.name in names),
        None,
    )


def end_span(
    segment: TraceSegment, draft: SpanDraft, at: UnixNanos, result: CommandResult
) -> None:
    """End a span, and move its open children to its parent."""
    draft.end = max(at, draft.start)
    draft.attributes |= result.attributes
    if result.error:
        draft.status, draft.status_text = "error", result.text
    for other in segment.open:
        if other.parent == draft.key:
            other.parent = draft.parent
    segment.open.remove(draft)
    segment.ended.append(draft)
    segment.last = max(segment.last, draft.end)


def remove_since(segment: TraceSegment, since: UnixNanos) -> list[SpanDraft]:
    """Remove and return the ended spans that started after `since`, and shorten the trace
    segment to what remains.
    """
    late = [one for one in segment.ended if one.start > since]
    segment.ended = [one for one in segment.ended if one.start <= since]
    if not segment.open:
        ends = (one.end or one.start for one in segment.ended)
        segment.last = max([segment.start, *ends, *(one.at for one in segment.moments)])
    return late


def end_all(segment: TraceSegment, result: CommandResult) -> None:
    """End all open spans at the time of the trace segment's last activity."""
    for draft in tuple(reversed(segment.open)):
        end_span(segment, draft, segment.last, result)


def assign_message(
    segment: TraceSegment, message: MessageId, key: SpanKey | None
) -> None:
    """Assign a message to a span, so that the messages it causes belong to that span
    too.
    """
    if key is None:
        return
    segment.owners[message] = key
    while len(segment.owners) > MAXIMUM_OWNERS:
        del segment.owners[next(iter(segment.owners))]


def owning_span(segment: TraceSegment, cause: MessageId | None) -> SpanKey | None:
    """Return the key of the open span to which `cause` belongs, or None for the trace
    segment's top-level span.
    """
    key = segment.owners.get(cause) if cause is not None else None
    return next(iter(_open_ancestors(segment, key)), None)


def _open_ancestors(segment: TraceSegment, key: SpanKey | None) -> Iterator[SpanKey]:
    """Yield the keys of the span and its ancestors that are still open, innermost
    first.
    """
    parents = {one.key: one.parent for one in (*segment.ended, *segment.open)}
    is_open = {one.key for one in segment.open}
    seen: set[SpanKey] = set()
    while key is not None and key not in seen:
        seen.add(key)
        if key in is_open:
            yield key
        key = parents.get(key)
