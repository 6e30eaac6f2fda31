"""Ask the members whether a restart is pending.

A member key shows that only after the member's next cycle. A script that installs a package
and restarts at once would find nothing to do, and its second run would restart again.
"""

import json

from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

STATUS_TIMEOUT: Seconds = 5.0


def with_current_restarts(client: CtlMemberClient, view: ClusterView) -> ClusterView:
    """Return the view with each pending restart as its member reports it now. The key stands
    for a member that does not respond, or that runs Patroni and so knows no more than its key.
    """
    members = tuple(_ask(client, one) for one in view.members)
    return view.model_copy(update={"members": members})


def _ask(client: CtlMemberClient, member: MemberView) -> MemberView:
    if not member.runs_regnal:
        return member
    try:
        response = client.request(member, "GET", "patroni?now", timeout=STATUS_TIMEOUT)
    except MemberUnreachable:
        return member
    status = response.document()
    if status.get("state") != "running":
        return member
    reason = status.get("pending_restart_reason")
    return member.model_copy(
        update={
            "pending_restart": bool(status.get("pending_restart")),
            "pending_restart_reason": json.dumps(reason) if reason else None,
        }
    )
