"""Decisions that report changes in the DCS to journal readers and event subscribers.

`dcs_watcher` emits one decision for each change. The state in which it finds other
members at startup is not reported as a change.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import Decision, JsonText, LogLine, MemberName, Seconds


class LeaderElected(Decision):
    """A different member now holds the leader key."""

    kind: Literal["leader_elected"] = "leader_elected"
    report_template: ClassVar[str] = (
        "{member} is now the leader (previous leader: {previous})"
    )
    member: MemberName
    previous: MemberName | None
    """The last leader that this member observed, or None if it observed none."""


class LeaderLost(Decision):
    """No member holds the leader key any longer."""

    kind: Literal["leader_lost"] = "leader_lost"
    report_template: ClassVar[str] = "the leader key of {previous} is gone"
    previous: MemberName


class LeaderHangChanged(Decision):
    """Another member, which leads, has begun or ceased to publish that its PostgreSQL hangs.

    This record keeps the journal from omitting that snapshot as a repetition.
    """

    kind: Literal["leader_hang_changed"] = "leader_hang_changed"
    is_hanging: bool


class MemberJoined(Decision):
    kind: Literal["member_joined"] = "member_joined"
    report_template: ClassVar[str] = "{member} joined the cluster"
    member: MemberName


class MemberLeft(Decision):
    """The key of the member was removed, or expired."""

    kind: Literal["member_left"] = "member_left"
    report_template: ClassVar[str] = "the member key of {member} is gone"
    member: MemberName


class ConfigurationKeyChanged(Decision):
    """The dynamic configuration was written to or removed from the DCS."""

    kind: Literal["configuration_key_changed"] = "configuration_key_changed"
    removed: bool


class StoreLost(Decision):
    """The DCS became unreachable."""

    kind: Literal["store_lost"] = "store_lost"
    report_template: ClassVar[str] = "the DCS is unreachable: {error}"
    error: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("error", "Error communicating with DCS")


class StoreBack(Decision):
    """The DCS is reachable again."""

    kind: Literal["store_back"] = "store_back"
    report_template: ClassVar[str] = "the DCS is reachable again after {away_for} s"
    away_for: Seconds


class OwnMemberChanged(Decision):
    """The content that this member publishes in its member key has changed."""

    kind: Literal["own_member_changed"] = "own_member_changed"
    document: JsonText
    """The new content, without WAL positions and the hybrid clock."""
