"""The layout of journals in a NATS JetStream stream; see docs/contracts.md.

All clusters share one stream, and each member has one subject. Each record is one
message, published in chain order. The payload is the record's line without its newline.
The stream uses `Nats-Msg-Id` to discard duplicates.
"""

import re

from regnal.journal.encoding import Hash
from regnal.journal.paths import RecordNumber
from regnal.messages.base import MemberName

STREAM = "REGNAL_JOURNAL"

PREFIX = "regnal.journal"

_UNSAFE = re.compile(rb"[^A-Za-z0-9_-]")
"""Bytes that are special or invalid in a NATS subject."""


def journal_subject(scope: str, member: MemberName) -> str:
    """Return the subject under which a member's records are published."""
    return f"{PREFIX}.{encode_token(scope)}.{encode_token(member)}"


def journal_subject_filter(scope: str) -> str:
    """Return the wildcard subject that matches all members of the cluster."""
    return f"{PREFIX}.{encode_token(scope)}.*"


def message_id(
    scope: str, member: MemberName, number: RecordNumber, record_hash: Hash
) -> str:
    """Return a record's unique message ID.

    It includes the hash, because a replaced journal reuses record numbers.
    """
    return f"{encode_token(scope)}/{encode_token(member)}/{number}/{record_hash}"


def encode_token(name: str) -> str:
    """Encode a name as one subject token, percent-encoding all but letters, digits, -
    and _.
    """
    return _UNSAFE.sub(lambda m: b"%%%02X" % m[0][0], name.encode()).decode()


def decode_token(part: str) -> str:
    """Decode a name that `encode_token` encoded."""
    encoded = re.sub(
        rb"%([0-9A-F]{2})", lambda m: bytes([int(m[1], 16)]), part.encode()
    )
    return encoded.decode(errors="replace")
