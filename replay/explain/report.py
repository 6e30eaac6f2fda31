"""The data model of an incident report (a `Story`).

The text, Markdown, HTML and JSON reports are all rendered from it. These classes define
the JSON schema (`regnal explain --schema`, docs/schemas/story.json). Times are Unix
times on the axis common to all members. A member's `clock_ahead` gives the skew of its
own wall clock.
"""

from typing import Any, ClassVar, Literal

from pydantic import BaseModel, ConfigDict

from regnal.messages.base import LSN, Bytes, MemberName, Seconds, Timeline
from regnal.messages.incidents import OutageAccuracy
from regnal.messages.reasons import Reason
from regnal.messages.settings import COORDINATOR_GROUP

REPORT_FORMAT = 1
"""Version of the JSON format. Adding a field does not change it."""

Timestamp = float
"""Unix time in seconds."""


class ReportPart(BaseModel):
    """Base class of the immutable parts of a report."""

    model_config: ClassVar[ConfigDict] = ConfigDict(frozen=True, extra="forbid")


class Reference(ReportPart):
    """The location of a journal record. Print record N with `regnal journal show
    --after N-1 -n 1`.
    """

    member: MemberName
    record: int
    log: str = ""
    """The name of the log file if the source is a log; `record` is then a line number."""


class Proof(ReportPart):
    """A recorded event that is evidence for the cause."""

    moment: Timestamp
    member: MemberName
    text: str
    at: Reference


class Verdict(ReportPart):
    """The one-sentence conclusion about an incident, with its causes and evidence."""

    sentence: str
    cause: str
    """The published code of the cause that determined the outcome."""

    root: str
    """The code of the cause that started the incident.

    It equals `cause` unless something else determined the outcome, such as a failover
    blocker.
    """

    hindrances: tuple[str, ...]
    """Codes of the blockers that prevented or delayed a failover."""

    certainty: Literal["shown", "probable", "unknown"] = "shown"
    """The certainty of `root`.

    `shown` means that records prove it. `probable` means that it best fits the indirect
    evidence; see `missing` and `alternatives`.
    """

    rule: str
    """Name of the cause rule that applied."""

    facts: dict[str, Any]
    """The values on which the rule based its finding."""

    proofs: tuple[Proof, ...]
    note: str
    """An additional sentence, such as the diagnosis of a stall, or an empty string."""

    missing: tuple[str, ...]
    """Descriptions of the evidence that would confirm or refine the verdict."""

    alternatives: tuple[str, ...]
    """Other cause codes that the journals do not rule out."""

    remedy: str


class Author(ReportPart):
    """The origin of the request that caused the incident."""

    what: str
    """The requested action: `switchover`, `failover`, `restart`, `shutdown`, `upgrade` or
    `restore`.
    """

    address: str | None
    """The client's address, or None if the request came from a signal or a DCS key."""

    username: str | None
    user_agent: str | None
    through: MemberName
    """The member that received the request."""


class Outage(ReportPart):
    """The period in which no commit was acknowledged."""

    since: Timestamp
    until: Timestamp | None
    """Time at which commits completed again, or None if the outage lasts to the end of the
    journals.
    """

    seconds: Seconds
    certainty: Literal["measured", "at_most", "at_least"]
    how: str
    """A description of the evidence for the start and the end of the outage."""

    longest: Seconds | None = None
    """An upper bound in addition to the lower bound `seconds`, or None if there is none."""

    is_approximate: bool = False
    """True if the start or the end is from a log that has only whole seconds, or if only
    polling shows both.
    """

    excludes_promotion: bool = False
    """True if the period ends where the promotion began, so that writes resumed later."""

    excludes_shutdown: bool = False
    """True if an upper bound begins where the standbys lost their streams. A shutdown stops
    writes at its start, and ends the streams last.
    """

    excludes_open_sessions: bool = False
    """True if PostgreSQL hung or refused new clients, and nothing shows that sessions that were
    already open stopped writing too.
    """

    is_unconfirmed: bool = False
    """True if only a free leader key indicates the outage. The former primary may have
    kept accepting writes without the key.
    """

    standby_wait: Seconds | None = None
    """The part of the outage in which a running primary's commits waited for a synchronous
    standby. None if that was under a second or is not recorded.
    """

    prior_wait: Seconds | None = None
    """Further time before `since` in which commits waited. Always None: `seconds` includes it."""

    commit_wait: Seconds | None = None
    """Further time after `until` in which commits waited. Always None: `seconds` includes it."""

    commits_still_wait: bool = False
    """True if no journal shows the end of the wait for the first synchronous standby."""

    stalled_since: Timestamp | None = None
    """Time before `since` from which the daemon did not run, if nothing shows that PostgreSQL
    kept working meanwhile. Otherwise it is None.
    """

    @property
    def accuracy(self) -> OutageAccuracy:
        is_rounded = self.is_approximate and self.certainty == "measured"
        return "approximate" if is_rounded else self.certainty


