"""Determine from PostgreSQL's log that a promotion has not finished.

Patroni waits for a promotion for two HA cycles. It then calls itself the leader, even if
PostgreSQL is still in recovery.
"""

from math import inf

from regnal.messages.base import Seconds
from regnal.replay.logs.kinds import NOT_PROMOTED_KINDS, STANDBY_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

SLOW_PROMOTION: Seconds = 5.0
"""A promotion that is still reported as running after this time has not been immediate."""

MAX_STREAM_LOSS_LEAD: Seconds = 90.0
"""Maximum time between the loss of a standby's stream and its promotion."""


def is_promotion_unfinished(log_timeline: LogTimeline, start: TimedLogEvent) -> bool:
    """Return True if the member's server log would show the end of the promotion that `start`
    began, and no log does.
    """
    member, at = start.member, start.timestamp
    if start.kind not in ("promotes", "promoted_by") or "standby leader" in start.text:
        return False
    ended = log_timeline.first(at, inf, *NOT_PROMOTED_KINDS, member=member)
    until = inf if ended is None else ended.timestamp
    if (
        not log_timeline.first(at + SLOW_PROMOTION, until, "leads", member=member)
        or log_timeline.first(
            at - 1, until, "timeline", "recovered", "ready", member=member
        )
        or log_timeline.first(at, until, "new_timeline", "fetches_history")
    ):
        return False
    return bool(
        log_timeline.first(at + SLOW_PROMOTION, until, "read_only", member=member)
        or log_timeline.first(at - 1, until, "promoted_by", member=member)
        or _shares_file_with_server(log_timeline, start)
    )


def _shares_file_with_server(log_timeline: LogTimeline, start: TimedLogEvent) -> bool:
    """Return True if the standby logged between its daemon's lines shortly before `start`."""
    lines = [
        one
        for one in log_timeline.between(
            start.timestamp - MAX_STREAM_LOSS_LEAD, start.timestamp, member=start.member
        )
        if one.log == start.log
    ]
    first = min((one.line for one in lines if one.program == "daemon"), default=inf)
    return any(
        one.kind in STANDBY_KINDS and first < one.line < start.line for one in lines
    )
