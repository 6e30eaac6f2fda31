"""The manager of synchronous standbys: who must acknowledge, and who may follow."""

from typing import Any

import pytest

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved
from regnal.messages.dcs_commands import DeleteSync, WriteSync
from regnal.messages.postgres import (
    ObservePostgres,
    SetSynchronousStandbys,
)
from regnal.messages.settings import ConfigurationRejected
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    sender,
    standby,
    start_actor,
    tags,
)
from tests.actors.sync_standby_manager.scenarios import (
    MEMBERS,
    ON,
    STRICT,
    TWO,
    actions,
    changes,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)


def test_sync_key_is_created_without_standbys() -> None:
    harness = leading()
    assert actions(harness) == (
        WriteSync(
            leader="pg1", standbys=(), quorum=0, if_revision=None, deadline=110.0
        ),
    )
    assert harness.step.rule == "claim_the_sync_key"
    assert harness.receive(written(), streams()).emitted == ()


def test_a_standby_goes_into_postgres_before_it_goes_into_the_key() -> None:
    harness = leading("pg2", sync=key())
    assert actions(harness) == (SetSynchronousStandbys(value="pg2", timeout=10),)
    harness = harness.receive(in_force("pg2", lsn=1500))
    assert writes(harness) is None
    assert writes(harness.receive(streams("pg2", value="pg2", lsn=1499))) is None
    harness = harness.receive(streams("pg2", value="pg2", lsn=1500))
    assert writes(harness) == ("pg2",)
    assert harness.receive(written(), streams("pg2", value="pg2")).emitted == ()


def test_standby_enters_key_only_if_postgres_reports_it_as_sync() -> None:
    harness = leading("pg2", sync=key()).receive(in_force("pg2"))
    harness = harness.receive(
        primary(senders=(sender("pg2", 2000),), synchronous_standby_names="pg2")
    )
    assert writes(harness) is None


def test_catch_up_is_polled_before_next_cycle() -> None:
    harness = leading("pg2", sync=key()).receive(in_force("pg2", lsn=1500))
    poll_timer = SetTimer(name="sync_standby_manager:look", at=100.1)
    assert actions(harness) == (ObservePostgres(), poll_timer)
    harness = harness.receive(streams("pg2", value="pg2", lsn=1499))
    harness = harness.receive(
        TimerFired(name="sync_standby_manager:look", due_at=101.0), at=101.0
    )
    assert harness.of(ObservePostgres) == (ObservePostgres(),)


def test_started_member_triggers_immediate_poll() -> None:
    """SYNC-01: streaming is detected without waiting for the next cycle."""
    starting = member("pg2", state="starting")
    harness = leading(sync=key()).receive(cluster_observed("pg1", starting, sync=key()))
    assert actions(harness) == ()
    harness = harness.receive(cluster_observed("pg1", "pg2", sync=key()))
    poll_timer = SetTimer(name="sync_standby_manager:look", at=100.1)
    assert actions(harness) == (ObservePostgres(), poll_timer)
    fired = TimerFired(name="sync_standby_manager:look", due_at=0)
    assert len(harness.receive(fired, at=110.0).of(ObservePostgres)) == 1
    assert harness.receive(fired, at=116.0).emitted == ()
    assert sets(harness.receive(streams("pg2"))) == "pg2"


def test_cascading_member_triggers_no_poll() -> None:
    cascading = member("pg2", tags=tags(replicatefrom="pg3"))
    harness = leading(sync=key()).receive(cluster_observed("pg1", sync=key()))
    assert harness.receive(cluster_observed("pg1", cascading, sync=key())).emitted == ()


def test_a_lost_standby_leaves_the_key_before_it_leaves_postgres() -> None:
    """SYNC-01, SYNC-02: then the primary works alone."""
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(streams(value="pg2"))
    assert writes(harness) == ()
    assert harness.of(WriteSync)[0].if_revision == 1
    assert harness.receive(streams(value="pg2")).emitted == ()
    harness = harness.receive(written())
    assert sets(harness) == ""
    assert harness.receive(in_force(""), streams()).emitted == ()


