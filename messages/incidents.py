"""Messages about incidents, such as a change of leader or an outage.

Each member that observes an incident *opens* it once. The incident is *settled* when
the cluster has been healthy for one heartbeat, and *closed* when an administrator
acknowledges it. A requested change (weight `notice`) needs no acknowledgment and is
kept only as history.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal, TypeAlias

from regnal.messages.base import (
    Bytes,
    Command,
    Decision,
    Instant,
    LogLine,
    MemberName,
    Observation,
    Outcome,
    Seconds,
    Value,
    WallTime,
)
from regnal.messages.cluster import Revision
from regnal.messages.reasons import Reason

IncidentName: TypeAlias = str
"""An incident ID, such as `reign-4711`. See `actors/incidents/ids.py`."""

IncidentType: TypeAlias = Literal[
    "reign_ended",
    "primary_interrupted",
    "primary_stopped",
    "backend_crashed",
    "primary_unresponsive",
    "fenced",
    "store_outage",
    "stall",
    "actor_failed",
    "second_primary",
    "commits_blocked",
    "stopped_for_restore",
    "cluster_restored",
    "upgrade_abandoned",
]
"""The type of an incident.

- `reign_ended`: The leader key disappeared or passed to another member.
- `primary_interrupted`: The primary exited unexpectedly.
- `primary_stopped`: Something other than the daemon shut down the primary, or the leader
  stepped down and resumed in the same term.
- `backend_crashed`: A child process of the primary crashed, and PostgreSQL restarted
  itself. This does not count toward `crash_loop_limit`.
- `primary_unresponsive`: The primary was running, but did not serve clients.
- `fenced`: The guard killed PostgreSQL.
- `store_outage`: The DCS was unreachable for longer than a heartbeat.
- `stall`: The daemon did not run for longer than a heartbeat.
- `actor_failed`: An actor failed on several consecutive messages.
- `second_primary`: PostgreSQL runs as a primary besides the leader's, in a paused cluster or
  because another program promoted it.
- `commits_blocked`: The primary had no synchronous standby in strict synchronous mode.
- `stopped_for_restore`: The leader stopped for a restore. If that is accepted, the incident is
  opened again as `cluster_restored`, with the same ID.
- `cluster_restored`: A restore was accepted, so its data replace those of all members.
- `upgrade_abandoned`: The primary stopped for a major version upgrade, and resumed without it.
"""

IncidentSeverity: TypeAlias = Literal["outage", "degraded", "notice"]
"""The severity of an incident.

- `outage`: Writes were, or might have been, impossible.
- `degraded`: The cluster was less safe than it should be.
- `notice`: The change was requested.
"""

ChangeOfLeader: TypeAlias = Literal["planned", "manual", "automatic", "none"]
"""The way in which the leader changed.

- `planned`: The change was requested while the former leader still held the lease.
- `manual`: An administrator chose the successor of a failed leader.
- `automatic`: The members elected the successor.
- `none`: The former leader is the leader again.
"""


OutageAccuracy = Literal["measured", "approximate", "at_most", "at_least"]
"""How the stated duration of an outage relates to the real one."""


def format_outage_duration(seconds: Seconds, accuracy: str | None) -> str:
    """Format a duration with its `OutageAccuracy`, such as `at most 3.50 s`."""
    if accuracy == "approximate":
        return "about 1 s or less" if seconds < 1 else f"about {seconds:.0f} s"
    bound = {"at_most": "at most ", "at_least": "at least "}.get(accuracy or "", "")
    return f"{bound}{seconds:.2f} s"


class IncidentLoss(Value):
    """What the new leader lacks of the former leader's WAL. An unknown amount is None."""

    wal_bytes: Bytes | None
    certainty: Literal["measured", "at_most", "at_least", "unknown"]
    """How `wal_bytes` relates to the real amount."""

    transactions: int | None
    acknowledged: int | None
    """Number of lost commits that had been acknowledged to clients. Sessions that override
    `synchronous_commit` or cancel their wait are not counted.
    """


class IncidentVerdict(Value):
    """The conclusion of an incident's explanation. `regnal explain --causes` lists the
    codes.
    """

    cause: str
    """Code of the cause that determined the outcome."""

    root: str
    """Code of the cause that started the incident, usually the same as `cause`."""

    sentence: str
    outage: Seconds | None
    """Time without an acknowledged commit, or None if writes were not interrupted."""

    author: str | None
    """The user who requested the change, or None if the journals show no request."""

    is_sure: bool = True
    """False if `root` is only probable or unknown, usually because the affected member's
    journal was unavailable. The incident is explained again when that member returns.
    """

    outage_began: WallTime | None = None
    """Start of the outage. None if there was none, or if an earlier release explained it."""

    outage_accuracy: OutageAccuracy | None = None
    commit_wait: Seconds | None = None
    """The wait for the first synchronous standby, if a release up to 0.4.0 left it out of
    `outage`. Otherwise it is None.
    """

    loss: IncidentLoss | None = None
    """None if the leader resumed with its data, or if an earlier release explained the incident."""


