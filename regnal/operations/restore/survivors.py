"""Find members that still have data, before a cluster is rebuilt from its backups.

The rebuilt cluster would rewind or reinitialize them, and so discard what they have not archived.
"""

import json

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, FailsafeMember, MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

WITHOUT_DATA = "uninitialized"
"""The role of a member without data. A stopped or starting member publishes no timeline."""

PROBE_TIMEOUT: Seconds = 5.0


def find_survivor(
    view: ClusterView, member: MemberName, scope: str, client: CtlMemberClient
) -> str | None:
    """Describe a member other than `member` that has data, or return None if none is found."""
    holders = [
        one.name
        for one in view.members
        if one.name != member and one.role != WITHOUT_DATA
    ]
    if view.leader_name is not None or holders:
        return (
            f"{view.leader_name or holders[0]} still has data. Repair it, or run this command on "
            "its host. If that host was lost just now, or you stop its daemon to give up its "
            "data, wait for ttl seconds until its keys expire"
        )
    # With failsafe_mode, a primary that cannot reach the DCS outlives its keys.
    for one in view.failsafe or ():
        if view.member(one.name) is None and _reports_data(one, scope, client):
            return (
                f"{one.name} is not in the DCS, but responds at {one.api_url} and still has "
                "data. Restore its connection to the DCS, or stop it"
            )
    return None


def _reports_data(listed: FailsafeMember, scope: str, client: CtlMemberClient) -> bool:
    member = MemberView(
        name=listed.name,
        conn_url=None,
        api_url=listed.api_url,
        state="unknown",
        role="replica",
        version=None,
    )
    try:
        response = client.request(member, "GET", "patroni", timeout=PROBE_TIMEOUT)
        status = json.loads(response.text)
        return bool(
            status["patroni"]["scope"] == scope and status["role"] != WITHOUT_DATA
        )
    except MemberUnreachable, ValueError, KeyError, TypeError:
        return False  # The host is lost, or its address now belongs to another server.
