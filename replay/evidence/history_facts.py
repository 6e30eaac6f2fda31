"""Track the state variables that derive from the `Facts` which a member's actors
shared.

Only `update_facts` interprets what a message means for the lease, the DCS or the postmaster.
This module decides when a state variable is updated and how its states are named.
"""

from typing import Any, cast, get_args

from regnal.actors.facts import Facts
from regnal.actors.facts_update import update_facts_from_journal
from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.upgrade import parse_upgrade, serialize_upgrade
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    StoreAnswered,
    StoreUnreachable,
    SyncState,
)
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
)
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import PostmasterExited
from regnal.messages.restore import RestoreRecord, serialize_record
from regnal.messages.settings import ConfigurationApplied
from regnal.replay.evidence.decoding import RecordedSettings
from regnal.replay.evidence.member_history import (
    BootTime,
    MemberHistory,
    ObservedLeaderKey,
    ObservedSettings,
    Resumption,
    StateVariable,
)
from regnal.replay.evidence.record_scan import ScannedRecord, as_dict
from regnal.replay.evidence.sanitize import parse_valid_fields
from regnal.replay.evidence.wall_clock import parse_wall_time

RESET_ON_START: tuple[StateVariable, ...] = (
    "service",
    "phase",
    "postgres",
    "replication",
    "lease",
    "store",
    "leader",
)
"""State variables that are reset to `unknown` when the daemon starts."""


class FactTracker:
    """Maintainer of a history's `lease`, `store`, `leader`, `phase` and `paused` state
    variables.
    """

    def __init__(self, history: MemberHistory) -> None:
        self.history = history
        self.facts = Facts(history.member)
        self._upgrade_step: tuple[str, str] | None = None
        """The start and the step of the last upgrade record, or None if there was none."""

        self._restore: RestoreRecord | None = None
        """The last record of a restore, or None if there was none."""

        self._snapshot_keys: tuple[ClusterView, ScannedRecord, BootTime] | None = None
        """The DCS keys in the snapshot at which reading began, until the next message."""

    def start_run(self, entry: ScannedRecord, when: BootTime) -> None:
        self.facts, self._snapshot_keys = Facts(self.history.member), None
        for variable in RESET_ON_START:
            self.history.record_change(variable, when, "unknown", entry.number)

    def process(self, entry: ScannedRecord, when: BootTime) -> None:
        if entry.message is None:
            return
        self._adopt_snapshot_keys(entry)
        before = self.facts
        self.facts = update_facts_from_journal(before, entry.message, when.at)
        for variable, state in _derive_states(before, self.facts, entry):
            self.history.record_change(variable, when, state, entry.number)
        match entry.message:
            case ClusterObserved(view=view):
                self._record_keys(view, entry, when)
                self._record_upgrade(view, entry, when)
                self._record_restore(view, entry, when)
            case ConfigurationApplied():
                self._record_settings(entry.data, entry, when)

    def process_snapshot(
        self, state: dict[str, Any], entry: ScannedRecord, when: BootTime
    ) -> None:
        """Take from an actor's state what messages report only when it changes."""
        history, number = self.history, entry.number
        self._record_settings(state, entry, when)
        is_paused = history.settings[-1].values.get("paused") is True
        history.record_change(
            "paused", when, "paused" if is_paused else "automatic", number
        )
        if state.get("phase") in get_args(Phase):
            history.record_change("phase", when, state["phase"], number)
        cluster = as_dict(state.get("cluster"))
        view, _ = parse_valid_fields(ClusterView, cluster)
        if cluster and view is not None and state.get("store_lost_at") is None:
            self._snapshot_keys = view, entry, when
        sync = as_dict(cluster.get("sync"))
        key, _ = parse_valid_fields(SyncState, sync)
        standbys = () if key is None else key.standbys
        history.resumptions.append(Resumption(when, number, standbys))

    def _adopt_snapshot_keys(self, entry: ScannedRecord) -> None:
        """Record the snapshot's keys, because an idle cluster's are observed again only much
        later. They are discarded if older, deferred messages follow the snapshot.
        """
        pending, self._snapshot_keys = self._snapshot_keys, None
        if pending is None:
            return
        view, snapshot, when = pending
        heard, following = (
            str(one).rpartition("/")[2]
            for one in (snapshot.fields.get("heard"), entry.fields.get("id"))
        )
        if heard.isdecimal() and following.isdecimal() and int(heard) < int(following):
            self._record_keys(view, snapshot, when)
            self.history.record_change(
                "leader", when, view.leader_name or "nobody", snapshot.number
            )

    def _record_keys(
        self, view: ClusterView, entry: ScannedRecord, when: BootTime
    ) -> None:
        key = ObservedLeaderKey(
            when,
            holder=view.leader_name,
            revision=str(view.leader.revision) if view.leader else "",
            request=view.failover,
            members=tuple(one.name for one in view.members),
            record=entry.number,
            is_initialized=view.is_initialized,
        )
        seen = self.history.leader_keys
        if not seen or _key_identity(seen[-1]) != _key_identity(key):
            seen.append(key)
        for line in view.history or ():
            if line.leader:
                promoted = line.leader, parse_wall_time(str(line.at))
                self.history.promotions[line.timeline + 1] = promoted

    def _record_upgrade(
        self, view: ClusterView, entry: ScannedRecord, when: BootTime
    ) -> None:
        """Record each step of an upgrade as an event, with the record as its content."""
        record = parse_upgrade(view.config)
        if record is None or (record.began, record.step) == self._upgrade_step:
            return
        self._upgrade_step = record.began, record.step
        event = entry.to_event(when, "upgrade_recorded", serialize_upgrade(record))
        self.history.events.append(event)

    def _record_restore(
        self, view: ClusterView, entry: ScannedRecord, when: BootTime
    ) -> None:
        """Record each step of a restore as an event."""
        record = parse_restore(view.config)
        if record is not None and record.is_complete and record != self._restore:
            self._restore = record
            data = {"stored": serialize_record(record)}
            self.history.events.append(entry.to_event(when, "restore_recorded", data))

    def _record_settings(
        self, data: dict[str, Any], entry: ScannedRecord, when: BootTime
    ) -> None:
        """Record the settings as journaled, since current defaults may not apply to an
        old daemon.
        """
        values = cast(RecordedSettings, as_dict(data.get("settings")))
        seen = self.history.settings
        if not seen or seen[-1].values != values:
            seen.append(ObservedSettings(when, values, entry.number))


