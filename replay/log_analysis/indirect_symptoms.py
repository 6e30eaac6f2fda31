"""Extract the symptoms that remain if the former leader's daemon logged no failure."""

from typing import Literal

from regnal.messages.base import Seconds
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain import symptoms
from regnal.replay.explain.symptoms import PortState, Symptom
from regnal.replay.log_analysis.context import (
    DETECTION_DELAY,
    LogOutageContext,
    distinct,
)
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.outage_start import UNREACHABLE_ERRORS
from regnal.replay.log_analysis.outages import (
    MAX_DEMOTION_DELAY,
    UNNAMED,
    find_reason_to_be_primary,
)
from regnal.replay.logs.kinds import DCS_ERROR_KINDS, UNCLEAN_KINDS, LogKind
from regnal.replay.logs.timeline import TimedLogEvent

SHORTEST_PROMOTION: Seconds = 0.1
SHORT_OUTAGE: Seconds = 6.0
"""An outage shorter than this implies that the leader key was released or that
PostgreSQL kept running.
"""

PORT_STATES: dict[str, PortState] = {
    **dict.fromkeys((*UNREACHABLE_ERRORS, "timed out", ""), "silent"),
    **dict.fromkeys(("ReadTimeout", "Read timed out"), "hangs"),
    **dict.fromkeys(("reset by peer", "without response"), "closed"),
    "refused": "refused",
}
"""The meaning of the errors of requests to a daemon. Others concern name resolution."""


def find_earlier_demotion(context: LogOutageContext) -> Symptom | None:
    """Find the traces of a demotion in an excerpt that begins after it."""
    again = (e for e in context.of_former("promotes") if "again" in e.facts)
    later = context.first_after("was_demoted") or next(again, None)
    if later is None:
        return None
    missing = (context.earlier_log,)
    return symptoms.Demotion(preceded_by=None, shown_by=(later,), missing=missing)


def find_shutdown(context: LogOutageContext) -> Symptom | None:
    """Find a shutdown request in PostgreSQL's log, and what followed it."""
    stops, outage = context.of_former("stop_asked"), context.outage
    if outage.before.end != "stopped" or not stops:
        return None
    stopped = stops[-1]
    if stopped.timestamp > outage.until + MAX_DEMOTION_DELAY:
        return None
    alive = context.find_sign_of_life()
    noticed = context.first_after("stopped_postgres")
    if context.was_leading and noticed and alive and alive.kind != "starts":
        return symptoms.CleanShutdown(daemon="surprised", shown_by=(stopped, noticed))
    soon = stopped.timestamp + MAX_CYCLE_GAP
    standby = context.first_after("standby")
    role: Literal["primary", "standby"] | None = None
    if standby is not None and standby.timestamp < soon:
        role = "standby"
    elif standby is None and outage.successor == context.former:
        role = "primary"
    # In a requested restart, the daemon starts PostgreSQL without having found it stopped.
    is_restart = (
        role == "primary"
        and context.log_timeline.first(
            stopped.timestamp, soon, "postmaster", member=context.former
        )
        and not context.first_after("starts", "starts_primary", "stopped_postgres")
    )
    is_alive = alive is not None and alive.timestamp < soon
    cycle = context.log_timeline.last(
        outage.before.since, stopped.timestamp, "leads", "turns", member=context.former
    )
    return symptoms.CleanShutdown(
        daemon="unaware" if is_alive and not is_restart else None,
        is_immediate=stopped.facts.get("mode") == "immediate",
        came_back_as=role,
        was_key_released=outage.has_leader_changed
        and 0 < outage.seconds < SHORT_OUTAGE,
        shown_by=distinct(stopped, None if context.was_leading else cycle),
        missing=(
            f"the commands that were run on {context.former} or through its REST API",
        )
        if context.was_leading and is_alive
        else context.missing_log("Patroni's"),
    )


def _shows_failed_primary(response: TimedLogEvent) -> bool:
    """Return True if the status is that of a server that is down, and not just demoted."""
    state = response.facts.get("down")
    return state in ("crashed", "start failed") or (
        state is not None and response.shows_other_primary
    )


