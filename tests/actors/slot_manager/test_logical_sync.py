"""Logical slots on a replica: copied once their WAL is present, and safe once their
catalog rows are retained.
"""

from typing import Any

import pytest

from regnal.actors.slot_manager.logical_sync import is_older
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.postgres import (
    AdvanceSlot,
    CopyLogicalSlots,
    DropSlot,
    PostgresPromoted,
    SlotChanged,
    SlotRefused,
    SlotView,
)
from regnal.messages.slots import (
    MISSING_WAL_LIMIT,
    CompareLogicalSlots,
    InheritedSlot,
    LeaderSlot,
    LogicalSlotLost,
    LogicalSlotsCompared,
    LogicalSlotsInherited,
    LogicalSlotsJudged,
)
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    member,
    phase,
    primary,
    slot,
    standby,
    tags,
)
from tests.actors.slot_manager.scenarios import (
    CDC,
    leader,
    next_cycle,
    replica,
    with_permanent,
)

POSITIONS = {"cdc": 400}
FAR = 301 + MISSING_WAL_LIMIT
URL = "postgres://pg1:5432/postgres"


def leader_slot(**fields: Any) -> LeaderSlot:
    """Return the leader's logical slot `cdc`, with these fields changed."""
    return LeaderSlot(
        **{
            "name": "cdc",
            "database": "app",
            "plugin": "pgoutput",
            "restart_lsn": 300,
            "catalog_xmin": 740,
            "failover": False,
            "confirmed_flush_lsn": 400,
            **fields,
        }
    )


def compared(
    *slots: LeaderSlot, feedback: int | None = None, oldest: int | None = 100
) -> LogicalSlotsCompared:
    return LogicalSlotsCompared(slots=slots, feedback_xmin=feedback, oldest_wal=oldest)


def copy(xmin: int = 740, **fields: Any) -> SlotView:
    """Return the local copy of `cdc`."""
    return slot(
        "cdc",
        **{
            "type": "logical",
            "database": "app",
            "plugin": "pgoutput",
            "catalog_xmin": xmin,
            "confirmed_flush_lsn": 400,
            **fields,
        },
    )


def reasons(harness: ActorHarness[SlotManager]) -> dict[str, str | None]:
    """Return the latest failover risk code of each slot."""
    last = [m for m in harness.all_emitted if isinstance(m, LogicalSlotsJudged)][-1]
    return {s.name: s.reason.code if s.reason else None for s in last.slots}


def test_a_slot_is_copied_when_the_leader_has_it_and_its_wal_is_here() -> None:
    harness = with_permanent(CDC, positions=POSITIONS)
    request = CompareLogicalSlots(
        names=("cdc",), leader_conn_url=URL, feedback_slot="pg2"
    )
    assert harness.of(CompareLogicalSlots) == (request,)
    harness = harness.receive(compared(leader_slot()))
    assert harness.of(CopyLogicalSlots) == (
        CopyLogicalSlots(names=("cdc",), leader_conn_url=URL),
    )
    assert reasons(harness) == {"cdc": "SLOT_TO_BE_COPIED"}
    assert next_cycle(harness, standby()).of(CopyLogicalSlots) == ()


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        pytest.param(compared(), "SLOT_NOT_AT_THE_LEADER", id="missing"),
        pytest.param(
            compared(leader_slot(plugin="wal2json")), "SLOT_IS_ANOTHER", id="P-SLOT-13"
        ),
        pytest.param(
            compared(leader_slot(restart_lsn=None)),
            "SLOT_LOST",
            id="lost by the leader",
        ),
        pytest.param(
            compared(leader_slot(), oldest=FAR),
            "SLOT_WAL_GONE",
            id="its WAL was removed locally",
        ),
        pytest.param(
            compared(leader_slot(), oldest=None), "SLOT_WAL_GONE", id="no WAL at all"
        ),
        pytest.param(
            compared(leader_slot(failover=True)),
            "SLOT_NOT_SYNCHRONISED",
            id="P-SLOT-15",
        ),
    ],
)
def test_unusable_slot_is_reported_and_not_copied(
    found: LogicalSlotsCompared, reason: str
) -> None:
    """P-SLOT-14, P-SLOT-22: the slot is compared again in the next cycle, which needs
    no restart.
    """
    harness = with_permanent(CDC, positions=POSITIONS).receive(found)
    assert harness.of(CopyLogicalSlots) == ()
    assert reasons(harness) == {"cdc": reason}
    harness = next_cycle(harness, standby())
    assert len(harness.of(CompareLogicalSlots)) == 1
    assert len(harness.receive(compared(leader_slot())).of(CopyLogicalSlots)) == 1


def test_another_slot_of_the_name_is_not_replaced() -> None:
    other = copy(plugin="wal2json")
    harness = with_permanent(CDC, positions=POSITIONS, held=[other])
    harness = harness.receive(compared(leader_slot()))
    assert harness.of(CopyLogicalSlots) == ()
    assert reasons(harness) == {"cdc": "SLOT_NAME_TAKEN"}


