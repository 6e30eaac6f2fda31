"""Extract the symptoms of an outage from the journals of `regnal observe`.

The observer records the behavior of PostgreSQL, the DCS and the daemon's REST port, but
not the daemon's decisions.
"""

from collections.abc import Iterator

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.observer import StoreDelayed
from regnal.replay.evidence.outages import CAUSE_WINDOW, find_related_stalls
from regnal.replay.evidence.standbys import was_shut_down
from regnal.replay.evidence.write_intervals import get_stall_duration
from regnal.replay.explain import symptoms
from regnal.replay.explain.journal_symptoms import (
    find_backend_crash,
    find_daemon_restart,
    find_disk_shortage,
    find_hang,
    find_published_restart_failure,
    read_request,
    report_no_record,
)
from regnal.replay.explain.missing_leader import (
    JOINT_FAILURE_TOLERANCE,
    find_failed_polls,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.symptoms import Symptom

MAX_POLL_DELAY: Seconds = 4.0
"""Time within which an observer polls every daemon."""

SLOW_DCS_WINDOW: Seconds = 5.0
"""Time before a shutdown within which a slow DCS request can have caused it."""

DCS_DETECTION_TIME: Seconds = 15.0
"""Time within which an observer detects that the DCS is unreachable."""


def extract_observed_symptoms(context: OutageContext) -> Iterator[Symptom | None]:
    yield find_change_request(context)
    yield find_hang(context) or find_resumed_hang(context)
    yield find_disk_shortage(context)
    unclean = find_unclean_exit(context)
    yield unclean or find_published_restart_failure(context)
    yield unclean and find_failed_start(context, unclean)
    yield find_backend_crash(context)
    # The runs are the observer's. They show the fate of the host, but not of the daemon.
    restart = find_daemon_restart(context)
    if restart is not None and (restart.reset or restart.postgres == "died"):
        yield restart
    yield find_host_stall(context)
    yield find_dcs_failure(context)
    yield find_shutdown(context)
    yield find_unresponsive_daemon(context)
    yield report_no_record(context)


def find_change_request(context: OutageContext) -> Symptom | None:
    """Find that the `failover` key was set and another member took over."""
    request = context.preceding_request()
    if request is None or context.outage.successor in (None, context.member):
        return None
    return read_request(request, context.member)


def find_unclean_exit(context: OutageContext) -> Symptom | None:
    """Find a postmaster exit after which the control file shows no clean shutdown."""
    exited = context.exit
    if exited is None or was_shut_down(exited.content):
        return None
    at = exited.timestamp
    polls = find_failed_polls(
        context, at - JOINT_FAILURE_TOLERANCE, at + MAX_POLL_DELAY
    )
    refused = [poll for poll, port in polls if port == "refused"][:1]
    return symptoms.PostmasterExit(
        is_oom_kill=bool(exited.content.oom_killed),
        is_daemon_gone=bool(refused),
        is_certain=False,
        facts={"pid": exited.content.pid},
        shown_by=(exited, *refused),
        missing=(MISSING_SERVER_LOG,),
    )


def find_failed_start(context: OutageContext, exited: Symptom) -> Symptom | None:
    """Find that the daemon published a failed start after that exit of PostgreSQL."""
    has_failed = any(
        status.state == "start failed"
        and context.writes_ended <= status.timestamp <= context.end
        for status in context.evidence.published.get(context.member, ())
    )
    if not has_failed:
        return None
    return symptoms.FailedStart(
        was_restart_requested=False,
        is_exit_status_known=False,
        shown_by=exited.shown_by,
    )


MISSING_SERVER_LOG = (
    "the PostgreSQL log: the kernel reports the exit status only to the parent process"
)


def find_resumed_hang(context: OutageContext) -> Symptom | None:
    """Find a frozen PostgreSQL that resumed around or before the recorded end of its
    writes.
    """
    for span in context.evidence.spans_of(context.member, "service"):
        if span.state != "silent" or span.until is None:
            continue
        if (
            span.until - JOINT_FAILURE_TOLERANCE
            <= context.writes_ended
            <= span.until + CAUSE_WINDOW
        ):
            return symptoms.PostgresHang(has_resumed=True, facts={"until": span.until})
    return None


def find_host_stall(context: OutageContext) -> Symptom | None:
    """Find that the observer on the leader's host did not run when the leader was replaced."""
    if context.outage.before.end_evidence != "still":
        return None
    stalls = find_related_stalls(context.evidence, context.outage.before)
    stall = max(stalls, key=get_stall_duration, default=None)
    if stall is None:
        return None
    seconds = get_stall_duration(stall)
    return symptoms.HostStall(
        facts={"observer_stall": seconds},
        shown_by=(stall,),
        detail=f"the observer on it did not run for {seconds:.1f} s",
    )


def find_unresponsive_daemon(context: OutageContext) -> Symptom | None:
    """Find a daemon whose REST API stopped responding, and whether its PostgreSQL outlived it."""
    until = context.end + MAX_POLL_DELAY
    since = max(context.outage.before.since, until - 60)
    polls = find_failed_polls(context, since, until)
    if not polls:
        return None
    failed_at = polls[0][0].timestamp
    # If the host was lost, PostgreSQL had ended before the first poll failed.
    has_outlived = context.writes_ended > failed_at + JOINT_FAILURE_TOLERANCE
    # A poll that is under way when the daemon is killed gets no response.
    soon = (one for one in polls if one[0].timestamp <= failed_at + MAX_POLL_DELAY)
    poll, port = next((one for one in soon if one[1] == "refused"), polls[0])
    return symptoms.OutsideView(
        daemon=port,
        postgres="kept_running" if has_outlived else "vanished",
        has_lease_expired=not has_outlived,
        facts={"port": port},
        shown_by=(poll,),
    )


def find_dcs_failure(context: OutageContext) -> symptoms.DcsFailure | None:
    """Find that PostgreSQL was stopped while the DCS was unreachable from its host."""
    if not _was_dcs_unreachable(context, context.member):
        return None
    others = {
        member: _was_dcs_unreachable(context, member)
        for member in context.others
        if context.evidence.covers(member, context.writes_ended)
    }
    facts = {"without_answers": sorted(m for m, lost in others.items() if lost)}
    if any(others.values()):
        return symptoms.DcsFailure(scope="all", facts=facts)
    # An observer reports an unreachable DCS only after a timeout.
    if any(context.evidence.covers(member, context.end) for member in others):
        return symptoms.DcsFailure(scope="member", facts=facts)
    missing = ("the journal of another observer for that time",)
    return symptoms.DcsFailure(
        scope="all", is_certain=False, facts=facts, missing=missing
    )


def _was_dcs_unreachable(context: OutageContext, member: MemberName) -> bool:
    """Return True if the DCS was unreachable from the member when writes stopped.

    The observer reports this only after a timeout, so the search extends past that
    time.
    """
    for event in context.evidence.between(
        context.writes_ended - CAUSE_WINDOW,
        context.writes_ended + DCS_DETECTION_TIME,
        StoreUnreachable,
        member=member,
    ):
        started = event.timestamp - event.content.unanswered_for
        answered = context.evidence.first(
            event.timestamp, context.writes_ended, StoreAnswered, member=member
        )
        if started <= context.writes_ended and answered is None:
            return True
    return False


def find_shutdown(context: OutageContext) -> Symptom | None:
    """Find a clean shutdown of PostgreSQL, and the state of its daemon at that time."""
    if context.is_smart_shutdown:
        # Patroni never requests a smart shutdown.
        detail = "PostgreSQL rejected new sessions in a smart shutdown"
        return symptoms.CleanShutdown(daemon="surprised", detail=detail)
    exited = context.exit
    if exited is None or not was_shut_down(exited.content):
        return None
    at, after = exited.timestamp, exited.timestamp + MAX_POLL_DELAY
    if find_failed_polls(context, at - JOINT_FAILURE_TOLERANCE, after):
        return symptoms.CleanShutdown(daemon="exited", shown_by=(exited,))
    # A slow request is recorded when it ends, which can be long after the shutdown.
    late = tuple(
        one
        for one in context.evidence.between(
            at - SLOW_DCS_WINDOW, at + DCS_DETECTION_TIME, StoreDelayed
        )
        if one.timestamp - one.content.took <= after
    )
    # During a requested restart, even a paused leader keeps its key.
    is_back = context.outage.successor == context.member and not (
        context.was_paused and context.has_term_ended
    )
    # No key shows a restart request, and some observers cannot read the failover key.
    sees_request = (
        context.evidence.histories[context.member].sees_requests and not is_back
    )
    return symptoms.CleanShutdown(
        daemon="unaware" if sees_request else "running",
        was_dcs_slow=bool(late),
        came_back_as="primary" if is_back else None,
        facts={"took": [one.content.took for one in late]} if late else {},
        shown_by=(exited, *late),
        detail="PostgreSQL was shut down cleanly",
    )
