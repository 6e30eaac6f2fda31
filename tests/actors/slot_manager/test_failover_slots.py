"""PostgreSQL 17 and later: it copies logical slots itself, and consumers wait for standbys."""

from typing import Any

import pytest

from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.cluster import ClusterObserved, MemberView, SyncState
from regnal.messages.postgres import (
    AdvanceSlot,
    CopyLogicalSlots,
    CreateSlot,
    DropSlot,
    PostgresStarted,
    SlotChanged,
    SlotView,
)
from regnal.messages.slots import (
    AlterSlot,
    CompareLogicalSlots,
    SetSynchronizedSlots,
    SynchronizedSlotsRefused,
    SynchronizedSlotsSet,
)
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    slot,
    standby,
    start_actor,
    tags,
)
from tests.actors.slot_manager.scenarios import CDC, SLOT_MANAGER, next_cycle, replica
from tests.actors.slot_manager.test_logical_sync import (
    compared,
    copy,
    leader_slot,
    reasons,
)

PG17 = {"server_version": 170002}


def regnal_member(name: str, **fields: Any) -> MemberView:
    """A member that runs Regnal."""
    return member(name, hlc="x", **fields)


def leader(
    *members: MemberView, held: tuple[SlotView, ...] = (), **settings: Any
) -> ActorHarness[SlotManager]:
    return start_actor(
        SLOT_MANAGER,
        configured(**{"slots": (CDC,), **settings}),
        cluster_observed(regnal_member("pg1"), *members),
        phase("primary"),
        acquired(),
        primary(slots=held, **PG17),
    )


def streaming(name: str, lsn: int = 1000) -> SlotView:
    return slot(name, lsn, active=True)


def waited_for(harness: ActorHarness[SlotManager]) -> list[tuple[str, ...]]:
    """Return the successive values of synchronized_standby_slots."""
    return [m.names for m in harness.all_emitted if isinstance(m, SetSynchronizedSlots)]


def test_a_new_slot_is_marked_for_failover() -> None:
    """P-SLOT-15: an existing slot is marked once its consumer disconnects."""
    harness = leader(regnal_member("pg2"), held=(streaming("pg2"),))
    create = CreateSlot(
        name="cdc",
        slot_type="logical",
        database="app",
        plugin="pgoutput",
        failover=True,
    )
    assert harness.of(CreateSlot) == (create,)
    harness = leader(held=(copy(active=True),))
    assert harness.of(AlterSlot) == ()
    alter = AlterSlot(name="cdc", database="app", failover=True)
    assert next_cycle(harness, primary(slots=(copy(),), **PG17)).of(AlterSlot) == (
        alter,
    )


def test_failover_flag_is_cleared_in_cluster_with_patroni() -> None:
    """P-SLOT-15: Patroni does not copy slots that have the flag."""
    harness = leader(member("pg2"), held=(copy(failover=True),))
    assert harness.of(AlterSlot) == (
        AlterSlot(name="cdc", database="app", failover=False),
    )
    assert not any(create.failover for create in leader(member("pg2")).of(CreateSlot))


def test_local_copy_is_dropped_for_native_slot_sync() -> None:
    """P-SLOT-15: slot synchronization fails if a slot of that name exists."""
    held = (copy(failover=True),)
    harness = replica(held=held, server=PG17, slots=(CDC,), positions={"cdc": 400})
    assert len(harness.of(CompareLogicalSlots)) == 1
    harness = harness.receive(compared(leader_slot(failover=True)))
    assert harness.of(DropSlot) == (DropSlot(name="cdc"),)
    assert harness.of(CopyLogicalSlots) == ()
    assert reasons(harness) == {"cdc": "SLOT_NOT_SYNCHRONISED"}
    harness = harness.receive(SlotChanged(name="cdc", change="dropped"))
    synced = copy(failover=True, synced=True)
    harness = next_cycle(harness, standby(slots=(synced,), **PG17))
    assert harness.of(DropSlot) == harness.of(AdvanceSlot) == ()
    harness = harness.receive(compared(leader_slot(failover=True)))
    assert reasons(harness) == {"cdc": None}
    harness = next_cycle(harness, standby(slots=(synced,), **PG17))
    assert harness.of(CompareLogicalSlots) == ()


def test_cascading_replica_still_copies_slots() -> None:
    """PostgreSQL copies from the primary alone."""
    harness = replica(
        member("pg3"),
        server=PG17,
        slots=(CDC,),
        tags=tags(replicatefrom="pg3"),
    ).receive(compared(leader_slot(failover=True)))
    assert len(harness.of(CopyLogicalSlots)) == 1
    held = (copy(failover=True, confirmed_flush_lsn=300),)
    harness = replica(
        member("pg3"),
        held=held,
        server=PG17,
        slots=(CDC,),
        positions={"cdc": 500},
        tags=tags(replicatefrom="pg3"),
    )
    assert len(harness.of(AdvanceSlot)) == 1


