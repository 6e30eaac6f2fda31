"""Determine the cluster's own timeline.

The highest timeline in the archive proves nothing: any test restore that kept archiving
enabled has left one. The `history` key lists the ancestors, but not the current number.
"""

from pathlib import Path

from regnal.bridges.backups.lineage import Lineage, local_switches, switches_of
from regnal.messages.base import Timeline
from regnal.messages.cluster import ClusterView
from regnal.messages.postgres import ControlData
from regnal.operations.errors import CommandError

CURRENT_TIMELINE_SQL = """SELECT CASE WHEN pg_is_in_recovery()
 THEN greatest((pg_control_checkpoint()).timeline_id,
               (pg_control_recovery()).min_recovery_end_timeline)
 ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END"""


def lineage_without_leader(
    view: ClusterView, data: Path, control: ControlData | None, restored: Timeline
) -> Lineage:
    """Determine the timeline when the leader's PostgreSQL cannot be queried.

    `restored` is the timeline that the last accepted restore began, or 0. Raises
    CommandError if the evidence is missing or contradictory.
    """
    recorded = switches_of(view.history or ())
    leader = view.leader_member
    if leader is not None and leader.timeline:
        source = f"published by {leader.name}"
        return Lineage(leader.timeline, local_switches(data, leader.timeline), source)
    if control is not None:
        timeline = max(control.timeline, control.min_recovery_end_timeline)
        switches = local_switches(data, timeline)
        if control.was_standby:
            # A standby may be behind, or may itself have followed a foreign timeline.
            agrees = switches is not None and switches[-1:] == recorded[-1:]
        else:
            # The `history` key is written only some time after a promotion.
            agrees = set(recorded[-1:]) <= set(switches or ()) or (
                timeline == restored > recorded[-1][0]
            )
        if agrees and timeline >= restored:
            return Lineage(timeline, switches, f"that of {data}")
    published = {one.timeline or 0 for one in view.members}
    if recorded and recorded[0][0] == 1:
        later = [one for one in published if one > recorded[-1][0] and one >= restored]
        if len(later) == 1:
            return Lineage(later[0], recorded, "published by the members")
    raise CommandError(
        "Could not determine the cluster's timeline: no leader responds, and the data on this "
        "host do not match `regnalctl history`. Run this command on the host of the last "
        "leader, or give --timeline to `regnalctl restore`"
    )
