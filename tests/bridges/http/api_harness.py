"""A running REST API with a fake daemon and a client, for tests."""

import contextlib
import http.client
import json
import queue
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from regnal.actors.rest.responses import json_response
from regnal.bridges.http.bridge import HttpBridge
from regnal.bridges.http.console_endpoint import ConsoleSource
from regnal.bridges.http.event_stream import EventSource
from regnal.bridges.http.explain_endpoint import Explain
from regnal.bridges.http.get_handlers import initial_snapshot
from regnal.bridges.http.journal_stream import JournalSource
from regnal.bridges.http.options import ClientOptions, RestOptions
from regnal.bridges.http.pooler_endpoint import QueryTransactions
from regnal.bridges.http.prober import CheckPostgres
from regnal.bridges.http.router import MoreMetrics, ValidateConfig
from regnal.journal.hlc import HostClocks, MessageStamper
from regnal.messages.base import Command, Instant, Message
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.requests import RequestAnswered, StatusAsked
from regnal.messages.status import PublishStatus, StatusSnapshot, WithdrawPrimary
from regnal.runtime.clock_skew import RemoteClocks
from regnal.runtime.dynamic_warnings import dynamic_configuration_warnings
from tests.waiting import TIMEOUT

PLAIN = RestOptions(
    listen_host="127.0.0.1",
    listen_port=0,
    connect_host="127.0.0.1",
    connect_port=8008,
    tls=None,
    credentials=None,
    allowlist=(),
    allowlist_include_members=False,
    http_extra_headers={},
    https_extra_headers={},
    server_tokens="original",
    request_queue_size=5,
    thread_pool_size=5,
)
CLIENT = ClientOptions(
    credentials=None,
    insecure=False,
    cacert=None,
    certfile=None,
    keyfile=None,
    keyfile_password=None,
)


def boot_clock() -> Instant:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def snapshot(**fields: Any) -> StatusSnapshot:
    """Return a snapshot in which only `fields` are set."""
    empty = initial_snapshot("pg1", "demo", "4.1.5", boot_clock())
    return empty.model_copy(update=fields)


def primary(**fields: Any) -> StatusSnapshot:
    """Return the snapshot of a primary with a lease of 100 s."""
    return snapshot(
        **{
            "state": "running",
            "role": "primary",
            "is_running": True,
            "accepts_writes": True,
            "store_known": True,
            "leader_until": boot_clock() + 100,
            "document": '{"state": "running", "role": "primary"}',
            **fields,
        }
    )


def replica(**fields: Any) -> StatusSnapshot:
    """A streaming replica without lag."""
    return snapshot(
        **{
            "state": "running",
            "role": "replica",
            "is_running": True,
            "is_replica": True,
            "store_known": True,
            "replication_state": "streaming",
            "replayed_lsn": 1000,
            "received_lsn": 1000,
            "leader_lsn": 1000,
            "maximum_lag_on_failover": 1048576,
            "document": '{"state": "running", "role": "replica"}',
            **fields,
        }
    )


def envelope(message: Any) -> Envelope[Any]:
    return Envelope(
        id="pg1/1/1",
        hlc=HybridTime(0, 0, "pg1"),
        at=boot_clock(),
        emitted_by="rest",
        cause=None,
        trace=None,
        message=message,
    )


class FixedJournal:
    """A journal source that returns fixed lines."""

    def __init__(self, lines: Callable[[], Iterator[bytes]]) -> None:
        self._lines = lines

    def lines(
        self, since: str | None, until: str | None, *, follow: bool
    ) -> Iterator[bytes]:
        return self._lines()

    def archive(self, since: str | None, until: str | None) -> Iterator[bytes]:
        return self._lines()


class ApiResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]
    """The headers, keyed by lowercase name."""

    text: str

    @property
    def document(self) -> Any:
        return json.loads(self.text)


Responder = Callable[[Any], RequestAnswered | None]


