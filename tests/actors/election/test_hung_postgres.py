"""Rules for a PostgreSQL server that is running but unresponsive."""

from dataclasses import replace

import pytest

from regnal.actors.election import hung_postgres as rules
from regnal.actors.election import startup
from regnal.actors.election.substates import Responsiveness
from regnal.messages.availability import ServerKilled, ServiceObserved
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import ClusterObserved, SyncState
from regnal.messages.lease import ReleaseLeader
from regnal.messages.operations import DemotePostgres, StartAsPrimary
from regnal.messages.postgres import PostgresStopped, PostmasterExited
from regnal.messages.reasons import because
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import member
from tests.actors.election.views import (
    CRASHED,
    LEADER,
    NOW,
    RACER,
    STANDBY,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    with_cluster,
    with_settings,
)

UNRESPONSIVE = ServiceObserved(silent_for=20.0, waits_for="connection")
REASON = because(
    "POSTGRES_FROZEN", seconds=20.0, step="new connections get no response"
)
BEHIND = member("pg2", xlog_location=1 << 20)
LATE = replace(LEADER, last_lsn=1 << 30)

FIRING_CASES = {
    "WAIT-05: the server is killed before another member leads": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        LEADER,
        when=UNRESPONSIVE,
        emitted=(DemotePostgres(mode="frozen", reason=REASON),),
    ),
    "WAIT-05: a renewal may hang on the same disk": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        replace(LEADER, lease=replace(LEADER.lease, asking="renew")),
        when=UNRESPONSIVE,
        emitted=(DemotePostgres,),
    ),
    "WAIT-05: one of the others could lead": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_cluster(LEADER, "pg1", member("pg2", state="unknown"), "pg3"),
        when=UNRESPONSIVE,
        emitted=(DemotePostgres,),
    ),
    "WAIT-05: a standby leader only releases the lease": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_settings(
            replace(STANDBY, lease=LEADER.lease, cluster=LEADER.cluster),
            standby_cluster=StandbyCluster(host="far"),
        ),
        when=UNRESPONSIVE,
        emitted=(ReleaseLeader,),
    ),
    "WAIT-05: so does a lease holder that was not promoted": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        replace(STANDBY, lease=LEADER.lease, cluster=LEADER.cluster),
        when=UNRESPONSIVE,
        emitted=(ReleaseLeader,),
    ),
    "WAIT-05: the stop is reported before the postmaster exit": RuleCase(
        rules.let_another_lead_after_a_freeze,
        replace(
            LEADER,
            phase="stopping",
            busy="demote_postgres",
            stepping_down=True,
            service=Responsiveness("commit", 20.0, NOW, replaced="ending"),
        ),
        when=PostgresStopped(control=None),
        emitted=(CandidacyJudged, ReleaseLeader),
    ),
    "WAIT-05: backends stuck in the kernel do not delay the release": RuleCase(
        rules.let_another_lead_after_a_freeze,
        replace(
            LEADER,
            phase="stopping",
            busy="demote_postgres",
            stepping_down=True,
            service=Responsiveness(replaced="ending"),
        ),
        when=PostmasterExited(
            pid=1, exit_status=None, signal=9, expected=True, control=None
        ),
        emitted=(CandidacyJudged, ReleaseLeader),
    ),
    "WAIT-05: nor does a postmaster that hangs there": RuleCase(
        rules.let_another_lead_after_a_freeze,
        replace(
            LEADER,
            phase="stopping",
            busy="demote_postgres",
            stepping_down=True,
            service=Responsiveness(replaced="ending"),
        ),
        when=ServerKilled(postmaster_pid=1),
        emitted=(CandidacyJudged, ReleaseLeader),
    ),
    "WAIT-05: a server killed for freezing is not restarted": RuleCase(
        rules.let_another_lead_after_a_freeze,
        replace(CRASHED, service=Responsiveness(replaced="ended")),
        emitted=(CandidacyJudged, ReleaseLeader),
    ),
}

