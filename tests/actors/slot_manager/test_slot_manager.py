"""The slot manager: slots are where they are needed, and nowhere else."""

from collections.abc import Callable, Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter

from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import Message
from regnal.messages.cluster import LeaderStatus
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import (
    CreateSlot,
    DropSlot,
    PostgresPromoted,
    PostgresStarted,
    SlotChanged,
    SlotRefused,
)
from regnal.messages.settings import PermanentSlot, SlotMatcher
from regnal.messages.slots import (
    LeaderSlot,
    LogicalSlotsCompared,
    SlotNameClash,
    SlotNamesClash,
    SynchronizedSlotsSet,
)
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    renewed,
    slot,
    standby,
    start_actor,
    tags,
)
from tests.actors.slot_manager.scenarios import (
    CDC,
    PG9,
    advanced,
    created,
    dropped,
    leader,
    next_cycle,
    published,
    replica,
)


def test_the_leader_has_a_slot_for_each_member_but_itself() -> None:
    assert created(leader("pg2", "pg-3.b")) == ["pg2", "pg_3_b"]


def test_a_new_member_has_its_slot_as_soon_as_it_has_a_key() -> None:
    """docs/internals.md, flow 7: before its WAL receiver asks for it."""
    harness = leader("pg2", held=[slot("pg2")])
    assert created(harness) == []
    assert harness.receive(cluster_observed("pg1", "pg2", "pg3")).emitted == (
        CreateSlot(name="pg3"),
    )


def test_pending_slot_command_is_not_repeated() -> None:
    harness = leader("pg2")
    assert harness.of(CreateSlot) == (CreateSlot(name="pg2"),)
    harness = harness.receive(primary(), at=110.0).receive(
        cluster_observed("pg1", "pg2", "pg3")
    )
    assert created(harness) == ["pg2", "pg3"]


def test_failed_slot_command_is_retried_in_next_cycle() -> None:
    harness = leader("pg2").receive(
        SlotRefused(name="pg2", change="created", error="no free slot")
    )
    assert harness.receive(primary(), cluster_observed("pg1", "pg2", "pg3")).of(
        CreateSlot
    ) == (CreateSlot(name="pg3"),)
    assert CreateSlot(name="pg2") in next_cycle(harness, primary()).emitted


def test_a_list_of_slots_from_before_the_response_changes_nothing() -> None:
    harness = leader("pg2").receive(
        SlotChanged(name="pg2", change="created"), primary()
    )
    assert created(harness) == ["pg2"]


def test_slot_command_is_repeated_after_postgres_restart() -> None:
    harness = leader("pg2").receive(PostgresStarted(role="primary", postmaster_pid=8))
    assert harness.of(CreateSlot) == (CreateSlot(name="pg2"),)


def test_before_postgres_11_cascading_slot_is_only_on_upstream() -> None:
    cascading = member("pg3", tags=tags(replicatefrom="pg2"))
    assert created_on_postgres_9("pg2", cascading) == ["pg2"]
    assert created(replica(cascading, server=PG9)) == ["pg3"]


def created_on_postgres_9(*members: Any) -> list[str]:
    harness = start_actor(
        SLOT_MANAGER,
        configured(),
        cluster_observed("pg1", *members),
        phase("primary"),
        acquired(),
        primary(**PG9),
    )
    return created(harness)


def test_member_with_absent_upstream_gets_slot_on_leader() -> None:
    lost = member("pg3", tags=tags(replicatefrom="pg9"))
    stopped = member("pg4", state="stopped")
    behind = member("pg5", tags=tags(replicatefrom="pg4"))
    assert created_on_postgres_9(lost, stopped, behind) == ["pg3", "pg4", "pg5"]


def test_cyclic_tags_and_no_leader_are_survived() -> None:
    first = member("pg3", tags=tags(replicatefrom="pg4"))
    second = member("pg4", tags=tags(replicatefrom="pg3"))
    harness = replica(first, second, held=[slot("x")])
    harness = harness.receive(
        cluster_observed("pg2", first, second, leader=None), standby()
    )
    assert harness.of(DropSlot) == ()


def test_a_member_without_streaming_has_no_slot() -> None:
    assert created(leader(member("pg2", tags=tags(nostream=True)))) == []


