"""Track what members publish in the DCS: signs of life, and the timestamps used for
clock alignment.
"""

from regnal.messages.base import JsonText, MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.replay.evidence.member_history import (
    BootTime,
    MemberHistory,
    ObservedStamp,
    ObservedStatus,
)

MAX_STAMPS = 50_000
"""Maximum number of published timestamps in a history. Beyond it, every second one is
dropped.
"""


class MemberTracker:
    """Maintainer of a history's `published`, `observed_stamps`, `statuses`, `primaries` and
    `sites`.
    """

    def __init__(self, history: MemberHistory) -> None:
        self.history = history
        self._stamps: dict[MemberName, str] = {}
        self._documents: dict[MemberName, JsonText] = {}
        """The last observed value of each member's DCS key."""

        self._follows_unread = False
        """True from a segment whose predecessor was not read until the next publication."""

        self._earlier_stamp: str | None = None
        """The timestamp that the member may have first published in an unread segment.

        A member repeats its timestamp until its status changes. The time of a repetition
        would misalign the clocks.
        """

    def start_run(self) -> None:
        self._documents.clear()
        self._follows_unread = False

    def resume_after_unread(self) -> None:
        self._documents.clear()
        self._follows_unread = True

    def process_view(self, view: ClusterView, when: BootTime) -> None:
        sites = {one.name: one.site for one in view.members if one.site}
        if not self.history.sites or self.history.sites[-1][1] != sites:
            self.history.sites.append((when, sites))
        for other in view.members:
            if other.role == "primary" and other.conn_url and other.timeline:
                server = other.conn_url, other.timeline
                self.history.primaries.setdefault(server, set()).add(other.name)
            if other.name != self.history.member:
                self._record_stamp(other, when)
            # An observer does not write its own member's key.
            if other.name != self.history.member or self.history.is_observed:
                self._record_status(other, when)

    def process_own_document(self, document: JsonText, when: BootTime) -> None:
        _, found, rest = document.partition('"hlc":"')
        own = rest.partition('"')[0]
        if self._follows_unread:
            self._follows_unread, self._earlier_stamp = False, own
        if found and own != self._earlier_stamp:
            published = self.history.published
            published.setdefault(own, when)
            if len(published) > MAX_STAMPS:
                for stamp in list(published)[::2]:
                    del published[stamp]

    def _record_stamp(self, other: MemberView, when: BootTime) -> None:
        if other.hlc is None or self._stamps.get(other.name) == other.hlc:
            return
        self._stamps[other.name] = other.hlc
        self.history.observed_stamps.append(ObservedStamp(other.name, other.hlc, when))
        if len(self.history.observed_stamps) > MAX_STAMPS:
            del self.history.observed_stamps[::2]

    def _record_status(self, other: MemberView, when: BootTime) -> None:
        """Record a sign of life if the other member's key has changed.

        The first observed value is ignored, because it may be old.
        """
        before = self._documents.get(other.name)
        self._documents[other.name] = other.document
        if before in (None, other.document):
            return
        statuses, lsn = self.history.statuses, other.xlog_location
        statuses.append(
            ObservedStatus(
                other.name,
                when,
                other.role,
                other.state,
                lsn,
                other.last_words,
                other.is_hanging,
            )
        )
        if len(statuses) > MAX_STAMPS:
            del statuses[::2]
