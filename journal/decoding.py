"""Decode journal records of any release into the current messages and steps.

Old journals must remain readable. If the shape of a message has changed, upcasters
convert the old data one version at a time.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any, TypeAlias, cast

from pydantic import TypeAdapter, ValidationError

from regnal.actors.step import ActorDefinition
from regnal.journal.encoding import json_bytes
from regnal.journal.hlc import parse_hlc
from regnal.journal.reader import JournalRecord
from regnal.journal.snapshot_migrations import migrate_state
from regnal.messages.base import Instant, Message
from regnal.messages.envelope import Envelope, HybridTime, MessageId, PartName
from regnal.messages.frozen import frozen
from regnal.messages.registry import MESSAGE_TYPES

Data: TypeAlias = dict[str, Any]

Upcaster: TypeAlias = Callable[[Data], Data]
"""A pure function that converts message data from one version to the next."""


def upcast_unchanged(data: Data) -> Data:
    """Upcast a message that only gained optional fields, whose defaults mean "unknown"."""
    return data


UPCASTERS: Mapping[tuple[str, int], Upcaster] = {
    ("daemon_started", 1): upcast_unchanged,
    ("postmaster_exited", 1): upcast_unchanged,
    ("divergence_checked", 1): upcast_unchanged,
    ("peers_probed", 1): upcast_unchanged,
    ("peers_probed", 2): upcast_unchanged,
    ("peers_probed", 3): upcast_unchanged,
    ("configuration_applied", 1): upcast_unchanged,
    ("cluster_observed", 1): upcast_unchanged,
    ("leader_acquired", 1): upcast_unchanged,
    ("leader_renewed", 1): upcast_unchanged,
    ("release_leader", 1): upcast_unchanged,
    ("pin_journal", 1): upcast_unchanged,
}
"""Upcasters by message kind and source version. Each new message version needs an entry
here and a journal with the old version in tests/journals/.
"""


class UndecodableRecord(Exception):
    """This program cannot interpret the record. Reading can continue with the next one."""


@frozen
class JournaledStep:
    """A step as it is recorded in the journal."""

    actor: PartName
    received: MessageId
    rule: str | None
    facts: Data
    emitted: tuple[MessageId, ...]
    hlc: HybridTime
    at: Instant
    repeats: int
    """Number of earlier equivalent steps that were omitted by coalescing."""


def decode_envelope(
    record: JournalRecord, upcasters: Mapping[tuple[str, int], Upcaster] = UPCASTERS
) -> Envelope[Message]:
    """Decode a record of kind `message`. Raises UndecodableRecord."""
    found = record.fields
    try:
        return Envelope(
            id=_parse_message_id(found["id"]),
            hlc=parse_hlc(str(found["hlc"])),
            at=found["at"],
            emitted_by=found["from"],
            cause=found.get("cause"),
            trace=found.get("trace"),
            message=_decode_message(
                found["type"], found["v"], found["data"], upcasters
            ),
            ahead_us=int(found.get("ahead", 0)),
        )
    except (KeyError, ValueError, TypeError) as error:
        raise UndecodableRecord(f"record {record.n}: {error}") from error


def decode_step(record: JournalRecord) -> JournaledStep:
    """Decode a record of kind `step`. Raises UndecodableRecord."""
    found = record.fields
    try:
        return JournaledStep(
            actor=found["actor"],
            received=_parse_message_id(found["heard"]),
            rule=found.get("rule"),
            facts=found.get("facts", {}),
            emitted=tuple(map(_parse_message_id, found.get("said", ()))),
            hlc=parse_hlc(str(found["hlc"])),
            at=found["at"],
            repeats=found.get("repeats", 0),
        )
    except (KeyError, ValueError, TypeError) as error:
        raise UndecodableRecord(f"record {record.n}: {error}") from error


def complete_snapshot(
    record: JournalRecord, previous: JournalRecord | None
) -> JournalRecord:
    """Complete a snapshot record with the fields that it lists in `as_before`.

    `previous` is the most recently completed snapshot record. If it is not the immediate
    predecessor, `record` is returned unchanged.
    """
    inherited_names = record.fields.get("as_before")
    if inherited_names is None or previous is None or previous.n != record.n - 1:
        return record
    try:
        inherited = {name: previous.fields["state"][name] for name in inherited_names}
        completed = {**record.fields, "state": {**inherited, **record.fields["state"]}}
    except KeyError, TypeError:
        return record
    del completed["as_before"]
    return JournalRecord(record.n, record.kind, json_bytes(completed))


def decode_state[S](record: JournalRecord, actor: ActorDefinition[S]) -> S:
    """Decode the state in a snapshot record that `complete_snapshot` has completed.

    Fields that were added after the snapshot was written get their defaults. Raises
    UndecodableRecord if the snapshot has a field that is unknown even after the migrations in
    `snapshot_migrations.py`; replay then starts from an earlier snapshot.
    """
    if "as_before" in record.fields:
        raise UndecodableRecord(
            f"record {record.n}: it depends on a record that is missing"
        )
    try:
        found = migrate_state(actor.name, record.fields["state"])
        assert is_dataclass(actor.state)
        expected = {field.name: field for field in fields(actor.state)}
        differing = {
            name
            for name in expected.keys() ^ set(found)
            if name in found or not _has_default(expected[name])
        }
        if differing or not found:
            names = ", ".join(sorted(differing)) or "everything"
            raise UndecodableRecord(f"record {record.n}: the state differs in {names}")
        return cast(S, state_adapter(actor.state).validate_python(found))
    except (KeyError, TypeError, ValidationError) as error:
        raise UndecodableRecord(f"record {record.n}: {error}") from error


def state_adapter(state: type[Any]) -> TypeAdapter[Any]:
    """Return the cached serializer for a state class; creating one is expensive."""
    adapter = _ADAPTERS.get(state)
    if adapter is None:
        adapter = _ADAPTERS[state] = TypeAdapter(state)
    return adapter


_ADAPTERS: dict[type[Any], TypeAdapter[Any]] = {}
"""Cache of serializers, one for each actor."""


_ID = re.compile(r".+/[0-9]{1,18}/[0-9]{1,18}", re.DOTALL)


def _parse_message_id(value: object) -> MessageId:
    """Return the value as a message ID. Raises ValueError if it is malformed."""
    text = str(value)
    if _ID.fullmatch(text) is None:
        raise ValueError(f"{text[:100]!r} is not a valid message ID")
    return text


def _has_default(field: Field[Any]) -> bool:
    return field.default is not MISSING or field.default_factory is not MISSING


def _decode_message(
    kind: str,
    version: int,
    data: Data,
    upcasters: Mapping[tuple[str, int], Upcaster],
) -> Message:
    message_type = MESSAGE_TYPES.get(kind)
    if message_type is None:
        raise UndecodableRecord(f"the message {kind!r} is not known to this program")
    if version > message_type.version:
        raise UndecodableRecord(
            f"the message {kind!r} has version {version}, "
            f"this program knows up to {message_type.version}"
        )
    for old in range(version, message_type.version):
        data = upcasters[kind, old](data)
    return message_type.model_validate(data)
