"""Lease rules: when a primary must stop accepting writes.

ELEC-01 to ELEC-04, ELEC-21, P-ELEC-05, P-FSAFE-01, P-FSAFE-05, P-FSAFE-12, PAUSE-07,
SYNC-01.
"""

import json
from dataclasses import replace

import pytest

from regnal.actors.election import lease as rules
from regnal.actors.election.state import Election
from regnal.actors.election.substates import LeaseState
from regnal.actors.foreign import rules as foreign
from regnal.actors.foreign.state import ForeignState
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.step import Step
from regnal.messages.cluster import (
    ClusterObserved,
    FailsafeMember,
    HistoryLine,
    LeaderView,
    SyncState,
)
from regnal.messages.lease import (
    AcquireLeader,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
)
from regnal.messages.operations import DemotePostgres
from regnal.messages.probes import (
    AskFailsafe,
    FailsafeAnswered,
    FailsafeVote,
    PeerStatus,
    ProbePeers,
)
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    renewed,
    slot,
    view,
)
from tests.actors.election.views import (
    LEADER,
    MEMBERS,
    NOW,
    STANDBY,
    UNREACHABLE_PG2,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    sync,
    with_cluster,
    with_settings,
)

WATCHED = replace(LEADER, watchdog_timeout=25)
REFUSED = replace(
    LEADER, lease=replace(LEADER.lease, until=None, refused=True, disowned=True)
)
LEASE_TAKEN = replace(
    LEADER,
    cluster=view(*MEMBERS, leader="pg2"),
    lease=replace(LEADER.lease, until=None),
)
EXPIRING = replace(LEADER, lease=replace(LEADER.lease, until=NOW + 4.9))
UNLEASED = replace(LEADER, lease=replace(LEADER.lease, until=None, must_lead_by=NOW))
FOUND = replace(LEADER, lease=replace(LEADER.lease, until=None))
"""A primary that a newly started daemon found running. The leader key names this
member.
"""

KEYLESS = with_cluster(LEADER, leader=None)
NAMED_IN_KEY = with_cluster(STANDBY, leader="pg1")
"""The leader key names this member, which did not request it."""

HANDED_OVER = replace(
    NAMED_IN_KEY, foreign=replace(NAMED_IN_KEY.foreign, due_until=NOW + 20)
)
PEERS_PROBED = replace(
    NAMED_IN_KEY,
    foreign=replace(NAMED_IN_KEY.foreign, is_found=True),
    race=replace(NAMED_IN_KEY.race, peers=(peer("pg2"), peer("pg3")), peers_at=NOW),
)
"""A daemon that found its name in the key at startup and has probed the others."""

FAILSAFE = replace(
    with_cluster(
        with_settings(LEADER, failsafe_mode=True),
        failsafe=tuple(
            FailsafeMember(name=name, api_url=f"http://{name}:8008/patroni")
            for name in MEMBERS
        ),
    ),
    lease=replace(
        with_cluster(
            with_settings(LEADER, failsafe_mode=True),
            failsafe=tuple(
                FailsafeMember(name=name, api_url=f"http://{name}:8008/patroni")
                for name in MEMBERS
            ),
        ).lease,
        until=NOW + 8,
    ),
    store_lost_at=NOW - 10,
)
BEHIND = (HistoryLine(timeline=1, lsn=1, reason=""),)

