"""Sources of the members' addresses for the pooler agent: the DCS or a member's REST
API.
"""

import asyncio
import json
import logging
from collections.abc import Callable
from urllib.parse import urlsplit

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSReader
from regnal.bridges.http.member_client import MemberClient, MemberRequestFailed
from regnal.bridges.observer.dcs_watch import DCSWatch
from regnal.messages.base import Message, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope
from regnal.messages.masking import masked_text
from regnal.pooler.routing import MemberAddress

logger = logging.getLogger(__name__)

REQUEST_TIMEOUT: Seconds = 2.0
DEFAULT_PORT = 5432


class DCSMemberSource:
    """A source of member addresses that watches the DCS and wakes the pooler agent when
    any key changes.
    """

    def __init__(self, reader: DCSReader, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._watch = DCSWatch(reader, self, boottime)
        self._is_empty = False

    def start(self) -> None:
        self._watch.start()

    def stop(self) -> None:
        self._watch.stop()

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        """Wake the pooler agent on any message from the DCS watch."""
        self._wake()

    async def addresses(self) -> tuple[MemberAddress, ...] | None:
        """Return the members' addresses, or None if the DCS has not been read yet."""
        view = self._watch.newest
        if view is None:
            return None
        if not view.members and not self._is_empty:
            logger.warning(
                "The DCS has no members of this cluster. If they are running, check "
                "scope and namespace."
            )
        self._is_empty = not view.members
        return member_addresses(view)


class RestMemberSource:
    """A source of member addresses that tries `GET /cluster` on each configured URL
    until one responds.
    """

    def __init__(self, urls: tuple[str, ...], client: MemberClient) -> None:
        self._urls = list(urls)
        self._client = client
        self._failing: set[str] = set()
        self._known: tuple[MemberAddress, ...] | None = None
        self._request: asyncio.Task[None] | None = None

    def start(self) -> None: ...

    def stop(self) -> None: ...

    async def addresses(self) -> tuple[MemberAddress, ...] | None:
        """Return the last list that was received, and request the next one. Waiting for
        it would delay a failover if the URL is that of the lost host.
        """
        if self._request is None or self._request.done():
            self._request = asyncio.create_task(self._refresh())
        if self._known is None:
            await self._request
        return self._known

    async def _refresh(self) -> None:
        for url in tuple(self._urls):
            try:
                response = await self._client.call(
                    "GET", f"{url.rstrip('/')}/cluster", REQUEST_TIMEOUT
                )
                members = json.loads(response.body)["members"]
                addresses = tuple(
                    MemberAddress(
                        one["name"], one["api_url"], one["host"], int(one["port"])
                    )
                    for one in members
                    if one.get("api_url") and one.get("host")
                )
            except (MemberRequestFailed, ValueError, KeyError, TypeError) as error:
                if url not in self._failing:
                    self._failing.add(url)
                    logger.warning(
                        "Could not get the members from %s (pooler.members): %s.",
                        masked_text(url),
                        error
                        if isinstance(error, MemberRequestFailed)
                        else "the response is not a list of members",
                    )
                # Try this URL last from now on, so that a lost host delays only one request.
                self._urls.remove(url)
                self._urls.append(url)
            else:
                self._failing.discard(url)
                self._known = addresses
                return


def member_addresses(view: ClusterView) -> tuple[MemberAddress, ...]:
    addresses = []
    for member in view.members:
        address = urlsplit(member.conn_url or "")
        if member.api_url and address.hostname:
            port = address.port or DEFAULT_PORT
            addresses.append(
                MemberAddress(member.name, member.api_url, address.hostname, port)
            )
    return tuple(addresses)
