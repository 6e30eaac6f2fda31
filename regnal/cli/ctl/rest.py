"""Helpers for the commands that send requests to the members' REST API."""

import sys
from importlib.metadata import version
from platform import python_version

import click

from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.cli.ctl.invocation import failures
from regnal.cli.ctl.session import CtlSession
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.rest_client import (
    READ_TIMEOUT,
    MemberUnreachable,
    Method,
    RestClient,
    RestResponse,
)

CONDITIONS_NOT_SATISFIED = "restart conditions are not satisfied"
"""The response of a member that a conditional restart does not apply to, for example
because of its version or role. It counts as a failure only if PostgreSQL is not running,
in which case the conditions are unknown.
"""


class CtlMemberClient:
    """A REST client that tracks which members did not respond."""

    def __init__(self, session: CtlSession) -> None:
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
            raise click.ClickException(str(error)) from error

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
            click.echo(f"Failed: {action} for member {member.name}, {error}")
            self._unreachable.append(member.name)
            return None

    def finish(self) -> None:
        """Raise click.ClickException if any member did not respond. Call this at the
        end of a command.
        """
        if self._unreachable:
            raise click.ClickException(
                f"No response from: {', '.join(self._unreachable)}"
            )


def report_response(response: RestResponse, action: str, member: MemberView) -> bool:
    """Print the result of a request, and return True if the member accepted it."""
    if response.status in (200, 202):
        click.echo(f"Success: {action} for member {member.name}")
        failures().discard(_identity(member))
        return True
    text = (
        f"Failed: {action} for member {member.name}, "
        f"status code={response.status}, ({response.text})"
    )
    if response.text == CONDITIONS_NOT_SATISFIED and member.is_running:
        click.echo(text)
    else:
        report_rejection(text, member)
    return False


def report_rejection(text: str, member: MemberView | None = None) -> None:
    """Print a rejection and make the command exit with status 1.

    If a member is given, a later successful `report_response` for that member
    clears the failure.
    """
    click.echo(text)
    failures().add("" if member is None else _identity(member))


def _identity(member: MemberView) -> str:
    """Return what distinguishes members, whose names may repeat in other Citus groups."""
    return f"{member.name} {member.api_url}"