FIRING_CASES = {
    "ELEC-02: the DCS rejected the renewal": RuleCase(
        rules.step_down_when_the_lease_is_refused, REFUSED, (DemotePostgres,)
    ),
    "ELEC-02: another leads": RuleCase(
        rules.step_down_when_another_leads, LEASE_TAKEN, (DemotePostgres,)
    ),
    "ELEC-02: another leads, and the lease rests on failsafe votes": RuleCase(
        rules.step_down_when_another_leads,
        replace(
            LEASE_TAKEN,
            lease=replace(LEASE_TAKEN.lease, until=NOW + 20),
            failsafe=replace(LEASE_TAKEN.failsafe, active=True),
        ),
        (DemotePostgres,),
    ),
    "ELEC-01: the lease expires": RuleCase(
        rules.step_down_before_the_lease_ends, EXPIRING, (DemotePostgres,)
    ),
    "ELEC-01: the lease has expired and the view is stale": RuleCase(
        rules.step_down_before_the_lease_ends,
        replace(LEADER, lease=replace(LEADER.lease, until=NOW - 60)),
        (DemotePostgres,),
    ),
    "ELEC-01: with a short ttl the margin is a quarter of it": RuleCase(
        rules.step_down_before_the_lease_ends,
        replace(
            with_settings(LEADER, ttl=8),
            lease=replace(with_settings(LEADER, ttl=8).lease, until=NOW + 1.9),
        ),
        (DemotePostgres,),
    ),
    "ELEC-03: found running, and the DCS is unreachable": RuleCase(
        rules.step_down_without_a_lease,
        replace(UNLEASED, cluster=None, store_lost_at=NOW - 11),
        (DemotePostgres,),
    ),
    "ELEC-04: the DCS does not grant the lease": RuleCase(
        rules.step_down_without_a_lease, UNLEASED, (DemotePostgres,)
    ),
    "P-FSAFE-01: all members are queried": RuleCase(
        rules.ask_the_members_before_stepping_down, FAILSAFE, (AskFailsafe,)
    ),
    "P-FSAFE-01: also where only the renewal fails": RuleCase(
        rules.ask_the_members_before_stepping_down,
        replace(
            FAILSAFE,
            store_lost_at=None,
            lease=replace(FAILSAFE.lease, renewal_failed=True),
        ),
        (AskFailsafe,),
    ),
    "OPS: the key names this member": RuleCase(
        foreign.take_up_our_lease, FOUND, (AcquireLeader,)
    ),
    "flows 4: the key was transferred to this member": RuleCase(
        foreign.take_up_our_lease, HANDED_OVER, (AcquireLeader,)
    ),
    "KNOW-06: the key named this member at startup, and PostgreSQL is a standby": RuleCase(
        foreign.ask_whether_another_has_led,
        replace(
            NAMED_IN_KEY,
            foreign=replace(NAMED_IN_KEY.foreign, is_found=True),
            race=replace(NAMED_IN_KEY.race, peers_at=NOW - 9),
        ),
        (ProbePeers,),
    ),
    "KNOW-06: the other members know of no later leader": RuleCase(
        foreign.ask_whether_another_has_led, PEERS_PROBED, (AcquireLeader,)
    ),
    "KNOW-06: an old key in a restored DCS": RuleCase(
        foreign.let_go_of_a_key_that_is_no_right, NAMED_IN_KEY, (ReleaseLeader,)
    ),
    "KNOW-06: it may be bound to an earlier run": RuleCase(
        foreign.let_go_of_a_key_that_is_no_right,
        replace(NAMED_IN_KEY, dcs_memory=replace(NAMED_IN_KEY.dcs_memory, lost_at=NOW)),
        (AcquireLeader,),
    ),
    "KNOW-06: a key that was only taken to remove it": RuleCase(
        foreign.release_what_was_taken_to_let_it_go,
        replace(
            HANDED_OVER,
            lease=LeaseState(until=NOW + 25),
            foreign=ForeignState(is_vain=True),
        ),
        (ReleaseLeader,),
    ),
    "WAIT-01: the leader of a standby cluster could not renew it": RuleCase(
        rules.let_an_ended_lease_go,
        replace(
            with_settings(STANDBY, standby_cluster=StandbyCluster(host="remote")),
            lease=LeaseState(until=NOW - 1),
            store_lost_at=NOW - 30,
        ),
        (ReleaseLeader,),
    ),
    "ELEC-21: the key is gone": RuleCase(
        foreign.retake_a_deleted_lease, KEYLESS, (AcquireLeader,)
    ),
    "ELEC-21: the renewal reports the key missing before the view does": RuleCase(
        foreign.retake_a_deleted_lease,
        replace(LEADER, lease=replace(LEADER.lease, until=None, disowned=True)),
        (AcquireLeader,),
    ),
    "P-ELEC-05: a stale primary does not retake it": RuleCase(
        foreign.retake_a_deleted_lease,
        with_cluster(FOUND, leader=None, history=BEHIND),
        (DemotePostgres,),
    ),
    "SYNC-01: nor one outside the sync key": RuleCase(
        foreign.retake_a_deleted_lease,
        with_cluster(
            with_settings(FOUND, synchronous_mode="on"),
            leader=None,
            sync=sync("pg2", "pg3"),
        ),
        (DemotePostgres,),
    ),
}
NON_FIRING_CASES = {
    "ELEC-02: already stopping": RuleCase(
        rules.step_down_when_the_lease_is_refused,
        replace(REFUSED, stepping_down=True),
    ),
    "PAUSE-07: refused in pause": RuleCase(
        rules.step_down_when_the_lease_is_refused, with_settings(REFUSED, paused=True)
    ),
    "ELEC-02: refused, but it does not write": RuleCase(
        rules.step_down_when_the_lease_is_refused,
        replace(STANDBY, lease=replace(STANDBY.lease, refused=True)),
    ),
    "a view older than the last renewal": RuleCase(
        rules.step_down_when_another_leads,
        replace(LEASE_TAKEN, lease=replace(LEASE_TAKEN.lease, until=NOW + 20)),
    ),
    "PAUSE-03: parallel primaries in pause": RuleCase(
        rules.step_down_when_another_leads, with_settings(LEASE_TAKEN, paused=True)
    ),
    "a standby where another leads": RuleCase(
        rules.step_down_when_another_leads, STANDBY
    ),
    "ELEC-25: it starts to follow, and was last seen as a primary": RuleCase(
        rules.step_down_when_another_leads,
        replace(LEASE_TAKEN, phase="starting", busy="follow_leader"),
    ),
    "ELEC-01: time to spare": RuleCase(
        rules.step_down_before_the_lease_ends,
        replace(LEADER, lease=replace(LEADER.lease, until=NOW + 5.1)),
    ),
    "PAUSE-07: the lease expires in pause": RuleCase(
        rules.step_down_before_the_lease_ends, with_settings(EXPIRING, paused=True)
    ),
    "P-FSAFE-12: already stopping": RuleCase(
        rules.step_down_before_the_lease_ends, replace(EXPIRING, stepping_down=True)
    ),
    "the lease of a standby expires": RuleCase(
        rules.step_down_before_the_lease_ends,
        replace(STANDBY, lease=replace(STANDBY.lease, until=NOW + 1)),
    ),
    "ELEC-03: there is time yet": RuleCase(
        rules.step_down_without_a_lease,
        replace(UNLEASED, lease=replace(UNLEASED.lease, must_lead_by=NOW + 1)),
    ),
    "PAUSE-07: without a lease in pause": RuleCase(
        rules.step_down_without_a_lease, with_settings(UNLEASED, paused=True)
    ),
    "P-FSAFE-01: the mode is off": RuleCase(
        rules.ask_the_members_before_stepping_down,
        with_settings(FAILSAFE, failsafe_mode=False),
    ),
    "P-FSAFE-01: the DCS rejected the renewal": RuleCase(
        rules.ask_the_members_before_stepping_down,
        replace(FAILSAFE, lease=replace(FAILSAFE.lease, refused=True)),
    ),
    "P-FSAFE-01: the DCS is reachable": RuleCase(
        rules.ask_the_members_before_stepping_down,
        replace(FAILSAFE, store_lost_at=None),
    ),
    "P-FSAFE-01: too early": RuleCase(
        rules.ask_the_members_before_stepping_down,
        replace(FAILSAFE, lease=replace(FAILSAFE.lease, until=NOW + 20)),
    ),
    "P-FSAFE-05: the failsafe request is in flight": RuleCase(
        rules.ask_the_members_before_stepping_down,
        replace(FAILSAFE, failsafe=replace(FAILSAFE.failsafe, asked=True)),
    ),
    "the lease is already held": RuleCase(foreign.take_up_our_lease, LEADER),
    "KNOW-06: a name in the key does not confer leadership": RuleCase(
        foreign.take_up_our_lease, NAMED_IN_KEY
    ),
    "KNOW-06: the key is known to belong to this member": RuleCase(
        foreign.let_go_of_a_key_that_is_no_right, HANDED_OVER
    ),
    "KNOW-06: a primary that runs was not replaced": RuleCase(
        foreign.ask_whether_another_has_led,
        replace(FOUND, foreign=replace(FOUND.foreign, is_found=True)),
    ),
    "the lease is to be kept": RuleCase(
        foreign.release_what_was_taken_to_let_it_go, LEADER
    ),
    "WAIT-01: there is time left": RuleCase(rules.let_an_ended_lease_go, LEADER),
    "it was just released, the view is older": RuleCase(
        foreign.take_up_our_lease,
        replace(FOUND, lease=replace(FOUND.lease, disowned=True)),
    ),
    "the lease was transferred": RuleCase(
        foreign.take_up_our_lease,
        replace(FOUND, lease=replace(FOUND.lease, handed_to="pg2")),
    ),
    "CB-08: backing off after the lease could not be used": RuleCase(
        foreign.take_up_our_lease,
        replace(FOUND, race=replace(FOUND.race, stand_back_until=NOW + 1)),
    ),
    "the daemon is stopping": RuleCase(
        foreign.take_up_our_lease,
        replace(FOUND, shutdown=replace(FOUND.shutdown, asked=True)),
    ),
    "ELEC-02: refused": RuleCase(
        foreign.take_up_our_lease,
        replace(STANDBY, lease=replace(STANDBY.lease, refused=True)),
    ),
    "P-ELEC-13: a standby": RuleCase(
        foreign.retake_a_deleted_lease, with_cluster(STANDBY, leader=None)
    ),
    "this member is the leader": RuleCase(foreign.retake_a_deleted_lease, LEADER),
    "PAUSE-03 has a rule of its own": RuleCase(
        foreign.retake_a_deleted_lease, with_settings(KEYLESS, paused=True)
    ),
    "P-ELEC-13: a cluster that is not initialized is taken over otherwise": RuleCase(
        foreign.retake_a_deleted_lease,
        with_cluster(FOUND, leader=None, initialize=None),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def demotion(case: str) -> DemotePostgres:
    (command,) = (
        message
        for message in assert_rule_fires(FIRING_CASES[case]).emitted
        if isinstance(message, DemotePostgres)
    )
    return command


def test_demotion_is_immediate_if_lease_is_lost_and_offline_if_at_risk() -> None:
    """ELEC-02, ELEC-03: the reason for a demotion determines its mode."""
    assert demotion("ELEC-02: the DCS rejected the renewal").mode == "immediate"
    assert demotion("ELEC-01: the lease expires").mode == "offline"
    assert demotion("ELEC-04: the DCS does not grant the lease").mode == "offline"


def test_demotion_reason_includes_remaining_lease_time() -> None:
    assert str(demotion("ELEC-01: the lease expires").reason) == (
        "the lease expires in 4.9 s and was not renewed"
    )


def test_a_refused_renewal_stops_the_primary_where_another_leads() -> None:
    step = decide(LEADER, LeaseRefused(action="renew", holder="pg2"))
    assert step.rule == "step_down_when_the_lease_is_refused"


def test_rejected_renewal_of_deleted_key_does_not_stop_primary() -> None:
    """ELEC-21: the key was deleted; it is taken again while the lease has time."""
    step = decide(LEADER, LeaseRefused(action="renew", holder=None))
    assert step.rule == "retake_a_deleted_lease"
    assert (
        step.state.lease.must_lead_by == NOW + 10
    )  # retry_timeout, the lease has 25 s
    late = decide(
        replace(LEADER, lease=replace(LEADER.lease, until=NOW + 7)),
        LeaseRefused(action="renew", holder=None),
    )
    assert (
        late.state.lease.must_lead_by == NOW + 2
    )  # the lease had 7 s, the margin is 5


def test_second_rejection_of_a_repeated_renewal_does_not_stop_primary() -> None:
    """ELEC-21, P-FSAFE-02: two renewals are pending when a DCS without the key returns."""
    retaking = decide(LEADER, LeaseRefused(action="renew", holder=None)).state

    step = decide(retaking, LeaseRefused(action="renew", holder=None))

    assert not step.state.stepping_down
    assert step.state.lease == retaking.lease
    taken = decide(retaking, LeaseRefused(action="renew", holder="pg2"))
    assert decide(
        taken.state, LeaseRefused(action="acquire", holder="pg2")
    ).state.stepping_down


def test_a_primary_that_is_refused_the_lease_stops() -> None:
    """ELEC-04: the primary requested a deleted leader key again, but another member
    acquired it first.
    """
    request_pending = replace(
        FOUND, lease=replace(FOUND.lease, asking="acquire", must_lead_by=NOW + 9)
    )
    step = decide(request_pending, LeaseRefused(action="acquire", holder="pg2"))
    assert step.rule == "step_down_when_the_lease_is_refused"


def test_standby_that_loses_race_stays_eligible() -> None:
    """ELEC-07: a rejected request for the leader key does not count as a lost lease."""
    step = decide(
        replace(STANDBY, lease=replace(STANDBY.lease, asking="acquire")),
        LeaseRefused(action="acquire", holder="pg2"),
    )
    assert step.state.lease.asking is None
    assert not step.state.lease.refused


def test_standby_that_lost_the_lease_accepts_the_next_handover() -> None:
    """The former leader took the lease back before this member was promoted."""
    renewing = replace(STANDBY, lease=replace(LEADER.lease, asking="renew"))
    state = decide(renewing, LeaseRefused(action="renew", holder="pg2")).state
    state = decide(state, cluster_observed(*MEMBERS, leader="pg2")).state
    step = decide(state, cluster_observed(*MEMBERS, leader="pg1"))
    assert step.rule == "take_up_our_lease"


def requests_lease(step: Step[Election]) -> bool:
    return any(isinstance(message, AcquireLeader) for message in step.emitted)


def test_acquired_lease_missing_from_stale_view_is_not_requested_again() -> None:
    """ELEC-21: a view older than the response does not mean that the key was deleted.
    Regression: the request was repeated until the watch delivered the key.
    """
    given = decide(
        replace(KEYLESS, lease=replace(KEYLESS.lease, asking="acquire")), acquired()
    ).state
    assert not requests_lease(decide(given))
    deleted = decide(given, cluster_observed(*MEMBERS, leader=None))
    assert deleted.rule == "retake_a_deleted_lease"
    refused = decide(given, LeaseRefused(action="renew", holder=None))
    assert refused.rule == "retake_a_deleted_lease"


def test_rejected_acquisition_is_not_retried_immediately() -> None:
    """The view without a leader is older than the rejection."""
    racing = replace(
        with_cluster(STANDBY, leader=None),
        lease=replace(with_cluster(STANDBY, leader=None).lease, asking="acquire"),
        race=replace(
            with_cluster(STANDBY, leader=None).race,
            leader_gone_at=NOW - 1,
            peers_at=NOW,
        ),
        known_members=(),
    )
    refused = decide(racing, LeaseRefused(action="acquire", holder="pg2"))
    assert not requests_lease(refused)
    assert requests_lease(decide(refused.state, at=NOW + 0.5))


def test_unconfirmed_renewal_keeps_lease_and_is_retried() -> None:
    """ELEC-01: the lease remains valid, and the renewal is retried immediately."""
    request_pending = replace(LEADER, lease=replace(LEADER.lease, asking="renew"))
    step = decide(request_pending, LeaseUnconfirmed(action="renew", error="timeout"))
    assert step.state.lease.until == LEADER.lease.until
    assert [type(m) for m in step.emitted if isinstance(m, RenewLeader)] == [
        RenewLeader
    ]
    assert not any(isinstance(m, DemotePostgres) for m in step.emitted)


def test_renewal_confirmed_after_expiry_does_not_restore_leadership() -> None:
    """WAIT-01, invariant 1: the member has stepped down and releases the key."""
    over = replace(STANDBY.lease, is_over=True, asking="renew")
    step = decide(replace(NAMED_IN_KEY, lease=over), renewed(NOW + 20))
    assert not step.state.has_lease
    assert any(isinstance(message, ReleaseLeader) for message in step.emitted)


def test_a_primary_without_a_lease_has_retry_timeout_to_get_one() -> None:
    founding = replace(FOUND, cluster=view(leader=None, initialize=""))
    assert (
        decide(
            replace(founding, creation=replace(founding.creation, initialize="asked"))
        ).state.lease.must_lead_by
        is None
    )
    result = decide(FOUND).state
    assert result.lease.must_lead_by == NOW + 10
    later = decide(
        replace(result, lease=replace(result.lease, asking=None)), at=NOW + 10
    )
    assert later.rule == "step_down_without_a_lease"


def test_failsafe_request_names_leader_and_goes_to_all_members() -> None:
    """P-FSAFE-04, P-FSAFE-05: the request also goes to a member that the `failsafe` key
    does not list yet.
    """
    given = with_cluster(
        with_settings(FAILSAFE, failsafe_mode=True),
        *MEMBERS,
        "pg4",
        failsafe=FAILSAFE.cluster.failsafe if FAILSAFE.cluster else (),
    )
    (query,) = (m for m in decide(given).emitted if isinstance(m, AskFailsafe))
    assert [target.name for target in query.targets] == ["pg2", "pg3", "pg4"]
    document = json.loads(query.document)
    assert document["name"] == "pg1"
    assert document["slots"] == {"pg1": 1000}


@pytest.mark.parametrize(("left", "is_asked"), [(9.5, False), (8.5, True)])
def test_members_are_asked_while_a_renewal_is_still_unanswered(left, is_asked) -> None:
    """P-FSAFE-01: a stalled DCS keeps its connections open, so nothing has failed yet."""
    lease = replace(FAILSAFE.lease, until=NOW + left, asking="renew")
    step = decide(replace(FAILSAFE, store_lost_at=None, lease=lease))
    assert any(isinstance(one, AskFailsafe) for one in step.emitted) == is_asked


def test_failsafe_request_includes_slot_positions() -> None:
    """P-FSAFE-06: the leader's position is under its slot name; lost slots are omitted."""
    given = with_settings(FAILSAFE, failsafe_mode=True)
    assert given.postgres is not None
    held = (slot("cdc", 7, type="logical", confirmed_flush_lsn=800), slot("x", None))
    postgres = given.postgres.model_copy(update={"slots": held})
    given = replace(given, postgres=postgres, member="PG-1")
    (query,) = (m for m in decide(given).emitted if isinstance(m, AskFailsafe))
    assert json.loads(query.document)["slots"] == {"cdc": 800, "pg_1": 1000}


ACCEPTED = (
    FailsafeVote(name="pg2", accepted=True),
    FailsafeVote(name="pg3", accepted=True),
)


def test_unanimous_failsafe_votes_extend_lease_by_ttl() -> None:
    """P-FSAFE-01: the extension is measured from the time of the failsafe request."""
    given = replace(FAILSAFE, failsafe=replace(FAILSAFE.failsafe, asked=True))
    step = decide(given, FailsafeAnswered(votes=ACCEPTED, asked_at=NOW - 2))
    assert step.state.lease.until == NOW + 28
    assert step.state.failsafe.active
    assert not step.state.failsafe.asked


def test_one_missing_vote_prevents_lease_extension() -> None:
    given = replace(FAILSAFE, failsafe=replace(FAILSAFE.failsafe, asked=True))
    votes = (ACCEPTED[0], FailsafeVote(name="pg3", accepted=False))
    step = decide(given, FailsafeAnswered(votes=votes, asked_at=NOW - 2))
    assert step.state.lease.until == FAILSAFE.lease.until
    ending = decide(step.state, at=NOW + 3.5)
    assert ending.rule == "step_down_before_the_lease_ends"


def test_an_extension_is_repeated_early_and_once_more_if_that_fails() -> None:
    """P-FSAFE-01: a member that restarts during the outage need not end it."""
    state = replace(
        FAILSAFE,
        failsafe=replace(FAILSAFE.failsafe, active=True),
        lease=replace(FAILSAFE.lease, until=NOW + 17),
    )
    votes = (ACCEPTED[0], FailsafeVote(name="pg3", accepted=False))
    asked = []
    for second in range(12):
        step = decide(state, at=NOW + second)
        state = step.state
        if any(isinstance(one, AskFailsafe) for one in step.emitted):
            asked.append(second)
            answer = FailsafeAnswered(votes=votes, asked_at=NOW + second)
            state = decide(state, answer, at=NOW + second).state
    assert asked == [0, 8]
    assert decide(state, at=NOW + 12).rule == "step_down_before_the_lease_ends"


def test_a_renewal_ends_failsafe_mode() -> None:
    given = replace(
        FAILSAFE,
        failsafe=replace(FAILSAFE.failsafe, active=True),
        lease=replace(FAILSAFE.lease, asking="renew", renewal_failed=True),
    )
    state = decide(
        given,
        cluster_observed(*MEMBERS),
    ).state
    assert state.failsafe.active
    after_renewal = decide(given, renewed()).state
    assert not after_renewal.failsafe.active
    assert not after_renewal.lease.renewal_failed


def test_a_longer_ttl_counts_from_the_next_renewal() -> None:
    """WDOG-02: with an active watchdog, the primary steps down 10 s before its current
    30 s lease expires. The 40 s margin of a 60 s lease applies only after a renewal.
    """
    leader = decide(WATCHED, renewed(NOW + 25, ttl=30)).state
    step = decide(leader, configured(ttl=60))
    assert not any(isinstance(message, DemotePostgres) for message in step.emitted)
    assert step.state.step_down_at == NOW + 15


def test_a_shorter_ttl_ends_the_lease_sooner() -> None:
    """Invariant 1: the DCS expires the key by the ttl of the last renewal."""
    leader = decide(LEADER, renewed(NOW + 30, ttl=30)).state
    assert decide(leader, renewed(NOW + 20, ttl=20)).state.lease.until == NOW + 20


def test_view_with_another_leader_triggers_immediate_renewal() -> None:
    """Invariant 1: the view may be stale, or another member may have taken the key."""
    step = decide(LEADER, cluster_observed(*MEMBERS, leader="pg2"))
    assert any(isinstance(message, RenewLeader) for message in step.emitted)
    assert not any(isinstance(message, DemotePostgres) for message in step.emitted)


@pytest.mark.parametrize(
    "responses",
    [
        (peer("pg2", role="primary", timeline=2), peer("pg3")),
        (UNREACHABLE_PG2, peer("pg3", timeline=2)),
        (UNREACHABLE_PG2, peer("pg3", timeline=None, dcs_lost_data=True)),
    ],
)
def test_a_found_key_is_given_back_if_another_has_led_since(
    responses: tuple[PeerStatus, ...],
) -> None:
    """KNOW-06: the member acquires the key only to release it, because the key's
    session is gone.
    """
    result = decide(
        replace(PEERS_PROBED, race=replace(PEERS_PROBED.race, peers=responses))
    )
    assert result.rule == "ask_whether_another_has_led"
    (requested,) = (m for m in result.emitted if isinstance(m, AcquireLeader))
    assert requested.only_if_ours
    given_back = decide(result.state, acquired(NOW + 29))
    assert given_back.rule == "release_what_was_taken_to_let_it_go"
    assert any(isinstance(m, ReleaseLeader) for m in given_back.emitted)


@pytest.mark.parametrize(
    ("replayed_ahead", "is_scanning", "is_given_back"),
    [(0, False, False), (0, True, False), (8, False, True), (8, True, None)],
)
def test_a_found_key_is_given_back_if_a_standby_has_replayed_more_wal(
    replayed_ahead: int, is_scanning: bool, is_given_back: bool | None
) -> None:
    """SYNC-01: a higher received LSN is no reason, and an unfinished scan no evidence."""
    state = with_cluster(
        PEERS_PROBED,
        sync=SyncState(leader="pg1", standbys=("pg2",), revision=1, quorum=0),
    )
    standby = peer(
        "pg2",
        timeline=state.postgres.end_timeline,
        position=state.position + 100,
        replayed_lsn=state.position + replayed_ahead,
    )
    state = replace(
        state,
        postgres=state.postgres.model_copy(update={"end_is_unknown": is_scanning}),
        race=replace(state.race, peers=(standby,)),
    )
    result = foreign.ask_whether_another_has_led(state, NOW)
    assert (result.state.foreign.is_vain if result.emitted else None) == is_given_back


def test_released_key_restored_from_backup_is_released_again() -> None:
    """KNOW-06: no other member can remove it immediately."""
    shown = NAMED_IN_KEY.cluster
    past = shown.model_copy(update={"leader": LeaderView(name="pg2", revision=9)})
    released = replace(
        NAMED_IN_KEY,
        cluster=past,
        lease=replace(NAMED_IN_KEY.lease, disowned=True),
        dcs_memory=DCSMemory(past=past, is_seen=True, went_back=True),
    )
    assert decide(released, ClusterObserved(view=shown)).rule == (
        "let_go_of_a_key_that_is_no_right"
    )
