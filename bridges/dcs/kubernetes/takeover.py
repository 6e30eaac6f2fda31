"""Replace the leader and `sync` atomically, although they are in two objects.

The candidate makes three compare-and-swap writes:

1. It *announces* its lease in the leader object, without changing the current one.
2. It replaces `sync`, and marks that object with the announcement's ID. This write *decides*:
   from then on, every reader treats the announced lease as the current one.
3. It moves the announced lease into place, and only then reports success.

A process that wants to change the lease and finds an announcement first *settles* it. If the
takeover is decided, it performs the third write. Otherwise it changes the sync object, so that
a delayed second write fails, and removes the announcement. The lease therefore cannot change
between the first two writes, and a candidate can fail at any point.

Two plain writes are not enough. If the write of the leader object is delayed, the former leader
can reclaim `sync` and resume writing, and the delayed write then takes its valid lease.

Patroni ignores announcements, so no takeover is attempted while a member runs it.
The functions of this module are pure; `lock.py` makes the requests.
"""

from collections.abc import Mapping

from regnal.bridges.dcs.json_values import compact_json, parse_object
from regnal.bridges.dcs.kubernetes.lease_observation import lease_of
from regnal.bridges.dcs.kubernetes.objects import Annotations, digest_of, revision_of

ANNOUNCEMENT = "successor"
"""Annotation of the leader object: the candidate's lease, and a digest of the one it replaces."""

DECIDED, CANCELED = "takeover_decided", "takeover_canceled"
"""Annotations of the sync object: the ID of the last announcement with that result."""


def announce(leader: Mapping[str, str], lease: Annotations) -> Annotations:
    """Return the change that announces `lease` in a leader object with these annotations."""
    document = {"replaces": digest_of(lease_of(leader)), "lease": dict(lease)}
    return {ANNOUNCEMENT: compact_json(document)}


def announcement_id(leader: Mapping[str, str]) -> str:
    """Return an ID that is unique, because a lease has a session and a time."""
    return revision_of(leader[ANNOUNCEMENT])


def decided_lease(leader: Mapping[str, str], sync: Mapping[str, str]) -> dict[str, str]:
    """Return the lease annotations of a takeover that is decided but not settled, or none.

    An announcement is void once a program that ignores it has changed the lease.
    """
    if ANNOUNCEMENT not in leader or sync.get(DECIDED) != announcement_id(leader):
        return {}
    announced = parse_object(leader[ANNOUNCEMENT])
    is_current = announced.get("replaces") == digest_of(lease_of(leader))
    return dict(announced["lease"]) if is_current else {}
