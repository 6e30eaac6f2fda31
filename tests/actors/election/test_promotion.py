"""Rules of a standby that has the lease: what it waits for, and its promotion.

ELEC-11, ELEC-27, P-ELEC-02, P-ELEC-20, SYNC-02, SYNC-15, SYNC-20, P-SYNC-07, P-QUORUM-03, CB-08.
"""

from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.election import promotion as rules
from regnal.actors.election.substates import AwaitedRecord, Promotion
from regnal.actors.election.update_promotion import update_promotion
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import (
    ClusterObserved,
    FailoverRequest,
    KeyRefused,
    KeyWritten,
    LeaderStatus,
    StorePosition,
    StoreWentBack,
)
from regnal.messages.dcs_commands import WriteFailover, WriteSync
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
)
from regnal.messages.operations import (
    BecomePrimary,
    IntentFailed,
    IntentRefused,
)
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because
from tests.actors.builders import cluster_observed, phase
from tests.actors.election.views import (
    CHOSEN,
    NOW,
    RACER,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    first_term,
    sync,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)
from tests.actors.operator_model import control

FAILED = because("PRE_PROMOTE_REFUSED", status=1)

SYNC_CHOSEN = with_cluster(
    with_settings(CHOSEN, synchronous_mode="on"), sync=sync("pg2", "pg1", "pg3")
)

WITHOUT_SPACE = with_postgres(SYNC_CHOSEN, lacks_promotion_space=True)

SYNC_SEEN = with_cluster(SYNC_CHOSEN, sync=sync("pg1"))
"""The last view shows this member as the leader in the sync key."""

SYNC_CLAIMED = replace(
    SYNC_SEEN, promotion=replace(SYNC_SEEN.promotion, sync_is_claimed=True)
)

NEWER = sync("pg1").model_copy(update={"revision": 4})

SYNC_OF_PREVIOUS_TERM = with_cluster(SYNC_CHOSEN, sync=sync("pg1", "pg2"))
"""The sync key still lists the standbys of this member's previous term."""

ELECTED = replace(
    SYNC_CHOSEN, promotion=replace(SYNC_CHOSEN.promotion, is_elected=True)
)

NOT_IN_SYNC = with_cluster(ELECTED, sync=sync("pg2", "pg3"))
"""This member was eligible when it requested the lease, but `sync` has changed."""

ARRIVING = with_cluster(CHOSEN, leader="pg1", status=LeaderStatus(optime=950))

STUCK = replace(
    ARRIVING,
    observed_at=NOW,
    promotion=replace(
        ARRIVING.promotion,
        awaited=AwaitedRecord(wanted=950, position=900, since=NOW - 2),
    ),
)

TRANSFERRED = with_postgres(
    with_cluster(STUCK, status=LeaderStatus(optime=950, left_by="pg2")), receiver=None
)
"""The leader stopped and transferred the lease to this member, which lacks the leader's
last WAL records.
"""

STILL_STREAMING = replace(TRANSFERRED, postgres=STUCK.postgres)

NO_FIRST_STANDBYS = replace(
    SYNC_CHOSEN,
    observed_at=NOW - 0.5,
    promotion=replace(SYNC_CHOSEN.promotion, first_standbys_by=NOW),
)
"""The choice of first standbys has timed out, and PostgreSQL was not observed meanwhile."""

FAILED_PROMOTION = replace(
    CHOSEN, failed=replace(CHOSEN.failed, intent="become_primary", reason=FAILED)
)

PROMOTED_AND_DOWN = replace(
    FAILED_PROMOTION, phase="stopped", control=control("in production")
)


def awaiting(given, record):
    return replace(given, promotion=replace(given.promotion, awaited=record))


