"""The latest incident of a large journal is found without reading all of it."""

import shutil
from functools import partial

import pytest

from benchmarks import journal_read
from regnal.journal import reader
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


def explain_latest(directory):
    journals = {name: directory / name for name in MEMBERS}
    found = recent.investigate_latest(
        journals.values(),
        lambda since, until: Investigation(journals, since=since, read_until=until),
    )
    return found.build_report(found.find(LATEST))


def explain_both_ways(directory):
    """Return the latest report from as few records as possible, and from all of them."""
    whole = Investigation({name: directory / name for name in MEMBERS})
    quick, complete = explain_latest(directory), whole.build_report(whole.find(LATEST))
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


def test_parsed_records_do_not_grow_with_earlier_incidents(tmp_path, monkeypatch):
    monkeypatch.setattr(recording, "OPTIONS", JournalOptions(segment_age=20.0))
    monkeypatch.setattr(recent, "SMALL_JOURNAL", 0)
    parse, parsed = reader.parse_record_fields, []

    def count(*arguments):
        parsed.append(arguments[1])
        return parse(*arguments)

    monkeypatch.setattr(reader, "parse_record_fields", count)
    counts = []
    for crashes in (5, 12):
        directory = tmp_path / str(crashes)
        directory.mkdir()
        simulated = RecordedCluster(directory, MEMBERS, seed=1)
        simulated.start()
        simulated.run(60)
        for _ in range(crashes):
            simulated.kill_postgres(*simulated.primaries)
            simulated.run(40)
        simulated.close()
        parsed.clear()
        quick = explain_latest(directory)
        counts.append(len(parsed))
        whole = Investigation({name: directory / name for name in MEMBERS})
        complete = whole.build_report(whole.find(LATEST))
        assert quick.verdict.sentence == complete.verdict.sentence
        assert [one.text for one in quick.events] == [
            one.text for one in complete.events
        ]
        assert quick.advice == complete.advice
        shutil.rmtree(directory)  # Replaying them after the test would double its time.
    assert counts[1] < 1.5 * counts[0]
