"""Derive incident IDs, which are the same in the running daemon and in its journal.

A leadership term ("reign") is identified by the revision of its leader key, on which
all members agree. The end of a term therefore has the same ID on every member.
"""

import hashlib

from regnal.messages.cluster import Revision
from regnal.messages.envelope import MessageId
from regnal.messages.incidents import IncidentName, IncidentType

_ID_PREFIXES: dict[IncidentType, str] = {
    "reign_ended": "reign",
    "primary_interrupted": "postgres",
    "primary_stopped": "postgres",
    "backend_crashed": "postgres",
    "primary_unresponsive": "postgres",
    "fenced": "guard",
    "store_outage": "store",
    "stall": "stall",
    "actor_failed": "actor",
    "second_primary": "primary",
    "commits_blocked": "commits",
    "stopped_for_restore": "restore",
    "cluster_restored": "restore",
    "upgrade_abandoned": "upgrade",
}


def term_incident_id(revision: Revision) -> IncidentName:
    """Return the ID for the end of a term, such as `reign-4711`, from its leader key's
    revision.
    """
    return f"reign-{revision}"


def operation_incident_id(incident_type: IncidentType, began: str) -> IncidentName:
    """Return the ID of the restore or the upgrade that began at this time, such as
    `upgrade-5f0c21aa`. That of an upgrade is also the name of its trace.
    """
    text = f"{len(began)}:{began}".encode(errors="backslashreplace")
    return f"{_ID_PREFIXES[incident_type]}-{hashlib.sha256(text).hexdigest()[:8]}"


def is_term_incident(name: IncidentName) -> bool:
    return name.partition("-")[0] == _ID_PREFIXES["reign_ended"]


def local_incident_id(
    incident_type: IncidentType, message_id: MessageId
) -> IncidentName:
    """Return the ID of a local incident, such as `postgres-pg1-7-811`, from its first
    message.
    """
    return "-".join((_ID_PREFIXES[incident_type], *message_id.split("/")))
