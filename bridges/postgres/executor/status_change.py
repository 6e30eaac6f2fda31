"""Decide whether a PostgreSQL status is worth reporting, and when to poll again."""

from regnal.bridges.postgres.pgdata.conf_syntax import QUANTIFIER
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Instant, Seconds
from regnal.messages.postgres import PostgresStatus

MIN_POLL_INTERVAL: Seconds = 0.05
MAX_POLL_INTERVAL: Seconds = 2.0
"""Longest polling interval for a server in a transitional state. The interval grows
from `MIN_POLL_INTERVAL`.
"""

MIN_BLOCKED_POLL_INTERVAL: Seconds = 0.01
"""Shortest polling interval while commits wait until the daemon names a standby."""

MIN_OUTAGE_POLL_INTERVAL: Seconds = 0.1
"""Shortest polling interval while a primary recovers or waits for a named standby."""


class PollSchedule:
    """The intervals between the observations that nothing has requested."""

    def __init__(self) -> None:
        self._interval: Seconds | None = None
        self._minimum: Seconds | None = None
        self._waits_since: Instant = 0.0

    def next_interval(self, status: PostgresStatus, now: Instant) -> Seconds | None:
        """Return the time until the next poll, or None if none is needed.

        While writes wait, a late poll lengthens the outage. The interval is then a tenth of
        the time that they have waited.
        """
        minimum = _minimum_interval_in_outage(status)
        if minimum != self._minimum:
            self._minimum, self._waits_since = minimum, now
        interval = None
        if minimum is not None:
            interval = max((now - self._waits_since) / 10, minimum)
        elif is_transitional(status):
            interval = (self._interval or MIN_POLL_INTERVAL) * 1.5
        self._interval = interval and min(interval, MAX_POLL_INTERVAL)
        return self._interval


def _minimum_interval_in_outage(status: PostgresStatus) -> Seconds | None:
    """Return None unless the server is a primary that cannot commit."""
    if blocks_commits(status):
        return MIN_BLOCKED_POLL_INTERVAL
    is_recovering = status.in_recovery is False and status.process == "starting"
    if is_recovering or _lacks_synchronous_standby(status):
        return MIN_OUTAGE_POLL_INTERVAL
    return None


def _lacks_synchronous_standby(status: PostgresStatus) -> bool:
    if not (
        status.is_primary and status.is_accepting and status.synchronous_standby_names
    ):
        return False
    required = QUANTIFIER.match(status.synchronous_standby_names)
    found = sum(one.sync_state in ("sync", "quorum") for one in status.senders)
    return found < (int(required[1]) if required else 1)


def is_transitional(status: PostgresStatus) -> bool:
    """Return True if the status is transitional and must be polled, because no event
    will signal its change.
    """
    if status.process in ("starting", "unresponsive") or status.end_is_unknown:
        return True
    is_follower = status.is_standby and status.primary_conninfo_host is not None
    return is_follower and status.replication_state != "streaming"


def blocks_commits(status: PostgresStatus) -> bool:
    """Return True for a primary whose commits wait until the daemon names a standby."""
    return (
        status.in_recovery is False and status.synchronous_standby_names == PLACEHOLDER
    )


def has_status_changed(before: PostgresStatus, after: PostgresStatus) -> bool:
    """Return True if the server's condition has changed. Advancing WAL positions do not
    count.
    """
    return _condition(before) != _condition(after)


def _condition(status: PostgresStatus) -> tuple[object, ...]:
    return (
        status.process,
        status.data_directory,
        status.postmaster_pid,
        status.in_recovery,
        status.role_on_disk,
        status.timeline,
        status.replication_state,
        status.primary_conninfo_host,
        status.primary_conninfo_port,
        status.has_apply_delay,
        status.replay_paused,
        status.pending_restart,
        status.end_is_unknown,
        status.full_disk,
        status.lacks_promotion_space,
        _lacks_synchronous_standby(status),
        _standbys_on_timeline(status) if blocks_commits(status) else None,
    )


def _standbys_on_timeline(status: PostgresStatus) -> set[str]:
    return {
        sender.application_name
        for sender in status.senders
        if sender.state == "streaming"
        and (sender.replay_lsn or 0) > status.timeline_start
    }
