"""Build the spans of a trace segment, with their names, IDs, parents and links.

IDs are derived from names on which all members agree. A phase's ID is derived from its
trace, member and name, so that other members can link to it. A command's ID is derived
from its message ID.
"""

from collections.abc import Iterable
from typing import NamedTuple

from regnal.events.cloudevents import Reporter
from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Attribute, Span, SpanEvent, SpanId, SpanLink
from regnal.events.spans.state import LinkDraft, SpanDraft, SpanKey, TraceSegment
from regnal.events.tracing import TraceName, root_id, span_id, term_trace, trace_id
from regnal.messages.base import MemberName

_TRACE_PREFIXES: dict[str, str] = {
    "postgres crash": "postgres",
    "primary down": "postgres",
    "fencing": "guard",
    "dcs outage": "store",
    "actor failure": "actor",
    "step down": "demotion",
}
"""Prefix of the trace name for each trace segment type, matching the prefix of its
incident ID.
"""

_FAILURE_ROOTS = (
    "fencing",
    "postgres crash",
    "primary down",
    "postgres hang",
    "dcs outage",
    "stall",
    "actor failure",
)


def member_span_id(
    cluster: str, trace: TraceName, member: MemberName, ordinal: int
) -> SpanId:
    """Return the ID of a member's top-level span in a trace."""
    return span_id(cluster, _member_span_key(trace, member, ordinal))


def trace_of(segment: TraceSegment) -> TraceName:
    if segment.ending is not None:
        return term_trace(segment.ending.revision)
    if segment.incident is not None:
        return segment.incident
    if segment.upgrade is not None:
        return segment.upgrade.trace
    prefix = _TRACE_PREFIXES.get(segment.what, segment.what)
    return "-".join((prefix, *segment.opened_by.split("/")))


def _member_span_key(trace: TraceName, member: MemberName, ordinal: int) -> str:
    return f"{trace}/{member}" if ordinal < 2 else f"{trace}/{member}#{ordinal}"


