"""Callbacks: each event is reported once, with the role at that time."""

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter

from regnal.actors.callbacks import CALLBACKS, CallbackState
from regnal.messages import settings
from regnal.messages.base import Message
from regnal.messages.callbacks import RunCallback
from regnal.messages.lease import LeaderHandedOver, LeaderReleased, LeaseRefused
from regnal.messages.operations import DemotePostgres, FollowLeader, IntentFailed
from regnal.messages.postgres import (
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    SynchronousStandbysSet,
    Upstream,
    UpstreamFollowed,
)
from regnal.messages.reasons import because
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import (
    ActorHarness,
    acquired,
    configured,
    phase,
    renewed,
    start_actor,
)

ALL = settings.Callbacks(
    on_start=True, on_stop=True, on_restart=True, on_reload=True, on_role_change=True
)
SETTINGS = configured(callbacks=ALL)
REMOTE = configured(callbacks=ALL, standby_cluster=StandbyCluster(host="far"))
REASON = because("SHUTDOWN")
PG2 = Upstream(member="pg2", host="pg2", port="5432", slot="pg1", is_leader=True)
STANDBY_RUNS = PostgresStarted(role="standby", postmaster_pid=7)
PRIMARY_RUNS = PostgresStarted(role="primary", postmaster_pid=7)
STOPPED = PostgresStopped(control=None)
PROMOTED = PostgresPromoted(timeline=2, lsn=1, history=())
GONE = phase("stopped", "primary", "crashed")

STANDBY = start_actor(CALLBACKS, SETTINGS, phase("standby"))
PRIMARY = start_actor(CALLBACKS, SETTINGS, phase("primary"), acquired())


def ran(harness: ActorHarness[CallbackState]) -> Sequence[tuple[str, str]]:
    """Return the action and role of every callback that was run, except the first."""
    return [
        (emitted.action, emitted.role)
        for emitted in harness.all_emitted
        if isinstance(emitted, RunCallback)
    ][1:]


def test_an_adopted_standby_is_started() -> None:
    assert STANDBY.all_emitted == (
        RunCallback(action="on_start", role="replica", scope="demo"),
    )


def test_on_start_for_adopted_server_waits_for_settings() -> None:
    """CB-01: in pause nothing else is reported of it afterwards."""
    harness = start_actor(CALLBACKS, phase("standby"), SETTINGS)
    assert harness.emitted == STANDBY.all_emitted


def test_an_adopted_primary_is_started_once_it_holds_the_lease() -> None:
    """CB-02: `on_start` waits for the lease, so that it reports the right role."""
    harness = start_actor(CALLBACKS, SETTINGS, phase("primary"))
    assert harness.emitted == ()
    harness = harness.receive(acquired(), renewed())
    assert harness.all_emitted == (
        RunCallback(action="on_start", role="primary", scope="demo"),
    )


def test_a_new_cluster_is_reported_when_it_has_a_leader() -> None:
    """docs/contracts.md#callbacks: not during bootstrap."""
    harness = start_actor(
        CALLBACKS,
        SETTINGS,
        phase("bootstrapping", "absent", "initializing new cluster"),
        phase("primary", "bootstrapping"),
    )
    assert harness.all_emitted == ()
    assert harness.receive(acquired()).emitted == (
        RunCallback(action="on_start", role="primary", scope="demo"),
    )


def test_a_promotion_is_one_change_of_role_to_primary() -> None:
    harness = STANDBY.receive(
        acquired(),
        phase("promoting", "standby", intent="become_primary"),
        PROMOTED,
        phase("primary", "promoting"),
        renewed(),
    )
    assert ran(harness) == [("on_role_change", "primary")]


