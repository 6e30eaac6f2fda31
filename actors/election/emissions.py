"""The messages that each rule and task of the election can emit.

`regnal rules` prints them. The simulator, the model checker and the tests of the rules fail on a
message that is not listed. The daemon does not use this module.
"""

from collections.abc import Callable, Mapping, Set
from typing import Any

from regnal.actors.election import (
    bootstrap,
    data_directory,
    dcs_data_loss,
    dcs_refresh,
    detachment,
    fencing,
    hung_postgres,
    leader_shutdown,
    lease,
    lease_renewal,
    pause,
    pitr,
    policy,
    promotion,
    race,
    replica,
    standby_cluster,
    startup,
    switchover,
    sync_standby_stop,
    takeover,
    term,
    upgrade,
    upgrade_record,
    wait_for_candidates,
)
from regnal.actors.foreign import rules as foreign
from regnal.actors.step import Step
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged, SwitchoverRefused
from regnal.messages.daemon import ExitDaemon, ShutdownCompleted
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    ReadCluster,
    TakeInitialize,
    WriteConfig,
    WriteFailover,
    WriteSync,
)
from regnal.messages.fencing import FencingWanted
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaseLapsed,
    LeaseShortened,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
    WithdrawHandOver,
)
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    IntentDelayed,
    IntentRefused,
    LeaveAnnounced,
    ReinitializeMember,
    RestartInPlace,
    StartAsPrimary,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import ObservePostgres, ReconnectStandby, ResumeReplay
from regnal.messages.probes import AskFailsafe, ProbePeers
from regnal.messages.settings import ApplyDynamicConfiguration
from regnal.messages.timers import SetTimer
from regnal.messages.upgrade import DiscardUpgradeBundle, RunUpgradeTask

type Emissions = Mapping[Callable[..., object], Set[type[Message]]]

