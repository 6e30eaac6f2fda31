"""Rules for a major version upgrade (UPG-01 to UPG-09)."""

import json
from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.dcs_cache import DCS_CACHE
from regnal.actors.dcs_watcher.history_lines import merge_history
from regnal.actors.election import upgrade, upgrade_record
from regnal.actors.election.state import Election
from regnal.actors.election.substates import UpgradeState
from regnal.actors.shared.upgrade import parse_upgrade, serialize_upgrade
from regnal.actors.step import Step
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, FailoverRequest, HistoryLine
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import ConfirmInitialize, WriteConfig, WriteFailover
from regnal.messages.lease import ReleaseLeader
from regnal.messages.operations import (
    IntentFailed,
    PhaseChanged,
    ReinitializeMember,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.reasons import because
from regnal.messages.timers import SetTimer
from regnal.messages.upgrade import (
    DiscardUpgradeBundle,
    RunUpgradeTask,
    UpgradeRecord,
    UpgradeStaged,
    UpgradeTaskEnded,
    UpgradeTaskResult,
)
from tests.actors.builders import SYSTEM, configured, member, slot, start_actor
from tests.actors.election.views import (
    CHOSEN,
    CRASHED,
    LEADER,
    NOW,
    RACER,
    STANDBY,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    sync,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)
from tests.actors.slot_manager.scenarios import CDC

NEW_SYSTEM = "7400000000000000002"
SWITCHING = UpgradeRecord(
    step="switching",
    began="2030-01-01T00:00:00+00:00",
    by="ann",
    leader="pg1",
    held="pg3",
    old_version=15,
    new_version=18,
    old_system=SYSTEM,
)
STAGED = UpgradeStaged(
    system_identifier=NEW_SYSTEM, timeline=2, end_lsn=1100, stopped_at="", took=1.0
)
FAILED = SWITCHING.changed(step="failed")
UPGRADED = SWITCHING.changed(
    step="upgraded", new_system=NEW_SYSTEM, timeline=2, end_lsn=1100, stopped_at=""
)
FINISHED = UPGRADED.changed(step="finished")
BY_PG2 = UPGRADED.changed(leader="pg2")
HOLDING_PG1 = BY_PG2.changed(held="pg1")
UNDOING = HOLDING_PG1.changed(step="undoing")
UNDONE = UNDOING.changed(step="undone")
ARCHIVED = UpgradeTaskResult(task="archive", status="done", detail="")
LOCKED = UpgradeTaskResult(task="archive", status="failed", detail="locked")
LOST_SLOT = UPGRADED.changed(missing_slots=("cdc",))


def config_of(record: UpgradeRecord | None) -> str:
    return json.dumps({"upgrade": serialize_upgrade(record)} if record else {})


def during(given: Election, record: UpgradeRecord, **fields: Any) -> Election:
    """Return the state with the record in the DCS, and these fields of `UpgradeState`."""
    stored = with_cluster(given, config=config_of(record))
    return replace(stored, upgrade=UpgradeState(record=record, **fields))


def with_new_data(given: Election) -> Election:
    return with_postgres(given, system_identifier=NEW_SYSTEM, timeline=2)


def under_primary(given: Election, system: str = NEW_SYSTEM) -> Election:
    """Return the state in which pg2 runs a primary with this system identifier."""
    members = ("pg1", member("pg2", role="primary"), "pg3")
    return with_cluster(given, *members, leader="pg2", initialize=system)


def after_all_stopped(given: Election) -> Election:
    others = (member(name, state="stopped") for name in ("pg2", "pg3"))
    return with_cluster(given, "pg1", *others, leader=None, initialize=NEW_SYSTEM)


def observed(given: Election, record: UpgradeRecord | None, **fields: Any) -> Message:
    cluster = with_cluster(given, config=config_of(record), **fields).cluster
    assert cluster is not None
    return ClusterObserved(view=cluster)


def commands(step: Step[Election]) -> list[Message]:
    return [one for one in step.emitted if not isinstance(one, SetTimer)]


def written(step: Step[Election]) -> UpgradeRecord | None:
    writes = [one for one in step.emitted if isinstance(one, WriteConfig)]
    return parse_upgrade(writes[0].document) if writes else None


RUNNING = replace(
    during(CRASHED, SWITCHING, attempt=SWITCHING.began),
    phase="upgrading",
    busy="upgrade_primary",
)
"""pg1 leads, and runs pg_upgrade."""

READY = during(CRASHED, SWITCHING, attempt=SWITCHING.began, staged=STAGED)
"""pg_upgrade has succeeded on pg1."""

NEW_LEADER = with_cluster(with_new_data(LEADER), initialize=NEW_SYSTEM)
OLD_STANDBY = during(under_primary(STOPPED), BY_PG2)
"""pg1 is stopped on the old version, and pg2 runs the new one."""

UNLINKABLE = during(OLD_STANDBY, BY_PG2, needs_clone=True)

FIRING_CASES = {
    "requested": RuleCase(
        upgrade.begin_the_upgrade, during(LEADER, SWITCHING), (UpgradePrimary,)
    ),
    "pg_upgrade runs": RuleCase(upgrade.wait_for_the_outcome_of_the_upgrade, RUNNING),
    "canceled": RuleCase(
        upgrade.interrupt_an_abandoned_upgrade,
        during(RUNNING, FAILED, attempt=FAILED.began),
        (StopForShutdown,),
    ),
    "the DCS is unreachable": RuleCase(
        upgrade.drop_an_expiring_lease_during_an_upgrade,
        replace(READY, lease=replace(READY.lease, until=NOW + 1)),
        (ReleaseLeader,),
    ),
    "the held-back standby has missed the commit": RuleCase(
        upgrade.wait_for_the_new_version_to_stop,
        during(under_primary(STANDBY), UNDOING),
        (StopForShutdown,),
    ),
    "record of a finished upgrade lost": RuleCase(
        upgrade_record.repair_the_upgrade_record,
        with_cluster(during(NEW_LEADER, FINISHED), config="{}", initialize=SYSTEM),
        (WriteConfig,),
    ),
    "a delayed write has changed the key after the undo": RuleCase(
        upgrade_record.change_the_system_identifier,
        with_cluster(during(LEADER, UNDONE), initialize=NEW_SYSTEM),
        (ConfirmInitialize,),
    ),
    "staged": RuleCase(upgrade_record.commit_the_upgrade, READY, (WriteConfig,)),
    "the daemon was restarted": RuleCase(
        upgrade_record.abandon_the_upgrade, during(CRASHED, SWITCHING), (WriteConfig,)
    ),
    "another member was elected": RuleCase(
        upgrade_record.abandon_the_upgrade,
        during(CHOSEN, SWITCHING.changed(leader="pg2")),
        (WriteConfig,),
    ),
    "old standby runs": RuleCase(
        upgrade.stop_a_server_with_obsolete_data,
        during(STANDBY, BY_PG2),
        (StopForShutdown,),
    ),
    "new primary runs during the undo": RuleCase(
        upgrade.stop_a_server_with_obsolete_data,
        during(NEW_LEADER, UPGRADED.changed(step="undoing")),
        (StopForShutdown,),
    ),
    "committed on the leader": RuleCase(
        upgrade.install_the_upgraded_data, during(CRASHED, UPGRADED), (UpgradeMember,)
    ),
    "new primary runs": RuleCase(
        upgrade.install_the_upgraded_data, OLD_STANDBY, (UpgradeMember,)
    ),
    "old data won the lease": RuleCase(
        upgrade.release_the_lease_with_obsolete_data,
        during(CRASHED, BY_PG2),
        (ReleaseLeader,),
    ),
    "the undo precedes the installation": RuleCase(
        upgrade.release_the_lease_with_obsolete_data,
        during(CRASHED, UNDOING.changed(held="pg3")),
        (ReleaseLeader,),
    ),
    "cannot be linked": RuleCase(
        upgrade.clone_over_obsolete_data, UNLINKABLE, (ReinitializeMember,)
    ),
    "held back": RuleCase(
        upgrade.keep_obsolete_data_stopped, during(OLD_STANDBY, HOLDING_PG1)
    ),
    "the new version still runs": RuleCase(
        upgrade.wait_for_the_new_version_to_stop, during(OLD_STANDBY, UNDOING)
    ),
    "held-back standby has started": RuleCase(
        upgrade_record.request_the_lease_for_the_undo,
        during(RACER, UNDOING),
        (WriteFailover,),
    ),
    "record lost": RuleCase(
        upgrade_record.repair_the_upgrade_record,
        with_cluster(during(NEW_LEADER, UPGRADED), config="{}"),
        (WriteConfig,),
    ),
    "installed": RuleCase(
        upgrade_record.change_the_system_identifier,
        during(with_new_data(CRASHED), UPGRADED),
        (ConfirmInitialize,),
    ),
    "held-back standby has the lease": RuleCase(
        upgrade_record.commit_the_undo,
        during(with_cluster(CHOSEN, leader="pg1"), UNDOING),
        (WriteConfig,),
    ),
    "task pending": RuleCase(
        upgrade_record.run_the_next_upgrade_task,
        during(NEW_LEADER, UPGRADED),
        (RunUpgradeTask(task="archive"),),
    ),
    "task failed": RuleCase(
        upgrade_record.retry_a_failed_upgrade_task,
        during(NEW_LEADER, UPGRADED, running_task="archive"),
        when=UpgradeTaskEnded(result=LOCKED),
    ),
    "lost slot is no longer permanent": RuleCase(
        upgrade_record.record_the_missing_slots,
        during(NEW_LEADER, LOST_SLOT),
        (WriteConfig,),
    ),
    "task ended": RuleCase(
        upgrade_record.record_the_result_of_an_upgrade_task,
        during(NEW_LEADER, UPGRADED, running_task="archive"),
        (WriteConfig,),
        when=UpgradeTaskEnded(result=ARCHIVED),
    ),
    "finished": RuleCase(
        upgrade_record.discard_the_upgrade_bundle,
        during(NEW_LEADER, FINISHED, running_task="backup"),
        (DiscardUpgradeBundle,),
    ),
}

NON_FIRING_CASES = {
    "paused": RuleCase(
        upgrade.begin_the_upgrade, with_settings(during(LEADER, SWITCHING), paused=True)
    ),
    "already tried": RuleCase(
        upgrade.begin_the_upgrade, during(LEADER, SWITCHING, attempt=SWITCHING.began)
    ),
    "a standby may enter an election": RuleCase(
        upgrade.wait_for_the_outcome_of_the_upgrade,
        during(RACER, SWITCHING.changed(leader="pg2")),
    ),
    "still requested": RuleCase(upgrade.interrupt_an_abandoned_upgrade, RUNNING),
    "the lease is safe": RuleCase(
        upgrade.drop_an_expiring_lease_during_an_upgrade, READY
    ),
    "a restore has changed the key after the upgrade": RuleCase(
        upgrade.keep_obsolete_data_stopped,
        with_cluster(
            during(STOPPED, FINISHED), config='{"restore": {"step": "accepted"}}'
        ),
    ),
    "not staged": RuleCase(upgrade_record.commit_the_upgrade, RUNNING),
    "in progress": RuleCase(upgrade_record.abandon_the_upgrade, RUNNING),
    "the leader stops first in an undo": RuleCase(
        upgrade.stop_a_server_with_obsolete_data,
        during(under_primary(with_new_data(STANDBY)), UNDOING.changed(held="pg3")),
    ),
    "not committed": RuleCase(upgrade.install_the_upgraded_data, READY),
    "has no lease": RuleCase(upgrade.release_the_lease_with_obsolete_data, OLD_STANDBY),
    "held back for the undo": RuleCase(
        upgrade.release_the_lease_with_obsolete_data, during(CRASHED, UNDOING)
    ),
    "can be linked": RuleCase(upgrade.clone_over_obsolete_data, OLD_STANDBY),
    "abandoned": RuleCase(upgrade.keep_obsolete_data_stopped, during(STOPPED, FAILED)),
    "the new version has stopped": RuleCase(
        upgrade.wait_for_the_new_version_to_stop,
        during(after_all_stopped(STOPPED), UNDOING),
    ),
    "already requested": RuleCase(
        upgrade_record.request_the_lease_for_the_undo,
        during(with_request(RACER, None, "pg1"), UNDOING),
    ),
    "record intact": RuleCase(
        upgrade_record.repair_the_upgrade_record, during(NEW_LEADER, UPGRADED)
    ),
    "key changed": RuleCase(
        upgrade_record.change_the_system_identifier, during(NEW_LEADER, UPGRADED)
    ),
    "not elected": RuleCase(upgrade_record.commit_the_undo, during(RACER, UNDOING)),
    "task has failed for too long": RuleCase(
        upgrade_record.retry_a_failed_upgrade_task,
        during(
            NEW_LEADER, UPGRADED, task_failed_at=NOW - upgrade_record.TASK_RETRY_PERIOD
        ),
        when=UpgradeTaskEnded(result=LOCKED),
    ),
    "slot is still missing": RuleCase(
        upgrade_record.record_the_missing_slots,
        during(with_settings(NEW_LEADER, slots=(CDC,)), LOST_SLOT),
    ),
    "task runs": RuleCase(
        upgrade_record.run_the_next_upgrade_task,
        during(NEW_LEADER, UPGRADED, running_task="archive"),
    ),
    "task already recorded": RuleCase(
        upgrade_record.record_the_result_of_an_upgrade_task,
        during(NEW_LEADER, UPGRADED.changed(results=(ARCHIVED,))),
        when=UpgradeTaskEnded(result=ARCHIVED),
    ),
    "a standby may need the catalogs": RuleCase(
        upgrade_record.discard_the_upgrade_bundle,
        during(NEW_LEADER, UPGRADED, running_task="backup"),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_commit_needs_the_lease_and_untouched_old_data() -> None:
    """UPG-02, UPG-03."""
    step = decide(READY)
    assert written(step) == UPGRADED
    assert [
        one.if_revision for one in step.emitted if isinstance(one, WriteConfig)
    ] == [1]
    started = PhaseChanged(
        phase="starting",
        previous="stopped",
        state="starting",
        intent=None,
        control=None,
    )
    for step in (
        decide(replace(with_cluster(READY, leader=None), lease=STANDBY.lease)),
        decide(with_settings(READY, paused=True)),
        decide(READY, started),
    ):
        record = written(step)
        assert record is not None
        assert record.step == "failed"


def test_commit_waits_until_no_standby_may_take_over() -> None:
    """UPG-02: a takeover does not need a snapshot that has the record."""
    revoked = sync("pg1", "pg2")
    permitting = revoked.model_copy(update={"takeover_after": 2.0})
    assert commands(decide(with_cluster(READY, sync=permitting))) == []
    assert written(decide(with_cluster(READY, sync=revoked))) == UPGRADED


def test_old_data_stay_stopped_until_a_snapshot_shows_the_outcome() -> None:
    """UPG-02: a commit without a response can still take effect."""
    for given in (READY, during(CRASHED, SWITCHING)):
        step = decide(decide(given).state)
        assert step.rule == upgrade.wait_for_the_outcome_of_the_upgrade.__name__
        assert commands(step) == []


def test_elected_standby_is_not_promoted_before_the_upgrade_is_abandoned() -> None:
    """UPG-02, UPG-04."""
    elected = with_cluster(CHOSEN, leader="pg1")
    waiting = decide(during(elected, SWITCHING.changed(leader="pg2"))).state
    assert commands(decide(waiting)) == []
    committed = decide(waiting, observed(waiting, BY_PG2))
    assert committed.rule == upgrade.stop_a_server_with_obsolete_data.__name__


@pytest.mark.parametrize("given", [OLD_STANDBY, UNLINKABLE], ids=["link", "clone"])
def test_old_data_are_replaced_only_under_a_primary_of_the_new_version(
    given: Election,
) -> None:
    """UPG-05, UPG-06, UPG-07."""
    assert commands(decide(given))
    for unproven in (
        with_cluster(given, leader=None),
        with_cluster(given, initialize=SYSTEM),
        with_cluster(given, "pg1", member("pg2", role="primary", state="starting")),
        with_cluster(given, "pg1", member("pg2", role="replica")),
        with_settings(given, paused=True),
        during(given, HOLDING_PG1, needs_clone=given.upgrade.needs_clone),
    ):
        assert commands(decide(unproven)) == []


def test_only_a_permanent_failure_of_the_installation_leads_to_a_clone() -> None:
    """UPG-06."""
    installing = decide(OLD_STANDBY).state
    for reason, expected in (
        (because("UPGRADE_NEEDS_CLONE", why="it lags"), ReinitializeMember),
        (because("CONNECTION_FAILED", error="refused"), UpgradeMember),
    ):
        failed = decide(
            installing, IntentFailed(intent="upgrade_member", reason=reason)
        )
        later = decide(failed.state, at=NOW + 60)
        assert any(isinstance(one, expected) for one in failed.emitted + later.emitted)


def test_new_data_are_kept_until_the_undo_is_committed_and_its_primary_runs() -> None:
    """UPG-06, UPG-07."""
    given = under_primary(with_new_data(STOPPED), SYSTEM)
    undoing, undone = (one.changed(held="pg2") for one in (UNDOING, UNDONE))
    assert commands(decide(during(given, undoing))) == []
    assert commands(decide(during(with_cluster(given, leader=None), undone))) == []
    (clone,) = commands(decide(during(given, undone)))
    assert isinstance(clone, ReinitializeMember)


def test_failover_for_an_undo_is_requested_again_until_the_old_data_have_led() -> None:
    """UPG-07."""
    rule = upgrade_record.request_the_lease_for_the_undo
    record, alone = UNDONE.changed(timeline=2), after_all_stopped(RACER)
    assert_rule_fires(RuleCase(rule, during(alone, record), (WriteFailover,)))
    for given in (
        during(alone, record.changed(results=(ARCHIVED,))),
        during(with_postgres(alone, timeline=3), record),
        during(RACER, record),
    ):
        assert_rule_does_not_fire(RuleCase(rule, given))


def test_old_data_are_not_promoted_before_the_undo_is_committed() -> None:
    """UPG-07: `--finish` can still cancel the undo."""
    step = decide(during(with_cluster(CHOSEN, leader="pg1"), UNDOING))
    assert written(step) == UNDONE
    assert commands(decide(step.state)) == []
    canceled = decide(
        step.state, observed(step.state, UNDOING.changed(step="upgraded"))
    )
    assert canceled.rule == upgrade.stop_a_server_with_obsolete_data.__name__


@pytest.mark.parametrize(("first", "above"), [(5, 5), (1, 0)])
def test_promotion_after_an_undo_skips_the_undone_timelines(first, above) -> None:
    """UPG-07. The member is on timeline 1."""
    given = during(with_cluster(CHOSEN, leader="pg1"), UNDONE.changed(timeline=first))
    given = replace(given, fencing=replace(given.fencing, answer="stands"))
    (promotion,) = commands(decide(given))
    assert promotion.above == above


def test_promotion_in_a_pause_skips_the_undone_timelines() -> None:
    """UPG-07. The cluster was paused after the undo had requested the failover."""
    request = FailoverRequest(
        leader=None, candidate="pg1", scheduled_at=None, revision=9
    )
    given = with_cluster(
        with_settings(CHOSEN, paused=True), leader="pg1", failover=request
    )
    (promotion,) = commands(decide(during(given, UNDONE.changed(timeline=5))))
    assert promotion.above == 5


@pytest.mark.parametrize("stored", [None, SWITCHING], ids=["no record", "switching"])
def test_commit_survives_a_dcs_rollback(stored: UpgradeRecord | None) -> None:
    """UPG-08."""
    held = during(STOPPED, HOLDING_PG1)
    step = decide(held, observed(held, stored, leader=None))
    assert step.rule == upgrade.keep_obsolete_data_stopped.__name__
    leader = during(NEW_LEADER, UPGRADED)
    step = decide(leader, observed(leader, stored, initialize=SYSTEM))
    assert written(step) == UPGRADED


def test_record_of_a_finished_upgrade_may_be_removed() -> None:
    """UPG-08."""
    leader = during(NEW_LEADER, FINISHED)
    assert decide(leader, observed(leader, None)).state.upgrade.record is None


def test_member_that_missed_an_undo_accepts_the_next_upgrade() -> None:
    """UPG-08: it must not write its outdated commit again."""
    absent = during(with_new_data(STOPPED), BY_PG2)
    later = FAILED.changed(began="2030-01-02T00:00:00+00:00")
    assert decide(absent, observed(absent, later)).state.upgrade.record == later


def saved_after_a_rollback() -> Message:
    """Return the snapshot on the disk of a member that has seen a commit and its loss."""
    committed = observed(OLD_STANDBY, HOLDING_PG1)
    rollback = observed(OLD_STANDBY, None, initialize=SYSTEM)
    kept = start_actor(DCS_CACHE, committed, rollback).state.kept
    assert kept is not None
    return ClusterRecalled(view=kept)


@pytest.mark.parametrize("copy", ["configuration", "snapshot"])
def test_commit_survives_a_dcs_rollback_and_a_daemon_restart(copy: str) -> None:
    """UPG-08."""
    applied = configured().model_copy(update={"dynamic": config_of(HOLDING_PG1)})
    saved = applied if copy == "configuration" else saved_after_a_rollback()
    unknown = None if copy == "configuration" else STOPPED.settings
    started = decide(replace(STOPPED, settings=unknown, cluster=None), saved).state
    step = decide(started, observed(STOPPED, None, leader=None))
    assert step.rule == upgrade.keep_obsolete_data_stopped.__name__


def test_member_with_old_data_is_no_candidate_after_the_commit() -> None:
    """With `primary_start_timeout: 0`, the upgraded leader would give up its lease for it."""
    assert during(NEW_LEADER, FAILED).has_candidates
    assert not during(NEW_LEADER, UPGRADED).has_candidates


def test_failed_task_is_repeated_after_a_delay() -> None:
    """UPG-09."""
    failed = decide(during(NEW_LEADER, UPGRADED), UpgradeTaskEnded(result=LOCKED))
    assert commands(failed) == commands(decide(failed.state)) == []
    later = decide(failed.state, at=NOW + upgrade_record.TASK_RETRY_DELAY)
    assert RunUpgradeTask(task="archive") in later.emitted


def test_logical_slot_is_missing_from_the_commit_until_the_primary_has_it() -> None:
    """UPG-12."""
    committed = written(decide(with_settings(READY, slots=(CDC,))))
    assert committed is not None
    assert committed.missing_slots == ("cdc",)
    leader = during(with_settings(NEW_LEADER, slots=(CDC,)), committed)
    step = decide(with_postgres(leader, slots=(slot("cdc", type="logical"),)))
    assert written(step) == committed.changed(missing_slots=())


@pytest.mark.parametrize("lsn", [1100, 1200])
def test_history_has_the_time_and_the_leader_of_the_undo(lsn: int) -> None:
    """UPG-07."""
    upgraded = HistoryLine(
        timeline=1, lsn=1100, reason="upgrade", at="then", leader="pg1"
    )
    undone = HistoryLine(timeline=1, lsn=lsn, reason="no recovery target specified")
    (line,) = merge_history((undone,), (upgraded,), timeline=3, leader="pg3", at="now")
    assert (line.at, line.leader) == ("now", "pg3")
