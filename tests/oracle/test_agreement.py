"""Restores, upgrades and restarts of all daemons appear in every view."""

import pytest

from regnal.replay.explain.investigation import LATEST, Investigation
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec
from tests.oracle.agreement import compare_events, compare_lists
from tests.oracle.runs import NAMES
from tests.oracle.truth import observe

pytestmark = pytest.mark.heavy


@pytest.fixture
def simulate(tmp_path):
    """Return a function that simulates faults, compares the views and investigates them."""

    def run(*faults):
        observe(RunSpec(NAMES, 9021, tuple(map(parse_fault, faults)), {}), tmp_path)
        journals = {name: tmp_path / name for name in NAMES}
        found = Investigation(journals)
        assert list(compare_lists(found, journals, found.list_incidents())) == []
        assert list(compare_events(found, journals, lambda _: False)) == []
        return found

    return run


def report_last_outage(found):
    outages = [one for one in found.incidents if one.outage]
    return found.build_report(outages[-1], with_records=False)


def test_restore_by_hand_loses_wal_although_the_leader_is_the_same(simulate):
    report = report_last_outage(simulate("35 restore_by_hand 20"))
    assert report.former == report.leader
    assert report.loss.certainty == "at_least"
    assert "synchronous_mode" not in [one.setting for one in report.advice]


def test_snapshot_of_the_former_leader_does_not_prove_that_nothing_was_lost(simulate):
    report = report_last_outage(simulate("35 restore_disk @primary 20"))
    assert report.loss.certainty != "measured"


@pytest.mark.parametrize(
    "fault", ["37 kill_daemon @primary 3", "37 kill_host @primary 3", "37 undo_upgrade"]
)
def test_abandoned_upgrade_is_recorded(simulate, fault):
    report = report_last_outage(simulate("35 upgrade 1", fault))
    assert (report.verdict.root, report.weight) == ("upgrade_abandoned", "outage")


RESTART_OF_ALL = tuple(f"100 stop_daemon {name} 10" for name in NAMES)


def test_restart_of_all_daemons_is_explained(simulate):
    found = simulate(*RESTART_OF_ALL)
    assert found.build_report(found.find(LATEST)).verdict.root == "leader_shut_down"


def test_older_incident_mentions_a_restart_of_all_daemons(simulate):
    found = simulate("35 kill_postgres @primary", *RESTART_OF_ALL)
    notes = found.build_report(found.find(LATEST), with_records=False).troubles
    assert any(report_last_outage(found).name in one.text for one in notes)


@pytest.mark.parametrize(
    "faults",
    [
        ("35 kill_host pg2 70", "35 stop_daemon pg1 50", "35 stop_daemon pg3 50"),
        (
            "35 pause 60",
            "37 kill_host pg2 90",
            "75 stop_daemon pg1 5",
            "75 stop_daemon pg3 5",
        ),
    ],
    ids=["only the former leader saw it", "restarts in between"],
)
def test_failover_ends_although_the_successor_missed_its_start(simulate, faults):
    report = report_last_outage(simulate(*faults))
    assert report.former != report.leader