class Loss(ReportPart):
    """The data loss: WAL that the former leader had and the new leader lacks."""

    wal_bytes: Bytes | None
    """Amount of lost WAL in bytes, or None if it is unknown."""

    certainty: Literal["measured", "at_most", "at_least", "unknown"]
    transactions: int | None
    """Number of commit records in the lost WAL, or None if they were not counted."""

    acknowledged: int | None
    """Number of lost commits that had been acknowledged to clients, or None if it is
    unknown. Sessions that override `synchronous_commit` or cancel their wait are not counted.
    """

    is_unprotected: bool = False
    """True if synchronous mode was on but the lost commits waited for no standby."""

    because: tuple[str, ...] = ()
    """Cause codes that explain why the new leader lacked WAL that another member had."""

    former_end: LSN | None
    switch: LSN | None
    sentence: str


PhaseCode = Literal[
    "detection",
    "shutdown",
    "upgrade",
    "recovery",
    "inspection",
    "stopped",
    "swap",
    "startup",
    "decision",
    "promotion",
    "commit_wait",
    "clients_back",
]


POLLED = ", as polled"
"""The ending of the description of a phase whose end an observer saw up to a poll late."""


class Phase(ReportPart):
    """One phase of an outage."""

    code: PhaseCode
    began: Timestamp
    seconds: Seconds
    what: str
    """A description of what happened during the phase."""

    @property
    def label(self) -> str:
        # The phase `clients_back` ends when a standby streams, and commits may wait longer.
        # The phase `startup` includes any wait before the start, such as for the DCS.
        labels = {"clients_back": "replication", "startup": "restart"}
        return labels.get(self.code, self.code.replace("_", " "))


class Candidate(ReportPart):
    """A failover candidate, with the reason why it was chosen or rejected."""

    member: MemberName
    judged_by: MemberName
    moment: Timestamp
    verdict: Reason
    sentence: str
    position: LSN | None
    timeline: Timeline | None
    taken: bool


class StepTold(ReportPart):
    """One of the key events that summarize an incident."""

    moment: Timestamp
    member: MemberName
    text: str


class Link(ReportPart):
    """A message or decision in the causal chain, or in one member's history of the
    incident.
    """

    moment: Timestamp
    member: MemberName
    part: str
    """The actor that made the decision, or the component that emitted the message."""

    what: str
    """The name of the rule that fired, or the message type."""

    is_decision: bool
    heard: str | None
    """For a decision, the type of the message that triggered it."""

    facts: dict[str, Any]
    said: tuple[str, ...]
    """For a decision, the types of the messages that it emitted."""

    text: str
    """A human-readable description."""

    at: Reference


class View(ReportPart):
    """One member's observations and decisions during the incident."""

    member: MemberName
    role: Literal["former_leader", "new_leader", "other"]
    has_journal: bool
    moments: tuple[Link, ...]


class Advice(ReportPart):
    """A setting that would have made the incident shorter or safer."""

    setting: str
    """The name of the setting, such as `ttl`, or an empty string."""

    now: str
    """The value at the time of the incident, or an empty string."""

    try_: str
    """The suggested value, or an empty string."""

    gain: str
    """The benefit of the suggested value, and its cost."""


class State(ReportPart):
    """An interval in a timeline bar during which the state did not change."""

    state: str
    since: Timestamp
    until: Timestamp
    at: Reference


class Lane(ReportPart):
    """A timeline bar that shows one aspect of a member's state over time."""

    name: Literal["daemon", "role", "lease", "postgres", "writable", "store"]
    states: tuple[State, ...]


class MemberTold(ReportPart):
    """A cluster member, with its software versions, clock skew and timeline bars."""

    member: MemberName
    has_journal: bool
    versions: dict[str, str]
    clock_ahead: Seconds | None
    """Seconds by which the member's wall clock is ahead of the others, or None if that
    is negligible.
    """

    lanes: tuple[Lane, ...]


class Event(ReportPart):
    """A decision or a message, shown as a point on the timeline."""

    id: str
    """The message ID. For a decision, the actor's name and the ID of the message that
    it handled.
    """

    moment: Timestamp
    member: MemberName
    part: str
    what: str
    is_decision: bool
    cause: str | None
    """The `id` of the event that caused this one. The timeline draws an arrow from that
    event.
    """

    facts: dict[str, Any]
    text: str
    at: Reference


