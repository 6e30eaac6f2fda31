"""Reports on incidents recorded from real clusters.

`tests/data/explained/` contains slices that `regnal testcase` cut from the members'
journals. If the leader's host was down, its journal is missing.
"""

from pathlib import Path
from typing import NamedTuple

import pytest

from regnal.replay.explain.investigation import Investigation

pytestmark = pytest.mark.heavy

RECORDED = Path(__file__).parents[2] / "data" / "explained"


class ExpectedReport(NamedTuple):
    cause: str
    root: str
    certainty: str
    phrase: str
    outage: float | None
    """Seconds as measured by a client, or None if writes were not interrupted."""


EXPECTED = {
    "host_lost": ExpectedReport(
        "host_lost", "host_lost", "probable", "could not reach it", 20.7
    ),
    "all_killed": ExpectedReport(
        "host_lost", "host_lost", "probable", "but refused connections", 20.7
    ),
    "daemon_killed": ExpectedReport(
        "daemon_killed",
        "daemon_killed",
        "probable",
        "its port refuses connections",
        3.2,
    ),
    "daemon_frozen": ExpectedReport(
        "daemon_frozen", "daemon_frozen", "probable", "it does not respond", 3.0
    ),
    # The guard killed PostgreSQL after the freeze, and the daemon published that as a crash.
    # The duration is the report's own, which omits the freeze; no client measured it.
    "host_frozen": ExpectedReport(
        "daemon_frozen", "daemon_frozen", "shown", "The daemon of a was frozen", 1.3
    ),
    "shut_down": ExpectedReport(
        "leader_shut_down",
        "leader_shut_down",
        "probable",
        "published that PostgreSQL was stopping",
        1.4,
    ),
    "backend_killed": ExpectedReport(
        "backend_crashed",
        "backend_crashed",
        "shown",
        "PostgreSQL restarted itself",
        2.5,
    ),
    "backend_oom": ExpectedReport(
        "backend_oom_killed", "backend_oom_killed", "shown", "OOM killer", 2.1
    ),
    "pre_promote": ExpectedReport(
        "pre_promote_refused",
        "switchover",
        "shown",
        "pre_promote hook of pg1 rejected",
        1.9,
    ),
    # In these recordings, pg2 or pg3 ran Patroni, which writes no journal.
    "peer_lost": ExpectedReport(
        "host_lost", "host_lost", "probable", "could not reach it", 21.1
    ),
    "peer_crashed": ExpectedReport(
        "postgres_crashed", "postgres_crashed", "probable", "remained the leader", 8.6
    ),
    "peer_took_over": ExpectedReport(
        "host_lost", "host_lost", "shown", "pg3 took over", 22.3
    ),
    "peer_switched_over": ExpectedReport(
        "switchover", "switchover", "shown", "nothing was lost", 2.4
    ),
    "refused": ExpectedReport(
        "no_eligible_candidate",
        "no_eligible_candidate",
        "shown",
        "pg1 is 21582528 bytes behind, 100 are allowed",
        None,
    ),
}


def test_every_recording_has_an_expected_report() -> None:
    assert {path.name for path in RECORDED.iterdir()} == {*EXPECTED, "guarded"}


@pytest.mark.parametrize("name", EXPECTED)
def test_recorded_incident_is_explained_correctly(name: str) -> None:
    journals = {path.name: path for path in sorted((RECORDED / name).iterdir())}
    found, expected = Investigation(journals), EXPECTED[name]
    report = found.build_report(found.incidents[-1])
    verdict = report.verdict
    assert (verdict.cause, verdict.root) == (expected.cause, expected.root)
    assert verdict.certainty == expected.certainty
    assert expected.phrase in verdict.sentence
    outage = None if report.outage is None else report.outage.seconds
    assert outage == pytest.approx(expected.outage, abs=0.1)


def test_guard_record_is_used_on_the_fenced_host() -> None:
    """The daemon was killed and has not restarted to record the fencing in its journal."""
    (recorded,) = (RECORDED / "guarded").iterdir()
    found = Investigation({"pg3": recorded})
    report = found.build_report(found.incidents[-1])
    assert report.verdict.cause == "fenced_by_guard"
    assert "daemon_killed" in report.verdict.alternatives
    assert "the other members' journals are needed" in report.verdict.sentence