def test_no_member_has_a_slot_for_itself() -> None:
    harness = start_actor(
        SLOT_MANAGER,
        configured("ABC-us.1", slots=(PermanentSlot(name="abc_us_1"),)),
        cluster_observed("ABC-us.1", "pg2", leader="ABC-us.1"),
        phase("primary"),
        acquired(name="ABC-us.1"),
        primary(slots=(slot("abc_us_1"), slot("pg2"))),
        name="ABC-us.1",
    )
    assert created(harness) == []
    assert dropped(harness) == ["abc_us_1"]


def test_without_use_slots_nothing_is_touched() -> None:
    harness = leader("pg2", held=[slot("x")], use_slots=False)
    assert created(harness) == dropped(harness) == []


def test_two_members_with_one_slot_name_are_reported_once() -> None:
    harness = leader("pg-2", "pg.2")
    clash = SlotNameClash(slot="pg_2", members=("pg-2", "pg.2"))
    assert [m for m in harness.all_emitted if isinstance(m, SlotNamesClash)] == [
        SlotNamesClash(clashes=(clash,))
    ]
    assert created(harness) == ["pg_2"]
    assert harness.receive(cluster_observed("pg1", "pg-2", "pg.2")).emitted == ()
    assert harness.receive(cluster_observed("pg1", "pg-2")).of(SlotNamesClash) == (
        SlotNamesClash(clashes=()),
    )


# Retention.


def test_every_member_that_may_lead_keeps_slots_for_all_the_others() -> None:
    harness = replica("pg3", positions={"pg1": 4000, "pg3": 3000})
    assert created(harness) == ["pg1", "pg3"]
    assert created(replica("pg3", tags=tags(nofailover=True))) == []


def test_unused_slot_with_unknown_position_is_not_created() -> None:
    """It would keep all WAL."""
    assert created(replica("pg3")) == []


def test_member_keys_supply_positions_missing_from_status() -> None:
    """P-SLOT-24, P-COMPAT-01: a Patroni leader older than 4.0 does not publish the
    positions of member slots.
    """
    harness = replica(member("pg3", xlog_location=700), held=[slot("pg3", 100)])
    assert advanced(harness) == {"pg3": 700}


def test_unused_slots_advance_once_per_cycle_up_to_replay_lsn() -> None:
    held = (slot("pg1", 100), slot("pg3", 100), slot("pg4", 100, active=True))
    harness = replica("pg3", "pg4", held=held, positions={"pg1": 4000, "pg3": 500})
    assert advanced(harness) == {"pg1": 890, "pg3": 500}
    responses = [SlotChanged(name=name, change="advanced") for name in ("pg1", "pg3")]
    harness = harness.receive(*responses, standby(slots=held, replayed_lsn=895))
    assert harness.emitted == ()
    harness = next_cycle(harness, standby(slots=held, replayed_lsn=895))
    assert advanced(harness) == {"pg1": 895, "pg3": 500}


def test_the_leader_advances_slots_of_members_that_cascade() -> None:
    cascading = member("pg3", tags=tags(replicatefrom="pg2"), xlog_location=900)
    held = (slot("pg2", 100), slot("pg3", 100))
    harness = leader("pg2", cascading, held=held)
    assert advanced(harness) == {"pg3": 900}


def test_the_slot_of_an_absent_member_is_kept_for_a_while() -> None:
    held = (slot("pg2"),)
    harness = leader("pg2", held=held).receive(cluster_observed("pg1"), at=1000.0)
    harness = harness.receive(renewed(3000.0), primary(slots=held), at=2700.0)
    assert dropped(harness) == []
    assert published(harness).retain_slots == ("pg1", "pg2")
    harness = harness.receive(primary(slots=held), at=2900.0)
    assert dropped(harness) == ["pg2"]
    assert published(harness).retain_slots == ("pg1",)


def test_a_member_that_comes_back_starts_a_new_absence() -> None:
    held = (slot("pg2"),)
    harness = leader("pg2", held=held).receive(cluster_observed("pg1"), at=1000.0)
    harness = harness.receive(cluster_observed("pg1", "pg2"), at=2000.0).receive(
        cluster_observed("pg1"), at=2500.0
    )
    assert dropped(harness.receive(primary(slots=held), at=3000.0)) == []


def test_slot_is_dropped_immediately_without_retention() -> None:
    harness = leader("pg2", held=[slot("pg2")], member_slots_ttl=0).receive(
        cluster_observed("pg1")
    )
    assert dropped(harness) == ["pg2"]