def test_strict_mode_waits_for_members_alone() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    harness = harness.receive(streams(value="pg2"), written())
    assert sets(harness) == PLACEHOLDER
    harness = harness.receive(
        in_force(PLACEHOLDER), primary(synchronous_standby_names=PLACEHOLDER)
    )
    assert actions(harness) == ()
    potential = sender("pg3", sync_state="potential")
    harness = harness.receive(
        primary(senders=(potential,), synchronous_standby_names=PLACEHOLDER)
    )
    assert writes(harness) == ("pg3",)
    assert sets(harness.receive(written(3))) == "pg3"


def test_a_lost_standby_is_replaced_at_once() -> None:
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2")
    assert actions(harness) == ()
    harness = harness.receive(streams("pg3", value="pg2"))
    assert writes(harness) == ()
    harness = harness.receive(written())
    assert sets(harness) == "pg3"


def test_a_standby_that_leaves_gracefully_is_replaced_without_a_gap() -> None:
    """SYNC-13, P-SYNC-04: it stays until the other one is in the key."""
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2")
    leaving = member("pg2", tags=tags(nosync=True, sync_priority=0))
    harness = harness.receive(cluster_observed("pg1", leaving, "pg3", sync=key("pg2")))
    assert sets(harness) == "2 (pg2,pg3)"
    harness = harness.receive(in_force("2 (pg2,pg3)"))
    both = streams("pg2", "pg3", value="2 (pg2,pg3)")
    harness = harness.receive(both)
    assert writes(harness) == ("pg3",)
    harness = harness.receive(written())
    assert sets(harness) == "pg3"
    assert (
        harness.receive(in_force("pg3"), streams("pg2", "pg3", value="pg3")).emitted
        == ()
    )


def test_several_synchronous_standbys() -> None:
    """SYNC-06: the number of synchronous standbys is reduced to the number that are
    available.
    """
    harness = leading("pg2", "pg3", sync=key(), settings=TWO)
    assert sets(harness) == "2 (pg2,pg3)"
    assert sets(leading("pg3", sync=key(), settings=TWO)) == "pg3"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3"), value="2 (pg2,pg3)", settings=TWO
    )
    assert actions(harness) == ()
    harness = harness.receive(streams("pg3", value="2 (pg2,pg3)"))
    assert writes(harness) == ("pg3",)
    assert sets(harness.receive(written())) == "pg3"


@pytest.mark.parametrize(
    ("others", "chosen"),
    [
        pytest.param([member("pg2", tags=tags(nosync=True))], "pg3", id="SYNC-12"),
        pytest.param(
            [member("pg2", tags=tags(sync_priority=0))], "pg3", id="P-SYNC-04: none"
        ),
        pytest.param(
            [member("pg3", tags=tags(sync_priority=5))], "pg3", id="P-SYNC-04: more"
        ),
        pytest.param([member("pg2", tags=tags(nostream=True))], "pg3", id="P-SLOT-21"),
        pytest.param(
            [member("pg2", tags=tags(nofailover=True))], "pg3", id="P-SYNC-03"
        ),
        pytest.param(
            [member("pg3", tags=tags(failover_priority=2))], "pg3", id="P-SYNC-15"
        ),
        pytest.param([member("pg2", refuses_clients=True)], "pg3", id="CONN-03"),
        pytest.param([member("pg2", other_collations="de 2")], "pg3", id="CHECK-02"),
        pytest.param([member("pg2", replay_stalled=True)], "pg3", id="stalled replay"),
        pytest.param(
            [member("pg3", replay_stalled=True, tags=tags(sync_priority=2))],
            "pg3",
            id="stalled replay does not override sync_priority",
        ),
        pytest.param([], "pg2", id="by name among equals"),
    ],
)
def test_standby_is_chosen_by_tags_then_name(others: list[Any], chosen: str) -> None:
    names = {m.name for m in others}
    members = [*others, *(n for n in MEMBERS if n not in names)]
    harness = leading(sync=key()).receive(
        cluster_observed(*members, sync=key()), streams("pg2", "pg3")
    )
    assert sets(harness) == chosen


