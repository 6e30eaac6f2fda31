"""Takeover is enabled only while PostgreSQL is certain to stop first (TAKE-06,
TAKE-07).
"""

from typing import Any

import pytest

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.cluster import (
    KeyRefused,
    KeyUnconfirmed,
    StorePosition,
    StoreWentBack,
    SyncState,
)
from regnal.messages.dcs_commands import ReadCluster, WriteSync
from regnal.messages.fencing import GuardStarted
from regnal.messages.lease import LeaderHandedOver
from regnal.messages.operations import Phase
from regnal.messages.postgres import SetSynchronousStandbys, SynchronousStandbysRefused
from regnal.messages.reasons import because
from regnal.messages.settings import PROTOCOL
from regnal.messages.takeover import (
    BeatsBegun,
    SendBeats,
    StandbysHeard,
    StopBeats,
    TakeoversJudged,
)
from regnal.messages.term_record import TERM_PROTOCOL
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    standby,
    start_actor,
    tags,
    term,
)
from tests.actors.sync_standby_manager.scenarios import (
    in_force,
    key,
    leading,
    streams,
    written,
)

ON = configured(synchronous_mode="quorum", takeover_after=2.0)
PAUSED = configured(synchronous_mode="quorum", takeover_after=2.0, paused=True)
ALL = StandbysHeard(heard="all", write_until=None)
FOLLOW = "follow_leader"
FEW = StandbysHeard(heard="few", write_until=101.0)
VALUE = 'ANY 1 ("pg2","pg3")'
STREAMS = streams("pg2", "pg3", value=VALUE)


def members(**fields: Any) -> tuple[Any, ...]:
    shown = {"hlc": "1", **fields}
    return tuple(member(name, **shown) for name in ("pg1", "pg2", "pg3"))


def settled(settings: Any = ON, **fields: Any) -> ActorHarness[SyncManager]:
    """Return a leader whose sync key and synchronous_standby_names agree."""
    return leading(
        "pg2",
        "pg3",
        sync=key("pg2", "pg3", quorum=1),
        value=VALUE,
        settings=settings,
        members=members(**fields),
    )


def armed() -> ActorHarness[SyncManager]:
    harness = settled().receive(
        BeatsBegun(binding=False), ALL, BeatsBegun(binding=True)
    )
    return harness.receive(written(5))


def test_guard_is_bound_before_key_enables_takeover() -> None:
    harness = settled()
    (trial,) = harness.of(SendBeats)
    assert (trial.needed, trial.after, trial.binding) == (1, 2.0, False)
    harness = harness.receive(BeatsBegun(binding=False))
    assert not harness.emitted
    harness = harness.receive(ALL)
    assert [heartbeats.binding for heartbeats in harness.of(SendBeats)] == [True]
    assert not harness.of(WriteSync)
    (allowed,) = harness.receive(BeatsBegun(binding=True)).of(WriteSync)
    assert allowed.takeover_after == 2.0
    assert allowed.standbys == ("pg2", "pg3")


def test_single_standby_gets_longer_takeover_timeout() -> None:
    """Losing that standby must not stop the leader while the DCS is slow."""
    harness = leading(
        "pg2",
        sync=key("pg2"),
        value='ANY 1 ("pg2")',
        settings=ON,
        members=members(),
    )
    harness = harness.receive(BeatsBegun(binding=False), ALL, BeatsBegun(binding=True))
    (allowed,) = harness.of(WriteSync)
    assert allowed.takeover_after == 3.0


@pytest.mark.parametrize(
    "reported",
    [
        pytest.param(settled(configured(synchronous_mode="quorum")), id="off"),
        pytest.param(settled(PAUSED), id="paused"),
        pytest.param(settled(hlc=None), id="a Patroni member"),
        pytest.param(settled(api_url=None), id="nowhere to send to"),
        pytest.param(
            leading(sync=key(), settings=ON, members=members()), id="no standby"
        ),
    ],
)
def test_no_heartbeats_when_takeover_is_unavailable(
    reported: ActorHarness[SyncManager],
) -> None:
    assert not [m for m in reported.all_emitted if isinstance(m, SendBeats)]


