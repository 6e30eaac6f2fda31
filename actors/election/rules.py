"""The election actor, which decides this member's role and what to do about it.

Theory of operation
-------------------

Only the member that holds the leader lease in the DCS, and has claimed a term under it
(`term.py`), may run a primary. This actor
acquires, renews and releases the lease, and tells the PostgreSQL supervisor which role
the server should have. It performs no I/O. `handle` processes every message in three
stages:

1. Update the state (`state.py`) from the message, without deciding (`update.py`).
2. Evaluate `RULES` in order and fire the first rule that applies. The journal, the log
   and `regnal explain` identify the decision by that rule's name.
3. Run the periodic tasks: poll PostgreSQL, renew the lease, set timers (`lease_renewal.py`).

A rule is a pure function of the state and the time; it never sees the message. A
procedure with several steps is therefore a series of rules. Each one emits a command
and notes in the state that the command is pending. The result arrives as a message and
lets the next rule apply. A failover in synchronous mode, for example, fires:

    probe_the_members_on_suspicion      ask the other members for their LSNs
    acquire_as_the_best_candidate       the leader key is gone; request the lease
    want_fencing_before_the_promotion   arm the guard and the watchdog
    claim_the_sync_key                  begin a term; make the other standbys ineligible
    promote_with_the_lease              promote PostgreSQL
    keep_leading                        nothing is left to do

Because all rules are evaluated again for each message, an earlier rule can interrupt a
procedure at any step, for example when the lease is lost.

The order is part of the logic
------------------------------

A rule may assume that no earlier rule applies, and often does not repeat those checks.
A rule that fires without emitting anything, as many `wait_...` rules do, exists to
block the rules after it. Moving a rule can therefore cause split-brain or data loss
even though every rule still passes its own tests.
`tests/actors/election/test_rule_order.py` lists the pairs whose order matters for
safety, with the reasons. `regnal rules` prints the list, with the first paragraph of
each rule's docstring.

Until the settings, the DCS and the PostgreSQL status are all known, only the rules in
`RULES_BEFORE_INITIAL_STATE` are evaluated. They can stop PostgreSQL but never start it.

Journals store rule names, so the names cannot change. In them, "store" means the DCS,
"race" an election, and `take_writes` accepting writes. The invariants that the rules
cite by number are listed in docs/architecture.md.
"""

from collections.abc import Mapping

from regnal.actors.election import (
    bootstrap,
    crash_recovery,
    data_directory,
    dcs_data_loss,
    dcs_refresh,
    detachment,
    fencing,
    hung_postgres,
    leader_shutdown,
    lease,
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
from regnal.actors.election.lease_renewal import run_periodic_tasks
from regnal.actors.election.state import Election
from regnal.actors.election.update import update
from regnal.actors.election.update_upgrade import update_upgrade
from regnal.actors.foreign import rules as foreign
from regnal.actors.foreign.update import after_unknown_result
from regnal.actors.rule_list import (
    Rule,
    first_that_applies,
    log_texts_of,
    names_of,
)
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.availability import LoginChecked, ServerKilled, ServiceObserved
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    DisableWatchdog,
    FencingJudged,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    CrashCounted,
    FailoverHeld,
    FailoverReleased,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseCommand,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
)
from regnal.messages.postgres import (
    DatabaseInitialised,
    PostgresObserved,
    PostgresPromoted,
    PostgresStopped,
    PostmasterExited,
    ReplicationEnded,
    ShutdownCheckpointed,
)
from regnal.messages.probes import FailsafeAnswered, PeersProbed
from regnal.messages.requests import (
    FailsafePosted,
    ReinitializeWanted,
    RestartWanted,
)
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.takeover import (
    FirstStandbysChosen,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    PromiseFound,
    ReceiveAgain,
    ReceivingGoesOn,
    SendBeats,
    StandbysHeard,
    StopReceiving,
    TakeoverDue,
)
from regnal.messages.timers import TimerFired
from regnal.messages.upgrade import UpgradeStaged, UpgradeTaskEnded

STEP_DOWN_RULES: tuple[Rule[Election], ...] = (
    lease.step_down_when_the_lease_is_refused,
    lease.step_down_when_another_leads,
    lease.ask_the_members_before_stepping_down,
    lease.step_down_before_the_lease_ends,
    lease.step_down_without_a_lease,
    takeover.step_down_before_the_standbys_take_over,
    fencing.step_down_without_fencing,
    hung_postgres.replace_a_server_that_nobody_can_use,
    hung_postgres.let_another_lead_after_a_freeze,
)
"""Stop a primary that must no longer accept writes, or that hangs.

These rules prevent split-brain, so they take precedence over everything else.
"""

