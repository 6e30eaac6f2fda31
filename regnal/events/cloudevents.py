"""The envelope of a public event, in the JSON format of CloudEvents 1.0.

Events with the same `source` and `id` are duplicates. A subscriber may ignore the
second one, even if it comes from another member.
"""

from typing import Any, Literal, NamedTuple
from urllib.parse import quote

from pydantic import (
    BaseModel,
    ConfigDict,
    SerializerFunctionWrapHandler,
    model_serializer,
)
from pydantic_core import to_json

from regnal.events.base import Event, schema_urn, type_of
from regnal.events.tracing import TraceName, root_id, trace_id, traceparent
from regnal.messages.base import WallTime
from regnal.messages.identity import MemberIdentity

SPECVERSION: Literal["1.0"] = "1.0"

CONTENT_TYPE = "application/cloudevents+json"


class EventDraft(NamedTuple):
    event: Event
    identity: str | None = None
    """The identity on which all reporting members agree. If None, only one member
    reports the event, and its ID is derived from the message ID.
    """

    trace: TraceName | None = None
    """The event's trace. If None, the trace of the newest unsettled incident is used,
    or else that of the message.
    """


class CloudEvent(BaseModel):
    """An event as it is transmitted, with its payload in `data`. Parsing preserves
    unknown attributes, so that the event can be forwarded.
    """

    model_config = ConfigDict(frozen=True, extra="allow", use_attribute_docstrings=True)

    specversion: Literal["1.0"] = SPECVERSION
    id: str
    source: str
    """`/regnal/SCOPE` for a cluster-wide event, or `/regnal/SCOPE/MEMBER` for an event
    that only one member reports. For a Citus group, SCOPE ends in `%2FGROUP`.
    """

    type: str
    """The event type, in the form `regnal.NAME.vVERSION`."""

    time: WallTime
    """The time of the event, according to the reporting member's clock."""

    subject: str
    """The member that the event concerns."""

    datacontenttype: str = "application/json"
    dataschema: str
    traceparent: str
    """The W3C trace context. All events of one incident have the same value, whose
    parent is the incident's root span.
    """

    reporter: str
    """The member that reported the event."""

    journalid: str
    """ID of the message in the reporting member's journal from which the event was
    derived.
    """

    citusgroup: int | None = None
    """The Citus group of the reporting member. It is absent without Citus."""

    data: dict[str, Any]

    @model_serializer(mode="wrap")
    def _omit_absent_group(self, serialize: SerializerFunctionWrapHandler):  # type: ignore[no-untyped-def]  # a return type would replace the JSON schema
        fields = serialize(self)
        if self.citusgroup is None:
            fields.pop("citusgroup", None)
        return fields

    @property
    def key(self) -> str:
        """Return the key by which duplicate events are detected."""
        return f"{self.source}#{self.id}"

    def json_bytes(self) -> bytes:
        return to_json(self, inf_nan_mode="strings")


Reporter = MemberIdentity
"""The member that reports an event, and its cluster."""


class EventOrigin(NamedTuple):
    """ID and time of the journal message from which an event is derived."""

    journal_id: str
    time: WallTime


def cloud_event(
    event: Event,
    identity: str,
    reporter: Reporter,
    origin: EventOrigin,
    trace: TraceName,
) -> CloudEvent:
    """Wrap an event in a CloudEvent. `identity` must be unique among events with the
    same name and source.
    """
    cluster, member = reporter.cluster, reporter.member
    event_type = type(event)
    source = f"/regnal/{quote(cluster, safe='')}"
    if not event_type.of_cluster:
        source += f"/{quote(member, safe='')}"
    event_id = f"{event_type.name}/{identity}"
    return CloudEvent(
        id=event_id,
        source=source,
        type=type_of(event_type),
        time=origin.time,
        subject=event.subject_member() or member,
        dataschema=schema_urn(event_type),
        traceparent=traceparent(trace_id(cluster, trace), root_id(cluster, trace)),
        reporter=member,
        journalid=origin.journal_id,
        citusgroup=reporter.group,
        data=event.model_dump(mode="json"),
    )
