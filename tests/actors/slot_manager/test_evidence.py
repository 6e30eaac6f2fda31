"""A slot is dropped only if current information shows that it is not needed."""

import pytest

from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.cluster import LeaderStatus, StoreUnreachable
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import CopyLogicalSlots
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.slots import LogicalSlotsCompared
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    phase,
    primary,
    slot,
    start_actor,
    tags,
    view,
)
from tests.actors.slot_manager.scenarios import (
    CDC,
    created,
    dropped,
    leader,
    replica,
    with_permanent,
)

OLD, NEW = '{"ttl": 30}', '{"ttl": 40}'


def applied(dynamic: str) -> ConfigurationApplied:
    return configured().model_copy(update={"dynamic": dynamic})


def leading_with(config: str | None) -> ActorHarness[SlotManager]:
    """A leader that has applied OLD, while the DCS holds `config`."""
    return start_actor(
        SLOT_MANAGER,
        applied(OLD),
        cluster_observed("pg1", config=config),
        phase("primary"),
        acquired(),
    )


@pytest.mark.parametrize("stored", [NEW, "{not JSON", None])
def test_no_slot_is_dropped_until_the_stored_configuration_is_applied(
    stored: str | None,
) -> None:
    harness = leading_with(stored).receive(primary(slots=(slot("cdc"),)))
    assert dropped(harness) == []
    assert dropped(
        harness.receive(cluster_observed("pg1", config=NEW), applied(NEW))
    ) == ["cdc"]


def test_no_slot_is_dropped_while_the_dcs_is_unreachable() -> None:
    harness = leading_with(OLD).receive(
        StoreUnreachable(error="timed out", unanswered_for=10.0),
        primary(slots=(slot("x"),)),
    )
    assert dropped(harness) == []
    assert dropped(harness.receive(cluster_observed("pg1", config=OLD))) == ["x"]


def test_a_restarted_leader_retains_member_slots_when_the_dcs_is_empty() -> None:
    """P-SLOT-04: the other members have not registered again yet."""
    held = (slot("pg2"), slot("x"))
    harness = start_actor(
        SLOT_MANAGER,
        configured(),
        ClusterRecalled(view=view("pg1", "pg2")),
        cluster_observed("pg1"),
        phase("primary"),
        acquired(),
        primary(slots=held),
    )
    assert dropped(harness) == ["x"]
    assert dropped(harness.receive(primary(slots=held), at=harness.at + 1801)) == [
        "x",
        "pg2",
    ]


def test_retained_slots_survive_the_loss_of_the_status_key() -> None:
    status = LeaderStatus(optime=1000, retain_slots=("gone", "pg1"))
    harness = leader().receive(
        cluster_observed("pg1", status=status),
        LeaderReleased(member="pg1"),
        cluster_observed("pg1", leader=None),
        acquired(),
        primary(slots=(slot("gone"),)),
    )
    assert dropped(harness) == []
    standby = replica(held=[slot("gone")], retain=("gone", "pg1"))
    assert dropped(standby.receive(cluster_observed("pg1", "pg2"))) == []


@pytest.mark.parametrize("nofailover", [False, True])
def test_the_slot_of_a_cascading_standby_survives_the_expiry_of_its_key(
    nofailover: bool,
) -> None:
    """P-SLOT-01: a slot that was dropped and created again would have released its WAL."""
    harness = replica(
        held=[slot("pg3", has_xmin=True)],
        retain=("pg1", "pg2", "pg3"),
        positions={"pg3": 1000},
        tags=tags(nofailover=nofailover),
    )
    assert dropped(harness) == []
    assert "pg3" not in created(harness)
    expired = LeaderStatus(optime=5000, retain_slots=("pg1", "pg2"))
    assert dropped(harness.receive(cluster_observed("pg1", "pg2", status=expired))) == [
        "pg3"
    ]


def test_a_dead_copy_is_not_overwritten_while_the_leader_cannot_be_queried() -> None:
    lost = slot(
        "cdc", type="logical", database="app", plugin="pgoutput", wal_status="lost"
    )
    failed = LogicalSlotsCompared(
        slots=(), feedback_xmin=None, oldest_wal=None, error="no route"
    )
    harness = with_permanent(CDC, positions={"cdc": 1000}, held=[lost]).receive(failed)
    assert not any(
        isinstance(message, CopyLogicalSlots) for message in harness.all_emitted
    )
    assert dropped(harness) == []
