"""Read when something happened in a cluster, from the starts of the segments and the incidents
that the members recorded.
"""

from collections.abc import Iterable
from math import inf
from pathlib import Path
from typing import NamedTuple

from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.incidents.history import (
    HISTORY_MESSAGES,
    IncidentHistory,
    apply_event,
)
from regnal.journal.decoding import UndecodableRecord, complete_snapshot, decode_state
from regnal.journal.paths import Segment, list_segments
from regnal.journal.reader import JournalWindow
from regnal.journal.segment_input import first_record, segment_start_time
from regnal.messages.base import kind_of
from regnal.messages.incidents import Incident
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.record_scan import scan_records
from regnal.replay.evidence.wall_clock import parse_wall_time

_HISTORY_KINDS = frozenset(kind_of(one).encode() for one in HISTORY_MESSAGES)

_INTERRUPTIONS = ("reign_ended", "primary_interrupted", "backend_crashed")


class IndexedEvent(NamedTuple):
    began: Timestamp
    ended: Timestamp
    """Infinity for an unsettled incident."""

    is_outage: bool = False


class JournalIndex(NamedTuple):
    events: list[IndexedEvent]
    """Each unplanned incident and each start of a daemon."""

    interruptions: list[Timestamp]
    """The start of each change of leader and each crash of the primary, in order."""

    leader_changed_at: Timestamp
    """The last recorded end of a leadership term, or -inf."""


def read_index(directories: Iterable[Path]) -> JournalIndex | None:
    """Return the index, or None if a journal has no record of its incidents. Observers keep
    none. Raises OSError.
    """
    starts, changed_at = [], -inf
    unplanned: dict[str, IndexedEvent] = {}
    interruptions: dict[str, Timestamp] = {}
    for directory in directories:
        segments = list_segments(directory)
        opened = {one for one in segments if first_record(one).get("why") == "opened"}
        # The snapshot of a daemon that has just started lacks the earlier incidents.
        rotated = [one for one in segments if one not in opened]
        readable = rotated or segments
        incidents = _read_incidents(directory, readable[-1]) if readable else None
        if incidents is None:
            return None
        starts += [IndexedEvent(at, at) for at in map(_get_start, opened)]
        for one in incidents:
            began = parse_wall_time(one.began)
            if one.what == "reign_ended":
                changed_at = max(changed_at, began)
            if one.what in _INTERRUPTIONS:
                interruptions.setdefault(one.name, began)
            if one.weight != "notice":
                ended = parse_wall_time(one.settled) if one.settled else inf
                known = unplanned.get(one.name, IndexedEvent(inf, inf))
                unplanned[one.name] = IndexedEvent(
                    min(began, known.began),
                    min(ended, known.ended),
                    known.is_outage or one.weight == "outage",
                )
    events = [*starts, *unplanned.values()]
    return JournalIndex(events, sorted(interruptions.values()), changed_at)


def _get_start(segment: Segment) -> Timestamp:
    return parse_wall_time(segment_start_time(segment) or "")


def _read_incidents(directory: Path, segment: Segment) -> tuple[Incident, ...] | None:
    """Return the incidents at the end of the journal, or None if the snapshots that begin the
    segment lack them.
    """
    history: IncidentHistory | None = None
    snapshot = None

    def is_needed(kind: bytes) -> bool:
        return history is None or kind in _HISTORY_KINDS

    window = JournalWindow(after=segment.first - 1)
    for entry in scan_records(directory, window, record_filter=is_needed):
        if history is not None:
            if entry.message is not None:
                history = apply_event(history, entry.message)
        elif entry.kind == "snapshot":
            snapshot = complete_snapshot(entry.record, snapshot)
            if snapshot.fields.get("actor") == INCIDENTS.name:
                try:
                    history = decode_state(snapshot, INCIDENTS).memory
                except UndecodableRecord:
                    return None
        elif entry.kind != "start":
            return None
    return None if history is None else history.incidents