NON_FIRING_CASES = {
    "invariant 1: a requested promotion may still happen": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        replace(
            STANDBY, lease=LEADER.lease, cluster=LEADER.cluster, busy="become_primary"
        ),
        when=UNRESPONSIVE,
    ),
    "a stall of 15 s": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        LEADER,
        when=UNRESPONSIVE.model_copy(update={"silent_for": 15.0}),
    ),
    "the postmaster is blocked, but open sessions commit": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        LEADER,
        when=UNRESPONSIVE.model_copy(update={"silent_for": 600.0, "wal_idle_for": 0.0}),
    ),
    "WAL was written within frozen_after": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        LEADER,
        when=UNRESPONSIVE.model_copy(
            update={"silent_for": 600.0, "wal_idle_for": 15.0}
        ),
    ),
    "it is over": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        replace(LEADER, service=Responsiveness("commit", 60.0, NOW)),
        when=ServiceObserved(silent_for=0.0, waits_for=None),
    ),
    "reported before this daemon stalled": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        replace(LEADER, service=Responsiveness("commit", 60.0, NOW - 20)),
    ),
    "in pause": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_settings(LEADER, paused=True),
        when=UNRESPONSIVE,
    ),
    "switched off": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_settings(LEADER, frozen_after=0),
        when=UNRESPONSIVE,
    ),
    "there is no other member": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_cluster(LEADER, "pg1"),
        when=UNRESPONSIVE,
    ),
    "the disk of the others hangs, too": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_cluster(LEADER, "pg1", member("pg2", state="unknown")),
        when=UNRESPONSIVE,
    ),
    "the others are too far behind": RuleCase(
        rules.replace_a_server_that_nobody_can_use,
        with_cluster(LATE, "pg1", BEHIND),
        when=UNRESPONSIVE,
    ),
    "the server has not exited yet": RuleCase(
        rules.let_another_lead_after_a_freeze,
        replace(
            LEADER,
            phase="stopping",
            busy="demote_postgres",
            stepping_down=True,
            service=Responsiveness(replaced="ending"),
        ),
    ),
    "the server was killed and there is no other member": RuleCase(
        rules.let_another_lead_after_a_freeze,
        with_cluster(replace(CRASHED, service=Responsiveness(replaced="ended")), "pg1"),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_leader_steps_down_when_frozen_server_is_killed() -> None:
    """A process stuck in the kernel may not exit in time; the lease then expires."""
    ended = decide(LEADER, UNRESPONSIVE).state
    assert ended.stepping_down


def test_backoff_shrinks_to_one_cycle_once_another_member_leads() -> None:
    """WAIT-05: this member may be the only one that can take over if the new leader
    fails.
    """
    yielded = decide(replace(CRASHED, service=Responsiveness(replaced="ended"))).state
    settings = yielded.settings

    def after_seeing(leader):
        seen = ClusterObserved(view=with_cluster(yielded, leader=leader).cluster)
        return decide(yielded, seen).state.race.stand_back_until

    assert after_seeing(None) == after_seeing("pg1") == NOW + settings.ttl
    assert after_seeing("pg2") == NOW + settings.loop_wait


def test_killed_primary_is_restarted_if_no_other_member_can_lead() -> None:
    alone = with_cluster(
        replace(CRASHED, service=Responsiveness(replaced="ended")), "pg1"
    )
    step = decide(alone)
    assert step.rule == startup.start_the_primary_again.__name__
    assert any(isinstance(message, StartAsPrimary) for message in step.emitted)


@pytest.mark.parametrize(
    ("voters", "is_replaced"), [(("pg2", "pg3"), True), (("pg2", "gone"), False)]
)
def test_primary_is_kept_if_too_few_voters_are_running(voters, is_replaced) -> None:
    sync = SyncState(leader="pg1", standbys=voters, quorum=1, revision=1)
    state = replace(
        LEADER,
        settings=LEADER.settings.model_copy(update={"synchronous_mode": "quorum"}),
        cluster=LEADER.cluster.model_copy(update={"sync": sync}),
    )
    assert decide(state, UNRESPONSIVE).state.stepping_down == is_replaced


def test_late_freeze_report_does_not_affect_next_server() -> None:
    ending = replace(
        LEADER, service=Responsiveness("commit", 20.0, NOW, replaced="ending")
    )
    ended = decide(ending, PostgresStopped(control=None)).state
    state = decide(ended, UNRESPONSIVE).state
    assert state.service == Responsiveness(replaced="ended")


def test_frozen_standby_is_not_a_candidate() -> None:
    """WAIT-05: a frozen standby that became the leader would have to be replaced in
    turn.
    """
    assert RACER.is_standby
    frozen = replace(RACER, service=Responsiveness("disk", 12.0, NOW))
    assert not frozen.is_standby
