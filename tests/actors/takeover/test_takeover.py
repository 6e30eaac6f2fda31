"""Synchronous standbys take over from an unresponsive leader without data loss.

Covers requirements TAKE-01 to TAKE-05. pg1 is the leader, and pg2, pg3 and pg4 are its
voters. The actor under test runs on pg2.
"""

from typing import Any

import pytest

from regnal.actors.takeover.actor import TAKEOVER
from regnal.actors.takeover.state import TakeoverState
from regnal.messages.availability import LoginChecked, ReloadChecked
from regnal.messages.base import Message
from regnal.messages.cluster import (
    ClusterObserved,
    FirstStandbys,
    LeaderStatus,
    StoreAnswered,
    StoreUnreachable,
    SyncState,
)
from regnal.messages.postgres import (
    CheckDivergence,
    ClonePostgres,
    FollowUpstream,
    RewindPostgres,
    Upstream,
    UpstreamFollowed,
    WalReceiver,
)
from regnal.messages.takeover import (
    IgnoreBeats,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    PromiseFound,
    ReceiveAgain,
    ReceivingGoesOn,
    ReceivingStopped,
    StanceHeard,
    StopReceiving,
    TakeoverDeclined,
    TakeoverDue,
    TakeoverVote,
    TellStance,
)
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    configured,
    member,
    phase,
    standby,
    start_actor,
    tags,
)

ON = configured("pg2", synchronous_mode="quorum", takeover_after=2.0)
PAUSED = configured("pg2", synchronous_mode="quorum", takeover_after=2.0, paused=True)
LEADER_TIMED_OUT = LeaderFellSilent(leader="pg1", revision=7, last_beat_at=98.0)
DCS_LOST = StoreUnreachable(error="timed out", unanswered_for=10.0)
MEMBERS = ("pg1", "pg2", "pg3", "pg4")


def key(**fields: Any) -> SyncState:
    return SyncState(
        **{
            "leader": "pg1",
            "standbys": ("pg2", "pg3", "pg4"),
            "quorum": 2,
            "revision": 7,
            "takeover_after": 2.0,
            **fields,
        }
    )


def cluster(*members: Any, leader: str = "pg1", **fields: Any) -> ClusterObserved:
    shown = (
        member(one, hlc="1") if one == leader else one for one in members or MEMBERS
    )
    return cluster_observed(*shown, leader=leader, sync=key(**fields))


def following(*messages: Message, **fields: Any) -> ActorHarness[TakeoverState]:
    """Return a standby that may take over, after it has received `messages`."""
    return start_actor(
        TAKEOVER,
        ON,
        phase("standby"),
        standby(),
        cluster(**fields),
        *messages,
        name="pg2",
    )


def vote_received(name: str, vote: Any, lsn: int = 0, revision: int = 7) -> StanceHeard:
    return StanceHeard(
        stance=TakeoverVote(
            member=name, leader="pg1", revision=revision, says=vote, lsn=lsn
        )
    )


def promised(lsn: int = 900) -> ActorHarness[TakeoverState]:
    """Return a standby that has stopped receiving WAL at `lsn`, after all standbys
    timed out on the leader.
    """
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    return harness.receive(ReceivingStopped(leader="pg1", revision=7, lsn=lsn))


def test_leader_heartbeats_are_acknowledged() -> None:
    assert following().of(ListenForLeader) == (
        ListenForLeader(leader="pg1", after=2.0, revision=7),
    )


def test_no_heartbeat_timeout_until_key_enables_takeover() -> None:
    harness = following(takeover_after=None)
    assert harness.of(ListenForLeader) == (
        ListenForLeader(leader="pg1", after=None, revision=None),
    )


@pytest.mark.parametrize(
    "initial_messages",
    [
        pytest.param((configured("pg2"), phase("standby"), standby()), id="off"),
        pytest.param((ON, phase("standby"), standby(server_version=130022)), id="13"),
        pytest.param((ON, phase("primary"), standby()), id="no standby"),
        pytest.param((PAUSED, phase("standby"), standby()), id="paused"),
    ],
)
def test_member_that_cannot_fence_replication_stays_inactive(
    initial_messages: tuple[Message, ...],
) -> None:
    harness = start_actor(
        TAKEOVER, *initial_messages, cluster(takeover_after=None), name="pg2"
    )
    assert not harness.all_emitted


