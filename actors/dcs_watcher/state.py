"""The state of the DCS watcher."""

from regnal.actors.shared.member_status import MemberStatus
from regnal.messages.base import Instant, JsonText, MemberName
from regnal.messages.cluster import FailsafeMember, HistoryLine
from regnal.messages.envelope import HybridTime
from regnal.messages.frozen import frozen

TOUCH_AFTER = 0.5
"""Fraction of `loop_wait` after which an observation triggers a write of the member
key.
"""

HEARTBEAT = "heartbeat"
"""Name of the timer that the election actor sets every `loop_wait`. Any actor may
receive it.
"""


@frozen
class ReportedCluster:
    """The leader, members and configuration as last reported in change events."""

    leader: MemberName | None
    last_leader: MemberName | None
    """The most recent leader, even if there is none now."""

    members: tuple[MemberName, ...]
    config: JsonText | None
    is_leader_hanging: bool = False
    """True if another member leads, and has published that its PostgreSQL hangs."""


@frozen
class DcsWatcher(MemberStatus):
    """State of the DCS watcher: this member, the last observed keys and the pending
    writes.
    """

    clock: HybridTime | None = None
    """Timestamp of the current message, or None between messages."""

    told: ReportedCluster | None = None
    """The last reported cluster; None before the first snapshot, which is not a change."""

    away_since: Instant | None = None
    """Start of the DCS outage that the current message ends, or None."""

    store_error: str = ""
    lost_told: bool = False

    touch_due: bool = False
    """True if the current message triggers the periodic write of the member key."""

    touched_at: Instant | None = None
    """Time of the last write of the member key, or None before the first."""

    behind_since: Instant | None = None
    """Time since which every poll has found this standby beyond `maximum_lag_on_failover`, or
    None if the last one did not.
    """

    lag_poll_at: Instant | None = None
    """Time of the next poll of the lagging standby, or None if none is scheduled."""

    quiet_senders: tuple[str, ...] = ()
    """The `sender_key` of each standby that the local primary records as silent or disconnected."""

    unconfirmed_at: tuple[tuple[MemberName, Instant], ...] = ()
    """The members among them that claim to stream, each with the time from which to report it."""

    report_at: Instant | None = None
    """The time of the last timer for a delayed report, or None if none was set."""

    shown: JsonText | None = None
    """The last written member key without its LSNs, or None before the first write."""

    hlc: str = ""
    """The timestamp in the member key: when `shown` or the journal head last changed.

    It does not advance otherwise, so that an idle member does not rewrite its key every
    cycle.
    """

    journal_head: str | None = None
    """Head of the journal's hash chain, for other members to attest; None until
    reported.
    """

    history: tuple[HistoryLine, ...] | None = None
    """The timeline history as last observed or as it must be written; None if never
    seen.
    """

    saved_history: tuple[HistoryLine, ...] = ()
    """The `history` key as saved before a restart. It may be that of a removed cluster."""

    history_due: bool = False
    history_asked: tuple[HistoryLine, ...] | None = None
    """The lines of the last write. A promotion can supersede them before the DCS responds."""

    config: JsonText | None = None
    """The dynamic configuration as last observed or loaded from disk; None if there was
    none.
    """

    is_config_rewritten: bool = False
    """True if `config` is known to have been written since the `sync` key last changed."""

    lacks_config: bool = False
    """True if this member was the leader and `config` was missing at the last cycle."""

    failsafe: tuple[FailsafeMember, ...] | None = None
    failsafe_asked: tuple[FailsafeMember, ...] | None = None
    leads_by_promise: bool = False
    """True if the lease was last extended in failsafe mode rather than by the DCS."""

    asked: tuple[str, ...] = ()
    """Keys with a write that is awaiting a DCS response."""

    resting: tuple[str, ...] = ()
    """Keys whose write completed in this cycle and that are not written again until the
    next.

    The current snapshot may predate the write.
    """

    ended: bool = False
    """True once the daemon's shutdown is complete, after which these keys are not
    maintained.
    """

    def may_write(self, key: str) -> bool:
        """Return True if no write of the key is pending or has just completed."""
        return not self.ended and key not in self.asked and key not in self.resting

    @property
    def lacks_history(self) -> bool:
        """Return True if the `history` key is missing or lacks the local primary's
        timeline.

        A former leader's write can arrive late and overwrite the newer history.
        """
        view = self.cluster
        if view is None or not self.history:
            return False
        return view.history is None or self.completes_history(self.history)

    def completes_history(self, lines: tuple[HistoryLine, ...]) -> bool:
        """Return True if `lines` lead to the local primary's timeline, and the key does not."""
        view, status = self.cluster, self.postgres
        if view is None or not lines or status is None or not status.is_primary:
            return False
        return view.timeline < status.timeline == lines[-1].timeline + 1
