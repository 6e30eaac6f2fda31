"""Verifying a journal by segment in several processes gives the same result."""

import os
from pathlib import Path

import pytest

from regnal.actors.registry import ACTORS
from regnal.journal.encoding import NO_HASH, encode_line
from regnal.journal.paths import segment_path
from regnal.journal.reader import JournalRecord
from regnal.replay.playback import verify_parallel
from regnal.replay.playback.slice import slice_journal
from regnal.replay.playback.verify import verify_journal
from tests.journal.builders import records
from tests.replay.recorded_cluster import record_takeover

pytestmark = pytest.mark.heavy

DEMO_JOURNALS = Path(__file__).parents[2] / "journals" / "0.1.0-fencing"


@pytest.mark.slow
@pytest.mark.parametrize("is_significant", [10**12, 0], ids=["one process", "several"])
def test_verifying_by_segment_matches_verifying_the_whole_journal(
    monkeypatch: pytest.MonkeyPatch, is_significant: int
) -> None:
    monkeypatch.setattr(verify_parallel, "MIN_PARALLEL_SIZE", is_significant)
    monkeypatch.setattr(os, "cpu_count", lambda: 2)
    progress: list[tuple[int, int]] = []
    directories = [DEMO_JOURNALS / "pg1", DEMO_JOURNALS / "pg3"]
    found = verify_parallel.verify_all(
        directories, on_progress=lambda done, total: progress.append((done, total))
    )
    assert found == [verify_journal(one, ACTORS) for one in directories]
    assert progress[-1][0] == progress[-1][1]
    assert progress == sorted(progress)


@pytest.mark.slow
def test_states_at_the_end_of_a_segment_are_compared(tmp_path: Path) -> None:
    """One run of a daemon continues in a second segment."""
    whole = record_takeover(tmp_path / "takeover") / "pg3"
    first = [record for record in records(whole) if record.n < 200]
    slice_journal(whole, range(200, 300), tmp_path / "rest", ACTORS)
    second = records(tmp_path / "rest")
    directory = tmp_path / "journal"
    directory.mkdir()
    number, last_hash = 0, NO_HASH
    for segment in (first, second):
        with segment_path(directory, number + 1).open("wb") as file:
            for record in segment:
                number += 1
                body = record.line.partition(b",")[2].rpartition(b',"hash"')[0]
                previous = b'"previous":"%b"' % NO_HASH.encode()
                body = body.replace(previous, b'"previous":"%b"' % last_hash.encode())
                text, last_hash = encode_line(number, body, last_hash)
                file.write(text)
    (found,) = verify_parallel.verify_all([directory])
    assert found == verify_journal(directory, ACTORS)
    assert found.is_same
    assert not found.troubles
    assert found.states == 2 * len(first_snapshots(first))


def first_snapshots(segment: list[JournalRecord]) -> list[JournalRecord]:
    return [record for record in segment[:20] if record.kind == "snapshot"]