def test_failed_slot_comparison_is_retried() -> None:
    harness = with_permanent(CDC, positions=POSITIONS)
    failed = LogicalSlotsCompared(
        slots=(), feedback_xmin=None, oldest_wal=None, error="no route"
    )
    harness = harness.receive(failed)
    assert reasons(harness) == {"cdc": "CONNECTION_FAILED"}
    assert len(next_cycle(harness, standby()).of(CompareLogicalSlots)) == 1


def test_a_copy_that_failed_is_tried_again_later() -> None:
    """It may have failed after the restart."""
    harness = with_permanent(CDC, positions=POSITIONS).receive(compared(leader_slot()))
    harness = harness.receive(SlotRefused(name="cdc", change="copied", error="IO"))
    harness = next_cycle(harness, standby(), compared(leader_slot()))
    assert harness.of(CopyLogicalSlots) == ()
    assert next_cycle(harness, standby(), after=300.0).of(CopyLogicalSlots)


def test_cancelled_copy_is_retried_in_next_cycle() -> None:
    """SLOT-08: a reload came in between, and until then a failover loses changes."""
    harness = with_permanent(CDC, positions=POSITIONS).receive(compared(leader_slot()))
    cancelled = SlotRefused(
        name="cdc", change="copied", error="cancelled", cost_a_restart=False
    )
    harness = harness.receive(cancelled)
    assert harness.of(CopyLogicalSlots) == ()
    assert len(next_cycle(harness, standby()).of(CopyLogicalSlots)) == 1


def test_a_slot_that_was_lost_is_copied_once_more() -> None:
    lost = copy(wal_status="lost")
    harness = with_permanent(CDC, positions=POSITIONS, held=[lost])
    harness = harness.receive(compared(leader_slot()))
    assert len(harness.of(CopyLogicalSlots)) == 1
    harness = harness.receive(
        SlotChanged(name="cdc", change="copied"), standby(slots=(lost,))
    )
    harness = next_cycle(harness, standby(slots=(lost,)), after=300.0)
    assert harness.of(CopyLogicalSlots) == ()
    harness = harness.receive(standby(slots=(copy(),)), standby(slots=(lost,)))
    assert len(harness.of(CopyLogicalSlots)) == 1


def test_slot_with_removed_wal_is_copied_again() -> None:
    """P-SLOT-14: up to PostgreSQL 15 only an error tells that its WAL is gone."""
    held = copy(confirmed_flush_lsn=300)
    harness = with_permanent(CDC, positions=POSITIONS, held=[held])
    assert len(harness.of(AdvanceSlot)) == 1
    gone = SlotRefused(
        name="cdc", change="advanced", error="already been removed", is_dead=True
    )
    harness = harness.receive(gone, compared(leader_slot()))
    assert len(harness.of(CopyLogicalSlots)) == 1
    assert next_cycle(harness, standby(slots=(held,))).of(AdvanceSlot) == ()
    harness = harness.receive(SlotChanged(name="cdc", change="copied"))
    assert len(next_cycle(harness, standby(slots=(held,))).of(AdvanceSlot)) == 1


def test_a_copy_is_safe_when_no_row_that_it_needs_can_be_gone() -> None:
    """P-SLOT-22: the leader advanced to xmin 745 before it retained rows for this
    member.
    """
    harness = with_permanent(CDC, positions=POSITIONS, held=[copy(740)])
    harness = harness.receive(compared(leader_slot(catalog_xmin=742)))
    assert reasons(harness) == {"cdc": "SLOT_ROWS_NOT_KEPT"}
    harness = next_cycle(harness, standby(slots=(copy(740),)))
    harness = harness.receive(compared(leader_slot(catalog_xmin=745), feedback=740))
    assert reasons(harness) == {"cdc": "SLOT_ROWS_GONE"}
    assert reasons(harness.receive(standby(slots=(copy(744),)))) == {
        "cdc": "SLOT_ROWS_GONE"
    }
    harness = harness.receive(standby(slots=(copy(745),)))
    assert reasons(harness) == {"cdc": None}
    assert (
        next_cycle(harness, standby(slots=(copy(745),))).of(CompareLogicalSlots) == ()
    )


def test_a_copy_that_is_ahead_of_the_leaders_is_not_safe() -> None:
    """SLOT-08: this member was the leader and crashed. The new leader has different
    changes at the same WAL positions.
    """
    for synced in (False, True):
        held = copy(confirmed_flush_lsn=450, synced=synced)
        harness = with_permanent(CDC, positions=POSITIONS, held=[held])
        harness = harness.receive(compared(leader_slot(), feedback=740))
        assert reasons(harness) == {"cdc": "SLOT_AHEAD"}
        harness = next_cycle(harness, standby(slots=(held,)))
        harness = harness.receive(
            compared(leader_slot(confirmed_flush_lsn=460), feedback=740)
        )
        assert reasons(harness) == {"cdc": None}


