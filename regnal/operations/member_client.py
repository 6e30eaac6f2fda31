"""The REST client of a regnalctl invocation."""

import sys
from importlib.metadata import version
from platform import python_version

from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.rest_client import (
    READ_TIMEOUT,
    MemberUnreachable,
    Method,
    RestClient,
    RestResponse,
)
from regnal.operations.session import Session

RESTART_TIMEOUT: Seconds = 3600.0
"""Timeout for a restart request. It is long, because a large server's checkpoint and
crash recovery are slow. After the timeout, the member continues to restart.
"""


class CtlMemberClient:
    """A REST client that tracks which members did not respond."""

    def __init__(self, session: Session) -> None:
        agent = f"Regnal/{version('regnal')} Python/{python_version()} {sys.platform}"
        self._client = RestClient(session.client, agent)
        self._unreachable: list[str] = []

    def request(
        self,
        member: MemberView,
        method: Method,
        path: str,
        body: dict[str, object] | None = None,
        *,
        timeout: Seconds = READ_TIMEOUT,
    ) -> RestResponse:
        """Send one request to a member. Raise MemberUnreachable if it does not respond."""
        try:
            return self._client.request(member, method, path, body, timeout=timeout)
        except CertificateUnusable as error:
            raise CommandError(str(error)) from error

    def request_or_report(
        self,
        member: MemberView,
        method: Method,
        path: str,
        body: dict[str, object] | None,
        action: str,
        *,
        timeout: Seconds = READ_TIMEOUT,
    ) -> RestResponse | None:
        """Send one request to a member. If it does not respond, print the failure,
        store it for `finish`, and return None.
        """
        try:
            return self.request(member, method, path, body, timeout=timeout)
        except MemberUnreachable as error:
            notify(f"Failed: {action} for member {member.name}, {error}")
            self._unreachable.append(member.name)
            return None

    def finish(self) -> None:
        """Raise CommandError if any member did not respond. Call this at the
        end of a command.
        """
        if self._unreachable:
            raise CommandError(f"No response from: {', '.join(self._unreachable)}")
