"""A journal record is printed as one line that is safe for a terminal."""

import json

import pytest

from regnal.cli.analysis.journal_text import format_record
from regnal.journal.reader import JournalRecord


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ("Größe überschritten", "Größe überschritten"),
        ("FATAL: no\nHINT: retry", r'"FATAL: no\nHINT: retry"'),
        ("\x1bc", r'"\u001bc"'),
        ("\x9b2J", '"?2J"'),
    ],
)
def test_value_is_shown_without_control_characters(value, shown):
    fields = {"n": 1, "hlc": [1, 0], "at": 0.0, "kind": "seal", "why": value}
    record = JournalRecord(1, "seal", json.dumps(fields).encode())
    assert format_record(record, is_full=True).endswith(f"why={shown}")
