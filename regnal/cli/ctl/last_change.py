"""The line below the output of `list` that summarizes the last change of leader.

It is printed only on a terminal, so the output that scripts read remains the same as
patronictl's.
"""

import json
from datetime import UTC, datetime, timedelta

from regnal.cli.ctl.incident_lists import incident_for_history_entry
from regnal.cli.ctl.session import CtlSession
from regnal.console.incident_lists import parse_timestamp
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

MAXIMUM_AGE = timedelta(days=7)
"""The maximum age of a leader change that is mentioned."""

REQUEST_TIMEOUT: Seconds = 1.0
"""Timeout for fetching the cause from the leader. After a timeout, the line omits the
cause.
"""


def ask_last_change(session: CtlSession, cluster: ClusterView) -> str | None:
    """Return the summary of the last change of leader, or None if there is none."""
    return describe_last_change(CtlMemberClient(session), cluster, datetime.now(UTC))


def describe_last_change(
    client: CtlMemberClient, cluster: ClusterView, now: datetime
) -> str | None:
    """Return a line with the age and the cause of the last change of leader.

    Return None if there was no recent change, or if no member runs Regnal and could
    explain it.
    """
    line = cluster.history[-1] if cluster.history else None
    changed_at = parse_timestamp(line.at) if line is not None else None
    if (
        line is None
        or changed_at is None
        or not any(m.runs_regnal for m in cluster.members)
    ):
        return None
    age = max(now - changed_at, timedelta())
    if age > MAXIMUM_AGE:
        return None
    cause = _fetch_cause(client, cluster)
    return (
        f"Last change of leader {format_age(age)} ago{f': {cause}' if cause else ''} "
        "(regnalctl explain)"
    )


def _fetch_cause(client: CtlMemberClient, cluster: ClusterView) -> str:
    """Return the first clause of the leader's explanation of the last change, or an
    empty string if it is unavailable.
    """
    leader = cluster.leader_member
    if leader is None or not cluster.history:
        return ""
    try:
        response = client.request(leader, "GET", "incidents", timeout=REQUEST_TIMEOUT)
        incidents = json.loads(response.text) if response.status == 200 else []
    except MemberUnreachable, ValueError, RecursionError:
        return ""
    if not isinstance(incidents, list):
        return ""
    known = [one for one in incidents if isinstance(one, dict)]
    incident = incident_for_history_entry(cluster.history[-1], known) or {}
    return str(incident.get("sentence") or incident.get("text") or "").partition(";")[0]


def format_age(age: timedelta) -> str:
    """Format a duration, such as `14 min`, in the largest unit that fits at least
    twice.
    """
    seconds = age.total_seconds()
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"
