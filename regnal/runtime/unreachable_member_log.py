"""Log the members that do not respond during an election (ELEC-10)."""

import logging

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.probes import PeersProbed

logger = logging.getLogger(__name__)


class UnreachableMemberLogger:
    """A logger that reports each unresponsive member once, until it responds again."""

    def __init__(self) -> None:
        self._urls: dict[MemberName, str] = {}
        """API URL of each member. Members whose key has expired are included, because
        elections query them too.
        """

        self._unresponsive: set[MemberName] = set()

    def update_urls(self, view: ClusterView) -> None:
        self._urls |= {one.name: one.api_url for one in view.members if one.api_url}

    def receive(self, probed: PeersProbed) -> None:
        for peer in probed.peers:
            if peer.answered:
                self._unresponsive.discard(peer.name)
            elif peer.name not in self._unresponsive:
                self._unresponsive.add(peer.name)
                logger.info(
                    "%s does not respond at %s: %s",
                    peer.name,
                    self._urls.get(peer.name, "an unknown address"),
                    peer.error,
                )
