"""Collect a cluster's incidents from its members and merge them.

Each member that witnessed an incident stores it, and all members use the same name for
the end of a leadership term. The affected member has the best description of what
happened. The subsequent leader adds the explanation.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from regnal.cli.ctl.rest import CtlMemberClient
from regnal.cli.rest_client import MemberUnreachable
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, HistoryLine, MemberView
from regnal.messages.frozen import frozen
from regnal.messages.incidents import format_outage_duration

ServedIncident = Mapping[str, Any]
"""An incident as returned by `GET /incidents` (section 4.12 of docs/contracts.md)."""


class IncidentsUnsupported(Exception):
    """The member does not provide `GET /incidents`, probably because it does not run
    Regnal.
    """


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


def merge_incidents(
    by_member: Mapping[MemberName, Sequence[ServedIncident]],
) -> tuple[ServedIncident, ...]:
    """Merge the incidents that have the same name, and return them newest first."""
    by_name: dict[str, dict[MemberName, ServedIncident]] = {}
    for name, incidents in by_member.items():
        for incident in incidents:
            by_name.setdefault(str(incident["name"]), {})[name] = incident
    merged = [_merge(views) for views in by_name.values()]
    merged.sort(key=lambda incident: str(incident["began"]), reverse=True)
    return tuple(merged)


def _fetch_incidents(
    client: CtlMemberClient, member: MemberView
) -> list[ServedIncident]:
    response = client.request(member, "GET", "incidents")
    return parse_incidents(response.text if response.status == 200 else "")


def parse_incidents(body: str) -> list[ServedIncident]:
    """Parse the body of `GET /incidents`. Raise IncidentsUnsupported if it is no list."""
    try:
        found = json.loads(body)
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, list):
        raise IncidentsUnsupported("it records no incidents (it does not run Regnal)")
    return [one for one in found if isinstance(one, dict) and "name" in one]


def _merge(views: Mapping[MemberName, ServedIncident]) -> dict[str, Any]:
    """Merge several members' records of one incident, preferring the affected member's
    record.
    """
    names = sorted(views)
    affected = {str(view.get("member")) for view in views.values()}
    base = next((name for name in names if name in affected), names[0])
    merged = dict(views[base])
    explained = [views[name] for name in (base, *names) if views[name].get("cause")]
    if explained:
        # A later leader explains an uncertain incident again when it has more journals.
        best = min(explained, key=_rank_explanation)
        merged |= {key: best.get(key) for key in EXPLANATION_FIELDS}
    successor = _find_successors_record(views)
    if successor is not None and merged.get("leader") != successor["leader"]:
        merged |= {key: successor.get(key) for key in SUCCESSION_FIELDS}
    for name in names:
        view = views[name]
        for key in ("leader", "change", "acknowledged_by", "comment"):
            if merged.get(key) is None:
                merged[key] = view.get(key)
    # Use the earliest time: the affected member might have been down and noticed the
    # incident last.
    merged["began"] = min(str(view.get("began")) for view in views.values())
    is_notice = merged.get("weight") == "notice"
    merged["open_on"] = (
        [] if is_notice else [name for name in names if views[name].get("open")]
    )
    merged["known_to"] = names
    merged["open"] = bool(merged["open_on"])
    merged["bars"] = [name for name in names if views[name].get("bars_leadership")]
    return merged


def _rank_explanation(view: ServedIncident) -> tuple[bool, bool]:
    return view["cause"] == "unknown", view.get("is_sure") is False


def _find_successors_record(
    views: Mapping[MemberName, ServedIncident],
) -> ServedIncident | None:
    """Return the record of the first member that became the leader after a term had ended.

    A member that missed that change takes the next leader that it sees for the successor.
    """
    found = (
        view
        for name, view in views.items()
        if view.get("what") == "reign_ended" and view.get("leader") == name
    )
    return min(found, key=lambda view: str(view.get("settled") or "~"), default=None)


SUCCESSION_FIELDS = ("leader", "change", "text", "settled")

EXPLANATION_FIELDS = (
    *("cause", "root", "is_sure", "sentence", "author"),
    *("outage", "outage_began", "outage_accuracy", "commit_wait"),
)
"""The fields that an explanation adds to an incident. They are always taken from the
same member.
"""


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
    if (seconds := incident.get("outage")) is None:
        return None
    return format_outage_duration(
        seconds, incident.get("outage_accuracy"), incident.get("commit_wait")
    )


def open_incidents(incidents: Iterable[ServedIncident]) -> list[ServedIncident]:
    return [incident for incident in incidents if incident["open"]]


def incident_for_history_entry(
    line: HistoryLine, incidents: Sequence[ServedIncident]
) -> ServedIncident | None:
    """Return the newest end-of-term incident that matches the leader and the time of a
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
        if incident.get("what") != "reign_ended" or started is None:
            continue
        if (
            incident.get("leader") != line.leader
            or started > promoted + CLOCK_SKEW_TOLERANCE
        ):
            continue
        if settled is None or promoted <= settled + CLOCK_SKEW_TOLERANCE:
            return incident
    return None


def parse_timestamp(text: Any) -> datetime | None:
    """Parse an ISO 8601 timestamp. Return None if it is invalid or has no time zone."""
    try:
        timestamp = datetime.fromisoformat(str(text))
    except ValueError:
        return None
    return timestamp if timestamp.tzinfo is not None else None


CLOCK_SKEW_TOLERANCE = timedelta(seconds=5)
"""The tolerated clock skew between members. Skew can make a promotion appear to precede
its incident, or to follow the incident's resolution.
"""
