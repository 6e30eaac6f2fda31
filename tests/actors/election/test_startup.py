"""Rules for a member whose PostgreSQL is not running.

ELEC-03, ELEC-11, ELEC-12, ELEC-14, ELEC-27, P-ELEC-09, P-ELEC-11, P-ELEC-21, PG-35,
PAUSE-02, PAUSE-10, RWD-04, SBY-07.
"""

from dataclasses import replace

import pytest

from regnal.actors.election import startup as rules
from regnal.actors.election.promotion import YIELDED_REASON
from regnal.actors.election.state import Election
from regnal.actors.election.substates import PendingRestart, SwitchoverState
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import ClusterObserved, StoreAnswered
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.lease import LeaderReleased, LeaseUnconfirmed, ReleaseLeader
from regnal.messages.operations import (
    DemotePostgres,
    FollowLeader,
    IntentFailed,
    IntentFulfilled,
    PhaseChanged,
    StartAsPrimary,
)
from regnal.messages.postgres import PostmasterExited, Upstream
from regnal.messages.reasons import because
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import member
from tests.actors.election.views import (
    CRASHED,
    LEADER,
    MEMBERS,
    NOW,
    PG2,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    request,
    sync,
    with_cluster,
    with_postgres,
    with_settings,
)
from tests.actors.operator_model import control

FAILED = because("START_TIMEOUT", seconds=300.0)
REMOTE = Upstream(member=None, host="far", port="5432", slot=None, is_leader=False)
FAR = StandbyCluster(host="far")
ALONE = replace(
    with_cluster(STOPPED, "pg1", leader=None),
    race=replace(
        with_cluster(STOPPED, "pg1", leader=None).race, leader_gone_at=NOW - 60
    ),
)

STOPPED_NOW = {
    "phase": "stopped",
    "previous": "stopping",
    "state": "stopped",
    "intent": None,
    "control": CRASHED.control,
}
DEAD = replace(
    CRASHED, failed=replace(CRASHED.failed, intent="start_as_primary", reason=FAILED)
)

STARTING = replace(
    with_settings(CRASHED, primary_start_timeout=60),
    phase="starting",
    busy="start_as_primary",
    starting_since=NOW - 61,
)
"""pg1 is in a long crash recovery."""

ENDING = replace(
    CRASHED, store_lost_at=NOW - 20, lease=replace(CRASHED.lease, until=NOW + 1)
)
"""The DCS is unreachable, and pg1 has stepped down in time."""

STEPPED_DOWN = replace(with_settings(STOPPED, paused=True), shutdown_lsn=1000)
"""In pause pg1 stopped for a switchover to pg2."""

GIVEN_UP = replace(
    with_cluster(CRASHED, leader=None),
    lease=replace(CRASHED.lease, until=None),
    race=replace(CRASHED.race, stand_back_until=NOW + 10),
)

HANDED_OVER = replace(
    with_cluster(GIVEN_UP, "pg1", member("pg2", role="promoted"), leader="pg2"),
    following=replace(GIVEN_UP.following, start_by=NOW + 1),
)

RESTART_REQUEST = PendingRestart(request="r1", timeout=None)


def stopped_in_pause(given: Election) -> Election:
    """Return a paused, leaderless, stopped member with a pending restart request."""
    view = with_settings(with_cluster(given, leader=None), paused=True)
    return replace(
        view,
        lease=replace(view.lease, until=None),
        requests=replace(view.requests, restart=RESTART_REQUEST),
    )


STOPPED_PRIMARY = stopped_in_pause(replace(CRASHED, control=control("shut down")))


