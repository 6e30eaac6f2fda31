"""Extract the symptoms of an outage from logs.

A symptom is certain only if a line states it. The absence of a line proves nothing
unless the log has lines from before and after that time, because it may be an excerpt.
"""

from collections.abc import Iterator
from typing import Literal

from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain import symptoms
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.symptoms import Symptom
from regnal.replay.log_analysis.context import (
    DETECTION_DELAY,
    LogOutageContext,
    distinct,
)
from regnal.replay.log_analysis.dcs_errors import classify_dcs_errors
from regnal.replay.log_analysis.gaps import LONG_SILENCE, MAX_CYCLE_GAP, LogGap
from regnal.replay.log_analysis.indirect_symptoms import (
    PORT_STATES,
    find_crash_recovery,
    find_disappearance,
    find_earlier_demotion,
    find_key_release,
    find_outside_view,
    find_shutdown,
)
from regnal.replay.log_analysis.outage_start import (
    LOGGED_ENDS,
    LONGEST_TTL,
    TOLERANCE,
)
from regnal.replay.log_analysis.outages import SEARCH_WINDOW
from regnal.replay.log_analysis.write_intervals import SAME_CYCLE
from regnal.replay.logs.kinds import (
    CLEAN_KINDS,
    DCS_ERROR_KINDS,
    DEMOTION_KINDS,
    FAULT_SIGNALS,
    UNCLEAN_KINDS,
)
from regnal.replay.logs.timeline import TimedLogEvent

SHORTEST_TTL: Seconds = 15.0
"""Lower bound for the time that a leader key needs to expire."""


def extract_log_symptoms(context: LogOutageContext) -> Iterator[Symptom | None]:
    yield find_empty_directory(context)
    yield find_disk_shortage(context)
    yield find_cluster_demotion(context)
    yield find_watchdog_failure(context)
    yield find_change_request(context)
    yield find_restart_request(context)
    # What follows the death of a process, such as a stop of the service, is its effect.
    yield find_oom_kill(context) or find_crash(context) or find_service_end(context)
    if context.former in context.log_timeline.with_merged_log:
        separate = f"a separate log of {context.former}"
        yield symptoms.MissingRecords(extent="complete", missing=(separate,))
        return  # The other symptoms rely on the absence of lines.
    yield find_daemon_restart(context)
    yield find_silence(context)
    yield find_dcs_failure(context)
    yield find_postgres_absence(context)
    yield find_demotion(context)
    # Each of these applies only if the logs lack the lines for the previous one.
    yield (
        find_shutdown(context)
        or find_outside_view(context)
        or find_earlier_demotion(context)
        or find_key_release(context)
        or find_crash_recovery(context)
        or find_disappearance(context)
    )
    missing = f"the logs of {context.former} from before that time"
    yield symptoms.MissingRecords(extent="begin_late", missing=(missing,))


def limit_certainty(context: LogOutageContext, cause: CauseFinding) -> CauseFinding:
    """Reduce a cause to `probable` if it is uncertain whose lines show it, or when."""
    if cause.certainty != "shown" or cause.code == "unknown":
        return cause
    events = [one for one in cause.shown_by if isinstance(one, TimedLogEvent)]
    programs = {one.program for one in events}
    if any(one.is_untimed for one in events):
        doubt = f"the system log of {context.former} with timestamps"
    elif not context.outage.before.is_role_known:
        doubt = f"an earlier part of the log: whether {context.former} was the primary"
    elif context.former in context.log_timeline.with_assumed_log and len(programs) > 1:
        doubt = f"file names that contain the member's name: which logs are {context.former}'s"
    else:
        return cause
    return replace(cause, certainty="probable", missing=(*cause.missing, doubt))


def find_empty_directory(context: LogOutageContext) -> Symptom | None:
    empty = context.first_after("data_empty")
    if empty is None or empty.timestamp > context.outage.until + TOLERANCE:
        return None
    return symptoms.EmptyDataDirectory(shown_by=(empty,))


