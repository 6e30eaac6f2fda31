"""What the store's watcher knows."""

from regnal.actors.known.own_member import OwnMember
from regnal.messages.base import Instant, JsonText, MemberName
from regnal.messages.cluster import FailsafeMember, HistoryLine
from regnal.messages.envelope import HybridTime
from regnal.messages.frozen import frozen

TOUCH_AFTER = 0.5
"""Of loop_wait: an observation after that long is a reason to write our key."""

HEARTBEAT = "heartbeat"
"""Name of the timer that election sets every loop_wait and all may hear."""


@frozen
class LastTold:
    """The cluster as we last told of it."""

    leader: MemberName | None
    last_leader: MemberName | None
    """The last one that there was."""

    members: tuple[MemberName, ...]
    config: JsonText | None


@frozen
class DcsWatcher(OwnMember):
    """Our member, the keys as last observed, and what was written of them."""

    clock: HybridTime | None = None
    """Stamp of the message just heard; None between messages."""

    told: LastTold | None = None
    """None: the cluster was never seen; what is found first is not a change."""

    away_since: Instant | None = None
    """Since when the store had not answered, if the message just heard is its return."""

    store_error: str = ""
    lost_told: bool = False

    touch_due: bool = False
    """Whether the message just heard asks for the routine write."""

    touched_at: Instant | None = None
    """When our key was written last; None: not yet."""

    shown: JsonText | None = None
    """What others must hear of at once, as last written; None: not written yet."""

    hlc: str = ""
    """Our clock as the key shows it: of when `shown` or the head changed.  By itself it
    must not make every beat of an idle member a write."""

    journal_head: str | None = None
    """Of our journal, for others to witness; None: not told yet."""

    history: tuple[HistoryLine, ...] | None = None
    """As last observed, or as it must be written; None: never seen."""

    history_due: bool = False
    config: JsonText | None = None
    """As last observed, or as kept beside the data; None: there never was any."""

    lacks_config: bool = False
    """Whether the cluster that we lead had no configuration when our heart last beat."""

    failsafe: tuple[FailsafeMember, ...] | None = None
    failsafe_asked: tuple[FailsafeMember, ...] | None = None
    leads_by_promise: bool = False
    """Whether the lease was last prolonged by the members and not by the store."""

    asked: tuple[str, ...] = ()
    """Keys whose write the store has not answered."""

    resting: tuple[str, ...] = ()
    """Keys that were answered since the last beat, and are not written again before
    the next: what we see of them may be older than the answer."""

    ended: bool = False
    """Whether the daemon is done: nothing is written any more."""

    def may_ask(self, key: str) -> bool:
        """Whether a write of the key is neither under way nor was just answered."""
        return not self.ended and key not in self.asked and key not in self.resting

    @property
    def lacks_history(self) -> bool:
        """Whether the key is gone, or ends before the timeline that our primary writes on: what
        a former leader wrote may come late."""
        view, status = self.cluster, self.postgres
        if view is None or not self.history:
            return False
        if view.history is None:
            return True
        if status is None or not status.is_primary:
            return False
        return view.timeline < status.timeline == self.history[-1].timeline + 1
