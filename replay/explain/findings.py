"""The results of the cause analysis, with their evidence and their uncertainty."""

from dataclasses import field
from typing import Any, Literal

from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import MemberEvent
lazy from regnal.replay.logs.timeline import TimedLogEvent

type SourceRecord = MemberEvent[object] | TimedLogEvent
"""A journal record or a log line."""


@frozen
class CauseFinding:
    """A cause of an incident, with the evidence for it."""

    code: str
    """The cause code, a key of `causes.CAUSES`."""

    facts: dict[str, Any] = field(default_factory=dict)
    """Supporting values, such as numbers and member names."""

    shown_by: tuple[SourceRecord, ...] = ()
    note: str = ""
    """An additional sentence, such as the diagnosis of a stall."""

    missing: tuple[str, ...] = ()
    """Descriptions of the evidence that would confirm or refine the finding."""

    alternatives: tuple[str, ...] = ()
    """Other cause codes that the evidence does not rule out, the most likely first."""

    certainty: Literal["shown", "probable"] = "shown"
    """`shown` if records prove the cause, `probable` if it is inferred from indirect
    evidence.
    """

    headline: str = ""
    """A sentence that replaces the cause's standard description, or an empty string.
    `{member}` stands for the affected member.
    """

    detail: str = ""
    """A clause that is added to the description, or an empty string."""

    duration: Seconds = 0.0
    """For a failover blocker, how long it prevented a takeover; 0 if unknown."""


@frozen
class CauseAnalysis:
    """The result of the cause analysis for one incident."""

    rule: str
    """Name of the cause rule that applied."""

    root: CauseFinding
    """The cause that started the incident."""

    cause: CauseFinding
    """The cause that determined how long writes were unavailable. It is the root cause
    unless something else delayed the recovery.
    """

    blockers: tuple[CauseFinding, ...]
    """The blockers that prevented or delayed a failover."""

    @property
    def shown_by(self) -> tuple[SourceRecord, ...]:
        """The records that show the causes and the blockers, with repetitions."""
        findings = (self.root, self.cause, *self.blockers)
        return tuple(record for one in findings for record in one.shown_by)
