"""Find out whether this member can use the REST API of the others, as an election would."""

import asyncio
import ssl
from collections.abc import Sequence
from http import HTTPStatus
from math import inf

from regnal.bridges.error_text import without_errno
from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    endpoint_url,
)
from regnal.bridges.http.options import ClientOptions, UnusableOptions
from regnal.bridges.http.status_document import parse_identity, parse_status
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.contacts import ContactFailure, UnreachableMember

MEMBERS_PER_ROUND = 4
"""The reachable members that one round checks, which bounds the cost in a large cluster."""

CREDENTIALS_INTERVAL: Seconds = 300.0
"""The time between two checks of accepted credentials. They change only with a reload."""

MAX_ERROR_LENGTH = 200

_TLS_ERRORS = (ssl.SSLError, UnusableOptions, EOFError, ConnectionResetError)
"""A server that rejects a client certificate may only close the connection."""


class MemberContacts:
    """The results for one configuration. Only one thread may use it."""

    def __init__(self, options: ClientOptions, *, requires_certificate: bool) -> None:
        """`requires_certificate` is the option of this member's own REST API."""
        self._client = MemberClient(options, must_load=False)
        self._lacks_certificate = requires_certificate and not options.certfile
        self._checked_at: dict[MemberName, Instant] = {}
        self._accepted_at: dict[MemberName, Instant] = {}
        self._failures: dict[MemberName, UnreachableMember] = {}

    def check(
        self, members: Sequence[MemberView], now: Instant, timeouts: Sequence[Seconds]
    ) -> tuple[UnreachableMember, ...]:
        """Return the members that fail with each of the `timeouts` in turn."""
        names = {one.name for one in members}
        for known in (self._checked_at, self._accepted_at, self._failures):
            for name in known.keys() - names:
                del known[name]
        failing = [one for one in members if one.name in self._failures]
        others = sorted(
            (one for one in members if one.name not in self._failures),
            key=lambda one: self._checked_at.get(one.name, -inf),
        )

        async def check_all() -> None:
            due = (*failing, *others[:MEMBERS_PER_ROUND])
            await asyncio.gather(*(self._check(one, now, timeouts) for one in due))

        if members:
            asyncio.run(check_all())
        return tuple(one for _, one in sorted(self._failures.items()))

    async def _check(
        self, member: MemberView, now: Instant, timeouts: Sequence[Seconds]
    ) -> None:
        name, found = member.name, None
        self._checked_at[name] = now
        for timeout in timeouts:
            if (found := await self._find_failure(member, now, timeout)) is None:
                self._failures.pop(name, None)
                return
            self._accepted_at.pop(name, None)
        known = self._failures.get(name)
        if found is not None and (known is None or known.failure != found[0]):
            error = without_errno(found[1])[:MAX_ERROR_LENGTH]
            self._failures[name] = UnreachableMember(
                name=name, failure=found[0], error=error
            )

    async def _find_failure(
        self, member: MemberView, now: Instant, timeout: Seconds
    ) -> tuple[ContactFailure, str] | None:
        url = member.api_url or ""
        try:
            response = await self._client.call("GET", url, timeout)
            parse_status(member.name, response.body)
            accepted_at = self._accepted_at.get(member.name, -inf)
            if not member.runs_regnal or now < accepted_at + CREDENTIALS_INTERVAL:
                return None
            if parse_identity(response.body)[1] is None:
                return "address", "another program responds at its address"
            # This protected request does nothing. Patroni has no such request.
            protected = endpoint_url(url, "candidates")
            status = (await self._client.call("HEAD", protected, timeout)).status
        except MemberRequestFailed as error:
            is_tls = url.startswith("https:") and isinstance(
                error.__cause__, _TLS_ERRORS
            )
            return "certificate" if is_tls else "silent", str(error)
        except ValueError as error:
            return "address", str(error)
        if status == HTTPStatus.UNAUTHORIZED:
            return "password", "it rejects the password"
        # Otherwise 403 can stem from an allowlist that admits only administrators.
        if status == HTTPStatus.FORBIDDEN and self._lacks_certificate:
            return "certificate", "it requires a client certificate"
        self._accepted_at[member.name] = now
        return None