def test_lone_standby_that_misses_leader_votes_and_keeps_streaming() -> None:
    harness = following(LEADER_TIMED_OUT, vote_received("pg3", "hears"))
    assert not [m for m in harness.all_emitted if isinstance(m, StopReceiving)]
    (sent,) = (m for m in harness.all_emitted if isinstance(m, TellStance))
    assert sent.stance.says == "misses"
    assert [target.name for target in sent.to] == ["pg3", "pg4"]


def test_streaming_stops_once_enough_voters_miss_leader() -> None:
    harness = following(LEADER_TIMED_OUT, vote_received("pg3", "misses"))
    assert not harness.emitted
    assert harness.receive(vote_received("pg4", "promised")).of(StopReceiving)


def test_a_standby_that_compares_histories_since_its_stream_ended_promises_too() -> (
    None
):
    """The leader's server closed the connection when it died (TAKE-01)."""
    harness = following(
        phase("checking"), LEADER_TIMED_OUT, vote_received("pg3", "misses")
    )
    assert harness.receive(vote_received("pg4", "misses")).of(StopReceiving)


def test_stopped_data_that_are_compared_promise_nothing() -> None:
    harness = following(phase("checking"), standby(process="absent"))
    assert harness.of(ListenForLeader) == (
        ListenForLeader(leader="pg1", after=None, revision=None, can_promise=False),
    )
    missing = (vote_received(name, "misses") for name in ("pg3", "pg4"))
    assert not harness.receive(LEADER_TIMED_OUT, *missing).of(StopReceiving)


@pytest.mark.parametrize("field", ["replay_paused", "has_apply_delay"])
def test_standby_is_not_ready_while_replay_is_paused_or_delayed(field) -> None:
    ready = ListenForLeader(leader="pg1", after=2.0, revision=7)
    harness = following().receive(standby(**{field: True}))
    assert harness.emitted == (ready.model_copy(update={"can_promise": False}),)
    assert harness.receive(standby()).emitted == (ready,)


def test_standby_is_not_ready_while_postgres_ignores_reloads() -> None:
    harness = following().receive(ReloadChecked(error="syntax error"))
    assert [one.can_promise for one in harness.of(ListenForLeader)] == [False]
    harness = harness.receive(ReloadChecked(error=None))
    assert [one.can_promise for one in harness.of(ListenForLeader)] == [True]


def test_standby_is_not_ready_while_its_replay_is_far_behind() -> None:
    def behind(megabytes):
        return standby(received_lsn=100 << 20, replayed_lsn=(100 - megabytes) << 20)

    harness = following().receive(behind(90))
    assert not harness.of(ListenForLeader)
    harness = harness.receive(behind(60), at=harness.at + 6)
    assert [one.can_promise for one in harness.of(ListenForLeader)] == [False]
    assert [one.can_promise for one in harness.receive(behind(1)).emitted] == [True]


def test_pause_of_a_failed_promise_does_not_restart_the_timeout() -> None:
    missing = (vote_received(name, "misses") for name in ("pg3", "pg4"))
    harness = following(LEADER_TIMED_OUT, *missing, standby(replay_paused=True))
    harness = harness.receive(ReceivingGoesOn(revision=7, error="replay is blocked"))
    assert not harness.of(ListenForLeader)
    assert harness.state.is_silent


def test_standby_is_not_ready_while_logins_do_not_reach_its_postmaster() -> None:
    ready = (ListenForLeader(leader="pg1", after=2.0, revision=7),)
    unreachable = LoginChecked(postmaster_pid=7, error="gone", lacks_server_error=True)
    harness = following(standby(postmaster_pid=7)).receive(unreachable)
    assert harness.of(ListenForLeader) == (
        ListenForLeader(leader="pg1", after=None, revision=None, can_promise=False),
    )
    harness = harness.receive(LoginChecked(postmaster_pid=7, error="wrong password"))
    assert harness.of(ListenForLeader) == ready
    restarted = harness.receive(unreachable).receive(standby(postmaster_pid=8))
    assert restarted.of(ListenForLeader) == ready


def test_standby_without_the_dcs_keeps_streaming_until_it_reaches_it() -> None:
    """The leader may have revoked the permission and stopped its heartbeats."""
    harness = following(DCS_LOST, LEADER_TIMED_OUT, standbys=("pg2",), quorum=0)
    assert not [m for m in harness.all_emitted if isinstance(m, StopReceiving)]
    assert harness.receive(StoreAnswered()).of(StopReceiving)


