"""Send requests to NATS JetStream, failing over between servers within one deadline.

nats-py runs in a dedicated thread with its own event loop. Callers block in their own
threads until the response arrives.
"""

import asyncio
import contextlib
import math
import random
import ssl
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import CancelledError
from typing import Any

import nats.errors
import nats.js.errors
from nats.aio.client import Client
from nats.js import JetStreamContext

from regnal.bridges.dcs.http.timeouts import RESPONSE_TIME_FACTOR
from regnal.bridges.dcs.interface import (
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
)
from regnal.bridges.dcs.nats.retry import NatsResponse, RepeatedRequest, cancel
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.bridges.nats.connect import auth_arguments, close_client, tls_arguments
from regnal.bridges.nats.options import NatsOptions
from regnal.messages.base import Instant, Seconds

PING_AFTER: Seconds = 0.5
"""Time without a response after which the server is pinged, because a frozen server
accepts requests but never responds. It doubles with each unresponsive server, since all
servers may be slow.
"""

RESEND_DELAY: Seconds = 0.5
"""Additional wait before a request is resent to a server that responds to pings."""

MIN_BACKOFF: Seconds = 0.05
MAX_BACKOFF: Seconds = 1.0
"""Upper limit of the backoff after errors."""

CONNECT_TIMEOUT = 1
"""Minimum connection timeout, in seconds. It doubles after each timeout, up to the read
timeout, since all servers may be slow.
"""

PING_INTERVAL = 1
"""Minimum ping interval, in seconds. Two unanswered pings close the connection, and
with it the watch.
"""

CLOSING = "nats_kv: the DCS client is shutting down"

type Request[A] = Callable[[JetStreamContext], Awaitable[A]]

NO_RESPONSE_ERRORS = (
    asyncio.TimeoutError,
    OSError,
    nats.errors.Error,
    nats.js.errors.ServiceUnavailableError,
)


