"""Find and read the clusters of a DCS namespace, as far as a page asks for them."""

import asyncio
import threading
from collections.abc import Iterable
from contextlib import ExitStack

from regnal.cli.ctl.session import CtlSession
from regnal.cli.ctl.ui.monitor import ClusterMonitor
from regnal.cli.ctl.ui.reads import ReadPool, SharedRead
from regnal.cli.ctl.ui.scope import ScopeReader
from regnal.console.survey import member_fetcher
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.identity import is_group_of
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.errors import CommandError

MAX_CLUSTERS = 200
"""The number of clusters that are shown. Each one needs a DCS connection."""

MAX_MEMBER_REQUESTS = 128
"""The number of members that are queried at once. With the DCS connections, they need fewer
than the usual 1,024 open files.
"""

DISCOVERY_INTERVAL: Seconds = 15.0

IDLE_TIME: Seconds = 30.0
"""The time without a request after which the threads and DCS connections are released."""


class Namespace:
    """The monitored clusters. While the server runs, only its event loop may use this."""

    def __init__(self, session: CtlSession, scopes: tuple[str, ...]) -> None:
        """Monitor `scopes`, or all clusters if it is empty."""
        self._session = session
        self._is_named = bool(scopes)
        self._scopes = sorted(set(scopes))
        self._own_scope: str | None = session.document.get("scope")
        # Any scope will do for listing the namespace.
        self._lister = session.new_dcs_client(self._own_scope or "regnalctl")
        self._listing_error: str | None = None
        client = session.client
        self._fetch = member_fetcher(lambda: client)
        self._member_requests = asyncio.Semaphore(MAX_MEMBER_REQUESTS)
        self._pool = ReadPool()
        self._discovery = SharedRead(self._pool, self.discover, DISCOVERY_INTERVAL)
        self._readers: dict[str, ScopeReader] = {}
        self._idle_timer: asyncio.TimerHandle | None = None
        self.name = f"/{self._lister.options.namespace}"

    @property
    def monitors(self) -> dict[str, ClusterMonitor]:
        """The clusters and Citus groups by name. Call `refresh` first."""
        readers = self._readers.values()
        return {one.name: one for reader in readers for one in reader.monitors}

    @property
    def error(self) -> str | None:
        """The reason why the list of clusters may be incomplete, or None if it is not."""
        if self._discovery.is_overdue:
            return "Could not list the clusters. The DCS does not respond."
        if len(self._scopes) > MAX_CLUSTERS:
            return (
                f"Only {MAX_CLUSTERS} of {len(self._scopes)} clusters are shown; name the "
                "clusters to show on the command line."
            )
        return self._listing_error

    @property
    def missing(self) -> list[str]:
        """The clusters that were asked for by name, and that the DCS does not have."""
        missing = [name for name, one in self.monitors.items() if one.is_missing]
        return missing if self._is_named else []

    @property
    def is_complete(self) -> bool:
        """True if every cluster of the namespace has a monitor."""
        return not self._is_named and self.error is None

    def discover(self) -> bool:
        """List the clusters in this thread. Return True if the DCS responded."""
        if self._is_named:
            return False
        try:
            self._scopes, self._listing_error = sorted(self._lister.list_scopes()), None
        except CommandError as error:
            # The account may have access to the configured cluster only.
            self._listing_error = f"Could not list the clusters. {error}"
            self._scopes = sorted({*self._scopes, *filter(None, [self._own_scope])})
        return self._listing_error is None

    async def refresh(self, name: str | None = None) -> None:
        """Update the monitor with this name, or else all monitors."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(
            IDLE_TIME, self.release
        )
        known = self._update_readers()
        # These run together, so that a silent DCS delays the response only once.
        await asyncio.gather(self._discovery.refresh(), _read(known, name))
        await _read(self._update_readers() - known, name)

    def release(self) -> None:
        """End the threads and DCS connections. A later `refresh` connects again."""
        self._pool.release()
        _disconnect([self._lister, *(one.dcs for one in self._readers.values())])

    def _update_readers(self) -> set[ScopeReader]:
        before = self._readers
        self._readers = {
            scope: before.get(scope) or self._new_reader(scope)
            for scope in self._scopes[:MAX_CLUSTERS]
        }
        if removed := before.keys() - self._readers.keys():
            _disconnect([before[scope].dcs for scope in removed])
        return set(self._readers.values())

    def _new_reader(self, scope: str) -> ScopeReader:
        dcs = self._session.new_dcs_client(scope)
        return ScopeReader(dcs, self._pool, self._fetch_in_turn)

    async def _fetch_in_turn(self, member: MemberView, path: str) -> str:
        async with self._member_requests:
            return await self._fetch(member, path)


def _disconnect(clients: Iterable[ClusterDCSClient]) -> None:
    """Close the connections in a thread, because that can wait for the DCS."""
    with ExitStack() as stack:
        for connection in filter(None, [one.detach() for one in clients]):
            stack.callback(connection.close)
        threading.Thread(target=stack.pop_all().close, name="ui-close").start()


async def _read(readers: Iterable[ScopeReader], name: str | None) -> None:
    wanted = (
        one
        for one in readers
        if name is None or name == one.scope or is_group_of(name, one.scope)
    )
    await asyncio.gather(*(one.read.refresh() for one in wanted))
