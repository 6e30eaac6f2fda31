"""Determine from the DCS keys whether standbys may replace the leader before its lease
expires.
"""

from typing import NamedTuple

from regnal.messages.base import Bytes, MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.reasons import because
from regnal.messages.settings import Settings

MAX_ABANDONED_WAL: Bytes = 1 << 20
"""The WAL that an early takeover may abandon, although it can hold commits that waited for no standby."""


class EarlyTakeoverStatus(NamedTuple):
    after: Seconds | None
    """Seconds without a heartbeat before a takeover, or None if the lease may have to
    expire first.
    """

    blocker: str = ""
    """The reason why an early takeover is impossible or overdue, or an empty string."""

    is_overdue: bool = False
    """True if a takeover is due and has not happened. It may still precede lease expiry."""


def outdated_member(
    view: ClusterView | None, settings: Settings | None
) -> MemberName | None:
    """Return a member whose daemon could see or undo half of a takeover, or None."""
    needed = settings.takeover_protocol if settings else 0
    members = view.members if view else ()
    return next((one.name for one in members if one.protocol < needed), None)


def early_takeover_status(view: ClusterView) -> EarlyTakeoverStatus:
    """Return the early takeover status of a cluster that has `takeover_after`
    configured.
    """
    leader, sync = view.leader_member, view.sync and view.sync.takeover_state
    if view.leader is None:
        return EarlyTakeoverStatus(None, "the cluster has no leader")
    if sync is not None and sync.leader == view.leader.name:
        standbys = [member for member in view.members if sync.lists(member.name)]
        if blocker := _why_none_may_lead(standbys):
            return EarlyTakeoverStatus(None, blocker)
        for member in standbys:
            if member.problem == "LEADER_SILENT":
                return EarlyTakeoverStatus(
                    None,
                    "the heartbeats have timed out, but no standby has taken over",
                    is_overdue=True,
                )
        for member in standbys:
            if member.disk_full:
                text = f"the disk of {member.name} is full, so it may be unable to vote"
                return EarlyTakeoverStatus(None, text)
        if leader is not None and leader.no_takeover:
            return EarlyTakeoverStatus(None, leader.no_takeover)
        return EarlyTakeoverStatus(sync.takeover_after)
    if leader is None:
        return EarlyTakeoverStatus(None, f"{view.leader.name} has no member key")
    if not leader.runs_regnal:
        return EarlyTakeoverStatus(None, f"{view.leader.name} does not run Regnal")
    if leader.paused:
        return EarlyTakeoverStatus(None, "the cluster is paused")
    if not leader.is_running:
        return EarlyTakeoverStatus(
            None, f"the state of {leader.name} is {leader.state}"
        )
    if not leader.no_takeover and view.sync is not None and not view.sync.standbys:
        return EarlyTakeoverStatus(None, str(because("TAKEOVER_VOTERS")))
    for name in view.sync.standbys if view.sync is not None else ():
        standby = next(
            (m for m in view.members if m.name.lower() == name.lower()), None
        )
        if standby is None or not standby.is_running:
            state = (
                "has no member key"
                if standby is None
                else f"is in state {standby.state}"
            )
            return EarlyTakeoverStatus(None, f"the synchronous standby {name} {state}")
    # A leader that has published no reason yet does so within seconds.
    return EarlyTakeoverStatus(
        None,
        leader.no_takeover
        or "the leader has not confirmed yet that its standbys are ready",
    )


def _why_none_may_lead(standbys: list[MemberView]) -> str | None:
    """Return the reasons if every standby that its tags allow to lead reports that it may
    not, or else None.
    """
    allowed = [member for member in standbys if member.tags.may_lead]
    if not allowed or not all(member.no_failover for member in allowed):
        return None
    reasons = "; ".join(f"{member.name}: {member.no_failover}" for member in allowed)
    return f"no synchronous standby may become the leader ({reasons})"
