"""Recover the incident history from the journal of earlier daemon runs.

This is not a replay. It loads the last snapshot of the `incidents` actor and applies
the later incident messages with the actor's own function
(`actors/incidents/history.py`). The work is bounded, and unreadable data is skipped, so
that the daemon starts regardless of the state of the files.
"""

import gzip
import re
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

from pydantic import ValidationError
from pydantic_core import from_json

from regnal.actors.facts import Facts
from regnal.actors.facts_update import update_facts_from_journal
from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.incidents.history import (
    HISTORY_MESSAGES,
    IncidentHistory,
    apply_event,
)
from regnal.journal.decoding import UndecodableRecord, decode_envelope
from regnal.journal.encoding import HASH_SUFFIX_LENGTH, chain_hash
from regnal.journal.entries import message_number
from regnal.journal.hlc import Incarnation, parse_hlc
from regnal.journal.paths import Segment, list_segments
from regnal.journal.pieces import join_lines
from regnal.journal.reader import JournalRecord
from regnal.journal.segment_input import read_lines
from regnal.messages.base import Bytes, Instant, Message, Seconds, kind_of
from regnal.messages.frozen import frozen
from regnal.messages.incidents import Incident, IncidentsRecalled, OwnTerm
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import BackendCrashSurvived

MAXIMUM_SEGMENTS = 3
"""Maximum number of earlier segments to read. Each starts with a snapshot, so the
newest suffices unless its start is damaged.
"""

MAXIMUM_TERM_DOWNTIME: Seconds = 86400.0
"""Maximum downtime after which this member's interrupted leadership term is still
reported as an incident.
"""

READ_LIMIT: Bytes = 256 * 1024 * 1024
"""Limit on the total amount read, which takes about a second."""

_PREFIX_LENGTH: Bytes = 600
"""Length of the record prefix that contains its kind, actor and message type."""

_SNAPSHOT = b'"kind":"snapshot","actor":"%b"' % INCIDENTS.name.encode()
_VIEW = b'"type":"cluster_observed"'
_LEADER_KEY = b'"leader":{'
_ACTIVITY = re.compile(rb'"kind":"(?:message|step)"')
_ACQUIRED = b'"type":"leader_acquired"'
_RELEASED = re.compile(
    rb'"type":"(?:shutdown_requested|leader_handed_over|leader_released)"'
)
_SERVER_CHANGE = re.compile(
    rb'"type":"(?:phase_changed|postmaster_exited|guard_fenced|backend_crash_survived)"'
)
_TYPE = re.compile(
    rb'"type":"(?:%b)"'
    % b"|".join(kind_of(message_type).encode() for message_type in HISTORY_MESSAGES)
)


@frozen
class CurrentRun:
    """The identity and clocks of the current daemon run."""

    incarnation: Incarnation
    boot: str
    now: Instant
    wall: Seconds
    """Wall clock time in seconds since the Unix epoch."""


@frozen
class _RunClocks:
    """The identity and clocks of the daemon run that wrote a segment."""

    incarnation: int
    boot: str
    at: Instant
    wall: Seconds
    hash: str = ""
    """Hash of the segment's first record."""


@dataclass(slots=True)
class _SegmentRecords:
    """The relevant records of one segment, not yet decoded."""

    run: _RunClocks
    snapshot: bytes | None = None
    messages: list[bytes] = field(default_factory=list)
    """The incident messages before and after the snapshot, in order."""

    before_snapshot: int = 0
    """Number of entries in `messages` that precede the snapshot."""

    view: bytes | None = None
    """The last cluster snapshot."""

    view_with_leader: bytes | None = None
    """The last cluster snapshot that has a leader key."""

    is_released: bool = False
    """True if, since last acquiring the lease, this member released or transferred it
    or started to shut down.
    """

    server_change: bytes = b""
    """The last change in the state of PostgreSQL."""

    last: bytes = b""
    """The last message or step."""

    damaged: int = 0
    """Number of records whose hash does not match."""

    def track(self, line: bytes, head: bytes) -> None:
        """Track the records that show the state of the leader key and the daemon's last
        activity. Repair records added by a later start are ignored.
        """
        if _ACTIVITY.search(head):
            self.last = line
        if _VIEW in head:
            self.view = line
            if _LEADER_KEY in head:
                self.view_with_leader = line
        elif _ACQUIRED in head:
            self.is_released = False
        elif _RELEASED.search(head):
            self.is_released = True
        elif _SERVER_CHANGE.search(head):
            self.server_change = line