class Incident(Value):
    """One member's record of an incident."""

    name: IncidentName
    what: IncidentType
    weight: IncidentSeverity
    member: MemberName
    """The affected member, which is either the former leader or the reporting member."""

    began: WallTime
    began_at: Instant
    text: str
    """A one-sentence description of what was observed."""

    includes: tuple[IncidentName, ...] = ()
    """Earlier incidents that were merged into this one because they were its first
    symptoms.
    """

    leader: MemberName | None = None
    """The new leader, or None if there is none yet or no leadership term ended."""

    change: ChangeOfLeader | None = None
    """The way in which `leader` became the leader, or None if `leader` is None."""

    changed_at: Instant | None = None
    settled: WallTime | None = None
    """The time at which the cluster was healthy again, or None if it is not yet."""

    acknowledged: WallTime | None = None
    acknowledged_by: str | None = None
    """The user who acknowledged the incident, or None if no user has."""

    comment: str | None = None
    verdict: IncidentVerdict | None = None
    """The result of the explanation, or None if this member has not explained the
    incident.
    """

    holds_until: Instant | None = None
    """The time until which this incident blocks automatic failover, or None if it does
    not.
    """

    bars: Reason | None = None
    """The reason why this incident prevents the member from starting as primary, or
    None if it does not.
    """

    @property
    def needs_acknowledgement(self) -> bool:
        return self.weight != "notice"

    @property
    def is_open(self) -> bool:
        """Return True if the incident still needs to be acknowledged."""
        return self.needs_acknowledgement and self.acknowledged is None

    @property
    def is_settled(self) -> bool:
        return self.settled is not None

    def has_name(self, name: IncidentName) -> bool:
        """Return True if `name` identifies this incident or one that was merged into
        it.
        """
        return name == self.name or name in self.includes


class IncidentOpened(Decision):
    """An incident was opened. The earlier incidents in `includes` are merged into it."""

    kind: Literal["incident_opened"] = "incident_opened"
    incident: IncidentName
    what: IncidentType
    weight: IncidentSeverity
    member: MemberName
    began: WallTime
    began_at: Instant
    text: str
    includes: tuple[IncidentName, ...]

    def log_lines(self) -> Iterable[LogLine]:
        name = self.incident
        if self.weight == "notice":
            yield LogLine("info", f"Incident {name} (requested change): {self.text}")
        else:
            remedy = f"open until `regnalctl ack {name}`"
            yield LogLine("warning", f"Incident {name}: {self.text}; {remedy}")


class IncidentContinued(Decision):
    """A further event occurred before the incident was settled."""

    kind: Literal["incident_continued"] = "incident_continued"
    incident: IncidentName
    what: IncidentType
    at: Instant
    text: str


class SuccessorNoted(Decision):
    """A member became the leader after the end of the previous leadership term."""

    kind: Literal["successor_noted"] = "successor_noted"
    incident: IncidentName
    leader: MemberName
    change: ChangeOfLeader
    at: Instant


class IncidentSettled(Decision):
    """The cluster has been healthy for `loop_wait` seconds, starting at `settled`."""

    kind: Literal["incident_settled"] = "incident_settled"
    incident: IncidentName
    leader: MemberName | None
    settled: WallTime
    lasted: Seconds
    """Time since this member opened the incident. It is not the length of the outage,
    because a failed leader's key remains for up to `ttl`.
    """

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info",
            f"Incident {self.incident} is settled: the cluster has a working leader",
        )


class IncidentAcknowledged(Decision):
    """An administrator acknowledged the incident, which closes it."""

    kind: Literal["incident_acknowledged"] = "incident_acknowledged"
    incident: IncidentName
    by: str
    """The user name, or the client's address if there is no user name."""

    at: WallTime
    comment: str | None

    def log_lines(self) -> Iterable[LogLine]:
        comment = f": {self.comment}" if self.comment else ""
        yield LogLine(
            "info", f"Incident {self.incident} was acknowledged by {self.by}{comment}"
        )


class IncidentLapsed(Decision):
    """The oldest open incident was closed without acknowledgment, because too many are
    open.
    """

    kind: Literal["incident_lapsed"] = "incident_lapsed"
    incident: IncidentName
    at: WallTime

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            f"Incident {self.incident} was closed automatically: too many open incidents",
        )


class OwnTerm(Value):
    """The last leadership term that the previous daemon process saw, if it was this member's."""

    revision: Revision
    """Revision of the leader key."""

    until: Instant
    """The last time that the previous process recorded in the journal."""

    writable_at: Instant | None = None
    """A time after its last failure at which the primary accepted writes, or None if the
    journal shows none.
    """

    is_released: bool = False
    """True if the process had given up the leader key, or was shutting down."""


