"""The member status in the REST API, and when it is published (docs/wire-contract.md 4.3)."""

import json
from typing import Any

import pytest
from pydantic import TypeAdapter

from regnal.actors.dcs_watcher.member_document import build_member_content
from regnal.actors.rest.actor import REST
from regnal.actors.rest.state import RestState
from regnal.actors.rest.status import status_document
from regnal.bridges.http.status_document import parse_status
from regnal.messages.availability import LoginChecked
from regnal.messages.backups import BackupsObserved
from regnal.messages.base import Message
from regnal.messages.cluster import (
    FailsafeMember,
    KeyWritten,
    LeaderStatus,
    StoreAnswered,
    StoreUnreachable,
    SyncState,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.fencing import (
    DisableWatchdog,
    FencingJudged,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.messages.lease import (
    LeaderHandedOver,
    LeaderReleased,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.operations import DemotePostgres, IntentFailed
from regnal.messages.postgres import PostgresPromoted, PostmasterExited, WalReceiver
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from regnal.messages.reasons import because
from regnal.messages.status import PublishStatus, TagText, WithdrawPrimary
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    SYSTEM,
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    renewed,
    sender,
    standby,
    start_actor,
    tags,
)
from tests.actors.rest.requests import leader, replica, restart, snapshot, switchover

REASON = because("LEASE_GONE")
SWITCHOVER = because("SWITCHOVER", candidate="pg2")
DEMOTE = DemotePostgres(mode="immediate", reason=REASON)
HEARTBEAT_TIMER = SetTimer(name="heartbeat", at=110.0)
CRASH = PostmasterExited(
    pid=1, exit_status=None, signal=9, expected=False, control=None
)
AGREED = FailsafeAnswered(
    votes=(FailsafeVote(name="pg2", accepted=True),), asked_at=120.0
)


def document(harness: ActorHarness[RestState]) -> dict[str, Any]:
    shown: dict[str, Any] = json.loads(snapshot(harness).document)
    return shown


def metrics(harness: ActorHarness[RestState]) -> dict[str, Any]:
    values: dict[str, Any] = json.loads(snapshot(harness).metrics)
    return values


# The document.


def test_the_document_of_a_primary() -> None:
    harness = leader(
        primary(
            postmaster_started_at="2030-04-30T11:02:03.123456+00:00",
            write_lsn=83886408,
            timeline=3,
            senders=(sender("pg2", sync_state="sync", sync_priority=1),),
        )
    )
    assert document(harness) == {
        "state": "running",
        "postmaster_start_time": "2030-04-30 11:02:03.123456+00:00",
        "role": "primary",
        "server_version": 150018,
        "xlog": {"location": 83886408},
        "timeline": 3,
        "replication": [
            {
                "usename": "replicator",
                "application_name": "pg2",
                "client_addr": None,
                "state": "streaming",
                "sync_state": "sync",
                "sync_priority": 1,
            }
        ],
        "database_system_identifier": SYSTEM,
        "patroni": {"version": "4.1.5", "scope": "demo", "name": "pg1"},
    }


def test_the_document_of_a_replica() -> None:
    """REST-01, P-REST-03, P-REST-04; the names are those that the race reads."""
    harness = replica(
        standby(
            replayed_at="2030-04-30T12:00:00+00:00",
            pending_restart=True,
            pending_restart_reason='{"max_connections": {"old_value": "100"}}',
        ),
        tags=tags(document='{"clonefrom": true}'),
        paused=True,
    )
    shown = document(harness)
    assert shown["role"] == "replica"
    assert shown["xlog"] == {
        "received_location": 900,
        "replayed_location": 890,
        "replayed_timestamp": "2030-04-30 12:00:00.000000+00:00",
        "paused": False,
    }
    assert shown["replication_state"] == "streaming"
    assert shown["tags"] == {"clonefrom": True}
    assert shown["pause"] is True
    assert shown["pending_restart"] is True
    assert shown["pending_restart_reason"] == {"max_connections": {"old_value": "100"}}
    assert "replication" not in shown
    assert "cluster_unlocked" not in shown


def test_a_replica_from_the_archive() -> None:
    """P-REST-03, KNOW-01: it has replayed all its WAL, so its end of WAL is known."""
    harness = replica(standby(receiver=None, received_lsn=None))
    assert document(harness)["replication_state"] == "in archive recovery"
    assert document(harness)["xlog"]["received_location"] == 0
    assert document(harness)["wal_end"] == {
        "location": 890,
        "timeline": 1,
        "is_known": True,
    }


def test_unresponsive_server_shows_only_basic_status() -> None:
    """REST-01, REST-28: state, role and what is known of the cluster."""
    shown = document(leader(primary(process="unresponsive")))
    assert (shown["state"], shown["role"]) == ("unknown", "primary")
    assert not {"xlog", "server_version", "timeline"} & shown.keys()
    assert shown["patroni"]["name"] == "pg1"


@pytest.mark.parametrize(
    ("mode", "standbys", "key"),
    [
        ("on", ("pg2",), "sync_standby"),
        ("on", ("PG2",), "sync_standby"),
        ("quorum", ("pg2", "pg3"), "quorum_standby"),
        ("off", ("pg2",), None),
        ("on", ("pg3",), None),
    ],
)
def test_synchronous_standbys_are_shown(
    mode: str, standbys: tuple[str, ...], key: str | None
) -> None:
    sync = SyncState(leader="pg1", standbys=standbys, quorum=0, revision=1)
    harness = replica(
        seen=cluster_observed("pg1", "pg2", "pg3", sync=sync), synchronous_mode=mode
    )
    shown = {"sync_standby", "quorum_standby"} & document(harness).keys()
    assert shown == ({key} if key else set())
    assert snapshot(harness).is_synchronous is (key == "sync_standby")
    assert snapshot(harness).is_quorum is (key == "quorum_standby")
    assert metrics(harness)["patroni_sync_standby"] == int(key == "sync_standby")


@pytest.mark.parametrize(
    "reported",
    [
        pytest.param(
            start_actor(REST, configured(), primary()), id="no cluster view yet"
        ),
        pytest.param(leader(cluster_observed("pg1", leader=None)), id="no leader"),
        pytest.param(
            leader(StoreUnreachable(error="timeout", unanswered_for=11)),
            id="DCS unreachable",
        ),
    ],
)
def test_a_cluster_without_leader_is_unlocked(
    reported: ActorHarness[RestState],
) -> None:
    assert document(reported)["cluster_unlocked"] is True
    assert metrics(reported)["patroni_cluster_unlocked"] == 1


def test_fencing_that_does_not_work_is_shown() -> None:
    """REST-01, WDOG-04: the status shows a fencing failure, but not the failure of an
    optional watchdog.
    """
    reason = because("WATCHDOG_FAILED", error="no device")
    harness = leader(FencingJudged(verdict="failed", reason=reason))
    assert document(harness)["watchdog_failed"] is True
    works_again = harness.receive(FencingJudged(verdict="stands"))
    assert "watchdog_failed" not in document(works_again)
    optional = leader(WatchdogFailed(error="no device"), watchdog_mode="automatic")
    assert "watchdog_failed" not in document(optional)


def test_the_first_snapshot_has_all_metrics() -> None:
    values = metrics(start_actor(REST, configured(failsafe_mode=True)))
    assert values["patroni_version"] == "040105"
    assert values["patroni_postgres_running"] == 0
    assert values["patroni_failsafe_mode_enabled"] == 1


def test_metrics_of_a_primary_and_of_a_replica() -> None:
    listed = (FailsafeMember(name="pg1", api_url="http://pg1:8008/patroni"),)
    values = metrics(leader(cluster_observed("pg1", failsafe=listed)))
    assert values["patroni_primary"] == values["patroni_master"] == 1
    assert values["patroni_xlog_location"] == 1000
    assert "patroni_xlog_received_location" not in values
    assert values["patroni_failsafe_member"] == 1
    values = metrics(replica(standby(replayed_at="2030-03-17T17:46:40+00:00")))
    assert values["patroni_replica"] == values["patroni_postgres_streaming"] == 1
    assert values["patroni_xlog_received_location"] == 900
    assert values["patroni_xlog_replayed_timestamp"] == 1_900_000_000
    assert "patroni_xlog_location" not in values


@pytest.mark.parametrize(
    ("state", "number"), [("running", 5), ("creating replica", 4), ("crashed", 14)]
)
def test_states_have_numbers(state: str, number: int) -> None:
    """P-REST-21: the number that the metrics report for each PostgreSQL state never
    changes.
    """
    harness = replica(phase("standby", state=state))
    assert metrics(harness)["patroni_postgres_state"] == number


def test_tags_are_converted_to_strings() -> None:
    """REST-10: tag values other than strings are converted to lowercase text."""
    document = '{"zone": "A", "nosync": true, "n": 5}'
    harness = replica(tags=tags(document=document, noloadbalance=True))
    assert snapshot(harness).tags == (
        TagText(name="zone", value="A"),
        TagText(name="nosync", value="true"),
        TagText(name="n", value="5"),
    )
    assert snapshot(harness).noloadbalance


@pytest.mark.parametrize(
    ("stored", "upstream", "leader_lsn"), [(950, 900, 950), (850, 900, 900)]
)
def test_lag_counts_from_what_is_known_of_the_leader(
    stored: int, upstream: int, leader_lsn: int
) -> None:
    receiver = WalReceiver(
        status="streaming",
        sender_host="pg1",
        sender_port=5432,
        slot_name=None,
        latest_end_lsn=upstream,
    )
    harness = replica(
        cluster_observed("pg1", "pg2", status=LeaderStatus(optime=stored)),
        standby(receiver=receiver),
    )
    assert snapshot(harness).leader_lsn == leader_lsn


def test_leader_lsn_is_not_compared_with_stale_local_lsn() -> None:
    """REST-06: otherwise a standby that has all WAL would appear to lag for one HA loop
    cycle.
    """
    harness = replica(
        cluster_observed("pg1", "pg2", status=LeaderStatus(optime=900)), standby()
    )
    harness = harness.receive(
        cluster_observed("pg1", "pg2", status=LeaderStatus(optime=10**9))
    )
    assert snapshot(harness).leader_lsn == 900
    harness = harness.receive(standby(replayed_lsn=10**9))
    assert snapshot(harness).leader_lsn == 10**9


# Who is the primary, and until when.


def test_a_leader_is_shown_as_long_as_its_lease_lets_it_write() -> None:
    """Covers safety invariant 6."""
    harness = leader()
    assert snapshot(harness).leader_until == 125.0
    assert snapshot(harness).accepts_writes
    assert snapshot(harness.receive(renewed(140.0))).leader_until == 135.0


def test_a_leader_is_shown_until_it_must_step_down() -> None:
    """Invariant 6: a stuck member does not claim leadership beyond invariant 1. That is
    earlier with a hardware watchdog, and at lease expiry in pause or a standby cluster.
    """
    with_device = leader().receive(WatchdogActivated(timeout=25))
    assert snapshot(with_device.receive(renewed(140.0))).leader_until == 130.0
    without = with_device.receive(DisableWatchdog(), renewed(141.0))
    assert snapshot(without).leader_until == 136.0
    assert snapshot(leader(paused=True)).leader_until == 130.0


@pytest.mark.parametrize(
    "update",
    [
        pytest.param(DEMOTE, id="demoted"),
        pytest.param(LeaseRefused(action="renew", holder="pg2"), id="lock lost"),
        pytest.param(LeaderReleased(member="pg1"), id="released"),
        pytest.param(LeaderHandedOver(to="pg2"), id="handed over"),
        pytest.param(
            LeaseUnconfirmed(action="release", error="timeout"), id="lease released"
        ),
        pytest.param(CRASH, id="PostgreSQL crashed"),
        pytest.param(phase("stopping", "primary", "stopping"), id="it stops"),
        pytest.param(phase("upgrading", "stopped", "stopped"), id="pg_upgrade runs"),
    ],
)
def test_the_primary_is_withdrawn_at_once(update: Message) -> None:
    """Covers safety invariant 6."""
    harness = leader().receive(update)
    assert isinstance(harness.emitted[0], WithdrawPrimary)
    shown = snapshot(harness)
    assert not (shown.accepts_writes and shown.leader_until > 100.0)


@pytest.mark.parametrize(
    ("update", "intent"),
    [
        (DemotePostgres(mode="graceful", reason=SWITCHOVER), "demote_postgres"),
        (ShutdownRequested(signal=15), "stop_for_shutdown"),
    ],
)
def test_clients_are_served_during_the_checkpoint_of_a_planned_stop(
    update: Message, intent: str
) -> None:
    harness = leader().receive(update, phase("checkpointing", "primary", intent=intent))
    assert harness.state.serves_writes(100.0)
    assert WithdrawPrimary() not in harness.all_emitted
    harness = harness.receive(phase("stopping", "checkpointing", "stopping", intent))
    assert harness.emitted[0] == WithdrawPrimary()


def test_a_renewal_without_a_response_changes_nothing() -> None:
    """Invariant 6: the lease is valid until it expires; the server checks the clock."""
    harness = leader().receive(LeaseUnconfirmed(action="renew", error="timeout"))
    assert snapshot(harness).leader_until == 125.0
    assert not harness.of(WithdrawPrimary)


def test_the_lease_is_kept_while_demoting_but_not_shown() -> None:
    """REST-26: renewals continue during a graceful stop."""
    harness = leader(DEMOTE).receive(renewed(150.0))
    assert snapshot(harness).leader_until == 0


def test_a_demotion_that_failed_leaves_a_primary() -> None:
    harness = leader(DEMOTE).receive(
        IntentFailed(intent="demote_postgres", reason=REASON), renewed(150.0)
    )
    assert snapshot(harness).accepts_writes
    assert snapshot(harness).leader_until == 145.0


def test_the_role_stays_primary_until_it_has_stopped() -> None:
    """REST-25: monitors and callbacks see a consistent order."""
    harness = leader(
        DEMOTE, phase("stopping", "primary", "stopping", intent="demote_postgres")
    )
    assert document(harness)["state"] == "stopping"
    assert snapshot(harness).accepts_writes is False


def test_a_promotion_is_shown_in_the_same_step() -> None:
    """docs/internals.md, flow 3: a load balancer must not wait for the next poll of PostgreSQL."""
    harness = replica(acquired(130.0, "pg2"), phase("promoting", "standby")).receive()
    assert document(harness)["role"] == "promoted"
    assert not snapshot(harness).accepts_writes
    promoted = harness.receive(PostgresPromoted(timeline=2, lsn=1000, history=()))
    (published,) = promoted.of(PublishStatus)
    assert published.snapshot.accepts_writes
    assert published.snapshot.role == "primary"


def test_a_candidate_with_much_to_replay_serves_reads() -> None:
    """WAIT-02: it may take minutes until it is promoted."""
    harness = replica(acquired(130.0, "pg2"), phase("promoting", "standby"))
    behind = standby(replayed_lsn=0, received_lsn=1 << 30)
    assert document(harness.receive(behind))["role"] == "replica"
    through = standby(replayed_lsn=1 << 30, received_lsn=1 << 30)
    assert document(harness.receive(behind, through))["role"] == "promoted"


def test_a_standby_cluster_has_no_primary() -> None:
    harness = start_actor(
        REST,
        configured(standby_cluster={"host": "remote"}),
        standby(),
        phase("standby"),
        cluster_observed("pg1", "pg2"),
        acquired(130.0),
    )
    assert snapshot(harness).is_standby_cluster
    assert snapshot(harness).role == "standby_leader"
    assert not harness.state.serves_writes(100.0)


def test_role_decides_when_paused_and_dcs_is_unreachable() -> None:
    harness = leader(
        LeaderReleased(member="pg1"),
        StoreUnreachable(error="timeout", unanswered_for=11),
        paused=True,
    )
    assert snapshot(harness).paused_primary
    assert not snapshot(harness.receive(StoreAnswered())).paused_primary


def test_paused_primary_keeps_serving_when_dcs_recovers() -> None:
    """PAUSE-14: its lease ran out meanwhile, and is renewed a moment later."""
    unreachable = StoreUnreachable(error="timeout", unanswered_for=11)
    harness = leader(paused=True).receive(unreachable, at=150.0)
    for update in (StoreAnswered(), cluster_observed("pg1", "pg2")):
        harness = harness.receive(update, at=151.0)
        assert harness.state.published is not None
        assert harness.state.published.paused_primary
        assert not harness.of(WithdrawPrimary)
    harness = harness.receive(renewed(180.0), at=151.1)
    assert snapshot(harness).leader_until == 180.0
    assert not harness.of(WithdrawPrimary)


def test_a_key_that_is_gone_is_taken_again_without_a_gap() -> None:
    """REST-26: it expired during a DCS outage, and no other member holds it."""
    harness = leader().receive(LeaseRefused(action="renew", holder=None))
    assert not harness.of(WithdrawPrimary)
    harness = harness.receive(LeaseRefused(action="acquire", holder="pg2"))
    assert harness.of(WithdrawPrimary)


# Failsafe mode on the primary.


def test_unanimous_failsafe_votes_extend_published_leadership() -> None:
    harness = leader(failsafe_mode=True).receive(AGREED, at=121.0)
    assert snapshot(harness).leader_until == 145.0
    assert document(harness)["failsafe_mode_is_active"] is True
    over = harness.receive(renewed(160.0), at=130.0)
    assert "failsafe_mode_is_active" not in document(over)


@pytest.mark.parametrize(
    ("given", "response", "at"),
    [
        pytest.param(leader(), AGREED, 121.0, id="the mode is off"),
        pytest.param(
            leader(failsafe_mode=True),
            FailsafeAnswered(
                votes=(
                    FailsafeVote(name="pg2", accepted=True),
                    FailsafeVote(name="pg3", accepted=False),
                ),
                asked_at=120.0,
            ),
            121.0,
            id="one is missing",
        ),
        pytest.param(leader(failsafe_mode=True), AGREED, 131.0, id="too late"),
    ],
)
def test_invalid_failsafe_votes_do_not_extend_lease(
    given: ActorHarness[RestState], response: FailsafeAnswered, at: float
) -> None:
    """Covers safety invariant 6."""
    assert given.receive(response, at=at).state.lease_until == 130.0


def test_a_restarted_server_is_not_unknown_for_long() -> None:
    silent = leader(primary(process="unresponsive"))
    assert document(silent)["state"] == "unknown"
    assert not snapshot(silent).is_running
    responsive = silent.receive(primary())
    assert document(responsive)["state"] == "running"
    assert snapshot(responsive).is_running


# When the status is published.


def test_idle_leader_publishes_once_per_cycle() -> None:
    harness = leader(primary(), HEARTBEAT_TIMER, renewed(140.0)).receive(at=110.0)
    count = 0
    for step in (
        harness.receive(HEARTBEAT_TIMER),
        harness.receive(HEARTBEAT_TIMER, primary()),
        harness.receive(HEARTBEAT_TIMER, primary(), renewed(150.0)),
    ):
        count += len(step.of(PublishStatus))
    assert count == 1


def test_idle_replica_publishes_once_per_cycle() -> None:
    """P-REST-07: the status shows that the election actor is alive."""
    harness = replica(standby(), HEARTBEAT_TIMER).receive(HEARTBEAT_TIMER, at=110.0)
    assert len(harness.of(PublishStatus)) == 1
    assert snapshot(harness).heartbeat_at == 110.0
    assert not harness.receive(standby(), KeyWritten(key="member", revision=1)).emitted


@pytest.mark.parametrize(
    "update",
    [
        pytest.param(SetTimer(name="election:wake", at=1.0), id="a timer"),
        pytest.param(KeyWritten(key="member", revision=1), id="a key"),
        pytest.param(TimerFired(name="other", due_at=1.0), id="a timer fired"),
        pytest.param(standby(), id="the same PostgreSQL"),
    ],
)
def test_unchanged_status_is_not_published(update: Message) -> None:
    assert not replica().receive(update).emitted


def test_changed_wal_position_is_published() -> None:
    """REST-06: lag is compared with it."""
    harness = replica().receive(standby(replayed_lsn=895))
    assert snapshot(harness).replayed_lsn == 895
    assert harness.emitted


def test_nothing_is_published_before_the_settings_are_known() -> None:
    assert not start_actor(REST, primary(), phase("primary")).all_emitted


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(renewed(150.0), id="lease"),
        pytest.param(KeyWritten(key="member", revision=1), id="key"),
        pytest.param(StoreAnswered(), id="back again"),
        pytest.param(LeaseRefused(action="acquire", holder="pg2"), id="a no, too"),
    ],
)
def test_any_dcs_response_updates_dcs_last_seen(response: Message) -> None:
    """P-REST-01: Unix time."""
    harness = leader().receive(response, at=500.0)
    assert harness.state.dcs_last_seen == 1_900_000_500


