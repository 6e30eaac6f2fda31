"""The explanations of consecutive changes of leader."""

from regnal.messages.incidents import IncidentJudged, IncidentLoss
from tests.actors.builders import phase
from tests.actors.incidents.scenarios import WAKE, held_by, leader, standby

UNKNOWN_LOSS = IncidentLoss(
    wal_bytes=None, certainty="unknown", transactions=None, acknowledged=None
)


def judged(name, loss=None):
    return IncidentJudged(
        incident=name,
        cause="host_lost",
        root="host_lost",
        sentence="",
        outage=21.0,
        author=None,
        loss=loss,
    )


def take_over_without_pg2(harness):
    harness = harness.receive(held_by("pg1", 50, gone=("pg2",)), at=105.0)
    return harness.receive(phase("primary"), at=106.0).receive(WAKE, at=120.0)


def test_loss_is_measured_when_the_primary_before_a_failed_handover_returns():
    handed_over = standby().receive(held_by("pg3", 33, session="pg2"), at=101.0)
    harness = take_over_without_pg2(handed_over)
    for name in ("reign-10", "reign-33"):
        harness = harness.receive(judged(name, UNKNOWN_LOSS), at=121.0)
    harness = harness.receive(held_by("pg1", 50), at=130.0)
    assert harness.state.unexplained == ("reign-33",)


def test_former_leader_explains_its_failover_only_with_its_successor():
    replaced = leader(phase("standby")).receive(held_by("pg2", 33), at=101.0)
    harness = take_over_without_pg2(replaced)
    assert harness.state.unexplained == ("reign-33",)
    harness = harness.receive(judged("reign-33"), at=121.0)
    harness = harness.receive(held_by("pg1", 50), at=130.0)
    assert harness.state.unexplained == ("reign-10",)
