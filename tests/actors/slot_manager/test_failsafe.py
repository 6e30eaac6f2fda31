"""During a DCS outage, failsafe requests and responses carry the slot positions."""

from regnal.messages.cluster import LeaderStatus, SlotPosition
from regnal.messages.postgres import SlotChanged
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from regnal.messages.requests import FailsafePosted
from regnal.messages.settings import PermanentSlot
from tests.actors.builders import cluster_observed, member, primary, slot, standby, tags
from tests.actors.rest.requests import FAILSAFE
from tests.actors.slot_manager.scenarios import advanced, leader, next_cycle, replica

HELD = (slot("pg3", 100),)
DONE = SlotChanged(name="pg3", change="advanced")


def failsafe_request(by: str = "pg1", **slots: int) -> FailsafePosted:
    return FAILSAFE.model_copy(update={"name": by, "slots": tuple(slots.items())})


def test_replica_advances_slots_from_failsafe_request() -> None:
    harness = replica("pg3", held=HELD, positions={"pg3": 200}, failsafe_mode=True)
    assert advanced(harness) == {"pg3": 200}
    harness, held = harness.receive(DONE), (slot("pg3", 200),)
    harness = next_cycle(harness, failsafe_request(pg3=700), standby(slots=held))
    assert advanced(harness) == {"pg3": 700}


def test_only_leader_failsafe_request_advances_slots() -> None:
    harness = replica("pg3", held=HELD, failsafe_mode=True, positions={"pg3": 100})
    from_non_leader = failsafe_request("pg3", pg3=700)
    assert advanced(next_cycle(harness, from_non_leader, standby(slots=HELD))) == {}
    off = replica("pg3", held=HELD, positions={"pg3": 100})
    assert (
        advanced(next_cycle(off, failsafe_request(pg3=700), standby(slots=HELD))) == {}
    )


def test_dcs_positions_apply_again_after_outage() -> None:
    """After the outage, another member may be the leader, with different slot
    positions.
    """
    harness = replica("pg3", held=HELD, failsafe_mode=True).receive(
        failsafe_request(pg3=700)
    )
    status = LeaderStatus(optime=5000, slots=(SlotPosition(name="pg3", lsn=300),))
    back = cluster_observed(member("pg1", role="primary"), "pg2", "pg3", status=status)
    assert advanced(next_cycle(harness, back, standby(slots=HELD))) == {"pg3": 300}


def test_leader_advances_slots_from_failsafe_responses() -> None:
    """P-FSAFE-08: this applies to the slots of members that stream from another member."""
    cascading = member("pg3", tags=tags(replicatefrom="pg2"), xlog_location=200)
    permanent = (PermanentSlot(name="pg3"),)
    harness = leader("pg2", cascading, held=HELD, failsafe_mode=True, slots=permanent)
    assert advanced(harness) == {"pg3": 200}
    harness, held = harness.receive(DONE), (slot("pg3", 200),)
    votes = (
        FailsafeVote(name="pg2", accepted=True, lsn=900),
        FailsafeVote(name="pg3", accepted=True, lsn=800),
    )
    response = FailsafeAnswered(votes=votes, asked_at=harness.at)
    assert advanced(next_cycle(harness, response, primary(slots=held))) == {"pg3": 800}


def test_former_leader_status_does_not_advance_slots() -> None:
    """P-SLOT-12: its consumers may have read what the new leader never had."""
    left = LeaderStatus(optime=5000, slots=(SlotPosition(name="backup", lsn=800),))
    backup = (PermanentSlot(name="backup"),)
    held = (slot("backup", 100),)
    harness = replica("pg3", held=held, positions={"backup": 100}, slots=backup)
    harness = harness.receive(cluster_observed("pg2", "pg3", leader=None, status=left))
    harness = next_cycle(
        harness,
        cluster_observed("pg2", "pg3", leader="pg3", status=left),
        standby(slots=held),
    )
    assert advanced(harness) == {}
    now = LeaderStatus(optime=5100, slots=(SlotPosition(name="backup", lsn=300),))
    harness = harness.receive(cluster_observed("pg2", "pg3", leader="pg3", status=now))
    assert advanced(next_cycle(harness, standby(slots=held))) == {"backup": 300}