def test_write_that_needed_no_request_does_not_update_dcs_last_seen() -> None:
    cached = KeyWritten(key="member", revision=None, is_cached=True)
    assert leader().receive(cached, at=500.0).state.dcs_last_seen < 1_900_000_500


# An unreachable DCS.


def test_brief_dcs_failure_is_not_an_outage() -> None:
    """REST-29: /sync and similar routes keep responding for retry_timeout."""
    harness = replica().receive(StoreUnreachable(error="reset", unanswered_for=1))
    assert snapshot(harness).store_known
    (timer,) = harness.of(SetTimer)
    assert timer.at == 109.0
    fired = TimerFired(name=timer.name, due_at=timer.at)
    assert not snapshot(harness.receive(fired, at=109.0)).store_known
    assert snapshot(harness.receive(StoreAnswered(), fired, at=109.0)).store_known


def test_dcs_response_ends_outage() -> None:
    harness = replica(StoreUnreachable(error="timeout", unanswered_for=11))
    assert not snapshot(harness).store_known
    assert snapshot(harness.receive(cluster_observed("pg1", "pg2"))).store_known


def test_a_daemon_that_has_just_started_is_alive() -> None:
    """P-REST-07: liveness counts from the start."""
    assert snapshot(start_actor(REST, configured())).heartbeat_at == 100.0


