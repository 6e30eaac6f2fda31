"""Rules for standbys: choosing the upstream, changing it, and having none.

REPL-10, REPL-29, RWD-04, RWD-05, P-ELEC-18, SBY-07, BOOT-30.
"""

from dataclasses import replace

import pytest

from regnal.actors.election import replica as rules
from regnal.actors.election.substates import TakeoverStatus
from regnal.messages.cluster import ClusterObserved, LeaderStatus, SyncState
from regnal.messages.lease import ReleaseLeader
from regnal.messages.operations import (
    FollowLeader,
    IntentFulfilled,
    IntentRefused,
    RestartInPlace,
)
from regnal.messages.postgres import ObservePostgres, ResumeReplay
from regnal.messages.reasons import because
from tests.actors.builders import cluster_observed, member, tags
from tests.actors.election.views import (
    LEADER,
    MEMBERS,
    NOW,
    PG2,
    PG3,
    STANDBY,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    with_cluster,
    with_postgres,
    with_settings,
)

NEW_LEADER = with_cluster(STANDBY, leader="pg3")
DOES_NOT_STREAM = replace(
    with_postgres(
        with_cluster(STANDBY, "pg1", member("pg2", role="primary", timeline=1), "pg3"),
        receiver=None,
    ),
    observed_at=NOW,
    following=replace(
        STANDBY.following, without_stream_since=NOW - rules.COMPARE_AGAIN_AFTER
    ),
)
FORMER_PRIMARY = replace(
    STANDBY, following=replace(STANDBY.following, upstream=None, was_primary=True)
)
CHECKING = replace(
    with_cluster(STOPPED, leader=None),
    phase="checking",
    busy="follow_leader",
    following=replace(with_cluster(STOPPED, leader=None).following, upstream=PG2),
)
"""A stopped member awaiting a divergence check against pg2, the former leader."""

LEASE_TRANSFERRED = replace(
    with_cluster(CHECKING, leader="pg1"),
    lease=replace(with_cluster(CHECKING, leader="pg1").lease, until=NOW + 20),
)
"""Meanwhile pg2 has stopped and transferred the lease, so each waits for the other."""

LEASE_TAKEN_BACK = replace(
    LEASE_TRANSFERRED,
    promotion=replace(LEASE_TRANSFERRED.promotion, sync_is_claimed=True),
)
"""pg2 was the successor in a switchover, and was lost before it claimed `sync`."""


def follow(upstream: object, check: bool, leader: str) -> FollowLeader:
    return FollowLeader(
        upstream=upstream,  # type: ignore[arg-type]
        check_divergence=check,
        reason=because("LEADER_CHANGED", leader=leader),
    )


PAUSED_REPLAY = replace(
    with_postgres(STANDBY, replay_paused=True, server_version=150018),
    following=replace(STANDBY.following, paused_since=NOW - 10),
)
NO_UPSTREAM = with_postgres(STANDBY, primary_conninfo_host=None, server_version=150018)
FOLLOWS_PG3 = with_postgres(STANDBY, primary_conninfo_host="pg3", server_version=150018)


def led_by_excluded_primary(**fields):
    """Return a standby whose leader key names pg2, although `sync` shows that pg3 has led."""
    sync = SyncState(leader="pg3", standbys=("pg1",), quorum=0, revision=5)
    holder = member("pg2", role="primary", **fields)
    state = with_cluster(STANDBY, "pg1", holder, "pg3", sync=sync)
    return with_settings(state, synchronous_mode="on")


