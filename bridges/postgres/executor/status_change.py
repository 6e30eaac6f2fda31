"""Decide whether a PostgreSQL status is worth reporting, and whether to keep polling."""

from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.postgres import PostgresStatus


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
        _standbys_on_timeline(status) if blocks_commits(status) else None,
    )


def _standbys_on_timeline(status: PostgresStatus) -> set[str]:
    return {
        sender.application_name
        for sender in status.senders
        if sender.state == "streaming"
        and (sender.replay_lsn or 0) > status.timeline_start
    }
