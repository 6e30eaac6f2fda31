"""Extract the symptoms of an outage from the journals of Regnal's daemons.

`observed_symptoms` reuses the functions for what an observer records in the same way.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import Literal

from regnal.messages.base import MemberName
from regnal.messages.cluster import FailoverRequest
from regnal.messages.fencing import GuardFenced
from regnal.messages.frozen import replace
from regnal.messages.host import StallNoticed
from regnal.messages.operations import DemotePostgres, IntentFailed
from regnal.messages.postgres import PostmasterExited
from regnal.replay.evidence.decoding import (
    BackendCrashed,
    DataLossNoticed,
    SlowRenewal,
    StepDownReason,
)
from regnal.replay.evidence.evidence import MemberEvent, RunSpan
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.service_record import Interruption
from regnal.replay.evidence.standbys import PostgresFailure, was_shut_down
from regnal.replay.evidence.write_intervals import has_adopted_primary
from regnal.replay.explain import symptoms
from regnal.replay.explain.cause_rules import SIGKILL
from regnal.replay.explain.certificates import find_credential_error
from regnal.replay.explain.dcs_scope import determine_scope
from regnal.replay.explain.key_loss import find_key_losses
from regnal.replay.explain.message_text import describe_reason
from regnal.replay.explain.missing_leader import (
    JOINT_FAILURE_TOLERANCE,
    detect_clean_shutdown,
    detect_restart,
    find_api_probes,
    observe_missing_leader,
)
from regnal.replay.explain.outage_context import (
    RECORD_TOLERANCE,
    OutageContext,
    find_full_disk,
)
from regnal.replay.explain.restores import find_restore_request
from regnal.replay.explain.stall_diagnosis import diagnose
from regnal.replay.explain.symptoms import Symptom
from regnal.replay.explain.upgrades import find_upgrade_request

MISSING_EXIT_STATUS = (
    "the exit status of the postmaster, which another daemon had started: "
    "the kernel reports it only to the parent process"
)
FIRST_RECORDS_HINT = (
    ": its first records show whether the host, the daemon or the network failed"
)


def extract_journal_symptoms(context: OutageContext) -> Iterator[Symptom | None]:
    yield find_upgrade_request(context)
    yield from _find_requests(context)
    yield from _find_demotions(context)
    yield from find_key_losses(context)
    yield find_refusal(context.outage.prelude)
    yield find_hang(context)
    yield find_disk_shortage(context)
    yield _find_failed_start(context)
    yield _find_postmaster_exit(context)
    yield find_backend_crash(context)
    yield _check_for_earlier_hang(context, find_daemon_restart(context))
    yield None if context.stall is None else read_stall(context.stall)
    yield _find_dcs_failure(context)
    yield _find_fencing(context)
    if context.run is None:
        yield find_published_restart_failure(context)
    yield (published := _find_published_reason(context))
    if context.run is None and published is None:
        yield _find_without_journal(context)
    elif _was_daemon_gone(context):
        yield _find_after_journal_end(context)
    yield report_no_record(context)


def report_no_record(context: OutageContext) -> Symptom:
    missing = f"a record in the journal of {context.member} that shows the cause"
    return symptoms.MissingRecords(extent="complete", missing=(missing,))


def read_request(
    request: FailoverRequest, leader: MemberName
) -> symptoms.ChangeRequest:
    """Return the symptom for a `failover` key that was set during the term of `leader`."""
    return symptoms.ChangeRequest(
        action="switchover" if request.leader == leader else "failover",
        is_scheduled=request.leader == leader and bool(request.scheduled_at),
        facts={"request": request.model_dump()},
    )


def _find_requests(context: OutageContext) -> Iterator[Symptom]:
    has_recovered = (
        context.crashed_backend and context.outage.successor == context.member
    )
    if (step := context.switchover_step) and not has_recovered:
        change = symptoms.ChangeRequest(action="failover", is_certain=False)
        if step.content.request is not None:
            change = read_request(step.content.request, context.member)
        yield replace(change, shown_by=(step,))
    if stop := context.shutdown_request:
        facts = {"signal": stop.content.signal}
        yield symptoms.DaemonStop(facts=facts, shown_by=(stop,))
    if restore := find_restore_request(context):
        yield restore
    if (restart := context.restart_step) and context.outage.successor == context.member:
        yield symptoms.RestartRequest(facts=dict(restart.data), shown_by=(restart,))


def _find_demotions(context: OutageContext) -> Iterator[Symptom]:
    # Data that are found missing later did not cause the outage.
    soon = context.writes_ended + RELATED_WINDOW
    if step := context.evidence.first(
        context.just_before, soon, DataLossNoticed, member=context.member
    ):
        yield symptoms.EmptyDataDirectory(shown_by=(step,))
    if command := context.unfenced_demotion:
        facts = {"reason": command.content.reason.model_dump(mode="json")}
        yield symptoms.FencingFailure(facts=facts, shown_by=(command,))
    if context.demoted and context.demotion_reason == "STANDBYS_SILENT":
        yield symptoms.SilentStandbys(shown_by=(context.demoted,))


def find_refusal(interruption: Interruption | None) -> Symptom | None:
    """Return the symptom if the interruption consists mainly of refused logins."""
    if interruption is None or interruption.main.content.state == "unknown":
        return None
    event, change = interruption.main, interruption.main.content
    if change.obstacle == "shutdown":
        return symptoms.CleanShutdown(daemon="surprised", shown_by=(event,))
    if change.obstacle in (
        "recovery",
        "hang",
        "standbys",
    ):  # They have symptoms of their own.
        return None
    detail = describe_reason(change.reason) if change.reason else ""
    facts = {"obstacle": change.obstacle}
    return symptoms.Refusal(facts=facts, shown_by=(event,), detail=detail)


def find_hang(context: OutageContext) -> Symptom | None:
    """Find a running but unresponsive PostgreSQL, whether or not a failover followed."""
    if context.outage.before.end_evidence != "silent":
        return None
    command = context.evidence.first(
        context.writes_ended, context.end, DemotePostgres, member=context.member
    )
    if command is None:
        return symptoms.PostgresHang()
    facts = {"reason": command.content.reason.model_dump(mode="json")}
    return symptoms.PostgresHang(facts=facts, shown_by=(command,))


def find_disk_shortage(context: OutageContext) -> Symptom | None:
    """Find a crash with a full disk, at first or during an attempt to restart."""
    for exited in context.exits:
        if (disk := find_full_disk(exited.content)) is not None:
            facts = {"disk": disk.model_dump()}
            return symptoms.FullDisk(facts=facts, shown_by=(exited,))
    crash = context.crashed_backend
    if crash and crash.content.full_disk and not crash.content.oom_killed:
        facts = {"disk": {"path": crash.content.full_disk}}
        return symptoms.FullDisk(facts=facts, shown_by=(crash,))
    return None


def _find_failed_start(context: OutageContext) -> Symptom | None:
    """Find a start that failed after a crash, or as part of a requested restart.

    The shutdown of a restart can take any time, so no exit need mark the start of the outage.
    """
    exited = context.exit
    if context.fenced is not None:
        return None
    since = context.writes_ended if exited is None else exited.timestamp
    failed = context.evidence.first(
        since, context.end, IntentFailed, member=context.member
    )
    if failed is None or failed.content.reason.code == "IN_PROGRESS":
        return None  # A start that the daemon has aborted did not fail.
    if context.evidence.first(
        since, failed.timestamp, GuardFenced, member=context.member
    ):
        return None  # The guard killed a server that may have started.
    intent, reason = failed.content.intent, failed.content.reason
    is_restart = intent == "restart_in_place" and reason.code in (
        "START_FAILED",
        "START_REFUSED",
    )
    if is_restart and exited is None and context.restart_step is not None:
        exited = next(iter(context.exits), None)
    if exited is None or (intent != "start_as_primary" and not is_restart):
        return None
    return symptoms.FailedStart(
        was_restart_requested=is_restart,
        was_shut_down=exited.content.exit_status == 0,
        facts={
            "ended_by": _describe_exit(exited.content),
            "reason": reason.model_dump(mode="json"),
        },
        shown_by=(exited, failed),
        detail=describe_reason(reason) if reason.code == "START_REFUSED" else "",
    )


def _find_postmaster_exit(context: OutageContext) -> Symptom | None:
    if (
        context.exit is None
        or context.fenced is not None
        or context.has_stall_ended_leadership
    ):
        return None
    return read_failure(context.exit)


def find_backend_crash(context: OutageContext) -> Symptom | None:
    if context.crashed_backend is None or context.has_stall_ended_leadership:
        return None
    return read_failure(
        context.crashed_backend,
        is_recovery_skipped=context.skipped_recovery is not None,
    )


def read_failure(
    event: MemberEvent[PostgresFailure], *, is_recovery_skipped: bool = False
) -> Symptom:
    """Return the symptom for a postmaster exit or a backend crash."""
    failure = event.content
    if isinstance(failure, BackendCrashed):
        return symptoms.BackendCrash(
            killed_by="oom_killer" if failure.oom_killed else None,
            is_recovery_skipped=is_recovery_skipped,
            facts={"pid": failure.pid},
            shown_by=(event,),
        )
    return symptoms.PostmasterExit(
        signal=failure.signal,
        status=failure.exit_status,
        is_oom_kill=failure.signal == SIGKILL and bool(failure.oom_killed),
        was_shut_down=was_shut_down(failure),
        facts={"ended_by": _describe_exit(failure), "pid": failure.pid},
        shown_by=(event,),
        missing=(MISSING_EXIT_STATUS,),
    )


def _describe_exit(exited: PostmasterExited) -> str:
    if exited.signal is not None:
        return f"signal {exited.signal}"
    return (
        "unknown" if exited.exit_status is None else f"exit status {exited.exit_status}"
    )


def find_published_restart_failure(context: OutageContext) -> Symptom | None:
    """Find that the leader published the failure of a requested restart. It first publishes
    the exit of the new postmaster as a crash, and other members may see only that.
    """
    states = [
        status.state
        for status in context.evidence.published.get(context.member, ())
        if context.just_before <= status.timestamp <= context.end
    ]
    has_failed = "restart failed" in states or ("restarting", "crashed") in pairwise(
        states
    )
    return symptoms.FailedStart(was_restart_requested=True) if has_failed else None


def _find_published_reason(context: OutageContext) -> Symptom | None:
    """Find the reason that the leader published. This helps if its journal is
    unavailable or was on the disk that filled up.
    """
    reason: symptoms.StopReason
    fenced = context.fenced or context.evidence.first(
        context.just_before, context.end, GuardFenced, member=context.member
    )
    match context.step_down_reason:
        case StepDownReason(code="DISK_FULL", directory=directory):
            reason = symptoms.FullDisk(facts={"disk": {"path": directory}})
        # The leader also publishes this reason if its own guard killed PostgreSQL.
        case StepDownReason(code="POSTGRES_CRASHED") as crash if fenced is None:
            reason = symptoms.PostmasterExit(
                signal=crash.signal,
                status=crash.status,
                is_oom_kill=crash.signal == SIGKILL and bool(crash.oom_killed),
                facts={"ended_by": crash.signal},
                missing=(MISSING_EXIT_STATUS,),
            )
            if crash.signal == SIGKILL and not crash.oom_killed and context.run is None:
                doubt = f"the journal of {context.member}: whether its guard sent the signal"
                reason = replace(reason, is_certain=False, missing=(doubt,))
        case StepDownReason(code="DATA_DIRECTORY_UNREADABLE"):
            reason = symptoms.Refusal(
                facts={"obstacle": "data_directory"},
                detail="it could not read its data directory",
            )
        case StepDownReason(code="DAEMON_STOPS"):
            reason = symptoms.DaemonStop()
        case _:
            return None
    return symptoms.PublishedReason(reason=reason)


def read_stall(stall: MemberEvent[StallNoticed]) -> Symptom:
    diagnosis = diagnose(stall.content)
    return symptoms.DaemonStall(
        state="stopped" if diagnosis.code in ("stopped", "suspended") else "delayed",
        diagnosis=diagnosis.sentence,
        facts={"missing": stall.content.missing, "diagnosis": diagnosis.code},
        shown_by=(stall,),
    )


def _find_dcs_failure(context: OutageContext) -> Symptom | None:
    """Find the failed renewals for which the leader stepped down, and whether the other
    members reached the DCS meanwhile.
    """
    if context.vanished or not context.ended_without_lease:
        return None
    failures = context.renewal_failures
    responses: Literal["none", "late", "intermittent"] = "none"
    if context.has_lost_dcs(context.member) is False or any(
        isinstance(one.content, SlowRenewal) and one.timestamp <= context.writes_ended
        for one in failures
    ):
        responses = "late"
    elif failures and any(
        span.state == "reachable"
        and failures[0].timestamp < span.since < context.just_before
        and (member == context.member or span.until is not None)
        for member in (context.member, *context.others)
        for span in context.evidence.spans_of(member, "store")
    ):
        responses = "intermittent"
    others = {member: context.has_lost_dcs(member) for member in context.others}
    also_lost = sorted(member for member, lost in others.items() if lost)
    spans = context.evidence.overlapping(
        context.member,
        "store",
        "unreachable",
        context.writes_ended - RELATED_WINDOW,
        context.writes_ended + RELATED_WINDOW,
    )
    return find_credential_error(failures) or determine_scope(
        symptoms.DcsFailure(
            responses=responses, facts={"without_answers": also_lost}, shown_by=failures
        ),
        context.evidence,
        tuple(spans),
        affected=(context.member, *also_lost),
        unaffected=[member for member, lost in others.items() if lost is False],
        unknown=[
            *(member for member, lost in others.items() if lost is None),
            *context.outage.unrecorded,
        ],
    )


def find_daemon_restart(context: OutageContext) -> symptoms.DaemonRestart | None:
    """Find the next run of a daemon that was gone when writes stopped."""
    run, following = context.run, context.next_run
    if run is None or following is None or not _was_daemon_gone(context):
        return None
    facts, reset = _collect_run_facts(context), find_reset(run, following)
    if context.vanished and context.fenced is not None:
        return symptoms.DaemonRestart(
            postgres="fenced", facts=facts, shown_by=(context.fenced,)
        )
    apart = context.writes_ended - run.last
    is_later = apart > context.settings.get("loop_wait", 10.0) + JOINT_FAILURE_TOLERANCE
    if is_later or has_adopted_primary(context.evidence, following):
        return symptoms.DaemonRestart(postgres="kept_running", reset=reset, facts=facts)
    facts |= {} if reset else {"apart": apart}
    return symptoms.DaemonRestart(postgres="died", reset=reset, facts=facts)


def _check_for_earlier_hang(
    context: OutageContext, restart: symptoms.DaemonRestart | None
) -> Symptom | None:
    """Return a stall instead of the restart if the daemon was unresponsive before it ended.

    A daemon that is killed because it hangs leaves the same journal as any killed one.
    """
    if restart is None or restart.reset or restart.postgres == "died":
        return restart
    probes = find_api_probes(context, context.outage.started)
    probe, port = next((one for one in probes if one[1] != "answers"), (None, None))
    if not context.others and context.outage.unrecorded:
        doubt = "the journal of another member: whether the daemon hung before it ended"
        return replace(restart, is_certain=False, missing=(doubt,))
    if probe is None or port == "refused":
        return restart
    return symptoms.DaemonStall(
        state="stopped",
        is_certain=False,
        shown_by=(probe,),
        detail=symptoms.HUNG_BEFORE_RESTART,
    )


def find_reset(
    run: RunSpan, following: RunSpan
) -> Literal["reboot", "watchdog"] | None:
    """Return how the host was reset between two runs, or None if it was not."""
    if run.run.boot == following.run.boot:
        return None
    return "watchdog" if following.run.last_reset == "watchdog" else "reboot"


def _find_fencing(context: OutageContext) -> Symptom | None:
    """Find a fencing whose reason the daemon should have recorded."""
    if context.fenced is None or (context.vanished and context.next_run is None):
        return None
    return symptoms.Fencing(
        facts={"late_by": context.fenced.content.late_by},
        shown_by=(context.fenced,),
        missing=("the reason why the daemon did not renew its lease",),
    )


def _find_after_journal_end(context: OutageContext) -> Symptom:
    """Handle a leader that has not come back, or whose journal was copied earlier."""
    missing = (
        f"the journal of {context.member} from after it came back{FIRST_RECORDS_HINT}",
    )
    if (seen := observe_missing_leader(context)) is not None:
        return replace(seen, missing=missing)
    facts = _collect_run_facts(context)
    if context.fenced is None:
        return symptoms.MissingRecords(extent="end_early", facts=facts, missing=missing)
    return symptoms.Fencing(
        is_daemon_gone=True, facts=facts, shown_by=(context.fenced,), missing=missing
    )


def _find_without_journal(context: OutageContext) -> Symptom:
    """Return what the other members saw of a leader whose journal is missing."""
    missing = (f"the journal of {context.member}, the former leader",)
    seen, request = observe_missing_leader(context), context.preceding_request()
    successor = context.outage.successor
    if request is not None and successor not in (None, context.member):
        change = read_request(request, context.member)
        if change.action == "switchover":
            return change
        if request.candidate == successor and seen is None:
            doubt = f"the journal of {context.member}: it may have failed before"
            return replace(change, missing=(doubt,))
    if found := seen or detect_clean_shutdown(context) or detect_restart(context):
        return replace(found, missing=missing)
    term = context.outage.term
    if term is None or term.ended is None:
        return symptoms.MissingRecords(extent="begin_late", missing=missing)
    facts = {"key_gone_after": term.ended - context.writes_ended}
    return symptoms.MissingRecords(extent="absent", facts=facts, missing=missing)


def _was_daemon_gone(context: OutageContext) -> bool:
    """Return True if the daemon did not record the end of writes, because it was
    already gone.
    """
    run = context.run
    if run is None or run.run.end == "missing":
        return False
    if run.run.end == "stopped":
        return context.vanished
    if context.outage.before.end_evidence in ("last_beat", "last_record"):
        return True
    return run.last < context.writes_ended + RECORD_TOLERANCE


def _collect_run_facts(context: OutageContext) -> dict[str, object]:
    run, following = context.run, context.next_run
    assert run is not None
    return {
        "last_record_at": run.last,
        "back_at": following.started if following is not None else None,
        "same_boot": None if following is None else run.run.boot == following.run.boot,
    }
