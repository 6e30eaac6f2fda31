"""Checks of a major version upgrade in a simulation (UPG-02, UPG-04, UPG-07, UPG-11).

They follow the records that the DCS has stored and the servers that have accepted writes,
independently of what the daemons believe.
"""

from collections.abc import Mapping

from regnal.actors.shared.upgrade import parse_upgrade
from regnal.messages.base import Instant, JsonText, MemberName
from regnal.messages.upgrade import UpgradeRecord
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.postgres import SimulatedPostgres


class UpgradeHistory:
    """Each `find_` method returns a description of a violation, or None if there is none."""

    def __init__(
        self, dcs: SimulatedDCS, servers: Mapping[MemberName, SimulatedPostgres]
    ) -> None:
        self.record: UpgradeRecord | None = None
        """The latest record that the DCS has stored, even if it has lost that since."""

        self._dcs = dcs
        self._servers = servers
        self._config: JsonText | None = None
        self._writable: set[str | None] = set()
        """The system identifiers of the data that may accept writes.

        If the DCS loses a commit before its data have accepted writes, either version may
        continue, and the first to accept writes excludes the other.
        """

        self._last_written: str | None = None
        self._awaits_undo = False
        self._needs_standby = False
        """True if commits waited for a standby before the upgrade, and none has returned."""

        self._started_at: Instant | None = None
        """The time at which the upgraded data first accepted writes."""

        self._emptied: set[MemberName] = set()
        self._recorded: set[str | None] = set()
        """The system identifiers that any record has named."""

    def is_obsolete(self, name: MemberName) -> bool:
        """Return True if the member's data may not accept writes."""
        system = self._servers[name].system_identifier
        return self.record is not None and system not in self._writable

    def has_missed_upgrades(self, name: MemberName) -> bool:
        """Return True if only an earlier upgrade's record names the member's data."""
        record, system = self.record, self._servers[name].system_identifier
        current = (record.old_system, record.new_system) if record else ()
        return system in self._recorded and system not in current

    def is_held_back(self, name: MemberName) -> bool:
        record = self.record
        if record is None or record.step not in ("upgraded", "undoing"):
            return False
        return record.held == name and self.is_obsolete(name)

    def is_undone_by(self, name: MemberName) -> bool:
        """Return True if the member, just promoted, is the first primary after an undo."""
        record = self.record
        return (
            record is not None
            and record.step == "undone"
            and self._awaits_undo
            and not self.is_obsolete(name)
        )

    def find_violation(self, now: Instant) -> str | None:
        """Check the servers after an event."""
        self._follow_record()
        if self.record is None:
            return None
        for name, server in self._servers.items():
            if server.accepts_writes:
                if self.is_obsolete(name):
                    return f"UPG-04: {name} accepts writes with obsolete data"
                self._last_written = server.system_identifier
                self._writable = {self._last_written}
                self._awaits_undo &= self.record.step != "undone"
            staged = server.upgrade
            if staged and staged.is_discarded and self._writable == {staged.system}:
                return f"UPG-02: {name} started the old data of a committed upgrade"
        return self._find_unconfirmed_commits(self.record, now)

    def _find_unconfirmed_commits(
        self, record: UpgradeRecord, now: Instant
    ) -> str | None:
        leader = self._servers[record.leader]
        if leader.system_identifier == record.old_system:
            self._needs_standby = bool(leader.synchronous_standby_names)
            self._started_at, self._emptied = None, set()
            return None
        if not self._needs_standby or record.step != "upgraded":
            return None
        standbys = set(self._servers) - {record.leader, record.held}
        self._emptied |= {name for name in standbys if not self._servers[name].exists}
        if not leader.accepts_writes:
            return None
        self._started_at = self._started_at or now
        has_standby = any(
            one.streaming and one.system_identifier == record.new_system
            for one in self._servers.values()
        )
        is_overdue = now >= self._started_at + record.standby_wait
        if has_standby or is_overdue or self._emptied == standbys:
            self._needs_standby = False
        elif not leader.commits_wait:
            return f"UPG-11: {record.leader} acknowledges commits before a standby is upgraded"
        return None

    def find_overwrite_violation(self, name: MemberName) -> str | None:
        """Check a member whose data are about to be removed, rewound or upgraded."""
        if self._servers[name].exists and self.is_held_back(name):
            return f"UPG-07: {name} overwrites the data that are held back"
        return None

    def _follow_record(self) -> None:
        config = self._dcs.keys.config[0] if self._dcs.keys.config else None
        if config is self._config:
            return
        self._config = config
        stored, known = parse_upgrade(config), self.record
        if _position(stored) < _position(known):
            self._writable.add(self._last_written)
        elif stored is not None and stored != known:
            self.record = stored
            self._recorded |= {stored.old_system, stored.new_system}
            is_undoing = stored.step == "undoing"
            self._awaits_undo |= is_undoing
            self._writable = {stored.new_system if is_undoing else stored.system}


def _position(record: UpgradeRecord | None) -> tuple[str, int]:
    return (record.began, record.serial) if record else ("", 0)
