"""Rules for a leader that shuts down cleanly while no standby has its last record.

ELEC-16, ELEC-25, P-ELEC-02, P-ELEC-03.
"""

from dataclasses import replace

import pytest

from regnal.actors.election.leader_shutdown import (
    let_the_lease_go_at_the_end as let_go,
)
from regnal.actors.election.leader_shutdown import (
    query_the_members_before_resuming as query,
)
from regnal.actors.election.leader_shutdown import (
    resume_as_primary_after_a_shutdown as resume,
)
from regnal.actors.election.leader_shutdown import (
    wait_for_a_leader_that_may_return as wait,
)
from regnal.actors.election.leader_shutdown import (
    wait_for_the_successor_before_exiting as wait_for_successor,
)
from regnal.actors.election.leader_shutdown import (
    withdraw_the_hand_over_before_exiting as withdraw,
)
from regnal.actors.election.state import Election
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import LeaderStatus
from regnal.messages.daemon import ShutdownCompleted
from regnal.messages.lease import (
    AcquireLeader,
    LeaderHandedOver,
    LeaderReleased,
    LeaseUnconfirmed,
    ReleaseLeader,
    WithdrawHandOver,
)
from regnal.messages.operations import PhaseChanged
from regnal.messages.probes import PeerStatus, ProbePeers
from tests.actors.builders import member, tags
from tests.actors.election.views import (
    DOWN,
    LEADER,
    MEMBERS,
    NOW,
    RACER,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    stopped_at,
    sync,
    with_cluster,
    with_request,
    with_settings,
)
from tests.actors.operator_model import control

SHUT_DOWN = replace(
    with_cluster(LEADER, *(member(name, hlc="x") for name in MEMBERS)),
    shutdown=replace(LEADER.shutdown, asked=True, waits_since=NOW - 1),
    phase="stopped",
    postgres=DOWN,
    control=stopped_at(1100),
    shutdown_lsn=1100,
)
"""The daemon is exiting, PostgreSQL stopped cleanly, and no standby was streaming."""

CRASHED = replace(
    with_cluster(
        with_settings(SHUT_DOWN, synchronous_mode="quorum", takeover_after=2.0),
        sync=sync("pg1", "pg2", "pg3", quorum=1),
    ),
    control=control("in production"),
    shutdown_lsn=None,
    last_lsn=1000,
)
"""The daemon is exiting after a crash of PostgreSQL, and early takeover is configured."""

RELEASE = ReleaseLeader(member="pg1", last_lsn=1100, may_return=True, deadline=NOW + 10)
LACKING = with_cluster(RACER, status=LeaderStatus(optime=901, left_by="pg2"))
"""pg2 shut down cleanly at LSN 901 a second ago; this member has WAL up to 900."""

SYNCHRONOUS = with_cluster(
    with_settings(LACKING, synchronous_mode="on"), sync=sync("pg2", "pg1")
)
"""The same, but this member is the synchronous standby of pg2."""


def probed(state: Election, *, responded: bool, at: float = NOW) -> Election:
    """Return the state after a probe of the stopped leader pg2."""
    peers = (PeerStatus(name="pg2", answered=responded),)
    return replace(state, race=replace(state.race, peers=peers, peers_at=at))


RETURNED = replace(
    with_cluster(
        STOPPED, "pg1", leader=None, status=LeaderStatus(optime=1100, left_by="pg1")
    ),
    control=stopped_at(1100),
    known_members=(member("pg1"), member("pg2", state="unknown")),
    race=replace(
        STOPPED.race, peers=(PeerStatus(name="pg2", answered=False),), peers_at=NOW
    ),
)
"""The daemon of the last leader has started again. It remembers pg2, whose key has expired and
which does not respond.
"""

NOT_QUERIED = replace(
    RETURNED, race=replace(RETURNED.race, peers=(), peers_at=NOW - 60)
)

NO_RESUME = {
    "another member runs": with_cluster(RETURNED, "pg1", "pg2"),
    "the other members have not been queried": NOT_QUERIED,
    "a member responds although the DCS lists it as stopped": replace(
        with_cluster(RETURNED, "pg1", member("pg2", state="stopped")),
        race=replace(
            RETURNED.race,
            peers=(PeerStatus(name="pg2", answered=True, role="primary"),),
        ),
    ),
    "a stopped member has a later timeline": replace(
        RETURNED, known_members=(member("pg2", state="stopped", timeline=2),)
    ),
    "another member has led": with_cluster(
        RETURNED, status=LeaderStatus(optime=1100, left_by="pg2")
    ),
    "another member has claimed sync": with_cluster(RETURNED, sync=sync("pg2")),
    "another member leads": with_cluster(RETURNED, leader="pg2"),
    "the data directory is an older copy": replace(RETURNED, control=stopped_at(1000)),
    "it has run since": replace(
        RETURNED, control=control("in production", checkpoint_lsn=1100)
    ),
    "the DCS is unreachable": replace(RETURNED, store_lost_at=NOW),
    "the DCS has lost data": replace(
        RETURNED, dcs_memory=replace(RETURNED.dcs_memory, lost_at=NOW)
    ),
    "it is tagged nofailover": with_settings(RETURNED, tags=tags(nofailover=True)),
    "another candidate is requested": with_request(RETURNED, candidate="pg2"),
    "the attempt has failed": replace(
        RETURNED, race=replace(RETURNED.race, has_tried_to_resume=True)
    ),
}

