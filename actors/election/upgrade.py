"""Rules that stop and replace PostgreSQL's data during a major version upgrade.

The old version is authoritative until the leader commits the upgrade in the DCS
(`upgrade_record.py`). From then on, old data are obsolete: they never run again, unless the
upgrade is undone, which makes the new data obsolete instead.
"""

from regnal.actors.election.actions import release_lease
from regnal.actors.election.lease import drop_expired_lease
from regnal.actors.election.pitr import STOPPING_INTENTS, has_postmaster
from regnal.actors.election.replica import begin_reinitialize, reinitialize_this_member
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.substates import UpgradeState
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.upstreams import upstream_from
from regnal.messages.base import Instant
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

UPGRADE_INTENTS = ("upgrade_primary", "upgrade_member")


def may_begin_upgrade(state: Informed, now: Instant) -> bool:
    """Return True if a requested upgrade names this member, which is a healthy leader."""
    record, postgres = state.upgrade.record, state.postgres
    if record is None or record.step != "switching" or record.leader != state.member:
        return False
    if state.upgrade.attempt == record.began or state.paused or state.shutdown.asked:
        return False
    if state.phase != "primary" or not state.lease_is_safe(now):
        return False
    if state.requests.switchover is not None or state.stepping_down:
        return False
    return postgres.system_identifier == record.old_system


