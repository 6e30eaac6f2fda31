"""Assemble and run the daemon.

    configuration -> journal -> bus -> actors and bridges -> start

This is the only module that connects the components to each other.
"""

import importlib.metadata
import logging
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from regnal.actors.postgres_supervisor.actor import POSTGRES_SUPERVISOR
from regnal.actors.registry import ACTORS, ALL_ACTORS
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition
from regnal.bridges.backups.bridge import BackupsBridge
from regnal.bridges.checks.bridge import ChecksBridge
from regnal.bridges.citus.bridge import CitusBridge
from regnal.bridges.citus.groups import GroupDirectory
from regnal.bridges.citus.notifier import Notifier
from regnal.bridges.citus.session import MetadataSession
from regnal.bridges.contacts.bridge import ContactsBridge
from regnal.bridges.contacts.members import MemberContacts
from regnal.bridges.dcs.bridge import DcsBridge
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
    DCSUnsupported,
    ReconfigurableDCS,
)
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.guard.fence_log import FENCE_LOG_NAME
from regnal.bridges.heartbeat.addresses import HeartbeatAddress
from regnal.bridges.heartbeat.bridge import HeartbeatBridge
from regnal.bridges.heartbeat.key_sharing import KeySharing
from regnal.bridges.heartbeat.keyring import Keyring
from regnal.bridges.http.bridge import HttpBridge
from regnal.bridges.http.metrics import slot_metrics
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.prober import is_running_at
from regnal.bridges.http.upgrade_endpoint import UpgradeEndpoint
from regnal.bridges.interface import Bridge
from regnal.bridges.metric import Measurement
from regnal.bridges.postgres.executor.bridge import PostgresBridge
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.watchdog.bridge import WatchdogBridge
from regnal.bridges.watchdog.last_reset import last_reset
from regnal.configuration.heartbeat_key import configured_key
from regnal.configuration.log_setup import LogSystem, log_options
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.console.source import ClusterConsole
from regnal.console.survey import member_fetcher
from regnal.journal.appender import JournalIdentity
from regnal.journal.hlc import boot_clock, wall_clock
from regnal.journal.http_source import ServedJournal
from regnal.journal.writer import JournalWriter
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.daemon import DaemonStarted
from regnal.messages.incidents import IncidentsRecalled
from regnal.messages.operations import DemotePostgres
from regnal.messages.reasons import because
from regnal.runtime.bridge_worker import BridgeWorker
from regnal.runtime.build_info import boot_id, versions
from regnal.runtime.bus import Bus
from regnal.runtime.certificate_uses import certificate_uses
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.clock_skew import RemoteClocks
from regnal.runtime.configuration_bridge import ConfigurationBridge
from regnal.runtime.decision_log import DecisionLogger
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from regnal.runtime.dynamic_warnings import dynamic_configuration_warnings
from regnal.runtime.explain_process import Explainer
from regnal.runtime.incident_bridge import IncidentBridge
from regnal.runtime.incident_recovery import CurrentRun, recover_incidents
from regnal.runtime.journal_head import JournalHeadReporter
from regnal.runtime.lazy_imports import (
    LazyEventSource,
    create_metrics_senders,
    create_publishers,
)
from regnal.runtime.malloc_tuning import release_startup_memory
from regnal.runtime.namesakes import NamesakeDetector, describe_name_conflict
from regnal.runtime.open_dcs import open_dcs
from regnal.runtime.options import (
    CurrentConfiguration,
    backup_monitoring_options,
    daemon_postgres_options,
    journal_options,
    observer_journal_directories,
    postgres_options,
    rest_options,
)
from regnal.runtime.process_bridge import ProcessBridge
from regnal.runtime.process_settings import configure_process
from regnal.runtime.publisher import Publisher, PublisherStatistics
from regnal.runtime.publishing_metrics import publisher_metrics
from regnal.runtime.sd_notify import ServiceManager
from regnal.runtime.snapshot_throttle import ThrottledEmitter
from regnal.runtime.stalls import StallDetector
from regnal.runtime.timers import TimerBridge

