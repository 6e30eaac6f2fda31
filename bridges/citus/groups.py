"""Read the groups of a Citus cluster from the DCS."""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress

from regnal.bridges.dcs.interface import DCS, DCSUnavailable
from regnal.bridges.schema.values import parse_boolean
from regnal.messages.base import Instant
from regnal.messages.citus import GroupMember, GroupStatus
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import COORDINATOR_GROUP


class GroupDirectory:
    """The groups as they were last read. All methods are thread-safe."""

    def __init__(self, dcs: DCS) -> None:
        self._dcs = dcs
        self._views: Mapping[int, ClusterView] = {}

    def read(self, deadline: Instant) -> tuple[GroupStatus, ...]:
        """Read the groups again. Raises DCSUnavailable."""
        self._views = views = self._dcs.read_groups(deadline)
        return tuple(
            GroupStatus(
                group=group,
                leader=view.leader_name,
                cannot_commit=_lacks_required_standby(view),
                members=tuple(_summarize(member) for member in view.members),
            )
            for group, view in views.items()
        )

    @property
    def coordinator(self) -> MemberView | None:
        """Return the coordinator's leader, or None if none is known."""
        view = self._views.get(COORDINATOR_GROUP)
        return view.leader_member if view else None

    def find_coordinator_urls(self, deadline: Instant) -> list[str]:
        """Return the REST API addresses of the coordinator's members. If the DCS is
        unavailable, return those that were read last.
        """
        with suppress(DCSUnavailable):
            self.read(deadline)
        view = self._views.get(COORDINATOR_GROUP)
        urls = [member.api_url or "" for member in view.members] if view else []
        return [url for url in urls if url.startswith(("http://", "https://"))]

    def api_urls(self) -> Iterator[str]:
        """Yield the REST API address of each member of each group."""
        for view in self._views.values():
            yield from (member.api_url for member in view.members if member.api_url)


def _lacks_required_standby(view: ClusterView) -> bool:
    if view.sync is None or view.sync.leader is None or view.sync.standbys:
        return False
    try:
        return parse_boolean(
            json.loads(view.config or "{}").get("synchronous_mode_strict", False)
        )
    except ValueError, AttributeError:
        return False


def _summarize(member: MemberView) -> GroupMember:
    return GroupMember(
        name=member.name,
        conn_url=member.conn_url,
        role=member.role,
        state=member.state,
        noloadbalance=member.tags.noloadbalance,
    )
