"""Determine a journal's member, cluster and peers without reading all of it.

Only the first record of each segment and the newest segments are read. The hash chain
is not verified.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from pydantic_core import from_json

from regnal.journal.hlc import Incarnation
from regnal.journal.paths import Segment, list_segments
from regnal.journal.pieces import join_lines
from regnal.journal.segment_input import (
    READ_ERRORS,
    WALL_TIME_LENGTH,
    first_record,
    open_segment,
    read_lines,
    select_segments,
)
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen
from regnal.messages.identity import parse_group

SEGMENTS_SEARCHED = 3
"""Number of newest segments to search for the members and the system identifier. A
daemon records both within seconds of its start and after every change.
"""

_IDENTIFIERS = (b'"initialize":"', b'"system_identifier":"')
"""Fields that contain the system identifier: that of the DCS, then that of a server."""

_DIGITS = re.compile(rb"\d{10,20}")

_CONFIGURATION_MARKER = b'"type":"configuration_applied"'


@frozen
class DaemonStart:
    """One start of the daemon."""

    at: str
    """The hybrid-clock time, in the format of `format_wall_time`."""

    incarnation: Incarnation
    boot: str
    """The host's boot ID. Monotonic times are comparable only within one boot."""

    versions: dict[str, str]


@frozen
class JournalSummary:
    """A summary of a journal. A field is None if the journal does not contain it."""

    member: MemberName | None
    scope: str | None
    system_identifier: str | None
    """The cluster's latest system identifier in the DCS. If there is none, that of the
    member's own server, which may belong to another cluster.
    """

    members: tuple[MemberName, ...]
    """The sorted names of the cluster's members, including this one."""

    starts: tuple[DaemonStart, ...]
    """The daemon starts whose segments still exist, oldest first."""

    group: int | None = None
    """The Citus group."""


@frozen
class RecordedConfiguration:
    """The effective configuration of a member, with secrets masked."""

    at: str
    """The hybrid-clock time at which it took effect."""

    document: dict[str, Any]


def summarize_journal(
    directory: Path, *, since: str | None = None, until: str | None = None
) -> JournalSummary:
    """Summarize the segments that overlap the time range. Raises OSError."""
    found = select_segments(list_segments(directory), since=since, until=until)
    summary = summarize_start_records(found)
    identifiers: tuple[str | None, ...] = (None, None)
    members: set[MemberName] = set()
    for segment in reversed(found[-SEGMENTS_SEARCHED:]):
        newest, names = _scan_cluster_identity(segment)
        identifiers = tuple(map(_first_known, zip(identifiers, newest, strict=True)))
        members |= names
        if identifiers[0] and members:
            break
    return replace(
        summary,
        system_identifier=_first_known(identifiers),
        members=tuple(sorted(members.union(summary.members))),
    )


def summarize_start_records(found: Sequence[Segment]) -> JournalSummary:
    """Summarize the segments from their first records only, which is cheap enough for a
    daemon.
    """
    start_records = [start for segment in found if (start := first_record(segment))]
    last = start_records[-1] if start_records else {}
    member = _nonempty_text(last.get("member")) or _member_from_hlc(last.get("hlc"))
    return JournalSummary(
        member=member,
        scope=_nonempty_text(last.get("scope")),
        group=parse_group(last.get("group")),
        system_identifier=None,
        members=() if member is None else (member,),
        starts=tuple(
            _parse_start(one) for one in start_records if one.get("why") == "opened"
        ),
    )


def find_regnal_versions(
    directory: Path, *, since: str | None = None, until: str | None = None
) -> tuple[str, ...]:
    """Return the versions that wrote the segments in the time range, oldest first. Raises
    OSError.
    """
    found = select_segments(list_segments(directory), since=since, until=until)
    starts = (_parse_start(first_record(segment) or {}) for segment in found)
    versions = (start.versions.get("regnal") for start in starts)
    return tuple(dict.fromkeys(filter(None, versions)))


def find_last_configuration(found: Sequence[Segment]) -> RecordedConfiguration | None:
    """Return the last configuration in these segments, or None if there is none.

    The search runs backward and stops at the daemon's last start. Raises OSError.
    """
    for segment in reversed(found):
        applied = _last_line_with(segment, _CONFIGURATION_MARKER)
        if applied is not None:
            return _parse_configuration(applied)
        if first_record(segment).get("why") == "opened":
            return None
    return None


def _first_known(values: Iterable[str | None]) -> str | None:
    return next((value for value in values if value is not None), None)


def _scan_cluster_identity(
    segment: Segment,
) -> tuple[tuple[str | None, ...], set[MemberName]]:
    """Return the segment's last system identifiers and all member names that it
    contains.
    """
    identifiers: list[str | None] = [None, None]
    members: set[MemberName] = set()
    seen: set[bytes] = set()
    for text in _lines(segment):
        for index, marker in enumerate(_IDENTIFIERS):
            at = text.rfind(marker)
            number = _DIGITS.match(text, at + len(marker)) if at >= 0 else None
            if number is not None:
                identifiers[index] = number[0].decode()
        if b'members":[{' not in text:
            continue
        names = b"".join(re.findall(rb'\{"name":"[^"]+"', text))
        if names not in seen:  # Routine records repeat the same names.
            seen.add(names)
            members.update(_member_names(_parse_record(text)))
    return tuple(identifiers), members


def _member_names(value: object) -> Iterator[MemberName]:
    """Yield the names in every member list, at any depth, except those of the Citus
    groups that a coordinator reads.
    """
    if isinstance(value, list):
        for item in value:
            yield from _member_names(item)
    if not isinstance(value, dict):
        return
    for name, inner in value.items():
        if name in ("members", "known_members") and isinstance(inner, list):
            for member in inner:
                named = member.get("name") if isinstance(member, dict) else None
                if _nonempty_text(named):
                    yield str(named)
        elif name != "groups":
            yield from _member_names(inner)


def _lines(segment: Segment) -> Iterator[bytes]:
    """Yield the segment's lines up to the first read error."""
    try:
        with open_segment(segment) as file:
            yield from join_lines(read_lines(file))
    except READ_ERRORS:
        return


def _last_line_with(segment: Segment, marker: bytes) -> bytes | None:
    last: bytes | None = None
    for text in _lines(segment):
        if marker in text:
            last = text
    return last


def _parse_configuration(text: bytes) -> RecordedConfiguration | None:
    record = _parse_record(text)
    try:
        document = from_json(record["data"]["document"])
        at = str(record["hlc"])[:WALL_TIME_LENGTH]
    except KeyError, TypeError, ValueError:
        return None
    return RecordedConfiguration(at, document) if isinstance(document, dict) else None


def _parse_start(record: dict[str, Any]) -> DaemonStart:
    versions = record.get("versions")
    incarnation = record.get("incarnation")
    return DaemonStart(
        at=str(record.get("hlc", ""))[:WALL_TIME_LENGTH],
        incarnation=incarnation if type(incarnation) is int else 0,
        boot=str(record.get("boot", "")),
        versions={str(k): str(v) for k, v in versions.items()}
        if isinstance(versions, dict)
        else {},
    )


def _member_from_hlc(hlc: object) -> MemberName | None:
    """Return the member name in a hybrid timestamp, for a segment without a start
    record.
    """
    return str(hlc).partition("Z+")[2].partition("/")[2] or None


def _parse_record(text: bytes) -> dict[str, Any]:
    try:
        value = from_json(text)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def _nonempty_text(value: object) -> str | None:
    return value if isinstance(value, str) and value else None
