"""Keeps a large cluster from telling itself all day how far its standbys are.

Whatever changes in the store is told as a view of all keys.  While somebody writes to
PostgreSQL each member publishes its position once a beat, so that each would hear of,
and record, as many views as there are members, each as large as the cluster: at a
hundred members, megabytes a second.  So in a large cluster views in which only positions
have moved wait for their turn.  Any other change is told at once.
"""

import threading
from operator import attrgetter

from regnal.bridges.contract import Clock, Voice
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    MemberView,
    StoreWentBack,
)
from regnal.messages.envelope import Envelope

SMALL = 10
"""Members of a cluster that hears of every position at once."""

PAUSE: Seconds = 0.1
"""Between two such views, for each member: what a member hears does not grow with the
cluster, and at a hundred members it hears of all positions once in a beat of 10 s."""

_POSITIONS = (
    "document",
    "hlc",
    "journal_head",
    "receive_lsn",
    "replay_lsn",
    "xlog_location",
)

_standing = attrgetter(
    *(name for name in MemberView.model_fields if name not in _POSITIONS)
)
"""What a member says but for where it is."""


class PacedVoice:
    """The voice of the bridge to the store (see `bridges.contract.Voice`)."""

    def __init__(self, voice: Voice, clock: Clock) -> None:
        self._voice = voice
        self._clock = clock
        self._saying = threading.Lock()
        """Guards what follows, and keeps views in their order."""

        self._view: ClusterView | None = None
        """What came last: told, or waiting because only positions had moved."""

        self._told_at: Instant = 0.0
        self._waiting: ClusterObserved | None = None

    def say(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        """A view that waits is told with the next word after its turn has come: there is
        one at every beat at the latest."""
        if isinstance(message, ClusterObserved):
            with self._saying:
                if cause is None and self._may_wait(message.view):
                    self._waiting, self._view = message, message.view
                else:
                    self._tell(message, cause)
            return
        if isinstance(message, StoreWentBack):
            with self._saying:
                # What waits is newer than all that the store knows, and the next view is news.
                self._waiting = self._view = None
        self._voice.say(message, cause)
        if self._waiting is None:
            return
        with self._saying:
            waiting = self._waiting
            if waiting is not None and not self._may_wait(waiting.view):
                self._tell(waiting, None)

    def _tell(self, message: ClusterObserved, cause: Envelope[Message] | None) -> None:
        self._waiting = None
        self._view = message.view
        self._told_at = self._clock()
        self._voice.say(message, cause)

    def _may_wait(self, view: ClusterView) -> bool:
        size = len(view.members)
        if size <= SMALL or self._clock() >= self._told_at + PAUSE * size:
            return False
        return self._view is not None and only_positions_moved(self._view, view)


def only_positions_moved(before: ClusterView, now: ClusterView) -> bool:
    """Whether nothing else differs between the two views."""
    if not now.model_copy(update={"members": before.members}).shows_the_same_as(before):
        return False
    if len(now.members) != len(before.members):
        return False
    return all(
        ours is theirs or _standing(ours) == _standing(theirs)
        for ours, theirs in zip(before.members, now.members, strict=True)
    )