def find_disk_shortage(context: LogOutageContext) -> Symptom | None:
    """Find a full disk that crashed PostgreSQL. Without a crash, a full disk may only
    have aborted a statement.
    """
    end = context.outage.before.end
    killed = context.first_of_former("child_died")
    if end == "crashed":
        if killed is not None and not _has_aborted(killed):
            return None
        for error in context.of_former("no_room"):
            if "is_fatal" in error.facts:
                return symptoms.FullDisk(shown_by=(error,))
    # A full disk crashes PostgreSQL again after each restart.
    since = context.outage.since - SEARCH_WINDOW
    full = context.log_timeline.last(
        since, context.outage.until, "no_room", member=context.former
    )
    if full is None or end in ("stopped", "demoted"):
        return None
    missing = context.missing_log("PostgreSQL's")
    return symptoms.FullDisk(shown_by=(full,), is_certain=False, missing=missing)


def _has_aborted(died: TimedLogEvent) -> bool:
    """Return True if a process ended itself, as it does after a PANIC or a FATAL error."""
    return "signal" not in died.facts["how"] or died.facts["how"].endswith(" 6")


def find_change_request(context: LogOutageContext) -> Symptom | None:
    """Find a request that the former leader followed.

    A request made after the leader was lost has ended the outage, not caused it.
    """
    outage = context.outage
    asked = context.log_timeline.last(context.started, context.ended, "asked")
    if asked is not None and (
        asked.leader not in (None, context.former)
        or asked.facts["candidate"] == context.former
        or context.log_timeline.first(asked.timestamp, context.ended, "refused")
    ):
        asked = None
    is_failover = asked is not None and asked.facts["what"] == "failover"
    request = symptoms.ChangeRequest(action="failover" if is_failover else "switchover")
    graceful = [e for e in context.of_former("demotes") if e.facts["how"] == "graceful"]
    demoting = [e for e in context.of_former("demoting") if "because" not in e.text]
    for followed in (*context.of_former("hands_over"), *graceful, *demoting)[:1]:
        scheduled = context.first_of_former("scheduled")
        # Patroni 2 also logs a switchover as a manual failover.
        is_named = bool(scheduled or asked) or "switchover" in followed.text
        doubt = "the log of the member that received the request: which action it was"
        return replace(
            request,
            is_scheduled=scheduled is not None,
            shown_by=distinct(scheduled or asked, followed),
            is_certain=is_named,
            missing=() if is_named else (doubt,),
        )
    if context.demotion is not None or outage.before.end == "crashed":
        return None
    named = context.of_others("as_asked", "meant_for")
    won = next((e for e in named if e.facts.get("candidate") != context.former), None)
    if asked is not None and "scheduled_at" in asked.facts and won is None:
        return None  # Nothing shows that its time had come.
    if (
        asked is not None
        and won is None
        and any(
            one.until > asked.timestamp + SAME_CYCLE
            for one in context.of_former("leads")
        )
    ):
        return None  # The leader would have acted on it at once.
    signs, leaderless = distinct(asked, won), outage.leaderless
    if not signs or (
        leaderless and leaderless.since < signs[0].timestamp - MAX_CYCLE_GAP
    ):
        return None
    missing = context.missing_log("Patroni's")
    return replace(request, shown_by=signs, is_certain=False, missing=missing)


def find_cluster_demotion(context: LogOutageContext) -> Symptom | None:
    demoted = context.demotion
    if demoted is None or demoted.facts.get("how") != "demote-cluster":
        return None
    return symptoms.ClusterDemotion(shown_by=(demoted,))


def find_watchdog_failure(context: LogOutageContext) -> Symptom | None:
    """Find a demotion because a required watchdog could not be activated."""
    line = context.first_after("ineligible")
    if line is None or not line.text.startswith("Demoting self because watchdog"):
        return None
    is_related = line.timestamp < context.outage.since + MAX_CYCLE_GAP
    return symptoms.FencingFailure(shown_by=(line,)) if is_related else None


