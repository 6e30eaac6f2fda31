"""A ZooKeeper session through kazoo in which every request has a deadline.

Requests are pipelined and answered in order. They are retried on other servers until
the deadline, so each must be safe to apply twice.
"""

import logging
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from kazoo.client import KazooClient
from kazoo.exceptions import (
    AuthFailedError,
    ConnectionLoss,
    InvalidACLError,
    NoAuthError,
    NoNodeError,
    OperationTimeoutError,
    SessionExpiredError,
    SessionMovedError,
    ZookeeperError,
)
from kazoo.protocol.states import KeeperState
from kazoo.retry import KazooRetry

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.http.timeouts import ServerTimeouts
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.bridges.dcs.zookeeper.connect import (
    ConnectionHandler,
    ServerList,
    TrackedSocket,
)
from regnal.bridges.dcs.zookeeper.settings import ZooKeeperSettings
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

START_TIMEOUT: Seconds = 1.0
"""Time allowed for kazoo to start. A client that is closed after this time has given
up.
"""

STOP_TIMEOUT: Seconds = 0.5
"""Time to wait for a session to close. After that, it closes in the background."""

POLL_INTERVAL: Seconds = 0.1
"""Interval for checking whether kazoo has given up."""

REPORT_FRACTION = 1 / 15
"""Fraction of the session timeout within which a ZooKeeper follower reports client
activity to its leader. It does so every half tick, and a tick is at most 2 seconds.
"""

RECENT_REQUEST_COUNT = 64
"""Number of request times retained for each connection."""

UNKNOWN_RESULT_ERRORS = (
    ConnectionLoss,
    SessionExpiredError,
    SessionMovedError,
    OperationTimeoutError,
)
"""Errors after which the result of a request is unknown and a retry may resolve it."""

NO_RESPONSE = object()
"""Placeholder for a response that did not arrive in time."""

logger = logging.getLogger("kazoo.regnal")
logger.addFilter(lambda _: logger.isEnabledFor(logging.DEBUG))
"""kazoo warns about every connection attempt, so it logs only at debug level. Regnal
reports the relevant errors itself.
"""


def _omit_payloads(record: logging.LogRecord) -> bool:
    """Reduce the requests and responses that kazoo logs to their type and path.

    They contain the cluster key and the ZooKeeper credentials.
    """
    if isinstance(record.args, tuple):
        record.args = tuple(
            f"{type(one).__name__}({getattr(one, 'path', '...')})"
            if isinstance(one, tuple | list)
            else one
            for one in record.args
        )
    return True


logger.addFilter(_omit_payloads)

RequestSender = Callable[[KazooClient, int], Sequence[Any]]
"""A function that sends requests in the session with the given ID and returns kazoo's
asynchronous results.
"""


Step = Callable[[Any], None]
"""A function that adds one operation to a kazoo transaction."""


class ZNode(NamedTuple):
    value: str
    version: int
    owner: int
    """ID of the session that owns this ephemeral node, or 0 if the node is persistent."""

    children: int
    modified_zxid: int
    """The zxid of the last write. Unlike `version`, it does not restart when the node
    is recreated.
    """


class ZooKeeperResponse(NamedTuple):
    results: tuple[Any, ...]
    """For each request, its response or the ZookeeperError that it raised."""

    asked_at: Instant
    is_first: bool
    """False if an earlier attempt may also have been applied."""

    wire: TrackedSocket
    session: int
    zxid_before: int
    """The last zxid seen before the requests were sent. The results are no older than
    this.
    """

    zxid_after: int
    """The last zxid seen after all responses arrived. The results are no newer than
    this.
    """

    def node(self, number: int) -> ZNode | None:
        return to_node(self.results[number])