def answered(harness: ActorHarness[SyncManager]) -> ActorHarness[SyncManager]:
    """Respond to the pending read of the DCS."""
    assert harness.of(ReadCluster)
    allowed = key("pg2", "pg3", quorum=1, at=5)
    return harness.receive(
        cluster_observed(
            *members(), sync=allowed.model_copy(update={"takeover_after": 2.0})
        )
    )


def test_too_few_acks_disable_takeover_before_guard_is_unbound() -> None:
    harness = answered(armed().receive(FEW))
    (forbidden,) = harness.of(WriteSync)
    assert forbidden.takeover_after is None
    assert forbidden.if_revision == 5
    assert not harness.of(SendBeats)
    assert [
        heartbeats.binding for heartbeats in harness.receive(written(6)).of(SendBeats)
    ] == [False]


LATE = StandbysHeard(heard="all", write_until=None, is_late=True)


def test_dcs_is_checked_as_soon_as_acknowledgments_are_late() -> None:
    """TAKE-23"""
    harness = answered(armed().receive(LATE))
    assert not harness.of(WriteSync)
    (forbidden,) = harness.receive(FEW).of(WriteSync)
    assert forbidden.takeover_after is None


def test_dcs_is_checked_again_after_acknowledgments_have_resumed() -> None:
    """The earlier response says nothing about the new fault."""
    harness = answered(armed().receive(LATE)).receive(ALL).receive(FEW)
    assert harness.of(ReadCluster)
    assert not harness.of(WriteSync)


def test_isolated_leader_does_not_disable_takeover() -> None:
    """It stops because no standby responds. A write might still reach the DCS and would
    prevent the takeover.
    """
    harness = armed().receive(FEW, phase("stopping"), phase("stopped"))
    assert not [m for m in harness.all_emitted if isinstance(m, WriteSync)][1:]


def test_guard_stays_bound_while_key_write_is_unconfirmed() -> None:
    harness = answered(armed().receive(FEW)).receive(
        KeyUnconfirmed(key="sync", error="no response")
    )
    assert not [m for m in harness.all_emitted if isinstance(m, StopBeats)]
    assert harness.state.takeover.may_be_taken
    assert harness.receive(ALL).state.takeover.may_be_taken


def test_key_not_covered_by_heartbeats_disables_takeover() -> None:
    """TAKE-16: pg3 may keep responding while pg2 alone takes over."""
    gone = streams("pg2", value=VALUE)
    harness = armed().receive(gone, in_force('ANY 1 ("pg2")'))
    (change,) = harness.of(WriteSync)
    assert change.takeover_after is None


def test_a_write_that_was_refused_is_settled() -> None:
    harness = settled().receive(
        BeatsBegun(binding=False), ALL, BeatsBegun(binding=True)
    )
    harness = harness.receive(KeyRefused(key="sync"))
    other = SyncState(leader="pg1", standbys=("pg2", "pg3"), quorum=1, revision=9)
    harness = harness.receive(cluster_observed(*members(), sync=other))
    (settling,) = harness.of(WriteSync)
    assert settling.takeover_after is None
    assert settling.if_revision == 9


def test_takeover_enabled_by_previous_run_is_disabled_first() -> None:
    allowed = key("pg2", "pg3", quorum=1).model_copy(update={"takeover_after": 2.0})
    harness = leading(
        "pg2", "pg3", sync=allowed, value=VALUE, settings=ON, members=members()
    )
    writes = [m for m in harness.all_emitted if isinstance(m, WriteSync)]
    assert [write.takeover_after for write in writes] == [None]


