"""Detect the end of a reign, the leadership term during which one member holds the
leader key.

All observers of the key must use these same rules, because the end of a term must have
the same incident ID on every member, in every later reading of the journals, and in
traces.
"""

from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import LeaderView
from regnal.messages.frozen import frozen, replace

SAME_TERM_WINDOW: Seconds = 1.0
"""A leader that recreates its key within this time continues the same term."""

MAX_SNAPSHOT_DELAY: Seconds = 5.0
"""Maximum delay of a stale snapshot. After this time, an old revision indicates that
the DCS was restored or recreated.
"""

MAX_PAST_REVISIONS = 8
"""Number of past key revisions kept to recognize stale snapshots, which usually lag by
one or two.
"""


@frozen
class TermTracker:
    """One member's record of the leader key over time."""

    key: LeaderView | None = None
    """The leader key when it last existed, or None if no leader has been observed."""

    is_led: bool = False
    """True if the key existed in the last snapshot."""

    key_at: Instant | None = None
    """The time at which the key's current revision was first observed, or None if that
    was not in this run of the daemon.
    """

    gone_at: Instant | None = None
    """The time at which the key disappeared. None if it exists, or disappeared before
    this run of the daemon.
    """

    past: tuple[str, ...] = ()
    """Earlier revisions of the key, newest last."""

    def is_stale(self, leader: LeaderView | None, now: Instant) -> bool:
        """Return True if a snapshot with this leader key is older than one that was
        already observed.
        """
        is_recent = self.key_at is not None and now - self.key_at < MAX_SNAPSHOT_DELAY
        return is_recent and leader is not None and str(leader.revision) in self.past

    def ended_by(self, leader: LeaderView | None, now: Instant) -> LeaderView | None:
        """Return the key of the term that has ended if `leader` starts a new term, and
        otherwise None.
        """
        former = self.key
        if former is None or leader is None or self.is_stale(leader, now):
            return None
        if str(former.revision) == str(leader.revision) and former.name == leader.name:
            return None
        gone_for = 0.0 if self.gone_at is None else now - self.gone_at
        return former if is_new_term(former.name, leader.name, gone_for) else None

    def with_key(self, leader: LeaderView | None, now: Instant) -> TermTracker:
        """Return the record updated for a snapshot that contains this leader key."""
        if self.is_stale(leader, now):
            return self
        if leader is None:
            return replace(self, is_led=False, gone_at=now) if self.is_led else self
        past, key_at = self.past, self.key_at
        if self.key is not None and str(self.key.revision) != str(leader.revision):
            past, key_at = (*past, str(self.key.revision))[-MAX_PAST_REVISIONS:], None
        since = now if key_at is None else key_at
        return TermTracker(leader, is_led=True, key_at=since, past=past)


def is_new_term(former: MemberName, leader: MemberName, gone_for: Seconds) -> bool:
    """Return True if `leader` starts a new term rather than continuing the term of
    `former`.

    `gone_for` is the time for which the key was absent in between.
    """
    return leader != former or gone_for >= SAME_TERM_WINDOW