class IncidentsRecalled(Observation):
    """The incident history, recovered from the journal at startup.

    All instants refer to the current boot. Those from an earlier boot were converted by
    using the wall clock.
    """

    kind: Literal["incidents_recalled"] = "incidents_recalled"
    incidents: tuple[Incident, ...]
    """The recovered incidents, oldest first."""

    crashes: tuple[Instant, ...]
    """Times at which the primary exited unexpectedly, oldest first."""

    reign: OwnTerm | None
    """The interrupted leadership term. None if another member was the leader, this
    member stepped down cleanly, or the term is too old.
    """

    trouble: str | None
    """The error that prevented reading the complete history, or None."""


class PinJournal(Command):
    """Retain the journal segments that cover an incident, until `UnpinJournal`. A later
    command for the same incident can set the end.
    """

    kind: Literal["pin_journal"] = "pin_journal"
    version: ClassVar[int] = 2
    incident: IncidentName
    since: WallTime
    until: WallTime | None = None
    """The time after which segments are not retained, or None to include future ones."""


class UnpinJournal(Command):
    """Release the journal segments that were retained for this incident."""

    kind: Literal["unpin_journal"] = "unpin_journal"
    incident: IncidentName


class ExplainIncident(Command):
    """Explain an incident from the journals, in a separate process.

    The outcome is `IncidentJudged` or `ExplanationFailed`, unless `DropExplanation`
    cancels the command first.
    """

    kind: Literal["explain_incident"] = "explain_incident"
    incident: IncidentName
    since: WallTime
    """Start of the period of the journals that covers the incident."""


class DropExplanation(Command):
    """Cancel the running explanation, because new events are occurring in the cluster."""

    kind: Literal["drop_explanation"] = "drop_explanation"
    incident: IncidentName


REQUESTED_CAUSES = frozenset(
    {
        "switchover",
        "scheduled_switchover",
        "manual_failover",
        "leader_shut_down",
        "upgrade_undo",
        "cluster_restored",
        "restore_canceled",
    }
)
"""The cause codes (see `regnal explain --causes`) that denote a requested change."""


class IncidentJudged(Outcome):
    """The result of explaining an incident. `IncidentVerdict` describes the fields."""

    kind: Literal["incident_judged"] = "incident_judged"
    incident: IncidentName
    cause: str
    root: str
    sentence: str
    outage: Seconds | None
    author: str | None
    is_sure: bool = True
    outage_began: WallTime | None = None
    outage_accuracy: OutageAccuracy | None = None
    commit_wait: Seconds | None = None
    loss: IncidentLoss | None = None

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info" if self.cause in REQUESTED_CAUSES else "warning",
            f"Incident {self.incident}: {self.sentence} [{self.cause}]",
        )


class ExplanationFailed(Outcome):
    """The explanation of an incident failed or timed out."""

    kind: Literal["explanation_failed"] = "explanation_failed"
    incident: IncidentName
    error: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            f"Incident {self.incident} could not be explained: {self.error}; try "
            f"`regnalctl explain {self.incident}`",
        )


# The following decisions apply `min_time_between_failovers` and the `crash_loop_*`
# settings to the incident history. These policies can only forbid actions.


class FailoverHeld(Decision):
    """Automatic failover is blocked until `until`, because the last failover is too
    recent.
    """

    kind: Literal["failover_held"] = "failover_held"
    incident: IncidentName
    """The incident of the last failover. Acknowledging it lifts the block."""

    leader: MemberName
    """The leader that the last failover chose, which may still reacquire the lease."""

    until: Instant

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            (
                f"Automatic failover is suspended after {self.incident} "
                f"(min_time_between_failovers); run `regnalctl ack {self.incident}` to "
                "resume it, or fail over manually"
            ),
        )


class FailoverReleased(Decision):
    """Automatic failover is no longer blocked."""

    kind: Literal["failover_released"] = "failover_released"
    incident: IncidentName

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("info", "Automatic failover is possible again")


class CrashCounted(Decision):
    """The primary exited unexpectedly and may still be restarted."""

    kind: Literal["crash_counted"] = "crash_counted"
    crashes: int
    """Number of crashes within `crash_loop_window`."""

    limit: int


class LeadershipBarred(Decision):
    """This member's PostgreSQL must not become primary until the incident is
    acknowledged."""

    kind: Literal["leadership_barred"] = "leadership_barred"
    incident: IncidentName
    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "error",
            f"This member cannot be the leader (crash_loop_limit): {self.reason}",
        )


class LeadershipAllowed(Decision):
    """This member is eligible to become the leader again."""

    kind: Literal["leadership_allowed"] = "leadership_allowed"
    incident: IncidentName

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("info", "This member can be the leader again")
