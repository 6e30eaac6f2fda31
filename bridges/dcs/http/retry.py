"""Send a request to an HTTP-based DCS, failing over between servers within one
deadline.

In a round, each known server is tried once, starting with the one that responded last.
Each server gets a share of the remaining time (see `timeouts`). After a failed round
there is a pause, and rounds repeat until the deadline. If the backend provides a probe,
an unresponsive server is left before its share has elapsed (see `supervision`).
"""

import json
import logging
import random
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

from regnal.bridges.dcs.http.client import (
    HttpClient,
    HttpResponse,
    NoHttpResponse,
    RequestNotSent,
    TlsFiles,
    user_agent,
)
from regnal.bridges.dcs.http.endpoints import Endpoints
from regnal.bridges.dcs.http.srv import SrvDomain
from regnal.bridges.dcs.http.supervision import (
    RequestAbandoned,
    ServerProbe,
    SupervisedRequest,
)
from regnal.bridges.dcs.http.timeouts import ServerTimeouts
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.json_values import replace_surrogates
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

TIMED_OUT_FRACTION = 0.9
"""Fraction of its time share after which a failed server counts as having timed out."""

MIN_BACKOFF: Seconds = 0.05
MAX_BACKOFF: Seconds = 1.0
"""Upper limit of the randomized exponential backoff between rounds."""

DISCOVERY_TIMEOUT: Seconds = 2.0
"""Timeout for SRV lookups and member list requests, which must not use up the time of
the actual request.
"""

TOPOLOGY_REFRESH_INTERVAL: Seconds = 300.0
"""Interval for refreshing the server list. A server failure triggers an earlier
refresh.
"""


class ServerFailed(Exception):
    """A request to one server failed, but another server may succeed."""

    def __init__(
        self,
        reason: str,
        may_be_applied: bool,
        *,
        is_connection_refused: bool = False,
        retry_after: Seconds = 0.0,
    ) -> None:
        """`may_be_applied` is true if the request may have been applied. `is_connection_refused` is
        true if the connection was refused, which unlike a timeout shows that the server
        is down. `retry_after` is the pause that the server requested.
        """
        super().__init__(reason)
        self.reason = reason
        self.may_be_applied = may_be_applied
        self.is_connection_refused = is_connection_refused
        self.retry_after = retry_after


class ForeignServer(ServerFailed):
    """The server belongs to another cluster. This error is reported in preference to
    the errors of other servers.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(reason, may_be_applied=False)


class UnconfirmedServer(ServerFailed):
    """The server has responded, but too few others have confirmed its cluster ID."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, may_be_applied=False)


def send(
    client: HttpClient,
    method: str,
    url: str,
    timeout: Seconds,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
) -> HttpResponse:
    """Send one HTTP request. Raise ServerFailed if no response arrives."""
    try:
        return client.send(method, url, timeout, body, headers)
    except RequestNotSent as error:
        raise ServerFailed(
            str(error), may_be_applied=False, is_connection_refused=_is_refused(error)
        ) from error
    except NoHttpResponse as error:
        raise ServerFailed(str(error), may_be_applied=True) from error


def _is_refused(error: BaseException | None) -> bool:
    while error is not None and not isinstance(error, ConnectionRefusedError):
        error = error.__cause__
    return error is not None


@frozen
class AttemptResult[A]:
    response: A
    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""


class ServerSettings(Protocol):
    """The server settings from a DCS section."""

    @property
    def section(self) -> str: ...

    @property
    def servers(self) -> tuple[str, ...]:
        """The configured base URLs."""
        ...

    @property
    def domain(self) -> SrvDomain | None:
        """The domain whose SRV records list the servers, if any."""
        ...

    @property
    def use_proxies(self) -> bool:
        """True if no servers other than the configured ones may be discovered."""
        ...

    @property
    def tls(self) -> TlsFiles: ...