def test_slot_of_a_retired_member_is_dropped_once_its_key_is_gone() -> None:
    harness = leader("pg2", held=[slot("pg2")], retired_members=("pg2",))
    assert dropped(harness.receive(cluster_observed("pg1", "pg2"))) == []
    assert dropped(harness.receive(cluster_observed("pg1"))) == ["pg2"]


def test_retirement_ends_the_retention_for_good() -> None:
    harness = leader("pg2", held=[slot("pg2")]).receive(cluster_observed("pg1"))
    assert dropped(harness) == []
    harness = harness.receive(
        configured(retired_members=("pg2",)), cluster_observed("pg1")
    )
    assert dropped(harness) == ["pg2"]
    assert harness.receive(configured(), cluster_observed("pg1")).state.gone == ()


def test_the_former_leaders_slot_survives_a_failover() -> None:
    """P-SLOT-04: its member key expires at the same moment as the lease."""
    held = (slot("pg1", 100), slot("pg3", 100), slot("gone", 100))
    status = LeaderStatus(optime=5000, retain_slots=("gone", "pg1", "pg2", "pg3"))
    harness = replica("pg3", held=held, retain=("gone", "pg1", "pg2", "pg3"))
    harness = harness.receive(
        cluster_observed("pg2", "pg3", leader=None, status=status),
        acquired(name="pg2"),
        cluster_observed("pg2", "pg3", leader="pg2", status=status),
        phase("promoting", "standby"),
        PostgresPromoted(timeline=2, lsn=6000, history=()),
        phase("primary", "promoting"),
        primary(slots=held, timeline=2),
    )
    assert dropped(harness) == []
    later = harness.receive(primary(slots=held, timeline=2), at=2000.0)
    assert sorted(dropped(later)) == ["gone", "pg1"]


def test_standby_keeps_slots_retained_by_leader() -> None:
    harness = replica(held=[slot("gone"), slot("other")], retain=("gone", "pg1"))
    assert dropped(harness) == ["other"]


# Dropping.


def test_unknown_slots_are_dropped_active_ones_never() -> None:
    harness = leader(
        held=[slot("x"), slot("y", active=True), slot("l", type="logical")]
    )
    assert dropped(harness) == ["x"]
    harness = harness.receive(
        SlotRefused(name="x", change="dropped", error="slot is active")
    )
    assert harness.receive(primary(slots=(slot("x"),))).of(DropSlot) == ()


@pytest.mark.parametrize(
    "matcher",
    [
        SlotMatcher(name="x"),
        SlotMatcher(type="logical"),
        SlotMatcher(database="app", plugin="wal2json"),
        SlotMatcher(name="x", type="logical", database="app", plugin="wal2json"),
    ],
)
def test_ignored_slots_stay(matcher: SlotMatcher) -> None:
    logical_slot = slot(
        "x", type="logical", database="app", plugin="wal2json", wal_status="lost"
    )
    assert dropped(leader(held=[logical_slot], ignore_slots=(matcher,))) == []
    other = matcher.model_copy(update={"plugin": "test_decoding"})
    assert dropped(leader(held=[logical_slot], ignore_slots=(other,))) == ["x"]


def test_a_slot_that_postgresql_has_made_for_itself_stays() -> None:
    assert dropped(leader(held=[slot("pg_conflict_detection")])) == []


def test_slots_are_dropped_only_after_pause_ends() -> None:
    harness = leader("pg2", held=[slot("x")], paused=True)
    assert dropped(harness) == []
    assert created(harness) == ["pg2"]
    assert harness.receive(configured()).of(DropSlot) == (DropSlot(name="x"),)


def test_no_slot_is_dropped_without_leader() -> None:
    harness = start_actor(
        SLOT_MANAGER,
        configured("pg2"),
        cluster_observed("pg2", leader=None),
        phase("standby"),
        standby(slots=(slot("x"),)),
        name="pg2",
    )
    assert dropped(harness) == []
    assert dropped(harness.receive(cluster_observed("pg1", "pg2"))) == ["x"]


def test_a_primary_without_the_lease_drops_nothing() -> None:
    harness = leader(held=[]).receive(
        LeaderReleased(member="pg1"), primary(slots=(slot("x"),))
    )
    assert dropped(harness) == []


