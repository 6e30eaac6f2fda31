"""Building a history does not parse the snapshots, which are most of an idle member's journal."""

from unittest.mock import Mock

import pytest

from regnal.journal import reader
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.replay.evidence.history_builder import build_history
from regnal.replay.simulation import recording
from tests.replay.recorded_cluster import RecordedCluster


@pytest.mark.heavy
def test_parsed_snapshots_do_not_grow_with_the_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(recording, "OPTIONS", JournalOptions(segment_age=5.0))
    parse = Mock(wraps=reader.parse_record_fields)
    monkeypatch.setattr(reader, "parse_record_fields", parse)
    cluster = RecordedCluster(tmp_path, ("pg1",), seed=1)
    cluster.start()
    counts = set()
    for _ in range(2):
        cluster.run(15)
        parse.reset_mock()
        assert build_history(tmp_path / "pg1").settings
        counts.add(sum(call.args[2] == "snapshot" for call in parse.call_args_list))
    cluster.close()
    assert len(list_segments(tmp_path / "pg1")) > 3
    assert len(counts) == 1
