"""Build requests for etcd's JSON gateway and parse its responses.

Keys and values are base64-encoded, 64-bit numbers are strings, and zero-valued fields
are omitted (https://etcd.io/docs/v3.5/dev-guide/api_grpc_gateway/).
"""

import base64
import binascii
import enum
import json
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from regnal.bridges.dcs.json_values import replace_surrogates
from regnal.bridges.dcs.keys import StoredKey, decode

Json = dict[str, Any]

NO_LEASE = 0

MAX_ERROR_LENGTH = 1000
"""Maximum length of an error message, in characters."""


class KeyValue(NamedTuple):
    path: str
    value: str
    mod_revision: int
    lease: int
    """ID of the key's etcd lease, or 0 if it has none."""

    def to_stored_key(self) -> StoredKey:
        session = f"{self.lease:x}" if self.lease else None
        return StoredKey(self.value, self.mod_revision, session)


class Header(NamedTuple):
    cluster: str
    revision: int
    raft_term: int


class Remedy(enum.Enum):
    """The action to take for an error that etcd reports."""

    NODE = "this server is unavailable: try another"
    LOGIN = "the token is missing, invalid or expired: authenticate and retry"
    DENIED = "an administrator must fix the credentials or permissions"
    LEASE_GONE = "the lease has expired: get another"
    COMPACTED = "the revision is too old for a watch: read all keys again"


ERROR_REMEDIES = (
    ("requested lease not found", Remedy.LEASE_GONE),
    ("user name is empty", Remedy.LOGIN),
    ("invalid auth token", Remedy.LOGIN),
    ("revision of auth store is old", Remedy.LOGIN),
    ("permission denied", Remedy.DENIED),
    ("invalid user id or password", Remedy.DENIED),
    ("required revision has been compacted", Remedy.COMPACTED),
)
"""Error message fragments and their remedies. Error codes are unreliable: servers
report the same error with different codes, or as `unknown`. The messages have never
changed.
"""

NOT_APPLIED_ERRORS = ("no leader", "too many requests", "not capable", "page not found")
"""Errors that occur before the request is proposed to Raft, so it was not applied."""

OUT_OF_SPACE = (
    "etcd is out of space and rejects all writes until you compact it, defragment it, "
    "and run `etcdctl alarm disarm`"
)


def is_out_of_space(body: Json) -> bool:
    """Return True if the response to a request for etcd's alarms lists NOSPACE."""
    alarms = body.get("alarms")
    return isinstance(alarms, list) and any(
        isinstance(one, dict) and one.get("alarm") == "NOSPACE" for one in alarms
    )


def remedy_for(status: int, text: str) -> Remedy:
    lowered = text.lower()
    for fragment, remedy in ERROR_REMEDIES:
        if fragment in lowered:
            return remedy
    return Remedy.LOGIN if status == 401 else Remedy.NODE


def may_be_applied(text: str) -> bool:
    """Return True if the request may have been applied despite the error."""
    return not any(fragment in text.lower() for fragment in NOT_APPLIED_ERRORS)


def error_text(body: bytes) -> str:
    """Extract the message from an error body, which may hold a JSON string, a JSON
    object or plain text.
    """
    try:
        value = json.loads(body)
    except ValueError, RecursionError:
        text = body[:200].decode("utf-8", "replace").strip()
        return text or "error without a message"
    return find_error(value) or "error without a message"


def find_error(value: Any) -> str | None:
    """Return the error message in a parsed response, or None if it is not an error."""
    if not isinstance(value, dict):
        return None
    error = value.get("error")
    if isinstance(error, dict):
        error = error.get("message")
    text = str(error or value.get("message") or "")
    return replace_surrogates(text[:MAX_ERROR_LENGTH]) or None


def parse_response(body: bytes) -> Json | None:
    """Parse a response as a JSON object (the first, in a stream). Return None if it is
    malformed.
    """
    text = body.strip()
    try:
        value = json.loads(text.split(b"\n", 1)[0] if b"\n" in text else text)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


def parse_header(body: Json) -> Header:
    header = body.get("header")
    if not isinstance(header, dict):
        header = {}
    return Header(
        str(header.get("cluster_id", "")),
        to_nonnegative_int(header.get("revision")),
        to_nonnegative_int(header.get("raft_term")),
    )


def to_nonnegative_int(value: Any) -> int:
    """Convert `value` to a nonnegative integer. Return 0 if it is missing or invalid."""
    try:
        return max(0, int(value))
    except TypeError, ValueError, OverflowError:
        return 0


def parse_key_value(entry: Any) -> KeyValue | None:
    if not isinstance(entry, dict):
        return None
    return KeyValue(
        decode(_decode_base64(entry.get("key"))),
        decode(_decode_base64(entry.get("value"))),
        to_nonnegative_int(entry.get("mod_revision")),
        to_nonnegative_int(entry.get("lease")),
    )


def parse_key_values(body: Json) -> tuple[KeyValue, ...]:
    """Return the keys in a range response, which may be part of a transaction response."""
    entries = body.get("kvs")
    found = (
        (parse_key_value(entry) for entry in entries)
        if isinstance(entries, list)
        else ()
    )
    return tuple(each for each in found if each is not None)


def parse_transaction_key_values(body: Json) -> tuple[KeyValue, ...]:
    found: list[KeyValue] = []
    responses = body.get("responses")
    for response in responses if isinstance(responses, list) else ():
        ranged = response.get("response_range") if isinstance(response, dict) else None
        found.extend(parse_key_values(ranged) if isinstance(ranged, dict) else ())
    return tuple(found)


def encode_base64(text: str | bytes) -> str:
    raw = text.encode() if isinstance(text, str) else text
    return base64.b64encode(raw).decode("ascii")


def range_end(prefix: str) -> str:
    """Return the first key after all keys with `prefix`, which must end with a slash."""
    assert prefix.endswith("/")
    return prefix[:-1] + chr(ord("/") + 1)


def key_range(path: str) -> Json:
    return {"key": encode_base64(path)}


def prefix_range(prefix: str) -> Json:
    return {"key": encode_base64(prefix), "range_end": encode_base64(range_end(prefix))}


def put(path: str, value: str, lease: int = NO_LEASE) -> Json:
    request = {"key": encode_base64(path), "value": encode_base64(value)}
    return request | ({"lease": str(lease)} if lease else {})


def if_absent(path: str) -> Json:
    return {"key": encode_base64(path), "target": "CREATE", "create_revision": "0"}


def if_value(path: str, value: str) -> Json:
    return {
        "key": encode_base64(path),
        "target": "VALUE",
        "value": encode_base64(value),
    }


def if_lease(path: str, lease: int) -> Json:
    return {"key": encode_base64(path), "target": "LEASE", "lease": str(lease)}


def if_revision(path: str, revision: int) -> Json:
    return {"key": encode_base64(path), "target": "MOD", "mod_revision": str(revision)}


def transaction(
    compare: Sequence[Json], success: Iterable[Json], failure: Iterable[Json] = ()
) -> Json:
    return {
        "compare": list(compare),
        "success": list(success),
        "failure": list(failure),
    }


def op_put(path: str, value: str, lease: int = NO_LEASE) -> Json:
    return {"request_put": put(path, value, lease)}


def op_range(path: str) -> Json:
    return {"request_range": key_range(path)}


def op_delete(path: str) -> Json:
    return {"request_delete_range": key_range(path)}


def _decode_base64(value: Any) -> bytes:
    if not isinstance(value, str):
        return b""
    try:
        return base64.b64decode(value)
    except ValueError, binascii.Error:
        return b""