SHUTDOWN_AND_HANDOVER_RULES: tuple[Rule[Election], ...] = (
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
)
"""Shut the daemon down, and complete or undo a handover of the lease."""

OWNERSHIP_RULES: tuple[Rule[Election], ...] = (
    pause.wait_until_the_pause_is_applied,
    data_directory.end_a_server_that_lost_its_data,
    data_directory.stop_a_primary_of_another_cluster,
    data_directory.refuse_data_of_another_cluster,
    data_directory.refuse_to_guess_whether_data_take_writes,
    policy.stop_the_start_after_too_many_crashes,
    policy.give_the_lease_up_after_too_many_crashes,
    foreign.release_what_was_taken_to_let_it_go,
    foreign.give_up_the_lease_of_a_replaced_primary,
    lease.let_an_ended_lease_go,
    foreign.take_up_our_lease,
    foreign.ask_whether_another_has_led,
    foreign.let_go_of_a_key_that_is_no_right,
    foreign.retake_a_deleted_lease,
    term.acquire_the_lease_to_continue,
    term.release_a_lease_without_a_claim,
    term.check_for_a_later_term,
    term.claim_the_term_of_the_primary,
    pitr.stop_for_a_restore,
    pitr.leave_the_data_to_a_restore,
    pitr.wait_after_a_restore_of_another_system,
    standby_cluster.end_the_writes_of_a_standby_cluster,
)
"""Check that this member may use its data directory and a key that names it.

These rules also enforce the crash-loop limit, a point-in-time recovery and the change
to a standby cluster, before any later rule can promote or start PostgreSQL.
"""

UPGRADE_RULES: tuple[Rule[Election], ...] = (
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
)
"""Perform or undo a major version upgrade.

These rules precede all that promote or start PostgreSQL, so only one version can accept writes.
"""

PAUSE_RULES: tuple[Rule[Election], ...] = (
    foreign.take_the_free_lease_in_pause,
    pause.race_for_the_candidate_in_pause,
    pause.release_the_lease_in_pause,
)
"""During a pause, keep the lease with the actual primary or the requested candidate."""

PROMOTION_RULES: tuple[Rule[Election], ...] = (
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
    pause.promote_the_candidate_in_pause,
    fencing.wait_for_fencing_before_the_promotion,
    promotion.promote_with_the_lease,
    promotion.take_a_promotion_for_done,
    promotion.release_after_a_failed_promotion,
)
"""Promote a standby that holds the lease, or release the lease if that is unsafe.

The rules before `promote_with_the_lease` are its preconditions, in the order in which
they are established. A promotion during a pause waits neither for fencing nor for the
voters to detach.
"""

INTERRUPTION_RULES: tuple[Rule[Election], ...] = (
    replica.release_a_lease_that_found_us_waiting,
    switchover.make_way_for_a_request_while_starting,
    startup.make_way_after_a_long_start,
    crash_recovery.stop_a_slow_recovery,
    replica.reinitialize_this_member,
    replica.reject_a_restart_during_a_long_comparison,
)
"""Act without waiting for the PostgreSQL operation that is in progress."""

CANDIDACY_RULES: tuple[Rule[Election], ...] = (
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
)
"""Replace a lost leader, by early takeover or by election.

The reasons to wait for another member precede the rules that acquire the lease.
"""

WAITING_RULES: tuple[Rule[Election], ...] = (
    replica.wait_no_longer_for_a_leader_that_is_gone,
    replica.wait_for_the_supervisor,
    pause.report_a_replaced_primary_in_pause,
    pause.keep_hands_off_in_pause,
)
"""Hold back the later groups during a PostgreSQL operation or a pause."""

REQUEST_RULES: tuple[Rule[Election], ...] = (
    switchover.drop_a_stale_schedule,
    switchover.probe_before_the_switchover,
    switchover.wait_until_a_candidate_streams,
    switchover.begin_the_switchover,
    switchover.clear_a_request_that_is_done,
    replica.restart_this_member,
    startup.start_on_request,
)
"""Start a switchover or a restart that an administrator requested."""

BOOTSTRAP_RULES: tuple[Rule[Election], ...] = (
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
    data_directory.refuse_an_unusable_data_directory,
    data_directory.release_the_lease_of_a_lost_data_directory,
    bootstrap.wait_until_sync_omits_this_member,
    bootstrap.clone_this_member,
)
"""Bootstrap a new cluster, or deal with a missing or unusable data directory."""