FIRING_CASES = {
    "SYNC-15: another standby was chosen before the lease request": RuleCase(
        rules.leave_a_lease_that_sync_does_not_allow, NOT_IN_SYNC, (ReleaseLeader,)
    ),
    "P-QUORUM-03: there are no longer enough votes": RuleCase(
        rules.leave_a_lease_that_sync_does_not_allow,
        with_cluster(
            with_settings(ELECTED, synchronous_mode="quorum"),
            sync=sync("pg2", "pg1", "pg3", "pg4", quorum=2),
        ),
        (ReleaseLeader,),
    ),
    "SYNC-02: the key first": RuleCase(
        rules.claim_the_sync_key,
        SYNC_CHOSEN,
        (
            WriteSync(
                leader="pg1",
                standbys=(),
                quorum=0,
                if_revision=3,
                deadline=NOW + 10,
                term=first_term(sync("pg2", "pg1", "pg3")),
                purpose="claim",
            ),
        ),
    ),
    "invariant 4: the key of an earlier term is claimed again": RuleCase(
        rules.claim_the_sync_key, SYNC_OF_PREVIOUS_TERM, (WriteSync,)
    ),
    "invariant 4: a write from an earlier term may not be visible yet": RuleCase(
        rules.claim_the_sync_key, SYNC_SEEN, (WriteSync,)
    ),
    "TAKE-14: the server may hang": RuleCase(
        rules.wait_for_postgres_before_the_claim, NO_FIRST_STANDBYS, (ObservePostgres,)
    ),
    "TAKE-14: the server has responded since the timeout": RuleCase(
        rules.claim_the_sync_key,
        replace(NO_FIRST_STANDBYS, observed_at=NOW),
        (WriteSync,),
    ),
    "SYNC-02: and waited for": RuleCase(
        rules.claim_the_sync_key,
        replace(SYNC_CHOSEN, race=replace(SYNC_CHOSEN.race, pending_claim="claim")),
    ),
    "P-SYNC-07: there is none yet": RuleCase(
        rules.claim_the_sync_key,
        with_settings(CHOSEN, synchronous_mode="quorum"),
        (WriteSync,),
    ),
    "P-ELEC-02: the last records are in flight": RuleCase(
        rules.wait_for_the_last_record, ARRIVING, (ObservePostgres,)
    ),
    "invariant 3: the lease is held": RuleCase(
        rules.promote_with_the_lease, CHOSEN, (BecomePrimary,)
    ),
    "SYNC-02: and the sync key": RuleCase(
        rules.promote_with_the_lease, SYNC_CLAIMED, (BecomePrimary,)
    ),
    "ELEC-27, P-ELEC-20: the last records come nearer": RuleCase(
        rules.wait_for_the_last_record,
        awaiting(STUCK, AwaitedRecord(wanted=950, position=890, since=NOW - 9)),
        (ObservePostgres,),
    ),
    "ELEC-27: a wait for another leader's WAL does not apply": RuleCase(
        rules.wait_for_the_last_record,
        awaiting(STUCK, AwaitedRecord(wanted=940, position=900, since=NOW - 9)),
        (ObservePostgres,),
    ),
    "ELEC-27: the stream appears active but delivers nothing": RuleCase(
        rules.promote_with_the_lease, STUCK, (BecomePrimary,)
    ),
    "ELEC-27: the last records will not come any more": RuleCase(
        rules.promote_with_the_lease,
        with_postgres(ARRIVING, receiver=None),
        (BecomePrimary,),
    ),
    "CB-08: the promotion failed": RuleCase(
        rules.release_after_a_failed_promotion,
        FAILED_PROMOTION,
        (CandidacyJudged, ReleaseLeader),
    ),
    "SYNC-20: the polled LSN may be behind the received WAL": RuleCase(
        rules.wait_for_the_last_record,
        replace(TRANSFERRED, promotion=replace(TRANSFERRED.promotion, awaited=None)),
        (ObservePostgres,),
    ),
    "SYNC-20: the timeout has elapsed, but the last observation is older": RuleCase(
        rules.wait_for_the_last_record,
        replace(TRANSFERRED, observed_at=NOW - 1.9),
        (ObservePostgres,),
    ),
    "SYNC-20: the stream is open, and the disk may be busy": RuleCase(
        rules.wait_for_the_last_record, STILL_STREAMING, (ObservePostgres,)
    ),
    "SYNC-20: the open stream has delivered nothing for 5 s": RuleCase(
        rules.leave_a_lease_without_the_last_record,
        awaiting(
            STILL_STREAMING, AwaitedRecord(wanted=950, position=900, since=NOW - 5)
        ),
        (ReleaseLeader,),
    ),
    "SYNC-20: the former leader has more WAL": RuleCase(
        rules.leave_a_lease_without_the_last_record, TRANSFERRED, (ReleaseLeader,)
    ),
    "SYNC-20: and the request for it has failed": RuleCase(
        rules.leave_a_lease_without_the_last_record,
        with_request(TRANSFERRED, leader="pg2", candidate="pg1"),
        (WriteFailover, ReleaseLeader),
    ),
    "the WAL volume has no space for the promotion": RuleCase(
        rules.leave_a_lease_without_space_for_the_promotion,
        with_request(WITHOUT_SPACE, leader="pg2", candidate="pg1"),
        (WriteFailover, CandidacyJudged, ReleaseLeader),
    ),
    "SYNC-20: a manual failover accepts missing WAL": RuleCase(
        rules.promote_with_the_lease,
        with_request(TRANSFERRED, candidate="pg1"),
        (BecomePrimary,),
    ),
    "SYNC-20: elected again after waiting for the former leader": RuleCase(
        rules.promote_with_the_lease,
        replace(TRANSFERRED, promotion=replace(TRANSFERRED.promotion, is_elected=True)),
        (BecomePrimary,),
    ),
    "ELEC-11: the server exited before its promotion was reported": RuleCase(
        rules.take_a_promotion_for_done, PROMOTED_AND_DOWN, (ObservePostgres,)
    ),
    "CB-08: and the request that named this member": RuleCase(
        rules.release_after_a_failed_promotion,
        with_request(FAILED_PROMOTION, candidate="pg1"),
        (WriteFailover, CandidacyJudged, ReleaseLeader),
    ),
}

