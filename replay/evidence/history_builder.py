"""Build a member's `MemberHistory` from its journal in a single pass.

`EVENT_TYPES` lists the messages that are kept as events. `history_facts.py` and
`history_postgres.py` maintain the state variables.
"""

import math
from collections.abc import Callable
from pathlib import Path

from regnal.actors.dcs_watcher.read_only import READ_ONLY_WATCHER
from regnal.actors.election.rules import UNEVENTFUL
from regnal.actors.facts_update import FACT_MESSAGES
from regnal.bridges.guard.fence_log import FENCE_LOG_NAME, parse_fencing
from regnal.journal.chain_check import Damage
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.journal.stop_marker import is_marked_stopped
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Message, Seconds, kind_of
from regnal.messages.cluster import ClusterObserved
from regnal.messages.daemon import DaemonStarted
from regnal.messages.dcs_commands import TouchMember
from regnal.messages.fencing import GuardFenced
from regnal.messages.host import ClockStepped
from regnal.messages.lease import LeaderRenewed, LeaseUnconfirmed, RenewLeader
from regnal.messages.observer import DaemonsAsked, ObservingBegan, ServerStopping
from regnal.messages.postgres import BackendCrashSurvived, RestartPostgres
from regnal.replay.evidence.decoding import StandbysWatched
from regnal.replay.evidence.history_facts import FactTracker
from regnal.replay.evidence.history_members import MemberTracker
from regnal.replay.evidence.history_postgres import ServerTracker
from regnal.replay.evidence.member_history import (
    BootTime,
    DaemonRun,
    HistoryEvent,
    MemberHistory,
    RunEnd,
)
from regnal.replay.evidence.record_scan import ScannedRecord, as_dict, scan_records
from regnal.replay.evidence.wall_clock import parse_wall_time

UNCONFIRMED_WAL_STEP = b"sync_standby_manager/watch_a_standby_that_owes"
"""The `actor/rule` of the step that reports standbys which do not confirm WAL."""

EVENT_TYPES = frozenset(
    {
        # The daemon and its host.
        "daemon_started",
        "shutdown_requested",
        "shutdown_completed",
        "actor_failed",
        "actors_late",
        "stall_noticed",
        "clock_stepped",
        "clock_skew_seen",
        "exit_daemon",
        "daemons_asked",
        "server_stopping",
        # Fencing.
        "guard_fenced",
        "guard_failed",
        "guard_started",
        "fencing_judged",
        "watchdog_failed",
        "watchdog_activated",
        "watchdog_not_usable",
        # The lease and the DCS.
        "leader_acquired",
        "leader_released",
        "leader_handed_over",
        "lease_refused",
        "lease_unconfirmed",
        "release_leader",
        "withdraw_hand_over",
        "store_unreachable",
        "store_answered",
        "store_delayed",
        "store_went_back",
        "key_refused",
        "key_unconfirmed",
        "failsafe_answered",
        "peers_probed",
        # PostgreSQL.
        "postmaster_exited",
        "replication_ended",
        "confirmation_changed",
        "leader_fell_silent",
        "leader_heard_again",
        "leader_ended",
        "receiving_stopped",
        "takeover_due",
        "takeover_declined",
        "recovery_skipped",
        "postgres_started",
        "postgres_stopped",
        "postgres_promoted",
        "postgres_rewound",
        "postgres_cloned",
        "crash_recovered",
        "data_directory_removed",
        "database_initialised",
        "divergence_checked",
        "diverged_wal_kept",
        "pre_promote_ended",
        "hold_up_ended",
        "operation_failed",
        "stop_postgres",
        "demote_postgres",
        "become_primary",
        "intent_failed",
        "intent_refused",
        "login_checked",
        "service_changed",
        "risks_checked",
        "upstream_login_checked",
        "stop_for_shutdown",
        # Major version upgrades.
        "upgrade_primary",
        "stage_upgrade",
        "upgrade_staged",
        # Membership and synchronous standbys.
        "leader_elected",
        "leader_lost",
        "member_joined",
        "member_left",
        "write_sync",
        "synchronous_standbys_set",
        # Administrator requests.
        "switchover_requested",
        "switchover_cancel_requested",
        "restart_requested",
        "reinitialize_requested",
        "config_patch_requested",
        "config_replace_requested",
        "request_rejected",
        "request_answered",
        "configuration_rejected",
        # Citus.
        "coordinator_notified",
        "citus_notice_posted",
        "citus_writes_held",
        "citus_hold_ended",
        "citus_node_changed",
        "node_disconnected",
        # Incidents.
        "incident_opened",
        "incident_settled",
        "incident_acknowledged",
    }
)
"""Message types that are always kept as events in the history."""

