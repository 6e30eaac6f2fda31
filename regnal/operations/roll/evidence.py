"""The current state of the members, from their REST API.

The DCS is not sufficient: after a host is reset, its member key reports a streaming standby
until the TTL expires. The WAL positions there also differ in age by up to `loop_wait`.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from regnal.messages.base import LSN, MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.roll.plan import describe_not_streaming, with_trouble
from regnal.operations.roll.state import MemberWork

STATUS_TIMEOUT: Seconds = 5.0

MAXIMUM_LAG: LSN = 16 << 20
"""The maximum replication lag, in bytes, at which the next step can start."""

Statuses = Mapping[MemberName, Mapping[str, Any]]


class NotHealthy(Exception):
    """A member did not confirm that it is running, streaming and caught up."""


def healthy_statuses(client: CtlMemberClient, view: ClusterView) -> Statuses:
    """Return the status document of every member. Raises NotHealthy."""
    statuses = {}
    # The leader is first, so that the WAL written between the requests does not count as lag.
    for member in sorted(view.members, key=lambda one: one.name != view.leader_name):
        try:
            response = client.request(
                member, "GET", "patroni?now", timeout=STATUS_TIMEOUT
            )
        except MemberUnreachable as error:
            raise NotHealthy(f"{member.name} is unreachable ({error})") from error
        status = statuses[member.name] = response.document()
        if status.get("state") != "running" or not status.get("postmaster_start_time"):
            text = (
                f"{member.name} does not report a running PostgreSQL (HTTP {response.status}, "
                f"state {status.get('state')!r})"
            )
            raise NotHealthy(with_trouble(text, status.get("trouble")))
    leader = view.leader_member
    if leader is not None:
        role = statuses[leader.name].get("role")
        if role not in ("primary", "master", "standby_leader"):
            raise NotHealthy(f"the leader {leader.name} reports the role {role!r}")
    for member in view.members:
        if member.name == view.leader_name or member.tags.nostream:
            continue
        if not _is_streaming(member.name, statuses):
            replayed = (statuses[member.name].get("xlog") or {}).get(
                "replayed_location"
            )
            text = describe_not_streaming(
                member.name, _position(member, statuses), replayed
            )
            raise NotHealthy(with_trouble(text, statuses[member.name].get("trouble")))
        lag = _position(leader, statuses) - _position(member, statuses) if leader else 0
        if lag > MAXIMUM_LAG:
            raise NotHealthy(f"{member.name} is {lag >> 20} MB behind")
    return statuses


def _position(member: MemberView, statuses: Statuses) -> LSN:
    """Return the member's highest LSN, from the DCS if its status has none."""
    reported = statuses[member.name].get("xlog") or {}
    names = ("location", "received_location", "replayed_location")
    return max(int(reported.get(name) or 0) for name in names) or member.position


def _is_streaming(name: MemberName, statuses: Statuses) -> bool:
    """Return True if the member is streaming. Older Patroni releases report no
    `replication_state`, so the WAL senders that the other members list are used
    instead.
    """
    if "replication_state" in statuses[name]:
        return bool(statuses[name]["replication_state"] == "streaming")
    return any(
        sender.get("application_name") == name and sender.get("state") == "streaming"
        for status in statuses.values()
        for sender in status.get("replication") or ()
    )


def start_time(statuses: Statuses, name: MemberName) -> str:
    return str(statuses[name]["postmaster_start_time"])


def has_restarted(work: MemberWork, statuses: Statuses, roll_started: str) -> bool:
    """Return True if the member runs a different postmaster than before the action."""
    try:
        started = datetime.fromisoformat(start_time(statuses, work.member))
        if work.postmaster_start_time is None:
            return started > datetime.fromisoformat(roll_started)
        return started != datetime.fromisoformat(work.postmaster_start_time)
    except ValueError, TypeError:
        return False