FIRING_CASES = {
    "PAUSE-02: a standby that was stopped in pause starts on request": RuleCase(
        rules.start_on_request,
        with_cluster(stopped_in_pause(STOPPED), leader="pg2"),
        (
            FollowLeader(
                upstream=PG2,
                check_divergence=True,
                reason=because("RESTART_REQUESTED"),
                request="r1",
            ),
        ),
    ),
    "PAUSE-02: a primary that was stopped in pause starts as one": RuleCase(
        rules.start_on_request, STOPPED_PRIMARY, (StartAsPrimary,)
    ),
    "invariant 5: as a standby, if another leads": RuleCase(
        rules.start_on_request,
        with_cluster(STOPPED_PRIMARY, leader="pg2"),
        (FollowLeader,),
    ),
    "invariant 5: as a standby, if another member has been the leader since": RuleCase(
        rules.start_on_request,
        with_cluster(STOPPED_PRIMARY, member("pg2", timeline=2), leader=None),
        (FollowLeader,),
    ),
    "invariant 5: as a standby, if another member was promoted manually": RuleCase(
        rules.start_on_request,
        with_cluster(STOPPED_PRIMARY, member("pg2", role="primary"), leader=None),
        (FollowLeader,),
    ),
    "ELEC-14: having given the lease up after a crash": RuleCase(
        rules.stay_down_until_another_leads, GIVEN_UP
    ),
    "clients wait for the promotion": RuleCase(
        rules.wait_for_the_promotion_of_the_successor, HANDED_OVER
    ),
    "clients are moving to the new primary": RuleCase(
        rules.wait_for_the_promotion_of_the_successor,
        with_cluster(
            HANDED_OVER, member("pg2", role="primary", checkpoint_after_promote=False)
        ),
    ),
    "PG-35: another could lead before recovery ends": RuleCase(
        rules.make_way_after_a_long_start, STARTING, (DemotePostgres,)
    ),
    "P-ELEC-09: without the DCS it serves reads": RuleCase(
        rules.start_as_standby,
        ENDING,
        (
            FollowLeader(
                upstream=None,
                check_divergence=True,
                reason=because("POSTGRES_NOT_RUNNING"),
            ),
            ReleaseLeader,
        ),
    ),
    "PAUSE-02: it was stopped for a switchover": RuleCase(
        rules.start_as_standby, STEPPED_DOWN, (FollowLeader,)
    ),
    "P-ELEC-11: a crashed server is restarted": RuleCase(
        rules.start_the_primary_again, CRASHED, (StartAsPrimary,)
    ),
    "ELEC-11: no other member could lead": RuleCase(
        rules.start_the_primary_again,
        with_cluster(with_settings(CRASHED, primary_start_timeout=0), "pg1"),
        (StartAsPrimary,),
    ),
    "ELEC-14: it does not start": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        DEAD,
        (
            CandidacyJudged(reason=YIELDED_REASON),
            ReleaseLeader(member="pg1", last_lsn=1000, deadline=NOW + 10),
        ),
    ),
    "ELEC-11: fail over at once": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        with_settings(CRASHED, primary_start_timeout=0),
        (CandidacyJudged, ReleaseLeader),
    ),
    "ELEC-14: a request that names this member would keep the others out": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        with_cluster(DEAD, failover=request(leader="pg2", candidate="pg1")),
        (WriteFailover, CandidacyJudged, ReleaseLeader),
    ),
    "ELEC-12: a request waits": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        with_cluster(CRASHED, failover=request(candidate="pg2")),
        (CandidacyJudged, ReleaseLeader),
    ),
    "RWD-04: a member that stopped": RuleCase(
        rules.start_as_standby,
        STOPPED,
        (
            FollowLeader(
                upstream=PG2,
                check_divergence=True,
                reason=because("POSTGRES_NOT_RUNNING"),
            ),
        ),
    ),
    "ELEC-27: there is no leader": RuleCase(
        rules.start_as_standby,
        ALONE,
        (
            FollowLeader(
                upstream=None,
                check_divergence=True,
                reason=because("POSTGRES_NOT_RUNNING"),
            ),
        ),
    ),
    "flows 4: a former leader has not diverged after a switchover": RuleCase(
        rules.start_as_standby,
        replace(STOPPED, lease=replace(STOPPED.lease, handed_to="pg2", handed_at=NOW)),
        (
            FollowLeader(
                upstream=PG2,
                check_divergence=False,
                reason=because("POSTGRES_NOT_RUNNING"),
            ),
        ),
    ),
    "SBY-07: a standby cluster without a leader": RuleCase(
        rules.start_as_standby,
        with_settings(ALONE, standby_cluster=FAR),
        (
            FollowLeader(
                upstream=REMOTE,
                check_divergence=True,
                reason=because("POSTGRES_NOT_RUNNING"),
            ),
        ),
    ),
}
NON_FIRING_CASES = {
    "PAUSE-10: no restart was requested": RuleCase(
        rules.start_on_request,
        replace(
            STOPPED_PRIMARY, requests=replace(STOPPED_PRIMARY.requests, restart=None)
        ),
    ),
    "PAUSE-02: without pause it starts automatically": RuleCase(
        rules.start_on_request, with_settings(STOPPED_PRIMARY, paused=False)
    ),
    "another leads": RuleCase(
        rules.stay_down_until_another_leads, with_cluster(GIVEN_UP, leader="pg2")
    ),
    "no other member could lead": RuleCase(
        rules.stay_down_until_another_leads, with_cluster(GIVEN_UP, "pg1", leader=None)
    ),
    "no other member took over in time": RuleCase(
        rules.stay_down_until_another_leads, GIVEN_UP, at=NOW + 10
    ),
    "the successor has written its checkpoint": RuleCase(
        rules.wait_for_the_promotion_of_the_successor,
        with_cluster(HANDED_OVER, member("pg2", role="primary")),
    ),
    "the successor has given the lease back": RuleCase(
        rules.wait_for_the_promotion_of_the_successor,
        with_cluster(HANDED_OVER, leader=None),
    ),
    "the promotion takes long": RuleCase(
        rules.wait_for_the_promotion_of_the_successor, HANDED_OVER, at=NOW + 1
    ),
    "PG-35: no other member could lead": RuleCase(
        rules.make_way_after_a_long_start, with_cluster(STARTING, "pg1")
    ),
    "ELEC-11: it may start for a while": RuleCase(
        rules.make_way_after_a_long_start, replace(STARTING, starting_since=NOW - 59)
    ),
    "ELEC-14: an expiring lease need not be released": RuleCase(
        rules.release_the_lease_of_a_dead_primary, ENDING
    ),
    "PAUSE-10: the administrator stopped it": RuleCase(
        rules.start_as_standby, replace(STEPPED_DOWN, shutdown_lsn=None)
    ),
    "ELEC-14: it failed before": RuleCase(rules.start_the_primary_again, DEAD),
    "invariant 3: a lease was transferred to a standby that crashed": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, control=control("in archive recovery")),
    ),
    "invariant 3: the control data is unknown": RuleCase(
        rules.start_the_primary_again, replace(CRASHED, control=None)
    ),
    "invariant 1: the lease is expiring": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, lease=replace(CRASHED.lease, until=NOW + 4)),
    ),
    "invariant 1: the DCS may have released the lease": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, lease=replace(CRASHED.lease, given_up=True)),
    ),
    "invariant 5: it was a standby": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, following=replace(CRASHED.following, was_primary=False)),
    ),
    "ELEC-02: it was stopped for the lease": RuleCase(
        rules.start_the_primary_again, replace(CRASHED, stepping_down=True)
    ),
    "flows 4: it was stopped for another": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, lease=replace(CRASHED.lease, handed_to="pg2")),
    ),
    "PAUSE-10: stopped manually in pause": RuleCase(
        rules.start_the_primary_again, with_settings(CRASHED, paused=True)
    ),
    "the daemon is shutting down": RuleCase(
        rules.start_the_primary_again,
        replace(CRASHED, shutdown=replace(CRASHED.shutdown, asked=True)),
    ),
    "ELEC-14: it is being started": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        replace(DEAD, phase="starting", busy="start_as_primary"),
    ),
    "P-ELEC-02: no standby has the last record": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        replace(
            CRASHED,
            shutdown=replace(CRASHED.shutdown, asked=True, waits_since=NOW),
            shutdown_lsn=1100,
            postgres=STOPPED.postgres,
        ),
    ),
    "P-ELEC-02: it stopped for a switchover, and hands the key over": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        replace(
            DEAD,
            requests=replace(
                DEAD.requests,
                switchover=SwitchoverState("pg2", asked_by_failover=False),
            ),
            shutdown_lsn=1100,
        ),
    ),
    "flows 4: it is handed over": RuleCase(
        rules.release_the_lease_of_a_dead_primary,
        replace(DEAD, lease=replace(DEAD.lease, handed_to="pg2")),
    ),
    "the lease is not held": RuleCase(
        rules.release_the_lease_of_a_dead_primary, STOPPED
    ),
    "P-ELEC-08: not at once": RuleCase(
        rules.start_as_standby,
        replace(STOPPED, failed=replace(STOPPED.failed, retry_at=NOW + 1)),
    ),
    "PAUSE-10: not in pause": RuleCase(
        rules.start_as_standby, with_settings(STOPPED, paused=True)
    ),
    "the lease is held": RuleCase(rules.start_as_standby, CRASHED),
    "P-ELEC-21: data that cannot be read": RuleCase(
        rules.start_as_standby, with_postgres(STOPPED, data_directory="unreadable")
    ),
    "the end of the daemon": RuleCase(
        rules.start_as_standby,
        replace(STOPPED, shutdown=replace(STOPPED.shutdown, asked=True)),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_a_primary_that_crashed_in_a_switchover_starts_again_without_it() -> None:
    """ELEC-11: no standby is known to have its last record, so the lease is not
    transferred. Regression: it held the lease indefinitely without a primary.
    """
    crashed = replace(
        CRASHED,
        requests=replace(
            CRASHED.requests, switchover=SwitchoverState("pg2", asked_by_failover=False)
        ),
    )
    given_up = decide(crashed)
    assert given_up.rule == "give_the_switchover_up_after_a_crash"
    assert given_up.state.requests.switchover is None
    assert decide(given_up.state).rule == "start_the_primary_again"


@pytest.mark.parametrize("state", ["shut down in recovery", "in archive recovery"])
def test_a_standby_is_not_started_as_primary_with_a_lease_that_was_handed_to_it(
    state: str,
) -> None:
    """Invariant 3: its host crashed meanwhile. As a primary on the old timeline it
    would diverge in a way that pg_rewind cannot detect.
    """
    assert CRASHED.following.was_primary  # the default after a daemon start
    handed = decide(replace(CRASHED, control=control(state)))

    assert handed.rule == "release_the_lease_of_a_dead_primary"
    assert handed.state.busy is None


def test_failed_intent_is_not_retried_immediately() -> None:
    busy = replace(STOPPED, busy="follow_leader")
    result = decide(busy, IntentFailed(intent="follow_leader", reason=FAILED)).state
    assert result.failed.retry_at > NOW
    assert decide(result, at=result.failed.retry_at).rule == "start_as_standby"


def test_a_released_lease_is_not_taken_again_on_an_old_view() -> None:
    """ELEC-14: the DCS confirms the release before a DCS snapshot shows it."""
    request_pending = replace(DEAD, lease=replace(DEAD.lease, asking="release"))
    result = decide(request_pending, LeaderReleased(member="pg1"))
    assert result.rule == "start_as_standby"


def test_only_synchronous_standbys_count_as_successors() -> None:
    given = with_settings(CRASHED, primary_start_timeout=0, synchronous_mode="on")
    no_standby = with_cluster(given, sync=sync("pg1"))
    assert decide(no_standby).rule == "start_the_primary_again"
    one = with_cluster(given, sync=sync("pg1", "pg3"))
    assert decide(one).rule == "release_the_lease_of_a_dead_primary"


def test_a_crash_is_known_before_the_next_observation() -> None:
    """PG-14, P-ELEC-11: the report of the postmaster's exit includes the contents of
    pg_control.
    """
    exited = PostmasterExited(
        pid=1, exit_status=None, signal=9, expected=False, control=CRASHED.control
    )
    assert decide(LEADER, exited).state.control == CRASHED.control


def test_a_standby_leader_is_not_started_as_primary() -> None:
    given = with_settings(CRASHED, standby_cluster=FAR)
    assert decide(given).rule == "start_the_standby_leader"


def test_members_without_addresses_are_not_followed() -> None:
    """REPL-10: the member key may have been written by other software."""
    blank = member("pg2", conn_url=None)
    given = with_cluster(STOPPED, "pg1", blank, *MEMBERS[2:])
    (command,) = (m for m in decide(given).emitted if isinstance(m, FollowLeader))
    assert command.upstream is None


def test_start_aborted_for_failover_is_not_repeated() -> None:
    """PG-35: the lease is released for an eligible member."""
    ended = decide(STARTING).state
    stopped = decide(ended, PhaseChanged(**STOPPED_NOW)).state  # type: ignore[arg-type]
    done = decide(stopped, IntentFulfilled(intent="demote_postgres"))
    assert done.rule == "release_the_lease_of_a_dead_primary"


def test_slow_starting_leader_yields_once_a_candidate_appears() -> None:
    alone = with_cluster(STARTING, "pg1")
    assert decide(alone).state.busy == "start_as_primary"
    observed = decide(alone, ClusterObserved(view=STARTING.cluster))  # type: ignore[arg-type]
    assert observed.rule == "make_way_after_a_long_start"


def test_member_releases_lease_after_stepping_down() -> None:
    """WAIT-01, ELEC-03: the DCS may still receive the renewals and keep the key."""
    stopped = decide(ENDING)
    assert any(isinstance(m, ReleaseLeader) for m in stopped.emitted)
    assert stopped.state.lease.until is None
    unconfirmed = LeaseUnconfirmed(action="release", error="no answer")
    waiting = decide(stopped.state, unconfirmed, at=NOW + 10).state
    back = decide(waiting, StoreAnswered(), at=NOW + 11)
    assert back.rule == "let_go_of_a_key_that_is_no_right"
    assert any(isinstance(m, ReleaseLeader) for m in back.emitted)
