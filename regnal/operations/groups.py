"""What a command has read: a cluster, one of its Citus groups, or all of them."""

from collections.abc import Mapping
from typing import NamedTuple

from regnal.messages.cluster import ClusterView, MemberView
from regnal.runtime.client_options import DCSOptions

GROUP_REQUIRED = "For Citus clusters the --group must me specified"
"""The text is that of patronictl, including its misspelling."""


class GroupMember(NamedTuple):
    """A member with its group. Members of different groups may have the same name."""

    group: int | None
    view: ClusterView
    member: MemberView


class Groups(NamedTuple):
    scope: str
    views: Mapping[int | None, ClusterView]
    """The snapshots in ascending order of group. A cluster without Citus has the one key None."""

    dcs: DCSOptions
    spans_all: bool = False
    """True if these are all groups of a Citus cluster, of which there may be none."""

    @property
    def members(self) -> list[GroupMember]:
        """The members, sorted by group and then by name."""
        return [
            GroupMember(group, view, member)
            for group, view in self.views.items()
            for member in view.members
        ]
