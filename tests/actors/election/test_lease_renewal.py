"""Periodic work of the election actor: the HA loop cycle, lease renewal, timers and DCS
responses.

ELEC-01, ELEC-06, ELEC-18, P-ELEC-08, P-ELEC-15, OPS.
"""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter
from pydantic_core import to_json

from regnal.actors.election.lease_renewal import WAKEUP_TIMER, next_wakeup_time
from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.daemon import ExitDaemon
from regnal.messages.fencing import WatchdogFailed
from regnal.messages.lease import (
    LeaderReleased,
    LeaseCommand,
    LeaseRefused,
    LeaseUnconfirmed,
    RenewLeader,
)
from regnal.messages.operations import (
    BecomePrimary,
    DemotePostgres,
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    StartAsPrimary,
)
from regnal.messages.postgres import (
    ObservePostgres,
    PostmasterExited,
    ReconnectStandby,
    ReplicationEnded,
)
from regnal.messages.probes import PeersProbed
from regnal.messages.reasons import because
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    renewed,
    standby,
    start_actor,
)
from tests.actors.election.views import (
    LEADER,
    MEMBERS,
    NOW,
    RACER,
    STANDBY,
    decide,
    peer,
    sync,
    with_settings,
)
from tests.examples import examples

DUE = replace(LEADER, heartbeat_at=NOW)
REASON = because("SHUTDOWN")


def timers(messages: tuple[Message, ...]) -> dict[str, Instant]:
    return {m.name: m.at for m in messages if isinstance(m, SetTimer)}


def renewals(given: Election, at: Instant = NOW) -> list[RenewLeader]:
    emitted = decide(given, TimerFired(name="heartbeat", due_at=at), at).emitted
    return [m for m in emitted if isinstance(m, RenewLeader)]


def test_cycle_polls_postgres_and_schedules_next_cycle() -> None:
    """Covers docs/internals.md, flow 1."""
    emitted = decide(replace(STANDBY, heartbeat_at=NOW)).emitted
    assert timers(emitted)["heartbeat"] == NOW + 10
    assert any(isinstance(m, ObservePostgres) for m in emitted)


def test_cycles_do_not_drift() -> None:
    """docs/internals.md, flow 1: the next cycle is scheduled from the planned start of this one,
    not from its actual start.
    """
    emitted = decide(replace(STANDBY, heartbeat_at=NOW - 0.4)).emitted
    assert timers(emitted)["heartbeat"] == NOW + 9.6


def test_cycle_schedule_restarts_after_stall() -> None:
    """docs/architecture.md 6: the cycles that were missed during a stall are skipped."""
    emitted = decide(replace(STANDBY, heartbeat_at=NOW - 35)).emitted
    assert timers(emitted)["heartbeat"] == NOW + 10


def test_another_loop_wait_takes_effect_at_once() -> None:
    """The dynamic configuration can change `loop_wait` while the daemon runs."""
    emitted = decide(STANDBY, configured(loop_wait=3)).emitted
    assert timers(emitted)["heartbeat"] == NOW + 3


def test_leader_renews_in_every_cycle() -> None:
    """ELEC-01: a renewal is retried for up to retry_timeout, but never beyond the time
    to step down.
    """
    (renewal,) = renewals(DUE)
    assert renewal.deadline == NOW + 10
    (renewal,) = renewals(replace(DUE, lease=replace(DUE.lease, until=NOW + 12)))
    assert renewal.deadline == NOW + 7


@pytest.mark.parametrize(
    "given",
    [
        pytest.param(
            replace(STANDBY, heartbeat_at=NOW), id="this member is not the leader"
        ),
        pytest.param(
            replace(DUE, lease=replace(DUE.lease, asking="renew")),
            id="a renewal is in flight",
        ),
        pytest.param(
            replace(DUE, lease=replace(DUE.lease, refused=True)), id="ELEC-02: refused"
        ),
        pytest.param(
            replace(DUE, stepping_down=True, busy="demote_postgres"),
            id="ELEC-02: this member is stepping down",
        ),
        pytest.param(
            replace(DUE, lease=replace(DUE.lease, handed_to="pg2")),
            id="flows 4: handed over",
        ),
        pytest.param(
            replace(DUE, shutdown=replace(DUE.shutdown, said=True)),
            id="ELEC-16: the daemon is shutting down",
        ),
    ],
)
def test_nothing_is_renewed(given: Election) -> None:
    """docs/internals.md, flow 2: the lease is renewed only if the latest decision is to keep it."""
    assert renewals(given) == []