# The state itself.


@pytest.mark.parametrize(
    "reported",
    [
        start_actor(REST),
        leader(
            switchover(), restart(request="r2"), restart(schedule="2030-05-01T00:00Z")
        ),
        replica(tags=tags(document='{"a": 1}')),
    ],
)
def test_the_state_can_be_written_and_read(reported: ActorHarness[RestState]) -> None:
    """Each journal segment starts with a snapshot of the actor's state."""
    adapter = TypeAdapter(RestState)
    assert adapter.validate_json(adapter.dump_json(reported.state)) == reported.state


def test_primary_metrics_include_backups() -> None:
    """BACK-05: only if backups are monitored."""
    values = metrics(leader().receive(primary(unarchived="")))
    assert values["regnal_archiving_fails"] == 0
    assert "regnal_backups_in_order" not in values
    values = metrics(
        leader().receive(BackupsObserved(newest="1970-01-01T00:01:00+00:00"))
    )
    assert values["regnal_last_backup_time"] == 60
    assert values["regnal_backups_in_order"] == 1
    values = metrics(leader().receive(BackupsObserved()))
    assert values["regnal_backups_in_order"] == 0
    assert values["regnal_backups_trouble"] == "there is no backup; take one"
    assert "regnal_archiving_fails" not in metrics(replica().receive(BackupsObserved()))


