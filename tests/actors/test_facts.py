"""The facts of a member after each message."""

import pytest

from regnal.actors.facts import Facts
from regnal.actors.facts_update import update_facts, update_facts_from_journal
from regnal.actors.foreign.provisional_lease import has_leased_as_replaced_primary
from regnal.messages.base import Message
from regnal.messages.cluster import (
    HistoryLine,
    StoreAnswered,
    StorePosition,
    StoreUnreachable,
    StoreWentBack,
    SyncState,
)
from regnal.messages.lease import (
    AcquireLeader,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
)
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    phase,
    primary,
    sender,
    standby,
)
from tests.actors.operator_model import control


def facts_after(*messages: Message) -> Facts:
    facts = Facts("pg1")
    for message in messages:
        facts = update_facts(facts, message, 100.0)
    return facts


def answered(*votes: bool) -> FailsafeAnswered:
    failsafe_votes = tuple(
        FailsafeVote(name=str(n), accepted=yes) for n, yes in enumerate(votes)
    )
    return FailsafeAnswered(votes=failsafe_votes, asked_at=120.0)


@pytest.mark.parametrize(
    ("response", "until", "is_local"),
    [
        pytest.param(LeaderRenewed(member="pg1", valid_until=140.0), 140.0, True),
        pytest.param(LeaderReleased(member="pg1"), None, False),
        pytest.param(LeaderHandedOver(to="pg2"), None, False),
        pytest.param(LeaseRefused(action="renew", holder="pg2"), None, False),
        pytest.param(LeaseUnconfirmed(action="renew", error=""), 130.0, True),
        # Fencing still uses the expiry: the DCS may not have received the request.
        pytest.param(LeaseUnconfirmed(action="release", error=""), 130.0, False),
        pytest.param(LeaseUnconfirmed(action="hand_over", error=""), 130.0, False),
        pytest.param(answered(True, True), 140.0, True, id="all members agree"),
        pytest.param(answered(True, False), 130.0, True, id="one member refuses"),
    ],
)
def test_lease_state_after_each_dcs_response(response, until, is_local):
    facts = facts_after(configured(ttl=20), acquired(130.0, ttl=30), response)
    assert (facts.lease.until, facts.has_lease) == (until, is_local)


def test_renewal_restores_lease_after_unconfirmed_release():
    unconfirmed = LeaseUnconfirmed(action="release", error="")
    renewed = LeaderRenewed(member="pg1", valid_until=140.0)
    assert facts_after(acquired(130.0), unconfirmed, renewed).has_lease


def test_exit_of_previous_postmaster_is_ignored():
    before = facts_after(
        PostgresStarted(postmaster_pid=1, role="primary"),
        PostgresStarted(postmaster_pid=2, role="primary"),
        primary(postmaster_pid=2),
    )
    late, own = (
        PostmasterExited(
            pid=pid, expected=False, exit_status=0, signal=None, control=None
        )
        for pid in (1, 2)
    )
    assert update_facts(before, late, 100.0) is before
    assert update_facts(before, own, 100.0).runs == "absent"


def test_a_promotion_is_known_before_postgresql_is_observed_again():
    facts = facts_after(standby(), PostgresPromoted(timeline=2, lsn=950, history=()))
    assert facts.postgres is not None
    assert facts.postgres.is_primary
    assert (facts.postgres.timeline, facts.postgres.write_lsn) == (2, 950)


def test_last_leader_is_kept_while_there_is_no_leader():
    assert (
        facts_after(
            cluster_observed("pg1", "pg2"), cluster_observed("pg2", leader=None)
        ).last_leader
        == "pg1"
    )


@pytest.mark.parametrize(
    ("message", "server"),
    [
        (primary(), "primary"),
        (standby(), "standby"),
        (primary(process="absent"), "absent"),
        (primary(process="unresponsive", in_recovery=None), None),
        (phase("stopped"), "absent"),
        (phase("promoting"), None),
    ],
)
def test_server_role_is_taken_from_observations_and_phases(message, server):
    assert facts_after(message).runs == server


def at(revision: int, leader: str):
    return cluster_observed(
        "pg1", "pg2", leader=leader, position=StorePosition(revision=revision)
    )


def test_stale_view_is_ignored():
    assert facts_after(at(9, "pg2"), at(8, "pg1")).leader == "pg2"


