"""Collect a cluster's incidents from its members for `regnalctl`, and format them."""

from collections.abc import Iterable, Sequence
from datetime import timedelta

from regnal.console.incident_lists import (
    IncidentsUnsupported,
    ServedIncident,
    merge_incidents,
    parse_incidents,
    parse_timestamp,
)
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, HistoryLine, MemberView
from regnal.messages.frozen import frozen
from regnal.messages.incidents import format_outage_duration
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable


@frozen
class ClusterIncidents:
    """The merged incidents of all members, newest first."""

    incidents: tuple[ServedIncident, ...]
    errors: tuple[str, ...]
    """One error message for each member whose incidents could not be retrieved."""

    responded: int
    """The number of members that returned their incidents."""


def gather_incidents(client: CtlMemberClient, cluster: ClusterView) -> ClusterIncidents:
    """Fetch the incidents from all members, and merge those that have the same name."""
    by_member: dict[MemberName, list[ServedIncident]] = {}
    errors: list[str] = []
    for member in cluster.members:
        try:
            by_member[member.name] = _fetch_incidents(client, member)
        except (MemberUnreachable, IncidentsUnsupported) as error:
            errors.append(f"{member.name}: {error}")
    return ClusterIncidents(merge_incidents(by_member), tuple(errors), len(by_member))


def _fetch_incidents(
    client: CtlMemberClient, member: MemberView
) -> list[ServedIncident]:
    response = client.request(member, "GET", "incidents")
    return parse_incidents(response.text if response.status == 200 else "")


def format_cause(incident: ServedIncident) -> str | None:
    """Return the code of the cause, marked if it is only probable, or None if there is none.

    `is_sure` describes the root cause, so it says nothing about a cause that differs from it.
    """
    cause: str | None = incident.get("cause")
    is_root = cause == incident.get("root") and cause not in (None, "unknown")
    return (
        f"probably {cause}" if is_root and incident.get("is_sure") is False else cause
    )


def format_outage(incident: ServedIncident) -> str | None:
    """Return the time without writes and its accuracy, or None if it is not known."""
    measured = read_outage(incident)
    return None if measured is None else format_outage_duration(*measured)


def read_outage(incident: ServedIncident) -> tuple[float, str | None] | None:
    """Return the seconds without a commit and their accuracy, or None if they are unknown.

    A diagnosis of a release up to 0.4.0 has a separate upper bound for the wait of commits.
    """
    seconds, accuracy = incident.get("outage"), incident.get("outage_accuracy")
    if seconds is None:
        return None
    if (wait := incident.get("commit_wait")) and accuracy != "at_least":
        return seconds + wait, "at_most"
    return seconds, accuracy


def open_incidents(incidents: Iterable[ServedIncident]) -> list[ServedIncident]:
    return [incident for incident in incidents if incident["open"]]


def incident_for_history_entry(
    line: HistoryLine, incidents: Sequence[ServedIncident]
) -> ServedIncident | None:
    """Return the newest end of a term or restore that matches the leader and the time of a
    history entry, or None if there is none.
    """
    promoted = parse_timestamp(line.at)
    if promoted is None:
        return None
    for incident in incidents:  # newest first
        started, settled = (
            parse_timestamp(incident.get("began")),
            parse_timestamp(incident.get("settled")),
        )
        if (
            incident.get("what")
            not in ("reign_ended", "stopped_for_restore", "cluster_restored")
            or started is None
        ):
            continue
        if (
            incident.get("leader") != line.leader
            or started > promoted + CLOCK_SKEW_TOLERANCE
        ):
            continue
        if settled is None or promoted <= settled + CLOCK_SKEW_TOLERANCE:
            return incident
    return None


CLOCK_SKEW_TOLERANCE = timedelta(seconds=5)
"""The tolerated clock skew between members. Skew can make a promotion appear to precede
its incident, or to follow the incident's resolution.
"""
