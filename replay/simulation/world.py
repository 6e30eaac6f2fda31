"""The simulated cluster and its environment: members, DCS, PostgreSQL servers, clients
and faults.

    cluster = SimulatedCluster(("a", "b", "c"), ACTORS, seed=7, schedule=faults)
    cluster.start()
    cluster.start_traffic()
    cluster.run(seconds=60)

The same members, actors, settings, seed and schedule always produce an identical run.
The safety invariants (docs/architecture.md, section 5) are checked after every event,
and a violation raises `invariants.InvariantViolation`.
"""

import math
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial
from itertools import product
from pathlib import Path
from typing import Any

from regnal.actors.shared.authority import Authority
from regnal.actors.shared.cross_site import REMOTE_MODES, effective_mode
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.actors.step import ActorDefinition
from regnal.bridges.dcs.backend import BackendBehavior
from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.messages.base import LSN, Instant, JsonText, MemberName, Message, Seconds
from regnal.messages.cluster import FailoverRequest, SyncState
from regnal.messages.daemon import (
    DaemonStarted,
    ExitDaemon,
    ShutdownCompleted,
    ShutdownRequested,
)
from regnal.messages.dcs_cache import ClusterRecalled, KeepClusterMemory
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    ActivateWatchdog,
    ArmGuard,
    CheckWatchdog,
    DisarmGuard,
    GuardArmed,
    GuardFenced,
    WatchdogFailed,
)
from regnal.messages.host import DiskSpace, KernelCounters, StallNoticed
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresStatus,
    PostmasterExited,
    ReplicationEnded,
)
from regnal.messages.requests import (
    AcknowledgementRequested,
    Caller,
    FailsafePosted,
    RequestAnswered,
)
from regnal.messages.settings import (
    PROTOCOL,
    ApplyDynamicConfiguration,
    ConfigurationApplied,
    Settings,
)
from regnal.messages.status import PublishStatus, StatusSnapshot
from regnal.messages.synchronous_standby_names import StandbyNames
from regnal.messages.takeover import PromiseFound
from regnal.replay.fakes.configuration import (
    changed_settings,
    count_edits,
    edit_configuration,
    with_lease,
)
from regnal.replay.fakes.invariants import is_fenced_again, is_recovered
from regnal.replay.fakes.postgres import build_control_data, get_awaited_standbys
from regnal.replay.simulation import invariants
from regnal.replay.simulation.clients import WRITE_INTERVAL, Clients
from regnal.replay.simulation.commit_watch import CommitWatch
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.dcs_bridge import SimulatedDCSBridge
from regnal.replay.simulation.fault_injector import FaultInjector
from regnal.replay.simulation.faults import Schedule
from regnal.replay.simulation.heartbeats import SimulatedHeartbeats, SimulatedListener
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.limits import LimitWatch
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember
from regnal.replay.simulation.network import DCS_ENDPOINT, OUTSIDE, Network
from regnal.replay.simulation.operation_executor import SimulatedOperationExecutor
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.prober import SimulatedProber
from regnal.replay.simulation.recording import VERSIONS, Recorder
from regnal.replay.simulation.replication import Replication
from regnal.replay.simulation.scheduler import Scheduler
from regnal.replay.simulation.service_probe import SimulatedServiceProbe
from regnal.replay.simulation.sql_executor import SimulatedSQLExecutor
from regnal.replay.simulation.upgrade_invariants import UpgradeHistory
from regnal.replay.simulation.upgrade_operator import UpgradeOperator

REPLICATION_DELAY: Seconds = 0.02

WAL_END_READ_TIME: Seconds = 0.2
"""Time that the monitor needs to find the end of the WAL on an idle disk."""

MANUAL_FAILOVER_WINDOW: Seconds = 120.0
"""How long after a manual failover request the candidate's promotion is attributed to
the administrator.
"""


