"""Handle immediate and scheduled restart requests (docs/wire-contract.md 4.8, SCHED-03 to
06).
"""

import json
import re

from regnal.actors.rest.responses import (
    ReceiveTime,
    add_pending,
    finish_pending,
    respond,
    text_response,
)
from regnal.actors.rest.schedule import BadSchedule, parse_schedule
from regnal.actors.rest.state import (
    PendingRestartRequest,
    RestartFilters,
    RestState,
    ScheduledRestart,
)
from regnal.actors.rest.status import scheduled_document
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.member_problems import describe_problem, obsolete_data_problem
from regnal.messages.base import JsonText, Message
from regnal.messages.frozen import replace
from regnal.messages.operations import IntentFailed, IntentFulfilled, IntentRefused
from regnal.messages.reasons import Reason
from regnal.messages.requests import (
    RestartCancelRequested,
    RestartRequested,
    RestartWanted,
    ScheduledRestartChanged,
)
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired

TIMER = "rest:restart"

MAX_LATE_CYCLES = 1.5
"""Number of `loop_wait` cycles after which an overdue restart is dropped.

This happens if the host was suspended. A restart at another time than the chosen one
would be unexpected (as in SCHED-02).
"""

ROLES = ("primary", "standby_leader", "replica")

_DURATION = re.compile(r"\s*(\d{1,9}(?:\.\d{1,6})?)\s*(ms|s|min|h|d)?\s*", re.ASCII)
_UNITS = {"ms": 0.001, "s": 1.0, "min": 60.0, "h": 3600.0, "d": 86400.0}
_VERSION = re.compile(r"(\d{1,2})\.(\d{1,2})(?:\.(\d{1,2}))?", re.ASCII)

ACTIONS = {
    "promoting": "promote",
    "checkpointing": "stop",
    "stopping": "stop",
    "restarting": "restart",
    "following": "follow",
    "checking": "follow",
    "recovering": "crash recovery",
    "rewinding": "pg_rewind",
    "removing": "reinitialize",
    "cloning": "creating replica",
    "bootstrapping": "bootstrap",
    "starting": "start",
    "upgrading": "upgrade",
}
"""The name of the operation in progress, by supervisor phase."""

FOLLOWING_PHASES = ("following", "checking")


class BadRestart(Exception):
    """An invalid restart request, with the HTTP status and body of the response."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text


def restart_on_request(
    rest: RestState, request_message: RestartRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    try:
        filters, timeout = _parse_request(rest, request_message)
        if request_message.schedule is not None:
            return _schedule(rest, request_message, filters, timeout, received_at)
    except (BadRestart, BadSchedule) as error:
        return respond(rest, request_message.request, error.status, error.text)
    problem = restart_blocker(rest, filters)
    if problem is not None:
        return respond(rest, request_message.request, 503, problem)
    return RuleResult(
        add_pending(rest, PendingRestartRequest(request_message.request)),
        (RestartWanted(request=request_message.request, timeout=timeout),),
    )


def _parse_request(
    rest: RestState, request_message: RestartRequested
) -> tuple[RestartFilters, float | None]:
    """Return the request's filters and timeout. Raise BadRestart if they are invalid."""
    if request_message.schedule is not None and rest.paused:
        raise BadRestart(500, "Can't schedule restart in the paused state")
    role = "primary" if request_message.role == "master" else request_message.role
    if role is not None and role not in ROLES:
        raise BadRestart(
            400,
            "PostgreSQL role should be either primary, standby_leader, or replica",
        )
    if request_message.postgres_version is not None:
        parse_version(request_message.postgres_version)
    timeout = None
    if request_message.timeout is not None:
        timeout = parse_duration(request_message.timeout)
        if timeout is None or timeout <= 0:
            raise BadRestart(400, "Timeout should be a positive number of seconds")
    if request_message.unknown_filter is not None:
        raise BadRestart(
            400,
            f"Unknown filter for the scheduled restart: {request_message.unknown_filter}",
        )
    return RestartFilters(
        role, request_message.postgres_version, request_message.restart_pending
    ), timeout


