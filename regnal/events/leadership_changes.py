"""Derive the start and completion events of failovers and switchovers.

The new leader reports a completion (but see `unended_failovers`). It does so once it knows both that its term
follows the one that ended and that its PostgreSQL accepts writes. These two facts can
arrive in either order.
"""

from typing import NamedTuple

from regnal.actors.incidents.ids import is_term_incident
from regnal.actors.shared.stale_status import ACTIVE_LEADER_ROLES
from regnal.events import incidents
from regnal.events.base import Event
from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.held_commits import holds_commits
from regnal.events.leadership import (
    FailoverAverted,
    FailoverCompleted,
    FailoverStarted,
    SwitchoverCompleted,
)
from regnal.events.postgres import PostgresPromoted
from regnal.events.tracing import term_trace
from regnal.events.translator_state import (
    CommitHold,
    ObservedPromotion,
    TrackedLeaderChange,
    TranslatorState,
    UnendedFailover,
    unreceived_wal,
)
from regnal.events.wall_time import subtract_seconds
from regnal.messages.base import MemberName, Message
from regnal.messages.envelope import Envelope
from regnal.messages.incidents import IncidentOpened, IncidentSettled, SuccessorNoted
from regnal.messages.postgres import PostgresPromoted as Promoted


class PromotionResult(NamedTuple):
    memory: TranslatorState
    draft: EventDraft


def record_opened_incident(
    memory: TranslatorState,
    opened: IncidentOpened,
    event: incidents.IncidentOpened,
    reporter: Reporter,
) -> tuple[TranslatorState, list[EventDraft]]:
    """Record a new incident. Return the updated state and `event`, followed by
    `FailoverStarted` if a term ended unexpectedly.

    The journal dates the end of a term by the leader key, which outlasts a failed leader
    by up to `ttl`. The events date it by the first sign of the outage instead.
    """
    name = opened.incident
    updated = memory.with_incident(name, opened.includes)
    if opened.what == "stopped_for_restore":
        # The acceptance opens this incident again, and must not be dropped as a duplicate.
        return updated, [EventDraft(event, f"{name}/stopped", name)]
    if opened.what != "reign_ended":
        return updated, [EventDraft(event, name, name)]
    former = memory.former
    if former is not None and term_trace(former.revision) != name:
        former = None
    suspicion = former.suspicion if former is not None else None
    if suspicion is not None and suspicion.is_outlived:
        suspicion = None
    # A leader that had failed accepted no writes even before it was stopped.
    stopping_at = (
        former.stopping_at if former is not None and former.failed_at is None else None
    )
    signs = [] if stopping_at is None else [stopping_at]
    if suspicion is not None and opened.weight != "notice":
        signs.append(suspicion.since)
    backdated_by = max(0.0, opened.began_at - min(signs)) if signs else None
    began = (
        subtract_seconds(opened.began, backdated_by) if backdated_by else opened.began
    )
    drafts = [EventDraft(event.model_copy(update={"began": began}), name, name)]
    # An incident that includes earlier ones begins before the end of the term.
    ended_at = former.ended_at if former is not None and opened.includes else None
    change = TrackedLeaderChange(
        incident=name,
        former=opened.member,
        began_at=opened.began_at if ended_at is None else ended_at,
        position=former.position if former is not None else 0,
        system=former.system if former is not None else None,
        suspicion=suspicion,
        stopping_at=stopping_at,
        backdated_by=backdated_by,
    )
    updated = updated.with_change(change)
    if opened.weight == "notice" or _is_left_to_others(memory, opened.member, reporter):
        return updated, drafts
    started = FailoverStarted(
        incident=name, former=opened.member, began=began, text=opened.text
    )
    if former is not None and former.timeline:
        updated = updated.with_unended(
            UnendedFailover(
                incident=name,
                former=opened.member,
                began=opened.began,
                timeline=former.timeline,
                witnesses=former.witnesses,
            )
        )
    return updated, [*drafts, EventDraft(started, name, name)]


def _is_left_to_others(
    memory: TranslatorState, former: MemberName, reporter: Reporter
) -> bool:
    """Return True if this member must not report the start of a failover.

    A member that was down finds the failover complete, and cannot tell how it went. The other
    members decide whether a change that was requested of a failing leader counts as planned.
    """
    view = memory.facts.cluster
    if view is None or view.leader_name in (former, reporter.member):
        return False
    successor, request = view.leader_member, view.failover
    if successor is not None and successor.role in ACTIVE_LEADER_ROLES:
        return True
    is_chosen = request is not None and request.candidate == view.leader_name
    return former == reporter.member and successor is not None and is_chosen


