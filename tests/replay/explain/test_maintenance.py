"""Reports of real clusters in which an administrator bypassed or stopped the daemons.

The durations are the gaps that a writing client measured.
"""

from pathlib import Path

import pytest

from regnal.replay.explain.investigation import Investigation
from regnal.replay.sources.journal_set import open_journals

BUNDLES = Path(__file__).parents[2] / "data" / "maintenance"

pytestmark = pytest.mark.heavy


def reports_of(name, *incidents, without=None):
    with open_journals([str(BUNDLES / f"{name}.tar.gz")]) as case:
        found = Investigation(
            {
                one.member: one.directory
                for one in case.journals
                if one.member != without
            }
        )
        return [found.build_report(found.find(one)) for one in incidents]


def test_start_by_hand_just_before_the_resume_gives_an_upper_bound():
    (report,) = reports_of("started_by_hand", "reign-58")
    assert report.outage.certainty == "at_most"
    assert report.outage.seconds > 8.41


def test_promotion_by_hand_is_a_second_primary_except_as_the_failover_of_a_pause():
    second, failover = reports_of("promoted_by_hand", "second-pg3-223", "reign-6")
    assert second.verdict.root == "second_primary"
    assert "manual promotion" in failover.verdict.sentence
    assert failover.loss.wal_bytes == 0


def test_streams_that_a_working_primary_refused_do_not_date_its_loss():
    (report,) = reports_of("promoted_by_hand", "reign-66", without="pg2")
    assert report.outage.certainty == "at_most"
    assert 18.14 < report.outage.seconds < 21


def test_shutdown_during_a_promotion_is_no_failure():
    reports = reports_of("stopped_in_turn", "logins-pg1-909", "reign-52", "reign-85")
    assert [one.verdict.cause for one in reports] == [
        "postgres_stopped_by_hand",
        "leader_shut_down",
        "leader_shut_down",
    ]