def test_standby_without_the_dcs_supports_the_takeover_of_another() -> None:
    harness = following(DCS_LOST, LEADER_TIMED_OUT, vote_received("pg3", "misses"))
    harness = harness.receive(vote_received("pg4", "misses"))
    assert not harness.of(StopReceiving)
    assert harness.receive(vote_received("pg4", "promised")).of(StopReceiving)


def test_standby_receiving_heartbeats_keeps_streaming() -> None:
    harness = following(
        vote_received("pg3", "promised"), vote_received("pg4", "promised")
    )
    assert not harness.of(StopReceiving)


def test_vote_for_another_key_revision_is_ignored() -> None:
    harness = following(
        LEADER_TIMED_OUT,
        vote_received("pg3", "misses", revision=6),
        vote_received("pg4", "misses"),
    )
    assert not harness.of(StopReceiving)


def test_most_advanced_standby_takes_over_with_quorum() -> None:
    harness = promised(900).receive(vote_received("pg3", "promised", 900))
    assert not harness.of(TakeoverDue)
    harness = harness.receive(vote_received("pg4", "promised", 800))
    assert harness.of(TakeoverDue) == (TakeoverDue(leader="pg1", revision=7),)
    assert not harness.receive(vote_received("pg4", "promised", 801)).of(TakeoverDue)


def test_lagging_standby_never_takes_over() -> None:
    harness = promised(900).receive(
        vote_received("pg3", "promised", 901), vote_received("pg4", "promised", 900)
    )
    late = harness.receive(TimerFired(name="takeover:try", due_at=0), at=1000)
    assert not [m for m in late.all_emitted if isinstance(m, TakeoverDue)]


@pytest.mark.parametrize(("excess", "is_due"), [(0, True), (1, False)])
def test_takeover_respects_maximum_lag_on_failover(excess, is_due):
    status = LeaderStatus(optime=900 + ON.settings.maximum_lag_on_failover + excess)
    harness = promised(900).receive(
        cluster_observed(*MEMBERS, sync=key(), status=status),
        vote_received("pg3", "promised", 800),
        vote_received("pg4", "promised", 800),
    )
    assert bool(harness.of(TakeoverDue)) == is_due
    declined = [m for m in harness.all_emitted if isinstance(m, TakeoverDeclined)]
    assert [m.reason.code for m in declined] == ([] if is_due else ["CANDIDATE_LAG"])


@pytest.mark.parametrize(
    "silence", [LEADER_TIMED_OUT, LeaderEnded(leader="pg1", revision=7)]
)
@pytest.mark.parametrize(("lag", "is_due"), [(1 << 20, True), ((1 << 20) + 1, False)])
def test_standby_takes_over_only_if_it_lacks_at_most_1_mb(silence, lag, is_due):
    """TAKE-25."""
    harness = following(
        silence.model_copy(update={"leader_lsn": 900 + lag}),
        vote_received("pg3", "promised", 800),
        vote_received("pg4", "promised", 800),
    ).receive(ReceivingStopped(leader="pg1", revision=7, lsn=900))
    assert bool(harness.of(TakeoverDue)) == is_due
    declined = [m.reason.code for m in harness.of(TakeoverDeclined)]
    assert declined == ([] if is_due else ["TAKEOVER_WAL_MISSING"])


def test_standby_at_same_lsn_waits_for_higher_priority() -> None:
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    first = member("pg3", tags=tags(failover_priority=2))
    harness = harness.receive(
        cluster("pg1", "pg2", first, "pg4"),
        ReceivingStopped(leader="pg1", revision=7, lsn=900),
        vote_received("pg3", "promised", 900),
        vote_received("pg4", "promised", 800),
    )
    (timer,) = harness.of(SetTimer)
    assert not harness.of(TakeoverDue)
    tried = harness.receive(TimerFired(name=timer.name, due_at=timer.at), at=timer.at)
    assert tried.of(TakeoverDue)