def test_slot_safety_is_rechecked_after_leader_change() -> None:
    harness = with_permanent(CDC, positions=POSITIONS, held=[copy()])
    harness = harness.receive(compared(leader_slot(), feedback=740))
    assert reasons(harness) == {"cdc": None}
    harness = harness.receive(cluster_observed("pg2", "pg3", leader=None))
    assert reasons(harness) == {"cdc": None}
    harness = harness.receive(
        cluster_observed("pg2", "pg3", leader="pg3"), standby(slots=(copy(),))
    )
    assert len(harness.of(CompareLogicalSlots)) == 1, (
        "it must not wait for the next cycle"
    )
    harness = harness.receive(compared(leader_slot()))
    assert reasons(harness) == {"cdc": "SLOT_ROWS_NOT_KEPT"}


def test_cascading_replica_checks_feedback_of_top_upstream() -> None:
    between = member("pg3", tags=tags(replicatefrom="pg4"))
    harness = with_permanent(
        CDC,
        positions=POSITIONS,
        tags=tags(replicatefrom="pg3"),
    )
    harness = harness.receive(
        cluster_observed(member("pg1", role="primary"), "pg2", between, "pg4")
    )
    (request,) = next_cycle(harness.receive(compared()), standby()).of(
        CompareLogicalSlots
    )
    assert request.feedback_slot == "pg4"


def test_new_leader_reports_where_consumers_resume() -> None:
    harness = with_permanent(CDC, positions=POSITIONS, held=[copy()])
    harness = harness.receive(compared(leader_slot(), feedback=740), *PROMOTION)
    assert harness.of(LogicalSlotsInherited) == (
        LogicalSlotsInherited(
            slots=(InheritedSlot(name="cdc", goes_on_at=400, reason=None),)
        ),
    )
    assert (
        harness.receive(phase("primary", "promoting")).of(LogicalSlotsInherited) == ()
    )


def test_slot_verdicts_survive_lease_transfer() -> None:
    """P-SLOT-22: the leader key names this member before the member has acquired the
    lease.
    """
    harness = with_permanent(CDC, positions=POSITIONS, held=[copy()])
    harness = harness.receive(compared(leader_slot(), feedback=740))
    harness = next_cycle(
        harness, cluster_observed("pg1", "pg2", leader="pg2"), standby(slots=())
    )
    assert harness.of(LogicalSlotsJudged) == harness.of(CompareLogicalSlots) == ()
    (inherited,) = harness.receive(*PROMOTION[1:]).of(LogicalSlotsInherited)[0].slots
    assert inherited.reason is None


def test_new_leader_reports_consumers_that_may_miss_changes() -> None:
    harness = with_permanent(CDC, positions=POSITIONS).receive(
        compared(leader_slot(), oldest=FAR), *PROMOTION
    )
    (inherited,) = harness.of(LogicalSlotsInherited)[0].slots
    assert inherited.goes_on_at is None
    assert inherited.reason is not None
    assert inherited.reason.code == "SLOT_WAL_GONE"


PROMOTION = (
    cluster_observed("pg2", leader=None),
    acquired(name="pg2"),
    phase("promoting", "standby"),
    PostgresPromoted(timeline=2, lsn=6000, history=()),
)


def test_lost_logical_slot_is_reported() -> None:
    """P-SLOT-09: the slot is recreated and would look healthy."""
    harness = leader(held=[copy(wal_status="lost")], slots=(CDC,))
    assert harness.of(DropSlot) == (DropSlot(name="cdc"),)
    assert harness.of(LogicalSlotLost) == (LogicalSlotLost(name="cdc"),)


def test_leader_reports_non_permanent_logical_slots() -> None:
    """Slots in ignore_slots are managed externally and are not reported."""
    own = slot("own", type="logical", database="app", plugin="pgoutput", active=True)
    harness = leader(held=[own, copy()], slots=(CDC,))
    assert reasons(harness) == {"own": "SLOT_NOT_PERMANENT"}
    kept = own.model_copy(update={"failover": True})
    assert reasons(harness.receive(primary(slots=(kept, copy())))) == {}
    harness = leader(held=[own], ignore_slots=({"name": "own"},))
    assert harness.of(LogicalSlotsJudged) == ()


def test_nostream_replica_reports_slots_at_risk() -> None:
    harness = replica(positions=POSITIONS, slots=(CDC,), tags=tags(nostream=True))
    assert harness.of(CompareLogicalSlots) == ()
    assert reasons(harness) == {"cdc": "SLOT_NOT_STREAMED"}


def test_xid_comparison_handles_wraparound() -> None:
    assert is_older(740, 745)
    assert not is_older(745, 745)
    assert not is_older(745, 740)
    assert is_older(4294967290, 5)
    assert not is_older(5, 4294967290)