class FailoverClient:
    """Thread-safe executor of requests with retries and failover between servers."""

    def __init__(
        self, settings: ServerSettings, clock: Clock, servers_per_address: int = 1
    ) -> None:
        """Create the client. `servers_per_address` is the number of servers to which
        each address may forward a request. If the request reaches a frozen server, a
        retry at the same address can reach another.
        """
        self.settings = settings
        self._servers_per_address = servers_per_address
        self.context = settings.tls.context(settings.section)
        self.user_agent_header = user_agent()
        self.client = HttpClient(self.context)
        self.endpoints = Endpoints(settings.servers)
        self._clock = clock
        self._timeouts = ServerTimeouts()
        self._closing = threading.Event()
        self._topology_at: Instant | None = None
        """Time of the last refresh of the server list, or None if a refresh is due."""

        self.members: Any = None
        """The member list that etcd last returned, or None if it has returned none."""

    def reconfigure(self, settings: ServerSettings) -> None:
        """Apply new settings while continuing to use the current server.

        New addresses take effect when that server fails, and new certificates at the
        next connection. If the settings are invalid, raise DCSMisconfigured and
        change nothing.
        """
        self.context.set_source(settings.tls.source(settings.section))
        if settings.servers and settings.servers != self.settings.servers:
            self.endpoints.configure(settings.servers)
        self.settings = settings

    @property
    def is_closing(self) -> bool:
        return self._closing.is_set()

    def close(self) -> None:
        self._closing.set()
        self.client.close()

    def call[A](
        self,
        attempt: Callable[[str, Seconds], A],
        deadline: Instant,
        on_failed_round: Callable[[], None],
        probe: ServerProbe | None = None,
    ) -> AttemptResult[A]:
        """Try the servers in rounds until one responds or the deadline passes.

        The first callback sends the request to one server with a timeout, and raises
        ServerFailed on failure. The second is called after each round in which all
        servers failed. Raise DCSUnavailable at the deadline. Other exceptions from
        the callbacks propagate.
        """
        is_first = True
        started_at, timed_out_servers = self._clock(), 0
        backoff = MIN_BACKOFF
        reason: str | None = None
        while not self.is_closing:
            servers = list(self.endpoints.in_order())
            has_foreign_error, retry_after = False, 0.0
            for number, server in enumerate(servers):
                remaining = deadline - self._clock()
                servers_left = (len(servers) - number) * self._servers_per_address
                timeout = self._timeouts.next_timeout(remaining, servers_left)
                if timeout <= 0 or self.is_closing:
                    break
                asked_at = self._clock()
                try:
                    response = self._attempt(attempt, server, timeout, probe)
                except RequestAbandoned as abandoned:
                    is_first, reason = False, f"{server}: {abandoned}"
                    self._record_failure(server)
                    servers[number + 1 :] = abandoned.responsive_first(
                        servers[number + 1 :]
                    )
                except ServerFailed as failure:
                    is_first = is_first and not failure.may_be_applied
                    retry_after = max(retry_after, failure.retry_after)
                    # The error of an attempt that the deadline interrupted says less than
                    # that of an earlier one.
                    is_interrupted = reason is not None and self._clock() >= deadline
                    if isinstance(failure, ForeignServer) or not (
                        has_foreign_error or is_interrupted
                    ):
                        reason = f"{server}: {failure.reason}"
                        has_foreign_error = isinstance(failure, ForeignServer)
                    self._record_failure(server)
                    duration = self._clock() - asked_at
                    if isinstance(failure, UnconfirmedServer):
                        # The next server needs as long, but its share would be smaller.
                        self._timeouts.record_response(duration)
                    elif duration > timeout * TIMED_OUT_FRACTION:
                        timed_out_servers = len(servers) * self._servers_per_address
                else:
                    self.endpoints.record_response(server)
                    self._timeouts.record_response(self._clock() - asked_at)
                    return AttemptResult(response, asked_at, is_first)
            remaining = deadline - self._clock()
            if remaining <= 0:
                break
            self._repeat_srv_lookup(min(remaining, DISCOVERY_TIMEOUT))
            on_failed_round()
            # Randomize, so that members do not all retry a struggling DCS at the same
            # time.
            pause = backoff * random.uniform(0.5, 1)  # noqa: S311
            # A long `Retry-After` must leave time for another attempt, or it could cost
            # the leader its lease.
            requested = min(retry_after, max(remaining / 2, MAX_BACKOFF))
            self._closing.wait(min(remaining, max(pause, requested)))
            backoff = min(2 * backoff, MAX_BACKOFF)
        if timed_out_servers:
            self._timeouts.record_timeout(deadline - started_at, timed_out_servers)
        if self.is_closing:
            reason = "the DCS client is shutting down"
        reason = reason or "the deadline passed before a request could be sent"
        raise DCSUnavailable(f"{self.settings.section}: {reason}")

    def _attempt[A](
        self,
        attempt: Callable[[str, Seconds], A],
        server: str,
        timeout: Seconds,
        probe: ServerProbe | None,
    ) -> A:
        """Send the request to one server, supervised if there is another to turn to."""
        servers = self.endpoints.in_order()
        if probe is None or len(servers) * self._servers_per_address < 2:
            return attempt(server, timeout)
        request: SupervisedRequest[A] = SupervisedRequest(server, servers, probe)
        return request.run(attempt, timeout, self._timeouts.late_after)

    def _record_failure(self, server: str) -> None:
        self.endpoints.record_failure(server)
        self._topology_at = None

    def refresh_topology(
        self,
        members: Callable[[str, Seconds], Any],
        deadline: Instant,
        period: Seconds = TOPOLOGY_REFRESH_INTERVAL,
    ) -> None:
        """Refresh the server list if it is due. Call this after the time-critical
        request.

        `members` queries one server, and may raise ServerFailed or DCSUnavailable.
        """
        now = self._clock()
        if self._topology_at is not None and now < self._topology_at + period:
            return
        server = self.endpoints.current
        if self.settings.use_proxies or server is None:
            return
        self._topology_at = now
        timeout = min(DISCOVERY_TIMEOUT, deadline - now)
        if timeout <= 0:
            return
        try:
            response = members(server, timeout)
        except (ServerFailed, DCSUnavailable) as error:
            logger.debug("Could not retrieve the etcd member list: %s", error)
            return
        self.members = response
        self.endpoints.update_topology(client_urls(response))

    def _repeat_srv_lookup(self, timeout: Seconds) -> None:
        """Repeat the SRV lookup after all known servers have failed, in case they have
        moved.
        """
        domain = self.settings.domain
        if domain is None:
            return
        found = domain.look_up(timeout)
        urls = found.urls
        if found.are_peers:
            urls = tuple(
                url for peer in urls for url in self._clients_of_peer(peer, timeout)
            )
        if urls:
            self.endpoints.configure(urls)

    def _clients_of_peer(self, peer: str, timeout: Seconds) -> tuple[str, ...]:
        try:
            response = self.client.send("GET", f"{peer}/members", timeout)
            return tuple(client_urls(json.loads(response.body)))
        except RequestNotSent, NoHttpResponse, RecursionError, ValueError:
            return ()


def client_urls(members: Any) -> Iterable[str]:
    """Yield the client URLs in an etcd member list of either API version, skipping
    learners.
    """
    for member in members if isinstance(members, list) else ():
        if isinstance(member, dict) and not member.get("isLearner"):
            for url in strings_in(member.get("clientURLs")):
                yield url.rstrip("/")


def strings_in(value: Any) -> tuple[str, ...]:
    """Return the strings in a list, or an empty tuple if `value` is not a list."""
    entries = value if isinstance(value, list) else ()
    return tuple(
        replace_surrogates(entry) for entry in entries if isinstance(entry, str)
    )
