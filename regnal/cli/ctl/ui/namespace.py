"""Find the clusters in a DCS namespace, and keep a monitor running for each one."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing

from regnal.cli.ctl.session import CtlSession
from regnal.cli.ctl.ui.monitor import ClusterMonitor
from regnal.console.source import SURVEY_LIFETIME
from regnal.console.survey import member_fetcher
from regnal.messages.identity import cluster_name
from regnal.operations.errors import CommandError

MAX_CLUSTERS = 200
"""The number of clusters that are shown. Each one needs a thread and a DCS connection."""


class Namespace:
    """The monitored clusters. Only one thread may call `refresh` and `close`."""

    def __init__(self, session: CtlSession, scopes: tuple[str, ...]) -> None:
        """Monitor `scopes`, or all clusters if it is empty."""
        self._session = session
        self._scopes = scopes
        self._own_scope: str | None = session.document.get("scope")
        # Any scope will do for listing the namespace.
        self._lister = session.new_dcs_client(self._own_scope or "regnalctl")
        client = session.client
        self._fetch = member_fetcher(lambda: client)
        self.name = f"/{self._lister.options.namespace}"
        self.monitors: Mapping[str, ClusterMonitor] = {}
        self.error: str | None = None
        """The reason why the list of clusters may be incomplete, or None if it is not."""

    @property
    def missing(self) -> list[str]:
        """The clusters that were asked for by name, and that the DCS does not have."""
        missing = [name for name, one in self.monitors.items() if one.is_missing]
        return missing if self._scopes else []

    @property
    def is_complete(self) -> bool:
        """True if every cluster that the last `refresh` could find has a monitor."""
        return not self._scopes and self.error is None

    def refresh(self) -> None:
        """Start monitoring new clusters, and stop monitoring removed ones."""
        scopes = self._find_scopes()
        clusters = [
            (scope, group)
            for scope in scopes[:MAX_CLUSTERS]
            for group in self._find_groups(scope)
        ]
        count = len(clusters) + len(scopes[MAX_CLUSTERS:])
        if count > MAX_CLUSTERS:
            self.error = (
                f"Only {MAX_CLUSTERS} of {count} clusters are shown; name the "
                "clusters to show on the command line."
            )
        self._monitor(clusters[:MAX_CLUSTERS])

    async def collect_diagnoses(self) -> None:
        """Fetch the incidents of the clusters whose leader has changed, until canceled."""
        while True:
            due = (one for one in self.monitors.values() if one.awaits_diagnosis)
            await asyncio.gather(*(one.console.refresh_incidents() for one in due))
            await asyncio.sleep(SURVEY_LIFETIME)

    def close(self) -> None:
        self._monitor([])
        self._lister.close()

    def _find_scopes(self) -> list[str]:
        if self._scopes:
            return sorted(set(self._scopes))
        try:
            found = self._lister.list_scopes()
        except CommandError as error:
            # The account may have access to the configured cluster only.
            self.error = f"Could not list the clusters. {error}"
            known = (one.scope for one in self.monitors.values())
            return sorted({*known, *filter(None, [self._own_scope])})
        self.error = None
        return sorted(found)

    def _find_groups(self, scope: str) -> Sequence[int | None]:
        """Return the Citus groups of a scope, or only None if it has none."""
        known = [one for one in self.monitors.values() if one.scope == scope]
        view = known[0].facts.cluster if known and known[0].group is None else None
        if view is not None and view.members:
            return [None]
        try:
            with closing(self._session.new_dcs_client(scope)) as dcs:
                return list(dcs.read_groups()) or [None]
        except CommandError:  # The monitors show the error.
            return [one.group for one in known] or [None]

    def _monitor(self, clusters: list[tuple[str, int | None]]) -> None:
        before = self.monitors
        named = {cluster_name(*cluster): cluster for cluster in clusters}
        self.monitors = {
            name: before.get(name) or self._start(*cluster)
            for name, cluster in named.items()
        }
        removed = [one for name, one in before.items() if name not in self.monitors]
        for monitor in removed:
            monitor.request_stop()
        for monitor in removed:
            monitor.join()

    def _start(self, scope: str, group: int | None) -> ClusterMonitor:
        dcs = self._session.new_dcs_client(scope, group)
        monitor = ClusterMonitor(scope, dcs, self._fetch)
        monitor.start()
        return monitor
