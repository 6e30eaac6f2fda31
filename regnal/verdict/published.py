"""Stand in for the members' responses with what their keys say."""

from regnal.actors.shared.stale_status import is_stale
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.probes import PeerStatus
from regnal.verdict.model import Responses


def published_responses(view: ClusterView) -> Responses:
    return Responses(tuple(_published_status(one, view) for one in view.members))


def _published_status(member: MemberView, view: ClusterView) -> PeerStatus:
    if is_stale(view, member):
        return PeerStatus(name=member.name, answered=False)
    position = member.position
    if member.replication_state == "streaming":
        # The keys were written at different times, which would look like lag. Regnal
        # publishes a real one in `no_failover`.
        optime = view.status.optime if view.status else 0
        if view.sync and view.sync.lists(member.name):
            position = max(optime, *(one.position or 0 for one in view.members))
        else:
            position = max(optime, position)
    return PeerStatus(
        name=member.name,
        answered=True,
        role=member.role,
        state=member.state,
        timeline=member.timeline,
        position=position,
        nofailover=not member.tags.may_lead or member.no_failover is not None,
        barred=member.barred,
        refuses_clients=member.refuses_clients,
        disk_full=member.disk_full,
        replay_stalled=member.replay_stalled,
    )
