"""The point at which a recording stops being valid for a what-if run, such as the first
command without a recorded result.
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple, TypeAlias

from regnal.journal.paths import RecordNumber
from regnal.messages.base import Message, kind_of
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import frozen
from regnal.messages.probes import ProbePeers
from regnal.replay.evidence.evidence import Timestamp

EndReason: TypeAlias = Literal[
    "acts",
    "does_not_act",
    "acts_otherwise",
    "hears_of_it",
    "is_down",
    "recording",
    "inexact",
]

OWN_COMMAND_REASONS: tuple[EndReason, ...] = ("acts", "does_not_act", "acts_otherwise")
"""The reasons which mean that the member's own commands departed from the recording."""


@frozen
class DivergencePoint:
    """The point at which a member's recording stops being valid for the what-if run,
    and the reason.
    """

    timestamp: Timestamp
    record: RecordNumber
    """The last valid record of the member's journal, or 0 if there is none."""

    why: EndReason
    command: str | None
    """The kind of the command that ended the run, or None if no command of this member
    did.
    """

    text: str


class UnrecordedCommand(NamedTuple):
    """A command of the what-if run that has no recorded result."""

    command: Message
    end: DivergencePoint
    """The point at which the what-if run ends, unless the recording contains the same
    command slightly later.
    """


def build_provisional_end(
    message: Message,
    omitted: Sequence[Envelope[Message]],
    timestamp: Timestamp,
    record: RecordNumber,
) -> UnrecordedCommand:
    """Return the provisional end of the run for a command that has no recorded result.

    `omitted` contains the messages that the same step emitted in the recording but not
    in the what-if run.
    """
    kind = kind_of(type(message))
    why: EndReason = "acts"
    text = f"{kind} is not in the recording, so its result is unknown"
    if any(type(envelope.message) is type(message) for envelope in omitted):
        why = "acts_otherwise"
        text = f"{kind} differs from the recorded command, so the recorded result does not apply"
    elif isinstance(message, ProbePeers):
        text += "; not every probed member has a journal of that time"
    return UnrecordedCommand(
        message, DivergencePoint(timestamp, record, why, kind, text)
    )


def build_omitted_command_end(
    message: Message, timestamp: Timestamp, record: RecordNumber
) -> DivergencePoint:
    """Return the end of the run for a recorded command that the what-if run does not
    emit.
    """
    kind = kind_of(type(message))
    text = f"{kind} is not issued, so its recorded effects would not occur"
    return DivergencePoint(timestamp, record, "does_not_act", kind, text)
