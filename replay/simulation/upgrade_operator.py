"""A simulated `regnalctl upgrade`, which writes the record as `regnal/operations/upgrade` does.

A command whose preconditions do not hold changes nothing.
"""

import json

from regnal.actors.shared.upgrade import (
    UPGRADE_KEY,
    applies_to,
    parse_upgrade,
    serialize_upgrade,
)
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.upgrade import UpgradeRecord
from regnal.replay.simulation.environment import SimulatedEnvironment

FIRST_VERSION = 15
POLL_INTERVAL: Seconds = 1.0
STANDBY_WAIT: Seconds = 30.0


class UpgradeOperator:
    def __init__(self, cluster: SimulatedEnvironment) -> None:
        self._cluster = cluster
        self.old_system: str | None = None
        """The system identifier before the latest upgrade, or None if none was requested."""

    def upgrade(self, *, holds_back: bool) -> None:
        """Request an upgrade. The last standby is held back if there is another one."""
        view, previous = self._read()
        if view is None or (previous is not None and previous.is_active):
            return
        leader, servers = view.leader_name, self._cluster.postgres
        if leader is None or view.failover or not self._has_primary(view):
            return
        standbys = sorted(set(servers) - {leader})
        is_fit = all(
            self._cluster.is_daemon_responsive(name)
            and (name == leader or servers[name].streaming)
            for name in servers
        )
        if not is_fit or self._cluster.settings_of(leader).paused:
            return
        version = previous.version if previous else FIRST_VERSION
        record = UpgradeRecord(
            step="switching",
            began=f"{self._cluster.scheduler.now:015.3f}",
            by="ann",
            leader=leader,
            held=standbys[-1] if holds_back and len(standbys) > 1 else None,
            old_version=version,
            new_version=version + 1,
            old_system=view.initialize or "",
            standby_wait=STANDBY_WAIT if view.sync and view.sync.leader else 0.0,
            timeline=max(view.timeline, previous.timeline if previous else 0),
        )
        self.old_system = record.old_system
        self._write(record)
        self._finish_when_standbys_follow(record)

    def finish(self) -> None:
        view, record = self._read()
        if view is None or record is None or not applies_to(record, view):
            return
        if record.step == "undoing":
            self._write(record.changed(step="upgraded"))
        elif record.step == "upgraded" and self._has_primary(view, record.new_system):
            self._write(record.changed(held=None))

    def undo(self) -> None:
        view, record = self._read()
        if view is None or record is None:
            return
        if record.step == "switching":
            self._write(record.changed(step="failed", error="it was canceled"))
        elif record.step == "upgraded" and applies_to(record, view):
            held = self._find_old_data(view, record)
            if held is not None and not self._cluster.settings_of(held).paused:
                self._write(record.changed(step="undoing", held=held))

    def _find_old_data(
        self, view: ClusterView, record: UpgradeRecord
    ) -> MemberName | None:
        has_primary = self._has_primary(view, record.new_system)
        found = [
            (server.lsn, name == record.held, name)
            for name, server in self._cluster.postgres.items()
            if (name == record.held or not has_primary)
            and name != record.leader
            and self._cluster.is_daemon_responsive(name)
            and server.exists
            and server.system_identifier == record.old_system
        ]
        return max(found)[2] if found else None

    def _finish_when_standbys_follow(self, started: UpgradeRecord) -> None:
        view, record = self._read()
        if view is not None and record is not None:
            if record.began > started.began:
                return
            streaming = [m for m in view.members if m.replication_state == "streaming"]
            is_due = record.step == "upgraded" and record.held is None
            has_primary = self._has_primary(view, record.new_system)
            if is_due and has_primary and len(streaming) == len(view.members) - 1:
                self._write(record.changed(step="finished"))
        self._cluster.scheduler.after(
            POLL_INTERVAL, lambda: self._finish_when_standbys_follow(started)
        )

    @staticmethod
    def _has_primary(view: ClusterView, system: str | None = None) -> bool:
        leader = view.leader_member
        if leader is None or system not in (None, view.initialize):
            return False
        return leader.role == "primary" and leader.is_running

    def _read(self) -> tuple[ClusterView | None, UpgradeRecord | None]:
        """Return the snapshot and its record, or no snapshot if the DCS is down."""
        view = self._cluster.dcs.view()
        return None if self._cluster.dcs.is_down else view, parse_upgrade(view.config)

    def _write(self, record: UpgradeRecord) -> None:
        keys = self._cluster.dcs.keys
        document = json.loads(keys.config[0]) if keys.config else {}
        text = json.dumps({**document, UPGRADE_KEY: serialize_upgrade(record)})
        self._cluster.dcs.change(keys._replace(config=(text, keys.revision + 1)))
