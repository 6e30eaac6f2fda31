"""A synchronous standby stops only once commits no longer need it (SYNC-13, P-SYNC-04)."""

from dataclasses import replace

import pytest

from regnal.actors.election import replica
from regnal.actors.election.state import Election
from regnal.actors.election.substates import (
    PendingReinitialize,
    PendingRestart,
    SyncStandbyStop,
)
from regnal.actors.election.sync_standby_stop import (
    RELEASE_GRACE,
    let_commits_do_without_us,
)
from regnal.messages.cluster import SyncState
from regnal.messages.operations import IntentDelayed, IntentFailed, LeaveAnnounced
from regnal.messages.reasons import because
from regnal.messages.settings import ReplicaMethod
from tests.actors.builders import member
from tests.actors.election.views import (
    NOW,
    STANDBY,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    with_cluster,
    with_settings,
)


def key(*standbys: str) -> SyncState:
    return SyncState(leader="pg2", standbys=standbys, quorum=0, revision=1)


LISTED = with_settings(with_cluster(STANDBY, sync=key("pg1")), synchronous_mode="on")
"""pg1 is the synchronous standby of pg2."""

SHUTDOWN = replace(LISTED, shutdown=replace(LISTED.shutdown, asked=True))
RESTART = replace(
    LISTED, requests=replace(LISTED.requests, restart=PendingRestart("r1", None))
)
REBUILD = replace(
    LISTED,
    requests=replace(
        LISTED.requests,
        reinitialize=PendingReinitialize("r1", force=False, from_leader=True),
    ),
)


def with_standby_names(given: Election, value: str) -> Election:
    """Return the state with the leader publishing this synchronous_standby_names."""
    leader = member("pg2", role="primary", synchronous_standby_names=value)
    return with_cluster(given, "pg1", leader, "pg3")


WAITING = SyncStandbyStop(until=NOW + 20)
RELEASED = with_cluster(replace(RESTART, leaving=WAITING), sync=key("pg3"))
RULE = let_commits_do_without_us
DELAY = replica.delay_a_reinitialization_until_sync_omits_this_member
FROM_BACKUP = with_settings(
    REBUILD,
    synchronous_mode="on",
    replica_methods=(
        ReplicaMethod(name="backup", needs_source=False, keep_data=False),
    ),
)

FIRING_CASES = {
    "SYNC-24: a rebuild from a backup": RuleCase(
        DELAY, FROM_BACKUP, (LeaveAnnounced, IntentDelayed)
    ),
    "SYNC-13: before the daemon exits": RuleCase(RULE, SHUTDOWN, (LeaveAnnounced,)),
    "SYNC-13: before a restart": RuleCase(RULE, RESTART, (LeaveAnnounced,)),
    "SYNC-13: before a rebuild": RuleCase(RULE, REBUILD, (LeaveAnnounced,)),
    "SYNC-13: while the key names it": RuleCase(
        RULE, replace(RESTART, leaving=WAITING)
    ),
    "SYNC-02: and for a short time afterwards": RuleCase(RULE, RELEASED),
    "SYNC-02: while PostgreSQL names it": RuleCase(
        RULE, with_standby_names(RELEASED, "2 (pg1,pg3)")
    ),
}
NON_FIRING_CASES = {
    "SYNC-24: a base backup of the leader has every commit": RuleCase(DELAY, REBUILD),
    "SYNC-24: the key omits it": RuleCase(
        DELAY, with_cluster(FROM_BACKUP, sync=key("pg3"))
    ),
    "it stays": RuleCase(RULE, LISTED),
    "no commit waits for it": RuleCase(RULE, with_cluster(RESTART, sync=key("pg3"))),
    "asynchronous mode": RuleCase(RULE, with_settings(RESTART)),
    "there is no leader": RuleCase(RULE, with_cluster(RESTART, leader=None)),
    "the DCS is unreachable": RuleCase(RULE, replace(RESTART, store_lost_at=NOW)),
    "P-SYNC-04: two loops are over": RuleCase(
        RULE, replace(RESTART, leaving=replace(WAITING, until=NOW))
    ),
    "neither the key nor PostgreSQL names it": RuleCase(
        RULE, with_standby_names(RELEASED, "pg3")
    ),
    "it has just been removed from the sync key": RuleCase(
        RULE,
        replace(RELEASED, leaving=replace(WAITING, released_at=NOW - RELEASE_GRACE)),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_next_stop_is_announced_again_after_a_refused_reinitialization() -> None:
    busy = replace(LISTED, busy="reinitialize_member", leaving=WAITING)
    reason = because("REBUILD_REFUSED", error="no source")
    refused = IntentFailed(intent="reinitialize_member", reason=reason)
    assert decide(busy, refused).state.leaving == SyncStandbyStop()


def test_restart_waits_until_sync_key_omits_member() -> None:
    state = decide(RESTART).state
    assert state.leaving.until == NOW + 20
    state = decide(with_cluster(state, sync=key("pg3")), at=NOW + 1).state
    assert state.wake_at == NOW + 1 + RELEASE_GRACE
    step = decide(state, at=NOW + 1 + RELEASE_GRACE)
    assert step.rule == "restart_this_member"
