"""Read one cluster's keys periodically, and provide the documents of its console."""

import json
import logging
import threading
from math import inf
from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.rest.cluster import cluster_document, without_leader
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.http.get_handlers import OVERVIEW_INCIDENTS
from regnal.configuration.problems import ConfigurationError
from regnal.console.cluster_settings import cluster_settings
from regnal.console.dcs_probe import DCSProbe
from regnal.console.incident_lists import ServedIncident
from regnal.console.source import ClusterConsole
from regnal.console.survey import Fetch
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.errors import CommandError
from regnal.operations.session import is_absent

logger = logging.getLogger(__name__)

READ_INTERVAL: Seconds = 2.0
DIAGNOSIS_TIME: Seconds = 300.0
"""The time after a change of leader in which the incidents are fetched without an open page.
Only one member stores the diagnosis, and it may stop before a page is opened.
"""

READER = "regnalctl"
"""The name under which the pages show this program."""


class ClusterMonitor:
    """One cluster or Citus group, whether Regnal or Patroni manages it. A thread reads its keys; the
    members are queried only while a page is open, and after a change of leader.
    """

    def __init__(self, scope: str, dcs: ClusterDCSClient, fetch: Fetch) -> None:
        self.scope = scope
        self.group = dcs.options.group
        self._facts = Facts(member="")
        self._probe = DCSProbe(dcs.read, boottime)
        self._write_blocker: str | None = None
        self._alarms_due_at: Instant = 0.0
        self._leader_changed_at: Instant = -inf
        self.console = ClusterConsole(
            lambda: self.facts,
            fetch,
            boottime,
            write_blocker=lambda: self._write_blocker,
        )
        self._dcs = dcs
        self._read_at: Instant | None = None
        self._error: str | None = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="ui-read", daemon=True)

    @property
    def facts(self) -> Facts:
        """The last snapshot. The DCS counts as unreachable while a read is overdue."""
        facts = self._facts
        is_late = self._probe.is_overdue()
        return replace(facts, store_lost_at=boottime()) if is_late else facts

    @property
    def is_missing(self) -> bool:
        """True if the last snapshot has no such cluster: it was removed, or never existed."""
        view = self._facts.cluster
        return view is not None and is_absent(view)

    def start(self) -> None:
        self._thread.start()

    def request_stop(self) -> None:
        self._stopping.set()

    def join(self) -> None:
        self._thread.join()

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

    @property
    def awaits_diagnosis(self) -> bool:
        return boottime() < self._leader_changed_at + DIAGNOSIS_TIME

    def _run(self) -> None:
        while not self._stopping.is_set():
            try:
                self._update(self._probe.read())
            except CommandError as error:
                self._fail(str(error))
            except Exception as error:  # top level of the thread
                logger.exception("Could not read the cluster %s.", self.scope)
                self._fail(f"Could not read the cluster: {error}")
            self.console.record(is_local_primary=False)
            self._stopping.wait(READ_INTERVAL)
        self._dcs.close()

    def _update(self, view: ClusterView) -> None:
        self._error = None
        try:
            settings = cluster_settings(self.scope, view.config, self.group)
        except ConfigurationError as error:
            # The members also keep their previous settings.
            settings = self._facts.settings or cluster_settings(self.scope, None)
            self._error = f"The dynamic configuration is invalid: {error}"
        before = self._facts.cluster
        self._facts = Facts(member="", settings=settings, cluster=view)
        self._read_at = now = boottime()
        if before is not None and before.leader_name != view.leader_name:
            self._leader_changed_at = now
        if now >= self._alarms_due_at:
            self._alarms_due_at = now + settings.loop_wait
            self._write_blocker = self._dcs.find_write_blocker()

    def _fail(self, error: str) -> None:
        self._error = error
        self._facts = replace(self._facts, store_lost_at=boottime())


def _runs_regnal(view: ClusterView) -> bool:
    """Return True if a member runs Regnal or, if none is left, the last leader did."""
    if view.members:
        return any(one.runs_regnal for one in view.members)
    return view.status is not None and bool(view.status.roster)
