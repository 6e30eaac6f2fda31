"""The base class of public events. docs/events.md states the compatibility guarantees.

An event reports something on which a subscriber may act. Unlike those of internal
messages, its name and schema are stable: within a version, fields are only added, and
enumerated text fields can only gain values.
"""

from typing import ClassVar, TypeAlias

from pydantic import BaseModel, ConfigDict, field_validator

from regnal.messages.base import MemberName

EventName: TypeAlias = str
"""An event name, such as `leader.elected`. The CloudEvent type adds a prefix and the
version.
"""

TYPE_PREFIX = "regnal."


class Event(BaseModel):
    """The payload of an event.

    Parsing ignores unknown fields, so that an old subscriber can read events from a
    newer member.
    """

    model_config = ConfigDict(
        frozen=True,
        extra="ignore",
        defer_build=True,
        use_attribute_docstrings=True,
        ser_json_inf_nan="strings",
    )

    name: ClassVar[EventName]

    version: ClassVar[int] = 1
    """Schema version. An incompatible change gets the next number and becomes a
    separate event type, which is published alongside the old one.
    """

    of_cluster: ClassVar[bool] = False
    """True if every member that observes the event publishes it with the same ID, so
    that it is delivered even if some members cannot publish.
    """

    @field_validator("*")
    @classmethod
    def _round_to_milliseconds(cls, value: object) -> object:
        """Round the durations, which are the only fractional values in events."""
        return round(value, 3) if isinstance(value, float) else value

    def subject_member(self) -> MemberName | None:
        """Return the member that the event concerns, or None if it concerns the
        reporting member or the whole cluster.
        """
        return None


def type_of(event_type: type[Event]) -> str:
    """Return the CloudEvents type of an event class, such as
    `regnal.leader.elected.v1`.
    """
    return f"{TYPE_PREFIX}{event_type.name}.v{event_type.version}"


def schema_urn(event_type: type[Event]) -> str:
    """Return the URN that identifies the event's schema in docs/asyncapi.json."""
    return f"urn:regnal:event:{event_type.name}:{event_type.version}"