@pytest.mark.parametrize(
    ("own", "is_first"),
    [
        ({}, True),
        ({"disk_full": True}, False),
        ({"refuses_clients": True}, False),
        ({"other_collations": "en_US.UTF-8 2.17"}, False),
        ({"site": "far"}, False),
    ],
)
def test_impaired_or_remote_standby_lets_an_equal_one_try_first(own, is_first) -> None:
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    members = (
        member(name, **({"site": "near"} | (own if name == "pg2" else {})))
        for name in ("pg1", "pg2", "pg3", "pg4")
    )
    harness = harness.receive(
        cluster(*members),
        ReceivingStopped(leader="pg1", revision=7, lsn=900),
        vote_received("pg3", "promised", 900),
        vote_received("pg4", "promised", 800),
    )
    assert bool(harness.of(TakeoverDue)) == is_first


def test_nofailover_standby_is_not_waited_for() -> None:
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    never = member("pg3", tags=tags(nofailover=True))
    harness = harness.receive(
        cluster("pg1", "pg2", never, "pg4"),
        ReceivingStopped(leader="pg1", revision=7, lsn=900),
        vote_received("pg3", "promised", 900),
        vote_received("pg4", "promised", 900),
    )
    assert harness.of(TakeoverDue)


def test_a_promise_ends_with_the_revision_of_the_key_and_not_with_time() -> None:
    harness = promised()
    assert not harness.receive(cluster(), at=10_000).of(ReceiveAgain)
    assert not harness.receive(LeaderHeardAgain(leader="pg1")).of(ReceiveAgain)
    assert not harness.receive(LeaderHeardAgain(leader="pg1")).of(ListenForLeader)
    again = harness.receive(cluster(revision=8))
    assert again.emitted[:2] == (
        ReceiveAgain(revision=7),
        ListenForLeader(leader="pg1", after=2.0, revision=8),
    )


def test_promise_from_previous_run_is_kept() -> None:
    found = PromiseFound(leader="pg1", revision=7, lsn=900)
    harness = start_actor(TAKEOVER, found, ON, phase("standby"), standby(), name="pg2")
    harness = harness.receive(cluster())
    assert not harness.of(ReceiveAgain)
    assert not harness.of(ListenForLeader)
    assert harness.of(TellStance)[0].stance.lsn == 900
    assert harness.receive(cluster(revision=8)).of(ReceiveAgain)


def test_recloned_standby_is_not_a_candidate() -> None:
    harness = promised().receive(phase("cloning"), phase("standby"))
    harness = harness.receive(
        vote_received("pg3", "promised", 1), vote_received("pg4", "promised", 1)
    )
    assert not harness.of(TakeoverDue)


def test_no_promise_unless_streaming_has_stopped() -> None:
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    harness = harness.receive(ReceivingGoesOn(revision=7, error="replay is paused"))
    harness = harness.receive(
        vote_received("pg3", "promised", 1), vote_received("pg4", "promised", 1)
    )
    assert not harness.emitted
    assert harness.state.promise is None


def test_failed_stop_of_streaming_is_retried() -> None:
    """A long query on a standby holds up the replay of WAL for a while."""
    harness = following(
        LEADER_TIMED_OUT, vote_received("pg3", "misses"), vote_received("pg4", "misses")
    )
    harness = harness.receive(
        ReceivingGoesOn(revision=7, error="the replay is held up")
    )
    (timer,) = harness.of(SetTimer)
    assert not harness.of(StopReceiving)
    harness = harness.receive(TimerFired(name=timer.name, due_at=timer.at), at=timer.at)
    assert harness.of(StopReceiving)


def test_monitoring_resumes_when_leader_heartbeats_return() -> None:
    harness = following(LEADER_TIMED_OUT).receive(LeaderHeardAgain(leader="pg1"))
    assert harness.of(ListenForLeader)
    assert harness.of(TellStance)[0].stance.says == "hears"


def test_member_with_the_application_name_of_a_voter_is_no_voter() -> None:
    """SYNC-10: PostgreSQL shows both names as `??2`, but only one member has the WAL."""
    sync = key(standbys=("Ä2", "pg3"))
    view = cluster_observed("pg1", "ä2", "ö2", leader="pg1", sync=sync).view
    assert TakeoverState(member="ä2", cluster=view).key == sync
    assert TakeoverState(member="ö2", cluster=view).key is None


def test_no_takeover_while_paused() -> None:
    harness = promised().receive(PAUSED)
    assert harness.of(IgnoreBeats)
    harness = harness.receive(
        vote_received("pg3", "promised", 1), vote_received("pg4", "promised", 1)
    )
    assert not harness.of(TakeoverDue)


