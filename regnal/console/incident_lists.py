"""Merge the members' incident lists, for `regnalctl` and the console.

Each member that witnessed an incident stores it, and all members use the same name for
the end of a leadership term. The affected member has the best description of what
happened. The subsequent leader adds the explanation.
"""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from regnal.messages.base import MemberName

ServedIncident = Mapping[str, Any]
"""An incident as returned by `GET /incidents` (section 4.12 of docs/wire-contract.md)."""


INCIDENT_DESCRIPTIONS = {
    "primary_interrupted": "the primary on {member} went down",
    "primary_stopped": "PostgreSQL of {member} was shut down",
    "backend_crashed": "a PostgreSQL process on {member} crashed",
    "primary_unresponsive": "PostgreSQL of {member} did not respond",
    "fenced": "the guard fenced {member}",
    "store_outage": "{member} could not use the DCS",
    "stall": "the daemon of {member} stalled",
    "actor_failed": "an actor of {member} failed",
    "second_primary": "{member} ran a second primary",
    "commits_blocked": "{member} had no standby to confirm commits",
    "stopped_for_restore": "{member} stopped for a restore (not accepted)",
    "cluster_restored": "restore on {member}, discarding later commits",
    "upgrade_abandoned": "{member} stopped for an upgrade that was abandoned",
}
LEADER_CHANGE_DESCRIPTIONS = {
    "planned": "planned change of leader",
    "manual": "manual failover",
    "automatic": "failover",
    "none": "the leader key was lost",
    None: "no leader",
}

START_TOLERANCE = timedelta(milliseconds=100)
"""Time by which two diagnoses of one outage can differ, because each aligns the clocks again."""


class IncidentsUnsupported(Exception):
    """The member does not provide `GET /incidents`, probably because it does not run
    Regnal.
    """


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


def parse_incidents(body: str) -> list[ServedIncident]:
    """Parse the body of `GET /incidents`. Raise IncidentsUnsupported if it is no list."""
    try:
        found = json.loads(body)
    except ValueError, RecursionError:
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
    successor = _find_successors_record(views)
    preferred = (successor or {}, views[base], *(views[name] for name in names))
    explained = [view for view in preferred if view.get("cause")]
    if explained:
        # A later leader explains an uncertain incident again when it has more journals.
        best = min(explained, key=_rank_explanation)
        merged |= {key: best.get(key) for key in EXPLANATION_FIELDS}
    if successor is not None and merged.get("leader") != successor["leader"]:
        merged |= {key: successor.get(key) for key in SUCCESSION_FIELDS}
    for name in names:
        view = views[name]
        for key in ("leader", "change", "acknowledged", "acknowledged_by", "comment"):
            if merged.get(key) is None:
                merged[key] = view.get(key)
    # A member that was down did not see the request, and assumes an election.
    changes = [(view.get("leader"), view.get("change")) for view in views.values()]
    if merged["change"] == "automatic" and (merged["leader"], "manual") in changes:
        merged["change"] = "manual"
    # Use the earliest time: the affected member might have been down and noticed the
    # incident last.
    merged["began"] = min(str(view.get("began")) for view in views.values())
    is_notice = merged.get("weight") == "notice"
    merged["open_on"] = (
        [] if is_notice else [name for name in names if views[name].get("open")]
    )
    merged["names"] = [merged["name"]]
    merged["known_to"] = names
    merged["open"] = bool(merged["open_on"])
    merged["bars"] = [name for name in names if views[name].get("bars_leadership")]
    return merged


def _rank_explanation(view: ServedIncident) -> tuple[bool, bool, bool]:
    is_loss_measured = (view.get("loss") or {}).get("certainty") == "measured"
    return (
        view["cause"] == "unknown",
        view.get("is_sure") is False,
        not is_loss_measured,
    )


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
    *("outage", "outage_began", "outage_accuracy", "commit_wait", "loss"),
)
"""The fields that an explanation adds to an incident. They are always taken from the
same member.
"""


