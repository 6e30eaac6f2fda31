"""Read all members' full records around an incident, with their causal links."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from regnal.journal.reader import JournalWindow
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.evidence.record_scan import ScannedRecord, scan_records

MAXIMUM_ENTRIES = 200_000
"""Maximum number of records per member. Later records in the window are dropped."""

READ_MARGIN: Seconds = 5.0
"""Margin read beyond the window, because the journal writes routine records late."""


@frozen
class MemberRecord:
    """A message or a step from one member's journal."""

    timestamp: Timestamp
    member: MemberName
    is_step: bool
    id: str
    """The message ID. For a step, the ID of the message that it handled."""

    component: str
    """The sender of the message, or the actor of the step."""

    kind: str
    """The message type, or the rule that fired in the step."""

    cause: str | None
    emitted: tuple[str, ...]
    """IDs of the messages that the step emitted."""

    data: dict[str, Any]
    """The fields of the message, or the facts recorded with the step."""

    record: int
    offset: Seconds
    """The offset that converts a boot clock reading in `data` to the common Unix time."""

    @property
    def key(self) -> str:
        """An identifier that is unique within the window."""
        return f"{self.component}:{self.id}" if self.is_step else self.id


@dataclass
class IncidentRecords:
    """The messages and decisions that all members recorded in a time window, in
    chronological order.
    """

    records: list[MemberRecord] = field(default_factory=list)
    messages: dict[str, MemberRecord] = field(default_factory=dict)
    """The messages, keyed by ID."""

    emitting_steps: dict[str, MemberRecord] = field(default_factory=dict)
    """The step that emitted each message, keyed by message ID."""

    is_truncated: bool = False

    def of_member(self, member: MemberName) -> Iterator[MemberRecord]:
        return (one for one in self.records if one.member == member)

    def type_of(self, identifier: str) -> str | None:
        message = self.messages.get(identifier)
        return message.kind if message is not None else None


def read_incident_records(
    directories: Mapping[MemberName, Path],
    evidence: Evidence,
    since: Timestamp,
    until: Timestamp,
) -> IncidentRecords:
    """Read the records in [since, until] from all journals. May raise OSError."""
    found = IncidentRecords()
    for member, directory in directories.items():
        if member in evidence.histories:
            own = _read_member_records(directory, evidence, member, since, until)
            for count, one in enumerate(own):
                if count >= MAXIMUM_ENTRIES:
                    found.is_truncated = True
                    break
                found.records.append(one)
    found.records.sort(key=lambda one: (one.timestamp, one.member, one.record))
    for one in found.records:
        if one.is_step:
            for emitted in one.emitted:
                found.emitting_steps[emitted] = one
        else:
            found.messages[one.id] = one
    return found


def _read_member_records(
    directory: Path,
    evidence: Evidence,
    member: MemberName,
    since: Timestamp,
    until: Timestamp,
) -> Iterator[MemberRecord]:
    boots = {run.incarnation: run.boot for run in evidence.histories[member].runs}
    after = _find_record_before(evidence, member, since)
    distinct_boots = set(boots.values())

    def may_matter(at: Instant) -> bool:
        times = (
            evidence.clocks.to_timestamp(BootTime(one, at)) for one in distinct_boots
        )
        return any(since <= one <= until or one > until + READ_MARGIN for one in times)

    for entry in scan_records(
        directory, JournalWindow(after=after), time_filter=may_matter
    ):
        if entry.kind not in ("message", "step"):
            continue
        boot = boots.get(_get_incarnation(entry))
        if boot is None:
            continue
        timestamp = evidence.clocks.to_timestamp(BootTime(boot, entry.at))
        if timestamp > until + READ_MARGIN:
            return
        if since <= timestamp <= until:
            yield _to_member_record(entry, member, timestamp)


def _find_record_before(
    evidence: Evidence, member: MemberName, since: Timestamp
) -> int:
    """Return a record number that is certain to precede `since`."""
    earlier: Iterable[int] = (
        event.record
        for event in evidence.between(
            evidence.start, since - READ_MARGIN, object, member=member
        )
    )
    first = min(
        (run.first_record for run in evidence.histories[member].runs), default=0
    )
    return max(0, max(earlier, default=first) - 1)


def _get_incarnation(entry: ScannedRecord) -> int:
    """Return the record's daemon run, preferably from its message ID.

    A window can start in the middle of a run, after the start record.
    """
    identifier = str(entry.fields.get("id") or entry.fields.get("heard") or "")
    parts = identifier.rsplit("/", 2)
    if len(parts) == 3 and parts[1].isdecimal():
        return int(parts[1])
    return entry.incarnation


def _to_member_record(
    entry: ScannedRecord, member: MemberName, timestamp: Timestamp
) -> MemberRecord:
    fields = entry.fields
    is_step = entry.kind == "step"
    data = fields.get("facts") if is_step else fields.get("data")
    emitted = fields.get("said")
    return MemberRecord(
        timestamp=timestamp,
        member=member,
        is_step=is_step,
        id=str(fields.get("heard" if is_step else "id", "")),
        component=str(fields.get("actor" if is_step else "from", "")),
        kind=str(fields.get("rule" if is_step else "type") or ""),
        cause=fields.get("cause"),
        emitted=tuple(map(str, emitted)) if isinstance(emitted, list) else (),
        data=data if isinstance(data, dict) else {},
        record=entry.number,
        offset=timestamp - entry.at,
    )