@pytest.mark.parametrize("lease_ends", ["before the stop", "after the stop"])
def test_a_demotion_is_a_stop_and_a_change_of_role(lease_ends: str) -> None:
    """CB-03: whichever comes first, the hand-over or the end of the server."""
    stopped = (STOPPED, phase("stopped", "stopping", "stopped"))
    handed_over = (LeaderHandedOver(to="pg2"),)
    harness = PRIMARY.receive(
        DemotePostgres(mode="graceful", reason=REASON),
        phase("stopping", "primary", "stopping"),
        *(handed_over if lease_ends == "before the stop" else ()),
        *stopped,
        *(handed_over if lease_ends == "after the stop" else ()),
        phase("starting", "stopped", "starting"),
        STANDBY_RUNS,
        phase("standby", "starting"),
    )
    assert ran(harness) == [("on_stop", "demoted"), ("on_role_change", "replica")]


def test_the_end_of_the_daemon_is_a_stop_of_a_primary() -> None:
    harness = PRIMARY.receive(phase("stopping", "primary", "stopping"), STOPPED)
    assert ran(harness) == [("on_stop", "primary")]


def test_on_stop_is_last_callback_at_shutdown() -> None:
    """CB-05: another callback would end the script that moves an address away."""
    ending = phase("stopping", "checkpointing", "stopping", intent="stop_for_shutdown")
    stopped = phase("stopped", "stopping", "stopped")
    harness = PRIMARY.receive(ending, STOPPED, stopped, LeaderReleased(member="pg1"))
    assert ran(harness) == [("on_stop", "primary")]


@pytest.mark.parametrize("options", [{}, {"intent": "stop_for_shutdown"}])
def test_start_in_same_role_runs_on_start(options: dict[str, str]) -> None:
    """An upgrade stops a standby with the intent of a daemon shutdown."""
    harness = STANDBY.receive(
        phase("stopping", "standby", "stopping", **options),
        STOPPED,
        phase("stopped", "stopping", "stopped"),
        phase("starting", "stopped", "starting"),
        STANDBY_RUNS,
        phase("standby", "starting"),
    )
    assert ran(harness) == [("on_stop", "replica"), ("on_start", "replica")]


def test_restart_runs_on_restart() -> None:
    harness = PRIMARY.receive(
        phase("restarting", "primary", "restarting"),
        PRIMARY_RUNS,
        phase("primary", "restarting"),
    )
    assert ran(harness) == [("on_restart", "primary")]


def test_reload_runs_on_reload() -> None:
    assert ran(PRIMARY.receive(PostgresReloaded())) == [("on_reload", "primary")]
    follows = STANDBY.receive(UpstreamFollowed(restarted=False))
    assert ran(follows) == [("on_reload", "replica")]
    follows = STANDBY.receive(UpstreamFollowed(restarted=True))
    assert ran(follows) == [("on_restart", "replica")]


def test_other_synchronous_standbys_are_a_reload_of_the_primary() -> None:
    """CB-01: `on_reload` is the only callback that reports a change of the synchronous
    standbys.
    """
    names = SynchronousStandbysSet(value="pg2", lsn=9)
    assert ran(PRIMARY.receive(names, names)) == [("on_reload", "primary")]
    assert ran(STANDBY.receive(names)) == []


def test_demoted_primary_runs_on_role_change_once() -> None:
    """CB-03: it may start before the next leader is known, and follows it by a reload."""
    harness = PRIMARY.receive(
        DemotePostgres(mode="graceful", reason=REASON),
        phase("stopping", "primary", "stopping"),
        STOPPED,
        phase("stopped", "stopping", "stopped"),
        LeaderHandedOver(to="pg2"),
        FollowLeader(upstream=None, check_divergence=False, reason=REASON),
        phase("starting", "stopped"),
        STANDBY_RUNS,
        phase("standby", "starting"),
        FollowLeader(upstream=PG2, check_divergence=True, reason=REASON),
        UpstreamFollowed(restarted=False),
    )
    assert ran(harness) == [("on_stop", "demoted"), ("on_role_change", "replica")]
    assert ran(harness.receive(UpstreamFollowed(restarted=False)))[-1] == (
        "on_reload",
        "replica",
    )


