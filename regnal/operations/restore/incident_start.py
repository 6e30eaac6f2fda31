"""Find a time that is known to precede an incident, for `restore --before`.

The field `began` of an incident is the time at which a member detected it. A surviving
member detects a lost leader up to `ttl` late, and a leader whose PostgreSQL hangs can
keep its key for much longer. Only the diagnosis dates the failure itself.
"""

from datetime import datetime, timedelta

from regnal.console.incident_lists import ServedIncident, parse_timestamp
from regnal.messages.base import Seconds
from regnal.operations.errors import CommandError
from regnal.operations.frontend import warn
from regnal.operations.timestamps import local_time

INCIDENT_MARGIN = timedelta(seconds=1)

DETECTED_LATE = ("reign_ended", "fenced")
"""The incident types that can follow the failure by any amount of time. A member detects
the others on its own host, within an HA cycle.
"""


def find_time_before(incident: ServedIncident, ttl: Seconds) -> datetime:
    """Return a time before the incident, and warn if it may be much earlier than
    necessary. Raise CommandError if no such time is known.
    """
    name, accuracy = incident["name"], incident.get("outage_accuracy")
    detected = datetime.fromisoformat(str(incident["began"]))
    stopped = parse_timestamp(incident.get("outage_began"))
    earliest = min(detected, stopped or detected)
    if reason := _explain_unknown_start(incident):
        raise CommandError(
            f"Cannot determine when {name} began: {reason}. It had begun by "
            f"{local_time(earliest)}, but the failure can be earlier. See `regnalctl "
            f"explain {name}`, and give an earlier time with --to"
        )
    is_witnessed = incident.get("member") in incident["known_to"]
    if is_witnessed and accuracy in ("measured", "at_most"):
        return earliest - INCIDENT_MARGIN
    # A leader was alive when it last renewed its key, and an HA cycle is shorter than ttl.
    warn(
        f"Warning: the exact start of {name} is not known. It had begun by "
        f"{local_time(earliest)}; the target allows for a detection delay of {ttl:g} s "
        "(ttl). Use --to for a later target"
    )
    return min(earliest, detected - timedelta(seconds=ttl)) - INCIDENT_MARGIN


def _explain_unknown_start(incident: ServedIncident) -> str | None:
    """Return why nothing limits how early the incident began, or None if something does."""
    if incident.get("cause") is None and incident.get("what") in DETECTED_LATE:
        return "it has not been diagnosed yet"
    if incident.get("outage") is not None and incident.get("outage_began") is None:
        return "its diagnosis does not state when writes stopped"
    if incident.get("outage_accuracy") == "at_least":
        return "the journals give only a lower bound for the outage"
    return None
