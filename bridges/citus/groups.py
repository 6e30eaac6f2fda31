"""Read the groups of a Citus cluster from the DCS."""

import json
from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSUnavailable
from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Instant, Seconds
from regnal.messages.booleans import as_boolean
from regnal.messages.citus import GroupMember, GroupStatus
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import COORDINATOR_GROUP

REFRESH_INTERVAL: Seconds = 1.0
"""Minimum time between two reads that clients of the REST API cause."""

REFRESH_TIMEOUT: Seconds = 5.0


class GroupDirectory:
    """The groups as they were last read. Any thread may read them."""

    def __init__(self, dcs: DCS) -> None:
        self._dcs = dcs
        self._views: Mapping[int, ClusterView] = {}
        self._refresh: Future[None] | None = None
        self._refreshed_at = 0.0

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

    def views(self) -> Iterable[ClusterView]:
        return self._views.values()

    def refresh(self) -> Future[None]:
        """Read the groups in a thread, unless such a read is running or began a moment ago.
        Only one thread may call this.
        """
        now = boottime()
        if self._refresh is not None and (
            not self._refresh.done() or now < self._refreshed_at + REFRESH_INTERVAL
        ):
            return self._refresh
        refresh: Future[None] = Future()
        self._refresh, self._refreshed_at = refresh, now
        refresh.set_running_or_notify_cancel()

        def read() -> None:
            try:
                with suppress(DCSUnavailable):
                    self.read(now + REFRESH_TIMEOUT)
            finally:
                refresh.set_result(None)

        if not try_start_thread("citus-groups", read):
            refresh.set_result(None)
        return refresh


def _lacks_required_standby(view: ClusterView) -> bool:
    if view.sync is None or view.sync.leader is None or view.sync.standbys:
        return False
    try:
        is_strict = json.loads(view.config or "{}").get("synchronous_mode_strict")
    except ValueError, AttributeError:
        return False
    return as_boolean(is_strict) is True


def _summarize(member: MemberView) -> GroupMember:
    return GroupMember(
        name=member.name,
        conn_url=member.conn_url,
        role=member.role,
        state=member.state,
        noloadbalance=member.tags.noloadbalance,
    )