NON_FIRING_CASES = {
    "invariant 4: the key of an earlier term still lists a standby": RuleCase(
        rules.promote_with_the_lease, SYNC_OF_PREVIOUS_TERM
    ),
    "SYNC-15: the sync key names this member": RuleCase(
        rules.leave_a_lease_that_sync_does_not_allow, ELECTED
    ),
    "P-SYNC-02: the administrator requested this member": RuleCase(
        rules.leave_a_lease_that_sync_does_not_allow,
        with_cluster(
            NOT_IN_SYNC,
            failover=FailoverRequest(
                leader=None, candidate="pg1", scheduled_at=None, revision=1
            ),
        ),
    ),
    "flows 4: the leader transferred the lease to this member": RuleCase(
        rules.leave_a_lease_that_sync_does_not_allow,
        with_cluster(
            replace(
                NOT_IN_SYNC, promotion=replace(NOT_IN_SYNC.promotion, is_elected=False)
            ),
            sync=sync("pg2", "pg1", "pg3", quorum=1),
            status=LeaderStatus(optime=900, left_by="pg2"),
        ),
    ),
    "SYNC-02: this member owns the sync key": RuleCase(
        rules.claim_the_sync_key, SYNC_CLAIMED
    ),
    "TAKE-14: a takeover has claimed the key already": RuleCase(
        rules.wait_for_postgres_before_the_claim,
        replace(
            NO_FIRST_STANDBYS,
            promotion=Promotion(sync_is_claimed=True, first_standbys_by=NOW),
        ),
    ),
    "TAKE-14: PostgreSQL has not been observed for retry_timeout": RuleCase(
        rules.wait_for_postgres_before_the_claim, NO_FIRST_STANDBYS, at=NOW + 10
    ),
    "SYNC-02: this member is not the leader": RuleCase(
        rules.claim_the_sync_key,
        replace(SYNC_CHOSEN, lease=replace(SYNC_CHOSEN.lease, until=None)),
    ),
    "P-SYNC-11: off in a standby cluster": RuleCase(
        rules.claim_the_sync_key,
        with_settings(
            SYNC_CHOSEN, synchronous_mode="on", standby_cluster={"host": "far"}
        ),
    ),
    "P-ELEC-02: all is there": RuleCase(
        rules.wait_for_the_last_record,
        with_cluster(ARRIVING, status=LeaderStatus(optime=900)),
    ),
    "ELEC-27: PostgreSQL has not been observed for retry_timeout": RuleCase(
        rules.wait_for_the_last_record,
        replace(STUCK, observed_at=NOW - 2),
        at=NOW + 8,
    ),
    "ELEC-27: nothing of it came for too long": RuleCase(
        rules.wait_for_the_last_record, STUCK
    ),
    "a manual failover is attempted without space": RuleCase(
        rules.leave_a_lease_without_space_for_the_promotion,
        with_request(WITHOUT_SPACE, candidate="pg1"),
    ),
    "there is space for the promotion": RuleCase(
        rules.leave_a_lease_without_space_for_the_promotion, SYNC_CHOSEN
    ),
    "SYNC-20: all WAL has been received": RuleCase(
        rules.leave_a_lease_without_the_last_record,
        with_postgres(TRANSFERRED, received_lsn=950),
    ),
    "invariant 3: the lease expires too soon": RuleCase(
        rules.promote_with_the_lease,
        replace(CHOSEN, lease=replace(CHOSEN.lease, until=NOW + 6.9)),
    ),
    "invariant 3: no lease": RuleCase(rules.promote_with_the_lease, RACER),
    "invariant 3: another member holds the key": RuleCase(
        rules.promote_with_the_lease, with_cluster(CHOSEN, leader="pg3")
    ),
    "SYNC-02: before this member owns the sync key": RuleCase(
        rules.promote_with_the_lease, SYNC_CHOSEN
    ),
    "SBY-01: a standby leader": RuleCase(
        rules.promote_with_the_lease,
        with_settings(CHOSEN, standby_cluster={"host": "far"}),
    ),
    "PAUSE-03: not automatically in pause": RuleCase(
        rules.promote_with_the_lease, with_settings(CHOSEN, paused=True)
    ),
    "CB-08: it failed before": RuleCase(rules.promote_with_the_lease, FAILED_PROMOTION),
    "CB-08: it ended in recovery": RuleCase(
        rules.take_a_promotion_for_done,
        replace(PROMOTED_AND_DOWN, control=control("in archive recovery")),
    ),
    "CB-08: it did not fail": RuleCase(rules.release_after_a_failed_promotion, CHOSEN),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_unconfirmed_acquisition_is_still_checked_against_sync_key() -> None:
    """SYNC-15: the DCS may have applied the request late, after other members had been
    the leader.
    """
    request_pending = replace(
        ELECTED, lease=replace(ELECTED.lease, until=None, asking="acquire")
    )
    newer = with_cluster(request_pending, leader="pg1", sync=sync("pg2", "pg3")).cluster
    assert newer is not None
    waiting = decide(request_pending, ClusterObserved(view=newer)).state
    shown = decide(waiting, LeaseUnconfirmed(action="acquire", error="no answer"))
    assert shown.rule == "take_up_our_lease"
    granted = LeaderAcquired(member="pg1", valid_until=NOW + 30)
    assert decide(shown.state, granted).rule == "leave_a_lease_that_sync_does_not_allow"


def test_a_failed_promotion_leaves_the_race_to_others_for_a_loop() -> None:
    busy = replace(CHOSEN, busy="become_primary")
    result = decide(busy, IntentFailed(intent="become_primary", reason=FAILED)).state
    assert result.lease.asking == "release"
    assert result.race.stand_back_until == NOW + 10


def test_a_refused_sync_key_is_claimed_again_when_the_watch_shows_another() -> None:
    """SYNC-02: until then the DCS would reject every retry."""
    claimed = decide(SYNC_CHOSEN).state
    refused = decide(claimed, KeyRefused(key="sync"))
    assert refused.emitted == ()
    newer = sync("pg2", "pg1").model_copy(update={"revision": 4})
    cluster = with_cluster(refused.state, sync=newer).cluster
    assert cluster is not None
    again = decide(refused.state, ClusterObserved(view=cluster))
    assert [m.if_revision for m in again.emitted if isinstance(m, WriteSync)] == [4]


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(KeyWritten(key="sync", revision=3), id="had that value already"),
        pytest.param(
            cluster_observed("pg1", leader="pg1", sync=NEWER), id="was changed"
        ),
    ],
)
def test_a_claimed_sync_key_serves_one_promotion(response: Message) -> None:
    """Invariant 4: the next promotion may follow unconfirmed writes of this member."""
    claimed = decide(SYNC_SEEN)
    assert claimed.rule == "claim_the_sync_key"
    promoted = decide(claimed.state, response)
    assert promoted.rule == "promote_with_the_lease"
    refusal = IntentRefused(intent="become_primary", reason=because("SHUTDOWN"))
    assert decide(promoted.state, refusal).rule == "claim_the_sync_key"