def _derive_states(
    before: Facts, facts: Facts, entry: ScannedRecord
) -> list[tuple[StateVariable, str]]:
    """Return the state variables that this message affects, with their new states."""
    dcs = "reachable" if facts.store_lost_at is None else "unreachable"
    match entry.message:
        case ClusterObserved():
            return [("leader", facts.leader or "nobody"), ("store", dcs)]
        case StoreAnswered() | StoreUnreachable():
            return [("store", dcs)]
        case LeaderAcquired() | LeaderRenewed() | LeaderReleased() | LeaderHandedOver():
            return [("lease", "held" if facts.has_lease else "none")]
        case LeaseRefused(action="renew"):
            return [("lease", "lost")]
        case ConfigurationApplied():
            return [("paused", "paused" if facts.paused else "automatic")]
        case PostmasterExited() if facts is not before:
            return [("postgres", "absent")]
        case PhaseChanged(phase="primary" | "standby", state="starting" | "stopped"):
            # A server that restarts itself after a backend crash keeps its phase
            # meanwhile. A late poll can revive the phase of a stopped one.
            return [("phase", facts.phase)]
        case PhaseChanged(phase="primary" | "standby" | "stopped" | "absent"):
            return [("phase", facts.phase), ("postgres", str(facts.runs))]
        case PhaseChanged():
            return [("phase", facts.phase)]
    return []


def _key_identity(key: ObservedLeaderKey) -> tuple[object, ...]:
    """Return the fields whose change makes an observation of the leader key a new one."""
    return key.holder, key.revision, key.request, key.is_initialized
