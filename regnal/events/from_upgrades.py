"""Derive the `upgrade.*` events from the upgrade record in the dynamic configuration.

A member can miss a revision of the record, or see one again after a DCS rollback. The
events therefore follow from what a record implies, and each is reported once.
"""

from collections.abc import Iterator

from regnal.actors.shared.upgrade import parse_upgrade
from regnal.events import upgrades
from regnal.events.base import Event
from regnal.events.cloudevents import EventDraft
from regnal.events.tracing import upgrade_trace
from regnal.events.translator_state import MAXIMUM_UPGRADE_EVENTS, TranslatorState
from regnal.messages.cluster import ClusterView
from regnal.messages.upgrade import UpgradeRecord


def upgrade_events(
    memory: TranslatorState, view: ClusterView
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state and the events for a snapshot that is not applied yet. A
    daemon's first snapshot is no change, so it has no events.
    """
    record = parse_upgrade(view.config)
    if record is None:
        return memory, []
    implied = {f"{one.name}/{record.began}": one for one in _implied_events(record)}
    new = [key for key in implied if key not in memory.upgrade_events]
    if not new:
        return memory, []
    known = (*memory.upgrade_events, *new)[-MAXIMUM_UPGRADE_EVENTS:]
    trace = upgrade_trace(record.began)
    drafts = [EventDraft(implied[key], record.began, trace) for key in new]
    updated = memory.model_copy(update={"upgrade_events": known})
    return updated, drafts if memory.is_seen else []


def _implied_events(record: UpgradeRecord) -> Iterator[Event]:
    """Yield the events of the upgrade up to the step of `record`, in order."""
    common = record.model_dump(include={"began", "old_version", "new_version"})
    leader, held = record.leader, record.held
    yield upgrades.UpgradeStarted(**common, member=leader, by=record.by)
    if record.step == "failed":
        error = record.error or ""
        yield upgrades.UpgradeAbandoned(**common, member=leader, error=error)
    elif record.step != "switching":
        yield upgrades.UpgradeCommitted(
            **common, member=leader, timeline=record.timeline, held_back=held
        )
    if record.step in ("undoing", "undone"):
        yield upgrades.UpgradeUndoRequested(**common, member=held or leader)
    if record.step == "undone":
        yield upgrades.UpgradeUndone(
            **common, member=held or leader, lost_since=record.stopped_at
        )
    if record.step == "finished":
        yield upgrades.UpgradeFinished(**common, member=leader)
