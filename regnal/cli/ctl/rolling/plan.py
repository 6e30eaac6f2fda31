"""In which order members are worked on, and when the next one may leave.

Standbys come first, and whoever leads last, after a switchover: clients then lose nothing
but a moment.  Only a parameter that standbys may not have lower than the primary goes the
other way round where it shrinks.
"""

import json
from collections.abc import Collection
from typing import Literal

from regnal.cli.ctl.settings import ClusterSettings
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.frozen import frozen

NOT_LOWER_ON_STANDBYS = (
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
)
"""PostgreSQL's manual, "Hot Standby", "Administrator's Overview"."""

MOST_BEHIND: LSN = 16 << 20
"""Bytes that a standby may be behind for the next step."""


@frozen
class Step:
    kind: Literal["work", "switchover"]
    member: MemberName
    """Who is worked on, or hands over."""


def steps(
    view: ClusterView, done: Collection[MemberName], *, hands_over: bool = True
) -> tuple[Step, ...]:
    """All that is left, in order.  `hands_over`: whether the work takes PostgreSQL away, so
    that the leader hands over first."""
    left = [member for member in view.members if member.name not in done]
    leader = next((one for one in left if one.name == view.leader_name), None)
    standbys = sorted(
        (one for one in left if one is not leader),
        key=lambda one: (_is_synchronous(view, one.name), one.name),
    )
    works = tuple(Step("work", one.name) for one in standbys)
    if leader is None:
        return works
    last = Step("work", leader.name)
    if not hands_over:
        return (*works, last)
    if shrinks(leader):
        return (last, *works)
    if any(one.tags.may_lead for one in view.members if one is not leader):
        return (*works, Step("switchover", leader.name), last)
    return (*works, last)


def shrinks(member: MemberView) -> bool:
    """Whether its restart lowers what standbys may not have lower than the primary."""
    try:
        changes = json.loads(member.pending_restart_reason or "{}")
        return any(
            int(changes[name]["new_value"]) < int(changes[name]["old_value"])
            for name in NOT_LOWER_ON_STANDBYS
            if name in changes
        )
    except (ValueError, TypeError, KeyError):
        return False


def obstacle(view: ClusterView) -> str | None:
    """Why nobody may leave now; None: the cluster can do without any one of them."""
    settings, leader = ClusterSettings.of(view), view.leader_member
    if settings.paused:
        return "the cluster is paused: regnalctl resume"
    if leader is None:
        return "nobody leads"
    if not leader.is_running:
        return f"{leader.name} leads and is {leader.state!r}"
    standbys = [one for one in view.members if one is not leader]
    for standby in standbys:
        if standby.state not in ("running", "streaming"):
            return f"{standby.name} is {standby.state!r}"
        if standby.replication_state not in (None, "streaming"):
            return f"{standby.name} does not stream"
        if not standby.position:
            return f"{standby.name} has not told yet how far it is"
        behind = leader.position - standby.position
        if behind > MOST_BEHIND:
            return f"{standby.name} is {behind >> 20} MB behind"
    if settings.synchronous_mode and standbys:
        has_sync = any(_is_synchronous(view, one.name) for one in standbys)
        if not has_sync:
            return "there is no synchronous standby"
    return None


def _is_synchronous(view: ClusterView, name: MemberName) -> bool:
    return view.sync is not None and bool(view.sync.leader) and view.sync.allows(name)
