"""Verify the hash chain of a journal line by line.

A record is intact if its hash matches the previous hash and its own bytes. After a
damaged record, verification resumes without reporting the neighboring records as
damaged.
"""

import re
from pathlib import Path
from typing import Any, Literal, NamedTuple

from pydantic_core import from_json

from regnal.journal.encoding import (
    FORMAT,
    HASH_SUFFIX_LENGTH,
    NO_HASH,
    Hash,
    chain_hash,
)
from regnal.journal.paths import COALESCE_FILE, RecordNumber, parse_segment_path
from regnal.journal.printable import replace_unprintable
from regnal.messages.base import Bytes

DamageKind = Literal[
    "unreadable",
    "dependent",
    "changed",
    "missing",
    "order",
    "broken",
    "torn",
    "unfinished",
    "newer",
]
"""The kinds of journal damage.

- unreadable: the line is not a record.
- dependent: the line is intact, but repeats text of a record that is not available.
- changed: the record does not match its hash.
- missing: record numbers are skipped.
- order: a record number is repeated or out of order.
- broken: a segment does not continue the previous one.
- torn: a segment ends inside a record.
- unfinished: the last segment ends inside a record, because it is being written or its
  writer was killed.
- newer: the format is newer than this program supports.
"""

_EXCERPT_BYTES: Bytes = 80

_RECORD_PREFIX = re.compile(rb'\{"n":(\d+),"hlc":"[^"]*","at":[^,]*,"kind":"(\w+)"')
"""The prefix with which the writer starts each record. A line that has this prefix and
a correct hash is intact and does not need to be parsed.
"""


_PARTIAL_SEGMENT_KINDS = frozenset(
    {"message", "step", "snapshot", "quiet", "gap", "tail_cut", "expired", "seal"}
)
"""Record kinds with which a partial segment may start, if the file is named after that
record. A NATS stream with limited retention produces such segments. The first record
cannot be verified; it only supplies the hash for the next one.
"""


class Damage(NamedTuple):
    """The location and kind of a defect in a journal."""

    what: DamageKind
    segment: Path
    offset: Bytes
    """Offset of the line in the uncompressed segment."""

    first: RecordNumber
    last: RecordNumber
    """Last affected record, inclusive, or 0 if it is unknown."""

    text: str

    @property
    def is_serious(self) -> bool:
        """True unless this is only the incomplete end of a journal that is being
        written.
        """
        return self.what != "unfinished"

    @property
    def is_cut_off(self) -> bool:
        """True if the end of the journal lacks records that are known to have been written."""
        return self.what == "unfinished" and self.segment.name == COALESCE_FILE

    def __str__(self) -> str:
        # The text can quote a damaged line, which must not control the terminal.
        text = replace_unprintable(self.text)
        if not self.first:
            return f"{self.segment.name}, byte {self.offset}: {text}"
        records = f"record {self.first}"
        if self.last > self.first:
            records = f"records {self.first} to {self.last}"
        return f"{self.segment.name}, byte {self.offset}: {records} {text}"


class CheckedLine(NamedTuple):
    """The result of verifying one line."""

    number: RecordNumber
    """The record number, or 0 if the line is not an intact record."""

    kind: str
    damage: Damage | None


