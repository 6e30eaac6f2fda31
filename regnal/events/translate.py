"""Convert a member's journal to public events with a pure function.

    memory, events = translate(memory, envelope, reporter, time)

`_draft_events` maps messages to events. Event IDs are derived from facts on which all members
agree, so a journal always produces the same events, regardless of when or where it is
read.
"""

from typing import NamedTuple

from regnal.actors.facts_update import update_facts_from_journal
from regnal.events.base import Event
from regnal.events.citus import CITUS_MESSAGES, citus_event
from regnal.events.cloudevents import (
    CloudEvent,
    EventDraft,
    EventOrigin,
    Reporter,
    cloud_event,
)
from regnal.events.from_configuration import configuration_events
from regnal.events.from_postgres import (
    POSTGRES_MESSAGES,
    postgres_events,
    standby_names_events,
)
from regnal.events.from_requests import REQUEST_MESSAGES, request_events
from regnal.events.from_upgrades import upgrade_events
from regnal.events.held_commits import release_events
from regnal.events.incidents import (
    IncidentAcknowledged,
    IncidentExplained,
    IncidentOpened,
)
from regnal.events.interruptions import (
    RECORD_MESSAGES,
    interruption_events,
    is_awaiting_report,
)
from regnal.events.leader_key_events import apply_snapshot, elected_events, lost_event
from regnal.events.leader_suspicion import (
    SUSPICION_MESSAGES,
    check_suspicion,
    hang_events,
    note_working_leader,
    report_suspicion,
    suspicion_events,
    withdrawal_events,
)
from regnal.events.leadership_changes import (
    completion_events,
    record_opened_incident,
    record_promotion,
    record_successor,
    settled_event,
)
from regnal.events.membership import (
    DaemonStarted,
    DaemonStopped,
    MemberJoined,
    MemberLeft,
    MemberStateChanged,
    StoreBack,
    StoreLost,
)
from regnal.events.postgres import PostgresCrashed
from regnal.events.safety import ConfigurationRejected
from regnal.events.sites import CROSS_SITE_KIND, cross_site_event
from regnal.events.tracing import TraceName
from regnal.events.translator_state import TranslatorState, parse_published_state
from regnal.events.unended_failovers import ending_events
from regnal.messages import daemon, dcs_changes, incidents
from regnal.messages.base import Message, kind_of
from regnal.messages.cluster import ClusterObserved
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import PostgresObserved, PostmasterExited
from regnal.messages.settings import ConfigurationRejected as Rejected

TRANSLATED_MESSAGES: tuple[type[Message], ...] = (
    ClusterObserved,
    dcs_changes.LeaderElected,
    dcs_changes.LeaderLost,
    dcs_changes.ConfigurationKeyChanged,
    dcs_changes.OwnMemberChanged,
    dcs_changes.MemberJoined,
    dcs_changes.MemberLeft,
    dcs_changes.StoreLost,
    dcs_changes.StoreBack,
    daemon.DaemonStarted,
    daemon.ShutdownCompleted,
    PostmasterExited,
    Rejected,
    incidents.IncidentOpened,
    incidents.SuccessorNoted,
    incidents.IncidentSettled,
    incidents.IncidentAcknowledged,
    incidents.IncidentJudged,
    *REQUEST_MESSAGES,
    *POSTGRES_MESSAGES,
    *RECORD_MESSAGES,
    *SUSPICION_MESSAGES,
    *CITUS_MESSAGES,
)

KINDS = frozenset(kind_of(word) for word in TRANSLATED_MESSAGES) | {CROSS_SITE_KIND}
"""Kinds of the messages that produce events or change the state. Other messages need
not be decoded.
"""


class Translation(NamedTuple):
    memory: TranslatorState
    events: tuple[CloudEvent, ...]


def is_translated(memory: TranslatorState, kind: str) -> bool:
    """Return True if a message of this kind can affect the translation now."""
    return _is_content_needed(memory, kind) or is_awaiting_report(memory)