class SimulatedCluster:
    """A simulated cluster with its hosts, network, DCS and clients."""

    def __init__(
        self,
        names: Sequence[MemberName],
        actors: Sequence[ActorDefinition[Any]],
        *,
        seed: int = 0,
        schedule: Schedule = (),
        journals: Path | None = None,
        overrides: Mapping[MemberName, Mapping[str, Any]] | None = None,
        other_site: SimulatedCluster | None = None,
        dcs: BackendBehavior = ETCD3.behavior,
        **settings: Any,
    ) -> None:
        """Create the cluster without starting any daemon.

        `journals` is the directory for the members' journals, or None to write none.
        `overrides` overrides `settings` for individual members. `other_site` is a second cluster,
        with which this one shares only the clock, the random generator, the network and
        the clients.
        """
        self.scheduler: Scheduler = (
            other_site.scheduler if other_site else Scheduler(seed)
        )
        self.network: Network = (
            other_site.network if other_site else Network(self.scheduler)
        )
        self.dcs = SimulatedDCS(self.scheduler, dcs)
        self.hosts = {name: SimulatedHost(name, self.scheduler) for name in names}
        self.postgres = {name: SimulatedPostgres(name) for name in names}
        self.all_servers: ChainMap[MemberName, SimulatedPostgres] = (
            other_site.all_servers if other_site else ChainMap()
        )
        """All servers, including those of the second cluster in a two-site simulation."""

        self.all_servers.maps.append(self.postgres)
        self.replication = Replication(
            self.postgres, self.network, self._replication_ended, self.all_servers
        )
        self.clients: Clients = other_site.clients if other_site else Clients()
        self.upgrades = UpgradeHistory(self.dcs, self.postgres)
        self.upgrade_operator = UpgradeOperator(self)
        self.commits = CommitWatch(self)
        self.limits = LimitWatch(self)
        self.busy_until: Instant = 0.0
        self.abandoned: set[MemberName] = set()
        """Members whose data an administrator has given up by restoring another member."""

        self.settings = settings
        self._actors = actors
        self._is_drill = False
        self.guards: dict[MemberName, Instant] = {}
        """The deadline of each armed guard. A guard survives its daemon."""

        self.unfenced: set[MemberName] = set()
        """Members whose PostgreSQL has survived its guard (see `fakes.invariants`)."""

        self.reachable_in_election: dict[MemberName, set[MemberName]] = {}
        self.left_by_pause: set[MemberName] = set()
        """Those of `unfenced` whose guard a pause has disarmed."""

        self.last_promoted: MemberName | None = None
        self.sync_of_last_primary: SyncState | None = None
        """The last `sync` key whose leader accepted writes."""

        self._protected_edits = 0
        """Number of configuration changes that no restore of the DCS may undo."""

        self._edited_at: Instant = 0.0
        self._cross_site_due_at: Instant = 0.0
        self._disturbed_at: dict[frozenset[MemberName], Instant] = {}
        self._guarded: dict[MemberName, SimulatedDaemon] = {}
        """The daemons that have been notified that their guard is armed."""

        self.first_lease_at: Instant = float("inf")
        """The time at which the first lease was granted, or infinity before that."""

        self.fenced: list[tuple[float, MemberName]] = []
        self.lease_until: dict[MemberName, Instant] = {}
        """For each member, the latest time up to which it can consider its lease valid."""

        self.lossy = 0.0
        """Fraction of DCS requests that are lost, delayed or left without a response."""

        self.clocks_differ = False
        """True once a fault has changed any host's wall clock."""

        self.snapshots: dict[MemberName, StatusSnapshot] = {}
        """The status that each member's REST API serves."""

        self.resumed_at: Instant = float("-inf")
        """The time at which the last pause ended."""

        self._healthy_since: dict[MemberName, Instant] = {}
        self.last_primary: MemberName | None = None
        self._complete: dict[MemberName, tuple[int, int]] = {}
        """Cache for `has_all_acknowledged`: each member's WAL generation, and the number of
        acknowledged rows already found in it.
        """

        self._last_sync_check: tuple[SyncState, StandbyNames, int] | None = None
        self._overrides = overrides or {}
        self._settings_of: dict[MemberName, Settings] = {}
        self._manual_failovers: dict[MemberName, Instant] = {}
        self._unreported_fencings: dict[MemberName, GuardFenced] = {}
        self._response_handlers: dict[str, Callable[[RequestAnswered], None]] = {}
        self._requests = 0
        self.recorders = {
            name: Recorder(journals / name, name, "demo", actors)
            for name in (names if journals is not None else ())
            if journals is not None
        }
        self.members = {
            name: SimulatedMember(
                name,
                self.scheduler,
                actors,
                self._perform,
                self.hosts[name],
                lambda name, message: self.injector.on_message(name, message),
                self.recorders.get(name),
            )
            for name in names
        }
        self.operation_executors: dict[MemberName, SimulatedOperationExecutor] = {}
        self.sql_executors: dict[MemberName, SimulatedSQLExecutor] = {}
        self.dcs_bridges: dict[MemberName, SimulatedDCSBridge] = {}
        self.probers: dict[MemberName, SimulatedProber] = {}
        self._service_probes: dict[MemberName, SimulatedServiceProbe] = {}
        self.listeners: dict[MemberName, SimulatedListener] = {}
        self.heartbeats = {
            name: SimulatedHeartbeats(
                self, member, self.listeners, partial(self._fence_before_takeover, name)
            )
            for name, member in self.members.items()
        }
        self.injector: FaultInjector = FaultInjector(self, schedule)

    def start(self, *names: MemberName) -> None:
        """Start the daemons of the named members, or of all members, and power on their
        hosts if necessary.
        """
        for name in names or tuple(self.members):
            self.hosts[name].is_up = True
            self.network.down.discard(name)
            member = self.members[name]
            loaded = member.load_incidents()
            daemon = member.start()
            self.operation_executors[name] = SimulatedOperationExecutor(
                self, member, daemon
            )
            self.sql_executors[name] = SimulatedSQLExecutor(self, member, daemon)
            bridge = SimulatedDCSBridge(self, member, daemon)
            self.dcs_bridges[name] = bridge
            self.probers[name] = SimulatedProber(self, member, daemon)
            self._service_probes[name] = SimulatedServiceProbe(self, member, daemon)
            self.listeners[name] = SimulatedListener(
                self, member, daemon, self.listeners
            )
            member.emit(daemon, "process", self._build_started(name))
            member.emit(daemon, "incident_keeper", loaded)
            member.emit(daemon, "configuration_files", self._build_configuration(name))
            saved_view = self.postgres[name].saved_view
            if saved_view is not None and not self.hosts[name].runs_patroni:
                known = ClusterRecalled(view=saved_view)
                member.emit(daemon, "configuration_files", known)
            self._report_fencing(name)
            self._report_promise(name)
            member.emit(
                daemon, "monitor", PostgresObserved(status=self.status_of(name))
            )
            self.on_server_change(name)
            bridge.start()

    def isolated_copy(self) -> SimulatedCluster:
        """Return a cluster with the same settings, an empty DCS, and hosts that are empty and off."""
        copy = SimulatedCluster(
            tuple(self.members),
            self._actors,
            overrides=self._overrides,
            dcs=self.dcs.behavior,
            **self.settings,
        )
        copy.scheduler.now, copy._is_drill = self.now, True
        for name in self.members:
            copy.kill_host(name)
        return copy

    def accept_data_of(self, name: MemberName) -> None:
        """Note that an administrator has accepted the loss of the rows that this member lacks."""
        rows = self.rows(name)
        self.clients.acknowledged = [r for r in self.acknowledged if r in rows]
        self._complete.clear()
        self.commits.verify_new_primary(name, is_requested=True)
        self.commits.forget_failures(name)
        self.abandoned = set(self.members) - {name}

    def run(self, seconds: Seconds) -> None:
        """Advance virtual time by `seconds`, checking the invariants after each event."""
        end = self.scheduler.now + seconds
        self.scheduler.run_until(end, self.check_invariants)

    def start_traffic(self) -> None:
        """Start the clients' writes and streaming replication."""
        self._tick()

    def kill_host(self, name: MemberName) -> None:
        """Power off a host. Its daemon, guard and PostgreSQL stop at once, and it no
        longer responds on the network.
        """
        self.kill_container(name)
        self.postgres[name].suspended = False
        host = self.hosts[name]
        host.is_up = host.is_suspended = False
        host.boots += 1
        self.network.down.add(name)

    def kill_container(self, name: MemberName) -> None:
        """Kill the member's daemon, guard and PostgreSQL at once. Its host and disk stay healthy."""
        self.commits.note_kill(name)
        self.kill_daemon(name)
        self.postgres[name].crash()
        self.guards.pop(name, None)
        self.heartbeats[name].end()

    def suspend_host(self, name: MemberName) -> None:
        """Suspend a host, including its guard. Its monotonic clock keeps advancing."""
        host = self.hosts[name]
        if host.is_running:
            host.is_suspended = self.postgres[name].suspended = True
            self.network.down.add(name)
            self.members[name].freeze()

    def resume_host(self, name: MemberName) -> None:
        """Resume a suspended host. A guard whose deadline has passed acts before the
        daemon runs.
        """
        host = self.hosts[name]
        if not host.is_suspended:
            return
        host.is_suspended = self.postgres[name].suspended = False
        self.network.down.discard(name)
        deadline = self.guards.get(name)
        if deadline is not None and deadline <= self.scheduler.now:
            self._fence(name, deadline)
        self.heartbeats[name].resume()
        self.thaw(name, suspended=True)
        self.dcs_bridges[name].reconnect_soon()

    def freeze(self, name: MemberName) -> None:
        """Suspend the member's daemon, as SIGSTOP does."""
        self.members[name].freeze()

    def thaw(self, name: MemberName, *, suspended: bool = False) -> None:
        """Resume the member's daemon, as SIGCONT does, and report the stall to it."""
        if self.hosts[name].is_suspended:
            return
        member = self.members[name]
        missing = member.frozen_for(self.scheduler.now)
        member.thaw()
        if member.daemon is not None and missing:
            stall = StallNoticed(
                missing=missing,
                suspended=missing if suspended else 0.0,
                wall_step=0.0,
                continued=not suspended,
                account=KernelCounters(ran=0.0, over=missing, cpus=2),
                mailboxes=(),
            )
            member.emit(member.daemon, "host", stall)

    def kill_daemon(self, name: MemberName) -> None:
        self._stop_daemon(name, orderly=False)

    def kill_daemon_and_guard(self, name: MemberName) -> None:
        """Kill the member's daemon and guard. PostgreSQL keeps running, and keeps its
        clients.
        """
        self.kill_daemon(name)
        self.guards.pop(name, None)
        self.heartbeats[name].end()
        self.unfenced.add(name)

    def _stop_daemon(self, name: MemberName, *, orderly: bool) -> None:
        self.commits.note_failure(name)
        self.members[name].kill(orderly=orderly)
        self.snapshots.pop(name, None)
        self.dcs.unwatch(name)

    def kill_postgres(self, name: MemberName, signal: int = 9) -> None:
        """Crash the postmaster. The daemon observes that at once, but receives the exit
        report only when the child processes are gone.
        """
        server = self.postgres[name]
        if not server.running:
            return
        self.commits.note_failure(name)
        server.crash()
        self._report_exit(name, server.pid, signal)

    def _report_exit(self, name: MemberName, pid: int, signal: int | None) -> None:
        server, host, member = self.postgres[name], self.hosts[name], self.members[name]
        if member.daemon is None:
            return
        disk = DiskSpace(path="/data", free=0, size=10**11, free_files=None)
        exited = PostmasterExited(
            pid=pid,
            exit_status=0 if signal is None else None,
            signal=signal,
            expected=False,
            control=None if server.is_locked_out else build_control_data(server),
            disks=(disk,) if host.disk_is_full else (),
        )
        daemon = member.daemon
        if host.exit_report_delay:
            self.scheduler.after(
                host.exit_report_delay, lambda: member.emit(daemon, "monitor", exited)
            )
        else:
            member.emit(daemon, "monitor", exited)
        self.observe(name)
        self.operation_executors[name].on_server_exit()

    def kill_backend(self, name: MemberName) -> None:
        """Kill a PostgreSQL backend, so that the postmaster terminates its other
        children and runs crash recovery.
        """
        if self.postgres[name].is_open:
            self.commits.note_failure(name)
            self.operation_executors[name].crash_backend()
            self.observe(name)

    def stop_postgres(self, name: MemberName) -> None:
        """Shut PostgreSQL down cleanly without involving the daemon, as an
        administrator might. The daemon detects the exit.
        """
        server = self.postgres[name]
        if server.is_open:
            self.commits.note_failure(name)
            self.replication.shut_down(name)
            self._report_exit(name, server.pid, signal=None)

    def partition(self, one: str, other: str) -> None:
        """Partition two endpoints in both directions. "store" names the DCS."""
        self.network.cut.add(frozenset((one, other)))

    def partition_dcs(self) -> None:
        """Partition every member from the DCS."""
        for name in self.members:
            self.partition(name, DCS_ENDPOINT)

    def heal(self) -> None:
        """Clear all network faults, and reconnect the members to the DCS."""
        self.network.heal()
        for bridge in self.dcs_bridges.values():
            bridge.reconnect()

    def repair_all(self) -> None:
        """Repair all faults and start every daemon that is down. A paused cluster stays
        paused until the simulated administrator resumes it.
        """
        self.lossy = self.dcs.watch_lag = self.dcs.read_lag = 0.0
        self.dcs.stuck_for.clear()
        if self.dcs.is_down:
            self.dcs.come_back()
        for name, host in self.hosts.items():
            host.disk_is_full, host.disk_slowness = False, 1.0
            host.extra_delays.clear()
            host.replay_hangs = False
            host.exit_report_delay = 0.0
            self.postgres[name].recovery_of_a_crash = 0.0
            self.postgres[name].frozen = self.postgres[name].is_locked_out = False
            self.resume_host(name)
            self.thaw(name)
            if self.members[name].daemon is None:
                self.start(name)
        self.heal()

    def shut_down(self, name: MemberName) -> None:
        self.deliver(name, ShutdownRequested(signal=15), part="process")

    def acknowledge(self, name: MemberName, *incidents: str) -> None:
        """Acknowledge the given incidents of a member, or all of them, as an
        administrator would.
        """
        request = AcknowledgementRequested(
            request="ack",
            caller=ADMINISTRATOR,
            incidents=incidents or None,
            comment=None,
        )
        self.deliver(name, request)

    def deliver(self, name: MemberName, message: Message, part: str = "http") -> None:
        """Deliver an external message to the member's daemon, if it is running."""
        member = self.members[name]
        if member.daemon is not None:
            member.emit(member.daemon, part, message)

    def next_request(self) -> str:
        """Return a new ID for an external request."""
        self._requests += 1
        return f"simulated-{self._requests}"

    def request_switchover(
        self, leader: MemberName | None, candidate: MemberName | None
    ) -> None:
        if leader is None and candidate is not None:
            self._manual_failovers[candidate] = self.scheduler.now
        keys = self.dcs.keys
        if keys.holder is not None:
            self.commits.note_failure(keys.holder)
        request = FailoverRequest(
            leader=leader,
            candidate=candidate,
            scheduled_at=None,
            revision=keys.revision + 1,
        )
        self.dcs.change(keys._replace(failover=request))

    def configure(self, **settings: Any) -> None:
        """Change settings on all members, as a change of the dynamic configuration
        would.
        """
        if self.is_paused and not settings.get("paused", True):
            self.resumed_at = self.scheduler.now
        self.settings.update(settings)
        self._settings_of.clear()
        for name in self.members:
            self.reload(name)

    def reload(self, name: MemberName) -> None:
        """Apply a member's settings again."""
        self._settings_of.pop(name, None)
        self.deliver(name, self._build_configuration(name), part="configuration_files")

    def edit_configuration(self, **settings: Any) -> None:
        """Change settings in the DCS, so that only the members that reach it apply them.

        The administrator waits while the DCS is down or has no configuration.
        """
        if self.dcs.is_down or self.dcs.keys.config is None:
            self.scheduler.after(1.0, lambda: self.edit_configuration(**settings))
            return
        self._edited_at = self.now
        self.dcs.change(edit_configuration(self.dcs.keys, settings))

    def protect_configuration(self) -> None:
        """Note that the leader has known the configuration for long enough to have recorded it."""
        config, settled_at = self.dcs.keys.config, self.now - invariants.QUERIED_WITHIN
        if config is None or self.dcs.is_degraded or self.lossy:
            return
        is_healthy = all(self.healthy_since(name) < settled_at for name in self.members)
        if is_healthy and self.primaries and self._edited_at < settled_at:
            self._protected_edits = count_edits(config[0])

    def authority_of(self, name: MemberName) -> Authority | None:
        """Return the rights that the member's daemon believes it has, or None if it is down."""
        daemon = self.members[name].daemon
        return daemon.member.facts.authority(self.now) if daemon else None

    @property
    def now(self) -> Instant:
        return self.scheduler.now

    @property
    def cut(self) -> set[frozenset[str]]:
        """Return the partitioned pairs of endpoints. An endpoint is a member name or
        "store", the DCS.
        """
        return self.network.cut

    @property
    def acknowledged(self) -> list[int]:
        return self.clients.acknowledged

    @property
    def write_outages(self) -> list[tuple[float, float]]:
        """Return the end time and duration of each write outage."""
        return self.clients.outages

    @property
    def is_paused(self) -> bool:
        config = self.dcs.keys.config
        return bool(self.settings.get("paused")) or _is_pause(
            config[0] if config else None
        )

    @property
    def primaries(self) -> set[MemberName]:
        servers = self.postgres.items()
        return {name for name, server in servers if server.accepts_writes}

    def members_at_site_of(self, name: MemberName) -> tuple[MemberName, ...]:
        """Return the members at this member's site, or only itself if it has no site."""
        site = self.settings_of(name).site
        found = (one for one in self.members if self.settings_of(one).site == site)
        return tuple(found) if site else (name,)

    def can_reach(self, one: str, other: str) -> bool:
        return self.network.is_connected(one, other)

    def is_daemon_responsive(self, name: MemberName) -> bool:
        daemon = self.members[name].daemon
        return daemon is not None and not daemon.frozen

    def is_frozen(self, name: MemberName) -> bool:
        daemon = self.members[name].daemon
        return daemon is not None and daemon.frozen

    def get_status_document(self, name: MemberName) -> JsonText | None:
        """Return the status document that the member's REST API serves, or None if it
        has none yet.

        The document reflects the last time that PostgreSQL was polled.
        """
        snapshot = self.snapshots.get(name)
        return snapshot.document if snapshot else None

    def rows(self, name: MemberName) -> set[int]:
        return self.postgres[name].own_rows

    def status_of(self, name: MemberName) -> PostgresStatus:
        status = self.postgres[name].status(self.all_servers)
        needs_promotion = status.in_recovery or not status.is_accepting
        if self.hosts[name].disk_is_full and needs_promotion:
            return status.model_copy(update={"lacks_promotion_space": True})
        return status

    def observe(self, name: MemberName, cause: Envelope[Any] | None = None) -> None:
        """Poll the member's PostgreSQL and deliver the status to its daemon."""
        member = self.members[name]
        if member.daemon is not None:
            status = self.status_of(name)
            observed = PostgresObserved(status=status)
            member.emit(member.daemon, "monitor", observed, cause)
            self.on_server_change(name)
            if status.end_is_unknown:
                self._read_wal_end(name, member.daemon)

    def _read_wal_end(self, name: MemberName, daemon: SimulatedDaemon) -> None:
        """Simulate the monitor reading the end of the WAL from disk, and report the new
        status afterwards.
        """
        server = self.postgres[name]
        restart_count = server.restart_count

        def report() -> None:
            is_new = (
                server.restart_count == restart_count and not server.is_wal_end_read
            )
            if is_new and daemon.alive and not daemon.frozen:
                server.end_read_at = restart_count
                self.observe(name)

        self.scheduler.after(WAL_END_READ_TIME * self.hosts[name].disk_slowness, report)

    def settings_of(self, name: MemberName) -> Settings:
        known = self._settings_of.get(name)
        if known is None:
            values = {
                "name": name,
                "scope": "demo",
                "conn_url": f"postgres://{name}:5432/postgres",
                "api_url": f"http://{name}:8008/patroni",
                "version": "4.1.5",
                "protocol": PROTOCOL,
                "use_pg_rewind": True,
                **self.settings,
                **changed_settings(self.postgres[name].saved_config),
                **self._overrides.get(name, {}),
            }
            host = self.hosts[name]
            if host.runs_patroni:
                values["protocol"] = 0
            if host.has_failing_hook:
                values["callbacks"] = {"pre_promote": True}
            known = self._settings_of[name] = with_lease(Settings(**values), host.lease)
        return known

    def request(
        self,
        name: MemberName,
        posted: FailsafePosted,
        on_response: Callable[[RequestAnswered], None],
    ) -> None:
        """Send a request to the `rest` actor of member `name`. `on_response` is not called
        if there is no response.
        """
        if self.members[name].daemon is not None:
            self._response_handlers[posted.request] = on_response
            self.deliver(name, posted)

    def reports_primary(self, name: MemberName) -> bool:
        """Return True if `GET /primary` on the member returns status 200."""
        snapshot = self.snapshots.get(name)
        return (
            self.is_daemon_responsive(name)
            and snapshot is not None
            and snapshot.accepts_writes
            and not snapshot.is_standby_cluster
            and self.scheduler.now < snapshot.leader_until
            and self.scheduler.now < self.heartbeats[name].write_until
        )

    def has_all_acknowledged(self, name: MemberName) -> bool:
        """Return True if the member has every acknowledged row."""
        server, rows = self.postgres[name], self.clients.acknowledged
        generation, count = self._complete.get(name, (-1, 0))
        if generation != server.generation:
            count = 0
        while count < len(rows) and rows[count] in server.own_rows:
            count += 1
        self._complete[name] = server.generation, count
        return count == len(rows)

    def should_have_stepped_down(self, name: MemberName) -> bool:
        """Return True if the member's daemon is responsive, considers its lease valid,
        and has not asked PostgreSQL to stop.
        """
        daemon = self.members[name].daemon
        if daemon is None or daemon.is_late(self.scheduler.now):
            return False
        election = daemon.member.states["election"]
        return (
            election.has_lease and not self.operation_executors[name].has_stop_command
        )

    def is_caught_up(self, name: MemberName) -> bool:
        """Return True if the member's daemon is running and has caught up with its
        messages.
        """
        daemon = self.members[name].daemon
        return daemon is not None and not daemon.is_late(self.scheduler.now)

    def healthy_since(self, name: MemberName) -> Instant:
        """Return the time since which the member's daemon has been responsive to all
        others, or infinity if it is not.
        """
        return self._healthy_since.get(name, math.inf)

    def _is_link_healthy(self, one: MemberName, other: MemberName) -> bool:
        disturbed_at = self._disturbed_at.get(frozenset((one, other)), -math.inf)
        return self.now > disturbed_at + invariants.QUERIED_WITHIN

    def _update_health(self) -> None:
        for name, other in product(self.left_by_pause, self.members):
            if self.postgres[name].is_hung or not self.network.is_healthy_between(
                name, other
            ):
                self._disturbed_at[frozenset((name, other))] = self.now
        for name in self.members:
            others = (DCS_ENDPOINT, *(other for other in self.members if other != name))
            is_healthy = self.is_caught_up(name) and all(
                self.network.is_healthy_between(name, other) for other in others
            )
            if is_healthy:
                self._healthy_since.setdefault(name, self.scheduler.now)
            else:
                self._healthy_since.pop(name, None)

    def is_promoting(self, name: MemberName) -> bool:
        """Return True if a promotion is in progress on the member."""
        return self.operation_executors[name].is_promoting

    def check_invariants(self) -> None:
        """Check the invariants that any event can violate. Raises InvariantViolation on a
        violation.
        """
        if self.unfenced:
            self.unfenced = set(filter(self._is_still_unfenced, self.unfenced))
            self.left_by_pause &= self.unfenced
        invariants.verify_writers(self)
        invariants.verify_upgrade(self)
        key = self.dcs.keys.sync
        is_present = key is not self.dcs.old_sync and not is_recovered(key)
        if key is not None and is_present and key.leader in self.postgres:
            if self.postgres[key.leader].accepts_writes:
                self.sync_of_last_primary = key
            awaited = get_awaited_standbys(self.postgres[key.leader])
            seen = key, awaited, len(self.clients.acknowledged)
            if seen != self._last_sync_check:
                self._last_sync_check = seen
                invariants.verify_sync_key(self)

    def _is_still_unfenced(self, name: MemberName) -> bool:
        server = self.postgres[name]
        if name in self.left_by_pause and self.settings_of(name).paused:
            return True
        if not server.running:
            return False
        if server.role == "standby":
            # A promotion that the killed daemon has requested can still complete.
            return name not in self.guards
        # A daemon that has not reached the DCS arms its guard without knowing the lease.
        is_in_time = self.guards.get(name, math.inf) <= self.lease_until.get(name, 0.0)
        is_guarded = is_in_time and invariants.has_time_left(self, name)
        granted = self.authority_of(name)
        return not is_fenced_again(name, self.dcs.keys, granted, is_guarded=is_guarded)

    def check_nothing_is_lost(self, leader: MemberName) -> None:
        """Check that the leader has every acknowledged row (invariant 4)."""
        invariants.verify_nothing_is_lost(self, leader)

    # The simulated bridges call the following methods, mostly to check invariants.

    def on_server_change(self, name: MemberName) -> None:
        self._service_probes[name].on_server_change()

    def on_promoted(self, name: MemberName) -> None:
        named_at = self._manual_failovers.get(name, float("-inf"))
        is_manual = self.scheduler.now < named_at + MANUAL_FAILOVER_WINDOW
        if self.upgrades.is_undone_by(name):
            is_manual = True
            self.accept_data_of(name)
        if not self._is_drill:
            self.limits.check_promotion(name)
        self._verify_new_primary(name, is_requested=is_manual)
        invariants.verify_promotion(self, name, is_manual=is_manual)
        self.last_promoted = name

    def on_starting_primary(self, name: MemberName) -> None:
        if not self._is_drill:
            self.limits.check_new_primary(name)
        self._verify_new_primary(name, is_requested=False)
        invariants.verify_start(self, name)

    def _verify_new_primary(self, name: MemberName, *, is_requested: bool) -> None:
        self.commits.verify_new_primary(
            name, is_requested=is_requested or self._is_drill
        )

    def on_writing_sync(self, name: MemberName, command: WriteSync) -> None:
        if command.purpose == "claim" and command.term is not None:
            self.limits.check_claim(name, command.term)

    def on_takeover(self, name: MemberName, sync: SyncState | None) -> None:
        invariants.verify_takeover(self, name, sync)
        self.commits.verify_takeover(name)

    def on_lease_released(self, name: MemberName) -> None:
        invariants.verify_lease_release(self, name)
        self.lease_until.pop(name, None)

    def on_lease_granted(self, name: MemberName, until: Instant) -> None:
        self.first_lease_at = min(self.first_lease_at, self.scheduler.now)
        if self.now >= self.lease_until.get(name, 0.0):
            self.reachable_in_election[name] = {
                other for other in self.members if self._is_link_healthy(name, other)
            }
        self.lease_until[name] = max(until, self.lease_until.get(name, until))

    def on_following(self, name: MemberName, upstream: MemberName) -> None:
        self.members[name].has_announced_fallback = False
        invariants.verify_former_primary(self, name, upstream)

    def on_removing(self, name: MemberName) -> None:
        if name not in self.abandoned:
            invariants.verify_removal(self, name)

    def on_overwriting(self, name: MemberName) -> None:
        invariants.verify_overwrite(self, name)

    def on_creating(self, name: MemberName) -> None:
        self.limits.check_creation(name)
        invariants.verify_creation(self, name)

    def _build_started(self, name: MemberName) -> DaemonStarted:
        return DaemonStarted(
            member=name,
            scope="demo",
            incarnation=self.members[name].incarnation,
            versions=VERSIONS,
            boot_id=self.hosts[name].boot_id,
            pid=1000 + self.members[name].incarnation,
        )

    def _build_configuration(self, name: MemberName) -> ConfigurationApplied:
        return ConfigurationApplied(
            settings=self.settings_of(name),
            document="{}",
            postgres_changed=False,
            dynamic=self.postgres[name].saved_config,
        )

    def _save_configuration(self, name: MemberName, document: JsonText) -> None:
        """Save and apply a dynamic configuration, unless it has no simulated content."""
        server, edits = self.postgres[name], count_edits(document)
        if not self._is_drill:
            self.commits.verify_configuration()
        if edits < self._protected_edits <= count_edits(server.saved_config):
            invariants.verify_configuration(self, name)
        if (
            server.saved_config is None
            and not edits
            and parse_upgrade(document) is None
        ):
            return
        was_paused = self.settings_of(name).paused
        server.saved_config = document
        self.reload(name)
        if _is_pause(document):
            self.unfenced.add(name)
            self.left_by_pause.add(name)
        elif was_paused:
            self.resumed_at = self.now

    def _perform(self, daemon: SimulatedDaemon, envelope: Envelope[Any]) -> None:
        name = daemon.name
        match envelope.message:
            case ArmGuard() | DisarmGuard():
                self._execute_guard_command(daemon, envelope)
                return
            case ActivateWatchdog(device=device) | CheckWatchdog(device=device):
                failed = WatchdogFailed(error=f"{device}: No such file or directory")
                self.members[daemon.name].emit(
                    daemon, "watchdog_device", failed, envelope
                )
                return
            case PublishStatus(snapshot=snapshot):
                self.snapshots[name] = snapshot
                return
            case KeepClusterMemory(view=view):
                if not self.hosts[name].runs_patroni:
                    self.postgres[name].saved_view = view
                return
            case ApplyDynamicConfiguration(document=document):
                self._save_configuration(name, document)
                return
            case ExitDaemon() | ShutdownCompleted():
                self._stop_daemon(name, orderly=True)
                return
            case RequestAnswered(request=request):
                if request in self._response_handlers:
                    self._response_handlers.pop(request)(envelope.message)
                return
        if self.heartbeats[name].perform(daemon, envelope):
            return
        for bridge in (
            self.dcs_bridges,
            self.probers,
            self.sql_executors,
            self.listeners,
        ):
            if bridge[name].perform(envelope):
                return
        self.operation_executors[name].perform(envelope)

    def _execute_guard_command(
        self, daemon: SimulatedDaemon, envelope: Envelope[Any]
    ) -> None:
        name, command = daemon.name, envelope.message
        if not isinstance(command, ArmGuard):
            self.guards.pop(name, None)
            self._guarded.pop(name, None)
            return
        if not (command.unless_armed and name in self.guards):
            deadline = command.deadline
            self.guards[name] = deadline
            self.scheduler.at(deadline, lambda: self._fence(name, deadline))
        if self._guarded.get(name) is not daemon:
            self._guarded[name] = daemon
            armed = GuardArmed(guard_pid=1)
            self.members[name].emit(daemon, "guard", armed, envelope)

    def _fence(
        self, name: MemberName, deadline: float, due_at: Instant | None = None
    ) -> None:
        """Kill the primary, as its guard does, unless the guard was rearmed or disarmed
        after `deadline` was set.

        `due_at` is the time at which fencing was due, if that is earlier than
        `deadline`. The guard then stays armed.
        """
        server = self.postgres[name]
        if self.guards.get(name) != deadline or not server.running:
            return
        if self.hosts[name].is_suspended:
            return
        invariants.verify_fencing(self, name)
        if due_at is None:
            del self.guards[name]
        now = self.scheduler.now
        self.fenced.append((now, name))
        self._unreported_fencings[name] = GuardFenced(
            postmaster_pid=server.pid,
            at=now,
            late_by=now - (deadline if due_at is None else due_at),
        )
        self.kill_postgres(name)
        self.heartbeats[name].send_final_notice()
        self._report_fencing(name)

    def _fence_before_takeover(self, name: MemberName, deadline: Instant) -> None:
        """Fence a primary because its standbys may soon take over."""
        armed_until = self.guards.get(name)
        if armed_until is not None and self.postgres[name].running:
            self._fence(name, armed_until, due_at=deadline)

    def _report_promise(self, name: MemberName) -> None:
        """Report to a new daemon the promise to receive no WAL that an earlier daemon
        stored on disk, if there is one.
        """
        promise, daemon = self.postgres[name].promise, self.members[name].daemon
        if promise is not None and daemon is not None:
            found = PromiseFound(**promise._asdict())
            self.members[name].emit(daemon, "postgres", found)

    def _report_fencing(self, name: MemberName) -> None:
        member = self.members[name]
        if member.daemon is not None and name in self._unreported_fencings:
            member.emit(member.daemon, "guard", self._unreported_fencings.pop(name))

    def _replication_ended(self, name: MemberName, lsn: LSN) -> None:
        self.deliver(name, ReplicationEnded(received_lsn=lsn), part="monitor")
        self.observe(name)

    def _tick(self) -> None:
        """Write one row on each primary, and schedule its replication and the next
        write.
        """
        now = self.scheduler.now
        self.scheduler.after(WRITE_INTERVAL, self._tick)
        self._update_health()
        self.limits.watch()
        if self.last_primary is not None:
            self.commits.watch(self.last_primary)
        for name, server in self.postgres.items():
            if server.accepts_writes:
                self.last_primary = name
                if self.hosts[name].disk_is_full:
                    self.kill_postgres(name, signal=6)  # PANIC: no space for WAL
                elif self.clients.is_writing and not server.refuses_clients:
                    self.clients.write(server, now)
        self.scheduler.after(REPLICATION_DELAY, self._replicate)

    def _replicate(self) -> None:
        self.replication.stream(self.scheduler.now)
        acknowledged = self.clients.acknowledge_replicated(
            self.all_servers,
            self.scheduler.now,
            lambda name: self.network.is_connected(OUTSIDE, name),
        )
        for one in acknowledged:
            if one.member in self.members:
                self._check_remote_copy(one.member, one.row)

    def _check_remote_copy(self, name: MemberName, row: int) -> None:
        is_wanted = effective_mode(self.settings_of(name)) in REMOTE_MODES
        if not is_wanted or self.now < self.first_lease_at:
            self._cross_site_due_at = self.now + invariants.CROSS_SITE_WITHIN
        elif self.now > self._cross_site_due_at:
            announced = self.members[name].has_announced_fallback
            invariants.verify_remote_copy(
                self, name, row, has_announced_fallback=announced
            )


@lru_cache(maxsize=8)
def _is_pause(document: JsonText | None) -> bool:
    return bool(changed_settings(document).get("paused"))


ADMINISTRATOR = Caller(address="", username="ann", user_agent=None)
