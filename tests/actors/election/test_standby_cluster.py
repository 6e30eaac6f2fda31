"""Rules of a standby cluster: no member accepts writes, and its leader follows the remote.

SBY-07, SBY-10, SBY-14, P-SBY-03, P-SBY-05.
"""

from dataclasses import replace

import pytest

from regnal.actors.election import (
    bootstrap,
    data_directory,
    promotion,
    race,
    startup,
    switchover,
)
from regnal.actors.election import standby_cluster as rules
from regnal.actors.election.replica import follow_the_leader
from regnal.actors.election.substates import LeaseState, PendingRestart
from regnal.messages.cluster import HistoryLine, LeaderStatus
from regnal.messages.daemon import ExitDaemon
from regnal.messages.dcs_commands import CancelInitialize, TakeInitialize, WriteFailover
from regnal.messages.lease import AcquireLeader, HandOverLeader, ReleaseLeader
from regnal.messages.operations import (
    BecomePrimary,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    StartAsPrimary,
)
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import member, settings
from tests.actors.election.views import (
    CHOSEN,
    CLAIM,
    CRASHED,
    FOUNDER,
    LEADER,
    MEMBERS,
    NEWCOMER,
    NOW,
    RACER,
    STANDBY,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)
from tests.actors.operator_model import control

FAR = StandbyCluster(host="far", primary_slot_name="near")
REMOTE = Upstream(member=None, host="far", port="5432", slot="near", is_leader=False)

CONVERTED = with_settings(LEADER, standby_cluster=FAR)
"""pg1 is a writable leader whose cluster was just made a standby cluster."""

DOWN = replace(
    with_settings(CRASHED, standby_cluster=FAR), control=control("shut down")
)
"""pg1 has shut PostgreSQL down because its cluster was made a standby cluster."""

STANDBY_LEADER = replace(
    with_settings(
        with_cluster(STANDBY, *(member(n, hlc="x") for n in MEMBERS), leader="pg1"),
        standby_cluster=FAR,
    ),
    lease=LeaseState(until=NOW + 25),
    following=replace(STANDBY.following, upstream=REMOTE, told_at=NOW - 60),
    last_leader="pg1",
    race=replace(
        STANDBY.race,
        peers=(peer("pg2"), peer("pg3", position=850)),
        peers_at=NOW,
    ),
)
"""pg1 is the standby leader and follows the remote primary."""

NOT_STREAMING = with_postgres(
    STANDBY_LEADER, receiver=None, primary_conninfo_host="far"
)
ARCHIVE_ALONE = StandbyCluster(restore_command="cp /archive/%f %p")
"""Standby cluster settings with only a WAL archive and no host to stream from."""

GRACEFUL = DemotePostgres(mode="graceful", reason=because("STANDBY_CLUSTER"))


def follow(reason: str = "NOT_STREAMING", upstream: Upstream = REMOTE) -> FollowLeader:
    values = {"host": "far"} if reason == "NOT_STREAMING" else {}
    return FollowLeader(
        upstream=upstream, check_divergence=True, reason=because(reason, **values)
    )


FAILED_CLONE = replace(
    with_settings(FOUNDER, standby_cluster=FAR),
    creation=replace(FOUNDER.creation, initialize="failed"),
    failed=replace(FOUNDER.failed, intent="clone_member", retry_at=NOW + 5),
)
"""Cloning the remote failed, and the initialize key was removed."""

FOUND = replace(
    with_settings(
        FOUNDER, bootstrap_config='{"standby_cluster": {"restore_command": "cp"}}'
    ),
    postgres=STOPPED.postgres,
    phase="stopped",
    control=control("shut down"),
)
"""A former primary's data directory on a member configured for a standby cluster."""