def _schedule(
    rest: RestState,
    request_message: RestartRequested,
    filters: RestartFilters,
    timeout: float | None,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    """Schedule a restart, at most one per member (SCHED-04). Raise BadSchedule for a
    bad time.
    """
    assert request_message.schedule is not None
    schedule = parse_schedule(request_message.schedule, "restart", received_at.wall_us)
    if rest.scheduled is not None:
        return respond(
            rest, request_message.request, 409, "Another restart is already scheduled"
        )
    status = rest.postgres
    scheduled = ScheduledRestart(
        at=schedule.at,
        due_us=schedule.due_us,
        filters=filters,
        timeout=timeout,
        postmaster_started_at=status.postmaster_started_at if status else None,
    )
    return RuleResult(
        replace(rest, scheduled=scheduled),
        (
            text_response(request_message.request, 202, "Restart scheduled"),
            ScheduledRestartChanged(document=published_schedule(scheduled)),
            _timer(scheduled, received_at),
        ),
        {"schedule": schedule.at},
    )


def published_schedule(scheduled: ScheduledRestart) -> JsonText:
    """Return the scheduled restart in the format of the member key (docs/wire-contract.md
    2.1).
    """
    content = scheduled_document(scheduled)
    if scheduled.postmaster_started_at is not None:
        content["postmaster_start_time"] = scheduled.postmaster_started_at
    return json.dumps(content)


def cancel_the_scheduled_restart(
    rest: RestState, request_message: RestartCancelRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `DELETE /restart` (REST-19, SCHED-05)."""
    if rest.scheduled is None:
        return respond(rest, request_message.request, 404, "no restarts are scheduled")
    dropped = drop_scheduled_restart(rest, "deleted")
    return RuleResult(
        dropped.state,
        (
            text_response(request_message.request, 200, "scheduled restart deleted"),
            *dropped.emitted,
        ),
    )


def drop_scheduled_restart(rest: RestState, reason: str) -> RuleResult[RestState]:
    assert rest.scheduled is not None
    return RuleResult(
        replace(rest, scheduled=None),
        (ScheduledRestartChanged(document=None), CancelTimer(name=TIMER)),
        {"schedule": rest.scheduled.at, "dropped": reason},
    )


def look_at_the_schedule(
    rest: RestState, message: Message, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Start the scheduled restart if it is due, or drop it if it no longer applies."""
    scheduled, status = rest.scheduled, rest.postgres
    if scheduled is None:
        return RuleResult(rest)
    started_at = status.postmaster_started_at if status is not None else None
    expected_start = scheduled.postmaster_started_at
    if None not in (expected_start, started_at) and expected_start != started_at:
        return drop_scheduled_restart(rest, "PostgreSQL was restarted in the meantime")
    late = (received_at.wall_us - scheduled.due_us) / 1e6
    if late < 0 and expected_start is None and started_at is not None:
        # The postmaster's start time was not yet known when the restart was scheduled.
        scheduled = replace(scheduled, postmaster_started_at=started_at)
        document = published_schedule(scheduled)
        return RuleResult(
            replace(rest, scheduled=scheduled),
            (ScheduledRestartChanged(document=document),),
        )
    if late < 0:
        return _keep_waiting(rest, scheduled, message, received_at)
    dropped = drop_scheduled_restart(rest, "the restart is due")
    if rest.paused:
        return drop_scheduled_restart(rest, "the cluster is paused")
    if rest.settings is not None and late > MAX_LATE_CYCLES * rest.settings.loop_wait:
        return drop_scheduled_restart(
            rest, f"the restart is {late:.0f} seconds overdue"
        )
    problem = restart_blocker(rest, scheduled.filters)
    if problem is not None:
        return drop_scheduled_restart(rest, problem)
    restart = RestartWanted(request=None, timeout=scheduled.timeout)
    return RuleResult(dropped.state, (*dropped.emitted, restart), dropped.facts)


def _keep_waiting(
    rest: RestState,
    scheduled: ScheduledRestart,
    message: Message,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    if isinstance(message, TimerFired):
        # The wall clock was set back since the timer was set.
        return RuleResult(rest, (_timer(scheduled, received_at),))
    return RuleResult(rest)


def _timer(scheduled: ScheduledRestart, received_at: ReceiveTime) -> SetTimer:
    remaining = (scheduled.due_us - received_at.wall_us) / 1e6
    return SetTimer(name=TIMER, at=received_at.now + remaining)


def restart_blocker(rest: RestState, filters: RestartFilters) -> str | None:
    """Return why PostgreSQL must not be restarted now, or None if it may be."""
    status = rest.postgres
    if any(isinstance(known, PendingRestartRequest) for known in rest.pending):
        return "restart already in progress"
    if rest.phase == "starting" or (
        status is not None and status.process == "starting"
    ):
        return "postgres is still starting"
    action = action_in_progress(rest)
    if action is not None:
        return f"{action} already in progress"
    if not matches_filters(rest, filters):
        return "restart conditions are not satisfied"
    if (obsolete := obsolete_data_problem(rest)) is not None:
        return f"restart failed, because {obsolete}"
    if _was_stopped_in_pause(rest):
        return None
    if rest.phase not in ("primary", "standby", *FOLLOWING_PHASES) or status is None:
        return _failure_text(describe_problem(rest))
    return None


def _failure_text(reason: Reason | str | None) -> str:
    return f"restart failed: {reason}" if reason else "restart failed"


def action_in_progress(rest: RestState) -> str | None:
    """Return the name of the operation that blocks a request, or None.

    A running standby that is switching to another leader does not block it; the request
    is served directly afterward.
    """
    if (
        rest.phase in FOLLOWING_PHASES
        and rest.postgres is not None
        and rest.postgres.is_accepting
    ):
        return None
    return ACTIONS.get(rest.phase)


def _was_stopped_in_pause(rest: RestState) -> bool:
    """Return True if PostgreSQL is stopped during a pause, in which case a restart
    starts it.
    """
    return rest.paused and rest.phase == "stopped" and rest.has_data


def matches_filters(rest: RestState, filters: RestartFilters) -> bool:
    """Return True if the member meets the conditions of the restart request (SCHED-03)."""
    status = rest.postgres
    if filters.role is not None and (
        rest.settings is None or rest.role != filters.role
    ):
        return False
    if filters.restart_pending and (status is None or not status.pending_restart):
        return False
    if filters.postgres_version is None:
        return True
    if _was_stopped_in_pause(rest):
        return True  # it starts with the binaries that are installed now
    version = status.server_version if status is not None else 0
    return 0 < version < parse_version(filters.postgres_version)


def handle_restart_result(
    rest: RestState,
    waiting: PendingRestartRequest,
    outcome: IntentFulfilled | IntentFailed | IntentRefused,
) -> RuleResult[RestState]:
    match outcome:
        case IntentFulfilled():
            return finish_pending(rest, waiting.request, 200, "restarted successfully")
        case IntentFailed(reason=reason):
            text = _failure_text(reason)
            return finish_pending(rest, waiting.request, 503, text)
        case IntentRefused(reason=reason):
            return finish_pending(rest, waiting.request, 503, str(reason))


def parse_duration(text: str) -> float | None:
    """Parse a duration into seconds, the default unit. Return None if it is invalid."""
    match = _DURATION.fullmatch(text)
    return float(match[1]) * _UNITS[match[2] or "s"] if match else None


def parse_version(text: str) -> int:
    """Convert `15.4` to 150004 or `9.6.3` to 90603. Raise BadRestart if it is invalid."""
    match = _VERSION.fullmatch(text.strip())
    if match is not None:
        major, minor = int(match[1]), int(match[2])
        if major >= 10 and match[3] is None:
            return major * 10000 + minor
        if major < 10 and match[3] is not None:
            return major * 10000 + minor * 100 + int(match[3])
    raise BadRestart(
        400,
        f"Invalid PostgreSQL version {text[:40]!r}: use X.Y, or X.Y.Z before version 10",
    )
