"""The latest incident of a large journal is found in its last segments."""

from functools import partial

import pytest

from benchmarks import journal_read
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.replay.explain import recent
from regnal.replay.explain.investigation import LATEST, Investigation

pytestmark = pytest.mark.extended


def test_latest_incident_is_reported_without_the_old_segments(tmp_path, monkeypatch):
    options = partial(JournalOptions, segment_bytes=1 << 19)
    monkeypatch.setattr(journal_read, "JournalOptions", options)
    directory = tmp_path / "pg1"
    journal_read.generate_journal(directory, 7 << 20)

    def find_latest():
        found = recent.investigate_latest(
            [directory], lambda since: Investigation({"pg1": directory}, since=since)
        )
        report = found.build_report(found.find(LATEST))
        return report.verdict, " ".join(problem.text for problem in found.problems)

    damaged = list_segments(directory)[1].path
    damaged.write_bytes(damaged.read_bytes() + b"damaged\n")
    verdict, problems = find_latest()
    assert damaged.name in problems
    assert "were not examined" not in problems

    monkeypatch.setattr(recent, "SMALL_JOURNAL", 0)
    monkeypatch.setattr(recent, "AFTERMATH_PERIOD", 200.0)
    recent_verdict, problems = find_latest()
    assert recent_verdict == verdict
    assert damaged.name not in problems
    assert "were not examined" in problems
