"""The HTTP bridge, which serves the REST API and sends requests to other members."""

import contextlib
import importlib.metadata
import logging
import math
import platform
import time
from collections.abc import Callable, Sequence

from regnal.bridges.dns import find_addresses
from regnal.bridges.http.auth import AccessControl, CitusGroups
from regnal.bridges.http.callers import member_hosts
from regnal.bridges.http.console_endpoint import ConsoleSource
from regnal.bridges.http.event_stream import EventEndpoint, EventSource
from regnal.bridges.http.explain_endpoint import Explain, ExplainEndpoint
from regnal.bridges.http.journal_stream import JournalReader, JournalSource
from regnal.bridges.http.member_inquiry import MemberInquiry
from regnal.bridges.http.message_sender import MessageSender
from regnal.bridges.http.options import ClientOptions, RestOptions, UnusableOptions
from regnal.bridges.http.pooler_endpoint import PoolerEndpoint, QueryTransactions, Wait
from regnal.bridges.http.prober import CheckPostgres, Prober
from regnal.bridges.http.router import (
    ConfigWarnings,
    MoreMetrics,
    RestRouter,
    ValidateConfig,
    WriteUntil,
)
from regnal.bridges.http.server import HttpServer
from regnal.bridges.http.upgrade_endpoint import UpgradeEndpoint
from regnal.bridges.interface import Clock, Emitter, HybridClock
from regnal.bridges.metric import Measurement
from regnal.messages.base import Command, MemberName, Message, Seconds
from regnal.messages.cluster import ClusterObserved, ClusterView, KeyWritten
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.poolers import PoolerConfirmation
from regnal.messages.probes import AskFailsafe, ProbePeers
from regnal.messages.requests import RequestAnswered
from regnal.messages.status import PublishIncidents, PublishStatus, WithdrawPrimary

logger = logging.getLogger(__name__)


