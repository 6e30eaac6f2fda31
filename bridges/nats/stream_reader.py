"""A synchronous interface for reading a JetStream stream.

    with StreamReader("nats://10.0.0.7:4222") as reader:
        for subject, payload in reader.messages("REGNAL_JOURNAL", "regnal.journal.>"):

The reader uses a private, ephemeral consumer. It acknowledges nothing, and the server
deletes it after the reader disconnects.
"""

import asyncio
import contextlib
from collections.abc import Coroutine, Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple, Self

from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import Error
from nats.errors import TimeoutError as NatsTimeout
from nats.js import JetStreamContext
from nats.js.api import AckPolicy, ConsumerConfig, DeliverPolicy
from nats.js.errors import (
    NoStreamResponseError,
    NotFoundError,
    ServiceUnavailableError,
)

from regnal.bridges.nats.connect import auth_arguments, close_client, tls_arguments
from regnal.bridges.nats.options import NatsOptions
from regnal.messages.base import Seconds

CONNECT_TIMEOUT = 5
"""Connection timeout, in seconds."""


FETCH_TIMEOUT: Seconds = 10.0
"""Timeout for fetching messages that are known to be pending."""

IDLE_TIMEOUT: Seconds = 2.0
"""Idle time after which `follow` yields None."""

BATCH_SIZE = 500
"""Number of messages fetched per request."""


class StreamUnreadable(Exception):
    """The server is unreachable or does not have the stream. The message gives the
    cause.
    """


class StreamMessage(NamedTuple):
    subject: str
    payload: bytes
    sequence: int = 0
    """The sequence number in the stream, or 0 if there is none."""

    stored_at: datetime | None = None
    """When the server stored the message. Only `follow` sets it, for a message in a stream."""