STATE_MESSAGES: tuple[type[Message], ...] = (
    *FACT_MESSAGES,
    BackendCrashSurvived,
    RestartPostgres,
    ServiceObserved,
    TouchMember,
    RenewLeader,
    ObservingBegan,
)
"""Additional message types that are read to update the history's state."""

_NEEDED_TYPES = frozenset(
    kind.encode() for kind in (*EVENT_TYPES, *map(kind_of, STATE_MESSAGES))
)

SLOW_RENEWAL: Seconds = 1.0
"""A lease renewal that takes at least this long is recorded as an event."""


def build_history(
    directory: Path,
    window: JournalWindow = ALL_RECORDS,
    progress: Callable[[int], None] = lambda size: None,
) -> MemberHistory:
    """Build the history of the journal in `directory`. Raise OSError if it cannot be
    read.

    `progress` is called with the size in bytes of each record that is used.
    """
    builder = HistoryBuilder()
    for entry in scan_records(
        directory, window, record_filter=builder.needs, on_damage=builder.record_damage
    ):
        builder.process(entry)
        progress(len(entry.record.stored_line))
    if window.until is not None and builder.has_unexplained_gaps():
        # Retention records a removal in whichever segment is being written at the time.
        for item in scan(directory, JournalWindow(since=window.until)):
            if isinstance(item, JournalRecord) and item.kind == "expired":
                builder.record_removal(item.fields["first"], item.fields["last"])
                if not builder.has_unexplained_gaps():
                    break
    builder.history.is_stopped = window.until is None and is_marked_stopped(directory)
    builder.read_guard_record(directory / FENCE_LOG_NAME)
    return builder.finish()