def test_older_view_is_accepted_after_dcs_rollback():
    newer, older = at(9, "pg2"), at(8, "pg1")
    rollback = StoreWentBack(before=newer.view.position, now=older.view.position)
    assert facts_after(newer, rollback, older).leader == "pg1"


def test_dcs_outage_lasts_from_first_failure_to_next_response():
    unreachable = StoreUnreachable(error="timed out", unanswered_for=1.0)
    lost = update_facts(facts_after(unreachable), unreachable, 105.0)
    assert lost.store_lost_at == 100.0
    assert update_facts(lost, StoreAnswered(), 106.0).store_lost_at is None
    assert update_facts(lost, cluster_observed("pg1"), 106.0).store_lost_at is None


def test_journal_reader_accepts_older_dcs_snapshot_without_rollback_record() -> None:
    newer = cluster_observed("pg1", position=StorePosition(revision=900))
    restored = cluster_observed("pg1", leader="pg2", position=StorePosition(revision=5))
    assert facts_after(newer, restored).leader == "pg1"
    read = update_facts_from_journal(
        update_facts_from_journal(Facts("pg1"), newer, 1.0), restored, 2.0
    )
    assert read.leader == "pg2"


def test_lease_requested_in_a_pause_stays_provisional_until_it_is_checked() -> None:
    """PAUSE-03: the pause can end before the snapshot that shows the successor arrives."""
    requested = (
        configured(paused=True),
        cluster_observed(leader=None),
        phase("primary"),
        primary(timeline=1),
        AcquireLeader(member="pg1", ttl=30, deadline=110),
        configured(),
        acquired(),
    )
    renewed = LeaderRenewed(member="pg1", valid_until=140)
    history = (HistoryLine(timeline=1, lsn=100, reason="", leader="pg2"),)
    replaced = cluster_observed(leader="pg1", history=history)

    assert has_leased_as_replaced_primary(
        facts_after(*requested, renewed, replaced, renewed)
    )
    checked = facts_after(*requested, cluster_observed(leader="pg1"), renewed)
    assert checked.provisional.provisional_timeline == 0


def sync_key(leader, *standbys):
    return SyncState(leader=leader, standbys=standbys, quorum=0, revision=1)


def test_primary_that_loses_its_claim_of_sync_is_replaced() -> None:
    """PAUSE-03: `history` lacks a timeline that was created by `pg_ctl promote`."""
    promoted = configured(synchronous_mode="on"), phase("primary"), primary(timeline=2)
    claimed = cluster_observed(leader="pg1", sync=sync_key("pg1", "pg2"))
    excluded = cluster_observed(leader=None, sync=sync_key("pg2"))

    assert not facts_after(*promoted, excluded).is_replaced
    assert facts_after(*promoted, claimed, excluded).is_replaced


@pytest.mark.parametrize(
    ("streaming", "is_replaced"), [(["pg3"], False), ([], True), (["pg2", "pg3"], True)]
)
def test_renamed_leader_is_recognized_by_its_standbys(streaming, is_replaced) -> None:
    """P-SYNC-09."""
    facts = facts_after(
        configured(synchronous_mode="on"),
        primary(timeline=1, senders=tuple(map(sender, streaming))),
        cluster_observed(leader=None, sync=sync_key("pg2", "pg3")),
    )

    assert facts.is_replaced == is_replaced


@pytest.mark.parametrize(
    ("state", "settings", "is_replaced"),
    [
        ("in production", {}, True),
        ("in archive recovery", {}, False),
        ("shut down", {"standby_cluster": {"host": "far"}}, False),
    ],
)
def test_reused_key_is_judged_when_the_control_file_is_known(
    state, settings, is_replaced
) -> None:
    """PAUSE-03: only a former primary of this cluster's own history can be replaced."""
    history = (HistoryLine(timeline=1, lsn=100, reason="", leader="pg2"),)
    stopped = PostgresStatus(process="absent", data_directory="valid")
    requested = (
        configured(**settings),
        cluster_observed(leader="pg1", history=history),
        phase("stopped"),
        PostgresObserved(status=stopped),
        AcquireLeader(member="pg1", ttl=30, deadline=110, only_if_ours=True),
    )
    known = stopped.model_copy(update={"control": control(state, timeline=1)})

    facts = facts_after(*requested, PostgresObserved(status=known))

    assert has_leased_as_replaced_primary(facts) == is_replaced
