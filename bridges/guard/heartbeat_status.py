"""Convert the guard's record of heartbeat acknowledgments into a message for the
actors.

Time is measured from the newest heartbeat that enough standbys acknowledged, as a
fraction of the timeout after which standbys may take over:

    3/8  the acknowledgments are late, so the daemon checks that the DCS responds
    1/2  too few standbys respond, so the daemon forbids takeovers in the DCS
    3/4  if that has not succeeded, the daemon starts to stop PostgreSQL
    7/8  the guard kills any remaining processes (`guard_process`)
    1    another member may become the leader
"""

from typing import NamedTuple

from regnal.messages.base import Instant, Seconds
from regnal.messages.takeover import SendBeats, StandbysHeard

LATE_FRACTION = 3 / 8
OVERDUE_FRACTION = 1 / 2
STOP_FRACTION = 3 / 4
OVERDUE_POLL_FRACTION = 1 / 100


class AcknowledgmentStatus(NamedTuple):
    """The guard's report of which heartbeats the standbys have acknowledged (the
    response to its `heard` command).
    """

    quorum_acknowledged_at: Instant
    """Send time of the newest heartbeat that enough standbys have acknowledged."""

    all_acknowledged_at: Instant
    """Send time of the newest heartbeat that all standbys have acknowledged."""

    has_timed_out: bool
    """True if a standby reports that its heartbeat timeout expired."""


def evaluate_acknowledgments(
    command: SendBeats, status: AcknowledgmentStatus, now: Instant
) -> StandbysHeard:
    """Return how many standbys respond, and until when PostgreSQL may accept writes."""
    overdue_after = command.after * OVERDUE_FRACTION
    if now >= status.quorum_acknowledged_at + overdue_after:
        stop_at = status.quorum_acknowledged_at + command.after * STOP_FRACTION
        return StandbysHeard(
            heard="few", write_until=stop_at if command.binding else None
        )
    if status.has_timed_out:
        return StandbysHeard(heard="few", write_until=None)
    is_complete = now < status.all_acknowledged_at + overdue_after
    is_late = now >= status.quorum_acknowledged_at + command.after * LATE_FRACTION
    return StandbysHeard(
        heard="all" if is_complete else "enough",
        write_until=None,
        is_late=is_late and command.binding,
    )


def time_until_poll(after: Seconds, age: Seconds, interval: Seconds) -> Seconds:
    """Return when to query the guard again, if the acknowledged heartbeat has this `age`.

    There is little time to react, so this is exactly when it becomes late or overdue. From
    then on, one acknowledgment can still avert the stop, but only if it is seen in time.
    """
    if after * OVERDUE_FRACTION <= age < after * STOP_FRACTION:
        return min(interval, after * OVERDUE_POLL_FRACTION)
    limits = (after * LATE_FRACTION, after * OVERDUE_FRACTION)
    return min([interval, *(limit - age for limit in limits if limit > age)])