def test_no_takeover_if_leader_differs_from_sync_key() -> None:
    harness = following(LEADER_TIMED_OUT, vote_received("pg3", "misses"))
    harness = harness.receive(cluster(leader="pg4"), vote_received("pg4", "misses"))
    assert not harness.of(StopReceiving)


@pytest.mark.parametrize(("revision", "has_timed_out"), [(7, True), (6, False)])
def test_leader_stop_notice_counts_as_heartbeat_timeout(
    revision: int, has_timed_out: bool
) -> None:
    """TAKE-15: a notice for another revision of the key is ignored."""
    harness = following(LeaderEnded(leader="pg1", revision=revision))
    assert bool(harness.of(TellStance)) is has_timed_out


def first_standby(source: str, timeline: int, lsn: int) -> ActorHarness[TakeoverState]:
    """Return a standby that streamed from `source` when the new leader pg1 was lost,
    just after pg1 succeeded pg4.
    """
    first = FirstStandbys(
        names=("pg2",), takeover_after=3.0, former_leader="pg4", timeline=2, lsn=900
    )
    receiver = WalReceiver(
        status="streaming",
        sender_host=source,
        sender_port=5432,
        slot_name="pg2",
        latest_end_lsn=lsn,
    )
    return following(
        standby(receiver=receiver, timeline=timeline),
        LEADER_TIMED_OUT,
        ReceivingStopped(leader="pg1", revision=7, lsn=lsn),
        standbys=(),
        quorum=0,
        takeover_after=None,
        first_standbys=first,
    )


@pytest.mark.parametrize(("source", "timeline"), [("pg4", 2), ("pg1", 2), ("pg1", 3)])
def test_a_first_standby_that_has_what_the_leader_began_with_takes_over(
    source: str, timeline: int
) -> None:
    assert first_standby(source, timeline, 900).of(TakeoverDue)


@pytest.mark.parametrize(
    ("source", "timeline", "lsn"),
    [
        pytest.param("pg4", 2, 899, id="behind"),
        pytest.param("pg4", 1, 950, id="on an older timeline"),
        pytest.param("pg3", 2, 950, id="of another's history"),
        pytest.param("elsewhere", 2, 950, id="of no member's"),
    ],
)
def test_first_standby_that_may_lack_wal_does_not_take_over(
    source: str, timeline: int, lsn: int
) -> None:
    assert not first_standby(source, timeline, lsn).of(TakeoverDue)


def follow(name: str) -> FollowUpstream:
    upstream = Upstream(member=name, host=name, port="5432", slot=None, is_leader=True)
    return FollowUpstream(upstream=upstream, timeout=30.0)


FOLLOWED = UpstreamFollowed(restarted=False)


def taken_over(by: str, *members: Any) -> ClusterObserved:
    sync = SyncState(leader=by, standbys=(), quorum=0, revision=8)
    return cluster_observed(*(members or MEMBERS), leader=by, sync=sync)


def test_promise_outlasts_a_takeover_until_the_standby_is_redirected() -> None:
    harness = promised().receive(
        follow("pg1"), FOLLOWED, taken_over("pg3"), follow("pg3")
    )
    assert harness.state.promise is not None
    assert harness.receive(FOLLOWED).of(ReceiveAgain) == (ReceiveAgain(revision=7),)


@pytest.mark.parametrize(
    "view",
    [
        pytest.param(
            cluster_observed(*MEMBERS, leader=None, sync=None), id="DCS wiped"
        ),
        pytest.param(cluster(leader=None, revision=8), id="no leader"),  # type: ignore[arg-type]
        pytest.param(taken_over("pg3", "pg1", "pg2"), id="new leader has no key"),
        pytest.param(
            cluster_observed(*MEMBERS, leader="pg1", sync=taken_over("pg3").view.sync),
            id="stale leader key",
        ),
    ],
)
def test_promise_is_kept_without_evidence_that_the_old_leader_continues(
    view: ClusterObserved,
) -> None:
    harness = promised().receive(follow("pg1"), FOLLOWED, view)
    assert harness.state.promise is not None


def test_new_leader_keeps_its_promise_until_it_is_promoted() -> None:
    harness = promised().receive(taken_over("pg2"))
    assert harness.state.promise is not None
    assert harness.receive(phase("primary")).of(ReceiveAgain)


