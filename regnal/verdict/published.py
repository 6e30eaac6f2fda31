"""Stand in for the members' responses with what their keys say."""

from regnal.actors.shared.stale_status import is_stale, is_unconfirmed
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.probes import PeerStatus
from regnal.verdict.model import Responses


def published_responses(view: ClusterView) -> Responses:
    return Responses(tuple(_published_status(one, view) for one in view.members))


def _published_status(member: MemberView, view: ClusterView) -> PeerStatus:
    if is_stale(view, member):
        return PeerStatus.unanswered(member.name)
    position = member.position
    if member.replication_state == "streaming" and not is_unconfirmed(
        view, member.name
    ):
        # The keys were written at different times, which would look like lag. Regnal
        # publishes a real one in `no_failover`.
        optime = view.status.optime if view.status else 0
        if view.sync and view.sync.lists(member.name):
            position = max(optime, *(one.position or 0 for one in view.members))
        else:
            position = max(optime, position)
    status = PeerStatus.of_member(member, position, member.timeline)
    if member.no_failover is None:
        return status
    return status.model_copy(update={"nofailover": True})