class HttpBridge:
    """The `bridges.interface.Bridge` for the REST API server and the prober."""

    def __init__(
        self,
        *,
        member: MemberName,
        scope: str,
        group: int | None = None,
        incarnation: int,
        patroni_version: str,
        options: RestOptions,
        client: ClientOptions,
        emitter: Emitter,
        clock: Clock,
        hybrid_clock: HybridClock,
        journal: JournalSource | None,
        explain: Explain | None,
        more_metrics: MoreMetrics | None = None,
        events: EventSource | None = None,
        check_postgres: CheckPostgres,
        query_transactions: QueryTransactions = lambda: None,
        validate_config: ValidateConfig = lambda current, submitted, is_patch: None,
        config_warnings: ConfigWarnings = lambda current, submitted, is_patch: (),
        write_until: WriteUntil = lambda: math.inf,
        console: ConsoleSource | None = None,
        upgrade: UpgradeEndpoint | None = None,
        view: Callable[[], ClusterView | None] = lambda: None,
    ) -> None:
        """Create the bridge. Raise UnusableOptions if the options are invalid.

        If `journal`, `explain` or `events` is None, the endpoint of that name returns
        503. `view` is a fast function that returns the last snapshot of the DCS.
        """
        self._emitter = emitter
        self._console = console
        self._sender = MessageSender(emitter.emit)
        self._reader = JournalReader(journal) if journal else None
        self._explainer = ExplainEndpoint(explain) if explain else None
        self._events = EventEndpoint(events) if events else None
        self._poolers = PoolerEndpoint(member, query_transactions)
        self._prober = Prober(client, emitter, clock, hybrid_clock, check_postgres)
        inquiry = MemberInquiry(lambda: self._prober.client)
        self._access = AccessControl(options, view, inquiry)
        self._service = RestRouter(
            name=member,
            scope=scope,
            group=group,
            incarnation=incarnation,
            product=server_header(),
            patroni_version=patroni_version,
            options=options,
            clock=clock,
            hybrid_clock=hybrid_clock,
            emit=self._sender.emit,
            reader=self._reader,
            explainer=self._explainer,
            more_metrics=more_metrics,
            events=self._events,
            poolers=self._poolers,
            validate_config=validate_config,
            config_warnings=config_warnings,
            write_until=write_until,
            console=console,
            upgrade=upgrade,
            access=self._access,
        )
        self._server = HttpServer(self._service, options, self._service.screen)

    @property
    def name(self) -> PartName:
        return "http"

    @property
    def performs(self) -> tuple[type[Command], ...]:
        return (
            PublishStatus,
            PublishIncidents,
            WithdrawPrimary,
            RequestAnswered,
            ProbePeers,
            AskFailsafe,
        )

    @property
    def port(self) -> int:
        """The port on which the REST API listens. Available after `start`."""
        return self._server.port

    def measurements(self) -> Sequence[Measurement]:
        """Return the values of GET /metrics. This is fast and thread-safe."""
        return self._service.measurements()

    def is_alive(self) -> bool:
        """Return True if GET /liveness would succeed. This is fast and thread-safe."""
        return self._service.is_alive()

    def record_dcs_contact(self) -> None:
        """Advance `dcs_last_seen` to now. This is fast and thread-safe."""
        self._service.record_dcs_contact(int(time.time()))

    def observe(
        self, part: PartName, envelope: Envelope[Message], step: object
    ) -> None:
        """Take the progress of a clone or rewind from the message bus, and the DCS writes, which
        a snapshot shows only a cycle later. This is fast and thread-safe.
        """
        if step is None:
            self._service.copy_progress.observe(envelope)
            if (
                isinstance(envelope.message, KeyWritten)
                and not envelope.message.is_cached
            ):
                self.record_dcs_contact()
            elif isinstance(envelope.message, ClusterObserved):
                _resolve_members(envelope.message.view)

    def hold_clients(
        self, wait: Wait, hold_for: Seconds = 0.0
    ) -> tuple[PoolerConfirmation, ...]:
        """Make the connection poolers pause their clients (see `PoolerEndpoint.hold`).
        Do not call this from the server thread.
        """
        return self._poolers.hold(wait, hold_for)

    def set_citus_groups(self, groups: CitusGroups) -> None:
        """Count the members of these groups as members. Call this before `start`."""
        self._access.citus_groups = groups

    def start(self) -> None:
        """Start serving. Raise UnusableOptions, with a message for the administrator,
        on failure.
        """
        self._server.start()
        self._sender.start()
        self._prober.start()
        for endpoint in (self._reader, self._explainer, self._events):
            if endpoint is not None:
                endpoint.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        message: Message = envelope.message
        match message:
            case WithdrawPrimary():
                self._service.withdraw()
            case PublishStatus(snapshot=snapshot):
                self._service.publish(snapshot)
            case PublishIncidents(document=document):
                self._service.publish_incidents(document)
                if self._console is not None:
                    self._server.submit(self._console.share_incidents(document))
            case RequestAnswered():
                self._server.call(self._service.deliver_response, message)
            case ProbePeers() | AskFailsafe():
                self._prober.perform(envelope)
            case _:
                raise AssertionError(
                    f"unexpected command: {message.__class__.__name__}"
                )

    def reconfigure(self, options: RestOptions, client: ClientOptions) -> None:
        """Apply a new configuration, or reload certificates that changed on disk.

        If the options are unusable, log an error and keep the previous REST API
        configuration.
        """
        try:
            self._prober.reconfigure(client)
            self._server.reconfigure(options)
        except UnusableOptions as error:
            logger.error(
                "Could not reconfigure the REST API; keeping the previous settings: %s",
                error,
            )
        else:
            self._access.reconfigure(options)
            self._service.reconfigure(options)

    def stop(self) -> None:
        self._server.stop()
        self._sender.stop()
        self._prober.stop()
        for endpoint in (self._reader, self._explainer, self._events):
            if endpoint is not None:
                endpoint.stop()


def _resolve_members(view: ClusterView) -> None:
    """Keep the members' addresses in the DNS cache, because DNS can fail together with the DCS."""
    for host in member_hosts(view, with_absent=False):
        with contextlib.suppress(OSError):
            find_addresses(host, timeout=0.0)


def server_header() -> str:
    """Return the full value of the HTTP `Server` header, with the Regnal and Python
    versions.
    """
    version = importlib.metadata.version("regnal")
    return f"Regnal/{version} Python/{platform.python_version()}"