class HistoryBuilder:
    """Builder of a `MemberHistory`, which consumes the entries of one journal in order."""

    def __init__(self) -> None:
        self.history = MemberHistory(member="")
        self._boot = ""
        self._facts = FactTracker(self.history)
        self._server = ServerTracker(self.history)
        self._members = MemberTracker(self.history)
        self._invalid_count = 0
        self._sealed: int | None = None
        """Record number of the last seal, or None if none was read."""

        self._last_missing: int | None = None
        """Number of the last record that is known to be missing, or None."""

        self._unexplained: list[Damage] = []
        """The missing records whose removal by retention has not been read so far."""

        self._is_cut_off = False
        """True if the remaining, coalesced records follow a gap at the end of the journal."""

        self._needs_snapshot = False
        """True from a segment whose predecessor was not read until its snapshot."""

        self._sent: dict[str, BootTime] = {}
        """Send times of the lease renewals that await a response, by message ID."""

        self._last_renewal_was_slow = False
        """True if the last renewal was slow or unconfirmed."""

    def needs(self, record_type: bytes) -> bool:
        """Return True if the next record is needed (see `RecordFilter`)."""
        actor, slash, rule = record_type.partition(b"/")
        if not slash:
            return record_type in _NEEDED_TYPES
        if actor == b"snapshot":  # Snapshots are most of an idle member's journal.
            return self._lacks_state or rule.decode() == READ_ONLY_WATCHER.name
        if record_type == UNCONFIRMED_WAL_STEP:
            return True
        if actor != b"election" or not rule:
            return False
        return rule.decode() not in UNEVENTFUL

    def record_damage(self, damage: Damage) -> None:
        if damage.what == "missing":
            self._last_missing = damage.last
            if damage.is_serious:
                self._unexplained.append(damage)
        self._is_cut_off |= damage.is_cut_off
        if damage.what == "dependent":
            # One lost record can have hundreds of these, so report each segment once.
            text = f"{damage.segment.name}: records that repeat text of a lost record cannot be read"
            if text not in self.history.problems:
                self.history.problems.append(text)
        elif damage.is_serious or damage.is_cut_off:
            self.history.problems.append(str(damage))

    def has_unexplained_gaps(self) -> bool:
        return bool(self._unexplained)

    def record_removal(self, first: int, last: int) -> None:
        """Withdraw the reports of damage for the records that retention has removed."""
        for damage in tuple(self._unexplained):
            if first <= damage.first and damage.last <= last:
                self._unexplained.remove(damage)
                self.history.problems.remove(str(damage))
                for run in self.history.runs:
                    run.follows_removal |= run.first_record == damage.last + 1

    def process(self, entry: ScannedRecord) -> None:
        if self._is_cut_off:
            return  # It would date every change in the gap at the end of that gap.
        self.history.records += 1
        self._invalid_count += bool(entry.invalid_count)
        match entry.kind:
            case "start":
                self._process_start(entry)
            case "seal":
                self._process_seal(entry)
            case "gap":
                self._process_gap(entry)
            case "expired":
                self.record_removal(entry.fields["first"], entry.fields["last"])
            case "snapshot":
                self._process_snapshot(entry)
            case "message" | "step":
                self._process_activity(entry)

    def read_guard_record(self, record: Path) -> None:
        """Add the fencing events from the guard's own file that no daemon has journaled
        yet.

        A fencing more than `ttl` after the last record belongs to a lease that was renewed
        later, so the journal is incomplete and shows nothing about that time.
        """
        run = self._current_run()
        if run is None or run.end == "stopped" or not record.exists():
            return
        settings = self.history.settings
        ttl = settings[-1].values.get("ttl", math.inf) if settings else math.inf
        journaled = {
            event.content.at
            for event in self.history.events
            if isinstance(event.content, GuardFenced)
        }
        for line in record.read_bytes().splitlines():
            fenced = parse_fencing(line)
            if fenced is None or fenced.at in journaled or fenced.at < run.last.at:
                continue
            if fenced.at - fenced.late_by > run.last.at + ttl:
                continue
            self.history.events.append(
                HistoryEvent(
                    BootTime(run.boot, fenced.at),
                    "guard_fenced",
                    fenced.model_dump(mode="json", exclude={"kind"}),
                    fenced,
                    run.last_record,
                    "",
                    run.incarnation,
                )
            )

    def finish(self) -> MemberHistory:
        if self._invalid_count:
            self.history.problems.append(
                f"{self._invalid_count} records contain values that are invalid for their "
                "message type; those values were ignored"
            )
        return self.history

    def _process_start(self, entry: ScannedRecord) -> None:
        is_missing = self._last_missing == entry.number - 1
        run = self._current_run()
        if entry.fields.get("follows_gap") is True or (
            is_missing and run is not None and run.end == "open"
        ):
            self._end_run("missing")
        run = self._current_run()
        if run is None or run.incarnation != entry.incarnation or run.end == "missing":
            self._start_run(entry)
        is_rotation = entry.fields.get("why", "opened") != "opened"
        self._needs_snapshot = is_rotation and self._sealed != entry.number - 1
        if self._needs_snapshot:
            self._members.resume_after_unread()

    def _start_run(self, entry: ScannedRecord) -> None:
        fields = entry.fields
        history = self.history
        history.member = history.member or str(fields.get("member", ""))
        boot = str(fields.get("boot", ""))
        run = self._current_run()
        when = BootTime(boot, entry.at)
        if run is not None and run.end == "open":
            self._end_run("vanished")
        self._boot = boot
        versions = fields.get("versions")
        history.runs.append(
            DaemonRun(
                incarnation=entry.incarnation,
                boot=boot,
                started=when,
                last=when,
                wall_offset=parse_wall_time(str(fields.get("wall", ""))) - entry.at,
                scope=str(fields.get("scope", "")),
                versions=versions if isinstance(versions, dict) else {},
                first_record=entry.number,
            )
        )
        history.record_change("daemon", when, "running", entry.number)
        self._facts.start_run(entry, when)
        self._members.start_run()

    def _end_run(self, end: RunEnd) -> None:
        if run := self._current_run():
            run.end = end
            self.history.record_change("daemon", run.last, "absent", run.last_record)

    def _process_seal(self, entry: ScannedRecord) -> None:
        # After a gap, the next segment's snapshot replaces the dropped records.
        self._sealed = None if entry.fields.get("why") == "gap" else entry.number
        run = self._current_run()
        if run is None or entry.fields.get("why") != "closed":
            return
        run.end = "stopped"
        run.last = BootTime(self._boot, entry.at)
        self.history.record_change("daemon", run.last, "absent", entry.number)

    def _process_gap(self, entry: ScannedRecord) -> None:
        if "first" in entry.fields:  # No state is known to have lasted through the gap.
            self._end_run("missing")
        lost, why = entry.fields.get("lost"), entry.fields.get("why")
        self.history.problems.append(
            f"{lost} records are missing before record {entry.number}: {why}"
        )

    @property
    def _lacks_state(self) -> bool:
        return self._needs_snapshot or not self.history.settings

    def _process_snapshot(self, entry: ScannedRecord) -> None:
        """Take the kind of writer from an actor snapshot, and also the member's state if
        the preceding records were not read.
        """
        if entry.fields.get("actor") == READ_ONLY_WATCHER.name:
            self.history.is_observed = True
        state = as_dict(entry.fields.get("state"))
        if self._lacks_state and as_dict(state.get("settings")):
            self._needs_snapshot = False
            when = BootTime(self._boot, entry.at)
            self._facts.process_snapshot(state, entry, when)
            self._server.process_snapshot(state, entry, when)

    def _process_activity(self, entry: ScannedRecord) -> None:
        run = self._current_run()
        when = BootTime(self._boot, entry.at)
        if run is not None:
            run.last, run.last_record = when, entry.number
            if when.at < run.started.at:
                run.started = when  # a slice starts with older, deferred records
        if entry.kind == "message":
            self._process_message(entry, when)
        elif entry.rule == UNCONFIRMED_WAL_STEP.decode().partition("/")[2]:
            kind, facts = UNCONFIRMED_WAL_STEP.decode(), entry.fields.get("facts")
            event = entry.to_event(when, kind, facts)
            if isinstance(event.content, StandbysWatched) and event.content.names:
                self.history.events.append(event)
        else:
            facts = entry.fields.get("facts")
            self.history.events.append(
                entry.to_event(when, f"election/{entry.rule}", facts)
            )

    def _current_run(self) -> DaemonRun | None:
        return self.history.runs[-1] if self.history.runs else None

    def _process_message(self, entry: ScannedRecord, when: BootTime) -> None:
        history = self.history
        if entry.type in EVENT_TYPES:
            history.events.append(entry.to_event(when, entry.type, entry.data))
        self._facts.process(entry, when)
        self._server.process(entry, when, self._facts.facts)
        match entry.message:
            case ClusterObserved(view=view):
                self._members.process_view(view, when)
            case TouchMember(document=document):
                self._members.process_own_document(document, when)
            case RenewLeader():
                self._sent = {str(entry.fields.get("id")): when}
            case LeaderRenewed():
                self._process_renewal(entry, when)
            case LeaseUnconfirmed(action="renew"):
                self._last_renewal_was_slow = True
            case DaemonStarted(last_reset=last_reset) if history.runs:
                history.runs[-1].last_reset = last_reset
            case ClockStepped(step=step):
                history.wall_steps.append((when, step))
            case DaemonsAsked() | ServerStopping():  # only an observer emits these
                history.is_observed = True
            case ObservingBegan(told_by=told_by):
                history.is_observed, history.sees_requests = True, told_by != "members"

    def _process_renewal(self, entry: ScannedRecord, when: BootTime) -> None:
        """Record a slow renewal, or the first prompt one after a slow or unconfirmed
        renewal.
        """
        sent = self._sent.pop(str(entry.fields.get("cause")), None)
        if sent is None:
            return
        took = when.at - sent.at
        was_slow = self._last_renewal_was_slow
        self._last_renewal_was_slow = took >= SLOW_RENEWAL
        if self._last_renewal_was_slow or was_slow:
            kind = "slow_renewal" if self._last_renewal_was_slow else "prompt_renewal"
            self.history.events.append(
                entry.to_event(when, kind, {"took": took, **entry.data})
            )