START_RULES: tuple[Rule[Election], ...] = (
    dcs_refresh.read_the_store_before_a_start,
    dcs_refresh.wait_for_the_store_before_a_start,
    policy.wait_until_the_crash_is_counted,
    crash_recovery.release_the_lease_instead_of_recovering,
    fencing.want_fencing_before_the_start,
    standby_cluster.start_the_standby_leader,
    startup.wait_until_nobody_may_take_over,
    startup.start_the_primary_again,
    startup.release_the_lease_of_a_dead_primary,
    startup.stay_down_until_another_leads,
    startup.wait_for_the_promotion_of_the_successor,
    leader_shutdown.query_the_members_before_resuming,
    leader_shutdown.resume_as_primary_after_a_shutdown,
    startup.start_as_standby,
)
"""Restart a stopped primary, or else release the lease and start as a standby."""

STEADY_STATE_RULES: tuple[Rule[Election], ...] = (
    replica.let_replay_go_on,
    replica.follow_the_leader,
    replica.look_whether_we_stream,
    replica.compare_histories_of_a_standby_that_does_not_stream,
    standby_cluster.compare_histories_with_the_remote,
    replica.keep_leading,
    replica.ignore_a_replaced_leader,
    replica.keep_following,
)
"""Keep a standby replicating, or do nothing. The last rule always applies."""

RULES: tuple[Rule[Election], ...] = (
    *STEP_DOWN_RULES,
    *SHUTDOWN_AND_HANDOVER_RULES,
    *OWNERSHIP_RULES,
    *UPGRADE_RULES,
    *PAUSE_RULES,
    *PROMOTION_RULES,
    *INTERRUPTION_RULES,
    *CANDIDACY_RULES,
    *WAITING_RULES,
    *REQUEST_RULES,
    *BOOTSTRAP_RULES,
    *START_RULES,
    *STEADY_STATE_RULES,
)
"""All election rules, in order of precedence."""

AWAITING_INITIAL_STATE = "wait_to_be_informed"
"""Decision name recorded if no rule applies because the initial state is not yet known."""

LOG_TEXTS: Mapping[str, str] = {
    **log_texts_of(RULES),
    AWAITING_INITIAL_STATE: "waiting for the configuration, the DCS and PostgreSQL",
}
"""The log text of each decision, keyed by rule name."""

IDLE = names_of(
    replica.keep_leading,
    replica.ignore_a_replaced_leader,
    replica.keep_following,
    pause.report_a_replaced_primary_in_pause,
    pause.keep_hands_off_in_pause,
    pitr.leave_the_data_to_a_restore,
    pitr.wait_after_a_restore_of_another_system,
    upgrade.keep_obsolete_data_stopped,
    upgrade.wait_for_the_new_version_to_stop,
)
"""Names of the rules that decide that no action is needed."""

ROUTINE = IDLE | names_of(replica.look_whether_we_stream)
"""Names of the idle rules and of the rule that only polls the standby."""

UNEVENTFUL = ROUTINE | {
    AWAITING_INITIAL_STATE,
    *names_of(
        replica.wait_for_the_supervisor,
        race.wait_for_the_answers,
        detachment.wait_for_the_voters_to_detach,
        promotion.wait_for_the_last_record,
        promotion.wait_for_the_first_standbys,
        switchover.wait_until_a_candidate_streams,
        leader_shutdown.wait_for_the_successor_before_exiting,
        startup.wait_for_the_promotion_of_the_successor,
        upgrade.wait_for_the_outcome_of_the_upgrade,
    ),
}
"""Names of the rules that only idle or wait. Incident reports omit them."""


def handle(
    before: Election, current: Election, envelope: Envelope[Message]
) -> Step[Election]:
    """Update the state, fire the first rule that applies, then run the periodic tasks."""
    now = envelope.at
    updated = _expire_lease_request(update(before, current, envelope), now)
    updated = update_upgrade(before, updated, envelope.message)
    updated, refusals = replica.without_stale_reinitialize(updated, now)
    if updated.requests.schedule_at is not None and now >= updated.requests.schedule_at:
        updated = replace(
            updated, requests=replace(updated.requests, schedule_is_due=True)
        )
    if updated.race.poll_at is not None and now >= updated.race.poll_at:
        updated = replace(updated, race=replace(updated.race, poll_at=None))
    must_lead_by = _lease_deadline(updated, now)
    if must_lead_by != updated.lease.must_lead_by:
        updated = replace(
            updated, lease=replace(updated.lease, must_lead_by=must_lead_by)
        )
    rules = RULES if updated.has_initial_state else RULES_BEFORE_INITIAL_STATE
    step = first_that_applies(rules, updated, now)
    state, periodic = run_periodic_tasks(step.state, now)
    emitted = (*refusals, *step.emitted, *periodic)
    return Step(
        _set_response_deadline(state, emitted),
        emitted=emitted,
        rule=step.rule or AWAITING_INITIAL_STATE,
        facts=step.facts,
    )


