"""The latest incident of a large journal is found without reading all of it."""

from functools import partial

import pytest

from benchmarks import journal_read
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.replay.explain import recent
from regnal.replay.explain.investigation import LATEST, Investigation
from regnal.replay.simulation import recording
from tests.replay.recorded_cluster import RecordedCluster

pytestmark = pytest.mark.slow


def test_latest_incident_is_reported_without_the_old_segments(tmp_path, monkeypatch):
    options = partial(JournalOptions, segment_bytes=1 << 19)
    monkeypatch.setattr(journal_read, "JournalOptions", options)
    directory = tmp_path / "pg1"
    journal_read.generate_journal(directory, 7 << 20)

    def find_latest():
        found = recent.investigate_latest(
            [directory],
            lambda since, until: Investigation(
                {"pg1": directory}, since=since, read_until=until
            ),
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


MEMBERS = ("pg1", "pg2", "pg3")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Return a cluster that has lost its first leader, and starts a segment every 30 s."""
    options = JournalOptions(segment_age=30.0, coalesce_seconds=10.0)
    monkeypatch.setattr(recording, "OPTIONS", options)
    monkeypatch.setattr(recent, "SMALL_JOURNAL", 0)
    monkeypatch.setattr(recent, "AFTERMATH_PERIOD", 40.0)
    simulated = RecordedCluster(tmp_path, MEMBERS, seed=1)
    simulated.start()
    simulated.run(150)
    simulated.kill_host("pg1")
    simulated.run(50)
    return simulated


def explain_both_ways(directory):
    """Return the latest report from as few records as possible, and from all of them."""
    journals = {name: directory / name for name in MEMBERS}

    def analyze(since, until):
        return Investigation(journals, since=since, read_until=until)

    both = recent.investigate_latest(journals.values(), analyze), analyze(None, None)
    quick, complete = (found.build_report(found.find(LATEST)) for found in both)
    assert (quick.name, quick.verdict.root, quick.loss) == (
        complete.name,
        complete.verdict.root,
        complete.loss,
    )
    assert quick.outage.seconds == pytest.approx(complete.outage.seconds, abs=0.05)
    return quick, complete


def test_old_incident_is_reported_without_the_later_segments(cluster, tmp_path):
    cluster.start("pg1")
    cluster.run(400)
    cluster.close()
    damaged = list_segments(tmp_path / "pg2")[-5].path
    damaged.write_bytes(damaged.read_bytes() + b"damaged\n")
    quick, complete = explain_both_ways(tmp_path)
    assert "DAMAGED" in {one.code for one in complete.troubles}
    assert "DAMAGED" not in {one.code for one in quick.troubles}


def test_later_return_of_the_former_leader_is_read(cluster, tmp_path):
    cluster.run(300)
    cluster.start("pg1")
    cluster.run(300)
    cluster.close()
    quick, _ = explain_both_ways(tmp_path)
    assert "nothing was lost" in quick.verdict.sentence


def test_later_outage_that_no_daemon_recorded_is_found(cluster, tmp_path):
    cluster.start("pg1")
    cluster.run(200)
    for name in MEMBERS:
        cluster.kill_host(name)
    cluster.run(10)
    cluster.start()
    cluster.run(300)
    cluster.close()
    quick, _ = explain_both_ways(tmp_path)
    assert quick.former != "pg1"
    assert "RECENT_RECORDS_ONLY" in {one.code for one in quick.troubles}
