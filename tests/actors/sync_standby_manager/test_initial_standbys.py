"""TAKE-13: who may take over from a new leader before any standby streams from it."""

from typing import Any

import pytest

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.cluster import FirstStandbys, MemberView
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import PostgresPromoted, SetSynchronousStandbys
from regnal.messages.takeover import (
    BeatsBegun,
    FirstStandbysChosen,
    SendBeats,
    StandbysHeard,
    StopBeats,
)
from regnal.messages.timers import SetTimer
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
    changes,
    in_force,
    key,
    sets,
    streams,
    writes,
    written,
)

ALL = StandbysHeard(heard="all", write_until=None)
BOUND = (BeatsBegun(binding=False), ALL, BeatsBegun(binding=True))
FIRST = FirstStandbys(
    names=("pg3",), takeover_after=3.0, former_leader="pg9", timeline=1, lsn=900
)
NONE_CHOSEN = (FirstStandbysChosen(first=None),)


def members(**of_the_others: Any) -> tuple[MemberView, ...]:
    others = (member(name, **{"hlc": "1", **of_the_others}) for name in ("pg2", "pg3"))
    return (member("pg1", hlc="1"), *others, member("pg9", hlc="1"))


def elected(count: int = 1, **of_the_others: Any) -> ActorHarness[SyncManager]:
    """Return the manager of the standby pg1, which has just acquired the lease after
    the leader pg9 was lost. The `sync` key of pg9 does not list pg2.
    """
    former = key("pg1", "pg3", leader="pg9", quorum=1)
    return start_actor(
        SYNC_STANDBY_MANAGER,
        configured(
            synchronous_mode="quorum", takeover_after=2.0, synchronous_node_count=count
        ),
        cluster_observed(*members(**of_the_others), leader=None, sync=former),
        phase("standby"),
        standby(),
        acquired(),
    )


def promoted() -> ActorHarness[SyncManager]:
    claim = key(at=2).model_copy(update={"first_standbys": FIRST})
    return elected().receive(
        *BOUND,
        in_force(PLACEHOLDER, 900),
        cluster_observed(*members(), sync=claim),
        BeatsBegun(binding=True),
        phase("promoting", "standby"),
        PostgresPromoted(timeline=2, lsn=1000, history=()),
        phase("primary", "promoting"),
    )


def test_commit_hold_and_heartbeats_start_together() -> None:
    harness = elected()
    (order,), (heartbeats,) = harness.of(SetSynchronousStandbys), harness.of(SendBeats)
    assert (order.value, order.before_promotion) == (PLACEHOLDER, True)
    assert ([one.name for one in heartbeats.to], heartbeats.binding) == (["pg3"], False)


def test_first_standby_count_follows_synchronous_node_count() -> None:
    harness = elected(count=2)
    assert [one.name for one in harness.of(SendBeats)[0].to] == ["pg2", "pg3"]
    assert harness.of(SendBeats)[0].needed == 2


def test_first_standbys_are_chosen_once_commits_wait_and_guard_is_bound() -> None:
    certain = in_force(PLACEHOLDER, 900)
    assert not elected().receive(*BOUND).of(FirstStandbysChosen)
    assert not elected().receive(certain, *BOUND[:2]).of(FirstStandbysChosen)
    for order in ((*BOUND, certain), (certain, *BOUND)):
        assert elected().receive(*order).emitted == (FirstStandbysChosen(first=FIRST),)


def test_no_first_standbys_if_commits_may_not_wait() -> None:
    harness = elected().receive(*BOUND, in_force(PLACEHOLDER, 900, commits_wait=None))
    assert harness.of(FirstStandbysChosen) == NONE_CHOSEN


@pytest.mark.parametrize(
    "invalid_value",
    [{"hlc": None}, {"state": "starting"}, {"tags": tags(nofailover=True)}],
)
def test_promotion_does_not_wait_for_ineligible_standbys(
    invalid_value: dict[str, Any],
) -> None:
    assert elected(**invalid_value).of(FirstStandbysChosen) == NONE_CHOSEN


def test_releasing_lease_stops_heartbeats() -> None:
    harness = elected().receive(*BOUND, in_force(PLACEHOLDER, 900))
    assert harness.receive(LeaderReleased(member="pg1")).of(StopBeats)


def test_claim_from_previous_run_starts_no_heartbeats() -> None:
    """Its host was lost after the claim, and its lease has ended since."""
    claim = key(at=2).model_copy(update={"first_standbys": FIRST})
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        configured(synchronous_mode="quorum", takeover_after=2.0),
        cluster_observed(*members(), leader=None, sync=claim),
        phase("standby"),
        standby(),
        standby(),
    )
    assert not [
        message for message in harness.all_emitted if isinstance(message, SendBeats)
    ]


def test_a_standby_that_has_published_a_position_beyond_the_leaders_is_not_chosen() -> (
    None
):
    harness = elected(xlog_location=5000).receive(*BOUND, in_force(PLACEHOLDER, 900))
    assert harness.of(FirstStandbysChosen) == NONE_CHOSEN


def test_takeover_stays_enabled_when_first_standbys_enter_key() -> None:
    harness = promoted().receive(streams("pg3", value=PLACEHOLDER))
    assert (writes(harness), sets(harness)) == (None, "pg3")
    (named,) = harness.receive(in_force("pg3")).of(WriteSync)
    assert (named.standbys, named.takeover_after) == (("pg3",), 3.0)
    assert named.first_standbys is None


def test_polling_stops_while_the_first_standbys_are_being_named() -> None:
    waiting = promoted().receive(primary(synchronous_standby_names=PLACEHOLDER))
    assert waiting.of(SetTimer)
    naming = waiting.receive(streams("pg3", value=PLACEHOLDER))
    assert sets(naming) == "pg3"
    assert not naming.of(SetTimer)


def test_a_first_standby_that_is_ahead_cannot_confirm_commits() -> None:
    ahead = primary(
        timeline_start=900,
        senders=(sender("pg3", 5000, sent_lsn=900),),
        synchronous_standby_names=PLACEHOLDER,
    )
    harness = promoted().receive(ahead)
    assert changes(harness) == ()
    harness = harness.receive(ahead, at=harness.at + 10)
    assert (writes(harness), sets(harness)) == ((), None)


def test_other_standby_is_named_only_after_first_standbys_are_cleared() -> None:
    other = streams("pg2", value=PLACEHOLDER)
    harness = promoted().receive(other)
    assert changes(harness) == ()
    harness = harness.receive(other, at=harness.at + 0.2)
    assert (writes(harness), sets(harness)) == ((), None)
    harness = harness.receive(written(3))
    assert writes(harness) == ("pg2",)
    assert sets(harness.receive(written(4))) == "ANY 1 (pg2)"


def test_commits_are_released_only_after_first_standbys_are_cleared() -> None:
    harness = promoted().receive(streams(value=PLACEHOLDER))
    assert changes(harness) == ()
    harness = harness.receive(streams(value=PLACEHOLDER), at=harness.at + 10)
    assert (writes(harness), sets(harness)) == ((), None)
