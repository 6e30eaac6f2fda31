"""`POST /upgrade`, which checks whether this member can be upgraded to a major version.

The check changes nothing and no decision depends on it, so it does not involve the actors.
"""

import asyncio
import threading
from collections.abc import Callable

from regnal.bridges.http.bodies import Document, InvalidBody
from regnal.bridges.http.responses import JSON, Response, text
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.upgrade import UpgradeCheck

CheckUpgrade = Callable[[int, str | None, threading.Event], UpgradeCheck | None]
"""A blocking function of the new version, the leader's `conn_url` (None on the leader) and an
event that cancels it. It returns None if it was canceled.
"""


class UpgradeEndpoint:
    def __init__(
        self,
        member: MemberName,
        check: CheckUpgrade,
        cluster: Callable[[], ClusterView | None],
    ) -> None:
        self._cluster = cluster
        self._member = member
        self._check = check
        self._running = threading.Lock()

    async def respond(self, document: Document) -> Response:
        """Run the check. Raise InvalidBody if the request is invalid."""
        version = document.get("version")
        if not isinstance(version, int) or not 10 <= version <= 99:
            raise InvalidBody(
                "version must be a major version of PostgreSQL, such as 18"
            )
        cluster = self._cluster()
        leader = cluster.leader_member if cluster is not None else None
        if leader is None or not leader.conn_url:
            return text(503, "The cluster has no leader")
        leader_url = None if leader.name == self._member else leader.conn_url
        cancelled = threading.Event()
        try:
            result = await asyncio.to_thread(self._run, version, leader_url, cancelled)
        finally:
            cancelled.set()  # ends the check if the client has disconnected
        if result is None:
            return text(409, "Another check of an upgrade is in progress")
        return Response(200, result.model_dump_json().encode(), JSON)

    def _run(
        self, version: int, leader_url: str | None, cancelled: threading.Event
    ) -> UpgradeCheck | None:
        # The check of a command that was just interrupted may still be cleaning up.
        if not self._running.acquire(timeout=5.0):
            return None
        try:
            return self._check(version, leader_url, cancelled)
        finally:
            self._running.release()
