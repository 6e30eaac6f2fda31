"""A report says which part of the events its journals lack, and claims nothing about it."""

from contextlib import contextmanager

import pytest

from regnal.journal.bundle_extract import unpack_bundle
from regnal.journal.entries import DroppedRecords, StateUpdate, StepEntry
from regnal.journal.http_source import ServedJournal
from regnal.journal.stop_marker import mark_stopped
from regnal.replay.explain.investigation import Investigation, NoSuchIncident
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation.run import RunSpec, build_cluster
from tests.scenarios.simulated.builders import others, primary_of

pytestmark = [pytest.mark.heavy, pytest.mark.invented_steps]

NAMES = ("pg1", "pg2", "pg3")


@pytest.fixture
def world(tmp_path):
    settings = {"synchronous_mode": "quorum", "takeover_after": 2}
    world = build_cluster(RunSpec(NAMES, 1, (), settings), tmp_path)
    world.start()
    world.start_traffic()
    world.run(30)
    return world


def stop_journals(world, directory, names=NAMES):
    for name in names:
        world.recorders[name].close()
        mark_stopped(directory / name)


@contextmanager
def dropping_records(recorder):
    """Keep only the actors' states, as a writer with a full buffer does."""
    appender, dropped = recorder._appender, DroppedRecords()

    def drop(entry):
        if isinstance(entry, StateUpdate):
            dropped.checkpoints.update(entry.checkpoints)
        elif isinstance(entry, StepEntry):
            dropped.checkpoints[entry.actor] = entry.checkpoint

    recorder._write = drop
    yield
    del recorder._write
    appender.record_gap("the buffer was full", dropped.checkpoints, lost=9, first="")


def investigate(world, directory):
    for recorder in world.recorders.values():
        recorder.close()
    return Investigation({name: directory / name for name in NAMES})


def render_latest(found):
    report = found.build_report(found.find("latest"), with_records=False)
    return " ".join(render_text(report, width=100).split())


def test_older_incident_comes_with_the_warning_of_stopped_journals(world, tmp_path):
    leader = primary_of(world)
    world.request_switchover(leader, others(world, leader)[0])
    world.run(20)
    stop_journals(world, tmp_path)
    world.kill_host(primary_of(world))
    world.run(40)
    text = render_latest(investigate(world, tmp_path))
    assert "switchover" in text
    assert "BEFORE YOU DO ANYTHING journals that could not be written" in text


def test_stopped_journals_do_not_show_that_nothing_happened(world, tmp_path):
    stop_journals(world, tmp_path)
    with pytest.raises(NoSuchIncident, match="Later events are unknown"):
        investigate(world, tmp_path).find("latest")


def test_records_lost_with_a_daemon_are_a_gap_and_no_crash(world, tmp_path):
    standby = others(world, primary_of(world))[0]
    stop_journals(world, tmp_path, [standby])
    world.run(40)
    world.kill_daemon(standby)
    world.start(standby)
    mark_stopped(tmp_path / standby, is_stopped=False)
    world.run(10)
    found = investigate(world, tmp_path)
    assert [one.code for one in found.problems] == ["JOURNAL_GAP"]
    assert "daemon_interrupted" not in {one.kind for one in found.incidents}


def test_failover_within_a_gap_is_reported_from_the_other_journals(world, tmp_path):
    leader = primary_of(world)
    successor = others(world, leader)[0]
    with dropping_records(world.recorders[successor]):
        world.run(20)
        world.request_switchover(leader, successor)
        world.run(40)
    world.run(20)
    found = investigate(world, tmp_path)
    (change,) = (one for one in found.incidents if one.outage)
    report = found.build_report(change, with_records=False)
    assert report.outage.seconds < 5 or report.outage.certainty == "at_most"
    assert f"the journal of {successor} has a gap from" in render_latest(found)


def test_served_journal_is_stopped_even_if_it_could_not_be_marked(world, tmp_path):
    investigate(world, tmp_path)
    served = ServedJournal(
        tmp_path / "pg1", None, lambda: 0, "", is_stopped=lambda: True
    )
    (tmp_path / "bundle").write_bytes(b"".join(served.archive(None, None)))
    unpacked = unpack_bundle(tmp_path / "bundle", tmp_path / "unpacked")
    found = Investigation({"pg1": unpacked.target / "0001"})
    assert "JOURNAL_STOPPED" in {one.code for one in found.problems}


def test_repeated_gaps_do_not_interrupt_a_running_primary(world, tmp_path):
    for _ in range(3):
        with dropping_records(world.recorders[primary_of(world)]):
            world.run(4)
    world.run(20)
    found = investigate(world, tmp_path)
    assert [one.kind for one in found.incidents if one.outage] == []