def _set_response_deadline(state: Election, emitted: tuple[Message, ...]) -> Election:
    deadline = _response_deadline(state, emitted)
    if deadline == state.lease.answer_by:
        return state
    is_for_primary = deadline is not None and state.phase == "primary"
    return replace(
        state,
        lease=replace(state.lease, answer_by=deadline),
        foreign=replace(state.foreign, is_for_primary=is_for_primary),
    )


def _response_deadline(state: Election, emitted: tuple[Message, ...]) -> Instant | None:
    if state.lease.asking is None:
        return None
    for message in emitted:
        if isinstance(message, LeaseCommand):
            return message.deadline + RESPONSE_GRACE
    return state.lease.answer_by


def _expire_lease_request(state: Election, now: Instant) -> Election:
    """Stop waiting for a lease response that is overdue.

    Every command gets a response, but this actor may have failed to process it. The
    result is then unknown, and the actor must not wait forever.
    """
    if (
        state.lease.asking is None
        or state.lease.answer_by is None
        or now <= state.lease.answer_by
    ):
        return state
    renewing = state.lease.renewal_due or state.lease.asking == "renew"
    return replace(
        state,
        lease=replace(
            state.lease,
            asking=None,
            answer_by=None,
            renewal_due=renewing,
        ),
        foreign=after_unknown_result(state, state.lease.asking, now),
    )


RESPONSE_GRACE = 2.0
"""Seconds after a lease command's deadline during which its response is still expected."""


def _lease_deadline(state: Election, now: Instant) -> Instant | None:
    """Return the deadline by which a writable PostgreSQL without a lease must get one,
    or None.

    The first primary of a new cluster is exempt. It runs before the leader key exists,
    and no other member can be a primary then.
    """
    if state.settings is None or state.has_lease or not state.is_writable:
        return None
    if state.creation.initialize != "no" or state.busy == "bootstrap_cluster":
        return None
    if state.lease.must_lead_by is not None:
        return state.lease.must_lead_by
    return now + state.settings.retry_timeout


RULES_BEFORE_INITIAL_STATE: tuple[Rule[Election], ...] = (
    lease.step_down_before_the_lease_ends,
    lease.step_down_without_a_lease,
    takeover.step_down_before_the_standbys_take_over,
    switchover.leave_postgres_alone_when_paused,
    switchover.stop_postgres_for_the_shutdown,
    switchover.complete_the_shutdown,
)
"""The only rules evaluated until the settings, DCS and PostgreSQL status are all known."""


def initial(member: MemberName) -> Election:
    return Election(member=member)


ELECTION = ActorDefinition(
    name="election",
    handles=(
        ConfigurationApplied,
        ClusterObserved,
        StoreUnreachable,
        StoreAnswered,
        StoreWentBack,
        ClusterRecalled,
        KeyWritten,
        KeyRefused,
        KeyUnconfirmed,
        LeaderAcquired,
        LeaderRenewed,
        LeaderReleased,
        LeaderHandedOver,
        LeaseRefused,
        LeaseUnconfirmed,
        PostgresObserved,
        PostmasterExited,
        ReplicationEnded,
        ShutdownCheckpointed,
        PostgresStopped,
        PostgresPromoted,
        DatabaseInitialised,
        PhaseChanged,
        IntentFulfilled,
        IntentFailed,
        IntentRefused,
        PeersProbed,
        FailsafeAnswered,
        FailsafePosted,
        RestartWanted,
        ReinitializeWanted,
        ShutdownRequested,
        FencingJudged,
        WatchdogActivated,
        WatchdogFailed,
        DisableWatchdog,
        FailoverHeld,
        FailoverReleased,
        CrashCounted,
        LeadershipBarred,
        LeadershipAllowed,
        WriteSync,
        SendBeats,
        StandbysHeard,
        FirstStandbysChosen,
        StopReceiving,
        ReceivingGoesOn,
        ReceiveAgain,
        PromiseFound,
        TakeoverDue,
        ListenForLeader,
        LeaderFellSilent,
        LeaderEnded,
        LeaderHeardAgain,
        ServiceObserved,
        ServerKilled,
        LoginChecked,
        UpgradeStaged,
        UpgradeTaskEnded,
        TimerFired,
    ),
    state=Election,
    initial=initial,
    handle=handle,
)
