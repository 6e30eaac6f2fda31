"""Track the members that have disappeared from the DCS without having been stopped."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.runtime.console.trends import MAX_MEMBERS
from regnal.runtime.incident_lists import ServedIncident, parse_timestamp


class LostMembers:
    """The lost members of one cluster. One thread may record while others read."""

    def __init__(self) -> None:
        self._present: Sequence[MemberView] = ()
        self._gone: Sequence[tuple[MemberView, datetime]] = ()

    def record(self, view: ClusterView) -> None:
        """Note the members that `view` lacks. One whose address is in use was renamed."""
        now = datetime.now(UTC)
        names = {one.name for one in view.members}
        addresses = {one.api_url for one in view.members if one.api_url}
        self._gone = [
            (one, since)
            for one, since in (*self._gone, *((one, now) for one in self._present))
            if one.name not in names
            and one.api_url not in addresses
            and one.state not in ("stopping", "stopped")
        ][-MAX_MEMBERS:]
        self._present = view.members

    def document(
        self, view: ClusterView, incidents: Sequence[ServedIncident], ttl: Seconds
    ) -> list[dict[str, Any]]:
        """Return the lost members that have not been acknowledged.

        An open incident also reveals a member that was lost before this process started.
        """
        lost = {
            one.name: {"site": one.site, "since": since.isoformat(), "incident": None}
            for one, since in self._gone
            # A failover can be acknowledged before the member's key has expired.
            if not _is_acknowledged(one.name, since - timedelta(seconds=ttl), incidents)
        }
        for one in reversed(incidents):
            if one["open"] and not one["acknowledged"] and (name := one.get("member")):
                lost.setdefault(name, {"site": None, "since": one["began"]})
                lost[name]["incident"] = one["name"]
        return [
            {"name": name, **fields}
            for name, fields in lost.items()
            if view.member(name) is None
        ]


def _is_acknowledged(
    member: MemberName, since: datetime, incidents: Sequence[ServedIncident]
) -> bool:
    """Return True if an incident of the member was acknowledged after `since`."""
    return any(
        (parse_timestamp(one["acknowledged"]) or since) > since
        for one in incidents
        if one.get("member") == member
    )
