"""The record of incidents, derived from the events that the incidents actor emits.

`apply_event` applies one event. The actor uses it for its own decisions, and the journal's
events are replayed through it after a restart, so both give the same result.
"""

from collections.abc import Callable

from regnal.messages.base import Instant, Message
from regnal.messages.frozen import frozen, replace
from regnal.messages.incidents import (
    FailoverHeld,
    FailoverReleased,
    Incident,
    IncidentAcknowledged,
    IncidentContinued,
    IncidentJudged,
    IncidentLapsed,
    IncidentName,
    IncidentOpened,
    IncidentSettled,
    IncidentsRecalled,
    IncidentVerdict,
    LeadershipAllowed,
    LeadershipBarred,
    SuccessorNoted,
)

MAXIMUM_OPEN = 100
"""Limit on unacknowledged incidents. Beyond it, the oldest is closed automatically."""

MAXIMUM_CLOSED = 100
"""Number of closed incidents that are kept in memory. The journal has all of them."""

MAXIMUM_CRASHES = 100
"""Number of crash times that are kept, which is enough to detect any crash loop."""

CLOSED_AUTOMATICALLY = "closed automatically: too many open incidents"
"""The value of `acknowledged_by` for an incident that was closed automatically."""


@frozen
class IncidentHistory:
    """The known incidents and the times of the primary's crashes, oldest first."""

    incidents: tuple[Incident, ...] = ()
    crashes: tuple[Instant, ...] = ()

    def find(self, name: IncidentName) -> Incident | None:
        """Return the incident that has this name or includes one that had it, or None."""
        for incident in reversed(self.incidents):
            if incident.has_name(name):
                return incident
        return None

    @property
    def open(self) -> tuple[Incident, ...]:
        return tuple(incident for incident in self.incidents if incident.is_open)

    @property
    def unsettled(self) -> tuple[Incident, ...]:
        """Return the ongoing incidents, except for `blocked_commits`."""
        return tuple(
            i
            for i in self.incidents
            if not i.is_settled and i.what != "commits_blocked"
        )

    @property
    def blocked_commits(self) -> Incident | None:
        """Return the ongoing incident of type `commits_blocked`, or None."""
        found = (i for i in self.incidents if i.what == "commits_blocked")
        return next((i for i in found if not i.is_settled), None)


HISTORY_MESSAGES: tuple[type[Message], ...] = (
    IncidentsRecalled,
    IncidentOpened,
    IncidentContinued,
    SuccessorNoted,
    IncidentSettled,
    IncidentAcknowledged,
    IncidentLapsed,
    IncidentJudged,
    FailoverHeld,
    FailoverReleased,
    LeadershipBarred,
    LeadershipAllowed,
)
"""The message types that `apply_event` handles. No other message changes the incident
history.
"""


def apply_event(history: IncidentHistory, message: Message) -> IncidentHistory:
    """Return the incident history updated for the message."""
    match message:
        case IncidentsRecalled(incidents=incidents, crashes=crashes):
            return IncidentHistory(incidents, crashes)
        case IncidentOpened():
            return _open(history, message)
        case IncidentContinued(what="primary_interrupted", at=at):
            return _count_crash(history, at)
        case SuccessorNoted(incident=name, leader=leader, change=change, at=at):
            return _update_incident(
                history,
                name,
                lambda _: {"leader": leader, "change": change} | _changed_at(at),
            )
        case IncidentSettled(incident=name, leader=leader, settled=settled):
            return _update_incident(
                history,
                name,
                lambda incident: {
                    "settled": settled,
                    "leader": incident.leader or leader,
                },
            )
        case IncidentAcknowledged(incident=name, by=by, at=at_wall, comment=comment):
            return _update_incident(
                history,
                name,
                lambda _: {
                    "acknowledged": at_wall,
                    "acknowledged_by": by,
                    "comment": comment,
                },
            )
        case IncidentLapsed(incident=name, at=at_wall):
            return _update_incident(
                history,
                name,
                lambda _: {
                    "acknowledged": at_wall,
                    "acknowledged_by": CLOSED_AUTOMATICALLY,
                },
            )
        case IncidentJudged(incident=name):
            return _update_incident(
                history, name, lambda _: {"verdict": _verdict(message)}
            )
        case FailoverHeld(incident=name, until=until):
            return _update_incident(history, name, lambda _: {"holds_until": until})
        case FailoverReleased(incident=name):
            return _update_incident(history, name, lambda _: {"holds_until": None})
        case LeadershipBarred(incident=name, reason=reason):
            return _update_incident(history, name, lambda _: {"bars": reason})
        case LeadershipAllowed(incident=name):
            # The acknowledgment covers the crashes so far, so the count restarts.
            reset = replace(history, crashes=())
            return _update_incident(reset, name, lambda _: {"bars": None})
        case _:
            return history


def _changed_at(instant: Instant) -> dict[str, object]:
    return {"changed_at": instant}


def _verdict(explained: IncidentJudged) -> IncidentVerdict:
    return IncidentVerdict(
        cause=explained.cause,
        root=explained.root,
        sentence=explained.sentence,
        outage=explained.outage,
        author=explained.author,
        is_sure=explained.is_sure,
        outage_began=explained.outage_began,
        outage_accuracy=explained.outage_accuracy,
        commit_wait=explained.commit_wait,
        loss=explained.loss,
    )


def _open(history: IncidentHistory, opened: IncidentOpened) -> IncidentHistory:
    incident = Incident(
        name=opened.incident,
        what=opened.what,
        weight=opened.weight,
        member=opened.member,
        began=opened.began,
        began_at=opened.began_at,
        text=opened.text,
        includes=opened.includes,
        bars=next(
            (i.bars for i in history.incidents if _passes_on_restriction(i, opened)),
            None,
        ),
    )
    # Revisions restart in a new DCS, so a name can recur. The older incident is
    # dropped.
    gone = (opened.incident, *opened.includes)
    others = tuple(i for i in history.incidents if i.name not in gone)
    updated = replace(history, incidents=_drop_oldest_closed((*others, incident)))
    if opened.what == "primary_interrupted":
        return _count_crash(updated, opened.began_at)
    return updated


def _passes_on_restriction(incident: Incident, opened: IncidentOpened) -> bool:
    return incident.bars is not None and incident.name in opened.includes


def _count_crash(history: IncidentHistory, at: Instant) -> IncidentHistory:
    return replace(history, crashes=(*history.crashes, at)[-MAXIMUM_CRASHES:])


def _update_incident(
    history: IncidentHistory,
    name: IncidentName,
    update: Callable[[Incident], dict[str, object]],
) -> IncidentHistory:
    changed = tuple(
        incident.model_copy(update=update(incident))
        if incident.name == name
        else incident
        for incident in history.incidents
    )
    return replace(history, incidents=_drop_oldest_closed(changed))


def _drop_oldest_closed(incidents: tuple[Incident, ...]) -> tuple[Incident, ...]:
    """Drop the oldest closed incidents beyond `MAXIMUM_CLOSED`."""
    closed = [i for i in incidents if i.is_settled and not i.is_open]
    too_many = [i.name for i in closed[: max(0, len(closed) - MAXIMUM_CLOSED)]]
    return tuple(i for i in incidents if i.name not in too_many)