RULE_EMISSIONS: Emissions = {
    bootstrap.create_the_initialize_key: {TakeInitialize},
    bootstrap.bootstrap_the_cluster: {BootstrapCluster, CloneMember},
    bootstrap.give_the_failed_bootstrap_up: {CancelInitialize},
    bootstrap.end_after_a_failed_bootstrap: {ExitDaemon},
    bootstrap.record_the_end_of_the_bootstrap: {WriteConfig},
    bootstrap.confirm_the_new_cluster: {
        AcquireLeader,
        ApplyDynamicConfiguration,
        ConfirmInitialize,
        WriteConfig,
    },
    bootstrap.take_over_an_existing_primary: {TakeInitialize},
    bootstrap.start_over_from_a_standby: {CandidacyJudged, TakeInitialize},
    bootstrap.refuse_a_replica_without_a_cluster: {ExitDaemon},
    bootstrap.wait_until_sync_omits_this_member: {CandidacyJudged},
    bootstrap.clone_this_member: {CloneMember},
    data_directory.stop_a_primary_of_another_cluster: {DemotePostgres, StopForShutdown},
    data_directory.refuse_data_of_another_cluster: {ExitDaemon},
    data_directory.refuse_to_guess_whether_data_take_writes: {ExitDaemon},
    data_directory.refuse_an_unusable_data_directory: {ExitDaemon},
    data_directory.end_a_server_that_lost_its_data: {
        DemotePostgres,
        ReinitializeMember,
    },
    data_directory.probe_before_replacing_the_primary: {ProbePeers},
    data_directory.replace_a_primary_that_cannot_read_its_data: {DemotePostgres},
    data_directory.release_the_lease_of_a_lost_data_directory: {ReleaseLeader},
    dcs_data_loss.wait_for_members_that_are_not_back: {CandidacyJudged},
    dcs_data_loss.wait_while_the_term_is_disputed: {CandidacyJudged},
    dcs_data_loss.wait_for_members_that_sync_may_omit: {CandidacyJudged},
    dcs_data_loss.let_members_with_data_begin: {CandidacyJudged, ReadCluster},
    dcs_refresh.read_the_store_before_a_start: {ReadCluster},
    detachment.wait_for_the_voters_to_detach: {ObservePostgres},
    detachment.release_the_lease_if_the_voters_do_not_detach: {ReleaseLeader},
    fencing.step_down_without_fencing: {DemotePostgres},
    fencing.want_fencing_before_the_promotion: {FencingWanted},
    fencing.want_fencing_before_the_start: {FencingWanted},
    fencing.release_without_fencing: {ReleaseLeader},
    foreign.give_up_the_lease_of_a_replaced_primary: {DemotePostgres, ReleaseLeader},
    foreign.take_up_our_lease: {AcquireLeader},
    foreign.ask_whether_another_has_led: {AcquireLeader, ProbePeers, ReleaseLeader},
    foreign.let_go_of_a_key_that_is_no_right: {AcquireLeader, ReleaseLeader},
    foreign.retake_a_deleted_lease: {AcquireLeader, DemotePostgres},
    foreign.take_the_free_lease_in_pause: {AcquireLeader},
    foreign.release_what_was_taken_to_let_it_go: {ReleaseLeader},
    hung_postgres.replace_a_server_that_nobody_can_use: {DemotePostgres, ReleaseLeader},
    hung_postgres.let_another_lead_after_a_freeze: {CandidacyJudged, ReleaseLeader},
    leader_shutdown.withdraw_the_hand_over_before_exiting: {WithdrawHandOver},
    leader_shutdown.let_the_lease_go_at_the_end: {ReleaseLeader},
    leader_shutdown.wait_for_a_leader_that_may_return: {CandidacyJudged},
    leader_shutdown.query_the_members_before_resuming: {ProbePeers},
    leader_shutdown.resume_as_primary_after_a_shutdown: {AcquireLeader},
    lease.step_down_when_another_leads: {DemotePostgres},
    lease.step_down_when_the_lease_is_refused: {DemotePostgres},
    lease.ask_the_members_before_stepping_down: {AskFailsafe},
    lease.step_down_before_the_lease_ends: {DemotePostgres},
    lease.step_down_without_a_lease: {DemotePostgres},
    pause.release_the_lease_in_pause: {ReleaseLeader},
    pause.promote_the_candidate_in_pause: {BecomePrimary},
    pause.race_for_the_candidate_in_pause: {AcquireLeader, ProbePeers},
    pitr.stop_for_a_restore: {ReleaseLeader, StopForShutdown},
    pitr.leave_the_data_to_a_restore: {CandidacyJudged},
    policy.stop_the_start_after_too_many_crashes: {DemotePostgres},
    policy.give_the_lease_up_after_too_many_crashes: {ReleaseLeader},
    policy.leave_the_lead_to_others_after_too_many_crashes: {CandidacyJudged},
    policy.hold_the_failover_after_a_recent_one: {CandidacyJudged},
    promotion.leave_a_lease_that_sync_does_not_allow: {ReleaseLeader},
    promotion.wait_for_postgres_before_the_claim: {ObservePostgres},
    promotion.claim_the_sync_key: {WriteSync},
    promotion.wait_for_the_last_record: {ObservePostgres},
    promotion.leave_a_lease_without_the_last_record: {ReleaseLeader, WriteFailover},
    promotion.leave_a_lease_without_space_for_the_promotion: {
        CandidacyJudged,
        ReleaseLeader,
        WriteFailover,
    },
    promotion.promote_with_the_lease: {BecomePrimary},
    promotion.take_a_promotion_for_done: {ObservePostgres},
    promotion.release_after_a_failed_promotion: {
        CandidacyJudged,
        ReleaseLeader,
        WriteFailover,
    },
    race.probe_the_members_on_suspicion: {ObservePostgres, ProbePeers},
    race.stay_out_of_the_race: {CandidacyJudged},
    race.stay_out_of_a_race_that_we_must_not_win: {CandidacyJudged},
    race.stand_back_for_a_running_primary: {CandidacyJudged},
    race.acquire_as_the_best_candidate: {AcquireLeader},
    race.acquire_as_the_next_candidate: {AcquireLeader},
    race.leave_the_lease_to_a_primary_without_a_store: {CandidacyJudged, ReleaseLeader},
    replica.wait_no_longer_for_a_leader_that_is_gone: {FollowLeader},
    replica.release_a_lease_that_found_us_waiting: {ReleaseLeader},
    replica.reinitialize_this_member: {ReinitializeMember},
    replica.delay_a_reinitialization_until_sync_omits_this_member: {
        IntentDelayed,
        LeaveAnnounced,
    },
    replica.restart_this_member: {RestartInPlace},
    replica.reject_a_restart_during_a_long_comparison: {IntentRefused},
    replica.let_replay_go_on: {RestartInPlace, ResumeReplay},
    replica.follow_the_leader: {FollowLeader},
    replica.look_whether_we_stream: {ObservePostgres},
    replica.compare_histories_of_a_standby_that_does_not_stream: {FollowLeader},
    standby_cluster.end_the_writes_of_a_standby_cluster: {DemotePostgres},
    standby_cluster.start_the_standby_leader: {FollowLeader},
    standby_cluster.compare_histories_with_the_remote: {FollowLeader},
    startup.start_the_primary_again: {StartAsPrimary},
    startup.make_way_after_a_long_start: {DemotePostgres},
    startup.release_the_lease_of_a_dead_primary: {
        CandidacyJudged,
        ReleaseLeader,
        WriteFailover,
    },
    startup.start_as_standby: {FollowLeader},
    startup.start_on_request: {FollowLeader, StartAsPrimary},
    switchover.leave_postgres_alone_when_paused: {ShutdownCompleted},
    switchover.stop_postgres_for_the_shutdown: {StopForShutdown},
    switchover.hand_the_lease_over: {HandOverLeader, ReleaseLeader},
    switchover.give_the_switchover_up_after_a_crash: {WriteFailover},
    switchover.withdraw_an_unanswered_hand_over: {WithdrawHandOver, WriteFailover},
    switchover.complete_the_shutdown: {ShutdownCompleted},
    switchover.probe_before_the_switchover: {ProbePeers},
    switchover.wait_until_a_candidate_streams: {ObservePostgres},
    switchover.drop_a_stale_schedule: {WriteFailover},
    switchover.make_way_for_a_request_while_starting: {DemotePostgres},
    switchover.begin_the_switchover: {
        DemotePostgres,
        HandOverLeader,
        ReleaseLeader,
        SwitchoverRefused,
        WriteFailover,
    },
    switchover.clear_a_request_that_is_done: {WriteFailover},
    sync_standby_stop.let_commits_do_without_us: {LeaveAnnounced},
    takeover.step_down_before_the_standbys_take_over: {DemotePostgres},
    takeover.take_over_from_a_silent_leader: {TakeOverLeader},
    takeover.take_back_an_unclaimed_lease: {TakeOverLeader, WriteFailover},
    term.acquire_the_lease_to_continue: {AcquireLeader, DemotePostgres},
    term.release_a_lease_without_a_claim: {DemotePostgres, ReleaseLeader},
    term.check_for_a_later_term: {ProbePeers},
    term.claim_the_term_of_the_primary: {WriteSync},
    term.give_an_unused_claim_back: {WriteSync},
    upgrade.begin_the_upgrade: {UpgradePrimary},
    upgrade.interrupt_an_abandoned_upgrade: {StopForShutdown},
    upgrade.stop_a_server_with_obsolete_data: {StopForShutdown},
    upgrade.install_the_upgraded_data: {UpgradeMember},
    upgrade.release_the_lease_with_obsolete_data: {ReleaseLeader},
    upgrade.clone_over_obsolete_data: {ReinitializeMember},
    upgrade.wait_for_the_new_version_to_stop: {StopForShutdown},
    upgrade_record.commit_the_upgrade: {WriteConfig},
    upgrade_record.abandon_the_upgrade: {WriteConfig},
    upgrade_record.repair_the_upgrade_record: {WriteConfig},
    upgrade_record.change_the_system_identifier: {ConfirmInitialize},
    upgrade_record.request_the_lease_for_the_undo: {WriteFailover},
    upgrade_record.commit_the_undo: {WriteConfig},
    upgrade_record.run_the_next_upgrade_task: {RunUpgradeTask},
    upgrade_record.record_the_result_of_an_upgrade_task: {WriteConfig},
    upgrade_record.record_the_missing_slots: {WriteConfig},
    upgrade_record.discard_the_upgrade_bundle: {DiscardUpgradeBundle},
    wait_for_candidates.wait_for_members_that_may_have_more: {CandidacyJudged},
}
"""The messages of each rule. A rule that only waits or changes the state is not listed."""

