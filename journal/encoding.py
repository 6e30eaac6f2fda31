"""Encode records as JSON lines, each hashed together with its predecessor.

    {"n":812,"hlc":"…","at":…,"kind":"message",…,"hash":"8a1f…"}

The hash is SHA-256, truncated to 128 bits, of the previous record's hash and this
line's bytes up to the hash field. Verification therefore never has to serialize a
record again. The part between `n` and `hash` is the *body*. The producer of a record
encodes the body; the number and hash are added when the record is written.
"""

import hashlib
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any, TypeAlias

from pydantic import BaseModel
from pydantic_core import PydanticSerializationError, from_json, to_json

from regnal.actors.step import Step
from regnal.journal.hlc import format_hlc
from regnal.messages.base import Instant, Message, kind_of
from regnal.messages.envelope import Envelope, HybridTime, MessageId, PartName
from regnal.messages.masking import SecretMask

FORMAT = 2
"""Version of the journal format, covering segments, the hash chain and record kinds."""

Hash: TypeAlias = str
"""A record's hash, as 32 hexadecimal digits."""

NO_HASH: Hash = "0" * 32
"""The hash that precedes the first record of a journal."""

Body: TypeAlias = bytes
"""A record without its braces, number and hash: `"hlc":"…",…`."""

CoalescingKey: TypeAlias = bytes
"""A digest that is equal for routine records that can be coalesced into the last one."""

HASH_SUFFIX_LENGTH = len(',"hash":""}\n') + len(NO_HASH)
"""Number of bytes at the end of each line that the line's own hash does not cover."""


def chain_hash(previous: Hash, covered: bytes) -> Hash:
    """Return a record's hash, given the previous hash and the line up to its hash
    field.
    """
    return hashlib.sha256(previous.encode() + covered).hexdigest()[:32]


def encode_line(number: int, body: Body, previous: Hash) -> tuple[bytes, Hash]:
    """Return the complete line of a record and its hash."""
    covered = b'{"n":%d,%b' % (number, body)
    record_hash = chain_hash(previous, covered)
    return b'%b,"hash":"%b"}\n' % (covered, record_hash.encode()), record_hash


def message_body(envelope: Envelope[Message]) -> Body:
    """Encode a message record."""
    message = envelope.message
    head: dict[str, object] = {
        "hlc": format_hlc(envelope.hlc),
        "at": envelope.at,
        "kind": "message",
        "id": envelope.id,
    }
    if envelope.ahead_us:
        head["ahead"] = envelope.ahead_us
    if envelope.cause is not None:
        head["cause"] = envelope.cause
    if envelope.trace is not None:
        head["trace"] = envelope.trace
    head["from"] = envelope.emitted_by
    head["type"] = kind_of(type(message))
    head["v"] = message.version
    return b'%b,"data":%b' % (encode_body(head), _encode_data(message))


def step_body(
    actor: PartName,
    received: MessageId,
    step: Step[Any],
    emitted: Iterable[Envelope[Message]],
    hlc: HybridTime,
    at: Instant,
) -> Body:
    """Encode a step record: what an actor decided on receiving a message."""
    head: dict[str, object] = {
        "hlc": format_hlc(hlc),
        "at": at,
        "kind": "step",
        "actor": actor,
        "heard": received,
    }
    if step.rule is not None:
        head["rule"] = step.rule
    if step.facts:
        head["facts"] = to_json_types(step.facts)
    ids = [envelope.id for envelope in emitted]
    if ids:
        head["said"] = ids
    return encode_body(head)


def encode_body(record: Mapping[str, object]) -> Body:
    """Encode any other record from JSON-serializable values."""
    return mask_secrets(json_bytes(record))[1:-1]


def mask_secrets(content: bytes) -> bytes:
    """Replace each secret in the JSON with a mask.

    Records are copied, served and published, so they must never contain a secret.
    Actors compare and merge documents but never inspect a secret, so they make the same
    decisions with masks. A mask is derived from the secret and a random key of this
    process.
    """
    mask = _mask()
    if not mask.may_be_needed(content):
        return content
    return json_bytes(mask.mask_values(from_json(content)))


