"""Provide the documents of one cluster's console from the last snapshot of its keys."""

import json
from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.rest.cluster import cluster_document, without_leader
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.http.get_handlers import OVERVIEW_INCIDENTS
from regnal.cli.ctl.ui.reads import SharedRead
from regnal.configuration.problems import ConfigurationError
from regnal.console.cluster_settings import cluster_settings
from regnal.console.incident_lists import ServedIncident
from regnal.console.source import ClusterConsole
from regnal.console.survey import Fetch
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.identity import cluster_name
from regnal.operations.session import is_absent

READER = "regnalctl"
"""The name under which the pages show this program."""

MAX_AGE: Seconds = 10.0


class ClusterMonitor:
    """One cluster or Citus group, whether Regnal or Patroni manages it."""

    def __init__(
        self,
        scope: str,
        group: int | None,
        fetch: Fetch,
        read: SharedRead,
    ) -> None:
        self.scope = scope
        self.group = group
        self.name = cluster_name(scope, group)
        self._read = read
        self._facts = Facts(member="")
        self._write_blocker: str | None = None
        self.console = ClusterConsole(
            lambda: self.facts,
            fetch,
            boottime,
            write_blocker=lambda: self._write_blocker,
            is_outdated=lambda: read.is_outdated,
        )
        self._read_at: Instant | None = None
        self._error: str | None = None

    @property
    def facts(self) -> Facts:
        """The last snapshot. The DCS counts as unreachable while a read is overdue, or has
        yet to replace an old snapshot.
        """
        facts, read = self._facts, self._read
        is_old = self._read_at is not None and boottime() > self._read_at + MAX_AGE
        is_late = read.is_overdue or (read.is_pending and is_old)
        return replace(facts, store_lost_at=boottime()) if is_late else facts

    @property
    def is_missing(self) -> bool:
        """True if the last snapshot has no such cluster: it was removed, or never existed."""
        view = self._facts.cluster
        return view is not None and is_absent(view)

    def overview(self) -> dict[str, Any]:
        """Return the body of `GET /overview`, which has no `own` status here."""
        facts, read_at = self.facts, self._read_at
        view, settings = facts.cluster, facts.settings
        is_known = view is not None and facts.store_lost_at is None
        cluster: dict[str, Any] = {"members": [], "scope": self.scope}
        if view is not None and settings is not None:
            shown = view if is_known else without_leader(view)
            cluster = json.loads(cluster_document(shown, settings))
        if self.group is not None:
            cluster["group"] = self.group
        products = {
            "Regnal" if one.runs_regnal else "Patroni"
            for one in (view.members if view else ())
        }
        return {
            "name": READER,
            "scope": self.scope,
            "software": " and ".join(sorted(products, reverse=True)),
            "store_answers": is_known,
            "store_age": None if read_at is None else round(boottime() - read_at),
            "error": self._error,
            "cluster": cluster,
            "cluster_is_known": is_known,
            "incidents": self.incidents()[:OVERVIEW_INCIDENTS],
            **self.console.details(),
        }

    def incidents(self) -> list[ServedIncident]:
        """Return the members' incidents or, in a cluster of Patroni, the promotions in
        the `history` key. The newest comes first.
        """
        view = self.facts.cluster
        if view is None or _runs_regnal(view):
            return list(self.console.incidents.merged)
        return [
            {
                "name": f"timeline-{line.timeline + 1}",
                "weight": "notice",
                "open": False,
                "began": line.at,
                "text": f"{line.leader or 'A standby'} was promoted to timeline "
                f"{line.timeline + 1}",
            }
            for line in reversed(view.history or ())
            if line.at is not None
        ]

    def update(self, view: ClusterView, write_blocker: str | None) -> None:
        self._error = None
        try:
            settings = cluster_settings(self.scope, view.config, self.group)
        except ConfigurationError as error:
            # The members also keep their previous settings.
            settings = self._facts.settings or cluster_settings(self.scope, None)
            self._error = f"The dynamic configuration is invalid: {error}"
        self._write_blocker = write_blocker
        self._facts = Facts(member="", settings=settings, cluster=view)
        self._read_at = boottime()
        self.console.record(is_local_primary=False)

    def fail(self, error: str) -> None:
        self._error = error
        self._facts = replace(self._facts, store_lost_at=boottime())
        self.console.record(is_local_primary=False)


def _runs_regnal(view: ClusterView) -> bool:
    """Return True if a member runs Regnal or, if none is left, the last leader did."""
    if view.members:
        return any(one.runs_regnal for one in view.members)
    return view.status is not None and bool(view.status.roster)