def test_restarted_daemon_keeps_the_promise_until_the_standby_is_redirected() -> None:
    found = PromiseFound(leader="pg1", revision=7, lsn=900)
    harness = start_actor(TAKEOVER, found, ON, phase("standby"), standby(), name="pg2")
    harness = harness.receive(taken_over("pg3"))
    assert harness.state.promise is not None
    assert harness.receive(follow("pg3"), FOLLOWED).of(ReceiveAgain)


def test_incomplete_promise_of_an_earlier_daemon_ends_with_the_revision() -> None:
    found = PromiseFound(leader="", revision="", lsn=0)
    assert start_actor(TAKEOVER, found, ON, cluster(), name="pg2").of(ReceiveAgain)


@pytest.mark.parametrize("role", ["primary", "promoted", "demoted"])
def test_replicatefrom_does_not_lead_back_to_the_deposed_primary(role: str) -> None:
    tagged = configured(
        "pg2",
        synchronous_mode="quorum",
        takeover_after=2.0,
        tags=tags(replicatefrom="pg1"),
    )
    view = taken_over("pg3", member("pg1", role=role), "pg2", "pg3")
    harness = promised().receive(tagged, follow("pg1"), FOLLOWED, view)
    assert harness.state.promise is not None
    assert harness.receive(follow("pg3"), FOLLOWED).of(ReceiveAgain)


@pytest.mark.parametrize(("source", "ends"), [("pg3", True), ("pg1", False)])
def test_promise_of_a_stopped_server_ends_before_it_starts(
    source: str, ends: bool
) -> None:
    """A rewound or cloned server may have to stream before its start can complete."""
    upstream = follow(source).upstream
    assert upstream is not None
    stopped = promised().receive(taken_over("pg3"), phase("stopped"))
    for command in (
        CheckDivergence(upstream=upstream, timeout=10.0),
        RewindPostgres(upstream=upstream, timeout=10.0),
        ClonePostgres(source=upstream),
    ):
        assert bool(stopped.receive(command).of(ReceiveAgain)) is ends


FAILSAFE = configured(
    "pg2", synchronous_mode="quorum", takeover_after=2.0, failsafe_mode=True
)


@pytest.mark.parametrize("sync", [key(), None], ids=["expired", "wiped"])
def test_heartbeats_are_acknowledged_in_failsafe_mode_without_a_leader_key(
    sync: SyncState | None,
) -> None:
    """TAKE-18"""
    leaderless = cluster_observed(*MEMBERS, leader=None, sync=sync)
    assert following(FAILSAFE, leaderless).emitted == (
        ListenForLeader(leader="pg1", after=None, revision=None),
    )
    assert following(leaderless).emitted == (IgnoreBeats(),)


def test_standby_with_a_promise_acknowledges_nothing_without_a_leader_key() -> None:
    """TAKE-06, TAKE-18: the promise would count at once if the key returned."""
    leaderless = cluster_observed(*MEMBERS, leader=None, sync=key())
    assert promised().receive(FAILSAFE, leaderless).emitted == (IgnoreBeats(),)


@pytest.mark.parametrize(
    ("patroni", "voters", "needed"),
    [(None, ["pg3", "pg4"], 2), ("pg3", ["pg4"], 1), ("pg1", [], 0)],
)
def test_path_of_the_votes_is_tested_among_members_that_can(
    patroni: str | None, voters: list[str], needed: int
) -> None:
    """TAKE-10"""
    members = (member(name, protocol=0 if name == patroni else 6) for name in MEMBERS)
    command = following(cluster(*members)).state.listening
    assert command is not None
    assert [voter.name for voter in command.voters] == voters
    assert command.needed_voters == needed


@pytest.mark.parametrize(
    ("leader", "needed"),
    [(member("pg1"), 0), (member("pg1", hlc="1", protocol=5), 6)],
    ids=["Patroni", "an earlier release"],
)
def test_a_permission_that_is_left_over_under_another_daemon_starts_no_timeout(
    leader, needed
):
    """TAKE-26"""
    settings = configured(
        "pg2", synchronous_mode="quorum", takeover_after=2.0, takeover_protocol=needed
    )
    harness = following().receive(settings, cluster(leader, *MEMBERS[1:]))
    assert (harness.state.listening.after, harness.state.listening.revision) == (
        None,
        None,
    )
    assert not harness.receive(LEADER_TIMED_OUT).state.is_silent