class ZooKeeperConnection:
    """A thread-safe ZooKeeper session that reconnects on demand."""

    def __init__(
        self,
        settings: Callable[[], ZooKeeperSettings],
        servers: ServerList,
        timeout: Seconds,
        clock: Clock,
    ) -> None:
        """`settings` returns the current settings. Changed credentials apply from the
        next request.
        """
        self._settings = settings
        self._servers = servers
        self._timeout = timeout
        self._clock = clock
        self._timeouts = ServerTimeouts()
        self._lock = threading.Lock()
        self._is_closed = False
        self._client: KazooClient | None = None
        self._sasl: dict[str, str] = {}
        """The SASL options that the client uses whenever it connects."""

        self._handler: ConnectionHandler | None = None
        self._live = threading.Event()
        self._started_at: Instant = 0.0
        self._responded_at: Instant = 0.0
        """Time of the current client's last response, or of its start if there was
        none.
        """

    @property
    def session_timeout(self) -> Seconds:
        """The requested session timeout, or the granted one if that is shorter."""
        handler = self._handler
        return handler.session_timeout if handler else self._timeout

    def call(self, requests: RequestSender, deadline: Instant) -> ZooKeeperResponse:
        """Send the requests and return their results. Raise DCSUnavailable at
        `deadline`.
        """
        is_first = True
        attempts = 0
        started_at = self._clock()
        while (remaining := deadline - self._clock()) > 0:
            client, handler = self._open()
            if not self._live.wait(min(remaining, POLL_INTERVAL)):
                continue
            servers = len(self._servers.known) or 1
            timeout = self._timeouts.next_timeout(
                remaining, servers - attempts % servers
            )
            attempts += 1
            wire, session = handler.wire, client.client_id
            if wire is None or session is None:
                continue
            asked_at, zxid_before = self._clock(), client.last_zxid
            pending = requests(client, session[0])
            late_after = max(handler.accept_time, self._timeouts.late_after)
            if pending and 2 * late_after < timeout and not pending[0].wait(late_after):
                handler.drop_if_host_is_lost(wire)
            results = tuple(self._result(each, asked_at + timeout) for each in pending)
            _raise_denial(self._settings().section, results)
            if any(each is NO_RESPONSE for each in results):
                handler.problem = "the connected server did not respond"
                handler.drop(wire)
            if not any(
                each is NO_RESPONSE or isinstance(each, UNKNOWN_RESULT_ERRORS)
                for each in results
            ):
                self._responded_at = self._clock()
                self._timeouts.record_response(self._responded_at - asked_at)
                wire.asked_at = [*wire.asked_at[-RECENT_REQUEST_COUNT:], asked_at]
                zxid_after = max(zxid_before, client.last_zxid)
                return ZooKeeperResponse(
                    results,
                    asked_at,
                    is_first,
                    wire,
                    session[0],
                    zxid_before,
                    zxid_after,
                )
            is_first = False
        if attempts:
            self._timeouts.record_timeout(
                deadline - started_at, len(self._servers.known) or 1
            )
        raise DCSUnavailable(f"{self._settings().section}: {self._failure_reason()}")

    def delivered_zxid(self, timeout: Seconds) -> int:
        """Return a zxid up to which all watch events have been delivered, or 0 on
        timeout.

        ZooKeeper sends a watch event before any response that reflects the change.
        """
        client, handler = self._client, self._handler
        if client is None or handler is None:
            return 0
        zxid: int = client.last_zxid
        delivered = threading.Event()
        handler.callback_queue.put(delivered.set)
        return zxid if delivered.wait(timeout) else 0

    def close(self) -> None:
        """Close the session, which deletes its ephemeral nodes."""
        self._shut_down(keep_session=False)

    def disconnect(self) -> None:
        """Disconnect without closing the session, which expires after its timeout."""
        self._shut_down(keep_session=True)

    def _open(self) -> tuple[KazooClient, ConnectionHandler]:
        """Return the client, starting a new one if the previous one has given up."""
        with self._lock:
            if self._is_closed:
                raise DCSUnavailable(
                    f"{self._settings().section}: the DCS client is shutting down"
                )
            client, handler = self._client, self._handler
            if client is None or handler is None:
                return self._start()
            if client.client_state == KeeperState.AUTH_FAILED:
                self._client = None
                _stop(client)
                raise DCSDenied(
                    f"{self._settings().section}: the credentials are rejected"
                )
            if self._is_unusable(client):
                _stop(client)
                return self._start()
            self._update_credentials(client, handler)
            return client, handler

    def _update_credentials(
        self, client: KazooClient, handler: ConnectionHandler
    ) -> None:
        """Apply changed credentials without closing the session."""
        settings = self._settings()
        configured = set(settings.auth)
        if client.auth_data != configured:
            added = configured - client.auth_data
            client.auth_data = configured  # used when reconnecting
            for scheme, credential in added:
                client.add_auth_async(scheme, credential)
        if settings.sasl and not settings.sasl.items() <= self._sasl.items():
            self._sasl.update(settings.sasl)
            handler.drop(handler.wire)  # SASL runs only when connecting

    def _is_unusable(self, client: KazooClient) -> bool:
        now = self._clock()
        if client.client_state == KeeperState.CLOSED:
            return now > self._started_at + START_TIMEOUT
        # The session has expired. Also, a server that has lost its data permanently
        # rejects a client whose last seen zxid is ahead of its own.
        return not client.connected and now > self._responded_at + self._timeout

    def _start(self) -> tuple[KazooClient, ConnectionHandler]:
        settings = self._settings()
        self._sasl = dict(settings.sasl or {})
        handler = ConnectionHandler(settings, self._servers, self._timeout, self._clock)
        client = KazooClient(
            # `ConnectionHandler` chooses the server. kazoo only needs an address that requires no
            # DNS lookup.
            hosts=f"127.0.0.1{settings.root}",
            timeout=self._timeout,
            handler=handler,
            default_acl=settings.acl,
            auth_data=set(settings.auth),
            sasl_options=self._sasl or None,
            connection_retry=KazooRetry(max_tries=-1, delay=0.05, max_delay=0.5),
            logger=logger,
        )
        self._started_at = self._responded_at = self._clock()
        self._live = client.start_async()
        self._client, self._handler = client, handler
        return client, handler

    def _result(self, pending: Any, deadline: Instant) -> Any:
        if not pending.wait(max(0.0, deadline - self._clock())):
            return NO_RESPONSE
        error = pending.exception
        if error is None:
            return pending.value
        if isinstance(error, ZookeeperError):
            return error
        raise error

    def _failure_reason(self) -> str:
        handler = self._handler
        return (
            handler.problem
            if handler
            else "the deadline passed before a request could be sent"
        )

    def _shut_down(self, *, keep_session: bool) -> None:
        with self._lock:
            self._is_closed = True
            client, self._client = self._client, None
        if client is not None and self._handler is not None:
            if keep_session:
                self._handler.disable()
            _stop(client).join(STOP_TIMEOUT)


