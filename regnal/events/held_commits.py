"""Derive `commits.released`.

In synchronous mode, a new primary holds all commits until a synchronous standby confirms them,
or it stops waiting for one. For its clients, the outage ends only then. The release and the
completion of the leader change can be recorded in either order.
"""

from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.leadership import CommitsReleased
from regnal.events.translator_state import CommitHold, TranslatorState
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Instant
from regnal.messages.cluster import SERVICE_PROTOCOL


def holds_commits(memory: TranslatorState, reporter: Reporter) -> bool:
    """Return True if the newly promoted primary has not completed a commit yet."""
    view = memory.facts.cluster
    own = view.member(reporter.member) if view is not None else None
    if own is None or own.protocol < SERVICE_PROTOCOL:
        # Journals up to 0.4.0 have no record of the service.
        return memory.synchronous == PLACEHOLDER
    return bool(memory.synchronous) and not memory.is_committing


def release_events(
    memory: TranslatorState, now: Instant, reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state, and the event if it is due. Call this after each message."""
    hold = memory.hold
    if hold is None:
        return memory, []
    if memory.stream == "stopped" or memory.facts.leader not in (None, reporter.member):
        return _with(memory, None), []  # The commits were aborted and not released.
    if hold.until is None and holds_commits(memory, reporter):
        return memory, []
    until, change = now if hold.until is None else hold.until, hold.change
    if change is None:
        return _with(memory, hold.model_copy(update={"until": until})), []
    event = CommitsReleased(
        incident=change.incident,
        leader=reporter.member,
        held_seconds=until - hold.since,
        outage_seconds=change.outage_until(until),
    )
    return _with(memory, None), [EventDraft(event, change.incident, change.incident)]


def _with(memory: TranslatorState, hold: CommitHold | None) -> TranslatorState:
    return memory.model_copy(update={"hold": hold})
