"""Copy a range of journal records into a small, self-contained journal (a slice).

Like every segment, a slice starts with the states of all actors and the messages in
flight to them. The records of the range follow with their original numbers. The hash
chain is recomputed, because secrets are masked.
"""

import re
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO

from pydantic_core import from_json

from regnal.actors.step import ActorDefinition
from regnal.journal.appender import ChainHead
from regnal.journal.encoding import (
    NO_HASH,
    Body,
    encode_body,
    encode_line,
    message_body,
)
from regnal.journal.hlc import format_wall_time
from regnal.journal.paths import RecordNumber, list_segments, segment_path
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.messages.masking import MASK, masked_text
from regnal.messages.secret_patterns import SECRET_NAME
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.playback.diff import state_json
from regnal.replay.playback.player import JournalReplayer

SLICE_REASON = "slice"
"""The `why` value of a slice's first start record, which does not mean a daemon start."""

_IN_JSON = re.compile(
    rf'("[^"\\]*(?:{SECRET_NAME.pattern})[^"\\]*"\s*:\s*)"(?:[^"\\]|\\.)*"',
    re.IGNORECASE,
)
"""Pattern for the values of secret keys inside a string that itself contains JSON."""

_HEADER_RESERVE = 200
"""Record numbers reserved for a slice's header.

A range that starts closer than this to the beginning of the journal is extended to
record 1.
"""

_MAX_IN_FLIGHT = 150


def slice_journal(
    directory: Path,
    record_range: range,
    target: Path,
    actors: Sequence[ActorDefinition[Any]],
) -> int:
    """Write the records whose numbers are in `record_range` to the new directory `target`.

    Return the number of records copied. May raise OSError.
    """
    if record_range.start <= _HEADER_RESERVE:
        record_range = range(1, record_range.stop)
    target.mkdir(parents=True)
    replayer = JournalReplayer(actors)
    start_record: JournalRecord | None = None
    before: JournalRecord | None = None
    count = 0
    with _Writer(target) as writer:
        after = _segment_before(directory, record_range.start)
        for item in scan(directory, JournalWindow(after=after), with_held=True):
            if isinstance(item, JournalRecord) and item.n >= record_range.stop:
                break
            if isinstance(item, JournalRecord) and item.n >= record_range.start:
                if item.n <= writer.last:
                    continue  # a duplicate in a damaged journal
                if not count and start_record is not None and before is not None:
                    deque(replayer.finish(), maxlen=0)
                    head = _head(start_record, before, replayer, actors)
                    writer.write_header(item.n, list(head))
                writer.write(item)
                count += 1
                continue
            deque(replayer.process(item), maxlen=0)
            if isinstance(item, JournalRecord):
                before = item
                start_record = item if item.kind == "start" else start_record
    return count


def mask_record(value: Any) -> Any:
    """Return a copy of `value` with its secrets masked.

    Equal texts are masked identically, so a value that an actor forwards still matches
    on replay.
    """
    if isinstance(value, dict):
        return {
            name: MASK
            if isinstance(inner, str) and inner and SECRET_NAME.search(name)
            else mask_record(inner)
            for name, inner in value.items()
        }
    if isinstance(value, list):
        return [mask_record(inner) for inner in value]
    if isinstance(value, str):
        return masked_text(_IN_JSON.sub(rf'\g<1>"{MASK}"', value))
    return value


class _Writer:
    """Writer of a slice's segment files."""

    def __init__(self, target: Path) -> None:
        self._target = target
        self._head = ChainHead(0, NO_HASH)
        self._file: BinaryIO | None = None

    def __enter__(self) -> _Writer:
        return self

    @property
    def last(self) -> RecordNumber:
        """Number of the last record written, or 0 if there is none."""
        return self._head.number

    def __exit__(self, *_: object) -> None:
        if self._file is not None:
            self._file.close()

    def write_header(self, first: RecordNumber, bodies: Sequence[Body]) -> None:
        """Write the header records so that their numbers end just before `first`."""
        number = first - len(bodies)
        for body in bodies:
            self._put(number, body, is_start=number == first - len(bodies))
            number += 1

    def write(self, record: JournalRecord) -> None:
        fields = mask_record(record.fields)
        is_start = record.kind == "start"
        if is_start:
            fields["previous"] = self._head.hash
        self._put(record.n, _body(fields), is_start=is_start)

    def _put(self, number: RecordNumber, body: Body, *, is_start: bool) -> None:
        if self._file is None or is_start:
            if self._file is not None:
                self._file.close()
            self._file = segment_path(self._target, number).open("xb")
        text, own = encode_line(number, body, self._head.hash)
        self._head = ChainHead(number, own)
        self._file.write(text)


def _head(
    start_record: JournalRecord,
    before: JournalRecord,
    replayer: JournalReplayer,
    actors: Sequence[ActorDefinition[Any]],
) -> Iterator[Body]:
    """Yield a slice's header: the start record, actor snapshots and the messages in
    flight.
    """
    stamp = {"hlc": before.fields["hlc"], "at": before.fields["at"]}
    wall = parse_wall_time(str(start_record.fields.get("wall")))
    wall += before.fields["at"] - start_record.fields["at"]
    start = {
        **start_record.fields,
        **stamp,
        "wall": format_wall_time(round(wall * 1e6)),
        "why": SLICE_REASON,
        "previous": NO_HASH,
    }
    yield _body(mask_record(start))
    in_flight: dict[RecordNumber, Body] = {}
    for actor_definition in actors:
        name = actor_definition.name
        if not replayer.deliveries.is_seen(name) or name not in replayer.states:
            continue
        snapshot = {**stamp, "kind": "snapshot", "actor": name}
        received = replayer.deliveries.last_received_id(name)
        if received is not None:
            snapshot["heard"] = received
        snapshot["state"] = state_json(actor_definition, replayer.states[name])
        yield encode_body(mask_record(snapshot))
        for waiting in replayer.deliveries.waiting(name):
            body = message_body(waiting.envelope)
            fields = mask_record(from_json(b"{%b}" % body))
            in_flight[waiting.record] = _body({**fields, "recalled": True})
    # Drop the oldest messages beyond the limit, which only a stuck actor reaches.
    for _, body in sorted(in_flight.items())[-_MAX_IN_FLIGHT:]:
        yield body


def _body(fields: dict[str, Any]) -> Body:
    return encode_body(
        {name: value for name, value in fields.items() if name not in ("n", "hash")}
    )


def _segment_before(directory: Path, first: RecordNumber) -> RecordNumber:
    """Return the record after which to start reading to know the actors' states at
    `first`.
    """
    earlier = [one.first for one in list_segments(directory) if one.first < first]
    return max(earlier, default=1) - 1