class StreamReader:
    """A connection for reading streams. Only one thread may use it."""

    def __init__(self, url: str, options: NatsOptions | None = None) -> None:
        """`url` starts with `nats://` or `tls://` and may include credentials.
        `options` supplies the certificates, and the credentials if the URL has none.
        """
        self._url = url
        self._options = options
        self._runner = asyncio.Runner()
        self._client = Client()
        self._error: Exception | None = None
        """The last error reported by the library, which is often more specific than the
        exception that it raises.
        """

    def __enter__(self) -> Self:
        """Connect. Raise StreamUnreadable on failure."""
        try:
            self._run(self._connect())
        except StreamUnreadable:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(StreamUnreadable):
            self._run(self._disconnect())
        self._runner.close()

    def subjects(self, stream: str, matching: str) -> Mapping[str, int]:
        """Return the matching subjects in the stream and their message counts.

        Raise StreamUnreadable on failure.
        """
        info = self._run(
            self._client.jetstream().stream_info(stream, subjects_filter=matching)
        )
        return info.state.subjects or {}

    def messages(
        self, stream: str, matching: str, since: datetime | None = None
    ) -> Iterator[StreamMessage]:
        """Yield the stream's current messages in order, optionally only those published
        from `since` on.

        StreamUnreadable may be raised at any point of the iteration.
        """
        subscription = self._run(self._subscribe(stream, matching, since))
        pending = self._run(subscription.consumer_info()).num_pending or 0
        while pending:
            for message in self._run(subscription.fetch(BATCH_SIZE, FETCH_TIMEOUT)):
                pending = message.metadata.num_pending
                yield StreamMessage(message.subject, message.data)
        self._run(subscription.unsubscribe())

    def follow(
        self,
        stream: str,
        matching: str,
        since: datetime | None = None,
        after: StreamMessage | None = None,
    ) -> Iterator[StreamMessage | None]:
        """Yield messages indefinitely, starting after the stored message `after`, at `since`,
        or from now. Yield None while idle.

        If the stream does not exist, subscribe to live messages instead. Raise
        StreamUnreadable on failure.
        """
        if after is not None:
            # A stream that was recreated or restored reuses sequence numbers, but not times.
            since = after.stored_at
        if not self._run(self._has_stream(stream)):
            yield from self._follow_live(matching, None if since is None else stream)
        subscription = self._run(
            self._subscribe(stream, matching, since, DeliverPolicy.NEW)
        )
        while True:
            message = self._run(_next(subscription))
            if message is None:
                yield None
                continue
            sequence, stored_at = (
                message.metadata.sequence.stream,
                message.metadata.timestamp,
            )
            stored = StreamMessage(message.subject, message.data, sequence, stored_at)
            if stored != after:
                yield stored

    def _follow_live(
        self, matching: str, awaited_stream: str | None
    ) -> Iterator[StreamMessage | None]:
        """Yield live messages until `awaited_stream` exists, which may hold earlier ones."""
        subscription = self._run(self._client.subscribe(matching))
        self._run(self._client.flush(CONNECT_TIMEOUT))
        yield None
        while awaited_stream is None or not self._run(self._has_stream(awaited_stream)):
            message = self._run(_next_live(subscription))
            if message is None and not self._client.is_connected:
                raise StreamUnreadable("the connection is lost")
            yield None if message is None else _live_message(message)
        while subscription.pending_msgs:
            yield _live_message(self._run(subscription.next_msg()))
        self._run(subscription.unsubscribe())

    async def _has_stream(self, stream: str) -> bool:
        try:
            await self._client.jetstream().stream_info(stream)
        except NotFoundError, ServiceUnavailableError, NoStreamResponseError:
            return False
        return True

    async def _connect(self) -> None:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            await self._client.connect(
                self._url,
                name="regnal",
                connect_timeout=CONNECT_TIMEOUT,
                allow_reconnect=False,
                max_reconnect_attempts=1,  # 0 would mean unlimited
                reconnect_time_wait=0,
                error_cb=self._record_error,
                **self._keywords(),
            )

    def _keywords(self) -> dict[str, Any]:
        """Return the authentication and TLS arguments. Raise OSError if a file cannot
        be read.
        """
        if self._options is None:
            return {}
        auth = auth_arguments(self._options) if "@" not in self._url else {}
        return {**auth, **tls_arguments(self._options)}

    async def _disconnect(self) -> None:
        await close_client(self._client)
        # The client may already be closing in a separate task.
        others = asyncio.all_tasks() - {asyncio.current_task()}
        if others:
            await asyncio.wait(others, timeout=1)

    async def _record_error(self, error: Exception) -> None:
        self._error = error

    async def _subscribe(
        self,
        stream: str,
        matching: str,
        since: datetime | None,
        policy: DeliverPolicy = DeliverPolicy.ALL,
    ) -> JetStreamContext.PullSubscription:
        """Create a consumer that starts at `since`, or else according to `policy`."""
        if since is not None:
            policy = DeliverPolicy.BY_START_TIME
        return await self._client.jetstream().pull_subscribe(
            matching,
            stream=stream,
            config=ConsumerConfig(
                deliver_policy=policy,
                opt_start_time=since,
                ack_policy=AckPolicy.NONE,
                inactive_threshold=60,
            ),
        )

    def _run[T](self, action: Coroutine[Any, Any, T]) -> T:
        """Run `action`, converting all external errors to StreamUnreadable."""
        try:
            return self._runner.run(action)
        except NotFoundError as error:
            raise StreamUnreadable(
                "there is no such stream; regnal publishes journals to it only if the "
                "`nats` section of the configuration enables that"
            ) from error
        except (NatsTimeout, TimeoutError) as error:
            raise StreamUnreadable("the request timed out") from error
        except (Error, OSError, ValueError) as error:
            cause = self._error or error
            raise StreamUnreadable(str(cause) or type(cause).__name__) from error


async def _next(subscription: JetStreamContext.PullSubscription) -> Msg | None:
    """Return the next message, or None on timeout."""
    try:
        (message,) = await subscription.fetch(1, IDLE_TIMEOUT)
    except NatsTimeout, TimeoutError:
        await subscription.consumer_info()  # raises if the server is gone
        return None
    return message


def _live_message(message: Msg) -> StreamMessage:
    return StreamMessage(message.subject, message.data)


async def _next_live(subscription: Subscription) -> Msg | None:
    try:
        return await subscription.next_msg(IDLE_TIMEOUT)
    except NatsTimeout, TimeoutError:
        return None