def test_the_lease_is_renewed_in_pause() -> None:
    """PAUSE-01, PAUSE-07: the lease is renewed in pause even if it has expired."""
    given = with_settings(
        replace(DUE, lease=replace(DUE.lease, until=NOW - 5)), paused=True
    )
    assert len(renewals(given)) == 1


def test_lease_is_renewed_as_soon_as_dcs_recovers() -> None:
    """Covers docs/internals.md, flow 6."""
    given = replace(LEADER, store_lost_at=NOW - 3)
    step = decide(given, StoreAnswered())
    assert any(isinstance(m, RenewLeader) for m in step.emitted)
    assert step.state.store_lost_at is None


def test_a_late_response_does_not_shorten_the_lease() -> None:
    """Covers docs/internals.md, flow 2."""
    result = decide(
        replace(LEADER, lease=replace(LEADER.lease, asking="renew")), renewed(NOW + 20)
    ).state
    assert result.lease.until == NOW + 25


def test_lost_lease_response_times_out() -> None:
    """A lease request does not stay pending forever, even if the actor failed to handle
    its response.
    """
    result = decide(DUE).state
    assert result.lease.asking == "renew"
    assert result.lease.answer_by == NOW + 12
    assert next_wakeup_time(result, NOW + 11) == NOW + 12
    later = decide(result, at=NOW + 12.1)
    assert any(isinstance(m, RenewLeader) for m in later.emitted)


def test_single_timer_is_set_for_earliest_deadline() -> None:
    """An actor can wait only by setting a timer."""
    given = replace(
        STANDBY,
        failed=replace(STANDBY.failed, retry_at=NOW + 3),
        race=replace(STANDBY.race, may_try_at=NOW + 2),
    )
    step = decide(given)
    assert timers(step.emitted)[WAKEUP_TIMER] == NOW + 2
    assert WAKEUP_TIMER not in timers(decide(step.state).emitted)


def test_the_leader_wakes_when_it_must_step_down() -> None:
    """Invariant 1: the leader steps down even if no further message arrives."""
    assert next_wakeup_time(replace(LEADER, wake_at=None), NOW) == NOW + 20


def reconnections(given: Election, *snapshots: Message) -> list[bool]:
    """Return for each snapshot whether it makes the standby reconnect."""
    found = []
    for snapshot in snapshots:
        step = decide(given, snapshot)
        given = step.state
        found.append(ReconnectStandby() in step.emitted)
    return found


def led_by_pg2(**states: str) -> Message:
    members = (member(name, state=states.get(name, "running")) for name in MEMBERS)
    return cluster_observed(*members, leader="pg2")


DISCONNECTED = replace(STANDBY, postgres=standby(receiver=None).status)


@pytest.mark.parametrize("down", ["crashed", "starting", "restarting", "stopped"])
def test_a_standby_reconnects_once_when_its_upstream_runs_again(down: str) -> None:
    snapshots = led_by_pg2(), led_by_pg2(pg2=down), led_by_pg2(), led_by_pg2()
    assert reconnections(DISCONNECTED, *snapshots) == [False, False, True, False]


@pytest.mark.parametrize(
    ("given", "restarted"), [(STANDBY, "pg2"), (DISCONNECTED, "pg3")]
)
def test_no_reconnection_while_streaming_or_after_the_restart_of_another_member(
    given: Election, restarted: str
) -> None:
    down = led_by_pg2(**{restarted: "starting"})
    assert reconnections(given, down, led_by_pg2()) == [False, False]


def test_only_timer_and_poll_are_emitted_at_startup() -> None:
    result = start_actor(ELECTION, configured())
    assert {type(m) for m in result.emitted} == {SetTimer, ObservePostgres}
    assert result.step.rule == "wait_to_be_informed"


