"""The election's rules for each situation of a member. They follow the common rules.

No other rule can fire in a situation, so a rule does not repeat the
conditions that all of its tables imply. Two tables list their common entries in the same order.
"""

from regnal.actors.election import (
    bootstrap,
    data_directory,
    dcs_data_loss,
    dcs_refresh,
    detachment,
    fencing,
    leader_shutdown,
    pause,
    policy,
    promotion,
    race,
    replica,
    standby_cluster,
    startup,
    switchover,
    takeover,
    wait_for_candidates,
)
from regnal.actors.election.rule_table import Sublist, Table
from regnal.actors.election.state import Election
from regnal.actors.foreign import rules as foreign

CREATION = Sublist(
    "creation",
    "the cluster is not initialized, or its bootstrap is unfinished",
    bootstrap.is_creating_cluster,
    (
        bootstrap.give_the_failed_bootstrap_up,
        bootstrap.try_the_first_clone_again,
        bootstrap.end_after_a_failed_bootstrap,
        bootstrap.record_the_end_of_the_bootstrap,
        bootstrap.confirm_the_new_cluster,
        bootstrap.bootstrap_the_cluster,
        bootstrap.take_over_an_existing_primary,
        dcs_data_loss.let_members_with_data_begin,
        bootstrap.create_the_initialize_key,
        bootstrap.start_over_from_a_standby,
        bootstrap.refuse_a_replica_without_a_cluster,
    ),
)