@pytest.mark.parametrize(
    "broken",
    [
        pytest.param(slot("pg2", None), id="P-SLOT-08"),
        pytest.param(slot("pg2", wal_status="lost"), id="P-SLOT-09"),
    ],
)
def test_invalidated_slot_is_recreated(broken: Any) -> None:
    harness = leader("pg2", held=[broken])
    assert harness.of(DropSlot) == (DropSlot(name="pg2"),)
    harness = harness.receive(SlotChanged(name="pg2", change="dropped"))
    assert harness.emitted == (CreateSlot(name="pg2"),)
    # An observation from before must not drop the new one.
    harness = harness.receive(
        SlotChanged(name="pg2", change="created"), primary(slots=(broken,))
    )
    assert harness.of(DropSlot) == ()


def test_unused_slot_with_xmin_is_recreated() -> None:
    held = slot("pg3", has_xmin=True)
    harness = replica("pg3", held=[held], positions={"pg3": 800})
    assert dropped(harness) == ["pg3"]
    harness = leader("pg3", held=[held])
    assert dropped(harness) == []
    cascading = member("pg3", tags=tags(replicatefrom="pg2"), xlog_location=1)
    assert dropped(leader("pg2", cascading, held=[held])) == ["pg3"]


NAMES = ("pg2", "pg-2", "pg3", "x")
CDC_LOCAL = slot(
    "cdc", type="logical", database="app", plugin="pgoutput", catalog_xmin=7
)
CDC_ON_LEADER = LeaderSlot(
    name="cdc",
    database="app",
    plugin="pgoutput",
    restart_lsn=1,
    catalog_xmin=7,
    failover=True,
)
EVENTS: tuple[Message, ...] = (
    acquired(),
    LeaderReleased(member="pg1"),
    phase("primary"),
    phase("standby"),
    phase("stopping"),
    configured(paused=True),
    configured(member_slots_ttl=0),
    configured(slots=(CDC, PermanentSlot(name="x"))),
    cluster_observed("pg1"),
    cluster_observed("pg1", "pg2", "pg-2"),
    cluster_observed("pg1", "pg3", leader=None),
    cluster_observed(
        "pg1", member("pg3", tags=tags(replicatefrom="pg2")), leader="pg3"
    ),
    primary(),
    primary(slots=(slot("x"), slot("pg2", active=True))),
    standby(slots=(slot("x", active=True), slot("pg2", None))),
    *(SlotChanged(name=name, change="created") for name in NAMES),
    *(SlotChanged(name=name, change="dropped") for name in NAMES),
    SlotRefused(name="x", change="dropped", error=""),
    SlotRefused(name="cdc", change="advanced", error="", is_dead=True),
    standby(slots=(CDC_LOCAL,), server_version=170000),
    standby(slots=(CDC_LOCAL.model_copy(update={"active": True}),)),
    primary(slots=(CDC_LOCAL,), server_version=170000),
    LogicalSlotsCompared(slots=(CDC_ON_LEADER,), feedback_xmin=7, oldest_wal=1),
    LogicalSlotsCompared(slots=(), feedback_xmin=None, oldest_wal=None, error="x"),
    SynchronizedSlotsSet(names=("pg2",)),
    PostgresPromoted(timeline=2, lsn=1, history=()),
)


@pytest.mark.parametrize(
    "start",
    [
        pytest.param(lambda: start_actor(SLOT_MANAGER, configured()), id="new"),
        # Random messages seldom lead a new actor to a state in which it drops slots.
        pytest.param(lambda: leader(held=[]), id="leader"),
        pytest.param(lambda: replica(held=[]), id="replica"),
    ],
)
@given(st.lists(st.sampled_from(EVENTS), max_size=30))
def test_active_slot_is_never_dropped_for_any_message_sequence(
    start: Callable[[], Any], messages: Sequence[Message]
) -> None:
    """SLOT-03, SLOT-06: in addition, no slot command is issued twice."""
    harness = start()
    for message in messages:
        requested = harness.state.asked
        harness = harness.receive(message)
        active = {s.name for s in harness.state.slots if s.active}
        names = [m.name for m in harness.of(CreateSlot)]
        names += [m.name for m in harness.of(DropSlot)]
        assert not active.intersection(m.name for m in harness.of(DropSlot))
        assert len(names) == len(set(names))
        for drop in harness.of(DropSlot):
            assert ("dropped", drop.name) not in requested
            assert harness.state.settings is not None
            assert not harness.state.settings.paused


def test_the_state_can_be_written_and_read() -> None:
    adapter = TypeAdapter(SlotManager)
    state = leader("pg2", held=[slot("x")]).state
    assert adapter.validate_json(adapter.dump_json(state)) == state
