"""Print the responses of the members' REST API, and record rejections."""

import click

from regnal.cli.ctl.invocation import failures
from regnal.messages.cluster import MemberView
from regnal.operations.rest_client import (
    RestResponse,
)

CONDITIONS_NOT_SATISFIED = "restart conditions are not satisfied"
"""The response of a member that a conditional restart does not apply to, for example
because of its version or role. It counts as a failure only if PostgreSQL is not running,
in which case the conditions are unknown.
"""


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
