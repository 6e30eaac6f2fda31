"""How a connection to NATS begins and ends: our options in the library's words."""

import asyncio
import contextlib
import ssl
from typing import Any

from nats.aio.client import Client
from nats.errors import Error

from regnal.bridges.nats.options import NatsOptions
from regnal.bridges.renewed_context import RenewedContext, Source
from regnal.bridges.trust import trusting_context
from regnal.messages.base import Seconds

CLOSE_WITHIN: Seconds = 0.75
"""For a connection to end in order.  After a TLS handshake that failed the library would
wait for ever."""


def account(options: NatsOptions) -> dict[str, Any]:
    """The client's options that say who we are."""
    credentials = options.credentials
    return {
        "user": options.username,
        "password": options.password,
        "token": options.token,
        "user_credentials": str(credentials) if credentials is not None else None,
    }


def encryption(options: NatsOptions) -> dict[str, Any]:
    """Raises OSError where a file cannot be read."""
    if not options.wants_tls:
        return {}

    def read() -> ssl.SSLContext:
        context = trusting_context(str(options.cafile) if options.cafile else None)
        if options.certfile is not None:
            keyfile = str(options.keyfile) if options.keyfile else None
            context.load_cert_chain(str(options.certfile), keyfile)
        return context

    files = (options.cafile, options.certfile, options.keyfile)
    return {"tls": RenewedContext(Source(read, files))}


async def hang_up(client: Client) -> None:
    """Ends the connection in whatever state it is, and leaves no socket open."""
    try:
        # The library asserts that it has begun to connect.
        with contextlib.suppress(Error, OSError, ValueError, AssertionError):
            async with asyncio.timeout(CLOSE_WITHIN):
                await client.close()
    finally:
        # The library calls itself closed first and closes the socket last.  If it is cut
        # short in between, a second `close` does nothing.
        if client._transport:
            client._transport.close()  # type: ignore[no-untyped-call]  # it has no types
