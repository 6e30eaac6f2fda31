"""Slots as configured: physical, and logical that survive a failover."""

import pytest

from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.messages.cluster import KnownMember, LeaderStatus, Tags
from regnal.messages.dcs_commands import WriteStatus
from regnal.messages.postgres import (
    AdvanceSlot,
    CopyLogicalSlots,
    CreateSlot,
    SlotChanged,
)
from regnal.messages.settings import PermanentSlot
from regnal.messages.slots import (
    LogicalSlotMismatched,
    LogicalSlotsNotSupported,
)
from tests.actors.builders import (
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
from tests.actors.election.test_upgrade import SWITCHING, UPGRADED, config_of
from tests.actors.slot_manager.scenarios import (
    CDC,
    advanced,
    created,
    dropped,
    leader,
    next_cycle,
    replica,
    with_permanent,
)


def test_permanent_slots_are_created_and_never_dropped() -> None:
    harness = leader().receive(configured(slots=(PermanentSlot(name="backup"), CDC)))
    assert harness.emitted == (
        CreateSlot(name="backup"),
        CreateSlot(name="cdc", slot_type="logical", database="app", plugin="pgoutput"),
    )
    cdc = slot("cdc", type="logical", database="app", plugin="pgoutput")
    harness = next_cycle(harness, primary(slots=(slot("backup"), cdc)))
    assert dropped(harness) == []


def test_permanent_slots_exist_on_members_that_may_lead() -> None:
    backup = PermanentSlot(name="backup")
    harness = with_permanent(backup, positions={"backup": 100})
    assert created(harness) == ["backup"]
    held = (slot("backup", 50),)
    harness = harness.receive(SlotChanged(name="backup", change="created"))
    assert advanced(harness.receive(standby(slots=held))) == {"backup": 100}
    excluded = with_permanent(
        backup, positions={"backup": 100}, tags=tags(nofailover=True)
    )
    assert created(excluded) == []


@pytest.mark.parametrize(
    "unreachable",
    [
        pytest.param(tags(replicatefrom="pg2"), id="it cascades"),
        pytest.param(tags(nostream=True), id="it replicates from the archive"),
    ],
)
def test_a_permanent_slot_of_a_member_that_streams_elsewhere_keeps_no_wal(
    unreachable: Tags,
) -> None:
    """SLOT-07: the slot is unused here, regardless of `member_slots_ttl`."""
    elsewhere = member("pg3", tags=unreachable, xlog_location=900)
    held = (slot("pg3", 100),)
    for ttl in (1800, 0):
        harness = leader(
            "pg2",
            elsewhere,
            held=held,
            slots=(PermanentSlot(name="pg3"),),
            member_slots_ttl=ttl,
        )
        assert advanced(harness) == {"pg3": 900}
        harness = next_cycle(
            harness.receive(cluster_observed("pg1", "pg2")), primary(slots=held)
        )
        assert dropped(harness) == []


def test_a_permanent_slot_through_which_a_member_streams_is_left_to_it() -> None:
    """SLOT-07: on the leader, and on a replica that others follow."""
    backup = PermanentSlot(name="pg3")
    held = (slot("pg3", 100, has_xmin=True),)
    harness = leader(member("pg3", xlog_location=900), held=held, slots=(backup,))
    assert advanced(harness) == {}
    cascading = member("pg3", tags=tags(replicatefrom="pg2"), xlog_location=900)
    harness = replica(cascading, held=held, positions={"pg3": 700}, slots=(backup,))
    assert advanced(harness) == {}
    assert dropped(harness) == []


def test_a_slot_belongs_on_one_kind_of_cluster() -> None:
    primary_slot = PermanentSlot(name="here", cluster_type="primary")
    standby_slot = PermanentSlot(name="there", cluster_type="standby")
    harness = leader().receive(configured(slots=(primary_slot, standby_slot)))
    assert harness.of(CreateSlot) == (CreateSlot(name="here"),)


def test_invalid_slot_name_is_skipped() -> None:
    harness = leader().receive(configured(slots=(PermanentSlot(name="No-Slot"),)))
    assert harness.of(CreateSlot) == ()


def test_logical_slots_require_postgres_11() -> None:
    harness = start_actor(
        SLOT_MANAGER,
        configured(slots=(CDC,)),
        cluster_observed("pg1"),
        phase("primary"),
        acquired(),
        primary(server_version=100023),
    )
    roster = (KnownMember(name="pg1", api_url="http://pg1:8008/patroni"),)
    assert harness.emitted == (
        LogicalSlotsNotSupported(names=("cdc",), server_version=100023),
        WriteStatus(status=LeaderStatus(optime=1000, roster=roster), deadline=110.0),
    )
    assert harness.receive(primary(server_version=100023)).emitted == ()


def test_another_slot_of_the_name_is_reported_and_left_alone() -> None:
    other = slot("cdc", type="logical", database="app", plugin="wal2json")
    harness = leader(held=[other], slots=(CDC,))
    assert harness.of(LogicalSlotMismatched) == (
        LogicalSlotMismatched(
            name="cdc",
            found="logical/app/wal2json",
            configured="logical/app/pgoutput",
        ),
    )
    assert created(harness) == dropped(harness) == []
    assert harness.receive(primary(slots=(other,))).emitted == ()


def test_a_copied_slot_follows_the_leaders() -> None:
    copy = slot(
        "cdc",
        type="logical",
        database="app",
        plugin="pgoutput",
        confirmed_flush_lsn=300,
    )
    harness = with_permanent(CDC, positions={"cdc": 400}, held=[copy])
    assert harness.of(AdvanceSlot) == (
        AdvanceSlot(name="cdc", lsn=400, database="app"),
    )
    synced_slot = copy.model_copy(update={"failover": True, "synced": True})
    harness = with_permanent(CDC, positions={"cdc": 400}, held=[synced_slot])
    assert next_cycle(harness, standby(slots=(synced_slot,))).of(AdvanceSlot) == ()


def test_logical_slots_are_not_copied_where_they_would_be_too_old() -> None:
    positions = {"cdc": 400}
    archive = member("pg3", tags=tags(nostream=True))
    behind = replica(
        archive, positions=positions, slots=(CDC,), tags=tags(replicatefrom="pg3")
    )
    assert behind.of(CopyLogicalSlots) == ()
    remote = with_permanent(CDC, positions=positions, standby_cluster={"host": "far"})
    assert remote.of(CopyLogicalSlots) == ()


def test_slots_with_the_failover_flag_are_postgresqls_own() -> None:
    local_slot = slot("f", type="logical", failover=True, synced=True)
    left = slot("g", type="logical", failover=True, synced=False)
    harness = replica(held=[local_slot, left], server={"server_version": 170002})
    assert dropped(harness) == ["g"]
    harness = start_actor(
        SLOT_MANAGER,
        configured(),
        cluster_observed("pg1"),
        phase("primary"),
        acquired(),
        primary(slots=(local_slot, left), server_version=170002),
    )
    assert dropped(harness) == []


def test_logical_slot_that_an_upgrade_has_lost_is_not_created() -> None:
    """UPG-12, also after a DCS rollback."""
    lost = UPGRADED.changed(missing_slots=("cdc",))
    harness = leader().receive(
        cluster_observed("pg1", config=config_of(lost)),
        configured(slots=(CDC,)),
        cluster_observed("pg1", config=config_of(SWITCHING)),
    )
    assert created(harness) == []
    released = config_of(lost.changed(missing_slots=()))
    assert created(harness.receive(cluster_observed("pg1", config=released))) == ["cdc"]