@pytest.mark.parametrize(
    ("reported", "code"),
    [
        pytest.param(settled(hlc=None), "TAKEOVER_PEER", id="a Patroni member"),
        pytest.param(
            leading(
                "pg2",
                sync=key("pg2"),
                value='ANY 1 ("pg2")',
                settings=ON,
                members=members(tags=tags(nofailover=True)),
            ),
            "TAKEOVER_NOFAILOVER",
            id="nofailover",
        ),
        pytest.param(
            leading(sync=key(), settings=ON, members=members()).receive(
                streams(), at=200
            ),
            "TAKEOVER_VOTERS",
            id="no standby",
        ),
        pytest.param(
            settled().receive(STREAMS, at=110), "TAKEOVER_UNHEARD", id="no response"
        ),
    ],
)
def test_reason_for_unavailable_takeover_is_reported(
    reported: ActorHarness[SyncManager], code: str
) -> None:
    (judged,) = (m for m in reported.all_emitted if isinstance(m, TakeoversJudged))
    assert judged.reason is not None
    assert judged.reason.code == code


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"replay_stalled": True}, "pg2 does not replay its WAL"),
        ({"receive_lsn": 1 << 30, "replay_lsn": 1}, "pg2 is far behind"),
        ({"trouble": "so", "trouble_code": "NO_SESSION"}, "pg2 is not ready: so"),
        ({"trouble": "so", "trouble_code": "NO_BACKUP"}, "acknowledge heartbeats"),
    ],
)
def test_standby_that_is_not_ready_is_named_with_its_reason(
    fields: dict[str, Any], text: str
) -> None:
    settings = configured(
        synchronous_mode="quorum", takeover_after=2.0, protocol=PROTOCOL
    )
    harness = settled(settings, **fields).receive(STREAMS, at=110)
    (judged,) = harness.of(TakeoversJudged)
    assert text in str(judged.reason)


@pytest.mark.parametrize("protocol", [0, 5, 6])
def test_any_outdated_member_prevents_a_takeover_if_the_dcs_needs_that(protocol):
    """TAKE-26: also one that is no synchronous standby."""
    settings = configured(
        synchronous_mode="quorum", takeover_after=2.0, takeover_protocol=6
    )
    everyone = (*members(protocol=6), member("pg4", hlc="1", protocol=protocol))
    harness = leading(
        "pg2",
        "pg3",
        sync=key("pg2", "pg3", quorum=1),
        value=VALUE,
        settings=settings,
        members=everyone,
    )
    assert bool(harness.of(SendBeats)) == (protocol == 6)
    reasons = [m.reason for m in harness.all_emitted if isinstance(m, TakeoversJudged)]
    outdated = because("TAKEOVER_OLD_MEMBER", member="pg4")
    assert reasons == ([] if protocol == 6 else [outdated])


def test_overridden_standby_names_are_reported_as_the_obstacle() -> None:
    """ALTER SYSTEM has emptied the value, so every attempt to set it fails."""
    overridden = streams("pg2", "pg3")
    harness = armed().receive(BeatsBegun(binding=True), overridden, overridden)
    harness = harness.receive(written(6))
    *_, last = (m for m in harness.all_emitted if isinstance(m, SetSynchronousStandbys))
    harness = harness.receive(SynchronousStandbysRefused(value=last.value, error="no"))
    (judged,) = harness.of(TakeoversJudged)
    assert judged.reason is not None
    assert judged.reason.code == "TAKEOVER_STANDBY_NAMES"


def test_available_takeover_is_reported() -> None:
    harness = armed().receive(BeatsBegun(binding=True))
    judged = [m for m in harness.all_emitted if isinstance(m, TakeoversJudged)]
    assert judged == [TakeoversJudged(after=2.0, reason=None)]


def test_standby_sends_no_heartbeats() -> None:
    assert armed().receive(phase("standby")).of(StopBeats)


def test_takeover_resumes_once_changed_standbys_acknowledge() -> None:
    gone = streams("pg2", value=VALUE)
    harness = armed().receive(gone, in_force('ANY 1 ("pg2")'), written(6))
    harness = harness.receive(BeatsBegun(binding=False), ALL)
    assert [heartbeats.binding for heartbeats in harness.of(SendBeats)] == [True]


