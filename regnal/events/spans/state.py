"""The state that the tracer carries from one journal record to the next.

The state is JSON-serializable and bounded. An incident's spans beyond `MAXIMUM_SPANS`
are counted but not stored.
"""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field, field_serializer, model_validator

from regnal.actors.facts import Facts
from regnal.events.spans.semantic_attributes import RootName
from regnal.events.spans.span import Attribute, UnixNanos
from regnal.messages.base import Instant, MemberName
from regnal.messages.envelope import MessageId, PartName
from regnal.messages.terms import TermTracker
from regnal.messages.upgrade import UpgradeStep

MAXIMUM_SPANS = 400
MAXIMUM_SPAN_EVENTS = 60
MAXIMUM_OWNERS = 400
MAXIMUM_TRACES = 50
"""Size limits. Beyond them, the oldest owners and traces are discarded, and new spans
and span events are omitted.
"""

NO_FACTS = Facts(member="")

SpanKey = str
"""Identifier of a span within a trace segment. It is a phase name (`elect`, `elect#2`)
or the ID of the message that started the span.
"""


class _StoredModel(BaseModel):
    model_config = ConfigDict(extra="ignore", ser_json_inf_nan="strings")


class SpanEventDraft(_StoredModel):
    """An instantaneous event within a span."""

    name: str
    at: UnixNanos
    attributes: dict[str, Attribute] = {}


class LinkDraft(_StoredModel):
    """A link to a phase of another member in the same trace."""

    member: MemberName
    phase: str
    """The name of the linked phase, or an empty string for that member's top-level
    span.
    """

    why: str


class SpanDraft(_StoredModel):
    """A span that is open, or has ended but is not exported yet."""

    key: SpanKey
    name: str
    kind: str = ""
    """The `kind` of the span's command or intent, or an empty string for a phase."""

    parent: SpanKey | None = None
    """Key of the parent span, or None for the trace segment's top-level span."""

    start: UnixNanos
    end: UnixNanos | None = None
    attributes: dict[str, Attribute] = {}
    moments: list[SpanEventDraft] = []
    links: list[LinkDraft] = []
    status: str = "unset"
    status_text: str = ""


class TermEnd(_StoredModel):
    """The end of a leadership term."""

    revision: str
    former: MemberName
    at: UnixNanos
    leader: MemberName | None = None
    """The new leader, or None if there is none yet."""

    is_planned: bool = False


class TracedUpgrade(_StoredModel):
    """A major version upgrade, whose trace all members share."""

    trace: str
    leader: MemberName
    """The member that runs pg_upgrade, and reports the root span."""

    step: UpgradeStep
    stops_the_leader: bool


class TraceSegment(_StoredModel):
    """A period of activity on one member, from the first symptom until recovery."""

    opened_by: MessageId
    what: RootName
    start: UnixNanos
    last: UnixNanos
    """Time of the trace segment's most recent activity."""

    anchor: Instant
    anchor_wall: UnixNanos
    """The wall clock time of the instant `anchor`. Times within a trace segment are
    monotonic offsets from this pair, so clock steps do not affect them.
    """

    incident: str | None = None
    """ID of the incident, if it affects only this member."""

    includes: list[str] = []
    """Earlier incidents that were merged into this trace segment's incident."""

    ending: TermEnd | None = None
    """The end of a term, if one occurred. The trace segment then belongs to the trace
    that all members share.
    """

    upgrade: TracedUpgrade | None = None
    """The upgrade to which the trace segment belongs, or None if there is none."""

    has_request: bool = False
    """True if a switchover or failover was requested."""

    change: str = ""
    """The incident's type of leader change: `planned`, `manual`, `automatic` or `none`."""

    leader: MemberName | None = None
    revision: str = ""
    """Revision of the key that `leader` held when the trace segment started. Empty if
    no leader was known.
    """

    was_leader: bool = False
    started: bool = False
    """True if the daemon started during the trace segment."""

    gone_at: UnixNanos | None = None
    """The time at which the leader key disappeared, or None if it exists."""

    is_hanging: bool = False
    """True until the primary whose hang opened the incident responds again."""

    awaits_stream: bool = False
    """True if the local standby has not resumed streaming yet."""

    attributes: dict[str, Attribute] = {}
    moments: list[SpanEventDraft] = []
    error: str = ""
    open: list[SpanDraft] = []
    ended: list[SpanDraft] = []
    """Finished spans that are held until their trace is known."""

    owners: dict[MessageId, SpanKey] = {}
    """The span of each message. Messages that it causes belong to the same span."""

    names: dict[str, int] = {}
    """Number of phases so far with each name."""

    count: int = 0
    dropped: int = 0
    ordinal: int = 0
    """Position of this trace segment among the member's trace segments in the same
    trace, starting at 1. 0 while the trace is unknown.
    """


class FiredRule(_StoredModel):
    """The rule that fired last, and the IDs of the messages that it emitted."""

    actor: PartName
    rule: str = ""
    said: list[MessageId] = []
    candidates: list[str] = []


class TracerState(_StoredModel):
    """The tracer's complete state for one journal."""

    boot: str = ""
    facts: Facts = NO_FACTS
    """The facts accumulated since the daemon started, up to the previous message."""

    is_down: bool = False
    """True if the daemon shut down cleanly and has not started since."""

    reigns: TermTracker = TermTracker()
    request: str | None = None
    """The last observed revision of the `failover` key, or None if there was none."""

    upgrade: TracedUpgrade | None = None
    """The last observed upgrade record, or None if there was none."""

    rule: FiredRule | None = None
    episode: TraceSegment | None = None
    """The open trace segment, or None if there is none."""

    told: dict[str, int] = Field(default_factory=dict)
    """Number of this member's trace segments in each recent trace."""

    @field_serializer("facts")
    def _serialize_facts(self, facts: Facts) -> dict[str, Any]:
        return {
            "member": "",
            "phase": facts.phase,
            "store_lost_at": facts.store_lost_at,
        }

    @model_validator(mode="before")
    @classmethod
    def _upgrade(cls, stored: Any) -> Any:
        """Convert state from release 0.2.0 and earlier, which stored the fields of
        `facts` and `reigns` at the top level.
        """
        if not isinstance(stored, dict):
            return stored
        upgraded: dict[str, Any] = {}
        if stored.keys() & {"phase", "store_lost"}:
            upgraded["facts"] = {
                "member": "",
                "phase": stored.get("phase", "unknown"),
                "store_lost_at": 0.0 if stored.get("store_lost") else None,
            }
        if isinstance(stored.get("reign"), dict):
            key = dict(stored["reign"])
            key["name"] = key.pop("leader", None)
            names = stored.keys() & {"is_led", "key_at", "gone_at", "past"}
            upgraded["reigns"] = {"key": key, **{name: stored[name] for name in names}}
        return stored | upgraded
