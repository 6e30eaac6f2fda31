"""Decide the order of a roll's steps, and whether the next member can be taken down.

Standbys come first. The leader comes last, after a switchover, so clients see only a
brief interruption. The exception is a restart that lowers a parameter which must not be
lower on a standby than on the primary: then the leader comes first.
"""

import json
from collections.abc import Collection
from typing import Literal

from regnal.actors.shared.roster import updated_roster
from regnal.actors.shared.slot_names import slot_name
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.frozen import frozen
from regnal.operations.settings import ClusterSettings

NOT_LOWER_ON_STANDBYS = (
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
)
"""Parameters that must not be lower on a hot standby than on the primary (PostgreSQL
manual, "Hot Standby", "Administrator's Overview").
"""


@frozen
class RollStep:
    kind: Literal["work", "switchover"]
    member: MemberName
    """The member to work on or, for a switchover, the leader that steps down."""


def plan_steps(
    view: ClusterView,
    done: Collection[MemberName],
    *,
    needs_switchover: bool = True,
    in_place: bool = True,
    first: MemberName | None = None,
) -> tuple[RollStep, ...]:
    """Return the remaining steps in order.

    `needs_switchover`: the work stops PostgreSQL, so the leader needs a switchover
    first.
    `in_place`: the leader can keep its role during the work, unlike during a reboot.
    `first`: the member of an interrupted step. Its restart could still be pending, so
    no other member may be stopped before it is done.
    """
    remaining = [member for member in view.members if member.name not in done]
    leader = next((one for one in remaining if one.name == view.leader_name), None)
    standbys = sorted(
        (one for one in remaining if one is not leader),
        key=lambda one: (one.name != first, _is_synchronous(view, one.name), one.name),
    )
    standby_steps = tuple(RollStep("work", one.name) for one in standbys)
    if leader is None:
        return standby_steps
    last = RollStep("work", leader.name)
    leader_steps: tuple[RollStep, ...] = (last,)
    comes_first = leader.name == first
    if needs_switchover and in_place and lowers_standby_limit(leader):
        comes_first = all(one.name != first for one in standbys)
    elif needs_switchover and any(
        one.tags.may_lead for one in view.members if one is not leader
    ):
        leader_steps = (RollStep("switchover", leader.name), last)
    return (
        (*leader_steps, *standby_steps)
        if comes_first
        else (*standby_steps, *leader_steps)
    )


def lowers_standby_limit(member: MemberView) -> bool:
    """Return True if the member's pending restart lowers a parameter in
    `NOT_LOWER_ON_STANDBYS`.
    """
    return any(change < 0 for change in standby_limit_changes(member).values())


def standby_limit_changes(member: MemberView) -> dict[str, int]:
    """Return the amount by which the pending restart changes each such parameter."""
    try:
        changes = json.loads(member.pending_restart_reason or "{}")
        return {
            name: int(changes[name]["new_value"]) - int(changes[name]["old_value"])
            for name in NOT_LOWER_ON_STANDBYS
            if name in changes
        }
    except ValueError, TypeError, KeyError:
        return {}


def roll_blocker(view: ClusterView) -> str | None:
    """Return the reason why no member can be taken down now, or None if the cluster is
    healthy enough.
    """
    settings, leader = ClusterSettings.of(view), view.leader_member
    if settings.paused:
        return "the cluster is paused: regnalctl resume"
    if leader is None:
        return "the cluster has no leader"
    if not leader.is_running:
        return with_trouble(
            f"the leader {leader.name} is {leader.state!r}", leader.trouble
        )
    standbys = [one for one in view.members if one is not leader]
    for standby in standbys:
        if standby.state not in ("running", "streaming"):
            return with_trouble(f"{standby.name} is {standby.state!r}", standby.trouble)
        if standby.tags.nostream:
            continue  # It replays from the archive.
        if standby.replication_state not in (None, "streaming"):
            text = describe_not_streaming(
                standby.name, standby.position, standby.replay_lsn
            )
            return with_trouble(text, standby.trouble)
        if not standby.position:
            return f"{standby.name} has not reported its WAL position yet"
    if settings.synchronous_mode and standbys:
        has_sync = any(_is_synchronous(view, one.name) for one in standbys)
        if not has_sync:
            return "there is no synchronous standby"
    return None


def with_trouble(text: str, trouble: str | None) -> str:
    """Add the problem that a member reports to the description of its state."""
    return f"{text} ({trouble})" if trouble else text


def describe_not_streaming(name: MemberName, end: LSN, replayed: LSN | None) -> str:
    """`end` is the end of the standby's own WAL. `replayed` is None if it is unknown."""
    if replayed is None or replayed >= end:
        return f"{name} does not stream"
    return (
        f"{name} does not stream, and has WAL left to replay. A restarted standby replays its "
        "WAL before it streams, which can take as long as recovery_min_apply_delay"
    )


def missing_members(
    view: ClusterView,
    known: Collection[MemberName],
    ignored: Collection[MemberName],
    *,
    from_dcs: bool,
) -> list[str]:
    """Return the members that have no key in the DCS, and are neither ignored nor retired.

    `from_dcs` adds the members in the roster and the `sync` key. That finds a member that was
    already down when the roll started. Patroni keeps no roster, so its retained replication
    slots are used instead.
    """
    names, settings = list(known), ClusterSettings.of(view)
    if from_dcs:
        names += (one.name for one in updated_roster(view, settings.retired_members))
    if from_dcs and view.sync is not None and settings.synchronous_mode:
        names += view.sync.standbys
    present = (member.name for member in view.members)
    accounted = {one.lower() for one in (*present, *ignored, *settings.retired_members)}
    absent = {name for name in names if name.lower() not in accounted}
    if from_dcs and view.status is not None and not view.status.roster:
        slots = {slot_name(name) for name in (*accounted, *absent)}
        absent |= set(view.status.retain_slots) - slots
    return sorted(absent)


def outage_reason(
    view: ClusterView, step: RollStep, plan: Collection[RollStep]
) -> str | None:
    """Return why writes are impossible while the member of `step` is down, or None."""
    if step.kind != "work":
        return None
    others = [one for one in view.members if one.name != step.member]
    if (
        step.member == view.leader_name
        and RollStep("switchover", step.member) not in plan
    ):
        return "it is the leader, and there is no switchover before this step"
    settings = ClusterSettings.of(view)
    # One of the others is the primary at that time.
    can_confirm = len(others) > 1 and any(
        one.tags.may_be_synchronous for one in others if one.name != view.leader_name
    )
    if settings.synchronous_mode and settings.is_strict and not can_confirm:
        return "synchronous_mode_strict is on, and no other standby can be synchronous"
    return None


def _is_synchronous(view: ClusterView, name: MemberName) -> bool:
    """Return True if the `sync` key lists the member. A key that a former leader wrote
    is ignored, because it is out of date.
    """
    sync = view.sync
    if sync is None or (sync.leader or "").lower() != (view.leader_name or "").lower():
        return False
    return sync.allows(name)
