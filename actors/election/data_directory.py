"""Rules for a data directory that belongs to another cluster, or is invalid, unreadable or missing."""

from regnal.actors.election.actions import demote, probe_members, release_lease
from regnal.actors.election.pitr import STOPPING_INTENTS, mismatch_from_restore
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.successors import has_enough_voters
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import rank_candidates
from regnal.actors.shared.foreign_data import explain_foreign_data
from regnal.actors.shared.standby_clusters import defines_standby_cluster
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.daemon import ExitDaemon
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    Phase,
    ReinitializeMember,
    StopForShutdown,
)
from regnal.messages.reasons import Reason, because

DATA_CREATING_INTENTS = ("bootstrap_cluster", "clone_member", "reinitialize_member")
"""Intents during which the data directory is incomplete and must not be evaluated."""

STOP_TIMEOUT: Seconds = 10.0
"""Time for the clean stop of another cluster's primary, and again for the immediate stop."""


@logged_as("stopping the primary before exiting, because {reason}")
def stop_a_primary_of_another_cluster(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stop a primary whose data belong to another cluster, before the daemon exits.

    It would otherwise accept writes without a daemon. A clean stop is tried first, because an
    immediate one empties the unlogged tables (BOOT-24).
    """
    reason, stop_by = _reason_to_exit(state), state.shutdown.stop_by
    if reason is None or not (state.is_writable or state.busy in STOPPING_INTENTS):
        return None
    facts = {"reason": reason}
    waiting = replace(
        state, shutdown=replace(state.shutdown, stop_by=now + STOP_TIMEOUT)
    )
    if stop_by is None and state.busy in STOPPING_INTENTS:
        return RuleResult(waiting, facts=facts)
    if stop_by is None:
        return RuleResult(
            replace(waiting, busy="stop_for_shutdown"),
            emitted=(StopForShutdown(reason=reason),),
            facts=facts,
        )
    if now < stop_by:
        return RuleResult(state, facts=facts)
    if state.stepping_down:
        return None
    return demote(waiting, "immediate", reason, facts)


@logged_as("exiting, because the data directory belongs to another cluster")
def refuse_data_of_another_cluster(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Exit the daemon if the data directory belongs to another cluster.

    During a pause, the mismatch only causes a warning (BOOT-24).
    """
    reason = _reason_to_exit(state)
    if reason is None:
        return None
    alert = f"system ID mismatch, node {state.member} belongs to a different cluster"
    return RuleResult(
        state,
        emitted=(ExitDaemon(status=1, message=f"{alert}: {reason}"),),
        facts={"reason": reason},
    )


def _reason_to_exit(state: Informed) -> Reason | None:
    reason = explain_foreign_data(state, state.upgrade.record)
    if reason is None or state.paused or state.busy in DATA_CREATING_INTENTS:
        return None
    return reason if mismatch_from_restore(state) is None else None


@logged_as(
    "exiting, because it is unknown whether the existing data belong to a standby cluster"
)
def refuse_to_guess_whether_data_take_writes(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Exit the daemon if it is unclear whether existing data belongs in a standby
    cluster.

    This applies if the DCS is empty, `bootstrap.dcs` defines a standby cluster, and the
    data comes from an ordinary cluster. As a standby, a rewind could discard the only
    copy of the data. As a primary, it could cause split-brain. Only an administrator
    can decide (SBY-05).
    """
    cluster, settings, creation = state.cluster, state.settings, state.creation
    if settings.paused or state.shutdown.asked:
        return None
    if cluster.initialize is not None or cluster.leader or creation.seen_initialized:
        return None
    if creation.initialize != "no" or state.phase not in PHASES_WITH_DATA:
        return None
    if settings.is_standby_cluster or cluster.config is not None:
        return None
    if not defines_standby_cluster(settings.bootstrap_config):
        return None
    reason = because("STANDBY_OR_PRIMARY")
    return RuleResult(
        state,
        emitted=(ExitDaemon(status=1, message=str(reason)),),
        facts={"reason": reason},
    )


PHASES_WITH_DATA: tuple[Phase, ...] = ("stopped", "primary", "standby")


@logged_as("not starting postgres because {reason}")
def refuse_an_unusable_data_directory(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Do not start PostgreSQL on a data directory that is neither empty nor valid.

    If the cluster exists, the daemon keeps running so that an administrator can request
    a reinitialization. Otherwise the daemon exits (BOOT-22).
    """
    cluster, postgres = state.cluster, state.postgres
    if postgres.data_directory != "invalid":
        return None
    if postgres.is_half_rewound and cluster.is_initialized:
        return None  # it is cloned again automatically
    reason = because("DATA_DIRECTORY_INVALID", directory="the data directory")
    is_new = cluster.initialize is None and cluster.leader is None
    if is_new and not state.creation.seen_initialized:
        return RuleResult(
            state,
            emitted=(ExitDaemon(status=1, message=str(reason)),),
            facts={"reason": reason},
        )
    if state.failed.reason == reason or state.has_lease:
        return None
    return RuleResult(
        replace(state, failed=replace(state.failed, reason=reason)),
        facts={"reason": reason},
    )


@logged_as("stopping PostgreSQL, because its data directory was removed")
def end_a_server_that_lost_its_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stop a running PostgreSQL whose data directory was removed.

    A standby is also reinitialized. Otherwise the server would run for up to a minute,
    fail on every new file, and block a failover (BOOT-33).
    """
    if state.busy is not None or state.paused or state.shutdown.asked:
        return None
    if state.phase not in ("primary", "standby") or not state.data_is_missing:
        return None
    if state.postgres.process == "absent":
        return None  # the observation predates the start
    reason = because("DATA_DIRECTORY_GONE")
    if state.phase == "primary":
        return demote(state, "immediate", reason, {})
    source = state.clone_source
    if source is None or state.has_lease:
        return None
    return RuleResult(
        replace(
            state,
            busy="reinitialize_member",
            following=replace(state.following, upstream=source),
        ),
        emitted=(
            ReinitializeMember(source=source, force=False, request=None, reason=reason),
        ),
    )


@logged_as(
    "querying the other members, because the primary cannot read its data directory"
)
def probe_before_replacing_the_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Query the other members before a primary that cannot read its data is stopped.

    Their keys may be outdated, and they may have the same fault.
    """
    if not _should_make_way(state, now) or state.race.probing:
        return None
    return None if _are_peers_current(state, now) else probe_members(state)


@logged_as(
    "stopping the primary, which cannot read its data directory, so that another member can replace it"
)
def replace_a_primary_that_cannot_read_its_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stop a primary that cannot read its data directory, if another member can replace it.

    Such a server refuses every new session, and cannot write a shutdown checkpoint. Its open
    sessions may still work, and it could not be started again. It therefore keeps running unless a
    successor has responded (BOOT-35).
    """
    if not _should_make_way(state, now) or not _are_peers_current(state, now):
        return None
    successors = _responding_successors(state)
    if not successors:
        return None
    ending = replace(state, service=replace(state.service, replaced="ending"))
    reason = because("DATA_DIRECTORY_UNREADABLE")
    return demote(ending, "immediate", reason, {"successors": successors})


def _should_make_way(state: Informed, now: Instant) -> bool:
    """Return True if the primary is due to be replaced, and a failover could follow."""
    if state.service.replace_at is None or now < state.service.replace_at:
        return False
    if state.phase != "primary" or state.busy is not None or state.shutdown.asked:
        return False
    if state.paused or state.store_lost_at is not None or not state.lease_is_safe(now):
        return False
    is_held = state.policy.hold is not None and now < state.policy.hold.until
    return not is_held and any(not one.refuses_clients for one in state.candidates)


def _are_peers_current(state: Informed, now: Instant) -> bool:
    assert state.service.replace_at is not None
    is_later = state.race.peers_at >= state.service.replace_at
    return is_later and state.peers_are_fresh(now)


def _responding_successors(state: Informed) -> list[MemberName]:
    """Return the members that could win an election, and would then serve clients."""
    if not has_enough_voters(state):
        return []
    minimum_lsn = (state.last_lsn or 0) - state.settings.maximum_lag_on_failover
    listed = {one.name for one in state.candidates}
    usable = tuple(
        peer
        for peer in state.race.peers
        if peer.name in listed
        and peer.state == "running"
        and not (peer.refuses_clients or peer.disk_full)
        and (peer.position or 0) >= minimum_lsn
    )
    ranked = rank_candidates(
        usable, state.cluster, state.settings, requested=None, allow_asynchronous=False
    )
    return [one.member for one in ranked if one.may_lead]


@logged_as("releasing the lease, because the data directory is missing or unreadable")
def release_the_lease_of_a_lost_data_directory(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease if the data directory is missing or unreadable.

    See BOOT-33, BOOT-34 and P-ELEC-21.
    """
    unreadable = state.postgres.data_directory == "unreadable"
    gone = state.phase == "absent" and state.postgres.data_directory != "valid"
    if not gone and not (unreadable and state.phase == "stopped"):
        return None
    if not state.has_lease or state.lease.asking:
        return None
    if state.creation.initialize != "no":
        return None
    return release_lease(state, now)
