"""The observer, which runs next to a Patroni or Regnal daemon and records the cluster's
state in a journal.

    configuration -> journal -> bus -> monitors, publishers, HTTP endpoints

Its only actor reports changes. None of its components can write to the DCS, the data
directory or PostgreSQL, which `make lint` verifies from the imports.
"""

import logging
import signal
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Literal

from regnal.actors.dcs_watcher.read_only import READ_ONLY_WATCHER
from regnal.actors.routing import RoutingTable
from regnal.bridges.dcs.interface import DCSReader
from regnal.bridges.dcs.read_timeout import DEFAULT_RETRY_TIMEOUT
from regnal.bridges.interface import Bridge
from regnal.bridges.observer.daemon_watch import DaemonWatch
from regnal.bridges.observer.dcs_watch import DCSWatch
from regnal.bridges.observer.http_server import ObserverHttpServer
from regnal.bridges.observer.member_reader import MemberReader
from regnal.bridges.observer.server_watch import ServerWatch
from regnal.bridges.schema.addresses import HostPort
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.console.source import ClusterConsole
from regnal.console.survey import member_fetcher
from regnal.journal.appender import JournalIdentity
from regnal.journal.hlc import boot_clock
from regnal.journal.writer import JournalWriter
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.frozen import replace
from regnal.messages.observer import ObservingBegan
from regnal.messages.settings import ConfigurationApplied
from regnal.runtime.build_info import boot_id, versions
from regnal.runtime.bus import Bus
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.clock_skew import RemoteClocks
from regnal.runtime.explain_process import Explainer
from regnal.runtime.lazy_imports import (
    LazyEventSource,
    create_metrics_senders,
    create_publishers,
)
from regnal.runtime.observed_incidents import ObservedIncidents
from regnal.runtime.observer_status import ObserverStatusSource
from regnal.runtime.open_dcs import open_reader
from regnal.runtime.options import journal_options, postgres_options, rest_options
from regnal.runtime.publishing_metrics import publisher_metrics
from regnal.runtime.stalls import StallDetector

logger = logging.getLogger(__name__)