FIRING_CASES = {
    "SBY-07: the cluster's own history does not make a member ineligible": RuleCase(
        race.acquire_as_the_best_candidate,
        with_settings(
            with_cluster(
                RACER,
                history=(HistoryLine(timeline=1, lsn=500, reason=""),),
                status=LeaderStatus(optime=10**9),
            ),
            standby_cluster=FAR,
        ),
        (AcquireLeader,),
    ),
    "BOOT-19: the first clone is tried again": RuleCase(
        bootstrap.try_the_first_clone_again, FAILED_CLONE
    ),
    "SBY-05: of data that are there": RuleCase(
        bootstrap.take_over_an_existing_primary,
        replace(
            with_settings(FOUNDER, standby_cluster=FAR),
            postgres=STOPPED.postgres,
            phase="stopped",
            control=control("shut down in recovery"),
        ),
        (TakeInitialize,),
    ),
    "SBY-06: by a method that needs no source": RuleCase(
        bootstrap.clone_this_member,
        with_settings(
            with_cluster(NEWCOMER, leader=None),
            standby_cluster=FAR.model_copy(update={"can_do_without_source": True}),
        ),
        (CloneMember,),
    ),
    "P-SBY-05: a clean stop, not an immediate one": RuleCase(
        rules.end_the_writes_of_a_standby_cluster, CONVERTED, (GRACEFUL,)
    ),
    "a primary that was found running is none of a standby cluster": RuleCase(
        rules.end_the_writes_of_a_standby_cluster,
        replace(
            with_cluster(CONVERTED, initialize=None, leader=None),
            lease=LeaseState(),
            creation=replace(CONVERTED.creation, seen_initialized=False),
        ),
        (GRACEFUL,),
    ),
    "SBY-05: data that may be the only ones, or a second primary": RuleCase(
        data_directory.refuse_to_guess_whether_data_take_writes,
        FOUND,
        (ExitDaemon,),
    ),
    "SBY-07: it keeps the lease, and follows the remote": RuleCase(
        rules.start_the_standby_leader,
        DOWN,
        (follow("POSTGRES_NOT_RUNNING"),),
    ),
    "SBY-10: the received WAL may not be in the remote's history": RuleCase(
        rules.compare_histories_with_the_remote, NOT_STREAMING, (follow(),)
    ),
    "a changed remote is followed while it runs": RuleCase(
        follow_the_leader,
        with_settings(
            STANDBY_LEADER, standby_cluster=FAR.model_copy(update={"port": "6"})
        ),
        (FollowLeader,),
    ),
    "SBY-04: a remote that is to be left": RuleCase(
        follow_the_leader,
        with_settings(STANDBY_LEADER, standby_cluster=ARCHIVE_ALONE),
        (FollowLeader,),
    ),
    "a switchover stops nothing": RuleCase(
        switchover.begin_the_switchover,
        with_request(STANDBY_LEADER, "pg1", "pg3"),
        (HandOverLeader,),
    ),
    "nor does one in pause": RuleCase(
        switchover.begin_the_switchover,
        with_request(
            with_settings(STANDBY_LEADER, standby_cluster=FAR, paused=True),
            "pg1",
            "pg3",
        ),
        (HandOverLeader,),
    ),
    "the new standby leader clears the request": RuleCase(
        switchover.clear_a_request_that_is_done,
        with_request(STANDBY_LEADER, "pg2", "pg1"),
        (WriteFailover,),
    ),
    "SBY-14: the section is gone, and it becomes a primary": RuleCase(
        promotion.promote_with_the_lease,
        replace(STANDBY_LEADER, settings=settings(), claim=CLAIM),
        (BecomePrimary,),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


NON_FIRING_CASES = {
    "the data never were in a cluster": RuleCase(
        data_directory.refuse_to_guess_whether_data_take_writes,
        with_settings(FOUND, standby_cluster=FAR),
    ),
    "the stream has just ended": RuleCase(
        rules.compare_histories_with_the_remote,
        replace(
            NOT_STREAMING, race=replace(NOT_STREAMING.race, suspicious_since=NOW - 1)
        ),
    ),
    "the DCS has the section, but the settings do not yet": RuleCase(
        promotion.promote_with_the_lease,
        with_cluster(CHOSEN, config='{"standby_cluster": {"host": "far"}}'),
    ),
    "nor is a former primary started again": RuleCase(
        startup.start_the_primary_again,
        with_cluster(CRASHED, config='{"standby_cluster": {"restore_command": "cp"}}'),
    ),
    "BOOT-19: an ordinary cluster's bootstrap is not retried": RuleCase(
        bootstrap.try_the_first_clone_again,
        replace(FAILED_CLONE, settings=FOUNDER.settings),
    ),
    "left to the administrator while paused": RuleCase(
        rules.end_the_writes_of_a_standby_cluster,
        with_settings(LEADER, standby_cluster=FAR, paused=True),
    ),
    "it is no standby cluster": RuleCase(
        rules.end_the_writes_of_a_standby_cluster, LEADER
    ),
    "it does not start: it is another's turn": RuleCase(
        rules.start_the_standby_leader,
        replace(DOWN, failed=replace(DOWN.failed, intent="follow_leader")),
    ),
    "it gives the lease up": RuleCase(
        rules.start_the_standby_leader,
        replace(DOWN, lease=replace(DOWN.lease, asking="release")),
    ),
    "it streams": RuleCase(rules.compare_histories_with_the_remote, STANDBY_LEADER),
    "its upstream was just set": RuleCase(
        rules.compare_histories_with_the_remote,
        replace(
            NOT_STREAMING, following=replace(NOT_STREAMING.following, told_at=NOW - 5)
        ),
    ),
    "there is only an archive": RuleCase(
        rules.compare_histories_with_the_remote,
        with_settings(
            NOT_STREAMING, standby_cluster=StandbyCluster(restore_command="cp")
        ),
    ),
}


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_a_standby_leader_that_does_not_start_gives_the_lease_up() -> None:
    failed = replace(DOWN.failed, intent="follow_leader")
    step = decide(replace(DOWN, failed=failed))
    assert any(isinstance(message, ReleaseLeader) for message in step.emitted)


def test_only_standby_leader_uses_remote_slot() -> None:
    """SBY-07: without a leader all members follow the remote; a slot serves only one."""
    orphan = with_settings(with_cluster(STOPPED, leader=None), standby_cluster=FAR)
    orphan = replace(orphan, race=replace(orphan.race, leader_gone_at=NOW - 60))
    (command,) = (m for m in decide(orphan).emitted if isinstance(m, FollowLeader))
    assert command.upstream == REMOTE.model_copy(update={"slot": None})


def test_a_restart_in_pause_makes_no_primary_of_a_standby_cluster() -> None:
    """PAUSE-02: PostgreSQL was a primary when the administrator stopped it."""
    given = with_settings(CRASHED, paused=True, standby_cluster=FAR)
    restart = PendingRestart(request="r", timeout=None)
    given = replace(given, requests=replace(given.requests, restart=restart))
    emitted = decide(given).emitted
    assert any(isinstance(m, FollowLeader) for m in emitted)
    assert not any(isinstance(m, StartAsPrimary) for m in emitted)


def test_failed_clone_is_retried_after_delay() -> None:
    started = decide(FAILED_CLONE).state
    assert not any(isinstance(m, TakeInitialize) for m in decide(started).emitted)
    emitted = decide(started, at=NOW + 6).emitted
    assert any(isinstance(m, TakeInitialize) for m in emitted)


def test_slow_start_is_not_treated_as_failed_clone() -> None:
    late = because("START_TIMEOUT", seconds=300.0)
    given = replace(
        FAILED_CLONE,
        creation=replace(FAILED_CLONE.creation, initialize="created"),
        failed=replace(FAILED_CLONE.failed, reason=late),
    )
    assert not any(isinstance(m, CancelInitialize) for m in decide(given).emitted)


def test_upstream_is_not_changed_while_paused() -> None:
    """P-SBY-07: the leader's key has expired."""
    paused = with_settings(STANDBY_LEADER, standby_cluster=FAR, paused=True)
    orphan = with_cluster(replace(paused, lease=LeaseState()), leader=None)
    assert not any(isinstance(m, FollowLeader) for m in decide(orphan).emitted)


def test_in_pause_the_candidate_of_a_standby_cluster_is_not_promoted() -> None:
    """P-SBY-03: it keeps the lease, and follows."""
    given = with_settings(STANDBY_LEADER, standby_cluster=FAR, paused=True)
    step = decide(with_request(given, None, "pg1"))
    assert not any(isinstance(m, BecomePrimary | ReleaseLeader) for m in step.emitted)