def find_restart_request(context: LogOutageContext) -> Symptom | None:
    restarts = context.first_after("restarts")
    if restarts is None or restarts.timestamp > context.outage.since + MAX_CYCLE_GAP:
        return None
    if context.demotion is not None or context.outage.before.end == "crashed":
        return None
    return symptoms.RestartRequest(shown_by=(restarts,))


def find_oom_kill(context: LogOutageContext) -> Symptom | None:
    # A daemon that completed a later HA cycle was not the victim, or has been restarted.
    kills = tuple(
        kill
        for kill in context.of_former("oom_kill")
        if kill.facts["process"] != "patroni" or kill.timestamp >= context.last_cycle
    )
    if not kills:
        return None
    died = context.first_of_former("child_died")
    for kill in kills:
        if died is not None and died.facts["pid"] == kill.facts["pid"]:
            return symptoms.BackendCrash(killed_by="oom_killer", shown_by=(kill, died))
    if kills[-1].facts["process"] == "patroni":
        detail = "the kernel's OOM killer chose it"
        return symptoms.DaemonKill(shown_by=kills[-1:], detail=detail)
    is_other_signal = died is not None and not died.facts["how"].endswith("signal 9")
    if is_other_signal or context.outage.before.end == "stopped":
        return None  # The kernel's victim belonged to another server.
    victim: Symptom = symptoms.PostmasterExit(is_oom_kill=True)
    if context.first_of_former("child_died", "starts_over", "crash_notice"):
        victim = symptoms.BackendCrash(killed_by="oom_killer")
    missing = context.missing_log("PostgreSQL's")
    return replace(victim, shown_by=kills[-1:], is_certain=False, missing=missing)


def find_crash(context: LogOutageContext) -> Symptom | None:
    if context.outage.before.end != "crashed" or context.demotion is not None:
        return None
    died = context.first_of_former(
        "child_died", "starts_over", "panic"
    ) or context.first_of_former("crash_notice")
    if died is None:
        return None
    how = died.facts.get("how", "")
    if how.endswith(" 9"):
        kernel = f"the kernel log of {context.former}: whether it was the OOM killer"
        return symptoms.BackendCrash(
            killed_by="sigkill", shown_by=(died,), missing=(kernel,)
        )
    # The excerpt may begin after the PANIC that led to this line. In old versions of
    # PostgreSQL, an immediate shutdown has the same notice as a crash.
    is_consequence = died.kind == "starts_over" or how.endswith(" 6")
    is_doubtful = died.kind == "crash_notice" or (
        is_consequence
        and (
            died.kind == "child_died"
            or not context.was_leading
            or context.outage.successor != context.former
            or context.first_after("no_room") is not None
        )
    )
    missing = context.missing_log("PostgreSQL's complete")
    return symptoms.BackendCrash(
        shown_by=(died,), is_certain=not is_doubtful, missing=missing
    )


def find_service_end(context: LogOutageContext) -> Symptom | None:
    """Find what systemd or the kernel logged about the end of the daemon."""
    cycles = context.of_former("leads")
    since = context.last_cycle
    events = context.of_former(
        "service_stopping", "service_killed", "service_failed", "watchdog_fired"
    )
    event = next((one for one in events if one.timestamp >= since), None)
    if event is None or context.was_demoted_before(event):
        return None
    is_prompt = bool(cycles) and event.timestamp - since < LONG_SILENCE
    is_timely = is_prompt or context.outage.before.is_implied
    end: Symptom = symptoms.DaemonKill(
        by_watchdog=event.kind == "watchdog_fired",
        has_crashed=any(name in event.text for name in FAULT_SIGNALS),
    )
    if event.kind == "service_stopping":
        what = "its host" if event.text.startswith("System is ") else "its service"
        end = symptoms.DaemonStop(detail=f"systemd stopped {what}")
    return replace(
        end,
        shown_by=(event,),
        is_certain=is_timely and event.kind != "service_failed",
        missing=context.missing_log("Patroni's complete"),
    )