TASK_EMISSIONS: Emissions = {
    replica.without_stale_reinitialize: {IntentRefused},
    lease_renewal.start_cycle: {ObservePostgres, SetTimer},
    lease_renewal.poll_postgres_if_due: {ObservePostgres},
    lease_renewal.reconnect_standby_if_due: {ReconnectStandby},
    lease_renewal.withdraw_ineligibility: {CandidacyJudged},
    lease_renewal.publish_missed_heartbeats: {CandidacyJudged},
    lease_renewal.renew_lease: {LeaseLapsed, LeaseShortened, RenewLeader},
    lease_renewal.release_expired_lease: {ReleaseLeader},
    lease_renewal.set_wakeup_timer: {SetTimer},
}
"""The messages of the tasks that run before and after the rules."""

_BY_RULE_NAME: Mapping[str | None, Set[type[Message]]] = {
    rule.__name__: one for rule, one in RULE_EMISSIONS.items()
}
_BY_ANY_TASK = {one for listed in TASK_EMISSIONS.values() for one in listed}


def find_unlisted_emission(step: Step[Any]) -> str | None:
    """Describe a message of the election's `step` that is not listed, or return None.

    The tasks are checked apart from the rule, because they would otherwise allow every rule to
    release the lease.
    """
    for message in step.emitted:
        is_task = any(message is one for one in step.from_tasks)
        listed = _BY_ANY_TASK if is_task else _BY_RULE_NAME.get(step.rule, ())
        if type(message) not in listed:
            source = "a task" if is_task else step.rule
            return (
                f"{source} emits {type(message).__name__}, which "
                "actors/election/emissions.py does not list for it"
            )
    return None