def test_consumers_wait_for_failover_candidates() -> None:
    """P-SLOT-15: not for one that may not lead, is far behind, or does not stream."""
    harness = leader(
        regnal_member("pg2"),
        regnal_member("pg3", tags=tags(nofailover=True)),
        regnal_member("pg4"),
        regnal_member("pg5"),
        held=(
            streaming("pg2"),
            streaming("pg3"),
            streaming("pg4", 100),
            slot("pg5"),
            streaming("stranger"),
        ),
        maximum_lag_on_failover=500,
    )
    assert waited_for(harness) == [("pg2",)]


def test_consumers_do_not_wait_for_a_member_that_is_gone() -> None:
    """P-SLOT-15: whether its connection ended or only its key did."""
    both = (streaming("pg2"), streaming("pg3"))
    harness = leader(regnal_member("pg2"), regnal_member("pg3"), held=both)
    harness = harness.receive(SynchronizedSlotsSet(names=("pg2", "pg3")))
    harness = harness.receive(primary(slots=(streaming("pg2"), slot("pg3")), **PG17))
    assert waited_for(harness) == [("pg2", "pg3"), ("pg2",)]
    harness = harness.receive(SynchronizedSlotsSet(names=("pg2",)))
    assert (
        waited_for(
            harness.receive(
                cluster_observed(regnal_member("pg1"), regnal_member("pg3"))
            )
        )[-1]
        == ()
    )


def test_consumers_wait_for_synchronous_standbys() -> None:
    state = SyncState(leader="pg1", standbys=("pg3",), quorum=0, revision=1)
    harness = start_actor(
        SLOT_MANAGER,
        configured(slots=(CDC,), synchronous_mode="on"),
        cluster_observed(
            regnal_member("pg1"), regnal_member("pg2"), regnal_member("pg3"), sync=state
        ),
        phase("primary"),
        acquired(),
        primary(slots=(streaming("pg2"), streaming("pg3", 1)), **PG17),
    )
    assert waited_for(harness) == [("pg3",)]


def test_synchronized_slots_are_set_again_after_failure_or_restart() -> None:
    harness = leader(regnal_member("pg2"), held=(streaming("pg2"),))
    harness = harness.receive(SynchronizedSlotsRefused(names=("pg2",), error=""))
    assert len(waited_for(harness)) == 1
    harness = next_cycle(harness, primary(slots=(streaming("pg2"),), **PG17))
    assert len(waited_for(harness)) == 2
    harness = harness.receive(SynchronizedSlotsSet(names=("pg2",)))
    harness = harness.receive(PostgresStarted(role="primary", postmaster_pid=8))
    assert len(waited_for(harness)) == 3


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({"slots": ()}, id="no managed logical slot"),
        pytest.param({"use_slots": False}, id="no slots at all"),
    ],
)
def test_synchronized_slots_are_untouched_without_managed_slots(
    settings: dict[str, Any],
) -> None:
    harness = leader(regnal_member("pg2"), held=(streaming("pg2"),), **settings)
    assert waited_for(harness) == []


def test_former_primary_keeps_its_failover_slot_if_it_is_elected_again() -> None:
    """P-SLOT-15: it restarts as a standby if its lease has expired."""

    def dropped(elected):
        return start_actor(
            SLOT_MANAGER,
            configured(),
            cluster_observed("pg1", "pg2", leader=None),
            phase("standby"),
            standby(slots=(copy(failover=True),), **PG17),
            cluster_observed("pg1", "pg2", leader=elected),
        ).of(DropSlot)

    assert dropped("pg1") == ()
    assert [drop.name for drop in dropped("pg2")] == ["cdc"]


MANAGED = {
    "slots": (),
    "synchronous_mode": "on",
    "manage_synchronized_standby_slots": True,
}


def synchronous(*standbys: str) -> ClusterObserved:
    state = SyncState(leader="pg1", standbys=standbys, quorum=0, revision=1)
    return cluster_observed(*map(regnal_member, ("pg1", "pg2", "pg3")), sync=state)


def leader_of_two_standbys(**settings: Any) -> ActorHarness[SlotManager]:
    return start_actor(
        SLOT_MANAGER,
        configured(**{**MANAGED, **settings}),
        synchronous("pg2"),
        phase("primary"),
        acquired(),
        primary(slots=(streaming("pg2"), streaming("pg3")), **PG17),
    )


def test_managed_slots_follow_the_synchronous_standbys_without_a_logical_slot() -> None:
    harness = leader_of_two_standbys().receive(SynchronizedSlotsSet(names=("pg2",)))
    assert waited_for(harness.receive(synchronous("pg3"))) == [("pg2",), ("pg3",)]


@pytest.mark.parametrize(
    "change",
    [
        {"manage_synchronized_standby_slots": False},
        {"synchronous_mode": "off"},
        {"use_slots": False},
    ],
)
def test_slots_are_set_again_when_their_management_resumes(
    change: dict[str, Any],
) -> None:
    assert waited_for(leader_of_two_standbys(**change)) == []
    harness = leader_of_two_standbys().receive(SynchronizedSlotsSet(names=("pg2",)))
    harness = harness.receive(configured(**{**MANAGED, **change}))
    assert waited_for(harness) == [("pg2",)]
    assert waited_for(harness.receive(configured(**MANAGED))) == [("pg2",), ("pg2",)]