def settled_event(
    memory: TranslatorState, message: IncidentSettled, reporter: Reporter
) -> Event:
    """Build `incident.settled`, whose duration starts at the published `began`."""
    change = memory.find_change(message.incident)
    backdated_by = None if change is None else change.backdated_by
    # The former leader dates the incident by its own journal, not by the leader key.
    is_own_term = change is not None and change.former == reporter.member
    is_dated_by_key = backdated_by is None and not is_own_term
    is_term = is_term_incident(message.incident)
    was_restarted = is_term and change is None and message.incident in memory.unsettled
    is_prolonged = was_restarted or (
        is_term and message.incident in memory.unsettled[:-1]
    )
    return incidents.IncidentSettled(
        incident=message.incident,
        leader=message.leader,
        settled=message.settled,
        lasted_seconds=message.lasted + (backdated_by or 0.0),
        is_lower_bound=is_dated_by_key and is_term and not is_prolonged,
        is_prolonged=is_prolonged,
    )


def record_successor(
    memory: TranslatorState, message: SuccessorNoted
) -> TranslatorState:
    change = memory.find_change(message.incident)
    if change is None:  # opened before the first record that was read
        return memory
    fields = {
        "leader": message.leader,
        "change": message.change,
        "noted_at": message.at,
    }
    return memory.with_change(change.model_copy(update=fields))


def record_promotion(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter
) -> PromotionResult | None:
    """Record a promotion and build its event. Return None for any other message."""
    message = envelope.message
    if not isinstance(message, Promoted):
        return None
    promotion = ObservedPromotion(
        timeline=message.timeline, lsn=message.lsn, at=envelope.at
    )
    event = PostgresPromoted(
        timeline=message.timeline,
        lsn=message.lsn,
        conn_url=memory.conn_url_of(reporter.member),
    )
    trace = term_trace(memory.former.revision) if memory.former is not None else None
    hold = CommitHold(since=envelope.at) if holds_commits(memory, reporter) else None
    return PromotionResult(
        memory.model_copy(update={"promotion": promotion, "hold": hold}),
        EventDraft(event, None, trace),
    )


def completion_events(
    memory: TranslatorState, reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state and the events for leader changes that have completed
    but are not yet reported.
    """
    drafts = []
    for change in memory.changes:
        event = None if change.told else _completion_event(memory, change, reporter)
        if event is not None:
            drafts.append(EventDraft(event, change.incident, change.incident))
            memory = memory.with_change(change.model_copy(update={"told": True}))
            memory = memory.without_unended(change.incident)
            if memory.hold is not None and not isinstance(event, FailoverAverted):
                hold = memory.hold.model_copy(update={"change": change})
                memory = memory.model_copy(update={"hold": hold})
    return memory, drafts


def _completion_event(
    memory: TranslatorState, change: TrackedLeaderChange, reporter: Reporter
) -> Event | None:
    promotion, leader = memory.promotion, change.leader
    if leader is None:
        return None
    if change.change == "none":
        return FailoverAverted(incident=change.incident, leader=leader)
    if leader != reporter.member or promotion is None:
        return None
    if promotion.at < change.began_at or _was_superseded(memory, change):
        return None
    # After the undo of an upgrade, the new leader does not continue the former one's WAL.
    cluster = memory.facts.cluster
    is_continued = cluster is None or change.system in (None, cluster.initialize)
    facts = {
        "incident": change.incident,
        "former": change.former,
        "leader": leader,
        "conn_url": memory.conn_url_of(leader),
        "timeline": promotion.timeline,
        "lsn": promotion.lsn,
        "leaderless_seconds": max(0.0, change.noted_at - change.began_at),
        "promoted_after_seconds": promotion.at - change.began_at,
        "unreceived_wal_bytes": unreceived_wal(change, promotion)
        if is_continued
        else None,
        "commits_held": memory.hold is not None,
        "outage_seconds": change.outage_until(promotion.at),
    }
    if change.change == "planned":
        return SwitchoverCompleted.model_validate(facts) if is_continued else None
    if change.suspicion is not None:
        facts["symptom"] = change.suspicion.first_symptom
    return FailoverCompleted.model_validate({**facts, "change": change.change})


def _was_superseded(memory: TranslatorState, change: TrackedLeaderChange) -> bool:
    """Return True if the key has since passed to another member, so that a promotion of the
    successor belongs to a later change.
    """
    return any(
        one.began_at > change.began_at and one.leader not in (None, change.leader)
        for one in memory.changes
    )
