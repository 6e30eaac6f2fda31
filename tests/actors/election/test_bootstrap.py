"""Rules that create a new cluster or a new member.

BOOT-01, BOOT-19, BOOT-22 to BOOT-27, BOOT-33, BOOT-34, REPL-01, REPL-06, P-ELEC-08,
P-ELEC-21, PAUSE-05, PAUSE-06, RWD-16, SBY-05.
"""

import json
from dataclasses import replace

import pytest

from regnal.actors.election import bootstrap as rules
from regnal.actors.election import data_directory
from regnal.actors.election.state import Election
from regnal.messages.base import Command, Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import KeyRefused, KeyUnconfirmed, KeyWritten
from regnal.messages.daemon import ExitDaemon
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    TakeInitialize,
    WriteConfig,
)
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import (
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    IntentFailed,
    ReinitializeMember,
    StopForShutdown,
)
from regnal.messages.postgres import BootstrapEnd, DatabaseInitialised, Upstream
from regnal.messages.reasons import because
from regnal.messages.settings import (
    ApplyDynamicConfiguration,
    ReplicaMethod,
    StandbyCluster,
)
from tests.actors.builders import (
    SYSTEM,
    configured,
    member,
    primary,
    standby,
    tags,
    view,
)
from tests.actors.election.views import (
    CRASHED,
    FOUNDER,
    LEADER,
    NEWCOMER,
    NOW,
    PG2,
    PG3,
    STANDBY,
    STOPPED,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    sync,
    with_cluster,
    with_postgres,
    with_settings,
)
from tests.actors.operator_model import control

FAILED = because("START_TIMEOUT", seconds=300.0)
OTHER_SYSTEM_ID = "7999999999999999999"
REMOTE = Upstream(member=None, host="far", port="5432", slot=None, is_leader=False)
STANDBY_CLUSTER = StandbyCluster(host="far")

FOUND_PRIMARY = replace(
    FOUNDER, postgres=primary().status, phase="primary", control=None
)
FOUND_STOPPED = replace(
    FOUNDER, postgres=STOPPED.postgres, phase="stopped", control=control("shut down")
)
FOUND_REPLICA = replace(FOUNDER, postgres=standby().status, phase="standby")
UNUSABLE = with_postgres(NEWCOMER, data_directory="invalid")
CREATED = replace(
    FOUND_PRIMARY,
    cluster=view(leader=None, initialize="", config=None),
    creation=replace(
        FOUND_PRIMARY.creation, initialize="created", new_identifier=SYSTEM
    ),
)
RESTORED = replace(
    CREATED,
    creation=replace(
        CREATED.creation,
        unrecorded_end=BootstrapEnd(system=SYSTEM, timeline=1, lsn=1 << 24),
    ),
)

AT_EAST = with_settings(NEWCOMER, site="east")
SOURCELESS = with_settings(
    NEWCOMER,
    replica_methods=(
        ReplicaMethod(name="barman", needs_source=False, keep_data=False),
    ),
)


def emptied(
    *listed: str, leader: str | None = None, clonefrom: bool = True
) -> Election:
    """Return a member without data. `listed` is the leader and the standbys in `sync`."""
    return with_cluster(
        with_settings(NEWCOMER, synchronous_mode="on"),
        "pg2",
        member("pg3", tags=tags(clonefrom=clonefrom)),
        leader=leader,
        sync=sync(*listed),
    )


WAITS_FOR_SYNC = {
    "SYNC-24: an emptied synchronous standby without a leader": RuleCase(
        rules.wait_until_sync_omits_this_member,
        emptied("pg2", "pg1"),
        (CandidacyJudged,),
    ),
    "SYNC-24: an emptied former leader": RuleCase(
        rules.wait_until_sync_omits_this_member,
        emptied("pg1", "pg2"),
        (CandidacyJudged,),
    ),
    "SYNC-24: the leader may be lost although its key exists": RuleCase(
        rules.wait_until_sync_omits_this_member, emptied("pg2", "pg1", leader="pg2")
    ),
    "SYNC-24: a backup can be older than the leader": RuleCase(
        rules.wait_until_sync_omits_this_member,
        with_settings(
            emptied("pg2", "pg1", leader="pg2", clonefrom=False),
            synchronous_mode="on",
            replica_methods=(
                ReplicaMethod(name="backup", needs_source=True, keep_data=False),
            ),
        ),
    ),
}