def test_takeover_is_not_reenabled_immediately_after_missed_acks() -> None:
    harness = answered(armed().receive(FEW))
    harness = harness.receive(written(6), BeatsBegun(binding=False), ALL)
    assert not harness.of(SendBeats)
    assert harness.receive(STREAMS, at=harness.at + 6).of(SendBeats)


def test_heartbeats_of_previous_run_are_stopped_once() -> None:
    """TAKE-07: otherwise the previous daemon's guard would kill PostgreSQL as soon as
    it is promoted.
    """
    harness = start_actor(
        SYNC_STANDBY_MANAGER, ON, cluster_observed(*members()), phase("standby")
    )
    assert harness.of(StopBeats)
    assert not harness.receive(phase("standby")).of(StopBeats)


@pytest.mark.parametrize(("after", "is_ended"), [(None, True), (2.0, False)])
def test_heartbeats_stop_before_restart_unless_key_needs_them(after, is_ended):
    """TAKE-07: a guard that still requires heartbeat acknowledgments would kill
    PostgreSQL after every start.
    """
    sync = key("pg2").model_copy(update={"takeover_after": after})
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        ON,
        cluster_observed(*members(), sync=sync),
        phase("stopped"),
    )
    assert StopBeats() not in harness.all_emitted
    assert bool(harness.receive(acquired()).of(StopBeats)) == is_ended


@pytest.mark.parametrize(("leader", "is_ended"), [("pg1", True), ("pg2", False)])
def test_heartbeats_stop_if_the_lease_may_arrive_during_the_start(leader, is_ended):
    """TAKE-07: the lease arms the guard, which would kill the starting standby."""
    view = cluster_observed(*members(), leader=leader, sync=key("pg2"))
    harness = start_actor(SYNC_STANDBY_MANAGER, ON, view, phase("stopped"))
    starting = harness.receive(phase("starting", intent=FOLLOW))
    assert bool(starting.of(StopBeats)) == is_ended


@pytest.mark.parametrize("is_reused", [False, True])
def test_only_a_reused_guard_has_heartbeats_to_stop_when_takeover_is_off(is_reused):
    """TAKE-07: `takeover_after` may have been removed since the guard was bound."""
    guard = GuardStarted(pid=7, taken_over=is_reused, memory_locked=None, schedule=None)
    settings = configured(synchronous_mode="quorum")
    view = cluster_observed(*members())
    harness = start_actor(SYNC_STANDBY_MANAGER, guard, settings, view, phase("standby"))
    assert bool(harness.of(StopBeats)) == is_reused


@pytest.mark.parametrize("after", [None, 2.0])
def test_claim_of_a_running_primary_releases_a_guard_that_was_left_bound(after):
    """TAKE-07: the earlier daemon may have died directly after withdrawing the permission."""
    guard = GuardStarted(pid=7, taken_over=True, memory_locked=None, schedule=None)
    settings = configured(synchronous_mode="quorum", protocol=TERM_PROTOCOL)
    claim = WriteSync(
        leader="pg1",
        standbys=("pg2",),
        quorum=0,
        if_revision=1,
        deadline=110.0,
        takeover_after=after,
        term=term("pg1", sequence=2),
        purpose="claim",
    )
    found = claim.model_copy(update={"term": term("pg1")}).as_written(1)
    known = members(protocol=TERM_PROTOCOL)
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        guard,
        settings,
        cluster_observed(*known, sync=found),
        phase("primary"),
        acquired(),
        claim,
    )
    assert not [one for one in harness.all_emitted if isinstance(one, StopBeats)]

    harness = harness.receive(cluster_observed(*known, sync=claim.as_written(2)))

    assert bool(harness.of(StopBeats)) == (after is None)


@pytest.mark.parametrize("last", ["stopping", "stopped"])
def test_a_leader_lost_in_the_middle_of_a_switchover_can_be_taken_over(
    last: Phase,
) -> None:
    """TAKE-11: heartbeats continue and the key is unchanged until it follows."""
    harness = armed().receive(phase("checkpointing"), phase(last))
    assert not harness.of(WriteSync)
    assert not [m for m in harness.all_emitted if isinstance(m, StopBeats)]
    harness = harness.receive(
        LeaderHandedOver(to="pg2"), phase("starting", intent=FOLLOW)
    )
    assert not harness.of(WriteSync)
    assert (
        harness.receive(phase("standby"), standby()).all_emitted.count(StopBeats()) == 1
    )


