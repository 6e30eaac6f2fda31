"""The leader dates a loss of replication, and a report blames no member without proof."""

import pytest

from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec, simulate

pytestmark = pytest.mark.heavy

NAMES = ("pg1", "pg2", "pg3")


def report_interruptions(directory, fault, members=NAMES):
    simulate(RunSpec(NAMES, 1, (parse_fault(fault),), {}), directory)
    found = Investigation({name: directory / name for name in members})
    lost = (one for one in found.incidents if one.kind == "replica_lost")
    return [found.build_report(one, with_records=False) for one in lost]


@pytest.mark.parametrize("members", [NAMES, ("pg1",)])
@pytest.mark.parametrize("seconds", [20, 80])
def test_cut_link_counts_from_the_first_unconfirmed_wal(tmp_path, seconds, members):
    fault = f"35 cut_replication pg2 {seconds}"
    (report,) = report_interruptions(tmp_path, fault, members)
    assert seconds - 2 < report.ended - report.began < seconds + 10
    assert report.verdict.cause == "replication_interrupted"
    assert "pg2 did not" in report.verdict.sentence


def test_standby_that_crashed_is_blamed(tmp_path):
    (report,) = report_interruptions(tmp_path, "35 kill_postgres pg2")
    assert report.verdict.cause in ("postgres_killed", "postgres_crashed")
