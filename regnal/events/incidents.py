"""Public events about the lifecycle of incidents, and about gaps in the journal."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName, Seconds, WallTime


class IncidentOpened(Event):
    """An incident was opened. Every member that observed it reports this event."""

    name: ClassVar[EventName] = "incident.opened"
    of_cluster: ClassVar[bool] = True
    incident: str
    """The incident ID, for `regnal explain -i` and `regnalctl ack`."""

    what: str
    """The incident type: `reign_ended`, `primary_interrupted`, `primary_stopped`,
    `backend_crashed`, `primary_unresponsive`, `fenced`, `store_outage`, `stall`,
    `actor_failed`, `second_primary`, `commits_blocked`, `stopped_for_restore`,
    `cluster_restored` or `upgrade_abandoned`.
    """

    weight: str
    """The severity: `outage` if writes were or might have been impossible, `degraded`
    if safety was reduced, or `notice` for a requested change.
    """

    member: MemberName
    """The affected member."""

    began: WallTime
    text: str
    """A one-sentence description of what was observed."""

    includes: tuple[str, ...] = ()
    """Earlier incidents that were merged into this one as its first symptoms. They are
    closed with it.
    """

    def subject_member(self) -> MemberName:
        return self.member


class IncidentSettled(Event):
    """The cluster has been healthy for `loop_wait` seconds after an incident, or until
    the primary failed or was stopped again.
    """

    name: ClassVar[EventName] = "incident.settled"
    of_cluster: ClassVar[bool] = True
    incident: str
    leader: MemberName | None = None
    settled: WallTime
    lasted_seconds: Seconds
    """Time from the `began` of `incident.opened` until `settled`."""

    is_lower_bound: bool = False
    """True if a leadership term ended and this member has no earlier sign of the outage.
    The leader may then have failed before `began`. False if `is_prolonged` is true.
    """

    is_prolonged: bool = False
    """True if a leadership term ended, and the daemon restarted or another incident began
    before this one was settled. `lasted_seconds` then says nothing about the outage.
    """


class IncidentAcknowledged(Event):
    """An administrator acknowledged an incident, which closes it."""

    name: ClassVar[EventName] = "incident.acknowledged"
    of_cluster: ClassVar[bool] = True
    incident: str
    by: str
    comment: str | None = None


class IncidentExplained(Event):
    """The leader has determined the cause of an incident from the members' journals. A
    member's return or a new leader can cause another such event, which replaces the earlier one.
    """

    name: ClassVar[EventName] = "incident.explained"
    incident: str
    cause: str
    """Code of the cause that determined the outcome. `regnal explain --causes` lists
    the codes.
    """

    root: str
    """Code of the cause that started the incident, usually the same as `cause`."""

    sentence: str
    outage_seconds: Seconds | None = None
    """Time without an acknowledged commit, or null if writes were not interrupted."""

    author: str | None = None
    """The user who requested the change, or null if it was not requested."""

    outage_accuracy: str | None = None
    """Whether `outage_seconds` is `measured`, `approximate`, `at_most` or `at_least`."""


class JournalGap(Event):
    """Records in this member's journal were removed or damaged before they could be
    published. Their events are permanently lost.
    """

    name: ClassVar[EventName] = "journal.gap"
    first: int
    last: int
    """Number of the last missing record. The range includes both `first` and `last`."""