@logged_as("upgrading postgres to a new major version")
def begin_the_upgrade(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Stop the primary and run pg_upgrade on request, keeping the lease (UPG-01)."""
    record = state.upgrade.record
    if record is None or state.busy is not None or not may_begin_upgrade(state, now):
        return None
    return RuleResult(
        replace(
            state,
            busy="upgrade_primary",
            upgrade=UpgradeState(record=record, attempt=record.began),
        ),
        emitted=(
            UpgradePrimary(
                new_version=record.new_version,
                above=record.timeline,
                expected=record.expected,
                held=record.held,
                reason=because("UPGRADE", version=record.new_version),
            ),
        ),
        facts={"by": record.by, "held": record.held},
    )


@logged_as("interrupting the upgrade, because it can no longer be committed")
def interrupt_an_abandoned_upgrade(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Interrupt pg_upgrade if the upgrade can no longer be committed (UPG-03)."""
    record = state.upgrade.record
    if state.busy != "upgrade_primary" or state.phase != "upgrading":
        return None
    if record and (record.step, record.began) == ("switching", state.upgrade.attempt):
        return None
    return RuleResult(
        replace(state, busy="stop_for_shutdown"),
        emitted=(StopForShutdown(reason=because("UPGRADE_ABANDONED")),),
    )


@logged_as("giving up the lease, which could not be renewed during the upgrade")
def drop_an_expiring_lease_during_an_upgrade(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Drop a lease that cannot be renewed while an upgrade keeps PostgreSQL stopped.

    This member would otherwise still report the role of a primary, and no other member
    could be elected (UPG-03).
    """
    record, lease = state.upgrade.record, state.lease
    if record is None or not record.is_active or state.phase != "stopped":
        return None
    if not state.has_lease or state.lease_is_safe(now) or lease.handed_to is not None:
        return None
    if state.paused or (lease.asking and state.store_lost_at is None):
        return None
    return RuleResult(drop_expired_lease(state))


@logged_as("waiting for the major version upgrade")
def wait_for_the_outcome_of_the_upgrade(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Neither start nor promote PostgreSQL while an upgrade could still be committed.

    A start would change the files that the upgraded data share with the old data. Commits
    after a promotion would be missing from the upgraded data (UPG-02).
    """
    record = state.upgrade.record
    if state.busy in UPGRADE_INTENTS:
        return RuleResult(state)
    if record is None or record.step != "switching":
        return None
    is_involved = state.has_lease or record.leader == state.member
    return RuleResult(state) if is_involved else None


@logged_as("stopping postgres because {reason}")
def stop_a_server_with_obsolete_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stop PostgreSQL if an upgrade or its undo has made its data obsolete (UPG-04).

    For an undo the leader stops first, so that it can resume without losing commits if the
    undo is canceled.
    """
    reason, record = state.obsolete_data, state.upgrade.record
    if reason is None or record is None or state.paused:
        return None
    if state.busy is None and not has_postmaster(state):
        return None
    if state.busy in (*STOPPING_INTENTS, "reinitialize_member"):
        return None
    if record.step == "undoing" and state.leader not in (
        None,
        state.member,
        record.held,
    ):
        return None
    is_linked = record.step == "upgraded" and record.held != state.member
    return RuleResult(
        replace(state, busy="stop_for_shutdown"),
        emitted=(
            StopForShutdown(
                reason=reason, replay_until=record.end_lsn if is_linked else None
            ),
        ),
        facts={"reason": reason, "phase": state.phase},
    )


@logged_as("installing the upgraded data")
def install_the_upgraded_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Replace obsolete data with the result of pg_upgrade, without copying tables.

    The member that ran pg_upgrade has that result. A standby fetches the new catalogs from
    the leader (UPG-05).
    """
    record = state.upgrade.record
    if record is None or record.step != "upgraded" or not _may_replace(state, now):
        return None
    source = None if record.leader == state.member else _running_leader(state)
    if state.upgrade.needs_clone or (source is None and record.leader != state.member):
        return None
    assert record.new_system is not None
    return RuleResult(
        replace(state, busy="upgrade_member"),
        emitted=(
            UpgradeMember(
                system_identifier=record.new_system,
                source=source,
                reason=because("UPGRADE", version=record.new_version),
            ),
        ),
        facts={"source": source},
    )


@logged_as(
    "releasing the lease, because an upgrade or its undo has made the local data obsolete"
)
def release_the_lease_with_obsolete_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease of a stopped server whose data are obsolete (UPG-04).

    An undo needs the lease for the held-back member, also from a leader that has not yet
    installed the upgraded data (UPG-07).
    """
    reason, record = state.obsolete_data, state.upgrade.record
    if record is not None and record.step == "undoing" and record.held != state.member:
        reason = reason or because("UPGRADE_UNDO", held=record.held)
    if reason is None or has_postmaster(state) or state.busy is not None:
        return None
    if not state.has_lease or state.lease.asking:
        return None
    return release_lease(state, now, {"reason": reason})


@logged_as("cloning this member again because {reason}")
def clone_over_obsolete_data(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Clone this member if its data are obsolete and cannot be upgraded in place.

    The data are deleted only once the cluster has a running primary, and the clone check has
    shown that its system identifier is the right one (UPG-06).
    """
    reason = state.obsolete_data
    if reason is None or not _may_replace(state, now) or _running_leader(state) is None:
        return None
    source = state.clone_source
    if source is None:
        return None
    begun = begin_reinitialize(state, source, reason)
    return replace(begun, facts={"reason": reason, **begun.facts})


@logged_as("not starting postgres because {reason}")
def keep_obsolete_data_stopped(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Keep a member with obsolete data from being started, promoted or rewound (UPG-04)."""
    reason = state.obsolete_data
    if reason is None:
        return None
    if _running_leader(state) and reinitialize_this_member(state, now) is not None:
        return None
    return RuleResult(state, facts={"reason": reason})


@logged_as("not starting postgres because {reason}")
def wait_for_the_new_version_to_stop(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During an undo, start only the member that was held back, after all others stopped.

    It would otherwise follow a server of the new version, and count as diverged (UPG-07). A
    member that has missed the commit is still running, and is stopped for the same reason.
    """
    record, cluster = state.upgrade.record, state.cluster
    if record is None or record.step != "undoing":
        return None
    others = [one for one in cluster.members if one.name != state.member]
    has_other_leader = state.leader not in (None, state.member)
    is_alone = not has_other_leader and not any(one.is_running for one in others)
    reason = because("UPGRADE_UNDO", held=record.held)
    is_active = has_postmaster(state) or state.busy is not None
    if record.held == state.member and (
        is_alone or (is_active and not has_other_leader)
    ):
        return None
    if is_active and state.busy not in STOPPING_INTENTS and not state.paused:
        return RuleResult(
            replace(state, busy="stop_for_shutdown"),
            emitted=(StopForShutdown(reason=reason),),
            facts={"reason": reason},
        )
    return RuleResult(state, facts={"reason": reason})


def _may_replace(state: Informed, now: Instant) -> bool:
    """Return True if the data are obsolete and not held back, and PostgreSQL is stopped."""
    reason = state.obsolete_data
    if reason is None or reason.code == "UPGRADE_HELD_BACK" or state.paused:
        return False
    if (
        state.phase not in ("stopped", "absent")
        or state.busy is not None
        or state.shutdown.asked
    ):
        return False
    return now >= state.failed.retry_at


def _running_leader(state: Informed) -> Upstream | None:
    """Return the leader if it is another member that runs a primary with the current data."""
    record, cluster = state.upgrade.record, state.cluster
    if record is None:
        return None
    if record.step == "undoing" or cluster.initialize != record.system:
        return None
    leader = cluster.leader_member
    if leader is None or leader.name == state.member:
        return None
    if leader.role != "primary" or not leader.is_running:
        return None
    return upstream_from(leader, state.settings, is_leader=True)
