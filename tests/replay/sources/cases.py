"""Journals for the tests of journal sources: the demo's, and small ones of other
clusters.
"""

import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from regnal.journal.bundle_output import BundleInput, BundleMetadata, write_bundle
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.replay.sources.journal_set import JournalSet
from tests.journal.builders import IDENTITY, FakeTime, Member
from tests.journal.corruption import RECORDED_JOURNALS

BUNDLE_METADATA = BundleMetadata(
    made_at="2026-11-28T07:00:00+00:00", made_by="regnal 0.1.0"
)

MEMBERS = ("pg1", "pg2", "pg3")
"""The members of the demo cluster."""


def copy_journals(target: Path, *members: str) -> Path:
    """Copy these members' demo journals, or all of them, to `target`."""
    for name in members or MEMBERS:
        shutil.copytree(RECORDED_JOURNALS / name, target / name)
    return target


def small_journal(
    directory: Path,
    member: str = "pg1",
    scope: str = "demo",
    *,
    segments: int = 3,
    started: float = 1_000.0,
) -> Path:
    """Write a small journal with a toy member and return its directory."""
    one = Member(
        directory,
        identity=replace(IDENTITY, member=member, scope=scope),
        time=FakeTime(started),
    ).open()
    for number in range(segments):
        one.deliver(StoreUnreachable(error=f"{number}", unanswered_for=1.0))
        one.deliver(StoreAnswered())
        one.time.seconds += 60
        if number + 1 < segments:
            one.ledger.rotate("asked")
    one.ledger.write()
    return directory


def bundle_of(target: Path, *directories: Path) -> Path:
    write_bundle(target, [BundleInput(one) for one in directories], BUNDLE_METADATA)
    return target


def lines_in(directory: Path) -> list[bytes]:
    """Return the lines of all records, including held ones, skipping damage."""
    items = scan(directory, with_held=True)
    return [item.line for item in items if isinstance(item, JournalRecord)]


def names(case: JournalSet) -> list[str]:
    return [journal.member for journal in case.journals]


def codes(case: JournalSet) -> list[str]:
    return [problem.code for problem in case.problems]


def has_problem(case: JournalSet, phrases: Sequence[str]) -> bool:
    """Return True if one reported problem contains all of these phrases."""
    return any(all(phrase in str(one) for phrase in phrases) for one in case.problems)
