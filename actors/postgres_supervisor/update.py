"""Update the supervisor's state from received messages. This module makes no decisions."""

from regnal.actors.postgres_supervisor.state import (
    LONG_CHECKPOINT,
    Supervisor,
    has_bootstrap_failed,
    leader_beyond_upstream,
)
from regnal.actors.shared.divergence import lineage_of
from regnal.messages.base import Message
from regnal.messages.frozen import replace
from regnal.messages.postgres import (
    CheckpointDone,
    CloneChecked,
    CrashRecovered,
    CustomBootstrapProgressed,
    DatabaseInitialised,
    DataDirectoryRemoved,
    DivergenceChecked,
    OperationFailed,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PostmasterExited,
    PrePromoteEnded,
    UpstreamFollowed,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import UpgradeInstalled

FAILED_STATES = {
    "initialise_database": "initdb failed",
    "start_postgres": "start failed",
    "restart_postgres": "restart failed",
    "stop_postgres": "stop failed",
}
"""The member state to publish after a command fails, by command kind."""

CUSTOM_BOOTSTRAP_STATES = {
    "running": "running custom bootstrap script",
    "starting": "starting after custom bootstrap",
}
"""The member state to publish during a custom bootstrap method, by stage."""

IMPOSSIBLE_REWIND_CODES = (
    "REWIND_IMPOSSIBLE",
    "REWIND_LACKS_WAL",
    "REWIND_SAW_NOTHING",
    "BACKUP_LABEL",
)
"""Reason codes that prove a rewind impossible. After any other failure it is retried."""


def update(before: Supervisor, supervisor: Supervisor, message: Message) -> Supervisor:
    """Return the supervisor's state updated for `message`, before any decision."""
    if before.postmaster.is_stale_exit(message):
        return supervisor
    match message:
        case PostgresObserved(status=status):
            return _apply_status(supervisor, status)
        case PostmasterExited(control=control):
            state = "stopped" if supervisor.state == "running" else supervisor.state
            return replace(supervisor, running=False, control=control, state=state)
        case CustomBootstrapProgressed(stage=stage):
            if supervisor.phase != "bootstrapping":
                return supervisor
            return replace(supervisor, state=CUSTOM_BOOTSTRAP_STATES[stage])
        case DatabaseInitialised():
            return replace(supervisor, running=True, role="primary", data="valid")
        case PostgresStarted(role=role):
            return replace(
                supervisor,
                running=True,
                role=role,
                control=None,
                recovered=False,
                data="valid",
                state="running" if supervisor.starts_detached else supervisor.state,
            )
        case PostgresStopped(control=control):
            state = supervisor.state if has_bootstrap_failed(supervisor) else "stopped"
            return replace(
                supervisor,
                running=False,
                control=control,
                state=state,
                clone_checked=False,
            )
        case PostgresPromoted():
            # The server may have been restarted during the promotion.
            return replace(supervisor, running=True, role="primary", control=None)
        case PrePromoteEnded(exit_status=status):
            return replace(
                supervisor,
                pre_promote_passed=status == 0,
                failure=because("PRE_PROMOTE_REFUSED", status=status)
                if status
                else None,
            )
        case CheckpointDone(took=took):
            return _apply_checkpoint(supervisor, took)
        case UpstreamFollowed():
            return replace(supervisor, role="standby", running=True)
        case DivergenceChecked():
            return _apply_divergence_check(supervisor, message)
        case PostgresRewound():
            return replace(supervisor, verdict="can_follow", control=None, failure=None)
        case CrashRecovered(control=control):
            return replace(supervisor, recovered=True, control=control)
        case PostgresCloned():
            return replace(
                supervisor,
                verdict="can_follow",
                data="valid",
                control=None,
                role="standby",
                failure=None,
            )
        case UpgradeInstalled(control=control):
            return replace(supervisor, control=control, data="valid")
        case CloneChecked(keeps_data=keeps_data):
            return replace(supervisor, clone_checked=True, clone_keeps_data=keeps_data)
        case DataDirectoryRemoved():
            # A divergence or a slow stop no longer describes this member.
            failure = supervisor.failure if has_bootstrap_failed(supervisor) else None
            return replace(
                supervisor, data="missing", control=None, role=None, failure=failure
            )
        case OperationFailed(command=command):
            return _apply_failure(supervisor, command, message)
        case _:
            return supervisor


def _apply_status(supervisor: Supervisor, status: PostgresStatus) -> Supervisor:
    if supervisor.outstanding is not None:
        # The command's result is authoritative. An observation made during the command
        # may be out of date.
        return replace(supervisor, server_version=status.server_version)
    role = supervisor.role
    if status.in_recovery is not None:
        role = "standby" if status.in_recovery else "primary"
    running = status.process != "absent"
    state = supervisor.state
    if role is None and status.role_on_disk is not None:
        role, state = status.role_on_disk, "running"
    elif status.process == "accepting":
        state = "running"
    elif status.process == "starting":
        state = "starting"
    elif not running and state in ("running", "starting"):
        state = "stopped"
    return replace(
        supervisor,
        running=running,
        role=role,
        data=status.data_directory,
        server_version=status.server_version,
        control=None if running else status.control,
        state=state,
    )


def _apply_checkpoint(supervisor: Supervisor, took: float) -> Supervisor:
    if supervisor.background == "checkpoint_postgres":
        return replace(supervisor, background=None)
    is_converging = (
        supervisor.checkpoints == 0 or took <= supervisor.checkpoint_took / 2
    )
    if is_converging and took > LONG_CHECKPOINT:
        return replace(supervisor, checkpoints=-1, checkpoint_took=took)
    return replace(supervisor, checkpoints=1, checkpoint_took=0.0)


def _apply_divergence_check(
    supervisor: Supervisor, checked: DivergenceChecked
) -> Supervisor:
    supervisor = replace(
        supervisor,
        end_is_unknown=checked.recovery_is_due,
        awaits_rewind=checked.is_certain,
        starts_detached=False,
    )
    # An upstream that is a standby may be behind or share the divergence, so only the leader
    # can decide.
    needs_leader = lineage_of(
        checked.local_timeline, checked.local_lsn, supervisor.cluster
    ).is_contradicted
    has_diverged = checked.verdict == "diverged" or checked.is_certain
    if supervisor.leader_check == "chosen":
        if checked.verdict == "unknown" and not needs_leader:
            return replace(supervisor, leader_check="unanswered")
    elif leader_beyond_upstream(supervisor) is not None and (
        needs_leader or (has_diverged and supervisor.leader_check is None)
    ):
        return replace(supervisor, leader_check="chosen", awaits_rewind=has_diverged)
    if checked.verdict not in ("can_follow", "diverged"):
        return supervisor
    # If the histories diverged on the same timeline number, pg_rewind finds nothing to
    # do and leaves a standby that can never stream (pg_rewind manual, "How It Works").
    is_same = checked.local_timeline == checked.upstream_timeline
    withheld = supervisor.replaced_leader if supervisor.standing == "forked" else None
    return replace(
        supervisor,
        verdict=checked.verdict,
        rewind_failed=supervisor.rewind_failed
        or (checked.verdict == "diverged" and (is_same or not checked.rewind_sees_it)),
        checked_timeline=checked.local_timeline,
        checked_lsn=checked.local_lsn,
        diverged_wal=checked.diverged_wal,
        failure=withheld or _divergence_reason(checked)
        if checked.verdict == "diverged"
        else None,
    )


def _divergence_reason(diverged: DivergenceChecked) -> Reason:
    """Return the reason for a divergence, with a warning if unique commits may be lost.

    The administrator must not be advised to delete rows that no other member has.
    """
    timeline, commits = diverged.local_timeline, diverged.lost_commits
    lsn = "an unknown point" if diverged.switch_lsn is None else diverged.switch_lsn
    if commits == 0:
        return because("DIVERGED", timeline=timeline, lsn=lsn)
    special = {None: "any transactions committed", 1: "1 commit"}
    rows = special.get(commits, f"{commits} commits")
    return because("DIVERGED_WITH_ROWS", timeline=timeline, lsn=lsn, rows=rows)


def _apply_failure(
    supervisor: Supervisor, command: str, failed: OperationFailed
) -> Supervisor:
    if command == supervisor.background:
        return replace(supervisor, background=None)
    if command != supervisor.outstanding:
        return supervisor
    state = FAILED_STATES.get(command, supervisor.state)
    if supervisor.state in CUSTOM_BOOTSTRAP_STATES.values():
        state = "custom bootstrap failed"
    updated = replace(
        supervisor, failure=supervisor.failure or failed.reason, state=state
    )
    match command:
        case "start_postgres" | "restart_postgres":
            return replace(updated, running=False)
        case "rewind_postgres" | "check_clone" if (
            failed.reason.code == "DATA_PRECEDE_BOOTSTRAP"
        ):
            return replace(updated, failure=failed.reason)
        case "rewind_postgres":
            return _apply_failed_rewind(updated, failed.reason)
        case "recover_crashed":
            # Recovery is tried once per outage; a normal start may still work (PG-30).
            return replace(updated, recovered=True, failure=None)
        case "check_clone":
            rejection = because("REBUILD_REFUSED", error=str(failed.reason))
            return replace(updated, failure=rejection)
        case "clone_postgres":
            return replace(updated, data="missing", control=None)
        case _:
            return updated


def _apply_failed_rewind(supervisor: Supervisor, error: Reason) -> Supervisor:
    """Record a failed rewind, and why the member stays down unless it can be recloned
    (RWD-16).
    """
    if error.code == "REWIND_BROKE_DIRECTORY":
        return replace(supervisor, rewind_failed=True, rewind_broke=True, failure=error)
    if error.code not in IMPOSSIBLE_REWIND_CODES:
        postponed = because(
            "REWIND_POSTPONED", timeline=supervisor.checked_timeline, error=str(error)
        )
        return replace(supervisor, failure=postponed)
    diverged = supervisor.failure.parameters if supervisor.failure else ()
    parameters = {parameter.name: parameter.value for parameter in diverged}
    return replace(
        supervisor,
        rewind_failed=True,
        failure=because(
            "REWIND_FAILED",
            timeline=supervisor.checked_timeline,
            lsn=parameters.get("lsn"),
            error=str(error),
        ),
    )
