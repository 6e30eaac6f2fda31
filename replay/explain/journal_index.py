"""Read from the beginnings of the segments when something happened in a cluster."""

from collections.abc import Iterable
from itertools import takewhile
from math import inf
from pathlib import Path
from typing import NamedTuple

from regnal.actors.incidents.actor import INCIDENTS
from regnal.journal.decoding import UndecodableRecord, complete_snapshot, decode_state
from regnal.journal.paths import Segment, list_segments
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.journal.segment_input import first_record, segment_start_time
from regnal.messages.incidents import Incident
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.wall_clock import parse_wall_time


class JournalIndex(NamedTuple):
    events: list[tuple[Timestamp, Timestamp]]
    """The start and the end of each unplanned incident, each start of a daemon, and each period
    that the index does not cover. The end of an unsettled incident is infinity.
    """

    leader_changed_at: Timestamp
    """The last recorded end of a leadership term, or -inf."""


def read_index(directories: Iterable[Path]) -> JournalIndex | None:
    """Return what precedes the last segments, or None if a journal has no record of its
    incidents. Observers keep none. Raises OSError.
    """
    events, changed_at = [], -inf
    unplanned: dict[str, tuple[Timestamp, Timestamp]] = {}
    for directory in directories:
        segments = list_segments(directory)
        opened = {one for one in segments if first_record(one).get("why") == "opened"}
        # The snapshot of a daemon that has just started lacks the earlier incidents.
        rotated = [one for one in segments if one not in opened]
        incidents = _read_incidents(directory, rotated[-1]) if rotated else None
        if incidents is None:
            return None
        events += [(at, at) for at in map(_get_start, opened)]
        if segments[-1] in opened:
            events.append((_get_start(rotated[-1]), _get_start(segments[-1])))
        for one in incidents:
            began = parse_wall_time(one.began)
            if one.what == "reign_ended":
                changed_at = max(changed_at, began)
            if one.weight != "notice":
                ended = parse_wall_time(one.settled) if one.settled else inf
                known = unplanned.get(one.name, (inf, inf))
                unplanned[one.name] = min(began, known[0]), min(ended, known[1])
    return JournalIndex([*events, *unplanned.values()], changed_at)


def _get_start(segment: Segment) -> Timestamp:
    return parse_wall_time(segment_start_time(segment) or "")


def _read_incidents(directory: Path, segment: Segment) -> tuple[Incident, ...] | None:
    """Return the incidents in the snapshots that begin the segment, or None if they lack them."""
    items = scan(directory, JournalWindow(after=segment.first))
    records = (one for one in items if isinstance(one, JournalRecord))
    snapshot = None
    for record in takewhile(lambda one: one.kind == "snapshot", records):
        snapshot = complete_snapshot(record, snapshot)
        if snapshot.fields.get("actor") == INCIDENTS.name:
            try:
                return decode_state(snapshot, INCIDENTS).memory.incidents
            except UndecodableRecord:
                return None
    return None
