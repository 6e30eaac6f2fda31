"""SYNC-18: the first commits of a new leader wait for those who will follow it."""

import pytest

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.cluster import FailoverRequest, MemberView
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import ObservePostgres, PostgresPromoted, WalSender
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
)
from tests.actors.sync_standby_manager.scenarios import (
    ON,
    QUORUM,
    STRICT,
    changes,
    in_force,
    key,
    sets,
    writes,
    written,
)

FORMER = member("pg9", role="primary")
CLUSTER = ("pg1", "pg2", "pg3", FORMER)
FORK = 900
TWO = configured(synchronous_mode="quorum", synchronous_node_count=2)


def elected(settings: Message, *members: MemberView | str) -> ActorHarness[SyncManager]:
    """The standby pg1, which has just taken the lease of pg9."""
    value = PLACEHOLDER if settings == STRICT else ""
    return start_actor(
        SYNC_STANDBY_MANAGER,
        settings,
        cluster_observed(*members, leader=None, sync=key("pg1", leader="pg9")),
        phase("standby"),
        standby(synchronous_standby_names=value),
        acquired(),
    )


def on_timeline_2(*senders: WalSender, value: str = PLACEHOLDER) -> Message:
    return primary(
        timeline=2,
        timeline_start=FORK,
        senders=senders,
        synchronous_standby_names=value,
    )


def promoted(settings: Message = QUORUM) -> ActorHarness[SyncManager]:
    return elected(settings, *CLUSTER).receive(
        in_force(PLACEHOLDER, commits_wait=None),
        cluster_observed(*CLUSTER, sync=key(at=2)),
        phase("promoting", "standby"),
        PostgresPromoted(timeline=2, lsn=1000, history=()),
        phase("primary", "promoting"),
    )


@pytest.mark.parametrize("settings", [QUORUM, TWO, ON, STRICT])
def test_commits_are_held_and_no_standby_is_named_before_the_promotion(
    settings: Message,
) -> None:
    harness = elected(settings, *CLUSTER)
    assert sets(harness) == (None if settings == STRICT else PLACEHOLDER)


@pytest.mark.parametrize("busy", ["following", "checking"])
def test_commits_are_held_if_the_winner_was_still_checking_the_lost_leader(
    busy: str,
) -> None:
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        QUORUM,
        cluster_observed(*CLUSTER, leader=None, sync=key("pg1", leader="pg9")),
        phase(busy, "standby"),
        standby(synchronous_standby_names=""),
        acquired(),
    )
    assert sets(harness) == PLACEHOLDER


@pytest.mark.parametrize("found", ["*", "pg2"])
def test_a_value_from_an_earlier_leader_is_replaced_before_the_promotion(
    found: str,
) -> None:
    observed = standby(synchronous_standby_names=found)
    assert sets(elected(STRICT, *CLUSTER).receive(observed, observed)) == PLACEHOLDER


@pytest.mark.parametrize("absent", [{"state": "starting"}, {"role": "primary"}])
def test_commits_are_not_held_without_a_running_standby(absent: dict[str, str]) -> None:
    harness = elected(QUORUM, "pg1", member("pg2", **absent))
    assert changes(harness) == ()


def test_releasing_lease_clears_standby_names() -> None:
    held = standby(synchronous_standby_names=PLACEHOLDER)
    harness = elected(QUORUM, *CLUSTER).receive(in_force(PLACEHOLDER), held)
    assert changes(harness) == ()
    assert sets(harness.receive(LeaderReleased(member="pg1"))) == ""


@pytest.mark.parametrize(
    ("settings", "value"), [(QUORUM, "ANY 1 (pg2)"), (ON, "pg2"), (STRICT, "pg2")]
)
def test_a_standby_on_the_new_timeline_is_named_and_then_added_to_the_key(
    settings: Message, value: str
) -> None:
    follower = sender("pg2", 1000, sent_lsn=1000, sync_state="sync")
    harness = promoted(settings).receive(on_timeline_2(follower))
    assert sets(harness) == value
    harness = harness.receive(in_force(value))
    assert writes(harness) == ("pg2",)