class SpanBuilder(NamedTuple):
    """A builder for the spans of a trace segment whose trace is known."""

    reporter: Reporter
    segment: TraceSegment

    @property
    def trace(self) -> TraceName:
        return trace_of(self.segment)

    @property
    def is_root(self) -> bool:
        """Return True if this trace segment provides the trace's root span. The root
        comes from the new leader if a term ended, from the member that runs pg_upgrade
        in an upgrade, and otherwise from the only member involved.
        """
        segment, member = self.segment, self.reporter.member
        if segment.ordinal > 1:
            return False
        if segment.ending is not None:
            return segment.ending.leader == member
        if segment.incident is None and segment.upgrade is not None:
            return segment.upgrade.leader == member
        return True

    def spans(self, drafts: Iterable[SpanDraft]) -> list[Span]:
        return [self._span(draft) for draft in drafts]

    def top_level_span(self, phase: str) -> Span:
        """Return the top-level span that covers the trace segment. `phase` is the
        PostgreSQL supervisor's current phase.
        """
        segment, cluster = self.segment, self.reporter.cluster
        error = self._error(phase)
        return Span(
            trace=trace_id(cluster, self.trace),
            span=self._top_level_id,
            parent=None if self.is_root else root_id(cluster, self.trace),
            name=self._name(),
            start=segment.start,
            end=max(segment.last, segment.start),
            scope=self.reporter.scope,
            member=self.reporter.member,
            group=self.reporter.group,
            attributes=self._attributes(),
            events=tuple(
                SpanEvent(m.name, m.at, m.attributes) for m in segment.moments
            ),
            links=tuple(self._links()),
            status="error" if error else "unset",
            status_text=error,
        )

    @property
    def _top_level_id(self) -> SpanId:
        cluster, member = self.reporter.cluster, self.reporter.member
        if self.is_root:
            return root_id(cluster, self.trace)
        return member_span_id(cluster, self.trace, member, self.segment.ordinal)

    def _span(self, draft: SpanDraft) -> Span:
        cluster = self.reporter.cluster
        assert draft.end is not None
        return Span(
            trace=trace_id(cluster, self.trace),
            span=self._id(draft.key),
            parent=self._top_level_id
            if draft.parent is None
            else self._id(draft.parent),
            name=draft.name,
            start=draft.start,
            end=draft.end,
            scope=self.reporter.scope,
            member=self.reporter.member,
            group=self.reporter.group,
            attributes=draft.attributes,
            events=tuple(SpanEvent(m.name, m.at, m.attributes) for m in draft.moments),
            links=tuple(self._link(linked) for linked in draft.links),
            status="error" if draft.status == "error" else "unset",
            status_text=draft.status_text,
        )

    def _id(self, key: SpanKey) -> SpanId:
        cluster, member = self.reporter.cluster, self.reporter.member
        if "/" in key:  # a message ID
            return span_id(cluster, key)
        part = _member_span_key(self.trace, member, self.segment.ordinal)
        return span_id(cluster, f"{part}/{key}")

    def _name(self) -> str:
        ending = self.segment.ending
        if ending is None:
            return self.segment.what
        return (
            self._root_name() if self.is_root else self._member_span_name(ending.former)
        )

    def _root_name(self) -> semantic_attributes.RootName:
        ending, change = self.segment.ending, self.segment.change
        assert ending is not None
        upgrade = self.segment.upgrade
        if upgrade is not None and upgrade.step == "undone":
            return "upgrade undo"
        if self.segment.what == "restore":
            return "restore"
        if change == "planned" or (not change and ending.is_planned):
            return "switchover"
        return "failover averted" if ending.former == ending.leader else "failover"

    def _member_span_name(
        self, former: MemberName
    ) -> semantic_attributes.MemberSpanName:
        segment = self.segment
        match segment.what:
            case "shutdown" | "rebuild" | "reinitialize" as name:
                return name
            case _ if former != self.reporter.member:
                return "follow"
            case _ if segment.started:
                return "rejoin"
        assert segment.ending is not None
        return "hand over" if segment.ending.is_planned else "step down"

    def _attributes(self) -> dict[str, Attribute]:
        segment, ending = self.segment, self.segment.ending
        found: dict[str, Attribute] = {semantic_attributes.INCIDENT: self.trace}
        if ending is not None:
            found |= {
                semantic_attributes.FORMER: ending.former,
                semantic_attributes.REVISION: ending.revision,
            }
            if ending.leader is not None:
                found[semantic_attributes.LEADER] = ending.leader
        elif segment.leader is not None:
            found |= {
                semantic_attributes.LEADER: segment.leader,
                semantic_attributes.REVISION: segment.revision,
            }
        if segment.change:
            found[semantic_attributes.CHANGE] = segment.change
        if segment.dropped:
            found[semantic_attributes.DROPPED] = segment.dropped
        return found | segment.attributes

    def _error(self, phase: str) -> str:
        segment = self.segment
        if segment.error:
            return segment.error
        if segment.ending is None:
            seen = segment.attributes.get(semantic_attributes.REASON_TEXT, segment.what)
            return str(seen) if segment.what in _FAILURE_ROOTS else ""
        if self.is_root and phase != "primary":
            return "the new leader did not start to accept writes"
        return ""

    def _links(self) -> Iterable[SpanLink]:
        segment, cluster = self.segment, self.reporter.cluster
        for name in segment.includes:
            attributes: dict[str, Attribute] = {semantic_attributes.LINK: "includes"}
            yield SpanLink(trace_id(cluster, name), root_id(cluster, name), attributes)
        ending = segment.ending
        if ending is not None and not self.is_root and ending.leader is not None:
            yield self._link(
                LinkDraft(member=ending.leader, phase="elect", why="leader_elected")
            )

    def _link(self, linked: LinkDraft) -> SpanLink:
        """Return a link to a phase, or to the top-level span, of another member's first
        trace segment in this trace.
        """
        cluster, trace = self.reporter.cluster, self.trace
        part = _member_span_key(trace, linked.member, 1)
        name = f"{part}/{linked.phase}" if linked.phase else part
        return SpanLink(
            trace_id(cluster, trace),
            span_id(cluster, name),
            {semantic_attributes.LINK: linked.why},
        )
