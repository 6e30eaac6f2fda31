"""Election and takeovers before the end of a lease (TAKE-03, TAKE-06, TAKE-13, TAKE-14)."""

from dataclasses import replace

import pytest

from regnal.actors.election import promotion, startup
from regnal.actors.election import takeover as rules
from regnal.actors.election.substates import (
    FailsafeState,
    FencingState,
    TakeoverStatus,
    UnclaimedLease,
)
from regnal.messages.base import Message
from regnal.messages.cluster import (
    ClusterObserved,
    FirstStandbys,
    KeyRefused,
    KeyWritten,
    LeaderView,
)
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.lease import (
    LeaderAcquired,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    TakeOverLeader,
)
from regnal.messages.operations import DemotePostgres
from regnal.messages.reasons import because
from regnal.messages.takeover import (
    FirstStandbysChosen,
    SendBeats,
    StandbysHeard,
    TakeoverDue,
)
from tests.actors.builders import cluster_observed, phase
from tests.actors.election.views import (
    CRASHED,
    LEADER,
    MEMBERS,
    NOW,
    RACER,
    STANDBY,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    first_term,
    posted,
    sync,
    with_cluster,
    with_postgres,
    with_settings,
)

DUE = TakeoverDue(leader="pg2", revision=3)
SUCCESSOR = replace(
    with_cluster(STANDBY, sync=sync("pg2", "pg1", "pg3", quorum=1)),
    takeover=TakeoverStatus(due=DUE),
)
"""The standbys have stopped receiving WAL for an early takeover, and pg1 has the most
WAL.
"""

MISSED = replace(LEADER, takeover=TakeoverStatus(write_until=NOW - 0.1))

USED = {"synchronous_mode": "quorum", "takeover_after": 2.0}
ACQUIRED = LeaderAcquired(member="pg1", valid_until=NOW + 30)
ELECTED = with_settings(with_cluster(RACER, sync=sync("pg2", "pg1")), **USED)
PREPARING = decide(ELECTED, ACQUIRED).state
"""pg1 has just got the lease."""

FIRST = FirstStandbys(
    names=("pg3",), takeover_after=3.0, former_leader="pg2", timeline=1, lsn=800
)

OWN_KEY = sync("pg1", "pg2", "pg3", quorum=1).model_copy(update={"takeover_after": 2.0})
TRANSFERRED = replace(
    with_settings(with_cluster(STANDBY, sync=OWN_KEY), **USED),
    takeover=TakeoverStatus(
        unclaimed=UnclaimedLease("pg2", sync_revision=3, until=NOW)
    ),
)
"""pg1 has transferred the lease to pg2, and the time for pg2 to acquire it has elapsed.
"""

TAKEN_FROM = with_settings(with_cluster(CRASHED, sync=OWN_KEY), **USED)
"""pg1 has crashed, and the `sync` key that its previous daemon wrote allows the
standbys to take over early.
"""