@pytest.mark.parametrize(
    "row",
    [
        pytest.param(sender("pg2", state="catchup"), id="still catching up"),
        pytest.param(sender("pg2", write_lsn=None), id="SYNC-08: write"),
        pytest.param(sender("pg2", flush_lsn=None), id="SYNC-08: flush"),
        pytest.param(sender("pg2", replay_lsn=None), id="SYNC-08: replay"),
        pytest.param(sender("pg1"), id="P-SYNC-10: the leader's own name"),
        pytest.param(sender("PG1"), id="P-SYNC-10: in any case"),
        pytest.param(sender("pg_basebackup"), id="no member"),
    ],
)
def test_ineligible_senders_are_not_chosen(row: Any) -> None:
    harness = leading(sync=key()).receive(primary(senders=(row,)))
    assert actions(harness) == ()


def test_names_are_compared_without_regard_to_case() -> None:
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        ON,
        cluster_observed("pg1", "Any", sync=key()),
        phase("primary"),
        acquired(),
        primary(senders=(sender("any"),)),
    )
    assert sets(harness) == '"Any"'
    reported = sender("ANY", sync_state="sync")
    harness = harness.receive(
        in_force('"Any"'),
        primary(senders=(reported,), synchronous_standby_names='"Any"'),
    )
    assert writes(harness) == ("Any",)


def test_a_standby_that_lags_is_replaced() -> None:
    lagging = (sender("pg2", 500, sync_state="sync"), sender("pg3", 1000))
    limited = configured(synchronous_mode="on", maximum_lag_on_syncnode=100)
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2", settings=limited)
    harness = harness.receive(primary(senders=lagging, synchronous_standby_names="pg2"))
    assert sets(harness) == "2 (pg2,pg3)"
    alone = (sender("pg2", 500, sync_state="sync"),)
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=limited)
    harness = harness.receive(primary(senders=alone, synchronous_standby_names="pg2"))
    assert writes(harness) == ()
    # The default is no limit.
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(primary(senders=alone, synchronous_standby_names="pg2"))
    assert changes(harness) == ()


def test_before_9_6_there_is_one_name_and_no_count() -> None:
    old = {"server_version": 90524}
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        TWO,
        cluster_observed(*MEMBERS, sync=key("pg2")),
        phase("primary"),
        acquired(),
        streams("pg3", "pg2", value="pg2", **old),
    )
    assert actions(harness) == ()
    leaving = member("pg2", tags=tags(nosync=True))
    harness = harness.receive(cluster_observed("pg1", leaving, "pg3", sync=key("pg2")))
    assert writes(harness) == ()
    assert sets(harness.receive(written())) == "pg3"


def test_wildcard_from_older_release_is_replaced_immediately() -> None:
    """SYNC-16: every WAL sender satisfies it, and most are no standbys."""
    harness = leading(sync=key(), value="*", settings=STRICT)
    assert sets(harness) == PLACEHOLDER
    consumer = sender("cdc", 2000, sync_state="sync")
    harness = harness.receive(
        in_force(PLACEHOLDER),
        primary(senders=(consumer,), synchronous_standby_names=PLACEHOLDER),
    )
    assert changes(harness) == ()


def test_member_named_like_placeholder_is_not_chosen() -> None:
    harness = leading(sync=key(), members=("pg1", PLACEHOLDER))
    assert changes(harness.receive(streams(PLACEHOLDER))) == ()


def test_primary_keeps_the_placeholder_until_the_dcs_shows_no_sync_key() -> None:
    """SYNC-03: a daemon without the dynamic configuration assumes that the mode is off."""
    found = streams(value=PLACEHOLDER)
    harness = start_actor(SYNC_STANDBY_MANAGER, configured(), phase("primary"), found)
    assert sets(harness) is None
    assert sets(harness.receive(cluster_observed("pg1", sync=key()))) is None
    assert sets(harness.receive(cluster_observed("pg1"))) == ""


