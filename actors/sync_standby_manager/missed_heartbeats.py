"""Check the standbys at once when one of them stops acknowledging heartbeats.

A lost standby stays in pg_stat_replication until wal_sender_timeout. While it is listed
in `sync`, commits may wait for it, and a failover may need its vote.

Missed heartbeats alone remove no standby, because only its daemon or UDP may have
failed. They start a period of frequent polls, in which a standby that also confirms no
WAL is given up sooner (`stalled_standbys.py`). On an idle primary, a test commit
provides the WAL to confirm.

This changes only when a standby is given up. The order of the changes to `sync` and
synchronous_standby_names, on which safety depends, is always that of `plan.py`.
"""

from regnal.actors.rule_list import RuleResult
from regnal.actors.sync_standby_manager.rules import OptionalResult, set_standby_names
from regnal.actors.sync_standby_manager.situation import is_protected
from regnal.actors.sync_standby_manager.stalled_standbys import UNHEARD_REPLACED_AFTER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.actors.sync_standby_manager.update import UNHEARD_POLL_TIMER
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.postgres import ObservePostgres
from regnal.messages.timers import SetTimer

UNHEARD_POLL_INTERVAL: Seconds = 0.25


def poll_after_missed_heartbeats(manager: SyncManager, now: Instant) -> OptionalResult:
    """Poll PostgreSQL frequently after a standby has stopped acknowledging heartbeats."""
    missed = manager.recently_missed_heartbeats(now)
    if missed is None or not missed.is_poll_due:
        return None
    takeover = replace(manager.takeover, missed=replace(missed, is_poll_due=False))
    return RuleResult(
        replace(manager, takeover=takeover),
        emitted=(
            ObservePostgres(),
            SetTimer(name=UNHEARD_POLL_TIMER, at=now + UNHEARD_POLL_INTERVAL),
        ),
    )


def write_wal_for_the_standbys_to_confirm(
    manager: SyncManager, now: Instant
) -> OptionalResult:
    """After missed heartbeats, run a test commit if no standby has WAL to confirm.

    Setting synchronous_standby_names to its current value does that.
    """
    missed, text = manager.recently_missed_heartbeats(now), manager.value_text
    if missed is None or missed.is_tested or not manager.is_observed:
        return None
    if now < missed.noticed_at + UNHEARD_REPLACED_AFTER:
        return None  # a standby that has only just joined may not have responded yet
    if not text or manager.is_waiting or manager.doubtful or manager.holds_commits:
        return None
    if not is_protected(manager):
        return None
    if any(one.name in manager.synchronous for one in manager.silences):
        return None
    takeover = replace(manager.takeover, missed=replace(missed, is_tested=True))
    return set_standby_names(
        replace(manager, takeover=takeover),
        text,
        "write_wal_for_the_standbys_to_confirm",
        {"heard": takeover.heard},
    )
