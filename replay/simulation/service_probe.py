"""The simulated probes of a primary, whose results go to the production `ServiceTracker`."""

from collections.abc import Iterator

from regnal.bridges.service.confirmations import ReplicationSample, StandbySample
from regnal.bridges.service.tracker import (
    ABSENT,
    PROBE_INTERVAL,
    SERVING,
    Finding,
    ServiceTracker,
)
from regnal.messages.application_name import sender_key
from regnal.messages.availability import LoginChecked
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.reasons import because
from regnal.messages.service import Change
from regnal.replay.fakes.postgres import get_standby_names, reported_lsn
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember

MIN_PROBE_INTERVAL: Seconds = 0.1
HANG_PROOF_TIME: Seconds = 2.0
REPORT_INTERVAL: Seconds = 10.0
"""Interval between the reports of an idle standby."""

RECOVERING = Finding("refusing", "recovery", because("CRASH_RECOVERY"))
FULL = Finding("refusing", "connection_limit", because("CONNECTION_LIMIT"))
MISSING_FILE = 'could not open file "global/pg_filenode.map"'
REFUSING = Finding(
    "refusing", "server_files", because("NO_CLIENT_CAN_LOG_IN", error=MISSING_FILE)
)
LOCKED_OUT = Finding(
    "refusing", "data_directory", because("DATA_DIRECTORY_UNUSABLE", error=MISSING_FILE)
)


class SimulatedServiceProbe:
    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        daemon: SimulatedDaemon,
    ) -> None:
        self._cluster, self._member, self._daemon = cluster, member, daemon
        self._server = cluster.postgres[member.name]
        self._tracker = ServiceTracker()
        self._pid = self._server.pid
        self._refused_by: int | None = None
        self._due_at: Instant | None = None
        self._changed_at: Instant = 0.0
        self._hung_since: Instant | None = None
        self._reports: dict[MemberName, str] = {}

    def on_server_change(self) -> None:
        """Probe at once if a primary has appeared or has gone. A standby is probed only while
        it is locked out of its data directory.
        """
        if self._has_primary() == (self._tracker.recorded == ABSENT):
            self._probe_in(0.0)
        elif self._server.is_locked_out and self._due_at is None:
            self._probe_in(PROBE_INTERVAL)

    def _has_primary(self) -> bool:
        server = self._server
        if self._tracker.recorded == ABSENT:
            return server.accepts_writes
        return server.running and not server.stopping and server.pid == self._pid

    def _probe_in(self, delay: Seconds) -> None:
        due_at = self._due_at = self._cluster.scheduler.now + delay
        self._member.schedule(self._daemon, delay, lambda: self._probe(due_at))

    def _probe(self, due_at: Instant) -> None:
        if due_at != self._due_at:
            return
        now, server, self._due_at = self._cluster.scheduler.now, self._server, None
        for change in list(self._examine(now)):
            self._changed_at = now
            self._member.emit(self._daemon, "postgres-service", change)
        delay = PROBE_INTERVAL
        if self._tracker.recorded.obstacle == "standbys":
            delay = min(delay, max(MIN_PROBE_INTERVAL, (now - self._changed_at) / 10))
        if server.running and (server.role == "primary" or server.is_locked_out):
            self._probe_in(delay)

    def _examine(self, now: Instant) -> Iterator[Change]:
        server, tracker = self._server, self._tracker
        self._hung_since = (self._hung_since or now) if server.frozen else None
        if not self._has_primary():
            yield from tracker.note_absence(now)
            if server.is_open and (server.is_locked_out or self._refused_by):
                self._log_in()
        elif self._hung_since is not None:
            yield from tracker.note_time(now)
            if now >= self._hung_since + HANG_PROOF_TIME:
                yield from tracker.note_hang("connection", self._hung_since, now)
        elif server.starting:
            yield from tracker.note_outage(RECOVERING, now, now)
        else:
            self._pid = server.pid
            yield from tracker.note_sample(self._sample(now), now)
            yield from tracker.note_login(self._log_in(), now)

    def _log_in(self) -> Finding:
        server = self._server
        if server.refuses_clients != (self._refused_by == server.pid):
            self._refused_by = server.pid if server.refuses_clients else None
            checked = LoginChecked(
                postmaster_pid=server.pid,
                error=MISSING_FILE if server.refuses_clients else None,
                affects_every_client=server.refuses_clients,
            )
            self._member.emit(self._daemon, "postgres-service", checked)
        if server.is_locked_out:
            return LOCKED_OUT
        return REFUSING if server.lacks_files else FULL if server.is_full else SERVING

    def _sample(self, now: Instant) -> ReplicationSample:
        server, standbys = self._server, []
        synchronous = get_standby_names(server).names
        for name, standby in server.standbys(self._cluster.all_servers).items():
            if self._cluster.replication.is_attached(standby, server):
                self._reports[name] = str(now // REPORT_INTERVAL)
            key, report = sender_key(name), self._reports.get(name)
            standbys.append(
                StandbySample(key, key in synchronous, reported_lsn(standby), report)
            )
        return ReplicationSample(
            flushed=server.lsn,
            synchronous_standby_names=server.synchronous_standby_names,
            standbys=tuple(standbys),
            waiting=self._cluster.clients.waiting_on(server.member),
            allows_local_commits=server.allows_local_commits,
            report_interval=REPORT_INTERVAL,
        )
