"""Ask the members about a client whose address none of them has published.

A host with several addresses need not connect from the one that it publishes. Only the member
itself knows its routes, and a response from its published address is evidence of who responds.
"""

import asyncio
import contextlib
import json
import time
from collections.abc import Callable, Collection, Iterable
from urllib.parse import urlsplit

from regnal.bridges.dns import cached_addresses
from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    endpoint_url,
)
from regnal.bridges.http.status_document import parse_status
from regnal.bridges.schema.addresses import parse_ip_address
from regnal.messages.base import MemberName, Seconds

REQUEST_TIMEOUT: Seconds = 1.0
"""Timeout for a member's response. The sender of a failsafe request waits for 2 s."""

INQUIRY_INTERVAL: Seconds = 2.0
"""Minimum time between two inquiries, which any client can cause."""

LEADER_ROLES = ("primary", "promoted", "standby_leader")


class MemberInquiry:
    """What the members have said about themselves. Only one event loop may use it."""

    def __init__(self, client: Callable[[], MemberClient]) -> None:
        self._client = client
        self._sources: dict[str, list[str]] = {}
        self._inquiry: asyncio.Future[list[None]] | None = None
        self._next_inquiry_at = 0.0

    def sources(self, api_urls: Iterable[str]) -> list[str]:
        """Return the addresses from which these members last said that they connect."""
        return [one for url in api_urls for one in self._sources.get(url, ())]

    def refresh(self, api_urls: Collection[str]) -> asyncio.Future[list[None]]:
        """Start to ask these members for their addresses, unless that was done a moment ago."""
        if self._inquiry is None or time.monotonic() >= self._next_inquiry_at:
            self._next_inquiry_at = time.monotonic() + INQUIRY_INTERVAL
            self._sources = {url: self._sources.get(url, []) for url in api_urls}
            self._inquiry = asyncio.gather(*map(self._ask_for_sources, api_urls))
        return self._inquiry

    async def is_leading(self, name: MemberName, api_url: str) -> bool:
        """Return True if the member responds that it runs as the leader."""
        try:
            response = await self._client().call("GET", api_url, REQUEST_TIMEOUT)
            return parse_status(name, response.body).role in LEADER_ROLES
        except MemberRequestFailed, ValueError:
            return False

    async def _ask_for_sources(self, api_url: str) -> None:
        with contextlib.suppress(MemberRequestFailed, ValueError, RecursionError):
            url = endpoint_url(api_url, "sources")
            response = await self._client().call("GET", url, REQUEST_TIMEOUT)
            # Patroni responds with 503, as to any unknown path.
            if response.status == 200:
                self._sources[api_url] = _parse_sources(api_url, response.body)


def _parse_sources(api_url: str, body: bytes) -> list[str]:
    """Return a member's addresses, unless it is behind address translation. Its private ones,
    as on Docker's bridge, can then belong to other machines here. Raise ValueError.
    """
    published = cached_addresses(urlsplit(api_url).hostname or "")
    match json.loads(body):
        case [str(receiver), *sources] if parse_ip_address(receiver) in map(
            parse_ip_address, published
        ):
            return [
                one for one in sources if isinstance(one, str) and parse_ip_address(one)
            ]
        case _:
            return []
