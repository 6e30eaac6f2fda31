"""Rules for planned changes: switchover, lease transfer, and daemon shutdown.

ELEC-12, ELEC-16, ELEC-18, ELEC-25, P-ELEC-02, P-ELEC-04, P-ELEC-17, PAUSE-02, PAUSE-16,
SCHED-01, SCHED-02, SYNC-01, SYNC-19, P-SYNC-01, P-SYNC-02, P-QUORUM-07.
"""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from regnal.actors.election import switchover as rules
from regnal.actors.election.state import Election
from regnal.actors.election.substates import SwitchoverState
from regnal.actors.election.successors import candidates_for
from regnal.actors.election.update import update
from regnal.messages.candidacy import SwitchoverRefused
from regnal.messages.cluster import (
    ClusterObserved,
    FailoverRequest,
    HistoryLine,
    KeyRefused,
    LeaderStatus,
)
from regnal.messages.daemon import ShutdownCompleted, ShutdownRequested
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.lease import (
    HandOverLeader,
    LeaderHandedOver,
    LeaderReleased,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
    WithdrawHandOver,
)
from regnal.messages.operations import (
    DemotePostgres,
    IntentFailed,
    IntentFulfilled,
    PhaseChanged,
    StopForShutdown,
)
from regnal.messages.postgres import (
    ObservePostgres,
    PostgresObserved,
    PostgresStopped,
    ShutdownCheckpointed,
)
from regnal.messages.probes import PeersProbed, ProbePeers
from regnal.messages.reasons import because
from tests.actors.builders import WALL, envelope, member, sender, tags, view
from tests.actors.election.views import (
    CRASHED,
    DOWN,
    LEADER,
    MEMBERS,
    NEWCOMER,
    NOW,
    STANDBY,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    request,
    stopped_at,
    sync,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)

BOTH = (peer("pg2"), peer("pg3", position=800))
PROBED = replace(LEADER, race=replace(LEADER.race, peers=BOTH, peers_at=NOW))
REQUESTED = with_request(PROBED, leader="pg1")
"""A switchover without a candidate was requested, and all members responded."""

REGNAL = tuple(member(name, hlc="x") for name in MEMBERS)
TRANSFERRING = replace(
    with_cluster(LEADER, *REGNAL),
    phase="stopped",
    requests=replace(
        with_cluster(LEADER, *REGNAL).requests,
        switchover=SwitchoverState(
            candidate="pg2", asked_by_failover=False, stopping=True
        ),
    ),
    shutdown_lsn=1100,
)
"""PostgreSQL stopped for the switchover to pg2."""

NOT_STREAMING = with_postgres(
    with_request(PROBED, leader="pg1", candidate="pg2"), senders=(sender("pg3"),)
)

PROMOTED = (HistoryLine(timeline=1, lsn=900, reason="no recovery target specified"),)
"""The leader is on timeline 2; the other members' keys predate the promotion."""

LEAVING = replace(
    with_cluster(LEADER, *REGNAL),
    shutdown=replace(
        with_cluster(LEADER, *REGNAL).shutdown, asked=True, waits_since=NOW - 1
    ),
)
LEFT = replace(LEAVING, phase="stopped", shutdown_lsn=1100)
TRANSFERRED = replace(
    with_cluster(LEADER, *REGNAL, leader="pg2"),
    phase="stopped",
    lease=replace(
        with_cluster(LEADER, *REGNAL, leader="pg2").lease,
        until=None,
        handed_to="pg2",
        handed_at=NOW - 5,
    ),
)
STARTING = with_request(
    replace(CRASHED, phase="starting", busy="start_as_primary"), candidate="pg2"
)


def scheduled(given: Election, late: float, text: str | None = None) -> Election:
    """Add a switchover that was scheduled for `late` seconds ago, with current probe
    results.
    """
    due = datetime.fromtimestamp(WALL / 1e6 + NOW - late, UTC)
    failover_request = FailoverRequest(
        leader="pg1",
        candidate=None,
        scheduled_at=text or due.isoformat(),
        revision=7,
    )
    clustered = with_cluster(given, failover=failover_request)
    assert clustered.cluster is not None
    known = update(given, given, envelope(ClusterObserved(view=clustered.cluster), NOW))
    return replace(known, race=replace(known.race, peers_at=given.race.peers_at))


