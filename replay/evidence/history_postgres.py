"""Track PostgreSQL's state, WAL positions and crashes from the journaled observations."""

from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.facts_update import server_role
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import LSN, Seconds
from regnal.messages.citus import CoordinatorNotified, NotifyCoordinator
from regnal.messages.observer import ServerStopping
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    ReplicationEnded,
    RestartPostgres,
    StopPostgres,
    SynchronousStandbysSet,
)
from regnal.messages.takeover import ReceivingStopped
from regnal.replay.evidence.decoding import BackendCrashed, decode_event
from regnal.replay.evidence.member_history import (
    BootTime,
    MemberHistory,
    ObservedStandbyNames,
    WalSample,
)
from regnal.replay.evidence.record_scan import ScannedRecord, as_dict
from regnal.replay.evidence.sanitize import parse_valid_fields

POSITION_INTERVAL: Seconds = 1.0
"""Sampling interval for WAL positions that change continuously."""

MIN_UPTIME: Seconds = 0.05
"""Time for which a server that was seen as a primary is taken to have worked."""


class ServerTracker:
    """Maintainer of a history's `postgres`, `replication` and `service` state variables
    and WAL positions.
    """

    def __init__(self, history: MemberHistory) -> None:
        self.history = history
        self._accepting_pid: int | None = None
        """PID of the postmaster that was last seen accepting connections, or None."""

        self._unresponsive_since: BootTime | None = None
        """Time at which the postmaster `_accepting_pid` stopped accepting connections,
        or None if it has not.
        """

        self._full_disk: str | None = None
        """The directory whose disk was full at the last observation, or None."""

        self._stopped_pid: int | None = None
        """PID of the postmaster that the daemon has stopped, until it starts another."""

    def process(self, entry: ScannedRecord, when: BootTime, facts: Facts) -> None:
        history, number = self.history, entry.number
        self._note_postmaster(facts.postmaster.pid)
        match entry.message:
            case PostgresStopped():
                self._stopped_pid = facts.postmaster.pid
            case PostgresStarted():
                self._stopped_pid = None
            case PostgresObserved(status=status) if self._is_stale(status, facts):
                pass
            case PostgresObserved() as observed:
                self._full_disk = observed.status.full_disk
                self._process_status(
                    observed.status,
                    self._get_effective_time(observed, entry, when),
                    number,
                )
            case BackendCrashSurvived() as survived:
                self._record_backend_crash(survived, entry, when)
            case ServiceObserved(silent_for=silent_for) if silent_for > 0:
                # The report arrives late and states how long clients have already
                # waited.
                since = self._after_last_start(when._replace(at=when.at - silent_for))
                history.record_change("service", since, "silent", number)
            case ServiceObserved(lasted=lasted):
                if lasted:
                    since = when._replace(at=when.at - lasted)
                    history.record_change("service", since, "silent", number)
                history.record_change("service", when, "given", number)
            case ReplicationEnded() | ReceivingStopped():
                history.record_change("replication", when, "ended", number)
            case PostgresPromoted(lsn=lsn):
                history.record_change("postgres", when, "primary", number)
                _record_position(history.positions, when, lsn)
            case (
                StopPostgres(notice=NotifyCoordinator())
                | RestartPostgres(notice=NotifyCoordinator())
            ):
                pass  # a Citus worker accepts writes until the coordinator has responded
            case (
                StopPostgres()
                | RestartPostgres()
                | ServerStopping()
                | CoordinatorNotified(type="before_demote")
            ):
                history.record_change("postgres", when, "stopping", number)
            case SynchronousStandbysSet() as named:
                waits = named.commits_wait is not False
                self._record_standby_names(
                    when, named.lsn, named.value, commits_wait=waits
                )

    def process_snapshot(
        self, state: dict[str, Any], entry: ScannedRecord, when: BootTime
    ) -> None:
        """Take the last observation from an actor's state, unless the server has changed
        since then. The server may fail before the next one.
        """
        status, _ = parse_valid_fields(PostgresStatus, as_dict(state.get("postgres")))
        if status is None or status.process != "accepting":
            return
        if server_role(status) == state.get("runs") == state.get("phase"):
            self._accepting_pid = status.postmaster_pid
            self._note_postmaster(status.postmaster_pid)
            self._process_status(status, when, entry.number)

    def _note_postmaster(self, pid: int | None) -> None:
        if self.history.runs and pid is not None:
            run = self.history.runs[-1]
            run.first_postmaster, run.last_postmaster = run.first_postmaster or pid, pid

    def _after_last_start(self, probed: BootTime) -> BootTime:
        """Return the start of a hang, given a last probe that may predate the running primary."""
        for change in self.history.changes_of("postgres")[-1:]:
            if change.state == "primary" and change.when >= probed:
                return probed._replace(at=change.when.at + MIN_UPTIME)
        return probed

    def _is_stale(self, status: PostgresStatus, facts: Facts) -> bool:
        """Return True if the poll began before its postmaster's stop or exit was reported."""
        pid, known = status.postmaster_pid, facts.postmaster
        has_exited = pid == known.former and pid != known.pid
        return pid is not None and (has_exited or pid == self._stopped_pid)

    def _process_status(
        self, status: PostgresStatus, when: BootTime, number: int
    ) -> None:
        history, state = self.history, _classify_status(status)
        if status.process == "unresponsive" and self._last_state == "starting":
            state = "starting"  # The status still has the role from before the crash.
        if state == "absent" or self._last_state != "stopping":
            history.record_change("postgres", when, state, number)
        if status.receiver is not None and status.receiver.status == "streaming":
            history.record_change("replication", when, "streaming", number)
        elif not status.in_recovery:
            history.record_change("replication", when, "none", number)
        received, replayed = status.received_lsn, status.replayed_lsn
        if state == "standby" and received is not None and replayed is not None:
            _record_position(history.replay_backlog, when, max(0, received - replayed))
        if state == "primary":
            _record_position(history.positions, when, status.write_lsn)
            names = status.synchronous_standby_names
            if not history.standby_names or history.standby_names[-1].value != names:
                self._record_standby_names(when, status.write_lsn, names)
            for sender in status.senders:
                known = history.received.setdefault(sender.application_name, [])
                _record_position(known, when, sender.flush_lsn)

    def _record_backend_crash(
        self, survived: BackendCrashSurvived, entry: ScannedRecord, when: BootTime
    ) -> None:
        """Record a crash and its recovery, unless a poll has already shown the crash."""
        history, changes = self.history, self.history.changes_of("postgres")
        if not changes:
            return
        last = changes[-1]
        if last.state == "starting":
            for index, event in enumerate(history.events):
                is_crash = isinstance(event.content, BackendCrashed)
                if survived.oom_killed and is_crash and event.when == last.when:
                    data = {**event.data, "oom_killed": True}
                    history.events[index] = event._replace(
                        data=data, content=decode_event(event.kind, data)
                    )
        elif last.state in ("primary", "standby"):
            since = when._replace(at=max(when.at - survived.lasted, last.when.at))
            self._add_crash(entry, since, oom_killed=survived.oom_killed)
            history.record_change("postgres", since, "starting", entry.number)
            history.record_change("postgres", when, last.state, entry.number)

    def _add_crash(
        self, entry: ScannedRecord, since: BootTime, *, oom_killed: bool | None
    ) -> None:
        facts: dict[str, Any] = {"pid": self._accepting_pid, "oom_killed": oom_killed}
        if self._full_disk is not None:
            facts["full_disk"] = self._full_disk
        self.history.events.append(entry.to_event(since, "backend_crashed", facts))

    @property
    def _last_state(self) -> str | None:
        changes = self.history.changes_of("postgres")
        return changes[-1].state if changes else None

    def _record_standby_names(
        self,
        when: BootTime,
        lsn: LSN | None,
        names: str | None,
        *,
        commits_wait: bool = True,
    ) -> None:
        """Record the value of `synchronous_standby_names` that applies from `lsn`
        onward.
        """
        if lsn is not None and names is not None:
            self.history.standby_names.append(
                ObservedStandbyNames(when, lsn, names, commits_wait)
            )

    def _get_effective_time(
        self, observed: PostgresObserved, entry: ScannedRecord, when: BootTime
    ) -> BootTime:
        """Return the effective time of an observation, and record a backend crash if it
        shows one.

        If the same postmaster is starting up again after it accepted connections, one
        of its child processes crashed (see `restart_after_crash`). The result is then
        the time at which it stopped accepting connections. Otherwise the result is
        `when`.
        """
        process, pid = observed.status.process, observed.status.postmaster_pid
        if process == "accepting":
            self._accepting_pid, self._unresponsive_since = pid, None
        if pid is None or pid != self._accepting_pid or process == "accepting":
            return when
        since = self._unresponsive_since = self._unresponsive_since or when
        if process != "starting" or self._last_state == "stopping":
            return when
        self._add_crash(entry, since, oom_killed=observed.oom_killed)
        self._accepting_pid = None
        return since


def _record_position(
    positions: list[WalSample], when: BootTime, lsn: LSN | None
) -> None:
    """Append a position unless it is None. Of positions in quick succession, keep the
    last.
    """
    if lsn is None:
        return
    if len(positions) > 1 and _is_soon_after(positions[-2].when, when):
        positions[-1] = WalSample(when, lsn)
    else:
        positions.append(WalSample(when, lsn))


def _classify_status(status: PostgresStatus) -> str:
    """Map a PostgreSQL status to a state of the `postgres` state variable."""
    if status.process == "starting":
        return "starting"
    return server_role(status) or "unknown"


def _is_soon_after(earlier: BootTime, later: BootTime) -> bool:
    return earlier.boot == later.boot and later.at - earlier.at < POSITION_INTERVAL