def test_becoming_standby_leader_runs_only_on_role_change() -> None:
    harness = start_actor(CALLBACKS, REMOTE, phase("standby")).receive(
        acquired(), UpstreamFollowed(restarted=False)
    )
    assert ran(harness) == [("on_role_change", "standby_leader")]
    harness = harness.receive(UpstreamFollowed(restarted=False))
    assert ran(harness)[1:] == [("on_reload", "standby_leader")]
    harness = harness.receive(
        LeaseRefused(action="renew", holder="pg2"), UpstreamFollowed(restarted=True)
    )
    assert ran(harness)[2:] == [("on_role_change", "replica")]


def test_the_end_of_a_standby_cluster_is_a_promotion() -> None:
    """CB-03, SBY-14: it is no replica in between, whose address would be taken away."""
    harness = start_actor(CALLBACKS, REMOTE, phase("standby"), acquired(), SETTINGS)
    harness = harness.receive(PROMOTED, phase("primary", "promoting"))
    assert ran(harness) == [
        ("on_role_change", "standby_leader"),
        ("on_role_change", "primary"),
    ]


def test_a_crashed_primary_that_starts_again_is_a_start() -> None:
    harness = PRIMARY.receive(
        GONE, phase("starting", "stopped", "starting"), PRIMARY_RUNS
    )
    assert ran(harness) == [("on_start", "primary")]


def test_a_crashed_primary_that_becomes_a_standby_changes_its_role() -> None:
    harness = PRIMARY.receive(GONE, LeaderReleased(member="pg1"), STANDBY_RUNS)
    assert ran(harness) == [
        ("on_role_change", "demoted"),
        ("on_role_change", "replica"),
    ]


def test_a_crashed_primary_that_does_not_start_changes_its_role_once() -> None:
    harness = PRIMARY.receive(
        GONE,
        IntentFailed(intent="start_as_primary", reason=REASON),
        LeaderReleased(member="pg1"),
        DemotePostgres(mode="offline", reason=REASON),
    )
    assert ran(harness) == [("on_role_change", "demoted")]


def test_a_promotion_by_hand_is_noticed() -> None:
    assert ran(STANDBY.receive(phase("primary", "standby"))) == [
        ("on_role_change", "primary")
    ]


def test_unconfigured_callback_is_not_run() -> None:
    only_stop = configured(callbacks=settings.Callbacks(on_stop=True))
    harness = start_actor(CALLBACKS, only_stop, phase("standby"), PostgresReloaded())
    assert harness.all_emitted == ()
    harness = harness.receive(phase("stopping", "standby"), STOPPED)
    assert harness.emitted == (
        RunCallback(action="on_stop", role="replica", scope="demo"),
    )


ANYTHING: tuple[Message, ...] = (
    SETTINGS,
    REMOTE,
    acquired(),
    renewed(),
    LeaderReleased(member="pg1"),
    LeaseRefused(action="renew", holder=None),
    DemotePostgres(mode="offline", reason=REASON),
    IntentFailed(intent="start_as_primary", reason=REASON),
    phase("primary"),
    phase("standby"),
    phase("stopping"),
    phase("stopped"),
    phase("restarting"),
    STANDBY_RUNS,
    PRIMARY_RUNS,
    STOPPED,
    PROMOTED,
    PostgresReloaded(),
    UpstreamFollowed(restarted=False),
)


@given(st.lists(st.sampled_from(ANYTHING), max_size=25))
def test_a_change_of_role_is_never_to_the_role_before(
    messages: Sequence[Message],
) -> None:
    harness = start_actor(CALLBACKS, SETTINGS)
    for message in messages:
        before = harness.state.reported
        harness = harness.receive(message)
        for emitted in harness.of(RunCallback):
            if emitted.action == "on_role_change":
                assert before not in (None, emitted.role)
            elif emitted.action != "on_stop" and before is not None:
                assert emitted.role == before
        assert len(harness.emitted) <= 1


def test_the_state_can_be_written_and_read() -> None:
    adapter = TypeAdapter(CallbackState)
    assert adapter.validate_json(adapter.dump_json(PRIMARY.state)) == PRIMARY.state