FIRING_CASES = {
    "PAUSE-16: the daemon shuts down in pause": RuleCase(
        rules.leave_postgres_alone_when_paused,
        with_settings(LEAVING, paused=True),
        (ShutdownCompleted,),
    ),
    "ELEC-16: its PostgreSQL is stopped first": RuleCase(
        rules.stop_postgres_for_the_shutdown, LEAVING, (StopForShutdown,)
    ),
    "ELEC-16: also before all is known": RuleCase(
        rules.stop_postgres_for_the_shutdown,
        replace(LEAVING, cluster=None),
        (StopForShutdown,),
    ),
    "ELEC-16: whatever it was busy with": RuleCase(
        rules.stop_postgres_for_the_shutdown,
        replace(
            LEAVING,
            phase="following",
            busy="follow_leader",
            lease=replace(LEAVING.lease, until=None),
        ),
        (StopForShutdown,),
    ),
    "flows 4: the key goes to the candidate": RuleCase(
        rules.hand_the_lease_over,
        TRANSFERRING,
        (
            HandOverLeader(
                member="pg1", to="pg2", last_lsn=1100, ttl=30, deadline=NOW + 10
            ),
        ),
    ),
    "P-ELEC-02: on shutdown, to the standby that streamed last": RuleCase(
        rules.hand_the_lease_over, LEFT, (HandOverLeader,)
    ),
    "P-ELEC-02: also right after a promotion": RuleCase(
        rules.hand_the_lease_over,
        with_postgres(
            with_cluster(
                LEFT,
                *(member(n, hlc="x", timeline=1) for n in MEMBERS),
                history=PROMOTED,
            ),
            timeline=2,
        ),
        (HandOverLeader,),
    ),
    "flows 4: Patroni does not support lease transfer": RuleCase(
        rules.hand_the_lease_over,
        with_cluster(TRANSFERRING, *MEMBERS),
        (ReleaseLeader(member="pg1", last_lsn=1100, deadline=NOW + 10),),
    ),
    "flows 4: PostgreSQL crashed while it stopped": RuleCase(
        rules.give_the_switchover_up_after_a_crash,
        replace(TRANSFERRING, shutdown_lsn=None),
        (WriteFailover,),
    ),
    "flows 4: the candidate did not take the key": RuleCase(
        rules.withdraw_an_unanswered_hand_over,
        TRANSFERRED,
        (WithdrawHandOver, WriteFailover),
    ),
    "ELEC-16: the end of a standby's daemon": RuleCase(
        rules.complete_the_shutdown,
        replace(
            STANDBY,
            shutdown=replace(STANDBY.shutdown, asked=True),
            phase="stopped",
            postgres=DOWN,
        ),
        (ShutdownCompleted,),
    ),
    "P-ELEC-02: PostgreSQL crashed, so the key stays": RuleCase(
        rules.complete_the_shutdown,
        replace(LEFT, postgres=DOWN, shutdown_lsn=None),
        (ShutdownCompleted,),
    ),
    "ELEC-18: the DCS is unreachable": RuleCase(
        rules.complete_the_shutdown,
        replace(
            LEFT,
            lease=replace(LEFT.lease, asking="hand_over"),
            shutdown=replace(LEFT.shutdown, waits_since=NOW - 6),
        ),
        (ShutdownCompleted,),
    ),
    "P-ELEC-02: the key is not released after shutdown completed": RuleCase(
        rules.complete_the_shutdown,
        replace(LEFT, postgres=DOWN, shutdown=replace(LEFT.shutdown, said=True)),
    ),
    "ELEC-25: all members are probed first": RuleCase(
        rules.probe_before_the_switchover,
        replace(REQUESTED, race=replace(REQUESTED.race, peers_at=NOW - 60)),
        (ProbePeers,),
    ),
    "ELEC-25: and waited for": RuleCase(
        rules.probe_before_the_switchover,
        replace(REQUESTED, race=replace(REQUESTED.race, probing=True)),
    ),
    "ELEC-25: the best can take over": RuleCase(
        rules.begin_the_switchover, REQUESTED, (DemotePostgres,)
    ),
    "ELEC-25: the candidate can take over": RuleCase(
        rules.begin_the_switchover,
        with_request(PROBED, leader="pg1", candidate="pg3"),
        (DemotePostgres,),
    ),
    "ELEC-25: a failover of a healthy cluster": RuleCase(
        rules.begin_the_switchover,
        with_request(PROBED, candidate="pg3"),
        (DemotePostgres,),
    ),
    "ELEC-25: the candidate has more WAL than it last reported": RuleCase(
        rules.begin_the_switchover,
        with_postgres(
            with_request(
                with_cluster(PROBED, status=LeaderStatus(optime=10**9)), "pg1", "pg3"
            ),
            senders=(sender("pg3", flush_lsn=10**9),),
        ),
        (DemotePostgres,),
    ),
    "ELEC-25: the candidate last reported an older timeline": RuleCase(
        rules.begin_the_switchover,
        with_postgres(
            with_request(with_cluster(PROBED, history=PROMOTED), "pg1", "pg3"),
            timeline=2,
            senders=(sender("pg3"),),
        ),
        (DemotePostgres,),
    ),
    "SYNC-19: a candidate that is not streaming yet gets a grace period": RuleCase(
        rules.wait_until_a_candidate_streams, NOT_STREAMING, (ObservePostgres,)
    ),
    "SYNC-19: and is rejected, since it would lack acknowledged commits": RuleCase(
        rules.begin_the_switchover,
        replace(
            NOT_STREAMING,
            requests=replace(NOT_STREAMING.requests, awaits_stream_since=NOW - 3),
        ),
        (SwitchoverRefused, WriteFailover),
    ),
    "SYNC-19: it may stream from another member": RuleCase(
        rules.begin_the_switchover,
        with_cluster(
            NOT_STREAMING,
            "pg1",
            member(
                "pg2", replication_state="streaming", tags=tags(replicatefrom="pg3")
            ),
            "pg3",
        ),
        (DemotePostgres,),
    ),
    "SYNC-19: a manual failover accepts a candidate that does not stream": RuleCase(
        rules.begin_the_switchover,
        with_request(NOT_STREAMING, candidate="pg2"),
        (DemotePostgres,),
    ),
    "SCHED-01: it is due": RuleCase(
        rules.begin_the_switchover, scheduled(PROBED, late=0.5), (DemotePostgres,)
    ),
    "PAUSE-02: to a named member in pause": RuleCase(
        rules.begin_the_switchover,
        with_request(with_settings(PROBED, paused=True), leader="pg1", candidate="pg2"),
        (DemotePostgres,),
    ),
    "P-ELEC-17: no member is eligible": RuleCase(
        rules.begin_the_switchover,
        replace(
            REQUESTED,
            race=replace(REQUESTED.race, peers=(peer("pg2", nofailover=True),)),
        ),
        (SwitchoverRefused, WriteFailover),
    ),
    "P-SYNC-01: not to an asynchronous member": RuleCase(
        rules.begin_the_switchover,
        with_cluster(
            with_settings(PROBED, synchronous_mode="on"),
            sync=sync("pg1", "pg2"),
            failover=request(leader="pg1", candidate="pg3"),
        ),
        (SwitchoverRefused, WriteFailover),
    ),
    "P-SYNC-02: a failover may": RuleCase(
        rules.begin_the_switchover,
        with_cluster(
            with_settings(PROBED, synchronous_mode="on"),
            sync=sync("pg1", "pg2"),
            failover=request(candidate="pg3"),
        ),
        (DemotePostgres,),
    ),
    "P-QUORUM-07: too few voters respond": RuleCase(
        rules.begin_the_switchover,
        with_cluster(
            with_settings(
                replace(
                    PROBED,
                    race=replace(
                        PROBED.race, peers=(peer("pg2"), peer("pg3", answered=False))
                    ),
                ),
                synchronous_mode="quorum",
            ),
            sync=sync("pg1", "pg2", "pg3", quorum=1),
            failover=request(leader="pg1"),
        ),
        (SwitchoverRefused, WriteFailover),
    ),
    "P-QUORUM-07: a named candidate needs no votes": RuleCase(
        rules.begin_the_switchover,
        with_cluster(
            with_settings(
                replace(
                    PROBED,
                    race=replace(
                        PROBED.race, peers=(peer("pg2"), peer("pg3", answered=False))
                    ),
                ),
                synchronous_mode="quorum",
            ),
            sync=sync("pg1", "pg2", "pg3", quorum=1),
            failover=request(leader="pg1", candidate="pg2"),
        ),
        (DemotePostgres,),
    ),
    "SCHED-02: it is stale": RuleCase(
        rules.drop_a_stale_schedule, scheduled(PROBED, late=15.1), (WriteFailover,)
    ),
    "SCHED-02: also in pause": RuleCase(
        rules.drop_a_stale_schedule,
        scheduled(with_settings(PROBED, paused=True), late=15.1),
        (WriteFailover,),
    ),
    "SCHED-01: a time without a zone never comes": RuleCase(
        rules.drop_a_stale_schedule,
        scheduled(PROBED, late=0, text="2030-03-17T17:46:40"),
        (WriteFailover,),
    ),
    "SCHED-01: no time at all": RuleCase(
        rules.drop_a_stale_schedule,
        scheduled(PROBED, late=0, text="soon"),
        (WriteFailover,),
    ),
    "ELEC-12: a failover while the local PostgreSQL is starting": RuleCase(
        rules.make_way_for_a_request_while_starting, STARTING, (DemotePostgres,)
    ),
    "ELEC-25: the candidate is already the leader": RuleCase(
        rules.clear_a_request_that_is_done,
        with_request(LEADER, candidate="pg1"),
        (WriteFailover,),
    ),
    "ELEC-25: the named leader is not the leader": RuleCase(
        rules.clear_a_request_that_is_done,
        with_request(LEADER, leader="pg2", candidate="pg3"),
        (WriteFailover,),
    ),
}
NON_FIRING_CASES = {
    "SYNC-19: another one streams, and will do": RuleCase(
        rules.wait_until_a_candidate_streams,
        with_cluster(NOT_STREAMING, failover=request(leader="pg1")),
    ),
    "PAUSE-16: not in pause": RuleCase(rules.leave_postgres_alone_when_paused, LEAVING),
    "PAUSE-16: no end": RuleCase(
        rules.leave_postgres_alone_when_paused, with_settings(LEADER, paused=True)
    ),
    "ELEC-16: it is being stopped": RuleCase(
        rules.stop_postgres_for_the_shutdown,
        replace(LEAVING, busy="stop_for_shutdown"),
    ),
    "ELEC-16: it does not run": RuleCase(
        rules.stop_postgres_for_the_shutdown,
        replace(NEWCOMER, shutdown=replace(NEWCOMER.shutdown, asked=True)),
    ),
    "ELEC-16: it stops at once for the lease": RuleCase(
        rules.stop_postgres_for_the_shutdown,
        replace(LEAVING, stepping_down=True, busy="demote_postgres"),
    ),
    "P-ELEC-02: PostgreSQL has not stopped": RuleCase(
        rules.hand_the_lease_over, replace(TRANSFERRING, shutdown_lsn=None)
    ),
    "P-ELEC-02: there is no candidate": RuleCase(
        rules.hand_the_lease_over,
        replace(TRANSFERRING, requests=replace(TRANSFERRING.requests, switchover=None)),
    ),
    "P-ELEC-02: no standby has the last record": RuleCase(
        rules.hand_the_lease_over, replace(LEFT, postgres=DOWN)
    ),
    "ELEC-09: the standbys that have it are tagged nofailover": RuleCase(
        rules.hand_the_lease_over,
        with_cluster(
            LEFT,
            *(member(n, hlc="x", tags=tags(nofailover=True)) for n in MEMBERS),
        ),
    ),
    "a DCS request is pending": RuleCase(
        rules.hand_the_lease_over,
        replace(TRANSFERRING, lease=replace(TRANSFERRING.lease, asking="renew")),
    ),
    "flows 4: it shut down cleanly": RuleCase(
        rules.give_the_switchover_up_after_a_crash, TRANSFERRING
    ),
    "flows 4: it has not stopped yet": RuleCase(
        rules.give_the_switchover_up_after_a_crash,
        replace(
            TRANSFERRING, shutdown_lsn=None, phase="stopping", busy="demote_postgres"
        ),
    ),
    "flows 4: there is time yet": RuleCase(
        rules.withdraw_an_unanswered_hand_over,
        replace(TRANSFERRED, lease=replace(TRANSFERRED.lease, handed_at=NOW - 4)),
    ),
    "flows 4: a lease request is in flight": RuleCase(
        rules.withdraw_an_unanswered_hand_over,
        replace(TRANSFERRED, lease=replace(TRANSFERRED.lease, asking="withdraw")),
    ),
    "ELEC-16: PostgreSQL has not stopped": RuleCase(
        rules.complete_the_shutdown, LEAVING
    ),
    "ELEC-18: the response may still arrive": RuleCase(
        rules.complete_the_shutdown,
        replace(LEFT, lease=replace(LEFT.lease, asking="hand_over")),
    ),
    "ELEC-16: no shutdown was requested": RuleCase(
        rules.complete_the_shutdown, CRASHED
    ),
    "ELEC-25: fresh probe results are available": RuleCase(
        rules.probe_before_the_switchover, REQUESTED
    ),
    "ELEC-25: nothing was requested": RuleCase(rules.begin_the_switchover, PROBED),
    "P-ELEC-17: another leads": RuleCase(
        rules.begin_the_switchover, with_request(PROBED, leader="pg2")
    ),
    "PAUSE-02: in pause only to a named member": RuleCase(
        rules.begin_the_switchover,
        with_request(with_settings(PROBED, paused=True), leader="pg1"),
    ),
    "PAUSE-02: nothing scheduled in pause": RuleCase(
        rules.begin_the_switchover,
        scheduled(with_settings(PROBED, paused=True), late=1),
    ),
    "SCHED-01: it is not due": RuleCase(
        rules.begin_the_switchover, scheduled(PROBED, late=-1)
    ),
    "SCHED-02: late, but not stale": RuleCase(
        rules.drop_a_stale_schedule, scheduled(PROBED, late=14.9)
    ),
    "SCHED-02: not due": RuleCase(
        rules.drop_a_stale_schedule, scheduled(PROBED, late=-3600)
    ),
    "SCHED-01: a standby clears nothing": RuleCase(
        rules.drop_a_stale_schedule, scheduled(STANDBY, late=60)
    ),
    "ELEC-12: there is no standby": RuleCase(
        rules.make_way_for_a_request_while_starting,
        with_cluster(STARTING, "pg1", failover=request(candidate="pg2")),
    ),
    "ELEC-12: nothing was requested": RuleCase(
        rules.make_way_for_a_request_while_starting,
        replace(STARTING, cluster=LEADER.cluster),
    ),
    "ELEC-25: the request is for another": RuleCase(
        rules.clear_a_request_that_is_done, REQUESTED
    ),
    "ELEC-25: it is being cleared": RuleCase(
        rules.clear_a_request_that_is_done,
        replace(
            with_request(LEADER, candidate="pg1"),
            requests=replace(
                with_request(LEADER, candidate="pg1").requests, clearing_failover=True
            ),
        ),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_a_switchover_from_request_to_hand_over() -> None:
    """ELEC-25, P-ELEC-02, docs/internals.md, flow 4: the leader probes the members, stops
    PostgreSQL cleanly, reads its final LSN and transfers the leader key.
    """
    result = decide(with_request(with_cluster(LEADER, *REGNAL), leader="pg1")).state
    assert result.race.probing
    result = decide(result, PeersProbed(peers=BOTH, asked_at=NOW)).state
    assert result.requests.switchover == SwitchoverState(
        "pg2", asked_by_failover=False, stopping=True
    )
    result = decide(
        result,
        PhaseChanged(phase="stopping", previous="primary", state="", intent=None),
    ).state
    stopped = decide(result, ShutdownCheckpointed(control=stopped_at(1100)))
    (command,) = (m for m in stopped.emitted if isinstance(m, HandOverLeader))
    assert (command.to, command.last_lsn) == ("pg2", 1100)
    handed = decide(stopped.state, LeaderHandedOver(to="pg2")).state
    assert not handed.has_lease
    assert handed.lease.handed_to == "pg2"


@pytest.mark.parametrize(
    ("mode", "standbys", "delay"),
    [("off", (), 1.0), ("quorum", ("pg2", "pg3"), 1.0), ("on", ("pg2",), None)],
)
def test_former_leader_delays_its_start_unless_commits_may_wait_for_it(
    mode, standbys, delay
):
    given = with_cluster(TRANSFERRING, *REGNAL, sync=sync("pg1", *standbys))
    result = rules.hand_the_lease_over(with_settings(given, synchronous_mode=mode), NOW)
    assert result.state.following.start_by == (NOW + delay if delay else 0.0)


def test_the_lease_is_renewed_until_it_is_handed_over() -> None:
    """P-ELEC-02: a stop may take long."""
    stopping = replace(
        TRANSFERRING, phase="stopping", shutdown_lsn=None, heartbeat_at=NOW
    )
    assert any(isinstance(m, RenewLeader) for m in decide(stopping).emitted)
    handing = replace(TRANSFERRING, heartbeat_at=NOW)
    assert not any(isinstance(m, RenewLeader) for m in decide(handing).emitted)


@pytest.mark.parametrize("state", ["shut down in recovery", "in production"])
def test_only_a_clean_shutdown_of_a_primary_is_handed_over(state: str) -> None:
    """P-ELEC-03: the position that others must reach is that of its checkpoint."""
    result = replace(TRANSFERRING, shutdown_lsn=None, phase="stopping")
    control = stopped_at(1100).model_copy(update={"state": state})
    step = decide(result, PostgresStopped(control=control))
    assert step.state.shutdown_lsn is None
    assert step.rule != "hand_the_lease_over"


def test_polling_stopped_server_keeps_list_of_streaming_standbys() -> None:
    """P-ELEC-02: an HA loop cycle may poll PostgreSQL while it stops for the daemon's
    shutdown.
    """
    result = replace(LEAVING, phase="stopping", busy="stop_for_shutdown")
    for _ in range(2):
        result = decide(result, PostgresObserved(status=DOWN)).state
    step = decide(result, PostgresStopped(control=stopped_at(1100)))
    assert [type(one) for one in step.emitted if not one.routine] == [HandOverLeader]


def test_rejected_lease_transfer_loses_lease() -> None:
    """ELEC-02: another member holds the key."""
    request_pending = replace(
        TRANSFERRING,
        lease=replace(
            TRANSFERRING.lease, asking="hand_over", handed_to="pg2", handed_at=NOW
        ),
    )
    result = decide(
        request_pending, LeaseRefused(action="hand_over", holder="pg3")
    ).state
    assert not result.has_lease
    assert result.lease.handed_to is None


def test_unconfirmed_lease_transfer_is_treated_as_possibly_done() -> None:
    """The leader does nothing with the lease until the successor's time to acquire it
    has elapsed.
    """
    request_pending = replace(
        TRANSFERRING,
        lease=replace(
            TRANSFERRING.lease, asking="hand_over", handed_to="pg2", handed_at=NOW
        ),
    )
    result = decide(
        request_pending, LeaseUnconfirmed(action="hand_over", error="")
    ).state
    assert result.lease.handed_to == "pg2"
    assert decide(result, at=NOW + 5).rule == "withdraw_an_unanswered_hand_over"


def test_transfer_completes_when_new_leader_takes_key() -> None:
    """docs/internals.md, flow 4: the transfer is complete once the new leader has bound the key
    to its own session.
    """
    given = replace(TRANSFERRED, lease=replace(TRANSFERRED.lease, own_session="s1"))
    for session, taken in (("s1", False), ("s2", True)):
        cluster = view(*REGNAL, leader="pg2")
        assert cluster.leader is not None
        key = cluster.leader.model_copy(update={"session": session})
        cluster = cluster.model_copy(update={"leader": key})
        result = decide(
            replace(given, lease=replace(given.lease, handed_at=NOW)),
            ClusterObserved(view=cluster),
        )
        assert (result.state.lease.handed_to is None) == taken


def test_withdrawn_lease_transfer_opens_leader_race() -> None:
    """docs/internals.md, flow 4: the leader key is then gone, although this member's DCS snapshot
    still shows it.
    """
    result = decide(
        replace(TRANSFERRED, lease=replace(TRANSFERRED.lease, asking="withdraw")),
        LeaderReleased(member="pg1"),
    )
    assert result.state.lease.handed_to is None
    assert result.state.lease.disowned


def test_rejected_clearing_of_request_is_retried_on_new_revision() -> None:
    """ELEC-25: until then the DCS would reject every retry."""
    clearing = decide(with_request(LEADER, candidate="pg1")).state
    refused = decide(clearing, KeyRefused(key="failover"))
    assert refused.emitted == ()
    newer = request(candidate="pg1").model_copy(update={"revision": 8})
    cluster = with_cluster(refused.state, failover=newer).cluster
    assert cluster is not None
    again = decide(refused.state, ClusterObserved(view=cluster))
    assert [m.if_revision for m in again.emitted if isinstance(m, WriteFailover)] == [8]


def test_a_standby_never_hands_over() -> None:
    """ELEC-16: a member that shuts down transfers the leader key only if it holds that
    key.
    """
    result = decide(STANDBY, ShutdownRequested(signal=15)).state
    stopped = replace(result, phase="stopped", busy=None, postgres=DOWN)
    step = decide(stopped)
    assert [type(m) for m in step.emitted if not hasattr(m, "name")] == [
        ShutdownCompleted
    ]


def test_primary_stays_leader_if_switchover_cannot_stop_it() -> None:
    switching = replace(
        LEADER,
        busy="demote_postgres",
        requests=replace(
            LEADER.requests,
            switchover=SwitchoverState("pg2", asked_by_failover=False, stopping=True),
        ),
    )
    reason = because("STOP_TIMEOUT", seconds=60.0)
    result = decide(
        switching, IntentFailed(intent="demote_postgres", reason=reason)
    ).state
    assert result.busy is None
    assert result.has_lease


def test_a_demotion_that_found_nothing_to_do_is_over() -> None:
    """The demotion clears `stepping_down`. Otherwise the member would never renew a
    lease again.
    """
    result = decide(
        replace(
            STANDBY,
            lease=replace(STANDBY.lease, until=None),
            stepping_down=True,
            busy="demote_postgres",
        ),
        IntentFulfilled(intent="demote_postgres"),
    ).state
    assert not result.stepping_down


def test_schedule_uses_local_clock() -> None:
    """SCHED-01: a switchover is scheduled in wall-clock time, and the daemon waits for
    it on its monotonic clock.
    """
    given = replace(
        scheduled(PROBED, late=-20),
        lease=replace(scheduled(PROBED, late=-20).lease, until=NOW + 60),
    )
    assert given.requests.schedule_at == pytest.approx(NOW + 20)
    assert decide(given, at=NOW + 20.1).rule == "probe_before_the_switchover"


def test_candidates_are_probed_again_after_request() -> None:
    """ELEC-25: a response from just before the request may come from a member that was
    still starting.
    """
    fresh = replace(
        PROBED, cluster=REQUESTED.cluster, race=replace(PROBED.race, peers_at=NOW)
    )
    before = replace(fresh, cluster=PROBED.cluster)
    assert REQUESTED.cluster is not None
    known = update(
        before, before, envelope(ClusterObserved(view=REQUESTED.cluster), NOW)
    )
    assert not known.peers_are_fresh(NOW)
    again = update(fresh, fresh, envelope(ClusterObserved(view=REQUESTED.cluster), NOW))
    assert again.peers_are_fresh(NOW)


def test_clock_skew_of_another_member_does_not_advance_schedule() -> None:
    """The hybrid clock follows that member's clock; the local wall clock does not."""
    due = datetime.fromtimestamp(WALL / 1e6 + NOW + 20, UTC).isoformat()
    failover_request = FailoverRequest(
        leader="pg1", candidate=None, scheduled_at=due, revision=7
    )
    clustered = with_cluster(PROBED, failover=failover_request)
    assert clustered.cluster is not None
    ordinary = envelope(ClusterObserved(view=clustered.cluster), NOW)
    hours_us = 5 * 3_600_000_000
    follows = replace(
        ordinary,
        hlc=replace(ordinary.hlc, wall_us=ordinary.hlc.wall_us + hours_us),
        ahead_us=hours_us,
    )
    assert update(PROBED, PROBED, follows).requests.schedule_at == pytest.approx(
        NOW + 20
    )


def test_a_switchover_avoids_a_standby_that_refuses_clients() -> None:
    """CONN-03: its lead does not matter, because both standbys will receive all WAL."""
    peers = (peer("pg2", refuses_clients=True), peer("pg3", position=800))
    given = with_postgres(
        replace(PROBED, race=replace(PROBED.race, peers=peers)),
        senders=(sender("pg2", 1000), sender("pg3", 990)),
    )
    anyone = SwitchoverState(candidate=None, asked_by_failover=False)
    assert [one.member for one in candidates_for(given, anyone)] == ["pg3", "pg2"]
