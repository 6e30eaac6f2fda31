"""An incident is explained from its pinned segments after retention has removed later ones."""

import pytest

from regnal.journal.entries import NoteEntry
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.journal.recovery import note_body
from regnal.journal.retention import remove
from regnal.journal.segment_input import segment_start_time
from regnal.replay.explain.investigation import LATEST, Investigation
from regnal.replay.simulation import recording
from tests.replay.recorded_cluster import RecordedCluster

pytestmark = pytest.mark.slow

MEMBERS = ("pg1", "pg2", "pg3")


def test_change_of_leader_in_removed_segments_is_no_outage(tmp_path, monkeypatch):
    options = JournalOptions(segment_age=30.0, coalesce_seconds=10.0)
    monkeypatch.setattr(recording, "OPTIONS", options)
    journals = {name: tmp_path / name for name in MEMBERS}
    cluster = RecordedCluster(tmp_path, MEMBERS, seed=1)
    cluster.start()
    cluster.run(45)
    replace_leader(cluster)
    kept = {name: len(list_segments(journals[name])) for name in MEMBERS}
    before = Investigation(journals)
    expected = before.build_report(before.find(LATEST))
    cluster.run(35)
    replace_leader(cluster)
    cluster.run(60)
    for name, directory in journals.items():
        segments = list_segments(directory)
        record_removal(
            cluster, name, segments[kept[name]].first, segments[-2].first - 1
        )
        for segment in segments[kept[name] : -2]:
            remove(segment)
    cluster.close()

    # The second time precedes the records of the removal.
    for end in (None, segment_start_time(list_segments(journals["pg2"])[-1])):
        found = Investigation(journals, read_until=end)
        report = found.build_report(found.find(LATEST))
        assert (report.name, report.verdict) == (expected.name, expected.verdict)
        codes = {one.code for one in found.problems}
        assert "JOURNAL_GAP" in codes
        assert "DAMAGED" not in codes


def replace_leader(cluster: RecordedCluster) -> None:
    (leader,) = cluster.primaries
    cluster.kill_host(leader)
    cluster.run(40)
    cluster.start(leader)
    cluster.run(40)


def record_removal(cluster: RecordedCluster, name: str, first: int, last: int) -> None:
    """Write the record that retention writes, since a simulated member has no retention."""
    recorder = cluster.recorders[name]
    assert recorder._stamper is not None
    note = note_body(recorder._stamper, "expired", first=first, last=last)
    recorder._write(NoteEntry(note))