def session_counted_from(response: ZooKeeperResponse) -> Instant:
    """Return the latest time from which the session timeout is known to be counted.

    The ZooKeeper leader expires sessions. A follower responds to the client
    immediately, but reports the client's activity to the leader later, or never if it
    is partitioned. `response` must be the response to a write, which proves that the
    leader was in contact with the follower and thus knows of the requests that the
    follower received some time earlier. The leader also knows of the client from the
    time when the connection was opened.
    """
    timeout = response.wire.session_timeout or 0.0
    reported_until = response.asked_at - timeout * REPORT_FRACTION
    reported_times = [at for at in response.wire.asked_at if at <= reported_until]
    return max([response.wire.opened_at, *reported_times])


def transaction(client: KazooClient, steps: Iterable[Step]) -> Any:
    """Send `steps` as one atomic transaction."""
    batch = client.transaction()
    for step in steps:
        step(batch)
    return batch.commit_async()


def has_succeeded(result: Any) -> bool:
    """Return True if a request or transaction succeeded."""
    results = result if isinstance(result, list) else [result]
    return not any(isinstance(each, Exception) for each in results)


def ancestors_of(path: str) -> list[str]:
    """Return the ancestors of `path`, from the top down."""
    parts = path.strip("/").split("/")[:-1]
    return ["/" + "/".join(parts[: end + 1]) for end in range(len(parts))]


def to_node(result: Any) -> ZNode | None:
    """Convert the result of a read to a Node, or return None if the node does not
    exist.
    """
    if isinstance(result, NoNodeError):
        return None
    if isinstance(result, ZookeeperError):
        raise DCSUnavailable(f"ZooKeeper: {type(result).__name__}") from result
    data, stat = result
    return ZNode(
        value=keys.decode(data or b""),
        version=stat.version,
        owner=stat.ephemeralOwner,
        children=stat.numChildren,
        modified_zxid=stat.mzxid,
    )


def _raise_denial(section: str, results: Iterable[Any]) -> None:
    for result in results:
        for each in result if isinstance(result, list) else (result,):
            if isinstance(each, NoAuthError | AuthFailedError):
                raise DCSDenied(
                    f"{section}: the server's access lists (ACL) deny this operation"
                )
            if isinstance(each, InvalidACLError):
                raise DCSDenied(
                    f"{section}.set_acls: the server rejects these access lists: check "
                    "the scheme and the form of each principal"
                )


def _stop(client: KazooClient) -> threading.Thread:
    """Stop the client in a separate thread, because a hanging server can block this
    indefinitely.
    """

    def stop() -> None:
        client.stop()
        client.close()

    thread = threading.Thread(target=stop, name="dcs-stop", daemon=True)
    thread.start()
    return thread