class Observer:
    def __init__(
        self,
        source: ConfigurationSource,
        effective: EffectiveConfiguration,
        directory: Path,
        listen: HostPort | None,
    ) -> None:
        """Create the observer. `listen` is the address of its HTTP endpoints, or None
        to serve none.

        Raise JournalUnusable or DCSMisconfigured, each with a one-line message for
        the user.
        """
        settings = effective.settings
        self._source = source
        self._api_urls: dict[MemberName, str] = {}
        self._config: str | None = None
        """The dynamic configuration that was last read from the DCS."""

        self._directory = directory
        self._identity = identity = settings.identity
        reader = _open_cluster_reader(effective)
        self._view_source: Literal["store", "members"] = (
            "members" if isinstance(reader, MemberReader) else "store"
        )
        self._journal = JournalWriter(
            directory,
            JournalIdentity(
                settings.name, settings.scope, versions(), boot_id(), identity.group
            ),
            (READ_ONLY_WATCHER,),
            journal_options(effective).options,
        )
        stamper = self._journal.stamper
        self._bus = bus = Bus(
            self._journal, RemoteClocks(stamper), RoutingTable((READ_ONLY_WATCHER,))
        )
        self._dcs_watch = DCSWatch(reader, bus.emitter("dcs"), boot_clock)
        self._publishers = create_publishers(
            effective, identity, directory, self._journal
        )
        client = ctl_options(effective)

        def read_dcs() -> object:
            return reader.read(boot_clock() + DEFAULT_RETRY_TIMEOUT, consistent=True)

        self._console = ClusterConsole(
            lambda: bus.facts,
            member_fetcher(lambda: client),
            boot_clock,
            read_dcs=read_dcs if self._view_source == "store" else None,
        )
        self._status_bridges = self._create_status_bridges(effective, directory, listen)
        self._bridges: tuple[Bridge, ...] = (
            *self._publishers,  # stopped last, to publish the shutdown
            StallDetector(bus.emitter("host"), bus.mailboxes),
            self._dcs_watch,
            ServerWatch(
                postgres_options(effective), bus.emitter("postgres"), boot_clock
            ),
            DaemonWatch(
                self._addresses,
                client,
                bus.emitter("http"),
                lambda: self._console.record(is_local_primary=False),
            ),
        )

    def run(self) -> None:
        """Run until SIGTERM or SIGINT. Raise UnusableOptions before observation starts."""
        for bridge in self._status_bridges:
            bridge.start()
        stopping = threading.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda number, frame: stopping.set())
        scope, name, _ = self._identity
        started = ObservingBegan(
            member=name, scope=scope, boot_id=boot_id(), told_by=self._view_source
        )
        self._bus.start()
        self._bus.emit("process", started, None)
        self._bus.listen(self._record_settings_change)
        for bridge in self._bridges:
            bridge.start()
        logger.info(
            "Observing the cluster %s from the host of %s. The journal is in %s.",
            self._identity.cluster,
            name,
            self._directory,
        )
        while not stopping.wait(1.0):
            pass  # signal handlers run between waits
        for publisher in self._publishers:
            publisher.finish()
        for bridge in reversed((*self._status_bridges, *self._bridges)):
            bridge.stop()
        self._bus.stop()
        self._journal.close()

    def _create_status_bridges(
        self,
        effective: EffectiveConfiguration,
        directory: Path,
        listen: HostPort | None,
    ) -> tuple[Bridge, ...]:
        """Return the bridges that serve or export the observations, if any are
        configured.
        """
        senders = create_metrics_senders(
            effective, self._identity, lambda: status.measurements()
        )
        if listen is None and not senders:
            return ()
        incidents = ObservedIncidents(directory)
        status = ObserverStatusSource(
            effective.settings,
            lambda: self._bus.facts,
            lambda: incidents.incidents,
            lambda: [
                *self._console.measurements(),
                *publisher_metrics((*self._publishers, *senders)),
            ],
            self._console.details,
        )
        self._bus.listen(incidents.receive)
        self._bus.listen(status.receive)
        if listen is None:
            return (incidents, *senders)
        options = replace(
            rest_options(effective),
            listen_host=listen.host,
            listen_port=listen.port,
            listen_option="--listen",
        )
        events = LazyEventSource(
            directory,
            self._identity,
            lambda: self._journal.head.number,
            self._journal.wait_for_record_after,
        )
        explain = Explainer(directory).respond
        server = ObserverHttpServer(
            self._identity, options, status, explain, events, self._console
        )
        return (server, incidents, *senders)

    def _record_settings_change(
        self, part: PartName, envelope: Envelope[Message], step: object
    ) -> None:
        """Record each change of the dynamic configuration, because explanations depend
        on the settings in effect at the time.
        """
        message = envelope.message
        if not isinstance(message, ClusterObserved):
            return
        config = message.view.config
        if config is None or config == self._config:
            return
        self._config = config
        try:
            effective = self._source.merged_with(config)
        except ConfigurationError as error:
            logger.warning(
                "Could not read the dynamic configuration in the DCS: %s", error
            )
            return
        applied = ConfigurationApplied(
            settings=effective.settings,
            document=effective.masked,
            postgres_changed=False,
            dynamic=effective.dynamic,
        )
        self._bus.emit("configuration_files", applied, envelope)

    def _addresses(self) -> Mapping[MemberName, str]:
        """Return the API URLs of all members ever seen. A member whose key has expired
        is the most important one to query.
        """
        view = self._dcs_watch.newest
        for member in view.members if view is not None else ():
            if member.api_url:
                self._api_urls[member.name] = member.api_url
        return dict(self._api_urls)


def _open_cluster_reader(effective: EffectiveConfiguration) -> DCSReader:
    """Return a read-only source of cluster snapshots: the DCS if possible, and
    otherwise the members' REST APIs. Raise DCSMisconfigured for invalid options.
    """
    options = dcs_options(effective)
    if DCS_TYPES[options.section].is_observable:
        return open_reader(
            options.section,
            options.options,
            namespace=options.namespace,
            scope=options.scope,
            group=options.group,
        )
    logger.info(
        "The DCS (%s) can be read only by cluster members; querying the members' REST "
        "APIs instead.",
        options.section,
    )
    return MemberReader(
        effective.settings.api_url, ctl_options(effective), clock=boot_clock
    )
