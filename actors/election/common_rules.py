"""The election's rules that precede the table of every situation."""

from regnal.actors.election import (
    data_directory,
    fencing,
    hung_postgres,
    leader_shutdown,
    lease,
    pause,
    pitr,
    policy,
    replica,
    standby_cluster,
    switchover,
    sync_standby_stop,
    takeover,
    term,
    upgrade,
    upgrade_record,
)
from regnal.actors.election.rule_table import Sublist, Table
from regnal.actors.election.state import Election
from regnal.actors.foreign import rules as foreign
from regnal.actors.rule_list import Rule

FOREIGN = Sublist(
    "foreign",
    "no term record can be trusted",
    # A release that began without a record must be completed.
    lambda state: state.standing == "foreign" or state.foreign.is_vain,
    (
        foreign.release_what_was_taken_to_let_it_go,
        foreign.give_up_the_lease_of_a_replaced_primary,
        foreign.take_up_our_lease,
        foreign.ask_whether_another_has_led,
        foreign.let_go_of_a_key_that_is_no_right,
        foreign.retake_a_deleted_lease,
    ),
)

RESTORE = Sublist(
    "restore",
    "the cluster has the record of a restore",
    lambda state: state.restore is not None,
    (
        pitr.stop_for_a_restore,
        pitr.leave_the_data_to_a_restore,
        pitr.wait_after_a_restore_of_another_system,
    ),
)

LOCKED_OUT = Sublist(
    "locked-out",
    "the primary cannot read its data directory",
    lambda state: state.service.replace_at is not None,
    (
        data_directory.probe_before_replacing_the_primary,
        data_directory.replace_a_primary_that_cannot_read_its_data,
    ),
)

UPGRADE = Sublist(
    "upgrade",
    "the cluster has the record of an upgrade, or one is running",
    lambda state: (
        state.upgrade.record is not None or state.busy in upgrade.UPGRADE_INTENTS
    ),
    (
        upgrade.drop_an_expiring_lease_during_an_upgrade,
        upgrade_record.commit_the_upgrade,
        upgrade_record.abandon_the_upgrade,
        upgrade.begin_the_upgrade,
        upgrade.interrupt_an_abandoned_upgrade,
        upgrade.wait_for_the_outcome_of_the_upgrade,
        upgrade.stop_a_server_with_obsolete_data,
        upgrade.install_the_upgraded_data,
        upgrade.release_the_lease_with_obsolete_data,
        upgrade.clone_over_obsolete_data,
        upgrade.keep_obsolete_data_stopped,
        upgrade.wait_for_the_new_version_to_stop,
        upgrade_record.request_the_lease_for_the_undo,
        upgrade_record.repair_the_upgrade_record,
        upgrade_record.change_the_system_identifier,
        upgrade_record.commit_the_undo,
        upgrade_record.record_the_missing_slots,
        upgrade_record.retry_a_failed_upgrade_task,
        upgrade_record.record_the_result_of_an_upgrade_task,
        upgrade_record.run_the_next_upgrade_task,
        upgrade_record.discard_the_upgrade_bundle,
    ),
)

COMMON = Table(
    "common",
    "the settings, the DCS and the status of PostgreSQL are known",
    (
        # Stop a primary that must no longer accept writes, or that hangs. This prevents
        # split-brain, and therefore comes first.
        lease.step_down_when_the_lease_is_refused,
        lease.step_down_when_another_leads,
        lease.ask_the_members_before_stepping_down,
        lease.step_down_before_the_lease_ends,
        lease.step_down_without_a_lease,
        takeover.step_down_before_the_standbys_take_over,
        fencing.step_down_without_fencing,
        hung_postgres.replace_a_server_that_nobody_can_use,
        hung_postgres.let_another_lead_after_a_freeze,
        # Shut the daemon down, and complete or undo a handover of the lease.
        switchover.leave_postgres_alone_when_paused,
        term.give_an_unused_claim_back,
        switchover.hand_the_lease_over,
        switchover.give_the_switchover_up_after_a_crash,
        takeover.take_back_an_unclaimed_lease,
        leader_shutdown.withdraw_the_hand_over_before_exiting,
        switchover.withdraw_an_unanswered_hand_over,
        replica.delay_a_reinitialization_until_sync_omits_this_member,
        sync_standby_stop.let_commits_do_without_us,
        switchover.stop_postgres_for_the_shutdown,
        leader_shutdown.let_the_lease_go_at_the_end,
        switchover.complete_the_shutdown,
        leader_shutdown.wait_for_the_successor_before_exiting,
        # Check that this member may use its data and a key that names it, before any rule can
        # promote or start PostgreSQL.
        pause.wait_until_the_pause_is_applied,
        data_directory.end_a_server_that_lost_its_data,
        LOCKED_OUT,
        data_directory.stop_a_primary_of_another_cluster,
        data_directory.refuse_data_of_another_cluster,
        data_directory.refuse_to_guess_whether_data_take_writes,
        policy.stop_the_start_after_too_many_crashes,
        policy.give_the_lease_up_after_too_many_crashes,
        FOREIGN,
        lease.let_an_ended_lease_go,
        term.acquire_the_lease_to_continue,
        term.release_a_lease_without_a_claim,
        term.check_for_a_later_term,
        term.claim_the_term_of_the_primary,
        RESTORE,
        standby_cluster.end_the_writes_of_a_standby_cluster,
        UPGRADE,
    ),
)

COMMON_WITHOUT_SHUTDOWN = COMMON.without(
    switchover.leave_postgres_alone_when_paused,
    leader_shutdown.withdraw_the_hand_over_before_exiting,
    switchover.stop_postgres_for_the_shutdown,
    leader_shutdown.let_the_lease_go_at_the_end,
    switchover.complete_the_shutdown,
    leader_shutdown.wait_for_the_successor_before_exiting,
)
"""The common rules of a daemon that is not shutting down."""

RULES_BEFORE_INITIAL_STATE: tuple[Rule[Election], ...] = (
    lease.step_down_before_the_lease_ends,
    lease.step_down_without_a_lease,
    takeover.step_down_before_the_standbys_take_over,
    switchover.leave_postgres_alone_when_paused,
    switchover.stop_postgres_for_the_shutdown,
    switchover.complete_the_shutdown,
)
"""The only rules evaluated until the settings, DCS and PostgreSQL status are all known.

They can stop PostgreSQL but never start it.
"""