def recover_incidents(directory: Path, current: CurrentRun) -> IncidentsRecalled:
    """Return the incident history, with instants converted to the current boot. Errors
    are reported in the result, never raised.
    """
    problem: str | None = None
    history = IncidentHistory()
    term: OwnTerm | None = None
    try:
        found, problem = _read_earlier_segments(directory, current)
        run: _RunClocks | None = None
        for segment in found:
            if run is not None:
                history = _shift_instants(history, _clock_offset(run, segment.run))
            run = segment.run
            history = _apply_records(history, segment)
        if run is not None:
            now = _RunClocks(
                current.incarnation, current.boot, current.now, current.wall
            )
            history = _shift_instants(
                history, _clock_offset(run, now), latest=current.now
            )
            term = _interrupted_term(found[-1], current, _clock_offset(run, now))
    except OSError as error:
        problem = str(error)
    return IncidentsRecalled(
        incidents=history.incidents,
        crashes=history.crashes,
        reign=term,
        trouble=problem,
    )


def _read_earlier_segments(
    directory: Path, current: CurrentRun
) -> tuple[list[_SegmentRecords], str | None]:
    """Return the segments of earlier runs from the last one with a snapshot onward, and
    any read error.
    """
    found: list[_SegmentRecords] = []
    remaining = READ_LIMIT
    problem: str | None = None
    for segment in reversed(list_segments(directory)):
        if len(found) == MAXIMUM_SEGMENTS or remaining <= 0:
            break
        lines = _lines(segment)
        try:
            run = _parse_run(next(lines, b""))
            if run is None or run.incarnation == current.incarnation:
                continue
            one, size = _collect_records(run, lines, remaining)
        except (OSError, EOFError, zlib.error) as error:
            problem = f"{segment.path.name}: {error}"
            continue
        remaining -= size
        found.insert(0, one)
        if one.damaged:
            problem = f"{segment.path.name}: {one.damaged} records are damaged"
        if one.snapshot is not None:
            return found, problem
    has_any = any(one.messages for one in found)
    return found, problem or (
        "no snapshot of the incidents was found" if has_any else None
    )


def _collect_records(
    run: _RunClocks, lines: Iterable[bytes], remaining: Bytes
) -> tuple[_SegmentRecords, Bytes]:
    found, size = _SegmentRecords(run), 0
    previous = run.hash
    for line in lines:
        size += len(line)
        if size > remaining:
            break
        before, previous = previous, _stored_hash(line)
        head = line[:_PREFIX_LENGTH]
        found.track(line, head)
        is_relevant = _SNAPSHOT in head or _TYPE.search(head) is not None
        if not is_relevant:
            continue
        if chain_hash(before, line[:-HASH_SUFFIX_LENGTH]) != previous:
            found.damaged += 1
        elif _SNAPSHOT in head:
            found.snapshot = line
            found.before_snapshot = len(found.messages)
        else:
            found.messages.append(line)
    return found, size


def _stored_hash(line: bytes) -> str:
    """Return the hash that the record contains, without verifying it."""
    return line[-HASH_SUFFIX_LENGTH:][len(',"hash":"') : -len('"}\n')].decode("latin-1")


def _apply_records(history: IncidentHistory, found: _SegmentRecords) -> IncidentHistory:
    last_received = 0
    if found.snapshot is not None:
        snapshot = _parse_object(found.snapshot)
        history = _history_from_snapshot(snapshot)
        last_received = _message_number(snapshot.get("heard"))
    for index, line in enumerate(found.messages):
        record = _parse_object(line)
        is_own = record.get("from") == INCIDENTS.name
        if is_own and (record.get("recalled") or index < found.before_snapshot):
            continue  # already reflected in the actor's state
        if (
            index < found.before_snapshot
            and _message_number(record.get("id")) <= last_received
        ):
            continue
        message = _decode_message(line)
        if message is not None:
            history = apply_event(history, message)
    return history