logger = logging.getLogger(__name__)

STARTUP_READ_TIMEOUT = 3.0
"""Timeout in seconds of the DCS read at startup that checks whether the member name is
in use, while a running PostgreSQL server is waiting to be managed.
"""


def name_check_timeout(data_dir: Path, timeout: ReadTimeout) -> Seconds:
    """Give a slow DCS its usual time, unless PostgreSQL is already running and may be
    about to lose its lease.
    """
    return (
        timeout.seconds if find_postmaster(data_dir) is None else STARTUP_READ_TIMEOUT
    )


class StartupRejected(Exception):
    """The daemon must not start, because the DCS rejects it or its member name is in
    use.
    """


class Daemon:
    """One run (incarnation) of a member's daemon."""

    def __init__(
        self,
        source: ConfigurationSource,
        effective: EffectiveConfiguration,
        logs: LogSystem,
        service_manager: ServiceManager,
    ) -> None:
        """Open the journal and create all components, without starting them.

        Raise JournalUnusable, UnusableOptions or DCSMisconfigured, each with a
        one-line message for the administrator.
        """
        self._service_manager = service_manager
        self._logs = logs
        self._arena_max = os.environ.get("PG_MALLOC_ARENA_MAX")
        self._client = ctl_options(effective)
        self._settings = effective.settings
        self._journal = open_journal(effective)
        self._clocks = RemoteClocks(self._journal.stamper)
        self._bus = Bus(self._journal, self._clocks, RoutingTable(_actors(effective)))
        self._journal_directory = journal_options(effective).directory
        self._explainer = Explainer(
            self._journal_directory,
            observer_directories=observer_journal_directories(effective),
        )
        self._explainer.reconfigure(effective.settings.api_url, self._client)
        self._process = ProcessBridge(self._bus.emitter("process"))
        self._current_configuration = CurrentConfiguration(effective.document)
        self._publishers = self._make_publishers()
        self._metrics_senders = create_metrics_senders(
            effective,
            self._settings.identity,
            lambda: self._http.measurements(),
        )
        self._postgres = PostgresBridge(
            daemon_postgres_options(effective, self._arena_max),
            self._bus.emitter("postgres"),
            boot_clock,
        )
        self._keyring = keyring = Keyring(boot_clock)
        self._adopt_configured_key(effective)
        self._data_dir = postgres_options(effective).data_dir
        self._guard = GuardBridge(
            self._data_dir,
            self._journal_directory / FENCE_LOG_NAME,
            self._bus.emitter("guard"),
            boot_clock,
            heartbeat_identity=(self._settings.name, keyring),
        )
        self._postgres.on_position_due(self._guard.announce_position)
        self._http = self._make_http(effective)
        self._postgres.set_hold_clients(self._http.hold_clients)
        self._read_timeout = ReadTimeout(
            self._settings.retry_timeout, self._http.record_dcs_contact
        )
        self._dcs_client = self._open_dcs(effective)
        emitter = ThrottledEmitter(self._bus.emitter("dcs"), boot_clock)
        self._dcs = DcsBridge(self._dcs_client, emitter, boot_clock, self._read_timeout)
        self._key_sharing = KeySharing(
            keyring,
            self._dcs_client,
            boot_clock,
            is_needed=self._settings.takeover_after is not None,
        )
        self._dcs.on_view(self._key_sharing.observe)
        self._namesakes = NamesakeDetector(self._settings, self._process.abort)
        self._dcs.on_view(self._namesakes.observe)
        self._contacts = ContactsBridge(
            self._settings,
            _member_contacts(effective),
            self._dcs_client,
            self._bus.emitter(ContactsBridge.name),
            boot_clock,
        )
        self._dcs.on_view(self._contacts.observe)
        self._backups = BackupsBridge(
            backup_monitoring_options(effective), self._bus.emitter("backups")
        )
        self._checks = ChecksBridge(
            self._postgres.server,
            certificate_uses(effective),
            self._bus.emitter(ChecksBridge.name),
            lambda: self._journal.failure,
        )
        self._journal.on_failure_change(self._checks.note_journal_change)
        self._postgres.on_status(self._checks.note_status)
        configuration = ConfigurationBridge(
            source,
            effective,
            self._bus.emitter("configuration_files"),
            self._reconfigure,
            service_manager,
        )
        self._postgres.on_login_rejected(configuration.check_secret_files)
        self._dcs.on_request_failed(configuration.check_secret_files)
        for publisher in self._publishers:
            publisher.on_refused = configuration.check_secret_files
        self._bridges: tuple[Bridge, ...] = (
            *self._publishers,  # stopped last, to publish the shutdown
            *self._metrics_senders,
            IncidentBridge(
                self._bus.emitter(IncidentBridge.name),
                self._journal.pins,
                self._recover_incidents,
                self._explainer,
            ),
            TimerBridge(self._bus.emitter("timers"), boot_clock),
            StallDetector(
                self._bus.emitter("host"),
                self._bus.mailboxes,
                on_check=self._send_keepalive,
            ),
            JournalHeadReporter(self._bus.emitter("journal"), self._journal.sync),
            self._process,
            self._http,
            self._postgres,
            self._dcs,
            *self._make_citus_bridges(),
            self._key_sharing,
            BridgeWorker(
                "fencing",
                self._guard,
                WatchdogBridge(self._bus.emitter("watchdog_device")),
            ),
            HeartbeatBridge(
                self._settings.name,
                heartbeat_address(rest_options(effective)),
                keyring,
                self._bus.emitter("beats"),
                boot_clock,
            ),
            self._backups,
            self._checks,
            self._contacts,
            configuration,
        )

    def run(self) -> int:
        """Run the daemon until it shuts down, and return the exit status.

        Raise StartupRejected, before anything is started, if the daemon must not run.
        """
        self._check_name_is_free()
        configure_process()
        self._bus.listen(DecisionLogger(lambda: self._bus.facts))
        self._bus.listen(self._http.observe)
        self._bus.listen(self._service_manager.observe)
        self._bus.on_broken_actor = self._demote_after_actor_failures
        self._bus.on_shutdown = self._process.exit_normally
        for bridge in self._bridges:
            self._bus.attach(bridge)
        self._bus.start()
        self._emit_daemon_started()
        # The actors need the saved configuration and keys before their first snapshot, to notice
        # that the DCS has lost data (KNOW-06).
        for bridge in sorted(self._bridges, key=lambda one: one is self._dcs):
            bridge.start()
        self._service_manager.ready()
        release_startup_memory()
        exit_request = self._process.wait_for_exit(self._service_manager.stopping)
        if exit_request.message:
            logger.critical("%s", exit_request.message)
        self._stop()
        return exit_request.status

    def _check_name_is_free(self) -> None:
        """Raise StartupRejected if the DCS rejects this daemon or a live member already has its
        name (P-ELEC-14).

        If the DCS is unreachable, continue, because PostgreSQL must be managed in the
        meantime. The name is then checked before the actors get their first snapshot.
        """
        timeout = name_check_timeout(self._data_dir, self._read_timeout)
        try:
            view = self._dcs_client.read(boot_clock() + timeout)
        except DCSUnsupported as error:
            raise StartupRejected(str(error)) from error
        except DCSDenied as error:
            raise StartupRejected(f"the DCS denied access: {error}") from error
        except DCSUnavailable:
            self._dcs.hold_until(self._check_name_late)
            return
        if (conflict := self._find_name_conflict(view)) is not None:
            raise StartupRejected(conflict)

    def _check_name_late(self, view: ClusterView) -> bool:
        """Return True if the name is free, and otherwise make the daemon exit."""
        existing = view.member(self._settings.name)
        if existing is not None and existing.api_url == self._settings.api_url:
            return True  # This daemon would respond to the check.
        if (conflict := self._find_name_conflict(view)) is not None:
            self._process.abort(conflict)
        return conflict is None

    def _find_name_conflict(self, view: ClusterView) -> str | None:
        existing = view.member(self._settings.name)
        if existing is None or not existing.api_url:
            return None
        scope = self._settings.scope
        if not is_running_at(existing.api_url, scope, existing.name, self._client):
            return None
        conflict = describe_name_conflict(existing, scope)
        return f"Can't start; there is already a node named {existing.name!r} running: {conflict}"

    def _emit_daemon_started(self) -> None:
        stamper = self._journal.stamper
        self._bus.emit(
            "process",
            DaemonStarted(
                member=self._settings.name,
                scope=self._settings.scope,
                incarnation=stamper.incarnation,
                versions=versions(),
                boot_id=boot_id(),
                pid=os.getpid(),
                last_reset=last_reset(),
            ),
            None,
        )

    def _stop(self) -> None:
        """Stop the bridges in reverse order, then the bus and the journal."""
        for publisher in self._publishers:
            publisher.finish()  # lets all publishers drain in parallel
        for bridge in reversed(self._bridges):
            bridge.stop()
        self._bus.stop()
        self._journal.close()

    def _adopt_configured_key(self, effective: EffectiveConfiguration) -> None:
        if (key := configured_key(effective.document)) is not None:
            self._keyring.adopt(key)

    def _reconfigure(self, effective: EffectiveConfiguration) -> None:
        self._current_configuration.document = effective.document
        self._logs.configure(log_options(effective.document))
        self._postgres.reconfigure(daemon_postgres_options(effective, self._arena_max))
        self._backups.reconfigure(backup_monitoring_options(effective))
        self._checks.reconfigure(certificate_uses(effective))
        is_needed = effective.settings.takeover_after is not None
        self._key_sharing.reconfigure(is_needed=is_needed)
        self._adopt_configured_key(effective)
        self._client = client = ctl_options(effective)
        self._http.reconfigure(rest_options(effective), client)
        self._explainer.reconfigure(effective.settings.api_url, client)
        self._contacts.reconfigure(effective.settings, _member_contacts(effective))
        self._namesakes.reconfigure(effective.settings.api_url)
        self._read_timeout.retry_timeout = effective.settings.retry_timeout
        if isinstance(self._dcs_client, ReconfigurableDCS):
            try:
                self._dcs_client.reconfigure(dcs_options(effective).options)
            except DCSMisconfigured as error:
                logger.error(
                    "Could not apply the new DCS options; keeping the old ones: %s",
                    error,
                )

    def _demote_after_actor_failures(self, actor: str) -> None:
        """Demote PostgreSQL after repeated actor failures, because an unmanaged primary
        is worse than none.

        If the supervisor itself is failing, exit the daemon instead, so that the guard
        fences PostgreSQL.
        """
        if actor == POSTGRES_SUPERVISOR.name:
            self._process.abort(f"actor {actor} is failing repeatedly")
            return
        self._bus.emit(
            "process",
            DemotePostgres(
                mode="immediate", reason=because("ACTOR_BROKEN", actor=actor)
            ),
            None,
        )

    def _make_publishers(self) -> tuple[Publisher[Any], ...]:
        return create_publishers(
            self._current_configuration,
            self._settings.identity,
            self._journal_directory,
            self._journal,
        )

    def _make_citus_bridges(self) -> tuple[Bridge, ...]:
        """Return the Citus bridge, or nothing if the member is not in a Citus group."""
        if self._settings.citus is None:
            return ()
        groups = GroupDirectory(self._dcs_client)
        bridge = CitusBridge(
            MetadataSession(
                lambda: self._postgres.options,
                self._settings.citus.database,
                boot_clock,
            ),
            groups,
            Notifier(groups, lambda: self._client, boot_clock, self._clocks),
            self._data_dir,
            self._bus.emitter(CitusBridge.name),
        )
        self._postgres.set_notify_coordinator(bridge.notify_before_stop)
        self._http.set_citus_groups(groups)
        if not self._settings.is_citus_coordinator:
            self._explainer.set_citus_worker(
                self._settings.citus.group,
                lambda: groups.find_coordinator_urls(
                    boot_clock() + self._settings.retry_timeout
                ),
            )
        return (bridge,)

    def _make_http(self, effective: EffectiveConfiguration) -> HttpBridge:
        stamper = self._journal.stamper
        return HttpBridge(
            member=self._settings.name,
            scope=self._settings.scope,
            group=self._settings.identity.group,
            incarnation=stamper.incarnation,
            patroni_version=self._settings.version,
            options=rest_options(effective),
            client=ctl_options(effective),
            emitter=self._bus.emitter("http"),
            clock=boot_clock,
            hybrid_clock=self._clocks,
            journal=ServedJournal(
                self._journal_directory,
                self._journal.wait_for_record_after,
                wall_clock,
                "regnal " + importlib.metadata.version("regnal"),
                is_stopped=self._journal.is_stopped,
            ),
            explain=self._explainer.respond,
            events=LazyEventSource(
                self._journal_directory,
                self._settings.identity,
                lambda: self._journal.head.number,
                self._journal.wait_for_record_after,
            ),
            more_metrics=self._measure,
            check_postgres=self._postgres.accepts_writes,
            query_transactions=self._postgres.transaction_ages,
            upgrade=UpgradeEndpoint(
                self._settings.name,
                self._postgres.check_upgrade,
                lambda: self._bus.facts.cluster,
            ),
            view=lambda: self._bus.facts.cluster,
            validate_config=dynamic_configuration_error,
            config_warnings=dynamic_configuration_warnings,
            write_until=self._guard.write_until,
            console=ClusterConsole(
                lambda: self._bus.facts,
                member_fetcher(lambda: self._client),
                boot_clock,
                write_blocker=lambda: self._contacts.write_blocker,
                read_dcs=lambda: self._dcs_client.read(
                    boot_clock() + self._read_timeout.seconds, consistent=True
                ),
            ),
        )

    def _send_keepalive(self, oldest: Seconds) -> None:
        """Send the service manager's watchdog keepalive, so that it kills a hung daemon
        but not a busy one. `oldest` is the age of the oldest delayed message.
        """
        if self._http.is_alive():
            self._service_manager.keepalive(oldest)

    def _recover_incidents(self) -> IncidentsRecalled:
        incarnation = CurrentRun(
            incarnation=self._journal.stamper.incarnation,
            boot=boot_id(),
            now=boot_clock(),
            wall=wall_clock() / 1e6,
        )
        return recover_incidents(self._journal_directory, incarnation)

    def _measure(self) -> Sequence[Measurement]:
        published = publisher_metrics(self._publishing) if self._publishing else ()
        return [*slot_metrics(self._bus.facts.postgres), *published]

    @property
    def _publishing(self) -> Sequence[PublisherStatistics]:
        return (*self._publishers, *self._metrics_senders)

    def _open_dcs(self, effective: EffectiveConfiguration) -> DCS:
        options = dcs_options(effective)
        return open_dcs(
            options.section,
            options.options,
            namespace=options.namespace,
            scope=options.scope,
            group=options.group,
            member=self._settings.name,
            ttl=self._settings.ttl,
            read_timeout=self._read_timeout,
        )


def _actors(effective: EffectiveConfiguration) -> tuple[ActorDefinition[Any], ...]:
    return ACTORS if effective.settings.citus is None else ALL_ACTORS


def _member_contacts(effective: EffectiveConfiguration) -> MemberContacts:
    is_required = rest_options(effective).requires_certificate
    return MemberContacts(ctl_options(effective), requires_certificate=is_required)


def open_journal(effective: EffectiveConfiguration) -> JournalWriter:
    """Open this member's journal in the configured directory."""
    configured = journal_options(effective)
    return JournalWriter(
        configured.directory,
        JournalIdentity(
            member=effective.settings.name,
            scope=effective.settings.scope,
            versions=versions(),
            boot_id=boot_id(),
            group=effective.settings.identity.group,
        ),
        _actors(effective),
        configured.options,
        is_required=False,
    )


def heartbeat_address(options: RestOptions) -> HeartbeatAddress:
    """Return the address for UDP heartbeats, which is the same as that of the REST API."""
    return HeartbeatAddress(
        options.listen_host, options.connect_host, options.listen_port
    )