@dataclass
class FakeDaemon:
    """A fake daemon that records the API's messages and responds to its requests."""

    responder: Responder = lambda message: None
    emitted: queue.Queue[Message] = field(default_factory=queue.Queue)
    bridge: HttpBridge | None = None
    document: str = "{}"
    """The current status document of the member."""

    is_hung: bool = False
    """True if the daemon does not respond to status requests."""

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        if isinstance(message, StatusAsked):
            if not self.is_hung:
                self.perform(json_response(message.request, self.document))
            return
        self.emitted.put(message)
        response = self.responder(message)
        if response is not None:
            self.perform(response)

    def perform(self, command: Command) -> None:
        assert self.bridge is not None
        self.bridge.perform(envelope(command))

    def next_message(self) -> Message:
        """Return the next message that the API emits."""
        return self.emitted.get(timeout=TIMEOUT)


class RunningApi:
    """A running REST API, and a client for it."""

    def __init__(self, bridge: HttpBridge, daemon: FakeDaemon) -> None:
        self.bridge = bridge
        self.daemon = daemon
        self.tls: ssl.SSLContext | None = None
        self.address = "127.0.0.1"
        self.client_address = ""
        """The source address of requests. If it is empty, the kernel chooses one."""

    @property
    def port(self) -> int:
        return self.bridge.port

    def publish(self, status_snapshot: StatusSnapshot) -> None:
        self.daemon.document = status_snapshot.document
        self.daemon.perform(PublishStatus(snapshot=status_snapshot))

    def withdraw(self) -> None:
        self.daemon.perform(WithdrawPrimary())

    def connect(self) -> http.client.HTTPConnection:
        ends = self.address, self.port
        options = {"timeout": TIMEOUT, "source_address": (self.client_address, 0)}
        if self.tls is not None:
            return http.client.HTTPSConnection(*ends, **options, context=self.tls)
        return http.client.HTTPConnection(*ends, **options)

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> ApiResponse:
        """Send one request on a new connection. `body` is sent as JSON unless it is
        bytes.
        """
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        with contextlib.closing(self.connect()) as connection:
            connection.request(method, path, data, dict(headers or {}))
            return read_response(connection)

    def status(self, path: str) -> int:
        return self.request("GET", path).status

    def raw(self, request: bytes) -> bytes:
        """Send raw bytes and return everything received until the connection closes."""
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT) as client:
            client.settimeout(TIMEOUT)
            client.sendall(request)
            return read_all(client)


def read_response(connection: http.client.HTTPConnection) -> ApiResponse:
    response = connection.getresponse()
    text = response.read().decode()
    headers = {name.lower(): value for name, value in response.getheaders()}
    return ApiResponse(response.status, headers, text)


def read_all(client: socket.socket) -> bytes:
    received = b""
    while data := client.recv(65536):
        received += data
    return received


@contextlib.contextmanager
def serving(
    options: RestOptions = PLAIN,
    *,
    client: ClientOptions = CLIENT,
    responder: Responder = lambda message: None,
    clocks: RemoteClocks | None = None,
    journal: JournalSource | None = None,
    explain: Explain | None = None,
    events: EventSource | None = None,
    more_metrics: MoreMetrics | None = None,
    ask_postgres: CheckPostgres = lambda conn_url, timeout: None,
    query_transactions: QueryTransactions = lambda: None,
    refuse_config: ValidateConfig = lambda current, submitted, is_patch: None,
    console: ConsoleSource | None = None,
    view: ClusterView | None = None,
) -> Iterator[RunningApi]:
    """Run the API. By default the member has no peers and PostgreSQL does not respond."""
    daemon = FakeDaemon(responder)
    bridge = HttpBridge(
        member="pg1",
        scope="demo",
        incarnation=3,
        patroni_version="4.1.5",
        options=options,
        client=client,
        emitter=daemon,
        clock=boot_clock,
        hybrid_clock=clocks or RemoteClocks(MessageStamper("pg1", 3, HostClocks())),
        journal=journal,
        explain=explain,
        events=events,
        more_metrics=more_metrics,
        check_postgres=ask_postgres,
        query_transactions=query_transactions,
        validate_config=refuse_config,
        config_warnings=dynamic_configuration_warnings,
        console=console,
        view=lambda: view,
    )
    daemon.bridge = bridge
    bridge.start()
    try:
        yield RunningApi(bridge, daemon)
    finally:
        bridge.stop()


def respond_with(status: int, body: str, **fields: Any) -> Responder:
    """Return a responder that gives this response to every request."""

    def respond(message: Any) -> RequestAnswered | None:
        if not hasattr(message, "request"):
            return None
        return RequestAnswered(
            request=message.request, status=status, body=body, **fields
        )

    return respond