def find_outside_view(context: LogOutageContext) -> Symptom | None:
    """Find what the other members logged about the former leader."""
    failed, answer = context.about_former("unreached"), context.about_former("reached")
    ended = _find_loss_of_stream(context, "stream_ended")
    if (
        ended is not None
        and ended.timestamp > context.outage.until - SHORTEST_PROMOTION
    ):
        ended = None
    broke = _find_loss_of_stream(context, "stream_broke")
    if broke is not None and "administrator command" in broke.text:
        ended = ended or broke  # A primary that vanishes sends no such error.
    dcs_error = _find_dcs_outage_of_others(context)
    shown_by = distinct(dcs_error, answer, failed, ended or broke)
    if not shown_by:
        return None
    daemon: PortState | None = None
    if failed is not None:
        daemon = PORT_STATES.get(failed.facts.get("how", ""), "unresolved")
    has_vanished = bool(broke or context.of_others("last_commit"))
    postgres: Literal["kept_running", "shut_down", "vanished"] | None = None
    if ended or has_vanished:
        postgres = "shut_down" if ended else "vanished"
    if has_vanished and find_reason_to_be_primary(context.log_timeline, context.outage):
        postgres = "kept_running"
    return symptoms.OutsideView(
        daemon="answers" if answer and daemon != "hangs" else daemon,
        postgres=postgres,
        # Only a daemon that has lost the DCS stops PostgreSQL without releasing the key.
        has_lease_expired=bool(ended)
        and not answer
        and context.outage.seconds >= SHORT_OUTAGE,
        claims_to_be_primary=answer is not None and answer.shows_other_primary,
        reports_postgres_down=answer is not None and _shows_failed_primary(answer),
        dcs_lost_by=None if dcs_error is None else dcs_error.member,
        shown_by=shown_by,
        missing=(f"the logs of {context.former} from that time",),
    )


def _find_loss_of_stream(
    context: LogOutageContext, kind: LogKind
) -> TimedLogEvent | None:
    """Return the first such loss from which a standby had not recovered when the outage began."""
    for lost in context.of_others(kind):
        resumed = context.log_timeline.first(
            lost.timestamp, context.outage.since, "streams", member=lost.member
        )
        if resumed is None or resumed.until < lost.until:
            return lost
    return None


def _find_dcs_outage_of_others(context: LogOutageContext) -> TimedLogEvent | None:
    """Return the first line in which another member lacks the DCS, unless that member had been
    working normally again for some seconds when the outage began.
    """
    log_timeline, began = context.log_timeline, context.outage.since
    for error in context.of_others("store_away"):
        last = log_timeline.last(
            error.timestamp, context.outage.until, *DCS_ERROR_KINDS, member=error.member
        )
        recovered = (last or error).until
        cycle = log_timeline.first(recovered, began, "follows", member=error.member)
        if cycle is None or recovered > began - DETECTION_DELAY:
            return error
    return None


def find_key_release(context: LogOutageContext) -> Symptom | None:
    """Find that the leader released its key, which shows that its daemon was running."""
    # Only the leader logs this, even if a paste has mixed the line into another's log.
    released = context.log_timeline.first(context.started, context.ended, "releases")
    if released is None:
        return None
    if released.member != context.former and context.log_timeline.first(
        context.started, released.timestamp, "promotes", member=released.member
    ):
        return None  # A successor gave up.
    missing = (context.earlier_log,)
    return symptoms.CleanShutdown(
        daemon="running", shown_by=(released,), missing=missing
    )


def find_crash_recovery(context: LogOutageContext) -> Symptom | None:
    """Find a recovery in single-user mode, in a log that begins after the failure.

    A daemon that still holds the key has probably outlived its PostgreSQL. One that does
    not may itself have just started.
    """
    recovery = context.first_after("crash_recovery", "starts_primary")
    if recovery is None or context.of_former("leads"):
        return None
    if context.log_timeline.last(
        context.started, recovery.timestamp, "starts", "booted", member=context.former
    ):
        return None  # The daemon had ended too.
    if recovery.kind == "starts_primary" and "recovery" not in recovery.facts:
        return None
    cycle = context.log_timeline.last(
        context.started, recovery.timestamp, "turns", member=context.former
    )
    if recovery.kind == "starts_primary" or (cycle and cycle.leader == context.former):
        return symptoms.PostgresAbsence(
            state="down",
            shown_by=(recovery,),
            missing=context.missing_log("PostgreSQL's"),
            detail="its daemon ran crash recovery in single-user mode",
        )
    missing = (
        f"the logs of {context.former} and of its host from before the recovery",
    )
    return symptoms.CrashRecovery(shown_by=(recovery,), missing=missing)


def find_disappearance(context: LogOutageContext) -> Symptom | None:
    """Find that the leader vanished without a line in any log."""
    before = context.outage.before
    crashed = context.first_after(*UNCLEAN_KINDS)
    if context.former == UNNAMED or context.first_of_former("gives_up"):
        return None  # A daemon that gives up the key has not vanished.
    if crashed is None and (before.is_implied or context.outage.leaderless is None):
        return None
    is_last_line = before.has_own_log and not before.is_implied and before.until > 0
    has_kept_running = (
        context.outage.split_brain_seconds > 0
        or (
            context.outage.is_stopped_after_promotion
            and context.outage.duration is None
        )
        or find_reason_to_be_primary(context.log_timeline, context.outage)
    )
    return symptoms.OutsideView(
        postgres="kept_running" if has_kept_running else None,
        shown_by=distinct(crashed),
        missing=(f"the logs of {context.former} and of its host from that time",),
        detail=f"its last sign of life was at {format_clock(before.until)}"
        if is_last_line
        else "",
    )
