"""Detect a second daemon with this member's name while both run (P-ELEC-14).

The check at startup misses one that starts at the same time. Both would take the leader key for
their own, and be promoted.
"""

import logging
from collections.abc import Callable

from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import Settings

OVERWRITES = 3
"""Number of times that another daemon must have replaced this member's key. A delayed write of an
earlier run, or a restore of the DCS, can do so once.
"""

logger = logging.getLogger(__name__)


class NamesakeDetector:
    """Calls `abort` in one of two daemons that keep replacing each other's member key."""

    def __init__(self, settings: Settings, abort: Callable[[str], None]) -> None:
        self._name = settings.name
        self._scope = settings.scope
        self._abort = abort
        self._own_urls = frozenset({settings.api_url})
        self._own: MemberView | None = None
        """This daemon's key, if the previous snapshot had it."""

        self._overwrites: dict[str, int] = {}

    def reconfigure(self, api_url: str) -> None:
        self._own_urls |= {api_url}

    def observe(self, view: ClusterView) -> None:
        seen = view.member(self._name)
        if seen is None or not seen.api_url:
            return
        if seen.api_url in self._own_urls:
            self._own = seen
            return
        own, self._own = self._own, None
        if own is None:
            return
        count = self._overwrites.get(seen.api_url, 0) + 1
        self._overwrites[seen.api_url] = count
        if count < OVERWRITES:
            return
        conflict = describe_name_conflict(seen, self._scope)
        # Patroni never exits because of a namesake.
        if not seen.runs_regnal or _rank(own) < _rank(seen):
            self._abort(conflict)
        elif count == OVERWRITES:
            logger.error("%s", conflict)


def describe_name_conflict(other: MemberView, scope: str) -> str:
    return (
        f"name: a member {other.name!r} of the cluster {scope!r} "
        f"is already running at {other.api_url}; give each member a unique name"
    )


def _rank(member: MemberView) -> tuple[bool, str]:
    """Return a key by which both daemons agree on the one that stays."""
    return member.role == "primary", member.api_url or ""