class ChainVerifier:
    """The verification state, carried across lines and segments."""

    def __init__(self) -> None:
        self.number: RecordNumber = 0
        """Number of the last record, or 0 before the first."""

        self.hash: Hash = NO_HASH
        """The hash stored in the last record."""

        self._computed_hash: Hash | None = None
        """The hash computed for the last record, if it differs from the stored one."""

        self._is_previous_unknown = True
        """True if the previous record is unknown, so the next one is accepted
        unverified.
        """

        self._skipped = range(0)
        """The most recently skipped record numbers. A record from this range that
        appears out of order is accepted, because it cannot be a duplicate.
        """

    def try_advance(self, text: bytes) -> str:
        """Fast path: return the record's kind if it correctly follows the previous one.

        Otherwise return "" and leave the state unchanged; the caller must then use
        `verify_line`.
        """
        head = None if self._is_previous_unknown else _RECORD_PREFIX.match(text)
        if head is None or int(head[1]) != self.number + 1:
            return ""
        record_hash = chain_hash(self.hash, text[:-HASH_SUFFIX_LENGTH])
        if not text.endswith(b',"hash":"%b"}\n' % record_hash.encode()):
            return ""
        self.number, self.hash, self._computed_hash = self.number + 1, record_hash, None
        return head[2].decode()

    def verify_line(self, text: bytes, segment: Path, offset: Bytes) -> CheckedLine:
        """Verify one complete line, which may contain anything."""
        try:
            fields = from_json(text)
            # Search for the field instead of using a fixed length; the hash may be
            # truncated.
            covered = text[: text.rfind(b',"hash":"')]
            return self._verify_record(fields, covered, segment, offset)
        except ValueError, KeyError, TypeError, AttributeError:
            return self._report_unreadable(text, segment, offset)

    def _verify_record(
        self, fields: dict[str, Any], covered: bytes, segment: Path, offset: Bytes
    ) -> CheckedLine:
        """Verify a parsed record that starts a segment or may be damaged."""
        number, stored = _record_number(fields), str(fields["hash"])
        kind = str(fields["kind"])
        location = segment, offset
        if kind == "start" and fields["format"] > FORMAT:
            return CheckedLine(0, kind, _newer_format_damage(fields, *location))
        named_first = (
            _first_number_from_name(segment)
            if offset == 0 and not self.number
            else None
        )
        if number == named_first and kind in _PARTIAL_SEGMENT_KINDS:
            self.number, self.hash, self._is_previous_unknown = number, stored, False
            return CheckedLine(0, kind, None)
        is_intact = self._is_intact(kind, fields, covered, offset)
        damage: Damage | None = None
        if named_first is not None and number != named_first:
            is_intact = is_intact or kind in _PARTIAL_SEGMENT_KINDS
            self._skipped = range(named_first, number)
            damage = _misnamed_damage(number, named_first, *location)
        elif self.number and number > self.number + 1:
            is_intact = is_intact or kind != "start"  # Its predecessor is missing.
            self._skipped = range(self.number + 1, number)
            damage = _missing_damage(self.number + 1, number - 1, *location)
        elif self.number and number <= self.number and not self._is_previous_unknown:
            is_intact = is_intact or number in self._skipped
            damage = Damage(
                "order", *location, number, number, f"comes after record {self.number}"
            )
        elif not is_intact:
            damage = Damage(
                "changed",
                *location,
                number,
                number,
                "was modified after it was written",
            )
        elif kind == "start" and self._breaks_chain(fields["previous"]):
            damage = Damage(
                "broken",
                *location,
                number,
                number,
                "does not chain to the previous record",
            )
        self._computed_hash = None if is_intact else chain_hash(self.hash, covered)
        self.number, self.hash, self._is_previous_unknown = number, stored, False
        return CheckedLine(number if is_intact else 0, kind, damage)

    def _is_intact(
        self, kind: str, fields: dict[str, Any], covered: bytes, offset: Bytes
    ) -> bool:
        stored = str(fields["hash"])
        if kind == "start":
            return chain_hash(fields["previous"], covered) == stored
        if offset == 0:
            return False  # Every segment must begin with a start record.
        return self._is_previous_unknown or self._matches_previous(covered, stored)

    def _matches_previous(self, covered: bytes, stored: Hash) -> bool:
        if chain_hash(self.hash, covered) == stored:
            return True
        # The previous record's hash may have been altered, which was already reported.
        computed = self._computed_hash
        return computed is not None and chain_hash(computed, covered) == stored

    def _breaks_chain(self, previous: Hash) -> bool:
        return not self._is_previous_unknown and previous not in (
            self.hash,
            self._computed_hash,
        )

    def _report_unreadable(
        self, text: bytes, segment: Path, offset: Bytes
    ) -> CheckedLine:
        number = self.number + 1 if self.number else 0
        excerpt = text[:_EXCERPT_BYTES].decode(errors="backslashreplace").rstrip("\n")
        damage = Damage(
            "unreadable", segment, offset, number, number, f"cannot be read: {excerpt}"
        )
        self.number, self._is_previous_unknown = number, True
        return CheckedLine(0, "", damage)


def _record_number(fields: dict[str, Any]) -> RecordNumber:
    number = fields["n"]
    if type(number) is not int or not 0 < number < 10**12:
        raise ValueError(f"{number!r} is not a valid record number")
    return number


def _first_number_from_name(segment: Path) -> RecordNumber | None:
    """Return the first record number according to the segment's file name."""
    named = parse_segment_path(segment)
    return None if named is None else named.first


def _misnamed_damage(
    number: RecordNumber, named: RecordNumber, segment: Path, offset: Bytes
) -> Damage:
    """Report that the first segment does not start with the record in its file name."""
    if number > named:
        return _missing_damage(named, number - 1, segment, offset)
    text = f"starts a segment that is named after record {named}"
    return Damage("order", segment, offset, number, number, text)


def _missing_damage(
    first: RecordNumber, last: RecordNumber, segment: Path, offset: Bytes
) -> Damage:
    verb = "is missing" if first == last else "are missing"
    return Damage("missing", segment, offset, first, last, f"{verb} before this")


def _newer_format_damage(
    fields: dict[str, Any], segment: Path, offset: Bytes
) -> Damage:
    number = int(fields["n"])
    text = (
        f"starts a segment in format {fields['format']}; this program reads up to "
        f"{FORMAT}"
    )
    return Damage("newer", segment, offset, number, number, text)