class NatsConnection:
    """A thread-safe connection to NATS that reconnects on demand."""

    def __init__(
        self, options: NatsOptions, clock: Clock, timeout: ReadTimeout
    ) -> None:
        """Start the event loop thread. Raise DCSMisconfigured if the options are
        invalid.
        """
        self.configure(options)
        self._clock = clock
        self._read_timeout = timeout
        self.response_timeout: Seconds = 0.0
        """Time within which a server is expected to respond, judging by the last attempt
        to connect. It extends the fixed intervals, which assume a fast network.
        """

        self._denial: str | None = None
        """The server's last report of a missing permission, or None if it was reported."""

        self._pending: set[asyncio.Task[Any]] = set()
        self._connecting: asyncio.Task[Client] | None = None
        self._disconnecting: set[asyncio.Task[None]] = set()
        # Start at a random server, so that the members do not all use the same one.
        self._next = random.randrange(len(options.servers))  # noqa: S311
        """Index of the next server to connect to."""

        self._lock = threading.Lock()
        self._closing = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="nats-kv", daemon=True)
        self._thread.start()

    def configure(self, options: NatsOptions) -> None:
        """Apply new options to subsequent connections. Raise DCSMisconfigured if they
        are invalid.
        """
        try:
            self._tls: dict[str, Any] = tls_arguments(options)
        except (OSError, ssl.SSLError) as error:
            raise DCSMisconfigured(
                f"nats_kv: could not load a certificate or key: {error}"
            ) from error
        self._options = options

    def call[A](self, request: Request[A], deadline: Instant) -> NatsResponse[A]:
        """Execute a request. Raise DCSUnavailable or DCSDenied on failure, or
        APIError if JetStream rejects it.
        """
        with self._lock:
            if self._closing.is_set():
                raise DCSUnavailable(CLOSING)
            work = self._track(self._call(request, deadline))
            pending = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return pending.result()
        except CancelledError:
            raise DCSUnavailable(CLOSING) from None

    @property
    def connection(self) -> Client | None:
        """The current connection, or None if there is none. Subscriptions do not
        survive their connection.
        """
        connecting = self._connecting
        if (
            connecting is None
            or not connecting.done()
            or connecting.exception() is not None
        ):
            return None
        client = connecting.result()
        return None if client.is_closed else client

    def wait(self, seconds: Seconds) -> None:
        """Sleep for `seconds`, or until this connection is closed."""
        self._closing.wait(seconds)

    def close(self) -> None:
        with self._lock:
            if self._closing.is_set():
                return
            self._closing.set()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def _run(self) -> None:
        self._loop.run_forever()
        self._loop.run_until_complete(self._shut_down())
        self._loop.close()

    async def _shut_down(self) -> None:
        """Cancel the pending requests, then close the connection."""
        await cancel(self._pending)
        if self._connecting is not None:
            with contextlib.suppress(*NO_RESPONSE_ERRORS):
                await close_client(await self._connecting)
        others = asyncio.all_tasks() - {asyncio.current_task()}
        await cancel(others)

    async def _track[A](self, work: Coroutine[Any, Any, A]) -> A:
        task = asyncio.current_task()
        assert task is not None
        self._pending.add(task)
        try:
            return await work
        finally:
            self._pending.discard(task)

    async def _call[A](self, request: Request[A], deadline: Instant) -> NatsResponse[A]:
        attempts: RepeatedRequest[A] = RepeatedRequest()
        try:
            return await self._retry_until_deadline(attempts, request, deadline)
        finally:
            await attempts.cancel_all()

    async def _retry_until_deadline[A](
        self, attempts: RepeatedRequest[A], request: Request[A], deadline: Instant
    ) -> NatsResponse[A]:
        backoff, ping_after = MIN_BACKOFF, PING_AFTER
        reason = "the request timed out"
        while (
            remaining := deadline - self._clock()
        ) > 0 and not self._closing.is_set():
            try:
                async with asyncio.timeout(remaining):
                    client = await self._get_connection()
                    ping_after = max(ping_after, self.response_timeout)
                    attempts.send(
                        request(client.jetstream(timeout=remaining)), self._clock()
                    )
                    response = await attempts.wait_for_response(ping_after)
                    if response is None and not await _responds_to_ping(
                        client, ping_after
                    ):
                        self._drop_connection(client)
                        await attempts.cancel_all()
                        ping_after *= 2
                    elif response := response or await attempts.wait_for_response(
                        RESEND_DELAY
                    ):
                        return response
                continue
            except nats.js.errors.ServiceUnavailableError as error:
                reason = f"JetStream has no leader: {error.description}"
            except nats.js.errors.APIError:
                raise
            except NO_RESPONSE_ERRORS as error:
                reason = str(error) or reason
                if "authorization violation" in reason.lower():
                    message = "nats_kv: the server rejected the credentials"
                    raise DCSDenied(message) from error
            remaining = deadline - self._clock()
            await asyncio.sleep(min(remaining, backoff * random.uniform(0.5, 1)))  # noqa: S311
            backoff = min(2 * backoff, MAX_BACKOFF)
        denial, self._denial = self._denial, None
        if denial is not None:
            reason = f"{reason}; {denial}: see the permissions of the NATS user"
        raise DCSUnavailable(f"nats_kv: {self._options.display_name}: {reason}")

    async def _get_connection(self) -> Client:
        """Return a connection. All callers share one connection attempt, which
        continues if a caller times out.
        """
        if self._connecting is None or (
            self._connecting.done() and self.connection is None
        ):
            self._connecting = asyncio.create_task(self._connect())
        return await asyncio.shield(self._connecting)

    async def _connect(self) -> Client:
        client = Client()
        servers = self._options.servers
        server = servers[self._next % len(servers)]
        self._next += 1
        started_at = self._clock()
        timeout = max(CONNECT_TIMEOUT, self.response_timeout)
        try:
            await client.connect(
                [server],
                allow_reconnect=False,
                connect_timeout=math.ceil(timeout),
                ping_interval=PING_INTERVAL,
                max_outstanding_pings=1,
                error_cb=self._record_error,
                **auth_arguments(self._options),
                **self._tls,
            )
        except NO_RESPONSE_ERRORS:
            self._expect_response(
                max(
                    self.response_timeout,
                    RESPONSE_TIME_FACTOR * (self._clock() - started_at),
                )
            )
            await close_client(client)
            raise
        self._expect_response(RESPONSE_TIME_FACTOR * (self._clock() - started_at))
        client.options["ping_interval"] = max(PING_INTERVAL, self.response_timeout)
        return client

    def _expect_response(self, within: Seconds) -> None:
        self.response_timeout = min(within, self._read_timeout.seconds)

    async def _record_error(self, error: Exception) -> None:
        """Remember a missing permission, for which the server drops the request without
        a response. For other errors, each caller receives that of its own request.
        """
        if "permissions violation" in str(error).lower():
            self._denial = str(error).removeprefix("nats: ")

    def _drop_connection(self, client: Client) -> None:
        """Drop the connection, so that the next request connects to another server."""
        if client is self.connection:
            self._connecting = None
            disconnecting = asyncio.create_task(close_client(client))
            self._disconnecting.add(disconnecting)
            disconnecting.add_done_callback(self._disconnecting.discard)


async def _responds_to_ping(client: Client, timeout: Seconds) -> bool:
    """Return True if the server responds to a ping, in which case another server may be
    causing the delay.
    """
    try:
        async with asyncio.timeout(timeout):
            await client.flush()
    except NO_RESPONSE_ERRORS:
        return False
    return True
