"""Reigns: the time in which one member holds the leader key, and when that has ended.

All who watch a key must agree on it, since a reign's end has one name on every member, in
every later reading of their journals, and in the traces that are made of them.
"""

from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import LeaderView
from regnal.messages.frozen import frozen, replace

SAME_REIGN: Seconds = 1.0
"""A key that its holder writes anew within this time is not another reign."""

LATE: Seconds = 5.0
"""By which a view may be late.  Later a revision of before is that of a store which was
restored, or begun anew."""

KEYS_REMEMBERED = 8
"""How far back a view is known to be old; one that is late is so by one or two."""


@frozen
class Reigns:
    """The leader key, as one member has seen it over time."""

    key: LeaderView | None = None
    """As last seen in somebody's hands; None: nobody was seen to lead."""

    is_led: bool = False
    """Whether somebody holds it, as last seen."""

    key_at: Instant | None = None
    """When its present revision was first seen; None: not in this life."""

    gone_at: Instant | None = None
    """Since when nobody holds it; None: somebody does, or it went before this life."""

    past: tuple[str, ...] = ()
    """Revisions of the keys before it, the newest last."""

    def is_late(self, leader: LeaderView | None, now: Instant) -> bool:
        """Whether a view with this key is older than what was seen already."""
        is_recent = self.key_at is not None and now - self.key_at < LATE
        return is_recent and leader is not None and str(leader.revision) in self.past

    def ended_by(self, leader: LeaderView | None, now: Instant) -> LeaderView | None:
        """The key of the reign that is over, now that this is seen; None: no other begins."""
        former = self.key
        if former is None or leader is None or self.is_late(leader, now):
            return None
        if str(former.revision) == str(leader.revision) and former.name == leader.name:
            return None
        gone_for = 0.0 if self.gone_at is None else now - self.gone_at
        return former if is_another(former.name, leader.name, gone_for) else None

    def with_key(self, leader: LeaderView | None, now: Instant) -> "Reigns":
        """After a view with this key."""
        if self.is_late(leader, now):
            return self
        if leader is None:
            return replace(self, is_led=False, gone_at=now) if self.is_led else self
        past, key_at = self.past, self.key_at
        if self.key is not None and str(self.key.revision) != str(leader.revision):
            past, key_at = (*past, str(self.key.revision))[-KEYS_REMEMBERED:], None
        since = now if key_at is None else key_at
        return Reigns(leader, is_led=True, key_at=since, past=past)


def is_another(former: MemberName, leader: MemberName, gone_for: Seconds) -> bool:
    """Whether the leader begins another reign than the last one that was seen.

    `gone_for`: how long nobody was seen to hold the key in between.
    """
    return leader != former or gone_for >= SAME_REIGN