def find_daemon_restart(context: LogOutageContext) -> Symptom | None:
    """Find a restart of the former leader's daemon, and the state in which it found
    PostgreSQL.
    """
    gap, before = context.log_gap, context.outage.before
    started = context.first_after("starts") if gap is None else gap.next
    if before.is_implied and (gap is None or gap.seconds < TOLERANCE):
        started = context.first_of_former("starts")
    booted = context.first_after("booted")
    if started is None or started.kind != "starts":
        started = booted
    if started is None or context.was_demoted_before(started):
        return None
    if gap is None and before.end in LOGGED_ENDS and started.timestamp > context.ended:
        return None
    state = context.first_after(
        "stop_asked", *CLEAN_KINDS, *UNCLEAN_KINDS, *DEMOTION_KINDS
    )
    if state is not None and state.kind in ("stop_asked", *DEMOTION_KINDS):
        # If the new daemon found no PostgreSQL, a later stop is that of another server.
        absent = context.first_after("stopped_postgres")
        if absent and started.timestamp <= absent.timestamp < state.timestamp:
            state = None
    # Patroni logs the same line when it reloads its configuration.
    is_certain = booted is not None or (gap is not None and gap.seconds > MAX_CYCLE_GAP)
    postgres: Literal["kept_running", "died", "shut_down"] = "kept_running"
    if state is None:
        # A former primary that rejoins without crash recovery was shut down cleanly.
        has_rejoined = context.outage.has_leader_changed and context.first_after(
            "postmaster"
        )
        is_short = booted is None and context.outage.seconds < SHORTEST_TTL
        postgres, is_certain = (
            "shut_down" if has_rejoined or is_short else "died",
            False,
        )
    elif state.kind in UNCLEAN_KINDS:
        # An immediate shutdown by the new daemon leaves the same state as a crash.
        down = booted or context.first_after(
            "stopped_postgres", "crash_recovery", "found_unclean"
        )
        is_later = down is None or state.timestamp > started.timestamp + LONGEST_TTL
        postgres = "died"
        is_certain &= not is_later and (context.was_leading or not before.is_implied)
        # Without a reboot, both may have been killed on a host that kept running.
        is_certain &= booted is not None
    elif state.kind in CLEAN_KINDS or state.timestamp < started.timestamp:
        postgres = "shut_down"
        is_certain = state.kind == "stop_asked" and context.was_leading
    else:
        is_certain = False  # The daemon may also have hung, or exited with an error.
        failed = context.about_former("unreached")
        if failed and PORT_STATES.get(failed.facts.get("how", "")) == "hangs":
            return symptoms.DaemonStall(
                state="stopped",
                is_certain=False,
                shown_by=(failed, started),
                missing=context.missing_log("the system"),
                detail=symptoms.HUNG_BEFORE_RESTART,
            )
    return symptoms.DaemonRestart(
        postgres=postgres,
        shown_by=distinct(started, state),
        is_certain=is_certain,
        missing=context.missing_log("PostgreSQL's" if state is None else "the system"),
    )