FIRING_CASES = {
    "PAUSE-03: the leader key names a replaced primary": RuleCase(
        rules.ignore_a_replaced_leader, led_by_excluded_primary(hlc="1")
    ),
    "P-ELEC-18: it has not streamed for long": RuleCase(
        rules.compare_histories_of_a_standby_that_does_not_stream,
        DOES_NOT_STREAM,
        emitted=(FollowLeader,),
    ),
    "RWD-02: it has followed a foreign timeline from the archive": RuleCase(
        rules.compare_histories_of_a_standby_that_does_not_stream,
        replace(
            with_postgres(DOES_NOT_STREAM, timeline=2),
            following=replace(DOES_NOT_STREAM.following, without_stream_since=NOW - 5),
        ),
        emitted=(FollowLeader,),
    ),
    "REPL-29: replay is resumed": RuleCase(
        rules.let_replay_go_on, PAUSED_REPLAY, (ResumeReplay(),)
    ),
    "REPL-29: the primary has more connections": RuleCase(
        rules.let_replay_go_on,
        with_postgres(PAUSED_REPLAY, replay_needs_restart=True),
        (RestartInPlace,),
    ),
    "REPL-10: primary_conninfo was cleared externally": RuleCase(
        rules.follow_the_leader, NO_UPSTREAM, (follow(PG2, False, "pg2"),)
    ),
    "REPL-10: it follows the wrong upstream": RuleCase(
        rules.follow_the_leader, FOLLOWS_PG3, (follow(PG2, False, "pg2"),)
    ),
    "REPL-10: tagged nostream": RuleCase(
        rules.follow_the_leader,
        with_settings(STANDBY, tags=tags(nostream=True)),
        (follow(None, False, "pg2"),),
    ),
    "REPL-10: the leader changed": RuleCase(
        rules.follow_the_leader, NEW_LEADER, (follow(PG3, False, "pg3"),)
    ),
    "RWD-04: a former primary compares first": RuleCase(
        rules.follow_the_leader, FORMER_PRIMARY, (follow(PG2, True, "pg2"),)
    ),
    "RWD-04: the leader changed during the divergence check": RuleCase(
        rules.follow_the_leader,
        replace(
            NEW_LEADER,
            phase="checking",
            busy="follow_leader",
            following=replace(NEW_LEADER.following, was_primary=True),
        ),
        (follow(PG3, True, "pg3"),),
    ),
    "REPL-10: the replicatefrom member is running": RuleCase(
        rules.follow_the_leader,
        with_settings(STANDBY, tags=tags(replicatefrom="pg3")),
        (follow(PG3.model_copy(update={"is_leader": False}), False, "pg2"),),
    ),
    "RWD-05: the leader to compare with is gone": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone, CHECKING, (FollowLeader,)
    ),
    "TAKE-14: the lease was taken back from the member to compare with": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone,
        LEASE_TAKEN_BACK,
        (FollowLeader,),
    ),
    "ELEC-14: the lease arrived while waiting for the former leader": RuleCase(
        rules.release_a_lease_that_found_us_waiting, LEASE_TRANSFERRED, (ReleaseLeader,)
    ),
}
NON_FIRING_CASES = {
    "PAUSE-03: the primary that sync excludes runs Patroni": RuleCase(
        rules.ignore_a_replaced_leader, led_by_excluded_primary()
    ),
    "REPL-29: it has just been paused": RuleCase(
        rules.let_replay_go_on,
        replace(
            PAUSED_REPLAY,
            following=replace(PAUSED_REPLAY.following, paused_since=NOW - 9),
        ),
    ),
    "REPL-29: the administrator paused replay in a paused cluster": RuleCase(
        rules.let_replay_go_on, with_settings(PAUSED_REPLAY, paused=True)
    ),
    "REPL-29: replay does not pause automatically before PostgreSQL 14": RuleCase(
        rules.let_replay_go_on, with_postgres(PAUSED_REPLAY, server_version=130012)
    ),
    "REPL-10: the upstream was just set": RuleCase(
        rules.follow_the_leader,
        replace(NO_UPSTREAM, following=replace(NO_UPSTREAM.following, told_at=NOW - 1)),
    ),
    "REPL-10: it follows": RuleCase(rules.follow_the_leader, STANDBY),
    "PAUSE-09: there is no leader": RuleCase(
        rules.follow_the_leader, with_cluster(STANDBY, leader=None)
    ),
    "PAUSE-09: not in pause": RuleCase(
        rules.follow_the_leader, with_settings(NEW_LEADER, paused=True)
    ),
    "this member is the leader": RuleCase(rules.follow_the_leader, LEADER),
    "P-ELEC-08: not at once": RuleCase(
        rules.follow_the_leader,
        replace(NEW_LEADER, failed=replace(NEW_LEADER.failed, retry_at=NOW + 1)),
    ),
    "REPL-10: tagged nostream, with no upstream": RuleCase(
        rules.follow_the_leader,
        with_settings(
            replace(
                NO_UPSTREAM,
                following=replace(NO_UPSTREAM.following, upstream=None),
            ),
            tags=tags(nostream=True),
        ),
    ),
    "RWD-05: it may still respond": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone,
        with_cluster(CHECKING, leader="pg2"),
    ),
    "RWD-05: the local standby is running by now": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone,
        replace(CHECKING, postgres=STANDBY.postgres),
    ),
    "ELEC-14: no upstream is awaited, so this member can lead": RuleCase(
        rules.release_a_lease_that_found_us_waiting,
        replace(
            LEASE_TRANSFERRED,
            following=replace(LEASE_TRANSFERRED.following, upstream=None),
        ),
    ),
    "ELEC-14: waiting for the current leader": RuleCase(
        rules.release_a_lease_that_found_us_waiting,
        with_cluster(LEASE_TRANSFERRED, leader="pg2"),
    ),
    "ELEC-14: the local standby is running and can be promoted": RuleCase(
        rules.release_a_lease_that_found_us_waiting,
        replace(LEASE_TRANSFERRED, postgres=STANDBY.postgres),
    ),
    "TAKE-14: a lease that was taken back is kept": RuleCase(
        rules.release_a_lease_that_found_us_waiting, LEASE_TAKEN_BACK
    ),
    "ELEC-14: a lease that was handed over does not end the comparison": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone, LEASE_TRANSFERRED
    ),
    "ELEC-14: the lease is not held": RuleCase(
        rules.release_a_lease_that_found_us_waiting,
        replace(LEASE_TRANSFERRED, lease=replace(LEASE_TRANSFERRED.lease, until=None)),
    ),
    "TAKE-02: it has promised not to stream": RuleCase(
        rules.compare_histories_of_a_standby_that_does_not_stream,
        replace(DOES_NOT_STREAM, takeover=TakeoverStatus(has_promised=True)),
    ),
    "RWD-02: its stream has just ended, as by a restart of the leader": RuleCase(
        rules.compare_histories_of_a_standby_that_does_not_stream,
        replace(
            DOES_NOT_STREAM,
            following=replace(DOES_NOT_STREAM.following, without_stream_since=NOW - 5),
        ),
    ),
    "RWD-05: no member to compare with was found": RuleCase(
        rules.wait_no_longer_for_a_leader_that_is_gone,
        replace(CHECKING, following=replace(CHECKING.following, upstream=None)),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_divergence_check_clears_former_primary_flag() -> None:
    """Invariant 5: it then follows the next leader without another check."""
    busy = replace(
        FORMER_PRIMARY,
        busy="follow_leader",
        following=replace(FORMER_PRIMARY.following, upstream=PG2),
    )
    result = decide(busy, IntentFulfilled(intent="follow_leader")).state
    assert not result.following.was_primary


def test_following_no_upstream_keeps_former_primary_flag() -> None:
    """Covers safety invariant 5."""
    busy = replace(
        FORMER_PRIMARY,
        busy="follow_leader",
        following=replace(FORMER_PRIMARY.following, upstream=None),
    )
    result = decide(busy, IntentFulfilled(intent="follow_leader")).state
    assert result.following.was_primary


def test_completion_of_another_intent_is_ignored() -> None:
    """The supervisor may still respond to an intent that was abandoned."""
    busy = replace(STANDBY, busy="become_primary")
    assert decide(busy, IntentFulfilled(intent="follow_leader")).state.busy == (
        "become_primary"
    )


def test_intent_rejected_by_supervisor_is_retried() -> None:
    """ELEC-27: no wait is unbounded."""
    result = decide(NEW_LEADER).state
    assert result.busy == "follow_leader"
    reason = because("IN_PROGRESS", action="restart_in_place")
    result = decide(result, IntentRefused(intent="follow_leader", reason=reason)).state
    assert result.busy is None
    assert decide(result, at=result.failed.retry_at).rule == "follow_the_leader"


def test_a_leader_that_moved_is_followed_to_its_new_address() -> None:
    moved = member("pg2", conn_url="postgres://elsewhere:5433/postgres")
    step = decide(
        STANDBY, ClusterObserved(view=cluster_observed("pg1", moved, leader="pg2").view)
    )
    (command,) = (m for m in step.emitted if isinstance(m, FollowLeader))
    assert command.upstream is not None
    assert (command.upstream.host, command.upstream.port) == ("elsewhere", "5433")


def test_standby_polls_postgres_when_leader_position_advances() -> None:
    """REST-01: other members query its WAL position."""
    result = cluster_observed(*MEMBERS, leader="pg2", status=LeaderStatus(optime=10**9))
    step = decide(STANDBY, result)
    assert ObservePostgres() in step.emitted
    assert ObservePostgres() not in decide(step.state, result).emitted


@pytest.mark.parametrize(("hlc", "is_followed"), [(None, True), ("1", False)])
def test_primary_that_sync_excludes_is_followed_only_if_it_runs_patroni(
    hlc, is_followed
):
    state = led_by_excluded_primary(hlc=hlc)
    assert (rules.desired_upstream(state) is not None) == is_followed


def test_remembered_sync_key_does_not_keep_a_standby_from_following():
    """KNOW-06: the leader of a cluster that was bootstrapped again never rewrites that key."""
    state = led_by_excluded_primary(hlc="1")
    state = replace(state, dcs_memory=replace(state.dcs_memory, lost_at=NOW))
    assert rules.desired_upstream(state) is not None
