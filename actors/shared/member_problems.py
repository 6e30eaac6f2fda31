"""Derive from the member's status the problems that it reports to administrators."""

from regnal.actors.shared.foreign_data import explain_foreign_data
from regnal.actors.shared.member_status import MemberStatus
from regnal.actors.shared.pitr import explain_system_mismatch, parse_restore
from regnal.actors.shared.replay_progress import replay_obstacle
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.shared.upgrade import (
    explain_obsolete_data,
    parse_upgrade,
    standby_wait,
    stops_the_leader,
)
from regnal.messages.availability import (
    hang_reason,
)
from regnal.messages.operations import (
    Phase,
)
from regnal.messages.reasons import (
    NO_LEADER_REMEDIES,
    Reason,
    because,
)

_STABLE: tuple[Phase, ...] = ("absent", "stopped", "primary", "standby")


def find_problem(own: MemberStatus) -> Reason | None:
    """Return the problem that an administrator should know about, or None if there
    is none.
    """
    if own.full_disk is not None:
        return because("DISK_FULL", directory=own.full_disk)
    if own.clients_miss is not None:
        return hang_reason(own.clients_miss)
    recorded = own.service.obstructed
    if recorded and recorded.obstacle == "hang":
        # Other members take `CLIENTS_WAIT` for a failure, which needs longer proof.
        what = "commits" if recorded.state == "stalled" else "new connections"
        return because("CLIENTS_DELAYED", what=what)
    if recorded and recorded.state == "refusing":
        return recorded.reason
    login_failure = own.login_failure
    is_monitored = own.postgres is not None and own.postgres.is_accepting
    if login_failure and (own.refuses_every_client or not is_monitored):
        return login_failure
    if own.checks and own.checks.wraparound and own.phase == "primary":
        return own.checks.wraparound
    if (mismatch := _system_mismatch(own)) is not None:
        return mismatch
    if (obsolete := obsolete_data_problem(own)) is not None:
        # The replacement of the data may have failed.
        return own.failure or obsolete
    if own.standing == "forked" and own.phase in _STABLE:
        return own.replaced_leader
    # A command in a stable phase, such as a checkpoint, delays nothing.
    if own.slow_operation is not None and own.phase not in _STABLE:
        return own.delay or own.reload_problem or own.slow_operation
    if own.stands_aside and own.promotion_failure and not own.failure:
        return because("PROMOTION_GIVEN_UP", error=str(own.promotion_failure))
    # The failure that made this member yield is more useful than the fact that it
    # did.
    if own.unfit is not None and not (own.stands_aside and own.failure):
        return own.unfit
    if (held_up := own.reinitialize_delay or own.delay or own.failure) is not None:
        return held_up
    if (replaced := own.replaced_leader) is not None:
        return replaced
    if own.upstream_refusal is not None and not _is_leader_stopped_by_upgrade(own):
        return own.upstream_refusal
    if own.refused_names is not None:
        return because("STANDBY_NAMES_NOT_SET", error=own.refused_names.error)
    if (commits := _commit_problem(own)) is not None:
        return commits
    if own.obstacle == "no_response":
        return login_failure or because("PROBE_UNANSWERED")
    is_unreadable = own.postgres and own.postgres.data_directory == "unreadable"
    if is_unreadable and own.phase in ("absent", "stopped"):
        return because("DATA_DIRECTORY_UNREADABLE")
    if own.phase == "absent" and _has_invalid_data(own):
        return because("DATA_DIRECTORY_INVALID", directory="the data directory")
    return (
        _archive_problem(own)
        or _missing_slot(own)
        or own.reload_problem
        or login_failure
        or (recorded.reason if recorded else None)
        or own.dcs_rejection
        or _takeover_obstacle(own)
    )


def describe_problem(own: MemberStatus) -> str | None:
    """Return the description of the problem that `find_problem` returns."""
    problem = find_problem(own)
    if problem is None:
        return None
    if problem is not own.unfit:
        return str(problem)
    why = "; ".join(filter(None, (str(problem), NO_LEADER_REMEDIES.get(problem.code))))
    return f"cannot become the leader: {why}"


def obsolete_data_problem(own: MemberStatus) -> Reason | None:
    """Return why the stopped server's data must not run, or why replacing them failed."""
    if own.cluster is None or own.postgres is None or own.phase != "stopped":
        return None
    reason = explain_obsolete_data(
        parse_upgrade(own.cluster.config),
        own.cluster,
        own.member,
        own.postgres.system_identifier,
    )
    if reason is None or reason.code == "UPGRADE_HELD_BACK":
        return reason
    return own.failure or reason