def former_member(waited):
    return replace(
        FOUND_REPLICA,
        creation=replace(FOUND_REPLICA.creation, was_member=True),
        known_members=(member("pg2"),),
        race=replace(FOUND_REPLICA.race, leader_gone_at=NOW - waited),
    )


def stopping_other_data(stop_by: float | None, intent: str) -> Election:
    return replace(
        with_postgres(LEADER, system_identifier=OTHER_SYSTEM_ID),
        phase="stopping",
        busy=intent,
        stepping_down=intent == "demote_postgres",
        shutdown=replace(LEADER.shutdown, stop_by=stop_by),
    )


FIRING_CASES = {
    **WAITS_FOR_SYNC,
    "SYNC-24: the key no longer lists this member": RuleCase(
        rules.clone_this_member, emptied("pg2", "pg3"), (CloneMember,)
    ),
    "SYNC-24: the key lists no other member": RuleCase(
        rules.clone_this_member, emptied("pg1"), (CloneMember,)
    ),
    "SYNC-24: a base backup of the leader has every commit": RuleCase(
        rules.clone_this_member,
        emptied("pg2", "pg1", leader="pg2", clonefrom=False),
        (CloneMember,),
    ),
    "BOOT-24: other data": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        with_postgres(STANDBY, system_identifier=OTHER_SYSTEM_ID),
        (ExitDaemon,),
    ),
    "BOOT-24: a primary with other data is stopped cleanly": RuleCase(
        data_directory.stop_a_primary_of_another_cluster,
        with_postgres(LEADER, system_identifier=OTHER_SYSTEM_ID),
        (StopForShutdown,),
    ),
    "BOOT-24: the exit waits for a demotion": RuleCase(
        data_directory.stop_a_primary_of_another_cluster,
        stopping_other_data(None, "demote_postgres"),
    ),
    "BOOT-24: the exit waits for the clean stop": RuleCase(
        data_directory.stop_a_primary_of_another_cluster,
        stopping_other_data(NOW + 1, "stop_for_shutdown"),
    ),
    "BOOT-24: the clean stop is overdue": RuleCase(
        data_directory.stop_a_primary_of_another_cluster,
        stopping_other_data(NOW, "stop_for_shutdown"),
        (DemotePostgres,),
    ),
    "BOOT-24: the immediate stop is overdue": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        stopping_other_data(NOW, "demote_postgres"),
        (ExitDaemon,),
    ),
    "BOOT-01: an empty DCS and no data": RuleCase(
        rules.create_the_initialize_key, FOUNDER, (TakeInitialize(deadline=NOW + 10),)
    ),
    "BOOT-01: this member created the key": RuleCase(
        rules.bootstrap_the_cluster,
        replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="ours")),
        (BootstrapCluster,),
    ),
    "SBY-05: of a standby cluster": RuleCase(
        rules.bootstrap_the_cluster,
        with_settings(
            replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="ours")),
            standby_cluster=STANDBY_CLUSTER,
        ),
        (CloneMember(source=REMOTE, upstream=REMOTE, reason=because("BOOTSTRAP")),),
    ),
    "BOOT-19: another may try": RuleCase(
        rules.give_the_failed_bootstrap_up,
        replace(
            FOUNDER,
            creation=replace(FOUNDER.creation, initialize="ours"),
            failed=replace(FOUNDER.failed, intent="bootstrap_cluster"),
        ),
        (CancelInitialize,),
    ),
    "BOOT-19: the bootstrap of a standby cluster failed": RuleCase(
        rules.give_the_failed_bootstrap_up,
        replace(
            FOUNDER,
            creation=replace(FOUNDER.creation, initialize="created"),
            failed=replace(FOUNDER.failed, intent="clone_member"),
        ),
        (CancelInitialize,),
    ),
    "BOOT-19: the initialize key was removed": RuleCase(
        rules.end_after_a_failed_bootstrap,
        replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="failed")),
        (ExitDaemon,),
    ),
    "BOOT-33: a primary without data": RuleCase(
        data_directory.end_a_server_that_lost_its_data,
        with_postgres(LEADER, data_directory="missing"),
        (DemotePostgres,),
    ),
    "BOOT-33: a standby without data": RuleCase(
        data_directory.end_a_server_that_lost_its_data,
        with_postgres(STANDBY, data_directory="empty"),
        (ReinitializeMember,),
    ),
    "the end of a backup is written first": RuleCase(
        rules.record_the_end_of_the_bootstrap, RESTORED, (WriteConfig,)
    ),
    "the cluster waits for that write": RuleCase(
        rules.record_the_end_of_the_bootstrap,
        replace(RESTORED, creation=replace(RESTORED.creation, record_at=NOW + 1)),
        (),
    ),
    "BOOT-01: identifier, configuration, lease": RuleCase(
        rules.confirm_the_new_cluster,
        CREATED,
        (ConfirmInitialize, WriteConfig, AcquireLeader),
    ),
    "BOOT-25: a running primary": RuleCase(
        rules.take_over_an_existing_primary,
        FOUND_PRIMARY,
        (TakeInitialize(system_identifier=SYSTEM, deadline=NOW + 10),),
    ),
    "BOOT-25: a stopped primary": RuleCase(
        rules.take_over_an_existing_primary, FOUND_STOPPED, (TakeInitialize,)
    ),
    "BOOT-25: a crashed primary": RuleCase(
        rules.take_over_an_existing_primary,
        replace(FOUND_STOPPED, control=control("in production")),
        (TakeInitialize,),
    ),
    "BOOT-27: a former member waits for the others": RuleCase(
        rules.start_over_from_a_standby, former_member(1), (CandidacyJudged,)
    ),
    "BOOT-27: a former member has waited for ttl": RuleCase(
        rules.start_over_from_a_standby, former_member(31), (TakeInitialize,)
    ),
    "BOOT-27: a replica without a cluster": RuleCase(
        rules.refuse_a_replica_without_a_cluster, FOUND_REPLICA, (ExitDaemon,)
    ),
    "BOOT-22: no cluster to join": RuleCase(
        data_directory.refuse_an_unusable_data_directory,
        with_postgres(FOUNDER, data_directory="invalid"),
        (ExitDaemon,),
    ),
    "BOOT-22: a cluster to join": RuleCase(
        data_directory.refuse_an_unusable_data_directory, UNUSABLE
    ),
    "BOOT-33: the data directory is gone": RuleCase(
        data_directory.release_the_lease_of_a_lost_data_directory,
        replace(with_postgres(CRASHED, data_directory="missing"), phase="absent"),
        (ReleaseLeader,),
    ),
    "P-ELEC-21: the data cannot be read": RuleCase(
        data_directory.release_the_lease_of_a_lost_data_directory,
        with_postgres(CRASHED, data_directory="unreadable"),
        (ReleaseLeader,),
    ),
    "REPL-01: from the leader": RuleCase(
        rules.clone_this_member,
        NEWCOMER,
        (
            CloneMember(
                source=PG2,
                upstream=PG2,
                reason=because("LEADER_CHANGED", leader="pg2"),
            ),
        ),
    ),
    "P-RWD-06: after a rewind interrupted by a host crash": RuleCase(
        rules.clone_this_member,
        with_postgres(NEWCOMER, data_directory="invalid", is_half_rewound=True),
        (CloneMember,),
    ),
    "REPL-09: from a member tagged clonefrom": RuleCase(
        rules.clone_this_member,
        with_cluster(NEWCOMER, "pg1", "pg2", member("pg3", tags=tags(clonefrom=True))),
        (
            CloneMember(
                source=PG3.model_copy(update={"is_leader": False}),
                upstream=PG2,
                reason=because("LEADER_CHANGED", leader="pg2"),
            ),
        ),
    ),
    "P-CFG-36: from one at the same site": RuleCase(
        rules.clone_this_member,
        with_cluster(
            AT_EAST,
            "pg1",
            "pg2",
            member("pg3", tags=tags(clonefrom=True), site="east"),
            member("pg4", tags=tags(clonefrom=True), site="west"),
        ),
        (
            CloneMember(
                source=PG3.model_copy(update={"is_leader": False}),
                upstream=PG2,
                reason=because("LEADER_CHANGED", leader="pg2"),
            ),
        ),
    ),
    "P-CFG-36: from the leader, if only it is at the same site": RuleCase(
        rules.clone_this_member,
        with_cluster(
            AT_EAST,
            "pg1",
            member("pg2", role="primary", site="east"),
            member("pg4", tags=tags(clonefrom=True), site="west"),
        ),
        (
            CloneMember(
                source=PG2,
                upstream=PG2,
                reason=because("LEADER_CHANGED", leader="pg2"),
            ),
        ),
    ),
    "REPL-06: without a leader by a method that needs none": RuleCase(
        rules.clone_this_member,
        with_cluster(SOURCELESS, leader=None),
        (CloneMember,),
    ),
}
NON_FIRING_CASES = {
    "SYNC-24: synchronous mode is off": RuleCase(
        rules.wait_until_sync_omits_this_member, with_settings(emptied("pg2", "pg1"))
    ),
    "P-RWD-06: an interrupted rewind needs no manual repair": RuleCase(
        data_directory.refuse_an_unusable_data_directory,
        with_postgres(NEWCOMER, data_directory="invalid", is_half_rewound=True),
    ),
    "BOOT-33: the data directory is intact": RuleCase(
        data_directory.end_a_server_that_lost_its_data, LEADER
    ),
    "BOOT-33: left to the administrator while paused": RuleCase(
        data_directory.end_a_server_that_lost_its_data,
        with_settings(with_postgres(LEADER, data_directory="missing"), paused=True),
    ),
    "BOOT-19: the bootstrap is in progress": RuleCase(
        rules.end_after_a_failed_bootstrap,
        replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="ours")),
    ),
    "PAUSE-06: only a warning in pause": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        with_settings(
            with_postgres(STANDBY, system_identifier=OTHER_SYSTEM_ID), paused=True
        ),
    ),
    "PAUSE-06: a primary with other data keeps running in pause": RuleCase(
        data_directory.stop_a_primary_of_another_cluster,
        with_settings(
            with_postgres(LEADER, system_identifier=OTHER_SYSTEM_ID), paused=True
        ),
    ),
    "BOOT-28: a clone is in progress": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        replace(
            with_postgres(STANDBY, system_identifier=OTHER_SYSTEM_ID),
            busy="clone_member",
        ),
    ),
    "BOOT-23: an invalid system identifier": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        with_postgres(STANDBY, system_identifier="123"),
    ),
    "BOOT-24: the cluster has no identifier yet": RuleCase(
        data_directory.refuse_data_of_another_cluster,
        with_cluster(
            with_postgres(STANDBY, system_identifier=OTHER_SYSTEM_ID), initialize=""
        ),
    ),
    "BOOT-01: another member bootstraps": RuleCase(
        rules.create_the_initialize_key, with_cluster(FOUNDER, initialize="")
    ),
    "BOOT-01: no bootstrap section": RuleCase(
        rules.create_the_initialize_key, with_settings(FOUNDER, may_bootstrap=False)
    ),
    "BOOT-01: nofailover": RuleCase(
        rules.create_the_initialize_key,
        with_settings(FOUNDER, tags=tags(nofailover=True)),
    ),
    "PAUSE-05: not in pause": RuleCase(
        rules.create_the_initialize_key, with_settings(FOUNDER, paused=True)
    ),
    "BOOT-19: no immediate retry": RuleCase(
        rules.create_the_initialize_key,
        replace(FOUNDER, failed=replace(FOUNDER.failed, retry_at=NOW + 1)),
    ),
    "invariant 7: data exists": RuleCase(
        rules.create_the_initialize_key, with_postgres(FOUNDER, data_directory="valid")
    ),
    "BOOT-22: not on an unusable directory": RuleCase(
        rules.create_the_initialize_key,
        with_postgres(FOUNDER, data_directory="invalid"),
    ),
    "BOOT-01: the key is another's": RuleCase(rules.bootstrap_the_cluster, FOUNDER),
    "invariant 7: never over existing data": RuleCase(
        rules.bootstrap_the_cluster,
        replace(
            FOUND_STOPPED, creation=replace(FOUND_STOPPED.creation, initialize="ours")
        ),
    ),
    "BOOT-19: nothing failed": RuleCase(
        rules.give_the_failed_bootstrap_up,
        replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="ours")),
    ),
    "initdb has no end of a backup": RuleCase(
        rules.record_the_end_of_the_bootstrap, CREATED
    ),
    "a lost configuration is restored first": RuleCase(
        rules.record_the_end_of_the_bootstrap,
        replace(RESTORED, creation=replace(RESTORED.creation, seen_initialized=True)),
    ),
    "BOOT-01: it does not run yet": RuleCase(
        rules.confirm_the_new_cluster,
        replace(CREATED, phase="starting", busy="start_as_primary"),
    ),
    "BOOT-25: another bootstraps": RuleCase(
        rules.take_over_an_existing_primary, with_cluster(FOUND_PRIMARY, initialize="")
    ),
    "BOOT-25: a stopped standby": RuleCase(
        rules.take_over_an_existing_primary,
        replace(FOUND_STOPPED, control=control("shut down in recovery")),
    ),
    "BOOT-25: the cluster exists": RuleCase(
        rules.take_over_an_existing_primary, LEADER
    ),
    "P-ELEC-13: a replica after the DCS was wiped": RuleCase(
        rules.refuse_a_replica_without_a_cluster,
        replace(
            FOUND_REPLICA,
            creation=replace(FOUND_REPLICA.creation, seen_initialized=True),
        ),
    ),
    "BOOT-27: a replica that has never been a member": RuleCase(
        rules.start_over_from_a_standby, FOUND_REPLICA
    ),
    "BOOT-27: not in pause": RuleCase(
        rules.refuse_a_replica_without_a_cluster,
        with_settings(FOUND_REPLICA, paused=True),
    ),
    "BOOT-22: reported once": RuleCase(
        data_directory.refuse_an_unusable_data_directory,
        replace(
            UNUSABLE,
            failed=replace(
                UNUSABLE.failed,
                reason=because(
                    "DATA_DIRECTORY_INVALID", directory="the data directory"
                ),
            ),
        ),
    ),
    "BOOT-22: a good directory": RuleCase(
        data_directory.refuse_an_unusable_data_directory, NEWCOMER
    ),
    "BOOT-33: it is being created": RuleCase(
        data_directory.release_the_lease_of_a_lost_data_directory,
        replace(CREATED, phase="absent", lease=replace(CREATED.lease, until=NOW + 20)),
    ),
    "BOOT-33: the data are there": RuleCase(
        data_directory.release_the_lease_of_a_lost_data_directory, CRASHED
    ),
    "REPL-01: no member to clone from": RuleCase(
        rules.clone_this_member, with_cluster(NEWCOMER, leader=None)
    ),
    "P-CFG-26: while another creates the cluster": RuleCase(
        rules.clone_this_member, with_cluster(SOURCELESS, leader=None, initialize="")
    ),
    "PAUSE-05: not cloned in pause": RuleCase(
        rules.clone_this_member, with_settings(NEWCOMER, paused=True)
    ),
    "P-ELEC-08: no immediate retry": RuleCase(
        rules.clone_this_member,
        replace(NEWCOMER, failed=replace(NEWCOMER.failed, retry_at=NOW + 1)),
    ),
    "BOOT-34: while this member holds the lease": RuleCase(
        rules.clone_this_member,
        replace(NEWCOMER, lease=replace(NEWCOMER.lease, until=NOW + 20)),
    ),
    "BOOT-22: an unusable directory is not overwritten": RuleCase(
        rules.clone_this_member, UNUSABLE
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def after_initialize_was_written(given: Election) -> Election:
    requested = replace(given, creation=replace(given.creation, initialize="asked"))
    return decide(requested, KeyWritten(key="initialize", revision=1)).state


def test_member_that_creates_initialize_key_bootstraps() -> None:
    assert after_initialize_was_written(FOUNDER).busy == "bootstrap_cluster"


@pytest.mark.parametrize(
    "response",
    [
        KeyRefused(key="initialize"),
        KeyUnconfirmed(key="initialize", error="timeout"),
    ],
)
def test_member_that_did_not_create_initialize_key_waits(
    response: KeyRefused | KeyUnconfirmed,
) -> None:
    """BOOT-01: another member won or the result is unknown; the next view decides."""
    requested = replace(
        with_cluster(FOUNDER, initialize=""),
        creation=replace(
            with_cluster(FOUNDER, initialize="").creation, initialize="asked"
        ),
    )
    step = decide(requested, response)
    assert step.state.creation.initialize == "no"
    assert step.state.busy is None


def test_rejected_initialize_write_is_not_retried_immediately() -> None:
    """The view without the key predates the response. Regression: the write was retried
    continuously until the watch delivered the key.
    """
    requested = replace(
        FOUND_PRIMARY, creation=replace(FOUND_PRIMARY.creation, initialize="asked")
    )
    refused = decide(requested, KeyRefused(key="initialize"))
    assert not any(isinstance(message, TakeInitialize) for message in refused.emitted)
    again = decide(refused.state, at=NOW + 0.5)
    assert any(isinstance(message, TakeInitialize) for message in again.emitted)


def test_initialize_key_of_unknown_owner_does_not_start_bootstrap() -> None:
    """Invariant 7: the response was lost, so the empty key may belong to any member. No
    member bootstraps until the administrator removes it.
    """
    requested = replace(FOUNDER, creation=replace(FOUNDER.creation, initialize="asked"))
    result = decide(requested, KeyUnconfirmed(key="initialize", error="timeout")).state
    result = with_cluster(result, initialize="")
    assert decide(result, at=NOW + 60).state.busy is None


def test_bootstrap_does_not_overwrite_existing_data() -> None:
    """BOOT-25: the key is created with the identifier of the data."""
    result = after_initialize_was_written(FOUND_PRIMARY)
    assert result.busy is None
    assert result.creation.initialize == "confirming"


def test_a_new_cluster_publishes_its_identifier_and_takes_the_lease() -> None:
    result = replace(
        CREATED,
        creation=replace(CREATED.creation, initialize="ours", new_identifier=None),
        busy=None,
    )
    step = decide(result, DatabaseInitialised(system_identifier=SYSTEM))
    (confirmed,) = (m for m in step.emitted if isinstance(m, ConfirmInitialize))
    assert confirmed.system_identifier == SYSTEM
    (written,) = (m for m in step.emitted if isinstance(m, WriteConfig))
    assert written.if_revision == "absent"


@pytest.mark.parametrize("given", [CREATED, RESTORED], ids=["initdb", "custom method"])
def test_a_new_cluster_gets_its_synchronous_mode(given: Election) -> None:
    step = decide(with_settings(given, new_cluster_mode="quorum"))
    (written,) = (m for m in step.emitted if isinstance(m, WriteConfig))
    assert json.loads(written.document)["synchronous_mode"] == "quorum"


def test_mode_of_a_new_cluster_is_saved_unless_the_dcs_has_a_configuration() -> None:
    """The DCS watcher repeats a failed write from the saved copy."""
    new = with_settings(CREATED, new_cluster_mode="on")
    applied = ApplyDynamicConfiguration(document='{"synchronous_mode": true}')
    assert applied in decide(new).emitted
    assert applied not in decide(with_cluster(new, leader=None, config="{}")).emitted
    wiped = replace(new, creation=replace(new.creation, seen_initialized=True))
    assert applied not in decide(wiped).emitted


@pytest.mark.parametrize(
    "response",
    [
        KeyWritten(key="initialize", revision=7),
        KeyUnconfirmed(key="initialize", error="timeout"),
    ],
)
def test_daemon_exits_after_failed_bootstrap(response: Message) -> None:
    """BOOT-19: the daemon first removes the initialize key, so that another member can
    try.
    """
    busy = replace(
        FOUNDER,
        creation=replace(FOUNDER.creation, initialize="ours"),
        busy="bootstrap_cluster",
    )
    result = decide(busy, IntentFailed(intent="bootstrap_cluster", reason=FAILED))
    assert [
        type(message) for message in result.emitted if isinstance(message, Command)
    ][:1] == [CancelInitialize]
    ended = decide(result.state, response)
    (end,) = (message for message in ended.emitted if isinstance(message, ExitDaemon))
    assert end.status == 1
    assert str(FAILED) in (end.message or "")


def test_failure_needing_manual_repair_is_retried_with_backoff() -> None:
    """RWD-16: the backoff lasts until a change occurs that may have fixed the cause."""
    lost = because("REWIND_FAILED", timeline=1, lsn=5, error="no rights")
    result, waits = STOPPED, []
    for _ in range(12):
        busy = replace(result, busy="follow_leader")
        result = decide(busy, IntentFailed(intent="follow_leader", reason=lost)).state
        waits.append(result.failed.retry_at - NOW)
    assert waits[:4] == [5, 10, 20, 40]
    assert waits[-1] == 300
    again = decide(result, configured()).state
    assert again.failed.retry_at <= NOW


@pytest.mark.parametrize("case", WAITS_FOR_SYNC.values(), ids=WAITS_FOR_SYNC)
def test_member_in_sync_is_not_cloned_from_older_data(case: RuleCase) -> None:
    """SYNC-24: the wait also holds at later times."""
    for at in (NOW, NOW + 3600):
        step = decide(case.given, at=at)
        assert not any(isinstance(message, CloneMember) for message in step.emitted)