@pytest.mark.parametrize("settings", [QUORUM, ON, STRICT])
@pytest.mark.parametrize(
    "unproven",
    [
        pytest.param(sender("pg2", 5000, sent_lsn=FORK), id="replayed beyond the fork"),
        pytest.param(
            sender("pg2", FORK, sent_lsn=FORK), id="not yet on the leader's timeline"
        ),
        pytest.param(
            sender("pg2", 1000, sent_lsn=1000, replay_lsn=FORK),
            id="received part of a record on the old timeline",
        ),
        pytest.param(sender("pg2", None, sent_lsn=1000), id="reports no position"),
    ],
)
def test_a_standby_without_evidence_is_neither_named_nor_added_to_the_key(
    settings: Message, unproven: WalSender
) -> None:
    harness = promoted(settings).receive(on_timeline_2(unproven))
    assert changes(harness) == ()
    harness = harness.receive(on_timeline_2(unproven), at=102.0)
    assert (writes(harness), sets(harness)) == (
        None,
        PLACEHOLDER if settings == STRICT else "",
    )


def test_standbys_are_polled_immediately_after_promotion() -> None:
    poll_timer = SetTimer(name="sync_standby_manager:look", at=101.0)
    assert promoted().emitted == (ObservePostgres(), poll_timer)


def test_the_next_poll_is_scheduled_by_the_result_of_the_previous_one() -> None:
    """Otherwise each answer could supersede the previous one on a busy host."""
    harness = promoted().receive(on_timeline_2(), at=100.5)
    assert harness.emitted == (SetTimer(name="sync_standby_manager:look", at=100.6),)


def test_commits_are_released_if_no_standby_connects() -> None:
    harness = promoted().receive(on_timeline_2())
    assert changes(harness) == ()
    assert sets(harness.receive(on_timeline_2(), at=102.0)) == ""


def test_releasing_commits_requires_observation_after_deadline() -> None:
    """On a busy host, the observations that show the standby may still be queued."""
    deadline = TimerFired(name="sync_standby_manager:look", due_at=101.0)
    harness = promoted().receive(on_timeline_2()).receive(deadline, at=101.2)
    assert changes(harness) == ()
    assert ObservePostgres() in harness.emitted
    harness = harness.receive(
        on_timeline_2(sender("pg2", 1000, sent_lsn=1000)), at=101.3
    )
    assert sets(harness) == "ANY 1 (pg2)"


def test_strict_mode_keeps_holding_commits() -> None:
    harness = promoted(STRICT).receive(on_timeline_2(), at=102.0)
    assert sets(harness) == PLACEHOLDER
    assert changes(harness.receive(in_force(PLACEHOLDER))) == ()


def test_in_strict_mode_held_commits_are_released_after_the_key_has_a_successor() -> (
    None
):
    harness = promoted(STRICT).receive(on_timeline_2(), in_force(PLACEHOLDER), at=102.0)
    harness = harness.receive(
        on_timeline_2(sender("pg2", 1000, sent_lsn=1000)), at=103.0
    )
    assert (writes(harness), sets(harness)) == (("pg2",), None)
    assert sets(harness.receive(written(3))) == "pg2"


def asked_for_switchover(members=CLUSTER, **fields):
    """The standby pg1, which has observed a switchover request while pg9 still leads."""
    fields = {"leader": "pg9", "candidate": "pg1", "scheduled_at": None} | fields
    request = FailoverRequest(revision=1, **fields)
    return start_actor(
        SYNC_STANDBY_MANAGER,
        QUORUM,
        cluster_observed(*members, leader="pg9"),
        phase("standby"),
        standby(synchronous_standby_names=""),
        cluster_observed(*members, leader="pg9", failover=request),
    )


@pytest.mark.parametrize("candidate", ["pg1", None])
def test_possible_successor_sets_the_placeholder_before_the_leader_stops(candidate):
    assert sets(asked_for_switchover(candidate=candidate)) == PLACEHOLDER


@pytest.mark.parametrize(
    "fields",
    [
        {"candidate": "pg2"},
        {"scheduled_at": "2030-01-01T00:00:00+00:00"},
        {"members": ("pg1", FORMER)},
    ],
)
def test_placeholder_is_not_set_for_a_switchover_that_does_not_need_it(fields):
    assert changes(asked_for_switchover(**fields)) == ()


def test_placeholder_is_removed_when_another_member_has_succeeded_the_leader():
    held = standby(synchronous_standby_names=PLACEHOLDER)
    harness = asked_for_switchover(candidate=None).receive(in_force(PLACEHOLDER), held)
    assert changes(harness) == ()
    assert sets(harness.receive(cluster_observed(*CLUSTER, leader="pg2"))) == ""
