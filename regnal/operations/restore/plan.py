"""Pure functions that decide whether a restore can start, and which backups and
timeline it can use.
"""

from collections.abc import Sequence
from datetime import datetime

from regnal.bridges.backups.interface import Backup
from regnal.bridges.backups.recovery_target import RecoveryTarget, TimeTarget
from regnal.messages.base import MemberName, Timeline
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import RestoreRecord
from regnal.operations.errors import CommandError
from regnal.operations.restore.state import parse_optional_time, read_record
from regnal.operations.settings import ClusterSettings


def restore_blocker(view: ClusterView, member: MemberName) -> str | None:
    """Return the reason why a restore cannot start or continue on the host of `member`,
    or None if it can.
    """
    settings = ClusterSettings.of(view)
    if settings.is_standby_cluster:
        return "this is a standby cluster: restore the one that it follows"
    if settings.paused:
        return "the cluster is paused, and its members would not stop: resume it first"
    request = view.failover
    if view.leader is not None and request and (request.leader or request.candidate):
        return (
            "a switchover is pending: wait until it is done, or run `regnalctl flush`"
        )
    others = [one.name for one in view.members if not one.runs_regnal]
    if others:
        return (
            f"{', '.join(others)} would start the old data again, as Patroni does not know "
            "of restores: stop its daemon first"
        )
    local, record = view.member(member), read_record(view)
    if local is None and record and record.from_scratch and record.host == member:
        return (
            f"the daemon of {member} is not running. Start it to use the data that were "
            f"restored to {record.to}. If it has not run since, you can instead empty the data "
            "directory and restore to another target"
        )
    if local is None or not local.tags.may_lead:
        reason = (
            "its daemon is not running"
            if local is None
            else "its tags make it ineligible"
        )
        if local is None and view.initialize is None:
            reason += (
                ". The DCS has no cluster: to rebuild it on a new host, leave the daemon stopped, "
                "move the contents of the data directory away, and rerun this command"
            )
        return f"{member} must become the leader with the restored data, but {reason}"
    if view.leader_name not in (None, member):
        return (
            f"{view.leader_name} is the leader and has the newest data, which must be kept: run "
            "this command on its host"
        )
    return None


def change_since(planned: ClusterView, view: ClusterView) -> str | None:
    """Return the change that invalidates a plan made for `planned`, or None if there is none."""
    leader, before = view.leader_member, planned.leader_member
    if leader is None:
        # Another member may have been the leader in the meantime.
        has_changed = view.timeline != planned.timeline
    else:
        has_changed = (
            before is None
            or before.name != leader.name
            or (before.timeline or leader.timeline) != leader.timeline
        )
    if has_changed:
        return "the leader or its timeline has changed. Rerun this command on the leader's host"
    return None


def find_discarding_restore(
    target: RecoveryTarget, previous: RestoreRecord | None
) -> RestoreRecord | None:
    """Return the earlier restore that discarded the part of the history in which the
    target time lies. If several went back to before it, that is the oldest one: the others
    left timelines that had already lost this part.

    Return None if the target is in the cluster's current history, or is not a time.
    """
    if previous is None or not isinstance(target, TimeTarget):
        return None
    found = None
    for one in previous.accepted:
        if target.at >= one.old_data_end:
            break
        reached = parse_optional_time(one.reached)
        if reached is not None and target.at > reached:
            found = one
        if one.replaced is not None:
            break  # Older restores were of another database system.
    return found


def abandoned_timeline(discarding: RestoreRecord | None) -> Timeline | None:
    """Return the timeline that the given restore abandoned, or None if no restore is
    given and the current history applies. Raises CommandError if it is unknown.
    """
    if discarding is None:
        return None
    if discarding.replaced is not None:
        # The recorded timeline is that of the replaced system, which is not in this archive.
        raise CommandError(
            f"The cluster's history lacks the target time: the restore to {discarding.to} "
            f"replaced the database system with data that end at {discarding.reached}. Choose "
            "an earlier time, or give --timeline with the timeline that the restored system "
            "had at the target time"
        )
    return discarding.left


def usable_backups(
    backups: Sequence[Backup],
    previous: RestoreRecord | None,
    discarding: RestoreRecord | None,
) -> tuple[Backup, ...]:
    """Return the backups from which the requested history can be reached.

    Backups that were taken on a branch that an earlier restore abandoned are excluded,
    unless that restore is `discarding` or a later one, or a later restore or `--undo` returned
    to that branch.
    """
    abandoning: list[RestoreRecord] = []
    returned_to: datetime | None = None
    for restore in previous.accepted if previous else ():
        if restore == discarding:
            abandoning, returned_to = [], None
        elif returned_to is None or returned_to > restore.old_data_end:
            # Otherwise a later restore went back to a time before this one took effect.
            abandoning.append(restore)
            returned_to = parse_optional_time(restore.reached)
    return tuple(
        one
        for one in backups
        if not any(_is_on_abandoned_branch(one, restore) for restore in abandoning)
    )


def _is_on_abandoned_branch(backup: Backup, restore: RestoreRecord) -> bool:
    reached = parse_optional_time(restore.reached)
    if reached is None:
        return False
    fork = max(reached, parse_optional_time(restore.backup_ended) or reached)
    return fork < backup.ended < restore.old_data_end