def backup_problem(own: MemberStatus) -> Reason | None:
    """Return the problem with the backups, or None if there is none or the status
    is unknown.
    """
    if own.backups is None or own.settings is None:
        return None
    return own.backups.problem(own.settings.backup_max_age)


def takeover_blocker(own: MemberStatus) -> str | None:
    """Return why an early takeover is impossible although `takeover_after` is set.

    Return None if it is possible, is not configured, or has not been evaluated yet.
    """
    settings = own.settings
    if settings is None or not own.has_lease or own.server != "primary":
        return None
    if settings.no_takeover is not None:
        return settings.no_takeover
    if settings.takeover_after is None or own.lease_decides is None:
        return None
    return str(own.lease_decides)


def failover_blocker(own: MemberStatus) -> Reason | None:
    """Return what, apart from its tags, forbids this standby to replace a lost leader.

    Return None if nothing does, or if the member is not a standby.
    """
    if own.server != "standby":
        return None
    if own.barred:
        return because("CANDIDATE_BARRED", member=own.member)
    # The amount is omitted, because each change of the text is published at once.
    lag = because("CANDIDATE_LAGS_TOO_FAR") if own.lags_too_far else None
    return own.fencing_failure or own.hold or lag


def _takeover_obstacle(own: MemberStatus) -> Reason | None:
    """Return what holds up the replay of a synchronous standby that may not take over."""
    settings, found = own.settings, own.postgres
    sync = own.cluster.sync if own.cluster else None
    if settings is None or found is None or sync is None or not found.is_standby:
        return None
    if settings.takeover_after is None:
        return None
    if sync.takeover_state is not None or not sync.lists(own.member):
        return None
    return replay_obstacle(found, is_stalled=own.is_replay_stalled)


def _system_mismatch(own: MemberStatus) -> Reason | None:
    if own.cluster is None or own.postgres is None or own.phase != "stopped":
        return None
    return explain_system_mismatch(
        parse_restore(own.cluster.config),
        own.postgres.system_identifier,
        own.cluster.initialize,
    ) or explain_foreign_data(own, parse_upgrade(own.cluster.config))


def _is_leader_stopped_by_upgrade(own: MemberStatus) -> bool:
    cluster = own.cluster
    return cluster is not None and stops_the_leader(parse_upgrade(cluster.config))


def _missing_slot(own: MemberStatus) -> Reason | None:
    """Return the reason why the primary lacks the slot that a member needs for streaming."""
    refused, found = own.refused_slot, own.postgres
    if refused is None or found is None or own.cluster is None:
        return None
    if not found.is_primary or any(s.name == refused.name for s in found.slots):
        return None
    for member in own.cluster.members:
        if slot_name(member.name) == refused.name and not member.replication_state:
            return because("SLOT_NOT_CREATED", member=member.name, error=refused.error)
    return None


def _archive_problem(own: MemberStatus) -> Reason | None:
    """Return the known problem that prevents restoring the primary's latest data,
    or None.

    Only the primary reports this, to avoid duplicates.
    """
    found = own.postgres
    if found is None or not found.is_primary:
        return None
    upgrade = parse_upgrade(own.cluster.config) if own.cluster else None
    if upgrade is not None and "archive" in upgrade.pending_tasks:
        return None  # the archive is being prepared for this version
    if found.unarchived:
        return because("ARCHIVING_FAILS", file=found.unarchived)
    return backup_problem(own)


def _commit_problem(own: MemberStatus) -> Reason | None:
    """Return why commits wait for standbys, or lack one after an upgrade (UPG-11)."""
    found, cluster, recorded = own.postgres, own.cluster, own.service.obstructed
    wait = None
    if own.phase == "primary" and own.is_synchronous and found and cluster:
        wait = standby_wait(parse_upgrade(cluster.config), own.member, found)
    if recorded is None or recorded.obstacle != "standbys":
        is_alone = wait and found and found.synchronous_standby_names == ""
        return because("UPGRADE_COMMITS_ALONE") if is_alone else None
    if recorded.standbys:
        return recorded.reason
    if own.settings is not None and own.settings.synchronous_mode_strict:
        return because("COMMITS_WAIT")
    if wait:
        return because("UPGRADE_COMMITS_WAIT", seconds=round(wait))
    return recorded.reason


def _has_invalid_data(own: MemberStatus) -> bool:
    """Return True if the data directory is invalid and needs an administrator.

    A data directory left by an interrupted rewind is cloned again automatically.
    """
    found = own.postgres
    return (
        found is not None
        and found.data_directory == "invalid"
        and not found.is_half_rewound
    )
