"""A NATS request that is resent until any attempt gets a response.

The server that hosts the bucket may be frozen, and its replacement has not seen the
earlier attempts. If the server is merely slow, the response to an earlier attempt is
still accepted.
"""

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Any, NamedTuple

import nats.js.errors

from regnal.messages.base import Instant, Seconds


class NatsResponse[A](NamedTuple):
    value: A
    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if another attempt may also have been applied."""


class RepeatedRequest[A]:
    """The concurrent attempts of one request. Only one task in the connection's event
    loop may use it.
    """

    def __init__(self) -> None:
        self._sent_at: dict[asyncio.Future[A], Instant] = {}
        self._possibly_applied = 0
        """Number of attempts that may have been applied, whether or not they were
        answered.
        """

    def send(self, attempt: Awaitable[A], now: Instant) -> None:
        self._sent_at[asyncio.ensure_future(attempt)] = now
        self._possibly_applied += 1

    async def wait_for_response(self, timeout: Seconds) -> NatsResponse[A] | None:
        """Return the result of any finished attempt, or raise its exception. Return
        None on timeout.
        """
        finished, _ = await asyncio.wait(
            self._sent_at, timeout=timeout, return_when=asyncio.FIRST_COMPLETED
        )
        if not finished:
            return None
        attempt = finished.pop()
        asked_at = self._sent_at.pop(attempt)
        try:
            return NatsResponse(attempt.result(), asked_at, self._possibly_applied == 1)
        except nats.js.errors.ServiceUnavailableError:
            self._possibly_applied -= 1
            raise

    async def cancel_all(self) -> None:
        """Cancel all pending attempts."""
        await cancel(self._sent_at)
        self._sent_at.clear()


async def cancel(tasks: Iterable[asyncio.Future[Any]]) -> None:
    cancelled = list(tasks)
    for task in cancelled:
        task.cancel()
    if cancelled:
        await asyncio.gather(*cancelled, return_exceptions=True)
