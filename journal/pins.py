"""Pins, which protect segments from retention while incidents need them.

A pin is a file next to its segment, such as `{"incidents":["reign-4711"]}`. Retention
has separate limits for pinned segments. The file is removed with its last
incident. Any other content, such as a `reason` written by an earlier release or by an
administrator, is preserved and pins the segment until the file is removed manually.
"""

import contextlib
import json
import threading
from pathlib import Path
from typing import Any

from regnal.journal.encoding import json_bytes
from regnal.journal.paths import RecordNumber, Segment, list_segments, replace_file
from regnal.journal.reader import JournalWindow, segments_in_window
from regnal.messages.incidents import IncidentName


def pin(segment: Segment, incident: IncidentName, *others: IncidentName) -> None:
    """Add incidents to the segment's pin. Raises OSError."""
    content = _read_pin(segment)
    names = _incident_names(content)
    if new := [one for one in (incident, *others) if one not in names]:
        _write_pin(segment, {**content, "incidents": [*names, *new]})


def unpin(segment: Segment, incident: IncidentName) -> None:
    """Remove an incident from the segment's pin. Raises OSError."""
    content = _read_pin(segment)
    names = _incident_names(content)
    if incident not in names:
        return
    remaining = {**content, "incidents": [name for name in names if name != incident]}
    if not remaining["incidents"]:
        del remaining["incidents"]
    if remaining:
        _write_pin(segment, remaining)
    else:
        segment.pin.unlink(missing_ok=True)


class Pins:
    """The incidents that pin segments of one journal. Thread-safe."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.Lock()
        self._first: dict[IncidentName, RecordNumber] = {}
        """For each ongoing incident, the first record of the first segment that it pins."""

    def cover(
        self, incident: IncidentName, since: str, until: str | None = None
    ) -> None:
        """Pin the segments of a period until `release` is called, and unpin later ones.

        Future segments are pinned only if `until` is None. The times have the format of
        `format_wall_time`. Raises OSError.
        """
        with self._lock:
            self._first.pop(incident, None)
            window = JournalWindow(since=since, until=until)
            found = segments_in_window(self._directory, window)
            if not found:
                return
            if until is None:
                self._first[incident] = found[0].first
            for segment in found:
                pin(segment, incident)
            for segment in list_segments(self._directory):
                if segment.first > found[-1].first and segment.is_pinned:
                    unpin(segment, incident)

    def release(self, incident: IncidentName) -> None:
        """Remove the incident from all pins. Raises OSError."""
        with self._lock:
            self._first.pop(incident, None)
            for segment in list_segments(self._directory):
                if segment.is_pinned:
                    unpin(segment, incident)

    def pin_new_segments(self) -> None:
        """Pin newly started segments. Call this before applying retention. Raises
        OSError.
        """
        with self._lock:
            if not self._first:
                return
            # Each pin is read only once, because many incidents may be open.
            for segment in list_segments(self._directory):
                if names := [
                    name
                    for name, first in self._first.items()
                    if segment.first >= first
                ]:
                    pin(segment, *names)


def _read_pin(segment: Segment) -> dict[str, Any]:
    """Return the pin's content: empty without a pin, and a `reason` if it is
    unreadable.
    """
    with contextlib.suppress(FileNotFoundError, ValueError, RecursionError):
        content = json.loads(segment.pin.read_bytes())
        return content if isinstance(content, dict) else {"reason": str(content)}
    return {"reason": "unreadable"} if segment.is_pinned else {}


def _incident_names(content: dict[str, Any]) -> list[IncidentName]:
    names = content.get("incidents")
    return [str(name) for name in names] if isinstance(names, list) else []


def _write_pin(segment: Segment, content: dict[str, Any]) -> None:
    replace_file(segment.pin, json_bytes(content) + b"\n")