SHUTTING_DOWN = Table(
    "shutting-down",
    "the daemon is shutting down",
    (
        replica.wait_for_the_supervisor,
        replica.keep_leading,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""The common rules stop PostgreSQL and pass the lease on. Nothing else begins."""

PAUSED = Table(
    "paused",
    "the cluster is paused",
    (
        foreign.take_the_free_lease_in_pause,
        pause.race_for_the_candidate_in_pause,
        pause.release_the_lease_in_pause,
        promotion.leave_a_lease_that_sync_does_not_allow,
        promotion.wait_for_the_last_record,
        promotion.leave_a_lease_without_the_last_record,
        promotion.claim_the_sync_key,
        pause.promote_the_candidate_in_pause,
        promotion.take_a_promotion_for_done,
        promotion.release_after_a_failed_promotion,
        replica.reinitialize_this_member,
        replica.reject_a_restart_during_a_long_comparison,
        replica.wait_for_the_supervisor,
        pause.report_a_replaced_primary_in_pause,
        pause.keep_hands_off_in_pause,
        switchover.drop_a_stale_schedule,
        switchover.probe_before_the_switchover,
        switchover.wait_until_a_candidate_streams,
        switchover.begin_the_switchover,
        switchover.clear_a_request_that_is_done,
        replica.restart_this_member,
        startup.start_on_request,
        dcs_refresh.read_the_store_before_a_start,
        dcs_refresh.wait_for_the_store_before_a_start,
        startup.wait_for_the_promotion_of_the_successor,
        startup.start_as_standby,
        replica.keep_leading,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""Keep the lease with the actual primary, and do only what an administrator requests.

A promotion waits neither for fencing nor for the voters to detach. `keep_hands_off_in_pause`
holds back the later rules unless there is a request.
"""

STANDBY_WITH_LEASE = Table(
    "standby-with-lease",
    "PostgreSQL is a standby, and this member holds the lease",
    (
        race.leave_the_lease_to_a_primary_without_a_store,
        fencing.release_without_fencing,
        fencing.want_fencing_before_the_promotion,
        promotion.leave_a_lease_that_sync_does_not_allow,
        detachment.wait_for_the_voters_to_detach,
        detachment.release_the_lease_if_the_voters_do_not_detach,
        promotion.wait_for_the_last_record,
        promotion.leave_a_lease_without_the_last_record,
        promotion.leave_a_lease_without_space_for_the_promotion,
        promotion.wait_for_the_first_standbys,
        promotion.wait_for_postgres_before_the_claim,
        promotion.claim_the_sync_key,
        fencing.wait_for_fencing_before_the_promotion,
        promotion.promote_with_the_lease,
        promotion.release_after_a_failed_promotion,
        replica.release_a_lease_that_found_us_waiting,
        replica.reject_a_restart_during_a_long_comparison,
        policy.leave_the_lead_to_others_after_too_many_crashes,
        policy.hold_the_failover_after_a_recent_one,
        replica.wait_no_longer_for_a_leader_that_is_gone,
        replica.wait_for_the_supervisor,
        switchover.drop_a_stale_schedule,
        switchover.probe_before_the_switchover,
        switchover.wait_until_a_candidate_streams,
        switchover.begin_the_switchover,
        switchover.clear_a_request_that_is_done,
        replica.restart_this_member,
        CREATION,
        replica.let_replay_go_on,
        replica.follow_the_leader,
        standby_cluster.compare_histories_with_the_remote,
        replica.keep_leading,
    ),
)
"""Promote the standby, or release the lease if that is unsafe.

The rules before `promote_with_the_lease` are its preconditions, in the order in which they are
established. The leader of a standby cluster stays in this situation.
"""

STANDBY = Table(
    "standby",
    "PostgreSQL is a standby",
    (
        race.leave_the_lease_to_a_primary_without_a_store,
        replica.reinitialize_this_member,
        replica.reject_a_restart_during_a_long_comparison,
        takeover.take_over_from_a_silent_leader,
        race.stay_out_of_the_race,
        race.stand_back_for_a_running_primary,
        dcs_data_loss.wait_for_members_that_are_not_back,
        dcs_data_loss.wait_while_the_term_is_disputed,
        dcs_data_loss.wait_for_members_that_sync_may_omit,
        leader_shutdown.wait_for_a_leader_that_may_return,
        wait_for_candidates.wait_for_members_that_may_have_more,
        race.acquire_as_the_best_candidate,
        race.acquire_as_the_next_candidate,
        race.stay_out_of_a_race_that_we_must_not_win,
        race.leave_the_race_to_a_better_one,
        race.probe_the_members_on_suspicion,
        race.wait_for_the_answers,
        policy.leave_the_lead_to_others_after_too_many_crashes,
        policy.hold_the_failover_after_a_recent_one,
        replica.wait_no_longer_for_a_leader_that_is_gone,
        replica.wait_for_the_supervisor,
        replica.restart_this_member,
        CREATION,
        replica.let_replay_go_on,
        replica.follow_the_leader,
        replica.look_whether_we_stream,
        replica.compare_histories_of_a_standby_that_does_not_stream,
        standby_cluster.compare_histories_with_the_remote,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""Follow the leader, or replace a lost one by early takeover or by election.

The reasons to wait for another member precede the rules that acquire the lease.
"""

PRIMARY_WITH_LEASE = Table(
    "primary-with-lease",
    "PostgreSQL is a primary, and this member holds the lease",
    (
        switchover.drop_a_stale_schedule,
        switchover.probe_before_the_switchover,
        switchover.wait_until_a_candidate_streams,
        switchover.begin_the_switchover,
        switchover.clear_a_request_that_is_done,
        replica.restart_this_member,
        CREATION,
        replica.keep_leading,
    ),
)
"""Lead, and execute requests."""

PRIMARY = Table(
    "primary",
    "PostgreSQL is a primary",
    (
        replica.reinitialize_this_member,
        replica.restart_this_member,
        CREATION,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""The common rules acquire the lease or demote the primary."""

STOPPED_WITH_LEASE = Table(
    "stopped-with-lease",
    "PostgreSQL is stopped, and this member holds the lease",
    (
        promotion.take_a_promotion_for_done,
        promotion.release_after_a_failed_promotion,
        switchover.drop_a_stale_schedule,
        CREATION,
        data_directory.release_the_lease_of_a_lost_data_directory,
        dcs_refresh.read_the_store_before_a_start,
        dcs_refresh.wait_for_the_store_before_a_start,
        policy.wait_until_the_crash_is_counted,
        fencing.want_fencing_before_the_start,
        standby_cluster.start_the_standby_leader,
        startup.wait_until_nobody_may_take_over,
        startup.start_the_primary_again,
        startup.release_the_lease_of_a_dead_primary,
        startup.stay_down_until_another_leads,
        startup.wait_for_the_promotion_of_the_successor,
        startup.start_as_standby,
        replica.keep_leading,
    ),
)
"""Restart the primary, or else release the lease."""

STOPPED = Table(
    "stopped",
    "PostgreSQL is stopped",
    (
        replica.reinitialize_this_member,
        CREATION,
        dcs_refresh.read_the_store_before_a_start,
        dcs_refresh.wait_for_the_store_before_a_start,
        startup.stay_down_until_another_leads,
        startup.wait_for_the_promotion_of_the_successor,
        leader_shutdown.query_the_members_before_resuming,
        leader_shutdown.resume_as_primary_after_a_shutdown,
        startup.start_as_standby,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""Start as a standby, or resume as the primary after a clean shutdown."""

NO_DATA = Table(
    "no-data",
    "the data directory is missing, empty or invalid",
    (
        promotion.release_after_a_failed_promotion,
        replica.reinitialize_this_member,
        switchover.drop_a_stale_schedule,
        CREATION,
        data_directory.refuse_an_unusable_data_directory,
        data_directory.release_the_lease_of_a_lost_data_directory,
        bootstrap.wait_until_sync_omits_this_member,
        bootstrap.clone_this_member,
        replica.keep_leading,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""Clone this member."""

OPERATION = Table(
    "operation",
    "anything else, such as a start, stop, promotion, clone or rewind",
    (
        promotion.take_a_promotion_for_done,
        promotion.release_after_a_failed_promotion,
        switchover.make_way_for_a_request_while_starting,
        startup.make_way_after_a_long_start,
        replica.reinitialize_this_member,
        replica.reject_a_restart_during_a_long_comparison,
        replica.wait_for_the_supervisor,
        switchover.drop_a_stale_schedule,
        CREATION,
        replica.keep_leading,
        replica.ignore_a_replaced_leader,
        replica.keep_following,
    ),
)
"""Wait for the operation in progress, or interrupt it."""

SITUATIONS = (
    SHUTTING_DOWN,
    PAUSED,
    STANDBY_WITH_LEASE,
    STANDBY,
    PRIMARY_WITH_LEASE,
    PRIMARY,
    STOPPED_WITH_LEASE,
    STOPPED,
    NO_DATA,
    OPERATION,
)
"""The tables, in the order in which `situation` tests their conditions."""


def situation(state: Election) -> Table:
    """Return the table of the member's situation.

    The situation is never stored, because the supervisor and the DCS change what it depends on.
    """
    if state.shutdown.asked:
        return SHUTTING_DOWN
    if state.paused:
        return PAUSED
    match state.phase, state.busy:
        # A standby can be promoted while its upstream is being changed.
        case "standby" | "following" | "checking", None | "follow_leader":
            return STANDBY_WITH_LEASE if state.has_lease else STANDBY
        case "primary", None:
            return PRIMARY_WITH_LEASE if state.has_lease else PRIMARY
        case "stopped", None:
            return STOPPED_WITH_LEASE if state.has_lease else STOPPED
        case "absent", None:
            return NO_DATA
        case _:
            return OPERATION
