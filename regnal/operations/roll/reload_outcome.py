"""The result of a reload, from the member's journal.

`POST /reload` only schedules the reload. The member records the command before it responds,
and later records whether it applied or rejected its files.
"""

import json
from contextlib import suppress
from typing import Any

from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.waiting import wait_while

RELOAD_TIMEOUT: Seconds = 15.0
RECENT_RECORDS = "journal?since=30s"
"""The request for a period that includes the reload until `RELOAD_TIMEOUT` has passed."""

POLL_INTERVAL: Seconds = 0.3


class ReloadUnconfirmed(Exception):
    """The member may or may not have applied its files. The message is the reason."""


def reload_rejection(client: CtlMemberClient, member: MemberView) -> str | None:
    """Return why the member rejected its latest reload, or None if it applied the files.

    Raises ReloadUnconfirmed.
    """
    if not member.runs_regnal:
        raise ReloadUnconfirmed("Patroni does not report the result")
    rejection: str | None = None

    def find_obstacle() -> str | None:
        nonlocal rejection
        try:
            response = client.request(member, "GET", RECENT_RECORDS)
        except MemberUnreachable as error:
            return str(error)
        match _latest_outcome(response.text):
            case {"type": "configuration_applied"}:
                return None
            case {"type": "configuration_rejected", "data": {"error": cause}}:
                rejection = str(cause)
                return None
        return f"GET /journal shows no result (HTTP {response.status})"

    if reason := wait_while(
        find_obstacle, timeout=RELOAD_TIMEOUT, interval=POLL_INTERVAL
    ):
        raise ReloadUnconfirmed(reason)
    return rejection


def _latest_outcome(journal: str) -> Any:
    """Return the record that answers the last reload command, or None if there is none."""
    command = outcome = None
    for line in journal.split("\n"):
        with suppress(ValueError):  # The response can be truncated, or an error text.
            match json.loads(line):
                case {"type": "reload_configuration", "id": found} if found != command:
                    command, outcome = found, None
                case {
                    "type": "configuration_applied" | "configuration_rejected",
                    "cause": cause,
                } as record if cause == command:
                    outcome = record
    return outcome
