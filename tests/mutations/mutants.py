"""Mutants that each break one rule on which an invariant depends.

The name of a mutant describes the resulting behavior of the daemon.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from regnal.actors import member
from regnal.actors.election import bootstrap as election_bootstrap
from regnal.actors.election import dcs_refresh as election_dcs_refresh
from regnal.actors.election import detachment, promotion, ranking
from regnal.actors.election import lease as election_lease
from regnal.actors.election import race as election_race
from regnal.actors.election import replica as election_replica
from regnal.actors.election import startup as election_startup
from regnal.actors.election import switchover as election_switchover
from regnal.actors.election import update as election_update
from regnal.actors.election.state import Election
from regnal.actors.facts import Facts
from regnal.actors.postgres_supervisor import actor as postgres_supervisor
from regnal.actors.postgres_supervisor import engine as supervisor_engine
from regnal.actors.postgres_supervisor import update as supervisor_update
from regnal.actors.postgres_supervisor.state import Supervisor
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared import candidates, postmaster
from regnal.actors.sync_standby_manager import plan as sync_plan
from regnal.actors.sync_standby_manager import update as sync_update
from regnal.actors.sync_standby_manager.plan import SetValue, SyncSituation, Voters
from regnal.actors.watchdog import actor as watchdog
from regnal.actors.watchdog import state as watchdog_state
from regnal.actors.watchdog.state import Watchdog
from regnal.messages.base import Command, Instant, Message
from regnal.messages.cluster import KeyRefused, KeyWritten
from regnal.messages.fencing import ArmGuard
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
)
from regnal.messages.operations import BecomePrimary, FollowLeader
from regnal.messages.reasons import because
from tests.model_checker import postgres as model_postgres
from tests.model_checker.bounds import ModelBounds
from tests.mutations.mutant import (
    WITHOUT_RECORD,
    Mutant,
    Patch,
    always,
    with_rules,
    without_rules,
)

Rule = Callable[[Election, Instant], RuleResult[Election] | None]
ASYNCHRONOUS = ModelBounds(reorderings=0, writes=0, repairs=())
SYNCHRONOUS = ModelBounds(reorderings=0, repairs=(), synchronous_mode="on")
QUORUM = replace(
    SYNCHRONOUS, synchronous_mode="quorum", members=3, writes=0, symmetric=False
)
THAW: Any = ("thaw daemon",)
START: Any = ("start daemon",)


def _only(
    bounds: ModelBounds, *kinds: Any, faults: int = 1, **others: Any
) -> ModelBounds:
    return replace(bounds, kinds=kinds, faults=faults, **others)


def _instead(rule: Rule, other: Rule) -> Patch:
    """Replace `rule` with `other` in the election table."""

    return with_rules(lambda listed: (other if one is rule else one for one in listed))


def _property(where: Any, name: str, value: Callable[[Any], Any]) -> Patch:
    return Patch(where, name, lambda _: property(value))


def _rewrite_for_election(
    other: Callable[[Election, Message, Instant], Message],
) -> Patch:
    """Rewrite messages before the election actor receives them."""

    def transform(update: Any) -> Any:
        return lambda view, message, now: update(view, other(view, message, now), now)

    return Patch(election_update, "apply_lease_result", transform)


def _rewrite_for_all_actors(
    other: Callable[[Facts, Message, Instant], Message],
) -> tuple[Patch, ...]:
    """Rewrite messages before the shared facts and all actors receive them."""

    def wrap_facts(update: Any) -> Any:
        return lambda facts, message, now: update(
            facts, other(facts, message, now), now
        )

    def wrap_dispatch(original: Any) -> Any:
        def dispatch(actor: Any, state: Any, changes: Any, envelope: Any) -> Any:
            message = other(state, envelope.message, envelope.at)
            return original(actor, state, changes, replace(envelope, message=message))

        return dispatch

    return Patch(member, "update_facts", wrap_facts), Patch(
        member, "_run_actor", wrap_dispatch
    )


# Invariants 1 and 3: the leader lease.


def _promote_without_the_lease(
    view: Election, now: Instant
) -> RuleResult[Election] | None:
    """Promote as soon as the cluster has no leader."""
    if view.settings is None or not view.is_standby or view.leader is not None:
        return None
    if view.cluster is None or not view.cluster.is_initialized:
        return None
    return RuleResult(
        replace(view, busy="become_primary"),
        emitted=(BecomePrimary(reason=because("LEADER_CHANGED", leader=view.member)),),
    )


def _treat_rejection_as_acquired(
    facts: Facts, message: Message, now: Instant
) -> Message:
    """Report a rejected lease request as successful."""
    if isinstance(message, LeaseRefused) and message.action == "acquire":
        return LeaderAcquired(member=facts.member, valid_until=now + 20)
    return message


def _treat_timeout_as_renewed(
    view: Election, message: Message, now: Instant
) -> Message:
    if isinstance(message, LeaseUnconfirmed) and message.action == "renew":
        return LeaderRenewed(member=view.member, valid_until=now + 20)
    return message


def _count_lease_from_response(facts: Facts, message: Message, now: Instant) -> Message:
    """Count the lease from the arrival of the response."""
    if isinstance(message, LeaderAcquired | LeaderRenewed):
        return message.model_copy(update={"valid_until": now + 20})
    return message


def _start_again_without_the_lease(
    view: Election, now: Instant
) -> RuleResult[Election] | None:
    """Restart a crashed primary even if another member is the leader."""
    if (
        view.phase != "stopped"
        or view.busy is not None
        or not view.following.was_primary
    ):
        return None
    if view.settings is None or view.shutdown.asked:
        return None
    safe = replace(
        view,
        lease=replace(view.lease, until=now + 100, asking=None),
        fencing=replace(view.fencing, answer="stands"),
    )
    return election_startup.start_the_primary_again(safe, now)


def _release_before_the_stop(
    view: Election, now: Instant
) -> RuleResult[Election] | None:
    """Release the key at the start of a switchover, before PostgreSQL has stopped."""
    started = election_switchover.begin_the_switchover(view, now)
    if started is None or started.state.requests.switchover is None:
        return started
    assert view.settings is not None
    release = ReleaseLeader(
        member=view.member, last_lsn=None, deadline=now + view.settings.retry_timeout
    )
    return replace(started, emitted=(*started.emitted, release))


def _hand_over_before_the_stop(
    view: Election, now: Instant
) -> RuleResult[Election] | None:
    if view.requests.switchover is None or view.phase == "stopped":
        return election_switchover.hand_the_lease_over(view, now)
    return election_switchover.hand_the_lease_over(
        replace(view, shutdown_lsn=view.position), now
    )


def _without_deadline(emit: Any) -> Any:
    """Remove the deadline from the command to PostgreSQL."""

    def build_command(supervisor: Supervisor) -> Command:
        command: Command = emit(supervisor)
        return command.model_copy(update={"not_after": None})

    return build_command


def _rows_with(name: str, change: Callable[[Any], Any]) -> Patch:
    """Change the supervisor transitions whose action is named `name`."""

    def transform(table: Any) -> Any:
        return tuple(
            replace(row, emit=change(row.emit))
            if row.emit is not None and row.emit.__name__ == name
            else row
            for row in table
        )

    return Patch(supervisor_engine, "TRANSITIONS", transform)


def _rows_without(condition: str) -> Patch:
    def transform(table: Any) -> Any:
        return tuple(
            row for row in table if row.when is None or row.when.__name__ != condition
        )

    return Patch(supervisor_engine, "TRANSITIONS", transform)


# Invariant 2: the guard.


def _guard_without(rule: Any) -> Patch:
    def transform(table: Any) -> Any:
        return tuple(r for r in table if r is not rule)

    return Patch(watchdog, "RULES", transform)


def _arm_once(state: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    """Arm the guard once, and do not move its deadline on renewal."""
    return watchdog.arm_the_guard(state, now) if state.armed_until is None else None


def _arm_late(state: Watchdog, now: Instant) -> RuleResult[Watchdog] | None:
    armed = watchdog.arm_the_guard(state, now)
    if armed is None:
        return None
    emitted = tuple(
        ArmGuard(deadline=one.deadline + 10) if isinstance(one, ArmGuard) else one
        for one in armed.emitted
    )
    return replace(armed, emitted=emitted)


def _guard_instead(rule: Any, other: Any) -> Patch:
    def transform(table: Any) -> Any:
        return tuple(other if r is rule else r for r in table)

    return Patch(watchdog, "RULES", transform)


# Invariants 4 and 5: synchronous mode and divergence.


def _value_first(proposals: Any) -> Any:
    """Remove a standby from `synchronous_standby_names` before removing it from the
    key.
    """

    def proposed(situation: SyncSituation, key: Voters) -> Any:
        yield SetValue(situation.target, "choose_synchronous_standbys")
        yield from proposals(situation, key)

    return proposed


def _ignore_lag_limit(evaluate: Any) -> Any:
    def judged(peers: Any, cluster: Any, settings: Any, **others: Any) -> Any:
        without_limit = settings.model_copy(update={"maximum_lag_on_failover": 10**9})
        return evaluate(peers, cluster, without_limit, **others)

    return judged


def _follow_without_divergence_check(accept: Any) -> Any:
    def accepted(supervisor: Supervisor, intent: Any) -> Any:
        if isinstance(intent, FollowLeader):
            intent = intent.model_copy(update={"check_divergence": False})
        return accept(supervisor, intent)

    return accepted


def _treat_rejected_initialize_as_written(update: Any) -> Any:
    def updated(view: Election, message: Message, now: Instant) -> Election:
        if isinstance(message, KeyRefused) and message.key == "initialize":
            message = KeyWritten(key="initialize", revision=None)
        return update(view, message, now)  # type: ignore[no-any-return]

    return updated


def _assume_commits_wait(update: Any) -> Any:
    """Assume that commits wait as soon as sessions show the new setting."""

    def updated(manager: Any, outcome: Any, now: Instant) -> Any:
        altered = outcome.model_copy(update={"commits_wait": None})
        return update(manager, altered, now)

    return updated


def _trust_cached_sync_key(is_local: Any) -> Any:
    """Trust the cached `sync` key, although the watch may lag behind the last write."""

    def seen(view: Election) -> Any:
        claimed = replace(view.promotion, sync_is_claimed=True)
        return is_local(replace(view, promotion=claimed))

    return seen


def _no_recovery_is_due(update: Any) -> Any:
    def updated(supervisor: Any, checked: Any) -> Any:
        return update(supervisor, checked.model_copy(update={"recovery_is_due": False}))

    return updated


def report_replayed_lsn_only(status_of: Any) -> Any:
    """Make a standby that has not streamed since startup report only its replayed LSN."""

    def status(*arguments: Any) -> Any:
        nothing_more = {"disk_lsn": None, "disk_timeline": 0, "end_is_unknown": False}
        return status_of(*arguments).model_copy(update=nothing_more)

    return status


MUTANTS: tuple[Mutant, ...] = (
    Mutant(
        "promote without the lease",
        (
            _instead(
                election_race.acquire_as_the_best_candidate, _promote_without_the_lease
            ),
        ),
        _only(ASYNCHRONOUS, faults=0),
        initial_state="leaderless",
    ),
    Mutant(
        "treat a rejected lease request as granted",
        _rewrite_for_all_actors(_treat_rejection_as_acquired),
        _only(ASYNCHRONOUS, "late_request", members=3, symmetric=False),
        initial_state="leaderless",
    ),
    Mutant(
        "treat an unconfirmed renewal as successful",
        (_rewrite_for_election(_treat_timeout_as_renewed),),
        _only(ASYNCHRONOUS, "cut_from_store"),
    ),
    Mutant(
        "count the lease from the response",
        _rewrite_for_all_actors(_count_lease_from_response),
        _only(ASYNCHRONOUS, "late_request", "cut_from_store", faults=2),
    ),
    Mutant(
        "renew after the deadline and not step down",
        (without_rules(election_lease.step_down_before_the_lease_ends),),
        _only(ASYNCHRONOUS, "cut_from_store"),
    ),
    Mutant(
        "attribute a late exit report to the running postmaster",
        (
            always(postmaster.PostmasterPids, "is_stale_exit", False),
            # This rule would mask the mutant: during the DCS read, PostgreSQL is seen
            # running.
            without_rules(election_dcs_refresh.read_the_store_before_a_start),
        ),
        _only(
            ASYNCHRONOUS,
            "kill_postgres",
            "late_end",
            faults=2,
            admin_requests=1,
            request_kinds=("switchover",),
        ),
    ),
    Mutant(
        "start as primary after a crash without the lease",
        (
            _instead(
                election_startup.stay_down_until_another_leads,
                _start_again_without_the_lease,
            ),
            WITHOUT_RECORD,
        ),
        _only(ASYNCHRONOUS, "kill_host", repairs=START),
    ),
    Mutant(
        "release the key before PostgreSQL has stopped",
        (_instead(election_switchover.begin_the_switchover, _release_before_the_stop),),
        _only(
            ASYNCHRONOUS, "late_order", admin_requests=1, request_kinds=("switchover",)
        ),
    ),
    Mutant(
        "hand the key over before PostgreSQL has stopped",
        (
            _instead(
                election_switchover.hand_the_lease_over, _hand_over_before_the_stop
            ),
        ),
        _only(
            ASYNCHRONOUS, "late_order", admin_requests=1, request_kinds=("switchover",)
        ),
    ),
    Mutant(
        "start as primary after the command's deadline",
        (_rows_with("start_primary", _without_deadline),),
        _only(
            ASYNCHRONOUS,
            "kill_postgres",
            "freeze_daemon",
            faults=2,
            repairs=THAW,
            members=1,
        ),
    ),
    Mutant(
        "create the cluster although another does",
        (
            Patch(
                election_update,
                "_apply_key_result",
                _treat_rejected_initialize_as_written,
            ),
        ),
        _only(ASYNCHRONOUS, faults=0, reorderings=3),
        initial_state="empty",
    ),
    Mutant(
        "race for the lease while a primary is running",
        (without_rules(election_race.stand_back_for_a_running_primary),),
        _only(ASYNCHRONOUS, "delete_leader_key", "slow_watch", faults=2),
    ),
    Mutant(
        "never arm the guard",
        (_guard_without(watchdog.arm_the_guard),),
        _only(ASYNCHRONOUS, "freeze_daemon"),
    ),
    Mutant(
        "never move the guard's deadline",
        (_guard_instead(watchdog.arm_the_guard, _arm_once),),
        _only(ASYNCHRONOUS, faults=0),
    ),
    Mutant(
        "set the guard's deadline after the lease expires",
        (_guard_instead(watchdog.arm_the_guard, _arm_late),),
        _only(ASYNCHRONOUS, "freeze_daemon"),
    ),
    Mutant(
        "disarm the guard before PostgreSQL has stopped",
        (
            _property(
                watchdog_state.Watchdog, "is_read_only_or_stopped", lambda w: w.leaving
            ),
            Patch(
                watchdog_state.Watchdog,
                "needs_guard",
                lambda old: lambda self, now: not self.leaving and old(self, now),
            ),
        ),
        _only(ASYNCHRONOUS, "cut_from_store", "late_order", faults=2),
    ),
    Mutant(
        "forget the sync key in the race",
        (
            always(candidates, "_sync_allows", True),
            without_rules(promotion.claim_the_sync_key),
            always(promotion, "_is_claim_confirmed", True),
            WITHOUT_RECORD,
        ),
        _only(SYNCHRONOUS, "kill_host", members=3, writes=0, symmetric=False),
        initial_state="leaderless",
    ),
    Mutant(
        "lead without the votes",
        (
            always(election_race, "has_enough_votes", True),
            always(ranking, "has_enough_votes", True),
            always(detachment, "voters_have_detached", True),
        ),
        _only(QUORUM, "kill_host"),
        initial_state="uneven",
    ),
    Mutant(
        "promote without claiming the sync key",
        (
            without_rules(promotion.claim_the_sync_key),
            always(promotion, "_is_claim_confirmed", True),
            WITHOUT_RECORD,
        ),
        _only(SYNCHRONOUS, faults=0),
        initial_state="leaderless",
    ),
    Mutant(
        "drop a synchronous standby before updating the sync key",
        (
            always(sync_plan, "may_set_value", True),
            Patch(sync_plan, "_priority_mode_changes", _value_first),
        ),
        _only(SYNCHRONOUS, "kill_host"),
    ),
    Mutant(
        "name a standby in the key that has not caught up",
        (
            Patch(
                sync_plan,
                "_is_synchronous",
                lambda _: lambda situation, name: name in situation.streaming,
            ),
            always(sync_plan, "may_write_key", True),
            always(sync_plan, "is_safe", True),
        ),
        _only(SYNCHRONOUS, "late_stream", repairs=START),
        initial_state="alone",
    ),
    Mutant(
        "name a standby in the key though commits do not wait for it yet",
        (Patch(sync_update, "_apply_new_value", _assume_commits_wait),),
        _only(SYNCHRONOUS, faults=0, repairs=START),
        initial_state="alone",
    ),
    Mutant(
        "ignore the maximum lag",
        (Patch(ranking, "rank_candidates", _ignore_lag_limit),),
        _only(
            ASYNCHRONOUS,
            "late_stream",
            "kill_host",
            faults=2,
            writes=1,
            settings={"maximum_lag_on_failover": 50},
        ),
    ),
    Mutant(
        "follow without comparing timeline histories",
        (
            Patch(
                postgres_supervisor, "accept_intent", _follow_without_divergence_check
            ),
        ),
        _only(ASYNCHRONOUS, faults=0, repairs=START),
        initial_state="diverged",
    ),
    Mutant(
        "follow the leader with a diverged data directory",
        (_rows_without("diverged"), _rows_without("diverged_and_rewindable")),
        _only(ASYNCHRONOUS, faults=0, repairs=START),
        initial_state="diverged",
    ),
)

RARE: tuple[Mutant, ...] = (
    Mutant(
        "vote with what was replayed, not with what is on the disk",
        (Patch(model_postgres, "build_status", report_replayed_lsn_only),),
        _only(QUORUM, faults=0),
        initial_state="unread",
    ),
)
"""Mutants that need a combination of faults that the simulation runs do not contain."""

LIVENESS: tuple[Mutant, ...] = (
    Mutant(
        "never race for a free lease",
        (
            without_rules(
                election_race.acquire_as_the_best_candidate,
                election_race.acquire_as_the_next_candidate,
            ),
        ),
        _only(ASYNCHRONOUS, faults=0),
        initial_state="leaderless",
        recovers=True,
    ),
    Mutant(
        "never start a stopped standby",
        (without_rules(election_startup.start_as_standby),),
        _only(ASYNCHRONOUS, faults=0),
        initial_state="leaderless",
        recovers=True,
    ),
    Mutant(
        "never follow another leader",
        (
            without_rules(
                election_replica.follow_the_leader,
                election_replica.compare_histories_of_a_standby_that_does_not_stream,
            ),
        ),
        _only(ASYNCHRONOUS, faults=0, members=3),
        initial_state="leaderless",
        recovers=True,
    ),
    Mutant(
        "never rewind what has diverged",
        (_rows_without("diverged_and_rewindable"),),
        _only(ASYNCHRONOUS, faults=0),
        initial_state="diverged",
        recovers=True,
    ),
    Mutant(
        "wait for a comparison that only a crash recovery makes possible",
        (Patch(supervisor_update, "_apply_divergence_check", _no_recovery_is_due),),
        _only(ASYNCHRONOUS, faults=0, is_wal_end_readable=False),
        initial_state="diverged",
        recovers=True,
    ),
    Mutant(
        "never clone a member without data",
        (without_rules(election_bootstrap.clone_this_member),),
        _only(ASYNCHRONOUS, faults=0),
        initial_state="empty",
        recovers=True,
    ),
)
"""Mutants that prevent the cluster from converging."""

MASKED: tuple[Mutant, ...] = (
    Mutant(
        "promote after the command's deadline",
        (_rows_with("promote", _without_deadline),),
        _only(ASYNCHRONOUS, "freeze_daemon", repairs=THAW),
        initial_state="leaderless",
    ),
    Mutant(
        "trust the sync key cached in an earlier term",
        (Patch(promotion, "_is_sync_claim_confirmed", _trust_cached_sync_key),),
        _only(SYNCHRONOUS, "cut_from_store", repairs=("reach store",)),
    ),
)
"""Mutants that violate no invariant because a second safeguard masks them.

The guard stops the standby before its lease expires, and a member that becomes leader
again first queries the positions of the others. Their state spaces are explored
exhaustively.
"""
