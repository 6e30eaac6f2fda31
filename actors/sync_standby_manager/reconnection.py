"""Keep the standbys in the `sync` key while they reconnect to a restarted primary (SYNC-21).

Without this wait, every restart would be followed by a period in which commits are
acknowledged without a standby, and no member could replace the primary.
"""

from regnal.actors.sync_standby_manager.plan import is_safe
from regnal.actors.sync_standby_manager.situation import sync_situation
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.timers import SetTimer

RECONNECT_TIMEOUT: Seconds = 1.0
RECONNECT_TIMER = "sync_standby_manager:reconnect"


def update_wait(
    before: SyncManager, manager: SyncManager, now: Instant
) -> tuple[SyncManager, tuple[SetTimer, ...]]:
    """Start the wait if the primary has just restarted. Return the state and the timer
    that ends the wait.

    There is no second wait until the standbys have reconnected or were removed. In a crash
    loop, a lost standby would otherwise block commits for as long as the loop lasts.
    """
    if not manager.is_primary:
        return manager, ()
    if manager.reconnect_until is not None:
        if _is_standby_expected(manager):
            return manager, ()
        return replace(manager, reconnect_until=None), ()
    if before.is_primary:
        return manager, ()
    # After the crash of a backend, PostgreSQL restarts without a change of the phase.
    was_down = before.phase in ("starting", "restarting") or (
        before.postgres is not None and not before.postgres.is_accepting
    )
    if not was_down or not _is_standby_expected(manager):
        return manager, ()
    until = now + RECONNECT_TIMEOUT
    timer = SetTimer(name=RECONNECT_TIMER, at=until)
    return replace(manager, reconnect_until=until), (timer,)


def awaits_reconnection(manager: SyncManager, now: Instant) -> bool:
    until = manager.reconnect_until
    return until is not None and now < until and _is_standby_expected(manager)


def _is_standby_expected(manager: SyncManager) -> bool:
    """Return True if commits wait for the standbys in the key, and one of them is about
    to reconnect. Patroni's standbys are not, because nothing wakes them.
    """
    if not manager.is_synchronous or manager.cluster is None:
        return False
    situation = sync_situation(manager)
    key = situation.key
    if key is None or not is_safe(situation.effective_value(situation.value), key):
        return False
    missing = set(key.names) - set(situation.streaming)
    return any(
        member.is_running and member.runs_regnal and sender_key(member.name) in missing
        for member in manager.cluster.members
    )
