"""Recognize a standby that receives WAL but does not replay it.

Its promotion would hang, so it does not outrank an equal standby that replays.
"""

from regnal.messages.base import LSN, Instant, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.messages.postgres import PostgresStatus
from regnal.messages.reasons import Reason, because

STALLED_AFTER: Seconds = 2.0


@frozen
class PendingReplay:
    """Received WAL that follows the LSN `replayed`."""

    replayed: LSN
    since: Instant
    is_stalled: bool = False


def update_replay(
    pending: PendingReplay | None, status: PostgresStatus, now: Instant
) -> PendingReplay | None:
    """Return the WAL that awaits replay according to `status`, or None if there is none."""
    replayed = status.replayed_lsn
    if not status.is_standby or not replayed or (status.received_lsn or 0) <= replayed:
        return None
    if pending is None or pending.replayed != replayed:
        return PendingReplay(replayed, now)
    return replace(pending, is_stalled=now >= pending.since + STALLED_AFTER)


def replay_obstacle(status: PostgresStatus, *, is_stalled: bool) -> Reason | None:
    """Return what holds up a standby's replay, or None if nothing is known to."""
    if status.replay_paused:
        return because("REPLAY_IS_PAUSED")
    if status.has_apply_delay:
        return because("REPLAY_IS_DELAYED")
    if is_stalled and status.replay_blocker_pid is not None:
        return because("REPLAY_IS_BLOCKED", pid=status.replay_blocker_pid)
    return None
