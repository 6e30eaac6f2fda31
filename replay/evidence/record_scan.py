"""Read journal records as validated entries, each tagged with its daemon run.

Most records (timers, REST API snapshots, key refreshes) add no evidence. For speed, a
filter recognizes them by their first bytes, without parsing them.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from regnal.journal.chain_check import Damage
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.messages.base import Instant, Message, Seconds
from regnal.replay.evidence.decoding import decode_event
from regnal.replay.evidence.member_history import BootTime, HistoryEvent
from regnal.replay.evidence.sanitize import sanitize_message, sanitize_numbers

MAX_BOOT_CLOCK: Seconds = 1e10
"""Upper limit for a plausible boot clock reading (about 300 years)."""

_HEAD_BYTES = 600
"""Length of the prefix searched for a record's type. Without a match, the record is
parsed.
"""

_TYPE = re.compile(rb'"from":"\w+","type":"(\w+)"')
_AT = re.compile(rb'"at":(\d+\.\d+),"kind":"(?:message|step)"')
_SNAPSHOT = re.compile(rb'"kind":"snapshot","actor":"(\w+)"')
_ACTOR = re.compile(rb'"actor":"(\w+)","heard":"[^"]*"(?:,"rule":"(\w*))?')


@dataclass(slots=True)
class ScannedRecord:
    """A usable journal record, with the daemon run (incarnation) that wrote it."""

    record: JournalRecord
    at: Instant
    incarnation: int
    message: Message | None = None
    """The parsed message, or None if the record is not a message or could not be
    parsed.
    """

    invalid_count: int = 0
    """Number of invalid values removed from the record's data (see `sanitize`)."""

    @property
    def fields(self) -> dict[str, Any]:
        return self.record.fields

    @property
    def number(self) -> int:
        return self.record.n

    @property
    def kind(self) -> str:
        return self.record.kind

    @property
    def type(self) -> str:
        """The message type, or an empty string for other records."""
        return str(self.fields.get("type", ""))

    @property
    def data(self) -> dict[str, Any]:
        data = self.fields.get("data")
        return data if isinstance(data, dict) else {}

    @property
    def rule(self) -> str:
        """The name of the rule that fired in a step, or an empty string if none did."""
        return str(self.fields.get("rule") or "")

    @property
    def hlc(self) -> str:
        return str(self.fields.get("hlc", ""))

    def to_event(self, when: BootTime, kind: str, data: Any) -> HistoryEvent:
        """Create a history event that refers to this record."""
        message = self.fields.get("heard" if self.kind == "step" else "id", "")
        data = as_dict(data)
        content = self.message if kind == self.type else decode_event(kind, data)
        return HistoryEvent(
            when, kind, data, content, self.number, str(message), self.incarnation
        )


RecordFilter = Callable[[bytes], bool]
"""A record filter, called with the `type` of a message, the `actor/rule` of a step, or the
`snapshot/actor` of a snapshot.
"""


def scan_records(
    directory: Path,
    window: JournalWindow = ALL_RECORDS,
    *,
    record_filter: RecordFilter | None = None,
    time_filter: Callable[[Instant], bool] | None = None,
    on_damage: Callable[[Damage], None] = lambda damage: None,
) -> Iterator[ScannedRecord]:
    """Yield the usable records in order. A filter spares the parsing of the records for which
    it returns False. `time_filter` is called with the time of a message or step.

    The journal's own records (start, seal, gap and so on) always pass the filter. Raise
    OSError if the journal cannot be read.
    """
    incarnation = 0
    for item in scan(directory, window, with_held=True):
        if isinstance(item, Damage):
            on_damage(item)
            continue
        if record_filter is not None and not _passes_filter(item, record_filter):
            continue
        if time_filter is not None:
            found = _AT.search(item.line, 0, _HEAD_BYTES)
            if found is not None and not time_filter(float(found[1])):
                continue
        fields = item.fields
        at = fields["at"]
        if not 0 <= at < MAX_BOOT_CLOCK:
            continue
        if item.kind == "start" and isinstance(fields.get("incarnation"), int):
            incarnation = fields["incarnation"]
        for name in ("data", "facts"):
            if name in fields:
                fields[name] = sanitize_numbers(item.line, fields[name])
        entry = ScannedRecord(item, float(at), incarnation)
        if item.kind == "message":
            entry.message, entry.invalid_count = sanitize_message(
                entry.type, entry.data
            )
        yield entry


def _passes_filter(record: JournalRecord, record_filter: RecordFilter) -> bool:
    head = record.line[:_HEAD_BYTES]
    if record.kind == "message":
        match = _TYPE.search(head)
        return match is None or record_filter(match[1])
    if record.kind == "step":
        match = _ACTOR.search(head)
        return match is None or record_filter(b"%b/%b" % (match[1], match[2] or b""))
    if record.kind == "snapshot":
        match = _SNAPSHOT.search(head)
        return match is None or record_filter(b"snapshot/%b" % match[1])
    return True


def as_dict(value: Any) -> dict[str, Any]:
    """Return `value` if it is a dict, or else an empty dict, to tolerate forged
    records.
    """
    return value if isinstance(value, dict) else {}
