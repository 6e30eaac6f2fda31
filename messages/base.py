"""Base classes and type aliases for all messages.

A message is an immutable value. Its base class determines its category:

- An observation is a fact from outside the daemon.
- A command is a request for a bridge to perform I/O.
- An outcome is the result of a command.
- A decision is a conclusion that an actor reached.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal, NamedTuple, TypeAlias

from pydantic import BaseModel, ConfigDict

MemberName: TypeAlias = str
"""The name of one PostgreSQL server and its daemon, unique in the cluster."""

Seconds: TypeAlias = float
"""A duration."""

Instant: TypeAlias = float
"""A reading, in seconds, of the host's monotonic clock, which also advances during
suspend.

Instants are comparable only within the same boot of the same host.
"""

WallTime: TypeAlias = str
"""An ISO 8601 timestamp with a time zone, for display and for other hosts. Rules
compare it only if a user supplied it, as in a schedule.
"""

LSN: TypeAlias = int
"""A byte position in the write-ahead log."""

Timeline: TypeAlias = int
"""A PostgreSQL timeline ID. Every promotion starts a new timeline."""

Bytes: TypeAlias = int

JsonText: TypeAlias = str
"""A JSON document that is stored verbatim as text."""

RequestId: TypeAlias = str
"""Identifier of an external request, valid until the response is sent."""


def format_lsn(lsn: LSN) -> str:
    """Format an LSN as PostgreSQL does, for example `0/5000148`."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


class LogLine(NamedTuple):
    """A log message and its level."""

    level: Literal["debug", "info", "warning", "error"]
    text: str


class Value(BaseModel):
    """An immutable value that is part of one or more messages.

    Infinity and NaN are serialized as strings, so that the JSON can be parsed again.
    """

    model_config = ConfigDict(
        frozen=True, extra="forbid", defer_build=True, ser_json_inf_nan="strings"
    )

    def __eq__(self, other: object) -> bool:
        """Compare the class and the fields, including extra fields.

        This is faster than pydantic's comparison, which also handles generic models and private
        attributes. A subclass must use neither of those, nor `cached_property`.
        """
        if type(other) is not type(self):
            return NotImplemented
        return self is other or (
            self.__dict__ == other.__dict__
            and self.__pydantic_extra__ == other.__pydantic_extra__
        )


class Message(Value):
    """Base class of everything that actors and bridges exchange.

    Every concrete message has a `kind` field with a single literal value. The journal
    stores that value, so it must never change.
    """

    version: ClassVar[int] = 1
    """Schema version. A change to the fields requires the next number and an upcaster,
    which converts older journal records.
    """

    routine: ClassVar[bool] = False
    """True if an idle member emits this message repeatedly. The journal coalesces a run
    of equivalent routine messages and keeps only the last. An actor's state may
    therefore depend on the last message of a run, but never on their number.
    """

    report_template: ClassVar[str | None] = None
    """Short description for incident reports, with field names in braces. If None,
    reports show the kind and the simple fields.
    """

    volatile_fields: ClassVar[frozenset[str]] = frozenset()
    """Fields that are ignored when routine messages are compared for coalescing. A
    dotted path selects a nested field, and `*` selects every element of a tuple:
    `view.members.*.hlc`.
    """

    def log_lines(self) -> Iterable[LogLine]:
        """Return the lines to log when this message is emitted. The default is none."""
        return ()


class Observation(Message):
    """A fact from outside the daemon. Only bridges emit observations."""


class Outcome(Message):
    """The result of a command, emitted only by the bridge that executed the command."""


class Decision(Message):
    """A conclusion of an actor, emitted for other actors and for readers of the
    journal.
    """


class Command(Message):
    """A request for a bridge to perform an action. Commands have imperative names."""

    decides_who_writes: ClassVar[bool] = False
    """True if the command can change which member accepts writes. The step that emits
    it is flushed to disk before the command is sent.
    """

    is_noticed: ClassVar[bool] = True
    """True if the command has an effect outside the daemon. The step that emits it is
    written to the journal before the command is sent.
    """


def kind_of(message_type: type[Message]) -> str:
    """Return the permanent name under which the journal stores a message type."""
    kind: str = message_type.model_fields["kind"].default
    return kind
