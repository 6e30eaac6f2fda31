"""Run the REST API health checks that select the targets of the pooler's databases."""

import asyncio
import json
import logging
from collections.abc import Iterable
from http import HTTPStatus

from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    endpoint_url,
)
from regnal.bridges.pgbouncer.sessions import ServerAddress
from regnal.messages.base import Seconds
from regnal.pooler.routing import PRIMARY, MemberAddress, PassedCheck

logger = logging.getLogger(__name__)

CHECK_TIMEOUT: Seconds = 1.0


class HealthChecks:
    """A runner of health checks that remembers which members are unreachable."""

    def __init__(self, client: MemberClient) -> None:
        self._client = client
        self._unreachable: set[MemberAddress] = set()
        self._failing: set[str] = set()
        """The checks that no member passed in the last run that was not quiet."""

        self._probes: dict[MemberAddress, asyncio.Task[PassedCheck | None]] = {}

    async def run(
        self,
        addresses: Iterable[MemberAddress],
        checks: Iterable[str],
        *,
        is_quiet: bool,
    ) -> dict[str, tuple[PassedCheck, ...]]:
        """Return the members that pass each check.

        Members that were unreachable are only probed in the background, or one lost host
        would add its timeout to every failover. `is_quiet` omits the warning about checks
        that no member passes.
        """
        members, names = set(addresses), sorted(set(checks))
        self._unreachable &= members
        skipped = set(self._unreachable)
        self._probes = {
            one: task for one, task in self._probes.items() if not task.done()
        }
        for one in skipped - self._probes.keys():
            self._probes[one] = asyncio.create_task(self._check(one, PRIMARY))
        asked = sorted(members - skipped, key=lambda one: one.name)
        passing = await asyncio.gather(*(self._passing(asked, name) for name in names))
        passed = dict(zip(names, passing, strict=True))
        if members and not is_quiet:
            failing = {name for name in names if not passed[name]}
            for name in sorted(failing - self._failing):
                logger.warning("No member passes the health check /%s.", name)
            self._failing = failing
        return passed

    async def _passing(
        self, addresses: list[MemberAddress], check: str
    ) -> tuple[PassedCheck, ...]:
        results = await asyncio.gather(*(self._check(one, check) for one in addresses))
        return tuple(one for one in results if one is not None)

    async def _check(self, address: MemberAddress, check: str) -> PassedCheck | None:
        try:
            url = endpoint_url(address.api_url, check)
            response = await self._client.call("GET", url, CHECK_TIMEOUT)
        except MemberRequestFailed as error:
            if address not in self._unreachable:
                self._unreachable.add(address)
                logger.warning(
                    "Could not reach the REST API of %s: %s.", address.name, error
                )
            return None
        self._unreachable.discard(address)
        try:
            timeline = json.loads(response.body).get("timeline") or 0
        except ValueError, AttributeError:
            return None
        is_passed = response.status == HTTPStatus.OK
        return PassedCheck(address, timeline) if is_passed else None


async def is_listening(server: ServerAddress, timeout: Seconds) -> bool:
    """Return True if the server accepts a TCP connection in time."""
    try:
        async with asyncio.timeout(timeout):
            _, writer = await asyncio.open_connection(server.host, server.port)
    except OSError:
        return False
    writer.transport.abort()
    return True