def find_silence(context: LogOutageContext) -> Symptom | None:
    """Find that the former leader's daemon logged nothing for a long time, and then
    had lost the key.
    """
    gap, demotion = context.log_gap, context.demotion
    hung = context.first_of_former("query_hung")
    stall = symptoms.DaemonStall(state="waiting_for_postgres", is_certain=False)
    if gap is None or gap.seconds < LONG_SILENCE or _shows_wait_for_dcs(gap):
        if not hung:
            return _find_late_demotion(context)
        if not demotion or context.of_former(*DCS_ERROR_KINDS, "stopped_postgres"):
            return None
        return replace(
            stall, shown_by=(hung,), missing=context.missing_log("PostgreSQL's")
        )
    is_harmless = context.first_after("stopped_postgres") or _has_kept_key(context, gap)
    if is_harmless and not demotion and not hung:
        return None
    stalled = context.first_of_former("host_stalled")
    missing = (f"the kernel log and the load of {context.former}: what was blocked",)
    period = f"for {gap.seconds:.0f} s from {format_clock(gap.last.until)}"
    if gap.last.kind == "turns" or gap.next.kind == "query_hung":
        shown_by = distinct(gap.last, hung or gap.next, stalled)
        detail = f"its daemon waited {period}"
        return replace(stall, shown_by=shown_by, missing=missing, detail=detail)
    result = ", and then no longer had the leader key" if demotion else ""
    return replace(
        stall,
        state="stopped" if context.about_former("unreached") else "delayed",
        shown_by=distinct(gap.next, demotion, stalled),
        missing=missing,
        detail=f"it logged nothing {period}{result}",
    )


def _has_kept_key(context: LogOutageContext, gap: LogGap) -> bool:
    """Return True if the daemon renewed the leader key in its first HA cycle after the
    gap. The key has then not expired, and the gap may only be a cut in the excerpt.
    """
    at = gap.next.timestamp
    cycle = context.log_timeline.between(at, at + MAX_CYCLE_GAP, member=context.former)
    for event in cycle:
        if event.kind in ("promotes", "reacquires") or event.shows_free_key:
            return False
        if event.shows_renewal:
            return not context.outage.has_leader_changed
    return False


def _shows_wait_for_dcs(gap: LogGap) -> bool:
    """Return True if the daemon was silent because it was retrying a DCS request."""
    is_retrying = (
        gap.last.kind in DCS_ERROR_KINDS or gap.next.kind == "demotes_for_store"
    )
    return (
        is_retrying and gap.seconds < LONGEST_TTL
    ) or gap.next.kind in DCS_ERROR_KINDS


def _find_late_demotion(context: LogOutageContext) -> Symptom | None:
    """Find a demotion long after the successor's promotion. A daemon that runs demotes
    PostgreSQL before its key expires.
    """
    demotion, outage = context.demotion, context.outage
    if demotion is None or not outage.has_leader_changed:
        return None
    late = demotion.timestamp - outage.until
    if late < LONG_SILENCE or context.of_former(*DCS_ERROR_KINDS):
        return None
    return symptoms.DaemonStall(
        state="stopped" if context.about_former("unreached") else "delayed",
        is_certain=False,
        shown_by=(demotion,),
        missing=(context.earlier_log,),
        detail=f"it demoted itself only {late:.0f} s after {outage.successor} had the key",
    )


def find_dcs_failure(context: LogOutageContext) -> Symptom | None:
    """Find a demotion for lack of DCS access."""
    demoted = context.demotion
    errors = context.of_former(*DCS_ERROR_KINDS)
    if demoted is None and not errors:
        # While a demotion lasts, each cycle repeats its reason.
        errors = tuple(e for e in context.of_former("demoting") if "DCS" in e.text)
    if demoted is None:
        # The excerpt may lack the demotion, which follows if no renewal succeeds.
        cycles = context.of_former("leads")
        errors = tuple(e for e in errors if not cycles or e.until > cycles[-1].until)
        if not errors or context.of_former("stopped_postgres", "postmaster_gone"):
            return None
        failure = classify_dcs_errors(context.log_timeline, errors, errors[-1].until)
        missing = failure.missing or context.missing_log("Patroni's complete")
        return replace(failure, is_certain=False, missing=missing)
    if not errors:
        if (
            demoted.kind != "demotes_for_store"
            and demoted.facts.get("how") != "offline"
        ):
            return None
        errors = (context.first_after("demotes_for_store") or demoted,)
    failure = classify_dcs_errors(context.log_timeline, errors, demoted.timestamp)
    if failure.scope is None and failure.error is None and context.outage.after:
        # The other logs may cover only a later part of the outage.
        later = classify_dcs_errors(context.log_timeline, errors, context.outage.until)
        failure = failure if later.is_certain else later
    return replace(failure, shown_by=(*failure.shown_by, demoted))