def test_an_unresponsive_server_shows_none_of_its_last_values_as_current() -> None:
    known = leader().receive(primary(unarchived=""))
    assert metrics(known)["regnal_archiving_fails"] == 0
    silent = known.receive(primary(unarchived="", process="unresponsive"))
    assert not {"regnal_archiving_fails", "patroni_xlog_location"} & {*metrics(silent)}
    assert "xlog" not in json.loads(status_document(silent.state))


@pytest.mark.parametrize("affects_every_client", [True, False])
def test_only_a_standby_fails_health_checks_if_no_client_can_log_in(
    affects_every_client: bool,
) -> None:
    """CONN-03."""
    failed = LoginChecked(
        postmaster_pid=7, error="FATAL", affects_every_client=affects_every_client
    )
    writer = snapshot(leader().receive(primary(postmaster_pid=7), failed))
    reader = snapshot(replica().receive(standby(postmaster_pid=7), failed))
    assert writer.accepts_writes
    assert reader.is_replica == (not affects_every_client)
    rest = replica().receive(standby(postmaster_pid=7), failed).state
    published = parse_status("pg2", status_document(rest).encode())
    assert published.refuses_clients == affects_every_client
    assert ("refuses_clients" in build_member_content(rest)) == affects_every_client


@pytest.mark.parametrize(("site", "value"), [("west", 1), ("east", 0), (None, 0)])
def test_the_leader_reports_whether_commits_leave_its_site(
    site: str | None, value: int
) -> None:
    sync = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision="5")
    observed = cluster_observed(
        member("pg1", site="east"), member("pg2", site=site), leader="pg1", sync=sync
    )
    requested = configured(
        synchronous_mode="on", synchronous_cross_site="prefer_remote"
    )
    assert (
        metrics(leader().receive(requested, observed))["regnal_commits_cross_site"]
        == value
    )
    assert "regnal_commits_cross_site" not in metrics(leader().receive(observed))
