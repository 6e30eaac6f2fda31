"""Journals whose older segments are skipped or deleted give the same explanation."""

import json
import shutil
from pathlib import Path

import pytest

from regnal.bridges.guard.fence_log import FENCE_LOG_NAME
from regnal.journal.hlc import format_wall_time
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.journal.segment_input import segment_start_time
from regnal.messages.fencing import GuardFenced
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.explain.investigation import LATEST, Investigation
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation import recording
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec, simulate

pytestmark = pytest.mark.heavy

NAMES = ("pg1", "pg2", "pg3")

Journals = dict[str, Path]


def record(directory: Path, *faults: str, **settings: object) -> Journals:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(recording, "OPTIONS", JournalOptions(segment_age=30))
        spec = RunSpec(NAMES, 1, tuple(map(parse_fault, faults)), settings)
        simulate(spec, directory)
    return {name: directory / name for name in NAMES}


def delete_before(
    incident: DetectedIncident, journals: Journals, copy: Path, *, keep: int = 0
) -> Journals:
    """Copy the journals without the segments that end before the incident, except for
    the first `keep` ones.
    """
    for name, directory in journals.items():
        shutil.copytree(directory, copy / name)
        earlier = [
            segment
            for segment in list_segments(copy / name)
            if parse_wall_time(segment_start_time(segment) or "") < incident.started
        ]
        assert earlier[keep:-1]
        for segment in earlier[keep:-1]:
            segment.path.unlink()
    return {name: copy / name for name in journals}


def summarize(investigation: Investigation) -> tuple[object, ...]:
    """Return the cause, members, outage and loss of the latest incident."""
    report = investigation.build_report(investigation.find(LATEST))
    assert report.outage is not None
    return (
        (report.name, report.verdict.root, report.verdict.cause),
        (report.former, report.leader),
        report.outage.certainty,
        round(report.outage.seconds),
        report.loss and report.loss.sentence,
    )


@pytest.fixture(scope="module")
def lost_host(tmp_path_factory: pytest.TempPathFactory) -> Journals:
    """Return the journals of a leader whose host is lost just before a segment ends.

    Its status has not changed for a long time, so it only repeats an old timestamp.
    """
    directory = tmp_path_factory.mktemp("lost_host")
    return record(directory, "118 kill_host @primary 40")


@pytest.mark.parametrize("keep", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_outage_is_explained_without_the_earlier_segments(
    lost_host: Journals, tmp_path: Path, keep: int
) -> None:
    whole = Investigation(lost_host)
    rest = delete_before(whole.find(LATEST), lost_host, tmp_path, keep=keep)
    assert summarize(Investigation(rest)) == summarize(whole)


@pytest.mark.slow
def test_initial_states_come_from_the_snapshot(tmp_path: Path) -> None:
    journals = record(
        tmp_path,
        "63 kill_host @primary 10",
        synchronous_mode="quorum",
        takeover_after=2,
    )
    whole = Investigation(journals)
    incident = whole.find(LATEST)
    since = format_wall_time(int(incident.started * 1e6))
    part = Investigation(journals, since=since)
    assert part.evidence.start > whole.evidence.start + 50
    for name in NAMES:
        for variable in ("phase", "postgres"):
            state = part.evidence.state(name, variable, part.evidence.start + 1)
            assert state == ("primary" if name == incident.member else "standby")
    texts = [one.text for one in part.find(LATEST).minor_incidents]
    assert any("instead of" in text for text in texts)
    assert texts == [one.text for one in incident.minor_incidents]


@pytest.mark.slow
def test_report_of_a_failover_names_a_later_switchover(tmp_path: Path) -> None:
    journals = record(tmp_path, "40 kill_host @primary 40", "110 switchover @standby")
    found = Investigation(journals)
    *_, switchover = (one for one in found.incidents if one.kind == "leader_changed")
    text = render_text(found.build_report(found.find(LATEST)), width=200)
    assert f"in a planned change; see incident {switchover.name}" in text
    assert "changed later" not in render_text(found.build_report(switchover), width=200)


@pytest.mark.slow
def test_pause_that_began_before_the_first_segment_is_found(tmp_path: Path) -> None:
    journals = record(tmp_path / "all", "25 pause 25", "35 kill_postgres @primary")
    whole = Investigation(journals)
    part = Investigation(delete_before(whole.find(LATEST), journals, tmp_path))
    assert whole.analyze(whole.find(LATEST)).cause.code == "paused"
    assert summarize(part) == summarize(whole)
    texts = [minor.text for one in part.incidents for minor in one.minor_incidents]
    assert any("paused for at least" in text for text in texts)


@pytest.mark.slow
@pytest.mark.parametrize("target", ["@primary", "@standby"])
def test_missing_end_of_a_run_is_no_crash(target: str, tmp_path: Path) -> None:
    journals = record(tmp_path, f"50 stop_daemon {target} 20")
    whole = Investigation(journals)
    (member,) = (name for name in NAMES if len(whole.evidence.runs[name]) > 1)
    restarted = whole.evidence.runs[member][1].run.first_record
    *_, last = (one for one in list_segments(journals[member]) if one.first < restarted)
    last.path.unlink()
    part = Investigation(journals)
    verdicts = [part.build_report(one).verdict for one in part.incidents]
    certain = {one.root for one in verdicts if one.certainty == "shown"}
    assert not certain & {"host_lost", "daemon_killed"}


def end_early(journal: Path, before: float) -> None:
    """Delete the segments that start after `before`, as in a copy that was made earlier."""
    for segment in list_segments(journal):
        if parse_wall_time(segment_start_time(segment) or "") > before:
            segment.path.unlink()


@pytest.mark.slow
def test_primary_whose_journal_has_ended_is_not_said_to_accept_writes(
    tmp_path: Path,
) -> None:
    journals = record(tmp_path, "100 store_down 40")
    whole = Investigation(journals)
    incident = whole.find(LATEST)
    end_early(journals[incident.member], incident.started - 70)
    found = Investigation(journals).incidents
    texts = [minor.text for one in found for minor in one.minor_incidents]
    assert any("the DCS did not respond" in text for text in texts)
    assert not any("kept accepting writes" in text for text in texts)


@pytest.mark.slow
def test_journal_that_ends_early_shows_no_fencing(
    tmp_path: Path,
) -> None:
    journals = record(tmp_path, "120 freeze_daemon @primary 60", synchronous_mode="on")
    whole = Investigation(journals)
    incident = whole.find(LATEST)
    (fenced,) = whole.evidence.between(0, whole.evidence.end, GuardFenced)
    line = {"pid": 1, "at": fenced.content.at, "late_by": 0.0}
    (journals[incident.member] / FENCE_LOG_NAME).write_text(json.dumps(line) + "\n")
    end_early(journals[incident.member], incident.started - 100)
    part = Investigation(journals)
    assert not list(part.evidence.between(0, part.evidence.end, GuardFenced))
    # The successor's election, not the outdated journal, proves that no commit is lost.
    loss = part.build_report(part.find(LATEST)).loss
    assert (loss.acknowledged, loss.certainty) == (0, "unknown")


@pytest.mark.slow
def test_hang_ends_with_the_host_and_does_not_hide_a_later_one(tmp_path: Path) -> None:
    journals = record(
        tmp_path,
        "40 freeze_postgres pg1 15",
        "54 kill_host pg1 5",
        "120 freeze_postgres pg1 15",
    )
    spans = Investigation(journals).evidence.spans_of("pg1", "service")
    assert [
        round(one.until - one.since) < 30 for one in spans if one.state == "silent"
    ] == [True, True]