def masked_fields(content: bytes, parsed: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a stored record with its secrets masked. Earlier releases
    recognized fewer secrets, so a journal can contain some.

    `parsed` is the parsed form of `content`.
    """
    mask = _mask()
    return mask.mask_values(parsed) if mask.may_be_needed(content) else parsed


def masked_line(content: bytes) -> bytes:
    """Return a line of a journal file with its secrets masked. A line without secrets
    is returned unchanged.
    """
    mask = _mask()
    if not mask.may_be_needed(content):
        return content
    try:
        parsed = from_json(content)
    except ValueError:
        text = content.decode(errors="surrogateescape").removesuffix("\n")
        result = mask.mask_text(text).encode(errors="surrogateescape")
    else:
        masked = mask.mask_values(parsed)
        if masked == parsed:
            return content
        result = json_bytes(masked)
    return result + b"\n" if content.endswith(b"\n") else result


@cache
def _mask() -> SecretMask:
    return SecretMask(secrets.token_bytes(16))


def json_bytes(value: object) -> bytes:
    """Serialize any value as JSON. Never fails, so that journaling cannot break its
    caller.

    An object with no JSON form is written as its `repr`. Text that cannot be encoded as
    UTF-8, such as a lone surrogate from a request, is written with backslash escapes.
    """
    try:
        return to_json(value, inf_nan_mode="strings", fallback=repr)
    except PydanticSerializationError:
        return to_json(
            _escape_invalid_text(to_json_types(value)),
            inf_nan_mode="strings",
            fallback=repr,
        )


def to_json_types(value: object) -> object:
    """Convert a value to JSON types. Named tuples, dataclasses and models become
    objects.
    """
    if isinstance(value, str | int | float | bool | None):
        return value
    if isinstance(value, Mapping):
        return {str(key): to_json_types(item) for key, item in value.items()}
    if isinstance(value, BaseModel):
        return {
            name: to_json_types(getattr(value, name))
            for name in type(value).model_fields
        }
    if isinstance(value, tuple) and hasattr(value, "_asdict"):
        return {name: to_json_types(item) for name, item in value._asdict().items()}
    if is_dataclass(value) and not isinstance(value, type):
        return {f.name: to_json_types(getattr(value, f.name)) for f in fields(value)}
    if isinstance(value, tuple | list):
        return [to_json_types(item) for item in value]
    if isinstance(value, set | frozenset):
        return sorted((to_json_types(item) for item in value), key=repr)
    return value


def message_coalescing_key(envelope: Envelope[Message]) -> CoalescingKey | None:
    """Return the coalescing key of a routine message, or None for any other message."""
    message = envelope.message
    if not message.routine:
        return None
    try:
        text = to_json(message, exclude=_volatile_exclusions(type(message)))
    except PydanticSerializationError:
        return None  # Text that is not valid UTF-8 is never routine.
    origin = f"{envelope.emitted_by}\0{envelope.trace or ''}\0".encode()
    return hashlib.sha256(origin + text).digest()


def step_coalescing_key(
    actor: PartName,
    rule: str | None,
    received: CoalescingKey | None,
    emitted: Iterable[CoalescingKey | None],
) -> CoalescingKey | None:
    """Return the coalescing key of a step, or None if any of its messages is not
    routine.
    """
    if received is None:
        return None
    parts = [b"%b\0%b" % (actor.encode(), (rule or "").encode()), received]
    for part in emitted:
        if part is None:
            return None
        parts.append(part)
    return hashlib.sha256(b"\0".join(parts)).digest()


@cache
def _volatile_exclusions(message_type: type[Message]) -> dict[str, Any]:
    """Convert the message class's `volatile_fields` to pydantic's `exclude` format."""
    tree: dict[str, Any] = {}
    for path in sorted(message_type.volatile_fields):
        *parents, last = path.replace("*", "__all__").split(".")
        branch = tree
        for step in parents:
            branch = branch.setdefault(step, {})
        branch[last] = True
    return tree


def _encode_data(message: Message) -> bytes:
    """Encode the message's fields, except `kind`, which the record stores as `type`."""
    try:
        content = to_json(message, exclude={"kind"})
    except PydanticSerializationError:
        content = json_bytes(message.model_dump(exclude={"kind"}))
    return mask_secrets(content)


def _escape_invalid_text(value: object) -> object:
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    if isinstance(value, dict):
        return {
            _escape_invalid_text(key): _escape_invalid_text(item)
            for key, item in value.items()
        }
    if isinstance(value, list):
        return [_escape_invalid_text(item) for item in value]
    return value
