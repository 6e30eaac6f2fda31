"""The result of a reload, from the member's journal.

`POST /reload` only schedules the reload. The member records the command before it responds,
and later records whether it applied or rejected its files.
"""

import json
import time
from contextlib import suppress
from typing import Any

from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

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
    deadline = time.monotonic() + RELOAD_TIMEOUT
    while True:
        try:
            response = client.request(member, "GET", RECENT_RECORDS)
        except MemberUnreachable as error:
            reason = str(error)
        else:
            match _latest_outcome(response.text):
                case {"type": "configuration_applied"}:
                    return None
                case {"type": "configuration_rejected", "data": {"error": rejection}}:
                    return str(rejection)
            reason = f"GET /journal shows no result (HTTP {response.status})"
        if time.monotonic() >= deadline:
            raise ReloadUnconfirmed(reason)
        time.sleep(POLL_INTERVAL)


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