def find_postgres_absence(context: LogOutageContext) -> Symptom | None:
    """Find that PostgreSQL died while its daemon kept running and noticed the failure."""
    noticed = context.first_of_former(
        *("postmaster_gone", "stopped_postgres", "postgres_silent"),
        *("starts_primary", "gives_up", "start_failed"),
    ) or context.first_after("stopped_postgres", "gives_up")
    if noticed is None or context.outage.before.end == "stopped":
        return None
    if "standby" in noticed.facts or "late" in noticed.facts:
        return None
    if noticed.kind == "stopped_postgres" and isinstance(
        find_crash_recovery(context), symptoms.CrashRecovery
    ):
        return None  # Nothing shows that the daemon was running when PostgreSQL died.
    is_later = noticed.timestamp > context.outage.until + TOLERANCE
    # A daemon logs why it gave up only after the demotion.
    if (context.was_demoted_before(noticed) and noticed.kind != "gives_up") or (
        is_later and noticed.kind != "postmaster_gone"
    ):
        return None
    control = context.first_after(*CLEAN_KINDS, *UNCLEAN_KINDS)
    absence = symptoms.PostgresAbsence(
        state="down",
        has_server_log=context.has_server_log,
        shown_by=distinct(noticed, control),
        missing=context.missing_log("PostgreSQL's"),
    )
    if control is not None and control.kind in CLEAN_KINDS:
        return replace(absence, state="shut_down")
    if context.has_server_log:
        kernel = (
            "the kernel log at that time: which signal terminated PostgreSQL, and why"
        )
        absence = replace(absence, missing=(kernel,))
    if noticed.kind == "postgres_silent" and not context.first_after(
        "stopped_postgres"
    ):
        is_slow = any("timeout" in one.text for one in context.of_former("query_hung"))
        return replace(absence, state="timing_out" if is_slow else "refusing")
    detail = "" if context.has_server_log else "its daemon found it not running"
    return replace(absence, detail=detail)


def find_demotion(context: LogOutageContext) -> Symptom | None:
    demoted = context.demotion
    stated = context.first_of_former("gives_up") or context.first_after("gives_up")
    if stated is not None and "late" in stated.facts:
        return symptoms.Demotion(preceded_by="start_timeout", shown_by=(stated,))
    if demoted is None:
        return None
    missing: tuple[str, ...] = ("the logs of the DCS at that time",)
    gone = context.first_of_former("key_missing")
    lines = context.of_former("key_lost", "demotes_for_lock")
    has_failed = any(
        "failed to update" in one.text.lower() for one in (demoted, *lines)
    )
    has_no_key = lines or "lock" in demoted.text
    if not (gone or has_no_key):
        earlier = (context.earlier_log,)
        return symptoms.Demotion(preceded_by=None, shown_by=(demoted,), missing=earlier)
    if context.was_leading and (gone or context.first_of_former("key_lost") is None):
        return symptoms.Demotion(
            preceded_by="renewal",
            shown_by=distinct(gone, demoted),
            missing=missing,
            detail="the key was gone although its daemon had renewed it in time",
        )
    if not context.of_former("leads"):
        missing = (context.earlier_log, *missing)
    cycle = context.log_timeline.last(
        context.started, demoted.timestamp, "turns", member=context.former
    )
    waited = 0.0 if cycle is None else demoted.timestamp - cycle.until
    return symptoms.Demotion(
        preceded_by="failed_renewal" if has_failed else "key_loss",
        shown_by=distinct(gone, demoted),
        missing=missing,
        detail=f"it logged the demotion {waited:.0f} s after its HA cycle began"
        if waited > DETECTION_DELAY
        else "",
    )