def fold_outages(incidents: Sequence[ServedIncident]) -> list[ServedIncident]:
    """Combine the records of one outage: those that several members keep of a DCS outage, and
    those of terms that ended before writes resumed. The result has the names of all that are
    open, because each is acknowledged separately, or all names if none is.
    """
    folded: list[ServedIncident] = []
    for incident in incidents:  # newest first
        if folded and _is_same_dcs_outage(incident, folded[-1]):
            member = f"{incident.get('member')}, {folded[-1].get('member')}"
        elif folded and _is_same_write_outage(incident, folded[-1]):
            member = str(incident.get("member"))
        else:
            folded.append(incident)
            continue
        folded.append(_combine(incident, folded.pop()) | {"member": member})
    return folded


def _combine(earlier: ServedIncident, later: ServedIncident) -> dict[str, Any]:
    """Return one record with the more urgent state and the better explanation of the two."""
    both = (later, earlier) if later.get("cause") else (earlier, later)
    combined = dict(
        max(both, key=lambda one: (one["open"], one.get("weight") != "notice"))
    )
    if explained := [one for one in both if one.get("cause")]:
        best = min(explained, key=_rank_explanation)
        combined |= {key: best.get(key) for key in EXPLANATION_FIELDS}
    named = [one for one in (earlier, later) if one["open"] == combined["open"]]
    names = [name for one in named for name in one["names"]]
    return combined | {
        "name": " ".join(map(str, names)),
        "names": names,
        "open_on": sorted({*earlier["open_on"], *later["open_on"]}),
        "bars": sorted({*earlier["bars"], *later["bars"]}),
        "began": earlier.get("began"),
        "leader": both[0].get("leader"),
    }


def _is_same_write_outage(earlier: ServedIncident, later: ServedIncident) -> bool:
    """Return True if both diagnoses found the same outage."""
    began, other = (
        parse_timestamp(one.get("outage_began")) for one in (earlier, later)
    )
    if began is None or other is None:
        return False
    return abs(began - other) <= START_TOLERANCE


def _is_same_dcs_outage(earlier: ServedIncident, later: ServedIncident) -> bool:
    """Return True if both are DCS outages that overlap and are in the same state."""
    if {earlier.get("what"), later.get("what")} != {"store_outage"}:
        return False
    ended, began = (
        parse_timestamp(earlier.get("settled")),
        parse_timestamp(later.get("began")),
    )
    overlaps = ended is None or (began is not None and began <= ended)
    return overlaps and describe_state(earlier) == describe_state(later)


def describe_incident(incident: ServedIncident) -> str:
    if incident.get("what") == "reign_ended":
        # Several terms of one outage can lead back to the first leader.
        is_same = incident.get("leader") == incident.get("member")
        change = "none" if is_same else incident.get("change")
        return LEADER_CHANGE_DESCRIPTIONS.get(change, "change of leader")
    text = INCIDENT_DESCRIPTIONS.get(
        str(incident.get("what")), str(incident.get("what"))
    )
    return text.format(member=incident.get("member"))


def describe_state(incident: ServedIncident) -> str:
    parts: list[str] = []
    by = incident.get("acknowledged_by")
    if incident["open"] and by is not None:
        parts.append(f"open on {', '.join(incident['open_on'])}")
    elif incident["open"]:
        parts.append("open")
    if by is not None:
        parts.append(f"acknowledged by {by}")
    if incident.get("settled") is None:
        parts.insert(0, "going on")
    elif not parts:
        parts.append("settled")
    parts += [f"{name} must not lead" for name in incident["bars"]]
    return ", ".join(parts)


def parse_timestamp(text: Any) -> datetime | None:
    """Parse an ISO 8601 timestamp. Return None if it is invalid or has no time zone."""
    try:
        timestamp = datetime.fromisoformat(str(text))
    except ValueError:
        return None
    return timestamp if timestamp.tzinfo is not None else None