@pytest.mark.parametrize(
    "end",
    [
        LeaderReleased(member="pg1"),
        LeaseRefused(action="renew", holder="pg2"),
        phase("primary", "promoting"),
    ],
    ids=lambda message: message.kind,
)
def test_nothing_of_an_attempt_outlives_it(end):
    attempt = Promotion(
        is_elected=True,
        sync_is_claimed=True,
        detach_by=NOW + 1,
        first_standbys_by=NOW + 1,
    )
    given = replace(SYNC_SEEN, promotion=attempt)
    assert update_promotion(given, given, end, NOW).promotion == Promotion()


def test_a_claim_counts_once_the_watch_shows_it() -> None:
    """SYNC-02: the confirmation of a write to `sync` is not enough, because it may
    belong to an earlier request.
    """
    claimed = decide(SYNC_SEEN).state
    written = decide(claimed, KeyWritten(key="sync", revision=4))
    assert written.emitted == ()
    assert not written.state.promotion.sync_is_claimed


@pytest.mark.parametrize("action", ["release", "hand_over"])
def test_possibly_released_lease_is_renewed_before_promotion(
    action: Any,
) -> None:
    """Invariant 3: the DCS may have executed a request that it did not confirm."""
    unanswered = LeaseUnconfirmed(action=action, error="no answer")
    unknown = decide(
        replace(CHOSEN, lease=replace(CHOSEN.lease, asking=action)), unanswered
    )
    emitted = [type(message) for message in unknown.emitted]
    assert RenewLeader in emitted
    assert BecomePrimary not in emitted
    renewed = LeaderRenewed(member="pg1", valid_until=NOW + 30)
    emitted = [type(message) for message in decide(unknown.state, renewed).emitted]
    assert BecomePrimary in emitted


def test_rejected_renewal_confirms_lease_release() -> None:
    unanswered = LeaseUnconfirmed(action="release", error="no answer")
    unknown = decide(
        replace(CHOSEN, lease=replace(CHOSEN.lease, asking="release")), unanswered
    ).state
    refused = decide(unknown, LeaseRefused(action="renew", holder=None)).state
    assert not refused.has_lease
    assert not refused.lease.given_up


def test_sync_key_is_claimed_again_after_dcs_rollback() -> None:
    """KNOW-06: the restore discarded the write, so the watch would never show it."""
    claiming = replace(
        SYNC_CHOSEN, race=replace(SYNC_CHOSEN.race, pending_claim="claim")
    )
    earlier = StorePosition(revision=5, store="1")
    rollback = StoreWentBack(before=StorePosition(revision=9, store="1"), now=earlier)
    result = decide(claiming, rollback)
    assert not any(isinstance(emitted, WriteSync) for emitted in result.emitted)
    assert claiming.cluster is not None
    step = decide(result.state, ClusterObserved(view=claiming.cluster))
    assert any(isinstance(emitted, WriteSync) for emitted in step.emitted)