def _interrupted_term(
    newest: _SegmentRecords, current: CurrentRun, offset: Seconds
) -> OwnTerm | None:
    """Return the term that this member still held when the previous run ended, or had released
    without seeing a successor. Return None if there is none.
    """
    view = newest.view_with_leader if newest.is_released else newest.view
    if view is None or (observed := _decode_message(view)) is None:
        return None
    member = str(_parse_object(view).get("id")).rsplit("/", 2)[0]
    facts = update_facts_from_journal(Facts(member), observed, current.now)
    key = facts.cluster.leader if facts.cluster else None
    if key is None or key.name != member:
        return None
    try:
        until = min(float(_parse_object(newest.last)["at"]) + offset, current.now)
        writable_at = None
        if _shows_writable_primary(newest.server_change):
            changed_at = float(_parse_object(newest.server_change)["at"])
            writable_at = min(changed_at + offset, until)
    except KeyError, TypeError, ValueError:
        return None
    if current.now - until > MAXIMUM_TERM_DOWNTIME:
        return None
    return OwnTerm(
        revision=key.revision,
        until=until,
        writable_at=writable_at,
        is_released=newest.is_released,
    )


def _shows_writable_primary(line: bytes) -> bool:
    match _decode_message(line) if line else None:
        case (
            BackendCrashSurvived()
            | PhaseChanged(phase="primary" | "checkpointing", state="running")
        ):
            return True
        case _:
            return False


def _history_from_snapshot(snapshot: dict[str, Any]) -> IncidentHistory:
    """Extract the usable parts of a state snapshot, which any release may have written."""
    state = snapshot.get("state")
    history = state.get("memory") if isinstance(state, dict) else None
    if not isinstance(history, dict):
        return IncidentHistory()
    incidents = history.get("incidents")
    crashes = history.get("crashes")
    return IncidentHistory(
        incidents=tuple(_incidents(incidents if isinstance(incidents, list) else ())),
        crashes=tuple(
            float(at)
            for at in (crashes if isinstance(crashes, list) else ())
            if isinstance(at, int | float)
        ),
    )


def _incidents(found: Iterable[Any]) -> Iterator[Incident]:
    known = set(Incident.model_fields)
    for one in found:
        if not isinstance(one, dict):
            continue
        try:
            yield Incident.model_validate({k: v for k, v in one.items() if k in known})
        except ValidationError:
            continue


def _decode_message(line: bytes) -> Message | None:
    try:
        return decode_envelope(JournalRecord(0, "message", line)).message
    except UndecodableRecord:
        return None


def _shift_instants(
    history: IncidentHistory, offset: Seconds, *, latest: Instant | None = None
) -> IncidentHistory:
    """Shift all instants by `offset` seconds. Past events are capped at `latest`, so
    that they stay in the past.
    """

    def past(at: Instant) -> Instant:
        moved = at + offset
        return moved if latest is None else min(moved, latest)

    return IncidentHistory(
        incidents=tuple(
            incident.model_copy(
                update={
                    "began_at": past(incident.began_at),
                    "changed_at": None
                    if incident.changed_at is None
                    else past(incident.changed_at),
                    "holds_until": None
                    if incident.holds_until is None
                    else incident.holds_until + offset,
                }
            )
            for incident in history.incidents
        ),
        crashes=tuple(past(at) for at in history.crashes),
    )


def _clock_offset(before: _RunClocks, after: _RunClocks) -> Seconds:
    """Return the offset that converts an instant of the run `before` to the clock of
    the run `after`.
    """
    if before.boot == after.boot:
        return 0.0
    return (after.at - after.wall) - (before.at - before.wall)


def _parse_run(line: bytes) -> _RunClocks | None:
    """Parse the first record of a segment, or return None if it is unusable."""
    start = _parse_object(line)
    try:
        return _RunClocks(
            incarnation=int(start["incarnation"]),
            boot=str(start["boot"]),
            at=float(start["at"]),
            wall=parse_hlc(str(start["hlc"])).wall_us / 1e6,
            hash=str(start["hash"]),
        )
    except KeyError, ValueError, TypeError:
        return None


def _lines(segment: Segment) -> Iterator[bytes]:
    """Yield the lines of a segment. Raise OSError, EOFError or zlib.error if it cannot
    be read.
    """
    with _open(segment) as file:
        yield from join_lines(read_lines(file))


def _open(segment: Segment) -> BinaryIO | gzip.GzipFile:
    if segment.is_compressed:
        return gzip.open(segment.path)
    return segment.path.open("rb")


def _parse_object(line: bytes) -> dict[str, Any]:
    """Parse a record, or return an empty dict if the line is not a JSON object."""
    try:
        record = from_json(line)
    except ValueError:
        return {}
    return record if isinstance(record, dict) else {}


def _message_number(identifier: Any) -> int:
    try:
        return message_number(str(identifier))
    except ValueError:
        return 0