HANDING_OVER = replace(
    SHUT_DOWN,
    shutdown=replace(SHUT_DOWN.shutdown, waits_since=NOW),
    lease=replace(SHUT_DOWN.lease, asking="hand_over", handed_to="pg2", handed_at=NOW),
)
HANDED_OVER = decide(HANDING_OVER, LeaderHandedOver(to="pg2")).state
UNUSED = replace(HANDED_OVER, lease=replace(HANDED_OVER.lease, handed_at=NOW - 1))

FIRING_CASES = {
    "ELEC-16: the successor may still acquire the lease": RuleCase(
        wait_for_successor, HANDED_OVER
    ),
    "ELEC-16: the successor has not acquired the lease": RuleCase(
        withdraw, UNUSED, (WithdrawHandOver,)
    ),
    "CONN-06: the DCS does not prove that a member is down": RuleCase(
        query, NOT_QUERIED, (ProbePeers,)
    ),
    "CONN-06: no other member has run": RuleCase(resume, RETURNED, (AcquireLeader,)),
    "ELEC-16: a stopped member must not appear as the leader": RuleCase(
        let_go, SHUT_DOWN, (RELEASE,)
    ),
    "ELEC-16: the leader of a standby cluster has no rows of its own": RuleCase(
        let_go,
        replace(SHUT_DOWN, control=control("shut down in recovery"), shutdown_lsn=None),
        (ReleaseLeader(member="pg1", last_lsn=None, deadline=NOW + 10),),
    ),
    "ELEC-16: with early takeover, a crashed leader is not awaited": RuleCase(
        let_go,
        CRASHED,
        (ReleaseLeader(member="pg1", last_lsn=1000, deadline=NOW + 10),),
    ),
    "ELEC-16: a Patroni member tagged nofailover": RuleCase(
        let_go,
        with_cluster(SHUT_DOWN, "pg1", member("pg2", tags=tags(nofailover=True))),
        (RELEASE,),
    ),
    "P-ELEC-02: a standby that lacks WAL waits": RuleCase(
        wait, LACKING, (CandidacyJudged,)
    ),
    "SYNC-20: a synchronous standby waits for a leader whose daemon responds": RuleCase(
        wait, probed(SYNCHRONOUS, responded=True), (CandidacyJudged,)
    ),
    "SYNC-20: a standby that sync does not list waits in any case": RuleCase(
        wait,
        probed(with_cluster(SYNCHRONOUS, sync=sync("pg2", "pg3")), responded=False),
        (CandidacyJudged,),
    ),
    "SYNC-20: so does the synchronous standby of an earlier leader": RuleCase(
        wait,
        probed(with_cluster(SYNCHRONOUS, sync=sync("pg3", "pg1")), responded=False),
        (CandidacyJudged,),
    ),
}
NON_FIRING_CASES = {
    "ELEC-16: the successor still has time": RuleCase(withdraw, HANDED_OVER),
    "ELEC-25: a switchover allows more time": RuleCase(
        withdraw, replace(UNUSED, shutdown=LEADER.shutdown)
    ),
    "ELEC-16: the successor has acquired the lease": RuleCase(
        wait_for_successor,
        replace(UNUSED, lease=replace(UNUSED.lease, handed_to=None, handed_at=None)),
    ),
    "CONN-06: the members have been queried": RuleCase(query, RETURNED),
    **{f"CONN-06: {why}": RuleCase(resume, state) for why, state in NO_RESUME.items()},
    "P-ELEC-02: PostgreSQL crashed, so that its end is not known": RuleCase(
        let_go, replace(SHUT_DOWN, control=control("in production"), shutdown_lsn=None)
    ),
    "P-ELEC-02: it crashed, and early takeover is not configured": RuleCase(
        let_go, with_settings(CRASHED, synchronous_mode="quorum")
    ),
    "P-ELEC-02: it crashed, and no standby is synchronous": RuleCase(
        let_go, with_cluster(CRASHED, sync=sync("pg1"))
    ),
    "P-ELEC-02: a Patroni member would not wait": RuleCase(
        let_go, with_cluster(SHUT_DOWN, *MEMBERS)
    ),
    "P-ELEC-02: nor would a standby that starts shortly afterwards": RuleCase(
        let_go, with_cluster(SHUT_DOWN, "pg1", member("pg2", state="stopped"))
    ),
    "PostgreSQL has not stopped": RuleCase(
        let_go, replace(SHUT_DOWN, phase="stopping")
    ),
    "the DCS is unreachable": RuleCase(let_go, replace(SHUT_DOWN, store_lost_at=NOW)),
    "the lease is not held": RuleCase(
        let_go, replace(SHUT_DOWN, lease=replace(SHUT_DOWN.lease, until=None))
    ),
    "a standby with all WAL does not wait": RuleCase(
        wait, with_cluster(RACER, status=LeaderStatus(optime=900, left_by="pg2"))
    ),
    "SYNC-20: a synchronous standby does not wait for a daemon that is gone": RuleCase(
        wait, probed(SYNCHRONOUS, responded=False)
    ),
    "it did not end cleanly": RuleCase(
        wait, with_cluster(RACER, status=LeaderStatus(optime=901))
    ),
    "its lease would have expired": RuleCase(
        wait, replace(LACKING, race=replace(LACKING.race, leader_gone_at=NOW - 30))
    ),
    "its key expired too": RuleCase(wait, with_cluster(LACKING, "pg1", "pg3")),
    "ELEC-25: the administrator requested this member": RuleCase(
        wait, with_request(LACKING, candidate="pg1")
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


@pytest.mark.parametrize(
    "response",
    [
        LeaderReleased(member="pg1"),
        LeaseUnconfirmed(action="release", error="no answer"),
    ],
    ids=["done", "not known"],
)
def test_lease_is_released_once_before_daemon_exits(response: object) -> None:
    """ELEC-18: also if the DCS does not confirm the release."""
    request_pending = decide(SHUT_DOWN).state
    step = decide(request_pending, response, NOW + 0.1)
    assert ShutdownCompleted() in step.emitted
    assert not any(isinstance(message, ReleaseLeader) for message in step.emitted)


def test_waiting_standby_takes_over_when_lease_would_have_expired() -> None:
    """P-ELEC-02: releasing the lease early does not cause an earlier loss of rows."""
    waiting = decide(LACKING).state
    assert waiting.wake_at is not None
    gone_at = LACKING.race.leader_gone_at
    assert gone_at is not None
    end = gone_at + 30
    assert waiting.race.may_try_at == end
    fresh = replace(waiting, race=replace(waiting.race, peers_at=end))
    assert any(isinstance(m, AcquireLeader) for m in decide(fresh, at=end).emitted)


def test_synchronous_standby_queries_the_stopped_leader_again() -> None:
    """SYNC-20: its daemon may have exited since it responded."""
    gone_at = SYNCHRONOUS.race.leader_gone_at
    assert gone_at is not None
    step = decide(probed(SYNCHRONOUS, responded=True, at=gone_at - 0.1))
    assert any(isinstance(one, ProbePeers) for one in step.emitted)
    assert not any(isinstance(one, AcquireLeader) for one in step.emitted)


@pytest.mark.parametrize(("latency", "timeout"), [(0.0, 1.0), (0.75, 3.0)])
def test_unused_handover_is_withdrawn_before_the_daemon_exits(
    latency: float, timeout: float
) -> None:
    """ELEC-16: the successor gets more time if the DCS is slow."""
    handed = decide(HANDING_OVER, LeaderHandedOver(to="pg2"), at=NOW + latency).state
    assert handed.wake_at is not None
    assert handed.wake_at <= NOW + timeout
    waiting = decide(handed, at=NOW + timeout - 0.01)
    assert waiting.rule == "wait_for_the_successor_before_exiting"
    withdrawing = decide(waiting.state, at=NOW + timeout)
    assert any(isinstance(one, WithdrawHandOver) for one in withdrawing.emitted)
    done = decide(withdrawing.state, LeaderReleased(member="pg1"), at=NOW + timeout)
    assert ShutdownCompleted() in done.emitted


def test_daemon_exits_if_the_dcs_does_not_confirm_the_withdrawal() -> None:
    withdrawing = decide(HANDED_OVER, at=NOW + 1).state
    failure = LeaseUnconfirmed(action="withdraw", error="")
    retrying = decide(withdrawing, failure, at=NOW + 2).state
    assert ShutdownCompleted() in decide(retrying, at=NOW + 5).emitted


def test_slow_stop_leaves_time_to_release_the_lease() -> None:
    """ELEC-16: the wait for the DCS starts when PostgreSQL has stopped."""
    stopping = replace(
        SHUT_DOWN,
        phase="stopping",
        shutdown=replace(SHUT_DOWN.shutdown, waits_since=NOW - 60),
    )
    stopped = PhaseChanged(
        phase="stopped",
        previous="stopping",
        state="stopped",
        intent="stop_for_shutdown",
        control=stopped_at(1100),
    )
    releasing = decide(stopping, stopped)
    assert RELEASE in releasing.emitted
    assert ShutdownCompleted() not in decide(releasing.state, at=NOW + 1).emitted
