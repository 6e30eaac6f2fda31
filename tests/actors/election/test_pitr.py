"""Rules for a cluster-wide restore: there is no leader, and old data is not started.

BACK-12, BACK-13.
"""

import json
from dataclasses import replace

import pytest

from regnal.actors.election import bootstrap, race, replica, startup
from regnal.actors.election import pitr as rules
from regnal.actors.election.pitr import reason_to_leave_the_data
from regnal.actors.election.state import Election
from regnal.actors.election.substates import DCSRead
from regnal.actors.foreign import rules as foreign
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import (
    DemotePostgres,
    FollowLeader,
    StopForShutdown,
)
from regnal.messages.reasons import because
from tests.actors.election.views import (
    CHOSEN,
    CRASHED,
    LEADER,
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

IN_PROGRESS = {"host": "pg1", "step": "restoring"}
ACCEPTED = {"host": "pg1", "step": "accepted", "timeline": 3}
STOP = StopForShutdown(reason=because("RESTORE", host="pg1"))


def restored(given: Election, restore: object = IN_PROGRESS) -> Election:
    return with_cluster(given, config=json.dumps({"restore": restore}))


ORPHAN = replace(with_cluster(STOPPED, leader=None), race=RACER.race)
"""pg1 is not running, and there is no leader."""

OLD = with_postgres(ORPHAN, timeline=2)
LET_GO = replace(CRASHED, shutdown_lsn=4711)

OTHER_SYSTEM = "7000000000000000002"
REPLACED = with_postgres(STOPPED, system_identifier=OTHER_SYSTEM)
REPLACING = {**ACCEPTED, "system": "7000000000000000001", "replaced": OTHER_SYSTEM}

FIRING_CASES = {
    "data of the replaced database system wait to be reinitialized": RuleCase(
        rules.wait_after_a_restore_of_another_system, restored(REPLACED, REPLACING)
    ),
    "the restored data wait for the initialize key": RuleCase(
        rules.wait_after_a_restore_of_another_system,
        restored(
            with_cluster(with_postgres(REPLACED, timeline=3), leader=None),
            {**ACCEPTED, "system": OTHER_SYSTEM},
        ),
    ),
    "the leader stops first": RuleCase(
        rules.stop_for_a_restore, restored(LEADER), (STOP,)
    ),
    "then it lets the lease go": RuleCase(
        rules.stop_for_a_restore, restored(LET_GO), (ReleaseLeader,)
    ),
    "a standby stops when there is no leader": RuleCase(
        rules.stop_for_a_restore, restored(RACER), (STOP,)
    ),
    "one that has just won the lease, too": RuleCase(
        rules.stop_for_a_restore, restored(CHOSEN), (STOP,)
    ),
    "until then it receives what the leader has": RuleCase(
        rules.leave_the_data_to_a_restore, restored(STANDBY)
    ),
    "nothing is started": RuleCase(
        rules.leave_the_data_to_a_restore, restored(ORPHAN), (CandidacyJudged,)
    ),
    "nor copied": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(with_cluster(NEWCOMER, leader=None)),
        (CandidacyJudged,),
    ),
    "old data stays old after the DCS loses its configuration": RuleCase(
        rules.leave_the_data_to_a_restore,
        replace(
            with_cluster(OLD, config=None),
            reading=DCSRead(dynamic=json.dumps({"restore": ACCEPTED})),
        ),
        (CandidacyJudged,),
    ),
    "old data wait for the restored ones": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(OLD, ACCEPTED),
        (CandidacyJudged,),
    ),
    "also after the leader was lost during the divergence check": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(replace(OLD, phase="checking", busy="follow_leader"), ACCEPTED),
        (CandidacyJudged,),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