def test_restarting_primary_disables_takeover() -> None:
    harness = armed().receive(
        phase("stopped"), phase("starting", intent="start_as_primary")
    )
    (forbidden,) = harness.of(WriteSync)
    assert forbidden.takeover_after is None


def test_heartbeats_start_as_soon_as_standby_streams() -> None:
    """TAKE-09: heartbeats do not wait until the `sync` key names the standby."""
    harness = leading(sync=key(), settings=ON, members=members())
    harness = harness.receive(streams("pg2", value=""))
    (early,) = harness.of(SendBeats)
    assert [target.name for target in early.to] == ["pg2"]
    assert not early.binding
    assert not harness.receive(BeatsBegun(binding=False), ALL).of(SendBeats)


def test_guard_receives_sync_key_revision() -> None:
    (command,) = armed().of(SendBeats)
    assert (command.binding, command.revision) == (True, 5)


def test_heartbeats_stop_once_demoted_primary_has_stopped() -> None:
    """TAKE-15: it may be long until its PostgreSQL is a standby."""
    harness = armed().receive(phase("stopping", intent=FOLLOW), at=129.0)
    assert not harness.of(StopBeats)
    assert harness.receive(phase("stopped", intent=FOLLOW)).of(StopBeats)


def test_heartbeats_stop_once_the_standbys_ignore_a_former_leader() -> None:
    """TAKE-14: the lease may be taken back while PostgreSQL is still stopped."""
    harness = armed().receive(
        phase("stopped"), LeaderHandedOver(to="pg2"), phase("checking", intent=FOLLOW)
    )
    handed = cluster_observed(*members(), leader="pg2", sync=harness.state.key)
    harness = harness.receive(handed)
    assert StopBeats() not in harness.all_emitted
    assert harness.receive(FEW).of(StopBeats)


def test_takeover_stays_enabled_when_standby_joins() -> None:
    """TAKE-16: a guard that stops PostgreSQL on losing pg2 also does on losing both."""
    one = "ANY 1 (pg2)"
    harness = leading("pg2", sync=key("pg2"), value=one, settings=ON, members=members())
    harness = harness.receive(BeatsBegun(binding=False), ALL, BeatsBegun(binding=True))
    harness = harness.receive(written(5), BeatsBegun(binding=True))
    (joined,) = harness.receive(streams("pg2", "pg3", value=one)).of(WriteSync)
    assert (joined.standbys, joined.quorum) == (("pg2", "pg3"), 1)
    assert joined.takeover_after == 3.0


def test_standbys_from_restored_dcs_are_not_rewritten() -> None:
    """KNOW-06: commits wait for these standbys now, but may not have done so ever since
    the DCS backup.
    """
    now, before = (StorePosition(revision=revision) for revision in (9, 4))
    harness = leading("pg2", sync=key("pg2", at=8), value="pg2")
    harness = harness.receive(
        StoreWentBack(before=now, now=before),
        cluster_observed(*members(), sync=key("pg2", at=3), position=before),
    )
    (claim,) = harness.of(WriteSync)
    assert (claim.standbys, claim.if_revision) == ((), 3)


def test_disabling_takeover_drops_stale_standby_names() -> None:
    """KNOW-06: a daemon that has just started cannot know that the key is stale."""
    old = key("pg2", at=7).model_copy(update={"takeover_after": 3.0})
    value = 'ANY 1 ("pg3")'
    harness = leading(
        "pg3", sync=key("pg3"), value=value, settings=ON, members=members()
    )
    harness = harness.receive(
        BeatsBegun(binding=False), ALL, cluster_observed(*members(), sync=old)
    )
    (forbidden,) = harness.of(WriteSync)
    assert (forbidden.standbys, forbidden.takeover_after) == ((), None)