def _is_content_needed(memory: TranslatorState, kind: str) -> bool:
    """Return False if at most the message's time matters.

    PostgreSQL is observed in every cycle, but that matters only during a suspicion, and
    until a standby streams after a restart or a change of leader.
    """
    if kind != kind_of(PostgresObserved):
        return kind in KINDS
    term = memory.current_term
    is_suspected = term is not None and term.suspicion is not None
    awaits_stream = memory.stream == "awaited" or not memory.has_seen_leader_work
    return is_suspected or (awaits_stream and memory.role != "primary")


def translate(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter, time: str
) -> Translation:
    """Return the updated state and the events for one message. `time` is the timestamp
    for those events.
    """
    memory, drafts = interruption_events(memory, envelope, reporter, time)
    if _is_content_needed(memory, kind_of(type(envelope.message))):
        memory, others = _apply_message(memory, envelope, reporter, time)
        drafts += others
    origin = EventOrigin(envelope.id, time)
    events = []
    for one in drafts:
        identity = one.identity or envelope.id
        trace = one.trace or _trace(memory, envelope, one)
        events.append(cloud_event(one.event, identity, reporter, origin, trace))
    return Translation(memory, tuple(events))


def _apply_message(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter, time: str
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the message's own events, followed by those that the new state makes due."""
    memory, drafts = _draft_events(memory, envelope, reporter, time)
    facts = update_facts_from_journal(memory.facts, envelope.message, envelope.at)
    if facts is not memory.facts:
        memory = memory.model_copy(update={"facts": facts})
    memory, suspected = report_suspicion(memory, envelope.at)
    memory, names = standby_names_events(memory, reporter)
    memory, released = release_events(memory, envelope.at, reporter)
    return memory, [*drafts, *suspected, *names, *released]


def _trace(
    memory: TranslatorState, envelope: Envelope[Message], draft: EventDraft
) -> TraceName:
    if draft.event.of_cluster and draft.identity:
        return f"{draft.event.name}/{draft.identity}"  # same on all members
    if memory.unsettled:
        return memory.unsettled[-1]
    return envelope.trace or envelope.id


def _draft_events(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter, time: str
) -> tuple[TranslatorState, list[EventDraft]]:
    message = envelope.message
    match message:
        case ClusterObserved(view=view):
            now = envelope.at
            memory = note_working_leader(memory, view)
            memory, recovered = withdrawal_events(memory, view, now)
            memory, steps = upgrade_events(check_suspicion(memory, view, now), view)
            memory, elected = apply_snapshot(memory, view, now)
            memory, responsive = hang_events(memory, envelope, view, reporter)
            memory, endings = ending_events(memory, view, reporter, time)
            return memory, [*recovered, *steps, *elected, *responsive, *endings]
        case dcs_changes.LeaderElected(member=member, previous=previous):
            return elected_events(memory, member, previous)
        case dcs_changes.LeaderLost(previous=former):
            return memory, [lost_event(memory, former)]
        case dcs_changes.ConfigurationKeyChanged(removed=removed):
            return configuration_events(memory, removed=removed)
        case dcs_changes.OwnMemberChanged(document=document):
            return _member_events(memory, document)
        case dcs_changes.MemberJoined(member=member):
            return memory, [EventDraft(MemberJoined(member=member))]
        case dcs_changes.MemberLeft(member=member):
            return memory, [EventDraft(MemberLeft(member=member))]
        case dcs_changes.StoreLost(error=error):
            memory = memory.model_copy(update={"dcs_since": None})
            return memory, [EventDraft(StoreLost(error=error))]
        case dcs_changes.StoreBack(away_for=outage):
            memory = memory.model_copy(update={"dcs_since": envelope.at})
            return memory, [EventDraft(StoreBack(away_seconds=outage))]
        case daemon.DaemonStarted(incarnation=incarnation, versions=versions):
            version = dict(versions).get("regnal", "")
            event = DaemonStarted(incarnation=incarnation, regnal=version)
            return memory.after_restart(), [EventDraft(event)]
        case daemon.ShutdownCompleted():
            return memory, [EventDraft(DaemonStopped())]
        case PostmasterExited(expected=False) if _is_crash(memory, message):
            return memory, [EventDraft(_crash_event(memory, message))]
        case Rejected(source=source, error=error):
            rejected = ConfigurationRejected(source=source, error=error)
            return memory, [EventDraft(rejected)]
    return _draft_incident_events(memory, envelope, reporter)


def _draft_incident_events(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    """Translate incident messages, and delegate the rest to `_draft_other_events`."""
    message = envelope.message
    match message:
        case incidents.IncidentOpened():
            return record_opened_incident(
                memory, message, _opened_event(message), reporter
            )
        case incidents.SuccessorNoted():
            return completion_events(record_successor(memory, message), reporter)
        case incidents.IncidentSettled(incident=name):
            settled = settled_event(memory, message, reporter)
            return memory.without_incident(name), [EventDraft(settled, name, name)]
        case incidents.IncidentAcknowledged(incident=name, by=by, comment=comment):
            closed = IncidentAcknowledged(incident=name, by=by, comment=comment)
            return memory, [EventDraft(closed, name, name)]
        case incidents.IncidentJudged(incident=name):
            return memory, [EventDraft(_explained_event(message), None, name)]
    return _draft_other_events(memory, envelope, reporter)


def _draft_other_events(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    if isinstance(envelope.message, CITUS_MESSAGES):
        return memory, [EventDraft(citus_event(envelope.message))]
    if kind_of(type(envelope.message)) == CROSS_SITE_KIND:
        return memory, [EventDraft(cross_site_event(envelope.message))]
    if isinstance(envelope.message, SUSPICION_MESSAGES):
        return suspicion_events(memory, envelope, reporter)
    updated = record_promotion(memory, envelope, reporter)
    if updated is not None:
        after, drafts = completion_events(updated.memory, reporter)
        return after, [updated.draft, *drafts]
    from_request = request_events(memory, envelope.message)
    if from_request is not None:
        return from_request
    return postgres_events(memory, envelope.message, reporter)


def _member_events(
    memory: TranslatorState, document: str
) -> tuple[TranslatorState, list[EventDraft]]:
    published = parse_published_state(document)
    if published is None:
        return memory, []
    updated = memory.model_copy(update=published._asdict())
    if (published.state, published.role) == (memory.state, memory.role):
        return updated, []
    event = MemberStateChanged(
        state=published.state,
        role=published.role,
        previous_state=memory.state,
        previous_role=memory.role,
        timeline=published.timeline,
    )
    return updated, [EventDraft(event)]


def _is_crash(memory: TranslatorState, exited: PostmasterExited) -> bool:
    """Return False if the server shut down cleanly, or if it was not the daemon's child and ran
    before the data directory was complete, as those of initdb do.
    """
    if exited.exit_status or exited.signal is not None:
        return True
    if exited.control is not None and exited.control.was_shut_down_cleanly:
        return False
    return exited.exit_status is not None or memory.role != "uninitialized"


def _crash_event(memory: TranslatorState, exited: PostmasterExited) -> Event:
    return PostgresCrashed(
        pid=exited.pid,
        exit_status=exited.exit_status,
        signal=exited.signal,
        out_of_memory=exited.oom_killed,
        role=memory.role,
    )


def _opened_event(opened: incidents.IncidentOpened) -> IncidentOpened:
    return IncidentOpened(
        incident=opened.incident,
        what=opened.what,
        weight=opened.weight,
        member=opened.member,
        began=opened.began,
        text=opened.text,
        includes=opened.includes,
    )


def _explained_event(explained: incidents.IncidentJudged) -> Event:
    return IncidentExplained(
        incident=explained.incident,
        cause=explained.cause,
        root=explained.root,
        sentence=explained.sentence,
        outage_seconds=explained.outage,
        outage_accuracy=explained.outage_accuracy,
        author=explained.author,
    )