NON_FIRING_CASES = {
    "data of an unrelated database system are refused": RuleCase(
        rules.wait_after_a_restore_of_another_system, restored(REPLACED, ACCEPTED)
    ),
    "there is none": RuleCase(rules.stop_for_a_restore, LEADER),
    "it was accepted": RuleCase(rules.stop_for_a_restore, restored(LEADER, ACCEPTED)),
    "it stops already": RuleCase(
        rules.stop_for_a_restore, restored(replace(LEADER, busy="stop_for_shutdown"))
    ),
    "left to the administrator while paused": RuleCase(
        rules.stop_for_a_restore, with_settings(restored(LEADER), paused=True)
    ),
    "a restore in progress is dropped if the DCS loses its configuration": RuleCase(
        rules.leave_the_data_to_a_restore,
        replace(
            with_cluster(ORPHAN, config=None),
            reading=DCSRead(dynamic=json.dumps({"restore": IN_PROGRESS})),
        ),
    ),
    "the restored data are started": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(with_postgres(ORPHAN, timeline=3), ACCEPTED),
    ),
    "old data follow the restored ones": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(with_postgres(STOPPED, timeline=2), ACCEPTED),
    ),
    "how far they go is not known yet": RuleCase(
        rules.leave_the_data_to_a_restore,
        restored(with_postgres(OLD, end_is_unknown=True), ACCEPTED),
    ),
}


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_reason_for_having_no_leader_is_emitted_once() -> None:
    step = decide(restored(ORPHAN))
    assert CandidacyJudged(reason=because("RESTORE", host="pg1")) in step.emitted
    again = decide(step.state)
    assert not any(isinstance(one, CandidacyJudged) for one in again.emitted)


@pytest.mark.parametrize("earlier", [IN_PROGRESS, ACCEPTED])
def test_reason_is_withdrawn_once_the_restored_data_are_in_place(
    earlier: object,
) -> None:
    """It would otherwise hide why PostgreSQL does not start with those data."""
    waiting = decide(restored(OLD, earlier)).state
    assert CandidacyJudged(reason=None) not in decide(waiting).emitted
    swapped = restored(with_postgres(waiting, timeline=3), ACCEPTED)
    assert CandidacyJudged(reason=None) in decide(swapped).emitted


@pytest.mark.parametrize(("system", "is_stopped"), [(OTHER_SYSTEM, True), ("7", False)])
def test_record_does_not_concern_data_of_a_later_pg_upgrade(
    system: str, is_stopped: bool
) -> None:
    given = with_postgres(OLD, system_identifier=OTHER_SYSTEM)
    given = restored(given, {**ACCEPTED, "database_system": system})
    assert (reason_to_leave_the_data(given) is not None) == is_stopped


def test_member_that_missed_restore_cannot_win_race() -> None:
    """BACK-13: also where the restored leader was lost before it wrote the history."""
    given = restored(with_postgres(RACER, timeline=2, received_lsn=10**9), ACCEPTED)
    assert not any(isinstance(one, AcquireLeader) for one in decide(given).emitted)
    newer = restored(with_postgres(RACER, timeline=4), ACCEPTED)
    assert any(isinstance(one, AcquireLeader) for one in decide(newer).emitted)


def test_member_that_missed_restore_is_not_waited_for() -> None:
    stale_member = peer("pg3", timeline=2, position=10**9)
    given = restored(with_postgres(RACER, timeline=4), ACCEPTED)
    given = replace(given, race=replace(given.race, peers=(stale_member,)))
    step = decide(given)
    assert step.rule == race.acquire_as_the_best_candidate.__name__


def test_an_old_primary_does_not_retake_the_key() -> None:
    """BACK-13: it was suspended meanwhile, and the restored leader is gone."""
    given = with_cluster(LEADER, leader=None, config=json.dumps({"restore": ACCEPTED}))
    step = decide(replace(given, lease=replace(LEADER.lease, until=None)))
    assert step.rule == foreign.retake_a_deleted_lease.__name__
    assert any(isinstance(one, DemotePostgres) for one in step.emitted)


def test_restored_member_leads_once_restore_is_accepted() -> None:
    """BACK-12: it starts without an upstream and wins as the named candidate."""
    started = decide(restored(with_postgres(ORPHAN, timeline=3), ACCEPTED))
    assert started.rule == startup.start_as_standby.__name__
    running = with_request(with_postgres(RACER, timeline=3), None, "pg1")
    step = decide(restored(running, ACCEPTED))
    assert any(isinstance(one, AcquireLeader) for one in step.emitted)


def test_malformed_restore_section_is_tolerated() -> None:
    """The value may be hand-written; an invalid one does not start a restore."""
    for value in (None, "pg1", 7, ["pg1"]):
        step = decide(restored(STANDBY, value))
        assert step.rule == replica.keep_following.__name__, value
    step = decide(restored(LEADER, {}))
    assert step.rule == rules.stop_for_a_restore.__name__


def test_a_member_without_data_does_not_begin_a_cluster() -> None:
    given = restored(with_cluster(NEWCOMER, leader=None))
    assert decide(given).rule != bootstrap.clone_this_member.__name__
    assert not any(
        isinstance(one, FollowLeader) for one in decide(given, at=NOW).emitted
    )
