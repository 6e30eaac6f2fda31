"""Derive replication slot names from member names (docs/wire-contract.md 1.3)."""

import string

from regnal.messages.base import MemberName

SLOT_NAME_LIMIT = 63
_ALLOWED = frozenset(string.ascii_lowercase + string.digits + "_")


def slot_name(member: MemberName) -> str:
    """Return the name of the replication slot of `member`.

    The name is lowercased, `-` and `.` become `_`, and any other invalid character
    becomes `u` followed by its code point. The result is truncated to 63 characters.
    """
    if _ALLOWED.issuperset(member):
        return member[:SLOT_NAME_LIMIT]
    text = "".join(_slot_character(character) for character in member.lower())
    return text[:SLOT_NAME_LIMIT]


def _slot_character(character: str) -> str:
    if character in "-.":
        return "_"
    if character in _ALLOWED:
        return character
    return f"u{ord(character):04d}"