def test_first_rule_fires_once_state_is_complete() -> None:
    """A daemon that starts next to a running primary reacquires its lease."""
    result = start_actor(
        ELECTION, configured(), cluster_observed(*MEMBERS), primary(), phase("primary")
    )
    assert result.step.rule == "take_up_our_lease"


FRESH = start_actor(ELECTION, configured()).state
"""The state of a daemon that has read its configuration and received no other message.
"""

INTENTS = ("become_primary", "follow_leader", "demote_postgres", "start_as_primary")
ANYTHING: tuple[Message, ...] = (
    TimerFired(name="heartbeat", due_at=NOW),
    TimerFired(name=WAKEUP_TIMER, due_at=NOW),
    configured(),
    configured(paused=True),
    configured(failsafe_mode=True, synchronous_mode="on"),
    configured(ttl=5, loop_wait=1, retry_timeout=2, synchronous_mode="quorum"),
    cluster_observed(*MEMBERS),
    cluster_observed(*MEMBERS, leader="pg2"),
    cluster_observed(*MEMBERS, leader=None),
    cluster_observed("pg1", leader=None, initialize=None, config=None, history=None),
    cluster_observed(*MEMBERS, leader=None, sync=sync("pg2", "pg1")),
    cluster_observed(*MEMBERS, sync=sync("pg1")),
    StoreUnreachable(error="", unanswered_for=0),
    StoreAnswered(),
    acquired(NOW + 30),
    renewed(NOW + 31),
    LeaderReleased(member="pg1"),
    LeaseRefused(action="renew", holder=None),
    LeaseRefused(action="renew", holder="pg2"),
    LeaseRefused(action="acquire", holder="pg2"),
    LeaseUnconfirmed(action="acquire", error=""),
    LeaseUnconfirmed(action="renew", error=""),
    primary(),
    standby(),
    standby(receiver=None, timeline=0),
    standby(process="absent", in_recovery=None),
    standby(process="absent", data_directory="missing", in_recovery=None),
    *(
        phase(p)
        for p in ("primary", "standby", "stopped", "absent", "promoting", "stopping")
    ),
    PostmasterExited(pid=1, exit_status=None, signal=9, expected=False, control=None),
    ReplicationEnded(received_lsn=None),
    *(IntentFulfilled(intent=intent) for intent in INTENTS),
    *(IntentFailed(intent=intent, reason=REASON) for intent in INTENTS),
    *(IntentRefused(intent=intent, reason=REASON) for intent in INTENTS),
    PeersProbed(peers=RACER.race.peers, asked_at=NOW),
    PeersProbed(peers=(peer("pg2", role="primary"),), asked_at=NOW),
    WatchdogFailed(error=""),
)


@pytest.mark.heavy
@given(
    inputs=st.lists(
        st.tuples(st.sampled_from(ANYTHING), st.floats(0, 15)), max_size=40
    ),
    initial=st.sampled_from((FRESH, LEADER, STANDBY, RACER)),
)
@examples(60)
def test_lease_invariants_hold_for_any_message_sequence(
    inputs: list[tuple[Message, float]], initial: Election
) -> None:
    """The actor never raises, has one DCS request at a time, allows writes only with
    time left on the lease, and has a serializable state.
    """
    view, now = initial, NOW
    for message, passed in inputs:
        now += passed
        before = view
        step = decide(view, message, now)
        view = step.state
        requested = [m for m in step.emitted if isinstance(m, LeaseCommand)]
        assert len(requested) <= 1
        assert not requested or view.lease.asking is not None
        for emitted in step.emitted:
            if isinstance(emitted, BecomePrimary | StartAsPrimary):
                assert view.lease_is_safe(now), (before, message)
                assert not view.lease.handed_to
            if isinstance(emitted, ExitDaemon | DemotePostgres):
                assert not view.paused or not isinstance(emitted, ExitDaemon)
    adapter: TypeAdapter[Election] = TypeAdapter(Election)
    written = to_json(view, inf_nan_mode="strings")
    assert adapter.validate_json(written) == view
