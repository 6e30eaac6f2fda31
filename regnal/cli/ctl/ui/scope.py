"""Read the keys of one cluster, including its Citus groups, into their monitors."""

import logging

from regnal.bridges.dcs.clock import boottime
from regnal.cli.ctl.ui.monitor import ClusterMonitor
from regnal.cli.ctl.ui.reads import ReadPool, SharedRead
from regnal.console.dcs_probe import MIN_INTERVAL
from regnal.console.survey import Fetch
from regnal.messages.base import Instant, Seconds
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.errors import CommandError

logger = logging.getLogger(__name__)

ALARM_INTERVAL: Seconds = 10.0


class ScopeReader:
    def __init__(self, dcs: ClusterDCSClient, pool: ReadPool, fetch: Fetch) -> None:
        self.scope = dcs.options.scope
        self.read = SharedRead(pool, self._read, MIN_INTERVAL)
        self.dcs = dcs
        self._fetch = fetch
        self._write_blocker: str | None = None
        self._alarms_due_at: Instant = 0.0
        self.monitors = [self._new_monitor(None)]
        """One for the cluster, or else one for each of its Citus groups."""

    def _read(self) -> bool:
        try:
            self._update()
        except CommandError as error:
            problem = str(error)
        except Exception as error:  # top level of the thread
            logger.exception("Could not read the cluster %s.", self.scope)
            problem = f"Could not read the cluster: {error}"
        else:
            return True
        for monitor in self.monitors:
            monitor.fail(problem)
        return False

    def _update(self) -> None:
        views = self.dcs.read_cluster_or_groups()
        if (now := boottime()) >= self._alarms_due_at:
            self._alarms_due_at = now + ALARM_INTERVAL
            self._write_blocker = self.dcs.find_write_blocker()
        known = {one.group: one for one in self.monitors}
        monitors = [known.get(group) or self._new_monitor(group) for group in views]
        for monitor in monitors:
            monitor.update(views[monitor.group], self._write_blocker)
        self.monitors = monitors

    def _new_monitor(self, group: int | None) -> ClusterMonitor:
        return ClusterMonitor(self.scope, group, self._fetch, self.read)
