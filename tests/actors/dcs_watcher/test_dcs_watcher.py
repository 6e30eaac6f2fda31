"""The DCS watcher: the member key, the leader's keys, and change notifications."""

import json
from dataclasses import replace
from typing import Any

import pytest
from pydantic import TypeAdapter

from regnal.actors.dcs_watcher.actor import DCS_WATCHER
from regnal.actors.dcs_watcher.state import DcsWatcher
from regnal.journal.hlc import parse_hlc
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import (
    FailsafeMember,
    HistoryLine,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
    SyncState,
)
from regnal.messages.daemon import JournalKept, ShutdownCompleted, ShutdownRequested
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_changes import (
    ConfigurationKeyChanged,
    LeaderElected,
    LeaderHangChanged,
    LeaderLost,
    MemberJoined,
    MemberLeft,
    OwnMemberChanged,
    StoreBack,
    StoreLost,
)
from regnal.messages.dcs_commands import (
    ConfirmInitialize,
    TakeInitialize,
    TouchMember,
    WriteConfig,
    WriteFailsafe,
    WriteHistory,
    WriteSync,
)
from regnal.messages.lease import AcquireLeader, LeaderReleased
from regnal.messages.operations import (
    DemotePostgres,
    IntentFailed,
    IntentFulfilled,
    LeaveAnnounced,
    RestartInPlace,
)
from regnal.messages.postgres import (
    CheckpointDone,
    ControlData,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.requests import ScheduledRestartChanged
from regnal.messages.settings import PROTOCOL
from regnal.messages.slots import LogicalSlotsJudged, SlotReadiness
from regnal.messages.takeover import TakeoversJudged
from tests.actors.builders import (
    HEARTBEAT,
    SYSTEM,
    WALL,
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    standby,
    start_actor,
    successor_of,
    tags,
    term,
)
from tests.actors.incidents.scenarios import exited

LEADER = start_actor(
    DCS_WATCHER,
    configured(),
    cluster_observed("pg1", "pg2"),
    primary(),
    phase("primary"),
    acquired(),
)
STANDBY = start_actor(
    DCS_WATCHER, configured("pg2"), standby(), phase("standby"), name="pg2"
)
PROMOTED = PostgresPromoted(
    timeline=3,
    lsn=5000,
    history=(
        HistoryLine(timeline=1, lsn=100, reason="first"),
        HistoryLine(timeline=2, lsn=5000, reason="no recovery target specified"),
    ),
)


def shown(harness: ActorHarness[DcsWatcher]) -> dict[str, Any]:
    """Return the member key written by the last step, without its `hlc` field."""
    (touch,) = harness.of(TouchMember)
    content: dict[str, Any] = json.loads(touch.document)
    del content["hlc"]
    return content


def test_member_key_of_primary_has_expected_fields() -> None:
    """Covers docs/wire-contract.md 2.1, 13."""
    harness = LEADER.receive(HEARTBEAT, primary(write_lsn=83886408, timeline=3))
    assert shown(harness) == {
        "conn_url": "postgres://pg1:5432/postgres",
        "api_url": "http://pg1:8008/patroni",
        "state": "running",
        "role": "primary",
        "version": "4.1.5",
        "protocol": PROTOCOL,
        "xlog_location": 83886408,
        "timeline": 3,
    }


def test_the_key_of_a_standby_has_both_positions() -> None:
    harness = start_actor(
        DCS_WATCHER,
        configured("pg2", tags=tags(clonefrom=True, document='{"clonefrom":true}')),
        standby(),
        name="pg2",
    )
    assert shown(harness) == {
        "conn_url": "postgres://pg2:5432/postgres",
        "api_url": "http://pg2:8008/patroni",
        "state": "running",
        "role": "replica",
        "version": "4.1.5",
        "protocol": PROTOCOL,
        "tags": {"clonefrom": True},
        "xlog_location": 900,
        "receive_lsn": 900,
        "replay_lsn": 890,
        "replication_state": "streaming",
        "timeline": 1,
    }


def test_member_key_is_compact_json_with_ttl() -> None:
    harness = LEADER.receive(HEARTBEAT, primary(write_lsn=2000), at=110.0)
    (touch,) = harness.of(TouchMember)
    assert " " not in touch.document
    assert (touch.member, touch.ttl, touch.deadline) == ("pg1", 30, 120.0)


def test_idle_cycle_only_refreshes_unchanged_member_key() -> None:
    first = LEADER.receive(HEARTBEAT, primary())
    second = first.receive(HEARTBEAT, primary(), at=110.0)
    third = second.receive(HEARTBEAT, primary(), at=120.0)
    assert len(third.emitted) == 1
    assert third.of(TouchMember)[0].document == second.of(TouchMember)[0].document
    assert not third.step.facts
    assert replace(third.state, touched_at=None) == replace(
        second.state, touched_at=None
    )


def test_hlc_is_updated_only_with_another_change() -> None:
    """An idle member must not write only because its clock advances."""
    before = LEADER.receive(HEARTBEAT, primary(write_lsn=1001), at=110.0)
    (touch,) = before.of(TouchMember)
    assert parse_hlc(json.loads(touch.document)["hlc"]).wall_us == WALL + 100_000_000
    (touch,) = before.receive(primary(timeline=2), at=113.0).of(TouchMember)
    stamp = parse_hlc(json.loads(touch.document)["hlc"])
    assert stamp.wall_us == WALL + 113_000_000
    assert stamp.member == "pg1"


def test_journal_head_is_published_when_reported() -> None:
    """An idle member publishes it too, with an updated `hlc`."""
    harness = LEADER.receive(JournalKept(head="812:8a1f"), at=113.0)
    (touch,) = harness.of(TouchMember)
    document = json.loads(touch.document)
    assert document["journal_head"] == "812:8a1f"
    assert parse_hlc(document["hlc"]).wall_us == WALL + 113_000_000
    assert harness.of(OwnMemberChanged) == (), (
        "a new journal head must not restart a pooler"
    )

    (later,) = harness.receive(HEARTBEAT, primary(), at=120.0).of(TouchMember)
    assert later.document == touch.document, "the next cycle must not change the key"


def test_journal_head_is_published_once_member_state_is_known() -> None:
    harness = start_actor(DCS_WATCHER, JournalKept(head="2:8a1f"))
    assert harness.emitted == ()
    (touch,) = harness.receive(configured(), primary()).of(TouchMember)
    assert json.loads(touch.document)["journal_head"] == "2:8a1f"


def test_member_change_is_emitted_except_for_wal_position() -> None:
    harness = LEADER.receive(primary(timeline=2))
    (changed,) = harness.of(OwnMemberChanged)
    assert "xlog_location" not in changed.document
    assert json.loads(changed.document)["timeline"] == 2
    assert (
        harness.receive(HEARTBEAT, primary(timeline=2, write_lsn=9), at=110.0).of(
            OwnMemberChanged
        )
        == ()
    )


def test_cycle_waits_for_postgres_observation() -> None:
    harness = LEADER.receive(HEARTBEAT, at=110.0)
    assert harness.emitted == ()
    assert shown(harness.receive(primary(write_lsn=7)))["xlog_location"] == 7


def test_wal_position_change_does_not_trigger_write() -> None:
    harness = LEADER.receive(HEARTBEAT, primary(), primary(write_lsn=2000))
    assert harness.emitted == ()


def test_nothing_is_written_before_settings_and_postgres_are_known() -> None:
    assert start_actor(DCS_WATCHER, standby(), HEARTBEAT, HEARTBEAT).all_emitted == ()
    assert (
        start_actor(DCS_WATCHER, configured(), HEARTBEAT, HEARTBEAT).all_emitted == ()
    )


def _has_fields(content: dict[str, Any], **expected: Any) -> bool:
    return all(content.get(key) == value for key, value in expected.items())


@pytest.mark.parametrize(
    ("when", "expected"),
    [
        pytest.param(configured(paused=True), {"pause": True}, id="PAUSE-04"),
        pytest.param(
            primary(pending_restart=True, pending_restart_reason='{"a":{}}'),
            {"pending_restart": True, "pending_restart_reason": {"a": {}}},
            id="pending restart",
        ),
        pytest.param(
            PostmasterExited(
                pid=1, exit_status=None, signal=9, expected=False, control=None
            ),
            {"state": "crashed", "role": "primary", "xlog_location": None},
            id="crash: the role stays primary while the lease is held",
        ),
        pytest.param(
            phase("stopping", "primary", "stopping", "demote_postgres"),
            {"state": "stopping"},
            id="stopping",
        ),
        pytest.param(
            ScheduledRestartChanged(document='{"schedule":"2030"}'),
            {"scheduled_restart": {"schedule": "2030"}},
            id="scheduled restart",
        ),
        pytest.param(
            configured(proxy_url="postgres://p", site="east"),
            {"proxy_url": "postgres://p", "site": "east"},
            id="P-CFG-06",
        ),
    ],
)
def test_important_changes_are_written_immediately(
    when: Message, expected: dict[str, Any]
) -> None:
    assert _has_fields(shown(LEADER.receive(when)), **expected)


@pytest.mark.parametrize("text", ["", "[]", "{", "null"])
def test_malformed_embedded_document_is_omitted(text: str) -> None:
    harness = LEADER.receive(
        ScheduledRestartChanged(document=text),
        primary(pending_restart=True, pending_restart_reason=text),
    )
    content = shown(harness)
    assert "pending_restart_reason" not in content
    assert "scheduled_restart" not in content


def test_demotion_is_published_when_postgres_stops() -> None:
    demote = DemotePostgres(mode="graceful", reason=because("SHUTDOWN"))
    decided = LEADER.receive(demote)
    assert decided.emitted == ()
    stopping = decided.receive(
        phase("stopping", "primary", "stopping", "demote_postgres")
    )
    assert _has_fields(shown(stopping), role="demoted", state="stopping")
    started = stopping.receive(
        phase("stopped", "stopping", "stopped", "demote_postgres"),
        LeaderReleased(member="pg1"),
        phase("starting", "stopped", "starting", "follow_leader"),
        PostgresStarted(role="standby", postmaster_pid=7),
        phase("standby", "starting"),
    )
    roles = [
        json.loads(touch.document)["role"]
        for touch in started.all_emitted
        if isinstance(touch, TouchMember)
    ]
    assert roles[-1] == "replica"
    assert roles.count("demoted") >= 2


def test_a_demotion_that_is_refused_leaves_a_primary() -> None:
    harness = LEADER.receive(
        DemotePostgres(mode="graceful", reason=because("SHUTDOWN")),
        IntentFailed(intent="demote_postgres", reason=because("SHUTDOWN")),
    ).receive(HEARTBEAT, primary(), at=110.0)
    assert shown(harness)["role"] == "primary"


def test_the_roles_of_a_new_member() -> None:
    """Covers docs/wire-contract.md 1.2."""
    empty = standby(
        process="absent", data_directory="empty", in_recovery=None, receiver=None
    )
    harness = start_actor(DCS_WATCHER, configured("pg2"), empty, name="pg2")
    assert _has_fields(
        shown(harness), role="uninitialized", state="stopped", timeline=None
    )
    harness = harness.receive(phase("cloning", "absent", "creating replica"))
    assert _has_fields(shown(harness), role="uninitialized", state="creating replica")
    harness = harness.receive(PostgresCloned(method="basebackup"))
    harness = harness.receive(phase("starting", "cloning", "starting"))
    assert _has_fields(shown(harness), role="replica", state="starting")
    harness = harness.receive(phase("standby", "starting"), standby())
    assert _has_fields(shown(harness), role="replica", state="running")


def test_a_stopped_former_primary_is_demoted() -> None:
    control = ControlData(
        system_identifier=SYSTEM,
        state="shut down",
        timeline=1,
        checkpoint_lsn=1,
        redo_lsn=1,
        wal_log_hints=False,
        checksums=True,
    )
    stopped = primary(process="absent", in_recovery=None, control=control)
    harness = start_actor(
        DCS_WATCHER, configured(), stopped, phase("stopped", state="stopped")
    )
    assert _has_fields(
        shown(harness), role="demoted", state="stopped", xlog_location=None
    )


def test_the_lock_holder_of_a_standby_cluster_is_standby_leader() -> None:
    harness = start_actor(
        DCS_WATCHER,
        configured(standby_cluster={"host": "far"}),
        standby(),
        phase("standby"),
        acquired(),
    )
    assert shown(harness)["role"] == "standby_leader"


def test_a_promotion_is_shown_until_its_checkpoint_is_done() -> None:
    promoting = STANDBY.receive(phase("promoting", "standby"))
    assert shown(promoting)["role"] == "promoted"
    promoted = promoting.receive(PROMOTED)
    assert _has_fields(
        shown(promoted),
        role="primary",
        timeline=3,
        xlog_location=5000,
        checkpoint_after_promote=False,
        replication_state=None,
    )
    earlier = promoted.receive(CheckpointDone(timeline=2, took=0.1))
    assert earlier.emitted == ()
    done = earlier.receive(CheckpointDone(timeline=3, took=0.1))
    assert "checkpoint_after_promote" not in shown(done)


def test_an_observation_from_before_the_promotion_undoes_nothing() -> None:
    harness = STANDBY.receive(phase("promoting", "standby"), PROMOTED)
    harness = harness.receive(standby(), at=110.0)
    assert _has_fields(shown(harness), role="primary", timeline=3)


@pytest.mark.parametrize(("names", "delay"), [("pg3", 0.1), (PLACEHOLDER, 0.6)])
def test_history_is_postponed_while_the_first_commits_wait(
    names: str, delay: float
) -> None:
    promoted = STANDBY.receive(
        cluster_observed("pg2", leader="pg2"),
        acquired(name="pg2"),
        standby(synchronous_standby_names=PLACEHOLDER),
        phase("promoting", "standby"),
        at=110.0,
    ).receive(PROMOTED, at=110.0)
    assert promoted.of(WriteHistory) == ()
    observed = primary(timeline=3, synchronous_standby_names=names)
    assert promoted.receive(observed, at=110.0 + delay).of(WriteHistory)


def test_leaving_synchronous_standby_publishes_nosync() -> None:
    given = start_actor(
        DCS_WATCHER,
        configured("pg2", synchronous_mode="on"),
        standby(),
        phase("standby"),
        name="pg2",
    )
    harness = given.receive(ShutdownRequested(signal=15))
    assert shown(harness)["tags"] == {"nosync": True, "sync_priority": 0}
    restart = RestartInPlace(timeout=10, request=None, reason=because("SHUTDOWN"))
    harness = given.receive(restart)
    assert shown(harness)["tags"] == {"nosync": True, "sync_priority": 0}
    harness = harness.receive(IntentFulfilled(intent="restart_in_place"))
    assert "tags" not in shown(harness)
    harness = harness.receive(LeaveAnnounced())
    assert shown(harness)["tags"] == {"nosync": True, "sync_priority": 0}
    harness = harness.receive(IntentFulfilled(intent="reinitialize_member"))
    assert "tags" not in shown(harness)


def test_promotion_cancels_announced_leave() -> None:
    harness = STANDBY.receive(LeaveAnnounced(), phase("promoting", "standby"), PROMOTED)
    assert not harness.state.asks_to_be_replaced


def test_last_published_state_is_stopped() -> None:
    harness = STANDBY.receive(
        ShutdownRequested(signal=15), phase("stopped", "stopping", "stopped")
    )
    assert shown(harness)["state"] == "stopped"
    assert harness.receive(ShutdownCompleted(), HEARTBEAT, HEARTBEAT).emitted == ()


def test_shutdown_while_paused_changes_no_key() -> None:
    harness = start_actor(
        DCS_WATCHER, configured(paused=True), primary(), phase("primary"), acquired()
    )
    before = len(harness.all_emitted)
    harness = harness.receive(
        ShutdownRequested(signal=15), ShutdownCompleted(), HEARTBEAT, HEARTBEAT
    )
    assert len(harness.all_emitted) == before


def test_a_key_that_vanished_is_written_again_at_once() -> None:
    harness = LEADER.receive(cluster_observed("pg2"))
    assert len(harness.of(TouchMember)) == 1
    assert harness.receive(cluster_observed("pg2", "pg3")).of(TouchMember) == ()
    assert len(harness.receive(HEARTBEAT, primary(), at=110.0).of(TouchMember)) == 1


def test_member_key_is_refreshed_when_dcs_recovers() -> None:
    harness = LEADER.receive(StoreUnreachable(error="no route", unanswered_for=1.0))
    assert harness.emitted == (StoreLost(error="no route"),)
    assert (
        harness.receive(StoreUnreachable(error="still", unanswered_for=2.0)).emitted
        == ()
    )
    back = harness.receive(StoreAnswered(), at=107.5)
    assert back.of(StoreBack) == (StoreBack(away_for=7.5),)
    assert len(back.of(TouchMember)) == 1
    assert back.receive(StoreAnswered()).of(StoreBack) == ()


# History.


def test_a_promotion_writes_the_history_with_time_and_name() -> None:
    stored = (
        HistoryLine(timeline=1, lsn=100, reason="x", at="2020-01-01", leader="pg9"),
    )
    harness = STANDBY.receive(
        cluster_observed("pg2", leader="pg2", history=stored),
        acquired(name="pg2"),
        phase("promoting", "standby"),
    ).receive(PROMOTED, at=200.5)
    (write,) = harness.of(WriteHistory)
    assert write.lines == (
        HistoryLine(timeline=1, lsn=100, reason="first", at="2020-01-01", leader="pg9"),
        HistoryLine(
            timeline=2,
            lsn=5000,
            reason="no recovery target specified",
            at="2030-03-17T17:50:00.500000+00:00",
            leader="pg2",
        ),
    )
    assert write.deadline == 210.5
    shown = cluster_observed("pg2", leader="pg2", history=write.lines)
    harness = harness.receive(KeyWritten(key="history", revision=2), shown, HEARTBEAT)
    assert harness.of(WriteHistory) == ()


def test_unconfirmed_history_write_is_retried_in_next_cycle() -> None:
    harness = LEADER.receive(PROMOTED)
    assert len(harness.of(WriteHistory)) == 1
    harness = harness.receive(KeyUnconfirmed(key="history", error="timeout"))
    assert harness.emitted == ()
    assert len(harness.receive(HEARTBEAT).of(WriteHistory)) == 1


def test_second_promotion_in_one_cycle_is_written_immediately() -> None:
    harness = LEADER.receive(PROMOTED, KeyWritten(key="history", revision=2))
    assert len(harness.receive(PROMOTED).of(WriteHistory)) == 1


def test_unwritten_history_is_discarded_when_term_ends() -> None:
    """ELEC-23: it would overwrite the longer history of an intermediate leader."""
    harness = LEADER.receive(PROMOTED, KeyUnconfirmed(key="history", error="timeout"))
    later = HistoryLine(timeline=3, lsn=9000, reason="x", leader="pg2")
    longer = (*PROMOTED.history, later)
    harness = harness.receive(
        LeaderReleased(member="pg1"),
        cluster_observed("pg1", "pg2", leader="pg2", history=longer),
        HEARTBEAT,
        cluster_observed("pg1", "pg2", leader="pg1", history=longer),
    )
    request = AcquireLeader(member="pg1", ttl=30, deadline=110.0)
    assert harness.receive(request, acquired()).of(WriteHistory) == ()


def test_the_history_is_cut_to_its_newest_lines() -> None:
    harness = LEADER.receive(configured(max_timelines_history=1), PROMOTED)
    assert [line.timeline for line in harness.of(WriteHistory)[0].lines] == [2]


def test_a_wiped_history_is_written_again_by_the_lock_holder_alone() -> None:
    stored = (HistoryLine(timeline=1, lsn=100, reason="x"),)
    harness = LEADER.receive(
        primary(timeline=2), cluster_observed("pg1", history=stored)
    )
    assert (
        harness.receive(cluster_observed("pg1", history=None)).of(WriteHistory)[0].lines
        == stored
    )
    released = harness.receive(LeaderReleased(member="pg1"))
    assert (
        released.receive(cluster_observed("pg1", history=None)).of(WriteHistory) == ()
    )


def test_history_overwritten_by_former_leader_is_restored() -> None:
    own_history = PROMOTED.history
    harness = LEADER.receive(
        primary(timeline=3), cluster_observed("pg1", history=own_history)
    )
    (write,) = harness.receive(cluster_observed("pg1", history=own_history[:1])).of(
        WriteHistory
    )
    assert write.lines == own_history


def test_timeline_one_has_no_history() -> None:
    """Covers docs/wire-contract.md 2.4."""
    stored = (HistoryLine(timeline=4, lsn=100, reason="an earlier cluster"),)
    harness = LEADER.receive(cluster_observed("pg1", history=stored))
    assert harness.of(WriteHistory)[0].lines == ()
    # A view that is older than our write changes nothing before the next beat.
    harness = harness.receive(
        KeyWritten(key="history", revision=3), cluster_observed("pg1", history=stored)
    )
    assert harness.of(WriteHistory) == ()


# Keys that must always exist.


def test_a_lost_configuration_is_written_again() -> None:
    harness = LEADER.receive(
        cluster_observed("pg1", config='{"pause":true}'),
        cluster_observed("pg1", config=None),
    )
    (write,) = harness.of(WriteConfig)
    assert (write.document, write.if_revision) == ('{"pause":true}', "absent")
    assert (
        harness.receive(cluster_observed("pg1", "pg2", config=None)).of(WriteConfig)
        == ()
    )
    refused = harness.receive(KeyRefused(key="config"))
    assert refused.receive(HEARTBEAT).of(WriteConfig) == (
        write.model_copy(update={"deadline": 110.0}),
    )


def test_current_configuration_is_restored_to_wiped_dcs() -> None:
    """CFG-17, ELEC-21: whether the loss of the lease or of the key is seen first."""
    given = LEADER.receive(cluster_observed("pg1", config='{"ttl":20}'))
    wiped = cluster_observed(leader=None, config=None, initialize=None)
    harness = given.receive(wiped)
    assert harness.of(WriteConfig)[0].document == '{"ttl":20}'
    assert harness.of(TakeInitialize) == ()
    harness = given.receive(LeaderReleased(member="pg1"), wiped)
    assert harness.of(WriteConfig)[0].document == '{"ttl":20}'


def test_adopted_server_writes_bootstrap_configuration() -> None:
    """BOOT-25: without the key, the cluster cannot be paused or reconfigured."""
    given = start_actor(
        DCS_WATCHER, configured(bootstrap_config='{"ttl":25}'), primary(), acquired()
    )
    harness = given.receive(cluster_observed("pg1", config=None))
    assert harness.of(WriteConfig) == ()  # a new cluster is about to write it
    (write,) = harness.receive(HEARTBEAT).of(WriteConfig)
    assert (write.document, write.if_revision) == ('{"ttl":25}', "absent")


def test_the_history_does_not_wait_for_the_configuration() -> None:
    """BOOT-26: applies to a server that existed before the cluster."""
    given = start_actor(DCS_WATCHER, configured(), primary(), acquired())
    harness = given.receive(cluster_observed("pg1", config=None), PROMOTED)
    (write,) = harness.of(WriteHistory)
    assert [line.timeline for line in write.lines] == [1, 2]


def test_only_leader_restores_config_and_initialize_keys() -> None:
    harness = STANDBY.receive(
        cluster_observed("pg1", "pg2"),
        cluster_observed("pg2", leader=None, config=None, initialize=None),
    )
    assert harness.of(WriteConfig) == ()
    assert harness.of(TakeInitialize) == ()


def test_the_primary_that_holds_the_lock_restores_initialize() -> None:
    harness = LEADER.receive(cluster_observed("pg1", initialize=None))
    assert harness.of(TakeInitialize)[0].system_identifier == SYSTEM
    # Another member started a bootstrap after the DCS lost the cluster's keys.
    started = LEADER.receive(cluster_observed("pg1", initialize="")).of(
        ConfirmInitialize
    )
    assert [key.system_identifier for key in started] == [SYSTEM]  # KNOW-05


def test_the_failsafe_key_names_every_member() -> None:
    harness = LEADER.receive(configured(failsafe_mode=True))
    (write,) = harness.of(WriteFailsafe)
    assert write.members == (
        FailsafeMember(name="pg1", api_url="http://pg1:8008/patroni"),
        FailsafeMember(name="pg2", api_url="http://pg2:8008/patroni"),
    )
    assert harness.receive(HEARTBEAT).of(WriteFailsafe) == ()
    harness = harness.receive(
        KeyWritten(key="failsafe", revision=1), cluster_observed("pg1", "pg2")
    )
    assert harness.of(WriteFailsafe) == ()
    harness = harness.receive(
        cluster_observed("pg1", "pg2", member("pg3", api_url=None), "pg4")
    )
    assert [m.name for m in harness.of(WriteFailsafe)[0].members] == [
        "pg1",
        "pg2",
        "pg4",
    ]


# Change notifications.


def test_first_cluster_view_emits_no_change() -> None:
    assert start_actor(DCS_WATCHER, cluster_observed("pg1", "pg2")).emitted == ()


@pytest.mark.parametrize(
    ("when", "then"),
    [
        pytest.param(
            cluster_observed("pg1", "pg2", leader=None), (LeaderLost(previous="pg1"),)
        ),
        pytest.param(
            cluster_observed("pg1", "pg2", leader="pg2"),
            (LeaderElected(member="pg2", previous="pg1"),),
        ),
        pytest.param(
            cluster_observed("pg1", "pg2", "pg3"), (MemberJoined(member="pg3"),)
        ),
        pytest.param(cluster_observed("pg1"), (MemberLeft(member="pg2"),)),
        pytest.param(
            cluster_observed("pg1", "pg2", config="{}x"),
            (ConfigurationKeyChanged(removed=False),),
        ),
        pytest.param(
            cluster_observed("pg1", "pg2", config=None),
            (ConfigurationKeyChanged(removed=True),),
        ),
        pytest.param(cluster_observed("pg1", member("pg2", state="stopped")), ()),
    ],
)
def test_each_change_is_emitted_once(when: Message, then: tuple[Message, ...]) -> None:
    given = start_actor(DCS_WATCHER, cluster_observed("pg1", "pg2"))
    harness = given.receive(when)
    assert harness.emitted == then
    assert harness.receive(when).emitted == ()


def test_leader_elected_names_previous_leader_after_gap() -> None:
    harness = start_actor(
        DCS_WATCHER, cluster_observed("pg1"), cluster_observed("pg1", leader=None)
    )
    harness = harness.receive(cluster_observed("pg1", leader="pg2"))
    assert harness.emitted == (LeaderElected(member="pg2", previous="pg1"),)


def test_the_state_can_be_written_and_read() -> None:
    harness = LEADER.receive(PROMOTED, configured(failsafe_mode=True))
    adapter = TypeAdapter(DcsWatcher)
    assert adapter.validate_json(adapter.dump_json(harness.state)) == harness.state


def test_member_key_reports_current_problem() -> None:
    """RWD-16, ELEC-07, WAIT-13: until the intent is fulfilled or a leader exists."""

    def problem(harness: ActorHarness[DcsWatcher]) -> object:
        return json.loads(harness.of(TouchMember)[0].document).get("trouble")

    lost = because("DIVERGED", timeline=1, lsn=0x3000060)
    harness = STANDBY.receive(IntentFailed(intent="follow_leader", reason=lost))
    assert problem(harness) == str(lost)
    assert "0/3000060" in str(lost)
    assert problem(harness.receive(IntentFulfilled(intent="follow_leader"))) is None
    lags = because("CANDIDATE_LAG", member="pg2", lag=9, limit=5)
    harness = STANDBY.receive(CandidacyJudged(reason=lags))
    assert problem(harness) == (
        "cannot become the leader: pg2 is 9 bytes behind, and the limit is 5; start the members "
        "that are down, which have more WAL"
    )
    assert problem(harness.receive(CandidacyJudged(reason=None))) is None
    full = because("DISK_FULL", directory="/pgdata")
    harness = LEADER.receive(primary(full_disk="/pgdata"))
    assert problem(harness) == str(full)


def test_primary_key_reports_overridden_standby_names_until_they_take_effect() -> None:
    error = str(because("STANDBY_NAMES_OVERRIDDEN"))
    harness = LEADER.receive(SynchronousStandbysRefused(value="pg2", error=error))
    assert shown(harness)["trouble"].endswith(error)
    for remedy in (
        primary(synchronous_standby_names="pg2"),
        SynchronousStandbysSet(value="pg3", lsn=1),
    ):
        assert "trouble" not in shown(harness.receive(remedy))


@pytest.mark.parametrize(
    ("observed_as", "reason"),
    [
        (BackupsObserved(), because("NO_BACKUP")),
        (BackupsObserved(error="so"), because("BACKUPS_UNKNOWN", error="so")),
        (
            BackupsObserved(newest="then", age=60, lacks_wal_after="0A"),
            because("WAL_MISSING", file="0A"),
        ),
        (
            BackupsObserved(newest="then", age=3601),
            because("BACKUP_TOO_OLD", ended="then"),
        ),
    ],
)
def test_primary_key_reports_backup_problems(
    observed_as: BackupsObserved, reason: Reason
) -> None:
    """BACK-05: standbys do not report them."""
    with_max_age = configured(backup_max_age=3600)
    healthy = BackupsObserved(newest="then", age=60)
    assert LEADER.receive(with_max_age, healthy).of(TouchMember) == ()
    harness = LEADER.receive(with_max_age, observed_as)
    assert shown(harness)["trouble"] == str(reason)
    assert "trouble" not in shown(harness.receive(BackupsNotWatched()))
    assert STANDBY.receive(with_max_age, observed_as).of(TouchMember) == ()


def test_primary_key_reports_archiving_failure() -> None:
    harness = LEADER.receive(primary(unarchived="0A"))
    assert shown(harness)["trouble"] == str(because("ARCHIVING_FAILS", file="0A"))


def test_member_key_lists_logical_slots_at_risk() -> None:
    judged = LogicalSlotsJudged(
        slots=(
            SlotReadiness(name="cdc", reason=because("SLOT_TO_BE_COPIED")),
            SlotReadiness(name="well", reason=None),
        )
    )
    harness = STANDBY.receive(judged)
    assert shown(harness)["slots_at_risk"] == {"cdc": "it has not been copied yet"}
    harness = harness.receive(LogicalSlotsJudged(slots=()))
    assert "slots_at_risk" not in shown(harness)


def test_member_key_reports_why_primary_steps_down() -> None:
    """KNOW-11: immediately, because there may be no time for a later write."""
    harness = LEADER.receive(ShutdownRequested(signal=15))
    assert shown(harness)["last_words"] == {"code": "DAEMON_STOPS"}


def test_reason_for_an_exit_is_withdrawn_when_a_running_server_is_adopted() -> None:
    harness = LEADER.receive(exited())
    assert "last_words" in shown(harness)
    assert "last_words" not in shown(harness.receive(phase("primary"), primary()))


def test_leader_key_reports_why_early_takeover_is_unavailable() -> None:
    """TAKE-10: only on the leader, and only while the reason applies."""
    peer = because("TAKEOVER_PEER", member="pg3")
    with_takeover = configured(synchronous_mode="quorum", takeover_after=2.0)
    harness = LEADER.receive(with_takeover, TakeoversJudged(after=2.0, reason=peer))
    assert (
        shown(harness)["no_takeover"]
        == "the synchronous standby pg3 does not run Regnal"
    )
    harness = harness.receive(TakeoversJudged(after=2.0, reason=None))
    assert "no_takeover" not in shown(harness)
    harness = harness.receive(configured(no_takeover="it needs fencing.guard: on"))
    assert shown(harness)["no_takeover"] == "it needs fencing.guard: on"
    harness = STANDBY.receive(with_takeover, TakeoversJudged(after=2.0, reason=peer))
    assert harness.of(TouchMember) == ()


def test_member_key_reports_invalid_data_directory() -> None:
    """BOOT-22: the administrator must request a reinitialization."""
    invalid = PostgresObserved(
        status=PostgresStatus(process="absent", data_directory="invalid")
    )
    harness = STANDBY.receive(phase("absent"), invalid)
    assert "reinitialize this member" in shown(harness)["trouble"]


def test_hang_of_the_leader_is_recorded_when_it_begins_and_ends() -> None:
    healthy = cluster_observed("pg1", "pg2", leader="pg2")
    hung = cluster_observed(
        "pg1",
        member("pg2", trouble="it hangs", trouble_code="CLIENTS_WAIT"),
        leader="pg2",
    )
    harness = start_actor(DCS_WATCHER, healthy).receive(hung)
    assert harness.emitted == (LeaderHangChanged(is_hanging=True),)
    assert harness.receive(healthy).emitted == (LeaderHangChanged(is_hanging=False),)


@pytest.mark.parametrize(
    ("timeline", "is_restored"), [(2, False), (3, True), (4, False)]
)
def test_saved_history_is_restored_only_for_the_primarys_timeline(
    timeline, is_restored
):
    """ELEC-21: otherwise it is that of a removed cluster, or lacks a promotion."""
    saved = ClusterRecalled(view=cluster_observed(history=PROMOTED.history).view)

    harness = LEADER.receive(saved, primary(timeline=timeline))

    written = [one.lines for one in harness.of(WriteHistory)]
    assert written == [PROMOTED.history] * is_restored


def test_promotion_is_written_after_a_correction_that_was_in_flight() -> None:
    """ELEC-23: the monitor can report the primary before the promotion is complete."""
    older = tuple(line.model_copy(update={"lsn": 7}) for line in PROMOTED.history)
    saved = ClusterRecalled(view=cluster_observed(history=older).view)
    correcting = LEADER.receive(saved, primary(timeline=3))
    assert correcting.of(WriteHistory)

    harness = correcting.receive(
        PROMOTED,
        KeyWritten(key="history", revision=9),
        cluster_observed("pg1", leader="pg1", history=older),
        HEARTBEAT,
    )

    (write,) = harness.of(WriteHistory)
    assert [line.lsn for line in write.lines] == [100, 5000]


def test_rejection_by_the_dcs_is_published_with_a_code_while_it_lasts():
    written = KeyWritten(key="member", revision=None)
    rejected = written.model_copy(update={"warning": "no service"})
    harness = LEADER.receive(configured(protocol=PROTOCOL), rejected)
    document = shown(harness)
    assert (document["trouble"], document["trouble_code"]) == (
        "no service",
        "DCS_REJECTION",
    )
    assert "trouble" not in shown(harness.receive(written))


@pytest.mark.parametrize(("leader", "writes"), [("pg2", 0), (None, 1)])
def test_later_term_is_not_written_over_another_leader(leader, writes) -> None:
    """KNOW-06: it may lead a cluster that has lost nothing."""
    earlier = term("pg1")
    later = successor_of(earlier, "pg1")

    def snapshot(record, leader):
        sync = SyncState(leader=None, standbys=(), quorum=0, revision=1, term=record)
        members = (member(name, protocol=PROTOCOL) for name in ("pg1", "pg2"))
        return cluster_observed(*members, leader=leader, sync=sync)

    given = start_actor(
        DCS_WATCHER, configured(protocol=PROTOCOL), primary(), snapshot(later, None)
    )
    harness = given.receive(snapshot(earlier, leader))
    assert harness.state.standing == "rolled_back"
    assert len(harness.of(WriteSync)) == writes