FIRING_CASES = {
    "TAKE-13: the manager has not reported the standbys": RuleCase(
        promotion.wait_for_the_first_standbys, PREPARING
    ),
    "TAKE-14: the successor has not claimed the key": RuleCase(
        rules.take_back_an_unclaimed_lease,
        TRANSFERRED,
        emitted=(
            TakeOverLeader(
                member="pg1",
                leader="pg2",
                sync_revision=3,
                ttl=30,
                deadline=NOW + 10,
                term=first_term(OWN_KEY),
            ),
        ),
    ),
    "invariant 1: no guard would stop it in time": RuleCase(
        startup.wait_until_nobody_may_take_over, TAKEN_FROM
    ),
    "invariant 1: the standbys may take over soon": RuleCase(
        rules.step_down_before_the_standbys_take_over,
        MISSED,
        emitted=(DemotePostgres(mode="offline", reason=because("STANDBYS_SILENT")),),
    ),
    "TAKE-03: enough have promised": RuleCase(
        rules.take_over_from_a_silent_leader, SUCCESSOR, emitted=(TakeOverLeader,)
    ),
}
NON_FIRING_CASES = {
    "TAKE-13: the wait has a deadline": RuleCase(
        promotion.wait_for_the_first_standbys, PREPARING, at=NOW + 0.5
    ),
    "TAKE-13: there are none": RuleCase(
        promotion.wait_for_the_first_standbys,
        PREPARING,
        when=FirstStandbysChosen(first=None),
    ),
    "TAKE-13: without takeovers": RuleCase(
        promotion.wait_for_the_first_standbys,
        with_settings(ELECTED, synchronous_mode="quorum"),
        when=ACQUIRED,
    ),
    "TAKE-14: this member has no space for a promotion": RuleCase(
        rules.take_back_an_unclaimed_lease,
        with_postgres(TRANSFERRED, lacks_promotion_space=True),
    ),
    "TAKE-14: it has time yet": RuleCase(
        rules.take_back_an_unclaimed_lease, TRANSFERRED, at=NOW - 0.1
    ),
    "TAKE-14: it has claimed the key": RuleCase(
        rules.take_back_an_unclaimed_lease,
        TRANSFERRED,
        when=cluster_observed(
            "pg1",
            "pg2",
            leader="pg2",
            sync=sync("pg2").model_copy(update={"revision": 4}),
        ),
    ),
    "PAUSE-01: it may be promoted manually": RuleCase(
        rules.take_back_an_unclaimed_lease,
        with_settings(TRANSFERRED, **USED, paused=True),
    ),
    "the standbys receive heartbeats from this daemon's guard": RuleCase(
        startup.wait_until_nobody_may_take_over,
        TAKEN_FROM,
        when=StandbysHeard(heard="all", write_until=NOW + 1),
    ),
    "the key allows it no more": RuleCase(
        startup.wait_until_nobody_may_take_over,
        with_cluster(TAKEN_FROM, sync=sync("pg1", "pg2", "pg3", quorum=1)),
    ),
    "invariant 1: the standbys still receive heartbeats": RuleCase(
        rules.step_down_before_the_standbys_take_over,
        replace(LEADER, takeover=TakeoverStatus(write_until=NOW + 0.1)),
    ),
    "another leads already": RuleCase(
        rules.take_over_from_a_silent_leader, with_cluster(SUCCESSOR, leader="pg3")
    ),
    "invariant 4: the key has changed": RuleCase(
        rules.take_over_from_a_silent_leader,
        replace(
            SUCCESSOR,
            takeover=TakeoverStatus(due=DUE.model_copy(update={"revision": 2})),
        ),
    ),
    "KNOW-06: the keys are from a backup": RuleCase(
        rules.take_over_from_a_silent_leader,
        replace(SUCCESSOR, dcs_memory=replace(SUCCESSOR.dcs_memory, lost_at=NOW)),
    ),
    "WDOG-04: the promoted server could not be fenced": RuleCase(
        rules.take_over_from_a_silent_leader,
        replace(SUCCESSOR, fencing=FencingState("failed", because("SHUTDOWN"))),
    ),
    "PAUSE-01: in pause": RuleCase(
        rules.take_over_from_a_silent_leader, with_settings(SUCCESSOR, paused=True)
    ),
    "TAG-01: this member must never be the leader": RuleCase(
        rules.take_over_from_a_silent_leader,
        with_settings(SUCCESSOR, tags={"nofailover": True}),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_successor_gets_more_time_once_after_it_acquires_the_lease() -> None:
    """TAKE-14: a successor that is slow but running completes the switchover."""

    def acquired(revision: int) -> ClusterObserved:
        key = LeaderView(name="pg2", revision=revision, session="of pg2")
        return ClusterObserved(
            view=TRANSFERRED.cluster.model_copy(update={"leader": key})
        )

    lease = replace(
        TRANSFERRED.lease, handed_to="pg2", handed_at=NOW - 2, own_session="of pg1"
    )
    state = decide(replace(TRANSFERRED, lease=lease), acquired(5), NOW - 0.5).state
    state = decide(state, acquired(6), NOW + 1).state
    rule = rules.take_back_an_unclaimed_lease
    assert_rule_does_not_fire(RuleCase(rule, state, at=NOW + 2.4))
    assert_rule_fires(RuleCase(rule, state, (TakeOverLeader,), at=NOW + 2.5))


def test_lease_is_void_once_standbys_may_take_over() -> None:
    """Invariant 1: another member may hold it before expiry, so it must be reacquired."""
    assert not decide(MISSED).state.has_lease


def test_a_crashed_primary_stays_down_while_the_standbys_may_take_over() -> None:
    """Covers safety invariant 1."""
    received = StandbysHeard(heard="few", write_until=NOW - 0.1)
    assert decide(CRASHED).rule == "start_the_primary_again"
    assert decide(CRASHED, received).rule == "release_the_lease_of_a_dead_primary"


@pytest.mark.parametrize("binding", [True, False])
def test_release_of_the_guard_cancels_the_demotion_at_once(binding: bool) -> None:
    """TAKE-19: it is requested only after the DCS has confirmed the revocation."""
    heartbeats = SendBeats(to=(), needed=1, after=2.0, binding=binding)
    emitted = decide(MISSED, heartbeats).emitted
    assert any(isinstance(one, DemotePostgres) for one in emitted) == binding


REVOCATION = WriteSync(
    leader="pg1", standbys=("pg2", "pg3"), quorum=1, if_revision=3, deadline=NOW + 10
)
PERMISSION = REVOCATION.model_copy(update={"takeover_after": 2.0})
CLAIM = REVOCATION.model_copy(update={"first_standbys": FIRST})
CONFIRMED = KeyWritten(key="sync", revision=4, request="sync@3")


@pytest.mark.parametrize(
    ("messages", "is_demoted"),
    [
        pytest.param([REVOCATION, CONFIRMED], False, id="confirmed"),
        pytest.param([REVOCATION], True, id="no response yet"),
        pytest.param(
            [REVOCATION, KeyRefused(key="sync", request="sync@3")], True, id="rejected"
        ),
        pytest.param(
            [REVOCATION, KeyWritten(key="sync", revision=3, request="sync@2")],
            True,
            id="an earlier write is confirmed",
        ),
        pytest.param([REVOCATION, PERMISSION, CONFIRMED], True, id="permitted again"),
        pytest.param([CLAIM, CONFIRMED], True, id="first standbys may take over"),
    ],
)
def test_confirmed_revocation_cancels_the_demotion(
    messages: list[Message], is_demoted: bool
) -> None:
    """TAKE-23: the release of the guard may still be queued at the deadline."""
    state = MISSED
    for message in messages:
        state = decide(state, message, at=NOW - 0.2).state
    emitted = decide(state).emitted
    assert any(isinstance(one, DemotePostgres) for one in emitted) == is_demoted


GRANT = FailsafeState(promised_until=NOW + 20)


@pytest.mark.parametrize(
    ("sync_leader", "is_granted_again", "is_released"),
    [
        pytest.param("pg1", False, False, id="the takeover succeeded"),
        pytest.param("pg2", False, True, id="another request created the key"),
        pytest.param("pg1", True, True, id="a later grant"),
    ],
)
def test_takeover_without_a_response_ends_the_failsafe_grant(
    sync_leader: str, is_granted_again: bool, is_released: bool
) -> None:
    """TAKE-22"""
    state = decide(
        replace(with_settings(SUCCESSOR, failsafe_mode=True), failsafe=GRANT)
    ).state
    if is_granted_again:
        state = decide(state, posted()).state
    state = decide(state, LeaseUnconfirmed(action="take_over", error="timeout")).state
    shown = cluster_observed(*MEMBERS, leader="pg1", sync=sync(sync_leader))
    emitted = decide(decide(state, shown).state, ACQUIRED).emitted
    assert any(isinstance(one, ReleaseLeader) for one in emitted) == is_released


def test_the_takeover_has_claimed_the_sync_key() -> None:
    """SYNC-02: no second write is needed before the promotion."""
    requested = decide(SUCCESSOR).state
    granted = decide(
        requested, LeaderAcquired(member="pg1", valid_until=NOW + 30)
    ).state
    assert granted.promotion.sync_is_claimed


def test_rejected_takeover_is_not_retried() -> None:
    requested = decide(SUCCESSOR).state
    refused = decide(requested, LeaseRefused(action="take_over", holder="pg3"))
    assert refused.state.takeover.due is None
    assert refused.state.lease.asking is None


def test_sync_claim_has_first_standbys_and_current_lsn() -> None:
    """TAKE-13: the former leader's last records may have come after they were chosen."""
    step = decide(PREPARING, FirstStandbysChosen(first=FIRST))
    (claim,) = (one for one in step.emitted if isinstance(one, WriteSync))
    assert claim.standbys == ()
    assert claim.first_standbys == FIRST.model_copy(update={"lsn": 900})


@pytest.mark.parametrize("reached", ["primary", "stopped"])
def test_first_standbys_are_not_named_for_a_second_promotion(reached) -> None:
    """TAKE-13, invariant 4: commits may wait for other standbys by then."""
    chosen = decide(PREPARING, FirstStandbysChosen(first=FIRST)).state
    assert chosen.promotion.first_standbys == FIRST
    assert decide(chosen, phase(reached)).state.promotion.first_standbys is None


def test_first_standbys_that_come_too_late_are_not_named() -> None:
    """The synchronous standby manager has stopped waiting for those standbys by the
    time that the `sync` key is written again.
    """
    observed = replace(PREPARING, observed_at=NOW + 1)
    step = decide(observed, FirstStandbysChosen(first=FIRST), at=NOW + 1)
    (claim,) = (one for one in step.emitted if isinstance(one, WriteSync))
    assert claim.first_standbys is None


@pytest.mark.parametrize(
    ("rule", "state"),
    [
        (rules.take_over_from_a_silent_leader, SUCCESSOR),
        (rules.take_back_an_unclaimed_lease, TRANSFERRED),
    ],
    ids=["takeover", "take back"],
)
def test_no_takeover_is_attempted_while_a_member_could_tear_it(rule, state):
    """TAKE-26: the permission may have been given before that member started."""
    assert rule(state, NOW) is not None
    assert rule(with_settings(state, takeover_protocol=6), NOW) is None


def test_a_due_takeover_is_not_revived_by_a_revision_that_recurs():
    changed = SUCCESSOR.cluster.model_copy(
        update={"sync": SUCCESSOR.cluster.sync.model_copy(update={"revision": 4})}
    )
    state = decide(SUCCESSOR, ClusterObserved(view=changed)).state
    step = decide(state, ClusterObserved(view=SUCCESSOR.cluster))
    assert not any(isinstance(one, TakeOverLeader) for one in step.emitted)
