"""Former behaviors that treated unknown state as known, or waited indefinitely.

Each was observed on real servers. It is restored for one simulation run, and the
simulator must detect it in a matching fault scenario.
"""

import random
from dataclasses import dataclass
from typing import Any, Literal

from regnal.actors.election import (
    hung_postgres,
    lease,
    lease_renewal,
    update_cluster,
    wait_for_candidates,
)
from regnal.actors.foreign import rules as foreign
from regnal.messages.base import MemberName
from regnal.replay.fakes.command_results import build_failure
from regnal.replay.simulation import leadership_faults, operation_executor, postgres
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.faults import sort_faults
from regnal.replay.simulation.run import SETUP_TIME, RunSpec
from regnal.replay.simulation.stale_state_faults import (
    a_session_ends_too_early,
    a_voter_has_yet_to_replay,
    all_stop_in_a_pause,
    the_dcs_comes_back_empty,
    the_dcs_is_restored,
    the_dcs_link_is_slow,
    the_leader_hangs,
    the_successor_promotes_for_minutes,
    two_start_the_same_timeline,
)
from regnal.replay.simulation.targeted_faults import FaultScenario, shift_faults
from tests.mutations import term_mutants
from tests.mutations.mutant import WITHOUT_RECORD, Patch, without_rules
from tests.mutations.mutants import report_replayed_lsn_only
from tests.mutations.runs import NAMES

Mode = Literal["off", "on", "quorum"]

SETTINGS: dict[str, Any] = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}


@dataclass(frozen=True)
class OldBehavior:
    name: str
    """Short description of the faulty behavior of the daemon or the DCS."""

    patches: tuple[Patch, ...]
    scenario: FaultScenario
    modes: tuple[Mode, ...]
    breaks: Literal["safety", "liveness"] = "safety"
    first: int = 1
    """Number of the first run to try. Earlier runs are too mild to expose the behavior.
    """


def scenario_run(fault_combination: FaultScenario, mode: Mode, number: int) -> RunSpec:
    """Return run `number` of the scenario, counted from 1."""
    rng = random.Random(number)
    faults = shift_faults(SETUP_TIME + rng.uniform(0, 5), fault_combination(rng))
    settings = {**SETTINGS, "synchronous_mode": mode}
    return RunSpec(NAMES, number, sort_faults(faults), settings)


def _leader_key_ends_with_the_session(end_session: Any) -> Any:
    def ended(dcs: SimulatedDCS, member: MemberName) -> None:
        lock = dcs.keys.lock
        if lock is not None and lock.owner == member:
            dcs.change(dcs.keys._replace(lock=None))
        end_session(dcs, member)

    return ended


def _compare_timeline_ids_only(compare: Any) -> Any:
    """Treat timelines with the same ID as identical, regardless of their content."""

    def compared(server: Any, source: Any, **others: Any) -> Any:
        if source is not None and server.timeline == source.timeline:
            others["has_diverged"] = server.lsn > source.lsn
        return compare(server, source, **others)

    return compared


def _abort_on_timeout(promote: Any) -> Any:
    """Fail a promotion after `pg_ctl_timeout`, although WAL replay is still in
    progress.
    """

    def tried(operator: Any, envelope: Any, until: Any) -> None:
        command = envelope.message
        operator._schedule(
            command.timeout, lambda: operator._finish(envelope, build_failure(command))
        )
        promote(operator, envelope, until)

    return tried


def _trust_dcs_view(completed: Any) -> Any:
    return lambda memory, cluster: cluster


def _keep_the_key(tasks: Any) -> Any:
    return [one for one in tasks if one is not lease_renewal.release_expired_lease]


OLD_BEHAVIOURS: tuple[OldBehavior, ...] = (
    OldBehavior(
        "treat the replayed LSN of a standby as its end of WAL",
        (Patch(postgres, "build_status", report_replayed_lsn_only),),
        a_voter_has_yet_to_replay,
        ("off", "quorum"),
    ),
    OldBehavior(
        "ignore members whose PostgreSQL is still starting",
        (without_rules(wait_for_candidates.wait_for_members_that_may_have_more),),
        all_stop_in_a_pause,
        ("off",),
    ),
    OldBehavior(
        "delete the leader key when a session expires early",
        (Patch(SimulatedDCS, "end_session", _leader_key_ends_with_the_session),),
        a_session_ends_too_early,
        ("off",),
    ),
    OldBehavior(
        "trust a leader key restored from a backup",
        (
            without_rules(
                foreign.ask_whether_another_has_led,
                foreign.let_go_of_a_key_that_is_no_right,
            ),
            WITHOUT_RECORD,
        ),
        the_dcs_is_restored,
        ("off",),
        "liveness",
        first=8,
    ),
    OldBehavior(
        "trust a DCS that has lost its data",
        (Patch(update_cluster, "fill_lost_keys", _trust_dcs_view),),
        the_dcs_comes_back_empty,
        ("off",),
        "liveness",
    ),
    OldBehavior(
        "treat timelines with the same ID as identical",
        (
            Patch(
                operation_executor,
                "build_divergence_outcome",
                _compare_timeline_ids_only,
            ),
        ),
        two_start_the_same_timeline,
        ("off",),
        first=2,
    ),
    OldBehavior(
        "keep the leader key after stepping down while the DCS is reachable",
        (
            Patch(lease_renewal, "PERIODIC_TASKS", _keep_the_key),
            without_rules(
                lease.let_an_ended_lease_go, foreign.let_go_of_a_key_that_is_no_right
            ),
        ),
        the_dcs_link_is_slow,
        ("off",),
        "liveness",
    ),
    OldBehavior(
        "abort a promotion that is still replaying WAL",
        (
            Patch(
                operation_executor.SimulatedOperationExecutor,
                "_promote_after_replay",
                _abort_on_timeout,
            ),
        ),
        the_successor_promotes_for_minutes,
        ("off",),
        "liveness",
        first=5,
    ),
    OldBehavior(
        "keep an unresponsive primary",
        (without_rules(hung_postgres.replace_a_server_that_nobody_can_use),),
        the_leader_hangs,
        ("off",),
        "liveness",
    ),
    OldBehavior(
        "forget that a pause has disarmed the guard",
        term_mutants.IGNORE_PAUSE,
        leadership_faults.a_pause_ends_without_the_leaders_daemon,
        ("off",),
    ),
    OldBehavior(
        "forget a deleted sync key",
        term_mutants.FORGET_DELETED_SYNC,
        leadership_faults.the_sync_key_is_deleted_without_a_leader,
        ("on", "quorum"),
        first=3,
    ),
    OldBehavior(
        "assume that the leader has this member's lease",
        term_mutants.ASSUME_OWN_LEASE,
        leadership_faults.the_leases_differ,
        ("off",),
    ),
    OldBehavior(
        "apply the settings of a restored DCS",
        term_mutants.TRUST_RESTORED_RECORD,
        leadership_faults.a_restore_predates_a_setting,
        ("quorum",),
    ),
    OldBehavior(
        "let a replaced primary use a restored leader key",
        (WITHOUT_RECORD,),
        leadership_faults.a_restored_key_names_a_running_primary,
        ("quorum",),
    ),
    OldBehavior(
        "keep a claim that led to no promotion",
        term_mutants.KEEP_UNUSED_CLAIM,
        leadership_faults.the_successors_hook_fails,
        ("quorum",),
        "liveness",
    ),
)