def test_placeholder_that_a_standby_started_with_goes_when_the_mode_is_off() -> None:
    """P-SYNC-12: it would block all commits after a promotion."""
    started = standby(synchronous_standby_names=PLACEHOLDER)
    harness = start_actor(SYNC_STANDBY_MANAGER, STRICT, phase("standby"), started)
    assert sets(harness) is None
    assert sets(harness.receive(configured(synchronous_mode="off"))) == ""


def test_nothing_is_weakened_until_the_dcs_confirms_that_the_mode_is_off() -> None:
    """SYNC-02: the saved copy of the configuration may predate synchronous mode."""
    saved = configured().model_copy(update={"is_confirmed": False})
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=saved)
    assert not harness.state.deleting
    assert harness.receive(configured()).of(DeleteSync)

    started = standby(synchronous_standby_names=PLACEHOLDER)
    harness = start_actor(SYNC_STANDBY_MANAGER, saved, phase("standby"), started)
    assert sets(harness) is None
    assert sets(harness.receive(configured())) == ""


SAVED = ON.model_copy(update={"is_confirmed": False})


def restarted_without_standbys(config: str | None) -> ActorHarness[SyncManager]:
    """Return a leader with saved, non-strict settings whose commits are blocked."""
    view = cluster_observed(*MEMBERS, sync=key()).view
    return start_actor(
        SYNC_STANDBY_MANAGER,
        SAVED,
        ClusterObserved(view=view.model_copy(update={"config": config})),
        phase("primary"),
        acquired(),
        streams(value=PLACEHOLDER),
    )


@pytest.mark.parametrize(
    ("outcome", "value"),
    [
        (STRICT, PLACEHOLDER),
        (ON, ""),
        (ConfigurationRejected(source="dynamic", error=""), ""),
    ],
    ids=["strict", "not strict", "rejected"],
)
def test_saved_settings_release_no_commit_before_the_config_key_is_applied(
    outcome: Message, value: str
) -> None:
    """SYNC-02: the saved copy may predate strict mode."""
    harness = restarted_without_standbys("{}")
    assert sets(harness) is None
    assert sets(harness.receive(outcome)) == value


def test_saved_settings_apply_if_there_is_no_config_key() -> None:
    assert sets(restarted_without_standbys(None)) == ""


@pytest.mark.parametrize(
    ("leader", "sync", "at"),
    [
        (None, key("pg3", leader="pg2", at=9), 200.0),
        ("pg2", key("pg3", leader="pg2", at=9), 105.0),  # an early takeover
        ("pg1", key("pg3", leader="pg2", at=9), 200.0),
        (None, None, 200.0),
        ("pg2", None, 105.0),
    ],
)
def test_resumed_leader_does_not_claim_the_sync_key(leader, sync, at) -> None:
    """SYNC-26: the snapshot can arrive before the loss of the lease is reported."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    seen = cluster_observed(*MEMBERS, leader=leader, sync=sync)
    assert writes(harness.receive(seen, at=at)) is None


@pytest.mark.parametrize("mode", ["on", "quorum"])
@pytest.mark.parametrize("state", ["starting", "restarting"])
def test_streaming_member_is_not_chosen_until_it_has_started(
    mode: str, state: str
) -> None:
    """SYNC-01: it streams before it is consistent, and cannot be promoted until then."""
    harness = leading(sync=key(), settings=configured(synchronous_mode=mode)).receive(
        cluster_observed("pg1", member("pg2", state=state), sync=key())
    )
    for _ in range(3):
        harness = harness.receive(streams("pg2"))
        assert changes(harness) == ()
    assert changes(harness.receive(cluster_observed("pg1", "pg2", sync=key())))


def test_starting_member_stays_synchronous_until_another_can_replace_it() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(
        cluster_observed("pg1", member("pg2", state="starting"), "pg3", sync=key("pg2"))
    )
    assert changes(harness) == ()
    assert sets(harness.receive(streams("pg2", "pg3", value="pg2"))) == "2 (pg2,pg3)"
