"""The rules that determine from symptoms why a leader stopped accepting writes.

Journals, observers and logs share these rules. They are tried in the order of
`CAUSE_RULES`, and the first that applies to one of the symptoms gives the root cause.
Requests come first, then failures of PostgreSQL, of the daemon and of the DCS, and
finally what can only be inferred.

A cause is `shown` only if a certain symptom proves it. Otherwise it is `probable`, and
the alternatives follow with the most likely first. The name of a rule function is
published as the `rule` of a verdict.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from regnal.messages.frozen import replace
from regnal.replay.explain import symptoms
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.conclusions import (
    CUT_OFF,
    MANUAL_STOP,
    shows,
    shows_partly,
    suggests,
)
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.outside_view_rules import (
    its_daemon_was_reached,
    its_host_did_not_respond,
    its_host_responded,
    its_postgres_outlived_it,
    its_postgres_shut_down,
    others_lost_the_store,
)
from regnal.replay.explain.symptoms import Symptom

SIGKILL = 9
MANUAL_STOP_SIGNALS = (2, 3, 15)
"""SIGINT, SIGQUIT and SIGTERM, with which administrators and service managers stop
PostgreSQL.
"""

EARLY_RELEASE_CAUSES = (
    "postgres_crashed",
    "postgres_killed",
    "leader_shut_down",
    "dcs_key_deleted",
    "host_lost",
)
"""Causes for which a leader releases or loses its key before the lease expires. A lost
host is one of them because of early takeover.
"""


@dataclass(frozen=True)
class CauseRule[S: Symptom]:
    """A type of symptom, and the function that returns its cause or None."""

    symptom: type[S]
    conclude: Callable[[S], CauseFinding | None]


def find_root_cause(found: Iterable[Symptom | None]) -> tuple[str, CauseFinding]:
    """Return the name and the finding of the first rule that applies. None stands for a
    symptom that a source did not find.
    """
    present = [one for one in found if one is not None]
    for rule in CAUSE_RULES:
        for symptom in present:
            if isinstance(symptom, rule.symptom) and (cause := rule.conclude(symptom)):
                return rule.conclude.__name__, cause
    return "no_rule_applies", CauseFinding("unknown")


def find_cause(symptom: Symptom) -> CauseFinding:
    """Return the cause of a single symptom."""
    return find_root_cause((symptom,))[1]


def data_was_lost(empty: symptoms.EmptyDataDirectory) -> CauseFinding:
    return shows(empty, "data_directory_lost")


def somebody_asked_for_it(request: symptoms.ChangeRequest) -> CauseFinding:
    if request.is_scheduled:
        return shows(request, "scheduled_switchover")
    if request.action == "switchover":
        return shows(request, "switchover", "manual_failover")
    if request.is_certain:
        return shows_partly(request, "manual_failover")
    return suggests(request, "manual_failover", "switchover")


def the_daemon_was_told_to_stop(stop: symptoms.DaemonStop) -> CauseFinding:
    return shows(stop, "leader_shut_down", "daemon_stalled")


def the_cluster_was_restored(request: symptoms.RestoreRequest) -> CauseFinding:
    if request.outcome == "pending":
        return shows(request, "restore_pending")
    if request.outcome == "canceled":
        return shows(request, "restore_canceled")
    return shows(request, "cluster_restored")


def the_cluster_was_demoted(request: symptoms.ClusterDemotion) -> CauseFinding:
    return shows(request, "cluster_demoted")


def an_upgrade_was_requested(request: symptoms.UpgradeRequest) -> CauseFinding:
    if not request.is_undo:
        is_abandoned = request.outcome == "failed"
        return shows(request, "upgrade_abandoned" if is_abandoned else "major_upgrade")
    cause = shows(request, "upgrade_undo")
    if request.outcome == "undone":
        return cause
    state = "has not taken effect" if request.outcome is None else "was canceled"
    return replace(
        cause, headline=f"{{member}} stopped for the undo of an upgrade, which {state}"
    )


def a_restart_was_asked_for(request: symptoms.RestartRequest) -> CauseFinding:
    return shows(request, "restart_requested")


def it_could_not_be_fenced(failure: symptoms.FencingFailure) -> CauseFinding:
    return shows(failure, "fencing_failed")


def no_client_could_use_it(hang: symptoms.PostgresHang) -> CauseFinding | None:
    return None if hang.has_resumed else shows(hang, "postgres_frozen")


def it_refused_new_clients(refusal: symptoms.Refusal) -> CauseFinding:
    return shows(refusal, "clients_refused")


def the_disk_was_full(disk: symptoms.FullDisk) -> CauseFinding:
    return shows(disk, "disk_full", "postgres_crashed")


def postgres_could_not_be_started_again(start: symptoms.FailedStart) -> CauseFinding:
    if start.was_restart_requested:
        return shows(start, "restart_failed")
    cause = shows(start, "start_failed_after_crash")
    if start.was_shut_down:
        return replace(
            cause,
            headline="PostgreSQL on {member} was shut down and could not be restarted",
        )
    text = "PostgreSQL on {member} exited without a clean shutdown and could not be restarted"
    return cause if start.is_exit_status_known else replace(cause, headline=text)


def postgres_ended(exited: symptoms.PostmasterExit) -> CauseFinding:
    if exited.is_oom_kill:
        return shows(exited, "postgres_oom_killed", "backend_oom_killed")
    if exited.is_daemon_gone:
        cause = suggests(exited, "host_lost", "daemon_killed", "postgres_crashed")
        text = "probably the daemon and PostgreSQL on {member} were killed together"
        return replace(cause, headline=text)
    if exited.signal == SIGKILL:
        return shows(exited, "postgres_killed", "fenced_by_guard")
    if exited.signal in MANUAL_STOP_SIGNALS or exited.status == 0:
        return shows(exited, MANUAL_STOP)
    if exited.signal is not None or exited.status is not None:
        return shows(exited, "postgres_crashed")
    if exited.was_shut_down:
        return shows(exited, MANUAL_STOP)
    if exited.is_certain:
        return suggests(exited, "postgres_crashed", "postgres_killed", MANUAL_STOP)
    cause = suggests(exited, "postgres_killed", "postgres_crashed", MANUAL_STOP)
    text = (
        "PostgreSQL on {member} crashed, was killed, or was stopped in immediate mode"
    )
    return replace(cause, headline=text)


def postgres_restarted_itself(crash: symptoms.BackendCrash) -> CauseFinding:
    text = "a PostgreSQL process on {member} crashed or was killed"
    if crash.killed_by == "oom_killer":
        cause = shows(crash, "backend_oom_killed", "postgres_oom_killed")
        text = "the kernel's OOM killer killed a PostgreSQL process on {member}"
    elif crash.killed_by == "sigkill":
        cause = shows_partly(crash, "backend_crashed", "backend_oom_killed")
    else:
        # A PANIC and an immediate shutdown also end all sessions.
        cause = shows(crash, "backend_crashed", "disk_full", "lease_not_renewed")
    return replace(cause, headline=text) if crash.is_recovery_skipped else cause


def it_said_why_to_the_others(published: symptoms.PublishedReason) -> CauseFinding:
    return find_cause(published.reason)


def the_daemon_was_killed(kill: symptoms.DaemonKill) -> CauseFinding:
    code = "watchdog" if kill.by_watchdog else "daemon_killed"
    return shows(kill, "daemon_failed" if kill.has_crashed else code, "daemon_stalled")


def the_daemon_vanished_and_the_guard_fenced(
    restart: symptoms.DaemonRestart,
) -> CauseFinding | None:
    return shows(restart, "daemon_killed") if restart.postgres == "fenced" else None


def the_watchdog_reset_the_host(restart: symptoms.DaemonRestart) -> CauseFinding | None:
    return shows(restart, "watchdog") if restart.reset == "watchdog" else None


def the_host_was_started_anew(restart: symptoms.DaemonRestart) -> CauseFinding | None:
    return shows(restart, "host_lost") if restart.reset == "reboot" else None


def everything_ended_together(restart: symptoms.DaemonRestart) -> CauseFinding | None:
    if restart.postgres == "died":
        cause = shows(restart, "host_lost", "daemon_killed", "postgres_crashed")
        text = "the daemon and PostgreSQL on {member} ended together"
        return replace(cause, headline=text) if restart.is_certain else cause
    if restart.postgres == "shut_down":
        return shows(restart, "leader_shut_down", MANUAL_STOP, "host_lost")
    return None


def the_daemon_vanished_alone(restart: symptoms.DaemonRestart) -> CauseFinding:
    return shows(restart, "daemon_killed", "daemon_frozen", "daemon_failed")


def the_daemon_was_away(stall: symptoms.DaemonStall) -> CauseFinding:
    match stall.state:
        case "waiting_for_postgres":
            cause = suggests(stall, "postgres_frozen", "daemon_stalled", "dcs_slow")
        case "stopped":
            cause = shows(stall, "daemon_frozen", "daemon_stalled")
        case "delayed":
            cause = shows(stall, "daemon_stalled", "daemon_frozen")
    return replace(cause, note=stall.diagnosis)


def the_host_was_frozen(stall: symptoms.HostStall) -> CauseFinding:
    cause = suggests(stall, "daemon_frozen", "daemon_stalled")
    return replace(cause, headline="probably the host of {member} was frozen")


def the_store_was_put_back(rollback: symptoms.DcsRollback) -> CauseFinding:
    if rollback.empty_for is None:
        return shows(rollback, "dcs_restored")
    return replace(shows(rollback, "dcs_emptied"), duration=rollback.empty_for)


def the_key_was_deleted(loss: symptoms.KeyLoss) -> CauseFinding | None:
    return shows(loss, "dcs_key_deleted") if loss.holder is None else None


def its_standbys_did_not_hear_it(demotion: symptoms.SilentStandbys) -> CauseFinding:
    return shows(demotion, "leader_not_heard")


def a_certificate_was_refused(failure: symptoms.DcsFailure) -> CauseFinding | None:
    if failure.error != "certificate":
        return None
    return shows(failure, "dcs_certificate", CUT_OFF, "dcs_down", "dcs_slow")


def the_store_did_not_answer(failure: symptoms.DcsFailure) -> CauseFinding:
    """Determine whether the DCS was down, slow, or unreachable from one member only."""
    cut_off = CUT_OFF if failure.is_leader else "member_cut_off_from_dcs"
    if failure.error == "rejected":
        return shows(failure, "dcs_write_rejected", cut_off)
    if failure.responses == "late":
        return shows(failure, "dcs_slow")
    if failure.scope == "member":
        return shows(failure, cut_off, "dcs_down")
    if failure.responses == "intermittent":
        return shows(failure, "dcs_slow")
    if failure.scope == "all":
        return shows(failure, "dcs_down", "dcs_slow", cut_off)
    if failure.error == "overloaded":
        return suggests(failure, "dcs_slow", cut_off, "dcs_down")
    if failure.error is not None:
        return suggests(failure, "dcs_down", cut_off, "dcs_slow")
    return suggests(failure, cut_off, "dcs_down", "dcs_slow")


def the_store_gave_the_lease_away(loss: symptoms.KeyLoss) -> CauseFinding:
    return shows(loss, "lease_ended_early")


def the_guard_fenced(fencing: symptoms.Fencing) -> CauseFinding:
    if not fencing.is_daemon_gone:
        return shows_partly(fencing, "fenced_by_guard")
    cause = suggests(
        fencing, "fenced_by_guard", "daemon_killed", "daemon_frozen", CUT_OFF
    )
    # The fencing itself is on record. Only what led to it is in doubt.
    return replace(cause, headline=CAUSES[cause.code].sentence)


def postgres_died_alone(absence: symptoms.PostgresAbsence) -> CauseFinding:
    causes: tuple[str, ...]
    match absence.state:
        case "shut_down":
            causes = (MANUAL_STOP, "leader_shut_down")
        case "refusing":
            causes = ("backend_crashed", "postgres_frozen", "postgres_killed")
        case "timing_out":
            causes = ("postgres_frozen", "backend_crashed", "postgres_killed")
        case "down" if absence.has_server_log:
            causes = ("postgres_killed", "postgres_crashed", "postgres_oom_killed")
        case "down":
            causes = ("postgres_crashed", "postgres_killed", "postgres_oom_killed")
            causes += ("backend_crashed", MANUAL_STOP, "disk_full", "restart_requested")
            causes += ("fenced_by_guard", CUT_OFF) if absence.is_regnal else ()
    return suggests(absence, *causes)


def key_was_lost(demotion: symptoms.Demotion) -> CauseFinding:
    causes = ("lease_not_renewed", "dcs_slow", CUT_OFF, "daemon_stalled")
    match demotion.preceded_by:
        case "start_timeout":
            text = "PostgreSQL on {member} did not start within primary_start_timeout"
            return replace(shows(demotion, "start_goes_on"), headline=text)
        case "renewal":
            return suggests(demotion, "dcs_key_deleted", "lease_ended_early", causes[0])
        case "failed_renewal":
            return suggests(demotion, *causes)
        case "key_loss":
            text = "{member} demoted itself because it no longer had the leader key"
            return replace(
                suggests(demotion, *causes, "dcs_key_deleted"), headline=text
            )
        case None:
            others = (CUT_OFF, "switchover", "postgres_crashed")
            return shows_partly(demotion, "unknown", causes[0], *others)


def it_was_stopped(stop: symptoms.CleanShutdown) -> CauseFinding:
    """Determine what stopped PostgreSQL from the behavior of its daemon."""
    if stop.daemon == "exited":
        return shows(stop, "leader_shut_down")
    if stop.daemon == "surprised":
        return shows(stop, MANUAL_STOP)
    causes: tuple[str, ...]
    if stop.is_immediate:
        causes = ("lease_not_renewed", "daemon_stalled", MANUAL_STOP)
        return shows_partly(stop, "unknown", *causes)
    if stop.was_dcs_slow:
        causes = ("dcs_slow", MANUAL_STOP)
    elif stop.daemon == "announced":
        causes = ("leader_shut_down", "restart_requested")
    elif stop.daemon == "unaware":
        causes = (MANUAL_STOP, "restart_requested", "leader_shut_down")
    elif stop.came_back_as == "primary":
        causes = ("restart_requested", MANUAL_STOP)
    elif stop.came_back_as == "standby" and stop.was_key_released:
        causes = ("switchover", "leader_shut_down", CUT_OFF)
    elif stop.came_back_as == "standby":
        causes = (CUT_OFF, "switchover", "leader_shut_down")
    elif stop.daemon == "running":
        causes = ("switchover", MANUAL_STOP)
    else:
        causes = ("leader_shut_down", MANUAL_STOP, "switchover", CUT_OFF)
    return suggests(stop, *causes)


def it_had_stood_still(hang: symptoms.PostgresHang) -> CauseFinding:
    return shows(hang, "postgres_frozen")


def it_was_not_shut_down_cleanly(recovery: symptoms.CrashRecovery) -> CauseFinding:
    """Name no cause: every failure and every immediate demotion needs a crash recovery."""
    usual = ("host_lost", "postgres_crashed", "postgres_killed", "lease_not_renewed")
    return shows_partly(recovery, "unknown", *usual)


def its_journal_ends_there(gap: symptoms.MissingRecords) -> CauseFinding | None:
    if gap.extent != "end_early":
        return None
    return shows_partly(gap, "unknown", "host_lost", "daemon_killed", "daemon_frozen")


def its_journal_is_missing(gap: symptoms.MissingRecords) -> CauseFinding | None:
    if gap.extent != "absent":
        return None
    return shows_partly(gap, "unknown", *EARLY_RELEASE_CAUSES)


def nothing_is_known(gap: symptoms.MissingRecords) -> CauseFinding:
    usual = (
        ("host_lost", "leader_shut_down", CUT_OFF) if gap.extent == "begin_late" else ()
    )
    return shows_partly(gap, "unknown", *usual)


CAUSE_RULES: tuple[CauseRule[Any], ...] = (
    CauseRule(symptoms.EmptyDataDirectory, data_was_lost),
    CauseRule(symptoms.UpgradeRequest, an_upgrade_was_requested),
    CauseRule(symptoms.ClusterDemotion, the_cluster_was_demoted),
    CauseRule(symptoms.ChangeRequest, somebody_asked_for_it),
    CauseRule(symptoms.DaemonStop, the_daemon_was_told_to_stop),
    CauseRule(symptoms.RestoreRequest, the_cluster_was_restored),
    CauseRule(symptoms.RestartRequest, a_restart_was_asked_for),
    CauseRule(symptoms.FencingFailure, it_could_not_be_fenced),
    CauseRule(symptoms.Refusal, it_refused_new_clients),
    CauseRule(symptoms.PostgresHang, no_client_could_use_it),
    CauseRule(symptoms.FullDisk, the_disk_was_full),
    CauseRule(symptoms.FailedStart, postgres_could_not_be_started_again),
    CauseRule(symptoms.PostmasterExit, postgres_ended),
    CauseRule(symptoms.BackendCrash, postgres_restarted_itself),
    CauseRule(symptoms.PublishedReason, it_said_why_to_the_others),
    CauseRule(symptoms.DaemonKill, the_daemon_was_killed),
    CauseRule(symptoms.DaemonRestart, the_daemon_vanished_and_the_guard_fenced),
    CauseRule(symptoms.DaemonRestart, the_watchdog_reset_the_host),
    CauseRule(symptoms.DaemonRestart, the_host_was_started_anew),
    CauseRule(symptoms.DaemonRestart, everything_ended_together),
    CauseRule(symptoms.DaemonRestart, the_daemon_vanished_alone),
    CauseRule(symptoms.DaemonStall, the_daemon_was_away),
    CauseRule(symptoms.HostStall, the_host_was_frozen),
    CauseRule(symptoms.DcsRollback, the_store_was_put_back),
    CauseRule(symptoms.KeyLoss, the_key_was_deleted),
    CauseRule(symptoms.SilentStandbys, its_standbys_did_not_hear_it),
    CauseRule(symptoms.DcsFailure, a_certificate_was_refused),
    CauseRule(symptoms.DcsFailure, the_store_did_not_answer),
    CauseRule(symptoms.KeyLoss, the_store_gave_the_lease_away),
    CauseRule(symptoms.Fencing, the_guard_fenced),
    CauseRule(symptoms.PostgresAbsence, postgres_died_alone),
    CauseRule(symptoms.Demotion, key_was_lost),
    CauseRule(symptoms.CleanShutdown, it_was_stopped),
    CauseRule(symptoms.OutsideView, its_daemon_was_reached),
    CauseRule(symptoms.OutsideView, others_lost_the_store),
    CauseRule(symptoms.OutsideView, its_postgres_outlived_it),
    CauseRule(symptoms.OutsideView, its_postgres_shut_down),
    CauseRule(symptoms.OutsideView, its_host_responded),
    CauseRule(symptoms.OutsideView, its_host_did_not_respond),
    CauseRule(symptoms.PostgresHang, it_had_stood_still),
    CauseRule(symptoms.CrashRecovery, it_was_not_shut_down_cleanly),
    CauseRule(symptoms.MissingRecords, its_journal_ends_there),
    CauseRule(symptoms.MissingRecords, its_journal_is_missing),
    CauseRule(symptoms.MissingRecords, nothing_is_known),
)
