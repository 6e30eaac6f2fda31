"""Snapshots of earlier releases are migrated to the current format."""

from pydantic import TypeAdapter

from regnal.actors.election.state import Election
from regnal.actors.election.substates import Promotion
from regnal.journal.snapshot_migrations import migrate_state


def test_arming_field_is_migrated_to_takeover() -> None:
    before = {"key": None, "arming": {"may_be_taken": True}}
    assert migrate_state("sync_standby_manager", before) == {
        "key": None,
        "takeover": {"may_be_taken": True},
    }


def test_promotion_in_progress_is_migrated_from_0_3_0():
    before = {
        "store_position": None,
        "claim": {"request": "claim:sync@3"},
        "race": {"is_elected": True, "detach_by": 7.0, "claiming_sync": True},
        "takeover": {"has_promised": True, "first_standbys_by": 3.0},
    }
    after = TypeAdapter(Election).validate_python(
        {"member": "a", **migrate_state("election", before)}
    )
    assert after.promotion == Promotion(
        is_elected=True, detach_by=7, first_standbys_by=3
    )
    assert after.race.pending_claim == "claim:sync@3"
    assert after.takeover.has_promised