class EpisodeTold(ReportPart):
    """A minor event that occurred during the incident."""

    kind: str
    began: Timestamp
    ended: Timestamp
    members: tuple[MemberName, ...]
    text: str
    is_concurrent_fault: bool = False
    """True for a fault during the write outage that the causes of the verdict do not describe."""


class IncidentTold(ReportPart):
    """The summary of an incident, as shown in the incident list."""

    name: str
    kind: str
    weight: Literal["outage", "degraded", "notice"]
    began: Timestamp
    ended: Timestamp
    member: MemberName
    successor: MemberName | None
    cause: str
    sentence: str
    outage: Seconds | None
    """Duration of the write outage, or None if there was none."""

    acknowledged_by: str | None
    """The user who acknowledged the incident, or None if it was not acknowledged."""

    recorded_as: tuple[str, ...] = ()
    """The IDs under which members recorded the incident (`regnalctl incidents`)."""

    outage_began: Timestamp | None = None
    """The time at which writes stopped, or None if `outage` is None."""

    outage_accuracy: OutageAccuracy | None = None
    has_caveats: bool = False
    """True if `outage` is misleading without the reservations in `sentence`."""

    commit_wait: Seconds | None = None
    """Further time after `outage` in which commits waited. Always None: `outage` includes it."""

    group: int | None = None
    """The Citus group, or None if the cluster does not use Citus."""


class CoordinatorReaction(ReportPart):
    """The reaction of the coordinator of a Citus cluster to the outage of a worker group."""

    sentence: str
    """The effect on the coordinator's clients, or the reason why it is unknown."""

    steps: tuple[StepTold, ...]
    """The coordinator's actions, and the first notice that the worker could not send."""

    has_journal: bool = False
    blocked_seconds: Seconds | None = None
    """Time for which the coordinator's clients could not write to the group, or None if it
    is unknown. If no hold preceded the outage, it has the certainty of the outage.
    """

    notes: tuple[str, ...] = ()
    """Remarks on missing journals and on clock skew."""


SHOWN_AS_WRITTEN = "are shown as written"
"""The ending of a `ZONE_ASSUMED` warning about times whose zone is unknown."""


class Trouble(ReportPart):
    """A warning about the journals or their content, such as damage or clock skew."""

    code: str
    text: str
    incident: str | None = None
    """The ID of the incident that the warning concerns, or None if it concerns all."""

    def for_report_of(self, incident: str) -> Trouble:
        """Return the warning as the report of `incident` shows it."""
        if self.incident in (None, incident):
            return self
        text = f"in another incident ({self.incident}), {self.text}"
        return self.model_copy(update={"text": text})


class Story(ReportPart):
    """The complete report of an incident."""

    format: int = REPORT_FORMAT
    source: Literal["journals", "logs"] = "journals"
    """The input from which the report was built. Logs may not show the duration of an
    outage; `outage` is then None although writes were interrupted.
    """

    name: str
    kind: str
    weight: Literal["outage", "degraded", "notice"]
    scope: str
    began: Timestamp
    ended: Timestamp
    former: MemberName
    leader: MemberName | None
    """The member that took over or resumed as leader, or None if there is none."""

    timeline: Timeline | None
    """The PostgreSQL timeline of the new leader."""

    verdict: Verdict
    author: Author | None
    outage: Outage | None
    loss: Loss | None
    phases: tuple[Phase, ...]
    steps: tuple[StepTold, ...] = ()
    """The key events of the incident, at most five."""

    chain: tuple[Link, ...]
    """The causal chain from the first cause to the end of the outage."""

    candidates: tuple[Candidate, ...]
    views: tuple[View, ...]
    advice: tuple[Advice, ...]
    episodes: tuple[EpisodeTold, ...]
    members: tuple[MemberTold, ...]
    events: tuple[Event, ...]
    troubles: tuple[Trouble, ...]
    """Warnings about damaged, missing or inconsistent journals. The usable parts were
    analyzed.
    """

    aliases: tuple[str, ...]
    """Other IDs of this incident, such as those that members assigned at the time."""

    group: int | None = None
    """The Citus group, or None if the cluster does not use Citus."""

    coordinator: CoordinatorReaction | None = None
    """Present in the report of a worker group's outage."""

    @property
    def cluster(self) -> str:
        """Return the name of the cluster as reports show it, with its Citus group."""
        if self.group is None:
            return self.scope
        role = "coordinator" if self.group == COORDINATOR_GROUP else "worker"
        return f"{self.scope}, group {self.group} ({role})"
